//! What is left to announce, in rows of [`Table::BlockMeta`]. They are not synced: if one is lost, roots are announced
//! once more. The row of a new pin is written together with the pin.

use super::survey::Place;
use super::sweep::Root;
use crate::deny::Denylists;
use crate::pins::Pins;
use cluster_component::PAGE_MAX;
use cluster_types::explain::Announcement;
use cluster_types::store::{Batch, Datastore, DatastoreReadExt, StoreError, StoredValue, Table};
use cluster_types::{Cid, Timestamp};
use serde::{Deserialize, Serialize};
use std::collections::BinaryHeap;
use std::ops::ControlFlow;
use std::sync::Arc;

/// The beginning of the keys of empty rows, which end with a root that does not wait for the next round.
const WAITING: &[u8] = b"announce/root/";

/// The beginning of the keys that end with a root. The row has the time of its last announcement, in seconds since 1970.
const ANNOUNCED: &[u8] = b"announce/time/";

const ROUND: StoredValue<Round> = StoredValue::new(Table::BlockMeta, b"announce/round");

/// The latest round, in which all roots are announced in the order of their places.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Round {
    pub(super) begun: Timestamp,
    /// The DHTs of which the node knew peers then.
    pub(super) tables: [bool; 2],
    /// Where it continues. `None`: it is over.
    pub(super) next: Option<Place>,
}

/// Adds a root to those that wait.
pub(crate) fn note_unannounced(batch: &mut Batch, cid: &Cid) {
    batch.put(Table::BlockMeta, key_of(cid), Vec::new());
}

/// Makes the node announce all roots as soon as it can. This is for pins that are not noted one by one.
pub(crate) fn forget_round(store: &dyn Datastore) -> Result<(), StoreError> {
    if ROUND.get(store)?.is_none() {
        return Ok(());
    }
    ROUND.set(store, None)
}

/// Removes the time of a root that is unpinned.
pub(crate) fn forget_announcement(batch: &mut Batch, cid: &Cid) {
    batch.delete(Table::BlockMeta, time_key_of(cid));
}

fn time_key_of(cid: &Cid) -> Vec<u8> {
    [ANNOUNCED, &cid.to_bytes()].concat()
}

fn note_time(batch: &mut Batch, cid: &Cid, now: Timestamp) {
    batch.put(Table::BlockMeta, time_key_of(cid), now.unix_secs().to_be_bytes().to_vec());
}

fn key_of(cid: &Cid) -> Vec<u8> {
    [WAITING, &cid.to_bytes()].concat()
}

/// The rows. All methods wait for the disk.
#[derive(Clone)]
pub(super) struct Backlog {
    pub(super) store: Arc<dyn Datastore>,
    pub(super) pins: Pins,
    /// A root that is allowed again waits for the next round.
    pub(super) denied: Arc<Denylists>,
}

impl Backlog {
    /// An unreadable row counts as missing.
    pub(super) fn round(&self) -> Result<Option<Round>, StoreError> {
        ROUND.get(&*self.store)
    }

    pub(super) fn announcement(&self, root: &Cid) -> Result<Announcement, StoreError> {
        let time = |row: &[u8]| Some(Timestamp::from_unix(i64::from_be_bytes(row.try_into().ok()?), 0));
        let at = self.store.get(Table::BlockMeta, &time_key_of(root))?.and_then(|row| time(&row));
        Ok(Announcement { is_enabled: true, at, is_queued: self.store.get(Table::BlockMeta, &key_of(root))?.is_some() })
    }

    /// Records the progress of a round, with whether each root was announced. Those that have failed wait.
    pub(super) fn advance(&self, round: Round, outcome: &[(Root, bool)], now: Timestamp) -> Result<(), StoreError> {
        let mut batch = Batch::new();
        for (root, is_done) in outcome {
            if *is_done { note_time(&mut batch, &root.cid, now) } else { note_unannounced(&mut batch, &root.cid) }
        }
        ROUND.set_in(&mut batch, Some(&round));
        self.store.write(batch)
    }

    /// The first pinned roots from this place on, sorted. The pins have another order, so this reads all of them.
    pub(super) fn roots_from(&self, from: Place, most: usize) -> Result<Vec<Root>, StoreError> {
        let mut first = BinaryHeap::new();
        let mut page = self.pins.page(None, PAGE_MAX)?;
        while let Some(last) = page.last() {
            for root in page
                .iter()
                .map(|held| Root::of(held.cid))
                .filter(|root| root.place >= from && self.denied.allows(&root.cid))
            {
                if first.len() < most {
                    first.push(root);
                } else if let Some(mut furthest) = first.peek_mut().filter(|furthest| root < **furthest) {
                    *furthest = root;
                }
            }
            page = self.pins.page(Some(&last.cid), PAGE_MAX)?;
        }
        Ok(first.into_sorted_vec())
    }

    /// Some of the roots that wait, sorted. Those that were unpinned or denied meanwhile are removed.
    pub(super) fn waiting(&self, most: usize) -> Result<Vec<Root>, StoreError> {
        loop {
            let mut keys = Vec::new();
            self.store.scan_prefix(Table::BlockMeta, WAITING, &mut |key, _| {
                keys.push(key.to_vec());
                if keys.len() < most { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
            })?;
            let mut roots = Vec::new();
            let is_all = keys.len() < most;
            for key in keys {
                match Cid::from_bytes(&key[WAITING.len()..]) {
                    Ok(cid) if !self.denied.allows(&cid) => {
                        let mut batch = Batch::new();
                        batch.delete(Table::BlockMeta, key);
                        self.store.write(batch)?;
                    }
                    Ok(cid) if self.pins.get(&cid)?.is_some() => roots.push(Root::of(cid)),
                    Ok(cid) => self.pins.delete_unless_pinned(&cid, key)?,
                    Err(error) => {
                        return Err(StoreError::Corrupt(format!("a root that waits to be announced: {error}")));
                    }
                }
            }
            if is_all || !roots.is_empty() {
                roots.sort_unstable();
                return Ok(roots);
            }
        }
    }

    pub(super) fn note_announced(&self, roots: &[Cid], now: Timestamp) -> Result<(), StoreError> {
        let mut batch = Batch::new();
        for cid in roots {
            batch.delete(Table::BlockMeta, key_of(cid));
            note_time(&mut batch, cid, now);
        }
        self.store.write(batch)
    }
}
