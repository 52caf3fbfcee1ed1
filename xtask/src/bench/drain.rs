//! The removal of one of four peers: with large content in embedded nodes, and with many pins. Both are measured at two
//! sizes, to show that the time grows no faster than what must move.

use super::cluster::introduce;
use super::{ADD_MIB, Contestant, Figure, Peer, Process, TRACK_MAX, Tools};
use anyhow::{Context, Result, ensure};
use serde_json::Value;
use std::io::Write;
use std::time::{Duration, Instant};

/// The numbers of files of `ADD_MIB` that the removed peer holds.
const FILES: [u64; 2] = [4, 32];

pub(super) fn measure(contestant: &Contestant, tools: &Tools, pins: u64) -> Result<Vec<Figure>> {
    let mut figures = Vec::new();
    for files in FILES {
        let mib = files * ADD_MIB.parse::<u64>()?;
        let peers = started((0..4).map(|_| Peer::init_embedded(contestant)).collect::<Result<_>>()?)?;
        let target = format!("/add?replication=1&user-allocations={}", peers[0].id()?);
        for _ in 0..files {
            tools.load(&[&peers[0].api, "add", ADD_MIB, &target])?;
        }
        peers[0].wait_until_tracked()?;
        let (took, memory) = remove_first(&peers, files)?;
        let text =
            format!("{took:.1} s, {:.0} MiB/s, {memory}; a plain write: {:.0} MiB/s", mib as f64 / took, disk_rate()?);
        figures.push(Figure::noted(&format!("removing a peer with {mib} MiB"), text));
    }
    for pins in [pins / 10, pins] {
        let kubos = (0..4).map(|_| Process::fake_kubo(tools)).collect::<Result<Vec<_>>>()?;
        let peers = kubos.iter().map(|kubo| Peer::init(contestant, &kubo.address, &[])).collect::<Result<Vec<_>>>()?;
        peers[0].import(tools, pins, Some(&peers[0].id()?))?;
        let peers = started(peers)?;
        wait("the pinset", || {
            Ok(peers.iter().all(|peer| peer.json("/state/digest").is_ok_and(|state| state["pins"] == pins)))
        })?;
        peers[0].wait_until_tracked()?;
        let (took, memory) = remove_first(&peers, pins)?;
        figures.push(Figure::noted(
            &format!("removing a peer with {pins} pins"),
            format!("{took:.1} s, {:.0} pins/s, {memory}", pins as f64 / took),
        ));
    }
    Ok(figures)
}

fn started(mut peers: Vec<Peer>) -> Result<Vec<Peer>> {
    introduce(&peers)?;
    peers.iter_mut().try_for_each(Peer::start)?;
    for peer in &peers {
        wait("the metrics", || {
            Ok(peer.json("/monitor/metrics/freespace")?.as_array().is_some_and(|all| all.len() == peers.len()))
        })?;
    }
    Ok(peers)
}

/// Returns the seconds until the first peer has stopped, and its memory. Checks that the others then hold all pins.
fn remove_first(peers: &[Peer], pins: u64) -> Result<(f64, String)> {
    let (begun, mut memory) = (Instant::now(), String::new());
    peers[1].request("DELETE", &format!("/peers/{}", peers[0].id()?))?;
    wait("the removal", || {
        let now = peers[0].resident()?;
        let is_running = peers[0].get("/version").is_ok();
        memory = if is_running { now } else { std::mem::take(&mut memory) };
        Ok(!is_running)
    })?;
    let took = begun.elapsed().as_secs_f64();
    let held = |peer: &Peer| Ok(peer.get("/pins?local=true&filter=pinned")?.matches("\"pinned\"").count() as u64);
    let held = peers[1..].iter().map(held).sum::<Result<u64>>()?;
    ensure!(held >= pins, "the other peers hold {held} of {pins} pins");
    Ok((took, memory))
}

/// MiB per second of writing and syncing one file.
fn disk_rate() -> Result<f64> {
    let (mut file, block, begun) = (tempfile::tempfile()?, vec![1; 1 << 20], Instant::now());
    (0..1_024).try_for_each(|_| file.write_all(&block))?;
    file.sync_all()?;
    Ok(1_024.0 / begun.elapsed().as_secs_f64())
}

fn wait(what: &str, mut is_done: impl FnMut() -> Result<bool>) -> Result<()> {
    let begun = Instant::now();
    while !is_done().with_context(|| format!("cannot wait for {what}"))? {
        ensure!(begun.elapsed() < TRACK_MAX, "{what} took too long");
        std::thread::sleep(Duration::from_millis(100));
    }
    Ok(())
}

impl Peer {
    pub(super) fn id(&self) -> Result<String> {
        let identity: Value = serde_json::from_slice(&std::fs::read(self.folder.path().join("peer/identity.json"))?)?;
        Ok(identity["id"].as_str().context("identity.json has no id")?.to_owned())
    }
}
