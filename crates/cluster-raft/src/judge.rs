//! The leader checks the decisions of a group before it logs them. The log then has only changes that take effect, so
//! all members apply the same, whatever their version and their rows.
//!
//! A group is logged whole or not at all. So a peer whose answer was lost learns all its verdicts by proposing the
//! group again.

use crate::runtime::Instant;
use crate::types::{Group, Member};
use bytes::Bytes;
use cluster_component::component::{Basis, Decision, Draft, StateRead, Verdict};
use cluster_component::errors::StateError;
use cluster_types::Cid;
use std::collections::HashMap;
use std::time::Duration;

/// After this many refusals for a CID, a member goes before the others. After one, it often has nothing left to do.
const REFUSALS_TO_GO_FIRST: u32 = 2;

/// How many attempts it then has. The first can be from before the last change; if more fail, its rows differ.
const ATTEMPTS_OF_THE_FIRST: u32 = 3;

/// A member that makes no further attempt within this time has given up.
const ATTEMPTED_WITHIN: Duration = Duration::from_secs(1);

/// A group, and the bases of each of its changes. Without any, the list is empty.
#[derive(Debug, Clone)]
pub(crate) struct Proposed {
    pub(crate) group: Group,
    pub(crate) bases: Vec<Vec<Basis>>,
}

/// The form of the bases of one change in a message: the digest and the CID of each.
pub(crate) fn write_bases(bases: &[Basis]) -> Bytes {
    bases.iter().flat_map(|basis| basis.digest.into_iter().chain(basis.cid.to_bytes())).collect()
}

/// `None` if they are invalid.
pub(crate) fn read_bases(mut bytes: &[u8]) -> Option<Vec<Basis>> {
    let mut bases = Vec::new();
    while !bytes.is_empty() {
        let (digest, rest) = bytes.split_first_chunk()?;
        let (cid, rest) = Cid::split_from(rest).ok()?;
        bases.push(Basis { cid, digest: *digest });
        bytes = rest;
    }
    Some(bases)
}

/// Remembers which members were refused for a CID, in their order. A follower's basis is always a round trip old, so it
/// could otherwise never change a CID that the leader's clients keep changing.
#[derive(Debug, Default)]
pub(crate) struct Judge(HashMap<Cid, Vec<Refused>>);

#[derive(Debug)]
struct Refused {
    member: Member,
    last: Instant,
    refusals: u32,
    /// Those of them at which it was the first.
    as_the_first: u32,
}

impl Judge {
    /// Returns the positions of the outdated changes of each group. The state must have the whole log.
    pub(crate) fn judge<S: StateRead + ?Sized>(
        &mut self,
        state: &S,
        groups: &[&Proposed],
    ) -> Result<Vec<Vec<u32>>, StateError> {
        let now = Instant::now();
        self.0.retain(|_, queue| {
            queue.retain(|one| now - one.last < ATTEMPTED_WITHIN && one.as_the_first < ATTEMPTS_OF_THE_FIRST);
            !queue.is_empty()
        });
        let mut draft = Draft::new(state);
        let mut verdicts = Vec::new();
        for Proposed { group, bases } in groups {
            let mut outdated = Vec::new();
            let bases = bases.iter().map(Vec::as_slice).chain(std::iter::repeat(&[][..]));
            for ((position, edits), bases) in (0..).zip(group.read_each()).zip(bases) {
                let is_next =
                    bases.iter().filter_map(|basis| self.first_for(&basis.cid)).all(|first| first == group.from);
                let is_current = is_next && draft.add(Decision { bases: bases.to_vec(), edits })? == Verdict::Applied;
                outdated.extend((!is_current).then_some(position));
                for basis in bases {
                    self.note(basis.cid, group.from, is_current, now);
                }
            }
            verdicts.push(outdated);
        }
        Ok(verdicts)
    }

    fn first_for(&self, cid: &Cid) -> Option<Member> {
        self.0.get(cid)?.iter().find(|one| one.refusals >= REFUSALS_TO_GO_FIRST).map(|one| one.member)
    }

    fn note(&mut self, cid: Cid, member: Member, is_current: bool, now: Instant) {
        if is_current {
            return self.0.get_mut(&cid).into_iter().for_each(|queue| queue.retain(|one| one.member != member));
        }
        let is_first = self.first_for(&cid) == Some(member);
        let queue = self.0.entry(cid).or_default();
        match queue.iter_mut().find(|one| one.member == member) {
            Some(one) => {
                one.last = now;
                one.refusals = one.refusals.saturating_add(1);
                one.as_the_first += u32::from(is_first);
            }
            None => queue.push(Refused { member, last: now, refusals: 1, as_the_first: 0 }),
        }
    }
}
