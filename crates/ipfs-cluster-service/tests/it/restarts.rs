//! Restarts of one peer after the other, as in an upgrade.

use crate::links::linked;
use crate::pins::cid;
use crate::raft_cluster::start_all;
use cluster_types::PinOptions;
use futures::future::try_join_all;
use serde_json::json;

#[tokio::test]
async fn proc_a_peer_that_is_ready_after_a_restart_accepts_pins_that_need_others() {
    for consensus in ["crdt", "raft"] {
        let linked = linked(3, &["--consensus", consensus], |file, members| {
            let key = if consensus == "raft" { "init_peerset" } else { "trusted_peers" };
            file["consensus"][consensus][key] = json!(members);
        });
        let Some((places, _links)) = linked else { return };
        let mut peers = start_all(&places);
        let options = PinOptions { replication_factor_min: 2, replication_factor_max: 2, ..PinOptions::default() };
        for ((peer, place), first) in peers.iter_mut().zip(&places).zip([0, 50, 100]) {
            assert!(peer.stop().success());
            *peer = place.start();

            let (client, cids) = (peer.client(), (first..first + 50).map(cid).collect::<Vec<_>>());
            let pins = try_join_all(cids.iter().map(|cid| client.pin(cid, &options))).await.expect(consensus);

            assert!(pins.iter().all(|pin| pin.allocations.len() == 2));
        }
    }
}
