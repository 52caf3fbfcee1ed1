//! Measures the real program over HTTP, with a daemon that answers immediately, and compares it with a build of the
//! reference: `cargo xtask bench [--reference FOLDER] [--pins COUNT] [--changes COUNT] [--kubo FILE] [--service FILE]
//! [--delays MS,...] [--peers COUNT,...] [--only PART]`. Adds are measured with the embedded node, which the reference
//! does not have, and for comparison with a Kubo and with a peer that uses this Kubo.
//!
//! Both programs run on the same machine within minutes: compare their ratios, not results of different days. After
//! that, two crdt peers and three raft peers are measured, only with our program.

mod adds;
mod backup;
mod churn;
mod cluster;
mod content;
mod drain;
mod fleet;
mod gateway;
mod links;
mod network;
mod raft;
mod scale;
mod scrub;
mod search;
mod servers;
mod tenants;

pub(crate) use network::ISOLATED;

use crate::ci::{cargo, target_folder};
use anyhow::{Context, Result, bail, ensure};
use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};
use tempfile::TempDir;

/// Longer than any start takes, even with a million pins.
const START_MAX: Duration = Duration::from_secs(120);

/// A program that takes longer to end is killed.
const STOP_MAX: Duration = Duration::from_secs(20);

/// Longer than the slowest known build needs to track a million pins.
const TRACK_MAX: Duration = Duration::from_secs(1_800);

/// How long after its start a peer counts as idle.
const IDLE_AFTER: Duration = Duration::from_secs(5);

/// Default number of pins in a stored pinset.
const PINS: u64 = 200_000;

/// The size of a large file.
const ADD_MIB: &str = "256";

/// The command-line options.
struct Options {
    /// Use this build of our program instead of the release build.
    service: Option<PathBuf>,
    reference: Option<PathBuf>,
    kubo: Option<PathBuf>,
    pins: u64,
    /// The same for the part `tenants`, which has another default.
    tenant_pins: u64,
    /// The parts `scale` and `snapshots` make this many changes before they measure the disk.
    changes: u64,
    /// The round trips of the part `links`.
    delays_ms: Vec<u16>,
    /// The sizes of the clusters of the part `fleet`.
    peers: Vec<usize>,
    /// One of `PARTS`. `None`: all of them.
    only: Option<String>,
}

/// The parts that can be measured separately: one peer, two peers with crdt, three peers with raft, adds, searches, the
/// cost of what is derived from pins, the removal of a peer, a large pinset that keeps changing, with crdt and with
/// raft, checks of copies, the pages of tenants, content on long links, the gateway, many idle peers, and backups.
const PARTS: [&str; 15] = [
    "peer",
    "crdt",
    "raft",
    "adds",
    "search",
    "hook",
    "drain",
    "scale",
    "snapshots",
    "scrub",
    "tenants",
    "links",
    "gateway",
    "fleet",
    "backup",
];

impl Options {
    fn parse(mut args: impl Iterator<Item = String>) -> Result<Self> {
        let mut options = Self {
            service: None,
            reference: None,
            kubo: None,
            pins: PINS,
            tenant_pins: tenants::PINS,
            changes: 0,
            delays_ms: links::DELAYS_MS.to_vec(),
            peers: fleet::PEERS.to_vec(),
            only: None,
        };
        while let Some(flag) = args.next() {
            let value = args.next().with_context(|| format!("{flag} requires a value"))?;
            let number = || value.parse().with_context(|| format!("{flag} {value}: not a number"));
            match flag.as_str() {
                "--service" => options.service = Some(value.into()),
                "--reference" => options.reference = Some(value.into()),
                "--kubo" => options.kubo = Some(value.into()),
                "--pins" => (options.pins, options.tenant_pins) = (number()?, number()?),
                "--changes" => options.changes = number()?,
                "--delays" => {
                    let delays = value.split(',').map(str::parse).collect::<Result<_, _>>();
                    options.delays_ms =
                        delays.with_context(|| format!("--delays {value}: expected milliseconds, as in 0,80,200"))?;
                }
                "--peers" => options.peers = fleet::sizes(&value)?,
                "--only" if PARTS.contains(&value.as_str()) => options.only = Some(value),
                "--only" => bail!("--only {value}: expected one of {}", PARTS.join(", ")),
                _ => bail!(
                    "unknown flag {flag}: expected --service, --reference, --pins, --changes, --kubo, --delays, \
                     --peers or --only"
                ),
            }
        }
        Ok(options)
    }

    fn wants(&self, part: &str) -> bool {
        self.only.as_ref().is_none_or(|only| only == part)
    }
}

/// A build that is measured.
struct Contestant {
    name: &'static str,
    service: PathBuf,
}

/// One result of a program.
#[derive(Clone)]
struct Figure {
    work: String,
    text: String,
}

impl Figure {
    /// Creates a result, and prints it at once.
    fn noted(work: &str, text: String) -> Self {
        eprintln!("  {work}: {text}");
        Self { work: work.to_owned(), text }
    }
}

/// Measures everything, and prints a table.
pub(crate) fn bench(args: impl Iterator<Item = String>) -> Result<()> {
    let options = Options::parse(args)?;
    let (tools, service) = build(&options)?;
    let mut contestants = vec![Contestant { name: "ours", service }];
    if let Some(folder) = &options.reference {
        let service = folder.join("ipfs-cluster-service");
        ensure!(service.is_file(), "{} is missing: specify the folder that contains it", service.display());
        contestants.push(Contestant { name: "reference", service });
    }
    let mut columns = vec![Vec::new(); contestants.len()];
    if options.wants("peer") {
        for (contestant, column) in contestants.iter().zip(&mut columns) {
            eprintln!("measuring {}", contestant.name);
            *column = measure(contestant, &tools, options.pins)?;
        }
    }
    if options.wants("fleet") {
        fleet::measure(&contestants, &options.peers, &mut columns)?;
    }
    // These parts need routes that Go IPFS Cluster lacks. On their own, they can compare two builds of this program.
    for (contestant, column) in contestants.iter().zip(&mut columns).take(if options.only.is_some() { 2 } else { 1 }) {
        if options.wants("crdt") {
            column.extend(cluster::measure(contestant, &tools, options.pins)?);
        }
        if options.wants("scale") {
            column.extend(scale::measure(contestant, &tools, options.pins, options.changes)?);
        }
    }
    if options.wants("raft") {
        columns[0].extend(raft::measure(&contestants[0], &tools)?);
    }
    if options.wants("search") {
        columns[0].extend(search::measure(&contestants[0], &tools, options.pins)?);
    }
    if options.wants("hook") {
        columns[0].extend(search::cost(&contestants, &tools, options.pins)?);
    }
    if options.wants("drain") {
        columns[0].extend(drain::measure(&contestants[0], &tools, options.pins)?);
    }
    if options.wants("snapshots") {
        columns[0].extend(scale::with_raft(&contestants[0], &tools, options.pins, options.changes)?);
    }
    if options.wants("adds") {
        columns[0].extend(adds::measure(&contestants[0], &tools, options.kubo.as_deref())?);
    }
    if options.wants("scrub") {
        columns[0].extend(scrub::measure(&contestants[0])?);
    }
    if options.wants("backup") {
        columns[0].extend(backup::measure(&contestants[0])?);
    }
    if options.wants("tenants") {
        columns[0].extend(tenants::measure(&contestants[0], options.tenant_pins)?);
    }
    let isolated = |args: &[&str]| network::isolated(args, &contestants[0].service, options.kubo.as_deref());
    if options.wants("links") {
        for delay_ms in &options.delays_ms {
            columns[0].extend(isolated(&["--only", "links", "--delays", &delay_ms.to_string()])?);
        }
    }
    if options.wants("gateway") {
        columns[0].extend(isolated(&["--only", "gateway"])?);
    }
    print(&contestants, &columns);
    Ok(())
}

/// Measures the gateway or one link, inside the namespace that [`network::isolated`] has made.
pub(crate) fn isolated(args: impl Iterator<Item = String>) -> Result<()> {
    let options = Options::parse(args)?;
    let contestant = Contestant { name: "ours", service: options.service.context("missing --service")? };
    network::report(&match (options.only.as_deref(), options.delays_ms.as_slice()) {
        (Some("gateway"), _) => gateway::measure(&contestant, options.kubo.as_deref())?,
        (Some("links"), [delay_ms]) => links::measure(&contestant, options.kubo.as_deref(), *delay_ms)?,
        _ => bail!("{ISOLATED} is internal: use `cargo xtask bench`"),
    })
}

/// Builds the tools, and the optimized program unless another one is measured. Returns the tools and that program.
fn build(options: &Options) -> Result<(Tools, PathBuf)> {
    // These parts need no tools.
    if !matches!(options.only.as_deref(), Some("scrub" | "tenants" | "links" | "gateway" | "fleet" | "backup")) {
        cargo(&["build", "--release", "--locked", "-p", "cluster-testkit", "--examples"], &[])?;
    }
    let examples = target_folder().join("release/examples");
    let service = match options.service.clone() {
        Some(service) => service,
        None => {
            cargo(&["build", "--release", "--locked"], &[])?;
            target_folder().join("release/ipfs-cluster-service")
        }
    };
    Ok((Tools { load: examples.join("load"), fake_kubo: examples.join("fake_kubo") }, service))
}

struct Tools {
    load: PathBuf,
    fake_kubo: PathBuf,
}

impl Tools {
    /// Runs the load generator, and returns the result that it prints.
    fn load(&self, args: &[&str]) -> Result<String> {
        let output = Command::new(&self.load).args(args).stderr(Stdio::inherit()).output()?;
        ensure!(output.status.success(), "load {} failed", args.join(" "));
        let text = String::from_utf8(output.stdout)?;
        Ok(text.split_once(": ").map_or(text.as_str(), |(_, figures)| figures).trim().to_owned())
    }
}

fn measure(contestant: &Contestant, tools: &Tools, pins: u64) -> Result<Vec<Figure>> {
    let mut figures = Vec::new();
    let mut note = |work: &str, text: String| figures.push(Figure::noted(work, text));

    let kubo = Process::fake_kubo(tools)?;
    let mut peer = Peer::init(contestant, &kubo.address, &[])?;
    peer.start()?;
    note("memory, empty", peer.resident_when_idle()?);
    peer.restart(false)?; // The second start also removes files that the creation of the datastore has left.
    note("POST /pins, 1 connection, 2,000 pins", tools.load(&[&peer.api, "pin", "2000", "1"])?);
    let begun = Instant::now();
    let cpu = peer.cpu_seconds()?;
    note("POST /pins, 64 connections, 20,000 pins", tools.load(&[&peer.api, "pin", "20000", "64", "2000"])?);
    peer.wait_until_tracked()?;
    note("the same until all are pinned", format!("{:.1} s", begun.elapsed().as_secs_f64()));
    let each_ms = (peer.cpu_seconds()? - cpu) * 1_000.0 / 20_000.0;
    note("CPU time for these pins", format!("{each_ms:.3} ms per pin"));
    note("start after kill -9", peer.restart_and_pin(true)?);
    note("start after a stop", peer.restart_and_pin(false)?);
    drop((peer, kubo));

    let kubo = Process::fake_kubo(tools)?;
    let mut peer = Peer::init(contestant, &kubo.address, &[])?;
    let took = peer.import(tools, pins, None)?;
    note(&format!("state import of {pins}"), format!("{:.1} s", took.as_secs_f64()));
    let begun = Instant::now();
    peer.start()?;
    note("start with the imported pins", format!("{:.2} s", begun.elapsed().as_secs_f64()));
    peer.wait_until_tracked()?;
    note("tracking all of them", format!("{:.1} s", begun.elapsed().as_secs_f64()));
    for path in ["/pins?filter=error", "/allocations", "/pins?local=true", "/pins"] {
        note(&format!("GET {path}"), tools.load(&[&peer.api, "list", path])?);
    }
    note("memory after that", peer.resident()?);
    Ok(figures)
}

fn print(contestants: &[Contestant], columns: &[Vec<Figure>]) {
    let names: Vec<&str> = contestants.iter().map(|contestant| contestant.name).collect();
    println!("| work | {} | ratio of rates |\n|---|{}---|", names.join(" | "), "---|".repeat(names.len()));
    for (at, figure) in columns[0].iter().enumerate() {
        let cell = |column: &Vec<Figure>| column.get(at).map_or(String::new(), |figure| figure.text.clone());
        let cells: Vec<String> = columns.iter().map(cell).collect();
        let ratio = match cells.iter().map(|cell| rate(cell)).collect::<Option<Vec<f64>>>().as_deref() {
            Some([ours, reference]) => format!("{:.1}", ours / reference),
            _ => String::new(),
        };
        println!("| {} | {} | {ratio} |", figure.work, cells.join(" | "));
    }
}

/// The number before `/s` in a result.
fn rate(text: &str) -> Option<f64> {
    let (before, _) = text.split_once("/s")?;
    before.rsplit(' ').next()?.parse().ok()
}

/// A running program. It is stopped when this value is dropped.
struct Process {
    child: Child,
    address: String,
}

impl Process {
    fn fake_kubo(tools: &Tools) -> Result<Self> {
        Self::fake_kubo_with(tools, 0)
    }

    /// A daemon that already has so many of the pins of an import.
    fn fake_kubo_with(tools: &Tools, pins: u64) -> Result<Self> {
        let mut child =
            Command::new(&tools.fake_kubo).args(["127.0.0.1:0", &pins.to_string()]).stdout(Stdio::piped()).spawn()?;
        let mut address = String::new();
        BufReader::new(child.stdout.take().context("its output is piped")?).read_line(&mut address)?;
        Ok(Self { child, address: address.trim().to_owned() })
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // A peer needs a signal to shut down properly. A build with profiling writes its data at that moment too.
        let _kill_is_missing = Command::new("sh").args(["-c", "kill $0", &self.child.id().to_string()]).status();
        let signalled = Instant::now();
        while signalled.elapsed() < STOP_MAX && self.child.try_wait().is_ok_and(|status| status.is_none()) {
            std::thread::sleep(Duration::from_millis(10));
        }
        let _ended_already = self.child.kill();
        let _status = self.child.wait();
    }
}

/// A peer with its own folder and free ports.
struct Peer {
    service: PathBuf,
    folder: TempDir,
    api: String,
    daemon: String,
    variables: Vec<(&'static str, &'static str)>,
    process: Option<Process>,
}

impl Peer {
    fn init_embedded(contestant: &Contestant) -> Result<Self> {
        Self::init(contestant, "", &["--embedded"])
    }

    fn init(contestant: &Contestant, daemon: &str, args: &[&str]) -> Result<Self> {
        let (folder, api) = (tempfile::tempdir()?, format!("127.0.0.1:{}", free_port()?));
        let (service, daemon) = (contestant.service.clone(), daemon.to_owned());
        let peer = Self { service, folder, api, daemon, variables: Vec::new(), process: None };
        peer.run(&[&["init", "--randomports"], args].concat())?;
        Ok(peer)
    }

    fn command(&self) -> Command {
        let mut command = Command::new(&self.service);
        command.arg("--config").arg(self.folder.path().join("peer")).stdout(Stdio::null()).stderr(Stdio::null());
        if !self.daemon.is_empty() {
            command.env("CLUSTER_IPFSHTTP_NODEMULTIADDRESS", &self.daemon);
        }
        command
            .env("CLUSTER_EMBEDDED_GATEWAYMULTIADDRESS", "")
            .envs(self.variables.iter().copied())
            .env("CLUSTER_RESTAPI_HTTPLISTENMULTIADDRESS", multiaddr(&self.api));
        command
    }

    fn run(&self, args: &[&str]) -> Result<()> {
        let status = self.command().args(args).status()?;
        ensure!(status.success(), "{} {} ended with {status}", self.service.display(), args.join(" "));
        Ok(())
    }

    /// Imports this many pins before the peer starts, allocated to `holder` or to every peer. Returns how long that
    /// took.
    fn import(&self, tools: &Tools, pins: u64, holder: Option<&str>) -> Result<Duration> {
        let file = self.folder.path().join("export.ndjson");
        let mut export = Command::new(&tools.load);
        export.args(["export", &pins.to_string()]).args(holder).stdout(fs::File::create(&file)?);
        ensure!(export.status()?.success(), "cannot generate {pins} pins");
        let begun = Instant::now();
        self.run(&["state", "import", "--force", &file.display().to_string()])?;
        let took = begun.elapsed();
        fs::remove_file(file)?;
        Ok(took)
    }

    fn start(&mut self) -> Result<()> {
        self.spawn(Stdio::null())?;
        let begun = Instant::now();
        while self.get("/id").is_err() {
            ensure!(begun.elapsed() < START_MAX, "{} did not start in time", self.service.display());
            std::thread::sleep(Duration::from_millis(2));
        }
        Ok(())
    }

    /// Kills or stops the peer, and returns how long its next start takes.
    fn restart(&mut self, kills: bool) -> Result<String> {
        self.process.take().filter(|_| kills).map(|mut process| process.child.kill()).transpose()?;
        let begun = Instant::now();
        self.start()?;
        Ok(format!("{} ms", begun.elapsed().as_millis()))
    }

    /// The same, and how much longer it takes until a pin is acknowledged.
    fn restart_and_pin(&mut self, kills: bool) -> Result<String> {
        let started = self.restart(kills)?;
        let begun = Instant::now();
        while let Err(error) = self.request("POST", "/pins/bafkqaaa") {
            ensure!(begun.elapsed() < START_MAX, error);
            std::thread::sleep(Duration::from_millis(2));
        }
        Ok(format!("{started}, and {} ms more for a pin", begun.elapsed().as_millis()))
    }

    fn spawn(&mut self, log: Stdio) -> Result<()> {
        let child = self.command().arg("daemon").stderr(log).spawn()?;
        self.process = Some(Process { child, address: self.api.clone() });
        Ok(())
    }

    /// Sends a request, and returns the answer after its first line, which must report success. With HTTP/1.0, the body
    /// has no chunks.
    fn request(&self, method: &str, path: &str) -> Result<BufReader<TcpStream>> {
        let mut stream = TcpStream::connect(&self.api)?;
        write!(stream, "{method} {path} HTTP/1.0\r\nHost: {}\r\nConnection: close\r\n\r\n", self.api)?;
        let (mut answer, mut status) = (BufReader::new(stream), String::new());
        answer.read_line(&mut status)?;
        ensure!(status.split(' ').nth(1).is_some_and(|code| code.starts_with('2')), "{method} {path}: {status}");
        Ok(answer)
    }

    fn get(&self, path: &str) -> Result<String> {
        let mut answer = String::new();
        self.request("GET", path)?.read_to_string(&mut answer)?;
        Ok(answer)
    }

    fn json(&self, path: &str) -> Result<serde_json::Value> {
        let answer = self.get(path)?;
        Ok(serde_json::from_str(answer.split_once("\r\n\r\n").context("the response has no end of headers")?.1)?)
    }

    /// Whether a list contains any entry. It is read only up to the first one.
    fn lists(&self, path: &str) -> Result<bool> {
        let mut answer = self.request("GET", path)?;
        let mut line = String::new();
        while answer.read_line(&mut line)? > 0 {
            if line.contains("\"cid\"") {
                return Ok(true);
            }
            line.clear();
        }
        Ok(false)
    }

    /// Waits until no pin is queued or being pinned.
    fn wait_until_tracked(&self) -> Result<()> {
        let begun = Instant::now();
        while begun.elapsed() < TRACK_MAX {
            let asked = Instant::now();
            if !self.lists("/pins?local=true&filter=queued,pinning,unexpectedly_unpinned")? {
                return Ok(());
            }
            // The longer it takes, the less often this asks, so that the requests do not affect the measurement.
            std::thread::sleep((asked.elapsed() * 20).max(begun.elapsed() / 50).max(Duration::from_millis(20)));
        }
        bail!("not everything was pinned in {} s", TRACK_MAX.as_secs())
    }

    fn pid(&self) -> Result<u32> {
        Ok(self.process.as_ref().context("the peer is not running")?.child.id())
    }

    /// Resident memory: the present value and the peak.
    fn resident(&self) -> Result<String> {
        let status = fs::read_to_string(format!("/proc/{}/status", self.pid()?))?;
        let of = |key: &str| {
            let line = status.lines().find_map(|line| line.strip_prefix(key)).unwrap_or_default();
            line.trim().trim_end_matches(" kB").parse::<u64>().unwrap_or_default() / 1_024
        };
        Ok(format!("{} MiB (peak {})", of("VmRSS:"), of("VmHWM:")))
    }

    /// The memory of a peer that has just started, once it has released what only its start needs.
    fn resident_when_idle(&self) -> Result<String> {
        std::thread::sleep(IDLE_AFTER);
        self.resident()
    }

    /// CPU time so far, in seconds.
    fn cpu_seconds(&self) -> Result<f64> {
        let stat = fs::read_to_string(Path::new("/proc").join(self.pid()?.to_string()).join("stat"))?;
        // The name in parentheses may contain anything. After it come the fields from the third on; user and system
        // time are fields 14 and 15.
        let fields: Vec<&str> = stat.rsplit(')').next().unwrap_or_default().split_whitespace().collect();
        let ticks: f64 = fields.iter().skip(11).take(2).filter_map(|field| field.parse::<f64>().ok()).sum();
        Ok(ticks / 100.0)
    }
}

/// Converts `127.0.0.1:80` to `/ip4/127.0.0.1/tcp/80`.
fn multiaddr(address: &str) -> String {
    format!("/ip4/{}", address.replace(':', "/tcp/"))
}

fn free_port() -> Result<u16> {
    Ok(TcpListener::bind("127.0.0.1:0")?.local_addr()?.port())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rates_are_parsed_from_results() {
        assert_eq!(rate("30000/s, p50 1.80 ms"), Some(30_000.0));
        assert_eq!(rate("200000 items, 1 bytes in 0.20 s: 1000000/s, first"), Some(1_000_000.0));
        assert_eq!(rate("12 MiB (peak 13)"), None);
    }
}
