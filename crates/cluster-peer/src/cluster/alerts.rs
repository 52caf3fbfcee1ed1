//! Keeps the alerts about peers that stop reporting, for the API.

use super::{ALERTS_MAX, MainCluster};
use futures::StreamExt;
use std::sync::Arc;

impl MainCluster {
    /// Keeps the alerts of the monitor.
    pub(super) async fn collect_alerts(self: Arc<Self>) {
        let mut alerts = self.parts.monitor.alerts();
        while let Some(alert) = alerts.next().await {
            if self.config.follower_mode {
                continue;
            }
            let (metric, peer) = (&alert.metric.name, alert.metric.peer);
            tracing::warn!(
                name = self.roster.name_of(&peer),
                "a peer has stopped reporting: metric alert for {metric}: Peer: {peer}."
            );
            let mut kept = self.alerts.lock();
            if kept.len() == ALERTS_MAX {
                kept.pop_back();
            }
            kept.push_front(alert);
        }
    }
}
