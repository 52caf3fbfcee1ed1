//! Covers the time in which a power failure can take the blocks of a new copy, at a daemon that does not sync them. A check reads
//! them from memory then, and Kubo's defaults leave empty files.
//!
//! Each such copy has a [note](crate::known_damage) until that time is over. Meanwhile confirmations and collections wait for it,
//! and a restart of the daemon or of this peer has it checked again.

use super::Integrity;
use super::damage::Reading;
use crate::known_damage::{unsynced, unsynced_page};
use bytes::Bytes;
use cluster_component::errors::{ClusterError, TrackerError};
use cluster_component::ports::sleep;
use cluster_component::tasks::blocking;
use cluster_types::store::{Batch, Datastore, StoreError, Table};
use cluster_types::{Cid, Timestamp};
use futures::{FutureExt, TryFutureExt};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Mutex, watch};

/// Linux writes data that has waited for 30 s, and looks for it every 5 s. The rest is for the disk.
const WRITTEN_WITHIN: Duration = Duration::from_secs(40);

/// A note stays until a restart within [`WRITTEN_WITHIN`] must have been noticed.
const NOTED_FOR: Duration = Duration::from_secs(90);

/// Less than a machine needs to start again.
const LOOK_EVERY: Duration = Duration::from_secs(10);
const RETRY_AFTER: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct Unsynced {
    /// When a restart was noticed, until the noted copies are checked again. These times are those of the steady clock.
    doubted_at: watch::Sender<Option<Duration>>,
    /// When that check has last found a damaged one.
    lost_at: parking_lot::Mutex<Option<Duration>>,
    /// When the last flush that has succeeded began. Held during one.
    flushed: Mutex<Timestamp>,
}

impl Integrity {
    /// Call this when the daemon has stored a copy, before its check.
    pub(super) async fn note_stored(&self, cid: Cid) -> Result<(), StoreError> {
        if !self.connector.pins_unhashed() || self.connector.syncs_blocks().await {
            return Ok(());
        }
        let mut batch = Batch::new();
        batch.put(Table::Peer, unsynced(&cid), self.clock.now().wall.unix_nanos().to_be_bytes().to_vec());
        self.with_store(move |store| store.write(batch)).await
    }

    /// Returns when a copy is on the disk, or was lost. So its check must follow.
    pub(super) async fn wait_until_written(&self, cid: Cid) -> Result<(), StoreError> {
        if let Some(note) = self.with_store(move |store| store.get(Table::Peer, &unsynced(&cid))).await? {
            self.wait_for_disk(time_in(&note).unwrap_or(self.clock.now().wall)).await;
        }
        Ok(())
    }

    /// The same for all copies that have counted within this time. Returns false if one was lost.
    pub(crate) async fn wait_until_all_written(&self, within: Duration) -> Result<bool, TrackerError> {
        let since = self.clock.now().mono.saturating_sub(within);
        let mut latest = None;
        let mut after = None;
        while self.connector.pins_unhashed()
            && let Some(notes) = self.next_notes(&mut after).await?
        {
            latest = latest.max(latest_in(&notes));
        }
        if let Some(stored_at) = latest {
            self.wait_for_disk(stored_at).await;
            // Its machine can have failed meanwhile.
            self.connector.id().await.map_err(TrackerError::Daemon)?;
            let _the_sender_is_ours = self.unsynced.doubted_at.subscribe().wait_for(Option::is_none).await.is_ok();
        }
        Ok(self.unsynced.lost_at.lock().is_none_or(|at| at < since))
    }

    /// A flush has no deadline: while it hangs, so can the writes.
    async fn wait_for_disk(&self, stored_at: Timestamp) {
        let mut flushed = self.unsynced.flushed.lock().await;
        let begun = self.clock.now().wall;
        // The second test is for a clock that was set back.
        if stored_at < *flushed && *flushed <= begun {
            return;
        }
        if self.connector.flush_blocks().await {
            *flushed = begun;
        } else {
            drop(flushed);
            sleep(&*self.clock, WRITTEN_WITHIN.saturating_sub(begun.saturating_since(stored_at))).await;
        }
    }

    /// Call this at a start, and when the daemon can have been restarted.
    pub(super) fn doubt_unsynced(&self) {
        if self.connector.pins_unhashed() {
            self.unsynced.doubted_at.send_replace(Some(self.clock.now().mono));
        }
    }

    pub(super) fn is_checking_unsynced(&self) -> bool {
        let is_doubted = self.unsynced.doubted_at.borrow().is_some();
        is_doubted && !blocking(|| unsynced_page(&*self.durable, None)).is_ok_and(|notes| notes.is_empty())
    }

    /// Removes the notes, after a restart with a check of their copies.
    pub(super) async fn watch_unsynced(self: Arc<Self>) {
        let mut doubts = self.unsynced.doubted_at.subscribe();
        while self.connector.pins_unhashed() {
            let doubt = *doubts.borrow();
            let done = match doubt {
                Some(_) => self.check_noted().await,
                // Order: a restart must find the notes.
                None => tokio::select! {
                    biased;
                    () = doubts.wait_for(Option::is_some).map(drop) => Ok(()),
                    ended = self.end_old_notes().and_then(|()| sleep(&*self.clock, LOOK_EVERY).map(Ok)) => ended,
                },
            };
            // `health` reports a daemon or a datastore that fails.
            if done.is_err() {
                self.doubt_unsynced();
                sleep(&*self.clock, RETRY_AFTER).await;
            } else {
                self.unsynced.doubted_at.send_if_modified(|now| now.take_if(|at| Some(*at) == doubt).is_some());
            }
        }
    }

    /// The next page of notes. `after` moves to its end.
    async fn next_notes(&self, after: &mut Option<Cid>) -> Result<Option<Vec<(Cid, Bytes)>>, StoreError> {
        let from = *after;
        let notes = self.with_store(move |store| unsynced_page(store, from.as_ref())).await?;
        *after = notes.last().map(|(cid, _)| *cid);
        Ok(after.is_some().then_some(notes))
    }

    async fn check_noted(&self) -> Result<(), ClusterError> {
        let mut after = None;
        while let Some(notes) = self.next_notes(&mut after).await? {
            self.connector.id().await?;
            for (cid, _) in notes {
                self.check_again(&cid).await?;
            }
        }
        Ok(())
    }

    async fn check_again(&self, cid: &Cid) -> Result<(), ClusterError> {
        let Some(pin) = self.pin_with_copy(cid).await? else { return Ok(()) };
        match self.check_held(&pin, &Reading::default()).await {
            Ok(Some(verified)) if !verified.is_whole() => *self.unsynced.lost_at.lock() = Some(self.clock.now().mono),
            // All copies are checked when the daemon allows that again.
            Err(error) if !error.is_blocked() && !self.connector.hides_blocks().await => return Err(error.into()),
            _ => {}
        }
        Ok(())
    }

    /// Time alone ends no note: the writes can hang.
    async fn end_old_notes(&self) -> Result<(), ClusterError> {
        let begun = self.clock.now().wall;
        let mut after = None;
        while let Some(mut notes) = self.next_notes(&mut after).await? {
            notes.retain(|(_, note)| time_in(note).is_none_or(|at| begun.saturating_since(at) > NOTED_FOR));
            if let Some(stored_at) = latest_in(&notes) {
                self.wait_for_disk(stored_at).await;
            }
            self.connector.id().await?;
            // A repair can have renewed one.
            let end = move |store: &dyn Datastore| {
                let mut ended = Batch::new();
                for (cid, note) in notes {
                    if store.get(Table::Peer, &unsynced(&cid))? == Some(note) {
                        ended.delete(Table::Peer, unsynced(&cid));
                    }
                }
                if ended.is_empty() { Ok(()) } else { store.write(ended) }
            };
            self.with_store(end).await?;
        }
        Ok(())
    }
}

fn latest_in(notes: &[(Cid, Bytes)]) -> Option<Timestamp> {
    notes.iter().filter_map(|(_, note)| time_in(note)).max()
}

fn time_in(note: &[u8]) -> Option<Timestamp> {
    Some(Timestamp::from_unix_nanos(i64::from_be_bytes(note.try_into().ok()?)))
}
