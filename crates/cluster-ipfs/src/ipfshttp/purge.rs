//! Deletes content at the daemon by a garbage collection. `block rm` would not keep the blocks that other content needs
//! without a pin, such as that of the mutable file system.

use super::IpfsHttp;
use cluster_component::component::IpfsConnector;
use cluster_component::errors::ConnectorError;
use cluster_types::Cid;
use cluster_types::purge::Purged;
use std::collections::HashSet;

/// For how many kept blocks the daemon is asked for their pin. It walks over its pins for each.
const ASKED_MAX: u64 = 8;

impl IpfsHttp {
    pub(super) async fn purge_blocks(&self, blocks: &[Cid]) -> Result<Purged, ConnectorError> {
        let stored = self.stored_among(blocks).await.map_err(|error| match error.is_blocked() {
            true => ConnectorError::Blocked(format!(
                "{error}: the IPFS daemon unpins nothing that its own denylist has, so remove that rule first"
            )),
            false => error,
        })?;
        let mut purged = Purged::default();
        if stored.is_empty() {
            return Ok(purged);
        }
        purged.error =
            self.repo_gc().await?.into_iter().map(|row| row.error).find(|error| !error.is_empty()).unwrap_or_default();
        for cid in stored {
            if !self.has_block(&cid).await? {
                purged.removed_blocks += 1;
                continue;
            }
            purged.kept_blocks += 1;
            if purged.kept_blocks <= ASKED_MAX {
                purged.kept_by.extend(self.pin_with(cid).await);
            }
        }
        Ok(purged)
    }

    /// Each hash comes once.
    async fn stored_among(&self, blocks: &[Cid]) -> Result<Vec<Cid>, ConnectorError> {
        let mut stored = Vec::new();
        let mut seen = HashSet::new();
        for cid in blocks {
            if !dag::is_inline(cid) && seen.insert(*cid.hash()) && self.has_block(cid).await? {
                stored.push(*cid);
            }
        }
        Ok(stored)
    }

    /// One pin that needs a block. The type of a block below a root is `indirect through ROOT`.
    async fn pin_with(&self, cid: Cid) -> Option<Cid> {
        let mut lines = self.daemon.lines(&format!("pin/ls?stream=true&arg={cid}"), self.timeout()).await.ok()?;
        let row = self.next_row(&mut lines).await.ok()??;
        row.kind.strip_prefix("indirect through ").map_or(Some(cid), |root| root.parse().ok())
    }
}
