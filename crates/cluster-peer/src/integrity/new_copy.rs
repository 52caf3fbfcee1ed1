//! Checks a new copy before it counts, at a daemon that pins stored blocks without hashing them. Other peers can collect good
//! blocks as soon as it counts.
//!
//! The daemon has the pin before the check ends. A row without the time of a check says that the check is due. If the row is that of an
//! earlier copy or of a direct pin, or is only in memory, a [note](crate::known_damage) says so.

use super::damage::{Reading, describe};
use super::{Integrity, stopped};
use crate::known_damage::unchecked;
use cluster_component::component::{Pace, ProgressSink};
use cluster_component::errors::{ClusterError, ConnectorError};
use cluster_component::tasks::blocking;
use cluster_types::store::{Batch, Datastore, StoreError, Table};
use cluster_types::{Cid, Pin, PinProgress};
use futures::FutureExt;
use parking_lot::Mutex;
use std::sync::Arc;

/// A check that must follow the pin.
pub(crate) struct DueCheck {
    is_noted: bool,
}

impl Integrity {
    /// Call this before the daemon pins. A change of options makes no new copy.
    pub(crate) async fn plan_check(&self, pin: &Pin) -> Result<Option<DueCheck>, ClusterError> {
        let index = self.index()?;
        let cid = pin.cid;
        let row = self.reads.run(move || index.row(&cid)).await.ok_or_else(stopped)??;
        let was_checked = row.is_some_and(|row| row.checked.is_some());
        if !was_checked && self.is_index_durable {
            return Ok(Some(DueCheck { is_noted: false }));
        }
        let key = unchecked(&cid);
        if was_checked && self.connector.pin_ls_cid(pin).await?.satisfies(pin.max_depth) {
            let note = self.with_store(move |store| store.get(Table::Peer, &key)).await?;
            return Ok(note.map(|_| DueCheck { is_noted: true }));
        }
        let mut batch = Batch::new();
        batch.put(Table::Peer, key, Vec::new());
        blocking(|| self.durable.write(batch).and_then(|()| self.durable.sync()))?;
        Ok(Some(DueCheck { is_noted: true }))
    }

    /// Damage makes the next attempt a repair.
    pub(crate) async fn check_new(&self, pin: &Pin, due: DueCheck, sink: ProgressSink) -> Result<(), ClusterError> {
        self.note_stored(pin.cid).await?;
        let verified = match self.check(pin, &Reading::paced(as_progress(sink))).await {
            Err(_) if self.connector.hides_blocks().await => {
                // All copies are checked as soon as the daemon allows it.
                self.note_untraced();
                None
            }
            verified => verified?,
        };
        if let Some(damage) = verified.filter(|verified| !verified.is_whole()).as_ref().map(describe) {
            return Err(ConnectorError::Refused(damage).into());
        }
        if due.is_noted && pin.max_depth != 0 {
            self.forget_due_check(pin.cid).await?;
        }
        Ok(())
    }

    /// Call this before the row of a pin gets the time of a check. That of a direct pin must not stand for a later recursive one.
    pub(super) fn keep_due_if_direct(&self, pin: &Pin) -> Result<(), StoreError> {
        if pin.max_depth != 0 || !self.connector.pins_unhashed() {
            return Ok(());
        }
        let mut batch = Batch::new();
        batch.put(Table::Peer, unchecked(&pin.cid), Vec::new());
        self.durable.write(batch)
    }

    /// Call this also when a copy was repaired or given up.
    pub(crate) async fn forget_due_check(&self, cid: Cid) -> Result<(), StoreError> {
        let forget = move |store: &dyn Datastore| {
            if store.get(Table::Peer, &unchecked(&cid))?.is_none() {
                return Ok(());
            }
            let mut batch = Batch::new();
            batch.delete(Table::Peer, unchecked(&cid));
            store.write(batch)
        };
        if self.connector.pins_unhashed() { self.with_store(forget).await } else { Ok(()) }
    }

    /// Whether a copy can count by the word of the daemon.
    pub(crate) fn has_no_doubt(&self, cid: &Cid) -> bool {
        self.is_marked(cid) == Ok(false) && matches!(self.durable.get(Table::Peer, &unchecked(cid)), Ok(None))
    }

    pub(super) async fn with_store<T: Send + 'static>(
        &self,
        work: impl FnOnce(&dyn Datastore) -> Result<T, StoreError> + Send + 'static,
    ) -> Result<T, StoreError> {
        let store = Arc::clone(&self.durable);
        self.reads.run(move || work(&*store)).await.ok_or_else(stopped)?
    }
}

/// Without progress, a long check would look like a pin that finds no blocks.
fn as_progress(sink: ProgressSink) -> Pace {
    let read = Mutex::new(PinProgress::default());
    Arc::new(move |bytes| {
        let mut read = read.lock();
        read.blocks += 1;
        read.bytes += bytes;
        sink(*read);
        std::future::ready(()).boxed()
    })
}
