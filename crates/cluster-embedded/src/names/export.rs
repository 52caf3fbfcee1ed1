//! Exports what only this node has, for a backup.
//!
//! A backup must tell files that were removed from files that were lost, also by a return to an older copy of the folder. So the node
//! remembers the roots that it has exported, in a row of [`Table::BlockMeta`] next to the current one.

use crate::files::stored_root;
use crate::node::Node;
use crate::store::BlockError;
use cluster_component::errors::ConnectorError;
use cluster_component::ipfs_node::{ExportedKey, NodeExport, OWN_KEY};
use cluster_types::Cid;
use cluster_types::store::Table;

/// The row has one CID per line, the latest first.
const EXPORTED_ROOTS: &[u8] = b"exported-roots";

/// The most roots in the row. The only effect of forgetting one is that backups keep it.
const ROOTS_MAX: usize = 1_000;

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
        Ok(NodeExport { files, earlier_files: self.note_exported(files)?, keys, error })
    }

    fn export_key(&self, name: String) -> Result<Option<ExportedKey>, ConnectorError> {
        let (key, id) = self.own.keys.export(&name)?;
        let record = self.published(id)?.map(|record| (record.sequence, record.bytes));
        Ok((name != OWN_KEY || record.is_some()).then_some(ExportedKey { name, key, id, record }))
    }

    /// Returns all roots that were exported.
    fn note_exported(&self, root: Option<Cid>) -> Result<Vec<Cid>, BlockError> {
        let row = self.own.datastore.get(Table::BlockMeta, EXPORTED_ROOTS)?.unwrap_or_default();
        let mut roots = Vec::from_iter(String::from_utf8_lossy(&row).lines().filter_map(|line| line.parse().ok()));
        let Some(root) = root.filter(|root| !roots.contains(root)) else { return Ok(roots) };
        roots.insert(0, root);
        roots.truncate(ROOTS_MAX);
        let text = String::from_iter(roots.iter().map(|root| format!("{root}\n")));
        // A node whose disk is full must still be saved.
        if let Err(error) = self.own.set_row(EXPORTED_ROOTS.to_vec(), text) {
            tracing::warn!(%error, "later backups will keep this state of the mutable file system");
        }
        Ok(roots)
    }
}
