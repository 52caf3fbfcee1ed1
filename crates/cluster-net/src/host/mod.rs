//! The handle of the host, and the ports that it implements.

mod announcing;
mod bandwidth;
mod bind;
mod command;
mod dials;
mod driver;
mod gossip;
mod inbound;
mod keep;
mod reach;
mod routing;
mod silent;
mod strangers;

use crate::addresses::{Lasting, Peerstore, SharedBook, split};
use crate::duplicates::Duplicates;
use crate::options::{Options, Protocols, RPC_PROTOCOL};
use crate::pubsub::Topics;
use async_trait::async_trait;
use bandwidth::Rates;
use bytes::Bytes;
use cluster_component::component::Component;
use cluster_component::errors::{NetError, StartError};
use cluster_component::ports::{Accepts, Duplex, Message, Network, PeerNotes, PubSub, Topic, Wire};
use cluster_component::tasks::TaskScope;
use cluster_transport::streams::OpenError;
use cluster_types::{BandwidthByProtocol, Multiaddr, PeerId};
use command::Command;
use driver::Driver;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use libp2p::swarm::{Stream, StreamProtocol};
use parking_lot::{Mutex, MutexGuard};
use silent::SilentPeers;
use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};
use tokio::sync::{mpsc, oneshot};

/// How many commands can be queued for the driver. Each caller waits for the answer to its command, so this limits the
/// number of callers; further ones wait for room.
const COMMANDS_MAX: usize = 256;

/// How long both sides can take to agree on a protocol, once there is a connection.
const OPEN_MAX: Duration = Duration::from_secs(10);

/// The peers that are not disconnected when there are too many connections.
type Protected = Arc<Mutex<BTreeSet<PeerId>>>;

/// The state that the handle and the driver share.
#[derive(Clone)]
struct Shared {
    me: PeerId,
    book: SharedBook,
    peerstore: Arc<Peerstore>,
    topics: Topics,
    /// Our addresses, as they are announced to other peers.
    announced: Arc<Mutex<Vec<Multiaddr>>>,
    protected: Protected,
    rates: Arc<Rates>,
    silent: Arc<SilentPeers>,
    arrivals: Arc<AtomicU64>,
    duplicates: Arc<Duplicates>,
}

/// The libp2p host of a peer.
pub struct Host {
    shared: Shared,
    dial_timeout: Duration,
    commands: mpsc::Sender<Command>,
    /// The driver, until the host is started.
    driver: Mutex<Option<Driver>>,
}

impl fmt::Debug for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Host").field("me", &self.shared.me).finish_non_exhaustive()
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock()
}

impl Host {
    /// Starts to listen, but answers nobody before it is [started](Component::start). `protocols` serve the streams
    /// that other peers open.
    ///
    /// # Errors
    /// When it cannot listen on any address, or the options contradict each other.
    pub fn bind(options: &Options, protocols: Protocols) -> BoxFuture<'_, Result<Self, StartError>> {
        Box::pin(async move {
            let (orders, commands) = mpsc::channel(COMMANDS_MAX);
            let bound = bind::bind(options, protocols, commands).await;
            let (shared, driver) = bound.map_err(|reason| StartError { component: "libp2p host", reason })?;
            let dial_timeout = options.dial_timeout;
            Ok(Self { shared, dial_timeout, commands: orders, driver: Mutex::new(Some(driver)) })
        })
    }

    /// Returns its peer ID.
    #[must_use]
    pub fn me(&self) -> PeerId {
        self.shared.me
    }

    async fn order<T>(&self, order: impl FnOnce(oneshot::Sender<T>) -> Command) -> Result<T, Unanswered> {
        let (reply, answer) = oneshot::channel();
        self.commands.send(order(reply)).await.map_err(|_| Unanswered::Stopped)?;
        answer.await.map_err(|_| if self.commands.is_closed() { Unanswered::Stopped } else { Unanswered::Dropped })
    }

    /// Connects to a peer, at these addresses or at those that are known.
    async fn dial(&self, peer: PeerId, addresses: Vec<Multiaddr>) -> Result<(), NetError> {
        let dial = self.order(|reply| Command::Connect { peer, addresses, reply });
        match tokio::time::timeout(self.dial_timeout, dial).await {
            Ok(Err(_)) => Err(stopped()),
            Ok(Ok(outcome)) => outcome.map_err(|reason| NetError::Unreachable { peer, reason }),
            Err(_) => {
                let reason = format!("it did not answer within {:?}", self.dial_timeout);
                Err(NetError::Unreachable { peer, reason })
            }
        }
    }

    /// Opens a stream of a protocol, and connects to the peer first if needed. *Cancel safety:* if this is dropped, no
    /// stream stays open.
    ///
    /// # Errors
    /// When the peer cannot be reached, or does not support the protocol.
    pub async fn open_stream(&self, peer: PeerId, protocol: &'static str) -> Result<Duplex, NetError> {
        Ok(self.open_any(peer, &[protocol]).await?.0)
    }

    /// As [`open_stream`](Self::open_stream), for the first of several protocols that the peer supports. Returns that
    /// protocol too.
    pub(crate) async fn open_any(
        &self,
        peer: PeerId,
        protocols: &[&'static str],
    ) -> Result<(Duplex, StreamProtocol), NetError> {
        let protocols: Vec<StreamProtocol> = protocols.iter().map(|name| StreamProtocol::new(name)).collect();
        let opening = async {
            match self.open_once(peer, protocols.clone()).await? {
                // The connection was closed just now. Try once more, because the peer may have restarted.
                Err(OpenError::NotConnected) => self.open_once(peer, protocols).await,
                opened => Ok(opened),
            }
        };
        match opening.await? {
            Ok((stream, protocol)) => Ok((Box::new(stream), protocol)),
            Err(OpenError::Unsupported(names)) => Err(NetError::Unsupported { peer, names }),
            Err(error) => Err(NetError::Closed(format!("cannot open a stream to {peer}: {error}"))),
        }
    }

    async fn open_once(
        &self,
        peer: PeerId,
        protocols: Vec<StreamProtocol>,
    ) -> Result<Result<(Stream, StreamProtocol), OpenError>, NetError> {
        self.dial(peer, Vec::new()).await?;
        let open = self.order(|reply| Command::Open { peer, protocols, reply });
        match tokio::time::timeout(OPEN_MAX, open).await {
            Ok(Err(Unanswered::Dropped)) => Ok(Err(OpenError::NotConnected)),
            Ok(Err(Unanswered::Stopped)) => Err(stopped()),
            Ok(Ok(opened)) => Ok(opened),
            Err(_) => Err(NetError::Closed(format!("{peer} did not agree on a protocol in time"))),
        }
    }
}

#[cfg(test)]
impl Host {
    /// A host on loopback, which is not started.
    async fn on_loopback(reachability: Option<crate::options::Reachability>) -> Self {
        let listen = vec!["/ip4/127.0.0.1/tcp/0".parse().expect("an address")];
        let key = libp2p_identity::Keypair::generate_ed25519();
        let options = Options { listen, reachability, ..Options::new(key) };
        Self::bind(&options, Protocols::new()).await.expect("it listens")
    }
}

/// Why a command got no answer.
enum Unanswered {
    /// The network is not running.
    Stopped,
    /// The connection that it was for is closed.
    Dropped,
}

fn stopped() -> NetError {
    NetError::Closed("the network is not running".into())
}

#[async_trait]
impl Component for Host {
    async fn start(self: Arc<Self>, tasks: &TaskScope) -> Result<(), StartError> {
        let Some(driver) = lock(&self.driver).take() else {
            return Err(StartError { component: "libp2p host", reason: "it was already started".into() });
        };
        tasks.spawn("libp2p", driver.run(tasks.clone()));
        let host = Arc::clone(&self);
        tasks.spawn_until_stopped("silent-peers", async move { host.shared.silent.keep_probing(&host).await });
        tasks.spawn_until_stopped("duplicates", async move { self.shared.duplicates.watch(&self).await });
        Ok(())
    }

    async fn shutdown(&self) {
        // The driver ends with its task scope. If the host was never started, this closes what it has opened.
        drop(lock(&self.driver).take());
    }
}

#[async_trait]
impl Wire for Host {
    async fn open(&self, to: &PeerId) -> Result<Duplex, NetError> {
        let _attempt = self.shared.silent.attempt(*to);
        self.open_stream(*to, RPC_PROTOCOL).await.inspect(|_| self.shared.silent.heard(*to))
    }

    fn is_silent(&self, peer: &PeerId) -> bool {
        self.shared.silent.contains(peer)
    }
}

#[async_trait]
impl PubSub for Host {
    async fn publish(&self, topic: &Topic, data: Bytes) -> Result<(), NetError> {
        self.shared.topics.deliver_own(&topic.0, &Message { from: self.shared.me, data: data.clone() });
        let topic = topic.0.clone();
        match self.order(|reply| Command::Publish { topic, data, reply }).await {
            Err(_) => Err(stopped()),
            Ok(published) => published.map_err(NetError::Closed),
        }
    }

    fn subscribe(&self, topic: &Topic, accepts: Accepts) -> BoxStream<'static, Message> {
        self.shared.topics.subscribe(topic, accepts)
    }
}

#[async_trait]
impl Network for Host {
    fn addresses(&self) -> Vec<Multiaddr> {
        lock(&self.shared.announced).clone()
    }

    fn addresses_of(&self, peer: &PeerId) -> Vec<Multiaddr> {
        lock(&self.shared.book).addresses(peer, Instant::now())
    }

    fn connected(&self) -> BTreeSet<PeerId> {
        lock(&self.shared.book).connected().clone()
    }

    fn remembered(&self) -> Vec<PeerId> {
        lock(&self.shared.book).worth_remembering(Instant::now()).into_iter().map(|(peer, _)| peer).collect()
    }

    fn remember(&self, address: &Multiaddr) {
        if let (address, Some(peer)) = split(address) {
            lock(&self.shared.book).add(peer, address, Lasting::Seen, Instant::now());
        }
    }

    fn notes(&self) -> PeerNotes {
        self.shared.peerstore.notes()
    }

    fn change_notes(&self, change: &dyn Fn(&mut PeerNotes)) {
        self.shared.peerstore.change_notes(change);
    }

    fn arrivals(&self) -> u64 {
        self.shared.arrivals.load(Ordering::Relaxed)
    }

    async fn connect(&self, address: &Multiaddr) -> Result<PeerId, NetError> {
        let (rest, peer) = split(address);
        let Some(peer) = peer else {
            return Err(NetError::Closed(format!("{address} has no peer ID: it must end with /p2p/<id>")));
        };
        let addresses = if rest.is_empty() { Vec::new() } else { vec![rest] };
        self.dial(peer, addresses).await?;
        Ok(peer)
    }

    async fn forget(&self, peer: &PeerId) {
        let peer = *peer;
        // If the network is not running, there is no connection to close.
        let _stopped = self.order(|reply| Command::Forget { peer, reply }).await;
    }

    fn protect(&self, peer: &PeerId, protected: bool) {
        let mut peers = lock(&self.shared.protected);
        if protected {
            peers.insert(*peer);
        } else {
            peers.remove(peer);
        }
    }

    fn has_duplicate(&self) -> bool {
        self.shared.duplicates.is_there()
    }

    fn bandwidth(&self) -> BandwidthByProtocol {
        self.shared.rates.now()
    }
}
