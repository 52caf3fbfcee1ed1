//! Counts the upload of a tenant for their quota.

use cluster_component::component::Upload;
use cluster_component::errors::ClusterError;
use cluster_component::rpc::{Accounts, Rpc, Target};
use cluster_types::account::Size;
use cluster_types::{AddParams, Cid, Pin};
use dag::tree::Entry;
use std::collections::BTreeMap;
use std::sync::Arc;

pub(super) struct QuotaCounter {
    upload: Arc<dyn Upload>,
    bytes: u64,
    /// The sizes of the roots that were built here.
    sizes: BTreeMap<Cid, u64>,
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

    pub(super) fn count(&mut self, bytes: usize) -> Result<(), ClusterError> {
        self.bytes += bytes as u64;
        self.upload.count(bytes as u64)
    }

    pub(super) fn note_root(&mut self, root: Entry) {
        self.sizes.insert(Cid(root.cid), root.tsize);
    }

    /// Pins one of so many roots. Those of CAR files share the bytes until their holders have measured them.
    pub(super) async fn pin(&self, pin: Pin, roots: usize) -> Result<Pin, ClusterError> {
        let built = self.sizes.get(&pin.cid).copied();
        self.upload
            .pin(pin, Size { is_complete: built.is_some(), bytes: built.unwrap_or(self.bytes / roots as u64) })
            .await
    }
}
