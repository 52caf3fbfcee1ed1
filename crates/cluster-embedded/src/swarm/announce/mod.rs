//! Announces in the DHT which roots are pinned here: each one when it is pinned, and all of them in rounds, because
//! servers forget them. Both continue after a restart.
//!
//! Reading order: `backlog` (what is left), `sweep` (announces many roots), `survey` (finds their servers), `wire`.

mod backlog;
mod survey;
mod sweep;
mod wire;

pub(crate) use backlog::{forget_announcement, forget_round, note_unannounced};
pub(super) use survey::SERVERS;
pub(super) use wire::Wire;

use super::dht::Table;
use crate::deny::Denylists;
use crate::pins::Pins;
use backlog::{Backlog, Round};
use cluster_component::ports::{Clock, sleep};
use cluster_types::Cid;
use cluster_types::explain::Announcement;
use cluster_types::store::{Datastore, StoreError};
use futures::StreamExt;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use sweep::{Outcome, Requests, Root, Sweep};
use tokio::sync::{Notify, watch};

/// How many roots are read and sorted at a time. With their servers, they take about 25 MB.
const PAGE: usize = 65_536;

/// The first and the longest pause after a failure. It doubles.
const RETRY: Duration = Duration::from_secs(5);
const RETRY_MAX: Duration = Duration::from_secs(600);

/// Announcing counts as late when nothing has succeeded for this long.
const STUCK_AFTER: Duration = Duration::from_secs(3_600);

/// In which DHTs the node can announce, in the order of [`Table::BOTH`]: it knows peers there, and has an address.
pub(super) type Tables = [bool; 2];

/// Announces roots.
pub(super) struct Announcer {
    sweeps: [Sweep; 2],
    backlog: Backlog,
    tables: watch::Receiver<Tables>,
    clock: Arc<dyn Clock>,
    /// Since when all attempts have failed, or the node has been unable to make any.
    failing_since: Mutex<Option<Duration>>,
    /// Notified when a root begins to wait.
    pub(super) noted: Notify,
}

impl Announcer {
    pub(super) fn new(
        requests: Arc<dyn Requests>,
        (store, pins): (Arc<dyn Datastore>, Pins),
        denied: Arc<Denylists>,
        tables: watch::Receiver<Tables>,
        clock: Arc<dyn Clock>,
    ) -> Self {
        let sweeps = Table::BOTH.map(|table| Sweep::new(Arc::clone(&requests), table));
        Self {
            sweeps,
            backlog: Backlog { store, pins, denied },
            tables,
            clock,
            failing_since: Mutex::default(),
            noted: Notify::new(),
        }
    }

    /// Announces one block now.
    pub(super) async fn announce_now(&self, cid: Cid) -> Result<(), String> {
        self.backlog.denied.check(&cid).map_err(|denied| denied.to_string())?;
        let check = async |outcome: Outcome| none_failed(failed(&outcome?));
        self.announce(&[Root::of(cid)], check).await
    }

    pub(super) async fn announcement(&self, root: Cid) -> Result<Announcement, String> {
        self.on_disk(move |backlog| backlog.announcement(&root)).await
    }

    /// Whether a round has taken longer than the interval, or roots are due and nothing succeeds.
    pub(super) async fn is_late(&self, interval: Duration) -> Result<bool, String> {
        let read = |backlog: Backlog| Ok((backlog.round()?, backlog.waiting(1)?, backlog.pins.page(None, 1)?));
        let ((round, waiting, pins), now) = (self.on_disk(read).await?, self.clock.now());
        let is_old = round.is_some_and(|round| now.wall.saturating_since(round.begun) > interval);
        let is_running = round.is_some_and(|round| round.next.is_some());
        let is_due = round.is_none() || is_old || is_running || !waiting.is_empty();
        let is_stuck = self.failing_since.lock().is_some_and(|since| now.mono >= since + STUCK_AFTER);
        Ok(!pins.is_empty() && (is_old && is_running || is_due && is_stuck))
    }

    fn note_attempt(&self, has_succeeded: bool) {
        let mut since = self.failing_since.lock();
        *since = (!has_succeeded).then(|| since.unwrap_or_else(|| self.clock.now().mono));
    }

    /// Runs for as long as it is polled.
    pub(super) async fn run(self: Arc<Self>, interval: Duration) {
        let (mut of_rounds, mut of_new) = (Retry::default(), Retry::default());
        let rounds = async {
            loop {
                of_rounds.after(self.next_round(interval).await, std::future::pending()).await;
            }
        };
        let new = async {
            loop {
                of_new.after(self.announce_waiting().await, self.noted.notified()).await;
            }
        };
        tokio::join!(rounds, new);
    }

    /// Announces roots that wait, or waits for some.
    async fn announce_waiting(&self) -> Result<(), String> {
        self.joined().await;
        let roots = self.on_disk(|backlog| backlog.waiting(PAGE)).await?;
        if roots.is_empty() {
            self.noted.notified().await;
            return Ok(());
        }
        let note = async |outcome: Outcome| {
            let done: Vec<Cid> = outcome?.iter().filter(|(_, is_done)| *is_done).map(|(root, _)| root.cid).collect();
            let now = self.clock.now().wall;
            self.on_disk(move |backlog| backlog.note_announced(&done, now)).await
        };
        self.announce(&roots, note).await?;
        // A few roots that fail must not hold up the others, so there is a pause only if nothing has changed.
        let is_stuck = self.on_disk(|backlog| backlog.waiting(PAGE)).await? == roots;
        none_failed(if is_stuck { roots.len() } else { 0 })
    }

    /// Continues the latest round, or begins one if that is due, or waits for a while.
    async fn next_round(&self, interval: Duration) -> Result<(), String> {
        let (mut changes, now) = (self.joined().await, self.clock.now().wall);
        let tables = *changes.borrow_and_update();
        let is_valid =
            |round: &Round| round.begun <= now && tables.iter().zip(round.tables).all(|(is, was)| !is || was);
        match self.on_disk(|backlog| backlog.round()).await?.filter(is_valid) {
            Some(round) if round.next.is_some() => self.continue_round(round, interval).await,
            Some(round) if now.saturating_since(round.begun) < interval => {
                // The order does not matter: both lead here again.
                tokio::select! {
                    biased;
                    Ok(()) = changes.changed() => {}
                    () = sleep(&*self.clock, interval - now.saturating_since(round.begun)) => {}
                }
                Ok(())
            }
            _ => {
                self.on_disk(move |backlog| backlog.advance(Round { begun: now, tables, next: Some(0) }, &[], now))
                    .await
            }
        }
    }

    /// Announces the next page of a round.
    async fn continue_round(&self, round: Round, interval: Duration) -> Result<(), String> {
        let roots = self.on_disk(move |backlog| backlog.roots_from(round.next.unwrap_or(0), PAGE)).await?;
        let note = async |outcome: Outcome| {
            let outcome = outcome?;
            let (next, now) = (outcome.last().and_then(|(root, _)| root.place.checked_add(1)), self.clock.now().wall);
            let has_failed = failed(&outcome) > 0;
            self.on_disk(move |backlog| backlog.advance(Round { next, ..round }, &outcome, now)).await?;
            has_failed.then(|| self.noted.notify_one());
            Ok(())
        };
        self.announce(&roots, note).await?;
        if roots.len() < PAGE {
            self.on_disk(move |backlog| backlog.advance(Round { next: None, ..round }, &[], round.begun)).await?;
            let took = self.clock.now().wall.saturating_since(round.begun);
            tracing::info!(seconds = took.as_secs(), "announced the pinned roots in the DHT");
            if took > interval {
                tracing::warn!("announcing all roots took longer than swarm.reprovide_interval: some may not be found");
            }
        }
        Ok(())
    }

    /// Announces sorted roots in each DHT. `note` gets the outcomes of the first, which is the public one if the node is
    /// in it, and ends the work by returning an error.
    async fn announce<F>(&self, roots: &[Root], note: impl Fn(Outcome) -> F) -> Result<(), String>
    where
        F: Future<Output = Result<(), String>>,
    {
        let tables = *self.tables.borrow();
        let sweeps: Vec<&Sweep> =
            self.sweeps.iter().zip(tables).filter_map(|(sweep, is)| is.then_some(sweep)).collect();
        let Some(first) = sweeps.first() else {
            return Err("no DHT peers are known, or this node has no address that they can reach".into());
        };
        let noting = async {
            let mut outcomes = first.announce(roots).await;
            while let Some(outcome) = outcomes.next().await {
                self.note_attempt(outcome.as_ref().is_ok_and(|roots| roots.is_empty() || failed(roots) < roots.len()));
                note(outcome).await?;
            }
            Ok(())
        };
        let second = async {
            if let Some(second) = sweeps.get(1) {
                second.announce(roots).await.count().await;
            }
        };
        tokio::join!(noting, second).0
    }

    /// Waits until the node can announce.
    async fn joined(&self) -> watch::Receiver<Tables> {
        let mut tables = self.tables.clone();
        if !tables.borrow().contains(&true) {
            self.note_attempt(false);
        }
        if tables.wait_for(|tables| tables.contains(&true)).await.is_err() {
            std::future::pending::<()>().await;
        }
        tables
    }

    async fn on_disk<T: Send + 'static>(
        &self,
        work: impl FnOnce(Backlog) -> Result<T, StoreError> + Send + 'static,
    ) -> Result<T, String> {
        let backlog = self.backlog.clone();
        let done = tokio::task::spawn_blocking(move || work(backlog)).await;
        done.map_err(|error| error.to_string())?.map_err(|error| error.to_string())
    }
}

fn failed(outcome: &[(Root, bool)]) -> usize {
    outcome.iter().filter(|(_, is_done)| !is_done).count()
}

fn none_failed(count: usize) -> Result<(), String> {
    if count == 0 { Ok(()) } else { Err(format!("fewer than half of the servers have read the records ({count})")) }
}

/// Pauses after failures.
#[derive(Default)]
struct Retry {
    pause: Duration,
    was_cut_short: bool,
}

impl Retry {
    /// `news` ends the pause early, so that a root that keeps failing does not delay new ones.
    async fn after(&mut self, result: Result<(), String>, news: impl Future<Output = ()>) {
        let Err(error) = result else { return *self = Self::default() };
        self.pause = (2 * self.pause).clamp(RETRY, RETRY_MAX);
        if !self.was_cut_short {
            tracing::warn!(%error, "cannot announce roots in the DHT; retrying within {} s", self.pause.as_secs());
        }
        tokio::time::sleep(RETRY).await;
        self.was_cut_short = tokio::time::timeout(self.pause - RETRY, news).await.is_ok();
    }
}

#[cfg(test)]
mod tests;
