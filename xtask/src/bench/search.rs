//! Searches of a large pinset, and what the hook and the indexes cost.

use super::{Contestant, Figure, Peer, Process, TRACK_MAX, Tools};
use anyhow::{Result, ensure};
use std::process::Command;
use std::time::{Duration, Instant};

/// The holder of the imported pins. It does not run, so that nothing has to be pinned.
const HOLDER: &str = "12D3KooWAPfPaMuoQCHWGkNGoCpmRC25EbQyV2oa6RKwvxCXcNqq";

/// `#` is another number of three digits in each round, so that no answer comes from a cache.
const SEARCHES: [&str; 9] = [
    "sort=newest",
    "name=pin+#00",
    "name=pin+#&match=iprefix&sort=name",
    "name=pin+#&match=iprefix&sort=newest",
    "meta-owner=#&sort=newest",
    "meta-owner=#&count=true",
    "peer=PEER&meta-owner=#&sort=newest",
    "created-before=2023-11-20&sort=newest",
    "name=#999&match=ipartial&sort=newest",
];

pub(super) fn measure(contestant: &Contestant, tools: &Tools, pins: u64) -> Result<Vec<Figure>> {
    let kubo = Process::fake_kubo(tools)?;
    let mut peer = Peer::init(contestant, &kubo.address, &[])?;
    peer.variables.push(("CLUSTER_DISABLEREPINNING", "true"));
    peer.import(tools, pins, Some(HOLDER))?;
    let (before, begun) = (peer.disk_bytes()?, Instant::now());
    peer.start()?;
    while !peer.get("/state/indexes")?.contains("ready") {
        ensure!(begun.elapsed() < TRACK_MAX, "the indexes were not built in time");
        std::thread::sleep(Duration::from_millis(200));
    }
    let mut figures = vec![Figure::noted(
        &format!("indexing {pins} imported pins"),
        format!("{:.1} s", begun.elapsed().as_secs_f64()),
    )];
    for search in SEARCHES {
        let mut times = Vec::new();
        for number in (111..1_000).step_by(200) {
            let (query, begun) = (search.replace('#', &number.to_string()).replace("PEER", HOLDER), Instant::now());
            let answer = peer.get(&format!("/allocations?limit=50&{query}"))?;
            times.push(begun.elapsed().as_secs_f64() * 1_000.0);
            ensure!(pins < 1_000_000 || answer.contains("{\""), "{query} found nothing");
        }
        times.sort_by(f64::total_cmp);
        figures.push(Figure::noted(search, format!("median {:.1} ms, slowest {:.1} ms", times[2], times[4])));
    }
    figures.push(Figure::noted("memory after that", peer.resident()?));
    peer.process = None;
    figures.push(Figure::noted(
        "bytes on disk per pin",
        format!("{} imported, {} indexed", before / pins, peer.disk_bytes()? / pins),
    ));
    Ok(figures)
}

/// Compares our program with and without indexes, and with the other contestant: a build without the hook.
pub(super) fn cost(contestants: &[Contestant], tools: &Tools, pins: u64) -> Result<Vec<Figure>> {
    let mut figures = Vec::new();
    for (contestant, is_off) in
        contestants.iter().rev().map(|contestant| (contestant, "true")).chain([(&contestants[0], "false")])
    {
        let name = format!("{}, {} indexes", contestant.name, if is_off == "true" { "without" } else { "with" });
        let kubo = Process::fake_kubo(tools)?;
        let mut peer = Peer::init(contestant, &kubo.address, &[])?;
        peer.variables.push(("CLUSTER_DISABLESEARCHINDEXES", is_off));
        peer.start()?;
        let mut note = |work: &str, text| figures.push(Figure::noted(&format!("{name}: {work}"), text));
        note("1 connection", tools.load(&[&peer.api, "pin", "2000", "1"])?);
        note("64 connections", tools.load(&[&peer.api, "pin", &pins.to_string(), "64", "2000"])?);
        peer.wait_until_tracked()?;
        note("CPU time", format!("{:.3} ms per pin", peer.cpu_seconds()? * 1_000.0 / (pins + 2_000) as f64));
        peer.process = None;
        note("disk", format!("{} bytes per pin", peer.disk_bytes()? / (pins + 2_000)));
        if contestant.name == "ours" {
            peer.start()?;
            note("a list", tools.load(&[&peer.api, "bulk", "200000", &(pins + 2_000).to_string()])?);
        }
    }
    Ok(figures)
}

impl Peer {
    pub(super) fn disk_bytes(&self) -> Result<u64> {
        let output = Command::new("du").arg("-sk").arg(self.folder.path().join("peer")).output()?;
        Ok(String::from_utf8(output.stdout)?.split_whitespace().next().unwrap_or_default().parse::<u64>()? << 10)
    }
}
