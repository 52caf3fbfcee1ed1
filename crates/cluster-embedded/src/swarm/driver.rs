//! The task that runs the swarm: a single loop that only waits for the next event or command.

use super::behaviour::{Behaviour, BehaviourEvent};
use super::config::{Dht, SwarmConfig, addresses, named_peers};
use super::dht::{self, Questions, Table};
use super::gate::{self, Gate, NamedBy};
use super::pace::Paces;
use super::reach::Reach;
use super::uses::USED_FOR;
use super::{Command, Shared, lock};
use bitswap::{Bitswap, PROTOCOLS};
use cluster_component::ipfs_node::{Connection, PeerIdentity};
use cluster_component::tasks::TaskScope;
use cluster_transport::streams::Inbound;
use cluster_transport::{Kind, Options, Shares, Silences, is_named, is_relayed, kind, split};
use cluster_types::{Multiaddr, PeerId};
use futures::StreamExt;
use libp2p::core::ConnectedPoint;
use libp2p::core::transport::PortUse;
use libp2p::swarm::dial_opts::{DialOpts, PeerCondition};
use libp2p::swarm::{ConnectionId, DialError, SwarmEvent};
use libp2p::{Swarm, identify, relay};
use libp2p_identity::Keypair;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::{mpsc, oneshot};
use tokio::time::MissedTickBehavior;

/// The most streams of one peer that are served at a time. One is enough for everything, and Kubo opens few.
const STREAMS_PER_PEER_MAX: usize = 16;

/// The most streams of all peers that are served at a time. Each may be receiving a message of 4 MiB.
const STREAMS_MAX: usize = 512;

/// The most streams of one connection that can be negotiating a protocol at a time. Further ones wait in the
/// multiplexer.
const NEGOTIATING_MAX: usize = 64;

/// How often the node dials peers that it should be connected to but is not.
const DIAL_EVERY: Duration = Duration::from_secs(5);

/// How long the node tries to reconnect to peers that sent blocks and were disconnected. It does so only while it wants
/// any blocks.
const LOST_FOR: Duration = Duration::from_secs(600);

/// The most peers of this kind that are remembered.
const LOST_MAX: usize = 64;

/// How long after hole punching a peer is greeted. By then, it knows which connections were closed.
const GREET_AFTER: Duration = Duration::from_secs(1);

/// The most addresses at relays that are stored for one peer.
const CIRCUITS_MAX: usize = 16;

/// A connected peer.
pub(super) struct Standing {
    since: Instant,
    /// The address of the connection, a direct one if there is one, and whether this node dialed it.
    pub(super) address: Multiaddr,
    dialed: bool,
    /// The addresses where it can be reached.
    listens: Vec<Multiaddr>,
    /// Whether it has sent blocks.
    gave: bool,
    /// Whether it relays connections.
    pub(super) relays: bool,
    latency: Option<Duration>,
    identity: Option<PeerIdentity>,
    /// The direct dial, if it has come through a relay.
    dial_back: Option<ConnectionId>,
}

/// Runs the swarm.
pub(super) struct Driver {
    pub(super) swarm: Swarm<Behaviour>,
    pub(super) gate: Arc<Gate>,
    commands: mpsc::Receiver<Command>,
    pub(super) shared: Arc<Shared>,
    bitswap: Arc<Bitswap>,
    paces: Paces,
    shares: Shares,
    connections_max: usize,
    pub(super) wanted_dht: Dht,
    /// The peers that it must stay connected to.
    peers: BTreeMap<PeerId, Vec<Multiaddr>>,
    /// The peers through which it joins the DHT.
    pub(super) bootstrap: BTreeMap<PeerId, Vec<Multiaddr>>,
    /// Whether no server has answered a query since the last dial of these.
    pub(super) is_unanswered: bool,
    /// The running queries of each DHT.
    pub(super) questions: [Questions; 2],
    pub(super) reach: Reach,
    /// The dials whose callers wait for a result.
    dials: HashMap<ConnectionId, (PeerId, oneshot::Sender<Result<(), String>>)>,
    /// The dials of peers that have announced a wanted block, with the DHT that has named them.
    pub(super) holder_dials: HashMap<ConnectionId, Table>,
    /// The connected peers that the cluster or the operator has named.
    named: BTreeSet<PeerId>,
    /// The connected peers.
    pub(super) standing: BTreeMap<PeerId, Standing>,
    /// Disconnected peers that had sent blocks, since when, and their addresses.
    lost: BTreeMap<PeerId, (Instant, Vec<Multiaddr>)>,
    silences: Silences,
}

impl Driver {
    /// Creates the swarm, and listens for connections.
    pub(super) async fn bind(
        key: &Keypair,
        config: &SwarmConfig,
        shared: Arc<Shared>,
        commands: mpsc::Receiver<Command>,
        (bitswap, paces): (&Arc<Bitswap>, Paces),
    ) -> Result<Self, String> {
        let (me, options) = (key.public().to_peer_id(), Options { meter: shared.meter.clone(), ..Options::default() });
        let (relayed, relay_client) = relay::client::new(me);
        let others = cluster_transport::build(key, &options, Some(relayed)).map_err(|error| error.to_string())?;
        let transport = cluster_transport::with_quic(others, key, options.meter);
        let with = cluster_transport::swarm_config().with_max_negotiating_inbound_streams(NEGOTIATING_MAX);
        let gate = Arc::clone(&shared.gate);
        let behaviour = Behaviour::new(key, config, relay_client, &shared);
        let mut swarm = Swarm::new(gate.guard(transport), behaviour, me, with);
        let listened = addresses(&config.listen_multiaddresses);
        let setting = "ipfs_connector.embedded.swarm.listen_multiaddresses";
        cluster_transport::listen_where(&mut swarm, &listened, setting, gate::is_supported).await?;
        let mut driver = Self {
            swarm,
            gate,
            commands,
            shared,
            bitswap: Arc::clone(bitswap),
            paces,
            shares: Shares::new(STREAMS_PER_PEER_MAX, STREAMS_MAX),
            connections_max: usize::try_from(config.connections_max).unwrap_or(usize::MAX),
            wanted_dht: config.dht,
            peers: named_peers(&config.peers),
            bootstrap: named_peers(&config.bootstrap),
            is_unanswered: false,
            questions: Default::default(),
            reach: Reach::new(addresses(&config.announce_multiaddresses), !listened.is_empty()),
            dials: HashMap::new(),
            holder_dials: HashMap::new(),
            named: BTreeSet::new(),
            standing: BTreeMap::new(),
            lost: BTreeMap::new(),
            silences: Silences::default(),
        };
        driver.report_addresses();
        Ok(driver)
    }

    /// Runs until `tasks` is stopped.
    pub(super) async fn run(mut self, tasks: TaskScope) {
        let stopping = tasks.stopping();
        let mut dial = tokio::time::interval(DIAL_EVERY);
        dial.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            // Order: first the end, then our own commands and dials, which are few, and then the network.
            tokio::select! {
                biased;
                () = stopping.cancelled() => break,
                Some(command) = self.commands.recv() => self.obey(command),
                _ = dial.tick() => {
                    self.remember_givers();
                    self.dial_peers();
                    self.test_addresses();
                    self.set_dht_modes();
                    self.use_relays();
                    self.dial_back();
                    self.forget_unused();
                    self.trim(None);
                }
                event = self.swarm.select_next_some() => self.on_event(event, &tasks),
            }
        }
        lock(&self.shared.connected).clear();
        lock(&self.shared.speakers).clear();
    }

    fn obey(&mut self, command: Command) {
        match command {
            Command::Connect { peer, addresses, by, reply } => self.connect(peer, addresses, by, reply),
            Command::Open { peer, protocols, reply } => self.swarm.behaviour_mut().streams.open(peer, protocols, reply),
            Command::Find { cid, purpose } => self.find(cid, purpose),
            Command::Holders(holders) => {
                holders.into_iter().for_each(|(peer, at)| self.dial_holder(Table::Wan, peer, at))
            }
            Command::Closest { table, key, reply } => self.closest(table, key, reply),
            Command::Search { search, found } => self.search(&search, &found),
            Command::Put { key, value, reply } => self.put(&libp2p::kad::Record::new(key, value), reply),
            Command::Connections { reply } => drop(reply.send(self.standing.iter().map(connection).collect())),
            Command::Disconnect { peer, reply } => drop(reply.send(self.disconnect(peer))),
            Command::Forwarded(addresses) => self.forwarded(addresses),
        }
    }

    fn connect(
        &mut self,
        peer: PeerId,
        addresses: Vec<Multiaddr>,
        by: NamedBy,
        reply: oneshot::Sender<Result<(), String>>,
    ) {
        self.shared.uses.note(peer);
        self.named.extend(matches!(by, NamedBy::Operator).then_some(peer));
        if self.swarm.is_connected(&peer) {
            let _caller_is_gone = reply.send(Ok(()));
            return;
        }
        self.dials.retain(|_, (_, waiting)| !waiting.is_closed());
        let options = DialOpts::peer_id(peer).addresses(addresses).condition(PeerCondition::Disconnected);
        // The table of local networks vouches for its addresses when it is asked for them.
        let options =
            if matches!(by, NamedBy::Stranger) { options.extend_addresses_through_behaviour() } else { options };
        let options = options.build();
        let id = options.connection_id();
        match self.gate.through(by, || self.swarm.dial(options)) {
            Ok(()) => drop(self.dials.insert(id, (peer, reply))),
            Err(error) => {
                let _caller_is_gone = reply.send(Err(error.to_string()));
            }
        }
    }

    /// Remembers which peers have sent blocks. This must happen regularly: after a peer is disconnected, it may be too
    /// late.
    fn remember_givers(&mut self) {
        for giver in self.bitswap.givers() {
            if let Some(standing) = self.standing.get_mut(&giver) {
                standing.gave = true;
            }
        }
    }

    /// Dials peers that are not connected and should be: the configured ones; those for joining the DHT, as long as no
    /// peers of the public DHT are known or answer; and, while more blocks are wanted, those that sent blocks before, so that a
    /// pin survives a broken connection.
    fn dial_peers(&mut self) {
        let alone =
            self.wanted_dht != Dht::Off && (std::mem::take(&mut self.is_unanswered) || !self.is_in_table(Table::Wan));
        let bootstrap = self.bootstrap.iter().filter(|_| alone);
        self.lost.retain(|_, (since, _)| since.elapsed() < LOST_FOR);
        let wanting = self.bitswap.is_wanting();
        let lost = self.lost.iter().filter(|_| wanting).map(|(peer, (_, addresses))| (peer, addresses));
        let configured = self.peers.iter().chain(bootstrap).map(|peer| (peer, NamedBy::Operator));
        // Their IP addresses were allowed when they were connected, but a name can lead elsewhere by now.
        let lost =
            lost.map(|peer| (peer, if peer.1.iter().any(is_named) { NamedBy::Stranger } else { NamedBy::Operator }));
        for ((peer, addresses), by) in configured.chain(lost) {
            let options = DialOpts::peer_id(*peer)
                .addresses(addresses.clone())
                .condition(PeerCondition::DisconnectedAndNotDialing)
                .build();
            match self.gate.through(by, || self.swarm.dial(options)) {
                Ok(()) | Err(DialError::DialPeerConditionFalse(_)) => {}
                Err(error) => tracing::debug!(%peer, %error, "cannot dial"),
            }
        }
    }

    /// Dials peers that have come through a relay and are still there, once, at their own addresses. The library only
    /// punches holes, which needs both sides to dial in the same moment, and does not retry if the other side refuses.
    /// It uses the listening port, so this takes a new one.
    fn dial_back(&mut self) {
        for (peer, standing) in &mut self.standing {
            let is_waiting =
                is_relayed(&standing.address) && !standing.dialed && standing.since.elapsed() >= DIAL_EVERY;
            if is_waiting && standing.dial_back.is_none() && !standing.listens.is_empty() {
                let options = DialOpts::peer_id(*peer).addresses(standing.listens.clone()).allocate_new_port();
                let options = options.condition(PeerCondition::Always).build();
                standing.dial_back = Some(options.connection_id());
                if let Err(error) = self.gate.through(NamedBy::Stranger, || self.swarm.dial(options)) {
                    tracing::debug!(%peer, %error, "cannot dial a peer that has come through a relay");
                }
            }
        }
    }

    fn on_event(&mut self, event: SwarmEvent<BehaviourEvent>, tasks: &TaskScope) {
        match event {
            SwarmEvent::Behaviour(event) => self.on_behaviour(event, tasks),
            SwarmEvent::ConnectionEstablished { peer_id, connection_id, endpoint, num_established, .. } => {
                // AutoNAT dials from a new port, only to see whether a connected peer can be reached.
                let is_dial_back =
                    self.standing.get(&peer_id).is_some_and(|peer| peer.dial_back == Some(connection_id));
                if matches!(endpoint, ConnectedPoint::Dialer { port_use: PortUse::New, .. })
                    && !is_dial_back
                    && num_established.get() > 1
                {
                    self.swarm.close_connection(connection_id);
                    return;
                }
                self.holder_dials.remove(&connection_id);
                if endpoint.is_dialer() {
                    self.shared.uses.note(peer_id);
                }
                let address = match &endpoint {
                    // The remote address of such a connection does not name the relay.
                    ConnectedPoint::Listener { local_addr, .. } if endpoint.is_relayed() => local_addr,
                    direct => direct.get_remote_address(),
                };
                self.connected(peer_id, address.clone(), endpoint.is_dialer(), tasks);
            }
            SwarmEvent::ConnectionClosed { peer_id, connection_id, num_established, cause, .. } => {
                self.silences.forget(connection_id);
                if num_established == 0 {
                    let cause = cause.map(|cause| cause.to_string());
                    tracing::debug!(peer = %peer_id, cause, "no longer connected");
                    self.gone(peer_id);
                    self.answer_dials(peer_id, &Err("it closed the connection".into()));
                    lock(&self.shared.connected).remove(&peer_id);
                    lock(&self.shared.speakers).remove(&peer_id);
                }
            }
            SwarmEvent::OutgoingConnectionError { peer_id, connection_id, error } => {
                tracing::debug!(peer = ?peer_id, %error, "a dial failed");
                if let Some((_, reply)) = self.dials.remove(&connection_id) {
                    let _caller_is_gone = reply.send(Err(error.to_string()));
                }
                if let (Some(peer), DialError::Transport(_) | DialError::WrongPeerId { .. }) = (peer_id, error) {
                    self.on_unreachable(peer, connection_id);
                }
                self.holder_dials.remove(&connection_id);
            }
            SwarmEvent::NewListenAddr { .. } | SwarmEvent::ExpiredListenAddr { .. } => self.report_addresses(),
            SwarmEvent::ListenerClosed { listener_id, addresses, reason } => {
                if let (false, Err(error)) = (self.reach.end_relay(listener_id), reason) {
                    tracing::error!(?addresses, %error, "a listener of the embedded IPFS node has closed");
                }
                self.report_addresses();
            }
            _ => {}
        }
    }

    fn gone(&mut self, peer: PeerId) {
        self.remember_givers();
        if let Some(Standing { listens, gave: true, .. }) = self.standing.remove(&peer)
            && !listens.is_empty()
            && self.lost.len() < LOST_MAX
        {
            self.lost.insert(peer, (Instant::now(), listens));
        }
    }

    fn connected(&mut self, peer: PeerId, address: Multiaddr, dialed: bool, tasks: &TaskScope) {
        if let Some(standing) = self.standing.get_mut(&peer) {
            if is_relayed(&standing.address) && !is_relayed(&address) {
                tracing::debug!(%peer, %address, "now connected without a relay");
                (standing.address, standing.dialed) = (address, dialed);
                self.greet_later(peer, tasks);
            }
            return;
        }
        self.lost.remove(&peer);
        let standing = Standing {
            since: Instant::now(),
            address,
            dialed,
            listens: Vec::new(),
            gave: false,
            relays: false,
            latency: None,
            identity: None,
            dial_back: None,
        };
        self.standing.insert(peer, standing);
        lock(&self.shared.connected).insert(peer);
        self.trim(Some(peer));
    }

    /// Hole punching tries TCP and QUIC at once. If both succeed, the library closes the later connection, on which a
    /// Kubo may have sent its wants already. It sends them again when it is greeted.
    fn greet_later(&self, peer: PeerId, tasks: &TaskScope) {
        let bitswap = Arc::clone(&self.bitswap);
        let serving = async move {
            tokio::time::sleep(GREET_AFTER).await;
            bitswap.greet(peer);
        };
        tasks.spawn_isolated("ipfs greeting", tasks.until_stopped(Box::pin(serving)));
    }

    /// Answers those who wait for a connection to this peer. That happens when its protocols are known, so that their
    /// next request can use it.
    fn answer_dials(&mut self, peer: PeerId, result: &Result<(), String>) {
        for (_, (_, reply)) in self.dials.extract_if(|_, (other, _)| *other == peer) {
            let _caller_is_gone = reply.send(result.clone());
        }
    }

    fn forget_unused(&mut self) {
        self.shared.uses.forget_old();
        self.named.retain(|peer| self.standing.contains_key(peer) || self.shared.uses.contains(peer));
    }

    /// Closes the oldest unused connections if there are too many. Peers that sent the latest blocks come last. The
    /// newest connection stays, because it may be needed now.
    fn trim(&mut self, newest: Option<PeerId>) {
        // As in the hard limits, a peer with two connections counts twice.
        let connections = self.swarm.network_info().connection_counters().num_established() as usize;
        let excess = connections.saturating_sub(self.connections_max);
        if excess == 0 {
            return;
        }
        let (givers, partners) = (self.bitswap.givers(), self.bitswap.partners(USED_FOR));
        let is_used =
            |peer: &PeerId| Some(*peer) == newest || partners.contains(peer) || self.shared.uses.contains(peer);
        let is_kept = |peer: &PeerId| self.peers.contains_key(peer) || self.named.contains(peer);
        let is_needed = |peer: &PeerId| is_used(peer) || is_kept(peer) || self.reach.is_relay(peer);
        let free = self.standing.iter().filter(|(peer, _)| !is_needed(peer));
        let mut free: Vec<(bool, Instant, PeerId)> =
            free.map(|(peer, standing)| (givers.contains(peer), standing.since, *peer)).collect();
        free.sort();
        for (_, _, peer) in free.into_iter().take(excess) {
            tracing::debug!(%peer, "disconnecting a peer: too many connections");
            self.disconnect(peer);
        }
    }

    /// Returns whether the peer was connected.
    fn disconnect(&mut self, peer: PeerId) -> bool {
        // It must not be dialed again, even if it has sent blocks.
        if let Some(standing) = self.standing.get_mut(&peer) {
            standing.listens.clear();
        }
        self.swarm.disconnect_peer_id(peer).is_ok()
    }

    fn on_behaviour(&mut self, event: BehaviourEvent, tasks: &TaskScope) {
        match event {
            BehaviourEvent::Streams(inbound) => self.serve(inbound, tasks),
            BehaviourEvent::Identify(identify::Event::Received { peer_id, info, .. }) => {
                let speaks = info.protocols.iter().any(|protocol| PROTOCOLS.contains(&protocol.as_ref()));
                let Some(standing) = self.standing.get_mut(&peer_id) else { return };
                if speaks {
                    lock(&self.shared.speakers).insert(peer_id);
                }
                standing.listens = dht::to_note(&info.listen_addrs, &standing.address, standing.dialed);
                standing.relays = info.protocols.contains(&relay::HOP_PROTOCOL_NAME);
                standing.identity = Some(identity(&info));
                let listens = standing.listens.clone();
                // Public Kubos offer the local DHT too, and their connections can seem to come from a private address,
                // as behind Docker's proxy. So in the public network, a neighbour is one that this node has dialed
                // directly.
                let is_direct = standing.dialed && !is_relayed(&standing.address);
                let is_local = kind(&standing.address) != Kind::Public && (is_direct || !self.gate.is_strict());
                let circuits = info.listen_addrs.iter().filter(|at| is_relayed(at) && kind(at) == Kind::Public);
                let all: Vec<Multiaddr> = listens.iter().chain(circuits.take(CIRCUITS_MAX)).cloned().collect();
                for table in Table::BOTH {
                    self.note_connected(table, peer_id, all.clone());
                    let answers = info.protocols.contains(&table.protocol()) && (table == Table::Wan || is_local);
                    self.note_in_table(table, peer_id, if answers { &listens } else { &[] });
                }
                self.answer_dials(peer_id, &Ok(()));
            }
            BehaviourEvent::Identify(identify::Event::Error { peer_id, .. }) => self.answer_dials(peer_id, &Ok(())),
            BehaviourEvent::Identify(_) | BehaviourEvent::Relay(_) | BehaviourEvent::RelayClient(_) => {}
            BehaviourEvent::Autonat(event) => self.on_probe(&event),
            BehaviourEvent::Probes(event) => self.on_tested(event.tested_addr, event.result.is_ok()),
            BehaviourEvent::Dcutr(event) => tracing::debug!(?event, "tried to connect without a relay"),
            BehaviourEvent::Ping(event) => {
                if let (Ok(latency), Some(standing)) = (&event.result, self.standing.get_mut(&event.peer)) {
                    standing.latency = Some(*latency);
                }
                if self.silences.note(&event) {
                    self.swarm.close_connection(event.connection);
                }
            }
            BehaviourEvent::Dht(event) => self.on_table(Table::Wan, event),
            BehaviourEvent::LanDht(event) => self.on_table(Table::Lan, event),
            BehaviourEvent::Limits(never) => match never {},
        }
    }

    /// Serves a stream. If there are too many, it is dropped, which resets it.
    fn serve(&self, Inbound { peer, stream, .. }: Inbound, tasks: &TaskScope) {
        let Some(share) = self.shares.enter(peer) else {
            tracing::debug!(%peer, "resetting a stream: too many are open");
            return;
        };
        let served = Arc::clone(&self.bitswap).serve(peer, self.paces.keep(stream));
        let serving = async move {
            let _share = share;
            served.await;
        };
        tasks.spawn_isolated("ipfs stream", tasks.until_stopped(Box::pin(serving)));
    }
}

fn connection((peer, standing): (&PeerId, &Standing)) -> Connection {
    Connection {
        peer: *peer,
        address: split(&standing.address).0,
        is_outbound: standing.dialed,
        listens: standing.listens.clone(),
        latency: standing.latency,
        identity: standing.identity.clone(),
    }
}

/// Clients print these texts on terminals. The library limits the message that they come from to 4 KiB.
fn identity(info: &identify::Info) -> PeerIdentity {
    let printable = |text: &str| text.replace(|char: char| !matches!(char, ' '..='~'), "\u{fffd}");
    let mut protocols: Vec<String> = info.protocols.iter().map(|protocol| printable(protocol.as_ref())).collect();
    protocols.sort();
    PeerIdentity { public_key: info.public_key.encode_protobuf(), agent: printable(&info.agent_version), protocols }
}
