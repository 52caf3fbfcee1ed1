//! Remembers when the daemon last lacked blocks of a copy. Repairs also fill the empty mount point of a disk that is away, so
//! whole copies then do not show that it has all its other blocks.

use super::IpfsHttp;
use cluster_component::component::GcRootsPort;
use cluster_component::file::{self, PRIVATE};
use cluster_component::tasks::blocking;
use std::io::ErrorKind;
use std::time::Duration;

/// The name of an empty file in the peer's folder. Its time is that of the last loss.
const NOTE: &str = "blocks-lost";

/// A loss counts until what was unpinned before it has left the trash, and at least for this time: other peers can keep theirs longer.
const REMEMBERED_FOR: Duration = Duration::from_secs(7 * 24 * 60 * 60);

impl IpfsHttp {
    pub(super) async fn note_losses(&self) {
        let mut findings = self.findings.subscribe();
        let mut noted = 0;
        while let Some(folder) = &self.folder
            && let Ok(count) = findings.wait_for(|count| *count > noted).await.map(|count| *count)
        {
            noted = count;
            if let Err(error) = blocking(|| file::replace(&folder.join(NOTE), b"", PRIVATE)) {
                tracing::warn!(%error, "cannot note that the IPFS daemon has lost blocks");
            }
        }
    }

    pub(super) fn has_lost_blocks_lately(&self) -> bool {
        let Some(folder) = &self.folder else { return false };
        let retention = self.gc_roots.as_ref().map_or(Duration::ZERO, GcRootsPort::trash_retention);
        match blocking(|| folder.join(NOTE).metadata()?.modified()) {
            Ok(time) => time.elapsed().unwrap_or_default() < retention.max(REMEMBERED_FOR),
            Err(error) => error.kind() != ErrorKind::NotFound,
        }
    }
}
