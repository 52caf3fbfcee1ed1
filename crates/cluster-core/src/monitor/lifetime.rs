//! Determines how long a metric is valid, by the clock of the peer that received it.
//!
//! A metric contains its expiry time by the clock of its sender, and that clock may be wrong by minutes. If it were
//! trusted blindly, a peer whose clock is behind would never be a member, and one whose clock is ahead would remain a
//! member long after its end.
//!
//! So the metrics of this program also contain their send time: the time between both is the lifetime, whatever that
//! clock shows. Those of the reference do not. But its peers renew a metric at half of its lifetime, so that the
//! interval between two expiry times is half of the lifetime.

use cluster_types::Timestamp;
use std::time::Duration;

/// The shortest lifetime that is assumed until more is known, or if the sender's clock is wrong. It is the default
/// lifetime of every metric in the reference.
const UNTIL_KNOWN: Duration = Duration::from_secs(30);

/// The longest lifetime that is believed until more is known.
const BELIEVED_MAX: Duration = Duration::from_secs(600);

/// The longest lifetime that a sender can give a metric.
const LIFETIME_MAX: Duration = Duration::from_secs(24 * 3600);

/// From how many metrics a clock is read.
const REPORTED_MIN: usize = 3;

/// Renewals that must have been seen before a clock is considered wrong. Peers that start send several in a row.
const RENEWALS_MIN: usize = 4;

/// The clock that the expiry time of a metric refers to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClockOf {
    /// Our own: the metric was made here.
    Ours,
    /// The clock of the peer that sent the metric.
    Sender,
}

/// The times of a metric when it arrived.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Arrival {
    /// The expiry time in the metric.
    pub expire: Timestamp,
    /// The time of our clock at its arrival.
    pub wall: Timestamp,
    /// The clock that the expiry time refers to.
    pub clock: ClockOf,
    /// When it was sent, by the same clock. `None`: the sender does not report it.
    pub sent: Option<Timestamp>,
}

impl Arrival {
    /// Nanoseconds until it expires, if both clocks agree.
    fn remaining(&self) -> i64 {
        nanos_between(self.wall, self.expire)
    }

    /// By how many nanoseconds the sender's clock seems to be ahead. A delay makes it less.
    fn ahead(&self) -> Option<i64> {
        self.sent.map(|sent| nanos_between(self.wall, sent))
    }
}

/// The lifetime of a metric, and what that implies about its sender's clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Reading {
    /// The lifetime, counted from the arrival.
    pub lifetime: Duration,
    /// Whether this lifetime differs from what the metric itself says.
    pub differs: bool,
    /// By how many nanoseconds the sender's clock is ahead of ours, if that is known.
    pub ahead_nanos: Option<i64>,
}

/// Determines the lifetime of a metric, given those that arrived before it, oldest first.
#[must_use]
pub fn of(earlier: &[Arrival], arrival: Arrival) -> Reading {
    let remaining = arrival.remaining();
    let said = Duration::from_nanos(u64::try_from(remaining).unwrap_or(0));
    if arrival.clock == ClockOf::Ours {
        return Reading { lifetime: said, differs: false, ahead_nanos: None };
    }
    if let Some(sent) = arrival.sent {
        let lifetime = Duration::from_nanos(u64::try_from(nanos_between(sent, arrival.expire)).unwrap_or(0));
        let latest = earlier.iter().chain([&arrival]).rev().take(REPORTED_MIN);
        let ahead: Vec<i64> = latest.filter_map(Arrival::ahead).collect();
        let ahead_nanos = ahead.iter().max().copied().filter(|_| ahead.len() == REPORTED_MIN);
        return Reading { lifetime: lifetime.min(LIFETIME_MAX), differs: true, ahead_nanos };
    }
    let renewals = renewals(earlier, arrival);
    let regular = regular(&renewals);
    // A message that was delayed looks as if its clock were behind.
    let sent = earlier.iter().filter(|earlier| earlier.clock == ClockOf::Sender).rev().take(REPORTED_MIN - 1);
    let most = sent.map(Arrival::remaining).fold(remaining, i64::max);
    let ahead_nanos = regular.map(|regular| most.saturating_sub(regular.saturating_mul(2)));
    if renewals.iter().any(|renewal| fits(*renewal, remaining)) {
        // If only another interval fits, the regular one is from metrics that were sent early. It says nothing about
        // the clock.
        let ahead_nanos = ahead_nanos.filter(|_| regular.is_some_and(|regular| fits(regular, remaining)));
        return Reading { lifetime: said, differs: false, ahead_nanos };
    }
    match regular.filter(|_| renewals.len() >= RENEWALS_MIN) {
        Some(regular) => {
            let lifetime = Duration::from_nanos(regular.saturating_mul(2).unsigned_abs()).max(UNTIL_KNOWN);
            Reading { lifetime, differs: true, ahead_nanos }
        }
        None => {
            let believed = remaining > 0 && said <= BELIEVED_MAX;
            let lifetime = if believed { said.max(UNTIL_KNOWN) } else { UNTIL_KNOWN };
            Reading { lifetime, differs: lifetime != said, ahead_nanos: None }
        }
    }
}

/// Whether a metric with this remaining lifetime would be renewed after such an interval: at about half of its
/// lifetime, and in any case before it expires.
fn fits(renewal: i64, remaining: i64) -> bool {
    renewal >= remaining / 5 * 2 && renewal <= remaining / 4 * 3
}

/// The intervals between renewals in nanoseconds, by the sender's clock.
fn renewals(earlier: &[Arrival], arrival: Arrival) -> Vec<i64> {
    let sent = earlier.iter().filter(|earlier| earlier.clock == ClockOf::Sender);
    let expiries: Vec<Timestamp> = sent.map(|earlier| earlier.expire).chain([arrival.expire]).collect();
    let distances = expiries.windows(2).map(|pair| nanos_between(pair[0], pair[1]));
    distances.filter(|distance| *distance > 0).collect()
}

/// The longest interval that occurred at least twice. Metrics that were sent early do not matter, because there is
/// always a longer interval. Lost messages can make the result too long, which does little harm.
fn regular(renewals: &[i64]) -> Option<i64> {
    let mut sorted = renewals.to_vec();
    sorted.sort_unstable();
    let twice = |pair: &&[i64]| pair[1] - pair[0] <= pair[1] / 5;
    sorted.windows(2).rev().find(twice).map(|pair| pair[0])
}

fn nanos_between(from: Timestamp, to: Timestamp) -> i64 {
    to.unix_nanos().saturating_sub(from.unix_nanos())
}
