//! Content comes back through the REST API, with either kind of node.

use crate::crdt_cluster::{ALONE, can_choose, until};
use crate::peer::{CtlRun, Peer, ctl};
use crate::place::{Place, port_of};
use crate::tree;
use cluster_testkit::OutputInTime as _;
use cluster_testkit::RealKubo;
use cluster_types::BandwidthByProtocol;
use serde_json::json;
use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::Command;

/// Without a Kubo, the peer has an embedded node.
fn start(kubo: Option<&RealKubo>, others: &[String]) -> (Place, Peer) {
    let place = Place::new(if kubo.is_some() { &[] } else { &["--embedded"] }, "127.0.0.1");
    place.configure(others, |file| {
        file["informer"]["disk"]["metric_ttl"] = json!("5s");
        match kubo {
            Some(kubo) => {
                file["ipfs_connector"]["ipfshttp"]["node_multiaddress"] = json!(kubo.api());
            }
            None => drop(file["ipfs_connector"].as_object_mut().expect("a section").remove("ipfshttp")),
        }
    });
    let peer = place.start();
    (place, peer)
}

fn run(peer: &Peer, args: &[&str]) -> String {
    let run = peer.ctl(args);
    assert_eq!(run.code, 0, "{args:?}: {run:?}");
    run.stdout.trim().to_owned()
}

fn text(path: &Path) -> &str {
    path.to_str().expect("a path")
}

/// The head of the response in lowercase, and its body.
pub(crate) fn get(peer: &Peer, target: &str, headers: &str) -> (String, Vec<u8>) {
    let (mut stream, mut all) = (TcpStream::connect(("127.0.0.1", port_of(&peer.api))).expect("open"), Vec::new());
    write!(stream, "GET {target} HTTP/1.0\r\n{headers}\r\n").expect("sent");
    stream.read_to_end(&mut all).expect("read");
    let body = all.split_off(all.windows(4).position(|end| end == b"\r\n\r\n").expect("a head") + 4);
    (String::from_utf8_lossy(&all).to_lowercase(), body)
}

fn read_back_at_a_peer_without_a_copy(kubos: [Option<&RealKubo>; 2]) {
    let _alone = ALONE.blocking_lock();
    let (place, holder) = start(kubos[0], &[]);
    let (_place, other) = start(kubos[1], std::slice::from_ref(&place.address));
    can_choose(&holder, 2);
    let add = |args: &[&str]| {
        let cid =
            run(&holder, &[&["add", "-Q", "--wait", "--replication=1", "--allocations", &place.id], args].concat());
        until(&other, &["pin", "ls"], |pins| pins.contains(&cid));
        cid
    };
    let (folder, large) = (tempfile::tempdir().expect("a folder"), tree::bytes(1, 3_000_000));
    let [source, copy, file] = ["source", "copy", "file"].map(|name| folder.path().join(name));
    fs::create_dir_all(source.join("many/empty")).expect("created");
    fs::write(source.join("a b?#ä.html"), &large).expect("written");
    std::os::unix::fs::symlink("many", source.join("link")).expect("linked");
    // These names need a sharded directory.
    (0..1_100).for_each(|n| fs::write(source.join(format!("many/{n:0>240}")), "").expect("written"));
    let root = add(&["-r", text(&source)]);

    let target = format!("/content/ipfs/{root}/a%20b%3F%23%C3%A4.html");
    let (head, body) = get(&other, &target, "Range: bytes=700000-1399999\r\n");
    assert!(
        head.contains("content-range: bytes 700000-1399999/3000000") && body == large[700_000..1_400_000],
        "{head}"
    );
    let (head, body) = get(&other, &format!("{target}?filename=x%0D%0A.svg"), "");
    let parts =
        ["length: 3000000", "application/octet-stream", "nosniff", "sandbox", "attachment; filename=\"x__.svg\""];
    assert!(parts.iter().all(|part| head.contains(part)) && body == large, "{head}");

    run(&other, &["get", "-o", text(&copy), &root]);
    assert!(Command::new("diff").arg("-r").args([&source, &copy]).status().expect("diff runs").success());
    assert!(copy.join("link").is_symlink());
    assert_eq!(run(&other, &["ls", &format!("{root}/many/")]).lines().count(), 1_101);
    let listed = run(&other, &["ls", &root]);
    let (inner, rest) = listed.lines().next().and_then(|line| line.split_once(' ')).expect("an entry");
    assert_eq!(rest, "| file | 3000000 | a b?#ä.html");
    let status = |path: String| get(&other, &path, "").0[9..12].to_owned();
    for route in ["content", "ls"] {
        let paths = [inner.to_owned(), format!("{root}/none"), format!("{root}%2F..%2F{inner}")];
        assert_eq!(paths.map(|path| status(format!("/{route}/ipfs/{path}"))), ["404"; 3]);
    }
    let refused = other.ctl(&["cat", &root]);
    assert!(refused.code == 2 && refused.stdout.is_empty() && refused.stderr.contains("is a directory"), "{refused:?}");

    fs::write(&file, tree::bytes(2, 1_500_000)).expect("written");
    let sharded = add(&["--shard", "--shard-size=600000", text(&file)]);
    let printed = ctl().args(["--host", &other.api, "cat", &sharded]).output_in_time().expect("it runs");
    assert!(printed.status.success() && printed.stdout == tree::bytes(2, 1_500_000));
}

#[test]
fn proc_content_is_read_back_from_embedded_nodes() {
    read_back_at_a_peer_without_a_copy([None, None]);
}

#[test]
fn proc_a_download_at_a_peer_without_a_copy_uses_a_stream() {
    const STREAMS: &str = "/ipfs-cluster/dag/1.0.0";
    let _alone = ALONE.blocking_lock();
    let (place, holder) = start(None, &[]);
    let (_place, other) = start(None, std::slice::from_ref(&place.address));
    can_choose(&holder, 2);
    let streamed_bytes = |traffic: &str| {
        let protocols: BandwidthByProtocol = serde_json::from_str(traffic).expect("JSON");
        protocols.get(STREAMS).map_or(0, |streams| streams.total_in)
    };
    let traffic = ["--enc", "json", "health", "bandwidth"];
    let file = tempfile::NamedTempFile::new().expect("a file");

    for (seed, query) in [(1, ""), (2, "?format=tar")] {
        let content = tree::bytes(seed, 3_000_000);
        fs::write(&file, &content).expect("written");
        let cid =
            run(&holder, &["add", "-Q", "--wait", "--replication=1", "--allocations", &place.id, text(file.path())]);
        until(&other, &["pin", "ls"], |pins| pins.contains(&cid));
        let before = streamed_bytes(&run(&other, &traffic));

        let (head, body) = get(&other, &format!("/content/ipfs/{cid}{query}"), "");

        let header_bytes = if query.is_empty() { 0 } else { 512 };
        assert!(body[header_bytes..].starts_with(&content), "{head}");
        // Single blocks come first, until one has named a holder.
        until(&other, &traffic, |now| streamed_bytes(now) > before + 2_000_000);
    }
}

#[test]
fn proc_content_is_read_back_from_kubos() {
    let (Some(first), Some(second)) = (RealKubo::start("none"), RealKubo::start("none")) else { return };
    second.run(&["swarm", "connect", &first.address().to_string()]);
    read_back_at_a_peer_without_a_copy([Some(&first), Some(&second)]);
}

#[test]
fn proc_a_download_fails_if_kubo_has_a_damaged_block() {
    let Some(kubo) = RealKubo::start("none") else { return };
    let ((_place, peer), folder) = (start(Some(&kubo), &[]), tempfile::tempdir().expect("a folder"));
    let cid = kubo.add(&[], &tree::bytes(3, 1_000_000)).to_string();
    run(&peer, &["pin", "add", "--wait", &cid]);
    let leaves = kubo.ask(&["refs", &cid]);
    let last = kubo.file_of(leaves.lines().last().expect("a leaf"));
    // The size stays, so only the hash shows the damage.
    let mut block = fs::read(&last).expect("read");
    block[1_000] ^= 1;
    fs::write(last, block).expect("written");

    for command in ["cat", "get"] {
        let run = CtlRun::of(ctl().current_dir(&folder).args(["--host", &peer.api, command, &cid]));
        assert!(run.code == 1 && run.stderr.contains("incomplete"), "{command}: {}", run.stderr);
    }
    assert_eq!(fs::read_dir(&folder).expect("listed").count(), 0);
}
