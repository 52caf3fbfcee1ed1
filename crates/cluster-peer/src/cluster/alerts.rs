//! Peers that stop sending pings: keeps the alerts about them for the API. Their pins, and those of draining peers, are
//! moved to other peers at the right time.

use super::{ALERTS_MAX, MainCluster};
use cluster_component::ports::sleep;
use cluster_types::Alert;
use futures::StreamExt;
use std::sync::Arc;
use std::time::Duration;

/// The wait after the first attempt that could not move all pins. It doubles after each further one, up to the interval
/// at which the pins are checked anyway.
const HEAL_AGAIN_MIN: Duration = Duration::from_secs(2);

/// After this many attempts in a row that have left pins to other peers, this peer moves them itself.
const LEFT_TO_OTHERS_MAX: u32 = 3;

impl MainCluster {
    /// Keeps the alerts of the monitor, and wakes [`keep_healing`](Self::keep_healing) when a peer is lost.
    pub(super) async fn collect_alerts(self: Arc<Self>) {
        let mut alerts = self.parts.monitor.alerts();
        while let Some(alert) = alerts.next().await {
            if self.config.follower_mode {
                continue;
            }
            let (metric, peer) = (&alert.metric.name, alert.metric.peer);
            tracing::warn!(
                name = self.name_of(&peer),
                "a peer has stopped reporting: metric alert for {metric}: Peer: {peer}."
            );
            if alert.metric.name == "ping" {
                self.lost.notify_one();
            }
            let mut kept = self.alerts.lock();
            if kept.len() == ALERTS_MAX {
                kept.pop_back();
            }
            kept.push_front(alert);
        }
    }

    pub(super) fn kept_alerts(&self) -> Vec<Alert> {
        self.alerts.lock().iter().cloned().collect()
    }

    /// Moves the pins of draining and lost peers to other peers: when one begins to drain or is lost, and also at regular
    /// intervals, because earlier there may have been no peer to take the pins, or no peer running that noticed the loss.
    pub(super) async fn keep_healing(self: Arc<Self>) {
        if self.config.follower_mode {
            return;
        }
        let interval = self.config.state_sync_interval.get();
        // A peer gets no alert about peers that were lost before it started, so it also checks without one. It waits an
        // interval first, because after a restart of the whole cluster some peers come minutes later.
        let mut knows_lost = false;
        let (begun, mut wait, mut again, mut left_to_others) =
            (self.parts.clock.now().mono, interval, HEAL_AGAIN_MIN, 0);
        loop {
            // If several are ready, the notifications are handled first, since they reset the wait. All lead to the same
            // check.
            tokio::select! {
                biased;
                () = self.lost.notified() => (knows_lost, again) = (true, HEAL_AGAIN_MIN),
                () = self.drains.notified() => again = HEAL_AGAIN_MIN,
                () = sleep(&*self.parts.clock, wait) => {}
            }
            if self.parts.consensus.is_catching_up() {
                // Moving outdated pins would undo the changes made in the meantime.
                wait = HEAL_AGAIN_MIN;
                continue;
            }
            knows_lost |= self.parts.clock.now().mono >= begun + interval;
            let replaces_lost = knows_lost && !self.config.disable_repinning;
            let healed = self.heal(replaces_lost, left_to_others >= LEFT_TO_OTHERS_MAX).await;
            left_to_others = if matches!(&healed, Ok(healed) if healed.of_others > 0) { left_to_others + 1 } else { 0 };
            (wait, again) = match &healed {
                Ok(healed) if healed.short + healed.of_others == 0 => (interval, HEAL_AGAIN_MIN),
                // The peers that could take the pins may not have published their metrics yet, so retry soon.
                _ => (again.min(interval), (again * 2).min(interval)),
            };
            match healed {
                Ok(healed) => {
                    wait = healed.again_in.map_or(wait, |again_in| wait.min(again_in));
                    if healed.moved + healed.short > 0 {
                        tracing::info!(
                            moved = healed.moved,
                            short = healed.short,
                            "checked pins of draining and lost peers"
                        );
                    }
                }
                Err(error) => tracing::warn!(%error, "cannot reallocate the pins of draining and lost peers"),
            }
        }
    }
}
