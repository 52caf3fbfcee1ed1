//! The tracker `stateless`: it keeps its index in the datastore. Its memory use does not grow with the pinset, and pins
//! that were queued when the process ended are still queued after the next start.

use super::config::StatelessConfig;
use super::shell::{Memory, Parts, TrackerComponent};
use std::sync::Arc;

/// Creates the tracker. It does nothing until it is started. Its index is in `parts.store`.
#[must_use]
pub fn stateless(config: &StatelessConfig, parts: Parts) -> TrackerComponent {
    let durable = Arc::clone(&parts.store);
    TrackerComponent::new(config.rules(), Memory::Kept, parts, durable)
}
