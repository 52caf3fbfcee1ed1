//! The state `mapstate`: [`DsState`](super::dsstate::DsState) on a datastore in memory. After a restart, the consensus
//! rebuilds it from its log and its snapshot.

use cluster_component::config::{ComponentConfig, ConfigError, Section};
use serde::{Deserialize, Serialize};

/// Section `state.mapstate`: it has no keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct MapStateConfig {}

impl ComponentConfig for MapStateConfig {
    const SECTION: Section = Section::State;
    const KEY: &'static str = "mapstate";

    fn validate(&self) -> Result<(), ConfigError> {
        Ok(())
    }
}
