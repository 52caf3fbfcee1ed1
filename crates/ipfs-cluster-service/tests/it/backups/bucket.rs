//! Three peers are backed up to an S3 server, deleted, and restored into two new ones.

use super::garage::{Garage, REMOTE, SECRET};
use super::relay::{Fault, Relay};
use super::{Cluster, Files, Variables, expect, values};
use crate::crdt_cluster::until;
use crate::peer::{CtlRun, ctl, look_again};
use serde_json::{Value, json};
use std::fs;
use std::process::Stdio;
use std::time::Instant;

fn replace(old: Cluster, consensus: &str, variables: &Variables, files: &Files) -> Cluster {
    drop(old);
    let new = Cluster::start(consensus, 2, variables);
    new.totals("restore");
    new.compare(files);
    new
}

fn states(cluster: &Cluster) -> Vec<Value> {
    values(&cluster.ctl(0, "--enc json backup ls")).iter().map(|backup| backup["state"].clone()).collect()
}

#[track_caller]
fn as_user(cluster: &Cluster, login: &str, line: &str) -> String {
    let variable = if login.contains(':') { "CLUSTER_CREDENTIALS" } else { "CLUSTER_TOKEN" };
    let mut tool = ctl();
    tool.env(variable, login).args(["--force-http", "--host", &cluster.peers[0].api]).args(line.split(' '));
    expect(0, CtlRun::of(&mut tool)).stdout
}

/// The pinset, without what a restore chooses anew.
fn pinset(cluster: &Cluster) -> Vec<Value> {
    let mut pins = values(&as_user(cluster, "ada:pw", "--enc json pin ls --filter all"));
    for pin in &mut pins {
        pin["allocations"] = json!(pin["allocations"].as_array().map(Vec::len));
        if pin["type"] != "pin" {
            pin["timestamp"].take();
        }
    }
    pins
}

#[test]
fn proc_a_lost_cluster_returns_from_a_bucket_with_its_content_owners_and_users() {
    let Some(garage) = Garage::start() else { return };
    let old = Cluster::start("crdt", 3, &Garage::variables(garage.port));
    let mut files = old.fill();
    old.ctl(0, "ipfs gc");
    let first = old.totals("create")["bytes"].as_u64().expect("a number");
    let content = files.values().map(Vec::len).sum::<usize>() as u64;
    assert!((content - 10..content + 10_000).contains(&first), "{first} bytes for {content}");
    assert!(!old.ctl(0, "--enc json ipfs gc --local").contains("\"key\""), "the peer has kept blocks of others");
    let packs = garage.list("packs");
    assert_eq!((old.totals("create")["bytes"].as_u64(), garage.list("packs")), (Some(0), packs));

    let later = old.add(15, 100_000, "--name=later --replication=1");
    old.ctl(0, "user add ada --role admin --password pw");
    as_user(&old, "ada:pw", "user add ann --tenant --password pw");
    as_user(&old, "ann:pw", &format!("pin add --name anns --replication 2 --wait {}", super::cid_of(&later)));
    let token = values(&as_user(&old, "ann:pw", "--enc json token create laptop")).remove(0)["token"].take();
    assert!(as_user(&old, "ada:pw", "backup create").contains("| complete | 11 pins | 100 kB new"));
    files.extend(later);
    let (pins, of_ann) = (pinset(&old), as_user(&old, "ann:pw", "usage"));
    drop(old);

    let new = Cluster::start("raft", 2, &garage.files(SECRET));
    assert_eq!(new.totals("restore")["users"], 2);

    until(&new.peers[1], &["pin", "ls"], |refusal| refusal.contains("401"));
    assert_eq!(pinset(&new), pins);
    let token = token.as_str().expect("a token");
    assert!(as_user(&new, token, "pin ls").contains("| anns |"));
    assert_eq!(as_user(&new, token, "usage"), of_ann);
    as_user(&new, "ada:pw", "ipfs gc");
    files.iter().for_each(|(path, bytes)| assert!(crate::embedded::get(&new.peers[0], path) == *bytes, "{path}"));
    as_user(&new, "ada:pw", "user rm ann");
    assert!(as_user(&new, "ada:pw", "backup restore").contains("--users adds them"));
    assert!(as_user(&new, "ada:pw", "backup restore --users").contains("Users: 1 restored"));
    as_user(&new, "ann:pw", "pin ls");
}

#[test]
fn proc_a_backup_continues_after_a_kill_and_outlives_a_failing_bucket() {
    let Some(garage) = Garage::start() else { return };
    let relay = Relay::to(garage.port);
    let variables = [Garage::variables(relay.port), vec![("CLUSTER_BACKUP_RETRYFOR", "8s".into())]].concat();
    let mut old = Cluster::start("crdt", 3, &variables);
    let mut files = old.fill();
    *relay.fault.lock() = Fault::Unavailable(3);
    old.totals("create");
    files.extend(old.add(20, 26 << 20, "--replication=1 --allocations=peer0"));

    *relay.fault.lock() = Fault::Stalled;
    let mut tool = ctl();
    let mut running = tool
        .args(["--host", &old.peers[0].api, "backup", "create"])
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()
        .expect("it runs");
    let begun = Instant::now();
    while garage.list("index").len() < 2 {
        look_again(begun, format_args!("no pack arrives"));
    }
    assert!(old.ctl(2, "backup prune --keep 1").contains("already"));
    old.restart_first();
    assert!(!running.wait().expect("it ends").success());
    assert_eq!(states(&old), ["complete", "unfinished"]);

    *relay.fault.lock() = Fault::Cut(u32::MAX);
    assert_ne!(old.peers[0].ctl(&["backup", "create"]).code, 0);
    until(&old.peers[1], &["health"], |health| {
        health.contains("the last backup has failed: cannot write s3://backups/")
    });
    old.totals("prune --keep 1");
    old.totals("verify");

    *relay.fault.lock() = Fault::Cut(2);
    let rest = old.totals("create")["bytes"].as_u64().expect("a number");
    assert!((1..11 << 20).contains(&rest), "{rest}");
    until(&old.peers[1], &["health"], |health| !health.contains("backup"));
    replace(old, "crdt", &Garage::variables(garage.port), &files);
}

#[test]
fn proc_a_damaged_object_is_named_and_replaced_among_more_than_a_thousand() {
    let Some(garage) = Garage::start() else { return };
    let old = Cluster::start("crdt", 3, &garage.files(&SECRET.replace('6', "7")));
    let refusal = old.ctl(2, "backup create");
    assert!(refusal.contains("credentials") && !refusal.contains("7b7b"), "{refusal}");
    let variables = garage.files(SECRET);
    let mut files = old.add(1, 100, "--name=first");
    old.totals("create");
    // Copies of this pack fill the first page of each list.
    let (local, small) = (garage.folder.path(), garage.list("packs").remove(0));
    garage.rclone(&["copy", REMOTE, "copy"]);
    fs::create_dir(local.join("many")).expect("created");
    for number in 0..1_010 {
        let name = format!("many/20200101T000000.000Z-00000000-{number:06}.car");
        fs::copy(local.join("copy/packs").join(&small), local.join(name)).expect("copied");
    }
    garage.rclone(&["copy", "--no-check-dest", "--transfers=8", "many", &format!("{REMOTE}/packs")]);
    files.extend(old.fill());
    old.totals("create");
    let name = format!("packs/{}", garage.list("packs").pop().expect("a pack"));
    garage.rclone(&["copyto", &format!("{REMOTE}/{name}"), "damaged"]);
    let mut bytes = fs::read(local.join("damaged")).expect("read");
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    fs::write(local.join("damaged"), bytes).expect("written");
    garage.rclone(&["copyto", "--ignore-times", "damaged", &format!("{REMOTE}/{name}")]);

    let found = old.ctl(3, "backup verify");

    assert!(found.contains(&format!("{name} is damaged")) && found.contains("| DAMAGED |"), "{found}");
    assert!(old.ctl(1, "health").contains("the backups are damaged"));
    old.totals("create");
    let new = replace(old, "crdt", &variables, &files);
    assert!(new.ctl(2, "backup prune --keep 1").contains("belongs to another cluster"));
    new.totals("create --take-over");
    new.totals("prune --keep 1");
    assert_eq!((garage.list("packs").len(), states(&new)), (2, vec![json!("complete")]));
    new.totals("verify");
}
