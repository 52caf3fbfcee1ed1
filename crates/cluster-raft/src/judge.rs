//! The leader checks the decisions of a group before it logs them. The log then has only changes that take effect, so
//! all members apply the same, whatever their version and their rows.
//!
//! A group is logged whole or not at all. So a peer whose answer was lost learns all its verdicts by proposing the
//! group again.

use crate::machine::Machine;
use crate::runtime::Instant;
use crate::types::{Group, Member};
use bytes::Bytes;
use cluster_component::component::{Basis, Decision, Draft, Subject, Verdict};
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

/// No CID begins with this.
const RECORDS: &[u8] = &[0];

/// A group, and the bases of each of its changes. Without any, the list is empty.
#[derive(Debug, Clone)]
pub(crate) struct Proposed {
    pub(crate) group: Group,
    pub(crate) bases: Vec<Vec<Basis>>,
    /// For each of these, how many entries its peer had applied. Earlier versions do not say that.
    pub(crate) seen: Vec<u64>,
}

impl Proposed {
    /// The bases of CIDs and those of records, as a message has them.
    pub(crate) fn written_bases(&self) -> (Vec<Bytes>, Vec<Bytes>) {
        let is_of_cid = |basis: &&Basis| matches!(basis.subject, Subject::Cid(_));
        let split = self.bases.iter().map(|bases| bases.iter().partition::<Vec<_>, _>(is_of_cid));
        let (of_cids, of_records): (_, Vec<Bytes>) =
            split.map(|(cids, records)| (write_bases(cids), write_bases(records))).unzip();
        (of_cids, if of_records.iter().all(Bytes::is_empty) { Vec::new() } else { of_records })
    }

    /// `None` if the [bases](Self::written_bases) are invalid.
    pub(crate) fn read(group: Group, of_cids: &[Bytes], of_records: &[Bytes], seen: Vec<u64>) -> Option<Self> {
        let mut bases: Vec<Vec<Basis>> = of_cids.iter().map(|bytes| read_bases(bytes)).collect::<Option<_>>()?;
        for (at, bytes) in of_records.iter().enumerate() {
            bases.get_mut(at)?.extend(read_bases(bytes)?);
        }
        Some(Self { group, bases, seen })
    }
}

/// The form of the bases of one change in a message: the digest of each, and its CID, or else [`RECORDS`], the length of
/// its prefix in 4 bytes, and that.
pub(crate) fn write_bases<'a>(bases: impl IntoIterator<Item = &'a Basis>) -> Bytes {
    let subject = |basis: &Basis| match &basis.subject {
        Subject::Cid(cid) => cid.to_bytes(),
        Subject::Records(prefix) => [RECORDS, &(prefix.len() as u32).to_be_bytes(), prefix.as_bytes()].concat(),
    };
    bases.into_iter().flat_map(|basis| basis.digest.into_iter().chain(subject(basis))).collect()
}

/// `None` if they are invalid.
pub(crate) fn read_bases(mut bytes: &[u8]) -> Option<Vec<Basis>> {
    let mut bases = Vec::new();
    while !bytes.is_empty() {
        let (digest, rest) = bytes.split_first_chunk()?;
        let (subject, rest) = split_subject(rest)?;
        bases.push(Basis { subject, digest: *digest });
        bytes = rest;
    }
    Some(bases)
}

fn split_subject(bytes: &[u8]) -> Option<(Subject, &[u8])> {
    let Some(records) = bytes.strip_prefix(RECORDS) else {
        return Cid::split_from(bytes).ok().map(|(cid, rest)| (Subject::Cid(cid), rest));
    };
    let (length, rest) = records.split_first_chunk()?;
    let (prefix, rest) = rest.split_at_checked(u32::from_be_bytes(*length) as usize)?;
    Some((Subject::Records(str::from_utf8(prefix).ok()?.to_owned()), rest))
}

/// Remembers which members were refused for a CID, in their order. A follower's basis is always a round trip old, so it
/// could otherwise never change a CID that the leader's clients keep changing.
#[derive(Debug, Default)]
pub(crate) struct Judge(HashMap<Subject, Vec<Refused>>);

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
    pub(crate) fn judge(&mut self, machine: &Machine, groups: &[&Proposed]) -> Result<Vec<Vec<u32>>, StateError> {
        let now = Instant::now();
        self.0.retain(|_, queue| {
            queue.retain(|one| now - one.last < ATTEMPTED_WITHIN && one.as_the_first < ATTEMPTS_OF_THE_FIRST);
            !queue.is_empty()
        });
        let mut draft = Draft::new(machine.state());
        let mut verdicts = Vec::new();
        for Proposed { group, bases, seen } in groups {
            let mut outdated = Vec::new();
            let bases = bases.iter().map(Vec::as_slice).chain(std::iter::repeat(&[][..]));
            for ((position, edits), bases) in (0..).zip(group.read_each()).zip(bases) {
                let is_next =
                    bases.iter().filter_map(|basis| self.first_for(&basis.subject)).all(|first| first == group.from);
                let is_overtaken = |seen: &u64| bases.iter().any(|basis| can_have_lost_request(machine, basis, *seen));
                let is_current = is_next
                    && !seen.get(position as usize).is_some_and(is_overtaken)
                    && draft.add(Decision::new(bases.to_vec(), edits))? == Verdict::Applied;
                outdated.extend((!is_current).then_some(position));
                for basis in bases {
                    self.note(&basis.subject, group.from, is_current, now);
                }
            }
            verdicts.push(outdated);
        }
        Ok(verdicts)
    }

    fn first_for(&self, subject: &Subject) -> Option<Member> {
        self.0.get(subject)?.iter().find(|one| one.refusals >= REFUSALS_TO_GO_FIRST).map(|one| one.member)
    }

    fn note(&mut self, subject: &Subject, member: Member, is_current: bool, now: Instant) {
        if is_current {
            return self.0.get_mut(subject).into_iter().for_each(|queue| queue.retain(|one| one.member != member));
        }
        let is_first = self.first_for(subject) == Some(member);
        let queue = self.0.entry(subject.clone()).or_default();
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

/// Whether the CID of a basis can have lost a request since, even if it has the same ones now, or none again.
fn can_have_lost_request(machine: &Machine, basis: &Basis, seen: u64) -> bool {
    matches!(&basis.subject, Subject::Cid(cid) if machine.can_have_removed(cid, seen))
}
