//! Adds: to the embedded node, to a Kubo, and to a peer that uses this Kubo. The ways that are compared take turns,
//! because the speed of a disk changes within minutes.

use super::{ADD_MIB, Contestant, Figure, Peer, Process, START_MAX, Tools, free_port, multiaddr};
use anyhow::{Context, Result, ensure};
use std::fs::File;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};
use tempfile::TempDir;

/// How often a file is added in each way. Together, they take 6 GB of disk.
const ADDS: usize = 11;

const ADD_FILES: &str = "100000";

pub(super) fn measure(contestant: &Contestant, tools: &Tools, kubo: Option<&Path>) -> Result<Vec<Figure>> {
    let mut figures = embedded(contestant, tools)?;
    if let Some(kubo) = kubo {
        let kubo = Kubo::start(kubo)?;
        let mut peer = Peer::init(contestant, &multiaddr(&kubo.process.address), &[])?;
        peer.start()?;
        let (mut alone, mut through) = (Vec::new(), Vec::new());
        for _ in 0..ADDS {
            alone.push(add(tools, &kubo.process.address, "/api/v0/add")?);
            through.push(add(tools, &peer.api, "/add")?);
        }
        figures.extend([summary("to a Kubo", alone), summary("to a peer that uses this Kubo", through)]);
        figures.push(Figure::noted("memory of that peer", peer.resident()?));
    }
    Ok(figures)
}

fn embedded(contestant: &Contestant, tools: &Tools) -> Result<Vec<Figure>> {
    let mut peer = Peer::init_embedded(contestant)?;
    peer.start()?;
    let empty = peer.resident_when_idle()?;
    let (file, ctl) = (peer.folder.path().join("file"), contestant.service.with_file_name("ipfs-cluster-ctl"));
    let (mut plain, mut by_ctl, mut direct) = (Vec::new(), Vec::new(), Vec::new());
    let mut content = vec![0; ADD_MIB.parse::<usize>()? << 20];
    for _ in 0..ADDS {
        File::open("/dev/urandom")?.read_exact(&mut content)?;
        let mut new = File::create(&file)?;
        plain.push(timed(|| Ok(new.write_all(&content).and_then(|()| new.sync_all())?))?);
        by_ctl.push(timed(|| {
            let mut command = Command::new(&ctl);
            command.args(["--host", &multiaddr(&peer.api), "add"]).arg(&file).stdout(Stdio::null());
            let status = command.status().with_context(|| format!("cannot run {}", ctl.display()))?;
            ensure!(status.success(), "{} add ended with {status}", ctl.display());
            Ok(())
        })?);
        direct.push(add(tools, &peer.api, "/add")?);
    }
    Ok(vec![
        summary("to a plain file, with one sync", plain),
        summary("to the embedded node, by ipfs-cluster-ctl", by_ctl),
        summary("to the embedded node, by a client that sends all before it reads", direct),
        Figure::noted("memory", format!("{empty} before, {} after", peer.resident()?)),
        Figure::noted(&format!("add of {ADD_FILES} files"), tools.load(&[&peer.api, "tree", ADD_FILES])?),
        Figure::noted("memory after that", peer.resident()?),
    ])
}

/// Adds a file by the load generator, and returns the rate in MiB/s.
fn add(tools: &Tools, host: &str, path: &str) -> Result<f64> {
    let text = tools.load(&[host, "add", ADD_MIB, path])?;
    let rate = text.strip_suffix(" MiB/s").and_then(|text| text.rsplit(' ').next()?.parse().ok());
    rate.with_context(|| format!("no rate in {text:?}"))
}

/// Returns the rate in MiB/s at which this work handles a file.
fn timed(work: impl FnOnce() -> Result<()>) -> Result<f64> {
    let begun = Instant::now();
    work()?;
    Ok(ADD_MIB.parse::<f64>()? / begun.elapsed().as_secs_f64())
}

fn summary(way: &str, mut rates: Vec<f64>) -> Figure {
    rates.sort_by(f64::total_cmp);
    let all: Vec<String> = rates.iter().map(|rate| format!("{rate:.0}")).collect();
    Figure::noted(&format!("{ADD_MIB} MiB {way}"), format!("median {} MiB/s of {}", all[ADDS / 2], all.join(", ")))
}

/// A Kubo without a network.
struct Kubo {
    process: Process,
    _folder: TempDir,
}

impl Kubo {
    fn start(program: &Path) -> Result<Self> {
        let (folder, address) = (tempfile::tempdir()?, format!("127.0.0.1:{}", free_port()?));
        let command = |args: &[&str]| {
            let mut command = Command::new(program);
            command.args(args).env("IPFS_PATH", folder.path()).stdout(Stdio::null()).stderr(Stdio::null());
            command
        };
        let api = multiaddr(&address);
        for args in [
            ["init", "--empty-repo"].as_slice(),
            &["config", "Addresses.API", &api],
            &["config", "Addresses.Gateway", ""],
        ] {
            ensure!(command(args).status()?.success(), "{} {} failed", program.display(), args.join(" "));
        }
        let process = Process { child: command(&["daemon", "--offline"]).spawn()?, address };
        let begun = Instant::now();
        while TcpStream::connect(&process.address).is_err() {
            ensure!(begun.elapsed() < START_MAX, "{} did not start in time", program.display());
            std::thread::sleep(Duration::from_millis(20));
        }
        Ok(Self { process, _folder: folder })
    }
}
