//! The components behind allocations: informers measure peers, the monitor shares their metrics, and an allocator ranks
//! them.

use super::Component;
use crate::errors::{AllocationError, NetError};
use async_trait::async_trait;
use cluster_types::{Alert, Cid, Metric, MetricName, PeerId, PingValue};
use futures::stream::BoxStream;
use std::collections::{BTreeMap, BTreeSet};

/// Collects the metrics of all peers.
#[async_trait]
pub trait PeerMonitor: Component {
    /// Publishes a metric of this peer to all peers.
    ///
    /// # Errors
    /// When the network is not running.
    async fn publish(&self, metric: Metric) -> Result<(), NetError>;

    /// Stores a metric that was received.
    fn log_metric(&self, metric: Metric);

    /// The latest metric of this name of each peer, if it is valid and has not expired.
    fn latest(&self, name: &str) -> BTreeMap<PeerId, Metric>;

    /// The peers of [`latest`](Self::latest), without their metrics.
    fn senders(&self, name: &str) -> BTreeSet<PeerId> {
        self.latest(name).into_keys().collect()
    }

    /// The latest metric of this name of one peer, valid or not.
    fn latest_for(&self, name: &str, peer: &PeerId) -> Option<Metric>;

    /// The information in the latest ping of a peer. The fields are empty if there was none.
    fn latest_ping(&self, peer: &PeerId) -> PingValue {
        self.latest_for("ping", peer).and_then(|ping| serde_json::from_str(&ping.value).ok()).unwrap_or_default()
    }

    /// The names of all metrics that were received.
    fn names(&self) -> BTreeSet<MetricName>;

    /// Alerts from now on. Bounded: when the reader is too slow, the oldest are dropped.
    fn alerts(&self) -> BoxStream<'static, Alert>;
}

/// Measures something at this peer, such as free space. Allocators choose peers by these metrics.
#[async_trait]
pub trait Informer: Send + Sync + 'static {
    /// Its key in the configuration, such as `disk`.
    fn key(&self) -> &'static str;

    /// The current metrics. One that could not be measured is in the list, and marked as invalid.
    async fn metrics(&self) -> Vec<Metric>;
}

/// What an allocator chooses from.
#[derive(Debug, Clone, Copy)]
pub struct AllocationRequest<'a> {
    /// The CID that is to be pinned.
    pub cid: &'a Cid,
    /// Metrics of the peers that it is allocated to already, by the name of the metric, then by peer.
    pub current: &'a BTreeMap<MetricName, BTreeMap<PeerId, Metric>>,
    /// Metrics of the peers that the user asked for.
    pub priority: &'a BTreeMap<MetricName, BTreeMap<PeerId, Metric>>,
    /// Metrics of all other peers.
    pub candidates: &'a BTreeMap<MetricName, BTreeMap<PeerId, Metric>>,
}

/// Decides in which order peers are chosen for a pin. It is a pure function: the same request has the same answer.
pub trait PinAllocator: Send + Sync + 'static {
    /// Its key in the configuration, such as `balanced`.
    fn key(&self) -> &'static str;

    /// The names of the metrics that it needs. A peer that lacks one of them is not chosen.
    fn needs(&self) -> &[MetricName];

    /// All priority peers and candidates, the best first.
    ///
    /// # Errors
    /// When the request is invalid.
    fn allocate(&self, request: &AllocationRequest<'_>) -> Result<Vec<PeerId>, AllocationError>;
}
