//! Metrics for Prometheus: those of the reference, under the same names, and our own.
//!
//! All values are read at the time of the request. Reading order: [`config`], this file (which metrics there are),
//! `exposition` (the text format), `process` (metrics of the process itself).

pub mod config;
mod exposition;
mod process;

use crate::server::{self, Handler, Limits, Listeners, RequestBody, ResponseBody};
use async_trait::async_trait;
use cluster_component::component::{Api, Component};
use cluster_component::errors::StartError;
use cluster_component::metrics::{CallSide, DaemonCalls, Distribution, Metrics, SHORT_TIMES, TIMES};
use cluster_component::ports::Clock;
use cluster_component::rpc::{Cluster, PeerMonitor, PinTracker, Rpc, RpcError, Target};
use cluster_component::tasks::TaskScope;
use cluster_types::{Multiaddr, PinInfo, TrackerStatus};
pub use config::MetricsConfig;
use exposition::{Page, quoted};
use futures::StreamExt;
use http::header::CONTENT_TYPE;
use http::{HeaderValue, Method, Request, Response, StatusCode};
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

/// The maximum number of queued, active and failed pins that are counted for one page. If there are more, this number
/// is shown.
const ITEMS_MAX: usize = 100_000;

/// The maximum number of connections.
const CONNECTIONS_MAX: usize = 64;

/// The units in which times are shown, in microseconds.
const SECONDS: f64 = 1_000_000.0;
const MILLISECONDS: f64 = 1_000.0;

/// The sources of the metrics.
#[derive(Clone)]
pub struct Sources {
    /// The counters of the components.
    pub metrics: Arc<Metrics>,
    /// Calls the components of this peer.
    pub rpc: Rpc,
    /// The clock.
    pub clock: Arc<dyn Clock>,
    /// Returns the size of the datastore on disk, in bytes.
    pub store_bytes: Arc<dyn Fn() -> u64 + Send + Sync>,
    /// Returns how many spans of traces were dropped, and how many rejected. `None` if no traces are sent.
    pub spans_lost: Option<Arc<dyn Fn() -> (u64, u64) + Send + Sync>>,
}

impl fmt::Debug for Sources {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Sources").finish_non_exhaustive()
    }
}

/// Serves `/metrics`.
#[derive(Debug)]
pub struct MetricsApi {
    listeners: Listeners,
    sources: Arc<Sources>,
}

impl MetricsApi {
    /// Binds the listener. Requests are answered after the start.
    ///
    /// # Errors
    /// When it cannot listen on the address.
    pub async fn bind(config: &MetricsConfig, sources: Sources) -> Result<Self, StartError> {
        let failed = |reason: String| StartError { component: "metrics", reason };
        let address = config.endpoint().map_err(|e| failed(e.message))?;
        let listeners = Listeners::bind(&[address]).await.map_err(|e| failed(e.to_string()))?;
        Ok(Self { listeners, sources: Arc::new(sources) })
    }
}

#[async_trait]
impl Component for MetricsApi {
    async fn start(self: Arc<Self>, tasks: &TaskScope) -> Result<(), StartError> {
        for listener in self.listeners.take() {
            tracing::info!(target: "observations", "stats collection enabled on {}", listener.address());
            let limits = Limits { connections: CONNECTIONS_MAX, ..Limits::default() };
            server::serve(listener, limits, Arc::clone(&self.sources), tasks);
        }
        Ok(())
    }

    async fn shutdown(&self) {
        drop(self.listeners.take());
    }
}

impl Api for MetricsApi {
    fn listen_addrs(&self) -> Vec<Multiaddr> {
        self.listeners.addresses().to_vec()
    }
}

impl Handler for Sources {
    const ANSWERS_HALF_CLOSED: bool = true;

    async fn handle(self: Arc<Self>, _from: Arc<str>, request: Request<RequestBody>) -> Response<ResponseBody> {
        if request.method() != Method::GET || request.uri().path() != "/metrics" {
            let mut response = Response::new(server::buffered("404 page not found\n"));
            *response.status_mut() = StatusCode::NOT_FOUND;
            return response;
        }
        let mut response = Response::new(server::buffered(self.page().await));
        let kind = HeaderValue::from_static("text/plain; version=0.0.4; charset=utf-8; escaping=underscores");
        response.headers_mut().insert(CONTENT_TYPE, kind);
        response
    }
}

impl Sources {
    /// Pins without enough copies, and the progress of this peer's draining.
    async fn copies(&self, page: &mut Page) {
        if let Ok(below) = self.rpc.call::<Cluster::Copies>(Target::Local, ()).await {
            let help = "Pins that are allocated to fewer present peers than their minimum";
            page.single("ipfscluster_pins_below_minimum", "gauge", help, below.pins);
            let help = "Pins that are allocated to no present peer";
            page.single("ipfscluster_pins_without_copy", "gauge", help, below.without_copy);
        }
        if let Ok(drain) = self.rpc.call::<Cluster::DrainProgress>(Target::Local, ()).await {
            let help = "Whether this peer is draining: 0 no, 1 yes, 2 it is drained";
            page.single("ipfscluster_drain_state", "gauge", help, drain.state as u8);
            let help = "Pins that this peer must hand over before it is drained";
            page.single("ipfscluster_drain_pins_left", "gauge", help, drain.pins_left);
            let help = "Known size in bytes of the pins that remain to be drained";
            page.single("ipfscluster_drain_bytes_left", "gauge", help, drain.bytes_left);
        }
    }

    async fn page(&self) -> String {
        let mut page = Page::default();
        self.pins(&mut page).await;
        self.counted(&mut page);
        self.disk(&mut page).await;
        self.store(&mut page);
        self.calls(&mut page);
        self.requests(&mut page);
        self.daemon_calls(&mut page);
        process::write(&mut page);
        page.0
    }

    /// The pinset, and the pins of this peer that are not pinned yet.
    async fn pins(&self, page: &mut Page) {
        if let Ok(state) = self.rpc.call::<Cluster::StateDigest>(Target::Local, ()).await {
            page.single("ipfscluster_pins", "gauge", "Total number of cluster pins", state.pins);
            let help = "First 48 bits of the pinset digest; equal on peers with the same pinset";
            page.single("ipfscluster_pinset_digest", "gauge", help, state.digest.short());
            self.copies(page).await;
        }
        if let Ok(queue) = self.rpc.call::<PinTracker::PinQueueSize>(Target::Local, ()).await {
            page.single("ipfscluster_pin_queue_length", "gauge", "Operations waiting to start", queue);
        }
        // Zeros would look as if everything was pinned.
        let Ok(attention) = self.attention().await else { return };
        let count = |status: TrackerStatus| attention.iter().filter(|item| item.status.status == status).count();
        let named = [
            ("pin_queued", TrackerStatus::PIN_QUEUED, "Current number of pins queued for pinning"),
            ("pinning", TrackerStatus::PINNING, "Current number of pins currently pinning"),
            ("pin_error", TrackerStatus::PIN_ERROR, "Current number of pins in pin_error state"),
        ];
        for (name, status, help) in named {
            page.single(&format!("ipfscluster_pins_{name}"), "gauge", help, count(status));
        }
        let help = "Pins allocated to this peer that are not pinned yet";
        page.single(
            "ipfscluster_pins_missing",
            "gauge",
            help,
            named.map(|(_, status, _)| count(status)).iter().sum::<usize>(),
        );
        let progress = || attention.iter().filter_map(|item| item.status.progress);
        let help = "Blocks fetched for pins in progress";
        page.single("ipfscluster_pins_pinning_blocks", "gauge", help, progress().map(|p| p.blocks).sum::<u64>());
        let help = "Bytes fetched for pins in progress, if the IPFS daemon reports them";
        page.single("ipfscluster_pins_pinning_bytes", "gauge", help, progress().map(|p| p.bytes).sum::<u64>());
        let now = self.clock.now().wall;
        let queued = attention.iter().filter(|item| item.status.status == TrackerStatus::PIN_QUEUED);
        let oldest = queued.map(|item| now.saturating_since(item.status.timestamp).as_secs()).max().unwrap_or(0);
        let help = "How long the oldest queued pin has been waiting";
        page.single("ipfscluster_pin_queue_oldest_seconds", "gauge", help, oldest);
    }

    /// The pins of this peer that are queued, being pinned, or failed.
    async fn attention(&self) -> Result<Vec<PinInfo>, RpcError> {
        let filter = TrackerStatus::PIN_QUEUED | TrackerStatus::PINNING | TrackerStatus::PIN_ERROR;
        let mut pages = self.rpc.stream::<Cluster::StatusAllLocal>(Target::Local, filter);
        let mut items = Vec::new();
        while let Some(more) = pages.next().await {
            items.extend(more?);
            if items.len() >= ITEMS_MAX {
                items.truncate(ITEMS_MAX);
                break;
            }
        }
        Ok(items)
    }

    fn counted(&self, page: &mut Page) {
        let m = &self.metrics;
        page.single("ipfscluster_pins_ipfs_pins", "gauge", "Current number of items pinned on IPFS", m.ipfs_pins.get());
        for (name, help, counter) in [
            ("pins_pin_add", "Total number of IPFS pin requests", &m.pin_adds),
            ("pins_pin_add_errors", "Total number of failed pin requests", &m.pin_add_errors),
            ("blocks_put", "Total number of blocks/put requests", &m.block_puts),
            ("blocks_added", "Total number of blocks added", &m.blocks_added),
            ("blocks_added_size", "Total size of blocks added in bytes", &m.blocks_added_bytes),
            ("blocks_put_errors", "Total number of block/put errors", &m.block_put_errors),
            ("webhook_events_delivered", "Events that the receivers of webhooks accepted", &m.webhooks_delivered),
            ("webhook_errors", "Failed attempts to deliver an event to a webhook", &m.webhook_errors),
            ("webhook_events_skipped", "Events that were never delivered to a webhook", &m.webhooks_skipped),
        ] {
            page.single(&format!("ipfscluster_{name}"), "counter", help, counter.get());
        }
    }

    /// The latest metric of this peer's disk informer.
    async fn disk(&self, page: &mut Page) {
        for name in ["freespace", "reposize"] {
            let latest = self.rpc.call::<PeerMonitor::LatestMetrics>(Target::Local, name.to_owned()).await;
            let mine = latest.unwrap_or_default().into_iter().find(|metric| metric.peer == self.rpc.me());
            if let Some(mine) = mine {
                let help = "The metric value weight issued by disk informer";
                return page.single("ipfscluster_informer_disk", "gauge", help, mine.weight);
            }
        }
    }

    /// The datastore, and how far this peer's pinset is behind.
    fn store(&self, page: &mut Page) {
        let m = &self.metrics;
        let help = "Disk space in bytes used by the datastore, which holds the pinset and the tracker's index";
        page.single("ipfscluster_datastore_disk_bytes", "gauge", help, (self.store_bytes)());
        for (name, help, seen) in [
            ("datastore_write_duration_seconds", "Duration of datastore writes", &m.store_writes),
            ("datastore_sync_duration_seconds", "Duration of datastore syncs to disk", &m.store_syncs),
            (
                "crdt_convergence_seconds",
                "Time from learning of a new pinset head to having all its ancestors",
                &m.convergence,
            ),
        ] {
            let name = format!("ipfscluster_{name}");
            page.family(&name, "histogram", help);
            page.histogram(&name, "", &seen.get(), SECONDS);
        }
        let help = "How long this peer has been fetching the oldest incomplete pinset head";
        page.single("ipfscluster_crdt_lag_seconds", "gauge", help, m.lag(self.clock.now().mono).as_secs_f64());
        let help = "Changes and events queued for the pinset writer";
        page.single("ipfscluster_crdt_queue_length", "gauge", help, m.writer_queue.get());
        if let Some((dropped, rejected)) = self.spans_lost.as_ref().map(|lost| lost()) {
            let help = "Trace spans dropped because the queue was full or the collector could not be reached";
            page.single("ipfscluster_trace_spans_dropped", "counter", help, dropped);
            page.single(
                "ipfscluster_trace_spans_rejected",
                "counter",
                "Trace spans that the collector rejected",
                rejected,
            );
        }
    }

    fn requests(&self, page: &mut Page) {
        let requests = self.metrics.requests();
        let name = "ipfscluster_http_request_duration_seconds";
        page.family(
            name,
            "histogram",
            "Time from a request to an API, the IPFS proxy or the gateway until its response begins",
        );
        let (mut all, mut by_method, mut by_status) = (Distribution::of(&TIMES), BTreeMap::new(), BTreeMap::new());
        for (kind, seen) in &requests {
            let labels =
                format!("route=\"{}\",method=\"{}\",status=\"{}\"", kind.route, quoted(&kind.method), kind.status);
            page.histogram(name, &labels, seen, SECONDS);
            all.merge(seen);
            *by_method.entry(kind.method.clone()).or_insert(0) += seen.count;
            *by_status.entry(kind.status).or_insert(0) += seen.count;
        }
        let prefix = "ipfscluster_opencensus_io_http_server";
        let help = "Count of HTTP requests started";
        page.single(&format!("{prefix}_request_count"), "counter", help, all.count);
        let name = format!("{prefix}_request_count_by_method");
        page.family(&name, "counter", "Server request count by HTTP method");
        by_method.iter().for_each(|(m, n)| page.sample(&name, &format!("http_method=\"{}\"", quoted(m)), n));
        let name = format!("{prefix}_response_count_by_status_code");
        page.family(&name, "counter", "Server response count by status code");
        by_status.iter().for_each(|(s, n)| page.sample(&name, &format!("http_status=\"{s}\""), n));
        let name = format!("{prefix}_latency");
        page.family(&name, "histogram", "Latency distribution of HTTP requests");
        page.histogram(&name, "", &all, MILLISECONDS);
        for (what, help, seen) in [
            ("request", "Size distribution of HTTP request body", &self.metrics.request_bytes),
            ("response", "Size distribution of HTTP response body", &self.metrics.response_bytes),
        ] {
            let name = format!("{prefix}_{what}_bytes");
            page.family(&name, "histogram", help);
            page.histogram(&name, "", &seen.get(), 1.0);
        }
        let help = "HTTP requests in flight";
        page.single("ipfscluster_http_requests_in_flight", "gauge", help, self.metrics.requests_in_flight.get());
    }

    /// Requests to the IPFS daemon. All of them use `POST`.
    fn daemon_calls(&self, page: &mut Page) {
        let calls = self.metrics.daemon_calls();
        let prefix = "ipfscluster_opencensus_io_http_client";
        let labels = |status: &u16| format!("http_client_method=\"POST\",http_client_status=\"{status}\"");
        let by = "by HTTP method and response status";
        let name = format!("{prefix}_completed_count");
        page.family(&name, "counter", &format!("Count of completed requests, {by}"));
        calls.iter().for_each(|(status, seen)| page.sample(&name, &labels(status), seen.times.count));
        let of_times: fn(&DaemonCalls) -> &Distribution = |seen| &seen.times;
        for (what, help, of, unit) in [
            ("roundtrip_latency", "End-to-end latency", of_times, MILLISECONDS),
            ("sent_bytes", "Total bytes sent in request body (not including headers)", |seen| &seen.sent, 1.0),
            ("received_bytes", "Total bytes received in response bodies", |seen| &seen.received, 1.0),
        ] {
            let name = format!("{prefix}_{what}");
            page.family(&name, "histogram", &format!("{help}, {by}"));
            calls.iter().for_each(|(status, seen)| page.histogram(&name, &labels(status), of(seen), unit));
        }
    }

    fn calls(&self, page: &mut Page) {
        let calls = self.metrics.calls();
        let of = |side| calls.iter().filter(move |(kind, _)| kind.side == side);
        let name = "ipfscluster_rpc_asked_duration_seconds";
        page.family(name, "histogram", "Duration of RPC calls to other peers; for streams, until the last item");
        for (kind, seen) in of(CallSide::Asked) {
            let labels = format!("method=\"{}\",result=\"{}\"", kind.method, if kind.done { "ok" } else { "error" });
            page.histogram(name, &labels, seen, SECONDS);
        }
        let mut by_method: BTreeMap<&str, Distribution> = BTreeMap::new();
        let none = || Distribution::of(&SHORT_TIMES);
        of(CallSide::Answered).for_each(|(kind, seen)| by_method.entry(kind.method).or_insert_with(none).merge(seen));
        let prefix = "ipfscluster_gorpc_libp2p_io_server";
        let labels = |method: &str| format!("gorpc_server_method=\"{method}\"");
        let name = format!("{prefix}_completed_rpcs");
        page.family(&name, "counter", "Count of completed incoming RPC calls");
        by_method.iter().for_each(|(method, seen)| page.sample(&name, &labels(method), seen.count));
        let name = format!("{prefix}_server_latency");
        page.family(&name, "histogram", "Latency distribution of incoming RPC calls in milliseconds");
        by_method.iter().for_each(|(method, seen)| page.histogram(&name, &labels(method), seen, MILLISECONDS));
        let bytes = self.metrics.bytes();
        let name = format!("{prefix}_received_bytes_per_rpc");
        page.family(&name, "histogram", "Distribution of bytes received per incoming RPC call, by method");
        bytes.iter().for_each(|(method, seen)| page.histogram(&name, &labels(method), &seen.received, 1.0));
        let name = format!("{prefix}_sent_bytes_per_rpc");
        page.family(&name, "histogram", "Distribution of bytes sent per incoming RPC call, by method");
        bytes.iter().for_each(|(method, seen)| page.histogram(&name, &labels(method), &seen.sent, 1.0));
        let name = "ipfscluster_rpc_in_flight";
        page.family(name, "gauge", "Incoming and outgoing RPC calls in flight");
        page.sample(name, "side=\"asked\"", self.metrics.calls_asking.get());
        page.sample(name, "side=\"answered\"", self.metrics.calls_answering.get());
    }
}
