//! The rows that one step reads and writes. Reads of single rows see the step's own writes; pages do not.

use bytes::Bytes;
use cluster_types::store::{Batch, DatastoreRead, Row, StoreError, Table, end_of_prefix};
use prost::Message;
use std::collections::BTreeMap;
use std::ops::{Bound, ControlFlow};

/// A page, an update or a reply gets nothing more once it has this size. That is some milliseconds of work.
pub(super) const PAGE_BYTES: usize = 512 << 10;

/// A batch in progress, on top of a store.
pub(super) struct Draft<'a> {
    pub(super) store: &'a dyn DatastoreRead,
    /// Rows that this step does not read again can be added directly.
    pub(super) batch: Batch,
    known: BTreeMap<Table, BTreeMap<Bytes, Option<Bytes>>>,
}

impl<'a> Draft<'a> {
    pub(super) fn new(store: &'a dyn DatastoreRead) -> Self {
        Self { store, batch: Batch::new(), known: BTreeMap::new() }
    }

    pub(super) fn get(&mut self, table: Table, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        if let Some(known) = self.known.get(&table).and_then(|rows| rows.get(key)) {
            return Ok(known.clone());
        }
        let value = self.store.get(table, key)?;
        self.expect(table, Bytes::copy_from_slice(key), value.clone());
        Ok(value)
    }

    /// Takes a row that the caller has read from the store, so that it is not read again.
    pub(super) fn expect(&mut self, table: Table, key: Bytes, value: Option<Bytes>) {
        self.known.entry(table).or_default().entry(key).or_insert(value);
    }

    /// Writes a row, or deletes it.
    pub(super) fn set(&mut self, table: Table, key: &[u8], value: Option<Vec<u8>>) {
        let (key, value) = (Bytes::copy_from_slice(key), value.map(Bytes::from));
        match &value {
            Some(value) => self.batch.put(table, key.clone(), value.clone()),
            None => self.batch.delete(table, key.clone()),
        }
        self.known.entry(table).or_default().insert(key, value);
    }
}

/// Rows in key order, without the prefix of their keys.
pub(super) struct Page {
    pub(super) rows: Vec<Row>,
    /// The last key, unless no row follows.
    pub(super) end: Option<Bytes>,
}

/// The next rows whose keys have this prefix. `after` is without the prefix, and empty for the first page.
pub(super) fn page(
    store: &dyn DatastoreRead,
    (table, prefix): (Table, &[u8]),
    after: &[u8],
    most: usize,
) -> Result<Page, StoreError> {
    let (from, to) = ([prefix, after].concat(), end_of_prefix(prefix));
    let from = if from.is_empty() { Bound::Unbounded } else { Bound::Excluded(&from[..]) };
    let (mut page, mut bytes) = (Page { rows: Vec::new(), end: None }, 0);
    store.scan(table, from, to.as_deref().map_or(Bound::Unbounded, Bound::Excluded), &mut |key, value| {
        if page.rows.len() >= most || bytes >= PAGE_BYTES {
            page.end = page.rows.last().map(|(key, _)| key.clone());
            return ControlFlow::Break(());
        }
        bytes += key.len() + value.len();
        page.rows.push((Bytes::copy_from_slice(&key[prefix.len()..]), Bytes::copy_from_slice(value)));
        ControlFlow::Continue(())
    })?;
    Ok(page)
}

/// All rows of `crdt_meta` whose keys continue this prefix.
pub(super) fn all(store: &dyn DatastoreRead, prefix: &[u8]) -> Result<Vec<Row>, StoreError> {
    let (mut rows, mut next) = (Vec::new(), Some(Bytes::new()));
    while let Some(after) = next {
        let page = page(store, (Table::CrdtMeta, prefix), &after, usize::MAX)?;
        rows.extend(page.rows);
        next = page.end;
    }
    Ok(rows)
}

/// Reads a row of `crdt_meta` that is a protocol buffer.
pub(super) fn read<T: Message + Default>(store: &dyn DatastoreRead, key: &[u8]) -> Result<Option<T>, StoreError> {
    store.get(Table::CrdtMeta, key)?.map(decode).transpose()
}

pub(super) fn decode<T: Message + Default>(row: Bytes) -> Result<T, StoreError> {
    T::decode(row).map_err(|error| StoreError::Corrupt(format!("a row of the CRDT: {error}")))
}

/// The number at the beginning of a row or a key; 0 if there is none.
pub(super) fn number(bytes: &[u8]) -> u64 {
    bytes.first_chunk().copied().map_or(0, u64::from_be_bytes)
}
