//! Real peers trim their logs while a member is away, and keep the bridge for peers of the reference.

use crate::crdt_cluster::{ALONE, all_see, places, talkative, until};
use crate::peer::{Peer, READY};
use crate::pins::cid;
use crate::place::Place;
use crate::reference::{program, programs};
use cluster_types::{Cid, HistoryInfo, StateInfo};
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// Trims the log after a few changes, and waits only a few seconds for absent peers.
pub(crate) fn eager(file: &mut Value) {
    talkative(file);
    file["consensus"]["crdt"]["compact_after"] = json!(10);
    file["consensus"]["crdt"]["history_retention"] = json!("8s");
    file["cluster"]["monitor_ping_interval"] = json!("1s");
}

/// Waits until the history of a peer is right, and returns it.
pub(crate) fn history_is(peer: &Peer, right: impl Fn(&HistoryInfo) -> bool) -> HistoryInfo {
    let read = |answer: &str| serde_json::from_str::<StateInfo>(answer).ok()?.history;
    read(&until(peer, &["--enc=json", "state"], |answer| read(answer).is_some_and(|history| right(&history))))
        .expect("right")
}

/// Whether the log was trimmed, and there is no bridge.
pub(crate) fn is_compact(history: &HistoryInfo) -> bool {
    history.generation > 0 && history.stage == cluster_types::CompactionStage::Idle && history.compacts_at == 16
}

/// The CIDs for which the daemon of a peer has got `pin/rm`.
pub(crate) fn unpinned_at(place: &Place) -> Vec<Cid> {
    place.kubo.world().unpinned.iter().map(|cid| cid.parse().expect("a CID")).collect()
}

fn pin(peer: &Peer, number: u8, name: &str) {
    let pinned = peer.ctl(&["pin", "add", "--no-status", "--name", name, &cid(number).to_string()]);
    assert_eq!(pinned.code, 0, "{pinned:?}");
}

fn unpin(peer: &Peer, number: u8) {
    let unpinned = peer.ctl(&["pin", "rm", "--no-status", &cid(number).to_string()]);
    assert_eq!(unpinned.code, 0, "{unpinned:?}");
}

/// Makes a trim due, and leaves the pinset as it was.
pub(crate) fn churn(peer: &Peer) {
    for _ in 0..10 {
        pin(peer, 255, "passing");
        unpin(peer, 255);
    }
}

/// Waits until a peer has exactly the pins with these numbers and names.
fn has(peer: &Peer, expected: &[(u8, &str)]) {
    has_exactly(peer, &expected.iter().map(|(number, name)| (cid(*number), (*name).to_owned())).collect());
}

pub(crate) fn has_exactly(peer: &Peer, names: &BTreeMap<Cid, String>) {
    let expected: BTreeMap<_, _> = names.iter().map(|(cid, name)| (json!(cid).to_string(), json!(name))).collect();
    until(peer, &["--enc=json", "pin", "ls"], |answer| {
        let pins = serde_json::Deserializer::from_str(answer).into_iter::<Value>().flatten();
        pins.map(|pin| (pin["cid"].to_string(), pin["name"].clone())).collect::<BTreeMap<_, _>>() == expected
    });
}

#[test]
fn proc_a_member_that_misses_a_trim_merges_its_changes_and_brings_nothing_back() {
    let _alone = ALONE.blocking_lock();
    let places = places(4, eager);
    let mut peers: Vec<Peer> = places[..3].iter().map(Place::start).collect();
    all_see(&peers, 2);
    (1..=5).for_each(|number| pin(&peers[0], number, "old"));
    peers.iter().for_each(|peer| has(peer, &[(1, "old"), (2, "old"), (3, "old"), (4, "old"), (5, "old")]));
    peers[..2].iter_mut().for_each(Peer::kill);
    unpin(&peers[2], 1);
    pin(&peers[2], 2, "changed alone");
    unpin(&peers[2], 3);
    pin(&peers[2], 6, "added alone");
    peers[2].kill();

    (peers[0], peers[1]) = (places[0].start(), places[1].start());
    pin(&peers[1], 3, "changed by the others");
    unpin(&peers[1], 4);
    churn(&peers[0]);
    peers[..2].iter().for_each(|peer| drop(history_is(peer, is_compact)));
    peers[1].kill();
    (peers[1], peers[2]) = (places[1].start(), places[2].start());
    peers.push(places[3].start());

    for peer in &peers {
        has(peer, &[(2, "changed alone"), (3, "changed by the others"), (5, "old"), (6, "added alone")]);
    }
    peers.iter_mut().for_each(|peer| assert!(peer.stop().success()));
}

/// The first peer of the reference joins after a trim. The second joins after the bridge was closed, and then the first
/// returns with its old DAG.
#[test]
fn proc_peers_of_the_reference_can_join_at_any_time_and_never_unpin_a_living_pin() {
    let Some(programs) = programs() else { return };
    let _alone = ALONE.blocking_lock();
    // The bridge must stay for as long as pubsub offers its old announcements.
    let places = places(2, |file| {
        eager(file);
        file["cluster"]["pubsub"]["heartbeat_interval"] = json!("500ms");
    });
    let ours: Vec<Peer> = places.iter().map(Place::start).collect();
    let theirs = [3, 4].map(|number| {
        let place = Place::made_by(program(&programs, "ipfs-cluster-service"), &[], &format!("127.0.0.{number}"));
        place.configure(&[places[0].address.clone(), places[1].address.clone()], eager);
        place
    });
    pin(&ours[0], 10, "old");
    for (place, number) in [&theirs[0], &theirs[1], &theirs[0]].into_iter().zip(10..) {
        pin(&ours[0], 1, "living");
        pin(&ours[0], number + 10, "old");
        churn(&ours[1]);
        history_is(&ours[1], is_compact);
        let mut peer = Peer::start_by(program(&programs, "ipfs-cluster-service"), place.path(), &[], READY);
        has(&peer, &[(1, "living"), (number, "old"), (number + 10, "old")]);
        let is_named = |line: &str| line.contains(&place.id) && line.contains("runs Go IPFS Cluster");
        until(&ours[0], &["state"], |answer| answer.lines().any(is_named));
        until(&peer, &["status", "--local"], |answer| answer.matches(": PINNED").count() == 3);

        unpin(&ours[0], number);
        unpin(&peer, number + 10);
        pin(&peer, number + 1, "old");
        for (at, name) in [(&ours[1], "ours"), (&peer, "theirs"), (&ours[0], "ours again")] {
            pin(at, 1, name);
            ours.iter().chain([&peer]).for_each(|peer| has(peer, &[(1, name), (number + 1, "old")]));
        }
        let unpinned = unpinned_at(place);
        assert!(unpinned.contains(&cid(number)) && !unpinned.contains(&cid(1)), "{unpinned:?}");
        assert!(peer.stop().success());
        ours.iter().for_each(|peer| drop(history_is(peer, is_compact)));
    }
}
