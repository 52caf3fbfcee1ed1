//! Looks for the root of each copy of this peer, also of a kept one: after each start of the daemon, and then regularly. Kubo does not notice a disk in
//! an older state, and no sample is sure to.

use super::IpfsHttp;
use super::verify::Stored;
use cluster_component::backoff::Backoff;
use cluster_component::component::IpfsConnector;
use cluster_component::errors::ClusterError;
use cluster_component::ports::{in_time, sleep};
use cluster_component::rpc::{Cluster, PinTracker, Target};
use cluster_types::copies::CopyState;
use cluster_types::integrity::{ConfirmRequest, NOT_KNOWN};
use cluster_types::{Cid, IpfsPinStatus, PinInfo, TrackerStatus};
use futures::{FutureExt, TryStreamExt};
use std::time::Duration;

/// The pauses before a pass, and before its retries. The tracker starts after the connector.
const DELAYS: Backoff = Backoff::new(Duration::from_secs(1), PAUSE_MIN);

/// The pause after a pass is at least this long, and this long for each root. Reading one takes about a millisecond.
const PAUSE_MIN: Duration = Duration::from_secs(30);
const PAUSE_PER_ROOT: Duration = Duration::from_millis(50);

/// How long a health report waits for the pass after a start.
const AWAITED_FOR: Duration = Duration::from_secs(3);

const UNFINISHED: &str =
    "yet whether the IPFS daemon still has the roots of its pins: they are being looked for since a start";

impl IpfsHttp {
    pub(super) async fn watch_roots(&self) {
        let mut restarts = self.restarts.subscribe();
        // Without a peer, there are no copies.
        while self.gc_roots.is_some() {
            self.are_roots_unknown.send_replace(true);
            // Order: what an earlier process of the daemon had proves nothing.
            tokio::select! {
                biased;
                _ = restarts.changed() => {}
                () = self.keep_looking_for_roots() => {}
            }
        }
    }

    pub(super) async fn roots_warning(&self) -> Option<String> {
        let mut are_unknown = self.are_roots_unknown.subscribe();
        let known = are_unknown.wait_for(|are_unknown| !are_unknown).map(drop);
        in_time(&*self.clock, AWAITED_FOR, known).await.is_none().then(|| format!("{NOT_KNOWN} {UNFINISHED}"))
    }

    async fn keep_looking_for_roots(&self) {
        let mut delays = DELAYS;
        loop {
            sleep(&*self.clock, delays.next_pause()).await;
            match self.look_for_roots().await {
                Ok(count) => {
                    self.are_roots_unknown.send_replace(false);
                    delays.reset();
                    sleep(&*self.clock, PAUSE_MIN.max(PAUSE_PER_ROOT * count)).await;
                }
                // `health` reports a daemon that does not answer, or refuses.
                Err(error) => tracing::debug!(%error, "cannot look for the roots of the copies, retrying"),
            }
        }
    }

    /// Returns how many there are.
    async fn look_for_roots(&self) -> Result<u32, ClusterError> {
        self.rpc.call::<Cluster::HasPinset>(Target::Local, ()).await?;
        let has_started = *self.are_roots_unknown.borrow();
        // A tracker without an index on disk begins with all its copies queued.
        let own = if has_started { TrackerStatus::PINNED | TrackerStatus::PIN_QUEUED } else { TrackerStatus::PINNED };
        // A check of the latest copies can have found one damaged before this pass.
        let statuses = TrackerStatus::REMOTE
            | if has_started { own | TrackerStatus::PIN_ERROR | TrackerStatus::PINNING } else { own };
        let is_here = |PinInfo { cid, status, .. }: &PinInfo| match status.status {
            TrackerStatus::REMOTE => CopyState::of(status.status, &status.error) == CopyState::Kept,
            other => own.intersects(other) || self.damaged.contains(cid),
        };
        // A list of the daemon's pins would hold up its changes for the whole pass.
        let mut pages = self.rpc.stream::<Cluster::StatusAllLocal>(Target::Local, statuses);
        let mut count = 0_u32;
        while let Some(page) = pages.try_next().await? {
            for cid in page.into_iter().filter(is_here).map(|info| info.cid) {
                count = count.saturating_add(1);
                // Later, the daemon answers that from a cache.
                if has_started && self.has_block(&cid).await == Ok(true) {
                    continue;
                }
                match self.stored_of(cid, cid).await {
                    Ok(stored) if stored.is_damage() => self.report_root(cid).await?,
                    Ok(Stored::Hidden | Stored::Unsupported) => return Ok(count),
                    Err(error) if !error.is_blocked() => return Err(error.into()),
                    _ => {}
                }
            }
        }
        Ok(count)
    }

    /// The probe and the check both read it again: its pin can have been made or removed meanwhile.
    async fn report_root(&self, cid: Cid) -> Result<(), ClusterError> {
        let held = self.held_how(&cid, 0).await?;
        if held != IpfsPinStatus::Unpinned {
            self.probe.note_suspect(cid, held == IpfsPinStatus::Direct);
        }
        let occasion = self.clock.now().wall.unix_nanos().cast_unsigned();
        let request = ConfirmRequest { by: self.rpc.me(), occasion, cids: vec![cid], versions: Vec::new() };
        Ok(self.rpc.call::<PinTracker::Confirm>(Target::Local, request).await.map(drop)?)
    }
}
