//! What the components of a peer count and measure as they work. How it is shown to Prometheus is in `cluster-http`.
//!
//! (The metrics that peers exchange, such as free space, are separate: `cluster_types::Metric`.)

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::time::Duration;

/// A peer that receives nothing for this long does not count as catching up any more.
const RECEIVES_NO_MORE: Duration = Duration::from_secs(60);

/// A number that only grows.
#[derive(Debug, Default)]
pub struct Counter(AtomicU64);

impl Counter {
    /// Counts `n` more.
    pub fn add(&self, n: u64) {
        self.0.fetch_add(n, Ordering::Relaxed);
    }

    /// The count so far.
    #[must_use]
    pub fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// A number that goes up and down.
#[derive(Debug, Default)]
pub struct Gauge(AtomicI64);

impl Gauge {
    /// Adds `n`, which may be negative.
    pub fn add(&self, n: i64) {
        self.0.fetch_add(n, Ordering::Relaxed);
    }

    /// Sets it to `n`.
    pub fn set(&self, n: i64) {
        self.0.store(n, Ordering::Relaxed);
    }

    /// The present value.
    #[must_use]
    pub fn get(&self) -> i64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// Adds one to a gauge until it is dropped.
#[derive(Debug)]
pub struct Held(Arc<Gauge>);

impl Held {
    /// Adds one.
    #[must_use]
    pub fn one(gauge: &Arc<Gauge>) -> Self {
        gauge.add(1);
        Self(Arc::clone(gauge))
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        self.0.add(-1);
    }
}

/// Upper limits of the histogram buckets for times, in microseconds: 1 ms to 100 s, as the reference has them for HTTP.
pub const TIMES: [u64; 34] = [
    1_000,
    2_000,
    3_000,
    4_000,
    5_000,
    6_000,
    8_000,
    10_000,
    13_000,
    16_000,
    20_000,
    25_000,
    30_000,
    40_000,
    50_000,
    65_000,
    80_000,
    100_000,
    130_000,
    160_000,
    200_000,
    250_000,
    300_000,
    400_000,
    500_000,
    650_000,
    800_000,
    1_000_000,
    2_000_000,
    5_000_000,
    10_000_000,
    20_000_000,
    50_000_000,
    100_000_000,
];

/// The same for calls between peers and for the datastore, which can be faster: from 10 µs on, as in the reference for
/// calls.
pub const SHORT_TIMES: [u64; 40] = short_times();

const fn short_times() -> [u64; 40] {
    let mut ends = [
        10, 50, 100, 300, 600, 800, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0,
        0, 0, 0, 0, 0, 0,
    ];
    let mut at = 0;
    while at < TIMES.len() {
        ends[6 + at] = TIMES[at];
        at += 1;
    }
    ends
}

/// Upper limits of the histogram buckets for sizes, in bytes: 1 KiB to 4 GiB, as in the reference.
pub const SIZES: [u64; 13] = [
    1 << 10,
    1 << 11,
    1 << 12,
    1 << 14,
    1 << 16,
    1 << 18,
    1 << 20,
    1 << 22,
    1 << 24,
    1 << 26,
    1 << 28,
    1 << 30,
    1 << 32,
];

/// A histogram of times (in microseconds) or sizes (in bytes).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Distribution {
    /// Upper limits of the buckets.
    pub ends: &'static [u64],
    /// The number of values in each bucket. The last bucket has those above all limits.
    pub buckets: Vec<u64>,
    /// The number of all values.
    pub count: u64,
    /// The sum of all values.
    pub sum: u64,
}

impl Distribution {
    /// An empty histogram with these limits.
    #[must_use]
    pub fn of(ends: &'static [u64]) -> Self {
        Self { ends, buckets: vec![0; ends.len() + 1], count: 0, sum: 0 }
    }

    fn observe(&mut self, value: u64) {
        self.buckets[self.ends.partition_point(|end| *end < value)] += 1;
        self.count += 1;
        self.sum = self.sum.saturating_add(value);
    }

    /// Adds the values of another histogram with the same limits.
    pub fn merge(&mut self, other: &Self) {
        self.buckets.iter_mut().zip(&other.buckets).for_each(|(ours, theirs)| *ours += theirs);
        self.count += other.count;
        self.sum = self.sum.saturating_add(other.sum);
    }
}

fn micros(took: Duration) -> u64 {
    u64::try_from(took.as_nanos().div_ceil(1_000)).unwrap_or(u64::MAX)
}

/// A histogram that several tasks can add to.
#[derive(Debug)]
pub struct Observed(Mutex<Distribution>);

impl Observed {
    fn of(ends: &'static [u64]) -> Self {
        Self(Mutex::new(Distribution::of(ends)))
    }

    /// Adds a time.
    pub fn took(&self, time: Duration) {
        self.saw(micros(time));
    }

    /// Adds a size.
    pub fn saw(&self, size: u64) {
        self.0.lock().observe(size);
    }

    /// The histogram so far.
    #[must_use]
    pub fn get(&self) -> Distribution {
        self.0.lock().clone()
    }
}

/// Bytes of calls that this peer answered.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CallBytes {
    /// Received with each call.
    pub received: Distribution,
    /// Sent with each call.
    pub sent: Distribution,
}

/// A finished request to the IPFS daemon.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct DaemonCall {
    /// The status of the answer; 500 if there was none, as the reference has it.
    pub status: u16,
    /// How long it took to the end of the answer, or until the request was aborted.
    pub took: Duration,
    /// Bytes of the request's body.
    pub sent: u64,
    /// Bytes of the answer's body.
    pub received: u64,
}

/// Histograms of the requests to the IPFS daemon that were answered with one status.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DaemonCalls {
    /// How long they took.
    pub times: Distribution,
    /// Bytes sent with each.
    pub sent: Distribution,
    /// Bytes received with each.
    pub received: Distribution,
}

/// The kind of a request to an API, by which requests are counted.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct RequestKind {
    /// The name of its route, of which there are finitely many.
    pub route: &'static str,
    /// The method.
    pub method: String,
    /// The status.
    pub status: u16,
}

/// The kind of a call between peers, by which calls are counted. There are at most four kinds for each row of the RPC
/// table.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct CallKind {
    /// The row's name.
    pub method: &'static str,
    /// Who called.
    pub side: CallSide,
    /// Whether it completed. An outgoing call must also have returned no error.
    pub done: bool,
}

/// The direction of a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum CallSide {
    /// This peer asked another.
    Asked,
    /// This peer answered another.
    Answered,
}

/// Maximum number of kinds of requests that are counted. There must be a limit, since clients can invent HTTP methods.
const KINDS_MAX: usize = 1_000;

/// Everything that a peer counts. A new metric is a field here, which some component counts up, and a line in
/// `cluster-http/src/api/metrics/mod.rs`, which shows it.
#[derive(Debug)]
pub struct Metrics {
    /// Requests to the daemon to pin something.
    pub pin_adds: Counter,
    /// Those that failed.
    pub pin_add_errors: Counter,
    /// Streams of blocks that were given to the daemon.
    pub block_puts: Counter,
    /// Those that failed.
    pub block_put_errors: Counter,
    /// Blocks in them.
    pub blocks_added: Counter,
    /// Bytes of these blocks.
    pub blocks_added_bytes: Counter,
    /// Events that a webhook's receiver accepted.
    pub webhooks_delivered: Counter,
    /// Attempts that failed.
    pub webhook_errors: Counter,
    /// Events that were given up.
    pub webhooks_skipped: Counter,
    /// Number of CIDs that the daemon has pinned, as far as this peer knows.
    pub ipfs_pins: Gauge,
    /// Bytes of the bodies of requests to APIs, proxy and gateway.
    pub request_bytes: Observed,
    /// Bytes of the bodies of their answers.
    pub response_bytes: Observed,
    /// Requests that are being answered, to the end of their answers.
    pub requests_in_flight: Arc<Gauge>,
    /// Calls of other peers that are being answered.
    pub calls_answering: Arc<Gauge>,
    /// Calls to other peers that wait for their answers.
    pub calls_asking: Arc<Gauge>,
    /// Changes and events that wait for the writer of the pinset.
    pub writer_queue: Gauge,
    /// How long writes to the datastore took.
    pub store_writes: Observed,
    /// How long it took to make writes durable.
    pub store_syncs: Observed,
    /// The time from the announcement of a new head until all blocks below it were fetched.
    pub convergence: Observed,
    /// Since when this peer has been fetching changes from other peers; `None`: it is up to date.
    following_since: Mutex<Option<Duration>>,
    /// When changes from other peers last arrived; `None`: this peer is not catching up after its start.
    received_at: Mutex<Option<Duration>>,
    requests: Mutex<BTreeMap<RequestKind, Distribution>>,
    /// By status, of which there are less than a thousand.
    daemon: Mutex<BTreeMap<u16, DaemonCalls>>,
    calls: Mutex<BTreeMap<CallKind, Distribution>>,
    bytes: Mutex<BTreeMap<&'static str, CallBytes>>,
}

impl Default for Metrics {
    fn default() -> Self {
        Self {
            pin_adds: Counter::default(),
            pin_add_errors: Counter::default(),
            block_puts: Counter::default(),
            block_put_errors: Counter::default(),
            blocks_added: Counter::default(),
            blocks_added_bytes: Counter::default(),
            webhooks_delivered: Counter::default(),
            webhook_errors: Counter::default(),
            webhooks_skipped: Counter::default(),
            ipfs_pins: Gauge::default(),
            request_bytes: Observed::of(&SIZES),
            response_bytes: Observed::of(&SIZES),
            requests_in_flight: Arc::default(),
            calls_answering: Arc::default(),
            calls_asking: Arc::default(),
            writer_queue: Gauge::default(),
            store_writes: Observed::of(&SHORT_TIMES),
            store_syncs: Observed::of(&SHORT_TIMES),
            convergence: Observed::of(&TIMES),
            following_since: Mutex::default(),
            received_at: Mutex::default(),
            requests: Mutex::default(),
            daemon: Mutex::default(),
            calls: Mutex::default(),
            bytes: Mutex::default(),
        }
    }
}

impl Metrics {
    /// Counts an answered request.
    pub fn request(&self, kind: RequestKind, took: Duration) {
        let mut requests = self.requests.lock();
        if requests.len() < KINDS_MAX || requests.contains_key(&kind) {
            requests.entry(kind).or_insert_with(|| Distribution::of(&TIMES)).observe(micros(took));
        }
    }

    /// Counts a request to the IPFS daemon.
    pub fn daemon_call(&self, call: DaemonCall) {
        let none = || DaemonCalls {
            times: Distribution::of(&TIMES),
            sent: Distribution::of(&SIZES),
            received: Distribution::of(&SIZES),
        };
        let mut calls = self.daemon.lock();
        let of_status = calls.entry(call.status).or_insert_with(none);
        of_status.times.observe(micros(call.took));
        of_status.sent.observe(call.sent);
        of_status.received.observe(call.received);
    }

    /// All requests to the IPFS daemon so far, by the status of their answers.
    #[must_use]
    pub fn daemon_calls(&self) -> BTreeMap<u16, DaemonCalls> {
        self.daemon.lock().clone()
    }

    /// Counts a call between this peer and another.
    pub fn call(&self, kind: CallKind, took: Duration) {
        let mut calls = self.calls.lock();
        calls.entry(kind).or_insert_with(|| Distribution::of(&SHORT_TIMES)).observe(micros(took));
    }

    /// Counts the bytes of a call that this peer answered. The method is the name of a row of the RPC table.
    pub fn call_bytes(&self, method: &'static str, received: u64, sent: u64) {
        let none = || CallBytes { received: Distribution::of(&SIZES), sent: Distribution::of(&SIZES) };
        let mut bytes = self.bytes.lock();
        let of_method = bytes.entry(method).or_insert_with(none);
        of_method.received.observe(received);
        of_method.sent.observe(sent);
    }

    /// Records since when this peer has been fetching changes from other peers; `None`: it has all announced changes.
    pub fn follows_since(&self, since: Option<Duration>) {
        *self.following_since.lock() = since;
    }

    /// For how long this peer has been behind the others; zero: it is not. `now` is the monotonic time of its clock.
    #[must_use]
    pub fn lag(&self, now: Duration) -> Duration {
        let since = *self.following_since.lock();
        since.map(|since| now.saturating_sub(since).max(Duration::from_nanos(1))).unwrap_or_default()
    }

    /// Records when changes from other peers last arrived; `None`: the initial sync is complete.
    pub fn note_catching_up(&self, received_at: Option<Duration>) {
        *self.received_at.lock() = received_at;
    }

    /// Whether this peer's initial sync with the others is still running. If nothing has arrived for a minute, the rest
    /// may be lost, and callers should not wait for it.
    #[must_use]
    pub fn is_catching_up(&self, now: Duration) -> bool {
        let received_at = *self.received_at.lock();
        received_at.is_some_and(|at| now < at + RECEIVES_NO_MORE)
    }

    /// Bytes of answered calls so far, by method.
    #[must_use]
    pub fn bytes(&self) -> BTreeMap<&'static str, CallBytes> {
        self.bytes.lock().clone()
    }

    /// All calls so far.
    #[must_use]
    pub fn calls(&self) -> BTreeMap<CallKind, Distribution> {
        self.calls.lock().clone()
    }

    /// All requests so far.
    #[must_use]
    pub fn requests(&self) -> BTreeMap<RequestKind, Distribution> {
        self.requests.lock().clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_fall_into_the_bucket_that_they_do_not_exceed() {
        let mut seen = Distribution::of(&TIMES);
        [1_000, 1_001, 200_000_000].into_iter().for_each(|micros| seen.observe(micros));

        assert_eq!((seen.buckets[0], seen.buckets[1], seen.buckets[TIMES.len()]), (1, 1, 1));
        assert_eq!((seen.count, seen.sum), (3, 200_002_001));
    }

    #[test]
    fn buckets_rise() {
        for ends in [&TIMES[..], &SHORT_TIMES, &SIZES] {
            assert!(ends.windows(2).all(|pair| pair[0] < pair[1]), "{ends:?}");
        }
    }

    #[test]
    fn a_gauge_counts_a_guard_until_it_is_dropped() {
        let gauge = Arc::<Gauge>::default();
        let held = [Held::one(&gauge), Held::one(&gauge)];
        assert_eq!(gauge.get(), 2);
        drop(held);
        assert_eq!(gauge.get(), 0);
    }

    #[test]
    fn kinds_of_requests_are_bounded() {
        let metrics = Metrics::default();
        for n in 0..2 * KINDS_MAX {
            let kind = RequestKind { route: "x", method: n.to_string(), status: 405 };
            metrics.request(kind, Duration::ZERO);
        }
        assert_eq!(metrics.requests().len(), KINDS_MAX);
    }
}
