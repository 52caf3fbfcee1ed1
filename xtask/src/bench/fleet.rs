//! Many crdt peers on this machine, with default intervals: what an idle one costs, and how long the requests take that
//! ask all of them, also while one is frozen.
//!
//! Our peers have embedded nodes. Each peer of the reference has a fake daemon, which stores nothing and whose CPU time
//! and memory are not counted. Traffic is that of the whole loopback interface, so nothing else should use it.

use super::{Contestant, Figure, Peer, Process, Tools, free_port, multiaddr};
use crate::ci::{cargo, target_folder};
use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use std::fs;
use std::process::{Command, Stdio};
use std::thread::sleep;
use std::time::{Duration, Instant};

/// The default sizes of the clusters.
pub(super) const PEERS: [usize; 3] = [10, 30, 100];

/// How long peers can take to see each other. After that, the cluster is measured as it is.
const MEETING_MAX: Duration = Duration::from_secs(90);

/// The time for the last connections and greetings.
const SETTLING: Duration = Duration::from_secs(40);

/// A multiple of the intervals of pings, metrics and announcements.
const MEASURED_FOR: Duration = Duration::from_secs(60);

/// A command that takes longer is ended.
const COMMAND_MAX: Duration = Duration::from_secs(60);

/// Reads the value of `--peers`.
pub(super) fn sizes(list: &str) -> Result<Vec<usize>> {
    let sizes: Option<_> = list.split(',').map(|size| size.parse().ok().filter(|size| *size >= 2)).collect();
    sizes.with_context(|| format!("--peers {list}: expected numbers of at least 2, such as 10,30,100"))
}

/// Adds the same rows to the column of each contestant.
pub(super) fn measure(contestants: &[Contestant], sizes: &[usize], columns: &mut [Vec<Figure>]) -> Result<()> {
    for (contestant, column) in contestants.iter().zip(columns) {
        // A build of our program can be the reference too. The Go program writes no files for an unknown flag.
        let tools =
            Peer::init_embedded(contestant).and_then(|peer| peer.id()).is_err().then(fake_daemon).transpose()?;
        for size in sizes {
            eprintln!("measuring {size} peers of {}", contestant.name);
            let mut fleet = Fleet::default();
            (0..*size).try_for_each(|_| fleet.grow(contestant, tools.as_ref()))?;
            fleet.measure(&mut |work, text| column.push(Figure::noted(&format!("{size} peers: {work}"), text)))?;
        }
    }
    Ok(())
}

/// The daemons have almost nothing to do, so a debug build is enough.
fn fake_daemon() -> Result<Tools> {
    cargo(&["build", "--locked", "-p", "cluster-testkit", "--example", "fake_kubo"], &[])?;
    let examples = target_folder().join("debug/examples");
    Ok(Tools { load: examples.join("load"), fake_kubo: examples.join("fake_kubo") })
}

#[derive(Default)]
struct Fleet {
    peers: Vec<Peer>,
    addresses: Vec<String>,
    daemons: Vec<Process>,
}

impl Fleet {
    /// Starts a peer that knows the addresses of all earlier ones. With `tools`, it gets a fake daemon.
    fn grow(&mut self, contestant: &Contestant, tools: Option<&Tools>) -> Result<()> {
        self.daemons.extend(tools.map(Process::fake_kubo).transpose()?);
        let mut peer = match self.daemons.last() {
            Some(daemon) => Peer::init(contestant, &daemon.address, &[])?,
            None => Peer::init_embedded(contestant)?,
        };
        let (path, listen) =
            (peer.folder.path().join("peer/service.json"), format!("/ip4/127.0.0.1/tcp/{}", free_port()?));
        let mut file: Value = serde_json::from_slice(&fs::read(&path)?)?;
        file["cluster"]["secret"] = json!("00".repeat(32));
        file["cluster"]["listen_multiaddress"] = json!([listen]);
        file["cluster"]["peer_addresses"] = json!(self.addresses);
        file["cluster"]["mdns_interval"] = json!("0s");
        fs::write(path, file.to_string())?;
        peer.start()?;
        self.addresses.push(format!("{listen}/p2p/{}", peer.id()?));
        self.peers.push(peer);
        Ok(())
    }

    fn measure(&self, note: &mut dyn FnMut(&str, String)) -> Result<()> {
        let begun = Instant::now();
        while self.fewest_seen()? < self.peers.len() && begun.elapsed() < MEETING_MAX {
            sleep(Duration::from_secs(3));
        }
        // Peers announce their pinset only if it is not empty.
        self.peers[0].request("POST", "/pins/bafkqaaa")?;
        sleep(SETTLING);
        note("each idle peer", self.idle_cost()?);
        note("members that every peer sees", self.fewest_seen()?.to_string());

        // The reference has no such report.
        note("health", if self.daemons.is_empty() { self.time(&["health"])? } else { String::new() });
        note("peers ls", self.time(&["peers", "ls"])?);
        let file = self.peers[0].folder.path().join("file").display().to_string();
        fs::write(&file, (0..1_u32 << 18).flat_map(u32::to_be_bytes).collect::<Vec<u8>>())?;
        note("add --wait of 1 MiB to all", self.time(&["add", "--wait", &file])?);

        fs::write(&file, "small")?;
        let frozen = Command::new("sh").args(["-c", "kill -STOP $0", &self.peers[0].pid()?.to_string()]).status()?;
        ensure!(frozen.success(), "cannot freeze a peer");
        let times = [self.time(&["status"])?, self.time(&["status"])?, self.time(&["add", &file])?];
        note("status, status again and add while one is frozen", times.join(", "));
        Ok(())
    }

    fn fewest_seen(&self) -> Result<usize> {
        self.peers.iter().try_fold(usize::MAX, |fewest, peer| {
            Ok(fewest.min(peer.json("/id")?["cluster_peers"].as_array().map_or(0, Vec::len)))
        })
    }

    fn idle_cost(&self) -> Result<String> {
        let count = self.peers.len() as f64;
        let mean = |of: fn(&Peer) -> Result<f64>| self.peers.iter().map(of).sum::<Result<f64>>().map(|sum| sum / count);
        let (cpu, bytes, begun) = (mean(Peer::cpu_seconds)?, loopback_bytes()?, Instant::now());
        sleep(MEASURED_FOR);
        let (cpu, bytes) = (mean(Peer::cpu_seconds)? - cpu, (loopback_bytes()? - bytes) / count);
        let (seconds, mib) = (begun.elapsed().as_secs_f64(), mean(resident_mib)?);
        Ok(format!("{:.2}% of a core, {:.1} kB/s, {mib:.0} MiB", 100.0 * cpu / seconds, bytes / 1_000.0 / seconds))
    }

    /// Runs the `ipfs-cluster-ctl` that is next to the service, for the last peer. Returns how long it takes.
    fn time(&self, args: &[&str]) -> Result<String> {
        let peer = self.peers.last().context("there are no peers")?;
        let (ctl, begun) = (peer.service.with_file_name("ipfs-cluster-ctl"), Instant::now());
        let child = Command::new(&ctl).args(["--host", &multiaddr(&peer.api)]).args(args).stdout(Stdio::null()).spawn();
        let mut child = child.with_context(|| format!("cannot run {}", ctl.display()))?;
        while begun.elapsed() < COMMAND_MAX {
            if let Some(status) = child.try_wait()? {
                let failure = if status.success() { String::new() } else { format!(" ({status})") };
                return Ok(format!("{:.2} s{failure}", begun.elapsed().as_secs_f64()));
            }
            sleep(Duration::from_millis(5));
        }
        child.kill()?;
        child.wait()?;
        Ok(format!("more than {} s", COMMAND_MAX.as_secs()))
    }
}

impl Drop for Fleet {
    /// Kills all peers at once. Otherwise the rest would search for each one that stops.
    fn drop(&mut self) {
        for process in self.peers.iter_mut().filter_map(|peer| peer.process.as_mut()) {
            let _ended_already = process.child.kill();
        }
    }
}

fn resident_mib(peer: &Peer) -> Result<f64> {
    Ok(number_after("VmRSS:", &format!("/proc/{}/status", peer.pid()?))? / 1_024.0)
}

fn loopback_bytes() -> Result<f64> {
    number_after("lo:", "/proc/net/dev")
}

fn number_after(key: &str, path: &str) -> Result<f64> {
    let text = fs::read_to_string(path)?;
    let number = text.split_once(key).and_then(|(_, rest)| rest.split_whitespace().next()?.parse().ok());
    number.with_context(|| format!("{path} has no number after {key}"))
}
