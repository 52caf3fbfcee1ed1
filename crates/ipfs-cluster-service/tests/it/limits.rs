//! A peer with 512 MiB, and clients that send the most expensive requests, stall, or are numerous.

use crate::embedded;
use crate::peer::{DEADLINE, Peer, READY, run_by, service};
use cluster_testkit::ControlGroup;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::Command;

const FORM: &str = "Content-Type: multipart/form-data; boundary=b\r\n";

/// Sends a request whose body lacks `missing` bytes. `address` ends with a port. With HTTP/1.0, the response has no chunks.
pub(crate) fn send(address: &str, request: &str, body: &str, missing: usize) -> TcpStream {
    let mut stream = connect(address);
    let head = format!("{request} HTTP/1.0\r\n{FORM}Content-Length: {}\r\n\r\n", body.len() + missing);
    let _refused_early = stream.write_all(head.as_bytes()).and_then(|()| stream.write_all(body.as_bytes()));
    stream
}

pub(crate) fn response(mut stream: TcpStream) -> String {
    let mut bytes = Vec::new();
    let _cut_after_an_error = stream.read_to_end(&mut bytes);
    String::from_utf8_lossy(&bytes).into_owned()
}

fn connect(address: &str) -> TcpStream {
    let port = address.rsplit(['/', ':']).next().expect("a port");
    let stream = TcpStream::connect(format!("127.0.0.1:{port}")).expect("it listens");
    stream.set_read_timeout(Some(3 * DEADLINE)).expect("set");
    stream
}

fn status(stream: &TcpStream) -> String {
    let line = BufReader::new(stream).lines().next().and_then(Result::ok).unwrap_or_default();
    line.split(' ').nth(1).unwrap_or_default().to_owned()
}

/// A peer that believes that it has 512 MiB. Only a control group enforces that: Linux ignores `ulimit -m`.
fn small_peer(folder: &Path, group: Option<&ControlGroup>) -> Option<Peer> {
    if !cfg!(target_os = "linux") {
        cluster_testkit::skip("a peer reads its memory limit only on Linux");
        return None;
    }
    cluster_node::limits::raise_open_files();
    embedded::init(folder);
    let with_ulimit = || {
        let mut shell = Command::new("sh");
        shell.args(["-c", "ulimit -m 524288 && exec \"$0\" \"$@\""]);
        shell
    };
    let shell = group.map_or_else(with_ulimit, ControlGroup::shell);
    Some(Peer::start_by(run_by(shell, &service()), folder, &[], READY))
}

fn part(name: &str, content: &str) -> String {
    format!("--b\r\nContent-Disposition: form-data; name=\"file\"; filename=\"{name}\"\r\n\r\n{content}\r\n")
}

#[test]
fn proc_the_worst_requests_at_once_fit_into_512_mib() {
    let home = tempfile::tempdir().unwrap();
    let group = ControlGroup::with_memory(512 << 20);
    let Some(peer) = small_peer(home.path(), group.as_ref().ok()) else { return };
    if let Err(error) = &group {
        cluster_testkit::skip(format_args!("only the peak is checked, because no control group can be made: {error}"));
    }
    let api = &peer.api;
    let gateway = peer.gateway.as_ref().unwrap();
    let file = home.path().join("file");
    std::fs::write(&file, vec![7; 16 << 20]).unwrap();
    let download = format!("GET /ipfs/{}", embedded::add(&peer, &[file.to_str().unwrap()]));
    let array = |count| format!("{{\"cid\":\"bafkqaaa\",\"name\":[{}0]}}", "{\"\":0},".repeat(count));
    let deep: String = (0..4_000).map(|number| part(&format!("top/{number}/{}f", "d/".repeat(250)), "")).collect();
    let cases = [
        (1, "POST /pins", array(800_000), "the entry has more than"),
        (2, "POST /pins", array(170_000), "\"error\":"),
        (2, "POST /pins", format!("cid{}\nbafkqaaa", ",meta-a".repeat(300_000)), "1000 columns"),
        (1, "POST /add?chunker=size-1", part("a", &"y".repeat(150_000)) + "--b--", "\"cid\":"),
        (1, "POST /add?stream-channels=false", deep + "--b--", "no memory left for more directories"),
        (16, "POST /add?chunker=size-2000000", part("a", &"y".repeat(12 << 20)) + "--b--", "\"cid\":"),
    ];

    let _not_reading: Vec<_> =
        (0..400).flat_map(|_| [send(gateway, &download, "", 0), send(api, "GET /changes", "", 0)]).collect();
    std::thread::scope(|scope| {
        for (_, request, body, expected) in cases.iter().flat_map(|case| std::iter::repeat_n(case, case.0)) {
            scope.spawn(move || {
                // The adds compete for memory, and on a slow machine for slots. They retry as they are advised to.
                let mut responses = std::iter::repeat_with(|| response(send(api, request, body, 0))).take(100);
                let last = responses.find(|text| text.contains(expected) || !text.contains("retry later")).unwrap();
                assert!(last.contains(expected), "{request}: {last:.600}");
            });
        }
    });

    assert_eq!(status(&send(api, "GET /id", "", 0)), "200");
    let peak_mib = peer.memory_peak().unwrap() >> 20;
    println!("peak memory: {peak_mib} MiB");
    assert!(peak_mib < 512);
}

#[test]
fn proc_idle_and_stalled_clients_make_room_for_others() {
    let home = tempfile::tempdir().unwrap();
    let Some(peer) = small_peer(home.path(), None) else { return };
    let api = &peer.api;
    let gateway = peer.gateway.as_ref().unwrap();
    let large = format!("#{}\nbafkqaaa\n", "x".repeat(300_000));

    let _idle: Vec<_> = (0..1_100).map(|_| connect(gateway)).collect();
    let _lists: Vec<_> = (0..4).map(|_| send(api, "POST /pins", &large, 1)).collect();
    let _adds: Vec<_> = (0..70).map(|_| send(api, "POST /add", &part("a", "b"), 1)).collect();

    let others = [
        send(gateway, "GET /ipfs/bafkqaaa", "", 0),
        send(api, "POST /pins", "bafkqaaa", 0),
        send(api, "POST /pins", &large, 0),
        send(api, "POST /add", &(part("a", "b") + "--b--"), 0),
    ];
    assert_eq!(others.each_ref().map(status), ["200"; 4]);
}

#[test]
fn proc_one_address_gets_all_streams_of_changes_and_then_a_refusal() {
    let home = tempfile::tempdir().unwrap();
    let Some(peer) = small_peer(home.path(), None) else { return };
    let follow = || send(&peer.api, "GET /changes", "", 0);
    let mut streams: Vec<_> = (0..128).map(|_| follow()).collect();
    assert!(streams.iter().all(|stream| status(stream) == "200"));

    let refusal = response(follow());
    assert!(
        [" 503 ", "Retry-After: 30", "limit of 128 streams"].iter().all(|text| refusal.contains(text)),
        "{refusal}"
    );

    streams.pop();
    assert!((0..20).any(|_| status(&follow()) == "200"), "the slot of a client that has left is freed");
}
