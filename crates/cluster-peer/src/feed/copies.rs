//! Reports pins that reach or lose their minimum of copies, fail, or recover.
//!
//! Only the holders know that, so they are asked: about pins that were added or changed, that they list as failed, or
//! whose peers are lost; and again until all is well. That costs a request per copy, so it runs only while somebody
//! reads the feed.

use super::{Feed, RETRIED_AFTER};
use crate::census::{Question, Tally};
use cluster_component::PageStream;
use cluster_component::errors::ClusterError;
use cluster_component::ports::{in_time, sleep};
use cluster_component::rpc::{Cluster, Target};
use cluster_component::tasks::blocking;
use cluster_component::worker::WorkerRecord;
use cluster_core::feed::copies::Watch;
use cluster_core::feed::keys::{CHECKED, WATCHED, number_in};
use cluster_core::pinset::minimums;
use cluster_types::event::EventKind;
use cluster_types::store::{Batch, DatastoreReadExt, Table};
use cluster_types::{Cid, PeerId, Pin, PinType, TrackerStatus};
use futures::{StreamExt, TryStreamExt};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// The most pins that are watched. Further ones wait in the log; a sweep uses at most half of this.
const WATCHED_MAX: usize = 100_000;

/// The most pins of one round of requests.
const CHECKED_AT_ONCE: usize = 1_000;

/// A pin is checked again after a quarter of the time that it has been watched, within these bounds.
const PAUSE: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(10));

/// Each watched pin extends the longest pause by this, so that many stuck pins cause at most 200 requests a second.
const PAUSE_PER_PIN: Duration = Duration::from_millis(5);

/// How often the members are asked for failed pins, and how long they can take for an answer.
const SWEPT_EVERY: Duration = Duration::from_secs(10);

/// What the readers of the feed want to have checked.
#[derive(Debug, Default)]
pub(super) struct Demand {
    /// The number of readers of each single pin, and under `None` of all pins.
    readers: BTreeMap<Option<Cid>, usize>,
    /// Pins of earlier events interest no reader.
    since: u64,
}

/// A reader's part of the demand, until it is dropped.
pub(super) struct Interest(watch::Sender<Demand>, Option<Cid>);

impl Interest {
    pub(super) fn new(demand: &watch::Sender<Demand>, cid: Option<Cid>, since: u64) -> Self {
        demand.send_modify(|demand| {
            if cid.is_none() {
                demand.since = if demand.readers.contains_key(&None) { demand.since.min(since) } else { since };
            }
            *demand.readers.entry(cid).or_default() += 1;
        });
        Self(demand.clone(), cid)
    }
}

impl Drop for Interest {
    fn drop(&mut self) {
        self.0.send_modify(|demand| {
            demand.readers.entry(self.1).and_modify(|readers| *readers -= 1);
            demand.readers.retain(|_, readers| *readers > 0);
        });
    }
}

/// The checks, for as long as there are readers. The states of watched pins are in the datastore; this is their
/// schedule.
struct Checks {
    feed: Arc<Feed>,
    /// Since when each pin is watched, and when it is checked next.
    watched: BTreeMap<Cid, (Duration, Duration)>,
    queue: BTreeSet<(Duration, Cid)>,
    /// The pins that had readers of their own in the last round, and `None` if there were readers of all.
    wanted: BTreeSet<Option<Cid>>,
    /// The members at the last whole search for pins of lost peers. `None` after a loss: that peer can have come since, and got pins.
    swept_with: Option<BTreeSet<PeerId>>,
    sweep_at: Duration,
}

impl Feed {
    pub(super) async fn keep_reporting_copies(self: Arc<Self>, record: WorkerRecord) {
        let (mut demand, sweep_at) = (self.demand.subscribe(), self.all_heard_at());
        while demand.wait_for(|demand| !demand.readers.is_empty()).await.is_ok() {
            let (watched, queue, wanted, swept_with) = Default::default();
            let checks = Checks { feed: Arc::clone(&self), watched, queue, wanted, swept_with, sweep_at };
            if let Err(error) = checks.run(&mut demand, &record).await {
                tracing::warn!(%error, "cannot check the copies of pins for the change feed, retrying");
                record.failed(&error);
                sleep(&*self.clock, RETRIED_AFTER).await;
            }
        }
    }
}

impl Checks {
    async fn run(mut self, demand: &mut watch::Receiver<Demand>, record: &WorkerRecord) -> Result<(), ClusterError> {
        let (clock, mut log) = (Arc::clone(&self.feed.clock), self.feed.log.subscribe());
        loop {
            let (wanted, since): (BTreeSet<_>, _) = {
                let demand = demand.borrow_and_update();
                (demand.readers.keys().copied().collect(), demand.since)
            };
            self.follow_readers(wanted)?;
            if self.wanted.is_empty() {
                return Ok(());
            }
            let mut wake_at = self.now() + SWEPT_EVERY;
            if self.wanted.contains(&None) {
                let is_behind = blocking(|| self.follow_log(since))?;
                self.sweep().await?;
                wake_at = if is_behind { self.now() } else { self.sweep_at };
            }
            self.check_due().await?;
            record.succeeded();
            let wake_at = self.queue.first().map_or(wake_at, |(due, _)| wake_at.min(*due));
            sleep(&*clock, PAUSE.0 / 4).await;
            // Any order will do: each starts a whole round.
            tokio::select! {
                biased;
                _ = demand.changed() => {}
                _ = log.changed() => {}
                () = clock.sleep_until(wake_at) => {}
            }
        }
    }

    fn now(&self) -> Duration {
        self.feed.clock.now().mono
    }

    fn schedule(&mut self, cid: Cid, since: Duration, due: Duration) {
        if let Some((_, before)) = self.watched.insert(cid, (since, due)) {
            self.queue.remove(&(before, cid));
        }
        self.queue.insert((due, cid));
    }

    fn stored(&self, cid: &Cid) -> Result<Option<Watch>, ClusterError> {
        Ok(self.feed.store.get(Table::Feed, &key(cid))?.and_then(|row| Watch::from_bytes(&row)))
    }

    /// Watches a pin, from this state on unless it has one.
    fn watch(&mut self, cid: Cid, state: Watch, batch: &mut Batch) -> Result<(), ClusterError> {
        if self.stored(&cid)?.is_none() {
            batch.put(Table::Feed, key(&cid), state.to_bytes());
        }
        self.schedule(cid, self.now(), self.now());
        Ok(())
    }

    /// Schedules the pins that new readers wait for, and forgets those of readers that have left.
    fn follow_readers(&mut self, wanted: BTreeSet<Option<Cid>>) -> Result<(), ClusterError> {
        let (store, now) = (Arc::clone(&self.feed.store), self.now());
        for new in &wanted - &self.wanted {
            match new {
                Some(cid) => self.schedule(cid, now, Duration::ZERO),
                None => store.scan_prefix(Table::Feed, WATCHED, &mut |key, row| {
                    let is_open = Watch::from_bytes(row).is_some_and(|watch| !watch.is_settled());
                    if let Some(cid) = Cid::from_bytes(&key[WATCHED.len()..]).ok().filter(|_| is_open) {
                        self.schedule(cid, now, now);
                    }
                    ControlFlow::Continue(())
                })?,
            }
        }
        let mut batch = Batch::new();
        for cid in (&std::mem::replace(&mut self.wanted, wanted) - &self.wanted).into_iter().flatten() {
            self.keep(cid, self.stored(&cid)?, &mut batch)?;
        }
        Ok(self.feed.append(&[], batch)?)
    }

    /// Watches the pins of the next events. Returns whether more events are waiting.
    fn follow_log(&mut self, since: u64) -> Result<bool, ClusterError> {
        let (store, log, mut batch) = (Arc::clone(&self.feed.store), self.feed.log(), Batch::new());
        let from = number_in(&store.get(Table::Feed, CHECKED)?.unwrap_or_default()).max(since).max(log.first);
        if from >= log.next || self.watched.len() >= WATCHED_MAX {
            return Ok(false);
        }
        let events = log.read(&*store, from)?.unwrap_or_default();
        for event in &events {
            match (event.kind, event.cid) {
                (EventKind::PinAdded | EventKind::PinChanged, Some(cid)) => {
                    self.watch(cid, Watch::default(), &mut batch)?
                }
                (EventKind::PinRemoved, Some(cid)) => batch.delete(Table::Feed, key(&cid)),
                (EventKind::PeerLost | EventKind::PeerLeft, _) => {
                    self.sweep_at = self.now();
                    self.swept_with = None;
                }
                _ => {}
            }
        }
        let next = from + events.len() as u64;
        batch.put(Table::Feed, CHECKED, next.to_be_bytes().to_vec());
        store.write(batch)?;
        Ok(next < log.next)
    }

    /// Watches pins that have failed at a member, or have too few present peers.
    async fn sweep(&mut self) -> Result<(), ClusterError> {
        if self.now() < self.sweep_at {
            return Ok(());
        }
        let (feed, mut batch) = (Arc::clone(&self.feed), Batch::new());
        let facts = feed.roster.facts_of_present().await?;
        let up: BTreeSet<PeerId> = facts.up().copied().collect();
        if self.swept_with.as_ref() != Some(&up) {
            blocking(|| {
                self.watch_new(minimums::above(&*feed.store, facts.copies_for_all(), WATCHED_MAX / 4)?, &mut batch)
            })?;
            let lost = Arc::clone(&feed.state).placed(Arc::new(move |placement| facts.is_short(placement)));
            let lost = lost.map(|page| Ok(page?.into_iter().map(|pin| pin.cid).collect())).boxed();
            self.swept_with = self.watch_listed(lost, &mut batch).await?.then_some(up);
        }
        let failed = TrackerStatus::PIN_ERROR | TrackerStatus::UNEXPECTEDLY_UNPINNED;
        let failed = feed.rpc.stream::<Cluster::StatusAll>(Target::Local, failed).err_into::<ClusterError>();
        let failed = failed.map_ok(|page| page.into_iter().filter_map(|info| info.cid).collect()).boxed();
        self.watch_listed(failed, &mut batch).await?;
        self.sweep_at = self.now() + SWEPT_EVERY;
        Ok(feed.append(&[], batch)?)
    }

    /// Returns whether it has reached the end of the list.
    async fn watch_listed(
        &mut self,
        mut pages: PageStream<Cid, ClusterError>,
        batch: &mut Batch,
    ) -> Result<bool, ClusterError> {
        while self.watched.len() < WATCHED_MAX / 2
            && let Some(next) = in_time(&*self.feed.clock, SWEPT_EVERY, pages.next()).await
        {
            let Some(page) = next else { return Ok(true) };
            blocking(|| self.watch_new(page?, batch))?;
        }
        Ok(false)
    }

    fn watch_new(&mut self, cids: Vec<Cid>, batch: &mut Batch) -> Result<(), ClusterError> {
        for cid in cids {
            if !self.watched.contains_key(&cid)
                && let Some(pin) = self.feed.state.get(&cid)?
            {
                self.watch(cid, Watch::of_replicated(&pin), batch)?;
            }
        }
        Ok(())
    }

    async fn check_due(&mut self) -> Result<(), ClusterError> {
        let (now, mut batch) = (self.now(), Batch::new());
        let due: Vec<Cid> =
            self.queue.iter().take_while(|(due, _)| *due <= now).take(CHECKED_AT_ONCE).map(|(_, cid)| *cid).collect();
        if due.is_empty() {
            return Ok(());
        }
        let pins = blocking(|| self.pins_to_check(due, &mut batch))?;
        let reports = self.ask(&pins).await?;
        blocking(|| self.record(pins, reports, batch))
    }

    /// Returns the pins of these CIDs, and stops watching those that have none.
    fn pins_to_check(&mut self, cids: Vec<Cid>, batch: &mut Batch) -> Result<Vec<Pin>, ClusterError> {
        let mut pins = Vec::new();
        for cid in cids {
            // No peer holds the pin of sharded content itself.
            match self.feed.state.get(&cid)?.filter(|pin| pin.kind != PinType::Meta) {
                Some(pin) => pins.push(pin),
                None => self.keep(cid, None, batch)?,
            }
        }
        Ok(pins)
    }

    fn record(&mut self, pins: Vec<Pin>, reports: Tally, mut batch: Batch) -> Result<(), ClusterError> {
        let mut entries = Vec::new();
        for pin in pins {
            // If the pin changed meanwhile, the reports are outdated, and it stays due.
            let requests = self.feed.state.requests(&pin.cid)?;
            if requests.pin().as_ref() == Some(&pin) {
                let mut watch = self.stored(&pin.cid)?.unwrap_or_default();
                entries.extend(watch.update(&pin, requests.copies_needed(), reports.of(&pin.cid)));
                self.keep(pin.cid, Some(watch), &mut batch)?;
            }
        }
        Ok(self.feed.append(&entries, batch)?)
    }

    /// Stores the state of a pin, and schedules its next check if it needs one.
    fn keep(&mut self, cid: Cid, watch: Option<Watch>, batch: &mut Batch) -> Result<(), ClusterError> {
        let has_reader = self.wanted.contains(&Some(cid));
        match watch.filter(|watch| has_reader || watch.is_needed()) {
            kept if kept == self.stored(&cid)? => {}
            Some(watch) => batch.put(Table::Feed, key(&cid), watch.to_bytes()),
            None => batch.delete(Table::Feed, key(&cid)),
        }
        let Some((since, due)) = self.watched.remove(&cid) else { return Ok(()) };
        self.queue.remove(&(due, cid));
        if has_reader || watch.is_some_and(|watch| !watch.is_settled()) {
            let longest = PAUSE.1 + PAUSE_PER_PIN * u32::try_from(self.watched.len()).unwrap_or(u32::MAX);
            self.schedule(cid, since, self.now() + ((self.now() - since) / 4).clamp(PAUSE.0, longest));
        }
        Ok(())
    }

    /// The reports of the present peers that should hold each pin. A follower asks only itself.
    async fn ask(&self, pins: &[Pin]) -> Result<Tally, ClusterError> {
        let (feed, mut peers) = (&self.feed, self.feed.roster.present().await?);
        peers.retain(|peer| !feed.is_follower || *peer == feed.rpc.me());
        let pins_of = |peer| (peer, pins.iter().filter(|pin| !pin.is_remote_to(&peer)).map(|pin| pin.cid).collect());
        Ok(feed.census.take(Question::Status, peers.into_iter().map(pins_of).collect()).await)
    }
}

fn key(cid: &Cid) -> Vec<u8> {
    [WATCHED, &cid.to_bytes()].concat()
}
