//! The IPFS node itself: its blocks, its pins, and the sources of missing blocks. Its functions are in the files that
//! need them: `fetch` (pinning) and `content` (reading files).

use crate::config::EmbeddedConfig;
use crate::connector::Wanted;
use crate::deny::Denylists;
use crate::fetch::Archive;
use crate::names::{Keystore, Names};
use crate::pins::Pins;
use crate::sources::Sources;
use crate::store::{BlockError, Blockstore};
use crate::transfer::Traffic;
use crate::verify::Reports;
use bytes::Bytes;
use cluster_component::config::Live;
use cluster_component::errors::ConnectorError;
use cluster_component::ports::Clock;
use cluster_component::tasks::Spawn;
use cluster_types::store::{Batch, Datastore, Table};
use cluster_types::{GoDuration, RepoStat};
use std::sync::Arc;
use tokio::sync::{Semaphore, oneshot};

/// The node.
pub(crate) struct Node {
    pub(crate) config: EmbeddedConfig,
    pub(crate) store: Arc<Blockstore>,
    pub(crate) pins: Pins,
    pub(crate) sources: Sources,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) spawn: Arc<dyn Spawn>,
    pub(crate) names: Arc<Names>,
    pub(crate) own: Arc<Own>,
    /// Whether a read fails as soon as all members have said that they lack a block. This is for clients, who can ask
    /// again; the peer's own reads wait for members that are still fetching or connecting.
    pub(crate) gives_up: bool,
    /// Set for one reader of all files below a root.
    pub(crate) archive: Option<Archive>,
}

/// What all views of a node share, in addition to blocks, pins and names.
pub(crate) struct Own {
    pub(crate) folder: std::path::PathBuf,
    pub(crate) keys: Keystore,
    /// Holds the published records and the root of the mutable file system.
    pub(crate) datastore: Arc<dyn Datastore>,
    pub(crate) wanted: Option<Wanted>,
    /// Held while the mutable file system is changed.
    pub(crate) editing: Arc<tokio::sync::Mutex<crate::files::lineage::Run>>,
    pub(crate) files_damage: parking_lot::Mutex<crate::files::damage::FilesDamage>,
    pub(crate) imports: crate::imports::Imports,
    /// Held while blocks are removed. Callers wait for it here, where they take no thread.
    pub(crate) removing: Arc<tokio::sync::RwLock<()>>,
    /// Held while a report looks at the disks.
    pub(crate) looking: Arc<tokio::sync::Mutex<()>>,
    pub(crate) reports: Reports,
    pub(crate) traffic: Traffic,
    /// Why the last pass could not empty the disks.
    pub(crate) emptying_failure: parking_lot::Mutex<Option<String>>,
    pub(crate) denied: Arc<Denylists>,
    pub(crate) unpin_grace: Live<std::time::Duration>,
    /// Limits how often clients of the gateway make this peer ask others for the status of a pin.
    pub(crate) statuses: Semaphore,
}

impl Own {
    /// Sets a row of [`Table::BlockMeta`]. It is durable when this returns.
    pub(crate) fn set_row(&self, key: Vec<u8>, value: impl Into<Bytes>) -> Result<(), BlockError> {
        let mut batch = Batch::new();
        batch.put(Table::BlockMeta, key, value);
        self.datastore.write(batch)?;
        Ok(self.datastore.sync()?)
    }
}

impl Node {
    /// The same node for a reader that waits at most this long for a missing block.
    pub(crate) fn within(&self, wait: GoDuration) -> Self {
        let mut config = self.config.clone();
        config.ipfs_request_timeout = wait.min(config.ipfs_request_timeout);
        let sources = if wait.get().is_zero() { self.sources.none() } else { self.sources.again() };
        let (store, pins, clock) = (Arc::clone(&self.store), self.pins.clone(), Arc::clone(&self.clock));
        let (spawn, names, own) = (Arc::clone(&self.spawn), Arc::clone(&self.names), Arc::clone(&self.own));
        Self { config, store, pins, sources, clock, spawn, names, own, gives_up: self.gives_up, archive: None }
    }

    /// The same node for clients of the gateway and the proxy.
    pub(crate) fn for_clients(&self) -> Self {
        Self { gives_up: true, ..self.within(self.config.ipfs_request_timeout) }
    }

    /// The same node for readers who get only what the cluster holds.
    pub(crate) fn of_cluster(&self) -> Self {
        Self { sources: self.sources.of_cluster(), ..self.for_clients() }
    }

    /// The bytes that are stored, and their limit. While the disk hangs, each question would hold one more thread.
    pub(crate) async fn space(self: &Arc<Self>) -> Result<RepoStat, ConnectorError> {
        if self.store.is_stuck() {
            return Err(ConnectorError::Unavailable("a call to the disk of its folder hangs".into()));
        }
        let stat = |node: &Self| node.store.bytes_max().map(|most| (node.store.bytes(), most));
        self.blocking(stat).await.map(|(repo_size, storage_max)| RepoStat { repo_size, storage_max })
    }

    /// Starts work that blocks on the disk outside of the async threads, and returns a future of its result.
    pub(crate) fn blocking<T, E, W>(
        self: &Arc<Self>,
        work: W,
    ) -> impl Future<Output = Result<T, ConnectorError>> + use<T, E, W>
    where
        T: Send + 'static,
        E: Into<ConnectorError> + Send + 'static,
        W: FnOnce(&Self) -> Result<T, E> + Send + 'static,
    {
        let (node, (result, done)) = (Arc::clone(self), oneshot::channel());
        self.spawn.spawn_blocking(Box::new(move || drop(result.send(work(&node)))));
        let stopping = |_| ConnectorError::Unavailable("the embedded IPFS node is stopping".into());
        async move { done.await.map_err(stopping)?.map_err(Into::into) }
    }
}
