//! Deletes content at the daemon by a garbage collection. `block rm` would not keep the blocks that other content needs
//! without a pin, such as that of the mutable file system.

use super::IpfsHttp;
use cluster_component::component::IpfsConnector;
use cluster_component::errors::ConnectorError;
use cluster_types::Cid;
use cluster_types::purge::Purged;
use dag::links::Walk;
use std::collections::HashSet;

/// For how many kept blocks the daemon is asked for their pin. It walks over its pins for each.
const ASKED_MAX: u64 = 8;

impl IpfsHttp {
    pub(super) async fn purge_below(&self, roots: &[Cid]) -> Result<Purged, ConnectorError> {
        let (stored, absent) = self.blocks_below(roots).await.map_err(|error| match error.is_blocked() {
            true => ConnectorError::Blocked(format!(
                "{error}: the IPFS daemon unpins nothing that its own denylist has, so remove that rule first"
            )),
            false => error,
        })?;
        let mut purged = Purged::default();
        purged.found = absent;
        if stored.is_empty() {
            return Ok(purged);
        }
        purged.error =
            self.repo_gc().await?.into_iter().map(|row| row.error).find(|error| !error.is_empty()).unwrap_or_default();
        for cid in stored {
            purged.found.push(cid);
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

    /// Those that are stored, and those that are only linked.
    async fn blocks_below(&self, roots: &[Cid]) -> Result<(Vec<Cid>, Vec<Cid>), ConnectorError> {
        let mut stored = Vec::new();
        let mut absent = Vec::new();
        let mut seen = HashSet::new();
        for root in roots {
            let mut walk = Walk::new(**root);
            while let Some(cid) = walk.next().map(Cid) {
                if !seen.insert(*cid.hash()) {
                    continue;
                }
                if !self.has_block(&cid).await? {
                    absent.push(cid);
                    continue;
                }
                stored.extend((!dag::is_inline(&cid)).then_some(cid));
                if walk.needs_links(&cid) {
                    let _it_was_pinned_without_links = walk.supply(&cid, &self.block_get_stored(&cid).await?);
                }
            }
        }
        Ok((stored, absent))
    }

    /// One pin that needs a block. The type of a block below a root is `indirect through ROOT`.
    async fn pin_with(&self, cid: Cid) -> Option<Cid> {
        let mut lines = self.daemon.lines(&format!("pin/ls?stream=true&arg={cid}"), self.timeout()).await.ok()?;
        let row = self.next_row(&mut lines).await.ok()??;
        row.kind.strip_prefix("indirect through ").map_or(Some(cid), |root| root.parse().ok())
    }
}
