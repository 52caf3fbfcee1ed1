//! Counts the upload of a tenant for their quota.

use cluster_component::allowance::Allowance;
use cluster_component::component::Upload;
use cluster_component::errors::ClusterError;
use cluster_component::rpc::{Accounts, Rpc, Target};
use cluster_types::account::Size;
use cluster_types::{AddParams, Cid, Pin};
use dag::links::short;
use dag::tree::Entry;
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

    /// The size of the first root is exact. That of a later one can be too large until the cluster has recorded it.
    pub(super) fn note_root(&mut self, root: Entry) {
        self.sizes.entry(Cid(root.cid)).or_insert(root.tsize.min(self.bytes));
    }

    /// Call this before the first pin. Blocks that roots have in common count for each of them.
    pub(super) fn count_shared(&self) -> Result<(), ClusterError> {
        self.upload.count(self.sizes.values().sum::<u64>().saturating_sub(self.bytes))
    }

    /// Pins one of so many roots. Those of CAR files share the bytes until their holders have measured them.
    pub(super) async fn pin(&self, pin: Pin, roots: usize) -> Result<Pin, ClusterError> {
        let built = self.sizes.get(&pin.cid).copied();
        self.upload
            .pin(pin, Size { is_complete: built.is_some(), bytes: built.unwrap_or(self.bytes / roots as u64) })
            .await
    }
}
