//! The denylist of a cluster. Each entry is a record among the settings, so that changes at two peers never replace each other.
//!
//! ```text
//! setting/deny/rule/RULE    setting/deny/url/URL
//! setting/deny/removed/ENTRY    it was removed, so a saved copy of the list that has it is outdated
//! ```

pub mod rule;

use crate::account::Records;
use crate::settings::MemberValue;
use crate::{Edit, PeerId};
use rule::Rule;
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
    /// The members that have no rules of a subscription yet.
    pub downloading: Vec<PeerId>,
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

    /// Its entries that mean the same as one of these, however that is spelled.
    ///
    /// # Errors
    /// The first of these that it does not have.
    pub fn matching<'a>(&'a self, asked: &'a Self) -> Result<Self, &'a str> {
        let meanings = |list: &'a Self| BTreeSet::from_iter(list.rules.iter().map(|rule| meaning(rule)));
        let known = meanings(self);
        let unknown = asked.rules.iter().filter(|rule| !known.contains(&meaning(rule)));
        if let Some(unknown) = unknown.chain(asked.subscriptions.difference(&self.subscriptions)).next() {
            return Err(unknown);
        }
        let wanted = meanings(asked);
        let rules = self.rules.iter().filter(|rule| wanted.contains(&meaning(rule))).cloned().collect();
        Ok(Self { rules, subscriptions: asked.subscriptions.clone() })
    }

    /// Its rules that say all that one of these says, and more. A word after a path can be a comment, or a part of its name.
    #[must_use]
    pub fn including(&self, others: &Self) -> Vec<&String> {
        let others = Vec::from_iter(others.rules.iter().flat_map(|entry| Rule::parse(entry)));
        let is_wider = |rule: Rule| rule.subjects.len() > 1 && others.iter().any(|other| rule.includes(other));
        self.rules.iter().filter(|entry| Rule::parse(entry).is_ok_and(is_wider)).collect()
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

/// An earlier version can have accepted an entry that is no rule.
fn meaning(entry: &str) -> Result<Rule, &str> {
    Rule::parse(entry).or(Err(entry))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rule_is_found_in_every_spelling_and_no_other_one() {
        let v0 = "QmbWqxBEKC3P8tqsKc98xmWNzrzDtRLMiMPL8wBuTGsMnR";
        let v1 = "bafybeigdyrzt5sfp7udm7hu76uh7y26nf3efuylqabf3oclgtqy55fbzdi";
        let list = |rules: &[String]| Denylist { rules: rules.iter().cloned().collect(), ..Denylist::default() };
        let hex = "ab".repeat(32);
        let groups = [
            vec![
                v0.to_owned(),
                format!("/ipfs/{v1}/ # why"),
                format!("/ipld/{v1} by=law"),
                format!("/IPFS/{v0} court order"),
            ],
            vec![format!("!{v0}"), format!("+/ipfs/{v1} appeal granted")],
            vec![format!("{v0}/a*"), format!("ipfs://{v1}/%61*")],
            vec!["/x".into(), "/x/".into()],
            vec!["/ipns/example.invalid".into(), "/ipns/Example.invalid.".into()],
            vec![format!("//{hex}"), format!("//{}", hex.to_uppercase())],
            vec![format!("{v0}/a%2A")],
            vec![format!("{v0}/a b")],
            vec![format!("{v0}/a c")],
            vec![format!("/ipns/{v0}")],
        ];
        let all = list(&groups.concat());

        for group in &groups {
            group.chunks(1).for_each(|one| assert_eq!(all.matching(&list(one)), Ok(list(group))));
        }
        assert_eq!(all.matching(&list(&[v0.into(), "/b".into()])), Err("/b"));
        assert_eq!(all.including(&list(&[format!("{v1}/a%20b")])), [&groups[7][0]]);
        let unescaped = list(&[format!("{v0}/Track #1: a=b.mp3 # why")]);
        assert_eq!(unescaped.including(&list(&[format!("{v0}/Track%20%231:%20a=b.mp3")])).len(), 1);
    }
}
