//! Embedded nodes behind routers, in a network whose addresses look public. Each is a cluster of its own.

use crate::crdt_cluster::until;
use crate::embedded::add;
use crate::machines::Machines;
use crate::peer::Peer;
use crate::place::Place;
use serde_json::json;
use std::sync::Arc;

/// More than a relay passes on.
const FILE_BYTES: usize = 2 << 20;

fn start(machines: &Arc<Machines>, name: &str, ip: &str, listen: &str, bootstrap: &[String]) -> (Place, Peer) {
    let place = Place::new(&[], ip).on(machines, name);
    place.configure(&[], |file| {
        // The first node is reachable because its operator says so; nobody has tried it yet.
        let announced: Vec<String> = bootstrap.is_empty().then(|| format!("/ip4/{ip}/{listen}")).into_iter().collect();
        let swarm = json!({
            "enabled": true, "listen_multiaddresses": [format!("/ip4/0.0.0.0/{listen}")],
            "announce_multiaddresses": announced, "bootstrap": bootstrap, "upnp": false,
        });
        file["ipfs_connector"] = json!({ "embedded": { "swarm": swarm } });
    });
    let peer = place.start();
    (place, peer)
}

fn content_passes_two_routers(listen: &str) {
    let Some(machines) = Machines::new().map(Arc::new) else { return };
    machines.add("relay", "5.5.5.1");
    machines.add_behind_router("giver", "5.5.5.2", None);
    machines.add_behind_router("taker", "5.5.5.3", None);
    let (_place, relay) = start(&machines, "relay", "5.5.5.1", listen, &[]);
    let id: serde_json::Value = serde_json::from_str(&relay.ctl(&["--enc", "json", "id"]).stdout).expect("JSON");
    let bootstrap = [format!("/ip4/5.5.5.1/{listen}/p2p/{}", id["ipfs"]["id"].as_str().expect("an ID"))];
    let [(place, giver), (_other, taker)] =
        ["giver", "taker"].map(|name| start(&machines, name, "192.168.0.2", listen, &bootstrap));
    let file = place.path().join("file");
    std::fs::write(&file, crate::tree::bytes(1, FILE_BYTES)).expect("written");
    until(&giver, &["id"], |answer| answer.contains("p2p-circuit"));

    let cid = add(&giver, &["--wait", file.to_str().expect("text")]);
    let pinned = taker.ctl(&["pin", "add", "--wait", "--wait-timeout", "100s", &cid]);

    assert_eq!(pinned.code, 0, "{pinned:?}");
    giver.hear("cannot be reached directly");
}

#[test]
fn proc_embedded_nodes_behind_routers_exchange_content_by_tcp() {
    content_passes_two_routers("tcp/4001");
}

#[test]
fn proc_embedded_nodes_behind_routers_exchange_content_by_quic() {
    content_passes_two_routers("udp/4001/quic-v1");
}
