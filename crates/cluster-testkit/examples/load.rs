//! Puts load on a peer by its REST API, and prints how fast it was:
//!
//! * `load 127.0.0.1:9094 pin COUNT CONNECTIONS [FIRST [PEERS]]` makes this many pins, from number FIRST. With PEERS, a
//!   pin is only done when this many peers have pinned it.
//! * `load 127.0.0.1:9094 churn COUNT RATE FIRST PINS` replaces this many of PINS pins, from number FIRST, with RATE
//!   changes per second, and prints the microseconds of each. With RATE 0, it sends two lists.
//! * `load 127.0.0.1:9094 status COUNT PINS` asks for the status of this many of PINS pins.
//! * `load 127.0.0.1:9094 list PATH` reads a list.
//! * `load 127.0.0.1:9094 add MIB [TARGET]` adds one file.
//! * `load 127.0.0.1:9094 tree FILES [TARGET]` adds one directory with this many small files.
//! * `load 127.0.0.1:9094 bulk COUNT FIRST` pins a list with one request.
//! * `load export COUNT [PEER]` writes a pinset for `state import`. With PEER, the pins are allocated to it, and have
//!   metadata and different times.
//!
//! The target is `/add`, or `/api/v0/add` of a Kubo.
//!
//! Works with any peer that speaks the reference's API, so that two can be compared in one run.

use cluster_testkit::chance::{numbered_cid as cid, xorshift};
use cluster_types::{Pin, PinOptions, Timestamp};
use memchr::{memchr, memchr_iter};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

fn main() {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let number = |at: usize| args.get(at).and_then(|text| text.parse::<u64>().ok());
    match (args.first(), args.get(1).map(String::as_str), number(2), number(3)) {
        (Some(host), Some("pin"), Some(count), Some(connections)) => {
            pin(host, count, connections, number(4).unwrap_or(0), number(5).unwrap_or(0))
        }
        (Some(host), Some("churn"), Some(count), Some(rate)) => {
            churn(host, (count, rate), number(4).unwrap_or(0), number(5).unwrap_or(count));
        }
        (Some(host), Some("status"), Some(count), Some(pins)) => {
            let begun = Instant::now();
            let times = send(host, (count, 1, 0), |at| format!("GET /pins/{}", cid(at * pins / count)));
            report(&format!("{count} requests"), times, begun);
        }
        (Some(host), Some("add"), Some(mib), _) => add(host, mib, args.get(3).map_or("/add", String::as_str)),
        (Some(host), Some("tree"), Some(files), _) => tree(host, files, args.get(3).map_or("/add", String::as_str)),
        (Some(export), Some(count), ..) if export == "export" => self::export(count.parse().unwrap_or(0), args.get(2)),
        (Some(host), Some("bulk"), Some(count), Some(first)) => bulk(host, count, first),
        (Some(host), Some("list"), ..) => list(host, args.get(2).map_or("/allocations", String::as_str)),
        _ => eprintln!(
            "usage: load HOST:PORT pin COUNT CONNECTIONS [FIRST [PEERS]] | \
             load HOST:PORT list PATH | load HOST:PORT add MIB [TARGET] | load HOST:PORT tree FILES [TARGET] | load export COUNT"
        ),
    }
}

/// Writes pins in the format of the reference's exports.
fn export(count: u64, peer: Option<&String>) {
    let mut out = std::io::BufWriter::new(std::io::stdout().lock());
    for number in 0..count {
        if let Some(peer) = peer {
            let mut pin = Pin::new(
                cid(number),
                PinOptions {
                    name: format!("pin {number}"),
                    replication_factor_min: 1,
                    replication_factor_max: 1,
                    ..PinOptions::default()
                },
            );
            pin.options.metadata = Some([("owner".into(), (number % 1_000).to_string())].into());
            pin.timestamp = Timestamp::from_unix(1_700_000_000 + number.cast_signed(), 0);
            pin.allocations.push(peer.parse().expect("a peer ID"));
            let mut line = Vec::new();
            pin.write_json(&mut line);
            out.write_all(&line).and_then(|()| writeln!(out)).expect("written");
            continue;
        }
        let line = format!(
            r#"{{"replication_factor_min":-1,"replication_factor_max":-1,"name":"pin {number}","mode":"recursive","shard_size":0,"user_allocations":null,"expire_at":"0001-01-01T00:00:00Z","metadata":null,"pin_update":null,"origins":[],"cid":"{}","type":"pin","allocations":[],"max_depth":-1,"reference":null,"timestamp":"2026-11-22T08:54:58Z"}}"#,
            cid(number)
        );
        writeln!(out, "{line}").expect("written");
    }
}

fn pin(host: &str, count: u64, connections: u64, first: u64, peers: u64) {
    let (next, begun) = (AtomicU64::new(first), Instant::now());
    let times: Vec<Duration> = std::thread::scope(|scope| {
        let work = || {
            let mut times = Vec::new();
            let stream = TcpStream::connect(host).expect("the peer listens");
            stream.set_nodelay(true).expect("a socket option");
            let mut reader = BufReader::new(stream.try_clone().expect("a second handle"));
            let mut stream = stream;
            loop {
                let number = next.fetch_add(1, Ordering::Relaxed);
                if number >= first + count {
                    return times;
                }
                let asked = Instant::now();
                let query = "?replication-min=-1&replication-max=-1";
                let request =
                    format!("POST /pins/{}{query} HTTP/1.1\r\nHost: {host}\r\nContent-Length: 0\r\n\r\n", cid(number));
                stream.write_all(request.as_bytes()).expect("sent");
                let (status, _) = answer(&mut reader);
                assert!(status.contains(" 200 "), "{status}");
                let mut pinned = 0;
                while pinned < peers {
                    write!(stream, "GET /pins/{} HTTP/1.1\r\nHost: {host}\r\n\r\n", cid(number)).expect("sent");
                    pinned = answer(&mut reader).1.matches("\"status\":\"pinned\"").count() as u64;
                }
                times.push(asked.elapsed());
            }
        };
        let threads: Vec<_> = (0..connections).map(|_| scope.spawn(work)).collect();
        threads.into_iter().flat_map(|thread| thread.join().expect("a client")).collect()
    });
    report(&format!("{count} pins, {connections} connections"), times, begun);
}

fn churn(host: &str, (count, rate): (u64, u64), first: u64, pins: u64) {
    if rate == 0 {
        let named = (first + pins..first + pins + count).map(|number| format!("{},pin {number}\n", cid(number)));
        send_list(host, "DELETE", &cids(count, first), count);
        return send_list(host, "POST", &format!("cid,name\n{}", named.collect::<String>()), count);
    }
    let times = send(host, (2 * count, 32, rate), |at| match at % 2 {
        0 => format!("DELETE /pins/{}", cid(first + at / 2)),
        _ => format!("POST /pins/{}?name=pin+{}", cid(first + pins + at / 2), first + pins + at / 2),
    });
    println!("{}", times.iter().map(|time| format!("{} ", time.as_micros())).collect::<String>());
}

/// Sends numbered requests, at a rate per second unless that is 0. Returns how long each took.
fn send(
    host: &str,
    (count, connections, rate): (u64, u64, u64),
    request: impl Fn(u64) -> String + Sync,
) -> Vec<Duration> {
    let (next, begun) = (AtomicU64::new(0), Instant::now());
    let work = || {
        let mut stream = TcpStream::connect(host).expect("the peer listens");
        stream.set_nodelay(true).expect("a socket option");
        let mut reader = BufReader::new(stream.try_clone().expect("a second handle"));
        let numbers = std::iter::repeat_with(|| next.fetch_add(1, Ordering::Relaxed)).take_while(|at| *at < count);
        let timed = |at: u64| {
            let due = Duration::from_micros((at * 1_000_000).checked_div(rate).unwrap_or(0));
            std::thread::sleep(due.saturating_sub(begun.elapsed()));
            let (text, asked) =
                (format!("{} HTTP/1.1\r\nHost: {host}\r\nContent-Length: 0\r\n\r\n", request(at)), Instant::now());
            stream.write_all(text.as_bytes()).expect("sent");
            let (status, body) = answer(&mut reader);
            assert!(status.contains(" 200 "), "{status}{body}");
            asked.elapsed()
        };
        numbers.map(timed).collect::<Vec<_>>()
    };
    std::thread::scope(|scope| {
        let threads: Vec<_> = (0..connections).map(|_| scope.spawn(work)).collect();
        threads.into_iter().flat_map(|thread| thread.join().expect("a client")).collect()
    })
}

fn report(work: &str, mut times: Vec<Duration>, begun: Instant) {
    let elapsed = begun.elapsed().as_secs_f64();
    times.sort();
    let at = |share: f64| times[((times.len() - 1) as f64 * share) as usize].as_secs_f64() * 1_000.0;
    let rate = times.len() as f64 / elapsed;
    println!("{work}: {rate:.0}/s, p50 {:.2} ms, p99 {:.2} ms", at(0.5), at(0.99));
}

fn bulk(host: &str, count: u64, first: u64) {
    let (list, begun) = (cids(count, first), Instant::now());
    send_list(host, "POST", &list, count);
    println!("list of {count}: {:.0}/s", count as f64 / begun.elapsed().as_secs_f64());
}

fn cids(count: u64, first: u64) -> String {
    (first..first + count).map(|number| format!("{}\n", cid(number))).collect()
}

fn send_list(host: &str, method: &str, list: &str, count: u64) {
    let mut stream = TcpStream::connect(host).expect("the peer listens");
    let request = format!("{method} /pins HTTP/1.0\r\nHost: {host}\r\nContent-Length: {}\r\n\r\n{list}", list.len());
    stream.write_all(request.as_bytes()).expect("sent");
    let answer = std::io::read_to_string(stream).expect("answered");
    assert_eq!((answer.matches("\"cid\"").count() as u64, answer.find("\"error\"")), (count, None));
}

/// Random bytes that no peer has yet: the seed is the present time, and all blocks differ.
fn fresh(bytes: usize) -> Vec<u8> {
    let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).expect("after 1970");
    xorshift(since.as_nanos() as u64 | 1, bytes)
}

fn part_head(name: &str) -> String {
    format!(
        "--load\r\nContent-Disposition: form-data; name=\"file\"; filename=\"{name}\"\r\n\
         Content-Type: application/octet-stream\r\n\r\n"
    )
}

const FORM_END: &str = "\r\n--load--\r\n";

/// Sends the head of a request whose body is a form of this many bytes.
fn post(host: &str, target: &str, length: usize) -> TcpStream {
    let mut stream = TcpStream::connect(host).expect("the peer listens");
    let head = format!(
        "POST {target} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\
         Content-Type: multipart/form-data; boundary=load\r\nContent-Length: {length}\r\n\r\n"
    );
    stream.write_all(head.as_bytes()).expect("sent");
    stream
}

/// Reads the whole response to a form, and checks that it is successful.
fn added(mut stream: TcpStream) {
    let mut answer = String::new();
    stream.read_to_string(&mut answer).expect("answered");
    assert!(answer.starts_with("HTTP/1.1 200 "), "{answer}");
    // A body that was cut off lacks the last chunk.
    assert!(answer.ends_with("\r\n0\r\n\r\n") || answer.contains("ontent-Length"), "{answer}");
}

/// Adds a file of this many MiB. When the response has come, the file is stored durably.
fn add(host: &str, mib: u64, target: &str) {
    let content = fresh(usize::try_from(mib << 20).expect("fits into memory"));
    let head = part_head("file");
    let begun = Instant::now();
    let mut stream = post(host, target, head.len() + content.len() + FORM_END.len());
    for part in [head.as_bytes(), &content, FORM_END.as_bytes()] {
        stream.write_all(part).expect("sent");
    }
    added(stream);
    let elapsed = begun.elapsed().as_secs_f64();
    println!("add of {mib} MiB: {elapsed:.2} s, {:.0} MiB/s", mib as f64 / elapsed);
}

/// Adds one directory with this many small files.
fn tree(host: &str, files: u64, target: &str) {
    let begun = Instant::now();
    let part = |number: u64| {
        let first = if number == 0 { "" } else { "\r\n" };
        format!("{first}{}file {number:09}", part_head(&format!("d%2F{number:09}")))
    };
    // All parts but the first have the same length.
    let (first, other) = (part(0).len(), part(1).len());
    let length = first + other * usize::try_from(files.saturating_sub(1)).expect("fits") + FORM_END.len();
    let stream = post(host, target, length);
    let reader = stream.try_clone().expect("a second handle");
    // The peer sends lines while it receives the files. If nobody reads them, it waits.
    let answers = std::thread::spawn(move || added(reader));
    let mut out = std::io::BufWriter::with_capacity(1 << 18, stream);
    (0..files.max(1)).for_each(|number| out.write_all(part(number).as_bytes()).expect("sent"));
    out.write_all(FORM_END.as_bytes()).expect("sent");
    out.flush().expect("sent");
    answers.join().expect("added");
    let elapsed = begun.elapsed().as_secs_f64();
    println!("add of {files} files: {elapsed:.2} s, {:.0}/s", files as f64 / elapsed);
}

/// Reads one response, and returns its status line and body. The response must have a `Content-Length`.
fn answer(reader: &mut impl BufRead) -> (String, String) {
    let (mut status, mut line, mut length) = (String::new(), String::new(), 0);
    reader.read_line(&mut status).expect("answered");
    loop {
        line.clear();
        reader.read_line(&mut line).expect("answered");
        if line.trim().is_empty() {
            break;
        }
        if let Some((name, value)) = line.split_once(':')
            && name.eq_ignore_ascii_case("content-length")
        {
            length = value.trim().parse().expect("a number");
        }
    }
    let mut body = vec![0; length];
    reader.read_exact(&mut body).expect("a whole answer");
    (status, String::from_utf8(body).expect("a text"))
}

fn list(host: &str, path: &str) {
    let mut stream = TcpStream::connect(host).expect("the peer listens");
    let begun = Instant::now();
    write!(stream, "GET {path} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n").expect("sent");
    let (mut buffer, mut lines, mut bytes, mut first) = (vec![0; 1 << 20], 0_u64, 0_u64, None);
    // The last byte of the previous read: the end of a line may be split between two reads.
    let mut last = 0;
    loop {
        let read = stream.read(&mut buffer).expect("answered");
        if read == 0 {
            break;
        }
        let got = &buffer[..read];
        bytes += read as u64;
        if first.is_none() && memchr(b'}', got).is_some() {
            first = Some(begun.elapsed());
        }
        // Counting must be fast, since it takes processor time from the peer that is measured.
        lines +=
            memchr_iter(b'\n', got).filter(|at| at.checked_sub(1).map_or(last, |at| got[at]) == b'}').count() as u64;
        last = got[read - 1];
    }
    let (elapsed, first) = (begun.elapsed().as_secs_f64(), first.unwrap_or_default().as_secs_f64() * 1_000.0);
    println!(
        "{path}: {lines} items, {bytes} bytes in {elapsed:.2} s: {:.0}/s, first after {first:.1} ms",
        lines as f64 / elapsed
    );
}
