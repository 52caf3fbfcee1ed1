//! A real Kubo reads a backup alone, and is the node of a peer that makes and restores one.

use super::{Cluster, expect, in_folder, start};
use crate::peer::{CtlRun, Peer};
use crate::place::Place;
use crate::repairs::manual::Procedure;
use cluster_testkit::OutputInTime as _;
use cluster_testkit::RealKubo;
use serde_json::json;
use std::path::Path;
use std::process::Command;

fn compare(kubo: &RealKubo, files: &super::Files) {
    kubo.run(&["repo", "gc"]);
    for (path, bytes) in files {
        let read = kubo.command(&["cat", "--offline", &path.replace("%20", " ")]).output_in_time().expect("ipfs runs");
        assert!(read.stdout == *bytes, "{path}: {}", String::from_utf8_lossy(&read.stderr));
    }
}

fn peer_of(kubo: &RealKubo, backups: &Path) -> (Peer, Place) {
    let place = Place::new(&[], "127.0.0.1");
    place.configure(&[], |file| file["ipfs_connector"]["ipfshttp"]["node_multiaddress"] = json!(kubo.api()));
    let peer = start(place.path(), &in_folder(backups));
    crate::crdt_cluster::can_choose(&peer, 1);
    (peer, place)
}

#[test]
fn proc_a_backup_goes_from_embedded_nodes_to_a_peer_with_kubo_and_on_to_kubo_alone() {
    let Some(kubo) = RealKubo::start("none") else { return };
    let [first, second] = [(); 2].map(|()| tempfile::tempdir().expect("a folder"));
    let key = second.path().join("key.txt");
    let keygen = Command::new("age-keygen").arg("-o").arg(&key).output_in_time();
    if keygen.and(Command::new("jq").arg("--version").output_in_time()).is_err() {
        return cluster_testkit::skip("`age` or `jq` is not installed");
    }
    let old = Cluster::start("crdt", 3, &in_folder(first.path()));
    let files = old.fill();
    old.totals("create");
    drop(old);

    let (peer, _place) = peer_of(&kubo, first.path());
    expect(0, peer.ctl(&["backup", "restore", "--replication=1"]));
    compare(&kubo, &files);

    // The next backup must read all content from this Kubo. It also has a pin without content.
    let [location, key] = [second.path(), &key].map(|path| path.display().to_string());
    expect(0, peer.ctl(&["config", "set", "backup.location", &location, "backup.key_file", &key]));
    expect(0, peer.ctl(&["pin", "add", "--no-status", &crate::pins::cid(1).to_string()]));
    let id = expect(0, peer.ctl(&["backup", "create"])).stdout;
    let id = &id.lines().find(|line| line.contains("| complete |")).expect("a backup")[..29];
    let alone = RealKubo::start("none").expect("a Kubo");
    let (steps, program) = (
        Procedure::of("operations/backup.md", "Reading a backup with Kubo alone", 4),
        RealKubo::program().expect("a Kubo"),
    );
    for step in [2, 3, 4] {
        let script = steps
            .block(step)
            .replace("ipfs ", &format!("'{}' ", program.display()))
            .replace("KEY", &key)
            .replace("/ID/", &format!("/{id}/"));
        let mut shell = Command::new("sh");
        shell
            .args(["-c", &script])
            .current_dir(second.path())
            .env("IPFS_PATH", alone.folder())
            .env("IPFS_TELEMETRY", "off");
        expect(0, CtlRun::of(&mut shell));
    }
    compare(&alone, &files);
}

/// Pins a file, and returns its CID and the file of its first leaf.
fn pinned_file(peer: &Peer, kubo: &RealKubo, bytes: &[u8]) -> (String, std::path::PathBuf) {
    let cid = kubo.add(&[], bytes).to_string();
    expect(0, peer.ctl(&["pin", "add", "--wait", &cid]));
    let leaf = kubo.file_of(kubo.ask(&["refs", &cid]).lines().next().expect("a leaf"));
    (cid, leaf)
}

#[test]
fn proc_a_restore_heals_a_copy_whose_damage_nobody_has_noticed() {
    let Some(kubo) = RealKubo::start("none") else { return };
    let backups = tempfile::tempdir().expect("a folder");
    let (peer, _place) = peer_of(&kubo, backups.path());
    let bytes = crate::tree::bytes(1, 600_000);
    let (cid, leaf) = pinned_file(&peer, &kubo, &bytes);
    expect(0, peer.ctl(&["backup", "create"]));
    std::fs::write(leaf, "rot").expect("written");

    expect(0, peer.ctl(&["backup", "restore"]));

    compare(&kubo, &[(cid, bytes)].into());
}

#[test]
fn proc_damage_that_a_backup_finds_shows_in_the_status() {
    let Some(kubo) = RealKubo::start("none") else { return };
    let backups = tempfile::tempdir().expect("a folder");
    let (peer, _place) = peer_of(&kubo, backups.path());
    let (cid, leaf) = pinned_file(&peer, &kubo, &crate::tree::bytes(1, 600_000));
    std::fs::write(leaf, "rot").expect("written");

    expect(3, peer.ctl(&["backup", "create"]));

    crate::crdt_cluster::until(&peer, &["status", &cid], |status| status.contains("the copy is damaged"));
}
