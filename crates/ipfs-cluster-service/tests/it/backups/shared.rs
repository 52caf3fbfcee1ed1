//! Backups as a setting of the cluster: one peer makes them, another takes over, and lost content returns from them.

use super::{Cluster, cid_of, expect, in_folder};
use crate::crdt_cluster::{can_choose, until};
use crate::ipfs_api::Node;
use crate::peer::free_port;
use crate::place::Place;
use serde_json::json;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::time::UNIX_EPOCH;

/// A key of `age-keygen`, which protects nothing else.
pub(super) const KEY: &str = "AGE-SECRET-KEY-199KDQHWLK50LFJKYN8XFDPZF503XNRUY2G26CQ85RK3FJQA9NJ7QA4LRKU";

#[test]
fn proc_a_peer_without_an_import_of_the_references_pinset_makes_no_backup() {
    let (location, place) = (tempfile::tempdir().expect("a folder"), Place::new(&[], "127.0.0.1"));
    place.configure(&[], |file| file["maintenance"]["backup"]["location"] = serde_json::json!(location.path()));
    fs::create_dir(place.path().join("pebble")).expect("made");
    let peer = place.start();

    for command in [&["backup", "create"][..], &["verify", "--all"], &["health"]] {
        let run = peer.ctl(command);
        assert!(run.code != 0 && format!("{run:?}").contains("cannot read the pinset of Go"), "{run:?}");
    }
    assert_eq!(peer.ctl(&["pin", "add", "--no-status", &crate::pins::cid(1).to_string()]).code, 0);
    let run = peer.ctl(&["backup", "create"]);
    assert!(!format!("{run:?}").contains("cannot read the pinset"), "{run:?}");
}

fn backups_are_taken_over(consensus: &str) {
    let folder = tempfile::tempdir().expect("a folder");
    let mut cluster = Cluster::start(consensus, 3, &Vec::new());
    let mut files = cluster.add(1, 1_000, "--name=first");
    let location = folder.path().display();
    cluster.ctl(0, &format!("config set backup.location {location} backup.interval 2s backup.keep 100"));
    let refused = cluster.peers[0].ctl(&["config", "unset", "backup.keep"]);
    assert!(refused.code != 0 && refused.stdout.contains("unset maintenance.backup.location"), "{refused:?}");
    until(&cluster.peers[1], &["backup", "ls"], |list| list.contains("| complete | 1 pin |"));
    let maker = |last: bool| {
        let mut backups =
            Vec::from_iter(fs::read_dir(folder.path().join("backups")).expect("listed").flatten().map(|it| it.path()));
        backups.retain(|backup| backup.join("manifest.json").exists());
        backups.sort();
        fs::read_to_string(backups[if last { backups.len() - 1 } else { 0 }].join("started")).expect("read")
    };
    let first = cluster.places.iter().position(|place| place.id == maker(false)).expect("a member");

    cluster.peers.remove(first).kill();

    until(&cluster.peers[0], &["health"], |health| health.contains("is missing"));
    files.extend(cluster.add(2, 1_000, "--name=second --replication=1"));
    until(&cluster.peers[0], &["backup", "ls"], |list| list.contains("| complete | 2 pins |"));
    assert_ne!(maker(true), cluster.places[first].id);
    assert_eq!(fs::metadata(folder.path().join("packs")).expect("there").permissions().mode() & 0o777, 0o700);
    drop(cluster);
    let new = Cluster::start("crdt", 1, &in_folder(folder.path()));
    new.totals("restore");
    new.compare(&files);
}

#[test]
fn proc_another_crdt_peer_takes_the_backups_over() {
    backups_are_taken_over("crdt");
}

#[test]
fn proc_another_raft_peer_takes_the_backups_over() {
    backups_are_taken_over("raft");
}

#[test]
fn proc_a_peer_that_can_lack_changes_prunes_nothing_and_promises_no_restore() {
    let folder = tempfile::tempdir().expect("a folder");
    let mut cluster = Cluster::start("crdt", 3, &in_folder(folder.path()));
    cluster.add(1, 1_000, "--name=first");
    (0..2).for_each(|_| drop(cluster.ctl(0, "backup create")));
    cluster.peers.remove(2).kill();

    for command in [&["backup", "prune", "--keep", "1"][..], &["backup", "restore"]] {
        let run = cluster.peers[0].ctl(command);
        assert!(run.code != 0 && format!("{run:?}").contains("can lack changes"), "{run:?}");
    }
    assert_eq!(cluster.ctl(0, "backup ls").matches("| complete |").count(), 2);
    until(&cluster.peers[0], &["health"], |health| health.contains("the restore from a backup"));
}

#[test]
fn proc_damage_that_a_restore_has_met_is_a_problem_until_a_check_has_judged_it() {
    let folder = tempfile::tempdir().expect("a folder");
    let cluster = Cluster::start("crdt", 1, &in_folder(folder.path()));
    let files = cluster.add(1, 1_000, "--name=first");
    let cid = cid_of(&files);
    cluster.ctl(0, "backup create");
    cluster.ctl(0, &format!("pin rm --wait {cid}"));
    let packs = fs::read_dir(folder.path().join("packs")).expect("listed").flatten();
    packs.for_each(|pack| fs::remove_file(pack.path()).expect("removed"));
    cluster.ctl(3, &format!("backup restore {cid}"));
    cluster.ctl(0, &format!("pin rm {cid}"));

    cluster.ctl(0, "backup create");

    until(&cluster.peers[0], &["health"], |health| health.contains("the backups have damage"));
    cluster.ctl(3, "backup verify");
    until(&cluster.peers[0], &["health"], |it| it.contains("are damaged, such as") && !it.contains("have damage"));
}

#[test]
fn proc_lost_content_is_found_in_the_backups_and_repaired_on_request() {
    let folder = tempfile::tempdir().expect("a folder");
    let mut cluster = Cluster::start("crdt", 2, &Vec::new());
    let mut files = cluster.add(1, 600_000, "--replication=1 --allocations=peer1");
    let cid = cid_of(&files).to_owned();
    files.extend(cluster.add(2, 600_000, "--replication=1 --allocations=peer1 --shard --shard-size=300000"));
    cluster.ctl(0, &format!("config set backup.location {} backup.interval 2s", folder.path().display()));
    until(&cluster.peers[0], &["backup", "ls"], |list| list.contains("| complete |"));
    cluster.peers.remove(1).kill();
    cluster.ctl(0, &format!("peers rm --force {}", cluster.places[1].id));

    until(&cluster.peers[0], &["health"], |health| health.contains("The backups have the content of"));
    assert!(cluster.ctl(0, &format!("explain {cid}")).contains("backup restore --lost"));

    cluster.ctl(0, "config set backup.repair true");
    until(&cluster.peers[0], &["health"], |health| !health.contains("no copy"));
    cluster.compare(&files);
}

#[test]
fn proc_a_repair_from_the_backups_that_finds_no_holder_is_retried() {
    let folder = tempfile::tempdir().expect("a folder");
    let mut cluster = Cluster::start("crdt", 2, &Vec::new());
    let files = cluster.add(1, 1_000, "--replication=1 --allocations=peer1");
    let settings = format!("backup.location {} backup.interval 2s backup.repair true", folder.path().display());
    cluster.ctl(0, &format!("config set {settings}"));
    until(&cluster.peers[0], &["backup", "ls"], |list| list.contains("| complete |"));
    cluster.peers.remove(1).kill();
    until(&cluster.peers[0], &["health"], |health| health.contains("The backups have the content of"));

    cluster.ctl(0, &format!("peers rm --force {}", cluster.places[1].id));

    until(&cluster.peers[0], &["health"], |health| !health.contains("no copy"));
    cluster.compare(&files);
}

#[test]
fn proc_only_an_unchanged_encrypted_backup_brings_users_and_secrets() {
    let home = tempfile::tempdir().expect("a folder");
    let [plain, encrypted, key] = ["plain", "encrypted", "key.txt"].map(|name| home.path().join(name));
    [&plain, &encrypted].into_iter().for_each(|folder| fs::create_dir(folder).expect("created"));
    fs::write(&key, format!("# public key: none\r\n{KEY}\r\n")).expect("written");
    let with_key = [in_folder(&encrypted), vec![("CLUSTER_BACKUP_KEYFILE", key.display().to_string())]].concat();
    let old = Cluster::start("crdt", 1, &with_key);
    let files = old.add(1, 600_000, "--name=file");
    old.ctl(0, r#"config set scrub_interval 7h endpoints [{"url":"http://127.0.0.1:1/","secret":"0123456789abcdef0123456789abcdef"}]"#);
    old.ctl(0, "user add ada --role admin --password pw");
    let login = "--force-http --basic-auth ada:pw";
    old.ctl(0, &format!("{login} backup create"));
    old.ctl(0, &format!("{login} config set backup.location {} backup.key_file ", plain.display()));
    old.ctl(0, &format!("{login} backup create"));
    drop(old);
    let settings = |cluster: &Cluster| {
        let settings = cluster.ctl(0, &format!("{login} config ls"));
        [settings.contains("7h"), settings.contains("hidden:")]
    };

    let new = Cluster::start("crdt", 1, &in_folder(&plain));
    assert!(new.ctl(0, "backup restore").contains("--settings adds them"));
    assert_eq!(settings(&new), [false, false]);
    new.ctl(0, &format!("{login} backup restore --settings"));
    assert_eq!(settings(&new), [true, false]);

    let new = Cluster::start("crdt", 1, &with_key);
    let backup = fs::read_dir(encrypted.join("backups")).expect("listed").next().expect("a backup").expect("listed");
    let manifest = backup.path().join("manifest.json");
    let text = fs::read_to_string(&manifest).expect("read");
    fs::write(&manifest, text.replace(r#""pins": 1"#, r#""pins": 2"#)).expect("written");
    let refused = new.peers[0].ctl(&["backup", "restore", "--settings"]);
    assert!(refused.code != 0 && format!("{refused:?}").contains("first add an admin"), "{refused:?}");
    assert_eq!(new.ctl(0, "pin ls"), "");
    fs::write(&manifest, text).expect("written");
    assert!(new.ctl(0, "backup restore --settings").contains("Users: 1 restored"));
    assert_eq!(settings(&new), [true, true]);
    expect(2, new.peers[0].ctl(&["pin", "ls"]));
    files.iter().for_each(|(path, bytes)| assert!(crate::embedded::get(&new.peers[0], path) == *bytes, "{path}"));
}

#[test]
fn proc_the_times_of_the_last_backup_and_the_last_check_are_metrics() {
    let folder = tempfile::tempdir().expect("a folder");
    let port = free_port();
    let node = Node::start(|file| {
        file["maintenance"]["backup"] = json!({ "location": folder.path(), "interval": "2s", "check_interval": "2s" });
        let endpoint = format!("/ip4/127.0.0.1/tcp/{port}");
        file["observations"]["metrics"] = json!({ "enable_stats": true, "prometheus_endpoint": endpoint });
    });
    let times = || {
        let text = crate::metrics::get(port, "/metrics");
        ["complete", "check"].map(|name| {
            let prefix = format!("ipfscluster_backup_last_{name}_timestamp_seconds ");
            text.lines().find_map(|line| line.strip_prefix(&prefix)?.parse::<u64>().ok()).expect("a metric")
        })
    };
    assert_eq!(times(), [0, 0]);
    let before = UNIX_EPOCH.elapsed().expect("a time").as_secs();
    can_choose(&node.peer, 1);

    expect(0, node.peer.ctl(&["pin", "add", "--wait", "bafkqablimvwgy3y"]));

    until(&node.peer, &["backup", "ls"], |_| times().iter().all(|time| *time >= before));
}
