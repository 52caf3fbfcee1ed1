//! What every [`PeerMonitor`] must do.

use crate::ManualClock;
use cluster_component::component::PeerMonitor;
use cluster_component::ports::Clock;
use cluster_component::tasks::TaskScope;
use cluster_types::{Metric, PeerId, Timestamp};
use futures::{FutureExt, StreamExt};
use std::sync::Arc;
use std::time::Duration;

/// Lets other tasks do what is due, and messages arrive.
async fn settle(clock: &ManualClock) {
    crate::until_idle().await;
    clock.advance(Duration::from_millis(500));
    crate::until_idle().await;
}

/// Runs the suite with the monitors of two peers on the same network, which have not started. The first is that of
/// `me`.
///
/// # Panics
/// When a monitor violates the contract.
pub async fn run(monitors: [Arc<dyn PeerMonitor>; 2], me: PeerId, clock: &ManualClock, tasks: &TaskScope) {
    let metric = |peer: PeerId, weight: i64, secs: u64| Metric {
        name: "room".into(),
        peer,
        value: weight.to_string(),
        expire: clock.now().wall.saturating_add(Duration::from_secs(secs)),
        valid: true,
        weight,
        partitionable: false,
        received_at: Timestamp::ZERO,
    };
    for monitor in &monitors {
        Arc::clone(monitor).start(tasks).await.expect("started");
    }
    settle(clock).await;
    let [own, other] = &monitors;
    let of_me = |monitor: &Arc<dyn PeerMonitor>| monitor.latest("room").get(&me).map(|metric| metric.weight);

    // A published metric reaches its own peer and the others. The latest one wins.
    for weight in [7, 3] {
        own.publish(metric(me, weight, 60)).await.expect("published");
        settle(clock).await;
        assert_eq!((of_me(own), of_me(other)), (Some(weight), Some(weight)));
    }
    assert!(other.names().iter().any(|name| &**name == "room") && other.latest("another").is_empty());

    // An invalid metric can be queried, but is not used.
    let peer = PeerId::random();
    own.log_metric(Metric { valid: false, ..metric(peer, 5, 60) });
    assert!(!own.latest("room").contains_key(&peer));
    assert_eq!(own.latest_for("room", &peer).map(|metric| metric.valid), Some(false));

    // An expired metric is no longer used, and raises one alert.
    let (silent, mut alerts) = (PeerId::random(), own.alerts());
    own.log_metric(metric(silent, 1, 10));
    let mut told = 0;
    for _ in 0..60 {
        clock.advance(Duration::from_secs(5));
        settle(clock).await;
        while let Some(Some(alert)) = alerts.next().now_or_never() {
            told += usize::from(alert.metric.peer == silent);
        }
    }
    assert!(!own.latest("room").contains_key(&silent));
    assert_eq!(told, 1, "alerts about a peer that was lost once");
}
