//! docs/guides/sharding.md: sharded content changes its copies, and returns from an export.

use super::Cluster;
use super::manual::Procedure;
use crate::crdt_cluster::until;
use crate::embedded::{add, get};
use crate::peer::look_again;
use crate::tree;
use cluster_types::{Pin, PinType};
use std::fs;
use std::time::{Duration, Instant};

/// Adds content in shards of one leaf each, and returns its root.
fn add_sharded(cluster: &Cluster, content: &[u8], options: &[&str]) -> String {
    let file = cluster.shelf.path().join("file");
    fs::write(&file, content).expect("written");
    let sharded = ["--shard", "--shard-size=300000", "--name=large", "--wait", "--wait-timeout=1m"];
    add(cluster.peer(0), &[&sharded, options, &[file.to_str().expect("a path")]].concat())
}

/// The pinset, without its times.
fn pinset(cluster: &Cluster) -> Vec<Pin> {
    let listed = cluster.peer(0).ctl(&["--enc", "json", "pin", "ls", "--filter", "all"]).stdout;
    let pins = serde_json::Deserializer::from_str(&listed).into_iter::<Pin>();
    pins.map(|pin| Pin { timestamp: cluster_types::Timestamp::ZERO, ..pin.expect("a pin") }).collect()
}

#[test]
fn proc_sharded_content_gets_more_copies_or_stays_as_it_is() {
    let (mut cluster, content) = (Cluster::empty("crdt", 2), tree::bytes(5, 1_000_000));
    let root = add_sharded(&cluster, &content, &["--rmin=1", "--allocations=peer0"]);
    let before = pinset(&cluster);

    for refused in ["--replication=3", "--name=other"] {
        assert_eq!(cluster.peer(0).ctl(&["pin", "add", refused, &root]).code, 2);
        assert_eq!(pinset(&cluster), before);
    }
    cluster.ctl(0, &["pin", "add", "--replication=2", "--wait", "--wait-timeout=1m", &root]);

    cluster.kill(0);
    assert!(get(cluster.peer(1), &format!("/ipfs/{root}")) == content);
}

/// The number of copies of each shard, in ascending order.
fn copies(cluster: &Cluster) -> Vec<usize> {
    let shards = pinset(cluster).into_iter().filter(|pin| pin.kind == PinType::Shard);
    let mut copies: Vec<usize> = shards.map(|pin| pin.allocations.len()).collect();
    copies.sort_unstable();
    copies
}

#[test]
fn proc_shards_that_other_content_shares_keep_their_copies() {
    let (mut cluster, content) = (Cluster::empty("crdt", 2), tree::bytes(5, 1_000_000));
    let short = add_sharded(&cluster, &content[..700_000], &["--replication=2"]);

    let long = add_sharded(&cluster, &content, &["--replication=1"]);
    assert_eq!(copies(&cluster), [1, 1, 2, 2, 2]);
    for (asked, expected) in [("--replication=2", [2; 5]), ("--replication=1", [1, 1, 2, 2, 2])] {
        cluster.ctl(0, &["pin", "add", asked, &long]);
        assert_eq!(copies(&cluster), expected);
    }

    cluster.kill(0);
    assert!(get(cluster.peer(1), &format!("/ipfs/{short}")) == content[..700_000]);
}

#[test]
fn proc_sharded_content_that_is_added_again_has_only_its_new_shards_and_copies() {
    let (cluster, content) = (Cluster::empty("crdt", 2), tree::bytes(5, 1_000_000));
    let root = add_sharded(&cluster, &content, &["--replication=2"]);

    add_sharded(&cluster, &content, &["--replication=1"]);
    assert_eq!(copies(&cluster), [1; 4]);
    add_sharded(&cluster, &content, &["--replication=1", "--shard-size=600000"]);
    // The earlier shards stay for half a minute, and until the new ones are confirmed.
    let due = Instant::now() + Duration::from_secs(30);
    while pinset(&cluster).len() > 4 {
        look_again(due, format_args!("the earlier shards are still pinned"));
    }
    assert_eq!(copies(&cluster), [1; 2]);

    cluster.ctl(0, &["ipfs", "gc"]);
    assert!(get(cluster.peer(1), &format!("/ipfs/{root}")) == content);
    cluster.ctl(0, &["pin", "rm", &root]);
    assert_eq!(pinset(&cluster), []);
}

#[test]
fn proc_sharded_content_returns_from_an_export_only_as_a_whole() {
    let (cluster, content) = (Cluster::empty("raft", 2), tree::bytes(5, 2_000_000));
    let restore = Procedure::of("operations/recovery.md", "Restoring pins after a mistaken unpin", 3);
    let matching =
        |text: &str| restore.step(1, "grep CID pins.json | ipfs-cluster-ctl pin add --extend -f -").with("CID", text);
    let root = add_sharded(&cluster, &content, &["--replication=1", "--allocations=peer1"]);
    let before = pinset(&cluster);
    cluster.export(0);

    cluster.ctl(0, &["pin", "rm", &root]);
    assert_eq!((cluster.attempt(0, &matching("shard-pin")).code, pinset(&cluster)), (1, Vec::new()));
    cluster.run(0, &restore.step(1, "ipfs-cluster-ctl pin add --extend -f pins.json"));
    assert_eq!(pinset(&cluster), before);

    cluster.ctl(0, &["pin", "set", "--replication=2", "--expire-in=1h", &root]);
    cluster.run(0, &matching(&root));
    let pin = cluster.peer(0).ctl(&["pin", "ls", &root]).stdout;
    assert!(pin.contains("2--2") && pin.contains("Exp: ∞"), "{pin}");

    cluster.ctl(0, &["pin", "rm", &root]);
    cluster.run(0, &matching(&root));
    until(cluster.peer(0), &["explain", &root], |text| text.contains("All 8 shards have their minimum of copies."));
    cluster.ctl(0, &["ipfs", "gc"]);
    assert!(get(cluster.peer(0), &format!("/ipfs/{root}")) == content);
}
