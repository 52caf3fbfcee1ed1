//! Tries the disk of the daemon. Kubo answers all other questions without it, also while it hangs or is not mounted.

use super::IpfsHttp;
use super::verify::Stored;
use cluster_component::errors::ConnectorError;
use cluster_types::{Cid, IpfsPinStatus};
use parking_lot::Mutex;
use serde::Deserialize;

/// How many pins are listed to find one whose root is neither inline nor denied.
const LISTED_MAX: usize = 100;

/// The pinned root that is read, and whether that has failed the last time.
#[derive(Default)]
pub(super) struct Probe(Mutex<Option<(Cid, bool)>>);

impl Probe {
    /// Prefers the root that was pinned last, which an older state of the disk lacks. One that fails stays.
    pub(super) fn note_pinned(&self, root: Cid) {
        let mut known = self.0.lock();
        if shows_disk(&root) && !matches!(*known, Some((_, true))) {
            *known = Some((root, false));
        }
    }
}

/// Kubo writes the empty directory by itself.
fn shows_disk(root: &Cid) -> bool {
    !dag::is_inline(root) && !dag::hash::verify(root, b"\x0a\x02\x08\x01")
}

#[derive(Deserialize)]
struct Listed {
    #[serde(rename = "Cid")]
    cid: String,
}

impl IpfsHttp {
    /// Reads one pinned root, and has all copies checked when that begins to fail. It does not return while the disk hangs.
    pub(super) async fn disk_warning(&self) -> Result<Option<String>, ConnectorError> {
        let known = *self.probe.0.lock();
        let (root, has_failed) = match known {
            Some(known) if self.is_pinned(known.0).await? => known,
            _ => match self.first_root().await? {
                Some(root) => (root, false),
                None => return Ok(None),
            },
        };
        let stored = self.stored(root).await.inspect_err(|_| *self.probe.0.lock() = None)?;
        let fails = matches!(stored, Stored::Missing | Stored::Unreadable(_)) && self.is_pinned(root).await?;
        *self.probe.0.lock() = Some((root, fails));
        if fails && !has_failed {
            self.report_damaged_blocks();
        }
        Ok(fails.then(|| {
            format!(
                "the IPFS daemon cannot read the root of its pin {root}: before you unpin anything, check that its disk is \
                 mounted, and restart it, because it remembers missing blocks"
            )
        }))
    }

    async fn is_pinned(&self, root: Cid) -> Result<bool, ConnectorError> {
        Ok(self.held_how(&root, -1).await? == IpfsPinStatus::Recursive)
    }

    async fn first_root(&self) -> Result<Option<Cid>, ConnectorError> {
        let mut lines = self.daemon.lines("pin/ls?stream=true&type=recursive", self.timeout()).await?;
        for _ in 0..LISTED_MAX {
            let Some(Listed { cid }) = lines.next().await? else { break };
            if let Some(root) = cid.parse::<Cid>().ok().filter(shows_disk)
                && self.stored(root).await.is_ok()
            {
                return Ok(Some(root));
            }
        }
        Ok(None)
    }
}
