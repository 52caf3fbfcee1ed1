//! Looks for the root of each copy of this peer: after each start of the daemon, and then regularly. Kubo does not notice a disk in
//! an older state, and no sample is sure to.

use super::IpfsHttp;
use super::verify::Stored;
use cluster_component::component::IpfsConnector;
use cluster_component::errors::ClusterError;
use cluster_component::ports::{in_time, sleep};
use cluster_component::rpc::{Cluster, PinTracker, Target};
use cluster_types::TrackerStatus;
use cluster_types::integrity::ConfirmRequest;
use futures::TryStreamExt;
use std::time::Duration;

/// The tracker starts after the connector.
const FIRST_AFTER: Duration = Duration::from_secs(2);

/// The pause after a pass is at least this long, and this many times as long as the pass.
const PAUSE_MIN: Duration = Duration::from_secs(30);
const PAUSE_PER_PASS: u32 = 100;

impl IpfsHttp {
    pub(super) async fn watch_roots(&self) {
        let mut restarts = self.restarts.subscribe();
        sleep(&*self.clock, FIRST_AFTER).await;
        let mut has_started = true;
        loop {
            let begun = self.clock.now().mono;
            let pause = match self.look_for_roots(has_started).await {
                Ok(()) => PAUSE_MIN.max((self.clock.now().mono - begun) * PAUSE_PER_PASS),
                // `health` reports a daemon that does not answer, or refuses.
                Err(_) => PAUSE_MIN,
            };
            has_started = in_time(&*self.clock, pause, restarts.changed()).await.is_some();
        }
    }

    /// A daemon that has been running answers from a cache whether it has a block, so that must be read then.
    async fn look_for_roots(&self, has_started: bool) -> Result<(), ClusterError> {
        let occasion = self.clock.now().wall.unix_nanos().cast_unsigned();
        // A list of the daemon's pins would hold up its changes for the whole pass.
        let mut pages = self.rpc.stream::<Cluster::StatusAllLocal>(Target::Local, TrackerStatus::PINNED);
        while let Some(page) = pages.try_next().await? {
            for cid in page.into_iter().map(|info| info.cid) {
                if has_started && self.has_block(&cid).await == Ok(true) {
                    continue;
                }
                match self.stored(cid).await {
                    // The check records the damage, unless the pin was removed meanwhile.
                    Ok(stored) if stored.is_damage() => {
                        let request =
                            ConfirmRequest { by: self.rpc.me(), occasion, cids: vec![cid], versions: Vec::new() };
                        self.rpc.call::<PinTracker::Confirm>(Target::Local, request).await?;
                    }
                    Ok(Stored::Hidden | Stored::Unsupported) => return Ok(()),
                    Err(error) if !error.is_blocked() => return Err(error.into()),
                    _ => {}
                }
            }
        }
        Ok(())
    }
}
