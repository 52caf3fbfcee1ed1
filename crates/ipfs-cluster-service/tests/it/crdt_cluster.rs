//! Three crdt peers, each a process: they join, replicate, add content to other peers, and recover. One joins late, and
//! one is cut off for a while.

use crate::links::linked;
use crate::peer::{Peer, look_again};
use crate::pins::{cid, named};
use crate::place::Place;
use serde_json::{Value, json};
use std::time::Instant;

/// Held by tests of several peers that depend on timing. They would slow each other down.
pub(crate) static ALONE: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());

/// Fast announcements, but patience with slow peers on a busy machine: a peer whose metric has expired cannot get pins.
pub(crate) fn talkative(file: &mut Value) {
    file["consensus"]["crdt"]["trusted_peers"] = json!(["*"]);
    file["consensus"]["crdt"]["rebroadcast_interval"] = json!("2s");
    file["informer"]["disk"]["metric_ttl"] = json!("10s");
}

/// Notices quickly that a peer is gone, too.
fn hasty(file: &mut Value) {
    talkative(file);
    file["cluster"]["repinning_delay"] = json!("0s");
    file["cluster"]["monitor_ping_interval"] = json!("1s");
    file["monitor"]["pubsubmon"]["check_interval"] = json!("1s");
}

/// Peers at 127.0.0.1 and the following addresses. Each knows those before it.
pub(crate) fn places(count: u8, edit: fn(&mut Value)) -> Vec<Place> {
    let mut places: Vec<Place> = Vec::new();
    for number in 1..=count {
        let place = Place::new(&[], &format!("127.0.0.{number}"));
        let others: Vec<String> = places.iter().map(|place| place.address.clone()).collect();
        place.configure(&others, |file| {
            edit(file);
            file["cluster"]["peername"] = json!(format!("peer{number}"));
        });
        places.push(place);
    }
    places
}

/// Runs a command until its output is right, and returns that.
pub(crate) fn until(peer: &Peer, args: &[&str], right: impl Fn(&str) -> bool) -> String {
    let begun = Instant::now();
    loop {
        let answer = peer.ctl(args);
        if right(&answer.stdout) {
            return answer.stdout;
        }
        look_again(begun, format_args!("{args:?}: {answer:?}"));
    }
}

pub(crate) fn all_see(peers: &[Peer], others: usize) {
    let sees = format!("Sees {others} other peers");
    for peer in peers {
        until(peer, &["peers", "ls"], |answer| answer.matches(&sees).count() == others + 1);
    }
}

pub(crate) fn holders(status: &str) -> Vec<&str> {
    let lines = status.lines().filter(|line| line.contains(": PINNED"));
    lines.filter_map(|line| line.trim_start_matches([' ', '>']).split_whitespace().next()).collect()
}

/// Waits until `count` peers can get a pin, which means that this peer has all metrics that allocation needs from them.
pub(crate) fn can_choose(peer: &Peer, count: usize) {
    for metric in ["freespace", "tag:group"] {
        until(peer, &["health", "metrics", metric], |answer| {
            answer.lines().count() == count && !answer.contains(" ago")
        });
    }
}

pub(crate) fn lists(peer: &Peer, count: usize) {
    until(peer, &["pin", "ls"], |answer| answer.lines().count() == count);
}

#[test]
fn proc_removing_a_peer_that_nothing_lists_fails_only_if_it_was_never_known() {
    let _alone = ALONE.blocking_lock();
    let places = places(2, |file| {
        hasty(file);
        file["consensus"]["crdt"]["trusted_peers"] = json!([]);
    });
    let mut peers: Vec<Peer> = places.iter().map(Place::start).collect();
    until(&peers[0], &["health"], |health| health.contains("peer2"));
    let (stopped, unknown) = (places[1].id.as_str(), cluster_types::PeerId::random().to_string());
    // A peer lists the missing members that it has seen since its start.
    for peer in peers.iter_mut().rev() {
        peer.stop();
    }
    let peer = places[0].start();

    for (id, flags, code, words) in [
        (stopped, &[][..], 0, "warning"),
        (stopped, &[], 0, "warning"),
        (&unknown, &[], 1, "no known peer"),
        (&unknown, &["--force"], 0, "warning"),
    ] {
        let removed = peer.ctl(&[&["peers", "rm"], flags, &[id]].concat());

        assert!(removed.code == code && removed.stdout.is_empty() && removed.stderr.contains(words), "{removed:?}");
        let progress = peer.ctl(&["--enc", "json", "peers", "drain", id, "--status"]).stdout;
        assert_eq!(serde_json::from_str::<Value>(&progress).expect("JSON")["removes"], code == 0, "{progress}");
    }
}

#[test]
fn proc_a_removal_names_the_member_that_has_missed_it() {
    let places = places(5, hasty);
    let mut peers: Vec<Peer> = places.iter().map(Place::start).collect();
    can_choose(&peers[0], 5);
    peers[4].kill();
    until(&peers[0], &["health"], |health| health.contains("is missing"));
    peers[3].kill();

    let removed = peers[0].ctl(&["peers", "rm", &places[4].id]);

    let warnings = Vec::from_iter(removed.stderr.lines().filter(|line| line.contains("accepts the changes of")));
    assert!(removed.code == 0 && matches!(warnings[..], [line] if line.contains("peer4")), "{removed:?}");
}

#[test]
fn proc_a_member_is_found_again_that_was_down_while_the_others_were_replaced() {
    let places = places(2, hasty);
    let mut peers: Vec<Peer> = places.iter().map(Place::start).collect();
    can_choose(&peers[0], 2);
    peers[1].stop();
    until(&peers[0], &["health"], |health| health.contains("is missing"));
    let successor = Place::new(&[], "127.0.0.3");
    successor.configure(&[places[0].address.clone()], hasty);
    let mut new = successor.start();
    until(&new, &["health"], |health| health.contains("peer2"));
    peers[0].kill();
    new.stop();

    let _returned = peers[1].again();
    let new = new.again();

    until(&new, &["health"], |health| health.contains("peer2 | present"));
}

/// The keys of the reference are valid, and make nobody wait.
#[tokio::test(flavor = "multi_thread")]
async fn proc_pins_with_batching_are_visible_and_durable_at_once() {
    let place = Place::new(&[], "127.0.0.1");
    place.configure(&[], |file| {
        file["consensus"]["crdt"]["batching"] = json!({"max_batch_size": 500, "max_batch_age": "1h"});
    });
    let mut peer = Peer::start(place.path());
    peer.client().pin(&cid(1), &named("first")).await.expect("pinned");
    peer.client().unpin(&cid(1)).await.expect("unpinned");
    peer.client().pin(&cid(2), &named("second")).await.expect("pinned");
    assert!(peer.ctl(&["pin", "ls"]).stdout.contains("second"));
    peer.kill();

    let peer = peer.again();

    peer.client().unpin(&cid(2)).await.expect("it was there");
    assert!(peer.client().unpin(&cid(1)).await.is_err(), "it was unpinned before");
}

/// Only the joining peer knows the addresses of the others, which do not know each other. So it must not stop at the
/// first address that works, which can be its own.
#[test]
fn proc_a_peer_joins_all_bootstrap_peers_even_those_that_start_later() {
    let _alone = ALONE.blocking_lock();
    let [late, joining, early] = [1, 2, 3].map(|number| Place::new(&[], &format!("127.0.0.{number}")));
    [&late, &joining, &early].into_iter().for_each(|place| place.configure(&[], talkative));
    let list = [&joining.address, &early.address, &late.address].map(String::as_str).join(",");
    let mut peers = vec![Peer::start(early.path()), Peer::start_with(joining.path(), &["--bootstrap", &list])];
    all_see(&peers, 1);

    peers.push(Peer::start(late.path()));

    all_see(&peers, 2);
}

/// The blocks of added content go to the peers that it is allocated to, and to no others.
#[test]
fn proc_content_is_added_at_one_peer_and_held_by_another() {
    let _alone = ALONE.blocking_lock();
    let places = places(2, talkative);
    let peers: Vec<Peer> = places.iter().map(|place| Peer::start(place.path())).collect();
    all_see(&peers, 1);
    can_choose(&peers[0], 2);
    let folder = tempfile::tempdir().expect("a folder");
    let file = folder.path().join("file");
    std::fs::write(&file, vec![7; 1 << 20]).expect("written");
    let path = file.to_str().expect("a path");

    let add = ["add", "-Q", "--cid-version", "1", "--allocations", &places[1].id, "--rmin", "1", "--rmax", "1", path];
    let run = peers[0].ctl(&add);

    assert_eq!(run.code, 0, "{run:?}");
    let root = run.stdout.trim();
    until(&peers[0], &["status", root], |answer| holders(answer) == ["peer2"]);
    assert!(places[0].kubo.world().blocks.is_empty());
    assert!(places[1].kubo.world().blocks.len() >= 2, "the file's one distinct leaf, and its root");
}

#[tokio::test(flavor = "multi_thread")]
async fn proc_peers_converge_after_a_partition() {
    let _alone = ALONE.lock().await;
    let Some((places, links)) = linked(3, &[], |file, _| hasty(file)) else { return };
    let peers: Vec<Peer> = places.iter().map(Place::start).collect();
    all_see(&peers, 2);
    let client = |at: usize| peers[at].client();
    client(0).pin(&cid(1), &named("before")).await.expect("pinned");
    client(0).pin(&cid(2), &named("removed there")).await.expect("pinned");
    peers.iter().for_each(|peer| lists(peer, 2));

    links.cut(2, &[0, 1]);
    until(&peers[0], &["peers", "ls"], |answer| answer.matches("Sees 1 other peers").count() == 2);
    client(0).pin(&cid(3), &named("by the majority")).await.expect("pinned");
    client(2).pin(&cid(4), &named("by one alone")).await.expect("pinned");
    client(2).unpin(&cid(2)).await.expect("unpinned");
    client(0).pin(&cid(5), &named("here")).await.expect("pinned");
    client(2).pin(&cid(5), &named("there")).await.expect("pinned");
    lists(&peers[0], 4);
    lists(&peers[2], 3);
    let there = peers[1].ctl(&["pin", "ls", &cid(4).to_string()]).stdout;
    assert!(there.contains("Code: 404"), "nothing can have come through: {there}");

    links.mend();
    all_see(&peers, 2);
    for peer in &peers {
        lists(peer, 4);
    }
    let same = peers[0].ctl(&["pin", "ls"]).stdout;
    for peer in &peers {
        until(peer, &["pin", "ls"], |answer| answer == same);
    }
    assert!(!same.contains(&cid(2).to_string()), "{same}");
}
