//! Exports what only this node has, for a backup.
//!
//! A backup must tell files that were removed from files that were lost, also by a return to an older copy of the folder. So each
//! export has a random ID, which the node remembers in a row of [`Table::BlockMeta`] next to the root. The root itself would not do: it can recur.

use crate::files::stored_root;
use crate::marker::random_id;
use crate::node::Node;
use crate::store::BlockError;
use cluster_component::errors::ConnectorError;
use cluster_component::ipfs_node::{ExportedKey, NodeExport, OWN_KEY};
use cluster_types::store::Table;

/// The row has one ID per line, the latest first.
const EXPORTS: &[u8] = b"exported-roots";

/// The most IDs in the row. The only effect of forgetting one is that backups keep its root.
const EXPORTS_MAX: usize = 1_000;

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
        let exports = if files.is_some() { self.note_export()? } else { Vec::new() };
        Ok(NodeExport { files, exports, keys, error })
    }

    fn export_key(&self, name: String) -> Result<Option<ExportedKey>, ConnectorError> {
        let (key, id) = self.own.keys.export(&name)?;
        let record = self.published(id)?.map(|record| (record.sequence, record.bytes));
        Ok((name != OWN_KEY || record.is_some()).then_some(ExportedKey { name, key, id, record }))
    }

    /// Returns a new ID, and the earlier ones. Call this after the root was read.
    fn note_export(&self) -> Result<Vec<String>, BlockError> {
        let row = self.own.datastore.get(Table::BlockMeta, EXPORTS)?.unwrap_or_default();
        let mut ids = vec![random_id().map_err(|error| BlockError::Io(error.to_string()))?];
        ids.extend(String::from_utf8_lossy(&row).lines().take(EXPORTS_MAX - 1).map(str::to_owned));
        // A node whose disk is full must still be saved.
        if let Err(error) = self.own.set_row(EXPORTS.to_vec(), ids.join("\n")) {
            tracing::warn!(%error, "later backups will keep this state of the mutable file system");
        }
        Ok(ids)
    }
}
