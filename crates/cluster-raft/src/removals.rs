//! Remembers the latest removals of requests. A pin that was removed and restored has its old requests again, so a basis does not
//! show that a decision is from before that.

use cluster_types::{Cid, Edit};
use std::collections::{HashMap, VecDeque};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

/// How many removals are remembered, in up to 7 MB: more than can wait at two members.
const REMOVALS_MAX: usize = 110_000;

/// A position is the number of log entries that were applied.
#[derive(Debug, Default)]
pub(crate) struct Removals {
    /// All removals after this position are known.
    since: u64,
    /// The position after the last removal for each CID, by its [`key`].
    latest: HashMap<u64, u64>,
    /// The oldest first.
    all: VecDeque<(u64, u64)>,
}

impl Removals {
    pub(crate) fn since(position: u64) -> Self {
        Self { since: position, ..Self::default() }
    }

    /// Takes the edits that lead to this position.
    pub(crate) fn note(&mut self, edits: &[Edit], position: u64) {
        for cid in edits.iter().filter_map(removed) {
            if self.all.len() == REMOVALS_MAX
                && let Some((oldest, at)) = self.all.pop_front()
            {
                self.since = at;
                if self.latest.get(&oldest) == Some(&at) {
                    self.latest.remove(&oldest);
                }
            }
            self.latest.insert(cid, position);
            self.all.push_back((cid, position));
        }
    }

    /// Whether a request for a CID can have been removed after this position.
    pub(crate) fn can_have(&self, cid: &Cid, after: u64) -> bool {
        after < *self.latest.get(&key(cid)).unwrap_or(&self.since)
    }
}

/// A collision only makes a peer decide again.
fn key(cid: &Cid) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(cid)
}

fn removed(edit: &Edit) -> Option<u64> {
    match edit {
        Edit::Unpin(cid) | Edit::Withdraw(cid, _) => Some(key(cid)),
        Edit::By(_, edit) => removed(edit),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_forgotten_removal_can_be_that_of_any_cid() {
        let [first, second, other] = [1, 2, 3].map(|byte| Cid::from_bytes(&[1, 0x55, 0, 1, byte]).expect("a CID"));
        let ask =
            |removals: &Removals| [(first, 4), (first, 5), (other, 4)].map(|(cid, at)| removals.can_have(&cid, at));
        let mut removals = Removals::since(2);

        removals.note(&[Edit::Unpin(first)], 5);
        assert_eq!(ask(&removals), [true, false, false]);

        removals.note(&vec![Edit::Unpin(second); REMOVALS_MAX], 6);
        assert_eq!(ask(&removals), [true, false, true]);
    }
}
