//! Changes that are acknowledged while their group is still open (section `batching`). Until the group closes, each of
//! them is durable in a row of its own. The writer merges them into the pinset with the group, or at the next start
//! after a crash.

use cluster_core::crdt::LocalChange;
use cluster_core::crdt::keys::PREFIX_PROMISED;
use cluster_types::Cid;
use cluster_types::store::{Batch, Datastore, DatastoreReadExt, StoreError, Table};
use std::ops::ControlFlow;

/// The changes that are stored in this way.
#[derive(Default)]
pub(crate) struct Promised {
    /// The keys of their rows.
    keys: Vec<Vec<u8>>,
    /// The number of the next change.
    next: u64,
}

impl Promised {
    /// Loads the changes that are stored. Returns them in their order.
    pub(crate) fn load(store: &dyn Datastore) -> Result<(Self, Vec<LocalChange>), StoreError> {
        let (mut this, mut changes) = (Self::default(), Vec::new());
        store.scan_prefix(Table::CrdtMeta, PREFIX_PROMISED, &mut |key, row| {
            this.keys.push(key.to_vec());
            if let Some((number, change)) = decode(key, row) {
                this.next = number + 1;
                changes.push(change);
            }
            ControlFlow::Continue(())
        })?;
        Ok((this, changes))
    }

    /// Adds the row of a change to the batch.
    pub(crate) fn add(&mut self, change: &LocalChange, batch: &mut Batch) {
        let (cid, row) = match change {
            LocalChange::Put(cid, pin) => (cid, [&[1], &pin[..]].concat()),
            LocalChange::Remove(cid) => (cid, vec![0]),
        };
        let key = [PREFIX_PROMISED, &self.next.to_be_bytes(), &cid.to_bytes()].concat();
        self.next += 1;
        batch.put(Table::CrdtMeta, key.clone(), row);
        self.keys.push(key);
    }

    /// Removes all rows. Call this when the changes are in the pinset.
    pub(crate) fn kept(&mut self, store: &dyn Datastore) -> Result<(), StoreError> {
        if self.keys.is_empty() {
            return Ok(());
        }
        let mut batch = Batch::new();
        self.keys.iter().for_each(|key| batch.delete(Table::CrdtMeta, key.clone()));
        store.write(batch)?;
        self.keys.clear();
        Ok(())
    }
}

pub(crate) fn decode(key: &[u8], row: &[u8]) -> Option<(u64, LocalChange)> {
    let (number, cid) = key.strip_prefix(PREFIX_PROMISED)?.split_first_chunk()?;
    let cid = Cid::from_bytes(cid).ok()?;
    let change = match row.split_first()? {
        (1, pin) => LocalChange::Put(cid, pin.to_vec()),
        _ => LocalChange::Remove(cid),
    };
    Some((u64::from_be_bytes(*number), change))
}
