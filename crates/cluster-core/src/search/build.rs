//! Builds the indexes of pins that exist already, while the hook maintains them for pins that change.
//!
//! The build takes no lock. A pin can change between being read and being indexed, so the pins of a step are read again
//! after their rows were written, and corrected until they are stable. A crash in between restarts the build.

use super::{Pins, index};
use crate::feed::keys::BUILD;
use cluster_types::store::{Batch, DatastoreRead, DatastoreReadExt, StoreError, Table};
use cluster_types::{Cid, Requests};
use std::ops::Bound;

/// The pins, or old rows, of a step.
const STEP: usize = 1_000;

/// How far the indexes are built.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Build {
    /// Old rows are being removed; those after this key remain.
    Clearing(Vec<u8>),
    /// So many pins are indexed, up to this one.
    Filling(u64, Option<Cid>),
    /// There is nothing to do.
    Done,
}

impl Build {
    pub(crate) const START: Self = Self::Clearing(Vec::new());

    /// Reads the progress.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn load(store: &dyn DatastoreRead) -> Result<Self, StoreError> {
        let Some(row) = store.get(Table::Feed, BUILD)? else { return Ok(Self::Done) };
        Ok(match row.split_first_chunk() {
            Some((done, last)) => Self::Filling(u64::from_be_bytes(*done), Cid::from_bytes(last).ok()),
            None => Self::START,
        })
    }

    /// Does one step, and returns the progress. Unless the indexes are `wanted`, it only removes them. After an error,
    /// the progress must be loaded again.
    ///
    /// # Errors
    /// When the store cannot be read, or `write` fails.
    pub fn step<P: Pins>(
        self,
        pins: &P,
        store: &dyn DatastoreRead,
        wanted: bool,
        write: &mut dyn FnMut(Batch) -> Result<(), StoreError>,
    ) -> Result<Self, P::Error> {
        let mut batch = Batch::new();
        let next = match self {
            Self::Clearing(after) => {
                let from = if after.is_empty() { Bound::Unbounded } else { Bound::Excluded(&after[..]) };
                let rows = store.page(Table::Search, from, STEP)?;
                rows.iter().for_each(|(key, _)| batch.delete(Table::Search, key.clone()));
                match rows.get(STEP - 1) {
                    Some((last, _)) => Self::Clearing(last.to_vec()),
                    None if wanted => Self::Filling(0, None),
                    None => Self::Done,
                }
            }
            Self::Filling(done, after) => match fill(pins, after, write)? {
                Some((count, last)) => Self::Filling(done + count, Some(last)),
                None => Self::Done,
            },
            Self::Done => Self::Done,
        };
        next.put(&mut batch);
        write(batch)?;
        Ok(next)
    }

    pub(crate) fn put(&self, batch: &mut Batch) {
        match self {
            Self::Clearing(_) => batch.put(Table::Feed, BUILD, Vec::new()),
            Self::Filling(done, last) => {
                batch.put(
                    Table::Feed,
                    BUILD,
                    [done.to_be_bytes().into(), last.map(|cid| cid.to_bytes()).unwrap_or_default()].concat(),
                );
            }
            Self::Done => batch.delete(Table::Feed, BUILD),
        }
    }
}

/// Indexes the next pins. Returns their number and the last one, unless there are none.
fn fill<P: Pins>(
    pins: &P,
    after: Option<Cid>,
    write: &mut dyn FnMut(Batch) -> Result<(), StoreError>,
) -> Result<Option<(u64, Cid)>, P::Error> {
    let (page, mut batch) = (pins.requests_page(after.as_ref(), STEP)?, Batch::new());
    let last = page.last().and_then(Requests::cid).map(|cid| (page.len() as u64, cid));
    page.iter().for_each(|requests| update(&Requests::default(), requests, &mut batch));
    Build::START.put(&mut batch);
    write(batch)?;
    if pins.requests_page(after.as_ref(), STEP)? == page {
        return Ok(last);
    }
    for mut indexed in page {
        let Some(cid) = indexed.cid() else { continue };
        loop {
            let current = pins.requests(&cid)?;
            if current == indexed {
                break;
            }
            let mut batch = Batch::new();
            update(&indexed, &current, &mut batch);
            write(batch)?;
            indexed = current;
        }
    }
    Ok(last)
}

fn update(before: &Requests, after: &Requests, batch: &mut Batch) {
    index::update(before.pin().as_ref(), after.pin().as_ref(), batch);
    index::update_users(before, after, batch);
}
