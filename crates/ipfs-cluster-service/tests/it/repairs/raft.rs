//! docs/operations/recovery.md: members that are damaged or lost.

use super::datastore::lose_a_file;
use super::manual::Procedure;
use super::{Cluster, FILES_OF_A_PEER};
use crate::crdt_cluster::{can_choose, lists};
use cluster_datastore::{FjallOptions, FjallStore};
use cluster_types::store::{Batch, Datastore, DatastoreRead, Table};
use std::fs;

/// Changes the last entry in the log of a stopped member, whose start must then fail.
fn damage_the_log(cluster: &Cluster, at: usize) {
    let store = FjallStore::open(cluster.folder(at).join("fjall"), FjallOptions::default()).expect("opened");
    let ((key, entry), mut batch) = (store.last(Table::RaftLog).expect("read").expect("an entry"), Batch::new());
    batch.put(Table::RaftLog, key, [&entry[..], b"x"].concat());
    store.write(batch).and_then(|()| store.close()).expect("written");
    let error = cluster.refusal(at);
    assert!(error.contains("of the raft log: its checksum is wrong"), "{error}");
}

/// Steps 3 and 4 for a lost majority.
fn begin_again(cluster: &mut Cluster, first: usize, others: &[usize]) {
    let repair = Procedure::of("operations/recovery.md", "A majority is lost for good", 6);
    cluster.run(first, &repair.step(3, "ipfs-cluster-service state import --alone pins.json"));
    cluster.start(first, repair.step(3, "ipfs-cluster-service daemon"));
    for &at in others {
        cluster.run(at, &repair.step(4, "ipfs-cluster-service state cleanup"));
        cluster.start(at, repair.step(4, "ipfs-cluster-service daemon --bootstrap ADDRESS"));
    }
}

#[test]
fn proc_a_damaged_member_joins_again() {
    let mut cluster = Cluster::filled("raft", 3, 1);
    let repair = Procedure::of("operations/recovery.md", "A member's disk is damaged", 3);
    for (at, damage) in [(1, damage_the_log as fn(&Cluster, usize)), (2, lose_a_file)] {
        cluster.stop(at);
        damage(&cluster, at);

        let has_failed = cluster.attempt(at, &repair.step(2, "ipfs-cluster-service state cleanup")).code != 0;
        assert_eq!(has_failed, at == 2);
        if has_failed {
            cluster.run(at, &repair.step(2, "mv fjall fjall.damaged"));
        }
        cluster.start(at, repair.step(3, "ipfs-cluster-service daemon --bootstrap ADDRESS"));
    }
    cluster.read_everything();
}

#[test]
fn proc_a_pin_that_only_two_damaged_members_have_is_kept() {
    let (mut cluster, repair) =
        (Cluster::empty("raft", 3), Procedure::of("operations/recovery.md", "Several members are damaged", 3));
    (1..3 * FILES_OF_A_PEER).for_each(|number| cluster.add(vec![2 - number % 3]));
    cluster.wait_until_pinned();
    cluster.stop(0);
    cluster.add(vec![2]);
    // So the member that lacks the last pin has the longest export.
    cluster.files[..2].iter().for_each(|file| cluster.ctl(2, &["pin", "rm", "--no-status", &file.cid]));
    [1, 2].into_iter().for_each(|at| lists(cluster.peer(at), cluster.files.len() - 2));
    cluster.stop_all();
    [1, 2].into_iter().for_each(|at| damage_the_log(&cluster, at));

    for at in 0..3 {
        if cluster.attempt(at, &repair.step(2, "ipfs-cluster-service state export -f pins.json")).code != 0 {
            cluster.run(at, &repair.step(2, "ipfs-cluster-service state cleanup"));
            cluster.run(at, &repair.step(2, "cp raft.old.0.json pins.json"));
        }
    }
    let exports = [0, 1, 2].map(|at| fs::read_to_string(cluster.folder(at).join("pins.json")).expect("read"));
    assert_eq!(exports.each_ref().map(|export| cluster.files.len() - export.lines().count()), [1, 2, 2]);
    begin_again(&mut cluster, 0, &[1, 2]);
    fs::write(cluster.folder(0).join("pins.json"), &exports[1]).expect("written");
    can_choose(cluster.peer(0), 3);
    let repair = Procedure::of("operations/recovery.md", "A majority is lost for good", 6);
    cluster.run(0, &repair.step(6, "ipfs-cluster-ctl pin add --extend -f pins.json"));

    cluster.read_everything();
}

#[test]
fn proc_the_last_member_continues_with_a_new_one() {
    let mut cluster = Cluster::filled("raft", 2, 2);
    let repair = Procedure::of("operations/recovery.md", "A majority is lost for good", 6);
    cluster.kill(0);

    cluster.stop_all();
    cluster.run(1, &repair.step(2, "ipfs-cluster-service state export -f pins.json"));
    begin_again(&mut cluster, 1, &[]);
    let new = cluster.add_machine();
    cluster.start(new, repair.step(4, "ipfs-cluster-service daemon --bootstrap ADDRESS"));

    lists(cluster.peer(new), cluster.files.len());
    can_choose(cluster.peer(1), 2);
    cluster.run(1, &repair.step(5, "ipfs-cluster-ctl peers rm ID").with("ID", &cluster.places[0].id));

    cluster.files.iter_mut().for_each(|file| file.holders = vec![1, new]);
    cluster.read_everything();
}

#[test]
fn proc_a_member_that_an_import_has_left_out_keeps_newer_content_from_collection() {
    let mut cluster = Cluster::empty("raft", 3);
    let repair = Procedure::of("operations/recovery.md", "A majority is lost for good", 6);
    cluster.add(vec![1]);
    cluster.wait_until_pinned();
    cluster.stop(1);
    cluster.run(1, &repair.step(2, "ipfs-cluster-service state export -f pins.json"));
    cluster.restart(1);
    can_choose(cluster.peer(1), 3);
    cluster.add(vec![1]);
    cluster.add(vec![2]);
    cluster.wait_until_pinned();
    cluster.stop_all();
    begin_again(&mut cluster, 1, &[2]);
    can_choose(cluster.peer(1), 2);

    cluster.ctl(1, &["ipfs", "gc"]);

    for file in &cluster.files[1..] {
        cluster.ctl(1, &["pin", "add", "--no-status", &file.cid]);
    }
    cluster.read_everything();
}
