//! Metrics for Prometheus: those of the reference, under the same names, and our own.
//!
//! Values are read at the time of the request, except the verdict. Reading order: [`config`], this file (values that no
//! component counts), `health` (the verdict), `exposition` (the text format), `process` (metrics of the process itself).

pub mod config;
mod exposition;
mod health;
mod process;

use async_trait::async_trait;
use cluster_component::component::{Api, Component};
use cluster_component::errors::StartError;
use cluster_component::metrics::Metrics;
use cluster_component::ports::Clock;
use cluster_component::rpc::Accounts;
use cluster_component::rpc::{Cluster, PeerMonitor, PinTracker, Rpc, RpcError, Target};
use cluster_component::tasks::TaskScope;
use cluster_component::worker::{WorkerStatus, Workers};
use cluster_http::server::{self, Handler, Limits, Listeners, RequestBody, ResponseBody};
use cluster_types::user::Usage;
use cluster_types::{Multiaddr, PinInfo, Timestamp, TrackerStatus};
pub use config::MetricsConfig;
use exposition::Page;
use futures::StreamExt;
use health::LastReport;
use http::header::CONTENT_TYPE;
use http::{HeaderValue, Method, Request, Response, StatusCode};
use std::fmt;
use std::sync::Arc;

/// The maximum number of queued, active and failed pins that are counted for one page. If there are more, this number
/// is shown.
const PINS_MAX: usize = 100_000;

/// The maximum number of connections.
const CONNECTIONS_MAX: usize = 64;

/// The sources of the metrics.
#[derive(Clone)]
pub struct Sources {
    /// The counters of the components.
    pub metrics: Arc<Metrics>,
    /// Calls the components of this peer.
    pub rpc: Rpc,
    /// The clock.
    pub clock: Arc<dyn Clock>,
    /// The statuses of the workers.
    pub workers: Workers,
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
    pages: Arc<Pages>,
}

#[derive(Debug)]
struct Pages {
    sources: Sources,
    health: Arc<LastReport>,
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
        Ok(Self { listeners, pages: Arc::new(Pages { sources, health: Arc::default() }) })
    }
}

#[async_trait]
impl Component for MetricsApi {
    async fn start(self: Arc<Self>, tasks: &TaskScope) -> Result<(), StartError> {
        let Pages { sources, health } = &*self.pages;
        health.start(sources.rpc.clone(), &sources.clock, tasks);
        for listener in self.listeners.take() {
            tracing::info!(target: "observations", "stats collection enabled on {}", listener.address());
            let limits = Limits { connections: CONNECTIONS_MAX, ..Limits::default() };
            server::serve(listener, limits, Arc::clone(&self.pages) as _, tasks);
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

impl Handler for Pages {
    const ANSWERS_HALF_CLOSED: bool = true;

    async fn handle(self: Arc<Self>, _from: Arc<str>, request: Request<RequestBody>) -> Response<ResponseBody> {
        if request.method() != Method::GET || request.uri().path() != "/metrics" {
            let mut response = Response::new(server::buffered("404 page not found\n"));
            *response.status_mut() = StatusCode::NOT_FOUND;
            return response;
        }
        let mut response = Response::new(server::buffered(self.sources.page(&self.health).await));
        let kind = HeaderValue::from_static("text/plain; version=0.0.4; charset=utf-8; escaping=underscores");
        response.headers_mut().insert(CONTENT_TYPE, kind);
        response
    }
}

impl Sources {
    async fn users(&self, page: &mut Page) {
        let users = self.rpc.call::<Accounts::Usage>(Target::Local, ()).await.unwrap_or_default();
        let mut add = |name, help, value: fn(&Usage) -> Option<u64>| {
            page.labelled("user", name, help, users.iter().filter_map(|usage| Some((&*usage.user, value(usage)?))))
        };
        add("ipfscluster_user_pins", "Pins of a user", |usage| Some(usage.pins));
        add("ipfscluster_user_bytes", "Bytes of one copy of a user's content", |usage| Some(usage.bytes));
        add("ipfscluster_user_quota_pins", "The most pins of a tenant", |usage| usage.quota_pins);
        add("ipfscluster_user_quota_bytes", "The most bytes of a tenant", |usage| usage.quota_bytes);
    }

    fn workers(&self, page: &mut Page) {
        let workers = self.workers.statuses();
        let mut add = |name, help, value: fn(&WorkerStatus) -> u64| {
            page.labelled("worker", name, help, workers.iter().map(|(worker, status)| (&**worker, value(status))))
        };
        fn seconds(time: Option<Timestamp>) -> u64 {
            time.map_or(0, |time| time.unix_secs().unsigned_abs())
        }
        let help = "When a step of a worker last succeeded, in seconds since 1970; 0 before the first one";
        add("ipfscluster_worker_last_success_timestamp_seconds", help, |status| seconds(status.last_success));
        let help = "When a step of a worker last failed, in seconds since 1970; 0 if none has";
        add("ipfscluster_worker_last_error_timestamp_seconds", help, |status| {
            seconds(status.last_error.as_ref().map(|(at, _)| *at))
        });
        add("ipfscluster_worker_failures", "Steps of a worker that have failed since its last success", |status| {
            status.failures
        });
    }

    /// Pins without enough copies, and the progress of this peer's draining.
    async fn copies(&self, page: &mut Page) {
        if let Ok(below) = self.rpc.call::<Cluster::Copies>(Target::Local, ()).await {
            let help = "Pins that are allocated to fewer present peers than their minimum";
            page.gauge("ipfscluster_pins_below_minimum", help, below.pins as f64);
            let help = "Pins that are allocated to no present peer";
            page.gauge("ipfscluster_pins_without_copy", help, below.without_copy as f64);
        }
        if let Ok(drain) = self.rpc.call::<Cluster::DrainProgress>(Target::Local, ()).await {
            let help = "Whether this peer is draining: 0 no, 1 yes, 2 it is drained";
            page.gauge("ipfscluster_drain_state", help, drain.state as u8 as f64);
            let help = "Pins that this peer must hand over before it is drained";
            page.gauge("ipfscluster_drain_pins_left", help, drain.pins_left as f64);
            let help = "Known size in bytes of the pins that remain to be drained";
            page.gauge("ipfscluster_drain_bytes_left", help, drain.bytes_left as f64);
        }
    }

    async fn page(&self, health: &LastReport) -> String {
        let mut page = Page(self.metrics.registry.gather());
        health.write(&mut page, self.clock.now().mono);
        self.pins(&mut page).await;
        self.disk(&mut page).await;
        self.users(&mut page).await;
        self.store(&mut page);
        self.workers(&mut page);
        process::write(&mut page);
        // Tools list the available metrics by these comments.
        let announced = self.metrics.without_values().into_iter().map(|family| {
            let (name, kind) = (family.name(), format!("{:?}", family.get_field_type()).to_lowercase());
            format!("# HELP {name} {}\n# TYPE {name} {kind}\n", family.help())
        });
        page.text() + &announced.collect::<String>()
    }

    /// The pinset, and the pins of this peer that are not pinned yet.
    async fn pins(&self, page: &mut Page) {
        if let Ok(state) = self.rpc.call::<Cluster::StateDigest>(Target::Local, ()).await {
            page.gauge("ipfscluster_pins", "Total number of cluster pins", state.pins as f64);
            let help = "First 48 bits of the pinset digest; equal on peers with the same pinset";
            page.gauge("ipfscluster_pinset_digest", help, state.digest.short() as f64);
            self.copies(page).await;
        }
        if let Ok(queue) = self.rpc.call::<PinTracker::PinQueueSize>(Target::Local, ()).await {
            page.gauge("ipfscluster_pin_queue_length", "Operations waiting to start", queue as f64);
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
            page.gauge(&format!("ipfscluster_pins_{name}"), help, count(status) as f64);
        }
        let help = "Pins allocated to this peer that are not pinned yet";
        page.gauge(
            "ipfscluster_pins_missing",
            help,
            named.map(|(_, status, _)| count(status)).iter().sum::<usize>() as f64,
        );
        let progress = || attention.iter().filter_map(|item| item.status.progress);
        let help = "Blocks fetched for pins in progress";
        page.gauge("ipfscluster_pins_pinning_blocks", help, progress().map(|p| p.blocks).sum::<u64>() as f64);
        let help = "Bytes fetched for pins in progress, if the IPFS daemon reports them";
        page.gauge("ipfscluster_pins_pinning_bytes", help, progress().map(|p| p.bytes).sum::<u64>() as f64);
        let now = self.clock.now().wall;
        let queued = attention.iter().filter(|item| item.status.status == TrackerStatus::PIN_QUEUED);
        let oldest = queued.map(|item| now.saturating_since(item.status.timestamp).as_secs()).max().unwrap_or(0);
        let help = "How long the oldest queued pin has been waiting";
        page.gauge("ipfscluster_pin_queue_oldest_seconds", help, oldest as f64);
    }

    /// The pins of this peer that are queued, being pinned, or failed.
    async fn attention(&self) -> Result<Vec<PinInfo>, RpcError> {
        let filter = TrackerStatus::PIN_QUEUED | TrackerStatus::PINNING | TrackerStatus::PIN_ERROR;
        let mut pages = self.rpc.stream::<Cluster::StatusAllLocal>(Target::Local, filter);
        let mut items = Vec::new();
        while let Some(more) = pages.next().await {
            items.extend(more?);
            if items.len() >= PINS_MAX {
                items.truncate(PINS_MAX);
                break;
            }
        }
        Ok(items)
    }

    /// The latest metric of this peer's disk informer.
    async fn disk(&self, page: &mut Page) {
        for name in ["freespace", "reposize"] {
            let latest = self.rpc.call::<PeerMonitor::LatestMetrics>(Target::Local, name.to_owned()).await;
            let mine = latest.unwrap_or_default().into_iter().find(|metric| metric.peer == self.rpc.me());
            if let Some(mine) = mine {
                let help = "The metric value weight issued by disk informer";
                return page.gauge("ipfscluster_informer_disk", help, mine.weight as f64);
            }
        }
    }

    /// The datastore, and how far this peer's pinset is behind.
    fn store(&self, page: &mut Page) {
        let m = &self.metrics;
        let help = "Disk space in bytes used by the datastore, which holds the pinset and the tracker's index";
        page.gauge("ipfscluster_datastore_disk_bytes", help, (self.store_bytes)() as f64);
        let help = "How long this peer has been fetching the oldest incomplete pinset head";
        page.gauge("ipfscluster_crdt_lag_seconds", help, m.lag(self.clock.now().mono).as_secs_f64());
        if let Some((dropped, rejected)) = self.spans_lost.as_ref().map(|lost| lost()) {
            let help = "Trace spans dropped because the queue was full or the collector could not be reached";
            page.counter("ipfscluster_trace_spans_dropped", help, dropped as f64);
            page.counter(
                "ipfscluster_trace_spans_rejected",
                "Trace spans that the collector rejected",
                rejected as f64,
            );
        }
    }
}
