//! Measures the bandwidth of each protocol: total bytes and rates.

use cluster_transport::{Meter, Totals};
use cluster_types::{BandwidthByProtocol, ProtocolBandwidth};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// How often the driver updates the rates.
pub(super) const LOOK_EVERY: Duration = Duration::from_secs(5);

/// The time over which rates are averaged, as in the reference.
const WINDOW: Duration = Duration::from_secs(60);

/// Rates below this many bytes per second count as zero.
const SILENCE: f64 = 0.01;

/// The bytes and rates of each protocol. The rates are moving averages: older traffic counts less.
pub(super) struct Rates {
    meter: Meter,
    state: Mutex<State>,
}

struct State {
    looked: Instant,
    protocols: BTreeMap<String, (Totals, f64, f64)>,
}

impl Rates {
    pub(super) fn new(meter: Meter, now: Instant) -> Self {
        Self { meter, state: Mutex::new(State { looked: now, protocols: BTreeMap::new() }) }
    }

    /// Updates the rates from the meter.
    pub(super) fn look(&self, now: Instant) {
        let mut state = self.state.lock();
        let passed = now.saturating_duration_since(state.looked).as_secs_f64();
        if passed <= 0.0 {
            return;
        }
        state.looked = now;
        let weight = 1.0 - (-passed / WINDOW.as_secs_f64()).exp();
        for (protocol, totals) in self.meter.totals() {
            let (before, received, sent) = state.protocols.entry(protocol).or_default();
            let follow = |rate: &mut f64, bytes: u64| {
                #[allow(clippy::cast_precision_loss)] // Bytes of a few seconds.
                let current = bytes as f64 / passed;
                *rate += weight * (current - *rate);
                if *rate < SILENCE {
                    *rate = 0.0;
                }
            };
            follow(received, totals.received.saturating_sub(before.received));
            follow(sent, totals.sent.saturating_sub(before.sent));
            *before = totals;
        }
    }

    /// Returns the present totals, with the rates of the last update.
    pub(super) fn now(&self) -> BandwidthByProtocol {
        let state = self.state.lock();
        let totals = self.meter.totals().into_iter();
        let number = |bytes: u64| i64::try_from(bytes).unwrap_or(i64::MAX);
        let bandwidth = |(protocol, totals): (String, Totals)| {
            let (rate_in, rate_out) = state.protocols.get(&protocol).map_or((0.0, 0.0), |(_, rin, rout)| (*rin, *rout));
            let (total_in, total_out) = (number(totals.received), number(totals.sent));
            (protocol, ProtocolBandwidth { total_in, total_out, rate_in, rate_out })
        };
        totals.map(bandwidth).collect()
    }
}
