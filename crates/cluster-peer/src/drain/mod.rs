//! Carries out the drain of this peer. The decisions are in `cluster_core::drain`.
//!
//! The draining peer stores that it drains, and says so in its pings. It publishes no metrics, so that no allocator
//! chooses it, not even that of the reference. The other members move its pins (`placement`). Its tracker keeps each
//! CID until enough of the new peers have confirmed that they hold it, and `common` asks about the pins for all members.
//! `worker` waits for that, and lets the peer leave last.

mod common;
mod unlisted;
mod uploads;
mod worker;

pub(crate) use common::CommonPins;

use crate::census::Census;
use crate::cluster::Parts;
use crate::pinlog::Closed;
use crate::placement::{Planner, Roster};
use async_trait::async_trait;
use cluster_component::errors::ClusterError;
use cluster_core::drain::Drain;
use cluster_types::store::{StoreError, StoredValue, Table};
use cluster_types::{DrainOrder, DrainProgress, DrainState, Waiting};
use parking_lot::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::sync::watch;
use uploads::Uploads;

/// The row in which a peer stores that it is draining.
const ROW: StoredValue<Drain> = StoredValue::new(Table::Peer, b"drain");

const STOPPING: &str = "the peer is stopping, and leaves after cluster.leave_timeout even if it is not drained: keep its data \
                        until `ipfs-cluster-ctl health` is ok";

/// The drain state of this peer.
#[derive(Debug, Default)]
pub(crate) struct OwnDrain {
    /// `None`: the peer is not draining.
    drain: watch::Sender<Option<Drain>>,
    /// Whether the peer is stopping, and moves its content to others first. It can join again later.
    is_leaving: AtomicBool,
    /// Whether it was removed, after others had taken its content.
    pub(crate) has_left: AtomicBool,
    progress: Mutex<DrainProgress>,
    /// Held while an order is checked and stored, so that a cancellation is either in time or refused.
    ordering: tokio::sync::Mutex<()>,
    pub(crate) uploads: Uploads,
}

impl OwnDrain {
    pub(crate) fn is_on(&self) -> bool {
        self.drain.borrow().is_some() || self.is_leaving.load(Ordering::Relaxed)
    }

    /// Whether the peer has asked for its removal, which can take effect at any time.
    pub(crate) fn has_asked(&self) -> bool {
        self.drain.borrow().is_some_and(|drain| drain.has_asked)
    }

    /// Call this when the peer is no member any more. Returns whether it has asked for that, and is still drained.
    pub(crate) fn note_left_if_drained(&self) -> bool {
        let is_drained = self.has_asked() && self.progress.lock().state == DrainState::Drained;
        self.has_left.fetch_or(is_drained, Ordering::Relaxed);
        is_drained
    }

    /// Whether a peer that is stopping can leave. If so, it takes no more orders. One that is being removed leaves only when it is
    /// drained: the operator takes its leaving for that.
    pub(crate) async fn begin_to_leave(&self) -> bool {
        let _ordering = self.ordering.lock().await;
        let can_leave = !self.drain.borrow().is_some_and(|drain| drain.removes);
        self.is_leaving.store(can_leave, Ordering::Relaxed);
        can_leave
    }

    /// Call this when this peer can have something new that only it has. If it was drained, it is so no more, until it has measured
    /// again.
    pub(crate) fn reopen(&self) {
        let mut progress = self.progress.lock();
        if progress.state == DrainState::Drained {
            *progress = DrainProgress::default();
            drop(progress);
            self.drain.send_modify(|_| {});
        }
    }
}

/// What a drain needs from the main component.
#[async_trait]
pub(crate) trait Host: Sync {
    /// Tells the other peers at once whether they can allocate pins to this one.
    async fn announce(&self);

    /// The pins that no peer has completely, and for which this one keeps blocks without a pin.
    async fn kept_only_here(&self) -> Result<Vec<Waiting>, ClusterError>;

    /// Refuses changes for as long as the result exists. Fails unless another member has the earlier ones.
    async fn close(&self) -> Result<Closed<'_>, ClusterError>;

    /// Removes this peer from the members.
    async fn leave(&self) -> Result<(), ClusterError>;

    /// Says that this peer has left, and stops it.
    async fn stop(&self);
}

/// The drain of this peer, with what it uses.
#[derive(Clone, Copy)]
pub(crate) struct Drainer<'a> {
    pub(crate) own: &'a OwnDrain,
    pub(crate) parts: &'a Parts,
    pub(crate) roster: &'a Roster,
    pub(crate) planner: &'a Planner,
    pub(crate) census: &'a Census,
    pub(crate) host: &'a dyn Host,
}

impl Drainer<'_> {
    /// Continues a drain that was interrupted by a restart.
    pub(crate) fn resume(self) -> Result<(), StoreError> {
        let drain = ROW.get(&*self.parts.store)?;
        if drain.is_some() && self.parts.consensus.has_left(&self.parts.rpc.me()) {
            self.forget();
        } else {
            self.own.drain.send_replace(drain);
        }
        Ok(())
    }

    /// Stores whether this peer is draining. Durable when this returns.
    fn store(self, drain: Option<Drain>) -> Result<(), StoreError> {
        ROW.set(&*self.parts.store, drain.as_ref())?;
        self.parts.store.sync()
    }

    /// Call this when this peer was removed: if it joins again one day, it must not leave again.
    pub(crate) fn forget(self) {
        if let Err(error) = self.store(None) {
            tracing::warn!(%error, "cannot clear the drain order: this peer may resume draining if it rejoins");
        }
    }

    pub(crate) async fn obey(self, order: DrainOrder) -> Result<(), ClusterError> {
        let is_last = self.parts.consensus.peers().await?.into_iter().eq([self.parts.rpc.me()]);
        let ordering = self.own.ordering.lock().await;
        if self.own.is_leaving.load(Ordering::Relaxed) {
            return Err(ClusterError::Invalid(STOPPING.into()));
        }
        let before = *self.own.drain.borrow();
        let can_be_removed = !is_last || self.own.has_left.load(Ordering::Relaxed);
        let after = Drain::after(before, order, can_be_removed, self.parts.clock.now().wall)
            .map_err(|error| ClusterError::Invalid(error.to_string()))?;
        // The row of a peer that is leaving is about to be removed, or is so already.
        if after.is_some_and(|drain| drain.has_asked) {
            return Ok(());
        }
        // Also if nothing changes: the disk can have another order, whose sync has failed.
        self.store(after)?;
        if after != before {
            self.own.drain.send_replace(after);
            drop(ordering);
            tracing::info!(?order, "received a drain order");
            self.host.announce().await;
        } else if order == DrainOrder::Drain {
            // The operator asks whether it is drained now.
            self.own.reopen();
        }
        Ok(())
    }

    /// It lacks the ID and the name of the peer.
    pub(crate) fn progress(self) -> DrainProgress {
        let Some(drain) = *self.own.drain.borrow() else { return DrainProgress::default() };
        let mut progress = self.own.progress.lock().clone();
        // Nothing is measured yet.
        if progress.state == DrainState::None {
            progress.state = DrainState::Draining;
            progress.pins_left = self.allocated_here().unwrap_or_default();
        }
        // Until it has left, it can get changes that only it has.
        if drain.removes && !self.own.has_left.load(Ordering::Relaxed) {
            progress.state = DrainState::Draining;
        }
        DrainProgress { removes: drain.removes, started_at: drain.since, ..progress }
    }

    /// How many pins are allocated to this peer by name.
    fn allocated_here(self) -> Result<u64, ClusterError> {
        Ok(self.planner.allocated_to(&[self.parts.rpc.me()].into())?)
    }
}

/// A reason that is not about single pins counts as one: clients of earlier versions take 0 for the end of a drain.
pub(crate) fn pins_left(waiting: &[Waiting]) -> u64 {
    waiting.iter().map(|waiting| waiting.pins.max(1)).sum()
}
