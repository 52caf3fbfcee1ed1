//! A running peer: starts its components in order, watches them, and stops them in reverse order. `wiring` decides
//! which components there are.

use crate::config::Configuration;
use crate::datastore::Store;
use crate::folder::Folder;
use crate::generation::Generation;
use crate::identity::Identity;
use crate::state::{forget_statuses, note_joined, note_left};
use crate::wiring::{self, Base, Wired};
use cluster_component::component::Consensus;
use cluster_component::errors::{ConsensusError, NetError, StartError};
use cluster_component::ports::{Clock, Network, sleep};
use cluster_component::rpc::{Cluster as ClusterRpc, Rpc, RpcCause, RpcError, RpcErrorKind, Target};
use cluster_component::tasks::{TaskScope, blocking};
use cluster_net::Host;
use cluster_types::{Multiaddr, PeerId};
use futures::future::BoxFuture;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

/// How long to wait before the members are asked again to let this peer join.
const JOIN_AGAIN: Duration = Duration::from_secs(5);

/// A running peer.
pub struct Node {
    identity: Identity,
    rpc: Rpc,
    host: Arc<Host>,
    store: Arc<Store>,
    generation: Option<Generation>,
    /// The tasks of the APIs. They end before all others.
    api_tasks: TaskScope,
    /// The tasks of everything else.
    tasks: TaskScope,
    wired: Wired,
    daemon_address: String,
    /// Whether the consensus is raft.
    uses_raft: bool,
    /// The members that are asked to let this peer join.
    bootstrap: Vec<Multiaddr>,
}

/// Why a peer should stop by itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Ended {
    /// It was removed from its cluster. With raft, [`Node::stop`] then removes its state.
    Removed,
    /// The pinset can no longer be used, for this reason.
    Failed(String),
    /// One of its tasks has panicked. The text names the task, and says what to do.
    Panicked(String),
}

impl fmt::Debug for Node {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Node").field("id", &self.identity.id()).finish_non_exhaustive()
    }
}

impl Node {
    /// Creates and starts all components of the peer. If one of them cannot start, those that run are stopped.
    ///
    /// # Errors
    /// When a component cannot be created or started. The first such error is returned.
    pub fn start(
        configuration: Configuration,
        identity: Identity,
        folder: Folder,
    ) -> BoxFuture<'static, Result<Self, StartError>> {
        Box::pin(async move {
            let base = Base::open(&configuration, &identity, &folder).await?;
            let api_tasks = base.tasks.sibling();
            let wired = match wiring::build(&configuration, &folder, &base, &api_tasks).await {
                Ok(wired) => wired,
                Err(error) => {
                    base.rpc.unbind();
                    close(&base.engine);
                    return Err(error);
                }
            };
            let configured = crate::network::addresses(&configuration.cluster.peer_addresses);
            wired.cluster.set_contacts([configuration.bootstrap.clone(), configured].concat());
            let node = Self {
                identity,
                rpc: base.rpc,
                host: base.host,
                generation: Generation::of(&configuration, &folder, Arc::clone(&base.engine) as _),
                store: base.engine,
                api_tasks,
                tasks: base.tasks,
                wired,
                daemon_address: configuration.connector.address().to_owned(),
                uses_raft: configuration.raft.is_some(),
                bootstrap: configuration.bootstrap,
            };
            if let Err(error) = node.start_parts().await {
                node.stop().await;
                return Err(error);
            }
            if let Some(generation) = node.generation.clone() {
                generation.start(node.wired.consensus.state(), &base.clock, &node.tasks);
            }
            let resting = keep_resting(Arc::clone(&node.store), base.clock);
            node.tasks.spawn_until_stopped("datastore-rest", resting);
            Ok(node)
        })
    }

    async fn start_parts(&self) -> Result<(), StartError> {
        for component in &self.wired.components {
            Arc::clone(component).start(&self.tasks).await?;
        }
        for api in &self.wired.apis.list {
            Arc::clone(api).start(&self.api_tasks).await?;
        }
        Ok(())
    }

    /// Returns the ID of this peer.
    #[must_use]
    pub fn id(&self) -> PeerId {
        self.identity.id()
    }

    /// A warning if this peer runs although it was removed from its cluster.
    #[must_use]
    pub fn removal_warning(&self) -> Option<&'static str> {
        self.wired.consensus.has_left(&self.id()).then_some(cluster_peer::cluster::REMOVED)
    }

    /// Returns the addresses that it announces to other peers, without its peer ID.
    #[must_use]
    pub fn addresses(&self) -> Vec<Multiaddr> {
        self.host.addresses()
    }

    /// Returns the addresses of its APIs, without that of the gateway.
    #[must_use]
    pub fn api_addresses(&self) -> Vec<Multiaddr> {
        let addresses = self.wired.apis.list.iter().flat_map(|api| api.listen_addrs());
        addresses.filter(|address| Some(address) != self.gateway_address()).collect()
    }

    /// Returns the address of its gateway, where its content can be read over HTTP. `None`: it has no gateway.
    #[must_use]
    pub fn gateway_address(&self) -> Option<&Multiaddr> {
        self.wired.apis.gateway.as_ref()
    }

    /// Returns the address of its IPFS daemon.
    #[must_use]
    pub fn daemon_address(&self) -> &str {
        &self.daemon_address
    }

    /// Returns whether its IPFS daemon answers now.
    pub async fn daemon_answers(&self) -> bool {
        let asked = self.rpc.call::<ClusterRpc::ID>(Target::Local, ());
        matches!(tokio::time::timeout(DAEMON_ANSWERS, asked).await, Ok(Ok(info)) if info.ipfs.error.is_empty())
    }

    /// Returns when the pinset can be changed and the IPFS daemon has answered.
    pub async fn ready(&self) {
        let mut readiness = self.wired.cluster.readiness();
        let _the_cluster_is_there_as_long_as_this = readiness.wait_for(|ready| *ready).await;
    }

    /// Returns when this peer should stop by itself.
    pub async fn ended(&self) -> Ended {
        let mut removal = self.wired.cluster.removal();
        let mut failure = self.wired.cluster.failure();
        // Order: if the peer was removed from its cluster, nothing else matters. A panic can make the pinset fail.
        tokio::select! {
            biased;
            Ok(_) = removal.wait_for(|removed| *removed) => Ended::Removed,
            panic = self.tasks.panicked() => Ended::Panicked(format!("{panic} (start the peer again, and report this fault)")),
            Ok(reason) = failure.wait_for(Option::is_some) => Ended::Failed(reason.clone().unwrap_or_default()),
        }
    }

    /// Joins the cluster. With raft, one member is enough: this asks them one after the other, until one accepts this
    /// peer. With crdt, this joins every member, because they may not know each other, and asks those again and again
    /// that do not answer. Only the failures of the first round are logged.
    ///
    /// # Errors
    /// The last failure, when no member accepted this peer, and asking again would not help.
    pub async fn join(&self) -> Result<(), NotJoined> {
        // A peer that was removed would otherwise stop again before a member answers.
        if !self.uses_raft
            && !self.bootstrap.is_empty()
            && let Err(error) = self.wired.consensus.add_peer(self.rpc.me()).await
        {
            tracing::error!(%error, "cannot clear the mark that this peer was removed");
        }
        let (mut left, mut is_first, mut has_joined) = (self.bootstrap.clone(), true, false);
        loop {
            let (mut again, mut failed) = (Vec::new(), Ok(()));
            for address in left {
                match self.join_at(&address, is_first).await {
                    Ok(()) if self.uses_raft => return Ok(()),
                    Ok(()) => has_joined = true,
                    Err(error) => {
                        if matches!(error, NotJoined::Yet(_)) {
                            again.push(address);
                        }
                        failed = Err(error);
                    }
                }
            }
            if self.uses_raft || again.is_empty() {
                return if has_joined { Ok(()) } else { failed };
            }
            (left, is_first) = (again, false);
            tokio::time::sleep(JOIN_AGAIN).await;
        }
    }

    async fn join_at(&self, address: &Multiaddr, is_first: bool) -> Result<(), NotJoined> {
        if is_first {
            tracing::info!("Bootstrapping to {address}");
        }
        let joined = if self.uses_raft {
            // Any member can add this peer: raft notifies all others.
            join_raft(&self.host, &*self.wired.consensus, address).await
        } else {
            self.rpc.call::<ClusterRpc::Join>(Target::Local, address.clone()).await
        };
        if self.uses_raft
            && joined.is_ok()
            && let Err(error) = blocking(|| note_joined(&*self.store))
        {
            tracing::error!(%error, "cannot record that this peer has joined: next time, start it with --join again");
        }
        joined.map_err(|error| {
            if is_first {
                tracing::error!("bootstrap to {address} failed: {error}");
            }
            NotJoined::of(address, &error)
        })
    }

    async fn clean(&self) -> Result<(), ConsensusError> {
        forget_statuses(&*self.store)?;
        self.wired.consensus.clean().await
    }

    /// Stops the peer in order: first the APIs, then all other components, the last started first; then closes the
    /// store.
    ///
    /// With raft, if the peer has left its cluster or was removed from it, its pinset is removed and a backup is kept:
    /// with the old log it could not start again. With crdt the pinset stays, because it may contain pins that no other
    /// peer has heard of yet.
    pub async fn stop(self) {
        let was_removed = *self.wired.cluster.removal().borrow();
        self.halt().await;
        if let Some(generation) = &self.generation
            && let Err(error) = blocking(|| generation.advance(&*self.wired.consensus.state()))
        {
            tracing::warn!(%error, "cannot record the state of the datastore: an older one can go unnoticed");
        }
        let is_out = *self.wired.cluster.removal().borrow();
        if self.uses_raft && is_out {
            match self.clean().await {
                Ok(()) => {
                    if let Err(error) = note_left(&*self.store, was_removed) {
                        tracing::error!(%error, "cannot record that this peer left: next time, run daemon --bootstrap");
                    }
                }
                Err(error) => tracing::error!(%error, "cannot remove the state"),
            }
        }
        close(&self.store);
    }

    /// Stops the peer after a panic. It does not leave its cluster, since it is to be started again. Components can wait
    /// for the task that has died, so they are not shut down; what they have acknowledged is durable.
    pub async fn abort(self) {
        let stopped = futures::future::join(self.api_tasks.stop(), self.tasks.stop());
        let _in_time_or_not = tokio::time::timeout(ABORTED_WITHIN, stopped).await;
        self.rpc.unbind();
        close(&self.store);
    }

    async fn halt(&self) {
        for api in &self.wired.apis.list {
            api.shutdown().await;
        }
        self.api_tasks.stop().await;
        for component in self.wired.components.iter().rev() {
            component.shutdown().await;
        }
        self.tasks.stop().await;
        self.rpc.unbind();
    }
}

pub(crate) fn close(store: &Store) {
    if let Err(error) = store.close() {
        tracing::error!(%error, "cannot close the datastore cleanly");
    }
}

/// How long the other tasks can take to end after a panic.
const ABORTED_WITHIN: Duration = Duration::from_secs(5);

/// How long the IPFS daemon can take to answer a simple question.
const DAEMON_ANSWERS: Duration = Duration::from_secs(5);

/// How often to check whether the datastore is idle.
const REST_INTERVAL: Duration = Duration::from_secs(30);

/// Makes the datastore use less memory while it is idle.
async fn keep_resting(store: Arc<Store>, clock: Arc<dyn Clock>) {
    loop {
        sleep(&*clock, REST_INTERVAL).await;
        let store = Arc::clone(&store);
        if let Ok(Err(error)) = tokio::task::spawn_blocking(move || store.rest()).await {
            tracing::warn!(%error, "cannot flush the datastore to disk");
        }
    }
}

/// Why this peer could not join its cluster.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum NotJoined {
    /// No member could be reached, or none accepted it. That may change.
    #[error("{0}")]
    Yet(String),
    /// The cluster uses another consensus, so this peer can never join.
    #[error("{0}")]
    OtherConsensus(String),
}

impl NotJoined {
    fn of(address: &Multiaddr, error: &RpcError) -> Self {
        let text = format!("bootstrap to {address} failed: {error}");
        match error.kind {
            _ if error.cause == Some(RpcCause::OtherConsensus) => Self::OtherConsensus(text),
            RpcErrorKind::Unreachable => {
                Self::Yet(format!("{text}. Check that the other peer is running and has the same cluster.secret"))
            }
            _ => Self::Yet(text),
        }
    }
}

async fn join_raft(host: &Host, consensus: &dyn Consensus, address: &Multiaddr) -> Result<(), RpcError> {
    let unreachable = |error: NetError| RpcError::new(RpcErrorKind::Unreachable, error.to_string());
    host.connect(address).await.map_err(unreachable)?;
    Ok(consensus.add_peer(host.me()).await?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::run::{Signals, Trouble, until_it_ends};

    async fn start(folder: &Folder, identity: &Identity) -> Node {
        let mut configuration = Configuration::new_embedded();
        configuration.restapi = None;
        configuration.ipfsproxy = None;
        configuration.pinsvcapi = None;
        configuration.cluster.listen_multiaddress.0 = vec!["/ip4/127.0.0.1/tcp/0".parse().expect("an address")];
        configuration.cluster.mdns_interval = Default::default();
        if let crate::choice::ConnectorChoice::Embedded(embedded) = &mut configuration.connector {
            embedded.gateway_multiaddress = Default::default();
        }
        Node::start(configuration, identity.clone(), folder.clone()).await.expect("started")
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_panic_stops_the_peer_with_an_error_and_keeps_its_pins() {
        let _alone = crate::run::SIGNALS_IN_USE.lock().await;
        let temporary = tempfile::tempdir().expect("a folder");
        let folder = Folder::new(temporary.path());
        let identity = Identity::generate().expect("an identity");
        let node = start(&folder, &identity).await;
        node.ready().await;
        let pin = cluster_types::Pin::new(cluster_testkit::chance::numbered_cid(1), Default::default());
        let pin = node.rpc.call::<ClusterRpc::Pin>(Target::Local, pin).await.expect("pinned");

        node.tasks.spawn_until_stopped("planner", async { panic!("no plan") });
        let ended = until_it_ends(node, &mut Signals::new().expect("handled")).await;

        let text = "the task planner has panicked: no plan (start the peer again, and report this fault)";
        assert_eq!(ended, Err(Trouble::Panicked(text.into())));
        let node = start(&folder, &identity).await;
        assert_eq!(node.rpc.call::<ClusterRpc::PinGet>(Target::Local, pin.cid).await.map(|pin| pin.cid), Ok(pin.cid));
        node.stop().await;
    }
}
