//! The allocators `ascendalloc` and `descendalloc`, which prefer the peers with the smallest or the largest value of
//! one metric, and their configurations.

use cluster_component::component::{AllocationRequest, PinAllocator};
use cluster_component::config::{ComponentConfig, ConfigError, Section};
use cluster_component::errors::AllocationError;
use cluster_core::allocate::by_metric::{Direction, order};
use cluster_core::allocate::lot;
use cluster_types::{MetricName, PeerId};
use serde::{Deserialize, Serialize};

/// Section `allocator.ascendalloc`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AscendConfig {
    /// The metric by which peers are chosen, those with the lowest numbers first. Default `pinqueue`.
    pub allocate_by: MetricName,
}

impl Default for AscendConfig {
    fn default() -> Self {
        Self { allocate_by: "pinqueue".into() }
    }
}

impl ComponentConfig for AscendConfig {
    const SECTION: Section = Section::Allocator;
    const KEY: &'static str = "ascendalloc";

    fn validate(&self) -> Result<(), ConfigError> {
        Ok(())
    }
}

/// Section `allocator.descendalloc`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DescendConfig {
    /// The metric by which peers are chosen, those with the highest numbers first. Default `freespace`.
    pub allocate_by: MetricName,
}

impl Default for DescendConfig {
    fn default() -> Self {
        Self { allocate_by: "freespace".into() }
    }
}

impl ComponentConfig for DescendConfig {
    const SECTION: Section = Section::Allocator;
    const KEY: &'static str = "descendalloc";

    fn validate(&self) -> Result<(), ConfigError> {
        Ok(())
    }
}

/// Sorts peers by one metric.
#[derive(Debug)]
pub struct MetricAllocator {
    key: &'static str,
    by: [MetricName; 1],
    direction: Direction,
}

impl From<AscendConfig> for MetricAllocator {
    fn from(config: AscendConfig) -> Self {
        Self { key: AscendConfig::KEY, by: [config.allocate_by], direction: Direction::Ascending }
    }
}

impl From<DescendConfig> for MetricAllocator {
    fn from(config: DescendConfig) -> Self {
        Self { key: DescendConfig::KEY, by: [config.allocate_by], direction: Direction::Descending }
    }
}

impl PinAllocator for MetricAllocator {
    fn key(&self) -> &'static str {
        self.key
    }

    fn needs(&self) -> &[MetricName] {
        &self.by
    }

    fn allocate(&self, request: &AllocationRequest<'_>) -> Result<Vec<PeerId>, AllocationError> {
        let [by] = &self.by;
        let lot = |peer: &PeerId| lot(request.cid, peer);
        let mut peers = order(by, request.priority, self.direction, lot);
        peers.extend(order(by, request.candidates, self.direction, lot));
        Ok(peers)
    }
}
