//! What the components of a peer count and measure as they work: one registry for Prometheus. `cluster-api` serves it,
//! and adds the values that are read at that moment.
//!
//! (The metrics that peers exchange, such as free space, are separate: `cluster_types::Metric`.)

use parking_lot::Mutex;
use prometheus::core::Collector;
use prometheus::proto::MetricFamily;
use prometheus::{
    Histogram, HistogramOpts, HistogramVec, IntCounter, IntCounterVec, IntGauge, IntGaugeVec, Opts, Registry,
};
use std::time::Duration;

/// A peer that receives nothing for this long does not count as catching up any more.
const RECEIVES_NO_MORE: Duration = Duration::from_secs(60);

/// The units of times, in microseconds.
const SECONDS: f64 = 1e6;
const MILLISECONDS: f64 = 1e3;

const BY_STATUS: &[&str] = &["http_client_method", "http_client_status"];
const BY_METHOD: &[&str] = &["gorpc_server_method"];

/// Each row is a field, its type, its name after `ipfscluster_`, and its buckets and labels. Its comment is its help.
macro_rules! metrics {
    ($( #[doc = $help:literal] $vis:vis $field:ident: $kind:ident = $name:literal $(, $more:expr)*; )*) => {
        /// Everything that a peer counts. A new metric is a row of the table in this file.
        pub struct Metrics {
            $( #[doc = $help] $vis $field: $kind, )*
            /// All of them.
            pub registry: Registry,
            /// Since when this peer has been fetching changes from other peers; `None`: it is up to date.
            following_since: Mutex<Option<Duration>>,
            /// When changes from other peers last arrived; `None`: this peer is not catching up after its start.
            received_at: Mutex<Option<Duration>>,
        }

        impl Metrics {
            /// The metrics with labels that have no value yet. The registry leaves them out.
            #[must_use]
            pub fn without_values(&self) -> Vec<MetricFamily> {
                let all = [$( self.$field.collect(), )*].into_iter().flatten();
                all.filter(|family| family.get_metric().is_empty()).collect()
            }
        }

        impl Default for Metrics {
            fn default() -> Self {
                let registry = Registry::new();
                $(
                    let options = Opts::new(concat!("ipfscluster_", $name), $help.trim());
                    let $field = metrics!(@new $kind options $(, $more)*).expect("the row is valid");
                    registry.register(Box::new($field.clone())).expect("the name is unique");
                )*
                let all = Self { $( $field, )* registry, following_since: Mutex::default(), received_at: Mutex::default() };
                let _shown_from_the_start = [CallSide::Asked, CallSide::Answered].map(|side| all.calls_in_flight(side));
                all
            }
        }
    };
    (@new Histogram $options:ident, $ends:expr) => { Histogram::with_opts(HistogramOpts::from($options).buckets($ends)) };
    (@new $kind:ident $options:ident, $ends:expr, $by:expr) => { $kind::new(HistogramOpts::from($options).buckets($ends), $by) };
    (@new $kind:ident $options:ident, $by:expr) => { $kind::new($options, $by) };
    (@new $kind:ident $options:ident) => { $kind::with_opts($options) };
}

metrics! {
    /// Total number of IPFS pin requests
    pub pin_adds: IntCounter = "pins_pin_add";
    /// Total number of failed pin requests
    pub pin_add_errors: IntCounter = "pins_pin_add_errors";
    /// Total number of blocks/put requests
    pub block_puts: IntCounter = "blocks_put";
    /// Total number of block/put errors
    pub block_put_errors: IntCounter = "blocks_put_errors";
    /// Total number of blocks added
    pub blocks_added: IntCounter = "blocks_added";
    /// Total size of blocks added in bytes
    pub blocks_added_bytes: IntCounter = "blocks_added_size";
    /// Events that the receivers of webhooks accepted
    pub webhooks_delivered: IntCounter = "webhook_events_delivered";
    /// Failed attempts to deliver an event to a webhook
    pub webhook_errors: IntCounter = "webhook_errors";
    /// Events that were never delivered to a webhook
    pub webhooks_skipped: IntCounter = "webhook_events_skipped";
    /// Current number of items pinned on IPFS
    pub ipfs_pins: IntGauge = "pins_ipfs_pins";
    /// Bytes of copies that were read and hashed
    pub checked_bytes: IntCounter = "copies_checked_bytes";
    /// Copies that were found damaged
    pub damaged_copies: IntCounter = "copies_damaged";
    /// Damaged copies that are not repaired yet
    pub unrepaired_copies: IntGauge = "copies_unrepaired";
    /// Damaged copies that were repaired
    pub repaired_copies: IntCounter = "copies_repaired";
    /// When the last full pass of the scrub ended, in seconds since 1970; 0 before the first one
    pub last_scrub: IntGauge = "scrub_last_pass_timestamp_seconds";
    /// When the last complete backup at this peer's location began, in seconds since 1970; 0 if there is none
    pub last_backup: IntGauge = "backup_last_complete_timestamp_seconds";
    /// When that location was last read to its end, in seconds since 1970; 0 if it never was
    pub last_backup_check: IntGauge = "backup_last_check_timestamp_seconds";
    /// Changes and events queued for the pinset writer
    pub writer_queue: IntGauge = "crdt_queue_length";
    /// Duration of datastore writes
    pub store_writes: Histogram = "datastore_write_duration_seconds", short_times(SECONDS);
    /// Duration of datastore syncs to disk
    pub store_syncs: Histogram = "datastore_sync_duration_seconds", short_times(SECONDS);
    /// Time from learning of a new pinset head to having all its ancestors
    pub convergence: Histogram = "crdt_convergence_seconds", times(SECONDS);
    /// HTTP requests in flight
    pub requests_in_flight: IntGauge = "http_requests_in_flight";
    /// Size distribution of HTTP request body
    pub request_bytes: Histogram = "opencensus_io_http_server_request_bytes", sizes();
    /// Size distribution of HTTP response body
    pub response_bytes: Histogram = "opencensus_io_http_server_response_bytes", sizes();
    /// Count of HTTP requests started
    requests: IntCounter = "opencensus_io_http_server_request_count";
    /// Server request count by HTTP method
    requests_by_method: IntCounterVec = "opencensus_io_http_server_request_count_by_method", &["http_method"];
    /// Server response count by status code
    requests_by_status: IntCounterVec = "opencensus_io_http_server_response_count_by_status_code", &["http_status"];
    /// Latency distribution of HTTP requests
    request_times: Histogram = "opencensus_io_http_server_latency", times(MILLISECONDS);
    /// Time from a request to an API, the IPFS proxy or the gateway until its response begins
    route_times: HistogramVec = "http_request_duration_seconds", times(SECONDS), &["route", "method", "status"];
    /// Count of completed requests, by HTTP method and response status
    pub daemon_calls: IntCounterVec = "opencensus_io_http_client_completed_count", BY_STATUS;
    /// End-to-end latency, by HTTP method and response status
    daemon_times: HistogramVec = "opencensus_io_http_client_roundtrip_latency", times(MILLISECONDS), BY_STATUS;
    /// Total bytes sent in request body (not including headers), by HTTP method and response status
    pub daemon_sent: HistogramVec = "opencensus_io_http_client_sent_bytes", sizes(), BY_STATUS;
    /// Total bytes received in response bodies, by HTTP method and response status
    pub daemon_received: HistogramVec = "opencensus_io_http_client_received_bytes", sizes(), BY_STATUS;
    /// Duration of RPC calls to other peers; for streams, until their end
    pub calls_asked: HistogramVec = "rpc_asked_duration_seconds", short_times(SECONDS), &["method", "result"];
    /// Count of completed incoming RPC calls
    calls_answered: IntCounterVec = "gorpc_libp2p_io_server_completed_rpcs", BY_METHOD;
    /// Latency distribution of incoming RPC calls in milliseconds
    call_times: HistogramVec = "gorpc_libp2p_io_server_server_latency", short_times(MILLISECONDS), BY_METHOD;
    /// Distribution of bytes received per incoming RPC call, by method
    call_received: HistogramVec = "gorpc_libp2p_io_server_received_bytes_per_rpc", sizes(), BY_METHOD;
    /// Distribution of bytes sent per incoming RPC call, by method
    call_sent: HistogramVec = "gorpc_libp2p_io_server_sent_bytes_per_rpc", sizes(), BY_METHOD;
    /// Incoming and outgoing RPC calls in flight
    calls_in_flight: IntGaugeVec = "rpc_in_flight", &["side"];
}

impl std::fmt::Debug for Metrics {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Metrics")
    }
}

/// Adds one to a gauge until it is dropped.
#[derive(Debug)]
pub struct Held(IntGauge);

impl Held {
    /// Adds one.
    #[must_use]
    pub fn one(gauge: &IntGauge) -> Self {
        gauge.add(1);
        Self(gauge.clone())
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        self.0.add(-1);
    }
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

impl Metrics {
    /// Counts an answered request. Each value of a label stays in memory, so clients must not be able to invent any.
    pub fn request(&self, route: &str, method: &str, status: &str, took: Duration) {
        self.requests.inc();
        self.requests_by_method.with_label_values(&[method]).inc();
        self.requests_by_status.with_label_values(&[status]).inc();
        self.request_times.observe(took.as_secs_f64() * 1e3);
        self.route_times.with_label_values(&[route, method, status]).observe(took.as_secs_f64());
    }

    /// Counts a request to the IPFS daemon.
    pub fn daemon_call(&self, call: DaemonCall) {
        let labels = ["POST", &call.status.to_string()];
        self.daemon_calls.with_label_values(&labels).inc();
        self.daemon_times.with_label_values(&labels).observe(call.took.as_secs_f64() * 1e3);
        self.daemon_sent.with_label_values(&labels).observe(call.sent as f64);
        self.daemon_received.with_label_values(&labels).observe(call.received as f64);
    }

    /// Counts a call between this peer and another.
    pub fn call(&self, kind: CallKind, took: Duration) {
        if kind.side == CallSide::Asked {
            let result = if kind.done { "ok" } else { "error" };
            return self.calls_asked.with_label_values(&[kind.method, result]).observe(took.as_secs_f64());
        }
        self.calls_answered.with_label_values(&[kind.method]).inc();
        self.call_times.with_label_values(&[kind.method]).observe(took.as_secs_f64() * 1e3);
    }

    /// Counts the bytes of a call that this peer answered. The method is the name of a row of the RPC table.
    pub fn call_bytes(&self, method: &'static str, received: u64, sent: u64) {
        self.call_received.with_label_values(&[method]).observe(received as f64);
        self.call_sent.with_label_values(&[method]).observe(sent as f64);
    }

    /// The calls that have not ended.
    #[must_use]
    pub fn calls_in_flight(&self, side: CallSide) -> IntGauge {
        self.calls_in_flight.with_label_values(&[if side == CallSide::Asked { "asked" } else { "answered" }])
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
}

/// The reference's buckets for HTTP: 1 ms to 100 s.
fn times(unit: f64) -> Vec<f64> {
    let milliseconds = [
        1, 2, 3, 4, 5, 6, 8, 10, 13, 16, 20, 25, 30, 40, 50, 65, 80, 100, 130, 160, 200, 250, 300, 400, 500, 650, 800,
        1_000, 2_000, 5_000, 10_000, 20_000, 50_000, 100_000,
    ];
    milliseconds.map(|end| f64::from(end * 1_000) / unit).into()
}

/// Its buckets for calls between peers: from 10 µs on.
fn short_times(unit: f64) -> Vec<f64> {
    [10, 50, 100, 300, 600, 800].map(|end| f64::from(end) / unit).into_iter().chain(times(unit)).collect()
}

/// Its buckets for sizes: 1 KiB to 4 GiB.
fn sizes() -> Vec<f64> {
    [10, 11, 12, 14, 16, 18, 20, 22, 24, 26, 28, 30, 32].map(|power| (1_u64 << power) as f64).into()
}
