//! One peer with a large pinset: its start, its answers, and its disk while all the time pins are replaced by others.

use super::cluster::{in_step, introduce};
use super::{Contestant, Figure, Peer, Process, TRACK_MAX, Tools};
use anyhow::{Context, Result, ensure};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

/// Changes per second while latency is measured.
const RATE: u64 = 1_000;

/// This many compactions are measured.
const COMPACTIONS: u64 = 2;

const WITHOUT_INDEXES: (&str, &str) = ("CLUSTER_DISABLESEARCHINDEXES", "true");

/// Larger pinsets are not changed, and the daemon has them from the start. Pinning or replacing them would take hours.
const CHANGED_PINS_MAX: u64 = 2_000_000;

/// No peer joins a larger pinset, which would need the disk space twice.
const JOINED_PINS_MAX: u64 = 20_000_000;

/// A raft peer gets at most this many pins, and replaces them all this many times.
const RAFT_PINS_MAX: u64 = 100_000;
const RAFT_ROUNDS: u64 = 5;

pub(super) fn measure(contestant: &Contestant, tools: &Tools, pins: u64, changes: u64) -> Result<Vec<Figure>> {
    let mut figures = Vec::new();
    let mut note = |work: &str, text: String| figures.push(Figure::noted(work, text));
    let held = if pins > CHANGED_PINS_MAX { pins } else { 0 };
    let (kubo, newcomers_kubo) = (Process::fake_kubo_with(tools, held)?, Process::fake_kubo_with(tools, held)?);
    let mut peers =
        [Peer::init(contestant, &kubo.address, &[])?, Peer::init(contestant, &newcomers_kubo.address, &[])?];
    introduce(&peers)?;
    for peer in &mut peers {
        peer.variables.extend([WITHOUT_INDEXES, ("CLUSTER_CRDT_HISTORYRETENTION", "1s")]);
    }
    let peer = &mut peers[0];
    note(&format!("state import of {pins}"), format!("{:.1} s", import_generated(peer, tools, pins)?.as_secs_f64()));
    let begun = Instant::now();
    peer.start()?;
    peer.wait_until_tracked()?;
    note("tracking all of them", format!("{:.1} s, {}", begun.elapsed().as_secs_f64(), peer.resident()?));
    peer.process = None;
    let (fresh, begun) = (peer.disk_bytes()?, Instant::now());
    peer.start()?;
    note("start", format!("{:.2} s", begun.elapsed().as_secs_f64()));
    note("disk", format!("{} bytes per pin", fresh / pins));
    note("status of one pin", tools.load(&[&peer.api, "status", "5000", &pins.to_string()])?);
    for path in ["/pins?filter=error", "/pins?filter=queued", "/allocations", "/pins?local=true"] {
        note(&format!("GET {path}"), tools.load(&[&peer.api, "list", path])?);
    }
    note("memory after that", peer.resident()?);
    if pins <= CHANGED_PINS_MAX {
        let replaced = age(peer, tools, pins, changes)?;
        churn(peer, tools, (pins, replaced), fresh, &mut note)?;
    }
    if pins > JOINED_PINS_MAX {
        return Ok(figures);
    }
    let begun = Instant::now();
    peers[1].start()?;
    in_step(&peers)?;
    let (took, entries) = (begun.elapsed().as_secs_f64(), peers[1].json("/state")?["history"]["entries"].take());
    note("a new peer joins then", format!("listed after {took:.1} s, from {entries} entries of history"));
    drop(peers);
    if pins <= CHANGED_PINS_MAX {
        note("raft", churn_with_raft(contestant, tools, pins.min(RAFT_PINS_MAX))?);
    }
    Ok(figures)
}

/// Imports pins while they are generated: 100 million would take 36 GB as a file. Returns how long that took.
fn import_generated(peer: &Peer, tools: &Tools, pins: u64) -> Result<Duration> {
    let begun = Instant::now();
    let mut export = Command::new(&tools.load).args(["export", &pins.to_string()]).stdout(Stdio::piped()).spawn()?;
    let generated = export.stdout.take().context("its output is piped")?;
    let imported = peer.command().args(["state", "import", "--force"]).stdin(generated).status()?;
    ensure!(export.wait()?.success() && imported.success(), "cannot import {pins} pins");
    Ok(begun.elapsed())
}

/// Returns the disk space of a raft peer after each replacement of all its pins.
fn churn_with_raft(contestant: &Contestant, tools: &Tools, pins: u64) -> Result<String> {
    let kubo = Process::fake_kubo(tools)?;
    let mut peer = Peer::init(contestant, &kubo.address, &["--consensus", "raft"])?;
    peer.variables.push(WITHOUT_INDEXES);
    peer.import(tools, pins, None)?;
    peer.start()?;
    peer.wait_until_tracked()?;
    peer.restart(false)?;
    let (fresh, mut sizes) = (peer.disk_bytes()?, Vec::new());
    for round in 0..RAFT_ROUNDS {
        replace(&peer, tools, pins, (round * pins, pins), 0)?;
        sizes.push(format!("{}", peer.disk_bytes()? / 1_000_000));
    }
    Ok(format!(
        "{} MB after an import of {pins}; {} MB after each {} changes",
        fresh / 1_000_000,
        sizes.join(", "),
        2 * pins
    ))
}

/// Replaces `count` of the pins, from number `first`, with `rate` changes per second. With 0, as fast as the daemon follows.
fn replace(peer: &Peer, tools: &Tools, pins: u64, (first, count): (u64, u64), rate: u64) -> Result<String> {
    let args = [count, rate, first, pins].map(|number| number.to_string());
    let figure = tools.load(&[&peer.api, "churn", &args[0], &args[1], &args[2], &args[3]])?;
    if rate == 0 {
        peer.wait_until_tracked()?;
    }
    Ok(figure)
}

/// Makes this many changes, and waits until no compaction is under way. Returns how many pins it has replaced.
fn age(peer: &Peer, tools: &Tools, pins: u64, changes: u64) -> Result<u64> {
    let (mut replaced, count) = (0, pins.min(50 * RATE));
    while 2 * replaced < changes {
        replace(peer, tools, pins, (replaced, count), 0)?;
        replaced += count;
        eprintln!("  {} changes: {} MB", 2 * replaced, peer.disk_bytes()? / 1_000_000);
    }
    let begun = Instant::now();
    while peer.json("/state")?["history"]["stage"] != "idle" {
        ensure!(begun.elapsed() < TRACK_MAX, "the history was not compacted in time");
        std::thread::sleep(Duration::from_secs(1));
    }
    Ok(replaced)
}

/// Replaces pins as fast as possible, but at a steady rate shortly before a compaction and during it.
fn churn(
    peer: &Peer,
    tools: &Tools,
    (pins, mut replaced): (u64, u64),
    fresh: u64,
    note: &mut impl FnMut(&str, String),
) -> Result<()> {
    let first = peer.json("/state")?["history"]["generation"].as_u64().context("the state has no generation")?;
    let (mut peak, mut done, begun) = (0, 0, Instant::now());
    let (mut usual, mut during, mut compacting) = (Vec::new(), Vec::new(), Duration::ZERO);
    let times = |bytes: u64| format!("{:.2} times that of the import", bytes as f64 / fresh as f64);
    while done < COMPACTIONS {
        ensure!(begun.elapsed() < 2 * TRACK_MAX, "the history was not compacted in time");
        let history = peer.json("/state")?["history"].take();
        let number = |name: &str| history[name].as_u64().with_context(|| format!("no {name} in {history}"));
        let (is_idle, left) = (history["stage"] == "idle", number("compacts_at")?.saturating_sub(number("entries")?));
        let has_ended = history["stage"] != "removing" && number("generation")? > first + done;
        let (count, rate) =
            if is_idle && !has_ended && left > 40 * RATE { (pins.min(10 * RATE), 0) } else { (5 * RATE / 2, RATE) };
        let asked = Instant::now();
        let figure = replace(peer, tools, pins, (replaced, count), rate)?;
        replaced += count;
        let p99 =
            figure.rsplit(' ').nth(1).and_then(|ms| ms.parse::<f64>().ok()).context("no latency in the result")?;
        if !is_idle || has_ended {
            during.push(p99);
            compacting += asked.elapsed();
        } else if rate > 0 {
            usual.push(p99);
        }
        let disk = peer.disk_bytes()?;
        peak = peak.max(disk);
        if has_ended {
            done += 1;
            note(&format!("disk after {} changes and compaction {}", 2 * replaced, first + done), times(disk));
        }
    }
    note("disk at its peak", times(peak));
    note("time of a compaction", format!("{} s", compacting.as_secs() / COMPACTIONS));
    for (when, mut p99) in [("before", usual), ("during", during)] {
        p99.sort_by(f64::total_cmp);
        let text = p99.last().map(|worst| format!("median {:.1} ms, worst {worst:.1} ms", p99[p99.len() / 2]));
        note(&format!("p99 of each 5 s at {RATE} changes per second, {when} compactions"), text.unwrap_or_default());
    }
    note("memory after that", peer.resident()?);
    Ok(())
}
