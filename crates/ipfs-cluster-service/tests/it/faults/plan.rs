//! The random faults of a round.

use cluster_testkit::Chance;
use std::fmt;
use std::time::Duration;

/// A fault of a peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Fault {
    /// `kill -9`, and a restart at the end of the round.
    Killed,
    /// The process is stopped for a while (`SIGSTOP`), and does not notice it.
    Halted,
    /// No messages pass between this peer and any other.
    CutOff,
    /// No messages pass between this group of peers and the others.
    Parted,
    /// Its messages do not arrive, but it receives those of others.
    Muted,
    /// A tenth of the packets from and to this peer is lost.
    Slowed,
    /// Its packets arrive 300 ms late.
    Delayed,
    /// Its syncs fail.
    FailingDisk,
    /// Its writes fail.
    FullDisk,
    /// Its syncs take a second.
    SlowDisk,
}

impl Fault {
    /// The faults of single peers.
    const SINGLE: [Self; 9] = [
        Self::Killed,
        Self::Halted,
        Self::CutOff,
        Self::Muted,
        Self::Slowed,
        Self::Delayed,
        Self::FailingDisk,
        Self::FullDisk,
        Self::SlowDisk,
    ];
}

/// The faults of a round, and how long they last.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Plan {
    /// Peers by number, each at most once.
    pub(super) faults: Vec<(usize, Fault)>,
    pub(super) length: Duration,
    peers: usize,
    leader: Option<usize>,
}

impl Plan {
    /// Chooses random faults for a minority. Sometimes all peers are killed at once.
    pub(super) fn draw(chance: &Chance, peers: usize, leader: Option<usize>) -> Self {
        let length = Duration::from_millis(1_000 + chance.below(7_000));
        if chance.per_mille(80) {
            let faults = (0..peers).map(|peer| (peer, Fault::Killed)).collect();
            return Self { faults, length: Duration::from_millis(10), peers, leader };
        }
        let parted = chance.per_mille(150);
        let mut left: Vec<usize> = (0..peers).collect();
        let mut faults = Vec::new();
        for number in 0..=chance.place((peers - 1) / 2) {
            // Half of the time, the leader is among them.
            let first = leader.filter(|_| number == 0 && chance.per_mille(500));
            let victim = first.unwrap_or_else(|| left[chance.place(left.len())]);
            left.retain(|peer| *peer != victim);
            let fault = Fault::SINGLE[chance.place(Fault::SINGLE.len())];
            faults.push((victim, if parted { Fault::Parted } else { fault }));
        }
        Self { faults, length, peers, leader }
    }

    /// Whether the remaining peers are too few to elect a leader.
    pub(super) fn takes_the_majority(&self) -> bool {
        self.faults.len() > (self.peers - 1) / 2
    }

    /// The peers with this fault.
    pub(super) fn victims(&self, of: Fault) -> impl Iterator<Item = usize> {
        self.faults.iter().filter(move |(_, fault)| *fault == of).map(|(peer, _)| *peer)
    }

    /// The peers that a peer with this fault cannot talk to. Peers of one `Parted` group can still talk to each other.
    pub(super) fn cut_from(&self, peer: usize, fault: Fault) -> Vec<usize> {
        let together = |other: &usize| fault == Fault::Parted && self.faults.contains(&(*other, fault));
        (0..self.peers).filter(|other| *other != peer && !together(other)).collect()
    }
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (peer, fault) in &self.faults {
            let role = if self.leader == Some(*peer) { " (leader)" } else { "" };
            write!(f, "{fault:?} peer{}{role}, ", peer + 1)?;
        }
        write!(f, "{:.1} s", self.length.as_secs_f64())
    }
}

#[test]
fn plans_name_each_peer_once_and_leave_a_majority_or_nobody() {
    let mut seen = std::collections::BTreeSet::new();
    for seed in 0..2_000 {
        let plan = Plan::draw(&Chance::new(seed), 5, Some(3));
        let mut peers: Vec<usize> = plan.faults.iter().map(|(peer, _)| *peer).collect();
        peers.sort_unstable();
        peers.dedup();
        assert_eq!(peers.len(), plan.faults.len(), "{plan}");
        assert!([1, 2, 5].contains(&peers.len()), "{plan}");
        assert_eq!(plan.takes_the_majority(), peers.len() == 5);
        seen.extend(plan.faults.iter().map(|(_, fault)| *fault));
    }
    assert_eq!(seen.len(), Fault::SINGLE.len() + 1);
}
