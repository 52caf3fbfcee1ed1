//! Informers: measure this peer, and return the results as metrics.

pub mod disk;
pub mod numpin;
pub mod pinqueue;
pub mod tags;

use cluster_component::config::ConfigError;
use cluster_component::ports::Clock;
use cluster_types::{GoDuration, Metric, PeerId, Timestamp};

/// A valid metric of this peer, without a value yet. It expires after `ttl`.
fn metric(name: &str, peer: PeerId, clock: &dyn Clock, ttl: GoDuration) -> Metric {
    Metric {
        name: name.to_owned(),
        peer,
        value: String::new(),
        expire: clock.now().wall.saturating_add(ttl.get()),
        valid: true,
        weight: 0,
        partitionable: false,
        received_at: Timestamp::ZERO,
    }
}

/// Checks the key `metric_ttl` in the section of an informer. The text is the reference's.
fn check_ttl(section: &str, ttl: GoDuration) -> Result<(), ConfigError> {
    let key = format!("{section}.metric_ttl");
    if ttl.0 > 0 { Ok(()) } else { Err(ConfigError::new(&*key, format!("{key} is invalid"))) }
}

/// The default lifetime of the metrics of every informer.
const TTL: GoDuration = GoDuration::from_secs(30);
