//! Kubo's API at a peer with an embedded node: the mutable file system, blocks and settings.

use crate::embedded::{add, init_where};
use crate::peer::{Peer, free_port, service};
use serde_json::{Value, json};
use std::io::{Read, Write};
use std::net::TcpStream;
use tempfile::TempDir;

/// A peer with an embedded node, and its proxy.
pub(crate) struct Node {
    pub(crate) peer: Peer,
    pub(crate) proxy: String,
    pub(crate) folder: TempDir,
}

impl Node {
    /// Starts a peer whose `service.json` is changed by `set`.
    pub(crate) fn start(set: impl FnOnce(&mut Value)) -> Self {
        let (folder, port) = (tempfile::tempdir().expect("a folder"), free_port());
        init_where(folder.path(), &[]);
        let mut file = crate::place::read(folder.path().join("service.json"));
        file["api"]["ipfsproxy"]["listen_multiaddress"] = json!(format!("/ip4/127.0.0.1/tcp/{port}"));
        set(&mut file);
        std::fs::write(folder.path().join("service.json"), file.to_string()).expect("written");
        Self {
            peer: Peer::start_by(service(), folder.path(), &[], crate::peer::READY),
            proxy: format!("127.0.0.1:{port}"),
            folder,
        }
    }

    pub(crate) fn kill_and_start(&mut self) {
        self.peer.kill();
        self.peer = self.peer.again();
    }

    /// Sends a command with a file. Returns the body of the response; as an error, unless its status is 200.
    pub(crate) fn send(&self, command: &str, data: &str) -> Result<String, String> {
        let form =
            format!("--b\r\nContent-Disposition: form-data; name=\"file\"; filename=\"f\"\r\n\r\n{data}\r\n--b--\r\n");
        let head =
            format!("POST /api/v0/{command} HTTP/1.0\r\nHost: a\r\nContent-Type: multipart/form-data; boundary=b");
        let (mut socket, mut response) = (TcpStream::connect(&self.proxy).expect("connected"), String::new());
        socket.write_all(format!("{head}\r\nContent-Length: {}\r\n\r\n{form}", form.len()).as_bytes()).expect("sent");
        socket.read_to_string(&mut response).expect("answered");
        let (head, body) = response.split_once("\r\n\r\n").expect("a response");
        if head.split(' ').nth(1) == Some("200") { Ok(body.into()) } else { Err(body.into()) }
    }

    pub(crate) fn ok(&self, command: &str) -> String {
        self.send(command, "").unwrap_or_else(|error| panic!("{command}: {error}"))
    }

    pub(crate) fn json(&self, command: &str) -> Value {
        serde_json::from_str(&self.ok(command)).expect("JSON")
    }

    pub(crate) fn refuses(&self, command: &str, why: &str) {
        let result = self.send(command, "");
        assert!(result.as_ref().is_err_and(|error| error.contains(why)), "{command}: {result:?}");
    }

    /// Stores a block that is not pinned, and returns its CID.
    pub(crate) fn put(&self, data: &str) -> String {
        let stored: Value = serde_json::from_str(&self.send("block/put", data).expect("stored")).expect("JSON");
        stored["Key"].as_str().expect("a CID").into()
    }
}

#[test]
fn proc_the_mutable_file_system_survives_a_kill_and_garbage_collection() {
    let mut node = Node::start(|_| {});
    node.send("files/write?arg=/a/b/f&create&parents", "hello world").unwrap();
    node.send("files/write?arg=/a/b/f&offset=6&count=3", "there").unwrap();
    node.send("files/write?arg=/a/b/f&offset=13", "!").unwrap();
    node.ok("files/cp?arg=/a/b&arg=/c");
    node.ok("files/mv?arg=/c/f&arg=/a");
    node.ok("files/chmod?arg=0640&arg=/a/f");
    node.send("add?pin=false&to-files=/c/", "added").unwrap();
    node.ok("files/rm?arg=/a/b&recursive");
    // These CIDs are those that Kubo 0.40 makes.
    for (query, cid) in [
        ("", "QmcFUHo1DBpydnTSeuXszKgQqnXQCJq6Wu1BUdzEfuRahM"),
        ("&raw-leaves", "bafkreicysg23kiwv34eg2d7qweipxwosdo2py4ldv42nbauguluen5v6am"),
    ] {
        node.send(&format!("files/write?arg=/s&create{query}"), "hello\n").unwrap();
        assert_eq!(node.json("files/stat?arg=/s")["Hash"], cid);
    }
    let root = node.json("files/flush");
    for (command, why) in [
        ("files/write?arg=/new", "does not exist"),
        ("files/mkdir?arg=/a", "already exists"),
        ("files/mkdir?arg=/a/f/x&parents", "Not a directory"),
        ("files/cp?arg=/a/f&arg=/c/f", "already has entry"),
        ("files/mv?arg=/a&arg=/a/x", "into itself"),
        ("files/rm?arg=/a", "use -r"),
        ("files/rm?arg=/&force", "cannot delete root"),
    ] {
        node.refuses(command, why);
    }

    node.kill_and_start();
    node.ok("repo/gc");

    assert_eq!(node.json("files/flush"), root);
    assert_eq!(node.ok("files/read?arg=/a/f"), "hello theld\0\0!");
    assert_eq!(node.ok("files/read?arg=/c/../c/f&offset=1&count=2"), "dd");
    assert_eq!(node.json("files/stat?arg=/a/f")["Mode"], "0640");
    assert_eq!(node.json("files/ls?arg=/a"), json!({ "Entries": [{ "Name": "f", "Type": 0, "Size": 0, "Hash": "" }] }));
    assert_eq!(node.json("files/stat?arg=/&with-local")["Local"], true);
}

#[test]
fn proc_only_blocks_that_nothing_needs_are_removed() {
    let node = Node::start(|_| {});
    let (loose, linked, file) = (node.put("loose"), node.put("linked"), node.folder.path().join("file"));
    node.ok(&format!("files/cp?arg=/ipfs/{linked}&arg=/f"));
    std::fs::write(&file, "pinned").unwrap();
    let pinned = add(&node.peer, &["--wait", file.to_str().unwrap()]);
    // Blocks are protected for a while after they were stored.
    let mut node = node;
    node.kill_and_start();
    let error =
        |cid: &str| node.json(&format!("block/rm?arg={cid}"))["Error"].as_str().map(|error| error[..6].to_owned());

    assert_eq!(
        [&loose, &loose, &linked, &pinned].map(|cid| error(cid)),
        [None, Some("ipld: ".into()), Some("pinned".into()), Some("pinned".into())]
    );
    assert_eq!(node.ok(&format!("cat?arg={pinned}")), "pinned");
}

#[test]
fn proc_the_configuration_can_be_read_but_not_changed() {
    let node = Node::start(|_| {});
    assert_eq!(node.json("config?arg=Identity.PeerID")["Value"], node.json("id")["ID"]);
    node.refuses("config?arg=Routing.Type&arg=dht", "service.json");
    node.refuses("pubsub/ls", "pubsub/ls: the embedded IPFS node does not support this command");
}
