//! Exports what only this node has, for a backup.
//!
//! A backup must tell what was removed from what was lost. So the datastore and the folder of the keys have the same mark, with the
//! ID of the node and a time. If one of the three is lost, the marks differ, and a new generation begins.

use crate::files::stored_root;
use crate::node::Node;
use crate::store::BlockError;
use cluster_component::errors::ConnectorError;
use cluster_component::ipfs_node::{ExportedKey, NodeExport, OWN_KEY};
use cluster_types::Timestamp;
use cluster_types::store::Table;

/// The key of the mark's row in [`Table::BlockMeta`].
const GENERATION: &[u8] = b"generation";

impl Node {
    /// This blocks on the disk.
    pub(crate) fn export(&self) -> Result<Option<NodeExport>, ConnectorError> {
        let files = stored_root(&*self.own.datastore).map_err(BlockError::from)?;
        let mut keys = Vec::new();
        let mut error = None;
        for name in self.own.keys.names()? {
            match self.export_key(name) {
                Ok(key) => keys.extend(key),
                Err(failure) => error = Some(failure),
            }
        }
        if files.is_none() && keys.is_empty() && !self.own.keys.was_used()? {
            return Ok(None);
        }
        Ok(Some(NodeExport { generation: self.generation()?, files, keys, error }))
    }

    fn export_key(&self, name: String) -> Result<Option<ExportedKey>, ConnectorError> {
        let (key, id) = self.own.keys.export(&name)?;
        let record = self.published(id)?.map(|record| record.bytes);
        Ok((name != OWN_KEY || record.is_some()).then_some(ExportedKey { name, key, record }))
    }

    fn generation(&self) -> Result<Timestamp, ConnectorError> {
        let _one_at_a_time = self.names.publishing.lock();
        let keys = &self.own.keys;
        let prefix = format!("{} ", keys.own.public().to_peer_id());
        let row = self.own.datastore.get(Table::BlockMeta, GENERATION).map_err(BlockError::from)?;
        let mark = keys.mark()?.filter(|mark| row.is_some_and(|row| row == *mark));
        if let Some(time) = mark.and_then(|mark| str::from_utf8(&mark).ok()?.strip_prefix(&prefix)?.parse().ok()) {
            return Ok(time);
        }
        let now = self.clock.now().wall;
        let mark = format!("{prefix}{now}");
        keys.set_mark(mark.as_bytes())?;
        self.own.set_row(GENERATION.to_vec(), mark)?;
        Ok(now)
    }
}
