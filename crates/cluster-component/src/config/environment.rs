//! Environment variables `CLUSTER_…`: each key of a section can be set by one.
//!
//! The name is `CLUSTER_`, then the component's key and `_` (not for the main component), then the key in capitals
//! without its underscores. Keys of nested objects are joined by `_`. This is as in the reference, which uses
//! `envconfig` with its structs.
//!
//! Lists are separated by commas, and maps are `a:b,c:d`, as in the reference. As an extension, both can be written in
//! JSON, as in the file.
//!
//! As another extension, a name can end in `_FILE`. The value is then the path of a file that contains the actual
//! value, so that secrets need not be where every program of the same user can read them. No key ends like this,
//! because underscores of keys are left out.

use super::document::says_nothing;
use super::error::ConfigError;
use super::section::{ComponentConfig, Section};
use crate::text::read_text;
use serde_json::{Map, Value};
use std::collections::BTreeMap;
use std::fs::File;
use std::io::Read;
use std::path::Path;

/// The end of a variable's name if its value is the path of a file.
const FILE: &str = "_FILE";

/// Maximum number of bytes of such a file. This is far more than any value needs.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// The environment variables of a process. They are a value, so that tests can use others.
#[derive(Debug, Clone, Default)]
pub struct Environment(pub BTreeMap<String, String>);

impl Environment {
    /// The variables of this process whose names begin with `CLUSTER_`, with the content of the files that they refer
    /// to. Variables that are not UTF-8 are ignored.
    ///
    /// # Errors
    /// As [`with_files`](Self::with_files).
    pub fn of_process() -> Result<Self, ConfigError> {
        let text = |(name, value): (std::ffi::OsString, std::ffi::OsString)| {
            Some((name.into_string().ok()?, value.into_string().ok()?))
        };
        Self(std::env::vars_os().filter_map(text).filter(|(name, _)| name.starts_with("CLUSTER_")).collect())
            .with_files()
    }

    /// Replaces each `…_FILE` variable by one that contains the text of the file. If the file cannot be read, the
    /// variable stays as it is: that is an error only if there is such a key.
    ///
    /// # Errors
    /// When a value is given both directly and by a file, or a file with a peer's identity cannot be read.
    pub fn with_files(mut self) -> Result<Self, ConfigError> {
        let of_files = self.0.keys().filter_map(|name| Some((name.clone(), name.strip_suffix(FILE)?.to_owned())));
        for (name, key) in of_files.collect::<Vec<_>>() {
            let Some(path) = self.0.remove(&name).filter(|path| !path.is_empty()) else { continue };
            if self.0.contains_key(&key) {
                let text = format!("both variables {key} and {name} are set: unset one of them");
                return Err(ConfigError::new(key, text));
            }
            match read_value(&key, &path) {
                Ok(text) => drop(self.0.insert(key, text)),
                Err(error) if IDENTITY.contains(&key.as_str()) => return Err(error),
                Err(_) => drop(self.0.insert(name, path)),
            }
        }
        Ok(self)
    }

    /// Sets a variable, in place of its value or file.
    pub fn set(&mut self, name: &str, value: String) {
        self.0.remove(&format!("{name}{FILE}"));
        self.0.insert(name.to_owned(), value);
    }

    /// Sets a variable to the text of a file.
    ///
    /// # Errors
    /// When the file cannot be read, or is too long.
    pub fn set_from_file(&mut self, name: &str, path: &Path) -> Result<(), String> {
        let text = read_file(path).map_err(|reason| format!("it is the file {}, {reason}", path.display()))?;
        self.set(name, text);
        Ok(())
    }

    /// The value of a variable, if it is set.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
    }

    /// Whether there are no variables, so that nothing needs to be applied.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

/// The variables with the identity of a peer. They do not belong to a key of the configuration.
const IDENTITY: [&str; 2] = ["CLUSTER_ID", "CLUSTER_PRIVATEKEY"];

/// The value of a variable, from the file that its `…_FILE` variable names.
fn read_value(variable: &str, path: &str) -> Result<String, ConfigError> {
    read_file(Path::new(path)).map_err(|reason| {
        let text =
            format!("the variable {variable}{FILE} names the file {path}, {reason}: put the value of {variable} there");
        ConfigError::new(variable, text)
    })
}

/// The text of a file, without line ends after the last line.
fn read_file(path: &Path) -> Result<String, String> {
    let unreadable = |e| format!("which cannot be read ({e})");
    let mut file = File::open(path).map_err(unreadable)?.take(FILE_BYTES_MAX + 1);
    let text = read_text(&mut file).map_err(unreadable)?;
    if file.limit() == 0 {
        return Err(format!("which is longer than {FILE_BYTES_MAX} bytes"));
    }
    Ok(text.trim_end_matches(['\r', '\n']).to_owned())
}

/// The beginning of the names of a section's variables.
pub(super) fn prefix<C: ComponentConfig>() -> String {
    match C::SECTION {
        Section::Cluster => "CLUSTER_".to_owned(),
        _ => format!("CLUSTER_{}_", C::KEY.to_uppercase()),
    }
}

/// The name of the variable for a key, or for a path of keys with dots between them.
pub(super) fn name(prefix: &str, key: &str) -> String {
    format!("{prefix}{}", key.replace('_', "").replace('.', "_").to_uppercase())
}

/// Sets the keys of `object` for which there are variables. `known` contains the defaults of these keys. Returns
/// whether anything was set.
pub(super) fn apply(
    environment: &Environment,
    prefix: &str,
    object: &mut Map<String, Value>,
    known: &Map<String, Value>,
) -> Result<bool, ConfigError> {
    let (mut applied, free) = (false, Map::new());
    for (key, value) in object.iter_mut() {
        let name = name(prefix, key);
        if let Some(path) = environment.get(&format!("{name}{FILE}")) {
            read_value(&name, path)?;
        }
        let default = known.get(key);
        match value {
            // An object with fixed keys has a variable for each key. A free map (tags, headers, credentials) has a
            // single one.
            Value::Object(inner) if !environment.0.contains_key(&name) => {
                let known = default.and_then(Value::as_object).unwrap_or(&free);
                applied |= apply(environment, &format!("{name}_"), inner, known)?;
            }
            _ => {
                if let Some(text) = environment.0.get(&name).filter(|text| !says_nothing(text, default)) {
                    *value = parse(&format!("the variable {name}"), key, text, value)?;
                    applied = true;
                }
            }
        }
    }
    Ok(applied)
}

/// Parses what a user has typed for the key with this path and this default, as the text of a variable.
///
/// # Errors
/// If it has another type, or is empty and would be ignored.
pub fn parse_value(path: &str, text: &str, default: &Value) -> Result<Value, ConfigError> {
    if says_nothing(text, Some(default)) {
        return Err(ConfigError::new(path, format!("{path} cannot be empty: give a value such as {default}")));
    }
    let mut value = parse(path, path, text, default)?;
    for item in value.as_array_mut().into_iter().flatten() {
        *item = item.as_str().map_or_else(|| item.clone(), |text| text.trim().into());
    }
    Ok(value)
}

/// Parses a text with the type that the key's value has now. `name` is for errors.
fn parse(name: &str, key: &str, text: &str, now: &Value) -> Result<Value, ConfigError> {
    if is_json(key, text, now) {
        // The text is not repeated, because it may contain passwords.
        let wrong = |error| format!("{name} is not valid JSON, although it starts like JSON: {error}");
        return serde_json::from_str(text).map_err(|error| ConfigError::new(key, wrong(error)));
    }
    let wrong =
        |kind: &str| ConfigError::new(key, format!("{name} must be {kind}, but is \"{text}\": correct or unset it"));
    Ok(match now {
        Value::Bool(_) => match text {
            "1" | "t" | "T" | "true" | "TRUE" | "True" => Value::Bool(true),
            "0" | "f" | "F" | "false" | "FALSE" | "False" => Value::Bool(false),
            _ => return Err(wrong("a boolean (true or false)")),
        },
        Value::Number(number) if number.is_f64() => {
            let float: f64 = text.parse().map_err(|_| wrong("a number"))?;
            serde_json::Number::from_f64(float).map(Value::Number).ok_or_else(|| wrong("a number"))?
        }
        Value::Number(_) => Value::from(parse_integer(text).ok_or_else(|| wrong("a whole number"))?),
        Value::Array(_) if text.is_empty() => Value::Array(Vec::new()),
        Value::Array(_) => text.split(',').map(Value::from).collect(),
        // A list with a single address is represented as a text, so a text can become a list here.
        Value::String(_) if key.ends_with("multiaddress") && text.contains(',') => {
            text.split(',').map(Value::from).collect()
        }
        Value::Object(_) => Value::Object(parse_map(text).ok_or_else(|| wrong("a list such as a:b,c:d"))?),
        Value::Null | Value::String(_) => Value::from(text),
    })
}

/// Whether the text of a variable is a list or a map in JSON. No item of a list, and no name in a map, begins like
/// that.
fn is_json(key: &str, text: &str, now: &Value) -> bool {
    let (list, map) = (text.trim_start().starts_with('['), text.trim_start().starts_with('{'));
    match now {
        Value::Array(_) => list,
        Value::Object(_) => map,
        // Only keys with a list or a map can be `null`.
        Value::Null => list || map,
        Value::String(_) => list && key.ends_with("multiaddress"),
        Value::Bool(_) | Value::Number(_) => false,
    }
}

/// Parses an integer: decimal, or with Go's prefixes `0x`, `0o`, `0b`, and with `_` between digits.
fn parse_integer(text: &str) -> Option<i64> {
    let plain = text.replace('_', "");
    let (sign, digits) = match plain.strip_prefix('-') {
        Some(rest) => (-1, rest),
        None => (1, plain.strip_prefix('+').unwrap_or(&plain)),
    };
    let lower = digits.to_lowercase();
    let value = match lower.get(..2) {
        Some("0x") => i64::from_str_radix(&lower[2..], 16),
        Some("0o") => i64::from_str_radix(&lower[2..], 8),
        Some("0b") => i64::from_str_radix(&lower[2..], 2),
        _ => digits.parse(),
    };
    value.ok().map(|v| v * sign)
}

fn parse_map(text: &str) -> Option<Map<String, Value>> {
    if text.is_empty() {
        return Some(Map::new());
    }
    text.split(',')
        .map(|item| {
            let (key, value) = item.split_once(':')?;
            (!value.contains(':')).then(|| (key.to_owned(), Value::from(value)))
        })
        .collect()
}
