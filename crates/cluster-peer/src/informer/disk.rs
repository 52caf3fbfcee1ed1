//! The informer `disk`, which reports the free or the used space of the daemon's repository, and its configuration
//! (section `informer.disk`).

use super::{TTL, check_ttl, metric};
use async_trait::async_trait;
use cluster_component::component::Informer;
use cluster_component::config::{ComponentConfig, ConfigError, Section};
use cluster_component::ports::Clock;
use cluster_component::rpc::{IPFSConnector, Rpc, Target};
use cluster_types::{GoDuration, Metric};
use serde::{Deserialize, Serialize};
use std::fmt;
use std::sync::Arc;

/// Which disk metric is published, and how long it is valid.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskConfig {
    /// How long a metric is valid. Required, as in the reference. Default `30s`.
    #[serde(default)]
    pub metric_ttl: GoDuration,
    /// The metric to publish: `freespace` or `reposize`. Required, as in the reference. Default `freespace`.
    #[serde(default)]
    pub metric_type: String,
}

impl Default for DiskConfig {
    fn default() -> Self {
        Self { metric_ttl: TTL, metric_type: "freespace".into() }
    }
}

impl ComponentConfig for DiskConfig {
    const SECTION: Section = Section::Informer;
    const KEY: &'static str = "disk";

    fn validate(&self) -> Result<(), ConfigError> {
        if !matches!(self.metric_type.as_str(), "freespace" | "reposize") {
            return Err(ConfigError::new("disk.metric_type", "disk.metric_type is invalid: use freespace or reposize"));
        }
        check_ttl(Self::KEY, self.metric_ttl)
    }
}

/// The informer `disk`.
pub struct DiskInformer {
    config: DiskConfig,
    rpc: Rpc,
    clock: Arc<dyn Clock>,
}

impl fmt::Debug for DiskInformer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DiskInformer").field("config", &self.config).finish_non_exhaustive()
    }
}

impl DiskInformer {
    /// An informer that asks this peer's daemon.
    #[must_use]
    pub fn new(config: DiskConfig, rpc: Rpc, clock: Arc<dyn Clock>) -> Self {
        Self { config, rpc, clock }
    }
}

#[async_trait]
impl Informer for DiskInformer {
    fn key(&self) -> &'static str {
        "disk"
    }

    async fn metrics(&self) -> Vec<Metric> {
        let stat = self.rpc.call::<IPFSConnector::RepoStat>(Target::Local, ()).await;
        // Created after the answer, which may take long, so that its lifetime begins now.
        let mut metric = metric(&self.config.metric_type, self.rpc.me(), &*self.clock, self.config.metric_ttl);
        let bytes = |number: u64| i64::try_from(number).unwrap_or(i64::MAX);
        match stat {
            Ok(stat) if self.config.metric_type == "reposize" => {
                metric.value = stat.repo_size.to_string();
                metric.weight = -bytes(stat.repo_size);
            }
            Ok(stat) => match stat.storage_max.checked_sub(stat.repo_size).filter(|free| *free > 0) {
                Some(free) => {
                    metric.value = free.to_string();
                    metric.weight = bytes(free);
                }
                None => {
                    tracing::warn!(used = stat.repo_size, max = stat.storage_max, "the IPFS repository is full");
                    metric.value = "0".into();
                    metric.valid = false;
                }
            },
            Err(error) => {
                tracing::warn!(%error, "cannot get the size of the IPFS repository");
                metric.valid = false;
            }
        }
        vec![metric]
    }
}
