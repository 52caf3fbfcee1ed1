//! Three raft peers on this machine: requests to the leader, and to a follower that must forward them.

use super::cluster::introduce;
use super::{Contestant, Figure, Peer, Process, START_MAX, Tools};
use anyhow::{Result, ensure};
use serde_json::Value;
use std::fs::{self, File};
use std::time::{Duration, Instant};

const PEERS: usize = 3;

/// Pins in one load. The loads go alternately to the leader and to a follower, this many times each.
const PINS: usize = 10_000;
const TIMES: usize = 3;

pub(super) fn measure(contestant: &Contestant, tools: &Tools) -> Result<Vec<Figure>> {
    eprintln!("measuring {PEERS} peers with raft");
    let kubos = (0..PEERS).map(|_| Process::fake_kubo(tools)).collect::<Result<Vec<_>>>()?;
    let peers = kubos.iter().map(|kubo| Peer::init(contestant, &kubo.address, &["--consensus", "raft"]));
    let mut peers = peers.collect::<Result<Vec<_>>>()?;
    introduce(&peers)?;
    for peer in &mut peers {
        let log = File::create(peer.log())?;
        peer.spawn(log.into())?;
    }
    let leader = leader(&peers)?;
    let follower = (leader + 1) % PEERS;
    let (mut figures, mut first) = (Vec::new(), 0);
    for time in 1..=TIMES {
        for (role, at) in [("leader", leader), ("follower", follower)] {
            let cpu = cpu_seconds(&peers)?;
            let text = tools.load(&[&peers[at].api, "pin", &PINS.to_string(), "64", &first.to_string()])?;
            peers.iter().try_for_each(Peer::wait_until_tracked)?;
            let each_ms = (cpu_seconds(&peers)? - cpu) * 1_000.0 / PINS as f64;
            let work = format!("raft, POST /pins at the {role}, 64 connections, {PINS} pins, {time}");
            figures.push(Figure::noted(&work, format!("{text}; {each_ms:.3} ms CPU per pin on all three peers")));
            first += PINS;
        }
    }
    Ok(figures)
}

fn cpu_seconds(peers: &[Peer]) -> Result<f64> {
    peers.iter().map(Peer::cpu_seconds).sum()
}

impl Peer {
    fn log(&self) -> std::path::PathBuf {
        self.folder.path().join("log")
    }
}

/// Returns the leader, once all peers are ready.
fn leader(peers: &[Peer]) -> Result<usize> {
    let begun = Instant::now();
    loop {
        let logs = peers.iter().map(|peer| fs::read_to_string(peer.log())).collect::<std::io::Result<Vec<_>>>()?;
        let told = logs[0].lines().rev().find(|line| line.contains("raft has a leader"));
        if let Some(told) = told.filter(|_| logs.iter().all(|log| log.contains("IPFS Cluster is READY"))) {
            let ids = peers.iter().map(|peer| fs::read_to_string(peer.folder.path().join("peer/identity.json")));
            for (at, identity) in ids.enumerate() {
                let identity: Value = serde_json::from_str(&identity?)?;
                if identity["id"].as_str().is_some_and(|id| told.contains(id)) {
                    return Ok(at);
                }
            }
        }
        ensure!(begun.elapsed() < START_MAX, "the peers did not elect a leader in time");
        std::thread::sleep(Duration::from_millis(20));
    }
}
