//! The history of real peers is compacted while they run: with a member that is away for too long, and with peers of
//! the reference.

use crate::crdt_cluster::{ALONE, all_see, places, talkative, until};
use crate::peer::{Peer, READY};
use crate::pins::cid;
use crate::place::Place;
use crate::reference::{program, programs};
use cluster_types::{HistoryInfo, StateInfo};
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// Compacts after a few changes, and waits only a few seconds for absent members.
pub(crate) fn eager(file: &mut Value) {
    talkative(file);
    file["consensus"]["crdt"]["compact_after"] = json!(30);
    file["consensus"]["crdt"]["history_retention"] = json!("8s");
    file["cluster"]["monitor_ping_interval"] = json!("1s");
}

/// Waits until the history of a peer is right, and returns it.
pub(crate) fn history_is(peer: &Peer, right: impl Fn(&HistoryInfo) -> bool) -> HistoryInfo {
    let read = |answer: &str| serde_json::from_str::<StateInfo>(answer).ok()?.history;
    read(&until(peer, &["--enc=json", "state"], |answer| read(answer).is_some_and(|history| right(&history))))
        .expect("right")
}

pub(crate) fn is_compact(history: &HistoryInfo) -> bool {
    history.generation > 0
        && history.stage == cluster_types::CompactionStage::Idle
        && history.entries < history.compacts_at
}

fn pin(peer: &Peer, number: u8, name: &str) {
    let pinned = peer.ctl(&["pin", "add", "--no-status", "--name", name, &cid(number).to_string()]);
    assert_eq!(pinned.code, 0, "{pinned:?}");
}

fn unpin(peer: &Peer, number: u8) {
    let unpinned = peer.ctl(&["pin", "rm", "--no-status", &cid(number).to_string()]);
    assert_eq!(unpinned.code, 0, "{unpinned:?}");
}

/// Makes a compaction due, and leaves the pinset as it was.
pub(crate) fn churn(peer: &Peer) {
    for _ in 0..10 {
        pin(peer, 255, "passing");
        unpin(peer, 255);
    }
}

/// Waits until a peer has exactly the pins with these numbers and names.
fn has(peer: &Peer, expected: &[(u8, &str)]) {
    let expected: BTreeMap<_, _> =
        expected.iter().map(|(number, name)| (json!(cid(*number)).to_string(), json!(name))).collect();
    until(peer, &["--enc=json", "pin", "ls"], |answer| {
        let pins = serde_json::Deserializer::from_str(answer).into_iter::<Value>().flatten();
        pins.map(|pin| (pin["cid"].to_string(), pin["name"].clone())).collect::<BTreeMap<_, _>>() == expected
    });
}

#[test]
fn proc_a_member_that_misses_a_compaction_merges_its_changes_and_brings_nothing_back() {
    let _alone = ALONE.blocking_lock();
    let places = places(4, eager);
    let mut peers: Vec<Peer> = places[..3].iter().map(Place::start).collect();
    all_see(&peers, 2);
    (1..=5).for_each(|number| pin(&peers[0], number, "old"));
    peers.iter().for_each(|peer| has(peer, &[(1, "old"), (2, "old"), (3, "old"), (4, "old"), (5, "old")]));
    peers[..2].iter_mut().for_each(Peer::kill);
    unpin(&peers[2], 1);
    pin(&peers[2], 2, "changed alone");
    pin(&peers[2], 3, "changed alone");
    pin(&peers[2], 6, "added alone");
    peers[2].kill();

    (peers[0], peers[1]) = (places[0].start(), places[1].start());
    pin(&peers[1], 3, "changed by the others");
    unpin(&peers[1], 4);
    churn(&peers[0]);
    history_is(&peers[0], is_compact);
    peers[1].kill();
    (peers[1], peers[2]) = (places[1].start(), places[2].start());
    peers.push(places[3].start());

    for peer in &peers {
        has(peer, &[(2, "changed alone"), (3, "changed by the others"), (5, "old"), (6, "added alone")]);
        history_is(peer, is_compact);
    }
    peers.iter_mut().for_each(|peer| assert!(peer.stop().success()));
}

#[test]
fn proc_state_names_the_absent_member_and_its_removal_lets_compaction_begin() {
    let _alone = ALONE.blocking_lock();
    let places = places(2, |file| {
        eager(file);
        file["consensus"]["crdt"]["history_retention"] = json!("720h");
    });
    let mut peers: Vec<Peer> = places.iter().map(Place::start).collect();
    all_see(&peers, 1);
    history_is(&peers[0], |history| history.waits_for.is_empty());
    peers[1].kill();
    until(&peers[0], &["state"], |answer| {
        answer.contains(&format!("Waits for:   peer2 ({}) is absent since", places[1].id))
    });

    churn(&peers[0]);
    until(&peers[0], &["state"], |answer| answer.contains("Compaction:  due"));
    assert_eq!(peers[0].ctl(&["peers", "rm", &places[1].id]).code, 0);

    assert!(history_is(&peers[0], is_compact).entries < 5);
    assert!(peers[0].stop().success());
}

/// One peer of the reference is a member before the first compaction, one joins while the pins are copied, and one
/// after the end.
#[test]
fn proc_peers_of_the_reference_can_join_before_during_and_after_a_compaction() {
    let Some(programs) = programs() else { return };
    let _alone = ALONE.blocking_lock();
    let places = places(2, |file| {
        eager(file);
        file["consensus"]["crdt"]["rebroadcast_interval"] = json!("8s");
    });
    let ours: Vec<Peer> = places.iter().map(Place::start).collect();
    let theirs = [3, 4, 5].map(|number| {
        let place = Place::made_by(program(&programs, "ipfs-cluster-service"), &[], &format!("127.0.0.{number}"));
        place.configure(&[places[0].address.clone(), places[1].address.clone()], eager);
        place
    });
    (1..=2).for_each(|number| pin(&ours[0], number, "old"));
    for (place, number) in theirs.iter().zip(2..) {
        match number {
            2 => {}
            3 => drop(history_is(&ours[0], |history| history.stage == cluster_types::CompactionStage::Copying)),
            _ => ours.iter().for_each(|peer| drop(history_is(peer, is_compact))),
        }
        let mut peer = Peer::start_by(program(&programs, "ipfs-cluster-service"), place.path(), &[], READY);
        has(&peer, &[(1, "old"), (number, "old")]);
        churn(&ours[1]);
        let is_named = |line: &str| line.contains(&place.id) && line.contains("runs Go IPFS Cluster");
        until(&ours[0], &["state"], |answer| answer.lines().any(is_named));

        // Removals reach it, whatever it has merged, and so do its own.
        unpin(&ours[0], number);
        pin(&peer, number + 1, "old");
        unpin(&peer, 1);
        ours.iter().chain([&peer]).for_each(|peer| has(peer, &[(number + 1, "old")]));
        pin(&peer, 1, "old");
        ours.iter().for_each(|peer| has(peer, &[(1, "old"), (number + 1, "old")]));
        assert_eq!(history_is(&ours[0], |_| true).generation > 0, number == 4);
        assert!(peer.stop().success());
        assert_eq!(ours[0].ctl(&["peers", "rm", &place.id]).code, 0);
    }
    ours.iter().for_each(|peer| drop(history_is(peer, is_compact)));
    ours.iter().for_each(|peer| has(peer, &[(1, "old"), (5, "old")]));
}
