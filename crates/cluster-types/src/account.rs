//! The users of a cluster as its records.
//!
//! ```text
//! users                              exists once the cluster has had a user
//! user/NAME/id                       the ID of the account; written only when the user is added
//! user/NAME/ID/rights/VERSION        JSON
//! user/NAME/ID/password/VERSION      a hash
//! ```
//!
//! No record is ever changed: a change adds a version, and removes those that its peer knows. So a merge cannot bring
//! back what was removed. Concurrent versions stay side by side, and allow only what all of them allow.

use crate::user::Rights;
use crate::{Cid, Owner};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The key of the record that says that the APIs need a login. It outlives the last user.
pub const HAS_USERS: &str = "users";

/// How long a peer relies on the absence of that record. Adding the first user takes at least as long.
pub const NO_USERS_FOR: std::time::Duration = std::time::Duration::from_millis(100);

/// The prefix of the records of all users.
pub const USERS: &str = "user/";

/// The prefix of the records of all tokens. The ID of the token follows it.
pub const TOKENS: &str = "token/";

/// Records by their keys.
pub type Records = BTreeMap<String, Vec<u8>>;

/// Records to set or to remove, in order.
pub type RecordEdits = Vec<(String, Option<Vec<u8>>)>;

/// A user of the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Account {
    /// The name.
    pub name: String,
    /// What the user can do.
    pub rights: Rights,
    /// The hash of the password. `None` after two peers have set one at the same time: either may be meant to end the
    /// other.
    pub hash: Option<String>,
    id: String,
}

/// Something that a peer can be asked whether it has.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Fact {
    /// The record with this key.
    Record(String),
    /// The request of this owner.
    Request(Cid, Owner),
    /// This block, at its daemon.
    Block(Cid),
}

/// What is known of the size of some content. The greater value knows more.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
pub struct Size {
    /// Whether a peer has had all of it.
    pub is_complete: bool,
    /// The bytes of its blocks, or of those that were fetched so far.
    pub bytes: u64,
}

/// The prefix of the records of one user.
#[must_use]
pub fn prefix(name: &str) -> String {
    format!("{USERS}{name}/")
}

impl Account {
    /// Finds a user in the records.
    #[must_use]
    pub fn read(records: &Records, name: &str) -> Option<Self> {
        let id = String::from_utf8(records.get(&format!("{}id", prefix(name)))?.clone()).ok()?;
        let values = |field| versions(records, name, &id, field).map(|(_, value)| value);
        let rights: Option<Vec<Rights>> = values("rights").map(|value| serde_json::from_slice(value).ok()).collect();
        let hash = match values("password").collect::<Vec<_>>()[..] {
            [hash] => String::from_utf8(hash.clone()).ok(),
            _ => None,
        };
        Some(Self { name: name.into(), rights: rights?.into_iter().reduce(Rights::least)?, hash, id })
    }

    /// All users in the records.
    pub fn all(records: &Records) -> impl Iterator<Item = Self> {
        records.keys().filter_map(|key| Self::read(records, key.strip_prefix(USERS)?.strip_suffix("/id")?))
    }

    /// The edits that add a user, who exists only after the last of them. `id` must be random.
    #[must_use]
    pub fn add(name: &str, rights: Rights, hash: &str, id: &str) -> RecordEdits {
        let account = Self { name: name.into(), rights, hash: None, id: id.into() };
        let mut edits = account.change(&Records::new(), Some(rights), Some(hash), id);
        edits.extend([(HAS_USERS.into(), Some(vec![1])), (format!("{}id", prefix(name)), Some(id.into()))]);
        edits
    }

    /// The edits that set the rights, the hash, or both. `version` must be random.
    #[must_use]
    pub fn change(&self, records: &Records, rights: Option<Rights>, hash: Option<&str>, version: &str) -> RecordEdits {
        let fields =
            [("rights", rights.map(|rights| crate::json::to_go_json(&rights))), ("password", hash.map(Vec::from))];
        let mut edits = Vec::new();
        for (field, value) in fields.into_iter().filter(|(_, value)| value.is_some()) {
            edits.push((format!("{}{}/{field}/{version}", prefix(&self.name), self.id), value));
            edits.extend(versions(records, &self.name, &self.id, field).map(|(key, _)| (key.clone(), None)));
        }
        edits
    }

    /// The edits that remove the user, who is gone after the first of them.
    #[must_use]
    pub fn remove(&self, records: &Records) -> RecordEdits {
        let mut edits: RecordEdits = below(records, prefix(&self.name)).map(|(key, _)| (key.clone(), None)).collect();
        edits.sort_by_key(|(key, _)| !key.ends_with("/id"));
        edits
    }
}

fn versions<'a>(
    records: &'a Records,
    name: &str,
    id: &str,
    field: &str,
) -> impl Iterator<Item = (&'a String, &'a Vec<u8>)> + use<'a> {
    below(records, format!("{}{id}/{field}/", prefix(name)))
}

fn below(records: &Records, prefix: String) -> impl Iterator<Item = (&String, &Vec<u8>)> {
    records.range(prefix.clone()..).take_while(move |(key, _)| key.starts_with(&prefix))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::access::Role;

    fn apply(mut records: Records, edits: &RecordEdits) -> Records {
        for (key, value) in edits {
            records.remove(key);
            records.extend(value.clone().map(|value| (key.clone(), value)));
        }
        records
    }

    #[test]
    fn no_concurrent_change_undoes_a_revocation() {
        let [admin, reader] = [Role::Admin, Role::Read].map(Rights::of_role);
        let records = apply(Records::new(), &Account::add("ann", admin, "old", "1"));
        let ann = Account::read(&records, "ann").unwrap();
        let (removal, demotion) = (ann.remove(&records), ann.change(&records, Some(reader), None, "2"));
        let (reset, theft) =
            (ann.change(&records, None, Some("new"), "3"), ann.change(&records, None, Some("mine"), "4"));
        let renewal = ann.change(&records, Some(admin), None, "5");
        let successor = [removal.clone(), Account::add("ann", reader, "other", "6")].concat();

        for (one, other, expected) in [
            (&removal, &renewal, None),
            (&removal, &theft, None),
            (&demotion, &renewal, Some((reader, Some("old")))),
            (&reset, &renewal, Some((admin, Some("new")))),
            (&reset, &theft, Some((admin, None))),
            (&successor, &theft, Some((reader, Some("other")))),
        ] {
            for order in [[one, other], [other, one]] {
                let merged = Account::read(&order.into_iter().fold(records.clone(), apply), "ann");
                assert_eq!(merged.as_ref().map(|ann| (ann.rights, ann.hash.as_deref())), expected);
            }
        }
    }
}
