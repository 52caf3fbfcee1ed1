//! Embedded nodes behind routers, in a network whose addresses look public. Each is a cluster of its own.

use crate::crdt_cluster::until;
use crate::embedded::add;
use crate::machines::Machines;
use crate::peer::Peer;
use crate::place::Place;
use cluster_testkit::real_kubo::RealKubo;
use serde_json::json;
use std::process::Command;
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

/// A node behind a router that has a file, and the relay through which others find it.
struct Offer {
    machines: Arc<Machines>,
    bootstrap: [String; 1],
    cid: String,
    giver: Peer,
    _relay: Peer,
    _places: [Place; 2],
}

impl Offer {
    fn new(listen: &str) -> Option<Self> {
        let machines = Arc::new(Machines::new()?);
        machines.add("relay", "5.5.5.1");
        machines.add_behind_router("giver", "5.5.5.2", None);
        let (of_relay, relay) = start(&machines, "relay", "5.5.5.1", listen, &[]);
        let id: serde_json::Value = serde_json::from_str(&relay.ctl(&["--enc", "json", "id"]).stdout).expect("JSON");
        let bootstrap = [format!("/ip4/5.5.5.1/{listen}/p2p/{}", id["ipfs"]["id"].as_str().expect("an ID"))];
        let (place, giver) = start(&machines, "giver", "192.168.0.2", listen, &bootstrap);
        let file = place.path().join("file");
        std::fs::write(&file, crate::tree::bytes(1, FILE_BYTES)).expect("written");
        until(&giver, &["id"], |answer| answer.contains("p2p-circuit"));
        let cid = add(&giver, &["--wait", file.to_str().expect("text")]);
        Some(Self { machines, bootstrap, cid, giver, _relay: relay, _places: [of_relay, place] })
    }
}

fn content_passes_two_routers(listen: &str) {
    let Some(offer) = Offer::new(listen) else { return };
    offer.machines.add_behind_router("taker", "5.5.5.3", None);
    let (_place, taker) = start(&offer.machines, "taker", "192.168.0.2", listen, &offer.bootstrap);

    let pinned = taker.ctl(&["pin", "add", "--wait", "--wait-timeout", "100s", &offer.cid]);

    assert_eq!(pinned.code, 0, "{pinned:?}");
    offer.giver.hear("cannot be reached directly");
}

fn kubo_fetches_through_a_router(listen: &str) {
    let Some(offer) = RealKubo::program().and_then(|_| Offer::new(listen)) else { return };
    offer.machines.add("kubo", "5.5.5.3");
    let (own, bootstrap) = (json!([format!("/ip4/5.5.5.3/{listen}")]).to_string(), json!(offer.bootstrap).to_string());
    let launcher = offer.machines.on("kubo", &Command::new("env"));
    let settings = [("Addresses.Swarm", &own[..]), ("Bootstrap", &bootstrap[..])];
    let kubo = RealKubo::start_by(Some(&launcher), "dht", &settings).expect("there is a program");

    let read = kubo.command(&["--timeout", "100s", "cat", &offer.cid]).output().expect("ipfs runs");

    assert!(read.stdout == crate::tree::bytes(1, FILE_BYTES), "{}", String::from_utf8_lossy(&read.stderr));
}

#[test]
fn proc_embedded_nodes_behind_routers_exchange_content_by_tcp() {
    content_passes_two_routers("tcp/4001");
}

#[test]
fn proc_embedded_nodes_behind_routers_exchange_content_by_quic() {
    content_passes_two_routers("udp/4001/quic-v1");
}

#[test]
fn proc_a_kubo_finds_and_fetches_content_behind_a_router_by_tcp() {
    kubo_fetches_through_a_router("tcp/4001");
}

#[test]
fn proc_a_kubo_finds_and_fetches_content_behind_a_router_by_quic() {
    kubo_fetches_through_a_router("udp/4001/quic-v1");
}
