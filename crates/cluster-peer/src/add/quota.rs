//! Counts the upload of a tenant for their quota.

use cluster_component::component::Upload;
use cluster_component::errors::ClusterError;
use cluster_component::rpc::{Accounts, Rpc, Target};
use cluster_types::account::Size;
use cluster_types::{AddParams, Cid, Pin};
use std::collections::BTreeMap;
use std::sync::Arc;

pub(super) struct QuotaCounter {
    upload: Arc<dyn Upload>,
    /// The size of the distinct blocks.
    bytes: u64,
    /// The sizes of the roots.
    sizes: BTreeMap<Cid, Size>,
}

impl QuotaCounter {
    /// `None` unless the calls are those of a tenant.
    pub(super) async fn begin(rpc: &Rpc, params: &AddParams) -> Result<Option<Self>, ClusterError> {
        if rpc.tenant().is_some() && (params.shard || params.no_pin) {
            return Err(ClusterError::NotForTenants("add content in shards, or without pinning it"));
        }
        let upload = rpc.call::<Accounts::Upload>(Target::Local, ()).await?;
        Ok(upload.map(|upload| Self { upload, bytes: 0, sizes: BTreeMap::new() }))
    }

    /// Counts a block that has not come before.
    pub(super) fn count(&mut self, bytes: u64) -> Result<(), ClusterError> {
        self.bytes += bytes;
        self.upload.count(bytes)
    }

    pub(super) fn note_root(&mut self, root: Cid, size: Size) {
        self.sizes.entry(root).or_insert(Size { bytes: size.bytes.min(self.bytes), ..size });
    }

    /// Call this before the first pin. Blocks that roots have in common count for each of them, and those of no root for none.
    pub(super) fn count_shared(&self) -> Result<(), ClusterError> {
        self.upload.count_roots(self.sizes.values().map(|size| size.bytes).sum())
    }

    pub(super) async fn pin(&self, pin: Pin) -> Result<Pin, ClusterError> {
        let size = self.sizes.get(&pin.cid).copied().unwrap_or_default();
        self.upload.pin(pin, size).await
    }
}
