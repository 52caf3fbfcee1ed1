//! Checks a copy, and handles damage, whatever has noticed it: the pin becomes `pin_error`, and is repaired until a
//! check finds it whole.
//!
//! Each damaged copy also has a [mark](known_damage), because the index can be in memory only, and a connector need
//! not remember damage. What the datastore refuses, as on a full disk, is kept in memory until it takes it.

use super::Integrity;
use crate::former;
use crate::known_damage::{self, mark};
use cluster_component::PAGE_MAX;
use cluster_component::component::{CheckPass, Damage, Pace, Verified};
use cluster_component::errors::{ConnectorError, TrackerError};
use cluster_component::ports::sleep;
use cluster_component::refusal::RefusalCause;
use cluster_component::tasks::{blocking, lock_blocking};
use cluster_core::tracker::machine::Event;
use cluster_types::store::{Batch, StoreError, Table};
use cluster_types::{Cid, IpfsPinStatus, Pin};
use futures::StreamExt;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// The damage, if only the connector knows more.
pub(crate) const NOTICED: &str = "blocks are missing, unreadable or do not match their CIDs";

/// The wait after an error of the daemon or of the datastore.
pub(super) const RETRY_AFTER: Duration = Duration::from_secs(5);

/// A copy counts as damaged after this many checks have failed although the daemon answers.
const ATTEMPTS_MAX: u32 = 3;

/// The most damaged copies that wait for the datastore. Further ones are found again by a check of all copies.
const UNRECORDED_MAX: usize = 10_000;

/// Whether a request was turned away, also by a proxy, before the daemon has tried to read.
pub(super) fn is_refusal(error: &ConnectorError) -> bool {
    matches!(error, ConnectorError::Forbidden(_)) || error.refusal() == Some(RefusalCause::Other)
}

/// Describes what a check has found.
pub(super) fn describe(verified: &Verified) -> String {
    match verified.damaged {
        1 => "1 block is missing, unreadable or does not match its CID".to_owned(),
        blocks => format!("{blocks} {NOTICED}"),
    }
}

/// How copies are read. By default, at full speed, and each alone.
#[derive(Clone, Default)]
pub(super) struct Reading {
    pace: Option<Pace>,
    /// Skips the blocks that it has read for another copy.
    pass: Option<Arc<dyn CheckPass>>,
}

impl Reading {
    pub(super) fn paced(pace: Pace) -> Self {
        Self { pace: Some(pace), pass: None }
    }

    /// Reads what the daemon keeps without a pin, and returns its problems. It skips the imported roots up to `after`, and reports each
    /// that is `done`.
    pub(super) async fn verify_unpinned(&self, after: Option<Cid>, mut done: impl FnMut(Cid)) -> Vec<String> {
        let Some(pass) = &self.pass else { return Vec::new() };
        let mut failure = None;
        for root in blocking(|| pass.imported()).into_iter().filter(|root| Some(root.cid) > after) {
            if let Err(error) = pass.verify(&root, self.pace.clone()).await {
                failure.get_or_insert_with(|| format!("cannot read {}: {error}", root.cid));
            }
            done(root.cid);
        }
        failure.into_iter().chain(pass.verify_unpinned(self.pace.clone()).await).collect()
    }
}

impl Integrity {
    /// Begins a check of many copies, which reads shared blocks about once.
    pub(super) fn begin_pass(&self, pace: Pace) -> Reading {
        Reading { pace: Some(pace), pass: Arc::clone(&self.connector).check_pass() }
    }

    /// Reads and hashes the copy of a pin, and records the result. `None` if the connector cannot do that.
    pub(super) async fn check(&self, pin: &Pin, reading: &Reading) -> Result<Option<Verified>, ConnectorError> {
        let verified = self.read_copy(pin, reading).await?;
        match &verified {
            Some(verified) if verified.is_whole() => {
                let record = || {
                    self.keep_due_if_direct(pin)?;
                    // Only a repair removes a mark, because the connector must also learn that the copy is whole.
                    let event = if self.is_marked(&pin.cid)? { Event::Repairable } else { Event::Checked };
                    self.index()?.take(vec![event(pin.cid)])
                };
                if let Err(error) = blocking(record) {
                    tracing::error!(%error, "cannot record the time of a check");
                }
            }
            Some(verified) if !self.forget_if_never_held(pin).await => {
                self.note_damage(&[pin.cid], &describe(verified))
            }
            _ => {}
        }
        Ok(verified)
    }

    /// A pin can move to others before its content has come. Damage would say that the cluster has had it, so the row only stops
    /// showing a kept copy.
    async fn forget_if_never_held(&self, pin: &Pin) -> bool {
        let Ok((None, Some(row))) = self.own_pin_and_row(pin.cid).await else { return false };
        row.is_surplus()
            && !row.has_counted()
            && self.connector.pin_ls_cid(pin).await == Ok(IpfsPinStatus::Unpinned)
            && blocking(|| self.index()?.take(vec![Event::Recover(pin.cid)])).is_ok()
    }

    /// The same for a copy that counts already. If the daemon answers, but keeps failing to read the copy, it is marked as damaged.
    pub(super) async fn check_held(&self, pin: &Pin, reading: &Reading) -> Result<Option<Verified>, ConnectorError> {
        let mut attempts = 0;
        loop {
            let error = match self.check(pin, reading).await {
                Err(error) if !error.is_blocked() && !is_refusal(&error) && self.connector.id().await.is_ok() => error,
                checked => return checked,
            };
            attempts += 1;
            if attempts == ATTEMPTS_MAX {
                self.note_damage(&[pin.cid], &format!("it cannot be read: {error}"));
                return Err(error);
            }
            sleep(&*self.clock, RETRY_AFTER).await;
        }
    }

    async fn read_copy(&self, pin: &Pin, reading: &Reading) -> Result<Option<Verified>, ConnectorError> {
        let verified = match &reading.pass {
            Some(pass) => pass.verify(pin, reading.pace.clone()).await,
            None => self.connector.verify(pin, reading.pace.clone()).await,
        };
        if verified.as_ref().is_err_and(ConnectorError::is_blocked) {
            self.note_denial();
        }
        let verified = verified?;
        self.metrics.checked_bytes.inc_by(verified.map_or(0, |verified| verified.bytes));
        Ok(verified)
    }

    /// Checks a copy after the daemon has pinned it again. The error says why it does not count as repaired.
    pub(crate) async fn finish_repair(&self, pin: &Pin) -> Result<(), String> {
        self.note_stored(pin.cid).await.map_err(|error| error.to_string())?;
        let verified =
            self.read_copy(pin, &Reading::default()).await.map_err(|error| format!("cannot check it: {error}"))?;
        if let Some(verified) = verified.filter(|verified| !verified.is_whole()) {
            return Err(describe(&verified));
        }
        self.unmark(&pin.cid).map_err(|error| error.to_string())?;
        self.forget_due_check(pin.cid).await.map_err(|error| error.to_string())?;
        blocking(|| self.keep_due_if_direct(pin)).map_err(|error| error.to_string())?;
        self.metrics.repaired_copies.inc();
        tracing::info!(cid = %pin.cid, "repaired a damaged copy");
        Ok(())
    }

    /// Whether a copy is known to be damaged.
    pub(crate) fn is_marked(&self, cid: &Cid) -> Result<bool, StoreError> {
        Ok(self.is_unrecorded(cid) || self.has_stored_mark(cid)?)
    }

    /// Whether a copy is damaged although its row does not say so yet.
    pub(crate) fn is_unrecorded(&self, cid: &Cid) -> bool {
        self.unrecorded.lock().contains(cid)
    }

    /// The datastore is read only if any copy has a mark.
    fn has_stored_mark(&self, cid: &Cid) -> Result<bool, StoreError> {
        Ok(self.metrics.unrepaired_copies.get() > 0
            && blocking(|| self.durable.get(Table::Peer, &mark(cid)))?.is_some())
    }

    /// Call this when a copy is whole again, or was given up.
    pub(crate) fn unmark(&self, cid: &Cid) -> Result<(), StoreError> {
        let _one_at_a_time = lock_blocking(&self.marking);
        self.unrecorded.lock().remove(cid);
        if self.has_stored_mark(cid)? {
            let mut batch = Batch::new();
            batch.delete(Table::Peer, mark(cid));
            blocking(|| self.durable.write(batch))?;
            self.metrics.unrepaired_copies.dec();
        }
        Ok(())
    }

    /// Records that these copies are damaged, as far as this peer should hold them, or keeps them for others.
    pub(crate) fn note_damage(&self, cids: &[Cid], damage: &str) {
        cids.iter().for_each(|cid| self.checks.forget(cid));
        let Err(error) = blocking(|| self.record_damage(cids, damage)) else { return };
        tracing::error!(%error, "cannot record that copies are damaged: will retry");
        let mut unrecorded = self.unrecorded.lock();
        let (kept, further) = cids.split_at(cids.len().min(UNRECORDED_MAX - unrecorded.len()));
        unrecorded.extend(kept);
        drop(unrecorded);
        if !further.is_empty() {
            self.note_untraced();
        }
    }

    /// Records the findings that the datastore has refused. Call this regularly, and before the peer stops.
    pub(crate) fn record_refused(&self) {
        self.store_findings_again();
        let cids = Vec::from_iter(self.unrecorded.lock().iter().copied());
        for cids in cids.chunks(PAGE_MAX) {
            if blocking(|| self.record_damage(cids, NOTICED)).is_err() {
                return;
            }
            self.unrecorded.lock().retain(|cid| !cids.contains(cid));
        }
    }

    fn record_damage(&self, cids: &[Cid], damage: &str) -> Result<(), TrackerError> {
        let (mut marks, mut events) = (Batch::new(), Vec::new());
        let one_at_a_time = lock_blocking(&self.marking);
        for cid in cids.iter().collect::<BTreeSet<_>>() {
            if !self.has_copy(cid)? {
                continue;
            }
            if !self.is_marked(cid)? {
                tracing::warn!(%cid, damage, "a copy is damaged: repairing it from other copies");
                self.metrics.damaged_copies.inc();
            }
            if !self.has_stored_mark(cid)? {
                marks.put(Table::Peer, mark(cid), Vec::new());
            }
            events.push(Event::Damaged(*cid, damage.to_owned()));
        }
        let count = marks.changes.len();
        let marked = if count == 0 { Ok(()) } else { self.durable.write(marks) };
        let marked = marked.map(|()| self.metrics.unrepaired_copies.add(count as i64));
        drop(one_at_a_time);
        // A retry follows a failed sync of its marks too.
        let is_synced = count == 0 && !cids.iter().any(|cid| self.is_unrecorded(cid));
        let synced = marked.and_then(|()| if is_synced { Ok(()) } else { self.durable.sync() });
        Ok(self.index()?.take(events).and(synced)?)
    }

    /// Whether this peer should hold a pin, or its daemon can still have one that is allocated to others.
    fn has_copy(&self, cid: &Cid) -> Result<bool, TrackerError> {
        let index = self.index()?;
        Ok(index.own_pin(cid)?.is_some() || index.row(cid)?.is_some_and(|row| row.is_surplus()))
    }

    /// Call this before any work begins.
    pub(crate) fn count_marks(&self) -> Result<(), TrackerError> {
        self.each_page_of_marks(|cids| {
            self.metrics.unrepaired_copies.add(cids.len() as i64);
            Ok(())
        })
    }

    /// Queues the repairs that an earlier run has not finished, and removes the marks of copies that are gone. One from
    /// before a cleanup or an import keeps its mark, because its pin can return.
    pub(crate) fn resume_repairs(&self) -> Result<(), TrackerError> {
        self.each_page_of_marks(|cids| {
            let mut events = Vec::new();
            for cid in cids {
                if self.has_copy(&cid)? {
                    let is_kept = self.index()?.row(&cid)?.is_some_and(|row| row.is_surplus());
                    events.push(if is_kept { Event::Repairable(cid) } else { Event::Damaged(cid, NOTICED.to_owned()) });
                } else if !former::is_held(&*self.durable, &cid)? {
                    self.unmark(&cid)?;
                }
            }
            Ok(self.index()?.take(events)?)
        })
    }

    /// Ends the pauses of the repairs that have failed.
    fn retry_repairs(&self) -> Result<(), TrackerError> {
        self.each_page_of_marks(|cids| Ok(self.index()?.take(cids.into_iter().map(Event::Repairable).collect())?))
    }

    fn each_page_of_marks(&self, visit: impl Fn(Vec<Cid>) -> Result<(), TrackerError>) -> Result<(), TrackerError> {
        let mut after = None;
        loop {
            let cids = known_damage::marked(&*self.durable, after.as_ref())?;
            let Some(last) = cids.last() else { return Ok(()) };
            after = Some(*last);
            visit(cids)?;
        }
    }

    /// Receives the damage that the connector notices by itself.
    pub(crate) async fn follow_damage(self: Arc<Self>) {
        let mut reports = self.connector.damage().ready_chunks(PAGE_MAX);
        while let Some(reports) = reports.next().await {
            let cid = |report: &Damage| if let Damage::Pin(cid) = report { Some(*cid) } else { None };
            self.note_damage(&reports.iter().filter_map(cid).collect::<Vec<_>>(), NOTICED);
            if reports.contains(&Damage::Untraced) {
                self.checks.forget_all();
                self.note_untraced();
            }
            if reports.contains(&Damage::Unknown) {
                self.checks.forget_all();
                self.daemon_restarted.notify_one();
                self.doubt_unsynced();
                self.index.upgrade().inspect(|index| index.doubt_daemon());
                if let Err(error) = blocking(|| self.retry_repairs()) {
                    tracing::warn!(%error, "cannot retry the repairs now");
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cluster_testkit::chance::numbered_cid;
    use futures::FutureExt;
    use parking_lot::Mutex;

    struct Imports {
        roots: Vec<Cid>,
        read: Mutex<Vec<Cid>>,
    }

    #[async_trait::async_trait]
    impl CheckPass for Imports {
        async fn verify(&self, pin: &Pin, _pace: Option<Pace>) -> Result<Option<Verified>, ConnectorError> {
            self.read.lock().push(pin.cid);
            Ok(None)
        }

        fn imported(&self) -> Vec<Pin> {
            self.roots.iter().map(|root| Pin::new(*root, Default::default())).collect()
        }
    }

    #[test]
    fn a_pass_continues_after_the_last_imported_root_that_is_done() {
        let mut roots = [1, 2, 3].map(numbered_cid);
        roots.sort();
        let imports = Arc::new(Imports { roots: roots.into(), read: Mutex::default() });
        let reading = Reading { pace: None, pass: Some(Arc::clone(&imports) as _) };
        let mut done = Vec::new();

        let problems = reading.verify_unpinned(Some(roots[0]), |root| done.push(root)).now_or_never();

        assert_eq!((problems, &done[..], &imports.read.lock()[..]), (Some(Vec::new()), &roots[1..], &roots[1..]));
    }
}
