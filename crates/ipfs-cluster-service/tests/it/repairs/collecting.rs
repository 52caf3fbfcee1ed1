//! docs/design/integrity.md: what a garbage collection keeps, and when it is refused.

use super::{Cluster, can_choose};
use crate::crdt_cluster::until;
use crate::embedded::get;
use crate::metrics::{until_worker, worker};
use crate::peer::Peer;
use crate::state::state;
use cluster_testkit::OutputInTime as _;
use std::process::Command;

#[test]
fn proc_nothing_is_collected_after_a_lost_datastore_until_the_pinset_is_back() {
    let mut cluster = Cluster::filled("crdt", 2, 1);
    cluster.stop_all();
    std::fs::rename(cluster.folder(1).join("fjall"), cluster.shelf.path().join("fjall")).expect("moved");
    let port = crate::peer::free_port();
    cluster.edit(1, |file| {
        let endpoint = format!("/ip4/127.0.0.1/tcp/{port}");
        file["observations"]["metrics"] = serde_json::json!({"enable_stats": true, "prometheus_endpoint": endpoint});
    });
    cluster.peers[1] = Some(Peer::start(cluster.folder(1)));
    // Both workers take their first step at the same time.
    until_worker(port, "ipfs-grace", (true, false));
    assert_eq!(worker(port, "ipfs-gc"), (false, false));

    let run = cluster.peer(1).ctl(&["ipfs", "gc", "--local"]);
    assert!(run.code != 0 && run.stdout.contains("start a member"), "{run:?}");
    assert_eq!(cluster.peer(1).ctl(&["ipfs", "gc"]).code, 1);
    let answer = at_proxy(&cluster, 1, "30", "repo/gc?stream-errors=true");
    assert!(answer.contains("start a member"), "{answer}");
    // A new pin begins another pinset, which says nothing about the old content.
    cluster.ctl(1, &["pin", "add", "--no-status", "bafkqaaa"]);
    assert_ne!(cluster.peer(1).ctl(&["ipfs", "gc", "--local"]).code, 0);
    cluster.ctl(1, &["pin", "rm", "--no-status", "bafkqaaa"]);

    cluster.peers[0] = Some(Peer::start_with(cluster.folder(0), &["--bootstrap", &cluster.places[1].address]));
    cluster.read_everything();
}

#[test]
fn proc_a_cleanup_keeps_all_content_until_the_pinset_is_back_and_then_only_that_of_its_pins() {
    let mut cluster = Cluster::empty("crdt", 2);
    (0..2).for_each(|_| cluster.add(vec![1]));
    cluster.wait_until_pinned();
    until(cluster.peer(1), &["du"], |largest| largest.contains(&cluster.files[0].cid));
    cluster.export(1);
    cluster.stop(1);
    let removed = cluster.files.remove(1);
    cluster.ctl(0, &["pin", "rm", "--no-status", &removed.cid]);
    cluster.stop(0);
    assert!(state(cluster.folder(1), &["cleanup", "--force"]).status.success());
    let export = cluster.folder(1).join("pins.json");
    let collected = |cluster: &Cluster| cluster.peer(1).ctl(&["ipfs", "gc", "--local"]).stdout.matches("baf").count();

    cluster.restart(1);
    assert!(cluster.peer(1).ctl(&["health"]).stdout.contains("state cleanup"));
    let exported = state(cluster.folder(1), &["export", "--running", "-f", export.to_str().expect("a path")]);
    assert!(!exported.status.success() && export.metadata().expect("a file").len() > 0, "{exported:?}");
    assert_eq!(collected(&cluster), 0);

    cluster.peers[0] = Some(Peer::start_with(cluster.folder(0), &["--bootstrap", &cluster.places[1].address]));
    until(cluster.peer(1), &["health"], |health| health.starts_with("ok") && health.contains("Pins: 1,"));
    assert_eq!(collected(&cluster), 3, "two leaves and a root");
    cluster.read_everything();
}

#[test]
fn proc_pins_that_are_restored_after_a_cleanup_do_not_free_the_content_of_the_others() {
    let mut cluster = Cluster::empty("crdt", 2);
    (0..2).for_each(|_| cluster.add(vec![0]));
    cluster.wait_until_pinned();
    let list = cluster.shelf.path().join("one.json");
    std::fs::write(&list, cluster.peer(0).ctl(&["--enc", "json", "pin", "ls", &cluster.files[0].cid]).stdout)
        .expect("written");
    for at in 0..2 {
        cluster.stop(at);
        assert!(state(cluster.folder(at), &["cleanup", "--force"]).status.success());
    }
    cluster.restart(1);
    cluster.peers[0] = Some(Peer::start_with(cluster.folder(0), &["--bootstrap", &cluster.places[1].address]));

    can_choose(cluster.peer(0), 2);
    until(cluster.peer(0), &["health"], |health| health.contains("was removed by `state cleanup`"));
    assert_eq!(cluster.peer(0).ctl(&["verify", "--all"]).code, 3);
    cluster.ctl(0, &["pin", "add", "-f", list.to_str().expect("a path")]);
    until(cluster.peer(1), &["health"], |health| health.starts_with("ok") && health.contains("Pins: 1,"));

    assert_eq!(cluster.peer(0).ctl(&["ipfs", "gc", "--local"]).stdout.matches("baf").count(), 0);
    cluster.ctl(0, &["pin", "add", "--no-status", &cluster.files[1].cid]);
    cluster.read_everything();
}

#[test]
fn proc_a_member_that_has_begun_a_new_pinset_is_no_proof_after_a_cleanup() {
    let mut cluster = Cluster::empty("crdt", 2);
    cluster.add(vec![0]);
    until(cluster.peer(0), &["du"], |largest| largest.contains(&cluster.files[0].cid));
    until(cluster.peer(1), &["pin", "ls"], |pins| pins.lines().count() == 1);
    cluster.stop_all();
    let clean = |cluster: &Cluster, at| assert!(state(cluster.folder(at), &["cleanup", "--force"]).status.success());
    clean(&cluster, 1);
    cluster.restart(1);
    cluster.ctl(1, &["pin", "add", "--no-status", "bafkqaaa"]);
    cluster.stop(1);
    cluster.restart(0);
    cluster.add(vec![0]);
    cluster.stop(0);
    clean(&cluster, 0);
    cluster.restart(1);
    cluster.peers[0] = Some(Peer::start_with(cluster.folder(0), &["--bootstrap", &cluster.places[1].address]));
    until(cluster.peer(0), &["health"], |health| health.starts_with("ok") && health.contains("Pins: 1,"));

    assert_eq!(cluster.peer(0).ctl(&["ipfs", "gc", "--local"]).stdout.matches("baf").count(), 0);
}

#[test]
fn proc_blocks_of_a_pin_that_lacks_copies_are_kept_at_any_peer() {
    let mut cluster = Cluster::empty("crdt", 2);
    cluster.add(vec![0]);
    cluster.wait_until_pinned();
    let (path, content) = (format!("/ipfs/{}", cluster.files[0].cid), cluster.files[0].content.clone());
    let collected = |cluster: &Cluster| {
        let run = cluster.peer(1).ctl(&["ipfs", "gc", "--local"]);
        assert_eq!(run.code, 0, "{run:?}");
        run.stdout.matches("baf").count()
    };
    until(cluster.peer(1), &["status", &cluster.files[0].cid], |status| status.contains(": PINNED"));
    assert!(get(cluster.peer(1), &path) == content);
    assert_ne!(collected(&cluster), 0, "what a read leaves is garbage while the pin has its copy");

    assert!(get(cluster.peer(1), &path) == content);
    cluster.kill(0);

    assert_eq!(collected(&cluster), 0);
    assert!(get(cluster.peer(1), &path) == content);
}

/// Sends a command to the proxy of a peer, and returns what has arrived after three seconds.
fn at_proxy(cluster: &Cluster, at: usize, secs: &str, command: &str) -> String {
    let url = format!("http://{}/api/v0/{command}", cluster.proxy(at));
    let answer = Command::new("curl").args(["-s", "-m", secs, "-X", "POST", &url]).output_in_time().expect("curl runs");
    String::from_utf8_lossy(&answer.stdout).into_owned()
}

#[test]
fn proc_updates_in_a_row_keep_the_last_version_that_arrived() {
    const MISSING: [&str; 2] = [
        "bafkreicl5s2k7rf3wbyg5og7etrsxcjesjmwd32iukwa4suvzv62cduxuu",
        "bafkreifjjcie6lypi6ny7amxnfftagclbuxndqonfipmb64f2km2devei4",
    ];
    let mut cluster = Cluster::empty("crdt", 1);
    cluster.add(vec![0]);
    cluster.wait_until_pinned();
    let file = &cluster.files[0];
    for (from, to) in [(file.cid.as_str(), MISSING[0]), (MISSING[0], MISSING[1])] {
        at_proxy(&cluster, 0, "3", &format!("pin/update?arg={from}&arg={to}"));
        until(cluster.peer(0), &["pin", "ls"], |pins| pins.contains(to) && pins.lines().count() == 1);
    }

    cluster.ctl(0, &["ipfs", "gc"]);

    assert!(get(cluster.peer(0), &format!("/ipfs/{}", file.cid)) == file.content);
}

#[test]
fn proc_a_collection_right_after_a_start_waits_for_the_changes_that_the_peer_has_missed() {
    let mut cluster = Cluster::empty("crdt", 2);
    cluster.add(vec![0]);
    for _ in 0..3 {
        cluster.add(vec![1]);
        cluster.wait_until_pinned();
        let cid = cluster.files.last().expect("added").cid.clone();
        cluster.ctl(1, &["pin", "rm", "--no-status", &cid]);
        until(cluster.peer(1), &["status", "--local"], |all| !all.contains(&cid));
        until(cluster.peer(0), &["pin", "ls"], |all| !all.contains(&cid));
        cluster.stop(1);
        cluster.ctl(0, &["pin", "add", "--no-status", &cid]);
        cluster.peers[1] = Some(Peer::start_until(cluster.folder(1), &[], "IPFS is ready"));

        cluster.ctl(1, &["ipfs", "gc", "--local"]);

        assert!(get(cluster.peer(1), &format!("/ipfs/{cid}")) == cluster.files.last().expect("added").content);
    }
}

#[test]
fn proc_a_member_that_has_missed_a_pin_is_no_proof_after_a_cleanup() {
    let mut cluster = Cluster::empty("crdt", 3);
    cluster.add(vec![0]);
    until(cluster.peer(2), &["health"], |health| health.starts_with("ok") && health.contains("Pins: 1,"));
    cluster.stop(0);
    cluster.add(vec![2]);
    cluster.wait_until_pinned();
    until(cluster.peer(1), &["pin", "ls"], |pins| pins.lines().count() == 2);
    cluster.stop_all();
    assert!(state(cluster.folder(2), &["cleanup", "--force"]).status.success());
    cluster.restart(0);
    cluster.peers[2] = Some(Peer::start_with(cluster.folder(2), &["--bootstrap", &cluster.places[0].address]));
    until(cluster.peer(2), &["pin", "ls"], |pins| pins.lines().count() == 1);

    cluster.ctl(2, &["ipfs", "gc", "--local"]);

    cluster.restart(1);
    cluster.read_everything();
}

#[test]
fn proc_a_replaced_version_stays_after_a_cleanup() {
    const MISSING: &str = "bafkreicl5s2k7rf3wbyg5og7etrsxcjesjmwd32iukwa4suvzv62cduxuu";
    let mut cluster = Cluster::empty("crdt", 1);
    cluster.add(vec![0]);
    cluster.wait_until_pinned();
    let old = cluster.files[0].cid.clone();
    cluster.ctl(0, &["pin", "update", "--no-status", &old, MISSING]);
    cluster.ctl(0, &["pin", "rm", "--no-status", &old]);
    until(cluster.peer(0), &["status", "--local"], |all| !all.contains(&old));
    cluster.stop(0);
    assert!(state(cluster.folder(0), &["cleanup", "--force"]).status.success());
    cluster.restart(0);

    cluster.ctl(0, &["ipfs", "gc"]);

    assert!(get(cluster.peer(0), &format!("/ipfs/{old}")) == cluster.files[0].content);
}

#[test]
fn proc_the_content_of_a_pin_that_only_a_lost_datastore_had_is_not_collected() {
    let mut cluster = Cluster::empty("crdt", 2);
    cluster.add(vec![1]);
    cluster.wait_until_pinned();
    // A pin of the second of the loss would not count as one from before.
    let second = || std::time::UNIX_EPOCH.elapsed().expect("after 1970").as_secs();
    let (pinned_by, cid) = (second(), &cluster.files[0].cid);
    until(cluster.peer(1), &["pin", "ls"], |pins| pins.contains(cid) && second() > pinned_by);
    cluster.stop(1);
    cluster.add(vec![0]);
    cluster.stop(0);
    std::fs::remove_dir_all(cluster.folder(0).join("fjall")).expect("removed");
    cluster.restart(1);
    cluster.restart(0);
    until(cluster.peer(0), &["verify", "--all"], |checked| checked.contains(" 0 damaged"));

    assert!(cluster.peer(0).ctl(&["ipfs", "gc", "--local"]).stdout.contains("has lost its datastore"));
    until(cluster.peer(1), &["verify", "--all"], |checked| checked.contains("the pinset can lack pins"));

    cluster.ctl(0, &["pin", "add", "--no-status", &cluster.files.last().expect("added").cid]);
    std::fs::remove_file(cluster.folder(0).join("embedded/pins-lost")).expect("removed");
    cluster.read_everything();
}

#[test]
fn proc_verify_fails_at_a_peer_that_has_lost_its_pinset() {
    let mut cluster = Cluster::filled("crdt", 1, 1);
    cluster.stop_all();
    std::fs::rename(cluster.folder(0).join("fjall"), cluster.shelf.path().join("fjall")).expect("moved");
    cluster.peers[0] = Some(Peer::start(cluster.folder(0)));

    let run = cluster.peer(0).ctl(&["verify", "--all"]);

    assert!(run.code == 3 && run.stdout.contains("the pinset can lack pins"), "{run:?}");
}
