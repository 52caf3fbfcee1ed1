//! The section of a component in `service.json`.

use super::error::ConfigError;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// The top-level sections of `service.json`, in the order in which they are written.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Section {
    /// The main component. This section is a single object; the others contain one for each component.
    Cluster,
    /// `crdt` or `raft`.
    Consensus,
    /// The APIs for clients.
    Api,
    /// `ipfshttp` or `embedded`.
    IpfsConnector,
    /// States.
    State,
    /// Trackers.
    PinTracker,
    /// Monitors.
    Monitor,
    /// Allocators.
    Allocator,
    /// Informers.
    Informer,
    /// Metrics and tracing.
    Observations,
    /// Stores.
    Datastore,
    /// Webhooks.
    Notifications,
    /// Backups.
    Maintenance,
}

impl Section {
    /// All sections, in the order of the file.
    pub const ALL: [Self; 13] = [
        Self::Cluster,
        Self::Consensus,
        Self::Api,
        Self::IpfsConnector,
        Self::State,
        Self::PinTracker,
        Self::Monitor,
        Self::Allocator,
        Self::Informer,
        Self::Observations,
        Self::Datastore,
        Self::Notifications,
        Self::Maintenance,
    ];

    /// The name of the section in the file.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Section::Cluster => "cluster",
            Section::Consensus => "consensus",
            Section::Api => "api",
            Section::IpfsConnector => "ipfs_connector",
            Section::State => "state",
            Section::PinTracker => "pin_tracker",
            Section::Monitor => "monitor",
            Section::Allocator => "allocator",
            Section::Informer => "informer",
            Section::Observations => "observations",
            Section::Datastore => "datastore",
            Section::Notifications => "notifications",
            Section::Maintenance => "maintenance",
        }
    }
}

/// The configuration of a component: its fields, their defaults and checks. Everything else is derived from these.
///
/// As in the reference: each missing key gets its default or its zero value, independent of the others.
pub trait ComponentConfig: Default + Serialize + DeserializeOwned {
    /// The top-level section that contains it.
    const SECTION: Section;

    /// Its key within that section, such as `crdt`. Its variables begin with this too, as in `CLUSTER_CRDT_…`.
    const KEY: &'static str;

    /// Checks the values.
    ///
    /// # Errors
    /// When a value is invalid. The error is about the first mistake, with the reference's text and in its order.
    fn validate(&self) -> Result<(), ConfigError>;

    /// Keys whose values are secrets. They are hidden when a configuration is shown. Nested keys are written with dots.
    const SECRETS: &'static [&'static str] = &[];

    /// Keys that can be [settings of the cluster](super::Settings), in groups of those that are checked against each other.
    /// The component must [follow](super::Settings::follow) them.
    const SHARED: &'static [&'static [&'static str]] = &[];

    /// Keys for which an empty text is a valid value. For any other key with a default that is not empty, an empty text
    /// counts as missing, as in the reference.
    const MAY_BE_EMPTY: &'static [&'static str] = &[];

    /// Keys that are not written while they have their default, each with that default as JSON. They can still be set
    /// in the file and by variables. Nested keys are written with dots.
    const HIDDEN: &'static [(&'static str, &'static str)] = &[];
}
