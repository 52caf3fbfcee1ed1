//! Raft between distant machines, with the default configuration.

use crate::links::linked;
use crate::peer::DEADLINE;
use crate::raft_cluster::{pin_until, start_all};
use serde_json::json;
use std::time::Duration;

#[tokio::test]
async fn proc_raft_works_over_a_round_trip_of_300_ms_also_after_a_pause_and_without_a_member() {
    let linked =
        linked(3, &["--consensus", "raft"], |file, members| file["consensus"]["raft"]["init_peerset"] = json!(members));
    let Some((places, links)) = linked else { return };
    let mut peers = start_all(&places);
    let delays: Option<Vec<_>> = (0..3).map(|peer| links.delay(peer, Duration::from_millis(150))).collect();
    let Some(_delays) = delays else { return };
    assert!(pin_until(&peers[0], 1, DEADLINE).await >= Duration::from_millis(300), "the delay has no effect");

    links.cut(0, &[1, 2]);
    links.cut(1, &[2]);
    tokio::time::timeout(Duration::from_secs(3), pin_until(&peers[0], 2, DEADLINE)).await.expect_err("no majority");
    links.mend();
    for peer in &peers {
        pin_until(peer, 3, DEADLINE).await;
    }

    let led = peers[0].last_said(|line| line.contains("raft has a leader")).expect("a leader");
    let leader = places.iter().position(|place| led.contains(&place.id)).expect("a member");
    peers[leader].kill();
    pin_until(&peers[(leader + 1) % 3], 4, DEADLINE).await;
}
