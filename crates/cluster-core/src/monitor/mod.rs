//! Keeps the metrics of all peers, and notices which peers have become silent and whose clock is wrong.
//!
//! As in the reference: `monitor/metrics`. There is a window of the last metrics for each name and peer, and one alert
//! when the latest metric has expired; the next alert is possible only after a renewal. Unlike in the reference, a
//! metric expires by the clock of the peer that received it: its sender's clock may be wrong (see [`lifetime`]), and
//! our own wall clock may be changed while we run.

pub mod lifetime;

use cluster_types::{Metric, MetricName, PeerId, Time};
use lifetime::Arrival;
pub use lifetime::ClockOf;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

/// Arrivals that are remembered for each name and peer.
const WINDOW: usize = 25;

/// Maximum number of names of metrics. Metrics with further names are ignored, because any peer of the network can send
/// them.
const NAMES_MAX: usize = 1_000;

/// Maximum number of names for one peer, so that it leaves room for others.
const NAMES_OF_PEER_MAX: usize = 64;

/// Maximum number of peers for each name.
const PEERS_MAX: usize = 10_000;

/// A peer's metric is forgotten after it has been expired for this long.
const FORGET_AFTER: Duration = Duration::from_secs(24 * 3600);

/// The metric from which clocks are read. It is sent at the same interval whatever else its peer does. Other metrics
/// wait for the daemon, and a late renewal looks as if the clock were behind.
const CLOCK_METRIC: &str = "ping";

/// The longest time by which messages are reordered. A time that is older than this means that a clock was set back.
const DELAY_MAX: Duration = Duration::from_secs(120);

/// Smaller differences between clocks are not reported (nanoseconds): messages take time, and clocks are never exact.
const SKEW_LOGGED_FROM: i64 = 2_000_000_000;

/// The latest metric of a name and peer.
#[derive(Debug, Clone)]
struct Latest {
    metric: Metric,
    /// When it expires, by our monotonic clock.
    until: Duration,
    /// Its arrival, and those before it.
    arrivals: VecDeque<Arrival>,
}

impl Latest {
    fn counts(&self, now: Time) -> bool {
        self.metric.valid && now.mono <= self.until
    }

    /// Whether this metric has arrived before, or is older than the latest one, which is still valid. If the latest one
    /// has expired, or the time is much older, the sender's clock was set back.
    fn is_late(&self, arrival: &Arrival, now: Time) -> bool {
        if arrival.clock == ClockOf::Ours {
            return false;
        }
        // Metrics that were created locally have expiry times from a different clock.
        let mut sent = self.arrivals.iter().rev().filter(|earlier| earlier.clock == ClockOf::Sender);
        let is_older = |last: &Arrival| {
            arrival.expire < last.expire && last.expire <= arrival.expire.saturating_add(DELAY_MAX) && self.counts(now)
        };
        sent.clone().any(|earlier| earlier.expire == arrival.expire) || sent.next().is_some_and(is_older)
    }
}

/// The difference between a peer's clock and ours.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Skew {
    /// By how many nanoseconds the peer's clock is ahead. Negative: behind.
    pub ahead_nanos: i64,
    /// Until when this is valid, by our monotonic clock.
    until: Duration,
}

impl Skew {
    /// For how much longer this is valid.
    #[must_use]
    pub fn counts_for(&self, now: Time) -> Duration {
        self.until.saturating_sub(now.mono)
    }
}

/// The metrics of all peers.
#[derive(Debug, Default)]
pub struct Metrics {
    windows: BTreeMap<MetricName, BTreeMap<PeerId, Latest>>,
    /// Metrics whose expiry has been reported.
    missed: BTreeSet<(MetricName, PeerId)>,
    /// Peers whose clock differs from ours.
    skews: BTreeMap<PeerId, Skew>,
}

impl Metrics {
    /// Adds a metric. A valid one ends the silence of its peer. A metric that arrives a second time, or late, is
    /// ignored.
    ///
    /// Returns the difference of the peer's clock if it was not known before.
    pub fn add(&mut self, metric: Metric, clock: ClockOf, now: Time) -> Option<Skew> {
        if !self.has_room_for(&metric) {
            return None;
        }
        let (name, peer) = (metric.name.clone(), metric.peer);
        let is_clock = name == CLOCK_METRIC;
        let by_peer = self.windows.entry(name.clone()).or_default();
        let sent = Some(metric.received_at).filter(|sent| clock == ClockOf::Sender && !sent.is_zero());
        let arrival = Arrival { expire: metric.expire, wall: now.wall, clock, sent };
        if by_peer.get(&peer).is_some_and(|latest| latest.is_late(&arrival, now)) {
            return None;
        }
        let mut arrivals =
            by_peer.get_mut(&peer).map(|latest| std::mem::take(&mut latest.arrivals)).unwrap_or_default();
        let reading = lifetime::of(arrivals.make_contiguous(), arrival);
        if metric.valid {
            self.missed.remove(&(name, peer));
        }
        if arrivals.len() == WINDOW {
            arrivals.pop_front();
        }
        arrivals.push_back(arrival);
        // From here on, the expiry time refers to our clock.
        let expire = if reading.differs { now.wall.saturating_add(reading.lifetime) } else { metric.expire };
        let until = now.mono.saturating_add(reading.lifetime);
        by_peer.insert(peer, Latest { metric: Metric { expire, received_at: now.wall, ..metric }, until, arrivals });
        if is_clock { self.note_skew(peer, reading.ahead_nanos?, until) } else { None }
    }

    fn note_skew(&mut self, peer: PeerId, ahead_nanos: i64, until: Duration) -> Option<Skew> {
        if ahead_nanos.abs() < SKEW_LOGGED_FROM {
            self.skews.remove(&peer);
            return None;
        }
        let skew = Skew { ahead_nanos, until };
        self.skews.insert(peer, skew).is_none().then_some(skew)
    }

    fn has_room_for(&self, metric: &Metric) -> bool {
        let by_peer = self.windows.get(&metric.name);
        if by_peer.is_some_and(|by_peer| by_peer.contains_key(&metric.peer)) {
            return true;
        }
        let names = self.windows.values().filter(|by_peer| by_peer.contains_key(&metric.peer)).count();
        names < NAMES_OF_PEER_MAX && by_peer.map_or(self.windows.len() < NAMES_MAX, |by_peer| by_peer.len() < PEERS_MAX)
    }

    /// The latest valid metric of each peer.
    #[must_use]
    pub fn latest(&self, name: &str, now: Time) -> BTreeMap<PeerId, Metric> {
        let windows = self.windows.get(name).into_iter().flatten();
        windows.filter(|(_, latest)| latest.counts(now)).map(|(peer, latest)| (*peer, latest.metric.clone())).collect()
    }

    /// The peers whose latest metric is valid.
    #[must_use]
    pub fn senders(&self, name: &str, now: Time) -> BTreeSet<PeerId> {
        let windows = self.windows.get(name).into_iter().flatten();
        windows.filter(|(_, latest)| latest.counts(now)).map(|(peer, _)| *peer).collect()
    }

    /// The latest metric of one peer, whether it is valid or not.
    #[must_use]
    pub fn latest_for(&self, name: &str, peer: &PeerId) -> Option<&Metric> {
        Some(&self.windows.get(name)?.get(peer)?.metric)
    }

    /// All names of metrics.
    #[must_use]
    pub fn names(&self) -> BTreeSet<MetricName> {
        self.windows.keys().cloned().collect()
    }

    /// Peers whose clock differs from ours, if that is still valid.
    #[must_use]
    pub fn skews(&self, now: Time) -> BTreeMap<PeerId, Skew> {
        self.skews.iter().filter(|(_, skew)| now.mono <= skew.until).map(|(peer, skew)| (*peer, *skew)).collect()
    }

    /// The metrics that have expired since the last call. Each is reported once, until its peer renews it.
    pub fn expired(&mut self, now: Time) -> Vec<Metric> {
        let mut expired = Vec::new();
        for (name, by_peer) in &mut self.windows {
            by_peer.retain(|peer, latest| {
                let silent = now.mono.saturating_sub(latest.until);
                if latest.metric.valid && !latest.counts(now) && self.missed.insert((name.clone(), *peer)) {
                    expired.push(latest.metric.clone());
                }
                silent <= FORGET_AFTER
            });
        }
        self.windows.retain(|_, by_peer| !by_peer.is_empty());
        let windows = &self.windows;
        self.missed.retain(|(name, peer)| windows.get(name).is_some_and(|by_peer| by_peer.contains_key(peer)));
        self.skews.retain(|_, skew| now.mono.saturating_sub(skew.until) <= FORGET_AFTER);
        expired
    }

    /// Forgets everything about a peer.
    pub fn forget(&mut self, peer: &PeerId) {
        for by_peer in self.windows.values_mut() {
            by_peer.remove(peer);
        }
        self.missed.retain(|(_, missed)| missed != peer);
        self.skews.remove(peer);
    }
}

#[cfg(test)]
mod tests;
