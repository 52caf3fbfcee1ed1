//! Stores what is pinned: one row for each root, in the order in which pins are listed.

use crate::swarm::{forget_announcement, forget_round, note_unannounced};
use cluster_component::PAGE_MAX;
use cluster_component::tasks::lock_blocking;
use cluster_types::store::{Batch, Datastore, DatastoreReadExt, StoreError, Table};
use cluster_types::{Cid, IpfsPinStatus};
use parking_lot::{Mutex, MutexGuard};
use std::collections::HashMap;
use std::ops::Bound;
use std::sync::Arc;

#[derive(Debug, Clone)]
pub(crate) struct Pins {
    store: Arc<dyn Datastore>,
    /// The pins in progress. This lock is held while a row of one of them is written or removed.
    coming: Arc<Mutex<Coming>>,
    /// Whether new pins wait to be announced in the DHT.
    are_announced: bool,
}

/// Pins whose blocks are still being fetched, by number.
#[derive(Debug, Default)]
struct Coming {
    next: u64,
    cids: HashMap<u64, Cid>,
}

/// A pin in progress. An unpin cancels it, even if its last step runs on a thread that cannot be stopped. If it is
/// dropped before it is finished, nothing is pinned.
#[derive(Debug)]
pub(crate) struct ComingPin {
    pins: Pins,
    cid: Cid,
    number: u64,
}

impl ComingPin {
    /// Writes the pin durably. Returns `false` if it was unpinned in the meantime.
    pub(crate) fn finish(self, max_depth: i32) -> Result<bool, StoreError> {
        {
            let mut coming = self.pins.coming();
            if coming.cids.remove(&self.number).is_none() {
                return Ok(false);
            }
            let mut batch = rows(&[(self.cid, max_depth)]);
            if self.pins.are_announced {
                note_unannounced(&mut batch, &self.cid);
            }
            self.pins.store.write(batch)?;
        }
        self.pins.store.sync().map(|()| true)
    }
}

impl Drop for ComingPin {
    fn drop(&mut self) {
        self.pins.coming().cids.remove(&self.number);
    }
}

/// A pinned root.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Held {
    pub(crate) cid: Cid,
    pub(crate) status: IpfsPinStatus,
    /// How many levels of links below it are pinned with it. `None`: all.
    pub(crate) depth: Option<u32>,
    /// Whether a block is missing or damaged, as far as that was noticed. The root does not count as pinned until it is
    /// pinned again, but its row still protects what is left of it.
    pub(crate) is_damaged: bool,
}

impl Held {
    /// Whether it is pinned in exactly the way of a pin of this depth. More is not kept, to save space.
    pub(crate) fn satisfies(&self, max_depth: i32) -> bool {
        let kind = if max_depth == 0 { IpfsPinStatus::Direct } else { IpfsPinStatus::Recursive };
        let is_deep = self.depth.is_none_or(|held| depth_of(max_depth).is_some_and(|wanted| held >= wanted));
        self.status == kind && is_deep
    }

    /// Whether it keeps levels of links that a pin of this depth does not.
    pub(crate) fn is_deeper_than(&self, max_depth: i32) -> bool {
        depth_of(max_depth).is_some_and(|wanted| self.depth.is_none_or(|held| held > wanted))
    }
}

/// How many levels of links below its root a pin of this depth includes. `None`: all. Shards of large DAGs are pinned
/// to a depth of 1, because what is deeper belongs to other shards.
pub(crate) fn depth_of(max_depth: i32) -> Option<u32> {
    u32::try_from(max_depth).ok()
}

/// The first byte of a row. For a recursive pin, a second byte is its depth; without one, the whole DAG is pinned.
const RECURSIVE: u8 = 1;
const DIRECT: u8 = 2;

/// A flag in the first byte of a row.
const DAMAGED: u8 = 0x80;

fn read(cid: Cid, row: &[u8]) -> Held {
    let (kind, rest) = row.split_first().unwrap_or((&0, &[]));
    let (status, depth) = match (kind & !DAMAGED, rest) {
        (RECURSIVE, []) => (IpfsPinStatus::Recursive, None),
        (RECURSIVE, [depth]) => (IpfsPinStatus::Recursive, Some(u32::from(*depth))),
        (DIRECT, []) => (IpfsPinStatus::Direct, Some(0)),
        _ => (IpfsPinStatus::Unknown, None),
    };
    Held { cid, status, depth, is_damaged: kind & DAMAGED != 0 }
}

fn row(max_depth: i32) -> Vec<u8> {
    match u8::try_from(max_depth) {
        Ok(0) => vec![DIRECT],
        Ok(depth) => vec![RECURSIVE, depth],
        // Negative (no limit), or more levels than any DAG has.
        Err(_) => vec![RECURSIVE],
    }
}

fn rows(pins: &[(Cid, i32)]) -> Batch {
    let mut batch = Batch::new();
    for (cid, max_depth) in pins {
        batch.put(Table::BlockPins, cid.sort_key(), row(*max_depth));
    }
    batch
}

impl Pins {
    pub(crate) fn new(store: Arc<dyn Datastore>) -> Self {
        Self { store, coming: Arc::default(), are_announced: false }
    }

    /// The same pins, for a node that announces them.
    pub(crate) fn announced(self) -> Self {
        Self { are_announced: true, ..self }
    }

    fn coming(&self) -> MutexGuard<'_, Coming> {
        lock_blocking(&self.coming)
    }

    /// Records that a block of this root is missing, if it is pinned. Returns whether that was not known. It is durable
    /// after [`sync`](Self::sync).
    pub(crate) fn note_damaged(&self, cid: &Cid) -> Result<bool, StoreError> {
        let _no_unpin_meanwhile = self.coming();
        let mut row = self.store.get(Table::BlockPins, &cid.sort_key())?.unwrap_or_default().to_vec();
        let Some(kind) = row.first_mut().filter(|kind| **kind & DAMAGED == 0) else { return Ok(false) };
        *kind |= DAMAGED;
        let mut batch = Batch::new();
        batch.put(Table::BlockPins, cid.sort_key(), row);
        self.store.write(batch).map(|()| true)
    }

    /// As [`note_damaged`](Self::note_damaged), for all pins.
    pub(crate) fn note_all_damaged(&self) -> Result<(), StoreError> {
        let mut page = self.page(None, PAGE_MAX)?;
        while let Some(last) = page.last() {
            page.iter().try_for_each(|held| self.note_damaged(&held.cid).map(drop))?;
            page = self.page(Some(&last.cid), PAGE_MAX)?;
        }
        Ok(())
    }

    pub(crate) fn sync(&self) -> Result<(), StoreError> {
        self.store.sync()
    }

    /// Begins a pin, before its blocks are stored.
    pub(crate) fn begin(&self, cid: &Cid) -> ComingPin {
        let mut coming = self.coming();
        let number = coming.next;
        coming.next += 1;
        coming.cids.insert(number, *cid);
        ComingPin { pins: self.clone(), cid: *cid, number }
    }

    pub(crate) fn get(&self, cid: &Cid) -> Result<Option<Held>, StoreError> {
        let row = self.store.get(Table::BlockPins, &cid.sort_key())?;
        Ok(row.map(|row| read(*cid, &row)))
    }

    /// Writes all of these pins or none, durably.
    pub(crate) fn set_all(&self, pins: &[(Cid, i32)]) -> Result<(), StoreError> {
        forget_round(&*self.store)?;
        self.store.write(rows(pins))?;
        self.store.sync()
    }

    /// Deletes a row of [`Table::BlockMeta`] that a pin of this root writes, unless there is such a pin.
    pub(crate) fn delete_unless_pinned(&self, cid: &Cid, key: Vec<u8>) -> Result<(), StoreError> {
        let (_no_pin_meanwhile, mut batch) = (self.coming(), Batch::new());
        batch.delete(Table::BlockMeta, key);
        if self.get(cid)?.is_none() { self.store.write(batch) } else { Ok(()) }
    }

    /// Removes a pin durably, and cancels it if it is still in progress. Returns whether there was one.
    pub(crate) fn remove(&self, cid: &Cid) -> Result<bool, StoreError> {
        {
            let mut coming = self.coming();
            coming.cids.retain(|_, other| other != cid);
            if self.get(cid)?.is_none() {
                return Ok(false);
            }
            let mut batch = Batch::new();
            batch.delete(Table::BlockPins, cid.sort_key());
            if self.are_announced {
                forget_announcement(&mut batch, cid);
            }
            self.store.write(batch)?;
        }
        self.store.sync().map(|()| true)
    }

    /// Returns up to `limit` pins after this one. Fewer than `limit` mean that there are no more.
    pub(crate) fn page(&self, after: Option<&Cid>, limit: usize) -> Result<Vec<Held>, StoreError> {
        let after = after.map(Cid::sort_key);
        let from = after.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
        let rows = self.store.page(Table::BlockPins, from, limit)?;
        let pin = |(key, row): &cluster_types::store::Row| {
            let cid = Cid::from_sort_key(key).map_err(|e| StoreError::Corrupt(format!("a pinned root: {e}")))?;
            Ok(read(cid, row))
        };
        rows.iter().map(pin).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_record_the_depth_of_a_pin() {
        let cid = "bafkreigh2akiscaildcqabsyg3dfr6chu3fgpregiymsck7e7aqa4s52zy".parse().expect("a CID");
        let wanted = [-1, 0, 1, 2];
        let satisfies = |row: &[u8]| wanted.map(|max_depth| read(cid, row).satisfies(max_depth));

        assert_eq!(satisfies(&row(-1)), [true, false, true, true]);
        assert_eq!(satisfies(&row(0)), [false, true, false, false]);
        assert_eq!(satisfies(&row(1)), [false, false, true, false]);
        assert_eq!(satisfies(&row(1_000)), satisfies(&row(-1)));
        // Rows that were written before depths were supported.
        assert_eq!((satisfies(&[RECURSIVE]), satisfies(&[DIRECT])), (satisfies(&row(-1)), satisfies(&row(0))));
        assert_eq!(satisfies(b"?"), [false; 4]);
    }
}
