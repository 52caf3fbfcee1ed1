//! Peers on machines of their own, whose connections a test can cut or disturb.

use crate::machines::Machines;
use crate::place::Place;
use serde_json::{Value, json};
use std::fmt::Write as _;
use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

/// The firewall of a machine. It drops all packets from `silent` addresses, and a tenth of those from `lossy` ones.
const FIREWALL: &str = "
    ip netns exec $1 nft -f - <<'END'
        table ip faults {
            set silent { type ipv4_addr; }
            set lossy { type ipv4_addr; }
            chain arriving {
                type filter hook input priority 0
                ip saddr @silent drop
                ip saddr @lossy numgen random mod 10 0 drop
            }
        }
END";

/// The connections between peers, which are counted from 0.
pub(crate) struct Links {
    machines: Arc<Machines>,
    count: usize,
}

/// Delays the packets of a peer until it is dropped.
pub(crate) struct Delay(Child);

impl Drop for Delay {
    fn drop(&mut self) {
        let _it_has_ended = self.0.wait(); // This closes its standard input first.
    }
}

fn name(peer: usize) -> String {
    format!("peer{}", peer + 1)
}

fn ip(peer: usize) -> String {
    format!("10.0.0.{}", peer + 1)
}

impl Links {
    /// Drops all packets between a peer and these others, in both directions.
    pub(crate) fn cut(&self, peer: usize, others: &[usize]) {
        self.lose("silent", others.iter().flat_map(|other| [(peer, *other), (*other, peer)]));
    }

    /// Drops all packets from a peer to these others. What they send still arrives.
    pub(crate) fn mute(&self, peer: usize, others: &[usize]) {
        self.lose("silent", others.iter().map(|other| (peer, *other)));
    }

    /// Drops some packets from and to a peer, so that it is slow.
    pub(crate) fn slow(&self, peer: usize) {
        let others = (0..self.count).filter(|other| *other != peer);
        self.lose("lossy", others.flat_map(|other| [(peer, other), (other, peer)]));
    }

    /// Delays everything that a peer sends. If the system does not allow this, reports that the test is skipped.
    pub(crate) fn delay(&self, peer: usize, by: Duration) -> Option<Delay> {
        let mut python = Command::new("python3");
        python.args(["-c", include_str!("delay.py"), &by.as_millis().to_string()]).envs(std::env::vars_os());
        let started = self.machines.on(&name(peer), &python).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn();
        let mut delay = Delay(started.expect("nsenter runs"));
        let is_ready = BufReader::new(delay.0.stdout.take().expect("it is piped")).lines().next().is_some();
        if !is_ready {
            cluster_testkit::skip("delays need python3 and /dev/net/tun");
        }
        is_ready.then_some(delay)
    }

    /// Stops dropping packets.
    pub(crate) fn mend(&self) {
        let mut script = String::new();
        for (peer, set) in (0..self.count).flat_map(|peer| [(peer, "silent"), (peer, "lossy")]) {
            writeln!(script, "ip netns exec {} nft flush set ip faults {set}", name(peer)).expect("a string has room");
        }
        self.machines.run(&script, &[]);
    }

    /// Adds the first peer of each pair to a set at the second.
    fn lose(&self, set: &str, ways: impl Iterator<Item = (usize, usize)>) {
        let mut script = String::new();
        for (from, to) in ways {
            writeln!(script, "ip netns exec {} nft add element ip faults {set} '{{ {} }}'", name(to), ip(from))
                .expect("a string has room");
        }
        self.machines.run(&script, &[]);
    }
}

/// Creates folders for peers that know each other, named `peer1` and so on, and the links between them. `set` changes
/// further settings; it gets the IDs of all peers. `None`: see [`Machines::new`].
pub(crate) fn linked(count: usize, args: &[&str], set: impl Fn(&mut Value, &[String])) -> Option<(Vec<Place>, Links)> {
    let machines = Arc::new(Machines::new()?);
    let place = |peer| {
        machines.add(&name(peer), &ip(peer));
        machines.run(FIREWALL, &[&name(peer)]);
        Place::new(args, &ip(peer)).on(&machines, &name(peer))
    };
    let places: Vec<Place> = (0..count).map(place).collect();
    let members: Vec<String> = places.iter().map(|place| place.id.clone()).collect();
    for (peer, place) in places.iter().enumerate() {
        let others = places.iter().filter(|other| other.id != place.id).map(|other| other.address.clone());
        place.configure(&others.collect::<Vec<_>>(), |file| {
            file["cluster"]["peername"] = json!(name(peer));
            set(file, &members);
        });
    }
    Some((places, Links { machines, count }))
}
