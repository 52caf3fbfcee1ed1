//! Adds that fail: the client gets the error at the right time, nothing is pinned partially, and the written blocks are
//! removed.

use crate::embedded::{disk_bytes, get, init, init_where};
use crate::peer::{DEADLINE, Peer, READY, look_again, run_by, service, use_own_ports};
use crate::tree;
use cluster_testkit::OutputInTime as _;
use cluster_testkit::kubo::{FakeKubo, Scripted};
use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Instant;

/// Size in bytes of the added file: it has several leaves.
const LENGTH: usize = 3 << 20;

/// Maximum number of bytes that segments without blocks can use.
const EMPTY_MAX: u64 = 1_000;

fn part(name: &str, content: &[u8]) -> Vec<u8> {
    let head = format!("--b\r\nContent-Disposition: form-data; name=\"file\"; filename=\"{name}\"\r\n\r\n");
    [head.as_bytes(), content, b"\r\n"].concat()
}

fn form(parts: &[Vec<u8>]) -> Vec<u8> {
    [parts.concat(), b"--b--\r\n".to_vec()].concat()
}

/// Begins a request whose body has this length, and sends the given part of it. The peer may refuse it early.
fn begin(peer: &Peer, query: &str, body: &[u8], length: usize) -> TcpStream {
    let port = peer.api.rsplit('/').next().expect("a port");
    let mut stream = TcpStream::connect(format!("127.0.0.1:{port}")).expect("connected");
    stream.set_read_timeout(Some(DEADLINE)).expect("set");
    let head = format!(
        "POST /add?{query} HTTP/1.1\r\nHost: peer\r\nConnection: close\r\nTE: trailers\r\n\
         Content-Type: multipart/form-data; boundary=b\r\nContent-Length: {length}\r\n\r\n"
    );
    stream.write_all(head.as_bytes()).expect("sent");
    let _refused_early = stream.write_all(body);
    stream
}

/// Reads the complete answer.
fn answer(mut stream: TcpStream) -> String {
    let mut answer = Vec::new();
    let _cut = stream.read_to_end(&mut answer);
    String::from_utf8_lossy(&answer).into_owned()
}

/// Sends a complete body, and reads the answer.
fn send(peer: &Peer, query: &str, body: &[u8]) -> String {
    answer(begin(peer, query, body, body.len()))
}

/// Checks that the pinset is empty, and that a garbage collection leaves no blocks. An aborted add may take a moment to
/// end, so this retries.
fn nothing_is_left(peer: &Peer, home: &Path) {
    let begun = Instant::now();
    loop {
        let (gc, pins) = (peer.ctl(&["ipfs", "gc"]), peer.ctl(&["pin", "ls", "--filter", "all"]).stdout);
        assert_eq!(gc.code, 0, "{gc:?}");
        // Shards are pinned as they arrive, and unpinned when the add has failed.
        assert!(pins.lines().all(|pin| pin.contains("SHARD-PIN")), "{pins}");
        if pins.is_empty() && disk_bytes(home) <= EMPTY_MAX {
            return;
        }
        look_again(begun, format_args!("{} bytes stay: {pins} {gc:?}", disk_bytes(home)));
    }
}

#[test]
fn proc_a_truncated_upload_pins_nothing_and_frees_its_space() {
    let home = tempfile::tempdir().expect("home");
    init(home.path());
    let peer = Peer::start(home.path());
    // The first file is complete, the second is not.
    let whole = form(&[part("first", &tree::bytes(51, 300_000)), part("second", &tree::bytes(52, LENGTH))]);
    let cut = &whole[..whole.len() - 1_000];
    for query in [
        "",
        "stream-channels=false",
        "shard=true&shard-size=1000000&wrap-with-directory=true",
        "wrap-with-directory=true",
    ] {
        let stream = begin(&peer, query, cut, whole.len());
        let begun = Instant::now();
        while disk_bytes(home.path()) <= EMPTY_MAX {
            look_again(begun, format_args!("{query}: nothing of it is stored"));
        }
        stream.shutdown(Shutdown::Both).expect("closed");
        nothing_is_left(&peer, home.path());
    }
    // This body has the announced length, but ends in the middle of a part.
    let told = send(&peer, "", cut);
    assert!(told.to_lowercase().contains("x-stream-error: multipart: nextpart: eof"), "{told}");
    let told = send(&peer, "stream-channels=false", cut);
    assert!(told.starts_with("HTTP/1.1 400 ") && told.contains("multipart: NextPart: EOF"), "{told}");
    nothing_is_left(&peer, home.path());
}

#[test]
fn proc_a_stalled_client_gets_an_error_and_is_disconnected_while_others_are_served() {
    let home = tempfile::tempdir().expect("home");
    init(home.path());
    let path = home.path().join("service.json");
    let text = std::fs::read_to_string(&path).expect("a configuration");
    let mut configuration: serde_json::Value = serde_json::from_str(&text).expect("JSON");
    configuration["api"]["restapi"]["stall_timeout"] = "1s".into();
    std::fs::write(&path, configuration.to_string()).expect("written");
    let peer = Peer::start(home.path());
    let whole = form(&[part("slow", &tree::bytes(53, LENGTH))]);

    let streams = ["stream-channels=false", "", "format=car"]
        .map(|query| (query, begin(&peer, query, &whole[..whole.len() / 2], whole.len())));
    assert_eq!(peer.ctl(&["id"]).code, 0);
    for (query, stream) in streams {
        let told = answer(stream);
        if query != "format=car" {
            assert!(told.contains("the client sent nothing for 1 s"), "{query}: {told}");
        }
    }
    nothing_is_left(&peer, home.path());
    assert!(send(&peer, "", &whole).contains("\"name\":\"slow\""));
}

#[test]
fn proc_a_daemon_error_during_an_add_is_reported_and_nothing_is_pinned() {
    let (home, kubo) = (tempfile::tempdir().expect("home"), FakeKubo::start());
    let peer = Peer::with(home.path(), &kubo);
    let whole = form(&[part("large", &tree::bytes(54, LENGTH))]);
    let refusal = Scripted {
        status: 500,
        body: r#"{"Message":"no room left","Code":0,"Type":"error"}"#.into(),
        ..Scripted::default()
    };
    // Leaves are sent earlier, in a request of their own.
    let nodes = "POST /api/v0/block/put?allow-big-block=true&cid-codec=dag-pb&mhlen=32&mhtype=sha2-256&pin=false";
    kubo.world().scripted.insert(nodes.into(), refusal);
    let told = send(&peer, "cid-version=1", &whole);
    assert!(told.contains("no room left"), "{told}");
    assert!(kubo.world().scripted.is_empty(), "the daemon was asked");
    assert!(!kubo.world().blocks.is_empty(), "the leaves were stored before");
    assert_eq!(peer.ctl(&["pin", "ls", "--filter", "all"]).stdout, "");
    assert!(kubo.world().recursive.is_empty());
}

/// Forwards bytes between a peer and a daemon, and cuts the connection that has carried `bytes_max` bytes.
/// After that, nobody answers. Other connections stay open, or a lookup next to the upload could be the first to fail.
fn mortal(kubo: &FakeKubo, bytes_max: usize) -> (String, Arc<AtomicUsize>) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = format!("/ip4/127.0.0.1/tcp/{}", listener.local_addr().expect("an address").port());
    let (daemon, passed) = (kubo.address(), Arc::new(AtomicUsize::new(0)));
    let counted = Arc::clone(&passed);
    std::thread::spawn(move || {
        for stream in listener.incoming().map_while(Result::ok) {
            let Ok(to) = TcpStream::connect(daemon) else { return };
            let (mut back_from, mut back_to) =
                (to.try_clone().expect("a socket"), stream.try_clone().expect("a socket"));
            std::thread::spawn(move || std::io::copy(&mut back_from, &mut back_to));
            let counted = Arc::clone(&counted);
            std::thread::spawn(move || pass(stream, to, &counted, bytes_max));
        }
    });
    (address, passed)
}

fn pass(mut from: TcpStream, mut to: TcpStream, passed: &AtomicUsize, bytes_max: usize) {
    let (mut buffer, mut carried) = (vec![0; 16 << 10], 0);
    while let Ok(count @ 1..) = from.read(&mut buffer) {
        carried += count;
        let dead = passed.fetch_max(carried, Ordering::Relaxed) >= bytes_max;
        if carried >= bytes_max || (!dead && to.write_all(&buffer[..count]).is_err()) {
            break;
        }
    }
    let _gone = (from.shutdown(Shutdown::Both), to.shutdown(Shutdown::Both));
}

#[test]
fn proc_a_daemon_that_dies_during_an_add_is_reported_and_nothing_is_pinned() {
    let (home, kubo) = (tempfile::tempdir().expect("home"), FakeKubo::start());
    let (address, passed) = mortal(&kubo, 1 << 20);
    let mut command = service();
    command.arg("--config").arg(home.path()).args(["init", "--randomports"]);
    let output = command.env("CLUSTER_IPFSHTTP_NODEMULTIADDRESS", &address).output_in_time().expect("init runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    use_own_ports(home.path());
    let peer = Peer::start(home.path());
    let whole = form(&[part("large", &tree::bytes(55, LENGTH))]);

    let told = send(&peer, "stream-channels=false", &whole);

    assert!(told.starts_with("HTTP/1.1 500 "), "{told}");
    assert!(told.contains("/api/v0/block/put"), "the daemon and the call are named: {told}");
    assert!(passed.load(Ordering::Relaxed) >= 1 << 20);
    assert_eq!(peer.ctl(&["pin", "ls", "--filter", "all"]).stdout, "");
}

#[test]
fn proc_a_corrupt_or_truncated_car_file_pins_nothing_and_frees_its_space() {
    let home = tempfile::tempdir().expect("home");
    init(home.path());
    let peer = Peer::start(home.path());
    let (mut blocks, mut builder) = (Vec::new(), dag::file::FileBuilder::new(dag::file::Options::default()));
    builder.push(&tree::bytes(56, LENGTH), &mut |block| blocks.push(block));
    let root = builder.finish(&mut |block| blocks.push(block)).cid;
    let sections = blocks.iter().map(|block| dag::car::section(&block.cid, &block.data));
    let honest = [vec![dag::car::header(&root)], sections.collect()].concat().concat();
    let mut lying = honest.clone();
    let place = honest.len() - 1_000_000;
    lying[place] ^= 1;
    for (car, words) in [(&lying[..], "mismatch in content integrity"), (&honest[..honest.len() - 5], "unexpected EOF")]
    {
        let told = send(&peer, "format=car&stream-channels=false", &form(&[part("a.car", car)]));
        assert!(told.starts_with("HTTP/1.1 400 ") && told.contains(words), "{told}");
        nothing_is_left(&peer, home.path());
    }
}

/// Size of the small file system in bytes.
const ROOM: usize = 24 << 20;

#[test]
fn proc_a_full_disk_is_reported_and_adds_work_again_after_gc() {
    let mount = format!("mount -t tmpfs -o size={ROOM} tmpfs \"$0\" && exec \"$@\"");
    let mut inside = Command::new("unshare");
    inside.args(["--user", "--map-root-user", "--mount", "sh", "-c", &mount]);
    let home = tempfile::tempdir().expect("home");
    let place = home.path().join("embedded");
    std::fs::create_dir(&place).expect("made");
    let mut tried = Command::new("unshare");
    tried.args(inside.get_args()).arg(&place).arg("true");
    if !tried.output_in_time().is_ok_and(|output| output.status.success()) {
        return cluster_testkit::skip("cannot mount a file system in a namespace on this system");
    }
    // The disk must be full before the limit of the node is reached.
    init_where(home.path(), &[("STORAGEMAX", "1TB")]);
    inside.arg(&place);
    let peer = Peer::start_by(run_by(inside, &service()), home.path(), &[], READY);
    let large = form(&[part("large", &tree::bytes(57, ROOM + ROOM / 4))]);
    let small = tree::bytes(58, ROOM / 3);

    for query in ["", "stream-channels=false"] {
        let told = send(&peer, query, &large);
        assert!(told.contains("no room is left on the device") && told.contains("run gc"), "{told}");
    }
    assert_eq!(peer.ctl(&["pin", "ls", "--filter", "all"]).stdout, "");
    let gc = peer.ctl(&["ipfs", "gc"]);
    assert_eq!(gc.code, 0, "{gc:?}");
    let told = send(&peer, "cid-version=1&stream-channels=false", &form(&[part("small", &small)]));
    assert!(told.starts_with("HTTP/1.1 200 "), "{told}");
    let root = told.split("\"cid\":\"").nth(1).and_then(|rest| rest.split('"').next()).expect("a root");
    assert!(get(&peer, &format!("/ipfs/{root}")) == small, "the content differs");
}

#[test]
fn proc_paths_that_escape_the_tree_or_nest_too_deeply_do_no_harm() {
    let home = tempfile::tempdir().expect("home");
    init(home.path());
    let peer = Peer::start(home.path());
    let add = |name: &str| send(&peer, "no-pin=true", &form(&[part(name, b"x")]));
    let told = add("..%2F..%2Fetc%2Fpasswd");
    assert!(told.contains("\"name\":\"etc/passwd\"") && !told.contains(".."), "{told}");
    // Each directory needs space on the stack of code that walks through the tree.
    let told = add(&"d/".repeat(20_000));
    assert!(told.contains("nested directories: the limit is 256"), "{}", &told[..told.len().min(500)]);
    nothing_is_left(&peer, home.path());
}

/// The CIDs were recorded from Kubo 0.44.
#[test]
fn proc_options_of_kubo_clients_are_applied_or_rejected() {
    let home = tempfile::tempdir().expect("home");
    init(home.path());
    let peer = Peer::start(home.path());
    let hello = form(&[part("f.txt", b"hello")]);
    for (query, cid) in [
        ("inline=true", "bafyaadikbmeaeeqfnbswy3dpdacq"),
        ("inline=true&cid-version=1", "bafkqablimvwgy3y"),
        ("inline=true&cid-version=1&inline-limit=4", "bafkreibm6jg3ux5qumhcn2b3flc3tyu6dmlb4xa7u5bf44yegnrjhc4yeq"),
        ("inline-limit=99&mode=0644", "QmNqzFWcJHcaAQk5tiD4QVNuPxfurgDHHQrX9CDQze6165"),
        ("mode=420&cid-version=1", "bafybeiahqpygmyokcaboaiixp3jdmgyuozbyxgikvkzg6kmprzdhuhcqty"),
    ] {
        let told = send(&peer, &format!("stream-channels=false&{query}"), &hello);
        assert!(told.starts_with("HTTP/1.1 200 ") && told.contains(&format!("\"{cid}\"")), "{query}: {told}");
    }
    // The mode is sent with the part, and is stored only if the client asks for that.
    let hello = String::from_utf8(hello).expect("text").replace("name=\"file\"", "name=\"file?mode=0644\"");
    for (query, cid) in [
        ("preserve-mode=true", "QmNqzFWcJHcaAQk5tiD4QVNuPxfurgDHHQrX9CDQze6165"),
        ("preserve-mtime=true", "QmWfVY9y3xjsixTgbd9AorQxH7VtMpzfx2HaWtsoUYecaX"),
    ] {
        let told = send(&peer, &format!("stream-channels=false&{query}"), hello.as_bytes());
        assert!(told.contains(&format!("\"{cid}\"")), "{query}: {told}");
    }
    for (query, words) in [
        ("inline=true&inline-limit=65", "inline-limit 65 exceeds maximum allowed size of 64 bytes"),
        ("max-file-links=1", "max-file-links 1: it must be between 2 and 8192"),
        ("max-hamt-fanout=9", "max-hamt-fanout 9: it must be a power of two between 8 and 1024"),
        ("mode=0644&raw-leaves=true", "raw-leaves can't be used with UnixFS metadata like mode or modification time"),
        ("mtime-nsecs=1", "requires"),
        ("mode=09", "parameter mode invalid"),
        ("preserve-mode=maybe", "parameter preserve-mode invalid"),
        ("hash=sha1&cid-version=1", "hash function name not known"),
    ] {
        let told = send(&peer, &format!("stream-channels=false&{query}"), hello.as_bytes());
        assert!(told.starts_with("HTTP/1.1 400 ") && told.contains(words), "{query}: {told}");
    }
}
