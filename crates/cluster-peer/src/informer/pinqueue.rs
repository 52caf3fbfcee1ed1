//! The informer `pinqueue`, which reports how many pins are queued at this peer, and its configuration (section
//! `informer.pinqueue`).

use super::{TTL, check_ttl, metric};
use async_trait::async_trait;
use cluster_component::component::Informer;
use cluster_component::config::{ComponentConfig, ConfigError, Section};
use cluster_component::ports::Clock;
use cluster_component::rpc::{PinTracker, Rpc, Target};
use cluster_types::{GoDuration, Metric};
use serde::{Deserialize, Serialize};
use std::fmt;
use std::sync::Arc;

/// How queues are compared.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PinQueueConfig {
    /// How long a metric is valid. Required, as in the reference. Default `30s`.
    #[serde(default)]
    pub metric_ttl: GoDuration,
    /// Queues whose lengths differ by less than this count as equal; 0: every pin counts. Default in new files 100000.
    #[serde(default)]
    pub weight_bucket_size: i64,
}

impl Default for PinQueueConfig {
    fn default() -> Self {
        Self { metric_ttl: TTL, weight_bucket_size: 100_000 }
    }
}

impl ComponentConfig for PinQueueConfig {
    const SECTION: Section = Section::Informer;
    const KEY: &'static str = "pinqueue";

    fn validate(&self) -> Result<(), ConfigError> {
        check_ttl(Self::KEY, self.metric_ttl)?;
        if self.weight_bucket_size < 0 {
            return Err(ConfigError::new("pinqueue.weight_bucket_size", "pinqueue.WeightBucketSize is invalid"));
        }
        Ok(())
    }
}

/// The informer `pinqueue`.
pub struct PinQueueInformer {
    config: PinQueueConfig,
    rpc: Rpc,
    clock: Arc<dyn Clock>,
}

impl fmt::Debug for PinQueueInformer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PinQueueInformer").field("config", &self.config).finish_non_exhaustive()
    }
}

impl PinQueueInformer {
    /// An informer that asks this peer's tracker.
    #[must_use]
    pub fn new(config: PinQueueConfig, rpc: Rpc, clock: Arc<dyn Clock>) -> Self {
        Self { config, rpc, clock }
    }
}

#[async_trait]
impl Informer for PinQueueInformer {
    fn key(&self) -> &'static str {
        "pinqueue"
    }

    async fn metrics(&self) -> Vec<Metric> {
        let length = self.rpc.call::<PinTracker::PinQueueSize>(Target::Local, ()).await;
        let mut metric = metric("pinqueue", self.rpc.me(), &*self.clock, self.config.metric_ttl);
        match length {
            Ok(length) => {
                let bucket = self.config.weight_bucket_size.max(1);
                metric.value = length.to_string();
                metric.weight = -(i64::try_from(length).unwrap_or(i64::MAX) / bucket);
            }
            Err(_) => metric.valid = false,
        }
        vec![metric]
    }
}
