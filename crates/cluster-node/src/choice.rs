//! Chooses the implementation of each component: the one whose section the configuration contains.

use cluster_component::component::{GcRootsPort, IpfsConnector, PinAllocator, State};
use cluster_component::config::{ComponentConfig, ConfigError, Document, Environment, Section};
use cluster_component::content::Content;
use cluster_component::errors::{StartError, StateError};
use cluster_component::metrics::Metrics;
use cluster_component::ports::LocalBlocks;
use cluster_component::rpc::Rpc;
use cluster_datastore::MemoryStore;
use cluster_embedded::{Embedded, EmbeddedConfig};
use cluster_ipfs::{IpfsHttp, IpfsHttpConfig};
use cluster_peer::allocator::balanced::{BalancedAllocator, BalancedConfig};
use cluster_peer::allocator::by_metric::{AscendConfig, DescendConfig, MetricAllocator};
use cluster_peer::pintracker::{self, MapTrackerConfig, StatelessConfig, TrackerComponent, maptracker, stateless};
use cluster_peer::state::dsstate::{DsState, DsStateConfig};
use cluster_peer::state::mapstate::MapStateConfig;
use cluster_types::Multiaddr;
use cluster_types::store::Datastore;
use std::sync::Arc;

/// The IPFS daemon of the peer.
#[derive(Debug, Clone, PartialEq)]
#[allow(clippy::large_enum_variant)] // There is one in a process.
pub enum ConnectorChoice {
    /// A Kubo, in a process of its own.
    IpfsHttp(IpfsHttpConfig),
    /// The IPFS node that is part of this process.
    Embedded(EmbeddedConfig),
}

/// A connector, and what the embedded node offers in addition. With a Kubo, all optional parts are `None`.
#[allow(missing_debug_implementations)] // Its parts are traits that need not implement `Debug`.
pub(crate) struct BuiltConnector {
    pub(crate) connector: Arc<dyn IpfsConnector>,
    /// The address at which the gateway should listen, and what it serves.
    pub(crate) gateway: Option<(Multiaddr, Arc<dyn Content>)>,
    /// The content of the embedded node. A Kubo is asked for its content directly.
    pub(crate) content: Option<Arc<dyn Content>>,
    /// The blocks that other peers can fetch. A Kubo serves its blocks itself.
    pub(crate) blocks: Option<Arc<dyn LocalBlocks>>,
}

impl ConnectorChoice {
    /// Returns the one whose section is present, or `ipfshttp` if there is none.
    ///
    /// # Errors
    /// When both sections are present, or the section is invalid.
    pub(crate) fn read(document: &Document, environment: &Environment) -> Result<Self, ConfigError> {
        let keys = [IpfsHttpConfig::KEY, EmbeddedConfig::KEY];
        Ok(match one_of(document, Section::IpfsConnector, &keys)? {
            Some(EmbeddedConfig::KEY) => Self::Embedded(document.load(environment)?.config),
            _ => Self::IpfsHttp(document.load(environment)?.config),
        })
    }

    pub(crate) fn store(&self, document: &mut Document) {
        match self {
            Self::IpfsHttp(config) => document.store(config),
            Self::Embedded(config) => document.store(config),
        }
    }

    /// Returns the address of the daemon, to show it to users.
    #[must_use]
    pub fn address(&self) -> &str {
        match self {
            Self::IpfsHttp(config) => &config.node_multiaddress,
            Self::Embedded(_) => "in this process",
        }
    }

    pub(crate) fn build(
        &self,
        rpc: Rpc,
        gc_roots: GcRootsPort,
        metrics: Arc<Metrics>,
        folder: &crate::folder::Folder,
        embedded: cluster_embedded::Parts,
    ) -> Result<BuiltConnector, StartError> {
        match self.clone() {
            Self::IpfsHttp(config) => {
                let parts = cluster_ipfs::Parts { rpc, gc_roots: Some(gc_roots), clock: embedded.clock, metrics };
                let connector = Arc::new(IpfsHttp::new(config, parts)?.in_folder(folder.path().to_owned()));
                Ok(BuiltConnector { connector, gateway: None, content: None, blocks: None })
            }
            Self::Embedded(config) => {
                let address = config.gateway();
                let node = Embedded::open(config, embedded)?;
                let gateway = address.map(|address| (address, node.gateway_content()));
                let (content, blocks) = (Some(node.content()), Some(node.blocks()));
                Ok(BuiltConnector { connector: Arc::new(node), gateway, content, blocks })
            }
        }
    }
}

impl Default for ConnectorChoice {
    fn default() -> Self {
        Self::IpfsHttp(IpfsHttpConfig::default())
    }
}

/// The tracker.
#[derive(Debug, Clone, PartialEq)]
pub enum TrackerChoice {
    /// It keeps its index in the datastore.
    Stateless(StatelessConfig),
    /// It keeps its index in memory.
    Map(MapTrackerConfig),
}

impl TrackerChoice {
    /// Returns `maptracker` if only its section is present. Files that the reference wrote before 0.12 have both
    /// sections, and mean `stateless`.
    ///
    /// # Errors
    /// When the section is invalid.
    pub(crate) fn read(document: &Document, environment: &Environment) -> Result<Self, ConfigError> {
        let has = |key| document.has(Section::PinTracker, key);
        Ok(if has(MapTrackerConfig::KEY) && !has(StatelessConfig::KEY) {
            Self::Map(document.load(environment)?.config)
        } else {
            Self::Stateless(document.load(environment)?.config)
        })
    }

    pub(crate) fn store(&self, document: &mut Document) {
        match self {
            Self::Stateless(config) => document.store(config),
            Self::Map(config) => document.store(config),
        }
    }

    pub(crate) fn build(&self, parts: pintracker::Parts) -> TrackerComponent {
        match self {
            Self::Stateless(config) => stateless(config, parts),
            Self::Map(config) => maptracker(config, parts),
        }
    }
}

impl Default for TrackerChoice {
    fn default() -> Self {
        Self::Stateless(StatelessConfig::default())
    }
}

/// The allocator.
#[derive(Debug, Clone, PartialEq)]
pub enum AllocatorChoice {
    /// Groups the peers by one metric after the other, and spreads the pins evenly over the groups.
    Balanced(BalancedConfig),
    /// Prefers peers with the smallest value of the metric.
    Ascend(AscendConfig),
    /// Prefers peers with the largest value of the metric.
    Descend(DescendConfig),
}

impl AllocatorChoice {
    /// Returns the one whose section is present. If there is none, it is `balanced` by free space alone, as in the
    /// reference. New files have another default.
    ///
    /// # Errors
    /// When several sections are present, or the section is invalid.
    pub(crate) fn read(document: &Document, environment: &Environment) -> Result<Self, ConfigError> {
        let keys = [BalancedConfig::KEY, AscendConfig::KEY, DescendConfig::KEY];
        Ok(match one_of(document, Section::Allocator, &keys)? {
            Some(BalancedConfig::KEY) => Self::Balanced(document.load(environment)?.config),
            Some(AscendConfig::KEY) => Self::Ascend(document.load(environment)?.config),
            Some(DescendConfig::KEY) => Self::Descend(document.load(environment)?.config),
            _ => Self::Balanced(BalancedConfig { allocate_by: vec!["freespace".into()] }),
        })
    }

    pub(crate) fn store(&self, document: &mut Document) {
        match self {
            Self::Balanced(config) => document.store(config),
            Self::Ascend(config) => document.store(config),
            Self::Descend(config) => document.store(config),
        }
    }

    pub(crate) fn build(&self) -> Arc<dyn PinAllocator> {
        match self.clone() {
            Self::Balanced(config) => Arc::new(BalancedAllocator::new(config)),
            Self::Ascend(config) => Arc::new(MetricAllocator::from(config)),
            Self::Descend(config) => Arc::new(MetricAllocator::from(config)),
        }
    }
}

impl Default for AllocatorChoice {
    fn default() -> Self {
        Self::Balanced(BalancedConfig::default())
    }
}

/// Where raft keeps the pinset. (The crdt always keeps it in the datastore.)
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum StateChoice {
    /// In the datastore.
    #[default]
    Ds,
    /// In memory.
    Map,
}

impl StateChoice {
    /// Returns the one whose section is present, or `dsstate` if there is none.
    ///
    /// # Errors
    /// When both sections are present, or the consensus cannot use this one.
    pub(crate) fn read(document: &Document, raft: bool) -> Result<Self, ConfigError> {
        match one_of(document, Section::State, &[DsStateConfig::KEY, MapStateConfig::KEY])? {
            Some(MapStateConfig::KEY) if raft => Ok(Self::Map),
            Some(MapStateConfig::KEY) => {
                let text = "state.mapstate requires consensus raft: the crdt keeps its pins in the datastore. Remove \
                            the section state, or choose raft";
                Err(ConfigError::new("state.mapstate", text))
            }
            _ => Ok(Self::Ds),
        }
    }

    pub(crate) fn store(self, document: &mut Document) {
        if self == Self::Map {
            document.store(&MapStateConfig::default());
        }
    }

    /// # Errors
    /// When the datastore cannot be read.
    pub(crate) fn build(self, store: &Arc<dyn Datastore>) -> Result<Arc<dyn State>, StateError> {
        Ok(match self {
            Self::Ds => Arc::new(DsState::open(Arc::clone(store))?),
            Self::Map => Arc::new(DsState::empty(MemoryStore::volatile())),
        })
    }
}

/// Returns which of these components the section contains. Other components in the section are ignored. It is an error
/// if there is more than one.
pub(crate) fn one_of<'a>(
    document: &Document,
    section: Section,
    keys: &[&'a str],
) -> Result<Option<&'a str>, ConfigError> {
    let there: Vec<&str> = keys.iter().copied().filter(|key| document.has(section, key)).collect();
    match there.as_slice() {
        [] => Ok(None),
        [one] => Ok(Some(one)),
        several => {
            let text = format!("{} contains {}: keep one of them", section.name(), several.join(" and "));
            Err(ConfigError::new(section.name(), text))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn document(text: &str) -> Document {
        Document::parse(text).expect("JSON")
    }

    fn none() -> Environment {
        Environment::default()
    }

    #[test]
    fn the_section_that_is_present_selects_the_implementation() {
        let file =
            document(r#"{"pin_tracker": {"maptracker": {"concurrent_pins": 3}}, "allocator": {"descendalloc": {}}}"#);
        let tracker = TrackerChoice::read(&file, &none()).expect("a tracker");
        assert!(matches!(&tracker, TrackerChoice::Map(config) if config.0.concurrent_pins == 3));
        assert_eq!(AllocatorChoice::read(&file, &none()), Ok(AllocatorChoice::Descend(DescendConfig::default())));

        let mut written = Document::new();
        tracker.store(&mut written);
        assert_eq!(TrackerChoice::read(&written, &none()), Ok(tracker));
    }

    /// Old peers and the followers of their clusters must be able to start with such a file.
    #[test]
    fn an_old_file_with_both_trackers_selects_stateless() {
        let file = document(r#"{"pin_tracker": {"maptracker": {"concurrent_pins": 15}, "stateless": {}}}"#);
        assert_eq!(TrackerChoice::read(&file, &none()), Ok(TrackerChoice::default()));
    }

    #[test]
    fn without_a_section_the_choice_matches_the_reference() {
        let empty = document("{}");
        assert_eq!(TrackerChoice::read(&empty, &none()), Ok(TrackerChoice::default()));
        let by_space = BalancedConfig { allocate_by: vec!["freespace".into()] };
        assert_eq!(AllocatorChoice::read(&empty, &none()), Ok(AllocatorChoice::Balanced(by_space)));
    }

    #[test]
    fn the_daemon_is_a_kubo_unless_the_file_names_the_embedded_node() {
        let file = document(r#"{"ipfs_connector": {"embedded": {"storage_max": "5GB"}}}"#);
        let chosen = ConnectorChoice::read(&file, &none()).expect("a connector");
        // Only newly written files have a grace period.
        let unpin_grace = cluster_types::GoDuration(0);
        let wanted = EmbeddedConfig { storage_max: "5GB".into(), unpin_grace, ..EmbeddedConfig::default() };
        assert_eq!(chosen, ConnectorChoice::Embedded(wanted));

        let mut written = Document::new();
        chosen.store(&mut written);
        assert_eq!(ConnectorChoice::read(&written, &none()), Ok(chosen));

        let kubo = document(r#"{"ipfs_connector": {"ipfshttp": {"node_multiaddress": "/ip4/10.0.0.1/tcp/5001"}}}"#);
        let chosen = ConnectorChoice::read(&kubo, &none()).expect("a connector");
        assert_eq!(chosen.address(), "/ip4/10.0.0.1/tcp/5001");

        let both = document(r#"{"ipfs_connector": {"ipfshttp": {}, "embedded": {}}}"#);
        let error = ConnectorChoice::read(&both, &none()).expect_err("two connectors");
        assert_eq!(error.message, "ipfs_connector contains ipfshttp and embedded: keep one of them");
    }

    #[test]
    fn two_components_of_one_kind_are_rejected_by_name() {
        let file = document(r#"{"allocator": {"balanced": {}, "ascendalloc": {}}}"#);
        let error = AllocatorChoice::read(&file, &none()).expect_err("two allocators");
        assert_eq!(error.message, "allocator contains balanced and ascendalloc: keep one of them");
    }

    #[test]
    fn a_state_that_the_consensus_cannot_use_is_explained() {
        let file = document(r#"{"state": {"mapstate": {}}}"#);
        assert_eq!(StateChoice::read(&file, true), Ok(StateChoice::Map));
        let error = StateChoice::read(&file, false).expect_err("crdt");
        assert!(error.message.contains("requires consensus raft"), "{}", error.message);
        assert_eq!(StateChoice::read(&document("{}"), true), Ok(StateChoice::Ds));
    }

    /// As in the reference, a peer must start with such a file.
    #[test]
    fn an_allocator_without_settings_uses_its_default() {
        let file = document(r#"{"allocator": {"balanced": {"allocate_by": []}}}"#);
        assert_eq!(AllocatorChoice::read(&file, &none()), Ok(AllocatorChoice::default()));
    }
}
