//! Real peers with embedded nodes copy content from each other, also from holders that fail and from earlier versions.

use crate::crdt_cluster::{can_choose, holders, talkative, until};
use crate::embedded::{add, disk_bytes, get};
use crate::peer::{Peer, READY, look_again, service};
use crate::place::Place;
use crate::upgrade::PROGRAMS;
use crate::{reference, tree};
use serde_json::{Value, json};
use std::path::PathBuf;
use std::process::Command;
use std::time::Instant;

/// Starts a peer with each of these programs.
pub(crate) fn cluster(programs: &[&dyn Fn() -> Command], edit: fn(&mut Value)) -> (Vec<Place>, Vec<Peer>) {
    let (mut places, mut peers) = (Vec::<Place>::new(), Vec::new());
    for program in programs {
        let place = Place::made_by(program(), &["--embedded"], "127.0.0.1");
        place.configure(&places.iter().map(|place| place.address.clone()).collect::<Vec<_>>(), |file| {
            talkative(file);
            edit(file);
        });
        peers.push(Peer::start_by(program(), place.path(), &[], READY));
        places.push(place);
    }
    peers.iter().for_each(|peer| can_choose(peer, programs.len()));
    (places, peers)
}

/// Adds a file at these peers only, and returns its CID.
pub(crate) fn add_at(peer: &Peer, places: &[Place], content: &[u8]) -> String {
    let file = places[0].path().join("file");
    std::fs::write(&file, content).expect("written");
    let (count, ids) =
        (places.len().to_string(), places.iter().map(|place| &place.id[..]).collect::<Vec<_>>().join(","));
    add(peer, &["--wait", "--rmin", &count, "--rmax", &count, "--allocations", &ids, file.to_str().expect("a path")])
}

fn pin_everywhere(peer: &Peer, cid: &str) {
    until(peer, &["pin", "ls"], |pins| pins.contains(cid));
    let run = peer.ctl(&["pin", "add", "--no-status", "--replication", "-1", cid]);
    assert_eq!(run.code, 0, "{run:?}");
}

#[test]
fn proc_a_copy_outlives_a_holder_that_is_killed_and_one_that_is_frozen() {
    let slow = |file: &mut Value| file["ipfs_connector"]["embedded"]["copy_max"] = json!("1MB");
    let (places, mut peers) = cluster(&[&service, &service, &service], slow);
    let content = tree::bytes(1, 12 << 20);
    let cid = add_at(&peers[0], &places[..2], &content);
    let has = |mib: u64| {
        let begun = Instant::now();
        while disk_bytes(places[2].path()) < mib << 20 {
            look_again(begun, format_args!("the copy does not reach {mib} MiB"));
        }
    };

    // Only one holder runs at a time, so each fault hits a stream.
    peers[1].signal("STOP");
    pin_everywhere(&peers[2], &cid);
    has(1);
    peers[0].signal("STOP");
    peers[1].signal("CONT");
    has(7);
    peers[1].kill();
    peers[0].signal("CONT");
    until(&peers[2], &["status", "--local", &cid], |status| holders(status).len() == 1);

    peers[0].kill();
    assert!(get(&peers[2], &format!("/ipfs/{cid}")) == content);
    until(&peers[2], &["health", "bandwidth"], |protocols| protocols.contains("/ipfs-cluster/dag/1.0.0"));
    assert_eq!(peers[2].last_said(|line| line.contains("pin or unpin failed")), None);
}

#[test]
fn proc_upgraded_peers_exchange_content_with_earlier_ones() {
    let Some(programs) = std::env::var_os(PROGRAMS).map(PathBuf::from) else {
        return cluster_testkit::skip(format!("{PROGRAMS} does not name the folder of an earlier version's programs"));
    };
    let (places, peers) = cluster(&[&service, &|| reference::program(&programs, "ipfs-cluster-service")], |_| {});
    for (from, to) in [(0, 1), (1, 0)] {
        let [read, pinned] = [1, 3].map(|seed| tree::bytes(seed + 4 * from as u64, 3 << 20));
        let cids = [&read, &pinned].map(|content| add_at(&peers[from], &places[from..=from], content));

        pin_everywhere(&peers[to], &cids[1]);

        until(&peers[to], &["status", &cids[1]], |status| holders(status).len() == 2);
        assert!(cids.map(|cid| get(&peers[to], &format!("/ipfs/{cid}"))) == [read, pinned]);
    }
}
