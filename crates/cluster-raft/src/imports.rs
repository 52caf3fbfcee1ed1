//! Keeps members that have imported different pinsets out of one cluster.
//!
//! An import is not in the log, and all imports begin their logs alike. Raft would take them for equal, and never send
//! the pins that a member lacks. So a member neither votes nor accepts entries until a majority has imported the same, and
//! until their cluster has its identity, it listens only to these.

use crate::identity::ClusterId;
use crate::types::Member;
use crate::wire::Hello;
use cluster_types::{PeerId, StateEntry};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The import with which the log of this peer begins: the sum of the checksums of its members, pins and records. So their
/// order does not matter.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Import(u64);

/// What a peer says about the import with which its log begins.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Imported {
    /// It runs an earlier version.
    #[default]
    Unknown,
    Nothing,
    This(Import),
}

/// What a peer does that has imported, and whose cluster has no identity yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Next {
    /// Elect a leader with these members.
    Begin(BTreeSet<Member>),
    /// Follow this cluster, which a majority has begun with the same import, and no leader from before this vote.
    Join(ClusterId, (u64, Member)),
    /// Ask again later. These members have another pinset.
    Wait(Vec<Member>),
    /// Ask again later. The cluster has begun, and too few of its members answer.
    Late,
}

impl Import {
    /// One without pins.
    pub(crate) fn new(members: &BTreeSet<PeerId>) -> Self {
        let mut import = Self(0);
        members.iter().for_each(|member| import.add_bytes(&member.to_bytes()));
        import
    }

    pub(crate) fn add(&mut self, entry: &StateEntry) {
        let mut line = Vec::new();
        entry.write_line(&mut line);
        self.add_bytes(&line);
    }

    fn add_bytes(&mut self, bytes: &[u8]) {
        self.0 = self.0.wrapping_add(crc32fast::hash(bytes).into());
    }

    /// Decides by what the other members say; `None` is one that has not answered. This peer was in the `former` cluster
    /// before, which can have begun with the same file.
    pub(crate) fn next(self, former: Option<ClusterId>, others: &[(Member, Option<Hello>)]) -> Next {
        // The only other member has everything that was acknowledged, or else it has lost that, and copies this pinset.
        if let [(partner, Some(hello))] = others
            && (hello.members.is_empty() || (hello.imported, hello.cluster) == (Imported::Nothing, None))
        {
            return Next::Begin([*partner].into());
        }
        let answered = others.iter().filter_map(|(member, hello)| Some((*member, hello.as_ref()?)));
        let (same, different): (Vec<_>, Vec<_>) =
            answered.filter(|(_, hello)| !hello.members.is_empty()).partition(|(_, hello)| {
                [Imported::Unknown, Imported::This(self)].contains(&hello.imported)
                    && (former.is_none() || hello.cluster != former)
            });
        let new =
            BTreeSet::from_iter(same.iter().filter(|(_, hello)| hello.cluster.is_none()).map(|(member, _)| *member));
        // A cluster that has an identity is older than the imports of this majority.
        if 2 * (1 + new.len()) > 1 + others.len() {
            return Next::Begin(new);
        }
        let Some(cluster) = same.iter().find_map(|(_, hello)| hello.cluster) else {
            return Next::Wait(different.into_iter().map(|(member, _)| member).collect());
        };
        // This peer can have been in it, and have lost its log. Most of the others know every leader that it had followed.
        let in_it = same.iter().chain(&different).filter(|(_, hello)| hello.cluster == Some(cluster));
        let votes = Vec::from_iter(in_it.map(|(_, hello)| hello.vote));
        match votes.iter().max() {
            Some(last) if 2 * votes.len() > others.len() => Next::Join(cluster, *last),
            _ => Next::Late,
        }
    }
}

/// Explains [`Next::Late`].
pub(crate) const LATE: &str = "other members have begun the cluster with the same import, and most of the others must run before this peer joins it: start them";

/// Explains what to do about the members that have another pinset.
pub(crate) fn conflict(members: &[Member]) -> String {
    format!(
        "this peer has imported a pinset, and {} did not import the same pins for the same members. To use this pinset: \
         stop all members, list the same peers in each file peerstore, and import the same file at each. To use theirs: \
         run state cleanup here, which keeps a backup, then daemon --bootstrap with the address of a member, and add the \
         missing pins with ipfs-cluster-ctl pin add --extend --file",
        Vec::from_iter(members.iter().map(Member::to_string)).join(", ")
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    const OWN: Import = Import(7);

    fn hello(imported: Imported, cluster: Option<u64>) -> Option<Hello> {
        let cluster = cluster.and_then(identity);
        Some(Hello {
            members: [Member::from(1)].into(),
            imported,
            cluster,
            vote: (4, Member::from(3)),
            ..Hello::default()
        })
    }

    fn identity(number: u64) -> Option<ClusterId> {
        ClusterId::of(&[(Member::default(), number)].into())
    }

    /// This peer was in the cluster 1. The others are the members from 2 on.
    fn next(answers: &[&Option<Hello>]) -> Next {
        OWN.next(identity(1), &Vec::from_iter((2..).map(Member::from).zip(answers.iter().copied().cloned())))
    }

    fn members<T: FromIterator<Member>>(numbers: &[u64]) -> T {
        numbers.iter().copied().map(Member::from).collect()
    }

    #[test]
    fn a_cluster_begins_with_a_majority_that_has_made_the_import_or_with_a_partner_without_data() {
        let [same, other, none, earlier] =
            &[Imported::This(OWN), Imported::This(Import(8)), Imported::Nothing, Imported::Unknown]
                .map(|it| hello(it, None));
        let empty = &Some(Hello::default());

        for answers in [&[empty][..], &[same, other], &[earlier, &None]] {
            assert_eq!(next(answers), Next::Begin(members(&[2])));
        }
        assert_eq!(next(&[empty, empty]), Next::Wait(Vec::new()));
        assert_eq!(next(&[other, none]), Next::Wait(members(&[2, 3])));
        assert_eq!(next(&[same, other, &None]), Next::Wait(members(&[3])));
    }

    #[test]
    fn a_cluster_that_began_with_the_same_pins_is_joined_unless_the_import_is_later() {
        let [new, former, running] = &[None, Some(1), Some(2)].map(|cluster| hello(Imported::This(OWN), cluster));

        assert_eq!(
            Some(next(&[running, running])),
            identity(2).map(|cluster| Next::Join(cluster, (4, Member::from(3))))
        );
        assert_eq!(next(&[running, &None]), Next::Late);
        assert_eq!(next(&[former, &None]), Next::Wait(members(&[2])));
        assert_eq!(next(&[running, new]), Next::Begin(members(&[3])));
    }
}
