//! Stores what is pinned: one row for each root, in the order in which pins are listed.

use cluster_component::tasks::lock_blocking;
use cluster_types::store::{Batch, Datastore, DatastoreReadExt, StoreError, Table};
use cluster_types::{Cid, IpfsPinStatus};
use parking_lot::{Mutex, MutexGuard};
use std::collections::{BTreeSet, HashMap};
use std::ops::Bound;
use std::sync::Arc;

#[derive(Debug, Clone)]
pub(crate) struct Pins {
    store: Arc<dyn Datastore>,
    /// The pins in progress. This lock is held while a row of one of them is written or removed.
    coming: Arc<Mutex<Coming>>,
    /// Pinned roots with a missing block, as far as that was noticed. They do not count as pinned until they are pinned
    /// again, but their rows still protect what is left of them.
    incomplete: Arc<Mutex<BTreeSet<Cid>>>,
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
            self.pins.write(&[(self.cid, max_depth)])?;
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
}

impl Held {
    /// Whether it is pinned in exactly the way of a pin of this depth. More is not kept, to save space.
    pub(crate) fn satisfies(&self, max_depth: i32) -> bool {
        let kind = if max_depth == 0 { IpfsPinStatus::Direct } else { IpfsPinStatus::Recursive };
        let is_deep = self.depth.is_none_or(|held| depth_of(max_depth).is_some_and(|wanted| held >= wanted));
        self.status == kind && is_deep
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

fn read(cid: Cid, row: &[u8]) -> Held {
    let (status, depth) = match row {
        [RECURSIVE] => (IpfsPinStatus::Recursive, None),
        [RECURSIVE, depth] => (IpfsPinStatus::Recursive, Some(u32::from(*depth))),
        [DIRECT] => (IpfsPinStatus::Direct, Some(0)),
        _ => (IpfsPinStatus::Unknown, None),
    };
    Held { cid, status, depth }
}

fn row(max_depth: i32) -> Vec<u8> {
    match u8::try_from(max_depth) {
        Ok(0) => vec![DIRECT],
        Ok(depth) => vec![RECURSIVE, depth],
        // Negative (no limit), or more levels than any DAG has.
        Err(_) => vec![RECURSIVE],
    }
}

impl Pins {
    pub(crate) fn new(store: Arc<dyn Datastore>) -> Self {
        Self { store, coming: Arc::default(), incomplete: Arc::default() }
    }

    fn coming(&self) -> MutexGuard<'_, Coming> {
        lock_blocking(&self.coming)
    }

    /// Remembers that a block of this pinned root is missing.
    pub(crate) fn note_incomplete(&self, cid: Cid) {
        self.incomplete().insert(cid);
    }

    pub(crate) fn is_incomplete(&self, cid: &Cid) -> bool {
        self.incomplete().contains(cid)
    }

    fn incomplete(&self) -> MutexGuard<'_, BTreeSet<Cid>> {
        self.incomplete.lock()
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
        self.write(pins)?;
        self.store.sync()
    }

    fn write(&self, pins: &[(Cid, i32)]) -> Result<(), StoreError> {
        let mut batch = Batch::new();
        for (cid, max_depth) in pins {
            batch.put(Table::BlockPins, cid.sort_key(), row(*max_depth));
            self.incomplete().remove(cid);
        }
        self.store.write(batch)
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
            self.incomplete().remove(cid);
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
