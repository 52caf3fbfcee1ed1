//! Decides whether a peer can unpin content that is now allocated to others. When a peer restarts after an absence, or
//! is draining, its pins have been allocated to others. These may still be fetching the content, and from this very
//! peer if nobody else has it.

use cluster_types::{PeerId, Pin, TrackerStatus};
use std::fmt;

/// The beginning of the status message of a copy that a peer keeps although the pin is allocated to others.
pub const KEPT: &str = "kept for now";

/// Whether a status is that of such a copy.
#[must_use]
pub fn is_kept(status: TrackerStatus, message: &str) -> bool {
    status == TrackerStatus::REMOTE && message.starts_with(KEPT)
}

/// The answer of an allocated peer when it is asked about a pin.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Report {
    /// Its daemon has pinned the CID. If it was asked to confirm that, it has read and hashed the copy, provided that
    /// it can.
    Holds,
    /// Its daemon has pinned the CID, and the check of the copy has not ended.
    Checking,
    /// It uses the daemon of the peer that asks, so it has no copy of its own.
    SharesDaemon {
        /// Whether it has pinned the CID there.
        is_pinned: bool,
    },
    /// Its daemon has not pinned the CID, or not yet.
    Lacks {
        /// Why, or empty.
        error: String,
        /// How many bytes of it the daemon has fetched, as far as that is known.
        fetched: u64,
    },
    /// It could not be asked.
    Silent,
    /// It refuses to report its pins to this peer. It may hold nothing.
    Refuses,
}

/// Too few other peers have confirmed that they hold the content.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub struct StillNeeded {
    /// How many have.
    pub holders: usize,
    /// How many must.
    pub needed: usize,
    /// Those that have not, and what they reported.
    pub others: Vec<(PeerId, Report)>,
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
        for (peer, report) in &self.others {
            match report {
                Report::Lacks { error, .. } if !error.is_empty() => write!(f, "; {peer} could not pin it: {error}")?,
                Report::Silent => write!(f, "; {peer} does not answer")?,
                Report::Refuses => write!(f, "; {peer} refuses to report its pins: configure it to trust this peer")?,
                Report::SharesDaemon { .. } => write!(f, "; {peer} uses the same IPFS daemon as this peer")?,
                Report::Holds | Report::Checking | Report::Lacks { .. } => {}
            }
        }
        Ok(())
    }
}

/// Checks that enough of a pin's allocated peers have confirmed that they hold it. Only a confirmation counts: a peer
/// that refuses to answer, reports an error or is silent may hold nothing.
///
/// # Errors
/// When too few have.
pub fn may_leave(pin: &Pin, reports: impl IntoIterator<Item = (PeerId, Report)>) -> Result<(), StillNeeded> {
    // Also if the pin has fewer allocations than that, as after a removal: this copy is then one of its minimum.
    let needed = usize::try_from(pin.options.replication_factor_min).unwrap_or(1).max(1);
    let (holding, others): (Vec<_>, Vec<_>) = reports.into_iter().partition(|(_, report)| *report == Report::Holds);
    let holders = holding.len();
    if holders < needed { Err(StillNeeded { holders, needed, others }) } else { Ok(()) }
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
///
/// # Errors
/// When the copy is still needed.
pub fn release(pin: &Pin, mut reports: Vec<(PeerId, Report)>) -> Result<Release, StillNeeded> {
    if reports.iter().any(|(_, report)| *report == Report::SharesDaemon { is_pinned: true }) {
        return Ok(Release::HandOver);
    }
    if reports.iter().any(|(_, report)| matches!(report, Report::SharesDaemon { .. })) {
        // The other copies do not matter: only that member can take this one over.
        reports.retain(|(_, report)| matches!(report, Report::SharesDaemon { .. }));
        return Err(StillNeeded { holders: 0, needed: 1, others: reports });
    }
    may_leave(pin, reports).map(|()| Release::Unpin)
}

#[cfg(test)]
mod tests {
    use super::*;
    use cluster_types::{Cid, PinOptions};

    fn pin(min: i32, peers: usize) -> Pin {
        let options = PinOptions { replication_factor_min: min, ..PinOptions::default() };
        let allocations = (0..peers).map(|_| PeerId::random()).collect();
        Pin { allocations, ..Pin::new(Cid(Default::default()), options) }
    }

    fn lacks(error: &str) -> Report {
        Report::Lacks { error: error.into(), fetched: 0 }
    }

    /// Returns how many hold it and how many must, if those are too few.
    fn asked<const N: usize>(min: i32, reports: [Report; N]) -> Option<(usize, usize)> {
        let pin = pin(min, N);
        let reports = pin.allocations.clone().into_iter().zip(reports);
        may_leave(&pin, reports).err().map(|needed| (needed.holders, needed.needed))
    }

    #[test]
    fn the_minimum_number_of_peers_and_at_least_one_must_confirm() {
        use Report::{Holds, Refuses, Silent};
        assert_eq!(asked(2, [Holds, lacks(""), Holds]), None);
        assert_eq!(asked(2, [Holds, lacks(""), Silent]), Some((1, 2)));
        assert_eq!(asked(0, [lacks("")]), Some((0, 1)));
        assert_eq!(asked(1, [Refuses, Silent]), Some((0, 1)), "a refusal is no confirmation");
        assert_eq!(asked(3, [Holds]), Some((1, 3)), "also if the pin has too few allocations");
    }

    #[test]
    fn a_copy_in_a_shared_daemon_is_handed_over_and_never_unpinned() {
        let decided = |reports: [Report; 2]| {
            let pin = pin(1, 2);
            release(&pin, pin.allocations.iter().copied().zip(reports).collect()).ok()
        };
        let shares = |is_pinned| Report::SharesDaemon { is_pinned };
        assert_eq!(decided([Report::Holds, shares(true)]), Some(Release::HandOver));
        assert_eq!(decided([Report::Holds, shares(false)]), None);
        assert_eq!(decided([Report::Holds, Report::Silent]), Some(Release::Unpin));
        assert_eq!(decided([Report::Checking, Report::Silent]), None);
    }

    #[test]
    fn the_reason_names_the_peers_that_need_attention() {
        let pin = pin(2, 4);
        let reports = [Report::Holds, Report::Refuses, lacks("its disk is full"), lacks("")];
        let text = may_leave(&pin, pin.allocations.clone().into_iter().zip(reports)).expect_err("too few").to_string();

        let [_, refuses, failed, fetching] = &pin.allocations[..] else { panic!("four peers") };
        assert!(text.contains(&format!("{refuses} refuses to report")), "{text}");
        assert!(text.contains(&format!("{failed} could not pin it: its disk is full")), "{text}");
        assert!(!text.contains(&fetching.to_string()), "{text}");
    }
}
