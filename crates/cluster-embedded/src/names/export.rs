//! Exports what only this node has, for a backup.
//!
//! A backup must tell what was removed from what was lost, also by a return to an older copy of the folder. So the node keeps the
//! evidence in two rows of [`Table::BlockMeta`]: the roots that it has exported, and the keys that were removed.

use crate::files::stored_root;
use crate::node::Node;
use crate::store::BlockError;
use cluster_component::errors::ConnectorError;
use cluster_component::ipfs_node::{ExportedKey, NodeExport, OWN_KEY};
use cluster_types::PeerId;
use cluster_types::store::Table;
use std::str::FromStr;

/// Each row has one entry per line, the latest first.
const EXPORTED_ROOTS: &[u8] = b"exported-roots";
const REMOVED_KEYS: &[u8] = b"removed-keys";

/// The most entries of a row. The only effect of forgetting one is that backups keep more.
const ENTRIES_MAX: usize = 1_000;

/// All of these block on the disk.
impl Node {
    pub(crate) fn export(&self) -> Result<NodeExport, ConnectorError> {
        let files = stored_root(&*self.own.datastore).map_err(BlockError::from)?;
        let mut keys = Vec::new();
        let mut error = None;
        for name in self.own.keys.names()? {
            match self.export_key(name) {
                Ok(key) => keys.extend(key),
                Err(failure) => error = Some(failure),
            }
        }
        let earlier_files = self.change_list(EXPORTED_ROOTS, files, |_| true)?;
        let removed_keys = self.change_list(REMOVED_KEYS, None, |id| keys.iter().all(|key| key.id != *id))?;
        Ok(NodeExport { files, earlier_files, removed_keys, keys, error })
    }

    pub(crate) fn remove_key(&self, name: &str) -> Result<PeerId, ConnectorError> {
        let id = self.own.keys.remove(name)?;
        self.change_list(REMOVED_KEYS, Some(id), |_| true)?;
        Ok(id)
    }

    pub(crate) fn rename_key(&self, from: &str, to: &str, force: bool) -> Result<(PeerId, bool), ConnectorError> {
        let replaced = self.own.keys.export(to).ok();
        let (id, has_replaced) = self.own.keys.rename(from, to, force)?;
        if let Some((_, replaced)) = replaced.filter(|_| has_replaced) {
            self.change_list(REMOVED_KEYS, Some(replaced), |_| true)?;
        }
        Ok((id, has_replaced))
    }

    fn export_key(&self, name: String) -> Result<Option<ExportedKey>, ConnectorError> {
        let (key, id) = self.own.keys.export(&name)?;
        let record = self.published(id)?.map(|record| (record.sequence, record.bytes));
        Ok((name != OWN_KEY || record.is_some()).then_some(ExportedKey { name, key, id, record }))
    }

    /// Adds an entry unless it is there, and drops those that do not stay. It writes only if that is a change.
    fn change_list<T: FromStr + ToString + PartialEq>(
        &self,
        key: &[u8],
        added: Option<T>,
        stays: impl Fn(&T) -> bool,
    ) -> Result<Vec<T>, BlockError> {
        let _one_at_a_time = self.names.publishing.lock();
        let row = self.own.datastore.get(Table::BlockMeta, key)?.unwrap_or_default();
        let before = Vec::from_iter(String::from_utf8_lossy(&row).lines().filter_map(|line| line.parse().ok()));
        let added = added.filter(|added| !before.contains(added));
        let list = Vec::from_iter(added.into_iter().chain(before).filter(stays).take(ENTRIES_MAX));
        let text = String::from_iter(list.iter().map(|entry| entry.to_string() + "\n"));
        if text.as_bytes() != row
            && let Err(error) = self.own.set_row(key.to_vec(), text)
        {
            // A node whose disk is full must still be saved.
            tracing::warn!(%error, "backups will keep an earlier key or mutable file system of this node");
        }
        Ok(list)
    }
}
