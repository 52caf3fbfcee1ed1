//! Repairs copies, without removing their pins, so that no garbage collection can take their good blocks.
//!
//! Kubo neither overwrites nor fetches a block that it has, and `block/rm` refuses pinned blocks. Only
//! `repo/verify?drop=true` removes them, and it reads the whole repository. Kubo's cache then lists such a block until
//! a read of it has failed. That command also deletes every file that it cannot read, so it runs only after a scan
//! without the option has found none.

use super::IpfsHttp;
use super::shards::is_shard;
use super::verify::{Stored, walk};
use cluster_component::errors::ConnectorError;
use cluster_component::ports::in_time;
use cluster_component::refusal::{RefusalCause, SCAN_FINDING, SCAN_REMOVAL};
use cluster_types::{Cid, Pin};
use dag::links::short;
use parking_lot::Mutex;
use serde::Deserialize;
use std::collections::HashSet;
use std::time::Duration;

/// The most damaged copies, or blocks, that are remembered, in about 35 MB. Others are found again by their next check.
const DAMAGED_MAX: usize = 1 << 20;

/// The blocks, or the roots of the copies, that have failed a check, and were not repaired since.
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

/// Why the last scan has removed nothing. As long as that holds, another one would be in vain.
#[derive(Debug, Clone, Copy)]
pub(super) enum Obstacle {
    /// The daemon ignores the option.
    TooOld,
    /// It cannot read this block.
    Unreadable(Cid),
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
                // No check need have seen that it is missing, and other pins can need it too.
                Stored::Missing => self.fetch(cid).await.inspect_err(|_| self.note_damaged(pin, Some(cid))),
                stored => Ok(stored),
            }
        };
        if walk(pin, None, None, replaced).await?.is_some_and(|verified| !verified.is_whole()) {
            let text = format!("the IPFS daemon has damaged new blocks of {} (check its disk)", pin.cid);
            return Err(ConnectorError::Refused(text));
        }
        if is_shard(&pin.cid, pin.max_depth) {
            self.store_cover(&pin.cid).await?;
        }
        self.damaged.remove(&pin.cid);
        Ok(())
    }

    /// Removes the corrupt blocks of a pin that has failed: the daemon would follow their links in each attempt. The error says
    /// why one stays.
    pub(super) async fn clear_way(&self, pin: &Pin, failure: &ConnectorError) -> Result<(), ConnectorError> {
        let can_be_the_cause = matches!(failure, ConnectorError::Stalled(_))
            || matches!(failure.refusal(), Some(RefusalCause::Failed | RefusalCause::WrongHash));
        if can_be_the_cause
            && !self.damaged.contains(&pin.cid)
            && let Err(refusal @ ConnectorError::Refused(_)) =
                walk(pin, None, None, |cid| self.unless_corrupt(cid)).await
        {
            return Err(refusal);
        }
        Ok(())
    }

    /// Reads a block. A corrupt one is removed, so that the daemon can store it again, and then counts as missing.
    pub(super) async fn unless_corrupt(&self, cid: Cid) -> Result<Stored, ConnectorError> {
        let stored = self.readable(cid).await?;
        if !matches!(stored, Stored::Corrupt) {
            return Ok(stored);
        }
        let mut obstacle = self.scanning.lock().await;
        // One scan removes all corrupt blocks, so the one before may have removed this one.
        let mut stored = self.readable(cid).await?;
        if let Some(Obstacle::Unreadable(other)) = *obstacle
            && !matches!(self.stored(other).await?, Stored::Unreadable(_))
        {
            *obstacle = None;
        }
        if matches!(stored, Stored::Corrupt) && obstacle.is_none() {
            tracing::warn!(block = %cid, "the IPFS daemon has a damaged block: scanning its repository to remove it");
            *obstacle = self.drop_corrupt().await?;
            stored = self.readable(cid).await?;
            // The scan can have removed blocks of other pins too.
            if matches!(stored, Stored::Missing) {
                self.report_damaged_blocks();
            }
        }
        let advice = match (&stored, *obstacle) {
            (Stored::Corrupt, Some(Obstacle::TooOld)) => {
                "its `ipfs repo verify` has no --drop: upgrade to Kubo 0.40 or later, or delete the file of the block"
                    .into()
            }
            (Stored::Corrupt, Some(Obstacle::Unreadable(other))) => format!(
                "it would also delete the block {other}, which it cannot read: see `ipfs repo verify`, and correct or \
                 delete that file"
            ),
            (Stored::Corrupt, None) => {
                "check its disk with `ipfs repo verify`, and added files with `ipfs filestore verify`".into()
            }
            _ => return Ok(stored),
        };
        Err(ConnectorError::Refused(format!("the IPFS daemon cannot remove its damaged block {cid} ({advice})")))
    }

    /// Reads a block, and fails if the daemon cannot read its file.
    async fn readable(&self, cid: Cid) -> Result<Stored, ConnectorError> {
        match self.stored(cid).await? {
            Stored::Unreadable(reason) => Err(ConnectorError::Refused(format!(
                "the IPFS daemon cannot read its block {cid}: {reason} (correct that, or delete the file if it is beyond \
                 repair, and the block is fetched again)"
            ))),
            stored => Ok(stored),
        }
    }

    /// Has the daemon remove all its corrupt blocks, unless it would remove others too.
    async fn drop_corrupt(&self) -> Result<Option<Obstacle>, ConnectorError> {
        let mut has_found = false;
        let mut unreadable = None;
        let check = |finding: &str| {
            has_found = true;
            if RefusalCause::of_message(finding) != RefusalCause::WrongHash {
                unreadable.get_or_insert_with(|| finding.to_owned());
            }
        };
        self.scan("repo/verify", check).await?;
        if let Some(finding) = unreadable {
            let block = finding.split(' ').find_map(|word| word.parse().ok());
            let unknown = || ConnectorError::Refused(format!("the scan of the IPFS daemon reports: {finding}"));
            return block.map(|block| Some(Obstacle::Unreadable(block))).ok_or_else(unknown);
        }
        if !has_found {
            return Ok(None);
        }
        let mut is_ignored = false;
        self.scan("repo/verify?drop=true", |finding| is_ignored |= !finding.contains(SCAN_REMOVAL)).await?;
        Ok(is_ignored.then_some(Obstacle::TooOld))
    }

    /// Passes on what the daemon says about each block that it calls corrupt.
    async fn scan(&self, call: &str, mut found: impl FnMut(&str)) -> Result<(), ConnectorError> {
        let mut lines = self.daemon.lines(call, self.timeout()).await?;
        loop {
            match self.unless_halted(lines.next::<ScanRow>()).await? {
                Ok(Some(row)) if row.message.contains(SCAN_FINDING) => found(&row.message),
                Ok(Some(_)) => {}
                Ok(None) => return Ok(()),
                // The daemon ends with an error if corrupt blocks remain.
                Err(error) if error.refusal() == Some(RefusalCause::Failed) => return Ok(()),
                Err(error) => return Err(error),
            }
        }
    }

    async fn fetch(&self, cid: Cid) -> Result<Stored, ConnectorError> {
        let (call, stall) = (format!("block/get?arg={cid}"), self.config.pin_timeout.get());
        let Some(fetched) = in_time(&*self.clock, stall, self.daemon.call(&call, Duration::ZERO)).await else {
            return Err(ConnectorError::Stalled(format!(
                "the block {cid} is damaged or missing, and no other daemon sent it within {} s \
                 (start a peer that has it, add the content again, or restart the daemon if the file is back)",
                stall.as_secs()
            )));
        };
        fetched?;
        // The answer can come from memory, even if the block could not be written.
        self.stored(cid).await
    }
}
