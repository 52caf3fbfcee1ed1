//! The informers of a peer: those whose sections are in the configuration. Register new informers here, and nowhere
//! else.

use crate::config::{optional, store_if_some};
use crate::inspect::Visit;
use cluster_component::component::Informer;
use cluster_component::config::{ComponentConfig, ConfigError, Document, Environment};
use cluster_component::ports::Clock;
use cluster_component::rpc::Rpc;
use cluster_peer::informer::disk::{DiskConfig, DiskInformer};
use cluster_peer::informer::numpin::{NumPinConfig, NumPinInformer};
use cluster_peer::informer::pinqueue::{PinQueueConfig, PinQueueInformer};
use cluster_peer::informer::tags::{TagsConfig, TagsInformer};
use cluster_types::MetricName;
use std::sync::Arc;

/// The configuration of each informer. `None`: the peer does not have this informer.
#[derive(Debug, Clone, PartialEq)]
pub struct Informers {
    /// The space in the daemon's repository.
    pub disk: Option<DiskConfig>,
    /// How many pins the daemon has. New files do not contain this informer.
    pub numpin: Option<NumPinConfig>,
    /// How many pins are queued.
    pub pinqueue: Option<PinQueueConfig>,
    /// Tags that the operator sets.
    pub tags: Option<TagsConfig>,
}

impl Default for Informers {
    /// Returns the informers of a new configuration.
    fn default() -> Self {
        Self {
            disk: Some(DiskConfig::default()),
            numpin: None,
            pinqueue: Some(PinQueueConfig::default()),
            tags: Some(TagsConfig::default()),
        }
    }
}

impl Informers {
    /// Passes the sections of all informers to a visitor, even those that the file does not contain.
    pub(crate) fn each_section(visitor: &mut impl Visit) {
        visitor.section::<DiskConfig>();
        visitor.section::<NumPinConfig>();
        visitor.section::<PinQueueConfig>();
        visitor.section::<TagsConfig>();
    }

    /// # Errors
    /// When a section is invalid.
    pub(crate) fn read(document: &Document, environment: &Environment) -> Result<Self, ConfigError> {
        Ok(Self {
            disk: optional(document, environment)?,
            numpin: optional(document, environment)?,
            pinqueue: optional(document, environment)?,
            tags: optional(document, environment)?,
        })
    }

    pub(crate) fn store(&self, document: &mut Document) {
        store_if_some(document, self.disk.as_ref());
        store_if_some(document, self.pinqueue.as_ref());
        store_if_some(document, self.numpin.as_ref());
        store_if_some(document, self.tags.as_ref());
    }

    /// Whether there are none. The peer does not start then.
    pub(crate) fn is_empty(&self) -> bool {
        self.disk.is_none() && self.pinqueue.is_none() && self.numpin.is_none() && self.tags.is_none()
    }

    /// Returns the names of the metrics that they publish.
    pub(crate) fn metrics(&self) -> Vec<MetricName> {
        let disk = self.disk.iter().map(|config| config.metric_type.clone());
        let numpin = self.numpin.iter().map(|_| NumPinConfig::KEY.to_owned());
        let pinqueue = self.pinqueue.iter().map(|_| PinQueueConfig::KEY.to_owned());
        let tags = self.tags.iter().flat_map(|config| config.tags.keys()).map(|tag| format!("tag:{tag}"));
        disk.chain(numpin).chain(pinqueue).chain(tags).collect()
    }

    pub(crate) fn build(&self, rpc: &Rpc, clock: &Arc<dyn Clock>) -> Vec<Arc<dyn Informer>> {
        let (rpc, clock) = (|| rpc.clone(), || Arc::clone(clock));
        let mut informers: Vec<Arc<dyn Informer>> = Vec::new();
        if let Some(config) = self.disk.clone() {
            informers.push(Arc::new(DiskInformer::new(config, rpc(), clock())));
        }
        if let Some(config) = self.tags.clone() {
            informers.push(Arc::new(TagsInformer::new(config, rpc().me(), clock())));
        }
        if let Some(config) = self.pinqueue.clone() {
            informers.push(Arc::new(PinQueueInformer::new(config, rpc(), clock())));
        }
        if let Some(config) = self.numpin.clone() {
            informers.push(Arc::new(NumPinInformer::new(config, rpc(), clock())));
        }
        informers
    }
}
