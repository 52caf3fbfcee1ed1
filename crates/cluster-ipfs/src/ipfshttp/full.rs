//! Notices that the disk of the daemon is full. Kubo reports only its `StorageMax`, whatever room the disk has.

use super::IpfsHttp;
use cluster_component::errors::ConnectorError;
use cluster_component::ports::Block;
use cluster_component::tasks::blocking;
use cluster_types::{Cid, RepoStat};
use futures::stream;
use std::fs;
use std::sync::atomic::Ordering;

/// A disk that takes a new block of this size is not full any more. The next garbage collection removes the block.
const TRIED_BYTES: usize = 1 << 20;

/// The empty file in the peer's folder by which a full disk outlives a restart.
pub(super) const NOTE: &str = "ipfs-full";

impl IpfsHttp {
    /// Call this with the result of each request that stores blocks.
    pub(super) fn note_if_full(&self, stored: &Result<(), ConnectorError>) {
        if stored.as_ref().is_err_and(ConnectorError::is_full) {
            self.set_full(true);
        }
    }

    /// Leaves no free space from a refusal on, until the daemon stores a block again.
    pub(super) async fn limited_by_disk(&self, stat: RepoStat) -> RepoStat {
        if !self.is_full.load(Ordering::Relaxed) {
            return stat;
        }
        if self.store_new_block().await.is_ok() {
            self.set_full(false);
            return stat;
        }
        let repo_size = stat.repo_size.max(1);
        RepoStat { repo_size, storage_max: stat.storage_max.min(repo_size) }
    }

    fn set_full(&self, is_full: bool) {
        let has_changed = self.is_full.swap(is_full, Ordering::Relaxed) != is_full;
        let Some(path) = self.folder.as_ref().filter(|_| has_changed).map(|folder| folder.join(NOTE)) else { return };
        let _this_run_remembers = blocking(|| if is_full { fs::write(&path, "") } else { fs::remove_file(&path) });
    }

    /// Kubo writes no block that it has, so each one differs.
    async fn store_new_block(&self) -> Result<(), ConnectorError> {
        let mut data = self.clock.now().wall.unix_nanos().to_be_bytes().to_vec();
        data.resize(TRIED_BYTES, 0);
        let block = Block::verified(Cid(dag::hash::Naming::default().cid(dag::RAW, &data)), data.into());
        self.put_runs(&mut stream::iter([Ok(block)])).await
    }
}
