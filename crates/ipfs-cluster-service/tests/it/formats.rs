//! Folders that earlier versions have written must open without loss. `data/formats` has one for each version of the
//! layouts and each consensus: a peer with an embedded node, two files, and a pin whose content was never found. Most
//! CRDT peers were killed. `pins.json` in each is the list that the earlier version returned.

use crate::embedded::get;
use crate::peer::{Peer, use_own_ports};
use crate::place::read;
use crate::replication::{churn, eager, history_is, is_compact};
use serde_json::Value;
use std::path::Path;

fn unpack(name: &str, folder: &Path) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data/formats").join(name);
    let file = std::fs::File::open(path).expect("it is there");
    tar::Archive::new(flate2::read::GzDecoder::new(file)).unpack(folder).expect("unpacked");
    use_own_ports(folder);
}

fn values(text: &str) -> Vec<Value> {
    serde_json::Deserializer::from_str(text).into_iter().map(|value| value.expect("JSON")).collect()
}

fn opens_whole(name: &str) {
    let home = tempfile::tempdir().expect("home");
    unpack(name, home.path());
    is_whole(&home);
}

fn is_whole(home: &tempfile::TempDir) {
    let before = values(&std::fs::read_to_string(home.path().join("pins.json")).expect("there"));
    assert_eq!(before.len(), 3);

    let mut peer = Peer::start(home.path());
    let pins = |peer: &Peer| values(&peer.ctl(&["--enc", "json", "pin", "ls"]).stdout);
    assert_eq!(pins(&peer), before);
    assert_eq!(get(&peer, "/ipfs/QmZULkCELmmk5XNfCgTnCyFgAVxBRBXyDHGGMVoLFLiXEN"), b"hello\n");
    let numbers: String = (1..=100_000).map(|number| format!("{number}\n")).collect();
    assert_eq!(get(&peer, "/ipfs/QmNXMxAVAEnDeDMsDk62KPwM95Cxao48mmTUBPP8CPXxPL"), numbers.as_bytes());

    // The additional data that this version stores is filled in with the first change.
    let added = peer.ctl(&["pin", "add", "--no-status", "bafkreicl5s2k7rf3wbyg5og7etrsxcjesjmwd32iukwa4suvzv62cduxuu"]);
    assert_eq!(added.code, 0, "{added:?}");
    let health: Value = serde_json::from_str(&peer.ctl(&["--enc", "json", "health"]).stdout).expect("JSON");
    assert_eq!(health["pins"], 4, "{health}");
    assert!(peer.stop().success());
    assert_eq!(pins(&peer.again()).len(), 4);
}

#[test]
fn proc_a_crdt_folder_of_version_1_opens_without_loss() {
    opens_whole("1-crdt.tar.gz");
}

/// It was stopped after a check of its copies and an unpin, so it has the additions to version 1.
#[test]
fn proc_a_crdt_folder_of_version_1_with_additions_opens_without_loss() {
    opens_whole("1-crdt-checked.tar.gz");
}

#[test]
fn proc_a_raft_folder_of_version_1_opens_without_loss() {
    opens_whole("1-raft.tar.gz");
}

/// It was killed. Its snapshot and its log have requests of users, and `export.json` is its export.
#[test]
fn proc_a_raft_folder_of_version_2_opens_without_loss() {
    opens_with_requests("2-raft.tar.gz");
}

/// It was converted from version 3, got the request of a user, and was killed while it still had its DAG.
#[test]
fn proc_a_crdt_folder_of_version_4_opens_without_loss() {
    opens_with_requests("4-crdt.tar.gz");
}

/// It is the folder of version 4, with the tenant `ann`, who has removed an upload. It was killed.
#[test]
fn proc_a_folder_with_version_2_of_the_feed_keeps_its_users_and_its_trash() {
    use crate::tenants::{call, password};
    let home = tempfile::tempdir().expect("home");
    unpack("2-feed.tar.gz", home.path());
    let (peer, token) = (Peer::start(home.path()), std::fs::read_to_string(home.path().join("token")).expect("there"));
    let ask = |login: &str, request: &str| call(crate::place::port_of(&peer.api), login, request, "").lines();
    let ann = format!("Bearer {}", token.trim());

    assert_eq!(
        ask(&password("ada"), "GET /allocations"),
        values(&std::fs::read_to_string(home.path().join("pins.json")).expect("there"))
    );
    let restored = &ask(&ann, "POST /trash/restore?user=ann")[0];
    assert_eq!(ask(&ann, &format!("GET /content/ipfs/{}", restored["cid"].as_str().expect("a CID"))), [42]);
    assert_eq!(ask(&ann, "GET /usage")[0][0]["pins"], ask(&ann, "GET /allocations").len());
}

fn opens_with_requests(name: &str) {
    let home = tempfile::tempdir().expect("home");
    unpack(name, home.path());
    let export = crate::peer::CtlRun::of(crate::peer::service().arg("-c").arg(home.path()).args(["state", "export"]));
    assert_eq!(export.stdout, std::fs::read_to_string(home.path().join("export.json")).expect("there"));
    is_whole(&home);
}

/// It was killed after a compaction, while the next generation was open.
#[test]
fn proc_a_crdt_folder_of_version_2_opens_without_loss() {
    opens_whole("2-crdt.tar.gz");
}

/// It was killed after a compaction.
#[test]
fn proc_a_crdt_folder_of_version_3_opens_without_loss() {
    opens_whole("3-crdt.tar.gz");
}

#[test]
fn proc_a_crdt_folder_of_version_1_drops_its_dag_without_loss() {
    is_whole_without_dag("1-crdt.tar.gz", 0);
}

#[test]
fn proc_a_crdt_folder_of_version_2_drops_its_dag_without_loss() {
    is_whole_without_dag("2-crdt.tar.gz", 1);
}

fn is_whole_without_dag(name: &str, generation: u32) {
    let home = tempfile::tempdir().expect("home");
    unpack(name, home.path());
    let mut file = read(home.path().join("service.json"));
    eager(&mut file);
    std::fs::write(home.path().join("service.json"), file.to_string()).expect("written");
    let mut peer = Peer::start(home.path());
    assert_eq!(history_is(&peer, |history| history.compacts_at > 0).generation, generation);

    churn(&peer);
    history_is(&peer, |history| is_compact(history) && history.generation > generation);
    peer.kill();

    is_whole(&home);
}
