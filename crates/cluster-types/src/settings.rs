//! The settings of a cluster: keys of the configuration that all its peers take from one record.

use crate::PeerId;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;

/// New values by their keys. `null` removes a setting, so that each peer uses its own value again. A text can also stand for
/// a value of another type, as in a variable. The end of a key is enough if no other one has it.
pub type SettingsChange = BTreeMap<String, Value>;

/// Where a value comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum Origin {
    /// It is a setting of the cluster.
    Cluster,
    /// The peer has the value of a new configuration.
    #[default]
    Default,
    /// The peer has another value, by its `service.json` or a variable.
    #[serde(other)]
    Peer,
}

/// A key with its value at the peer that answers.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Setting {
    /// Its path in `service.json`, such as `cluster.scrub_interval`.
    pub key: String,
    /// The first key of those that are set and unset together with it.
    pub group: String,
    /// Its value. For one with secrets, a text that only tells it from others.
    pub value: Value,
    /// Whether the value can have secrets.
    pub is_secret: bool,
    /// Where that comes from.
    pub origin: Origin,
    /// The members that use another value.
    pub differs: Vec<MemberValue>,
}

/// What another member says about its settings.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct MemberValue {
    /// The member.
    pub peer: PeerId,
    /// Its name.
    pub peername: String,
    /// The value that it uses; or why that is not known, as a text.
    pub value: Value,
}

impl MemberValue {
    /// The value at a member.
    #[must_use]
    pub fn new(peer: PeerId, peername: String, value: Value) -> Self {
        Self { peer, peername, value }
    }
}

/// Settings, compared with those of all members.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct SettingsReport {
    /// In the order of their keys.
    pub settings: Vec<Setting>,
    /// The members that have not said what they use, each with the reason.
    pub unanswered: Vec<MemberValue>,
}

/// The values that a peer uses, as it sends them to others: each as JSON, by its key.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct UsedValues {
    /// Without the keys of sections that the peer lacks.
    pub values: BTreeMap<String, String>,
}
