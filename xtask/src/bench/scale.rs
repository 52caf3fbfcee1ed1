//! One peer with a large pinset: its start, its answers, and its disk while all the time pins are replaced by others.

use super::churn::Churn;
use super::cluster::{in_step, introduce};
use super::{Contestant, Figure, Peer, Process, TRACK_MAX, Tools};
use anyhow::{Context, Result, ensure};
use std::io::{BufRead, BufWriter, Write};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

const WITH_RAFT: &[&str] = &["--consensus", "raft"];
const WITHOUT_INDEXES: (&str, &str) = ("CLUSTER_DISABLESEARCHINDEXES", "true");

/// Larger pinsets are not changed, and the daemon has them from the start. Pinning or replacing them would take hours.
const CHANGED_PINS_MAX: u64 = 2_000_000;

/// No peer joins a larger pinset, which would need the disk space twice.
const JOINED_PINS_MAX: u64 = 20_000_000;

/// The regular comparison with the daemon would fall into one list or another, and halve its speed.
const WITHOUT_RECOVERY: (&str, &str) = ("CLUSTER_PINRECOVERINTERVAL", "24h");

pub(super) fn measure(contestant: &Contestant, tools: &Tools, pins: u64, changes: u64) -> Result<Vec<Figure>> {
    let mut figures = Vec::new();
    let mut note = |work: &str, text: String| figures.push(Figure::noted(work, text));
    let held = if pins > CHANGED_PINS_MAX { pins } else { 0 };
    let (kubo, newcomers_kubo) = (Process::fake_kubo_with(tools, held)?, Process::fake_kubo_with(tools, held)?);
    let mut peers =
        [Peer::init(contestant, &kubo.address, &[])?, Peer::init(contestant, &newcomers_kubo.address, &[])?];
    introduce(&peers)?;
    for peer in &mut peers {
        peer.variables.push(WITHOUT_INDEXES);
        peer.variables.extend((held > 0).then_some(WITHOUT_RECOVERY));
    }
    let peer = &mut peers[0];
    note(&format!("state import of {pins}"), format!("{:.1} s", import_generated(peer, tools, pins)?.as_secs_f64()));
    let begun = Instant::now();
    peer.start()?;
    wait_until_idle(peer)?;
    note("tracking all of them", format!("{:.0} s", begun.elapsed().as_secs_f64()));
    for path in ["/pins?filter=error", "/pins?filter=queued", "/allocations", "/pins?local=true"] {
        note(&format!("GET {path}"), tools.load(&[&peer.api, "list", path])?);
    }
    let status = |peer: &Peer| tools.load(&[&peer.api, "status", "5000", &pins.to_string()]);
    note("status of one pin", status(peer)?);
    note("memory after that", peer.resident()?);
    peer.process = None;
    let fresh = peer.disk_bytes()?;
    note("disk", format!("{:.1} bytes per pin", fresh as f64 / pins as f64));
    note("start", peer.restart(false)?);
    note("status of one pin, during the comparisons after a start", status(peer)?);
    if pins <= CHANGED_PINS_MAX {
        let mut churn = Churn::new(peer, tools, pins, fresh);
        churn.age(changes, || disk_of_copy(peer, (contestant, &[]), tools, &mut note))?;
        churn.measure_trims(&mut note)?;
        note("memory after that", peer.resident()?);
    }
    if pins > JOINED_PINS_MAX {
        return Ok(figures);
    }
    let begun = Instant::now();
    peers[1].start()?;
    in_step(&peers)?;
    let (took, entries) = (begun.elapsed().as_secs_f64(), peers[1].json("/state")?["history"]["entries"].take());
    note("a new peer joins then", format!("listed after {took:.1} s, from {entries} entries of history"));
    peers[1].process = None;
    note(
        "10000 more pins, 64 connections",
        tools.load(&[&peers[0].api, "pin", "10000", "64", &(u64::MAX / 2).to_string()])?,
    );
    Ok(figures)
}

pub(super) fn with_raft(contestant: &Contestant, tools: &Tools, pins: u64, changes: u64) -> Result<Vec<Figure>> {
    let mut figures = Vec::new();
    let mut note = |work: &str, text: String| figures.push(Figure::noted(work, text));
    let kubo = Process::fake_kubo(tools)?;
    let mut peer = Peer::init(contestant, &kubo.address, WITH_RAFT)?;
    peer.variables.push(WITHOUT_INDEXES);
    import_generated(&peer, tools, pins)?;
    peer.start()?;
    wait_until_idle(&peer)?;
    peer.restart(false)?;
    let fresh = peer.disk_bytes()?;
    note("disk with raft", format!("{} bytes per pin", fresh / pins));
    let mut churn = Churn::new(&peer, tools, pins, fresh);
    churn.age(changes, || disk_of_copy(&peer, (contestant, WITH_RAFT), tools, &mut note))?;
    churn.measure_snapshots(&mut note)?;
    Ok(figures)
}

/// Imports the pinset of a running peer at a new one. Returns the bytes on its disk, once it has pinned all and is
/// stopped.
fn disk_of_copy(
    of: &Peer,
    (contestant, args): (&Contestant, &[&str]),
    tools: &Tools,
    note: &mut impl FnMut(&str, String),
) -> Result<u64> {
    let kubo = Process::fake_kubo(tools)?;
    let mut copy = Peer::init(contestant, &kubo.address, args)?;
    copy.variables.push(WITHOUT_INDEXES);
    let mut import = copy.command().args(["state", "import", "--force"]).stdin(Stdio::piped()).spawn()?;
    let mut input = BufWriter::new(import.stdin.take().context("its input is piped")?);
    let lines = of.request("GET", "/allocations")?.lines();
    for pin in lines.skip_while(|line| line.as_ref().is_ok_and(|header| !header.starts_with('{'))) {
        writeln!(input, "{}", pin?)?;
    }
    drop(input.into_inner()?);
    ensure!(import.wait()?.success(), "cannot import the changed pins");
    copy.start()?;
    wait_until_idle(&copy)?;
    let pins = copy.json("/state")?["pins"].take();
    copy.process = None;
    let bytes = copy.disk_bytes()?;
    note("disk of a fresh import after the changes", format!("{:.1} MB for {pins} pins", bytes as f64 / 1e6));
    Ok(bytes)
}

/// Waits until all pins are pinned. It asks only when the peer is idle: before, each answer would read the pinset.
fn wait_until_idle(peer: &Peer) -> Result<()> {
    let (begun, mut used) = (Instant::now(), f64::MIN);
    while peer.cpu_seconds()? > used + 0.1 {
        ensure!(begun.elapsed() < 2 * TRACK_MAX, "the peer is still busy");
        used = peer.cpu_seconds()?;
        std::thread::sleep(Duration::from_secs(2));
    }
    peer.wait_until_tracked()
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
