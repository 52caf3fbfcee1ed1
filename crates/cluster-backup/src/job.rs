//! What all jobs have: the location, a folder for temporary files, and a reader of their reports.
//!
//! A job runs on a thread of its own, where it hashes and uses its temporary files between its `.await`s.

use crate::bucket::Bucket;
use crate::error::{Error, Result};
use crate::{manifest, pack};
use cluster_component::ports::{Clock, Entropy, sleep};
use cluster_component::rpc::RpcError;
use cluster_types::backup::{BackupReport, BackupTotals};
use cluster_types::{Pin, Timestamp};
use std::cell::{Cell, OnceCell, RefCell};
use std::collections::BTreeSet;
use std::convert::Infallible;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, mpsc};

/// These lines also keep proxies from closing the connection.
const PROGRESS_EVERY: Duration = Duration::from_secs(1);

/// The longest time without a report while the order is checked. Reverse proxies usually give up after a minute.
const SILENCE_MAX: Duration = Duration::from_secs(50);

pub(crate) type Reports = mpsc::Sender<Result<BackupReport, RpcError>>;

pub(crate) struct Job {
    pub(crate) bucket: Bucket,
    pub(crate) scratch: PathBuf,
    pub(crate) started_at: Timestamp,
    pub(crate) clock: Arc<dyn Clock>,
    entropy: Arc<dyn Entropy>,
    reports: Reports,
    is_accepted: Cell<bool>,
    totals: Cell<BackupTotals>,
    expected_pins: Cell<u64>,
    /// The objects that were reported.
    damaged: RefCell<BTreeSet<String>>,
    /// The first damage that the job has met, also if it could work around it.
    first_damage: OnceCell<String>,
    pub(crate) found_damage: Notify,
    has_met_unreadable: Cell<bool>,
}

impl Job {
    pub(crate) fn new(
        bucket: Bucket,
        scratch: PathBuf,
        started_at: Timestamp,
        (clock, entropy): (Arc<dyn Clock>, Arc<dyn Entropy>),
        reports: Reports,
    ) -> Self {
        Self {
            bucket,
            scratch,
            started_at,
            clock,
            entropy,
            reports,
            is_accepted: Cell::new(false),
            totals: Cell::default(),
            expected_pins: Cell::default(),
            damaged: RefCell::default(),
            first_damage: OnceCell::new(),
            found_damage: Notify::new(),
            has_met_unreadable: Cell::new(false),
        }
    }

    /// A name for a backup, or for the packs of a round of a prune.
    pub(crate) fn new_id(&self) -> String {
        manifest::new_id(self.started_at, self.entropy.next_u64() as u32)
    }

    /// Notes that the order is valid. Until then, a job must report nothing: the first report makes the REST API respond
    /// with 200, and a later error loses its kind.
    pub(crate) fn accept(&self) {
        self.is_accepted.set(true);
    }

    /// Reports the totals regularly, once the order is [accepted](Self::accept).
    pub(crate) async fn report_progress(&self) -> Infallible {
        let clock = &*self.clock;
        let begun = clock.now().mono;
        let mut pins = 0;
        loop {
            sleep(clock, PROGRESS_EVERY).await;
            if self.is_accepted.get() || clock.now().mono.saturating_sub(begun) >= SILENCE_MAX {
                if std::mem::replace(&mut pins, self.expected_pins.get()) != pins {
                    self.report(BackupReport::Expected { pins }).await;
                }
                self.report(BackupReport::Progress(self.totals())).await;
            }
        }
    }

    pub(crate) fn expect_more(&self, pins: u64) {
        self.expected_pins.update(|expected| expected + pins);
    }

    pub(crate) fn totals(&self) -> BackupTotals {
        self.totals.get()
    }

    pub(crate) fn count(&self, change: impl FnOnce(&mut BackupTotals)) {
        let mut totals = self.totals.get();
        change(&mut totals);
        self.totals.set(totals);
    }

    pub(crate) async fn report(&self, report: BackupReport) {
        let _cancelled = self.reports.send(Ok(report)).await; // Without a reader, the job is about to be dropped.
    }

    pub(crate) async fn note(&self, text: impl Into<String>) {
        self.report(BackupReport::Note { text: text.into() }).await;
    }

    pub(crate) async fn pin_failed(&self, pin: &Pin, error: String) {
        self.count(|totals| totals.pins_failed += 1);
        self.report(BackupReport::Pin { cid: pin.cid, name: pin.options.name.clone(), error }).await;
    }

    /// Reports each object once.
    pub(crate) async fn object_damaged(&self, name: String, error: impl Into<String>) {
        let error = error.into();
        self.met_damage(format!("{name} {error}"));
        self.object_lacks(name, error).await;
    }

    /// The same for an object that may never have been written.
    pub(crate) async fn object_lacks(&self, name: String, error: String) {
        if self.damaged.borrow_mut().insert(name.clone()) {
            self.count(|totals| totals.objects_damaged += 1);
            self.found_damage.notify_one();
            self.report(BackupReport::Object { name, error }).await;
        }
    }

    /// Only a check can say which backups this concerns.
    pub(crate) fn met_damage(&self, damage: String) {
        if self.first_damage.set(damage).is_ok() {
            self.found_damage.notify_one();
        }
    }

    pub(crate) fn first_damage(&self) -> Option<&String> {
        self.first_damage.get()
    }

    /// The names of the packs among them.
    pub(crate) fn damaged_packs(&self) -> Vec<String> {
        self.damaged.borrow().iter().filter_map(|path| pack::name_in(path)).map(str::to_owned).collect()
    }

    /// Whether an object has failed whose bytes can be good.
    pub(crate) fn has_met_unreadable(&self) -> bool {
        self.has_met_unreadable.get()
    }

    /// Reports a damaged or unreadable object, for a job that continues without it.
    pub(crate) async fn unless_damaged<T>(&self, result: Result<T>) -> Result<Option<T>> {
        self.has_met_unreadable.update(|has| has || matches!(result, Err(Error::Unreadable { .. })));
        match result {
            Err(Error::Damaged { name, problem } | Error::Unreadable { name, problem }) => {
                self.object_damaged(name, problem).await;
                Ok(None)
            }
            result => result.map(Some),
        }
    }
}
