//! The writer's part in compaction: it decides with the reports of the other peers, and does the work between orders.

use super::Writer;
use crate::compaction::Shared;
use cluster_core::crdt::Event;
use cluster_core::crdt::agreement::{Agreement, Peers, Report, Settings};
use cluster_core::crdt::replica::Progress;
use cluster_types::store::{Batch, DatastoreRead, StoreError};
use cluster_types::{CompactionStage, HistoryInfo, PeerId};
use std::sync::Arc;
use std::time::Duration;

/// While changes come in, compaction rests this many times as long as it has worked. Otherwise it does not rest.
const REST: u32 = 3;

/// The longest rest. A page can seem to take hours, if the machine was suspended or the disk hung.
pub(super) const REST_MAX: Duration = Duration::from_secs(5);

/// The rows of a page of work while changes come in, and otherwise. A change waits for at most one page.
const PAGE_ROWS_BUSY: usize = 125;
const PAGE_ROWS_IDLE: usize = 500;

/// A peer counts as busy for this long after a change.
const BUSY_FOR: Duration = Duration::from_secs(1);

/// The state of compaction, apart from what the replica has.
pub(crate) struct Compacting {
    me: PeerId,
    settings: Settings,
    shared: Arc<Shared>,
    agreement: Agreement,
    /// What the last round has said. `None` before the first.
    peers: Option<Peers>,
    /// Whether a round or a report has come since the last decision.
    has_news: bool,
    /// Whether a report is due.
    is_round: bool,
    /// The progress at the last decision.
    decided_at: Progress,
    rests_until: Duration,
    busy_until: Duration,
    /// How often the replica was loaded.
    loads: u64,
}

impl Compacting {
    pub(crate) fn load(
        store: &dyn DatastoreRead,
        me: PeerId,
        settings: Settings,
        shared: Arc<Shared>,
    ) -> Result<Self, StoreError> {
        Ok(Self {
            me,
            settings,
            shared,
            agreement: Agreement::load(store, me, settings)?,
            peers: None,
            has_news: false,
            is_round: false,
            decided_at: Progress::default(),
            rests_until: Duration::ZERO,
            busy_until: Duration::ZERO,
            loads: 0,
        })
    }

    pub(super) fn note_round(&mut self, peers: Peers) {
        (self.peers, self.has_news, self.is_round) = (Some(peers), true, true);
    }

    pub(super) fn note_change(&mut self, now: Duration) {
        self.busy_until = now + BUSY_FOR;
    }

    pub(super) fn note_end(&self, entries: u64) {
        tracing::info!(entries, "compacted the history of the pinset");
        self.shared.compacted.notify_one();
    }
}

impl Writer {
    /// Call this whenever the replica was loaded. A sequence number may have been lost with a write, so it gets a new
    /// author.
    pub(super) fn start_stamping(&mut self) {
        let Compacting { me, loads, .. } = &mut self.compacting;
        *loads += 1;
        let now = self.clock.now().wall.unix_nanos();
        self.replica.start_stamping(&[&me.to_bytes()[..], &now.to_be_bytes(), &loads.to_be_bytes()].concat());
    }

    /// Changes of the roster may have been lost with a failure of the store.
    pub(super) fn reload_agreement(&mut self) -> Result<(), StoreError> {
        let Compacting { me, settings, .. } = self.compacting;
        self.compacting.agreement = Agreement::load(&*self.store, me, settings)?;
        Ok(())
    }

    pub(super) fn hear(&mut self, from: PeerId, report: Report) {
        let Compacting { agreement, peers, has_news, .. } = &mut self.compacting;
        // There can be thousands of followers. Their reports wait for the next round.
        *has_news |=
            agreement.hear(from, report, self.clock.now()) && peers.as_ref().is_some_and(|peers| peers.trusts(&from));
    }

    /// When the next part of a compaction is due.
    pub(super) fn compacts_at(&self) -> Option<Duration> {
        // The first decision says whether some peers must be notified of what is forgotten.
        let may = self.retry_at.is_none() && self.compacting.peers.is_some();
        (may && self.replica.is_compacting()).then_some(self.compacting.rests_until)
    }

    /// Does the next part of a compaction if that is due, and decides again if anything has changed.
    pub(super) fn compact(&mut self) {
        if self.compacting.has_news {
            self.decide();
        }
        let begun = self.now();
        if self.is_due(self.compacts_at()) {
            let is_busy = begun < self.compacting.busy_until;
            self.replica.set_page_rows(if is_busy { PAGE_ROWS_BUSY } else { PAGE_ROWS_IDLE });
            self.apply(Event::Compact);
            let ended = self.now();
            self.compacting.rests_until = if is_busy { ended + REST_MAX.min((ended - begun) * REST) } else { ended };
        }
        let (now, before) = (self.replica.progress(), self.compacting.decided_at);
        if (now.generation, now.floor, now.cut) != (before.generation, before.floor, before.cut) {
            self.decide();
        }
        // The decision can change the stage.
        let Progress { floor: generation, entries, due_at: compacts_at, stage, pins_done, .. } =
            self.replica.progress();
        let mut info = self.compacting.shared.info.lock();
        if info.stage == CompactionStage::Idle && stage != CompactionStage::Idle {
            tracing::info!(entries, pins = self.replica.pin_count(), "compacting the history of the pinset");
        }
        *info = HistoryInfo {
            entries,
            compacts_at,
            generation,
            stage,
            pins_done,
            waits_for: std::mem::take(&mut info.waits_for),
        };
    }

    fn decide(&mut self) {
        let Compacting { agreement, peers: Some(peers), .. } = &mut self.compacting else { return };
        if self.retry_at.is_some() {
            return;
        }
        let (progress, mut rows) = (self.replica.progress(), Batch::new());
        let outcome = agreement.decide(peers, &progress, self.clock.now(), &mut rows);
        // Other peers rely on the report, so what it says must be durable.
        if let Err(error) = self.write_roster(rows).and_then(|()| self.sync()) {
            tracing::error!(%error, "cannot store the state of compaction");
            self.note_failure();
            return;
        }
        self.apply(Event::Decided(outcome.decision));
        let Compacting { shared, has_news, is_round, decided_at, .. } = &mut self.compacting;
        (*has_news, *decided_at) = (false, progress);
        let is_round = std::mem::take(is_round);
        shared
            .report
            .send_if_modified(|report| std::mem::replace(report, outcome.report) != outcome.report || is_round);
        shared.info.lock().waits_for = outcome.waits_for;
    }

    fn write_roster(&mut self, rows: Batch) -> Result<(), StoreError> {
        if rows.is_empty() {
            return Ok(());
        }
        self.note_unsynced();
        self.store.write(rows)
    }
}
