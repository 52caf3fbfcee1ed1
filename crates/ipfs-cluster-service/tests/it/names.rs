//! IPNS names at a peer with an embedded node: keys, publishing, and pins that follow a name.

use crate::crdt_cluster::until;
use crate::embedded::get;
use crate::ipfs_api::Node;
use serde_json::json;

#[test]
fn proc_keys_and_published_names_survive_a_kill() {
    let mut node = Node::start(|_| {});
    let (name, cid) = (node.json("key/gen?arg=old&type=rsa")["Id"].as_str().unwrap().to_owned(), node.put("first"));
    node.ok("key/rename?arg=old&arg=site");
    node.refuses("key/gen?arg=site", "already exists");
    node.refuses("key/rm?arg=self", "cannot remove");
    node.refuses(&format!("name/publish?arg={cid}&key=site"), "allow-offline");
    node.ok(&format!("name/publish?arg={cid}&key=site&allow-offline&sequence=7"));

    node.kill_and_start();

    assert_eq!(node.json("key/list")["Keys"][1], json!({ "Name": "site", "Id": name }));
    assert_eq!(get(&node.peer, &format!("/ipns/{name}")), b"first");
    node.refuses(
        &format!("name/publish?arg={cid}&key={name}&allow-offline&sequence=7"),
        "greater than the current one, 7",
    );
}

#[test]
fn proc_a_followed_name_keeps_its_last_complete_versions() {
    let mut node = Node::start(|file| file["cluster"]["follow_interval"] = json!("100ms"));
    let [one, two, three, users] = ["one", "two", "three", "of a user"].map(|data| node.put(data));
    let nowhere = crate::pins::cid(1).to_string();
    let publish = |node: &Node, cid: &str| {
        let name = node.json(&format!("name/publish?arg={cid}&allow-offline&resolve=false"));
        format!("/ipns/{}", name["Name"].as_str().expect("a name"))
    };
    let pins_are = |node: &Node, cids: &[&String]| {
        until(&node.peer, &["pin", "ls"], |list| {
            list.lines().count() == cids.len() && cids.iter().all(|cid| list.contains(*cid))
        });
    };
    let path = publish(&node, &one);
    assert_eq!(node.peer.ctl(&["pin", "add", "--follow", "--keep", "2", "--wait", &path]).code, 0);
    assert_eq!(node.peer.ctl(&["pin", "add", "--follow", &one]).code, 1);
    assert_eq!(node.peer.ctl(&["pin", "add", &users]).code, 0);

    publish(&node, &two);
    pins_are(&node, &[&users, &one, &two]);
    publish(&node, &nowhere);
    pins_are(&node, &[&users, &one, &two, &nowhere]);
    node.kill_and_start();
    publish(&node, &three);
    pins_are(&node, &[&users, &two, &three]);
    publish(&node, &users);
    pins_are(&node, &[&users, &three]);
    let versions = node.peer.ctl(&["pin", "ls", &path]).stdout;
    assert_eq!(versions.lines().filter_map(|line| line.split(' ').next()).collect::<Vec<_>>(), [&users, &three]);

    assert_eq!(node.peer.ctl(&["pin", "rm", "--wait", &path]).code, 0);
    pins_are(&node, &[&users]);
}

#[test]
fn proc_every_plain_pin_of_a_name_that_was_followed_ends_with_the_unpin_of_that_name() {
    let node = Node::start(|_| {});
    let [source, target] = ["source", "target"].map(|data| node.put(data));
    let succeeds = |args: &[&str]| {
        let run = node.peer.ctl(args);
        assert_eq!(run.code, 0, "{args:?}: {run:?}");
    };
    succeeds(&["pin", "add", "--name", "site", &source]);
    let list = tempfile::NamedTempFile::new().unwrap();
    for way in ["cid", "name", "list", "proxy"] {
        node.ok(&format!("key/gen?arg={way}"));
        let name = node.json(&format!("name/publish?arg={target}&key={way}&allow-offline"));
        let path = &format!("/ipns/{}", name["Name"].as_str().expect("a name"));
        succeeds(&["pin", "add", "--follow", "--no-status", path]);
        succeeds(&["pin", "rm", "--wait", path]);
        std::fs::write(&list, path).unwrap();

        match way {
            "cid" => succeeds(&["pin", "update", "--no-status", "--name", "new", &source, path]),
            "name" => succeeds(&["pin", "update", "--no-status", "--name", "new", "site", path]),
            "list" => succeeds(&["pin", "add", "--file", list.path().to_str().unwrap()]),
            _ => drop(node.ok(&format!("pin/update?arg={source}&arg={path}&unpin=false"))),
        }

        succeeds(&["pin", "rm", "--wait", path]);
        assert!(!node.peer.ctl(&["pin", "ls"]).stdout.contains(&target), "{way}");
    }
}

#[test]
fn proc_the_unpin_of_a_name_that_was_followed_removes_only_what_was_pinned_by_it() {
    let node = Node::start(|_| {});
    let target = node.put("target");
    let name = node.json(&format!("name/publish?arg={target}&allow-offline"));
    let path = &format!("/ipns/{}", name["Name"].as_str().expect("a name"));
    let list = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&list, path).unwrap();

    let codes = [
        &["add", "--follow", "--no-status", path][..],
        &["rm", "--wait", path],
        &["add", "--no-status", &target],
        &["add", "--replication=2", path],
        &["add", "--replication=2", "--file", list.path().to_str().unwrap()],
        &["update", "bafkqaaa", path],
        &["rm", path],
    ]
    .map(|args| node.peer.ctl(&[&["pin"], args].concat()).code);

    assert_eq!(codes, [0, 0, 0, 2, 1, 2, 2]);
    assert!(node.peer.ctl(&["pin", "ls"]).stdout.contains(&target));

    let other = node.put("other");
    for pinned in [path, &other] {
        assert_eq!(node.peer.ctl(&["pin", "add", "--no-status", pinned]).code, 0);
    }
    node.ok(&format!("name/publish?arg={other}&allow-offline"));
    assert_eq!(node.peer.ctl(&["pin", "rm", path]).code, 2);
}
