//! docs/operations/recovery.md: machines that are replaced, or were copied.

use super::manual::Procedure;
use super::{Cluster, copy};
use crate::crdt_cluster::{can_choose, until};
use crate::place::read;

/// A machine that runs hands over its only copies. One that is dead needs others.
fn replace(consensus: &'static str, is_dead: bool) {
    let mut cluster = Cluster::filled(consensus, 3, if is_dead { 2 } else { 1 });
    let (replacing, new) = (Procedure::of("operations/recovery.md", "Replacing a machine", 2), cluster.add_machine());
    if is_dead {
        cluster.kill(2);
        until(cluster.peer(0), &["health"], |health| health.contains("peer2 | missing"));
    }

    cluster.start(new, replacing.step(1, "ipfs-cluster-service up --join ADDRESS"));
    cluster.run(0, &replacing.step(2, "ipfs-cluster-ctl peers rm NAME").with("NAME", "peer2"));

    cluster.peers[2] = None;
    let holders = cluster.files.iter_mut().flat_map(|file| &mut file.holders);
    holders.filter(|holder| **holder == 2).for_each(|holder| *holder = new);
    cluster.read_everything();
}

#[test]
fn proc_a_running_crdt_machine_is_replaced() {
    replace("crdt", false);
}

#[test]
fn proc_a_dead_crdt_machine_is_replaced() {
    replace("crdt", true);
}

#[test]
fn proc_a_dead_raft_machine_is_replaced() {
    replace("raft", true);
}

#[test]
fn proc_a_copied_machine_becomes_a_peer_of_its_own() {
    for consensus in ["crdt", "raft"] {
        let mut cluster = Cluster::filled(consensus, 1, 1);
        let (repair, original) =
            (Procedure::of("operations/recovery.md", "Two peers have one identity", 5), cluster.back_up(0));
        // It keeps its own `service.json`, because both share the ports of this machine.
        let new = cluster.add_machine();
        ["identity.json", "fjall", "embedded"].iter().for_each(|part| copy(&original.join(part), cluster.folder(new)));

        cluster.run(new, &repair.step(2, "rm -f identity.json embedded/key"));
        cluster.run(new, &repair.step(3, "ipfs-cluster-service init --keep-config"));
        if consensus == "raft" {
            cluster.run(new, &repair.step(4, "ipfs-cluster-service state cleanup"));
        }
        cluster.start(new, repair.step(5, "ipfs-cluster-service up --join ADDRESS"));

        can_choose(cluster.peer(0), 2);
        let ids = [0, new].map(|at| read(cluster.folder(at).join("identity.json"))["id"].clone());
        let nodes = [0, new].map(|at| std::fs::read(cluster.folder(at).join("embedded/key")).expect("a key"));
        assert!(ids[0] != ids[1] && nodes[0] != nodes[1]);
        cluster.read_everything();
    }
}
