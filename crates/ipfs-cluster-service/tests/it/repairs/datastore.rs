//! docs/operations/recovery.md: a datastore that is damaged, or on a disk that is not mounted.

use super::manual::Procedure;
use super::{Cluster, FILES_OF_A_PEER};
use crate::crdt_cluster::until;
use cluster_types::store::Table;
use std::fs;
use std::path::{Path, PathBuf};

/// The engine numbers the tables in the order of their creation, from 2 on.
fn folder_of(peer: &Path, table: Table) -> PathBuf {
    peer.join(format!("fjall/keyspaces/{}", table as usize + 2))
}

/// Removes a file of the pinset of a stopped peer, whose start must then name it.
pub(super) fn lose_a_file(cluster: &Cluster, at: usize) {
    let table = if cluster.consensus == "raft" { Table::Pins } else { Table::CrdtPins };
    let file = folder_of(cluster.folder(at), table).join("current");
    fs::remove_file(&file).expect("removed");
    let error = cluster.refusal(at);
    assert!(error.contains(&format!("{} (table {}) is missing", file.display(), table.name())), "{error}");
}

fn flip(file: &Path, at: usize) {
    let mut bytes = fs::read(file).expect("read");
    bytes[at] ^= 1;
    fs::write(file, bytes).expect("written");
}

fn from_the_other_members(consensus: &'static str) {
    let mut cluster = Cluster::filled(consensus, 3, 1);
    let repair = Procedure::of("operations/recovery.md", "From the other members", 3);
    cluster.stop(2);
    lose_a_file(&cluster, 2);

    cluster.run(2, &repair.step(2, "mv fjall fjall.damaged"));
    cluster.start(2, repair.step(3, "ipfs-cluster-service up --join ADDRESS"));

    cluster.read_everything();
}

#[test]
fn proc_a_damaged_crdt_datastore_is_replaced_from_the_other_members() {
    from_the_other_members("crdt");
}

#[test]
fn proc_a_damaged_raft_datastore_is_replaced_from_the_other_members() {
    from_the_other_members("raft");
}

/// A single peer whose last file is newer than its export.
fn exported(consensus: &'static str) -> Cluster {
    let mut cluster = Cluster::empty(consensus, 1);
    (1..FILES_OF_A_PEER).for_each(|_| cluster.add(vec![0]));
    cluster.export(0);
    cluster.add(vec![0]);
    cluster.wait_until_pinned();
    cluster
}

fn from_an_export(mut cluster: Cluster) {
    let repair = Procedure::of("operations/recovery.md", "From an export", 5);
    cluster.edit(0, |file| file["ipfs_connector"]["embedded"]["gc_watermark"] = 0.into());
    cluster.run(0, &repair.step(2, "mv fjall fjall.damaged"));
    cluster.run(0, &repair.step(3, "ipfs-cluster-service state import --alone pins.json"));
    cluster.start(0, repair.step(4, "ipfs-cluster-service up"));
    let export = fs::read_to_string(cluster.folder(0).join("pins.json")).expect("read");
    let newer: Vec<_> = cluster.files.iter().filter(|file| !export.contains(&file.cid)).collect();
    assert_eq!(newer.len(), 1, "{export}");
    cluster.run(0, &repair.step(5, "ipfs-cluster-ctl pin add CID").with("CID", &newer[0].cid));

    cluster.read_everything();
}

#[test]
fn proc_the_datastore_of_a_single_peer_is_replaced_from_an_export() {
    for consensus in ["crdt", "raft"] {
        let mut cluster = exported(consensus);
        cluster.stop(0);
        lose_a_file(&cluster, 0);

        from_an_export(cluster);
    }
}

#[test]
fn proc_a_single_peer_keeps_the_pins_before_the_damage_in_its_journal() {
    for consensus in ["crdt", "raft"] {
        let mut cluster = Cluster::empty(consensus, 1);
        let (repair, journal) =
            (Procedure::of("operations/recovery.md", "From what is left", 5), cluster.folder(0).join("fjall/0.jnl"));
        (1..FILES_OF_A_PEER).for_each(|_| cluster.add(vec![0]));
        let intact = journal.metadata().expect("its length").len() as usize;
        cluster.add(vec![0]);
        cluster.wait_until_pinned();
        cluster.kill(0);
        flip(&journal, intact + 20);
        let error = cluster.refusal(0);
        let (_, after) = error.split_once("0.jnl is damaged at byte ").expect(&error);

        cluster.run(0, &repair.step(1, "cp -a fjall fjall.copy"));
        let byte = after.split(',').next().expect("a number");
        cluster.run(0, &repair.step(2, "truncate -s N FILE").with("N", byte).with("FILE", "fjall/0.jnl"));
        fs::remove_file(journal.with_file_name("1.jnl")).expect("the refused start has left it");
        cluster.run(0, &repair.step(3, "rm fjall/TABLES"));
        cluster.run(0, &repair.step(4, "ipfs-cluster-service state export -f pins.json"));

        from_an_export(cluster);
    }
}

fn is_found_by_searches(cluster: &Cluster) {
    until(cluster.peer(0), &["pin", "ls", "--name", "file"], |pins| pins.lines().count() == cluster.files.len());
}

#[test]
fn proc_a_start_rebuilds_derived_tables() {
    let mut cluster = Cluster::filled("crdt", 1, 1);
    for table in [Table::Search, Table::Status, Table::Attention, Table::Failed, Table::Feed] {
        cluster.stop(0);
        fs::remove_dir_all(folder_of(cluster.folder(0), table)).expect("removed");

        cluster.restart(0);

        is_found_by_searches(&cluster);
        until(cluster.peer(0), &["status"], |all| all.matches(": PINNED").count() == cluster.files.len());
    }
    cluster.read_everything();
}

#[test]
fn proc_a_peer_that_meets_damage_in_an_index_says_so_until_it_is_restarted() {
    let mut cluster = Cluster::filled("crdt", 1, 1);
    cluster.stop(0);
    let files = fs::read_dir(folder_of(cluster.folder(0), Table::Search).join("tables"));
    let file = files.expect("listed").next().expect("a file").expect("listed").path();
    flip(&file, 50);
    cluster.restart(0);

    assert_ne!(cluster.peer(0).ctl(&["pin", "ls", "--name", "file"]).code, 0);
    let health = cluster.peer(0).ctl(&["health"]).stdout;
    let damage = format!("{} (table search) is damaged. Check the disk, and restart the peer", file.display());
    assert!(health.starts_with("critical") && health.contains(&damage), "{health}");
    cluster.stop(0);
    cluster.restart(0);

    is_found_by_searches(&cluster);
    until(cluster.peer(0), &["health"], |health| !health.starts_with("critical"));
    cluster.read_everything();
}

#[test]
fn proc_a_peer_does_not_start_until_the_disk_of_its_datastore_is_back() {
    let mut cluster = Cluster::filled("crdt", 1, 1);
    let (mount_point, disk) = (cluster.folder(0).join("fjall"), cluster.shelf.path().join("disk"));
    cluster.stop(0);
    fs::rename(&mount_point, &disk).and_then(|()| fs::create_dir(&mount_point)).expect("as if unmounted");

    let error = cluster.refusal(0);

    assert!(error.contains("fjall is empty, but this peer has had its datastore there"), "{error}");
    fs::rename(&disk, &mount_point).expect("the mount point is still empty");
    cluster.restart(0);
    cluster.read_everything();
}
