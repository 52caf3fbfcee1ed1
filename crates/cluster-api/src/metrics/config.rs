//! Section `observations.metrics`.

use cluster_component::config::{ComponentConfig, ConfigError, Section};
use cluster_http::server::check_address;
use cluster_types::{GoDuration, Multiaddr};
use serde::{Deserialize, Serialize};

/// Whether metrics are served, and where.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct MetricsConfig {
    /// Whether metrics are served to Prometheus. Default `false`.
    #[serde(default)]
    pub enable_stats: bool,
    /// The address at which they are served. Required if the section is in the file. Default `/ip4/127.0.0.1/tcp/8888`.
    #[serde(default)]
    pub prometheus_endpoint: String,
    /// Has no effect here: metrics are collected when they are requested.
    pub reporting_interval: GoDuration,
}

impl Default for MetricsConfig {
    fn default() -> Self {
        Self {
            enable_stats: false,
            prometheus_endpoint: "/ip4/127.0.0.1/tcp/8888".into(),
            reporting_interval: GoDuration::from_secs(30),
        }
    }
}

impl MetricsConfig {
    /// Returns the address where metrics are served.
    ///
    /// # Errors
    /// When it is not a multiaddr.
    pub fn endpoint(&self) -> Result<Multiaddr, ConfigError> {
        let wrong = |e| {
            let text = format!("loadMetricsOptions: PrometheusEndpoint multiaddr: {e}");
            ConfigError::new("metrics.prometheus_endpoint", text)
        };
        cluster_types::address::parse(&self.prometheus_endpoint).map_err(wrong)
    }
}

impl ComponentConfig for MetricsConfig {
    const SECTION: Section = Section::Observations;
    const KEY: &'static str = "metrics";

    fn validate(&self) -> Result<(), ConfigError> {
        let endpoint = self.endpoint()?;
        if self.enable_stats {
            check_address(&endpoint).map_err(|error| {
                ConfigError::new("metrics.prometheus_endpoint", format!("metrics.prometheus_endpoint: {error}"))
            })?;
        }
        if self.enable_stats && self.reporting_interval.0 < 0 {
            let text = "metrics.reporting_interval is invalid";
            return Err(ConfigError::new("metrics.reporting_interval", text));
        }
        Ok(())
    }
}
