//! Decides whether a peer can unpin content that is now allocated to others. When a peer restarts after an absence, or
//! is draining, its pins have been allocated to others. These may still be fetching the content, and from this very
//! peer if nobody else has it.

use cluster_types::copies::{self, CopyState, Counting, PeerCopy};
use cluster_types::integrity::KEPT;
use cluster_types::{PeerId, Pin, Placement};
use std::fmt;

/// Too few other peers have confirmed that they hold the content.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub struct StillNeeded {
    /// How many have.
    pub holders: usize,
    /// How many must.
    pub needed: usize,
    /// What the peers that were asked have.
    pub copies: Vec<PeerCopy>,
}

impl StillNeeded {
    /// How many bytes of the content each of the peers that lack it has fetched at least.
    #[must_use]
    pub fn fetched(&self) -> u64 {
        let lacking = self.copies.iter().filter(|copy| !copy.state.counts(Counting::Staying));
        lacking.map(|copy| copy.said.progress.map_or(0, |progress| progress.bytes)).min().unwrap_or(0)
    }
}

impl fmt::Display for StillNeeded {
    /// Names those peers whose report needs somebody's attention. The text stays the same while the others go on
    /// fetching.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{KEPT}: {} of the {} peers that must hold it first have confirmed a copy",
            self.holders, self.needed
        )?;
        for (at, copy @ PeerCopy { peer, said, .. }) in self.copies.iter().enumerate() {
            let is_twin =
                |other: &&PeerCopy| said.ipfs_peer_id.is_some() && other.said.ipfs_peer_id == said.ipfs_peer_id;
            match (copy.state, self.copies[..at].iter().find(is_twin)) {
                (CopyState::Silent, _) => write!(f, "; {peer} does not answer")?,
                (CopyState::Outdated, _) => write!(f, "; {peer} has another version of the pin")?,
                (CopyState::Refuses, _) => {
                    write!(f, "; {peer} refuses to report its pins: configure it to trust this peer")?;
                }
                _ if copy.is_shared => write!(f, "; {peer} uses the same IPFS daemon as this peer")?,
                (_, Some(twin)) => {
                    write!(f, "; {peer} uses the same IPFS daemon as {}, so they have one copy", twin.peer)?
                }
                _ if !said.error.is_empty() => write!(f, "; {peer} could not pin it: {}", said.error)?,
                _ => {}
            }
        }
        Ok(())
    }
}

/// Whether a pin's allocated peers should be asked to check their copies. That is of no use while too few have one: a
/// pin can wait for days for the last of them.
#[must_use]
pub fn is_worth_checking(pin: &Pin, copies: &[PeerCopy]) -> bool {
    copies::count(copies, Counting::Staying) >= copies::needed(pin.options.replication_factor_min)
        || copies.iter().any(|copy| copy.is_shared && copy.state.counts(Counting::Staying))
}

/// Checks that enough of a pin's allocated peers have confirmed that they hold it. Only a confirmation counts: a peer
/// that refuses to answer, reports an error or is silent may hold nothing.
///
/// # Errors
/// When too few have.
pub fn may_leave(pin: &Pin, copies: &[PeerCopy]) -> Result<(), StillNeeded> {
    // Also if the pin has fewer allocations than that, as after a removal: this copy is then one of its minimum.
    let needed = copies::needed(pin.options.replication_factor_min);
    let holders = copies::count(copies, Counting::Confirmed);
    if holders < needed { Err(StillNeeded { holders, needed, copies: copies.to_vec() }) } else { Ok(()) }
}

/// Whether a pin has its copies at all of its peers, so that the peer `me` need not keep blocks for it without a pin.
#[must_use]
pub fn is_settled(placement: &Placement, copies: &[PeerCopy], me: PeerId) -> bool {
    let holds = |peer: &PeerId| copies.iter().any(|copy| copy.peer == *peer && copy.state.counts(Counting::Staying));
    if placement.is_everywhere() {
        // Not all members answer, for example to a follower.
        return holds(&me) && copies.iter().all(|copy| !copy.state.is_answer() || holds(&copy.peer));
    }
    let allocated = copies.iter().filter(|copy| placement.peers.contains(&copy.peer));
    placement.peers.iter().all(holds)
        && copies::count(allocated, Counting::Staying) >= copies::needed(placement.minimum)
}

/// Whether no proof can be had. Peers of the reference tell a follower nothing.
#[must_use]
pub fn do_all_refuse(copies: &[PeerCopy]) -> bool {
    !copies.is_empty() && copies.iter().all(|copy| copy.state == CopyState::Refuses)
}

/// How a peer gives up a pin that is allocated to others.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Release {
    /// It unpins the CID at its daemon.
    Unpin,
    /// It leaves the CID pinned, because another member holds it in the same daemon.
    HandOver,
}

/// As [`may_leave`], for the peer that has the copy. It never unpins what another member must hold in the same daemon.
/// `exceeds_space`: a follower has taken the pin by itself, and has more than the space that its operator now gives it.
///
/// # Errors
/// When the copy is still needed.
pub fn release(pin: &Pin, copies: &[PeerCopy], exceeds_space: bool) -> Result<Release, StillNeeded> {
    if exceeds_space && do_all_refuse(copies) {
        return Ok(Release::Unpin);
    }
    let shared = Vec::from_iter(copies.iter().filter(|copy| copy.is_shared).cloned());
    if shared.is_empty() {
        return may_leave(pin, copies).map(|()| Release::Unpin);
    }
    // The other copies do not matter: only such a member can take this one over.
    match copies::count(&shared, Counting::Confirmed) {
        0 => Err(StillNeeded { holders: 0, needed: 1, copies: shared }),
        _ => Ok(Release::HandOver),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use CopyState::{Checking, Confirmed, Fetching, Kept, Refuses, Silent, Whole};
    use cluster_types::copies::Reason;
    use cluster_types::{Cid, PinOptions};

    fn pin(min: i32) -> Pin {
        Pin::new(Cid(Default::default()), PinOptions { replication_factor_min: min, ..PinOptions::default() })
    }

    fn copy(state: CopyState) -> PeerCopy {
        PeerCopy::new(PeerId::random(), state)
    }

    /// Returns how many hold it and how many must, if those are too few.
    fn asked<const N: usize>(min: i32, states: [CopyState; N]) -> Option<(usize, usize)> {
        may_leave(&pin(min), &states.map(copy)).err().map(|needed| (needed.holders, needed.needed))
    }

    #[test]
    fn the_minimum_number_of_peers_and_at_least_one_must_confirm() {
        assert_eq!(asked(2, [Confirmed, Fetching, Confirmed]), None);
        assert_eq!(asked(2, [Confirmed, Fetching, Silent]), Some((1, 2)));
        assert_eq!(asked(0, [Fetching]), Some((0, 1)));
        assert_eq!(asked(1, [Refuses, Silent]), Some((0, 1)), "a refusal is no confirmation");
        assert_eq!(asked(1, [Whole, Kept, Checking]), Some((0, 1)), "nor is a status");
        assert_eq!(asked(3, [Confirmed]), Some((1, 3)), "also if the pin has too few allocations");
    }

    #[test]
    fn a_copy_goes_without_a_confirmation_only_beyond_the_space_and_if_all_refuse_to_answer() {
        let goes = |states: &[CopyState]| {
            let copies = Vec::from_iter(states.iter().copied().map(copy));
            [false, true].map(|exceeds_space| release(&pin(-1), &copies, exceeds_space).is_ok())
        };
        assert_eq!(goes(&[Fetching, Confirmed]), [true, true]);
        assert_eq!(goes(&[Refuses, Refuses]), [false, true]);
        assert_eq!([goes(&[]), goes(&[Refuses, Silent]), goes(&[Refuses, Fetching])], [[false, false]; 3]);
        assert!(release(&pin(1), &[copy(Refuses)], false).is_err());
    }

    #[test]
    fn a_copy_in_a_shared_daemon_is_handed_over_and_never_unpinned() {
        let decided = |copies: [PeerCopy; 2]| release(&pin(1), &copies, false).ok();
        let shared = |state| PeerCopy { is_shared: true, ..copy(state) };
        assert_eq!(decided([copy(Confirmed), shared(Confirmed)]), Some(Release::HandOver));
        assert_eq!(decided([copy(Confirmed), shared(Fetching)]), None);
        assert_eq!(decided([copy(Confirmed), copy(Silent)]), Some(Release::Unpin));
        assert_eq!(decided([copy(Checking), copy(Silent)]), None);
    }

    #[test]
    fn the_reason_names_the_peers_that_need_attention() {
        let mut copies = [Confirmed, Confirmed, Refuses, CopyState::Failed(Reason::Full), Fetching].map(copy);
        let daemon = Some(PeerId::random());
        copies[..2].iter_mut().for_each(|copy| copy.said.ipfs_peer_id = daemon);
        copies[3].said.error = "its disk is full".into();

        let text = may_leave(&pin(2), &copies).expect_err("too few").to_string();

        let [holder, twin, refuses, failed, fetching] = copies.map(|copy| copy.peer);
        assert!(text.contains(&format!("{twin} uses the same IPFS daemon as {holder}")), "{text}");
        assert!(text.contains(&format!("{refuses} refuses to report")), "{text}");
        assert!(text.contains(&format!("{failed} could not pin it: its disk is full")), "{text}");
        assert!(!text.contains(&fetching.to_string()), "{text}");
    }
}
