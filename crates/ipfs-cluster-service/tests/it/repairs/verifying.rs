//! docs/design/integrity.md: `verify` finds a damaged copy, and repairs it or says that it cannot.

use super::Cluster;
use crate::crdt_cluster::until;
use crate::embedded::{add, get};
use std::fs;

/// Flips a bit in the middle of a peer's only segment.
fn damage(cluster: &Cluster, at: usize) {
    let entries = fs::read_dir(cluster.folder(at).join("embedded/segments")).expect("a folder");
    let mut paths = entries.map(|entry| entry.expect("an entry").path());
    let path = paths.find(|path| path.extension().is_some_and(|ending| ending == "seg")).expect("a segment");
    let mut bytes = fs::read(&path).expect("read");
    bytes[100_000] ^= 1;
    fs::write(path, bytes).expect("written");
}

#[test]
fn proc_verify_repairs_a_copy_and_reports_those_that_it_cannot_check() {
    let mut cluster = Cluster::empty("crdt", 2);
    cluster.add(vec![0, 1]);
    cluster.wait_until_pinned();
    let cid = cluster.files[0].cid.clone();
    damage(&cluster, 1);

    let run = cluster.peer(0).ctl(&["verify", &cid]);
    let has = |text: &str| run.stdout.contains(text);
    assert!(run.code == 0 && has(" at peer0: whole") && has(" at peer1: repaired"), "{run:?}");
    let run = cluster.peer(0).ctl(&["explain", &cid]);
    assert_eq!(run.stdout.matches("Last checked at").count(), 2, "{run:?}");
    let run = cluster.peer(0).ctl(&["verify", "--all"]);
    assert!(run.code == 0 && run.stdout.contains("Copies: 2 whole, 0 repaired"), "{run:?}");
    let run = cluster.peer(0).ctl(&["verify", "bafkqaaa"]);
    assert!(run.code == 2 && run.stdout.contains("404"), "{run:?}");

    cluster.kill(0);
    let run = cluster.peer(1).ctl(&["verify", &cid]);
    assert!(run.code == 3 && run.stdout.contains("at peer0: not checked"), "{run:?}");
    assert!(get(cluster.peer(1), &format!("/ipfs/{cid}")) == cluster.files[0].content);
}

#[test]
fn proc_explain_counts_the_shards_that_have_no_copy() {
    let mut cluster = Cluster::empty("crdt", 2);
    let file = cluster.shelf.path().join("file");
    fs::write(&file, crate::tree::bytes(5, 1_000_000)).expect("written");
    let (holder, file) = (cluster.places[0].id.clone(), file.to_str().expect("a path"));
    let root =
        add(cluster.peer(1), &["--shard", "--shard-size=600000", "--replication=1", "--allocations", &holder, file]);
    until(cluster.peer(1), &["explain", &root], |text| text.contains("All 2 shards have their minimum of copies."));
    until(cluster.peer(1), &["status", "--filter", "queued,pinning,error"], str::is_empty);

    cluster.kill(0);

    until(cluster.peer(1), &["explain", &root], |text| {
        text.contains("Shards without a copy at any present peer: 2 of 2.")
    });
}

#[test]
fn proc_a_damaged_only_copy_does_not_count_while_its_peer_drains() {
    for is_known in [true, false] {
        let mut cluster = Cluster::empty("crdt", 2);
        cluster.add(vec![1]);
        cluster.wait_until_pinned();
        let cid = cluster.files[0].cid.clone();
        damage(&cluster, 1);
        if is_known {
            let _ends_with_the_repair = cluster.peer(1).ctl(&["--timeout", "2", "verify", &cid]);
            until(cluster.peer(1), &["status", &cid], |status| status.contains("the copy is damaged"));
        }

        // Its name comes with a ping.
        until(cluster.peer(0), &["health"], |health| health.contains("| peer1 |"));
        cluster.ctl(0, &["peers", "drain", "peer1"]);

        until(cluster.peer(0), &["explain", &cid], |text| text.contains("although it is damaged"));
        until(cluster.peer(0), &["health"], |health| health.contains("1 pin has no copy at any present peer"));
        let file = cluster.shelf.path().join("file");
        add(cluster.peer(0), &["--replication", "1", file.to_str().expect("a path")]);
        cluster.ctl(0, &["peers", "drain", "peer1", "--wait"]);
        cluster.kill(1);
        assert!(get(cluster.peer(0), &format!("/ipfs/{cid}")) == cluster.files[0].content);
    }
}
