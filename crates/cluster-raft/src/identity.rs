//! The identity of a cluster. Without it, two clusters with the same secret could mix their logs: for example, if a
//! member loses its state and founds a cluster of its own, and its former leader still sends it entries.
//!
//! The identity is a random number. The first leader writes it to the log, as the number of a group from nobody that
//! has no changes. The number of each peer's last group is in the pinset's mark and in each snapshot, and so is this
//! one. So all members have the identity, even those of earlier versions, which do not know what it means. A cluster
//! that was founded by an earlier version gets one as soon as a member of this version leads it.
//!
//! Members send the identity with their messages. A member refuses what comes from another cluster. If one of the two
//! has no identity yet, the message is accepted, unless something else tells the clusters apart.
//!
//! A peer that joins has no identity until it has applied the log. The leader of a cluster that it once belonged to may
//! reach it first. So the peer learns the identity with its welcome, and stores it before it accepts an entry.

use crate::runtime::random;
use crate::types::{Group, Member};
use bytes::Bytes;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Tells clusters apart.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterId(u64);

impl ClusterId {
    /// The identity that the pinset has, given the numbers of the last groups in its mark.
    pub(crate) fn of(groups: &BTreeMap<Member, u64>) -> Option<Self> {
        groups.get(&Member::default()).copied().map(Self)
    }

    /// Whether these are two clusters. `None`: not known.
    pub(crate) fn differ(one: Option<Self>, other: Option<Self>) -> bool {
        one.zip(other).is_some_and(|(one, other)| one != other)
    }
}

impl From<ClusterId> for u64 {
    fn from(cluster: ClusterId) -> Self {
        cluster.0
    }
}

/// The group that gives a cluster its identity.
pub(crate) fn naming_group() -> Group {
    Group { from: Member::default(), number: random().max(1), changes: Bytes::new() }
}

/// The most peers of other clusters that the log names.
const REPORTED_MAX: usize = 100;

/// The peers of other clusters that were already logged.
#[derive(Debug, Default)]
pub(crate) struct LoggedPeers(Mutex<BTreeSet<Member>>);

impl LoggedPeers {
    /// Records that this peer is logged. Returns whether this is the first time.
    pub(crate) fn is_first(&self, peer: Member) -> bool {
        let mut logged = self.0.lock();
        logged.len() < REPORTED_MAX && logged.insert(peer)
    }
}
