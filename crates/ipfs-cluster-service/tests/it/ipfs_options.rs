//! No option of Kubo's commands is dropped silently at a peer with an embedded node.

use crate::ipfs_api::Node;
use crate::peer::free_port;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::time::Duration;

/// A node in an IPFS network of its own, on loopback.
fn online() -> Node {
    let listen = format!("/ip4/127.0.0.1/tcp/{}", free_port());
    Node::start(|file| {
        file["ipfs_connector"]["embedded"]["swarm"] =
            json!({ "enabled": true, "listen_multiaddresses": [listen], "bootstrap": [], "upnp": false });
    })
}

/// The lines of a response, beginning with its head. It need not end.
fn lines(node: &Node, command: &str) -> impl Iterator<Item = String> {
    let mut socket = TcpStream::connect(&node.proxy).expect("connected");
    socket.set_read_timeout(Some(Duration::from_secs(60))).expect("a timeout");
    write!(socket, "POST /api/v0/{command} HTTP/1.0\r\nHost: a\r\nContent-Length: 0\r\n\r\n").expect("sent");
    BufReader::new(socket).lines().map(|line| line.expect("a line"))
}

fn rows(node: &Node, command: &str) -> impl Iterator<Item = Value> {
    let body = lines(node, command).skip_while(|line| !line.is_empty()).skip(1);
    body.map(|line| serde_json::from_str(&line).expect("JSON"))
}

#[test]
fn proc_an_option_without_effect_causes_a_warning_or_an_error() {
    let node = Node::start(|_| {});
    let warnings = |command: &str| -> Vec<String> {
        lines(&node, command).filter_map(|line| line.strip_prefix("Warning: ").map(String::from)).collect()
    };

    assert_eq!(warnings("version?number&enc=json"), [""; 0]);
    assert_eq!(warnings("version?colour=red"), ["299 - \"option colour of version is unknown, and has no effect\""]);
    assert_eq!(warnings("pin/ls?typo"), ["299 - \"option typo of pin/ls is unknown, and has no effect\""]);
    node.refuses("pin/ls?enc=text", "use json");
    node.refuses("key/import?arg=a&format=pem-pkcs8-cleartext", "only libp2p-protobuf-cleartext");
    node.refuses("name/resolve?dhtt=soon", "option dht-timeout");
}

#[test]
fn proc_the_options_about_connections_and_traffic_are_carried_out() {
    let (one, two) = (online(), online());
    let id = two.json("id");
    let address = two.json("swarm/addrs/local?id")["Strings"][0].take();
    assert_eq!(address, id["Addresses"][0]);
    one.ok(&format!("swarm/connect?arg={}", address.as_str().expect("an address")));

    let peer = |options: &str| one.json(&format!("swarm/peers?{options}"))["Peers"][0].take();
    assert_eq!((&peer("")["Identify"], &peer("identify")["Latency"]), (&Value::Null, &Value::Null));
    let identity = peer("v")["Identify"].take();
    assert_eq!((&identity["PublicKey"], &identity["Addresses"]), (&id["PublicKey"], &id["Addresses"]));
    assert!(identity["Protocols"].as_array().expect("a list").contains(&json!("/ipfs/bitswap/1.2.0")), "{identity}");
    assert_eq!(one.json(&format!("id?arg={}", id["ID"].as_str().expect("an ID"))), identity);
    let in_base36 = two.json("id?peerid-base=base36")["ID"].take();
    assert_eq!(two.json(&format!("id?arg={}", in_base36.as_str().expect("an ID"))), id);

    // The first ping is sent at once, and its bytes are counted before its time is known.
    let pings = rows(&one, "stats/bw?poll&i=10ms&proto=/ipfs/ping/1.0.0");
    let row = pings.take(3_000).find(|_| peer("latency")["Latency"] != "n/a");
    assert!(row.is_some_and(|row| row["TotalIn"].as_u64() < one.json("stats/bw")["TotalIn"].as_u64()));
    let until_timeout: Vec<Value> = rows(&one, "stats/bw?poll&interval=10ms&timeout=2s").collect();
    assert!(until_timeout.len() > 2, "{until_timeout:?}");
    assert_eq!(until_timeout.last().expect("a row")["Message"], "context deadline exceeded");
}

#[test]
fn proc_a_node_is_a_provider_of_a_block_before_it_is_pinned() {
    let node = online();
    let cid = node.put("new");

    let found = node.json(&format!("routing/findprovs?arg={cid}&n=1"));

    assert_eq!(found["Responses"][0]["ID"], node.json("id")["ID"]);
}

#[test]
fn proc_the_options_about_blocks_and_records_are_carried_out() {
    let node = Node::start(|_| {});
    let (big, too_big) = ("b".repeat(3 << 20), "b".repeat((4 << 20) + 1));
    assert!(
        node.send("block/put", &big[..(2 << 20) + 1]).is_err_and(|error| error.contains("more than 2097152 bytes"))
    );
    assert!(node.send("block/put?allow-big-block", &too_big).is_err_and(|error| error.contains("more than 4194304")));
    let stored: Value =
        serde_json::from_str(&node.send("block/put?allow-big-block", &big).expect("stored")).expect("JSON");
    let cid = stored["Key"].as_str().expect("a CID");
    assert!(node.ok(&format!("block/get?arg={cid}")) == big);

    let text: String = (0..1_000).map(|number| format!("{number:04}")).collect();
    let added: Value = serde_json::from_str(&node.send("add?chunker=size-4", &text).expect("added")).expect("JSON");
    let stat = format!("dag/stat?arg={}", added["Hash"].as_str().expect("a CID"));
    let progress: Vec<Value> = rows(&node, &format!("{stat}&p")).collect();
    assert_eq!((&progress[0]["DagStats"][0]["NumBlocks"], &progress[0]["Ratio"]), (&json!(256), &Value::Null));
    assert_eq!(progress.last(), Some(&node.json(&stat)));

    // Version 1 has a copy of the path outside of the signed data.
    for (options, copies) in [("", 2), ("v1compat=false", 1)] {
        let name = node.json(&format!("name/publish?arg={cid}&allow-offline&{options}"))["Name"].take();
        let record = node.json(&format!("routing/get?arg=/ipns/{}", name.as_str().expect("a name")))["Extra"].take();
        let record = STANDARD.decode(record.as_str().expect("text")).expect("base64");
        assert_eq!(String::from_utf8_lossy(&record).matches(cid).count(), copies, "{options}");
        assert_eq!(node.json("name/resolve?dhtrc=1&dhtt=1s")["Path"], format!("/ipfs/{cid}"));
    }
}
