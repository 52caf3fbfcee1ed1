//! Measures what other peers do not hold yet, until the peer is drained.

use super::common::CommonPins;
use super::{Drainer, pins_left};
use crate::backoff::backoff_after;
use crate::placement::Obstacles;
use cluster_component::errors::ClusterError;
use cluster_component::ports::{in_time, sleep};
use cluster_component::worker::WorkerRecord;
use cluster_core::drain::pace::Left;
use cluster_core::drain::{Drain, HandOver, Measured, Next};
use cluster_types::{DrainProgress, DrainState, Waiting};
use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// The wait between two measurements. After a long one, the wait is longer, too.
const MEASURED_EVERY: Duration = Duration::from_secs(2);

/// The same for a drained peer while the pinset does not change. Another member can still lose its copies.
const DRAINED_MEASURED_EVERY: Duration = Duration::from_secs(10);

/// The rest after a measurement, as a multiple of its duration.
const REST: u32 = 10;

/// How long a measurement can go on after the time limit.
const OVERTIME: Duration = Duration::from_secs(10);

/// How long the daemon can take to list its pins.
const LISTED_WITHIN: Duration = Duration::from_secs(60);

const NOT_LISTED: &str = "its IPFS daemon does not list its pins, and can have some that the pinset lacks: see `ipfs pin ls` \
                          there, and run `ipfs-cluster-ctl verify` for the others, before you delete its data";

const WITHHELD: &str =
    "it moves only to a member with the same rule, which `ipfs-cluster-ctl deny add` gives to all embedded nodes";

const UNRECORDED: &str = "its IPFS daemon has pins that are allocated to other peers, which must confirm their copies";

impl Drainer<'_> {
    /// Waits for orders to drain, and carries them out.
    pub(crate) async fn run(self, record: WorkerRecord) {
        let mut orders = self.own.drain.subscribe();
        loop {
            // The failures of a cancelled drain are no problem any more.
            if orders.borrow().is_none() {
                record.skipped();
            }
            let Ok(Some(drain)) = orders.wait_for(Option::is_some).await.map(|drain| *drain) else { return };
            orders.mark_unchanged();
            // Order: a new order replaces the old one.
            let drained_at = tokio::select! {
                biased;
                _ = orders.changed() => None,
                measured_at = self.hand_over(drain, None, Some(&record)) => Some(measured_at),
            };
            if let Some(drained_at) = drained_at {
                if let Err(error) = self.leave_for_good(drain, drained_at).await {
                    tracing::error!(%error, "this peer is drained, but could not leave the cluster yet");
                    record.failed(&error);
                    self.report_obstacle(&error);
                    sleep(&*self.parts.clock, MEASURED_EVERY).await;
                    continue;
                }
                let _next = orders.changed().await;
            }
            *self.own.progress.lock() = DrainProgress::default();
        }
    }

    /// Returns when other peers hold everything that this one does; or, if there is a time limit, when that is over or
    /// nothing more can be handed over. A peer that stays a member goes on measuring, because a new pin, or the repair of another
    /// member, can need blocks that only it has. The result is the time at which the last measurement began.
    async fn hand_over(self, drain: Drain, limit: Option<Duration>, record: Option<&WorkerRecord>) -> Duration {
        let clock = &*self.parts.clock;
        let mut machine = HandOver::new(drain, clock.now().mono, limit);
        let mut common = CommonPins::new(self, self.parts.rpc.me());
        let mut unlisted = None;
        let mut has_taken_over = false;
        let mut drained_with = None;
        loop {
            let pinset = self.parts.consensus.state().digest().ok();
            let now = clock.now().mono;
            if drained_with.as_ref().is_some_and(|(with, until)| *with == pinset && now < *until) {
                sleep(clock, MEASURED_EVERY).await;
                continue;
            }
            let was_drained = drained_with.take().is_some();
            let time_left = machine.time_left(now).map(|time| time + OVERTIME);
            let measured =
                in_time(clock, time_left, self.measure(&machine, now, &mut common, &mut has_taken_over)).await;
            match measured.unwrap_or(Err(ClusterError::NotReady("the peers have not answered in time"))) {
                Ok(measured) => {
                    record.inspect(|record| record.succeeded());
                    let (next, mut progress) = machine.measured(now, measured);
                    // That can take long, so a measurement must follow. Pins that are just being unpinned count too, so a count
                    // above 0 is repeated.
                    let is_ending = limit.is_none() && progress.pins_left == 0;
                    if is_ending && next == Next::Measure && unlisted != Some(0) {
                        let counted = in_time(clock, LISTED_WITHIN, self.count_unlisted()).await;
                        unlisted = counted.and_then(Result::ok).or(unlisted);
                    }
                    progress.only_copies = unlisted.unwrap_or(0);
                    if next == Next::Drained && !was_drained && progress.only_copies > 0 {
                        let pins = progress.only_copies;
                        tracing::warn!(
                            pins,
                            "the IPFS daemon has pins or imports that the pinset lacks: no drain copies them"
                        );
                    }
                    // A daemon that is down must not hold up the drain.
                    if is_ending && unlisted.is_none() {
                        progress.waiting.push(Waiting::without_pins(NOT_LISTED.to_owned()));
                    }
                    if next == Next::Drained && !was_drained {
                        let (pins, bytes) = (progress.pins_done, progress.bytes_done);
                        tracing::info!(pins, bytes, "drained: other peers hold all content of this peer");
                    }
                    *self.own.progress.lock() = progress;
                    match next {
                        Next::Measure => {}
                        Next::Drained if limit.is_none() && !drain.removes => {
                            drained_with = Some((pinset, now + DRAINED_MEASURED_EVERY))
                        }
                        _ => return now,
                    }
                }
                Err(error) => {
                    tracing::warn!(%error, "cannot determine the drain progress");
                    record.inspect(|record| record.failed(&error));
                    self.report_obstacle(&error);
                    if machine.time_left(clock.now().mono) == Some(Duration::ZERO) {
                        return now;
                    }
                    // The time of a failure is mostly spent waiting, as for a leader.
                    sleep(clock, MEASURED_EVERY).await;
                    continue;
                }
            }
            let took = clock.now().mono.saturating_sub(now);
            sleep(clock, MEASURED_EVERY.max(backoff_after(took, REST))).await;
        }
    }

    /// The peer does not count as drained while it cannot show that.
    fn report_obstacle(self, error: &ClusterError) {
        let mut progress = self.own.progress.lock();
        progress.waiting = vec![Waiting::without_pins(error.to_string())];
        if progress.state == DrainState::Drained {
            progress.state = DrainState::Draining;
        }
    }

    async fn measure(
        self,
        machine: &HandOver,
        now: Duration,
        common: &mut CommonPins,
        has_taken_over: &mut bool,
    ) -> Result<Measured, ClusterError> {
        self.parts.consensus.wait_for_sync().await?;
        let allocated = self.allocated_here()?;
        let tracker = &self.parts.tracker;
        if machine.is_last(now) {
            // A pin that has moved counts only once the tracker knows it, and notifications can be late.
            tracker.catch_up().await;
        }
        let surplus = tracker.surplus().await?;
        let is_rest_done = allocated == 0 && surplus.pins == 0;
        let shared = common.check(self, &BTreeSet::new(), is_rest_done).await?;
        let Obstacles { waiting, movable, lacks_peers } =
            if allocated > 0 { self.planner.examine(self.parts.rpc.me()).await? } else { Obstacles::default() };
        let mut measured = Measured {
            allocated,
            movable,
            lacks_peers,
            unconfirmed: Left { pins: surplus.pins + shared.pins, bytes: surplus.bytes },
            waiting: [waiting, surplus.waiting, shared.waiting].concat(),
            ..Measured::default()
        };
        if let Some(denied) = self.parts.connector.withheld().filter(|_| !measured.waiting.is_empty()) {
            let reason = format!("another peer asks for a block that this one denies: {denied}; {WITHHELD}");
            measured.waiting.insert(0, Waiting::without_pins(reason));
        }
        if machine.needs_kept(now, &measured) {
            let mut kept = self.host.kept_only_here().await?;
            // Only now is the pinset known to be here. A daemon that is down must not hold up the drain.
            if !*has_taken_over
                && let Some(Ok(is_any)) = in_time(&*self.parts.clock, LISTED_WITHIN, tracker.release_remote()).await
            {
                *has_taken_over = true;
                kept.extend(is_any.then(|| Waiting::without_pins(UNRECORDED.into())));
            }
            measured.kept = Some(pins_left(&kept));
            measured.waiting.extend(kept);
        }
        measured.is_receiving = self.own.uploads.went_on_since(now);
        Ok(measured)
    }

    /// Removes this peer from the cluster after it was drained, and signals that it should stop.
    async fn leave_for_good(self, drain: Drain, drained_at: Duration) -> Result<(), ClusterError> {
        let _closed = self.host.close().await?;
        // From now on, no upload to this peer succeeds.
        if self.own.uploads.went_on_since(drained_at) {
            return Err(ClusterError::NotReady("a client has uploaded to this peer since it was drained"));
        }
        let ordering = self.own.ordering.lock().await;
        if *self.own.drain.borrow() != Some(drain) {
            return Ok(()); // A newer order has replaced this one.
        }
        let asked = Some(Drain { has_asked: true, ..drain });
        self.store(asked)?;
        // This is not a new order, so no task is woken.
        self.own.drain.send_if_modified(|drain| {
            *drain = asked;
            false
        });
        drop(ordering);
        self.host.leave().await?;
        self.forget();
        tracing::warn!("this peer was removed from its cluster after draining, and stops now");
        self.own.has_left.store(true, Ordering::Relaxed);
        self.host.stop().await;
        Ok(())
    }

    /// After [`begin_to_leave`](super::OwnDrain::begin_to_leave): moves its content to others, for up to this time.
    pub(crate) async fn before_leaving(self, limit: Duration) {
        let drain = Drain { since: self.parts.clock.now().wall, removes: false, has_asked: false };
        self.host.announce().await;
        tracing::info!(?limit, "draining this peer before leaving the cluster");
        self.hand_over(drain, Some(limit), None).await;
        let progress = self.own.progress.lock().clone();
        if progress.state != DrainState::Drained {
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
