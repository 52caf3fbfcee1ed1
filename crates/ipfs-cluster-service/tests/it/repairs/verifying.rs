//! docs/integrity.md: `verify` finds a damaged copy, and repairs it or says that it cannot.

use super::Cluster;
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
    assert!(crate::embedded::get(cluster.peer(1), &format!("/ipfs/{cid}")) == cluster.files[0].content);
}
