//! The denylist of a cluster. Each entry is a record among the settings, so that changes at two peers never replace each other.
//!
//! ```text
//! setting/deny/rule/RULE    setting/deny/url/URL
//! setting/deny/removed/ENTRY    it was removed, so a saved copy of the list that has it is outdated
//! ```

use crate::Edit;
use crate::account::Records;
use crate::settings::MemberValue;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

const RULE: &str = "setting/deny/rule/";
const URL: &str = "setting/deny/url/";

/// Entries of the list.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Denylist {
    /// Lines in the compact denylist format.
    pub rules: BTreeSet<String>,
    /// The URLs of lists that each peer downloads.
    pub subscriptions: BTreeSet<String>,
}

/// The list, and where it counts.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct DenylistReport {
    /// The list at this peer.
    #[serde(flatten)]
    pub list: Denylist,
    /// The members that are not known to obey it, each with the reason.
    pub unapplied: Vec<MemberValue>,
}

impl Denylist {
    /// What the keys of the records of removed entries begin with.
    pub const REMOVED: &str = "setting/deny/removed/";

    /// Reads its entries among these records.
    #[must_use]
    pub fn of(records: &Records) -> Self {
        let below = |prefix| records.keys().filter_map(|key| Some(key.strip_prefix(prefix)?.to_owned())).collect();
        Self { rules: below(RULE), subscriptions: below(URL) }
    }

    /// Its rules and its URLs.
    pub fn entries(&self) -> impl Iterator<Item = &String> {
        self.rules.iter().chain(&self.subscriptions)
    }

    /// Its entries that another list lacks.
    #[must_use]
    pub fn without(&self, other: &Self) -> Self {
        Self { rules: &self.rules - &other.rules, subscriptions: &self.subscriptions - &other.subscriptions }
    }

    /// Its entries that these records neither have nor know as removed.
    #[must_use]
    pub fn unknown_to(&self, records: &Records) -> Self {
        let mut unknown = self.without(&Self::of(records));
        for entries in [&mut unknown.rules, &mut unknown.subscriptions] {
            entries.retain(|entry| !records.contains_key(&format!("{}{entry}", Self::REMOVED)));
        }
        unknown
    }

    /// The edits that add these entries, or remove them.
    #[must_use]
    pub fn edits(&self, adds: bool) -> Vec<Edit> {
        let keys = self
            .rules
            .iter()
            .map(|rule| format!("{RULE}{rule}"))
            .chain(self.subscriptions.iter().map(|url| format!("{URL}{url}")));
        // First, so that an interruption leaves no entry unknown.
        let removals = self.entries().filter(|_| !adds).map(|entry| format!("{}{entry}", Self::REMOVED));
        let removals = removals.map(|key| Edit::Record(key, Some(vec![1])));
        removals.chain(keys.map(|key| Edit::Record(key, adds.then(|| vec![1])))).collect()
    }
}
