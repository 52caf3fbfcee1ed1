//! A change of some options of an existing pin.

use crate::{Pin, PinOptions, Timestamp, pin_query};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The options to change. All others stay.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct PinChange {
    /// The name. It can be empty.
    pub name: Option<String>,
    /// The minimum of copies.
    pub replication_min: Option<i32>,
    /// The maximum of copies.
    pub replication_max: Option<i32>,
    /// The expiry. [`Timestamp::ZERO`]: never.
    pub expire_at: Option<Timestamp>,
    /// Keys of the metadata to set, or with `None` to remove.
    pub metadata: BTreeMap<String, Option<String>>,
    /// The change is refused unless the pin still has these.
    pub expected: Option<Traits>,
}

/// What a search can have chosen a pin by, and clients can change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Traits(Fields);

/// There is nothing in between, so that a mistake in a field does not drop its condition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged, expecting = "give only name, or all of name, metadata, expire_at and timestamp")]
enum Fields {
    All {
        name: String,
        #[serde(deserialize_with = "null_as_empty")]
        metadata: BTreeMap<String, String>,
        expire_at: Timestamp,
        timestamp: Timestamp,
    },
    Name(OnlyName),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct OnlyName {
    name: String,
}

impl Traits {
    /// Those of a pin. Times are in whole seconds, as they are stored.
    #[must_use]
    pub fn of(pin: &Pin) -> Self {
        let stored = |time: Timestamp| Timestamp::from_unix(time.unix_secs(), 0);
        Self(Fields::All {
            name: pin.options.name.clone(),
            metadata: pin.options.metadata.clone().unwrap_or_default(),
            expire_at: stored(pin.options.expire_at),
            timestamp: stored(pin.timestamp),
        })
    }

    /// Only a name.
    #[must_use]
    pub fn named(name: &str) -> Self {
        Self(Fields::Name(OnlyName { name: name.into() }))
    }

    /// Whether a pin has these.
    #[must_use]
    pub fn hold_for(&self, pin: &Pin) -> bool {
        match &self.0 {
            Fields::All { .. } => *self == Self::of(pin),
            Fields::Name(only) => only.name == pin.options.name,
        }
    }
}

impl PinChange {
    /// Reads the decoded pairs of a query string.
    ///
    /// # Errors
    /// When a pair is invalid or is no such option, or if there is none.
    pub fn from_pairs(pairs: &[(String, String)], now: Timestamp) -> Result<Self, String> {
        const OPTIONS: &str =
            "name, replication, replication-min, replication-max, expire-at, expire-in, meta-KEY or unset-meta";
        let mut change = Self::default();
        for pair @ (key, value) in pairs {
            let read = || match value.is_empty() {
                true => Err(format!("{key} needs a value")),
                false => {
                    pin_query::options_from_query(std::slice::from_ref(pair), now).map_err(|error| error.to_string())
                }
            };
            match (key.as_str(), key.strip_prefix("meta-")) {
                ("name", _) => change.name = Some(value.clone()),
                ("replication", _) => {
                    change.replication_min = Some(read()?.replication_factor_min);
                    change.replication_max = change.replication_min;
                }
                ("replication-min", _) => change.replication_min = Some(read()?.replication_factor_min),
                ("replication-max", _) => change.replication_max = Some(read()?.replication_factor_max),
                ("expire-at" | "expire-in", _) if value == "never" => change.expire_at = Some(Timestamp::ZERO),
                ("expire-at" | "expire-in", _) => change.expire_at = Some(read()?.expire_at),
                ("unset-meta", _) => drop(change.metadata.insert(value.clone(), None)),
                (_, Some(key)) if !key.is_empty() => drop(change.metadata.insert(key.into(), Some(value.clone()))),
                _ => return Err(format!("cannot change {key:?}: use {OPTIONS}")),
            }
        }
        if change == Self::default() { Err(format!("nothing to change: give {OPTIONS}")) } else { Ok(change) }
    }

    /// Changes the name and the metadata.
    pub fn apply_labels(&self, options: &mut PinOptions) {
        self.name.iter().for_each(|name| options.name.clone_from(name));
        for (key, value) in &self.metadata {
            let metadata = options.metadata.get_or_insert_default();
            metadata.remove(key);
            metadata.extend(value.clone().map(|value| (key.clone(), value)));
        }
    }

    /// Whether it names the copies or the expiry.
    #[must_use]
    pub fn has_terms(&self) -> bool {
        self.replication_min.is_some() || self.replication_max.is_some() || self.expire_at.is_some()
    }

    /// Changes the copies and the expiry. A factor that is not named follows the other if it would contradict it.
    pub fn apply_terms(&self, options: &mut PinOptions) {
        let min = self.replication_min.unwrap_or(options.replication_factor_min);
        let max = self.replication_max.unwrap_or(options.replication_factor_max);
        (options.replication_factor_min, options.replication_factor_max) =
            match self.replication_min.xor(self.replication_max) {
                Some(named) if min > max || (min == -1) != (max == -1) => (named, named),
                _ => (min, max),
            };
        if self.replication_min.or(self.replication_max).is_some() {
            options.keep_minimum(1);
        }
        options.expire_at = self.expire_at.unwrap_or(options.expire_at);
    }
}

/// The API shows a pin without metadata that way.
fn null_as_empty<'de, D: serde::Deserializer<'de>>(from: D) -> Result<BTreeMap<String, String>, D::Error> {
    Option::deserialize(from).map(Option::unwrap_or_default)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_field_that_is_null_or_misspelt_drops_no_condition() {
        let read = |json: &str| serde_json::from_str::<Traits>(json).ok();
        let all = Traits::of(&Pin::new(crate::Cid(Default::default()), PinOptions::default()));
        let json = serde_json::to_string(&all).expect("written");

        assert_eq!([read(&json), read(r#"{"name":"a"}"#)], [Some(all), Some(Traits::named("a"))]);
        assert_eq!([read(&json.replace("{}", "null")), read(&json.replace("metadata", "meta"))], [read(&json), None]);
    }
}
