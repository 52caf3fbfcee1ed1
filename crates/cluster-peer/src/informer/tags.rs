//! The informer `tags`, which reports the tags that the operator gave this peer, and its configuration (section
//! `informer.tags`).

use super::{TTL, check_ttl, metric};
use async_trait::async_trait;
use cluster_component::component::Informer;
use cluster_component::config::{ComponentConfig, ConfigError, Section};
use cluster_component::ports::Clock;
use cluster_types::{GoDuration, Metric, PeerId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

/// The tags that this peer publishes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TagsConfig {
    /// How long a metric is valid. Default `30s`.
    #[serde(default = "ttl")]
    pub metric_ttl: GoDuration,
    /// The tags of this peer. Each is published as a metric `tag:<name>`. Default in new files `group: default`.
    #[serde(default)]
    pub tags: BTreeMap<String, String>,
}

fn ttl() -> GoDuration {
    TTL
}

impl Default for TagsConfig {
    fn default() -> Self {
        Self { metric_ttl: TTL, tags: BTreeMap::from([("group".into(), "default".into())]) }
    }
}

impl ComponentConfig for TagsConfig {
    const SECTION: Section = Section::Informer;
    const KEY: &'static str = "tags";

    fn validate(&self) -> Result<(), ConfigError> {
        check_ttl(Self::KEY, self.metric_ttl)
    }
}

/// The informer `tags`.
pub struct TagsInformer {
    config: TagsConfig,
    me: PeerId,
    clock: Arc<dyn Clock>,
}

impl fmt::Debug for TagsInformer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TagsInformer").field("config", &self.config).finish_non_exhaustive()
    }
}

impl TagsInformer {
    /// An informer that reports the configured tags.
    #[must_use]
    pub fn new(config: TagsConfig, me: PeerId, clock: Arc<dyn Clock>) -> Self {
        Self { config, me, clock }
    }
}

#[async_trait]
impl Informer for TagsInformer {
    fn key(&self) -> &'static str {
        "tags"
    }

    async fn metrics(&self) -> Vec<Metric> {
        let tag = |(key, value): (&String, &String)| Metric {
            value: value.clone(),
            partitionable: true,
            ..metric(&format!("tag:{key}"), self.me, &*self.clock, self.config.metric_ttl)
        };
        if self.config.tags.is_empty() {
            // As in the reference: an invalid metric, which is therefore never published.
            return vec![Metric { valid: false, ..metric("tag:none", self.me, &*self.clock, self.config.metric_ttl) }];
        }
        self.config.tags.iter().map(tag).collect()
    }
}
