//! The programs that hold and serve content, on the machines of `network`: a peer with an embedded node, Kubo and
//! nginx. Each has fixed ports, so a machine runs at most one of each kind.

use super::content::{Content, request};
use super::network::{Machine, REMOTE_IP};
use super::{Contestant, Peer, Process, START_MAX, TRACK_MAX, multiaddr};
use anyhow::{Context, Result, ensure};
use std::collections::BTreeMap;
use std::net::TcpStream;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};
use std::{fs, io, thread};
use tempfile::TempDir;

const KUBO_API: &str = "127.0.0.1:5001";

/// Kubo gets its pins in this many requests at a time, which is the default of a peer's `concurrent_pins`.
const KUBO_REQUESTS: usize = 10;

/// The CIDs of added content, by the paths that [`Content::files`] uses. The root has the empty path.
pub(super) type Cids = BTreeMap<String, String>;

/// An IPFS node.
pub(super) trait Node {
    /// The address of its gateway, on its own machine.
    const GATEWAY: &str;

    /// How long it can take to get content.
    const LIMIT: Duration;

    /// Adds content, which only this node then holds.
    fn add(&self, content: &Content) -> Result<Cids>;

    /// Connects a local node to a remote one.
    fn connect(&mut self, remote: &mut Self) -> Result<()>;

    /// Pins at a local node, and waits until it has the content.
    fn pin(&self, cids: &[&str]) -> Result<()>;
}

/// A peer with an embedded node, and the default configuration except for its ports.
pub(super) struct Embedded<'a> {
    pub(super) peer: Peer,
    machine: &'a Machine,
}

impl<'a> Embedded<'a> {
    pub(super) fn start(contestant: &Contestant, machine: &'a Machine) -> Result<Self> {
        let mut peer = Peer::init_embedded(contestant)?;
        peer.variables = vec![
            ("CLUSTER_SECRET", "abababababababababababababababababababababababababababababababab"),
            ("CLUSTER_LISTENMULTIADDRESS", "/ip4/0.0.0.0/tcp/9096"),
            ("CLUSTER_EMBEDDED_GATEWAYMULTIADDRESS", "/ip4/127.0.0.1/tcp/8080"),
        ];
        let mut node = Self { peer, machine };
        node.restart(&[])?;
        Ok(node)
    }

    fn restart(&mut self, args: &[&str]) -> Result<()> {
        self.peer.process = None;
        self.peer.process = Some(self.machine.spawn(self.peer.command().arg("daemon").args(args))?);
        self.wait_for_metrics(&self.peer.id()?)
    }

    /// Waits until content can be allocated to that peer.
    fn wait_for_metrics(&self, id: &str) -> Result<()> {
        retry("a peer to start", START_MAX, || {
            let metrics = self.machine.run(self.ctl().args(["--enc=json", "health", "metrics", "freespace"]))?;
            ensure!(metrics.contains(id), "{id} has sent no metrics");
            Ok(())
        })
    }

    fn ctl(&self) -> Command {
        let mut command = Command::new(self.peer.service.with_file_name("ipfs-cluster-ctl"));
        command.args(["--host", &multiaddr(&self.peer.api)]);
        command
    }

    fn count(&self, path: &str) -> Result<usize> {
        Ok(io::read_to_string(request(&self.peer.api, "GET", path, START_MAX)?)?.lines().count())
    }
}

impl Node for Embedded<'_> {
    const GATEWAY: &'static str = "127.0.0.1:8080";
    const LIMIT: Duration = TRACK_MAX;

    fn add(&self, content: &Content) -> Result<Cids> {
        let args = ["add", "-r", "--rmin", "1", "--rmax", "1", "--allocations", &self.peer.id()?];
        added(&self.machine.run(self.ctl().args(args).arg(&content.path))?, content)
    }

    /// Both peers start again, so their peak memory does not include adds.
    fn connect(&mut self, remote: &mut Self) -> Result<()> {
        let id = remote.peer.id()?;
        remote.restart(&[])?;
        self.restart(&["--bootstrap", &format!("/ip4/{REMOTE_IP}/tcp/9096/p2p/{id}")])?;
        self.wait_for_metrics(&id)?;
        let pins = remote.machine.run(remote.ctl().args(["--enc=json", "pin", "ls"]))?.matches("\"cid\"").count();
        retry("the pinset", START_MAX, || {
            ensure!(self.count("/allocations")? == pins, "pins are missing");
            Ok(())
        })
    }

    fn pin(&self, cids: &[&str]) -> Result<()> {
        const PINNED: &str = "/pins?local=true&filter=pinned";
        let (list, wanted) = (self.peer.folder.path().join("cids"), self.count(PINNED)? + cids.len());
        fs::write(&list, cids.join("\n"))?;
        self.machine.run(self.ctl().args(["pin", "add", "--no-status", "-r", "-1", "-f"]).arg(list))?;
        retry("the content", Self::LIMIT, || {
            let pinned = self.count(PINNED)?;
            ensure!(pinned >= wanted, "{pinned} of {wanted} are pinned");
            Ok(())
        })
    }
}

/// A Kubo that looks for no other nodes. It uses TCP, without a private network.
pub(super) struct Kubo<'a> {
    process: Option<Process>,
    folder: TempDir,
    program: &'a Path,
    machine: &'a Machine,
}

impl<'a> Kubo<'a> {
    pub(super) fn start(program: &'a Path, machine: &'a Machine) -> Result<Self> {
        let mut kubo = Self { process: None, folder: tempfile::tempdir()?, program, machine };
        let api = multiaddr(KUBO_API);
        kubo.run(&["init", "--profile=test"])?;
        kubo.run(&["config", "--json", "Addresses.Swarm", r#"["/ip4/0.0.0.0/tcp/4001"]"#])?;
        kubo.run(&["config", "Addresses.API", &api])?;
        kubo.run(&["config", "Addresses.Gateway", &multiaddr(Self::GATEWAY)])?;
        kubo.process = Some(machine.spawn(kubo.command().arg("daemon"))?);
        // Kubo writes this file when its API and its gateway listen.
        retry("Kubo to start", START_MAX, || Ok(fs::metadata(kubo.folder.path().join("gateway")).map(drop)?))?;
        Ok(kubo)
    }

    fn command(&self) -> Command {
        let mut command = Command::new(self.program);
        command.env("IPFS_PATH", self.folder.path()).env("IPFS_TELEMETRY", "off");
        command
    }

    fn run(&self, args: &[&str]) -> Result<String> {
        self.machine.run(self.command().args(args))
    }
}

impl Node for Kubo<'_> {
    const GATEWAY: &'static str = "127.0.0.1:8081";

    /// Keeps a whole run short.
    const LIMIT: Duration = Duration::from_secs(45);

    fn add(&self, content: &Content) -> Result<Cids> {
        added(&self.machine.run(self.command().args(["add", "-r", "--progress=false"]).arg(&content.path))?, content)
    }

    fn connect(&mut self, remote: &mut Self) -> Result<()> {
        let id = remote.run(&["id", "-f", "<id>"])?;
        self.run(&["swarm", "connect", &format!("/ip4/{REMOTE_IP}/tcp/4001/p2p/{}", id.trim())]).map(drop)
    }

    /// Kubo responds when it has the content, and gives up when the connection is closed.
    fn pin(&self, cids: &[&str]) -> Result<()> {
        let pin = |cids: &[&str]| {
            request(KUBO_API, "POST", &format!("/api/v0/pin/add?arg={}", cids.join("&arg=")), Self::LIMIT).map(drop)
        };
        thread::scope(|scope| {
            let shares = cids.chunks(cids.len().div_ceil(KUBO_REQUESTS));
            let requests: Vec<_> = shares.map(|cids| scope.spawn(move || pin(cids))).collect();
            requests.into_iter().try_for_each(|request| request.join().expect("a request does not panic"))
        })
    }
}

/// Starts an nginx that serves this folder, and keeps its own files there too.
pub(super) fn nginx(machine: &Machine, ip: &str, folder: &Path) -> Result<Process> {
    let address = format!("{ip}:8000");
    let temporary = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"].map(|kind| format!("{kind}_temp_path tmp;"));
    let config = format!(
        "daemon off; user root; worker_processes auto; pid nginx.pid; events {{}}
         http {{ {} access_log off; sendfile on; tcp_nopush on; server {{ listen {address}; root .; }} }}",
        temporary.concat()
    );
    fs::write(folder.join("nginx.conf"), config)?;
    let mut command = Command::new("nginx");
    command.args(["-e", "stderr", "-c", "nginx.conf", "-p"]).arg(folder);
    machine.run(Command::new("nginx").args(command.get_args()).arg("-t"))?;
    let mut process = machine.spawn(&command)?;
    retry("nginx to start", START_MAX, || Ok(TcpStream::connect(&address).map(drop)?))?;
    process.address = address;
    Ok(process)
}

/// Reads lines of the form `added CID NAME/PATH`.
fn added(output: &str, content: &Content) -> Result<Cids> {
    let lines = output.lines().filter_map(|line| line.strip_prefix("added ")?.split_once(' '));
    let below_root = |path: &str| path.trim_start_matches(|letter| letter != '/').to_owned();
    let cids: Cids = lines.map(|(cid, path)| (below_root(path), cid.to_owned())).collect();
    let is_whole = cids.contains_key("") && content.files.iter().all(|file| cids.contains_key(file));
    ensure!(is_whole, "the add of {} did not print all CIDs", content.path.display());
    Ok(cids)
}

/// Repeats a check until it succeeds. Slow checks are repeated less often, so that they do not affect a measurement.
fn retry(what: &str, limit: Duration, check: impl Fn() -> Result<()>) -> Result<()> {
    let begun = Instant::now();
    loop {
        let (asked, checked) = (Instant::now(), check());
        if checked.is_ok() || begun.elapsed() > limit {
            return checked.with_context(|| format!("waited {} s for {what}", limit.as_secs()));
        }
        thread::sleep((asked.elapsed() * 5).clamp(Duration::from_millis(20), Duration::from_millis(100)));
    }
}
