//! The informer `numpin`, which reports how many pins the daemon has, and its configuration (section
//! `informer.numpin`).
//!
//! The reference has this informer in its code, but it cannot be configured there.

use super::{TTL, check_ttl, metric};
use async_trait::async_trait;
use cluster_component::component::Informer;
use cluster_component::config::{ComponentConfig, ConfigError, Section};
use cluster_component::ports::Clock;
use cluster_component::rpc::{IPFSConnector, Rpc, Target};
use cluster_types::{GoDuration, IpfsPinStatus, Metric};
use futures::StreamExt;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::sync::Arc;

/// How long the pin count metric is valid.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NumPinConfig {
    /// How long a metric is valid. Required, as in the other informers. Default `30s`.
    #[serde(default)]
    pub metric_ttl: GoDuration,
}

impl Default for NumPinConfig {
    fn default() -> Self {
        Self { metric_ttl: TTL }
    }
}

impl ComponentConfig for NumPinConfig {
    const SECTION: Section = Section::Informer;
    const KEY: &'static str = "numpin";

    fn validate(&self) -> Result<(), ConfigError> {
        check_ttl(Self::KEY, self.metric_ttl)
    }
}

/// The informer `numpin`.
pub struct NumPinInformer {
    config: NumPinConfig,
    rpc: Rpc,
    clock: Arc<dyn Clock>,
}

impl fmt::Debug for NumPinInformer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NumPinInformer").field("config", &self.config).finish_non_exhaustive()
    }
}

impl NumPinInformer {
    /// An informer that asks this peer's daemon.
    #[must_use]
    pub fn new(config: NumPinConfig, rpc: Rpc, clock: Arc<dyn Clock>) -> Self {
        Self { config, rpc, clock }
    }
}

#[async_trait]
impl Informer for NumPinInformer {
    fn key(&self) -> &'static str {
        "numpin"
    }

    async fn metrics(&self) -> Vec<Metric> {
        let kinds = vec![IpfsPinStatus::Recursive, IpfsPinStatus::Direct];
        let mut pages = self.rpc.stream::<IPFSConnector::PinLs>(Target::Local, kinds);
        let (mut count, mut valid) = (0_usize, true);
        while let Some(page) = pages.next().await {
            match page {
                Ok(pins) => count += pins.len(),
                Err(error) => {
                    tracing::warn!(%error, "cannot count the pins of the IPFS daemon");
                    valid = false;
                    break;
                }
            }
        }
        // A negative weight, as for `pinqueue`: peers with fewer pins are chosen first.
        let weight = -i64::try_from(count).unwrap_or(i64::MAX);
        let metric = metric("numpin", self.rpc.me(), &*self.clock, self.config.metric_ttl);
        vec![Metric { value: count.to_string(), valid, weight, ..metric }]
    }
}
