//! The IPFS node itself: its blocks, its pins, and the sources of missing blocks. Its functions are in the files that
//! need them: `fetch` (pinning) and `content` (reading files).

use crate::config::EmbeddedConfig;
use crate::names::Names;
use crate::pins::Pins;
use crate::sources::Sources;
use crate::store::Blockstore;
use cluster_component::errors::ConnectorError;
use cluster_component::ports::Clock;
use cluster_types::GoDuration;
use std::sync::Arc;

/// The node.
pub(crate) struct Node {
    pub(crate) config: EmbeddedConfig,
    pub(crate) store: Arc<Blockstore>,
    pub(crate) pins: Pins,
    pub(crate) sources: Sources,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) names: Arc<Names>,
    /// Whether a read fails as soon as all members have said that they lack a block. This is for clients, who can ask
    /// again; the peer's own reads wait for members that are still fetching or connecting.
    pub(crate) gives_up: bool,
}

impl Node {
    /// The same node for a reader that waits at most this long for a missing block.
    pub(crate) fn within(&self, wait: GoDuration) -> Self {
        let mut config = self.config.clone();
        config.ipfs_request_timeout = wait.min(config.ipfs_request_timeout);
        let sources = if wait.get().is_zero() { Sources::new(None, None) } else { self.sources.again() };
        let (store, pins, clock) = (Arc::clone(&self.store), self.pins.clone(), Arc::clone(&self.clock));
        Self { config, store, pins, sources, clock, names: Arc::clone(&self.names), gives_up: self.gives_up }
    }

    /// The same node for clients of the gateway and the proxy.
    pub(crate) fn for_clients(&self) -> Self {
        Self { gives_up: true, ..self.within(self.config.ipfs_request_timeout) }
    }
}

/// Runs work that blocks on the disk outside of the async threads.
pub(crate) async fn blocking<T, E>(work: impl FnOnce() -> Result<T, E> + Send + 'static) -> Result<T, ConnectorError>
where
    T: Send + 'static,
    E: Into<ConnectorError> + Send + 'static,
{
    let done = tokio::task::spawn_blocking(work).await;
    let cut = |e| ConnectorError::Unavailable(format!("the embedded IPFS node is stopping: {e}"));
    done.map_err(cut)?.map_err(Into::into)
}
