//! Lists the files of a table, and looks up rows in them, without the engine's lock. The engine holds that during the
//! four syncs with which it stores each new list of files (lsm-tree, `version/persist.rs`), and every change of a pin
//! would wait for them.

use super::LATEST;
use super::runs::Run;
use fjall::{AbstractTree, Keyspace};
use lsm_tree::UserValue;
use lsm_tree::table::filter::standard_bloom::Builder;
use parking_lot::{RwLock, RwLockUpgradableReadGuard};
use std::sync::Arc;

/// The runs of a table, the newest first. `None`: the engine must be asked.
#[derive(Default)]
pub(in crate::fjall_store) struct Lookup(RwLock<Option<Arc<[Run]>>>);

impl Lookup {
    /// Call this whenever the files have changed. Until then, new ones are not read, and merged ones stay on the disk.
    pub(in crate::fjall_store) fn refresh(&self, table: &Keyspace) {
        // Only the engine reads separated values, and the rows of a journal that it has replayed itself.
        if table.is_kv_separated() || table.tree.get_highest_memtable_seqno().is_some() {
            return;
        }
        // This lock admits readers, but no other refresh, whose list could be older.
        let known = self.0.upgradable_read();
        let version = table.tree.current_version();
        let runs = version.iter_levels().flat_map(|level| level.iter()).map(|run| run.to_vec()).collect();
        let _deleted_without_the_lock = RwLockUpgradableReadGuard::upgrade(known).replace(runs);
    }

    pub(in crate::fjall_store) fn runs(&self) -> Option<Arc<[Run]>> {
        self.0.read().clone()
    }

    /// Searches as the engine does (lsm-tree, `Tree::get_internal_entry_from_tables`).
    pub(in crate::fjall_store) fn get(&self, table: &Keyspace, key: &[u8]) -> lsm_tree::Result<Option<UserValue>> {
        let Some(runs) = self.runs() else { return table.tree.get(key, LATEST) };
        let hash = Builder::get_hash(key);
        for run in runs.iter() {
            let file = run.get(run.partition_point(|file| &file.metadata.key_range.max()[..] < key));
            if let Some(file) = file.filter(|file| &file.metadata.key_range.min()[..] <= key)
                && let Some(row) = file.get(key, LATEST, hash)?
            {
                return Ok((!row.is_tombstone()).then_some(row.value));
            }
        }
        Ok(None)
    }
}
