//! Network namespaces for the parts whose programs run with their default ports, and a long link between two of them.
//! Nothing in them can reach another machine.

use super::{Figure, Process};
use anyhow::{Context, Result, ensure};
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::{Duration, Instant};
use tun_tap::{Iface, Mode};

/// The address of the machine at the other end of the link.
pub(super) const REMOTE_IP: &str = "10.77.0.1";

const LOCAL_IP: &str = "10.77.0.2";

/// The verb of this program that measures a part inside a namespace.
pub(crate) const ISOLATED: &str = "bench-isolated";

/// The packet size of a link with a delay. With 1,500 bytes, delaying them would take the CPU from what is measured.
/// With 30,000, the receive window of Linux often does not grow for seconds, which slows down new connections.
const PACKET_BYTES: usize = 9_000;

/// The most packets on their way in one direction: far more than TCP sends without an acknowledgement.
const PACKETS_MAX: usize = 10_000;

/// Runs this program with these options in a new namespace, and returns the figures that it prints with [`report`].
pub(super) fn isolated(args: &[&str], service: &Path, kubo: Option<&Path>) -> Result<Vec<Figure>> {
    let mut command = Command::new("unshare");
    command.args(["--user", "--map-root-user", "--net", "sh", "-ec", "ip link set lo up; exec \"$@\"", "sh"]);
    command.arg(std::env::current_exe()?).arg(ISOLATED).args(args).arg("--service").arg(service);
    if let Some(kubo) = kubo {
        command.arg("--kubo").arg(kubo);
    }
    command.env("PATH", format!("{}:/usr/sbin", std::env::var("PATH")?)).stderr(Stdio::inherit());
    let output = command.output().context("cannot run unshare (install util-linux)")?;
    ensure!(output.status.success(), "cannot measure {} in a network namespace: see above", args.join(" "));
    let figures: Vec<(String, String)> = serde_json::from_slice(&output.stdout)?;
    Ok(figures.into_iter().map(|(work, text)| Figure { work, text }).collect())
}

/// Prints figures for [`isolated`].
pub(super) fn report(figures: &[Figure]) -> Result<()> {
    let figures: Vec<_> = figures.iter().map(|figure| (&figure.work, &figure.text)).collect();
    Ok(serde_json::to_writer(std::io::stdout(), &figures)?)
}

/// Where a program runs. All machines have the same files.
pub(super) enum Machine {
    /// The namespace of this process.
    Local,
    /// The namespace of that process.
    Remote(Process),
}

impl Machine {
    /// Creates a machine with the address [`REMOTE_IP`], and a link to it.
    pub(super) fn linked(round_trip: Duration) -> Result<Self> {
        let mut keeper = Command::new("unshare");
        keeper.args(["--net", "sh", "-c", "echo ready; exec cat"]).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = keeper.spawn()?;
        let (pid, lines) = (child.id(), child.stdout.take().context("its output is piped")?);
        let remote = Self::Remote(Process { child, address: REMOTE_IP.to_owned() });
        BufReader::new(lines).lines().next().context("cannot create a second network namespace")??;
        if round_trip.is_zero() {
            Self::Local.ip("link add name here type veth peer name there")?;
        } else {
            let (here, there) = (device("here")?, device("there")?);
            forward(Arc::clone(&here), Arc::clone(&there), round_trip / 2);
            forward(there, here, round_trip / 2);
        }
        Self::Local.ip(&format!("link set there netns {pid}"))?;
        remote.ip("link set lo up")?;
        for (machine, device, address) in [(&Self::Local, "here", LOCAL_IP), (&remote, "there", REMOTE_IP)] {
            machine.ip(&format!("address add {address}/24 dev {device}"))?;
            machine.ip(&format!("link set {device} up"))?;
        }
        Ok(remote)
    }

    /// Runs a command to its end, and returns its output.
    pub(super) fn run(&self, command: &Command) -> Result<String> {
        let output = self.command(command).output().with_context(|| cannot_run(command))?;
        ensure!(output.status.success(), "{command:?} failed: {}", String::from_utf8_lossy(&output.stderr).trim());
        Ok(String::from_utf8(output.stdout)?)
    }

    /// Starts a program whose output is not needed.
    pub(super) fn spawn(&self, command: &Command) -> Result<Process> {
        let child = self.command(command).stdout(Stdio::null()).stderr(Stdio::null()).spawn();
        Ok(Process { child: child.with_context(|| cannot_run(command))?, address: String::new() })
    }

    fn ip(&self, args: &str) -> Result<()> {
        self.run(Command::new("ip").args(args.split(' '))).map(drop)
    }

    /// `nsenter` replaces itself with the program, so the process ID is that of the program.
    fn command(&self, original: &Command) -> Command {
        let mut command = Command::new(original.get_program());
        if let Self::Remote(keeper) = self {
            command = Command::new("nsenter");
            command.args(["--net", "--target", &keeper.child.id().to_string()]).arg(original.get_program());
        }
        command.args(original.get_args()).envs(original.get_envs().filter_map(|(name, value)| Some((name, value?))));
        command
    }
}

fn cannot_run(command: &Command) -> String {
    format!("cannot run {} (is it installed?)", command.get_program().display())
}

/// Creates a device whose packets this process carries. Unlike netem, this needs no kernel module for the delay.
fn device(name: &str) -> Result<Arc<Iface>> {
    let device = Iface::without_packet_info(name, Mode::Tun)
        .context("cannot delay packets with /dev/net/tun (allow access to it, or use --delays 0)")?;
    Machine::Local.ip(&format!("link set {name} mtu {PACKET_BYTES} txqueuelen {PACKETS_MAX}"))?;
    Ok(Arc::new(device))
}

/// Carries packets in one direction, until the process ends.
fn forward(from: Arc<Iface>, to: Arc<Iface>, delay: Duration) {
    let (tx, rx) = mpsc::sync_channel(PACKETS_MAX);
    thread::spawn(move || {
        let mut packet = vec![0; PACKET_BYTES];
        while from.recv(&mut packet).is_ok_and(|size| tx.send((Instant::now(), packet[..size].to_vec())).is_ok()) {}
    });
    thread::spawn(move || {
        for (sent, packet) in rx {
            thread::sleep(delay.saturating_sub(sent.elapsed()));
            let _device_is_not_up_yet = to.send(&packet);
        }
    });
}
