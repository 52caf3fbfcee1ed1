//! The task that drives the swarm: one loop, which only ever waits for the next event.
//!
//! The handling of the events is in the files next to this one, one for each topic.

use super::bandwidth::LOOK_EVERY;
use super::command::Command;
use super::dials::Dials;
use super::inbound::Served;
use super::keep::{DIAL_EVERY, Standing};
use super::strangers::Strangers;
use super::{Shared, lock};
use crate::addresses::{Announce, Lasting, Observed, Reached, is_unnamed};
use crate::behaviour::{Behaviour, BehaviourEvent};
use crate::dht::Table;
use crate::mdns::{Found, Mdns};
use crate::options::{Connections, Options, Reachability};
use crate::pubsub::Neighborhood;
use cluster_component::tasks::TaskScope;
use cluster_transport::Silences;
use cluster_types::{Multiaddr, PeerId};
use futures::StreamExt;
use libp2p::Swarm;
use libp2p::core::transport::ListenerId;
use libp2p::gossipsub::IdentTopic;
use libp2p::swarm::{ListenError, SwarmEvent};
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio::time::{Interval, MissedTickBehavior};

/// Drives the swarm.
pub(super) struct Driver {
    /// Must be dropped first: see [`Served`].
    pub(super) swarm: Swarm<Behaviour>,
    commands: mpsc::Receiver<Command>,
    pub(super) shared: Shared,
    pub(super) announce: Announce,
    served: Served,
    pub(super) dials: Dials,
    pub(super) mdns: Mdns,
    /// The last write of the peerstore file.
    saving: Option<JoinHandle<()>>,
    pub(super) connections: Connections,
    /// The connected peers.
    pub(super) standing: BTreeMap<PeerId, Standing>,
    /// Set when a member has connected or disconnected. Known peers are then dialed soon; the latter may be back already.
    pub(super) gather_soon: bool,
    /// Addresses from the configuration that do not say which peers are there, each with the peer that answered last.
    pub(super) unnamed: BTreeMap<Multiaddr, Option<PeerId>>,
    silences: Silences,
    /// Counts the known peers that were dialed, to go on with the next ones.
    pub(super) gathered: usize,
    /// From where we can be reached. `None`: not known yet.
    pub(super) reachability: Option<Reachability>,
    pub(super) reachability_is_forced: bool,
    /// The peers that relay connections for us.
    pub(super) relays: HashMap<ListenerId, PeerId>,
    /// The topics that the swarm is subscribed to.
    pub(super) topics: BTreeMap<String, IdentTopic>,
    /// `None` without `flood_publish`: this peer then forwards every message.
    pub(super) neighborhood: Option<Neighborhood>,
    /// Whether `neighborhood` lacks a change of the connections or subscriptions. These come in bursts.
    pub(super) have_neighbors_changed: bool,
    /// The addresses at which other peers see us.
    pub(super) observed: Observed,
    strangers: Strangers,
}

fn every(period: Duration) -> Interval {
    let mut interval = tokio::time::interval(period);
    interval.set_missed_tick_behavior(MissedTickBehavior::Delay);
    interval
}

impl Driver {
    pub(super) fn new(
        swarm: Swarm<Behaviour>,
        commands: mpsc::Receiver<Command>,
        shared: Shared,
        served: Served,
        options: &Options,
    ) -> Self {
        let mdns = Mdns::new(options.mdns, shared.me);
        let neighborhood = options.pubsub.flood_publish.then(|| Neighborhood::new(&shared.me));
        let mut driver = Self {
            swarm,
            commands,
            shared,
            announce: Announce::new(&options.announce, &options.no_announce),
            served,
            dials: Dials::default(),
            mdns,
            saving: None,
            connections: options.connections,
            standing: BTreeMap::new(),
            gather_soon: false,
            unnamed: options.peers.iter().filter(|at| is_unnamed(at)).map(|at| (at.clone(), None)).collect(),
            silences: Silences::default(),
            gathered: 0,
            reachability: None,
            reachability_is_forced: options.reachability.is_some(),
            relays: HashMap::new(),
            topics: BTreeMap::new(),
            neighborhood,
            have_neighbors_changed: false,
            observed: Observed::default(),
            strangers: Strangers::default(),
        };
        driver.report_addresses();
        if let Some(reachability) = options.reachability {
            driver.set_reachability(reachability);
        }
        driver
    }

    /// Runs until the scope is stopped.
    pub(super) async fn run(mut self, tasks: TaskScope) {
        let stopping = tasks.stopping();
        let topics = self.shared.topics.clone();
        let (mut look, mut gather) = (every(LOOK_EVERY), every(DIAL_EVERY));
        self.follow_topics();
        loop {
            // Stopping comes first, then our own work, of which there is little, then the network.
            tokio::select! {
                biased;
                () = stopping.cancelled() => break,
                () = topics.changed() => self.follow_topics(),
                Some(command) = self.commands.recv() => self.obey(command),
                _ = look.tick() => {
                    self.shared.rates.look(Instant::now());
                    self.trim();
                    self.publish_links(false);
                    self.keep_addresses();
                    if std::mem::take(&mut self.gather_soon) {
                        self.gather();
                    }
                }
                _ = gather.tick() => self.gather(),
                found = self.mdns.found() => self.on_found(found),
                event = self.swarm.select_next_some() => self.on_event(event, &tasks),
            }
        }
        if let Some(saving) = self.saving.take() {
            let _panic_was_reported = saving.await;
        }
        cluster_component::tasks::blocking(|| self.shared.peerstore.save());
    }

    fn obey(&mut self, command: Command) {
        match command {
            Command::Connect { peer, addresses, reply } => self.connect(peer, addresses, reply),
            Command::Open { peer, protocols, reply } => self.swarm.behaviour_mut().streams.open(peer, protocols, reply),
            Command::Publish { topic, data, reply } => {
                let _caller_is_gone = reply.send(self.publish(topic, data));
            }
            Command::Forget { peer, reply } => {
                lock(&self.shared.book).forget(&peer);
                let _not_connected = self.swarm.disconnect_peer_id(peer);
                let _caller_is_gone = reply.send(());
            }
        }
    }

    pub(super) fn on_event(&mut self, event: SwarmEvent<BehaviourEvent>, tasks: &TaskScope) {
        match event {
            SwarmEvent::Behaviour(event) => self.on_behaviour(event, tasks),
            SwarmEvent::ConnectionEstablished { peer_id, endpoint, .. } => {
                let address = endpoint.get_remote_address().clone();
                tracing::debug!(peer = %peer_id, %address, "connected");
                if let Some(answered) = self.unnamed.get_mut(&address) {
                    *answered = Some(peer_id);
                }
                let standing = self.standing.entry(peer_id).and_modify(|standing| standing.also_over(address.clone()));
                standing.or_insert_with(|| Standing::new(address, Instant::now()));
                self.shared.silent.heard(peer_id);
                self.dials.connected(&peer_id);
                self.trim();
            }
            SwarmEvent::ConnectionClosed { peer_id, connection_id, num_established, cause, .. } => {
                self.silences.forget(connection_id);
                if num_established == 0 {
                    let cause = cause.map(|cause| cause.to_string());
                    tracing::debug!(peer = %peer_id, cause, "no longer connected");
                    self.have_neighbors_changed = true;
                    self.gather_soon |= self.standing.remove(&peer_id).is_some_and(|standing| standing.member);
                }
            }
            SwarmEvent::OutgoingConnectionError { peer_id: Some(peer), connection_id, error } => {
                self.dial_failed(peer, connection_id, &error);
            }
            SwarmEvent::IncomingConnectionError { send_back_addr, error, .. } => {
                self.on_refused(&send_back_addr, &error);
            }
            SwarmEvent::NewListenAddr { .. } | SwarmEvent::ExpiredListenAddr { .. } => self.report_addresses(),
            SwarmEvent::NewExternalAddrCandidate { address } => self.on_observed(address),
            SwarmEvent::ListenerClosed { listener_id, reason, addresses } => {
                if let Some(peer) = self.relays.remove(&listener_id) {
                    tracing::debug!(%peer, ?reason, "a relay no longer serves this peer");
                } else if let Err(error) = reason {
                    tracing::error!(?addresses, %error, "a listener has closed");
                }
                self.report_addresses();
            }
            _ => {}
        }
    }

    fn on_behaviour(&mut self, event: BehaviourEvent, tasks: &TaskScope) {
        match event {
            BehaviourEvent::Streams(inbound) => {
                self.shared.silent.heard(inbound.peer);
                self.served.serve(tasks, inbound);
            }
            BehaviourEvent::Gossipsub(event) => self.on_gossip(event),
            BehaviourEvent::Identify(event) => self.on_identify(event),
            BehaviourEvent::Lan(event) => self.on_table(Table::Lan, event),
            BehaviourEvent::Wan(event) => self.on_table(Table::Wan, event),
            BehaviourEvent::Autonat(event) => self.on_autonat(event),
            BehaviourEvent::RelayClient(event) => self.on_relay(&event),
            BehaviourEvent::Relay(event) => tracing::debug!(?event, "relaying"),
            BehaviourEvent::Dcutr(event) => self.on_hole_punch(&event),
            BehaviourEvent::Ping(event) => {
                if self.silences.note(&event) {
                    tracing::info!(peer = %event.peer, "closing the connection to a peer that no longer answers pings");
                    self.swarm.close_connection(event.connection);
                }
            }
            BehaviourEvent::Addresses(Reached { peer, address }) => {
                if let Some(standing) = self.standing.get_mut(&peer) {
                    standing.reached(&address);
                }
            }
            BehaviourEvent::Limits(never) => match never {},
        }
    }

    /// Notes and dials a peer that was found on the local network.
    fn on_found(&mut self, Found { peer, addresses }: Found) {
        let now = Instant::now();
        if peer == self.shared.me {
            let own = lock(&self.shared.announced).clone();
            let others = addresses.iter().filter(|address| !own.contains(address));
            return others.for_each(|address| self.shared.duplicates.note_place(address));
        }
        if self.strangers.has(&peer.to_string(), now) {
            return;
        }
        {
            let mut book = lock(&self.shared.book);
            for address in addresses {
                book.add(peer, address, Lasting::Rumour, now);
            }
        }
        if !self.standing.contains_key(&peer) {
            self.connect_unasked(peer);
        }
    }

    fn on_refused(&mut self, address: &Multiaddr, error: &ListenError) {
        if let ListenError::LocalPeerId { address } = error {
            self.shared.duplicates.note_place(address);
        }
        if cluster_transport::is_wrong_secret(error) {
            // Without the right secret we cannot learn the peer ID, so the IP address is used.
            let host: Multiaddr = address.iter().take(1).collect();
            self.log_unknown_peer(&host.to_string(), &cluster_transport::WrongSecret.to_string(), false);
        } else {
            tracing::debug!(%address, error = %cluster_transport::root_cause(error), "an incoming connection failed");
        }
    }

    /// Logs that a peer has a different secret, once per peer. It is only a warning if the peer should belong to our
    /// cluster; other clusters on the same network are normal.
    pub(super) fn log_unknown_peer(&mut self, who: &str, reason: &str, is_ours: bool) {
        if !self.strangers.note(who, Instant::now()) {
            return;
        }
        if is_ours {
            tracing::warn!(peer = who, "not connected: {reason}");
        } else {
            tracing::info!(peer = who, "not connected: {reason}");
        }
    }

    /// Writes the addresses of peers to the file if they have changed. The next start needs them, also after a crash. While
    /// the file is being written, nothing happens, and the next call catches up.
    pub(super) fn keep_addresses(&mut self) {
        if self.saving.as_ref().is_none_or(JoinHandle::is_finished) {
            let peerstore = Arc::clone(&self.shared.peerstore);
            self.saving = Some(tokio::task::spawn_blocking(move || peerstore.save()));
        }
    }
}
