//! Two crdt peers on this machine: how soon one receives the other's changes, and how long a new peer needs to get
//! everything.

use super::{Contestant, Figure, Peer, Process, TRACK_MAX, Tools};
use anyhow::{Result, ensure};
use serde_json::{Value, json};
use std::fs;
use std::time::{Duration, Instant};

/// Number of pins that are sent to one peer at once.
const BURST: &str = "10000";

/// Number of pins that are sent one by one.
const SINGLE: &str = "300";

pub(super) fn measure(contestant: &Contestant, tools: &Tools, pins: u64) -> Result<Vec<Figure>> {
    eprintln!("measuring two peers with crdt");
    let kubos = [Process::fake_kubo(tools)?, Process::fake_kubo(tools)?];
    let mut peers = [Peer::init(contestant, &kubos[0].address, &[])?, Peer::init(contestant, &kubos[1].address, &[])?];
    introduce(&peers)?;
    peers[0].import(tools, pins, None)?;
    peers[0].start()?;
    peers[0].wait_until_tracked()?;
    let mut figures = Vec::new();
    let mut note = |work: &str, text: String| figures.push(Figure::noted(work, text));

    let begun = Instant::now();
    peers[1].start()?;
    in_step(&peers)?;
    let listed = begun.elapsed();
    peers[1].wait_until_tracked()?;
    let (pinned, memory) = (begun.elapsed(), peers[1].resident()?);
    let text = format!("listed after {:.1} s, pinned after {:.1} s", listed.as_secs_f64(), pinned.as_secs_f64());
    note(&format!("a new peer joins {pins} pins"), format!("{text}, {memory}"));

    note("its disk", format!("{} bytes per pin", peers[1].disk_bytes()? / pins.max(1)));
    note("GET /allocations there", tools.load(&[&peers[1].api, "list", "/allocations"])?);

    let before = received_bytes(&peers[1])?;
    let text = tools.load(&[&peers[0].api, "pin", BURST, "64", &pins.to_string()])?;
    let begun = Instant::now();
    in_step(&peers)?;
    peers[1].wait_until_tracked()?;
    let behind = begun.elapsed().as_secs_f64();
    note(&format!("{BURST} pins at one of two peers"), format!("{text}; pinned at the other {behind:.2} s later"));
    note(
        "traffic to the other",
        format!("{} bytes per pin", (received_bytes(&peers[1])? - before) / BURST.parse::<u64>()?),
    );

    let text =
        tools.load(&[&peers[0].api, "pin", SINGLE, "1", &(pins + 2 * BURST.parse::<u64>()?).to_string(), "2"])?;
    note("sequential pins, each awaited at both peers", text);
    Ok(figures)
}

fn received_bytes(peer: &Peer) -> Result<u64> {
    let protocols = peer.json("/health/bandwidth")?;
    Ok(protocols.as_object().into_iter().flatten().filter_map(|(_, traffic)| traffic["total_in"].as_u64()).sum())
}

/// Waits until both peers report the same pinset.
pub(super) fn in_step(peers: &[Peer; 2]) -> Result<()> {
    let begun = Instant::now();
    while peers[0].json("/state/digest")? != peers[1].json("/state/digest")? {
        ensure!(begun.elapsed() < TRACK_MAX, "the peers did not converge in time");
        std::thread::sleep(Duration::from_millis(10));
    }
    Ok(())
}

/// Configures the addresses of the other peers at each peer, and the founding members if the consensus is raft.
pub(super) fn introduce(peers: &[Peer]) -> Result<()> {
    let read = |peer: &Peer, name: &str| -> Result<Value> {
        Ok(serde_json::from_str(&fs::read_to_string(peer.folder.path().join("peer").join(name))?)?)
    };
    let (mut members, mut addresses) = (Vec::new(), Vec::new());
    for peer in peers {
        let id = peer.id()?;
        let address = format!("/ip4/127.0.0.1/tcp/{}", super::free_port()?);
        addresses.push((address.clone(), format!("{address}/p2p/{id}")));
        members.push(id);
    }
    for (peer, (listen, own)) in peers.iter().zip(&addresses) {
        let mut file = read(peer, "service.json")?;
        let others: Vec<&String> = addresses.iter().map(|(_, address)| address).filter(|other| *other != own).collect();
        file["cluster"]["secret"] = json!("00".repeat(32));
        file["cluster"]["listen_multiaddress"] = json!([listen]);
        file["cluster"]["peer_addresses"] = json!(others);
        file["cluster"]["mdns_interval"] = json!("0s");
        if let Some(raft) = file["consensus"].get_mut("raft") {
            raft["init_peerset"] = json!(members);
        }
        fs::write(peer.folder.path().join("peer/service.json"), file.to_string())?;
    }
    Ok(())
}
