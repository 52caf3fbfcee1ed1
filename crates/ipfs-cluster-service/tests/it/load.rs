//! How a peer handles many clients, slow clients, and invalid requests: it answers clearly, uses a limited amount of
//! memory,
//! and serves others meanwhile.

use crate::peer::{Peer, READY, init, run_by, service};
use cluster_testkit::kubo::FakeKubo;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::Command;
use std::time::Duration;

/// Number of open connections, if the process can open this many files.
const IDLE: usize = 10_000;

/// Maximum memory for one connection. Measured: 26 KiB.
const BYTES_PER_CONNECTION: u64 = 64 << 10;

/// The longest time for an answer, even on a busy machine.
const ANSWER_MAX: Duration = Duration::from_secs(30);

fn connect(peer: &Peer) -> TcpStream {
    let port = peer.api.split('/').nth(4).expect("an address such as /ip4/127.0.0.1/tcp/9094");
    let stream = TcpStream::connect(format!("127.0.0.1:{port}")).expect("the peer takes it");
    stream.set_read_timeout(Some(ANSWER_MAX)).expect("set");
    stream
}

/// Reads the first line of the answer.
fn status(stream: &mut TcpStream) -> String {
    let mut line = Vec::new();
    let mut byte = [0];
    while stream.read(&mut byte).is_ok_and(|n| n == 1) && byte != *b"\r" {
        line.push(byte[0]);
    }
    String::from_utf8_lossy(&line).into_owned()
}

/// Sends a request. The peer may stop reading before its end.
fn ask(peer: &Peer, head: &str, rest: &[u8]) -> String {
    let mut stream = connect(peer);
    let sent = format!("{head} HTTP/1.1\r\nHost: peer\r\n");
    let _refused_early = stream.write_all(&[sent.as_bytes(), rest].concat());
    status(&mut stream)
}

fn is_served(peer: &Peer) -> bool {
    ask(peer, "GET /version", b"\r\n") == "HTTP/1.1 200 OK"
}

/// The program as most systems start it: with a low limit for open files, which it can raise.
fn service_with_few_files() -> Command {
    let mut shell = Command::new("sh");
    shell.args(["-c", "ulimit -S -n 1024 && exec \"$0\" \"$@\""]);
    run_by(shell, &service())
}

/// The limit of this process for open files. The peer is its child, and can raise its own limit to the same value.
fn files_max() -> usize {
    let limits = std::fs::read_to_string("/proc/self/limits").unwrap_or_default();
    let line = limits.lines().find_map(|line| line.strip_prefix("Max open files"));
    line.and_then(|line| line.split_whitespace().next()).and_then(|soft| soft.parse().ok()).unwrap_or(1024)
}

#[test]
fn proc_ten_thousand_idle_connections_use_little_memory_and_block_nobody() {
    cluster_node::limits::raise_open_files();
    let home = tempfile::tempdir().expect("home");
    init(home.path(), &FakeKubo::start());
    let peer = Peer::start_by(service_with_few_files(), home.path(), &[], READY);
    let count = IDLE.min(files_max().saturating_sub(500));
    println!("{count} connections; {} files may be open", files_max());
    let before = peer.memory_peak();

    let mut held: Vec<TcpStream> = (0..count).map(|_| connect(&peer)).collect();
    for stream in &mut held {
        stream.write_all(b"GET /version HTTP/1.1\r\nHost: peer\r\n\r\n").expect("sent");
    }
    let answered = held.iter_mut().filter_map(|stream| (status(stream) == "HTTP/1.1 200 OK").then_some(())).count();

    assert_eq!(answered, count);
    assert!(is_served(&peer), "one more is served");
    if let (Some(before), Some(after)) = (before, peer.memory_peak()) {
        let each = (after - before) / u64::try_from(count).expect("a count");
        println!("{each} bytes each");
        assert!(each < BYTES_PER_CONNECTION, "{each} bytes for each connection");
    }
}

#[test]
fn proc_oversized_or_invalid_requests_are_rejected_and_use_no_memory() {
    let home = tempfile::tempdir().expect("home");
    let peer = Peer::with(home.path(), &FakeKubo::start());
    let before = peer.memory_peak();
    let large = "a".repeat(8 << 20);
    let deep = |open: &str| {
        let body = open.repeat(100_000);
        format!("Content-Length: {}\r\n\r\n{body}", body.len()).into_bytes()
    };
    let cases = [
        ("GET /version", format!("A: {large}\r\n\r\n").into_bytes(), "431"),
        ("GET /version", format!("{}\r\n", "a: b\r\n".repeat(100_000)).into_bytes(), "431"),
        (&format!("GET /pins?filter={large}"), b"\r\n".to_vec(), "431"),
        ("GET /pins/%ff%fe", b"\r\n".to_vec(), "400"),
        ("GET /pins?cids=%ff%fe", b"\r\n".to_vec(), "400"),
        ("POST /peers", deep("["), "400"),
        ("POST /peers", deep("{\"peer_id\":"), "400"),
        ("POST /peers", b"Content-Length: -1\r\n\r\n".to_vec(), "400"),
        ("POST /peers", b"Content-Length: 1\r\nContent-Length: 2\r\n\r\nab".to_vec(), "400"),
    ];

    for (head, rest, code) in &cases {
        let answer = ask(&peer, head, rest);
        let short: String = head.chars().take(40).collect();
        assert!(answer.starts_with(&format!("HTTP/1.1 {code} ")), "{short}: {answer:?}");
        assert!(is_served(&peer), "after {short}");
    }
    if let (Some(before), Some(after)) = (before, peer.memory_peak()) {
        assert!(after - before < 16 << 20, "{} bytes more", after - before);
    }
}

#[test]
fn proc_clients_with_unfinished_requests_block_nobody() {
    let home = tempfile::tempdir().expect("home");
    let peer = Peer::with(home.path(), &FakeKubo::start());
    let begun: [&[u8]; 3] = [
        b"GET /vers",
        b"POST /peers HTTP/1.1\r\nHost: peer\r\nContent-Length: 100000\r\n\r\n{\"peer_id\":",
        b"POST /add HTTP/1.1\r\nHost: peer\r\nContent-Type: multipart/form-data; boundary=b\r\nContent-Length: 100000\r\n\r\n\
          --b\r\nContent-Disposition: form-data; name=\"file\"; filename=\"a\"\r\n\r\nabc",
    ];
    let before = peer.memory_peak();

    let held: Vec<TcpStream> = (0..300)
        .map(|at| {
            let mut stream = connect(&peer);
            stream.write_all(begun[at % begun.len()]).expect("sent");
            stream
        })
        .collect();

    assert!(is_served(&peer), "with {} stalled clients", held.len());
    assert_eq!(ask(&peer, "GET /pins", b"\r\n"), "HTTP/1.1 204 No Content");
    if let (Some(before), Some(after)) = (before, peer.memory_peak()) {
        assert!(after - before < 64 << 20, "{} bytes more", after - before);
    }
}
