//! docs/integrity.md: what a garbage collection keeps, and when it is refused.

use super::Cluster;
use crate::crdt_cluster::until;
use crate::embedded::get;
use crate::peer::Peer;

#[test]
fn proc_nothing_is_collected_after_a_lost_datastore_until_the_pinset_is_back() {
    let mut cluster = Cluster::filled("crdt", 2, 1);
    cluster.stop_all();
    std::fs::rename(cluster.folder(1).join("fjall"), cluster.shelf.path().join("fjall")).expect("moved");
    cluster.peers[1] = Some(Peer::start(cluster.folder(1)));

    let run = cluster.peer(1).ctl(&["ipfs", "gc", "--local"]);
    assert!(run.code != 0 && run.stdout.contains("pins-lost"), "{run:?}");
    // A new pin begins another pinset, which says nothing about the old content.
    cluster.ctl(1, &["pin", "add", "--no-status", "bafkqaaa"]);
    assert_ne!(cluster.peer(1).ctl(&["ipfs", "gc", "--local"]).code, 0);
    cluster.ctl(1, &["pin", "rm", "--no-status", "bafkqaaa"]);

    cluster.peers[0] = Some(Peer::start_with(cluster.folder(0), &["--bootstrap", &cluster.places[1].address]));
    cluster.read_everything();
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
