//! The keys of names and the mutable file systems of embedded nodes.

use super::expect;
use super::shared::KEY;
use crate::crdt_cluster::can_choose;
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
    assert!(ctl(&new, 0, "backup create --take-over").contains("kept from an earlier backup"));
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
    assert!(!ctl(&new, 0, "backup create").contains("kept from an earlier backup"));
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
