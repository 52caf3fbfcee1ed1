//! Tests the events about copies.

use super::cluster::{Cluster, cid, copies};
use super::peer::{Setup, setup};
use cluster_component::component::Pins as _;
use cluster_types::event::EventKind::{PinDegraded, PinReplicated};
use cluster_types::event::FeedRequest;
use cluster_types::{GoDuration, Pin};
use futures::StreamExt;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;

#[test]
fn a_pin_is_degraded_however_briefly_its_lost_holder_was_a_member() {
    // The feed looks at the members every 10 s, so one of these peers comes and goes unseen.
    for joins_after in 0..10 {
        let setup = Setup { ping_interval: GoDuration::from_secs(1), ..setup(2, 2) };
        let mut cluster = Cluster::of(2, &setup);
        let seen = Arc::new(Mutex::new(Vec::new()));
        let (mut pages, kinds) =
            (cluster.ask(0, |c| async move { c.changes(FeedRequest::default()) }), Arc::clone(&seen));
        cluster.scheduler.spawner(0).spawn(
            "reader",
            Box::pin(async move {
                while let Some(page) = pages.next().await {
                    kinds.lock().extend(page.expect("events").iter().map(|event| event.kind));
                }
            }),
        );
        cluster.run(20 + joins_after);
        cluster.add_peer(setup);
        let pin = |c: Arc<cluster_peer::cluster::MainCluster>| async move { c.pin(Pin::new(cid(1), copies(3))).await };
        let step = || cluster.scheduler.run_for(Duration::from_millis(100));
        assert!((0..600).any(|_| cluster.ask(0, pin).inspect_err(|_| step()).is_ok()));
        assert!((0..600).inspect(|_| step()).any(|_| seen.lock().contains(&PinReplicated)));

        cluster.crash(2);
        cluster.run(60);

        assert!(seen.lock().contains(&PinDegraded), "{joins_after}: {:?}", seen.lock());
    }
}
