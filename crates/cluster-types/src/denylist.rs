//! The denylist of a cluster. Each entry is a record among the settings, so that changes at two peers never replace each other.
//!
//! ```text
//! setting/deny/rule/RULE    setting/deny/url/URL
//! setting/deny/removed/ENTRY    it was removed, so a saved copy of the list that has it is outdated
//! ```

use crate::account::Records;
use crate::settings::MemberValue;
use crate::{Edit, IpfsPath};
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

    /// Its entries that mean the same as one of these, however that is spelled.
    ///
    /// # Errors
    /// The first of these that it does not have.
    pub fn matching<'a>(&'a self, asked: &'a Self) -> Result<Self, &'a String> {
        let meanings = |list: &Self| BTreeSet::from_iter(list.rules.iter().map(|rule| meaning(rule)));
        let known = meanings(self);
        let unknown = asked.rules.iter().filter(|rule| !known.contains(&meaning(rule)));
        if let Some(unknown) = unknown.chain(asked.subscriptions.difference(&self.subscriptions)).next() {
            return Err(unknown);
        }
        let wanted = meanings(asked);
        let rules = self.rules.iter().filter(|rule| wanted.contains(&meaning(rule))).cloned().collect();
        Ok(Self { rules, subscriptions: asked.subscriptions.clone() })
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

/// A rule without its hints and its comment, with one spelling for its sign, its root and its escapes.
fn meaning(rule: &str) -> String {
    let (sign, rule) = rule.strip_prefix(['!', '+', '-']).map_or(("", rule), |rule| ("!", rule));
    let words =
        rule.split_whitespace().enumerate().take_while(|(at, word)| *at == 0 || !word.contains([':', '=', '#']));
    let rule = Vec::from_iter(words.map(|(_, word)| word)).join(" ");
    let (rule, star) = rule.strip_suffix('*').map_or((rule.as_str(), ""), |rule| (rule, "*"));
    let Ok(path) = IpfsPath::parse_argument(rule) else { return format!("{sign}{rule}{star}") };
    let name = || path.segments().nth(1).unwrap_or_default().to_owned();
    let root = path.root().map_or_else(name, |cid| bs58::encode(cid.hash().to_bytes()).into_string());
    let names = Vec::from_iter(path.segments().skip(2)).join("/");
    let names = crate::pin_query::unescape(&names).unwrap_or(names);
    format!("{sign}/{}/{root}/{names}{star}", if path.root().is_some() { "ipfs" } else { "ipns" })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rule_is_found_in_every_spelling_and_no_other_one() {
        let v0 = "QmbWqxBEKC3P8tqsKc98xmWNzrzDtRLMiMPL8wBuTGsMnR";
        let v1 = "bafybeigdyrzt5sfp7udm7hu76uh7y26nf3efuylqabf3oclgtqy55fbzdi";
        let list = |rules: &[String]| Denylist { rules: rules.iter().cloned().collect(), ..Denylist::default() };
        let roots = [v0.to_owned(), format!("/ipfs/{v1}/ # why"), format!("/ipld/{v1} reason=law")];
        let files = [format!("/ipfs/{v0}/a b"), format!("{v1}/a%20b")];
        let others = [format!("!{v0}"), format!("{v0}/*"), format!("{v0}/a c"), format!("/ipns/{v0}"), "/a".into()];
        let all = list(&[&roots[..], &files, &others].concat());

        assert_eq!(all.matching(&list(&[format!("ipfs://{v1}")])), Ok(list(&roots)));
        assert_eq!(all.matching(&list(&files[..1])), Ok(list(&files)));
        others.chunks(1).for_each(|other| assert_eq!(all.matching(&list(other)), Ok(list(other))));
        assert_eq!(all.matching(&list(&[v0.into(), "/b".into()])), Err(&"/b".to_owned()));
    }
}
