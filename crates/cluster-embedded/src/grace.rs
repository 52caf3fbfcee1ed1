//! Automatic garbage collection spares unpinned content for a while, so that a mistake can be undone. A collection on
//! request frees it.

use crate::node::Node;
use crate::store::BlockError;
use cluster_types::Cid;
use cluster_types::store::{Batch, DatastoreReadExt, Table};
use std::ops::ControlFlow;
use std::time::Duration;

/// The key of a row in [`Table::BlockMeta`] is this, and an unpinned root. The row has the time of the unpin.
const UNPINNED: &[u8] = b"unpinned/";

/// The most rows that are removed with one write.
const REMOVED_AT_ONCE: usize = 1_000;

impl Node {
    fn stamp(&self) -> Vec<u8> {
        self.clock.now().wall.unix_nanos().to_be_bytes().to_vec()
    }

    fn is_older(&self, stamp: &[u8], span: Duration) -> bool {
        let then = stamp.try_into().map_or(0, i64::from_be_bytes);
        u64::try_from(self.clock.now().wall.unix_nanos().saturating_sub(then))
            .is_ok_and(|age| Duration::from_nanos(age) >= span)
    }

    /// Call this before a pin is removed. A copy that moves to other peers gets no grace.
    pub(crate) fn begin_grace(&self, root: &Cid) -> Result<(), BlockError> {
        let moves = || self.own.wanted.as_ref().is_some_and(|wanted| matches!(wanted.pinset.contains(root), Ok(true)));
        if self.config.unpin_grace.0 == 0
            || self.config.gc_watermark == 0
            || self.store.size(root)?.is_none()
            || moves()
        {
            return Ok(());
        }
        let mut batch = Batch::new();
        batch.put(Table::BlockMeta, [UNPINNED, &root.to_bytes()].concat(), self.stamp());
        Ok(self.own.datastore.write(batch)?)
    }

    /// The roots whose grace has not been ended.
    pub(crate) fn in_grace(&self) -> Result<Vec<Cid>, BlockError> {
        let mut roots = Vec::new();
        self.own.datastore.scan_prefix(Table::BlockMeta, UNPINNED, &mut |key, _| {
            roots.extend(Cid::from_bytes(&key[UNPINNED.len()..]).ok());
            ControlFlow::Continue(())
        })?;
        Ok(roots)
    }

    /// Ends the grace of what was unpinned at least so long ago. Returns whether there was anything.
    pub(crate) fn end_grace(&self, age: Duration) -> Result<bool, BlockError> {
        let mut has_ended = false;
        loop {
            let mut batch = Batch::new();
            self.own.datastore.scan_prefix(Table::BlockMeta, UNPINNED, &mut |key, stamp| {
                if self.is_older(stamp, age) {
                    batch.delete(Table::BlockMeta, key.to_vec());
                }
                if batch.len() < REMOVED_AT_ONCE { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
            })?;
            if batch.is_empty() {
                return Ok(has_ended);
            }
            has_ended = true;
            self.own.datastore.write(batch)?;
        }
    }
}
