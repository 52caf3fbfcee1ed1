//! The whole file `service.json`: reads its sections, and writes them.

use super::environment::{self, Environment};
use super::error::ConfigError;
use super::section::{ComponentConfig, Section};
use crate::text::json_problem;
use serde_json::{Map, Value};

/// The content of the file. Sections that no component reads are kept unchanged.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Document {
    pub(super) root: Map<String, Value>,
}

/// A section after reading.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Loaded<C> {
    /// The values of the section, with variables applied.
    pub config: C,
    /// Whether the file contains the section. Optional components without a section are not started.
    pub present: bool,
}

impl Document {
    /// The key of [`variable_files`](Self::variable_files).
    pub const VARIABLE_FILES: &'static str = "variable_files";

    /// An empty file.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// A file that contains only the URL of the configuration.
    #[must_use]
    pub fn pointing_to(url: &str) -> Self {
        Self { root: [("source".to_owned(), Value::String(url.to_owned()))].into_iter().collect() }
    }

    /// Reads the text of the file.
    ///
    /// # Errors
    /// When it is not a JSON object. The message contains the line, or says what the file looks like.
    pub fn parse(text: &str) -> Result<Self, ConfigError> {
        match serde_json::from_str(text) {
            Ok(Value::Object(root)) => match wrong_type(&root) {
                Some(error) => Err(error),
                None => Ok(Self { root }),
            },
            Ok(_) => Err(ConfigError::new("", "service.json must contain a JSON object: { … }")),
            Err(error) => {
                let problem = json_problem(text.as_bytes(), 0, &error);
                Err(ConfigError::new("", format!("service.json is not valid JSON: {problem}")))
            }
        }
    }

    /// The text of the file. As in the reference, it is indented by two spaces, and has no line end after the last
    /// line.
    #[must_use]
    pub fn to_text(&self) -> String {
        let text = serde_json::to_string_pretty(&self.root).unwrap_or_default();
        // As Go's encoder, which always escapes these three characters.
        text.replace('<', "\\u003c").replace('>', "\\u003e").replace('&', "\\u0026")
    }

    /// The URL from which the configuration is read instead, if the file has one.
    #[must_use]
    pub fn source(&self) -> Option<&str> {
        find(&self.root, "source").and_then(Value::as_str).filter(|url| !url.is_empty())
    }

    /// The variables whose values are in files, each with the path of its file.
    pub fn variable_files(&self) -> impl Iterator<Item = (&str, &str)> {
        let files = find(&self.root, Self::VARIABLE_FILES).and_then(Value::as_object).into_iter().flatten();
        files.filter_map(|(name, path)| Some((name.as_str(), path.as_str()?)))
    }

    /// Whether the file contains the section, with a value other than `null`.
    #[must_use]
    pub fn has(&self, section: Section, key: &str) -> bool {
        self.raw(section, key).is_some()
    }

    /// The components that the file contains in this section.
    #[must_use]
    pub fn components(&self, section: Section) -> Vec<&str> {
        let inner = find(&self.root, section.name()).and_then(Value::as_object);
        inner.map(|i| i.iter().filter(|(_, v)| !v.is_null()).map(|(k, _)| k.as_str()).collect()).unwrap_or_default()
    }

    /// Names in the file that are not sections, each with the most similar known name, if one is similar.
    #[must_use]
    pub fn unknown_sections(&self) -> Vec<(&str, Option<&'static str>)> {
        let known = || Section::ALL.into_iter().map(Section::name).chain(["source", Self::VARIABLE_FILES]);
        let unknown = self.root.keys().filter(|key| !known().any(|name| name.eq_ignore_ascii_case(key)));
        unknown.map(|key| (key.as_str(), nearest(key, known()))).collect()
    }

    pub(super) fn raw(&self, section: Section, key: &str) -> Option<&Value> {
        let outer = find(&self.root, section.name())?;
        let value = if section == Section::Cluster { outer } else { find(outer.as_object()?, key)? };
        (!value.is_null()).then_some(value)
    }

    /// Reads a section and applies variables to it. A section that the file does not contain has its defaults.
    ///
    /// # Errors
    /// When a value has the wrong type, or the section's own check refuses it.
    pub fn load<C: ComponentConfig>(&self, environment: &Environment) -> Result<Loaded<C>, ConfigError> {
        let raw = self.raw(C::SECTION, C::KEY);
        let mut config = match raw {
            Some(value) => read::<C>(with_known_spelling::<C>(value.clone()))?,
            None => C::default(),
        };
        if raw.is_some() {
            config.validate()?;
        }
        if !environment.is_empty() {
            let mut full = full_form(&config);
            if environment::apply(environment, &environment::prefix::<C>(), &mut full, &defaults::<C>())? {
                config = read(Value::Object(full))?;
                config.validate()?;
            }
        }
        Ok(Loaded { config, present: raw.is_some() })
    }

    /// Writes a section, and replaces what the file contained for it.
    pub fn store<C: ComponentConfig>(&mut self, config: &C) {
        let value = serde_json::to_value(config).unwrap_or(Value::Null);
        if C::SECTION == Section::Cluster {
            self.root.insert(C::SECTION.name().to_owned(), value);
            return;
        }
        let outer = self.root.entry(C::SECTION.name()).or_insert_with(|| Value::Object(Map::new()));
        if let Value::Object(outer) = outer {
            outer.insert(C::KEY.to_owned(), value);
        }
    }

    /// Sets one key, given by the names that lead to it. Everything else stays as it is, also its order and spelling.
    pub fn set(&mut self, path: &[&str], value: Value) {
        let Some((last, sections)) = path.split_last() else { return };
        let mut object = &mut self.root;
        for name in sections {
            let inner = entry(object, name);
            if !inner.is_object() {
                *inner = Value::Object(Map::new());
            }
            object = inner.as_object_mut().expect("it was made an object");
        }
        *entry(object, last) = value;
    }

    /// Keys of a section that do not exist, each with the most similar known key, if one is similar.
    #[must_use]
    pub fn unknown_keys<C: ComponentConfig>(&self) -> Vec<(String, Option<String>)> {
        let Some(Value::Object(given)) = self.raw(C::SECTION, C::KEY) else { return Vec::new() };
        let known = full_form(&C::default());
        let mut unknown = Vec::new();
        collect_unknown(given, &known, "", &mut unknown);
        unknown
    }
}

/// Returns an error for the first part of the file that has the wrong type.
fn wrong_type(root: &Map<String, Value>) -> Option<ConfigError> {
    for section in Section::ALL {
        let name = section.name();
        if find(root, name).is_some_and(|value| !value.is_object() && !value.is_null()) {
            return Some(ConfigError::new(name, format!("error parsing {name}: it must be an object: {{ … }}")));
        }
    }
    // If this were ignored, the peer would start without its secret or its users.
    let (key, is_path) = (Document::VARIABLE_FILES, |path: &Value| path.is_string() || path.is_null());
    let is_valid = |files: &Value| files.as_object().map_or(files.is_null(), |files| files.values().all(is_path));
    if !find(root, key).is_none_or(is_valid) {
        let text = format!("error parsing {key}: it must be an object with the path of a file for each variable");
        return Some(ConfigError::new(key, text));
    }
    let source = find(root, "source").filter(|value| !value.is_string() && !value.is_null())?;
    Some(ConfigError::new("source", format!("error parsing source: expected a URL string, found {source}")))
}

pub(super) fn read<C: ComponentConfig>(value: Value) -> Result<C, ConfigError> {
    C::deserialize(&value).map_err(|error| {
        let key = culprit::<C>(&value, &error.to_string()).map(|path| format!("{}.{path}", C::KEY));
        let key = key.unwrap_or_else(|| C::KEY.to_owned());
        let text = error.to_string();
        // A message that names the key needs no introduction.
        ConfigError::new(
            key.clone(),
            if text.starts_with("error ") { text } else { format!("error parsing {key}: {text}") },
        )
    })
}

/// Finds the key that causes an error, because serde does not report it: its value alone causes the same error.
fn culprit<C: ComponentConfig>(value: &Value, error: &str) -> Option<String> {
    let object = value.as_object()?;
    let alone = |key: &str, value: &Value| Value::Object([(key.to_owned(), value.clone())].into_iter().collect());
    let same = |value: Value| C::deserialize(value).err().is_some_and(|other| other.to_string() == error);
    let (key, value) = object.iter().find(|(key, value)| same(alone(key, value)))?;
    let nested = value.as_object().and_then(|inner| {
        inner.iter().find(|(inner, value)| same(alone(key, &alone(inner, value)))).map(|(inner, _)| inner)
    });
    Some(nested.map_or_else(|| key.clone(), |inner| format!("{key}.{inner}")))
}

/// The section as JSON, including its hidden keys.
pub(super) fn full_form<C: ComponentConfig>(config: &C) -> Map<String, Value> {
    let Ok(Value::Object(mut full)) = serde_json::to_value(config) else { return Map::new() };
    for (path, default) in C::HIDDEN {
        let Ok(default) = serde_json::from_str(default) else { continue };
        insert_if_absent(&mut full, path, default);
    }
    full
}

/// The defaults of a section's keys. Where an empty text is a valid value, the default is replaced by an empty one.
pub(super) fn defaults<C: ComponentConfig>() -> Map<String, Value> {
    let empty = C::MAY_BE_EMPTY.iter().map(|key| ((*key).to_owned(), Value::from("")));
    full_form(&C::default()).into_iter().chain(empty).collect()
}

/// Whether a text counts as missing. In files for containers, `CLUSTER_PEERNAME=${NAME}` results in an empty text if
/// `NAME` is not set.
pub(super) fn says_nothing(text: &str, default: Option<&Value>) -> bool {
    text.is_empty() && default.is_some_and(|default| default.is_number() || default.is_boolean() || has_text(default))
}

fn has_text(value: &Value) -> bool {
    value.as_str().is_some_and(|text| !text.is_empty())
}

fn insert_if_absent(object: &mut Map<String, Value>, path: &str, value: Value) {
    match path.split_once('.') {
        None => {
            object.entry(path).or_insert(value);
        }
        Some((head, rest)) => {
            if let Value::Object(inner) = object.entry(head).or_insert_with(|| Value::Object(Map::new())) {
                insert_if_absent(inner, rest, value);
            }
        }
    }
}

/// Finds a key. As in Go, its case does not matter, but an exact match comes first.
pub(super) fn find<'a>(object: &'a Map<String, Value>, key: &str) -> Option<&'a Value> {
    object.get(key).or_else(|| object.iter().find(|(k, _)| k.eq_ignore_ascii_case(key)).map(|(_, v)| v))
}

/// As [`find`], but creates the key if it is missing.
fn entry<'a>(object: &'a mut Map<String, Value>, key: &str) -> &'a mut Value {
    let spelled = object.keys().find(|k| !object.contains_key(key) && k.eq_ignore_ascii_case(key)).cloned();
    object.entry(spelled.unwrap_or_else(|| key.to_owned())).or_insert(Value::Null)
}

/// Changes the keys of a section to the spelling of its fields, whatever their case. Keys that count as missing are
/// left out.
fn with_known_spelling<C: ComponentConfig>(value: Value) -> Value {
    match value {
        Value::Object(given) => Value::Object(respell(given, &defaults::<C>())),
        other => other,
    }
}

fn respell(given: Map<String, Value>, known: &Map<String, Value>) -> Map<String, Value> {
    given
        .into_iter()
        .filter(|(_, value)| !value.is_null())
        .map(|(key, value)| match known.iter().find(|(k, _)| k.eq_ignore_ascii_case(&key)) {
            Some((spelled, Value::Object(inner))) if is_fixed(inner) => match value {
                Value::Object(value) => (spelled.clone(), Value::Object(respell(value, inner))),
                other => (spelled.clone(), other),
            },
            // The keys of free maps stay as they are.
            Some((spelled, Value::Object(_))) => match value {
                Value::Object(value) => {
                    (spelled.clone(), value.into_iter().filter(|(_, value)| !value.is_null()).collect())
                }
                other => (spelled.clone(), other),
            },
            Some((spelled, _)) => (spelled.clone(), value),
            None => (key, value),
        })
        .filter(|(key, value)| !value.as_str().is_some_and(|text| says_nothing(text, known.get(key))))
        .collect()
}

fn collect_unknown(
    given: &Map<String, Value>,
    known: &Map<String, Value>,
    at: &str,
    out: &mut Vec<(String, Option<String>)>,
) {
    for (key, value) in given {
        let found = known.iter().find(|(k, _)| k.eq_ignore_ascii_case(key));
        match (found, value) {
            (None, _) => {
                let near = nearest(key, known.keys().map(String::as_str));
                out.push((format!("{at}{key}"), near.map(str::to_owned)));
            }
            (Some((_, Value::Object(inner))), Value::Object(value)) if is_fixed(inner) => {
                collect_unknown(value, inner, &format!("{at}{key}."), out);
            }
            _ => {}
        }
    }
}

/// Whether an object has the fixed keys of a struct. This is called with defaults, in which free maps (tags, headers)
/// have at most one entry.
pub(super) fn is_fixed(object: &Map<String, Value>) -> bool {
    object.len() > 1
}

/// The most similar known name. It may differ by at most three changes, and by not more than half of the letters;
/// otherwise the result is `None`.
#[must_use]
pub fn nearest<'a>(name: &str, known: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    let changes_max = (name.chars().count() / 2).min(3);
    let with_distance = known.into_iter().map(|known| (edit_distance(&name.to_lowercase(), known), known));
    with_distance.filter(|(distance, _)| *distance <= changes_max).min().map(|(_, known)| known)
}

fn edit_distance(a: &str, b: &str) -> usize {
    let b: Vec<char> = b.chars().collect();
    let mut row: Vec<usize> = (0..=b.len()).collect();
    for (i, ca) in a.chars().enumerate() {
        let mut diagonal = row[0];
        row[0] = i + 1;
        for (j, cb) in b.iter().enumerate() {
            let substitute = diagonal + usize::from(ca != *cb);
            diagonal = row[j + 1];
            row[j + 1] = substitute.min(row[j] + 1).min(diagonal + 1);
        }
    }
    row[b.len()]
}
