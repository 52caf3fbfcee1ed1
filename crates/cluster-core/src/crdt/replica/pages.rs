//! Reads nodes and elements in pages. A page is a few milliseconds of work, so that changes need not wait for a
//! compaction.

use crate::crdt::blocks;
use crate::crdt::delta::Node;
use crate::crdt::keys::{NodeNumber, Row, key_text};
use crate::crdt::set::{read_node, read_row};
use bytes::Bytes;
use cluster_types::store::{self, DatastoreRead, StoreError, Table};
use std::ops::{Bound, ControlFlow, Range};

/// A page ends when it has this many rows, or this many bytes. A page of fewer rows has a quarter of the bytes.
pub(super) const PAGE_ROWS: usize = 500;
pub(super) const PAGE_BYTES: usize = 256 << 10;

/// A node of the store.
pub(super) struct StoredNode {
    pub(super) number: NodeNumber,
    pub(super) block: Bytes,
    pub(super) node: Node,
}

/// An element of the store.
pub(super) struct StoredElement {
    pub(super) key: Vec<u8>,
    /// Its key in deltas.
    pub(super) text: String,
    pub(super) row: Row,
}

/// Returns the first rows after a key, and before another. A row that would make the page too large begins the next
/// one. An empty page is the end.
pub(super) fn rows(
    store: &dyn DatastoreRead,
    table: Table,
    (from, to): (Bound<&[u8]>, Bound<&[u8]>),
    most: usize,
) -> Result<Vec<store::Row>, StoreError> {
    let (mut rows, mut bytes) = (Vec::new(), 0);
    let bytes_max = if most < PAGE_ROWS { PAGE_BYTES / 4 } else { PAGE_BYTES };
    store.scan(table, from, to, &mut |key, value| {
        bytes += key.len() + value.len();
        if bytes > bytes_max && !rows.is_empty() {
            return ControlFlow::Break(());
        }
        rows.push((Bytes::copy_from_slice(key), Bytes::copy_from_slice(value)));
        if rows.len() < most { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    })?;
    Ok(rows)
}

/// The bounds of all keys after this one; of all keys, if it is empty.
pub(super) fn after(key: &[u8]) -> (Bound<&[u8]>, Bound<&[u8]>) {
    (if key.is_empty() { Bound::Unbounded } else { Bound::Excluded(key) }, Bound::Unbounded)
}

/// Returns the first rows of a table whose keys are `prefix` and a number in this range.
pub(super) fn numbered(
    store: &dyn DatastoreRead,
    (table, prefix): (Table, &[u8]),
    numbers: Range<NodeNumber>,
    most: usize,
) -> Result<Vec<(NodeNumber, Bytes)>, StoreError> {
    let [from, to] = [numbers.start, numbers.end].map(|number| [prefix, &number.to_be_bytes()].concat());
    let page = rows(store, table, (Bound::Included(&from), Bound::Excluded(&to)), most)?;
    let read = |(key, value): store::Row| Some((NodeNumber::from_be_bytes(*key.last_chunk()?), value));
    let damaged = || StoreError::Corrupt(format!("a key in the table {}", table.name()));
    page.into_iter().map(|row| read(row).ok_or_else(damaged)).collect()
}

/// Returns the first nodes with these numbers.
pub(super) fn nodes(
    store: &dyn DatastoreRead,
    numbers: Range<NodeNumber>,
    most: usize,
) -> Result<Vec<StoredNode>, StoreError> {
    let page = numbered(store, (Table::CrdtBlocks, &[]), numbers, most)?;
    let read = |(number, row)| {
        let block = blocks::unpack(row)?;
        Ok(StoredNode { number, node: read_node(&block)?, block })
    };
    page.into_iter().map(read).collect()
}

/// Returns the first elements after this row key.
pub(super) fn elements(store: &dyn DatastoreRead, key: &[u8], most: usize) -> Result<Vec<StoredElement>, StoreError> {
    let read = |(key, row): store::Row| {
        let text = key_text(&key).ok_or_else(|| StoreError::Corrupt(format!("the key of an element, {key:?}")))?;
        Ok(StoredElement { row: read_row(&key, &row)?, key: key.to_vec(), text })
    };
    rows(store, Table::CrdtElements, after(key), most)?.into_iter().map(read).collect()
}
