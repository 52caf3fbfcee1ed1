//! docs/operations/recovery.md: restores from exports and copies of folders.

use super::manual::Procedure;
use super::{Cluster, FILES_OF_A_PEER, copy};
use crate::crdt_cluster::{can_choose, until};
use std::fs;
use std::path::Path;

fn unpin(cluster: &Cluster, files: usize) {
    for file in &cluster.files[..files] {
        cluster.ctl(0, &["pin", "rm", "--no-status", &file.cid]);
    }
    for peer in cluster.peers.iter().flatten() {
        until(peer, &["status", "--local"], |all| cluster.files[..files].iter().all(|file| !all.contains(&file.cid)));
    }
}

fn restore_folder(cluster: &mut Cluster, at: usize, backup: &Path) {
    let restore = Procedure::of("operations/recovery.md", "Restoring a peer's folder", 4);
    cluster.stop(at);
    fs::rename(cluster.folder(at), backup.with_extension("replaced")).expect("moved away");
    copy(backup, cluster.folder(at));
    if cluster.peers.len() == 1 {
        return cluster.start(at, restore.step(4, "ipfs-cluster-service up"));
    }
    if cluster.consensus == "raft" {
        cluster.run(at, &restore.step(3, "ipfs-cluster-service state cleanup"));
    }
    cluster.start(at, restore.step(4, "ipfs-cluster-service up --join ADDRESS"));
}

#[test]
fn proc_unpinned_content_returns_to_its_peers_from_an_export() {
    let cluster = Cluster::filled("crdt", 3, 1);
    let restore = Procedure::of("operations/recovery.md", "Restoring pins after a mistaken unpin", 3);
    cluster.export(0);
    unpin(&cluster, cluster.files.len());

    cluster.run(
        0,
        &restore
            .step(1, "grep CID pins.json | ipfs-cluster-ctl pin add --extend -f -")
            .with("CID", &cluster.files[1].cid),
    );
    cluster.ctl(0, &["pin", "set", "--name", "changed-since", "--expire-in", "1h", &cluster.files[1].cid]);
    cluster.run(0, &restore.step(1, "ipfs-cluster-ctl pin add --extend -f pins.json"));
    cluster.run(0, &restore.step(3, "ipfs-cluster-ctl recover"));

    let pin = cluster.peer(0).ctl(&["pin", "ls", &cluster.files[1].cid]).stdout;
    assert!(pin.contains("changed-since") && pin.contains("Exp: ∞"), "{pin}");
    cluster.read_everything();
}

fn collected_content_returns_from_backups(consensus: &'static str) {
    let mut cluster = Cluster::filled(consensus, 3, 1);
    let restore = Procedure::of("operations/recovery.md", "Restoring pins after a mistaken unpin", 3);
    let backups = [1, 2].map(|at| (at, cluster.back_up(at)));
    cluster.export(0);
    unpin(&cluster, cluster.files.len());
    backups.iter().for_each(|(at, _)| cluster.ctl(*at, &["ipfs", "gc", "--local"]));
    can_choose(cluster.peer(0), 3);

    cluster.run(0, &restore.step(1, "ipfs-cluster-ctl pin add --extend -f pins.json"));
    backups.iter().for_each(|(at, backup)| restore_folder(&mut cluster, *at, backup));
    cluster.run(0, &restore.step(3, "ipfs-cluster-ctl recover"));

    cluster.read_everything();
}

#[test]
fn proc_collected_content_returns_from_the_folders_of_crdt_peers() {
    collected_content_returns_from_backups("crdt");
}

#[test]
fn proc_collected_content_returns_from_the_folders_of_raft_peers() {
    collected_content_returns_from_backups("raft");
}

#[test]
fn proc_a_single_peer_is_restored_from_its_folder() {
    for consensus in ["crdt", "raft"] {
        let mut cluster = Cluster::filled(consensus, 1, 1);
        let backup = cluster.back_up(0);
        unpin(&cluster, FILES_OF_A_PEER);
        cluster.ctl(0, &["ipfs", "gc"]);

        restore_folder(&mut cluster, 0, &backup);

        cluster.read_everything();
    }
}

fn from_its_settings(consensus: &'static str) {
    let mut cluster = Cluster::filled(consensus, 3, 2);
    let (restore, lost) = (
        Procedure::of("operations/recovery.md", "Restoring a peer from its settings", 2),
        cluster.shelf.path().join("lost"),
    );
    cluster.stop(2);
    fs::rename(cluster.folder(2), &lost).expect("moved away");

    fs::create_dir_all(cluster.folder(2).join("embedded")).expect("created");
    for file in ["service.json", "identity.json", "peerstore", "embedded/key"] {
        copy(&lost.join(file), &cluster.folder(2).join(file));
    }
    cluster.start(2, restore.step(2, "ipfs-cluster-service up --join ADDRESS"));

    cluster.read_everything();
}

#[test]
fn proc_a_crdt_peer_is_restored_from_its_settings() {
    from_its_settings("crdt");
}

#[test]
fn proc_a_raft_peer_is_restored_from_its_settings() {
    from_its_settings("raft");
}

fn the_whole_pinset(consensus: &'static str) {
    let mut cluster = Cluster::filled(consensus, 3, 1);
    let restore = Procedure::of("operations/recovery.md", "Restoring the whole pinset", 4);
    cluster.export(0);
    unpin(&cluster, 6);

    cluster.stop_all();
    (1..3).for_each(|at| cluster.run(at, &restore.step(2, "ipfs-cluster-service state cleanup")));
    cluster.run(0, &restore.step(3, "ipfs-cluster-service state import --alone pins.json"));
    cluster.start(0, restore.step(3, "ipfs-cluster-service up"));
    (1..3).for_each(|at| cluster.start(at, restore.step(4, "ipfs-cluster-service up --join ADDRESS")));

    cluster.read_everything();
}

#[test]
fn proc_the_whole_pinset_of_crdt_is_restored_from_an_export() {
    the_whole_pinset("crdt");
}

#[test]
fn proc_the_whole_pinset_of_raft_is_restored_from_an_export() {
    the_whole_pinset("raft");
}
