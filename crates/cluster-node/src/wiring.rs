//! Creates the components of a peer from its configuration: chooses the implementations, connects them, and decides in
//! which order they start. It starts nothing: [`crate::node`] does that.

use crate::apis::{self, Apis};
use crate::choice::{BuiltConnector, ConnectorChoice};
use crate::config::{Configuration, peer_id_of};
use crate::datastore::{self, Store};
use crate::folder::Folder;
use crate::identity::Identity;
use crate::inspect::{self, Visit};
use crate::metered::Metered;
use crate::network;
use crate::ports::{SystemClock, SystemEntropy, TokioSpawn};
use crate::state::admit_raft_start;
use crate::switch::Switch;
use crate::unblocking::UnblockingStore;
use cluster_api::restapi;
use cluster_backup::BackupComponent;
use cluster_component::component::{
    Adder, Component, Consensus, GcRootsPort, IpfsConnector, PeerMonitor, PinTracker, StateRead,
};
use cluster_component::config::{ComponentConfig, Settings};
use cluster_component::content::Content;
use cluster_component::errors::StartError;
use cluster_component::ipfs_node::IpfsNode;
use cluster_component::metrics::Metrics;
use cluster_component::ports::{BlockExchange, Clock, Network, PubSub, Wire};
use cluster_component::rpc::{Cluster as ClusterRpc, PROTOCOL as RPC_PROTOCOL, Rpc};
use cluster_component::tasks::TaskScope;
use cluster_component::trace::Tracer;
use cluster_core::pinset::share::Reach;
use cluster_crdt::config::Trust;
use cluster_crdt::{CrdtConsensus, ReplicaBlocks};
use cluster_embedded::connector::Wanted;
use cluster_http::server::{STREAMS_PROTOCOL, Streams};
use cluster_net::{Exchange, Host, Protocols, Serve};
use cluster_otlp::{Origin, Traces};
use cluster_peer::add::BlockAdder;
use cluster_peer::census::{Census, Question};
use cluster_peer::cluster::MainCluster;
use cluster_peer::monitor::pubsubmon::{self, PubsubMonitor};
use cluster_peer::pintracker::{self, TrackerComponent};
use cluster_peer::state::replicastate::ReplicaState;
use cluster_peer::usage::{self, Sizes};
use cluster_raft::{RaftConfig, RaftConsensus, RpcCourier};
use cluster_types::store::Datastore;
use cluster_types::{IpfsId, Multiaddr, PeerId};
use cluster_webhooks::Webhooks;
use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;

/// What several components need.
pub(crate) struct Base {
    pub(crate) me: PeerId,
    pub(crate) rpc: Rpc,
    pub(crate) clock: Arc<dyn Clock>,
    /// The datastore. It also measures how long its writes take.
    pub(crate) store: Arc<dyn Datastore>,
    /// The same datastore, to close it at the end.
    pub(crate) engine: Arc<Store>,
    pub(crate) host: Arc<Host>,
    pub(crate) exchange: Arc<Exchange>,
    /// The streams for the REST API that arrive at the cluster's own libp2p host. `None`: that host accepts none.
    pub(crate) streams: Option<Streams>,
    pub(crate) tracer: Tracer,
    pub(crate) traces: Option<Arc<Traces>>,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) settings: Settings,
    /// The scope in which the components will run.
    pub(crate) tasks: TaskScope,
}

impl Base {
    /// Starts to listen for other peers, and opens the datastore.
    ///
    /// # Errors
    /// When either fails.
    pub(crate) async fn open(
        configuration: &Configuration,
        identity: &Identity,
        folder: &Folder,
    ) -> Result<Self, StartError> {
        let me = identity.id();
        let (rpc, exchange) = (Rpc::new(me), Arc::new(Exchange::default()));
        let mut protocols = Protocols::new();
        protocols.insert(RPC_PROTOCOL, answer_calls(rpc.clone()));
        protocols.extend(exchange.protocols());
        let streams = is_reached_by_members(configuration).then(Streams::default);
        if let Some(streams) = &streams {
            protocols.insert(STREAMS_PROTOCOL, answer_streams(streams.clone()));
        }
        if configuration.cluster.follower_mode {
            // A follower alone decides when its daemon collects garbage.
            rpc.close::<ClusterRpc::RepoGCLocal>();
        }
        let mut options = network::options(&configuration.cluster, identity, folder);
        options.peers.extend(configuration.raft.iter().flat_map(RaftConfig::init_addresses));
        options.reception = Some(Arc::new(crate::invitation::Inviter::new(configuration, rpc.clone())));
        let host = Arc::new(Host::bind(&options, protocols).await?);
        protect_trusted(configuration, &*host);
        let engine = datastore::open(configuration, folder).map_err(|e| failed("datastore", e))?;
        // Opening the datastore can have brought that file back. Otherwise the operator has removed it.
        host.change_notes(&|notes| notes.has_users = folder.has_users());
        if configuration.raft.is_none() {
            cluster_crdt::offline::convert(&*engine, |bytes| engine.check_room(bytes))
                .map_err(|e| failed("crdt", e))?;
        }
        let switch = Switch::of(configuration);
        switch.check(&(Arc::clone(&engine) as _)).map_err(|e| failed("datastore", e))?;
        switch.note_start(&*engine).map_err(|e| failed("datastore", e))?;
        let clock: Arc<dyn Clock> = Arc::new(SystemClock::new());
        let traces = traces(configuration, me)?;
        let tracer = tracer(traces.as_ref(), &clock, &me);
        if traces.is_some() {
            rpc.trace(tracer.clone());
        }
        let metrics = Arc::new(Metrics::default());
        rpc.count(Arc::clone(&metrics));
        rpc.connect(Arc::clone(&host) as Arc<dyn Wire>, Arc::clone(&clock));
        exchange.connect(Arc::clone(&host));
        if let Some(streams) = &streams {
            streams.reached_at(with_peer_id(&host.addresses(), me));
        }
        let store = Arc::new(UnblockingStore { inner: Arc::clone(&engine), metrics: Arc::clone(&metrics) });
        let tasks = TaskScope::new(Arc::new(TokioSpawn::current()));
        let mut settings = Settings::default();
        inspect::each(&mut settings);
        Ok(Self { me, rpc, clock, store, engine, host, exchange, streams, tracer, traces, metrics, settings, tasks })
    }
}

impl Visit for Settings {
    fn section<C: ComponentConfig>(&mut self) {
        self.offer::<C>();
    }
}

/// The components of a peer, connected with each other, but not started yet.
pub(crate) struct Wired {
    /// In the order in which to start them. The APIs are started after them.
    pub(crate) components: Vec<Arc<dyn Component>>,
    pub(crate) apis: Apis,
    pub(crate) cluster: Arc<MainCluster>,
    pub(crate) consensus: Arc<dyn Consensus>,
}

/// Creates the components of a peer. Tasks that the APIs start run in `api_tasks`.
///
/// # Errors
/// When a component cannot be created. The first such error is returned.
pub(crate) async fn build(
    configuration: &Configuration,
    folder: &Folder,
    base: &Base,
    api_tasks: &TaskScope,
) -> Result<Wired, StartError> {
    let monitor = Arc::new(monitor(configuration, base));
    let consensus = consensus(configuration, base, folder, Arc::clone(&monitor) as Arc<dyn PeerMonitor>)?;
    let gc_roots = GcRootsPort::default();
    let BuiltConnector { connector, gateway, content, blocks } =
        connector(configuration, folder, base, &consensus, &gc_roots)?;
    let metrics = Arc::clone(&base.metrics);
    let connector: Arc<dyn IpfsConnector> = Arc::new(Metered { inner: connector, metrics });
    let census = Census {
        rpc: base.rpc.clone(),
        clock: Arc::clone(&base.clock),
        consensus: Arc::clone(&consensus),
        state: consensus.state(),
        monitor: Arc::clone(&monitor) as _,
        connector: Arc::clone(&connector),
    };
    let sizes = Arc::new(Sizes::new(usage::Parts {
        rpc: base.rpc.clone(),
        statuses: census.asker(Question::Status),
        consensus: Arc::clone(&consensus),
        connector: Arc::clone(&connector),
        store: Arc::clone(&base.store),
        clock: Arc::clone(&base.clock),
    }));
    let used = Used { consensus, connector, monitor, sizes };
    let tracker = Arc::new(tracker(configuration, base, &used, &census));
    let cluster = Arc::new(main_component(configuration, base, &used, Arc::clone(&tracker) as _));
    gc_roots.bind(&(Arc::clone(&cluster) as _));
    let Used { consensus, connector, monitor, .. } = used;
    // Reads must work on a full disk, so the peer starts in any case.
    if let Err(error) = cluster.open_feed(&SystemEntropy::new()) {
        tracing::error!(%error, "the change feed and the search indexes are off until the next start");
    }
    let adder: Arc<dyn Adder> =
        Arc::new(BlockAdder::new(base.rpc.clone(), Arc::clone(&connector), api_tasks.clone(), Arc::clone(&base.clock)));
    let backups = backups(configuration, folder, base, Arc::clone(&adder), content.clone().and_then(Content::node));
    base.rpc.bind(cluster.components(Some(Arc::clone(&backups) as _)));
    // Other members can fetch these blocks from this peer: those of the pinset, and those of an embedded node.
    base.exchange.add(Arc::new(ReplicaBlocks(Arc::clone(&base.store))));
    blocks.into_iter().for_each(|blocks| base.exchange.add(blocks));
    let mut apis = Apis::bind(configuration, folder, base, apis::Parts { adder, content, gateway }).await?;

    // The order: traces first, because all others report to them; then the network; then the pinset; and components
    // that follow its changes before those that make changes.
    let traces = base.traces.clone().map(|traces| traces as Arc<dyn Component>);
    let network: [Arc<dyn Component>; 2] = [Arc::clone(&base.host) as _, Arc::clone(&base.exchange) as _];
    let api_hosts = std::mem::take(&mut apis.hosts);
    let rest: [Arc<dyn Component>; 6] = [
        Arc::clone(&consensus) as _,
        monitor,
        connector as _,
        tracker,
        Arc::clone(&cluster) as _,
        Arc::new(webhooks(configuration, base)),
    ];
    let components = traces.into_iter().chain(network).chain(api_hosts).chain(rest).chain([backups as _]).collect();
    Ok(Wired { components, apis, cluster, consensus })
}

/// The components that both the tracker and the main component use.
struct Used {
    consensus: Arc<dyn Consensus>,
    connector: Arc<dyn IpfsConnector>,
    monitor: Arc<PubsubMonitor>,
    sizes: Arc<Sizes>,
}

/// Serves the RPC calls of other peers.
fn answer_calls(rpc: Rpc) -> Serve {
    Arc::new(move |peer, stream| {
        let rpc = rpc.clone();
        Box::pin(async move { rpc.serve(peer, stream).await })
    })
}

/// Passes the streams that peers open to an API.
pub(crate) fn answer_streams(streams: Streams) -> Serve {
    Arc::new(move |peer, stream| streams.serve(peer, stream))
}

/// Whether the REST API can be reached through the cluster's own libp2p host. As in the reference, this is only so with
/// raft, where all members trust each other. With crdt, followers may know the secret too, and they must not control
/// the cluster.
fn is_reached_by_members(configuration: &Configuration) -> bool {
    let has_own_host = |config: &restapi::RestApiConfig| !config.libp2p_listen_multiaddress.0.is_empty();
    configuration.raft.is_some() && configuration.restapi.as_ref().is_some_and(|config| !has_own_host(config))
}

/// Appends the peer ID to each address.
pub(crate) fn with_peer_id(addresses: &[Multiaddr], peer: PeerId) -> Vec<Multiaddr> {
    addresses.iter().filter_map(|address| address.clone().with_p2p(peer).ok()).collect()
}

pub(crate) fn failed(component: &'static str, reason: impl fmt::Display) -> StartError {
    StartError { component, reason: reason.to_string() }
}

/// Creates the component that sends traces. `None`: traces are turned off.
fn traces(configuration: &Configuration, peer: PeerId) -> Result<Option<Arc<Traces>>, StartError> {
    let config = &configuration.tracing;
    let origin = || Origin { peer, peername: configuration.cluster.peername.clone() };
    config.enable_tracing.then(|| Traces::new(config, &origin()).map(Arc::new)).transpose()
}

fn tracer(traces: Option<&Arc<Traces>>, clock: &Arc<dyn Clock>, me: &PeerId) -> Tracer {
    let on = |traces: &Arc<Traces>| Tracer::new(Arc::clone(traces) as _, Arc::clone(clock), me);
    traces.map(on).unwrap_or_default()
}

/// As in the reference: connections to trusted peers are protected, so they stay open when there are too many.
fn protect_trusted(configuration: &Configuration, network: &dyn Network) {
    if let Ok(Trust::These(peers)) = configuration.crdt.trust() {
        peers.iter().for_each(|peer| network.protect(peer, true));
    }
}

fn webhooks(configuration: &Configuration, base: &Base) -> Webhooks {
    let (store, clock, metrics) = (Arc::clone(&base.store), Arc::clone(&base.clock), Arc::clone(&base.metrics));
    Webhooks::new(
        base.settings.follow(&configuration.webhooks),
        cluster_webhooks::Parts {
            rpc: base.rpc.clone(),
            store,
            clock,
            metrics,
            entropy: Arc::new(SystemEntropy::new()),
        },
    )
}

fn backups(
    configuration: &Configuration,
    folder: &Folder,
    base: &Base,
    adder: Arc<dyn Adder>,
    node: Option<Arc<dyn IpfsNode>>,
) -> Arc<BackupComponent> {
    let parts = cluster_backup::Parts {
        rpc: base.rpc.clone(),
        adder,
        node,
        locations: cluster_backup::Locations::default(),
        metrics: Arc::clone(&base.metrics),
        store: Arc::clone(&base.store),
        clock: Arc::clone(&base.clock),
        entropy: Arc::new(SystemEntropy::new()),
        settings: base.settings.clone(),
        is_follower: configuration.cluster.follower_mode,
        scratch: folder.path().to_owned(),
    };
    Arc::new(BackupComponent::new(configuration.backup.clone(), parts))
}

fn monitor(configuration: &Configuration, base: &Base) -> PubsubMonitor {
    let pubsub = Arc::clone(&base.host) as Arc<dyn PubSub>;
    let parts = pubsubmon::Parts { me: base.me, clock: Arc::clone(&base.clock), pubsub };
    let monitor = PubsubMonitor::new(configuration.monitor.clone(), parts);
    if configuration.raft.is_some() { monitor } else { monitor.without_raft_peers() }
}

fn consensus(
    configuration: &Configuration,
    base: &Base,
    folder: &Folder,
    monitor: Arc<dyn PeerMonitor>,
) -> Result<Arc<dyn Consensus>, StartError> {
    if let Some(config) = &configuration.raft {
        if !admit_raft_start(&*base.store, !configuration.bootstrap.is_empty()).map_err(|e| failed("raft", e))? {
            let text = "this peer has left its cluster, or was removed: start it with `up --join ADDRESS`, or run `state cleanup` \
                        first to found a new cluster";
            return Err(failed("raft", text));
        }
        let state = configuration.state.build(&base.store).map_err(|e| failed("raft", e))?;
        let parts = cluster_raft::Parts {
            me: base.me,
            store: Arc::clone(&base.store),
            state,
            courier: Arc::new(RpcCourier(base.rpc.clone())),
            clock: Arc::clone(&base.clock),
            entropy: Arc::new(SystemEntropy::new()),
            join: configuration.bootstrap.iter().filter_map(peer_id_of).collect(),
            backups: Some(folder.path().to_owned()),
        };
        return Ok(Arc::new(RaftConsensus::new(config.clone(), parts)));
    }
    let (metric, me) = (configuration.crdt.peerset_metric.clone(), base.me);
    let parts = cluster_crdt::Parts {
        me: base.me,
        store: Arc::clone(&base.store),
        state: Arc::new(ReplicaState::new(Arc::clone(&base.store))) as Arc<dyn StateRead>,
        clock: Arc::clone(&base.clock),
        pubsub: Arc::clone(&base.host) as Arc<dyn PubSub>,
        entropy: Arc::new(SystemEntropy::new()),
        rpc: base.rpc.clone(),
        is_follower: configuration.cluster.follower_mode,
        exchange: Arc::clone(&base.exchange) as Arc<dyn BlockExchange>,
        members: Arc::new(move || monitor.senders(&metric).into_iter().filter(|peer| *peer != me).collect()),
        ping_interval: configuration.cluster.monitor_ping_interval.get(),
        metrics: Arc::clone(&base.metrics),
    };
    Ok(Arc::new(CrdtConsensus::new(configuration.crdt.clone(), parts)?))
}

fn connector(
    configuration: &Configuration,
    folder: &Folder,
    base: &Base,
    consensus: &Arc<dyn Consensus>,
    gc_roots: &GcRootsPort,
) -> Result<BuiltConnector, StartError> {
    let embedded = cluster_embedded::Parts {
        folder: folder.embedded(),
        settings: base.settings.clone(),
        denylists: denylist_folders(folder),
        store: Arc::clone(&base.store),
        clock: Arc::clone(&base.clock),
        spawn: Arc::new(TokioSpawn::current()),
        exchange: Some(Arc::clone(&base.exchange) as Arc<dyn BlockExchange>),
        wanted: Some(Wanted {
            pinset: consensus.state(),
            rpc: base.rpc.clone(),
            gc_roots: Some(gc_roots.clone()),
            is_limited: limited(configuration).is_some(),
        }),
        metrics: Arc::clone(&base.metrics),
    };
    configuration.connector.build(base.rpc.clone(), gc_roots.clone(), Arc::clone(&base.metrics), folder, embedded)
}

/// Those of the specification, which Kubo reads too, and the peer's own.
fn denylist_folders(folder: &Folder) -> Vec<PathBuf> {
    let named = |variable| std::env::var_os(variable).map(PathBuf::from).filter(|path| path.is_absolute());
    let of_user = named("XDG_CONFIG_HOME").or_else(|| Some(named("HOME")?.join(".config")));
    let shared = [PathBuf::from("/etc")].into_iter().chain(of_user).map(|base| base.join("ipfs/denylists"));
    shared.chain([folder.denylists()]).collect()
}

/// Set if this peer pins only what fits into its embedded node. This is so for followers.
fn limited(configuration: &Configuration) -> Option<Reach> {
    let reach = if configuration.fills_space { Reach::ForOthers } else { Reach::ForAll };
    let is_limited =
        configuration.cluster.follower_mode && matches!(configuration.connector, ConnectorChoice::Embedded(_));
    is_limited.then_some(reach)
}

fn tracker(
    configuration: &Configuration,
    base: &Base,
    Used { consensus, connector, monitor, sizes }: &Used,
    census: &Census,
) -> TrackerComponent {
    let name = configuration.cluster.peername.clone();
    let me = base.me;
    let monitor = Arc::clone(monitor);
    let whoami = move || {
        let ping = monitor.latest_ping(&me);
        (name.clone(), IpfsId { id: ping.ipfs_id, addresses: ping.ipfs_addresses })
    };
    let parts = pintracker::Parts {
        me,
        whoami: Arc::new(whoami),
        store: Arc::clone(&base.store),
        consensus: Arc::clone(consensus),
        connector: Arc::clone(connector),
        quota: Some(Arc::clone(sizes) as _),
        others: census.asker(Question::Confirm(0)),
        statuses: census.asker(Question::Status),
        scrub_interval: base.settings.follow(&configuration.cluster).map(|config| config.scrub_interval.get()),
        metrics: Arc::clone(&base.metrics),
        clock: Arc::clone(&base.clock),
        entropy: Box::new(SystemEntropy::new()),
        tracer: base.tracer.clone(),
        limited: limited(configuration),
    };
    configuration.tracker.build(parts)
}

fn main_component(
    configuration: &Configuration,
    base: &Base,
    Used { consensus, connector, monitor, sizes }: &Used,
    tracker: Arc<dyn PinTracker>,
) -> MainCluster {
    let of_rest = configuration.restapi.iter().flat_map(|api| api.user_names());
    let of_pinsvc = configuration.pinsvcapi.iter().flat_map(|api| api.user_names());
    let parts = cluster_peer::cluster::Parts {
        rpc: base.rpc.clone(),
        consensus: Arc::clone(consensus),
        connector: Arc::clone(connector),
        monitor: Arc::clone(monitor) as Arc<dyn PeerMonitor>,
        tracker,
        sizes: Arc::clone(sizes),
        allocator: configuration.allocator.build(),
        informers: configuration.informers.build(&base.rpc, &base.clock),
        clock: Arc::clone(&base.clock),
        network: Arc::clone(&base.host) as Arc<dyn Network>,
        store: Arc::clone(&base.store),
        tracer: base.tracer.clone(),
        settings: base.settings.clone(),
        configured_users: of_rest.chain(of_pinsvc).cloned().collect(),
    };
    MainCluster::new(configuration.cluster.clone(), parts)
}

#[cfg(test)]
mod tests {
    use super::*;
    use cluster_testkit::Net;
    use std::collections::BTreeSet;

    #[test]
    fn connections_to_trusted_peers_are_protected() {
        let (trusted, mut configuration) = (PeerId::random(), Configuration::default());
        configuration.crdt.trusted_peers = vec![trusted.to_string()];
        let port =
            Net::new(0, Arc::new(SystemClock::new()), Arc::new(cluster_testkit::TokioSpawn)).join(PeerId::random());

        protect_trusted(&configuration, &*port);

        assert_eq!(port.protected(), BTreeSet::from([trusted]));
    }
}
