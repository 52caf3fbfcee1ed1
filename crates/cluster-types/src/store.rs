//! The interface of the datastore: tables of sorted rows, atomic batches, and an explicit sync.
//!
//! The traits are in this lowest crate because the decisions in `cluster-core` read through them too. The
//! implementations are in `cluster-datastore`.

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::fmt;
use std::marker::PhantomData;
use std::ops::{Bound, ControlFlow};

/// A table with its own rows, sorted by the bytes of their keys. A key has 1 to 65,535 bytes.
///
/// All tables are listed here, so that no two components can use the same name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum Table {
    /// CRDT: heads, counters, format version.
    CrdtMeta,
    /// CRDT: number of a DAG node → its CID and height.
    CrdtNodes,
    /// CRDT: multihash of a DAG node → its number and whether it is processed.
    CrdtIndex,
    /// CRDT: number of a DAG node → its block.
    CrdtBlocks,
    /// CRDT, until layout 3: key of an element → winning value, priority and the nodes that added it.
    CrdtElements,
    /// CRDT: tombstones.
    CrdtTombs,
    /// Tracker: sort key of a CID → status row.
    Status,
    /// Tracker: pins that need attention, in the order of the queue.
    Attention,
    /// Embedded node: multihash of a block → segment, offset and length.
    BlockIndex,
    /// Embedded node: pinned roots.
    BlockPins,
    /// Embedded node: segments, counters, format version.
    BlockMeta,
    /// Raft: log entries.
    RaftLog,
    /// Raft: vote, membership, snapshots.
    RaftMeta,
    /// The state `dsstate`, for a consensus that has no store of its own for pins: sort key of a CID → pin.
    Pins,
    /// This peer's own state that persists across restarts, such as whether it is draining.
    Peer,
    /// Tracker: the sort keys of the CIDs whose status is an error.
    Failed,
    /// The search indexes of the pinset.
    Search,
    /// The change feed, and the state of the rows that are derived from pins.
    Feed,
    /// CRDT: sort key of a CID → its requests and its placement.
    CrdtPins,
    /// CRDT: the latest updates.
    CrdtLog,
    /// CRDT: sort key of a CID → its elements in the DAG.
    CrdtShown,
}

impl Table {
    /// Every table, in the order of declaration.
    pub const ALL: &'static [Table] = &[
        Table::CrdtMeta,
        Table::CrdtNodes,
        Table::CrdtIndex,
        Table::CrdtBlocks,
        Table::CrdtElements,
        Table::CrdtTombs,
        Table::Status,
        Table::Attention,
        Table::BlockIndex,
        Table::BlockPins,
        Table::BlockMeta,
        Table::RaftLog,
        Table::RaftMeta,
        Table::Pins,
        Table::Peer,
        Table::Failed,
        Table::Search,
        Table::Feed,
        Table::CrdtPins,
        Table::CrdtLog,
        Table::CrdtShown,
    ];

    /// The name on disk. It must never change.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Table::CrdtMeta => "crdt_meta",
            Table::CrdtNodes => "crdt_nodes",
            Table::CrdtIndex => "crdt_index",
            Table::CrdtBlocks => "crdt_blocks",
            Table::CrdtElements => "crdt_elements",
            Table::CrdtTombs => "crdt_tombs",
            Table::Status => "status",
            Table::Attention => "attention",
            Table::BlockIndex => "block_index",
            Table::BlockPins => "block_pins",
            Table::BlockMeta => "block_meta",
            Table::RaftLog => "raft_log",
            Table::RaftMeta => "raft_meta",
            Table::Pins => "pins",
            Table::Peer => "peer",
            Table::Failed => "failed",
            Table::Search => "search",
            Table::Feed => "feed",
            Table::CrdtPins => "crdt_pins",
            Table::CrdtLog => "crdt_log",
            Table::CrdtShown => "crdt_shown",
        }
    }
}

/// One change of a [`Batch`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Change {
    /// Sets a row.
    Put {
        /// Its table.
        table: Table,
        /// Its key.
        key: Bytes,
        /// Its new value.
        value: Bytes,
    },
    /// Removes a row, if it exists.
    Delete {
        /// Its table.
        table: Table,
        /// Its key.
        key: Bytes,
    },
}

impl Change {
    /// The table that is changed.
    #[must_use]
    pub fn table(&self) -> Table {
        match self {
            Change::Put { table, .. } | Change::Delete { table, .. } => *table,
        }
    }
}

/// Changes that take effect together. They are applied in order: if two change the same row, the later one counts.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Batch {
    /// The changes.
    pub changes: Vec<Change>,
}

impl Batch {
    /// An empty batch.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds a change that sets a row.
    pub fn put(&mut self, table: Table, key: impl Into<Bytes>, value: impl Into<Bytes>) {
        self.changes.push(Change::Put { table, key: key.into(), value: value.into() });
    }

    /// Adds a change that removes a row.
    pub fn delete(&mut self, table: Table, key: impl Into<Bytes>) {
        self.changes.push(Change::Delete { table, key: key.into() });
    }

    /// Whether the batch contains no changes.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.changes.is_empty()
    }

    /// Number of changes.
    #[must_use]
    pub fn len(&self) -> usize {
        self.changes.len()
    }
}

/// The result of a visitor of [`DatastoreRead::scan`]: continue, or stop here.
pub type Visit = ControlFlow<()>;

/// The visitor of a scan. It gets the key and the value of each row.
pub type VisitRow<'a> = &'a mut dyn FnMut(&[u8], &[u8]) -> Visit;

/// A row as [`DatastoreReadExt::page`] returns it: key and value.
pub type Row = (Bytes, Bytes);

/// Reads a datastore. Every batch is visible as soon as [`Datastore::write`] has returned.
pub trait DatastoreRead: Send + Sync {
    /// Returns the value of one row.
    ///
    /// # Errors
    /// When the store cannot be read.
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Bytes>, StoreError>;

    /// Visits the rows between the bounds, in ascending order of their keys, until the visitor breaks.
    ///
    /// The scan sees a snapshot: writes that happen during the scan are not visible to it.
    ///
    /// # Errors
    /// When the store cannot be read. Rows before the error have been visited.
    fn scan(&self, table: Table, from: Bound<&[u8]>, to: Bound<&[u8]>, visit: VisitRow<'_>) -> Result<(), StoreError>;

    /// As [`scan`](Self::scan), with only the keys. A store on disk reads no large values for this, so damage in these
    /// does not matter.
    ///
    /// # Errors
    /// When the store cannot be read. Keys before the error have been visited.
    fn scan_keys(
        &self,
        table: Table,
        from: Bound<&[u8]>,
        to: Bound<&[u8]>,
        visit: &mut dyn FnMut(&[u8]) -> Visit,
    ) -> Result<(), StoreError> {
        self.scan(table, from, to, &mut |key, _| visit(key))
    }

    /// Returns the last row of a table, by key.
    ///
    /// # Errors
    /// When the store cannot be read.
    fn last(&self, table: Table) -> Result<Option<Row>, StoreError>;
}

/// Methods that every [`DatastoreRead`] has in addition.
pub trait DatastoreReadExt: DatastoreRead {
    /// Returns up to `limit` rows, starting at the bound. Fewer than `limit` means that there are no more.
    ///
    /// # Errors
    /// When the store cannot be read.
    fn page(&self, table: Table, from: Bound<&[u8]>, limit: usize) -> Result<Vec<Row>, StoreError> {
        let mut rows = Vec::new();
        if limit == 0 {
            return Ok(rows);
        }
        self.scan(table, from, Bound::Unbounded, &mut |key, value| {
            rows.push((Bytes::copy_from_slice(key), Bytes::copy_from_slice(value)));
            if rows.len() < limit { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        Ok(rows)
    }

    /// Visits the rows whose key begins with `prefix`, in order.
    ///
    /// # Errors
    /// When the store cannot be read.
    fn scan_prefix(&self, table: Table, prefix: &[u8], visit: VisitRow<'_>) -> Result<(), StoreError> {
        let end = end_of_prefix(prefix);
        let to = end.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
        self.scan(table, Bound::Included(prefix), to, visit)
    }
}

/// The first key after all keys that begin with a prefix; `None` if there is none. With this bound, the store need not
/// step over rows that were deleted after the range.
#[must_use]
pub fn end_of_prefix(prefix: &[u8]) -> Option<Vec<u8>> {
    let last = prefix.iter().rposition(|byte| *byte != u8::MAX)?;
    let mut end = prefix[..=last].to_vec();
    end[last] += 1;
    Some(end)
}

impl<T: DatastoreRead + ?Sized> DatastoreReadExt for T {}

/// Whether no key can lie between these bounds. `BTreeMap::range` panics on some such bounds.
#[must_use]
pub fn is_empty_range(from: Bound<&[u8]>, to: Bound<&[u8]>) -> bool {
    match (from, to) {
        (Bound::Included(a), Bound::Included(b)) => a > b,
        (Bound::Included(a) | Bound::Excluded(a), Bound::Included(b) | Bound::Excluded(b)) => a >= b,
        _ => false,
    }
}

/// A datastore. Changes are visible at once, and durable after a [`sync`](Datastore::sync).
pub trait Datastore: DatastoreRead {
    /// Applies a batch completely or not at all. The changes are visible to readers when this returns, but **not yet
    /// durable**.
    ///
    /// # Errors
    /// When the store cannot be written. Nothing of the batch is visible then.
    fn write(&self, batch: Batch) -> Result<(), StoreError>;

    /// Makes everything that was written before this call durable: it survives a power failure.
    ///
    /// # Errors
    /// When the device failed. The caller must treat everything since the last sync as not durable. It stays
    /// visible, and the next sync that succeeds makes it durable.
    fn sync(&self) -> Result<(), StoreError>;

    /// Bytes that the store uses on disk. 0 for stores in memory.
    fn disk_bytes(&self) -> u64;

    /// Reports damage that the store has met, for as long as it exists. This does not wait for the device.
    ///
    /// # Errors
    /// [`StoreError::Corrupt`], which names the table, the file and the repair.
    fn check_intact(&self) -> Result<(), StoreError> {
        Ok(())
    }

    /// Gives the space of the removed rows of a table back to the device, now instead of some day. This can take long.
    /// Reads and writes go on meanwhile.
    ///
    /// # Errors
    /// When the device fails. Nothing is lost by that.
    fn reclaim(&self, _table: Table) -> Result<(), StoreError> {
        Ok(())
    }

    /// Sets many rows of a table. They must come in ascending order of their keys, each key once. A store on disk can
    /// write them straight to its files, which takes less work than batches. The rows are visible when this returns.
    /// They are never durable before what was written earlier.
    ///
    /// # Errors
    /// When the store cannot be written. Some rows may be visible then.
    ///
    /// # Panics
    /// A store on disk panics if the rows are not in order.
    fn load(&self, table: Table, rows: &mut dyn Iterator<Item = Row>) -> Result<(), StoreError> {
        loop {
            let mut batch = Batch::new();
            rows.take(LOADED_AT_ONCE).for_each(|(key, value)| batch.put(table, key, value));
            if batch.is_empty() {
                return Ok(());
            }
            self.write(batch)?;
        }
    }
}

/// Rows that one batch sets.
const LOADED_AT_ONCE: usize = 10_000;

/// Rows that one batch removes.
const REMOVED_AT_ONCE: usize = 10_000;

/// Methods that every [`Datastore`] has in addition.
pub trait DatastoreExt: Datastore {
    /// Removes all rows of a range, in as many batches as it takes. This is durable after the next sync.
    ///
    /// # Errors
    /// When the store cannot be read or written. Some rows may have been removed then.
    fn remove_range(&self, table: Table, from: Bound<&[u8]>, to: Bound<&[u8]>) -> Result<(), StoreError> {
        let mut from = from.map(Bytes::copy_from_slice);
        loop {
            let mut batch = Batch::new();
            let mut last = None;
            self.scan_keys(table, from.as_ref().map(|key| &key[..]), to, &mut |key| {
                let key = Bytes::copy_from_slice(key);
                batch.delete(table, key.clone());
                last = Some(key);
                if batch.changes.len() < REMOVED_AT_ONCE { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
            })?;
            // Continues after the last removed row. From the start of the range, the store would have to step over all
            // removed rows.
            let Some(last) = last else { return Ok(()) };
            from = Bound::Excluded(last);
            self.write(batch)?;
        }
    }
}

impl<T: Datastore + ?Sized> DatastoreExt for T {}

/// A single row with a small state as JSON, such as the position of the scrub. It is for state that its owner can do
/// without: a row that cannot be parsed counts as missing.
#[derive(Debug)]
pub struct StoredValue<T> {
    table: Table,
    key: &'static [u8],
    value: PhantomData<fn() -> T>,
}

impl<T: Serialize + DeserializeOwned> StoredValue<T> {
    /// The row with this key.
    #[must_use]
    pub const fn new(table: Table, key: &'static [u8]) -> Self {
        Self { table, key, value: PhantomData }
    }

    /// Reads the value.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn get(&self, store: &dyn Datastore) -> Result<Option<T>, StoreError> {
        Ok(store.get(self.table, self.key)?.and_then(|row| serde_json::from_slice(&row).ok()))
    }

    /// Writes the value, or removes it with `None`. This is durable after the next sync.
    ///
    /// # Errors
    /// When the store cannot be written.
    pub fn set(&self, store: &dyn Datastore, value: Option<&T>) -> Result<(), StoreError> {
        let mut batch = Batch::new();
        self.set_in(&mut batch, value);
        store.write(batch)
    }

    /// As [`set`](Self::set), together with the other changes of a batch.
    pub fn set_in(&self, batch: &mut Batch, value: Option<&T>) {
        match value {
            Some(value) => batch.put(self.table, self.key, crate::json::to_go_json(value)),
            None => batch.delete(self.table, self.key),
        }
    }
}

impl fmt::Debug for dyn Datastore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Datastore")
    }
}

/// An error of the store.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum StoreError {
    /// No space left on the device. Nothing was written: free some space and retry.
    #[error("the datastore's device is full: {0}")]
    Full(String),
    /// The device or the operating system failed.
    #[error("the datastore cannot be used: {0}")]
    Io(String),
    /// The stored data is invalid.
    #[error("the datastore holds damaged data: {0}")]
    Corrupt(String),
    /// Another process uses the store, or it has been closed.
    #[error("the datastore is not open: {0}")]
    Closed(String),
}
