//! Machines for peers: network namespaces, which a virtual wire connects. Each has an IP address and a firewall of its
//! own, and can be behind a router like those in homes. Nothing here touches the network of the system.

use crate::peer::run_by;
use cluster_testkit::OutputInTime as _;
use std::io::{BufRead, BufReader, Read};
use std::process::{Child, Command, Stdio};

/// Creates the wire. All other commands run in the same namespaces.
const BEGIN: &str = "
    mount -t tmpfs tmpfs /run
    mkdir /run/netns
    ip link add name wire type bridge
    ip link set wire up
    nft list ruleset
    echo ready
    exec cat";

/// Creates the machine `$1` with the address `$2`.
const ADD: &str = "
    ip netns add $1
    ip link add name w$1 type veth peer name eth netns $1
    ip link set dev w$1 master wire up
    ip -n $1 link set lo up
    ip -n $1 address add $2/24 dev eth
    ip -n $1 link set eth up";

/// Makes the machine `$1` drop all unsolicited packets from the wire, instead of accepting or forwarding them.
const CLOSE: &str = "
    ip netns exec $1 nft -f - <<'END'
        table ip closed {
            chain arriving {
                type filter hook input priority 0
                iifname eth ct state new drop
            }
            chain passing {
                type filter hook forward priority 0
                iifname eth ct state new drop
            }
        }
END";

/// Creates the machine `$1` in a network of its own. `$2`, which exists, becomes its router: it does `$3` with the
/// ports on which peers listen.
///
/// The router ignores TCP sequence numbers, to make up for a wire without delay. In hole punching, each side dials before
/// the dial of the other arrives, which renews what its router remembers of an earlier dial. Here the other dial can arrive
/// first, and a strict router would take the answer for a wrong packet of the earlier dial.
const ADD_BEHIND: &str = "
    ip netns add $1
    ip -n $2 link add name lan type veth peer name eth netns $1
    ip -n $2 address add 192.168.0.1/24 dev lan
    ip -n $2 link set lan up
    ip -n $1 link set lo up
    ip -n $1 address add 192.168.0.2/24 dev eth
    ip -n $1 link set eth up
    ip -n $1 route add default via 192.168.0.1
    ip netns exec $2 sh -c 'echo 1 > /proc/sys/net/ipv4/ip_forward'
    ip netns exec $2 nft -f - <<END
        table ip translated {
            chain leaving {
                type nat hook postrouting priority 100
                oifname eth tcp sport < 32768 $3
                oifname eth masquerade
            }
        }
END
    ip netns exec $2 sh -c 'echo 1 > /proc/sys/net/netfilter/nf_conntrack_tcp_be_liberal'";

/// The machines of a test. They are gone when this is dropped and the peers have ended.
pub(crate) struct Machines {
    keeper: Child,
}

impl Machines {
    /// Creates the wire. If the system does not allow this, returns `None` and says so: the test is skipped.
    pub(crate) fn new() -> Option<Self> {
        let mut command = Command::new("unshare");
        command.args(["--user", "--map-root-user", "--net", "--mount", "sh", "-ec", BEGIN]);
        let started = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn();
        let reason = match started {
            Ok(mut keeper) => {
                let lines = BufReader::new(keeper.stdout.take().expect("it is piped")).lines();
                if lines.map_while(Result::ok).any(|line| line == "ready") {
                    return Some(Self { keeper });
                }
                let mut reason = String::new();
                let _unreadable = keeper.stderr.take().expect("it is piped").read_to_string(&mut reason);
                let _it_has_ended = keeper.wait();
                reason
            }
            Err(error) => error.to_string(),
        };
        cluster_testkit::skip(format!("network namespaces are unavailable: {}", reason.trim()));
        None
    }

    /// Adds a machine with this address on the wire.
    pub(crate) fn add(&self, name: &str, ip: &str) {
        self.run(ADD, &[name, ip]);
    }

    /// Adds a machine with this address, whose firewall drops unsolicited packets.
    pub(crate) fn add_closed(&self, name: &str, ip: &str) {
        self.add(name, ip);
        self.run(CLOSE, &[name]);
    }

    /// Adds a machine that reaches the others through a closed router, which has this address on the wire. Peers on the
    /// machine are seen at another port, if one is given, as when two of them share a router.
    pub(crate) fn add_behind_router(&self, name: &str, ip: &str, port: Option<u16>) {
        let router = format!("r{name}");
        self.add_closed(&router, ip);
        let translation = port.map_or("masquerade".to_owned(), |port| format!("snat to {ip}:{port}"));
        self.run(ADD_BEHIND, &[name, &router, &translation]);
    }

    /// Runs a script with these arguments in the namespace that contains the machines.
    pub(crate) fn run(&self, script: &str, args: &[&str]) {
        let output =
            self.in_namespace().args(["sh", "-ec", script, "sh"]).args(args).output_in_time().expect("nsenter runs");
        assert!(output.status.success(), "{args:?}: {}", String::from_utf8_lossy(&output.stderr));
    }

    /// Returns a command that runs this program on a machine. Its files are the same as everywhere.
    pub(crate) fn on(&self, name: &str, program: &Command) -> Command {
        let mut command = self.in_namespace();
        command.args(["ip", "netns", "exec", name]);
        run_by(command, program)
    }

    fn in_namespace(&self) -> Command {
        let mut command = Command::new("nsenter");
        command.args(["--preserve-credentials", "--user", "--net", "--mount", "--target"]);
        command.arg(self.keeper.id().to_string());
        command
    }
}

impl Drop for Machines {
    fn drop(&mut self) {
        let _already_gone = self.keeper.kill();
        let _already_gone = self.keeper.wait();
    }
}
