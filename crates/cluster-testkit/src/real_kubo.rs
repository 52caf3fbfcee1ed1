//! Starts a real Kubo, if `IPFS_CLUSTER_TEST_KUBO` is the path of its program.

use crate::OutputInTime as _;
use cluster_types::{Cid, Multiaddr};
use std::ffi::OsString;
use std::io::{BufRead, BufReader, Write};
use std::iter::once;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use tempfile::TempDir;

/// The environment variable with the path of the program.
const PROGRAM: &str = "IPFS_CLUSTER_TEST_KUBO";

/// A running Kubo with its own folder. It listens on loopback and knows no other peers. It is killed when it is
/// dropped.
#[derive(Debug)]
pub struct RealKubo {
    /// The words of a command line, of which the last one is the program.
    program: Vec<OsString>,
    folder: TempDir,
    daemon: Option<Child>,
}

impl RealKubo {
    /// The program. Without one, this reports that the test is skipped.
    #[must_use]
    pub fn program() -> Option<PathBuf> {
        let program = std::env::var_os(PROGRAM).map(PathBuf::from);
        if program.is_none() {
            crate::skip(format!("{PROGRAM} does not name an `ipfs` program"));
        }
        program
    }

    /// Starts a Kubo with this mode in the DHT. Without the program, this prints that the test is skipped, and returns
    /// `None`.
    ///
    /// # Panics
    /// When it does not start.
    #[must_use]
    pub fn start(routing: &str) -> Option<Self> {
        Self::start_with(routing, &[])
    }

    /// As [`start`](Self::start), with more keys of its configuration, each with its value as JSON.
    ///
    /// # Panics
    /// When it does not start.
    #[must_use]
    pub fn start_with(routing: &str, settings: &[(&str, &str)]) -> Option<Self> {
        Self::start_by(None, routing, settings)
    }

    /// As [`start_with`](Self::start_with). Each of its commands is appended to `launcher`, which can run it in another
    /// network.
    ///
    /// # Panics
    /// When it does not start.
    #[must_use]
    pub fn start_by(launcher: Option<&Command>, routing: &str, settings: &[(&str, &str)]) -> Option<Self> {
        let words = launcher.into_iter().flat_map(|launcher| once(launcher.get_program()).chain(launcher.get_args()));
        let program = words.map(OsString::from).chain([Self::program()?.into()]).collect();
        let folder = tempfile::tempdir().expect("temp folder");
        let mut kubo = Self { program, folder, daemon: None };
        kubo.run(&["init"]);
        kubo.run(&["bootstrap", "rm", "--all"]);
        for (key, value) in [
            ("Addresses.Swarm", "[\"/ip4/127.0.0.1/tcp/0\"]"),
            ("Addresses.API", "\"/ip4/127.0.0.1/tcp/0\""),
            ("Addresses.Gateway", "[]"),
            ("Discovery.MDNS.Enabled", "false"),
            ("Routing.Type", &format!("\"{routing}\"")),
            ("Routing.LoopbackAddressesOnLanDHT", "true"),
            ("AutoConf.Enabled", "false"),
            ("AutoTLS.Enabled", "false"),
        ] {
            // Older versions do not know all of these keys.
            let _unknown = kubo.command(&["config", "--json", key, value]).output_in_time();
        }
        settings.iter().for_each(|(key, value)| kubo.run(&["config", "--json", key, value]));
        let mut daemon = kubo.command(&["daemon"]);
        let mut daemon = daemon.stdout(Stdio::piped()).stderr(Stdio::null()).spawn().expect("ipfs runs");
        let mut lines = BufReader::new(daemon.stdout.take().expect("piped")).lines().map_while(Result::ok);
        kubo.daemon = Some(daemon);
        assert!(lines.any(|line| line.contains("Daemon is ready")), "the daemon did not start");
        // The daemon continues to write, so its output must be read.
        std::thread::spawn(move || lines.for_each(drop));
        Some(kubo)
    }

    /// Its folder.
    #[must_use]
    pub fn folder(&self) -> &Path {
        self.folder.path()
    }

    /// A command with these arguments, which talks to this Kubo.
    #[must_use]
    pub fn command(&self, args: &[&str]) -> Command {
        let mut command = Command::new(&self.program[0]);
        command.args(&self.program[1..]).args(args).env("IPFS_PATH", self.folder.path()).env("IPFS_TELEMETRY", "off");
        command
    }

    /// Runs a command, and returns its output.
    ///
    /// # Panics
    /// When it fails.
    #[must_use = "the output"]
    pub fn ask(&self, args: &[&str]) -> String {
        let Output { status, stdout, stderr } = self.command(args).output_in_time().expect("ipfs runs");
        assert!(status.success(), "ipfs {args:?}: {}", String::from_utf8_lossy(&stderr));
        String::from_utf8(stdout).expect("text").trim().to_owned()
    }

    /// Runs a command whose output does not matter.
    ///
    /// # Panics
    /// When it fails.
    pub fn run(&self, args: &[&str]) {
        drop(self.ask(args));
    }

    /// Adds a file, and returns its root.
    ///
    /// # Panics
    /// When that fails.
    #[must_use]
    pub fn add(&self, args: &[&str], content: &[u8]) -> Cid {
        let mut command = self.command(&[&["add", "-Q"], args].concat());
        let mut add = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("ipfs runs");
        add.stdin.take().expect("piped").write_all(content).expect("taken");
        let out = add.wait_with_output().expect("ends");
        assert!(out.status.success(), "ipfs add {args:?}");
        String::from_utf8(out.stdout).expect("text").trim().parse().expect("a CID")
    }

    /// The address at which other IPFS nodes reach it.
    ///
    /// # Panics
    /// When it has none.
    #[must_use]
    pub fn address(&self) -> Multiaddr {
        let all = self.ask(&["id", "-f", "<addrs>"]);
        let tcp = all.lines().find(|line| line.contains("/127.0.0.1/tcp/")).expect("it listens");
        tcp.parse().expect("an address")
    }

    /// The address of its API, as a multiaddr.
    ///
    /// # Panics
    /// When it has none.
    #[must_use]
    pub fn api(&self) -> String {
        std::fs::read_to_string(self.folder.path().join("api")).expect("a running daemon").trim().to_owned()
    }

    /// The file in which it stores a block.
    #[must_use]
    pub fn file_of(&self, cid: &str) -> PathBuf {
        let key = self.ask(&["cid", "format", "-f", "%M", "-b", "base32upper", cid]);
        let name = key.trim_start_matches('B');
        self.folder().join("blocks").join(&name[name.len() - 3..name.len() - 1]).join(format!("{name}.data"))
    }
}

impl Drop for RealKubo {
    fn drop(&mut self) {
        if let Some(daemon) = &mut self.daemon {
            let _gone = daemon.kill();
            let _gone = daemon.wait();
        }
    }
}
