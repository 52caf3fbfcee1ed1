//! Gives blocks their rows after the index could not be written. Their writers got an error, but the other copies from
//! which they would fetch them again can be lost meanwhile.

use super::error::BlockError;
use super::segment::{Key, Location};
use super::{Blockstore, WAITING_BLOCKS_MAX};
use cid::Cid;

impl Blockstore {
    /// Remembers as many blocks as one sync can have. Further ones are mostly retries of these.
    pub(super) fn note_unindexed(&self, rows: &[(Key, Location)]) {
        let mut unindexed = self.unindexed.lock();
        let room = WAITING_BLOCKS_MAX - unindexed.len();
        unindexed.extend(rows.iter().take(room));
    }

    /// Moves the checkpoint, unless blocks wait for their rows: a start finds those only from the checkpoint on.
    pub(super) fn advance_checkpoint(&self, segment: u32) -> Result<(), BlockError> {
        if self.unindexed.lock().is_empty() {
            self.index.set_checkpoint(segment.max(self.index.checkpoint()?))?;
        }
        Ok(())
    }

    /// Retries the rows, unless a collection is running.
    pub(crate) fn retry_unindexed(&self) -> Result<(), BlockError> {
        if self.unindexed.lock().is_empty() {
            return Ok(());
        }
        let Some(_no_collection) = self.collecting.try_lock() else { return Ok(()) };
        self.index_unindexed()
    }

    /// The caller must hold `collecting`, so that no segment is removed meanwhile.
    pub(super) fn index_unindexed(&self) -> Result<(), BlockError> {
        let (rows, mut checker) = (self.unindexed.lock().clone(), self.checker());
        for (key, location) in &rows {
            let is_missing = checker.get(&Cid::new_v1(dag::RAW, *key))?.is_none();
            // As at a start, the later of two good records counts.
            let is_later =
                self.row(key)?.is_some_and(|row| (row.segment, row.offset) < (location.segment, location.offset));
            if (is_missing || is_later) && matches!(checker.read(key, *location), Ok(Some(_))) {
                self.put_back((*key, *location))?;
            }
        }
        self.unindexed.lock().drain(..rows.len());
        Ok(())
    }
}
