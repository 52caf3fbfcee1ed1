//! Exports what only this node has, for a backup.

use crate::files::stored_lineage;
use crate::node::Node;
use crate::store::BlockError;
use cluster_component::errors::ConnectorError;
use cluster_component::ipfs_node::{ExportedKey, NodeExport, OWN_KEY};

/// All of these block on the disk.
impl Node {
    pub(crate) fn export(&self) -> Result<NodeExport, ConnectorError> {
        let (files, exports) = stored_lineage(&*self.own.datastore).map_err(BlockError::from)?;
        let mut keys = Vec::new();
        let mut error = None;
        for name in self.own.keys.names()? {
            match self.export_key(name) {
                Ok(key) => keys.extend(key),
                Err(failure) => error = Some(failure),
            }
        }
        Ok(NodeExport { files, exports, keys, error })
    }

    fn export_key(&self, name: String) -> Result<Option<ExportedKey>, ConnectorError> {
        let (key, id) = self.own.keys.export(&name)?;
        let record = self.published(id)?.map(|record| (record.sequence, record.bytes));
        Ok((name != OWN_KEY || record.is_some()).then_some(ExportedKey { name, key, id, record }))
    }
}
