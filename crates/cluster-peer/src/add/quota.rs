//! Counts the upload of a tenant for their quota.

use cluster_component::allowance::Allowance;
use cluster_component::component::Upload;
use cluster_component::errors::ClusterError;
use cluster_component::rpc::{Accounts, Rpc, Target};
use cluster_types::account::Size;
use cluster_types::{AddParams, Cid, Pin};
use dag::links::short;
use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

/// The memory for a block that was counted.
const SEEN_BYTES: usize = 40;

pub(super) struct QuotaCounter {
    upload: Arc<dyn Upload>,
    /// The size of the distinct blocks.
    bytes: u64,
    /// The blocks that were counted. Without memory for more, a block counts each time.
    seen: HashSet<u128>,
    memory: Allowance,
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
        Ok(upload.map(|upload| Self {
            upload,
            bytes: 0,
            seen: HashSet::new(),
            memory: Allowance::default(),
            sizes: BTreeMap::new(),
        }))
    }

    pub(super) fn count(&mut self, block: &dag::Block) -> Result<(), ClusterError> {
        let key = short(&block.cid);
        if self.seen.contains(&key) {
            return Ok(());
        }
        self.seen.extend(self.memory.try_take(SEEN_BYTES).then_some(key));
        self.bytes += block.data.len() as u64;
        self.upload.count(block.data.len() as u64)
    }

    /// `size` counts repeated blocks each time. If there are several roots, it can be too large until the cluster has recorded it.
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
