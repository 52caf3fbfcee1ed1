//! Removes peers that have the only copies, if the programs for it are installed: peers with a real Kubo, and one of
//! the reference.

use crate::crdt_cluster::{ALONE, can_choose, talkative, until};
use crate::peer::{Peer, READY};
use crate::pins::cid;
use crate::place::Place;
use crate::reference::{mixed_places, program, programs};
use cluster_testkit::real_kubo::RealKubo;
use serde_json::json;

/// The size of a pinned file. It has a few dozen blocks.
const ITEM_BYTES: usize = 8 << 20;

#[test]
fn proc_peers_with_a_real_kubo_are_drained_before_they_are_removed() {
    let _alone = ALONE.blocking_lock();
    for consensus in ["crdt", "raft"] {
        let start = || RealKubo::start("none");
        let Some(mut kubos) = (0..3).map(|_| start()).collect::<Option<Vec<_>>>() else { return };
        for (at, kubo) in kubos.iter().enumerate() {
            kubos[..at].iter().for_each(|other| {
                let id = other.ask(&["id", "-f", "<id>"]);
                let address = other.address().to_string();
                let address = address.split("/p2p/").next().expect("an address");
                kubo.run(&["swarm", "connect", &format!("{address}/p2p/{id}")]);
            });
        }
        let places = [1, 2, 3].map(|at| Place::new(&["--consensus", consensus], &format!("127.0.0.{at}")));
        let members: Vec<&str> = places.iter().map(|place| place.id.as_str()).collect();
        let addresses: Vec<String> = places.iter().map(|place| place.address.clone()).collect();
        for (at, place) in places.iter().enumerate() {
            place.configure(&addresses, |file| {
                file["cluster"]["peername"] = json!(format!("peer{}", at + 1));
                file["ipfs_connector"]["ipfshttp"]["node_multiaddress"] = json!(kubos[at].api());
                match consensus {
                    "raft" => file["consensus"]["raft"]["init_peerset"] = json!(members),
                    _ => talkative(file),
                }
            });
        }
        let mut peers = crate::raft_cluster::start_all(&places);
        peers.iter().for_each(|peer| can_choose(peer, 3));
        let content: String = (0..ITEM_BYTES / 16).map(|number| format!("{number:015}\n")).collect();
        let item = kubos[1].add(&["--pin=false"], content.as_bytes()).to_string();
        let added = peers[0].ctl(&["pin", "add", "--replication", "1", "--allocations", &places[1].id, &item]);
        assert_eq!(added.code, 0, "{added:?}");
        until(&peers[0], &["status", &item], |status| status.contains("peer2") && status.contains(": PINNED"));

        let removed = peers[0].ctl(&["peers", "rm", "peer2"]);
        assert_eq!(removed.code, 0, "{consensus}: {removed:?}");
        // The machine is switched off at once.
        peers[1].kill();
        drop(kubos.remove(1));

        assert!(kubos[0].ask(&["cat", &item]) == content.trim(), "{consensus}: another peer has all of it");
    }
}

/// A peer of the reference unpins at once what is allocated to others.
#[test]
fn proc_a_peer_of_the_reference_is_removed_after_others_have_its_content() {
    let Some(programs) = programs() else { return };
    let _alone = ALONE.blocking_lock();
    let theirs = || program(&programs, "ipfs-cluster-service");
    let (first, places) = mixed_places(theirs());
    let _first = Peer::start_by(theirs(), first.path(), &[], READY);
    let peers = places.each_ref().map(|place| Peer::start(place.path()));
    until(&peers[0], &["peers", "ls"], |answer| answer.matches("Sees 2 other peers").count() == 3);
    peers.iter().for_each(|peer| can_choose(peer, 3));
    until(&peers[0], &["state"], |answer| answer.contains(&first.id)); // The bridge is open.
    let items: Vec<String> = (1..=20).map(|number| cid(number).to_string()).collect();
    for item in &items {
        let added = peers[0].ctl(&["pin", "add", "--wait", "--replication", "1", "--allocations", &first.id, item]);
        assert!(added.code == 0 && first.kubo.world().recursive.contains(item), "{added:?}");
    }

    let removed = peers[0].ctl(&["peers", "rm", &first.id]);

    assert_eq!(removed.code, 0, "{removed:?}");
    for item in &items {
        let pin = peers[0].ctl(&["pin", "ls", item]).stdout;
        assert!(!pin.contains(&first.id), "{pin}");
        let held = places.iter().any(|place| place.kubo.world().recursive.contains(item));
        assert!(held, "{item} is pinned at a peer that is left: {pin}");
    }
}

/// The way back to the reference. The command contacts each peer that it removes.
#[test]
fn proc_our_last_peer_leaves_its_pins_at_a_peer_of_the_reference() {
    let Some(programs) = programs() else { return };
    let _alone = ALONE.blocking_lock();
    let theirs = || program(&programs, "ipfs-cluster-service");
    let (first, places) = mixed_places(theirs());
    let reference = Peer::start_by(theirs(), first.path(), &[], READY);
    let peers = places.each_ref().map(|place| Peer::start(place.path()));
    peers.iter().for_each(|peer| can_choose(peer, 3));
    until(&peers[0], &["state"], |answer| answer.contains(&first.id)); // The bridge is open.

    for (number, (peer, place)) in (1..).zip(peers.iter().zip(&places)) {
        let item = cid(number).to_string();
        assert_eq!(peer.ctl(&["pin", "add", "--no-status", &item]).code, 0);

        let removed = peer.ctl(&["peers", "rm", &place.id]);

        assert!(removed.code == 0 && removed.stderr.contains("can be switched off"), "{removed:?}");
        assert!(reference.ctl(&["pin", "ls"]).stdout.contains(&item));
    }
}

#[test]
fn proc_a_peer_of_the_reference_keeps_its_copy_until_the_new_holder_has_one() {
    let Some(programs) = programs() else { return };
    let _alone = ALONE.blocking_lock();
    let theirs = || program(&programs, "ipfs-cluster-service");
    let (first, places) = mixed_places(theirs());
    let reference = Peer::start_by(theirs(), first.path(), &[], READY);
    let peers = places.each_ref().map(|place| Peer::start(place.path()));
    peers.iter().for_each(|peer| can_choose(peer, 3));
    let item = cid(1).to_string();
    places.iter().for_each(|place| place.kubo.world().refuse_pins = Some("not found".into()));
    // `--wait` would end with the first error of another peer.
    assert_eq!(reference.ctl(&["pin", "add", "--no-status", &item]).code, 0);
    until(&reference, &["status", "--local", &item], |status| status.contains(": PINNED"));
    until(&peers[0], &["pin", "ls"], |pins| pins.contains(&item));

    let moved = peers[0].ctl(&["pin", "add", "-n", "moved", "-r", "1", "--allocations", &places[0].id, &item]);
    assert!(moved.stdout.contains(&item), "{moved:?}");
    until(&reference, &["pin", "ls"], |pins| pins.contains("moved"));
    until(&reference, &["status", "--local", &item], |status| status.contains(": PINNED"));

    places[0].kubo.world().refuse_pins = None;
    peers[0].ctl(&["recover", "--local", &item]);
    until(&reference, &["pin", "ls"], |pins| pins.contains(&places[0].id));
    until(&reference, &["status", "--local", &item], |_| !first.kubo.world().recursive.contains(&item));
    assert!(places[0].kubo.world().recursive.contains(&item));
}

#[test]
fn proc_damage_that_a_collection_finds_at_a_peer_of_the_reference_counts_until_one_succeeds() {
    let Some(programs) = programs() else { return };
    let _alone = ALONE.blocking_lock();
    let theirs = || program(&programs, "ipfs-cluster-service");
    let (first, places) = mixed_places(theirs());
    let _reference = Peer::start_by(theirs(), first.path(), &[], READY);
    let peers = places.each_ref().map(|place| Peer::start(place.path()));
    peers.iter().for_each(|peer| can_choose(peer, 3));
    // A Go peer collects nothing while a member still looks for its roots.
    until(&peers[0], &["health"], |health| health.starts_with("ok"));
    let body = r#"{"Error":"could not retrieve links for bafkqaaa"}"#.into();
    let damage = cluster_testkit::kubo::Scripted { status: 200, headers: Vec::new(), body };
    first.kubo.world().scripted.insert("POST /api/v0/repo/gc?stream-errors=true".into(), damage);

    for is_damaged in [true, false] {
        peers[0].ctl(&["ipfs", "gc"]);

        let health = peers[0].ctl(&["health"]);
        assert_eq!(health.stdout.contains("a Go peer does not repair"), is_damaged, "{health:?}");
    }
}
