//! Reads the pinset and the index side by side. Both are in the listing order, so this needs only constant memory,
//! whatever their size.

use cluster_component::errors::{StateError, TrackerError};
use cluster_component::{PAGE_MAX, PageStream};
use cluster_core::tracker::row::Row;
use cluster_types::store::{Datastore, StoreError, Table};
use cluster_types::{Cid, Pin};
use futures::StreamExt;
use futures::stream::BoxStream;
use std::cmp::Ordering;
use std::ops::{Bound, ControlFlow};
use std::sync::Arc;

/// Each scan has to find its first row in the files again, so a page of rows is longer than one of pins. It takes less
/// than 1 MB.
const ROWS_AT_ONCE: usize = 4 * PAGE_MAX;

/// Enough for the usual row with its key.
const ROW_BYTES: usize = 72;

/// What happens to rows that have no pin (any more).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Gone {
    /// They are listed, since the CID may still have to be unpinned.
    Listed,
    /// They are left out.
    LeftOut,
}

/// A CID with its pin, its row, or both.
pub(super) type Pair = (Cid, Option<Pin>, Option<Row>);

/// The positions of both scans.
///
/// As an iterator, it returns the entries read so far. After them, [`read_on`](Self::read_on) reads the next ones.
pub(super) struct BothScans {
    /// The pages of the pinset that were not read yet. `None` after the last one.
    pinset: Option<PageStream<Pin, StateError>>,
    /// The pins that were read but not yet returned.
    pins: std::vec::IntoIter<Pin>,
    /// The same for the index.
    index: Option<BoxStream<'static, Result<Rows, StoreError>>>,
    rows: Rows,
    /// Here the key of the next pin is written, to compare it with that of the next row.
    key: Vec<u8>,
}

/// A page of the index.
#[derive(Debug, Default)]
struct Rows {
    /// The keys and the rows, one after the other. They are in one piece of memory because millions of
    /// small allocations are slow.
    page: Vec<u8>,
    /// For each row that was not yet returned, where its key begins and ends in `page`, and where the row ends.
    ahead: std::vec::IntoIter<[usize; 3]>,
}

fn index(store: Arc<dyn Datastore>) -> BoxStream<'static, Result<Rows, StoreError>> {
    let mut from = Some(Bound::Unbounded);
    let pages = std::iter::from_fn(move || {
        let rows = Rows::read(&*store, from.take()?.as_ref().map(Vec::as_slice));
        from = rows.as_ref().ok().and_then(Rows::continues_after).map(Bound::Excluded);
        Some(rows)
    });
    futures::stream::iter(pages).boxed()
}

impl Rows {
    fn read(store: &dyn Datastore, from: Bound<&[u8]>) -> Result<Self, StoreError> {
        let (mut page, mut ahead) = (Vec::with_capacity(ROWS_AT_ONCE * ROW_BYTES), Vec::with_capacity(ROWS_AT_ONCE));
        store.scan(Table::Status, from, Bound::Unbounded, &mut |key, row| {
            let start = page.len();
            page.extend_from_slice(key);
            page.extend_from_slice(row);
            ahead.push([start, start + key.len(), page.len()]);
            if ahead.len() < ROWS_AT_ONCE { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        Ok(Self { page, ahead: ahead.into_iter() })
    }

    /// The last key, if the page is full.
    fn continues_after(&self) -> Option<Vec<u8>> {
        self.ahead.as_slice().get(ROWS_AT_ONCE - 1).map(|[start, end, _]| self.page[*start..*end].to_vec())
    }

    /// The key of the next row.
    fn key(&self) -> Option<&[u8]> {
        self.ahead.as_slice().first().map(|[start, end, _]| &self.page[*start..*end])
    }

    /// The next row. A damaged row counts as missing: the next comparison writes it again.
    fn next(&mut self) -> Option<Row> {
        self.ahead.next().and_then(|[_, start, end]| Row::decode(&self.page[start..end]))
    }
}

impl BothScans {
    pub(super) fn new(pinset: PageStream<Pin, StateError>, store: Arc<dyn Datastore>) -> Self {
        let (pinset, index) = (Some(pinset), Some(index(store)));
        Self { pinset, pins: Vec::new().into_iter(), index, rows: Rows::default(), key: Vec::new() }
    }

    /// Reads the next page of a scan if all of its last one was returned. Returns whether any entries remain.
    pub(super) async fn read_on(&mut self) -> Result<bool, TrackerError> {
        if let Some(pinset) = self.pinset.as_mut().filter(|_| self.pins.len() == 0) {
            match pinset.next().await {
                Some(pins) => self.pins = pins?.into_iter(),
                None => self.pinset = None,
            }
        }
        // The last page can be empty.
        while let Some(index) = self.index.as_mut().filter(|_| self.rows.ahead.len() == 0) {
            match index.next().await {
                Some(rows) => self.rows = rows?,
                None => self.index = None,
            }
        }
        Ok(self.pins.len() + self.rows.ahead.len() > 0)
    }
}

impl Iterator for BothScans {
    type Item = Pair;

    fn next(&mut self) -> Option<Pair> {
        loop {
            let side = match (self.pins.as_slice().first(), self.rows.key()) {
                (Some(pin), Some(row)) => {
                    self.key.clear();
                    pin.cid.write_sort_key(&mut self.key);
                    self.key.as_slice().cmp(row)
                }
                (Some(_), None) if self.index.is_none() => Ordering::Less,
                (None, Some(_)) if self.pinset.is_none() => Ordering::Greater,
                _ => return None,
            };
            if side == Ordering::Greater {
                // A row whose key is not the key of a CID is skipped: there is no pin to list.
                let cid = self.rows.key().and_then(|key| Cid::from_sort_key(key).ok());
                let row = self.rows.next();
                match cid {
                    Some(cid) => return Some((cid, None, row)),
                    None => continue,
                }
            }
            let row = if side == Ordering::Less { None } else { self.rows.next() };
            return self.pins.next().map(|pin| (pin.cid, Some(pin), row));
        }
    }
}
