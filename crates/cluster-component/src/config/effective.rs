//! Lists the value of each key and where it comes from. Also removes keys from a file, by which all mistakes in it can
//! be found one after the other.

use super::document::{Document, defaults, find, full_form, is_fixed, says_nothing};
use super::environment::{self, Environment};
use super::error::ConfigError;
use super::section::{ComponentConfig, Section};
use serde_json::{Map, Value};

/// Where a value comes from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Origin {
    /// The default.
    Default,
    /// The file.
    File,
    /// This environment variable.
    Variable(String),
}

/// A key with the value that is used.
#[derive(Debug, Clone, PartialEq)]
pub struct Effective {
    /// The path of the key in the file, such as `api.restapi.read_timeout`.
    pub key: String,
    /// The environment variable that can set it.
    pub variable: String,
    /// The value.
    pub value: Value,
    /// Where it comes from.
    pub origin: Origin,
    /// Whether it is a secret.
    pub secret: bool,
}

/// The path of a section in the file, such as `cluster` or `consensus.crdt`.
#[must_use]
pub fn section_path<C: ComponentConfig>() -> String {
    match C::SECTION {
        Section::Cluster => C::SECTION.name().to_owned(),
        section => format!("{}.{}", section.name(), C::KEY),
    }
}

/// The environment variable that sets a key, given the key's path within its section.
#[must_use]
pub fn variable<C: ComponentConfig>(key: &str) -> String {
    environment::name(&environment::prefix::<C>(), key)
}

impl Document {
    /// Returns every key of a section with its value, in the order of the file.
    ///
    /// # Errors
    /// As [`load`](Self::load).
    pub fn effective<C: ComponentConfig>(&self, environment: &Environment) -> Result<Vec<Effective>, ConfigError> {
        let (full, known) = (full_form(&self.load::<C>(environment)?.config), defaults::<C>());
        let given = self.raw(C::SECTION, C::KEY).and_then(Value::as_object).cloned().unwrap_or_default();
        let mut out = Vec::new();
        let (path, variable) = (section_path::<C>(), environment::prefix::<C>());
        let at = Place { path, within: String::new(), variable, known: &known };
        collect::<C>(&full, &given, environment, &at, &mut out);
        Ok(out)
    }

    /// Removes a key, given its path within the section. Returns whether it existed.
    pub fn remove_key(&mut self, section: Section, component: &str, key: &str) -> bool {
        let Some(outer) = self.root.get_mut(section.name()) else { return false };
        let mut at = match section {
            Section::Cluster => Some(outer),
            _ => outer.get_mut(component),
        };
        let mut names: Vec<&str> = key.split('.').collect();
        let Some(last) = names.pop() else { return false };
        for name in names {
            at = at.and_then(|value| value.get_mut(name));
        }
        at.and_then(Value::as_object_mut).is_some_and(|object| object.shift_remove(last).is_some())
    }
}

/// The position while all keys of a section are visited.
struct Place<'a> {
    /// Path from the root of the file.
    path: String,
    /// Path within the section, with a dot at the end.
    within: String,
    /// The beginning of the names of variables.
    variable: String,
    /// The keys at this position, with their defaults.
    known: &'a Map<String, Value>,
}

fn collect<C: ComponentConfig>(
    full: &Map<String, Value>,
    given: &Map<String, Value>,
    environment: &Environment,
    at: &Place<'_>,
    out: &mut Vec<Effective>,
) {
    let empty = Map::new();
    for (key, value) in full {
        let variable = environment::name(&at.variable, key);
        let (path, raw) = (format!("{}.{key}", at.path), find(given, key).filter(|v| !v.is_null()));
        let secret = C::SECRETS.contains(&format!("{}{key}", at.within).as_str());
        // The defaults decide, because a map of tags or users in the file can have as many entries as a struct has
        // fields.
        match (value, at.known.get(key)) {
            (Value::Object(inner), Some(Value::Object(known))) if is_fixed(known) && !secret => {
                let (within, variable) = (format!("{}{key}.", at.within), format!("{variable}_"));
                let deeper = Place { path, within, variable, known };
                let given = raw.and_then(Value::as_object).unwrap_or(&empty);
                collect::<C>(inner, given, environment, &deeper, out);
            }
            _ => {
                let says = |text: &str| !says_nothing(text, at.known.get(key));
                let raw = raw.filter(|raw| raw.as_str().is_none_or(says));
                let origin = match (environment.get(&variable).is_some_and(says), raw) {
                    (true, _) => Origin::Variable(variable.clone()),
                    (false, Some(_)) => Origin::File,
                    (false, None) => Origin::Default,
                };
                out.push(Effective { key: path, variable, value: value.clone(), origin, secret });
            }
        }
    }
}
