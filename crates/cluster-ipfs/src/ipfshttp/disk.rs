//! Tries the disk of the daemon. Kubo keeps its pins and its blocks apart, starts without the latter, and answers all other
//! questions while their disk hangs or is not mounted.

use super::IpfsHttp;
use super::pins::cid_of_pin;
use super::verify::Stored;
use cluster_component::errors::ConnectorError;
use cluster_component::refusal::RefusalCause;
use cluster_types::{Cid, IpfsPinStatus, Pin};
use parking_lot::Mutex;

/// How many pins of each type are listed for a sample, and how many it has. That is enough to notice an empty disk.
const LISTED_MAX: usize = 100;
const SAMPLED_MAX: usize = 8;

/// A pin of the daemon. That of a shard is listed under another CID than that of its node.
#[derive(Clone)]
struct Root {
    cid: Cid,
    listed: String,
    kind: &'static str,
}

/// The root that is read, and whether that has failed the last time.
#[derive(Default)]
pub(super) struct Probe(Mutex<Option<(Root, bool)>>);

impl Probe {
    /// Prefers the root that was pinned last, which an older state of the disk lacks. One that fails stays.
    pub(super) fn note_pinned(&self, pin: &Pin) {
        let mut known = self.0.lock();
        if pin.max_depth <= 0 && shows_disk(&pin.cid) && !matches!(*known, Some((_, true))) {
            let kind = if pin.max_depth == 0 { "direct" } else { "recursive" };
            *known = Some((Root { cid: pin.cid, listed: pin.cid.to_string(), kind }, false));
        }
    }
}

impl IpfsHttp {
    /// Reads one pinned root, and has all copies checked when that begins to fail. It does not return while the disk hangs.
    pub(super) async fn disk_warning(&self) -> Result<Option<String>, ConnectorError> {
        let known = self.probe.0.lock().clone();
        let has_failed = matches!(known, Some((_, true)));
        let mut tried = self.try_first(known.map(|(root, _)| root)).await?;
        if tried.is_none() {
            tried = self.try_first(self.sample().await?).await?;
        }
        self.probe.0.lock().clone_from(&tried);
        let Some((Root { cid, .. }, true)) = tried else { return Ok(None) };
        if !has_failed {
            self.report_damaged_blocks();
        }
        Ok(Some(format!(
            "the IPFS daemon cannot read the root of its pin {cid}: before you unpin anything, check that its disk is \
             mounted, and restart it, because it remembers missing blocks"
        )))
    }

    /// Reads a few roots, and has all copies checked if one is missing.
    pub(super) async fn try_sample(&self) -> Result<(), ConnectorError> {
        for root in self.sample().await? {
            if matches!(self.stored(root.cid).await, Ok(Stored::Missing)) {
                self.report_damaged_blocks();
                break;
            }
        }
        Ok(())
    }

    /// The first of these roots that is still pinned and not denied, and whether reading it fails.
    async fn try_first(&self, roots: impl IntoIterator<Item = Root>) -> Result<Option<(Root, bool)>, ConnectorError> {
        for root in roots {
            let tried = async { Ok((self.stored(root.cid).await?, self.held_as(&root.listed, root.kind).await?)) };
            match tried.await {
                Ok((_, IpfsPinStatus::Unpinned)) => {}
                Ok((stored, _)) => {
                    return Ok(Some((
                        root,
                        matches!(stored, Stored::Missing | Stored::Corrupt | Stored::Unreadable(_)),
                    )));
                }
                Err(error) if ConnectorError::refusal(&error) == Some(RefusalCause::Blocked) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(None)
    }

    async fn sample(&self) -> Result<Vec<Root>, ConnectorError> {
        let mut roots = Vec::new();
        for kind in ["recursive", "direct"] {
            let mut lines = self.daemon.lines(&format!("pin/ls?stream=true&type={kind}"), self.timeout()).await?;
            for _ in 0..LISTED_MAX {
                let Some(row) = self.next_row(&mut lines).await? else { break };
                roots.extend(cid_of_pin(&row.cid).ok().filter(shows_disk).map(|cid| Root {
                    cid,
                    listed: row.cid,
                    kind,
                }));
                if roots.len() == SAMPLED_MAX {
                    return Ok(roots);
                }
            }
        }
        Ok(roots)
    }
}

/// Kubo writes the empty directory by itself.
fn shows_disk(root: &Cid) -> bool {
    !dag::is_inline(root) && !dag::hash::verify(root, b"\x0a\x02\x08\x01")
}
