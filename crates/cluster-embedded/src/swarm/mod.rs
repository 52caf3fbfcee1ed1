//! Connects the node to the IPFS network, through a libp2p host of its own. This host has the node's own key, and does
//! not know the cluster's secret. It serves all stored blocks by bitswap, and fetches missing blocks from connected
//! peers.
//!
//! [`Host`] is the handle for the rest of the node. The swarm itself runs in one task (`driver.rs`).

mod announce;
mod behaviour;
mod config;
mod dht;
mod driver;
mod gate;
mod origins;
mod pace;
mod pings;
mod probes;
mod reach;
mod records;
mod requests;
mod routing;
mod upnp;
mod uses;
mod watched;
mod web;

pub(crate) use announce::{forget_announcement, forget_round, note_unannounced};
pub use config::{Dht, SwarmConfig};
pub(crate) use config::{check_rate, rate};
pub(crate) use requests::Search;

use crate::deny::Denylists;
use crate::pins::Pins;
use crate::store::Blockstore;
use announce::{Announcer, Tables, Wire};
use bitswap::{Bitswap, Link, PROTOCOLS, Version};
use bytes::Bytes;
use cluster_component::errors::{NetError, StartError};
use cluster_component::ipfs_node::{Connection, Exchanged};
use cluster_component::ports::{Block, Clock};
use cluster_component::tasks::TaskScope;
use cluster_transport::Meter;
use cluster_transport::streams::{OpenError, Opened};
use cluster_types::store::Datastore;
use cluster_types::{Cid, Multiaddr, PeerId};
use dht::Table;
use driver::Driver;
use futures::FutureExt;
use futures::future::{BoxFuture, OptionFuture, join_all};
use gate::NamedBy;
use libp2p::kad::PeerInfo;
use libp2p::swarm::{Stream, StreamProtocol};
use libp2p_identity::Keypair;
use origins::Origins;
use pace::{Pace, Paces};
use parking_lot::{Mutex, MutexGuard};
use std::collections::{BTreeSet, VecDeque};
use std::fmt;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Semaphore, mpsc, oneshot, watch};
use tokio::time::{sleep, timeout};
use uses::Uses;
use web::Web;

/// The most commands that can wait for the swarm. Callers wait for the result, so this limits the number of callers.
const COMMANDS_MAX: usize = 256;

/// The timeout for connecting to a peer.
const CONNECT_MAX: Duration = Duration::from_secs(20);

/// How many blocks pins and readers can request at a time. Further requests wait, in the order in which they were made.
///
/// A request for a block that nobody has keeps its turn until the timeout. So there are many turns for readers:
/// otherwise a few dead links would delay everybody. But other peers remember only 1,024 requests of ours, and those of
/// pins must be among them. With the largest blocks, all of these together take at most 1.5 GiB.
const WANTS_OF_PINS: usize = 256;
const WANTS_OF_READERS: usize = 512;

/// Limits how many blocks are requested at a time. If the bandwidth is limited, no more are requested than can arrive
/// before the timeout, even if all of them have the largest size.
fn turns(most: usize, bytes_per_second: Option<u64>) -> Semaphore {
    let in_time = |rate: u64| rate * GET_MAX.as_secs() * 2 / 3 / dag::BLOCK_MAX as u64;
    let bearable = bytes_per_second.map_or(usize::MAX, |rate| usize::try_from(in_time(rate)).unwrap_or(usize::MAX));
    Semaphore::new(most.min(bearable).max(1))
}

// `bitswap` imports none of our crates, so it has its own constant.
const _: () = assert!(bitswap::BLOCK_MAX == dag::BLOCK_MAX);

/// The timeout for a block. After it, the next waiting request gets its turn, and the block can be requested again.
const GET_MAX: Duration = Duration::from_secs(30);

/// How long connected peers are asked for a block before other peers that have it are searched for.
const FIND_AFTER: Duration = Duration::from_secs(1);

/// The time between two searches for peers that have a block. If the earlier search is still running, no other is
/// started.
const FIND_AGAIN: Duration = Duration::from_secs(20);

/// Of how many paths the root is remembered. It is needed when the content at their end is missing a moment later.
const PATHS_MAX: usize = 1_024;

/// What a block is needed for. Each purpose has its own limit of requests, so that readers, who may be strangers at the
/// gateway, cannot delay pins.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    Pin,
    Read,
}

/// Commands from the handle to the driver.
enum Command {
    /// Connect to a peer at these addresses. The reply is an error text if that fails.
    Connect { peer: PeerId, addresses: Vec<Multiaddr>, by: NamedBy, reply: oneshot::Sender<Result<(), String>> },
    /// Open a stream with one of these protocols on an existing connection.
    Open { peer: PeerId, protocols: Vec<StreamProtocol>, reply: Opened },
    /// Search for peers that have a block, and connect to them.
    Find { cid: Cid, purpose: Purpose },
    /// Connect to these peers, which a router has named as providers.
    Holders(Vec<(PeerId, Vec<Multiaddr>)>),
    /// Look up the closest servers of a key.
    Closest { table: Table, key: Vec<u8>, reply: oneshot::Sender<Result<Vec<PeerInfo>, String>> },
    /// Search the DHT.
    Search { search: Search, found: mpsc::Sender<Vec<u8>> },
    /// Store a value in the DHT. The reply is an error text if that fails.
    Put { key: Vec<u8>, value: Vec<u8>, reply: oneshot::Sender<Result<(), String>> },
    /// List the connected peers.
    Connections { reply: oneshot::Sender<Vec<Connection>> },
    /// Close the connections to a peer. The reply is whether there were any.
    Disconnect { peer: PeerId, reply: oneshot::Sender<bool> },
    /// The router forwards the ports of these addresses.
    Forwarded(Vec<Multiaddr>),
}

/// Sends commands to the driver.
#[derive(Clone)]
struct Orders(mpsc::Sender<Command>);

impl Orders {
    async fn ask<T>(&self, command: impl FnOnce(oneshot::Sender<T>) -> Command) -> Result<T, NetError> {
        let (reply, answer) = oneshot::channel();
        self.0.send(command(reply)).await.map_err(|_| stopped())?;
        answer.await.map_err(|_| stopped())
    }
}

/// The state that the handle and the driver share.
#[derive(Default)]
struct Shared {
    /// The peers that are connected.
    connected: Mutex<BTreeSet<PeerId>>,
    /// Those of them that support bitswap.
    speakers: Mutex<BTreeSet<PeerId>>,
    /// The addresses of this host.
    addresses: Mutex<Vec<Multiaddr>>,
    /// Whether the node knows any peers of the DHT.
    known: watch::Sender<bool>,
    /// The addresses at which the peers of its network can reach it, if only through a relay.
    announced: Mutex<Vec<Multiaddr>>,
    announces_in: watch::Sender<Tables>,
    uses: Uses,
    /// It is strict while the node is in the public network.
    gate: Arc<gate::Gate>,
    /// Counts the bytes of all connections.
    meter: Meter,
    exchanged: Mutex<Exchanged>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock()
}

/// The host.
pub(crate) struct Host {
    key: Keypair,
    config: SwarmConfig,
    shared: Arc<Shared>,
    orders: Orders,
    /// What its tasks need. `None` after the start.
    unstarted: Mutex<Option<Unstarted>>,
    announcer: Arc<Announcer>,
    /// The ends of the latest paths, with their roots.
    paths: Mutex<VecDeque<(Cid, Cid)>>,
    bitswap: Arc<Bitswap>,
    pins: Semaphore,
    readers: Semaphore,
    origins: Origins,
    /// `None` without routers.
    web: Option<Web>,
}

/// What the tasks of the host get at the start.
struct Unstarted {
    commands: mpsc::Receiver<Command>,
    paces: Paces,
}

impl fmt::Debug for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Host").field("connected", &lock(&self.shared.connected).len()).finish_non_exhaustive()
    }
}

impl Host {
    /// Creates a host that does nothing until it is [started](Self::start). Then it serves these blocks.
    pub(crate) fn new(
        key: Keypair,
        config: SwarmConfig,
        (blocks, denied): (Arc<Blockstore>, Arc<Denylists>),
        pins: (Arc<dyn Datastore>, Pins),
        clock: Arc<dyn Clock>,
    ) -> Self {
        let (orders, commands) = mpsc::channel(COMMANDS_MAX);
        let (orders, shared) = (Orders(orders), Arc::<Shared>::default());
        let pace = |text: &str| rate(text).map(|rate| Arc::new(Pace::new(rate)));
        let paces = Paces { coming: pace(&config.download_max), going: pace(&config.upload_max) };
        let streams = Streams { orders: orders.clone(), shared: Arc::clone(&shared), paces: paces.clone() };
        let bitswap = Arc::new(Bitswap::new(
            Arc::new(streams),
            Arc::new(Stored { blocks, denied: Arc::clone(&denied), shared: Arc::clone(&shared) }),
        ));
        let wire = Wire { me: key.public().to_peer_id(), orders: orders.clone(), shared: Arc::clone(&shared) };
        let announcer = Arc::new(Announcer::new(Arc::new(wire), pins, denied, shared.announces_in.subscribe(), clock));
        let web = Web::new(&config, paces.coming.clone());
        let unstarted = Mutex::new(Some(Unstarted { commands, paces }));
        let most = rate(&config.download_max);
        let origins = Origins::new(&config.origin_networks);
        Self {
            key,
            config,
            shared,
            orders,
            unstarted,
            announcer,
            paths: Mutex::default(),
            bitswap,
            pins: turns(WANTS_OF_PINS, most),
            readers: turns(WANTS_OF_READERS, most),
            origins,
            web,
        }
    }

    /// Listens for connections, and takes part in the network until `tasks` is stopped.
    ///
    /// # Errors
    /// When it cannot listen, or was started before.
    pub(crate) async fn start(&self, tasks: &TaskScope) -> Result<(), StartError> {
        let failed = |reason: String| StartError { component: "embedded", reason };
        let Some(Unstarted { commands, paces }) = lock(&self.unstarted).take() else {
            return Err(failed("it was already started".into()));
        };
        let driver = Driver::bind(&self.key, &self.config, Arc::clone(&self.shared), commands, (&self.bitswap, paces));
        tasks.spawn("ipfs swarm", driver.await.map_err(failed)?.run(tasks.clone()));
        tasks.spawn_until_stopped("ipfs bitswap", Arc::clone(&self.bitswap).run());
        if self.config.upnp {
            tasks.spawn_until_stopped(
                "ipfs upnp",
                upnp::keep_forwarding(Arc::clone(&self.shared), self.orders.0.clone()),
            );
        }
        if self.config.announces() {
            let announcing = Arc::clone(&self.announcer).run(self.config.reprovide_interval.get());
            tasks.spawn_until_stopped("ipfs announce", announcing);
        }
        Ok(())
    }

    /// Announces the roots that were pinned lately.
    pub(crate) fn announce_new(&self) {
        self.announcer.noted.notify_one();
    }

    /// Notes that a reader has followed a path from this root to this end.
    pub(crate) fn note_path(&self, root: Cid, end: Cid) {
        let mut paths = lock(&self.paths);
        paths.truncate(PATHS_MAX - 1);
        paths.push_front((end, root));
    }

    /// The CIDs whose providers probably have a block. Many announce only their roots, so these are the root of the path,
    /// if one has led to `top`, then `top`, and then the block itself.
    fn searched_for(&self, cid: Cid, top: Cid, purpose: Purpose) -> Vec<Cid> {
        let root_of_path = || lock(&self.paths).iter().find(|(end, _)| *end == top).map(|(_, root)| *root);
        let root = (purpose == Purpose::Read).then(root_of_path).flatten();
        let mut cids: Vec<Cid> = root.into_iter().chain([top, cid]).collect();
        cids.dedup();
        cids
    }

    /// Searches for the providers of these CIDs, for as long as it is polled.
    async fn find(&self, cids: &[Cid], purpose: Purpose) -> std::convert::Infallible {
        sleep(FIND_AFTER).await;
        loop {
            let searches = cids.iter().map(|&cid| async move {
                let _stopped = self.orders.0.send(Command::Find { cid, purpose }).await;
                OptionFuture::from(self.web.as_ref().map(|web| web.search(cid, &self.orders))).await;
            });
            tokio::join!(join_all(searches), sleep(FIND_AGAIN));
        }
    }

    /// Returns the peers that are connected.
    pub(crate) fn connected(&self) -> Vec<PeerId> {
        lock(&self.shared.connected).iter().copied().collect()
    }

    /// Returns the addresses of this host, each with its peer ID at the end.
    pub(crate) fn addresses(&self) -> Vec<Multiaddr> {
        let me = self.key.public().to_peer_id();
        let addresses = lock(&self.shared.addresses).clone();
        addresses.into_iter().filter_map(|address| address.with_p2p(me).ok()).collect()
    }

    /// Connects to a peer that the operator or the cluster has named, if it is not connected yet.
    ///
    /// # Errors
    /// When the address does not end with a peer ID, or the peer cannot be reached.
    pub(crate) async fn connect(&self, address: &Multiaddr) -> Result<(), NetError> {
        let (rest, peer) = whose(address)?;
        self.dial(peer, vec![rest], NamedBy::Operator).await
    }

    /// Connects to a peer that a client has named, if it is not connected yet.
    ///
    /// # Errors
    /// As [`connect`](Self::connect), and when clients cannot use this address.
    pub(crate) async fn connect_to_origin(&self, address: &Multiaddr) -> Result<(), NetError> {
        let (rest, peer) = whose(address)?;
        let reachable = self.origins.reachable(&rest).await.map_err(NetError::Closed)?;
        self.dial(peer, reachable, NamedBy::Client(self.origins.rule())).await
    }

    async fn dial(&self, peer: PeerId, addresses: Vec<Multiaddr>, by: NamedBy) -> Result<(), NetError> {
        let dial = async {
            let dialed = self.orders.ask(|reply| Command::Connect { peer, addresses, by, reply }).await?;
            dialed.map_err(|reason| NetError::Unreachable { peer, reason })
        };
        let late = || NetError::Unreachable { peer, reason: format!("it did not answer within {CONNECT_MAX:?}") };
        timeout(CONNECT_MAX, dial).await.map_err(|_| late())?
    }
}

fn whose(address: &Multiaddr) -> Result<(Multiaddr, PeerId), NetError> {
    let (rest, peer) = cluster_transport::split(address);
    let unnamed = || NetError::Closed(format!("{address} has no peer ID: it must end with /p2p/<id>"));
    Ok((rest, peer.ok_or_else(unnamed)?))
}

fn stopped() -> NetError {
    NetError::Closed("the embedded IPFS node is not connected to the IPFS network".into())
}

impl Host {
    /// Fetches a block from any peer or gateway that is connected or found. It waits if too many blocks are requested already.
    /// `top` is the root of the pin, file or path that needs it.
    ///
    /// # Errors
    /// When no peer has sent it in time. The caller can retry later.
    pub(crate) async fn get(&self, cid: &Cid, top: Cid, purpose: Purpose) -> Result<Block, NetError> {
        let turns = match purpose {
            Purpose::Pin => &self.pins,
            Purpose::Read => &self.readers,
        };
        let _turn = turns.acquire().await.map_err(|_| stopped())?;
        let searched = self.searched_for(*cid, top, purpose);
        let get = async {
            // The order does not matter.
            tokio::select! {
                biased;
                got = self.bitswap.get(cid.0) => got,
                Some(block) = OptionFuture::from(self.web.as_ref().map(|web| web.get(cid, &searched))) => Ok(block),
                never = self.find(&searched, purpose) => match never {},
            }
        };
        match timeout(GET_MAX, get).await {
            Ok(Ok(data)) => {
                lock(&self.shared.exchanged).received.count(data.len());
                Ok(Block::verified(*cid, data))
            }
            Ok(Err(busy)) => Err(NetError::Closed(busy.to_string())),
            Err(_) => Err(NetError::NotFound(cid.to_string())),
        }
    }
}

/// Serves every stored block that is not denied to any peer.
struct Stored {
    blocks: Arc<Blockstore>,
    denied: Arc<Denylists>,
    shared: Arc<Shared>,
}

impl bitswap::Blocks for Stored {
    fn get(&self, cid: &cid::Cid) -> Option<Bytes> {
        let data = self.blocks.get(cid).ok().flatten().filter(|_| self.denied.allows(cid));
        data.inspect(|data| lock(&self.shared.exchanged).sent.count(data.len()))
    }

    fn size(&self, cid: &cid::Cid) -> Option<usize> {
        let bytes = self.blocks.size(cid).ok().flatten().filter(|_| self.denied.allows(cid));
        bytes.and_then(|bytes| usize::try_from(bytes).ok())
    }

    fn arrivals(&self) -> Option<u64> {
        Some(self.blocks.arrivals())
    }
}

/// Opens the streams of bitswap.
struct Streams {
    orders: Orders,
    shared: Arc<Shared>,
    paces: Paces,
}

impl bitswap::Network for Streams {
    fn peers(&self) -> BTreeSet<PeerId> {
        lock(&self.shared.speakers).clone()
    }

    fn open(&self, peer: PeerId) -> BoxFuture<'static, io::Result<(Box<dyn Link>, Version)>> {
        let (orders, shared, paces) = (self.orders.clone(), Arc::clone(&self.shared), self.paces.clone());
        async move {
            let (stream, protocol) = open(&orders, peer).await.map_err(|error| {
                // The peer had announced that it supports bitswap, but does not. It is not asked again.
                if matches!(error, OpenError::Unsupported(_)) {
                    lock(&shared.speakers).remove(&peer);
                }
                io::Error::other(error)
            })?;
            Ok((Box::new(paces.keep(stream)) as Box<dyn Link>, Version::of(protocol.as_ref())))
        }
        .boxed()
    }
}

async fn open(orders: &Orders, peer: PeerId) -> Result<(Stream, StreamProtocol), OpenError> {
    let protocols = PROTOCOLS.into_iter().map(StreamProtocol::new).collect();
    orders.ask(|reply| Command::Open { peer, protocols, reply }).await.map_err(|_| OpenError::NotConnected)?
}
