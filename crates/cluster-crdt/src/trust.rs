//! Whose changes this peer takes: `trusted_peers`, and the records of invitations and removals, which win.

use crate::config::Trust;
use cluster_types::PeerId;
use cluster_types::admission::RecordedTrust;
use std::collections::BTreeSet;

pub(crate) struct Trusted {
    pub(crate) own: Trust,
    pub(crate) recorded: RecordedTrust,
    /// Whether `recorded` is all that this peer can know, and not only empty because the records have yet to arrive.
    pub(crate) has_records: bool,
}

impl Trusted {
    pub(crate) fn includes(&self, peer: &PeerId) -> bool {
        (self.own.includes(peer) || self.recorded.given.contains(peer)) && !self.recorded.ended.contains(peer)
    }

    /// A follower gets no records, so it keeps taking the changes of a peer whose trust has ended, and would pass them on. Only
    /// trust by invitation can end.
    pub(crate) fn takes_from_followers(&self) -> bool {
        self.has_records && self.recorded.given.is_empty()
    }

    /// `None`: all that were not removed.
    pub(crate) fn listed(&self) -> Option<BTreeSet<PeerId>> {
        let Trust::These(own) = &self.own else { return None };
        Some(&(own | &self.recorded.given) - &self.recorded.ended)
    }
}
