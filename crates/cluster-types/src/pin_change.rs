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

/// What a search can have chosen a pin by, and clients can change. A missing field can have any value.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Traits {
    name: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    metadata: Option<BTreeMap<String, String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    expire_at: Option<Timestamp>,
    #[serde(skip_serializing_if = "Option::is_none")]
    timestamp: Option<Timestamp>,
}

impl Traits {
    /// Those of a pin. Times are in whole seconds, as they are stored.
    #[must_use]
    pub fn of(pin: &Pin) -> Self {
        let stored = |time: Timestamp| Some(Timestamp::from_unix(time.unix_secs(), 0));
        Self {
            name: pin.options.name.clone(),
            metadata: Some(pin.options.metadata.clone().unwrap_or_default()),
            expire_at: stored(pin.options.expire_at),
            timestamp: stored(pin.timestamp),
        }
    }

    /// Only a name.
    #[must_use]
    pub fn named(name: &str) -> Self {
        Self { name: name.into(), metadata: None, expire_at: None, timestamp: None }
    }

    /// Whether a pin has these.
    #[must_use]
    pub fn hold_for(&self, pin: &Pin) -> bool {
        let its = Self::of(pin);
        self.name == its.name
            && (self.metadata.is_none() || self.metadata == its.metadata)
            && (self.expire_at.is_none() || self.expire_at == its.expire_at)
            && (self.timestamp.is_none() || self.timestamp == its.timestamp)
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
        options.expire_at = self.expire_at.unwrap_or(options.expire_at);
    }
}
