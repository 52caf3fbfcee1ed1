//! The keys of names and the mutable file systems of embedded nodes.

use super::expect;
use super::shared::KEY;
use crate::crdt_cluster::{can_choose, until};
use crate::embedded::add;
use crate::ipfs_api::Node;
use serde_json::json;
use std::fs;
use std::path::Path;

fn node(location: &Path, key_file: &str) -> Node {
    let node =
        Node::start(|file| file["maintenance"]["backup"] = json!({ "location": location, "key_file": key_file }));
    can_choose(&node.peer, 1);
    node
}

fn id_of(node: &Node) -> String {
    crate::place::read(node.folder.path().join("identity.json"))["id"].as_str().expect("an ID").to_owned()
}

fn ctl(node: &Node, code: i32, line: &str) -> String {
    expect(code, node.peer.ctl(&Vec::from_iter(line.split(' ')))).stdout
}

#[test]
fn proc_another_peer_continues_the_names_and_the_files_of_a_lost_one() {
    let home = tempfile::tempdir().expect("a folder");
    let key_file = home.path().join("key.txt").display().to_string();
    fs::write(&key_file, KEY).expect("written");
    let old = node(home.path(), &key_file);
    let root = add(&old.peer, &[&home.path().join("key.txt").display().to_string()]);
    let names = ["key/gen?arg=site&type=rsa", "key/list"].map(|command| old.json(command));
    let names = [&names[0]["Id"], &names[1]["Keys"][0]["Id"]].map(|name| name.as_str().expect("a name").to_owned());
    for key in ["site", "self"] {
        old.ok(&format!("name/publish?arg=/ipfs/{root}&key={key}&allow-offline=true"));
    }
    old.send("files/write?arg=/a/b&create&parents", "only copy").expect("written");
    ctl(&old, 0, "backup create");
    let peer = id_of(&old);
    drop(old);

    let mut new = node(home.path(), &key_file);
    assert!(ctl(&new, 0, "backup restore").contains(&format!("--node {peer}")));
    assert!(ctl(&new, 0, "backup create --take-over").contains("kept from earlier backups"));
    ctl(&new, 0, "backup prune --keep 1");
    ctl(&new, 0, &format!("backup restore --node {peer} --dry-run"));
    assert!(!new.ok("key/list").contains("site"));
    for _repeated in 0..2 {
        assert!(ctl(&new, 0, &format!("backup restore --node {peer}")).contains(" at /\n"));
    }

    new.kill_and_start();
    ctl(&new, 0, "ipfs gc");
    assert_eq!(new.ok("files/read?arg=/a/b"), "only copy");
    for name in names {
        assert_eq!(new.json(&format!("name/resolve?arg={name}"))["Path"], format!("/ipfs/{root}"));
    }
    new.ok(&format!("name/publish?arg=/ipfs/{root}&key=site&allow-offline=true"));
    ctl(&new, 0, &format!("backup create --forget-node {peer}"));
    assert!(!ctl(&new, 0, "backup create").contains("kept from earlier backups"));
}

#[test]
fn proc_keys_that_a_node_has_lost_outlive_new_ones() {
    let home = tempfile::tempdir().expect("a folder");
    let key_file = home.path().join("key.txt").display().to_string();
    fs::write(&key_file, KEY).expect("written");
    let node = node(home.path(), &key_file);
    let keys = node.folder.path().join("embedded/keys");
    let lost = node.json("key/gen?arg=lost")["Id"].clone();
    ctl(&node, 0, "backup create");
    fs::remove_dir_all(&keys).expect("removed");
    let damaged = node.json("key/gen?arg=a")["Id"].clone();
    ctl(&node, 0, "backup create");
    fs::write(keys.join("key_me"), "cut").expect("written");
    let new = node.json("key/gen?arg=new")["Id"].clone();
    assert!(ctl(&node, 3, "backup create").contains("key_me is not a key"));
    assert!(ctl(&node, 0, "backup ls").contains("| INCOMPLETE: lacks keys or files of a peer |"));
    ctl(&node, 0, "backup prune --keep 1");

    assert!(ctl(&node, 3, &format!("backup restore --node {}", id_of(&node))).contains("could not give all"));

    let listed = node.json("key/list");
    assert_eq!([1, 2, 3, 4].map(|at| listed["Keys"][at]["Id"].clone()), [damaged, lost, new, json!(null)]);
}

#[test]
fn proc_a_backup_without_its_manifest_and_its_users_restores_no_pin_for_everybody() {
    let home = tempfile::tempdir().expect("a folder");
    let old = node(home.path(), "");
    ctl(&old, 0, "pin add --wait bafkqablimvwgy3y");
    let id = ctl(&old, 0, "backup create")[..29].to_owned();
    for file in ["manifest.json", "records-000001.json"] {
        fs::remove_file(home.path().join("backups").join(&id).join(file)).expect("removed");
    }
    let new = node(home.path(), "");

    let refused = new.peer.ctl(&["backup", "restore", "--backup", &id]);

    assert!(refused.code != 0 && format!("{refused:?}").contains("first add an admin"), "{refused:?}");
    assert_eq!(ctl(&new, 0, "pin ls"), "");
}

#[test]
fn proc_a_restore_keeps_existing_files_and_a_plain_backup_has_no_keys() {
    let home = tempfile::tempdir().expect("a folder");
    let node = node(home.path(), "");
    node.ok("key/gen?arg=site");
    node.send("files/write?arg=/file&create", "first").expect("written");
    let root = node.json("files/stat?arg=/")["Hash"].as_str().expect("a CID").to_owned();
    assert!(ctl(&node, 0, "backup create").contains("left out without backup.key_file: 1"));
    node.ok("key/rm?arg=site");
    node.send("files/write?arg=/file&truncate", "second").expect("written");
    ctl(&node, 0, "ipfs gc");

    ctl(&node, 0, &format!("backup restore --node {}", id_of(&node)));

    let read = |path: &str| node.ok(&format!("files/read?arg={path}"));
    assert_eq!([read("/file"), read(&format!("/restored-{root}/file"))], ["second", "first"]);
    assert!(!node.ok("key/list").contains("site"));
}

#[test]
fn proc_a_restore_of_one_pin_says_that_its_users_stay_behind() {
    let home = tempfile::tempdir().expect("a folder");
    let old = node(home.path(), "");
    ctl(&old, 0, "pin add --wait bafkqablimvwgy3y");
    ctl(&old, 0, "user add ada --role admin --password pw");
    ctl(&old, 0, "--force-http --basic-auth ada:pw backup create");

    let said = ctl(&node(home.path(), ""), 0, "backup restore bafkqablimvwgy3y");

    assert!(said.contains("this cluster has no users"), "{said}");
}

#[test]
fn proc_the_schedule_saves_a_cluster_that_has_files_and_no_pins() {
    let home = tempfile::tempdir().expect("a folder");
    let node = Node::start(|file| file["maintenance"]["backup"] = json!({ "location": home.path(), "interval": "2s" }));

    node.send("files/write?arg=/file&create", "only copy").expect("written");

    until(&node.peer, &["backup", "ls"], |list| list.contains("| complete | 0 pins |"));
}

/// The lines of the first backup have no tags, and those of the second have.
#[test]
fn proc_the_keys_and_files_in_backups_of_version_2_are_restored() {
    let home = super::folder::unpacked("2-backup-nodes");
    let peer = fs::read_to_string(home.path().join("peer.txt")).expect("read");
    for backup in ["20270104T050422.072Z-dd4fd717", "20270104T050425.947Z-a2fff383"] {
        let node = node(home.path(), &home.path().join("key.txt").display().to_string());

        ctl(&node, 0, &format!("backup restore --backup {backup} --node {}", peer.trim()));

        assert_eq!(node.ok("files/read?arg=/file"), "only copy");
        assert!(node.ok("key/list").contains("k51qzi5uqu5dhlbvjzk7jjt3knf4fy3x1j7mjia5mr7ekoklmpcnpq08c6e1tp"));
    }
}
