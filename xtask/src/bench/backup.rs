//! Encrypted backups and restores of one peer with an embedded node, next to restic with the same files and the same S3 server.
//! `garage`, `restic` and `age-keygen` must be in the `PATH`. The files are in the page cache.

use super::content::{Content, DOWNLOAD_MAX, download};
use super::scrub::{ctl, output};
use super::{Contestant, Figure, Peer, Process, START_MAX, free_port, multiaddr};
use anyhow::{Context, Result, ensure};
use std::fs;
use std::net::TcpStream;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

const KEY_ID: &str = "GK0123456789abcdef01234567";
const SECRET: &str = "6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b";

/// The number of files, and the size of each. The second has ten times the content of the first.
const WORKS: [(u64, u64); 3] = [(2, 64 << 20), (20, 64 << 20), (5_000, 10_000)];

pub(super) fn measure(contestant: &Contestant) -> Result<Vec<Figure>> {
    let mut figures = Vec::new();
    for (count, bytes) in WORKS {
        let folder = tempfile::tempdir()?;
        let server = garage(folder.path())?;
        let content =
            Content::files(folder.path().join("files"), (0..count).map(|number| format!("/{number}")), bytes)?;
        let work = Work { contestant, endpoint: format!("http://{}", server.address), folder: folder.path(), content };
        let (title, mib) = (format!("{count} files of {bytes} bytes"), (count * bytes) as f64 / f64::from(1 << 20));
        for (what, text) in work.measure(mib)? {
            figures.push(Figure::noted(&format!("{title}: {what}"), text));
        }
    }
    Ok(figures)
}

struct Work<'a> {
    contestant: &'a Contestant,
    endpoint: String,
    folder: &'a Path,
    content: Content,
}

impl Work<'_> {
    fn measure(&self, mib: f64) -> Result<[(&'static str, String); 5]> {
        let compared = |ours: f64, theirs: f64| {
            format!("{:.0} MiB/s, restic {:.0} MiB/s, {:.2} times as fast", mib / ours, mib / theirs, theirs / ours)
        };
        output(tool("age-keygen", self.folder).args(["-o", "key"]))?;
        self.restic(&["init"])?;
        let (mut old, _) = self.peer()?;
        let root = output(ctl(&old).args(["add", "-r", "-Q", "--wait"]).arg(&self.content.path))?;
        // The add must not count in the peak of the memory.
        old.restart(false)?;
        wait_until("the peer is not ready", || output(ctl(&old).arg("health")).is_ok())?;
        let backup = timed(ctl(&old).args(["backup", "create"]))?.0;
        let upload = self.restic(&["backup", "files"])?;
        let unchanged = timed(ctl(&old).args(["backup", "create"]))?.0;
        let upload_unchanged = self.restic(&["backup", "files"])?;
        let memory = old.resident()?;
        drop(old);

        let (new, gateway) = self.peer()?;
        let restore = timed(ctl(&new).args(["backup", "restore"]))?.0;
        let copy = self.restic(&["restore", "latest", "--target", "copy"])?;
        let memory_of_restore = new.resident()?;
        for file in &self.content.files {
            download(&gateway, &format!("/ipfs/{root}{file}"), &self.content.path_of(file), DOWNLOAD_MAX)?;
        }
        Ok([
            ("backup", compared(backup, upload)),
            ("backup without changes", format!("{unchanged:.2} s, restic {upload_unchanged:.2} s")),
            ("memory of the backups", memory),
            ("restore", compared(restore, copy)),
            ("memory of the restore", memory_of_restore),
        ])
    }

    /// A running peer, and the address of its gateway.
    fn peer(&self) -> Result<(Peer, String)> {
        let (mut peer, gateway) = (Peer::init_embedded(self.contestant)?, format!("127.0.0.1:{}", free_port()?));
        peer.variables.extend([
            ("CLUSTER_EMBEDDED_GATEWAYMULTIADDRESS", &*multiaddr(&gateway).leak()),
            ("CLUSTER_MDNSINTERVAL", "0s"),
            ("CLUSTER_BACKUP_LOCATION", "s3://backups/ours"),
            ("CLUSTER_BACKUP_ENDPOINT", self.endpoint.clone().leak()),
            ("CLUSTER_BACKUP_REGION", "garage"),
            ("CLUSTER_BACKUP_KEYFILE", self.folder.join("key").display().to_string().leak()),
            ("AWS_ACCESS_KEY_ID", KEY_ID),
            ("AWS_SECRET_ACCESS_KEY", SECRET),
            ("AWS_SESSION_TOKEN", ""),
        ]);
        peer.start()?;
        wait_until("the peer is not ready", || output(ctl(&peer).arg("health")).is_ok())?;
        Ok((peer, gateway))
    }

    /// The seconds of a command of restic, with its default settings.
    fn restic(&self, args: &[&str]) -> Result<f64> {
        let mut command = tool("restic", self.folder);
        command.args(["--quiet", "--repo", &format!("s3:{}/backups/restic", self.endpoint)]).args(args).envs([
            ("RESTIC_PASSWORD", "bench"),
            ("AWS_DEFAULT_REGION", "garage"),
            ("AWS_ACCESS_KEY_ID", KEY_ID),
            ("AWS_SECRET_ACCESS_KEY", SECRET),
        ]);
        Ok(timed(&mut command)?.0)
    }
}

/// Starts Garage with the bucket `backups`.
fn garage(folder: &Path) -> Result<Process> {
    let (address, rpc) = (format!("127.0.0.1:{}", free_port()?), format!("127.0.0.1:{}", free_port()?));
    let config = format!(
        "metadata_dir = 'meta'\ndata_dir = 'data'\nreplication_factor = 1\ncompression_level = 'none'\n\
         rpc_bind_addr = '{rpc}'\nrpc_public_addr = '{rpc}'\nrpc_secret = '{SECRET}'\n\
         [s3_api]\ns3_region = 'garage'\napi_bind_addr = '{address}'\n"
    );
    fs::write(folder.join("garage.toml"), config)?;
    let command = |line: &str| {
        let mut command = tool("garage", folder);
        command.args(["-c", "garage.toml"]).args(line.split(' '));
        command
    };
    let child = command("server").stderr(Stdio::null()).spawn().context("cannot run garage: put it into the PATH")?;
    let server = Process { child, address };
    wait_until("garage does not listen", || [&server.address, &rpc].iter().all(|at| TcpStream::connect(at).is_ok()))?;
    let id = output(&mut command("node id -q"))?;
    for line in [
        &format!("layout assign -z here -c 100G {}", id.get(..16).context("garage has no ID")?),
        "layout apply --version 1",
        "bucket create backups",
        &format!("key import --yes -n bench {KEY_ID} {SECRET}"),
        "bucket allow --read --write backups --key bench",
    ] {
        output(&mut command(line))?;
    }
    Ok(server)
}

/// A program that knows none of the user's settings and credentials.
fn tool(name: &str, folder: &Path) -> Command {
    let mut command = Command::new(name);
    command
        .env_clear()
        .env("PATH", std::env::var_os("PATH").unwrap_or_default())
        .env("HOME", folder)
        .current_dir(folder);
    command
}

fn timed(command: &mut Command) -> Result<(f64, String)> {
    let begun = Instant::now();
    output(command).map(|text| (begun.elapsed().as_secs_f64(), text))
}

fn wait_until(failure: &str, is_so: impl Fn() -> bool) -> Result<()> {
    let begun = Instant::now();
    while !is_so() {
        ensure!(begun.elapsed() < START_MAX, "{failure}");
        std::thread::sleep(Duration::from_millis(50));
    }
    Ok(())
}
