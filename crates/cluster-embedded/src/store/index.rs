//! The index in the datastore: it maps multihashes to positions in the segments. It also records from which segment on
//! rows may be missing, and how long each segment is.

use super::segment::{Key, Location};
use bytes::Bytes;
use cluster_types::store::{Batch, Datastore, DatastoreReadExt, StoreError, Table};
use std::collections::BTreeMap;
use std::ops::{Bound, ControlFlow};
use std::sync::Arc;

/// The key of a row in [`Table::BlockMeta`]. The row has the version of the format, and the first segment whose blocks
/// may lack rows.
const CHECKPOINT: &[u8] = b"checkpoint";

/// The beginning of the keys of rows in [`Table::BlockMeta`] that end with the number of a segment. Such a row has the
/// length of the segment at its last sync. That of a lost segment is 0, and stays, so that its number is not used
/// again. A segment whose blocks may lack rows has the length 0 too.
const LENGTH: &[u8] = b"segment/";

/// The same for the length that a segment had when it was lost.
const LOST: &[u8] = b"lost/";

/// The beginning of the keys of rows in [`Table::BlockMeta`] that end with the ID of a disk and the number of a segment that has moved
/// away from it. Such a row has the length of the file, which could not be removed.
const LEFT: &[u8] = b"left/";

/// The key of an empty row in [`Table::BlockMeta`] that exists while damage was not traced to the pins that it affects.
const UNTRACED: &[u8] = b"untraced";

/// The beginning of the keys of rows in [`Table::BlockMeta`] that end with the ID of a disk, and have its generation.
const GENERATION: &[u8] = b"generation/";

/// The end of such a key with the generation that is written next. It describes the datastore, so it outlives the index.
pub(super) const COMING: &str = "/coming";

/// The key of a row in [`Table::BlockMeta`] with the ID that each listed disk had last, by its path, as JSON. It outlives the index too.
const DISK_IDS: &[u8] = b"disk-ids";

/// The version of the format.
const VERSION: u8 = 1;

/// The number of rows that are read at a time.
pub(super) const PAGE: usize = 1_000;

pub(super) struct Index {
    store: Arc<dyn Datastore>,
}

impl Index {
    pub(super) fn new(store: Arc<dyn Datastore>) -> Self {
        Self { store }
    }

    pub(super) fn get(&self, key: &Key) -> Result<Option<Location>, StoreError> {
        let row = self.store.get(Table::BlockIndex, &key.to_bytes())?;
        row.map(|row| Location::from_row(&row).ok_or_else(|| damaged(key))).transpose()
    }

    /// The last generation of a disk; 0 if it is unknown.
    pub(super) fn generation(&self, id: &str) -> Result<u64, StoreError> {
        self.number(&[GENERATION, id.as_bytes()].concat())
    }

    /// Whether this datastore has replaced a lost one, so that it cannot know the generations of the disks.
    pub(super) fn adopts_disks(&self) -> Result<bool, StoreError> {
        Ok(self.store.get(Table::BlockMeta, crate::marker::ADOPTS.as_bytes())?.is_some())
    }

    pub(super) fn disk_ids(&self) -> Result<BTreeMap<String, String>, StoreError> {
        let row = self.store.get(Table::BlockMeta, DISK_IDS)?;
        Ok(row.and_then(|row| serde_json::from_slice(&row).ok()).unwrap_or_default())
    }

    pub(super) fn set_disk_ids(&self, ids: &BTreeMap<String, String>) -> Result<(), StoreError> {
        let mut batch = Batch::new();
        batch.put(Table::BlockMeta, DISK_IDS, serde_json::to_vec(ids).expect("a map of texts"));
        self.store.write(batch)
    }

    pub(super) fn end_adoption(&self) -> Result<(), StoreError> {
        let mut batch = Batch::new();
        batch.delete(Table::BlockMeta, crate::marker::ADOPTS);
        self.store.write(batch)?;
        self.store.sync()
    }

    pub(super) fn set_generation(&self, id: &str, number: u64) -> Result<(), StoreError> {
        let mut batch = Batch::new();
        batch.put(Table::BlockMeta, [GENERATION, id.as_bytes()].concat(), number.to_be_bytes().to_vec());
        self.store.write(batch)
    }

    pub(super) fn put(&self, rows: &[(Key, Location)]) -> Result<(), StoreError> {
        for rows in rows.chunks(PAGE) {
            let mut batch = Batch::new();
            for (key, location) in rows {
                batch.put(Table::BlockIndex, key.to_bytes(), location.to_row());
            }
            self.store.write(batch)?;
        }
        Ok(())
    }

    /// Adds the rows of blocks that were just synced, in the order of their positions, and records the new lengths of
    /// their segments.
    pub(super) fn put_synced(&self, rows: &[(Key, Location)]) -> Result<(), StoreError> {
        for rows in rows.chunks(PAGE) {
            let mut batch = Batch::new();
            for rows in rows.chunk_by(|(_, one), (_, next)| one.segment == next.segment) {
                rows.iter().for_each(|(key, at)| batch.put(Table::BlockIndex, key.to_bytes(), at.to_row()));
                rows.last().into_iter().for_each(|(key, at)| put_length(&mut batch, at.segment, at.end(key)));
            }
            self.store.write(batch)?;
        }
        Ok(())
    }

    /// Writes a row whose flag for damage has changed.
    pub(super) fn put_flagged(&self, key: &Key, location: Location) -> Result<(), StoreError> {
        let mut batch = Batch::new();
        batch.put(Table::BlockIndex, key.to_bytes(), location.to_row());
        if location.is_damaged() {
            batch.put(Table::BlockMeta, UNTRACED, Bytes::new());
        }
        self.store.write(batch)
    }

    pub(super) fn is_untraced(&self) -> Result<bool, StoreError> {
        Ok(self.store.get(Table::BlockMeta, UNTRACED)?.is_some())
    }

    pub(super) fn set_untraced(&self, is_untraced: bool) -> Result<(), StoreError> {
        let mut batch = Batch::new();
        match is_untraced {
            true => batch.put(Table::BlockMeta, UNTRACED, Bytes::new()),
            false => batch.delete(Table::BlockMeta, UNTRACED),
        }
        self.store.write(batch)
    }

    /// The lengths that the segments had at their last syncs. Invalid rows are ignored: the next start writes them
    /// again.
    pub(super) fn lengths(&self) -> Result<BTreeMap<u32, u64>, StoreError> {
        self.by_segment(LENGTH)
    }

    fn by_segment(&self, prefix: &[u8]) -> Result<BTreeMap<u32, u64>, StoreError> {
        let mut lengths = BTreeMap::new();
        let last = [prefix, &u32::MAX.to_be_bytes()].concat();
        self.store.scan(Table::BlockMeta, Bound::Included(prefix), Bound::Excluded(&last), &mut |key, row| {
            let number = key.strip_prefix(prefix).and_then(|number| number.try_into().ok()).map(u32::from_be_bytes);
            lengths.extend(number.zip(row.first_chunk().copied().map(u64::from_be_bytes)));
            ControlFlow::Continue(())
        })?;
        Ok(lengths)
    }

    /// Records that these segments are lost, each with the length that it had.
    pub(super) fn set_lost(&self, lengths: impl IntoIterator<Item = (u32, u64)>) -> Result<(), StoreError> {
        let mut batch = Batch::new();
        for (segment, length) in lengths {
            batch.put(Table::BlockMeta, length_key(segment), vec![0; 8]);
            batch.put(Table::BlockMeta, lost_key(segment), length.to_be_bytes().to_vec());
        }
        if batch.is_empty() { Ok(()) } else { self.store.write(batch) }
    }

    /// Up to where the blocks of a segment have rows, also if it is lost. 0: that is unknown.
    pub(super) fn indexed_length(&self, segment: u32) -> Result<u64, StoreError> {
        match self.length(segment)? {
            0 => self.number(&lost_key(segment)),
            length => Ok(length),
        }
    }

    /// Whether a segment is lost, or its blocks may lack rows.
    pub(super) fn is_in_doubt(&self, segment: u32) -> Result<bool, StoreError> {
        Ok(self.store.get(Table::BlockMeta, &length_key(segment))?.is_some_and(|row| row[..] == [0; 8]))
    }

    /// The lengths of the files that segments have left behind on a disk.
    pub(super) fn left_lengths(&self, id: &str) -> Result<BTreeMap<u32, u64>, StoreError> {
        self.by_segment(&[LEFT, id.as_bytes()].concat())
    }

    pub(super) fn set_left(&self, id: &str, segment: u32, length: Option<u64>) -> Result<(), StoreError> {
        let mut batch = Batch::new();
        match length {
            Some(length) => batch.put(Table::BlockMeta, left_key(id, segment), length.to_be_bytes().to_vec()),
            None => batch.delete(Table::BlockMeta, left_key(id, segment)),
        }
        self.store.write(batch)
    }

    /// The value of a row of [`Table::BlockMeta`]; 0 if it is missing or invalid.
    fn number(&self, key: &[u8]) -> Result<u64, StoreError> {
        let row = self.store.get(Table::BlockMeta, key)?;
        Ok(row.and_then(|row| row.first_chunk().copied()).map_or(0, u64::from_be_bytes))
    }

    pub(super) fn set_lengths(&self, lengths: impl IntoIterator<Item = (u32, u64)>) -> Result<(), StoreError> {
        let mut batch = Batch::new();
        for (segment, length) in lengths {
            put_length(&mut batch, segment, length);
            batch.delete(Table::BlockMeta, lost_key(segment));
        }
        if batch.is_empty() { Ok(()) } else { self.store.write(batch) }
    }

    /// Records durably that a segment is about to be removed.
    pub(super) fn forget_length(&self, segment: u32) -> Result<(), StoreError> {
        let mut batch = Batch::new();
        batch.delete(Table::BlockMeta, length_key(segment));
        batch.delete(Table::BlockMeta, lost_key(segment));
        self.store.write(batch)?;
        self.store.sync()
    }

    /// The length that a segment had at its last sync.
    pub(super) fn length(&self, segment: u32) -> Result<u64, StoreError> {
        self.number(&length_key(segment))
    }

    /// Removes everything, so that the next start reads all segments.
    pub(super) fn clear(&self) -> Result<(), StoreError> {
        let mut after: Option<Bytes> = None;
        loop {
            let from = after.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
            let (rows, mut batch) = (self.store.page(Table::BlockIndex, from, PAGE)?, Batch::new());
            let Some((last, _)) = rows.last() else { break };
            after = Some(last.clone());
            rows.into_iter().for_each(|(key, _)| batch.delete(Table::BlockIndex, key));
            self.store.write(batch)?;
        }
        let mut batch = Batch::new();
        for prefix in [LENGTH, LOST, LEFT, GENERATION] {
            self.store.scan_prefix(Table::BlockMeta, prefix, &mut |key, _| {
                if !key.ends_with(COMING.as_bytes()) {
                    batch.delete(Table::BlockMeta, key.to_vec());
                }
                ControlFlow::Continue(())
            })?;
        }
        batch.delete(Table::BlockMeta, CHECKPOINT);
        self.store.write(batch)
    }

    pub(super) fn delete<'a>(&self, keys: impl IntoIterator<Item = &'a Key>) -> Result<(), StoreError> {
        let mut batch = Batch::new();
        keys.into_iter().for_each(|key| batch.delete(Table::BlockIndex, key.to_bytes()));
        if batch.is_empty() { Ok(()) } else { self.store.write(batch) }
    }

    /// Returns up to [`PAGE`] rows after this key. Fewer mean that there are no more.
    pub(super) fn page(&self, after: Option<&Key>) -> Result<Vec<(Key, Location)>, StoreError> {
        let after = after.map(Key::to_bytes);
        let from = after.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
        let read = |(key, row): (Bytes, Bytes)| {
            let key = Key::from_bytes(&key).map_err(|_| StoreError::Corrupt("a key of the block index".into()))?;
            Ok((key, Location::from_row(&row).ok_or_else(|| damaged(&key))?))
        };
        self.store.page(Table::BlockIndex, from, PAGE)?.into_iter().map(read).collect()
    }

    /// Returns the rows of all blocks in a segment from this offset on, in the order of their positions. This reads the
    /// whole index.
    pub(super) fn behind(&self, segment: u32, offset: u64) -> Result<Vec<(Key, Location)>, StoreError> {
        let (mut behind, mut after) = (Vec::new(), None);
        loop {
            let rows = self.page(after.as_ref())?;
            let Some((last, _)) = rows.last() else { break };
            after = Some(*last);
            let is_behind = |at: &Location| at.segment == segment && u64::from(at.offset) >= offset;
            behind.extend(rows.into_iter().filter(|(_, at)| is_behind(at)));
        }
        behind.sort_unstable_by_key(|(_, at)| at.offset);
        Ok(behind)
    }

    /// The first segment whose blocks may lack rows.
    pub(super) fn checkpoint(&self) -> Result<u32, StoreError> {
        let Some(row) = self.store.get(Table::BlockMeta, CHECKPOINT)? else { return Ok(0) };
        match row.split_first() {
            Some((&VERSION, number)) => number.try_into().map(u32::from_be_bytes).map_err(|_| other_version()),
            _ => Err(other_version()),
        }
    }

    /// Records that only the blocks from this segment on may lack rows. Everything that was written before is made
    /// durable first.
    pub(super) fn set_checkpoint(&self, segment: u32) -> Result<(), StoreError> {
        self.store.sync()?;
        let mut batch = Batch::new();
        let row: Vec<u8> = [VERSION].into_iter().chain(segment.to_be_bytes()).collect();
        batch.put(Table::BlockMeta, CHECKPOINT, row);
        self.store.write(batch)
    }

    pub(super) fn sync(&self) -> Result<(), StoreError> {
        self.store.sync()
    }
}

fn length_key(segment: u32) -> Vec<u8> {
    [LENGTH, &segment.to_be_bytes()].concat()
}

fn lost_key(segment: u32) -> Vec<u8> {
    [LOST, &segment.to_be_bytes()].concat()
}

fn left_key(id: &str, segment: u32) -> Vec<u8> {
    [LEFT, id.as_bytes(), &segment.to_be_bytes()].concat()
}

fn put_length(batch: &mut Batch, segment: u32, length: u64) {
    batch.put(Table::BlockMeta, length_key(segment), length.to_be_bytes().to_vec());
}

fn damaged(key: &Key) -> StoreError {
    StoreError::Corrupt(format!("the row of block {} in the index", hex(key.digest())))
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn other_version() -> StoreError {
    StoreError::Corrupt(
        "the block index was written by another version: run that version, or `ipfs-cluster-service embedded rebuild`"
            .into(),
    )
}
