//! Checks copies. Kubo returns the bytes on its disk without hashing them, so each block is read and hashed here.

use super::IpfsHttp;
use super::shards::is_shard;
use async_trait::async_trait;
use bytes::Bytes;
use cluster_component::component::{CheckPass, Pace, Verified};
use cluster_component::errors::ConnectorError;
use cluster_component::refusal::{DaemonRefusal, RefusalCause};
use cluster_component::tasks::blocking;
use cluster_types::{Cid, IpfsPinStatus, Pin};
use dag::check::{CheckWalk, Checked};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// The number of blocks that a walk reads at a time. They are all that it has in memory.
const READS_AT_ONCE: usize = 8;

/// Blocks of this size are hashed without holding up the other tasks of the thread.
const LARGE_BYTES: usize = 512 << 10;

pub(super) const HIDDEN: &str =
    "the IPFS daemon does not let this peer read blocks: allow /api/v0/block/get there, or at its proxy";

/// The commands that show whether a copy still exists, with arguments for which they read nothing: the CID is empty.
const CHECKS: [(&str, &str); 2] = [("pin/ls", "arg=bafkqaaa&type=direct"), ("block/get", "arg=bafkqaaa&offline=true")];

/// What the daemon has of a block.
#[derive(Debug)]
pub(super) enum Stored {
    /// Bytes that match the CID.
    Good(Bytes),
    /// Bytes whose hash function is not known here.
    Unchecked(Bytes),
    /// Nothing.
    Missing,
    /// Other bytes.
    Corrupt,
    /// A file that it cannot read at the moment, with its error. The bytes can be good.
    Unreadable(String),
    /// Not known: the daemon does not let this peer read blocks.
    Hidden,
    /// Not known: the daemon has no command that reads blocks.
    Unsupported,
}

impl Stored {
    /// Whether a pin that needs this block cannot be read.
    pub(super) fn is_damage(&self) -> bool {
        matches!(self, Self::Missing | Self::Corrupt | Self::Unreadable(_))
    }

    pub(super) fn of(cid: &Cid, data: Bytes) -> Self {
        let matches = || super::hashes::matches(cid, &data);
        match if data.len() >= LARGE_BYTES { blocking(matches) } else { matches() } {
            Some(true) => Self::Good(data),
            Some(false) => Self::Corrupt,
            None => Self::Unchecked(data),
        }
    }
}

/// A check of many copies.
pub(super) struct Pass {
    connector: Arc<IpfsHttp>,
    checked: Checked,
}

impl Pass {
    pub(super) fn new(connector: Arc<IpfsHttp>) -> Self {
        Self { connector, checked: Checked::default() }
    }
}

#[async_trait]
impl CheckPass for Pass {
    async fn verify(&self, pin: &Pin, pace: Option<Pace>) -> Result<Option<Verified>, ConnectorError> {
        // Its damage can be younger than what the pass has read.
        let checked = (!self.connector.damaged.contains(&pin.cid)).then(|| self.checked.clone());
        self.connector.verify_pin(pin, pace, checked).await
    }
}

impl IpfsHttp {
    /// Checks a copy, and remembers whether it needs a repair. `None`: not all of it can be checked.
    pub(super) async fn verify_pin(
        &self,
        pin: &Pin,
        pace: Option<Pace>,
        checked: Option<Checked>,
    ) -> Result<Option<Verified>, ConnectorError> {
        let has_damage = &AtomicBool::new(false);
        let read = |cid| async move {
            let stored = self.stored_of(pin.cid, cid).await?;
            // At once, because the check can fail or be cancelled later. It ends here if this is the root.
            if stored.is_damage() && cid != pin.cid {
                has_damage.store(true, Ordering::Relaxed);
                self.note_damaged(pin, Some(cid));
            }
            match stored {
                // A refusal can be a passing one, so it must not let the copy count at its word.
                Stored::Hidden => Err(ConnectorError::Forbidden(HIDDEN.into())),
                stored => Ok(stored),
            }
        };
        let mut verified = match walk(pin, pace, checked, read).await {
            Err(_) if has_damage.load(Ordering::Relaxed) => {
                return Ok(Some(Verified { damaged: 1, ..Verified::default() }));
            }
            verified => verified?,
        };
        if let Some(verified) = verified.as_mut().filter(|verified| verified.is_whole()) {
            verified.damaged = u64::from(self.cover_is_damaged(pin).await?);
        }
        match verified {
            Some(found) if found.is_whole() => self.damaged.remove(&pin.cid),
            // Content that is neither stored nor pinned needs no repair: an ordinary pin fetches it faster.
            Some(found) if found.blocks == 0 && self.is_absent(pin).await? => {}
            Some(found) => self.note_damaged(pin, (found.blocks == 0).then_some(pin.cid)),
            None => {}
        }
        Ok(verified)
    }

    /// Has all copies checked if the damage of this one is news, or that of the block.
    pub(super) fn note_damaged(&self, pin: &Pin, block: Option<Cid>) {
        let is_new_block = block.is_some_and(|block| self.damaged_blocks.insert(&block));
        if self.damaged.insert(&pin.cid) || is_new_block {
            self.report_damaged_blocks();
        }
    }

    /// A warning for each of [`CHECKS`] that does not reach the daemon's commands. Its ping shows a daemon that is down.
    pub(super) async fn refused_checks(&self) -> Vec<String> {
        let mut warnings = Vec::new();
        for check @ (command, _) in CHECKS {
            if let Some(error) = self.refusal_of(check).await {
                warnings.push(format!("lost copies go unnoticed, because the IPFS daemon or its proxy refuses /api/v0/{command}: allow it ({error})"));
            }
        }
        warnings
    }

    /// A proxy whose daemon is away refuses every command, so reads are tried before and after one that passes.
    pub(super) async fn refuses_only_reads(&self) -> bool {
        let [list, read] = CHECKS;
        self.refusal_of(read).await.is_some()
            && self.refusal_of(list).await.is_none()
            && self.refusal_of(read).await.is_some()
    }

    async fn refusal_of(&self, (command, arguments): (&str, &str)) -> Option<ConnectorError> {
        let error = self.daemon.call(&format!("{command}?{arguments}"), self.timeout()).await.err()?;
        matches!(error.refusal(), Some(RefusalCause::Forbidden | RefusalCause::Other)).then_some(error)
    }

    /// Reads a block without the network. Whoever meets a bad one has all copies checked. Only the caller knows whether one
    /// that is missing should be there.
    pub(super) async fn stored(&self, cid: Cid) -> Result<Stored, ConnectorError> {
        self.read_block(cid).await.inspect(|stored| self.note_read(cid, stored))
    }

    /// Reads a block for a client or another peer. That notices damage too.
    pub(super) async fn get_block(&self, cid: Cid, arguments: &str) -> Result<Bytes, ConnectorError> {
        let answer = self.daemon.call(&format!("block/get?arg={cid}{arguments}"), self.timeout()).await;
        match answer.as_ref().map_err(ConnectorError::refusal) {
            Ok(data) => self.note_read(cid, &Stored::of(&cid, data.clone())),
            // The error can be that of a fetch.
            Err(Some(RefusalCause::Failed | RefusalCause::WrongHash)) => drop(self.stored(cid).await),
            Err(_) => {}
        }
        answer
    }

    fn note_read(&self, cid: Cid, stored: &Stored) {
        match stored {
            Stored::Good(_) | Stored::Unchecked(_) => self.damaged_blocks.remove(&cid),
            Stored::Corrupt | Stored::Unreadable(_) if self.damaged_blocks.insert(&cid) => self.report_damaged_blocks(),
            _ => {}
        }
    }

    async fn read_block(&self, cid: Cid) -> Result<Stored, ConnectorError> {
        if dag::is_inline(&cid) {
            return Ok(Stored::Good(Bytes::copy_from_slice(cid.hash().digest())));
        }
        let call = format!("block/get?arg={cid}&offline=true");
        match self.unless_halted(self.daemon.call(&call, Duration::ZERO)).await? {
            Ok(data) => Ok(Stored::of(&cid, data)),
            Err(error) => match error.refusal() {
                Some(cause) if cause.is_absent() => Ok(Stored::Missing),
                Some(RefusalCause::Forbidden) => Ok(Stored::Hidden),
                Some(RefusalCause::NotImplemented) => Ok(Stored::Unsupported),
                Some(RefusalCause::WrongHash) => Ok(Stored::Corrupt),
                Some(RefusalCause::Failed) => {
                    Ok(Stored::Unreadable(DaemonRefusal::message_in(&error.to_string()).into()))
                }
                // A denied block, too, must neither be repaired nor let its copy count as checked.
                _ => Err(error),
            },
        }
    }

    async fn is_absent(&self, pin: &Pin) -> Result<bool, ConnectorError> {
        Ok(matches!(self.stored(pin.cid).await?, Stored::Missing)
            && self.held_how(&pin.cid, pin.max_depth).await? == IpfsPinStatus::Unpinned)
    }

    /// Whether the list that protects the blocks of a shard from garbage collection is damaged.
    async fn cover_is_damaged(&self, pin: &Pin) -> Result<bool, ConnectorError> {
        let cover = if is_shard(&pin.cid, pin.max_depth) { self.cover_here(&pin.cid).await? } else { None };
        let Some(cover) = cover else { return Ok(false) };
        Ok(self.stored(Cid(cover.list.cid)).await?.is_damage()
            && self.held_as(cover.root, "recursive").await? == IpfsPinStatus::Recursive)
    }
}

/// Reads the blocks of a pin with `read`, except for those that are `checked`. `None`: no damage was found, but some blocks
/// or links could not be checked.
pub(super) async fn walk<F: Future<Output = Result<Stored, ConnectorError>>>(
    pin: &Pin,
    pace: Option<Pace>,
    checked: Option<Checked>,
    read: impl Fn(Cid) -> F,
) -> Result<Option<Verified>, ConnectorError> {
    let mut walk = CheckWalk::new(*pin.cid, u32::try_from(pin.max_depth).ok(), checked);
    let (mut reads, mut verified, mut is_checked) = (FuturesUnordered::new(), Verified::default(), true);
    loop {
        while reads.len() < READS_AT_ONCE
            && let Some(cid) = walk.next()
        {
            let stored = read(Cid(cid));
            reads.push(async move { (cid, stored.await) });
        }
        let Some((cid, stored)) = reads.next().await else { break };
        let data = match stored? {
            Stored::Good(data) => {
                verified.blocks += 1;
                verified.bytes += data.len() as u64;
                is_checked &= walk.supply(&cid, &data).is_ok();
                data
            }
            Stored::Unchecked(data) => {
                is_checked = false;
                let _not_checked_anyway = walk.supply_unchecked(&cid, &data);
                data
            }
            Stored::Missing | Stored::Corrupt | Stored::Unreadable(_) => {
                verified.damaged += 1;
                continue;
            }
            Stored::Hidden | Stored::Unsupported => {
                is_checked = false;
                continue;
            }
        };
        if let Some(pace) = &pace {
            pace(data.len() as u64).await;
        }
    }
    if is_checked && verified.is_whole() {
        walk.found_whole();
    }
    Ok((is_checked || !verified.is_whole()).then_some(verified))
}
