//! Runs `ipfs-cluster-service` with its own folder and ports.

use crate::place::read;
use cluster_client::{Client, Host};
use cluster_testkit::OutputInTime as _;
use cluster_testkit::kubo::FakeKubo;
use serde_json::Value;
use std::cell::RefCell;
use std::io::{BufRead, BufReader};
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::atomic::{AtomicU16, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::time::{Duration, Instant};

/// Longer than any start or stop should take, even on a busy machine.
pub(crate) const DEADLINE: Duration = Duration::from_secs(60);

/// Ends a round of a loop that waits for a condition: fails with this message after the deadline, and otherwise pauses.
/// Without the pause, a waiting test would take a core from the peers.
#[track_caller]
pub(crate) fn look_again(begun: Instant, message: std::fmt::Arguments<'_>) {
    assert!(begun.elapsed() < DEADLINE, "{message}");
    std::thread::sleep(Duration::from_millis(50));
}

/// A peer logs this when it is ready.
pub(crate) const READY: &str = "IPFS Cluster is READY";

/// Returns a port that nobody uses. It is below the range that Linux uses for outgoing connections, so that it is still
/// free when a program opens it, and below the range of `init --randomports`. No two tests of a run get the same port.
pub(crate) fn free_port() -> u16 {
    static NEXT: AtomicU16 = AtomicU16::new(0);
    const QUIET: std::ops::Range<u16> = 10_000..20_000;
    let spread = u16::try_from(std::process::id() % 10_000).unwrap_or(0);
    loop {
        let number = NEXT.fetch_add(1, Ordering::Relaxed).wrapping_add(spread);
        let port = QUIET.start + number % (QUIET.end - QUIET.start);
        if TcpListener::bind(("127.0.0.1", port)).is_ok() {
            return port;
        }
    }
}

/// The program `ipfs-cluster-service`, or another build of it that `CLUSTER_TEST_SERVICE` names.
pub(crate) fn service() -> Command {
    let built = || env!("CARGO_BIN_EXE_ipfs-cluster-service").into();
    let mut command = Command::new(std::env::var_os("CLUSTER_TEST_SERVICE").unwrap_or_else(built));
    command.env_clear().env("PATH", std::env::var_os("PATH").unwrap_or_default()).env("TZ", "UTC");
    // Tests run at the same time, and must not find each other's peers.
    command.env("CLUSTER_MDNSINTERVAL", "0s");
    command
}

/// Lets a command run this program, with its arguments and environment.
pub(crate) fn run_by(mut outer: Command, program: &Command) -> Command {
    outer.arg(program.get_program()).args(program.get_args()).env_clear();
    outer.envs(program.get_envs().filter_map(|(name, value)| Some((name, value?))));
    outer
}

/// The command-line tool `ipfs-cluster-ctl`.
pub(crate) fn ctl() -> Command {
    let mut command = Command::new(sibling_program("ipfs-cluster-ctl"));
    command.env_clear();
    command
}

/// Returns the path of another program of the workspace, and builds it if necessary. This builds all programs at once,
/// as for the tests. A single one would use different features of its dependencies, so that all of these would be
/// compiled again.
pub(crate) fn sibling_program(name: &str) -> PathBuf {
    let path = Path::new(env!("CARGO_BIN_EXE_ipfs-cluster-service")).with_file_name(name);
    if !path.exists() {
        let built = Command::new(env!("CARGO")).args(["build", "--locked", "--workspace", "--bins"]).status();
        assert!(built.expect("cargo runs").success() && path.exists(), "{name} can be built");
    }
    path
}

/// Creates a folder with a configuration for this daemon. All other ports are free ones.
pub(crate) fn init(folder: &Path, kubo: &FakeKubo) {
    init_with(folder, kubo, &[]);
}

/// The same, with further arguments.
pub(crate) fn init_with(folder: &Path, kubo: &FakeKubo, args: &[&str]) {
    init_by(service(), folder, kubo, args);
}

/// The same, with another program.
pub(crate) fn init_by(mut command: Command, folder: &Path, kubo: &FakeKubo, args: &[&str]) {
    command.arg("--config").arg(folder).args(["init", "--randomports"]).args(args);
    let output =
        command.env("CLUSTER_IPFSHTTP_NODEMULTIADDRESS", kubo.multiaddr()).output_in_time().expect("init runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    use_own_ports(folder);
}

/// Changes the configuration in this folder, so that its peer listens on free ports.
pub(crate) fn use_own_ports(folder: &Path) {
    let file = folder.join("service.json");
    let mut configuration = read(file.clone());
    listen_on_own_ports(&mut configuration, false);
    std::fs::write(file, format!("{configuration:#}")).expect("written");
}

/// Replaces the ports on which a peer will listen. Those of `init --randomports` were free at that moment, but another
/// test that runs at the same time can get the same ones before this peer starts.
fn listen_on_own_ports(value: &mut Value, listens: bool) {
    match value {
        Value::Object(fields) => {
            for (key, value) in fields {
                // The only other addresses are those of the daemon.
                listen_on_own_ports(value, key.contains("multiaddress") && key != "node_multiaddress");
            }
        }
        Value::Array(items) => items.iter_mut().for_each(|item| listen_on_own_ports(item, listens)),
        Value::String(address) if listens => {
            if let Some((before, after)) = address.split_once("/tcp/") {
                let rest = after.trim_start_matches(|c: char| c.is_ascii_digit());
                *address = format!("{before}/tcp/{}{rest}", free_port());
            }
        }
        _ => {}
    }
}

/// A running peer. It is killed at the end of the test.
pub(crate) struct Peer {
    child: Child,
    folder: PathBuf,
    pub(crate) api: String,
    /// The URL of its gateway, if it has one.
    pub(crate) gateway: Option<String>,
    log: Receiver<String>,
    /// The log lines that have been read so far.
    said: RefCell<Vec<String>>,
}

impl Peer {
    /// Creates a folder, and starts a peer that uses this daemon.
    pub(crate) fn with(folder: &Path, kubo: &FakeKubo) -> Self {
        init(folder, kubo);
        Self::start(folder)
    }

    /// Starts a peer from its folder, and waits until it is ready.
    pub(crate) fn start(folder: &Path) -> Self {
        Self::start_with(folder, &[])
    }

    /// The same, with these arguments for `daemon`.
    pub(crate) fn start_with(folder: &Path, args: &[&str]) -> Self {
        Self::start_until(folder, args, READY)
    }

    /// The same, but waits for this text in the log, and for the API.
    pub(crate) fn start_until(folder: &Path, args: &[&str], text: &str) -> Self {
        Self::start_by(service(), folder, args, text)
    }

    /// The same, with another program.
    pub(crate) fn start_by(mut command: Command, folder: &Path, args: &[&str], text: &str) -> Self {
        command.arg("--config").arg(folder).arg("daemon").args(args);
        Self::start_as(command, folder, text)
    }

    /// The same, but this is the whole command.
    pub(crate) fn start_as(mut command: Command, folder: &Path, text: &str) -> Self {
        let mut child = command.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().expect("the program starts");
        let (sender, log) = channel();
        let stderr = child.stderr.take().expect("standard error is piped");
        std::thread::spawn(move || {
            for line in BufReader::new(stderr).lines().map_while(Result::ok) {
                let _nobody_listens = sender.send(line); // The test may have ended.
            }
        });
        let (folder, api, said) = (folder.to_owned(), String::new(), RefCell::default());
        let mut peer = Self { child, folder, api, gateway: None, log, said };
        peer.wait_until_it_says(text);
        peer
    }

    fn wait_until_it_says(&mut self, text: &str) {
        let begun = Instant::now();
        while begun.elapsed() < DEADLINE {
            let Ok(line) = self.log.recv_timeout(Duration::from_secs(1)) else {
                if self.child.try_wait().is_ok_and(|status| status.is_some()) {
                    break;
                }
                continue;
            };
            if let Some((_, address)) = line.split_once("RESTAPI (HTTP") {
                self.api = address.split(": ").nth(1).unwrap_or("").trim().to_owned();
            }
            if let Some((_, address)) = line.split_once("gateway: /ip4/127.0.0.1/tcp/") {
                self.gateway = Some(format!("http://127.0.0.1:{}", address.trim()));
            }
            let said = self.said.get_mut();
            said.push(line);
            // The two lines can come in any order.
            if !self.api.is_empty() && said.iter().any(|line| line.contains(text)) {
                return;
            }
        }
        panic!("the peer did not come up:\n{}", self.said.get_mut().join("\n"));
    }

    /// Returns the latest log line for which `like` is true.
    pub(crate) fn last_said(&self, like: impl Fn(&str) -> bool) -> Option<String> {
        let mut said = self.said.borrow_mut();
        said.extend(self.log.try_iter());
        said.iter().rev().find(|line| like(line)).cloned()
    }

    /// Returns the log lines since the last call, and forgets them. This is for peers with long logs.
    pub(crate) fn said_since(&self) -> Vec<String> {
        let mut said = self.said.take();
        said.extend(self.log.try_iter());
        said
    }

    /// Returns the exit status if the peer has ended.
    pub(crate) fn ended(&mut self) -> Option<ExitStatus> {
        self.child.try_wait().expect("it can be waited for")
    }

    /// Waits for a log line with this text, and returns it.
    pub(crate) fn hear(&self, text: &str) -> String {
        let begun = Instant::now();
        loop {
            match self.log.recv_timeout(Duration::from_secs(1)) {
                Ok(line) if line.contains(text) => return line,
                _ => assert!(begun.elapsed() < DEADLINE, "missing from the log: {text}"),
            }
        }
    }

    /// Waits for the end of the log, and returns the lines that have not been read.
    pub(crate) fn rest_of_log(&self) -> Vec<String> {
        let begun = Instant::now();
        let mut lines = Vec::new();
        loop {
            match self.log.recv_timeout(DEADLINE.saturating_sub(begun.elapsed())) {
                Ok(line) => lines.push(line),
                Err(RecvTimeoutError::Disconnected) => return lines,
                Err(RecvTimeoutError::Timeout) => panic!("the peer does not end:\n{}", lines.join("\n")),
            }
        }
    }

    /// Creates a client for the peer.
    pub(crate) fn client(&self) -> Client {
        let host = Host::parse(&self.api, false).expect("the address that it logged");
        Client::builder().host(host).build().expect("a client")
    }

    /// The most memory that the process has used so far, in bytes. `None` if the system does not report it.
    pub(crate) fn memory_peak(&self) -> Option<u64> {
        memory_peak(&self.child)
    }

    /// Kills the process. For the process, this is like a power failure.
    pub(crate) fn kill(&mut self) {
        self.child.kill().expect("it runs");
        self.child.wait().expect("it ends");
    }

    /// Sends a signal such as `STOP`.
    pub(crate) fn signal(&self, name: &str) {
        let pid = self.child.id().to_string();
        assert!(Command::new("kill").args([&format!("-{name}"), &pid]).status().expect("kill runs").success());
    }

    /// Stops the peer properly.
    pub(crate) fn stop(&mut self) -> ExitStatus {
        self.signal("TERM");
        let begun = Instant::now();
        loop {
            if let Some(status) = self.child.try_wait().expect("it can be waited for") {
                return status;
            }
            look_again(begun, format_args!("the peer does not stop"));
        }
    }

    /// Starts a peer from the same folder again.
    pub(crate) fn again(&self) -> Self {
        Self::start(&self.folder)
    }

    /// Runs the command-line tool with this peer.
    pub(crate) fn ctl(&self, args: &[&str]) -> CtlRun {
        CtlRun::of(ctl().args(["--host", &self.api]).args(args))
    }
}

/// The output of the command-line tool.
#[derive(Debug)]
pub(crate) struct CtlRun {
    pub(crate) stdout: String,
    #[allow(dead_code)] // Shown by `Debug` when a test fails.
    pub(crate) stderr: String,
    pub(crate) code: i32,
}

impl CtlRun {
    /// Runs this command until it ends.
    pub(crate) fn of(tool: &mut Command) -> Self {
        let output = tool.output_in_time().expect("the tool runs");
        Self {
            stdout: String::from_utf8_lossy(&output.stdout).into_owned(),
            stderr: String::from_utf8_lossy(&output.stderr).into_owned(),
            code: output.status.code().unwrap_or(-1),
        }
    }
}

impl Drop for Peer {
    fn drop(&mut self) {
        let _already_gone = self.child.kill();
        let _already_gone = self.child.wait();
    }
}

/// The most memory that a process has used so far, in bytes. `None` if the system does not report it.
pub(crate) fn memory_peak(child: &Child) -> Option<u64> {
    let status = std::fs::read_to_string(format!("/proc/{}/status", child.id())).ok()?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:"))?;
    Some(line.trim().strip_suffix(" kB")?.parse::<u64>().ok()? * 1024)
}
