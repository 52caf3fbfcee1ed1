//! Draining: a peer moves its content to others before it is removed, stops permanently, or is switched off.
//!
//! The draining peer stores that it drains, and says so in its pings. It publishes no metrics, so that no allocator
//! chooses it, not even that of the reference. The other members move its pins (`placement`). Its tracker keeps each
//! CID until enough of the new peers have confirmed that they hold it. This file waits for that, measures it, and lets
//! the peer leave last.

use super::MainCluster;
use super::common::CommonPins;
use super::membership::SAID_AFTER;
use crate::backoff::backoff_after;
use crate::placement::Obstacles;
use cluster_component::errors::ClusterError;
use cluster_component::ports::{Clock, in_time, sleep};
use cluster_component::rpc::{Cluster as ClusterRpc, RpcCause, RpcErrorKind, Target};
use cluster_component::worker::WorkerRecord;
use cluster_core::pinset::handover::{Left, Pace};
use cluster_types::drain::REASONS_MAX;
use cluster_types::store::{StoreError, StoredValue, Table};
use cluster_types::{DrainOrder, DrainProgress, DrainRequest, DrainState, PeerId, Timestamp, Waiting};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::watch;

/// The row in which a peer stores that it is draining.
const ROW: StoredValue<Drain> = StoredValue::new(Table::Peer, b"drain");

/// The wait between two measurements. After a long one, the wait is longer, too.
const MEASURED_EVERY: Duration = Duration::from_secs(2);

/// The rest after a measurement, as a multiple of its duration.
const REST: u32 = 10;

/// How long everything must have been handed over before the peer counts as drained. Members that have not heard yet
/// that it drains may have given it a new pin.
const SETTLED_AFTER: Duration = Duration::from_secs(4);

/// The time within which the pin of an upload comes.
const PINNED_AFTER: Duration = Duration::from_secs(10);

/// The timeout for a call to another peer about its draining.
const ANSWER_MAX: Duration = Duration::from_secs(10);

/// The drain order that the peer received.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Drain {
    since: Timestamp,
    /// Whether the peer leaves the cluster permanently once it is drained.
    removes: bool,
    /// Whether it has asked the consensus to remove it. Even a request that failed can take effect later, so from now
    /// on the peer must not get content again.
    #[serde(default)]
    has_asked: bool,
}

/// The drain state of this peer.
#[derive(Debug, Default)]
pub(super) struct OwnDrain {
    /// `None`: the peer is not draining.
    pub(super) drain: watch::Sender<Option<Drain>>,
    /// Whether the peer is stopping, and moves its content to others first. It can join again later.
    is_leaving: AtomicBool,
    /// Whether it was removed, after others had taken its content.
    pub(super) has_left: AtomicBool,
    progress: Mutex<DrainProgress>,
    /// Held while an order is checked and stored, so that a cancellation is either in time or refused.
    ordering: tokio::sync::Mutex<()>,
    pub(super) uploads: Uploads,
}

impl OwnDrain {
    pub(super) fn is_on(&self) -> bool {
        self.drain.borrow().is_some() || self.is_leaving.load(Ordering::Relaxed)
    }
}

/// The uploads to this peer. The pin of an upload comes only after its end.
#[derive(Debug, Clone, Default)]
pub(super) struct Uploads(Arc<Mutex<(usize, Duration)>>);

/// An upload that has not ended.
pub(super) struct Upload {
    uploads: Uploads,
    clock: Arc<dyn Clock>,
}

impl Uploads {
    pub(super) fn begin(&self, clock: Arc<dyn Clock>) -> Upload {
        self.0.lock().0 += 1;
        Upload { uploads: self.clone(), clock }
    }

    /// Whether an upload has not ended, or has only just ended.
    fn are_going_on(&self, now: Duration) -> bool {
        let (count, ended) = *self.0.lock();
        count > 0 || now < ended
    }
}

impl Drop for Upload {
    fn drop(&mut self) {
        let mut uploads = self.uploads.0.lock();
        *uploads = (uploads.0 - 1, self.clock.now().mono + PINNED_AFTER);
    }
}

/// Why a member does not accept a drain order.
#[derive(Debug)]
pub(super) enum DrainRefused {
    /// It runs an earlier version, or the reference.
    Cannot,
    /// It has moved to another cluster.
    IsElsewhere,
    /// For another reason.
    Failed(ClusterError),
}

impl From<DrainRefused> for ClusterError {
    fn from(refused: DrainRefused) -> Self {
        match refused {
            DrainRefused::Cannot => Self::Invalid(
                "that peer cannot be drained: it runs an earlier version, or Go IPFS Cluster. Update it first".into(),
            ),
            DrainRefused::IsElsewhere => Self::OtherCluster,
            DrainRefused::Failed(error) => error,
        }
    }
}

/// The result of one measurement.
#[derive(Debug, Default)]
struct Measured {
    left: Left,
    waiting: Vec<Waiting>,
    /// Whether somebody stores content at this peer, whose pin may come soon.
    is_receiving: bool,
    /// Whether something is left that can be handed over. If not, waiting is of no use.
    can_go_on: bool,
    /// Whether some pins cannot be moved, because too few other peers can take them.
    lacks_peers: bool,
}

impl Measured {
    fn is_nothing_left(&self) -> bool {
        self.left.pins == 0 && !self.is_receiving
    }
}

impl MainCluster {
    /// Whether this peer is draining.
    pub(super) fn is_draining(&self) -> bool {
        self.own_drain.is_on()
    }

    /// Continues a drain that was interrupted by a restart.
    pub(super) fn resume_drain(&self) -> Result<(), StoreError> {
        let drain = ROW.get(&*self.parts.store)?;
        if drain.is_some() && self.parts.consensus.has_left(&self.parts.rpc.me()) {
            self.forget_drain();
        } else {
            self.own_drain.drain.send_replace(drain);
        }
        Ok(())
    }

    /// Stores whether this peer is draining. Durable when this returns.
    fn store_drain(&self, drain: Option<Drain>) -> Result<(), StoreError> {
        ROW.set(&*self.parts.store, drain.as_ref())?;
        self.parts.store.sync()
    }

    /// Changes whether this peer is draining, and returns its progress.
    pub(super) async fn drain_here(&self, order: Option<DrainOrder>) -> Result<DrainProgress, ClusterError> {
        if let Some(order) = order {
            self.pin_log.refuse_if_follower()?;
            let is_last = self.parts.consensus.peers().await?.into_iter().eq([self.parts.rpc.me()]);
            let ordering = self.own_drain.ordering.lock().await;
            let before = *self.own_drain.drain.borrow();
            // The last member cannot be removed, so its request has no effect.
            if before.is_some_and(|drain| drain.has_asked)
                && (!is_last || self.own_drain.has_left.load(Ordering::Relaxed))
            {
                let text =
                    "it is too late: the peer is drained and is leaving the cluster. It can join again afterwards";
                return if order == DrainOrder::Remove {
                    Ok(self.drain_progress())
                } else {
                    Err(ClusterError::Invalid(text.into()))
                };
            }
            let since = before.map_or_else(|| self.parts.clock.now().wall, |drain| drain.since);
            let after = match order {
                DrainOrder::Drain => Some(Drain { since, removes: false, has_asked: false }),
                DrainOrder::Remove => Some(Drain { since, removes: true, has_asked: false }),
                DrainOrder::Cancel => None,
            };
            // Also if nothing changes: the disk can have another order, whose sync has failed.
            self.store_drain(after)?;
            if after != before {
                self.own_drain.drain.send_replace(after);
                drop(ordering);
                tracing::info!(?order, "received a drain order");
                // The other peers must learn at once whether they can allocate pins to this one.
                self.announce().await;
            }
        }
        Ok(self.drain_progress())
    }

    fn drain_progress(&self) -> DrainProgress {
        let drain = *self.own_drain.drain.borrow();
        let known = self.own_drain.progress.lock().clone();
        let (peer, peername) = (Some(self.parts.rpc.me()), self.config.peername.clone());
        match drain {
            None => DrainProgress { peer, peername, answers: true, ..DrainProgress::default() },
            Some(drain) => {
                let (state, pins_left) = match known.state {
                    // Nothing is measured yet.
                    DrainState::None => (DrainState::Draining, self.allocated_here().unwrap_or_default()),
                    state => (state, known.pins_left),
                };
                let (removes, started_at) = (drain.removes, drain.since);
                DrainProgress { peer, peername, answers: true, state, removes, started_at, pins_left, ..known }
            }
        }
    }

    /// How many pins are allocated to this peer by name.
    fn allocated_here(&self) -> Result<u64, ClusterError> {
        Ok(self.planner.allocated_to(&[self.parts.rpc.me()].into())?)
    }

    /// Changes whether a member is draining, or only returns its progress.
    pub(super) async fn drain_member(
        &self,
        peer: PeerId,
        order: Option<DrainOrder>,
    ) -> Result<DrainProgress, DrainRefused> {
        if peer == self.parts.rpc.me() {
            return self.drain_here(order).await.map_err(DrainRefused::Failed);
        }
        if let Some(progress) = self.replacing(&peer).filter(|_| order.is_none()) {
            return Ok(progress);
        }
        if order.is_none() && self.roster.has_left(&peer).await.map_err(DrainRefused::Failed)? {
            return self.progress_of_gone(peer).await.map_err(DrainRefused::Failed);
        }
        let asked = async {
            match order {
                Some(order) => {
                    let request = DrainRequest { order, by: self.parts.rpc.me() };
                    self.parts.rpc.patient().call::<ClusterRpc::Drain>(Target::Peer(peer), request).await
                }
                None => self.parts.rpc.call::<ClusterRpc::DrainProgress>(Target::Peer(peer), ()).await,
            }
        };
        let answer = in_time(&*self.parts.clock, ANSWER_MAX, asked).await.unwrap_or_else(|| Err(super::late()));
        if order.is_none() && matches!(&answer, Err(error) if error.kind == RpcErrorKind::Unreachable) {
            return self.progress_of_gone(peer).await.map_err(DrainRefused::Failed);
        }
        answer.or_else(|error| match error.kind {
            RpcErrorKind::NoSuchMethod if order.is_none() => {
                let (peer, peername) = (Some(peer), self.roster.name_of(&peer));
                Ok(DrainProgress { peer, peername, answers: true, ..DrainProgress::default() })
            }
            RpcErrorKind::NoSuchMethod => Err(DrainRefused::Cannot),
            RpcErrorKind::Unauthorized => Err(DrainRefused::Failed(ClusterError::Invalid(format!(
                "{} ({peer}) does not trust this peer. Ask a peer that it trusts, or that peer itself",
                self.roster.name_of(&peer)
            )))),
            _ if error.cause == Some(RpcCause::OtherCluster) => Err(DrainRefused::IsElsewhere),
            _ => Err(DrainRefused::Failed(error.into())),
        })
    }

    /// What is known about a peer that has left, or does not answer.
    async fn progress_of_gone(&self, peer: PeerId) -> Result<DrainProgress, ClusterError> {
        let has_left = self.roster.has_left(&peer).await?;
        let state = if has_left { DrainState::Drained } else { DrainState::None };
        let (peername, removes) = (self.roster.name_of(&peer), has_left);
        let has_pinged = self.parts.monitor.latest_for("ping", &peer).is_some();
        let unknown = !has_left && !has_pinged && self.parts.network.addresses_of(&peer).is_empty();
        let (only_copies, peer) = (self.only_copies_at(peer, !has_left && !unknown).await?, Some(peer));
        Ok(DrainProgress { peer, peername, only_copies, unknown, state, removes, ..DrainProgress::default() })
    }

    /// Waits for orders to drain, and carries them out.
    pub(super) async fn keep_draining(self: Arc<Self>, record: WorkerRecord) {
        let mut orders = self.own_drain.drain.subscribe();
        loop {
            let Ok(Some(drain)) = orders.wait_for(Option::is_some).await.map(|drain| *drain) else { return };
            orders.mark_unchanged();
            // Order: a new order replaces the old one.
            let is_drained = tokio::select! {
                biased;
                _ = orders.changed() => false,
                () = self.hand_over(drain, None, Some(&record)) => true,
            };
            if is_drained {
                if drain.removes
                    && let Err(error) = self.leave_for_good(drain).await
                {
                    tracing::error!(%error, "this peer is drained, but could not leave the cluster yet");
                    record.failed(&error);
                    continue;
                }
                let _next = orders.changed().await;
            }
            *self.own_drain.progress.lock() = DrainProgress::default();
        }
    }

    /// Returns when other peers hold everything that this one does; or, if there is a time limit, when that is over or
    /// nothing more can be handed over.
    async fn hand_over(&self, drain: Drain, limit: Option<Duration>, record: Option<&WorkerRecord>) {
        let begun = self.parts.clock.now().mono;
        let mut pace = Pace::default();
        let mut common = CommonPins::new(self);
        let mut keeps_blocks = false;
        let mut settled = None;
        loop {
            let now = self.parts.clock.now().mono;
            let is_last = settled.is_some_and(|since| now >= since + SETTLED_AFTER);
            let time_left = limit.map(|limit| (begun + limit).saturating_sub(now) + ANSWER_MAX);
            let measured =
                in_time(&*self.parts.clock, time_left, self.measure(&mut common, &mut keeps_blocks, is_last)).await;
            match measured.unwrap_or_else(|| Err(super::late().into())) {
                Ok(measured) => {
                    record.inspect(|record| record.succeeded());
                    pace.measure(measured.left);
                    settled = if measured.is_nothing_left() { settled.or(Some(now)) } else { None };
                    let is_drained = is_last && settled.is_some();
                    let is_over = limit.is_some_and(|limit| now >= begun + limit || !measured.can_go_on);
                    self.note_progress(drain, &pace, measured, now.saturating_sub(begun), is_drained);
                    if is_drained || is_over && settled.is_none() {
                        return;
                    }
                }
                Err(error) => {
                    tracing::warn!(%error, "cannot determine the drain progress");
                    record.inspect(|record| record.failed(&error));
                    if limit.is_some_and(|limit| self.parts.clock.now().mono >= begun + limit) {
                        return;
                    }
                }
            }
            let took = self.parts.clock.now().mono.saturating_sub(now);
            sleep(&*self.parts.clock, MEASURED_EVERY.max(backoff_after(took, REST))).await;
        }
    }

    fn note_progress(&self, drain: Drain, pace: &Pace, measured: Measured, elapsed: Duration, is_drained: bool) {
        let (left, done) = (measured.left, pace.done());
        let state = if is_drained { DrainState::Drained } else { DrainState::Draining };
        let mut progress = self.own_drain.progress.lock();
        if is_drained && progress.state != DrainState::Drained {
            tracing::info!(pins = done.pins, bytes = done.bytes, "drained: other peers hold all content of this peer");
        }
        *progress = DrainProgress {
            peer: Some(self.parts.rpc.me()),
            peername: self.config.peername.clone(),
            answers: true,
            only_copies: 0,
            unknown: false,
            state,
            removes: drain.removes,
            started_at: drain.since,
            pins_left: left.pins,
            pins_done: done.pins,
            bytes_left: left.bytes,
            bytes_done: done.bytes,
            bytes_per_second: pace.bytes_per_second(elapsed),
            seconds_left: pace.seconds_left(elapsed).filter(|_| !measured.lacks_peers),
            waiting: measured.waiting,
        };
    }

    /// Finds out what other peers do not hold yet. `is_last`: if nothing is left, the peer is drained.
    async fn measure(
        &self,
        common: &mut CommonPins,
        keeps_blocks: &mut bool,
        is_last: bool,
    ) -> Result<Measured, ClusterError> {
        let me = self.parts.rpc.me();
        self.parts.consensus.wait_for_sync().await?;
        let allocated = self.allocated_here()?;
        let tracker = &self.parts.tracker;
        if is_last {
            // A pin that has moved counts only once the tracker knows it, and notifications can be late.
            tracker.catch_up().await;
        }
        let surplus = tracker.surplus().await?;
        let shared = common.check(self).await?;
        let Obstacles { mut waiting, movable, lacks_peers } =
            if allocated > 0 { self.planner.examine(me).await? } else { Obstacles::default() };
        waiting.extend(surplus.waiting);
        waiting.extend(shared.waiting);
        let mut pins = allocated + surplus.pins + shared.pins;
        // This takes long, so it comes last, and is repeated only while it finds something.
        if pins == 0 && (is_last || *keeps_blocks) {
            let kept = self.kept_only_here().await?;
            pins = kept.iter().map(|waiting| waiting.pins).sum();
            *keeps_blocks = pins > 0;
            waiting.extend(kept);
        }
        waiting.truncate(REASONS_MAX);
        let is_receiving = self.own_drain.uploads.are_going_on(self.parts.clock.now().mono);
        Ok(Measured {
            left: Left { pins, bytes: surplus.bytes },
            waiting,
            is_receiving,
            lacks_peers,
            can_go_on: movable + surplus.pins + shared.pins > 0
                || *keeps_blocks
                || is_receiving
                || shared.is_unfinished,
        })
    }

    /// Removes this peer from the cluster after it was drained, and signals that it should stop.
    async fn leave_for_good(&self, drain: Drain) -> Result<(), ClusterError> {
        let ordering = self.own_drain.ordering.lock().await;
        if *self.own_drain.drain.borrow() != Some(drain) {
            return Ok(()); // A newer order has replaced this one.
        }
        let asked = Some(Drain { has_asked: true, ..drain });
        self.store_drain(asked)?;
        // This is not a new order, so no task is woken.
        self.own_drain.drain.send_if_modified(|drain| {
            *drain = asked;
            false
        });
        drop(ordering);
        self.parts.consensus.remove_peer(&self.parts.rpc.me()).await?;
        self.forget_drain();
        tracing::warn!("this peer was removed from its cluster after draining, and stops now");
        self.own_drain.has_left.store(true, Ordering::Relaxed);
        self.ping_now().await;
        // Give the message about it time to be sent.
        sleep(&*self.parts.clock, SAID_AFTER).await;
        self.removed.send_replace(true);
        Ok(())
    }

    /// Call this when this peer was removed: if it joins again one day, it must not leave again.
    pub(super) fn forget_drain(&self) {
        if let Err(error) = self.store_drain(None) {
            tracing::warn!(%error, "cannot clear the drain order: this peer may resume draining if it rejoins");
        }
    }

    /// Before the peer leaves because it is stopping: moves its content to others, up to the configured time.
    pub(super) async fn hand_over_before_leaving(&self) {
        let limit = self.config.leave_timeout.get();
        if limit.is_zero()
            || self.config.follower_mode
            || !matches!(self.roster.present().await, Ok(members) if members.len() > 1)
        {
            return;
        }
        let drain = Drain { since: self.parts.clock.now().wall, removes: false, has_asked: false };
        self.own_drain.is_leaving.store(true, Ordering::Relaxed);
        self.announce().await;
        tracing::info!(limit = %self.config.leave_timeout, "draining this peer before leaving the cluster");
        self.hand_over(drain, Some(limit), None).await;
        let progress = self.own_drain.progress.lock().clone();
        if progress.pins_left > 0 {
            let waiting: Vec<String> = progress
                .waiting
                .iter()
                .map(|w| format!("{} pins (such as {}): {}", w.pins, w.example, w.reason))
                .collect();
            tracing::warn!(
                pins = progress.pins_left,
                bytes = progress.bytes_left,
                ?waiting,
                "this peer leaves although too few other peers hold some of its content. It is still on this machine: \
                 start the peer again to make it available"
            );
        }
    }
}
