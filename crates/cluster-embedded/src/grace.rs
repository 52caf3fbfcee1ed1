//! Content that garbage collection spares for a while, although neither the node nor its pinset has a pin for it.

use crate::node::Node;
use crate::store::BlockError;
use cluster_types::store::{Batch, DatastoreReadExt, Table};
use cluster_types::{Cid, Pin};
use std::ops::ControlFlow;
use std::time::Duration;

/// How long an upload waits for its pin. That can take as long as a partition, or the repair of a disk.
pub(crate) const UPLOAD_GRACE: Duration = Duration::from_secs(30 * 24 * 60 * 60);

/// The row that stands for the graces of a lost datastore, and ends like them. Their roots are unknown, so it spares all
/// blocks. It is empty until the node runs.
pub(crate) const LOST_GRACES: &[u8] = Grace::Unpinned.prefix();

/// The most rows that are removed with one write.
const REMOVED_AT_ONCE: usize = 1_000;

/// Why a root is spared. Its row in [`Table::BlockMeta`] has the time when that began.
#[derive(Clone, Copy)]
pub(crate) enum Grace {
    /// It was unpinned, perhaps by mistake. A collection on request frees it.
    Unpinned,
    /// It was uploaded through another peer, whose pin had not arrived here yet.
    Uploaded,
}

impl Grace {
    const fn prefix(self) -> &'static [u8] {
        match self {
            Self::Unpinned => b"unpinned/",
            Self::Uploaded => b"uploaded/",
        }
    }

    fn key(self, root: &Cid) -> Vec<u8> {
        [self.prefix(), &root.to_bytes()].concat()
    }
}

impl Node {
    fn stamp(&self) -> Vec<u8> {
        self.clock.now().wall.unix_nanos().to_be_bytes().to_vec()
    }

    fn is_older(&self, stamp: &[u8], span: Duration) -> bool {
        let then = stamp.try_into().map_or(0, i64::from_be_bytes);
        u64::try_from(self.clock.now().wall.unix_nanos().saturating_sub(then))
            .is_ok_and(|age| Duration::from_nanos(age) >= span)
    }

    /// Call this before a pin is removed, or keeps fewer levels. A copy that moves to other peers gets no grace. In a cluster, an unpin can
    /// arrive before the setting that gives it one. Automatic collections can be turned on while it lasts.
    pub(crate) fn begin_grace(&self, root: &Cid) -> Result<(), BlockError> {
        let held = self.pins.get(root)?;
        let needs_all = |pin: Pin| held.is_none_or(|held| !held.is_deeper_than(pin.max_depth));
        let moves =
            || self.own.wanted.as_ref().is_some_and(|it| it.pinset.get(root).ok().flatten().is_some_and(needs_all));
        if self.own.wanted.is_none() && self.own.unpin_grace.get().is_zero() || !self.store.knows(root)? || moves() {
            return Ok(());
        }
        let mut batch = Batch::new();
        batch.put(Table::BlockMeta, Grace::Unpinned.key(root), self.stamp());
        Ok(self.own.datastore.write(batch)?)
    }

    /// Begins the time of [`LOST_GRACES`], if it has not begun.
    pub(crate) fn begin_lost_graces(&self) -> Result<(), BlockError> {
        if self.own.datastore.get(Table::BlockMeta, LOST_GRACES)?.is_some_and(|stamp| stamp.is_empty()) {
            let mut batch = Batch::new();
            batch.put(Table::BlockMeta, LOST_GRACES, self.stamp());
            self.own.datastore.write(batch)?;
        }
        Ok(())
    }

    pub(crate) fn has_lost_graces(&self) -> Result<bool, BlockError> {
        Ok(self.own.datastore.get(Table::BlockMeta, LOST_GRACES)?.is_some())
    }

    /// Protects an upload durably, unless the pinset at this peer does that already.
    pub(crate) fn keep_upload(&self, root: &Cid) -> Result<(), BlockError> {
        let Some(wanted) = &self.own.wanted else { return Ok(()) };
        if wanted.pinset.get(root).ok().flatten().is_some_and(|pin| !pin.is_remote_to(&wanted.rpc.me())) {
            return Ok(());
        }
        let mut batch = Batch::new();
        batch.put(Table::BlockMeta, Grace::Uploaded.key(root), self.stamp());
        self.own.datastore.write(batch)?;
        Ok(self.own.datastore.sync()?)
    }

    /// Call this when a pin is removed.
    pub(crate) fn release_upload(&self, root: &Cid) -> Result<(), BlockError> {
        let (key, mut batch) = (Grace::Uploaded.key(root), Batch::new());
        if self.own.datastore.get(Table::BlockMeta, &key)?.is_some() {
            batch.delete(Table::BlockMeta, key);
            self.own.datastore.write(batch)?;
        }
        Ok(())
    }

    /// The roots whose grace of these kinds has not been ended. An unpin turns `Uploaded` into `Unpinned`, so name them in
    /// that order.
    pub(crate) fn in_grace(&self, kinds: &[Grace]) -> Result<Vec<Cid>, BlockError> {
        let mut roots = Vec::new();
        for prefix in kinds.iter().copied().map(Grace::prefix) {
            self.own.datastore.scan_prefix(Table::BlockMeta, prefix, &mut |key, _| {
                roots.extend(Cid::from_bytes(&key[prefix.len()..]).ok());
                ControlFlow::Continue(())
            })?;
        }
        Ok(roots)
    }

    /// Whether any grace of a kind began at least so long ago.
    pub(crate) fn has_older_grace(&self, kind: Grace, age: Duration) -> Result<bool, BlockError> {
        let mut has_older = false;
        self.own.datastore.scan_prefix(Table::BlockMeta, kind.prefix(), &mut |_, stamp| {
            has_older = self.is_older(stamp, age);
            if has_older { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        })?;
        Ok(has_older)
    }

    /// Ends each grace of a kind that began at least so long ago. Returns whether there was any.
    pub(crate) fn end_grace(&self, kind: Grace, age: Duration) -> Result<bool, BlockError> {
        let mut has_ended = false;
        loop {
            let mut batch = Batch::new();
            self.own.datastore.scan_prefix(Table::BlockMeta, kind.prefix(), &mut |key, stamp| {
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
