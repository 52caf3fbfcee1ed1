//! Decides from the answers of the members whose trust has ended. A removed peer that still runs answers too, and can have removed others.

use cluster_types::PeerId;
use std::collections::{BTreeMap, BTreeSet};

/// Two peers that have removed each other. Only the operator knows which is right.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Conflict(pub PeerId, pub PeerId);

/// Takes the peers that each member has removed. The word of one that another has removed does not count.
///
/// # Errors
/// When two have removed each other.
pub fn removed(answers: &BTreeMap<PeerId, Vec<PeerId>>) -> Result<BTreeSet<PeerId>, Box<Conflict>> {
    let pairs = answers.iter().flat_map(|(by, removed)| removed.iter().map(|peer| (*by, *peer)));
    let pairs = BTreeSet::from_iter(pairs);
    if let Some((by, peer)) = pairs.iter().find(|(by, peer)| by != peer && pairs.contains(&(*peer, *by))) {
        return Err(Conflict(*by, *peer).into());
    }
    let named = BTreeSet::from_iter(pairs.iter().map(|(_, peer)| *peer));
    Ok(pairs.iter().filter(|(by, peer)| by == peer || !named.contains(by)).map(|(_, peer)| *peer).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_removed_peer_removes_nobody_and_two_that_have_removed_each_other_are_a_conflict() {
        let mut peers = [(); 3].map(|()| PeerId::random());
        peers.sort();
        let [a, b, c] = peers;

        assert_eq!(removed(&[(a, vec![b]), (b, vec![c])].into()), Ok([b].into()));
        assert_eq!(removed(&[(a, vec![]), (b, vec![b, c])].into()), Ok([b].into()));
        assert_eq!(removed(&[(a, vec![b]), (b, vec![a]), (c, vec![a])].into()), Err(Conflict(a, b).into()));
    }
}
