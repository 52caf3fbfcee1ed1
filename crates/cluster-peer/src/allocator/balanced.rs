//! The allocator `balanced`, which spreads the copies of a pin over groups of peers, and its configuration (section
//! `allocator.balanced`).

use cluster_component::component::{AllocationRequest, PinAllocator};
use cluster_component::config::{ComponentConfig, ConfigError, Section};
use cluster_component::errors::AllocationError;
use cluster_core::allocate::balanced::order;
use cluster_core::allocate::lot;
use cluster_types::{MetricName, PeerId};
use serde::{Deserialize, Deserializer, Serialize};

/// The metrics by which peers are grouped.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BalancedConfig {
    /// The metrics by which pins are spread. Peers are grouped by the first metric, then by the next. If the list is
    /// empty: `tag:group`, then `freespace`.
    #[serde(deserialize_with = "metrics")]
    pub allocate_by: Vec<MetricName>,
}

impl Default for BalancedConfig {
    fn default() -> Self {
        Self { allocate_by: vec!["tag:group".into(), "freespace".into()] }
    }
}

impl ComponentConfig for BalancedConfig {
    const SECTION: Section = Section::Allocator;
    const KEY: &'static str = "balanced";

    fn validate(&self) -> Result<(), ConfigError> {
        Ok(())
    }
}

/// As in the reference: an empty list means the default.
fn metrics<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<MetricName>, D::Error> {
    let given = Vec::deserialize(deserializer)?;
    Ok(if given.is_empty() { BalancedConfig::default().allocate_by } else { given })
}

/// The allocator `balanced`.
#[derive(Debug)]
pub struct BalancedAllocator(BalancedConfig);

impl BalancedAllocator {
    /// An allocator that groups and sorts by the configured metrics.
    #[must_use]
    pub fn new(config: BalancedConfig) -> Self {
        Self(config)
    }
}

impl PinAllocator for BalancedAllocator {
    fn key(&self) -> &'static str {
        "balanced"
    }

    fn needs(&self) -> &[MetricName] {
        &self.0.allocate_by
    }

    fn allocate(&self, request: &AllocationRequest<'_>) -> Result<Vec<PeerId>, AllocationError> {
        let by = &self.0.allocate_by;
        let lot = |peer: &PeerId| lot(request.cid, peer);
        let AllocationRequest { current, priority, candidates, .. } = *request;
        let mut peers = order(by, priority, &[current], lot);
        peers.extend(order(by, candidates, &[current, priority], lot));
        Ok(peers)
    }
}
