//! Checks of the embedded node's copies: without pauses, next to `sha256sum` of its segments, and the latency of its
//! gateway during a paced scrub. The files are in the page cache.

use super::{Contestant, Figure, Peer, free_port, multiaddr};
use anyhow::{Context, Result, ensure};
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::process::Command;
use std::time::{Duration, Instant};

const FILES: u64 = 8;
const FILE_MIB: u64 = 128;

/// The first pass begins this long after the first start, and takes half as long.
const INTERVAL: Duration = Duration::from_secs(60);

/// How long the latency is measured.
const SAMPLED_FOR: Duration = Duration::from_secs(10);

pub(super) fn measure(contestant: &Contestant) -> Result<Vec<Figure>> {
    let (mut peer, gateway) = (Peer::init_embedded(contestant)?, format!("127.0.0.1:{}", free_port()?));
    peer.variables.push(("CLUSTER_EMBEDDED_GATEWAYMULTIADDRESS", multiaddr(&gateway).leak()));
    peer.start()?;
    let first_start = Instant::now();
    let small = add(&peer, 4_096)?;
    (0..FILES).try_for_each(|_| add(&peer, FILE_MIB << 20).map(drop))?;
    peer.wait_until_tracked()?;
    // The adds must not count in the peak of the memory.
    peer.restart(false)?;
    let before = peer.resident_when_idle()?;

    let segments = fs::read_dir(peer.folder.path().join("peer/embedded/segments"))?;
    let segments = segments.map(|entry| Ok(entry?.path())).collect::<Result<Vec<_>>>()?;
    let (plain, ours) = (rate(Command::new("sha256sum").args(segments))?, rate(ctl(&peer).args(["verify", "--all"]))?);
    let mut figures = vec![
        Figure::noted("sha256sum of the segments", format!("{plain:.0} MiB/s")),
        Figure::noted("verify --all", format!("{ours:.0} MiB/s, {:.2} times as fast", ours / plain)),
        Figure::noted("memory", format!("{before} before, {} after", peer.resident()?)),
        Figure::noted("gateway, 4 KiB", latency(&peer, &gateway, &small)?),
    ];

    peer.variables.push(("CLUSTER_SCRUBINTERVAL", format!("{}s", INTERVAL.as_secs()).leak()));
    peer.restart(false)?;
    std::thread::sleep(INTERVAL.saturating_sub(first_start.elapsed()) + Duration::from_secs(5));
    figures.push(Figure::noted("the same during a scrub", latency(&peer, &gateway, &small)?));
    Ok(figures)
}

pub(super) fn ctl(peer: &Peer) -> Command {
    let mut command = Command::new(peer.service.with_file_name("ipfs-cluster-ctl"));
    command.args(["--host", &multiaddr(&peer.api)]);
    command
}

pub(super) fn output(command: &mut Command) -> Result<String> {
    let output = command.output().with_context(|| format!("cannot run {command:?}"))?;
    ensure!(output.status.success(), "{command:?} ended with {}", output.status);
    Ok(String::from_utf8(output.stdout)?.trim().to_owned())
}

/// Adds a file of random bytes, and returns its CID.
fn add(peer: &Peer, bytes: u64) -> Result<String> {
    let path = peer.folder.path().join("file");
    io::copy(&mut File::open("/dev/urandom")?.take(bytes), &mut File::create(&path)?)?;
    output(ctl(peer).args(["add", "-Q"]).arg(path))
}

/// The MiB/s of a command that reads all files.
fn rate(command: &mut Command) -> Result<f64> {
    let begun = Instant::now();
    output(command)?;
    Ok((FILES * FILE_MIB) as f64 / begun.elapsed().as_secs_f64())
}

/// The times of requests for a CID, and how much the peer has read meanwhile.
fn latency(peer: &Peer, gateway: &str, cid: &str) -> Result<String> {
    let read_bytes = || -> Result<u64> {
        let text = fs::read_to_string(format!("/proc/{}/io", peer.pid()?))?;
        Ok(text.lines().find_map(|line| line.strip_prefix("rchar: ")).context("no rchar")?.parse()?)
    };
    let (begun, before, mut times) = (Instant::now(), read_bytes()?, Vec::new());
    while begun.elapsed() < SAMPLED_FOR {
        let (asked, mut stream, mut answer) = (Instant::now(), TcpStream::connect(gateway)?, Vec::new());
        stream.write_all(format!("GET /ipfs/{cid} HTTP/1.0\r\nHost: {gateway}\r\n\r\n").as_bytes())?;
        stream.read_to_end(&mut answer)?;
        ensure!(answer.get(9..12) == Some(b"200"), "the gateway did not serve {cid}");
        times.push(asked.elapsed().as_secs_f64() * 1e3);
        std::thread::sleep(Duration::from_millis(5));
    }
    times.sort_by(f64::total_cmp);
    let (p50, p99) = (times[times.len() / 2], times[times.len() * 99 / 100]);
    let read = ((read_bytes()? - before) >> 20) / SAMPLED_FOR.as_secs();
    Ok(format!("p50 {p50:.2} ms, p99 {p99:.2} ms, while the peer read {read} MiB per second"))
}
