//! A real peer with three disks loses one while its gateway is read.

use crate::crdt_cluster::{can_choose, talkative, until};
use crate::embedded::{add, disk_bytes, get, get_at};
use crate::peer::service;
use crate::place::Place;
use crate::transfers::{add_at, cluster};
use crate::tree;
use serde_json::json;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

const FILES: u64 = 12;
const FILE_BYTES: usize = 700_000;

fn segments(disk: &Path) -> BTreeMap<PathBuf, u64> {
    let entries = std::fs::read_dir(disk.join("segments")).expect("listed").map(|entry| entry.expect("an entry"));
    entries.map(|entry| (entry.path(), entry.metadata().expect("a file").len())).collect()
}

#[test]
fn proc_no_read_fails_when_one_of_three_disks_does_and_only_its_blocks_are_fetched_again() {
    let disks = [(); 3].map(|()| tempfile::tempdir().expect("a folder"));
    let places = [(); 2].map(|()| Place::new(&["--embedded"], "127.0.0.1"));
    places[0].configure(&[], talkative);
    places[1].configure(std::slice::from_ref(&places[0].address), |file| {
        talkative(file);
        let node = &mut file["ipfs_connector"]["embedded"];
        node["storage_max"] = json!("0");
        node["disks"] = disks.iter().map(|disk| json!({"path": disk.path(), "capacity": "30MB"})).collect();
    });
    let [mut other, peer] = places.each_ref().map(Place::start);
    can_choose(&other, 2);
    let add_file = |seed: u64| {
        let file = places[0].path().join("file");
        std::fs::write(&file, tree::bytes(seed, FILE_BYTES)).expect("written");
        format!("/ipfs/{}", add(&other, &["--wait", file.to_str().expect("a path")]))
    };
    let mut paths: Vec<String> = (1..=FILES).map(add_file).collect();
    until(&peer, &["status", "--local", "--filter", "pinned"], |pins| pins.matches("PINNED").count() == paths.len());
    let before = disks.each_ref().map(|disk| segments(disk.path()));
    assert!(before.iter().all(|segments| !segments.is_empty()));

    let (is_over, gateway) = (AtomicBool::new(false), peer.gateway.clone());
    std::thread::scope(|scope| {
        let read = || {
            while !is_over.load(Ordering::Relaxed) {
                (1..).zip(&paths).for_each(|(seed, path)| {
                    assert!(get_at(gateway.as_deref(), path) == tree::bytes(seed, FILE_BYTES))
                });
            }
        };
        let (_readers, _end) = ([(); 2].map(|()| scope.spawn(read)), End(&is_over));
        // Files that are open must fail too.
        before[1].keys().for_each(|file| std::fs::write(file, "").expect("emptied"));
        std::fs::remove_file(disks[1].path().join("marker")).expect("removed");
        until(&other, &["health"], |health| {
            health.contains(&format!("the disk {} cannot be used", disks[1].path().display()))
        });
        add_file(FILES + 1);
    });
    (1..).zip(&paths).for_each(|(seed, path)| assert!(get(&peer, path) == tree::bytes(seed, FILE_BYTES)));
    paths.push(add_file(FILES + 1));

    until(&peer, &["status", "--local", "--filter", "pinned"], |pins| pins.matches("PINNED").count() == paths.len());
    other.kill();
    (1..).zip(&paths).for_each(|(seed, path)| assert!(get(&peer, path) == tree::bytes(seed, FILE_BYTES)));
    let stored: u64 = [0, 2].iter().flat_map(|at| segments(disks[*at].path()).into_values()).sum();
    assert_eq!(stored / FILE_BYTES as u64, FILES + 1, "each block is stored once");
}

#[test]
fn proc_a_peer_without_room_passes_on_the_content_of_another() {
    let (places, peers) = cluster(&[&service, &service], |file| {
        let is_second = file["cluster"]["peer_addresses"].as_array().is_some_and(|others| !others.is_empty());
        file["ipfs_connector"]["embedded"]["storage_max"] = json!(if is_second { "1MB" } else { "90%" });
    });
    let content = tree::bytes(1, 5_000_000);
    let cid = add_at(&peers[0], &places[..1], &content);

    for _ in 0..2 {
        assert!(get(&peers[1], &format!("/ipfs/{cid}")) == content);
    }
}

#[test]
fn proc_a_partial_copy_that_cannot_fit_is_given_up_once_another_peer_confirms_its_own() {
    let (places, mut peers) = cluster(&[&service, &service], |file| {
        let is_second = file["cluster"]["peer_addresses"].as_array().is_some_and(|others| !others.is_empty());
        file["ipfs_connector"]["embedded"]["storage_max"] = json!(if is_second { "10MB" } else { "90%" });
        file["ipfs_connector"]["embedded"]["gc_watermark"] = json!(0);
    });
    let content = tree::bytes(1, 15_000_000);
    let cid = add_at(&peers[0], &places[..1], &content);
    assert_eq!(peers[0].ctl(&["pin", "add", "--no-status", "--replication", "-1", &cid]).code, 0);
    until(&peers[1], &["status", "--local", &cid], |status| status.contains("is full"));
    until(&peers[1], &["pin", "ls", "--size-min", "14MB"], |pins| pins.contains(&cid));
    let stored = || disk_bytes(places[1].path());

    peers[0].stop();
    peers[1].ctl(&["ipfs", "gc", "--local"]);
    assert!(stored() > 2_000_000, "these blocks can be the last ones");

    peers[0] = places[0].start();
    until(&peers[1], &["ipfs", "gc", "--local"], |_| stored() < 1_000_000);
    until(&peers[1], &["recover", "--local", &cid], |status| status.contains("given up"));
    assert!(stored() < 1_000_000 && get(&peers[0], &format!("/ipfs/{cid}")) == content);
}

#[test]
fn proc_a_peer_whose_datastore_is_older_than_its_blocks_collects_nothing() {
    for has_disk in [true, false] {
        roll_datastore_back(has_disk);
    }
}

#[test]
fn proc_a_datastore_that_lacks_only_a_renewal_counts_as_older() {
    let places = [Place::new(&["--embedded"], "127.0.0.1")];
    let [datastore, older, generation] =
        ["fjall", "snapshot", "embedded/generation"].map(|name| places[0].path().join(name));
    places[0].configure(&[], |_| {});
    let mut peer = places[0].start();
    let cid = add_at(&peer, &places, b"only copy");
    peer.stop();
    assert!(std::process::Command::new("cp").arg("-a").args([&datastore, &older]).status().expect("cp runs").success());
    let mut peer = places[0].start();
    assert_eq!(peer.ctl(&["pin", "set", "--expire-in", "9000h", &cid]).code, 0);
    peer.stop();

    // The restart has advanced that of the blocks, which a snapshot of a running peer does not.
    std::fs::remove_file(generation).expect("removed");
    std::fs::remove_dir_all(&datastore).and_then(|()| std::fs::rename(&older, &datastore)).expect("replaced");

    assert!(format!("{:?}", places[0].start().ctl(&["ipfs", "gc"])).contains("embedded/pins-older"));
}

#[test]
fn proc_a_copy_of_a_datastore_from_right_after_an_import_counts_as_older_than_later_blocks() {
    let [disk, snapshot] = [(); 2].map(|()| tempfile::tempdir().expect("a folder"));
    let places = [Place::new(&["--embedded"], "127.0.0.1")];
    places[0].configure(&[], |file| {
        file["ipfs_connector"]["embedded"]["storage_max"] = json!("0");
        file["ipfs_connector"]["embedded"]["disks"] = json!([{"path": disk.path(), "capacity": "30MB"}]);
    });
    let add_and_stop = |seed| {
        let mut peer = places[0].start();
        add_at(&peer, &places, &tree::bytes(seed, 1_000));
        peer.stop();
    };
    let [export, older] = ["export", "fjall"].map(|name| snapshot.path().join(name));
    let state = |args: &[&str]| {
        let mut program = crate::peer::service();
        program.arg("--config").arg(places[0].path()).arg("state").args(args).arg(&export);
        assert!(program.output().expect("it runs").status.success());
    };
    let datastore = places[0].path().join("fjall");
    add_and_stop(1);
    state(&["export", "--file"]);
    std::fs::remove_dir_all(&datastore).expect("removed");
    state(&["import", "--force"]);
    assert!(std::process::Command::new("cp").arg("-a").args([&datastore, &older]).status().expect("cp runs").success());
    add_and_stop(2);

    std::fs::remove_dir_all(&datastore).and_then(|()| std::fs::rename(&older, &datastore)).expect("replaced");

    assert!(format!("{:?}", places[0].start().ctl(&["ipfs", "gc"])).contains("embedded/pins-older"));
}

fn roll_datastore_back(has_disk: bool) {
    let [disk, snapshot] = [(); 2].map(|()| tempfile::tempdir().expect("a folder"));
    let places = [Place::new(&["--embedded"], "127.0.0.1")];
    places[0].configure(&[], |file| {
        if has_disk {
            file["ipfs_connector"]["embedded"]["storage_max"] = json!("0");
            file["ipfs_connector"]["embedded"]["disks"] = json!([{"path": disk.path(), "capacity": "30MB"}]);
        }
    });
    let add_and_stop = |seed| {
        let mut peer = places[0].start();
        let cid = add_at(&peer, &places, &tree::bytes(seed, 1_000));
        assert!(!format!("{:?}", peer.ctl(&["ipfs", "gc"])).contains("pins-older"));
        peer.stop();
        cid
    };
    add_and_stop(1);
    let older = snapshot.path().join("fjall");
    let datastore = places[0].path().join("fjall");
    assert!(std::process::Command::new("cp").arg("-a").args([&datastore, &older]).status().expect("cp runs").success());
    let later = add_and_stop(2);

    if !has_disk {
        // A start without any datastore comes first.
        std::fs::remove_dir_all(&datastore).expect("removed");
        let health = places[0].start().ctl(&["health"]).stdout;
        assert!(health.contains("pins-lost") && !health.contains("pins-older"), "{health}");
    }
    std::fs::remove_dir_all(&datastore).and_then(|()| std::fs::rename(&older, &datastore)).expect("replaced");
    let peer = places[0].start();

    assert!(peer.ctl(&["health"]).stdout.contains("pins-older"));
    assert!(format!("{:?}", peer.ctl(&["ipfs", "gc"])).contains("pins-older"));
    assert_eq!(peer.ctl(&["pin", "add", "--wait", &later]).code, 0);
    assert!(get(&peer, &format!("/ipfs/{later}")) == tree::bytes(2, 1_000));
}

/// Ends the readers, also if the test fails.
struct End<'a>(&'a AtomicBool);

impl Drop for End<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}
