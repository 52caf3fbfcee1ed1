//! Keeps members that have imported different pinsets out of one cluster.
//!
//! An import is not in the log, and all imports begin their logs alike. Raft would take them for equal, and never send
//! the pins that a member lacks. So a member neither votes nor accepts entries until a majority has imported the same.
//! Two majorities have a member in common, so only one import can begin a cluster.

use crate::identity::ClusterId;
use crate::types::Member;
use crate::wire::Hello;
use cluster_types::{PeerId, StateEntry};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The index of the entry that stands for an import.
pub(crate) const IMPORT_INDEX: u64 = 1;

/// The import with which the log of this peer begins.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Import {
    /// The sum of the checksums of its members, pins and records, so their order does not matter.
    digest: u64,
    /// The cluster that this peer was in before.
    pub(crate) replaces: Option<ClusterId>,
}

/// What a peer says about the import with which its log begins.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Imported {
    /// It runs an earlier version.
    #[default]
    Unknown,
    Nothing,
    Digest(u64),
}

impl Imported {
    pub(crate) fn of(import: Option<Import>) -> Self {
        import.map_or(Self::Nothing, |import| Self::Digest(import.digest))
    }
}

impl Import {
    /// One without pins.
    pub(crate) fn new(members: &BTreeSet<PeerId>, replaces: Option<ClusterId>) -> Self {
        let mut import = Self { digest: 0, replaces };
        members.iter().for_each(|member| import.add_bytes(&member.to_bytes()));
        import
    }

    pub(crate) fn add(&mut self, entry: &StateEntry) {
        let mut line = Vec::new();
        entry.write_line(&mut line);
        self.add_bytes(&line);
    }

    fn add_bytes(&mut self, bytes: &[u8]) {
        self.digest = self.digest.wrapping_add(crc32fast::hash(bytes).into());
    }

    /// Whether this peer can begin, by what the other members say. `None`: one has not answered.
    pub(crate) fn is_confirmed(&self, others: &[(Member, Option<Hello>)]) -> bool {
        match others {
            // It copies the pinset of this peer.
            [(_, Some(partner))] if partner.members.is_empty() => true,
            _ => 2 * (1 + self.members_that_agree(others, true).count()) > 1 + others.len(),
        }
    }

    /// Explains what to do about the members that have another pinset, if there are any.
    pub(crate) fn conflict(&self, others: &[(Member, Option<Hello>)]) -> Option<String> {
        let names = Vec::from_iter(self.members_that_agree(others, false).map(|member| member.to_string()));
        (!names.is_empty()).then(|| {
            format!(
                "this peer has imported a pinset, and {} did not import the same pins for the same members. To use \
                 this pinset: stop all members, list the same peers in each file peerstore, and import the same file \
                 at each. To use theirs: run state cleanup here, which keeps a backup, then daemon --bootstrap with \
                 the address of a member, and add the missing pins with ipfs-cluster-ctl pin add --extend --file",
                names.join(", ")
            )
        })
    }

    /// Of the members that have data, those that have made this import, or those that have not.
    fn members_that_agree(&self, others: &[(Member, Option<Hello>)], agree: bool) -> impl Iterator<Item = Member> {
        let has_made_it = |hello: &Hello| {
            // The replaced cluster can have begun with the same file.
            let is_replaced = self.replaces.is_some() && hello.cluster == self.replaces;
            !is_replaced && [Imported::Unknown, Imported::Digest(self.digest)].contains(&hello.imported)
        };
        others.iter().filter_map(move |(member, hello)| {
            hello.as_ref().filter(|hello| !hello.members.is_empty() && has_made_it(hello) == agree).map(|_| *member)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OWN: Import = Import { digest: 7, replaces: None };

    fn confirms(answers: &[Option<Hello>]) -> bool {
        OWN.is_confirmed(&Vec::from_iter((2..).map(Member::from).zip(answers.iter().cloned())))
    }

    #[test]
    fn an_import_needs_a_majority_that_has_made_it_or_a_partner_without_data() {
        let with = |imported| Some(Hello { members: [Member::from(1)].into(), imported, ..Hello::default() });
        let [same, other, none, earlier] =
            [Imported::Digest(7), Imported::Digest(8), Imported::Nothing, Imported::Unknown].map(with);
        let empty = Some(Hello::default());

        assert!(confirms(&[]) && confirms(std::slice::from_ref(&empty)));
        assert!(confirms(&[same.clone(), other.clone()]) && confirms(&[earlier, None]));
        assert!(!confirms(&[None]) && !confirms(&[empty.clone(), empty]));
        assert!(!confirms(&[other.clone(), none]) && !confirms(&[same, other, None]));
    }
}
