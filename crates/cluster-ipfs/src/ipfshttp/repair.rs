//! Repairs copies, without removing their pins, so that no garbage collection can take their good blocks.
//!
//! Kubo neither overwrites nor fetches a block that it has, and `block/rm` refuses pinned blocks. Only
//! `repo/verify?drop=true` removes them, and it reads the whole repository. Kubo's cache then lists such a block until
//! a read of it has failed.

use super::IpfsHttp;
use super::shards::is_shard;
use super::verify::{Stored, walk};
use cluster_component::errors::ConnectorError;
use cluster_component::ports::in_time;
use cluster_types::{Cid, Pin};
use dag::links::short;
use parking_lot::Mutex;
use serde::Deserialize;
use std::collections::HashSet;
use std::time::Duration;

/// The most damaged copies that are remembered, in about 35 MB. Others are found again by their next check.
const DAMAGED_MAX: usize = 1 << 20;

/// The roots of the copies that have failed a check, and were not repaired since.
#[derive(Default)]
pub(super) struct Damaged(Mutex<HashSet<u128>>);

impl Damaged {
    /// Returns whether the root was added.
    pub(super) fn insert(&self, root: &Cid) -> bool {
        let mut roots = self.0.lock();
        roots.len() < DAMAGED_MAX && roots.insert(short(root))
    }

    pub(super) fn remove(&self, root: &Cid) {
        self.0.lock().remove(&short(root));
    }

    pub(super) fn contains(&self, root: &Cid) -> bool {
        self.0.lock().contains(&short(root))
    }
}

#[derive(Deserialize)]
struct ScanRow {
    #[serde(rename = "Msg", default)]
    message: String,
}

impl IpfsHttp {
    /// Replaces the damaged and missing blocks of a copy with those of other daemons.
    pub(super) async fn repair(&self, pin: &Pin) -> Result<(), ConnectorError> {
        let replaced = |cid| async move {
            match self.unless_corrupt(cid).await? {
                Stored::Missing => self.fetch(cid).await,
                stored => Ok(stored),
            }
        };
        if walk(pin, None, replaced).await?.is_some_and(|verified| !verified.is_whole()) {
            let text = format!("the IPFS daemon has damaged new blocks of {} (check its disk)", pin.cid);
            return Err(ConnectorError::Refused(text));
        }
        if is_shard(&pin.cid, pin.max_depth) {
            self.store_cover(&pin.cid).await?;
        }
        self.damaged.remove(&pin.cid);
        Ok(())
    }

    /// Reads a block. A corrupt one is removed, so that the daemon can store it again, and then counts as missing.
    pub(super) async fn unless_corrupt(&self, cid: Cid) -> Result<Stored, ConnectorError> {
        let stored = self.stored(cid).await?;
        if !matches!(stored, Stored::Corrupt) {
            return Ok(stored);
        }
        let mut cannot_drop = self.scanning.lock().await;
        // One scan removes all corrupt blocks, so the one before may have removed this one.
        let mut stored = self.stored(cid).await?;
        if matches!(stored, Stored::Corrupt) && !*cannot_drop {
            tracing::warn!(block = %cid, "the IPFS daemon has a damaged block: scanning its repository to remove it");
            *cannot_drop = self.drop_corrupt().await?;
            stored = self.stored(cid).await?;
            // The scan can have removed blocks of other pins too.
            if matches!(stored, Stored::Missing) {
                self.report_damaged_blocks();
            }
        }
        let advice = match stored {
            Stored::Corrupt if *cannot_drop => {
                "its `ipfs repo verify` has no --drop: upgrade to Kubo 0.40 or later, or delete the file of the block"
            }
            Stored::Corrupt => "check its disk with `ipfs repo verify`, and added files with `ipfs filestore verify`",
            _ => return Ok(stored),
        };
        Err(ConnectorError::Refused(format!("the IPFS daemon cannot remove its damaged block {cid} ({advice})")))
    }

    /// Has the daemon remove all its corrupt blocks. Returns whether it is too old: then it ignores the option, and
    /// only lists them.
    async fn drop_corrupt(&self) -> Result<bool, ConnectorError> {
        let mut lines = self.daemon.lines("repo/verify?drop=true", self.timeout()).await?;
        let (mut has_found, mut has_tried) = (false, false);
        loop {
            match self.unless_halted(lines.next::<ScanRow>()).await? {
                Ok(Some(row)) if row.message.contains("was corrupt") => {
                    has_found = true;
                    has_tried |= row.message.contains("remove");
                }
                Ok(Some(_)) => {}
                // The daemon ends with an error if corrupt blocks remain.
                Ok(None) | Err(ConnectorError::Daemon(_)) => return Ok(has_found && !has_tried),
                Err(error) => return Err(error),
            }
        }
    }

    async fn fetch(&self, cid: Cid) -> Result<Stored, ConnectorError> {
        let (call, stall) = (format!("block/get?arg={cid}"), self.config.pin_timeout.get());
        let Some(fetched) = in_time(&*self.clock, stall, self.daemon.call(&call, Duration::ZERO)).await else {
            return Err(ConnectorError::Stalled(format!(
                "the block {cid} is damaged or missing, and no other daemon sent it within {} s \
                 (start a peer that has it, or add the content again)",
                stall.as_secs()
            )));
        };
        fetched?;
        // The answer can come from memory, even if the block could not be written.
        self.stored(cid).await
    }
}
