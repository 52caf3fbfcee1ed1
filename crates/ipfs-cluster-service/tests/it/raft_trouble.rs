//! Problems of raft peers: peers that cannot be members, disks that return wrong data, and a lost majority. Each error
//! explains what to do, and that advice works. Nothing that was acknowledged is lost.

use crate::crdt_cluster::until;
use crate::peer::{DEADLINE, Peer, look_again, service};
use crate::pins::{cid, named};
use crate::place::{Place, read};
use crate::raft_cluster::{ELECTION, has_all, of, pin_until, start_all, three};
use crate::state::{EXPORT, export, import, state};
use cluster_datastore::{FjallOptions, FjallStore};
use cluster_types::store::{Batch, Datastore, DatastoreRead, DatastoreReadExt, Table};
use serde_json::{Value, json};
use std::fs::File;
use std::ops::ControlFlow;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::mpsc::channel;
use std::time::Instant;

/// Runs the program, which must end by itself with an error, and returns its output.
fn ends(folder: &Path, args: &[&str]) -> String {
    let log = folder.join("log");
    let file = File::create(&log).expect("created");
    let mut command = service();
    command.arg("--config").arg(folder).args(args).stdin(Stdio::null()).stdout(Stdio::null()).stderr(file);
    let mut child = command.spawn().expect("it starts");
    let (pid, (ended, end)) = (child.id().to_string(), channel());
    std::thread::spawn(move || ended.send(child.wait()));
    let status = end.recv_timeout(DEADLINE).map(|status| status.expect("it can be waited for"));
    if status.is_err() {
        assert!(Command::new("kill").args(["-KILL", &pid]).status().expect("kill runs").success());
    }
    let said = std::fs::read_to_string(log).expect("read");
    assert!(status.is_ok(), "it does not end: {said}");
    assert_eq!(status.ok().and_then(|status| status.code()), Some(1), "{said}");
    assert!(!said.contains("panicked"), "{said}");
    said.lines().filter(|line| line.starts_with("error ")).collect::<Vec<_>>().join("\n")
}

/// Changes `service.json`.
fn edit(place: &Place, change: impl FnOnce(&mut Value)) {
    let path = place.path().join("service.json");
    let mut file = read(path.clone());
    change(&mut file);
    std::fs::write(path, file.to_string()).expect("written");
}

fn impatient(file: &mut Value) {
    file["consensus"]["raft"]["wait_for_leader_timeout"] = json!("2s");
}

/// Creates a peer that knows no others.
fn alone(consensus: &str) -> Place {
    let place = of(consensus);
    place.configure(&[], |file| {
        if consensus == "raft" {
            impatient(file);
        }
    });
    place
}

/// Changes rows in the datastore of a peer that is not running. Returns how many were changed.
fn spoil(place: &Place, table: Table, which: impl Fn(&[u8]) -> bool, change: impl Fn(&mut Vec<u8>)) -> usize {
    let store = FjallStore::open(place.path().join("fjall"), FjallOptions::default()).expect("a store");
    let mut batch = Batch::new();
    let scanned = store.scan_prefix(table, b"", &mut |key, row| {
        if which(key) {
            let mut row = row.to_vec();
            change(&mut row);
            batch.put(table, key.to_vec(), row);
        }
        ControlFlow::Continue(())
    });
    scanned.expect("scanned");
    let count = batch.len();
    store.write(batch).expect("written");
    store.sync().expect("synced");
    store.close().expect("closed");
    count
}

fn last_entry(place: &Place) -> Vec<u8> {
    let store = FjallStore::open(place.path().join("fjall"), FjallOptions::default()).expect("a store");
    let (key, _) = store.last(Table::RaftLog).expect("read").expect("an entry");
    store.close().expect("closed");
    key.to_vec()
}

#[tokio::test(flavor = "multi_thread")]
async fn proc_a_peer_of_the_other_consensus_is_refused_either_way_and_loses_nothing() {
    let (raft, crdt) = (alone("raft"), alone("crdt"));
    let (mut of_raft, mut of_crdt) = (Peer::start(raft.path()), Peer::start(crdt.path()));
    for (peer, number) in [(&of_raft, 1), (&of_crdt, 2)] {
        peer.client().pin(&cid(number), &named("kept")).await.expect("pinned");
    }

    for (joining, member) in [("crdt", &raft), ("raft", &crdt)] {
        let place = alone(joining);
        if joining == "crdt" {
            assert!(import(place.path(), EXPORT).status.success());
        }
        let said = ends(place.path(), &["daemon", "--bootstrap", &member.address]);
        assert!(said.contains("error joining the cluster: bootstrap to "), "{joining}: {said}");
        assert!(said.contains("has not the same consensus") && said.contains("state import"), "{joining}: {said}");
        if joining == "crdt" {
            let kept = export(place.path());
            let pins = EXPORT.lines().filter(|line| kept.contains(*line)).count();
            assert!(pins + 1 >= EXPORT.lines().count(), "but for the one that expired: {kept}");
        }
    }

    for (peer, count) in [(&mut of_raft, 2), (&mut of_crdt, 2)] {
        peer.client().pin(&cid(100), &named("later")).await.expect("it goes on alone");
        has_all(peer, count);
        assert!(peer.stop().success());
    }
}

#[test]
fn proc_a_peer_with_pins_changes_its_consensus_only_by_a_cleanup_or_an_import_and_keeps_its_content() {
    for [from, to] in [["crdt", "raft"], ["raft", "crdt"]] {
        let [place, other] =
            [from, to].map(|consensus| Place::new(&["--embedded", "--consensus", consensus], "127.0.0.1"));
        let section = |place: &Place| read(place.path().join("service.json"))["consensus"].clone();
        let [first, second] = [&place, &other].map(section);
        let choose = |section: &Value| place.configure(&[], |file| file["consensus"] = section.clone());
        choose(&first);
        let mut peer = place.start();
        let cid = crate::transfers::add_at(&peer, std::slice::from_ref(&place), b"only copy");
        assert_eq!(peer.ctl(&["config", "set", "trash_retention", "7s"]).code, 0);
        peer.stop();
        let pins = export(place.path());

        choose(&second);

        for refused in [&["daemon"][..], &["state", "export"]] {
            assert!(ends(place.path(), refused).contains(&format!("belong to {from}")), "{refused:?}");
        }
        assert!(!import(place.path(), "").status.success());
        assert!(state(place.path(), &["cleanup", "--force"]).status.success());
        let mut peer = place.start();
        until(&peer, &["health"], |health| health.contains("was removed by `state cleanup`"));
        assert_eq!(peer.ctl(&["ipfs", "gc"]).code, 0);
        peer.stop();
        assert!(import(place.path(), &pins).status.success());
        assert_eq!(crate::embedded::get(&place.start(), &format!("/ipfs/{cid}")), b"only copy", "{from}");
        assert!(std::fs::read_to_string(place.path().join("raft.old.0.json")).expect("a backup").contains(&cid));
        assert!(import(place.path(), &pins).status.success(), "too early");
        choose(&first);
        assert!(ends(place.path(), &["daemon"]).contains(&format!("belong to {to}")));
        assert!(import(place.path(), &pins).status.success());
        assert_eq!(
            place.start().ctl(&["config", "get", "trash_retention"]).stdout,
            "168h0m0s\n",
            "no earlier record returns"
        );
    }
}

#[test]
fn proc_a_raft_peer_with_another_secret_suggests_checking_it() {
    let (member, place) = (alone("raft"), alone("raft"));
    edit(&place, |file| file["cluster"]["secret"] = json!("ab".repeat(32)));
    let mut peer = Peer::start(member.path());

    let said = ends(place.path(), &["daemon", "--bootstrap", &member.address]);

    assert!(said.contains("is running and has the same cluster.secret"), "{said}");
    assert!(peer.stop().success());

    // A member whose configuration was changed.
    let places = three("raft");
    let mut others = start_all(&places);
    assert!(others.remove(0).stop().success());
    edit(&places[0], impatient);
    edit(&places[0], |file| file["cluster"]["secret"] = json!("ab".repeat(32)));
    let said = ends(places[0].path(), &["daemon"]);
    assert!(said.contains("2 of the members") && said.contains("have the same cluster.secret"), "{said}");
    others.iter_mut().for_each(|peer| assert!(peer.stop().success()));
}

#[tokio::test(flavor = "multi_thread")]
async fn proc_a_member_of_another_raft_cluster_is_refused_and_both_keep_working() {
    let (first, second) = (alone("raft"), alone("raft"));
    second.configure(std::slice::from_ref(&first.address), |_| ());
    let mut peers = [Peer::start(first.path()), Peer::start(second.path())];
    for (peer, number) in peers.iter().zip([1, 2]) {
        peer.client().pin(&cid(number), &named("kept")).await.expect("pinned");
    }

    let refused = peers[0].ctl(&["peers", "add", &second.id]);

    assert_ne!(refused.code, 0, "{refused:?}");
    let said = format!("{}{}", refused.stdout, refused.stderr);
    assert!(said.contains("is a member of another cluster") && said.contains("state cleanup on that peer"), "{said}");
    assert!(said.contains("--bootstrap"), "without it, the peer founds a cluster again: {said}");
    for peer in &mut peers {
        peer.client().pin(&cid(100), &named("later")).await.expect("it goes on alone");
        has_all(peer, 2);
        assert!(peer.stop().success());
    }
}

/// Somebody ran `state cleanup` at a member, and started it without `--bootstrap`.
#[tokio::test(flavor = "multi_thread")]
async fn proc_a_raft_member_that_founded_another_cluster_stays_there_until_moved_as_advised() {
    let places = three("raft");
    let mut peers = start_all(&places);
    for number in 0..5 {
        pin_until(&peers[0], number, ELECTION).await;
    }
    assert!(peers[2].stop().success());
    assert!(state(places[2].path(), &["cleanup", "--force"]).status.success());
    edit(&places[2], |file| file["consensus"]["raft"]["init_peerset"] = json!([]));
    peers[2] = Peer::start(places[2].path());
    let friend = of("raft");
    friend.configure(&[], |_| ());
    let mut friend = Peer::start_with(friend.path(), &["--bootstrap", &places[2].address]);
    pin_until(&friend, 100, ELECTION).await;
    pin_until(&peers[0], 5, ELECTION).await;
    let (begun, refuses) = (Instant::now(), "treats this peer as a member of its cluster");
    while peers[2].last_said(|line| line.contains(refuses)).is_none() {
        look_again(begun, format_args!("it does not say that it refuses the others"));
    }

    let removed = peers[0].ctl(&["peers", "rm", &places[2].id]);

    assert_eq!(removed.code, 0, "{removed:?}");
    let is_named = |line: &str| line.contains(&format!("{} is a member of another cluster now", places[2].id));
    assert!(peers[..2].iter().any(|peer| peer.last_said(is_named).is_some()), "its former leader says so too");
    pin_until(&peers[2], 101, ELECTION).await;
    has_all(&friend, 2);
    let members = friend.ctl(&["peers", "ls"]).stdout;
    assert!(members.contains(&places[2].id), "it was removed from the other cluster only: {members}");
    has_all(&peers[1], 6);

    assert!(peers[2].stop().success());
    assert!(state(places[2].path(), &["cleanup", "--force"]).status.success());
    peers[2] = Peer::start_with(places[2].path(), &["--bootstrap", &places[0].address]);
    has_all(&peers[2], 6);
    peers.iter_mut().for_each(|peer| assert!(peer.stop().success()));
    friend.kill();
}

#[tokio::test(flavor = "multi_thread")]
async fn proc_a_raft_peer_with_a_damaged_log_fails_and_rejoins_while_the_others_continue() {
    let places = three("raft");
    let mut peers = start_all(&places);
    for number in 0..10 {
        pin_until(&peers[usize::from(number % 3)], number, ELECTION).await;
    }
    peers.iter().for_each(|peer| has_all(peer, 10));
    assert!(peers[2].stop().success());
    let (damaged, join) = (places[2].path(), ["daemon", "--bootstrap", &places[0].address]);
    let last = last_entry(&places[2]);

    // An older or newer version could have written the entry in this format. Its own is 1 for a pin, and 2 for the
    // switch of the format, which can come after the pins.
    let format = std::cell::Cell::new(0);
    assert_eq!(
        spoil(&places[2], Table::RaftLog, |key| key == last, |row| format.set(std::mem::replace(&mut row[0], 7))),
        1
    );
    let said = ends(damaged, &["daemon"]);
    assert!(said.contains("it has format 7, but this version reads formats 1 to 2"), "{said}");
    assert!(said.contains("export the pinset with the version that wrote it"), "{said}");

    spoil(&places[2], Table::RaftLog, |key| key == last, |row| row[0] = format.get());
    spoil(&places[2], Table::RaftLog, |key| key == last, |row| *row.last_mut().expect("not empty") ^= 1);
    for args in [&["daemon"][..], &join] {
        let said = ends(damaged, args);
        assert!(said.contains("of the raft log: its checksum is wrong") && said.contains("state cleanup"), "{said}");
    }
    pin_until(&peers[0], 10, ELECTION).await;
    pin_until(&peers[1], 11, ELECTION).await;

    // This follows the advice in the error. After that, the cluster survives the failure of another peer.
    assert!(state(damaged, &["cleanup", "--force"]).status.success());
    let kept = std::fs::read_to_string(damaged.join("raft.old.0.json")).expect("a backup");
    assert!(kept.lines().count() >= 9, "what was applied, all but the last entry at least: {kept}");
    peers[2] = Peer::start_with(damaged, &["--bootstrap", &places[0].address]);
    has_all(&peers[2], 12);
    peers[0].kill();
    pin_until(&peers[2], 12, ELECTION).await;
    has_all(&peers[1], 13);
    peers[1..].iter_mut().for_each(|peer| assert!(peer.stop().success()));
}

#[test]
fn proc_a_raft_peer_whose_snapshot_is_damaged_is_refused_unless_its_pinset_is_elsewhere_too() {
    let is_piece = |key: &[u8]| key.len() == 13 && key[0] == b's';
    let change = |row: &mut Vec<u8>| *row.last_mut().expect("not empty") ^= 1;
    for map in [false, true] {
        let place = alone("raft");
        if map {
            edit(&place, |file| file["state"] = json!({ "mapstate": {} }));
        }
        assert!(import(place.path(), EXPORT).status.success());
        assert!(spoil(&place, Table::RaftMeta, is_piece, change) > 0, "an import makes a snapshot");

        if map {
            for args in [&["daemon"][..], &["state", "export"]] {
                let said = ends(place.path(), args);
                assert!(said.contains("piece 0 of raft snapshot") && said.contains("state cleanup here"), "{said}");
            }
            spoil(&place, Table::RaftMeta, is_piece, change);
        }
        let mut peer = Peer::start(place.path());
        assert!(peer.stop().success());
        assert!(export(place.path()).lines().count() >= 3, "all but the one that expired");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn proc_the_last_of_three_raft_peers_restarts_alone_with_all_pins() {
    let places = three("raft");
    let mut peers = start_all(&places);
    for number in 0..12 {
        pin_until(&peers[usize::from(number % 3)], number, ELECTION).await;
    }
    peers.iter().for_each(|peer| has_all(peer, 12));
    peers.iter_mut().for_each(Peer::kill);
    edit(&places[2], impatient);
    let left = places[2].path();
    let said = ends(left, &["daemon"]);
    assert!(said.contains("state export, then state import --alone"), "{said}");

    let file = left.join("pins.json");
    std::fs::write(&file, export(left)).expect("written");
    let imported = state(left, &["import", "--force", "--alone", file.to_str().expect("a path")]);
    assert!(imported.status.success(), "{imported:?}");

    let mut survivor = Peer::start(left);
    has_all(&survivor, 12);
    survivor.client().pin(&cid(12), &named("alone")).await.expect("it needs nobody");
    assert!(state(places[0].path(), &["cleanup", "--force"]).status.success());
    let mut joined = Peer::start_with(places[0].path(), &["--bootstrap", &places[2].address]);
    has_all(&joined, 13);
    joined.client().pin(&cid(13), &named("together")).await.expect("pinned");
    has_all(&survivor, 14);
    assert!(joined.stop().success() && survivor.stop().success());
}

#[tokio::test(flavor = "multi_thread")]
async fn proc_a_removed_raft_peer_founds_no_cluster_unless_it_is_cleaned() {
    let places = three("raft");
    let mut peers = start_all(&places);
    peers[0].client().pin(&cid(1), &named("kept")).await.expect("pinned");
    let remove = |peers: &mut [Peer], at: usize| {
        let removed = peers[0].ctl(&["peers", "rm", &places[at].id]);
        assert_eq!(removed.code, 0, "{removed:?}");
        let begun = Instant::now();
        while peers[at].ended().is_none() {
            look_again(begun, format_args!("the removed peer does not stop"));
        }
        edit(&places[at], |file| file["consensus"]["raft"]["init_peerset"] = json!([]));
    };

    remove(&mut peers, 2);
    // A join that no member accepts changes nothing.
    ends(places[2].path(), &["daemon", "--bootstrap", &alone("raft").address]);
    let said = ends(places[2].path(), &["daemon"]);
    assert!(said.contains("--join ADDRESS") && said.contains("state cleanup"), "{said}");
    peers[2] = Peer::start_with(places[2].path(), &["--bootstrap", &places[0].address]);
    assert!(peers[2].stop().success());
    peers[2] = peers[2].again();
    has_all(&peers[2], 1);

    remove(&mut peers, 1);
    assert!(state(places[1].path(), &["cleanup", "--force"]).status.success());
    has_all(&peers[1].again(), 0);
}

#[test]
fn proc_a_crdt_peer_does_not_take_a_raft_peer_with_its_secret_for_a_member() {
    let (raft, crdt) = (alone("raft"), alone("crdt"));
    crdt.configure(std::slice::from_ref(&raft.address), |_| ());
    edit(&raft, |file| file["cluster"]["monitor_ping_interval"] = json!("1s"));
    edit(&raft, |file| file["informer"]["disk"]["metric_ttl"] = json!("4s"));
    let (_raft, crdt) = (Peer::start(raft.path()), Peer::start(crdt.path()));

    // Its metrics arrive by the same way as its pings, and less often.
    until(&crdt, &["health", "metrics", "freespace"], |metrics| metrics.contains(&raft.id));
    let first = crdt.ctl(&["--enc", "json", "health", "metrics", "freespace"]).stdout;
    let of_raft =
        |all: &str| serde_json::from_str::<Vec<Value>>(all).ok()?.into_iter().find(|metric| metric["peer"] == raft.id);
    until(&crdt, &["--enc", "json", "health", "metrics", "freespace"], |next| of_raft(next) != of_raft(&first));

    let members = crdt.ctl(&["peers", "ls"]).stdout;
    assert!(members.contains("Sees 0 other peers") && !members.contains(&raft.id), "{members}");
}
