//! How peers find and reach each other: without any configuration in one local network, and from behind routers and
//! firewalls.

use crate::crdt_cluster::{all_see, lists, talkative, until};
use crate::machines::Machines;
use crate::peer::DEADLINE;
use crate::pins::{cid, named};
use crate::place::Place;
use cluster_testkit::OutputInTime as _;
use serde_json::json;
use std::process::Command;
use std::sync::Arc;
use std::time::{Duration, Instant};

#[test]
fn proc_peers_in_one_local_network_find_each_other() {
    let Some(machines) = Machines::new().map(Arc::new) else { return };
    let places = [("one", "10.0.0.1"), ("two", "10.0.0.2")].map(|(name, ip)| {
        machines.add(name, ip);
        let place = Place::new(&[], ip).on(&machines, name);
        place.configure(&[], |file| file["cluster"]["mdns_interval"] = json!("10s"));
        place
    });

    all_see(&places.each_ref().map(Place::start), 1);
}

/// A router or firewall drops unsolicited packets. So both peers must connect at the same moment, which they agree
/// on through a peer that both can reach.
#[tokio::test(flavor = "multi_thread")]
async fn proc_peers_behind_routers_and_firewalls_connect_directly() {
    let Some(machines) = Machines::new().map(Arc::new) else { return };
    // Peers treat this network as the internet only if its addresses look public.
    machines.add("meeting", "5.5.5.1");
    machines.add_behind_router("home", "5.5.5.2", None);
    machines.add_behind_router("shared", "5.5.5.3", Some(40_001));
    machines.add_closed("closed", "5.5.5.4");
    let place = |name: &str, ip: &str, others: &[String]| {
        let place = Place::new(&[], ip).on(&machines, name);
        place.configure(others, talkative);
        place
    };
    let meeting = place("meeting", "5.5.5.1", &[]);
    let mut relay = meeting.start();
    let known = [meeting.address.clone()];
    let places = [("home", "192.168.0.2"), ("shared", "192.168.0.2"), ("closed", "5.5.5.4")]
        .map(|(name, ip)| place(name, ip, &known));
    let peers = places.each_ref().map(Place::start);

    // Each learns from the first peer that it cannot be reached, and asks it to relay.
    for peer in &peers {
        peer.hear("a relay now serves this peer");
    }
    for peer in &peers {
        until(peer, &["peers", "ls"], |answer| answer.matches("Sees 3 other peers").count() == 4);
    }
    // The logs do not show this: only the side whose own dial got through reports a hole punch.
    for (name, others) in
        [("home", ["5.5.5.3", "5.5.5.4"]), ("shared", ["5.5.5.2", "5.5.5.4"]), ("closed", ["5.5.5.2", "5.5.5.3"])]
    {
        others.into_iter().for_each(|ip| wait_for_connection(&machines, name, ip));
    }
    relay.kill();

    peers[0].client().pin(&cid(1), &named("directly")).await.expect("pinned");
    for peer in &peers {
        lists(peer, 1);
    }
}

/// Waits until a machine has a TCP connection with this address that has lasted for a second. One whose handshake fails
/// ends sooner.
fn wait_for_connection(machines: &Machines, name: &str, ip: &str) {
    let mut list = Command::new("ss");
    list.args(["--no-header", "--tcp", "--numeric", "state", "established", "dst", ip]);
    let (begun, mut before) = (Instant::now(), Vec::new());
    loop {
        let output = machines.on(name, &list).output_in_time().expect("ss runs");
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        let ends = |line: &str| line.split_whitespace().skip(2).collect::<Vec<_>>().join(" ");
        let now: Vec<String> = String::from_utf8_lossy(&output.stdout).lines().map(ends).collect();
        if now.iter().any(|connection| before.contains(connection)) {
            return;
        }
        assert!(begun.elapsed() < DEADLINE, "{name} has no direct connection with {ip}");
        before = now;
        std::thread::sleep(Duration::from_secs(1));
    }
}
