//! The outside world of a peer: clock, random numbers and network. Each is a trait, so that a simulation can take its
//! place.
//!
//! (The traits of the datastore, and the type `Time`, are in `cluster-types`, because `cluster-core` needs them too.)

use crate::errors::NetError;
use async_trait::async_trait;
use bytes::Bytes;
pub use cluster_types::Block;
use cluster_types::{BandwidthByProtocol, Cid, Multiaddr, PeerId, Time};
use futures::future::BoxFuture;
use futures::io::{AsyncRead, AsyncWrite};
use futures::stream::BoxStream;
use pin_project_lite::pin_project;
use std::collections::BTreeSet;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

/// The clock of a peer.
#[async_trait]
pub trait Clock: Send + Sync + 'static {
    /// The present time.
    fn now(&self) -> Time;

    /// Waits until the monotonic time is `at`. *Cancel safety:* it can be dropped at any time.
    async fn sleep_until(&self, at: Duration);
}

/// Waits for this long, by the clock's monotonic time.
pub async fn sleep(clock: &dyn Clock, span: Duration) {
    let at = clock.now().mono.saturating_add(span);
    clock.sleep_until(at).await;
}

pin_project! {
    /// The future of [`in_time`].
    #[must_use = "futures do nothing unless polled"]
    #[allow(missing_debug_implementations)] // The inner future need not implement `Debug`.
    pub struct InTime<'a, F> {
        #[pin]
        work: F,
        over: Option<BoxFuture<'a, ()>>,
    }
}

/// Does work with a timeout, by the clock's monotonic time. The output is `None` if the time is over first; the work is
/// dropped then. Without a span there is no timeout.
///
/// This is not an async function, because those take twice the memory for a future that is their argument.
pub fn in_time<F: Future>(clock: &dyn Clock, span: impl Into<Option<Duration>>, work: F) -> InTime<'_, F> {
    let over = span.into().map(|span| clock.sleep_until(clock.now().mono.saturating_add(span)));
    InTime { work, over }
}

impl<F: Future> Future for InTime<'_, F> {
    type Output = Option<F::Output>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let this = self.project();
        match this.work.poll(cx) {
            Poll::Ready(output) => Poll::Ready(Some(output)),
            Poll::Pending => match this.over {
                Some(over) => over.as_mut().poll(cx).map(|()| None),
                None => Poll::Pending,
            },
        }
    }
}

/// A source of random numbers. A simulation uses one with a seed.
pub trait Entropy: Send + Sync {
    /// The next random number.
    fn next_u64(&self) -> u64;
}

/// A topic of the pubsub network.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Topic(pub String);

/// A message on a topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Message {
    /// Its author. The network has verified the signature.
    pub from: PeerId,
    /// Its content.
    pub data: Bytes,
}

/// Messages to all peers that listen to a topic. Delivery is not guaranteed.
#[async_trait]
pub trait PubSub: Send + Sync + 'static {
    /// Sends a message to everyone who listens to the topic, this peer included.
    ///
    /// # Errors
    /// When the network is not running. If nobody listens, that is not an error.
    async fn publish(&self, topic: &Topic, data: Bytes) -> Result<(), NetError>;

    /// Listens to a topic. Messages of authors that `accepts` refuses are neither in the stream nor passed on to other
    /// peers. The stream is bounded: when the reader is too slow, the oldest messages are dropped.
    fn subscribe(&self, topic: &Topic, accepts: Accepts) -> BoxStream<'static, Message>;
}

/// Whether messages of this author are accepted. Called for each message; this peer's own are always accepted.
pub type Accepts = Arc<dyn Fn(&PeerId) -> bool + Send + Sync>;

/// A two-way stream of bytes between two peers. Closing the writing half signals to the other side that nothing more
/// will come; dropping the stream resets it.
pub trait ByteStream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> ByteStream for S {}

/// A stream to or from another peer.
pub type Duplex = Box<dyn ByteStream>;

/// Opens streams for calls to other peers. (Streams that others open are handed to [`Rpc`](crate::rpc::Rpc).)
#[async_trait]
pub trait Wire: Send + Sync + 'static {
    /// Opens a stream to a peer, and connects to it first if necessary. *Cancel safety:* if it is dropped, no stream is
    /// open.
    ///
    /// # Errors
    /// When the peer cannot be reached, or does not support the protocol.
    async fn open(&self, to: &PeerId) -> Result<Duplex, NetError>;

    /// Whether a peer has just let [`open`](Self::open) wait in vain, and has not answered since. The wire finds out by
    /// itself when it answers again.
    fn is_silent(&self, _peer: &PeerId) -> bool {
        false
    }
}

/// What a peer keeps with the addresses of the others, because it must know that also after the loss of its datastore.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PeerNotes {
    /// Whether the cluster has users.
    pub has_users: bool,
    /// The members that it trusts by its records.
    pub members: BTreeSet<PeerId>,
    /// The peers whose trust has ended for good.
    pub removed: BTreeSet<PeerId>,
}

/// The connections of this peer.
#[async_trait]
pub trait Network: Send + Sync + 'static {
    /// The addresses that this peer announces, without its ID at the end.
    fn addresses(&self) -> Vec<Multiaddr>;

    /// The known addresses of another peer, without its ID at the end.
    fn addresses_of(&self, peer: &PeerId) -> Vec<Multiaddr>;

    /// The peers that this one is connected to.
    fn connected(&self) -> BTreeSet<PeerId>;

    /// The peers from the configuration and from earlier runs, which this one dials when it starts.
    fn remembered(&self) -> Vec<PeerId> {
        Vec::new()
    }

    /// Keeps an address that ends with the ID of its peer, and dials it like those of earlier runs.
    fn remember(&self, _address: &Multiaddr) {}

    /// What is kept with these addresses.
    fn notes(&self) -> PeerNotes {
        PeerNotes::default()
    }

    /// Changes that, and waits for the disk. A failure is logged.
    fn change_notes(&self, _change: &dyn Fn(&mut PeerNotes)) {}

    /// How many times other peers have subscribed to this one's [messages](PubSub::publish). An increase means that
    /// there is a new peer.
    fn arrivals(&self) -> u64;

    /// Connects to a peer at an address that ends with its ID.
    ///
    /// # Errors
    /// When no connection was made in time.
    async fn connect(&self, address: &Multiaddr) -> Result<PeerId, NetError>;

    /// Forgets the addresses of a peer, and closes the connections to it.
    async fn forget(&self, peer: &PeerId);

    /// Whether the connections to a peer are kept when there are too many connections.
    fn protect(&self, peer: &PeerId, protected: bool);

    /// Whether another running peer has the same identity, for example on a copy of this machine.
    fn has_duplicate(&self) -> bool {
        false
    }

    /// Traffic since the start, by protocol. Rates are averages over about a minute.
    fn bandwidth(&self) -> BandwidthByProtocol;
}

/// Gets blocks from other peers. Their bytes have been checked against their CIDs.
#[async_trait]
pub trait BlockExchange: Send + Sync + 'static {
    /// Gets one block.
    ///
    /// # Errors
    /// When no peer sent it in time: retry later.
    async fn get(&self, cid: &Cid) -> Result<Block, NetError>;

    /// Gets a block of the pinset's DAG and, if the other peer can send them together, blocks below it: as many as fit
    /// `below`. The block itself comes first, and parents come before their children.
    ///
    /// # Errors
    /// As [`get`](Self::get).
    async fn get_below(&self, cid: &Cid, below: &Below) -> Result<Vec<Block>, NetError> {
        let _they_will_be_asked_for = below;
        Ok(vec![self.get(cid).await?])
    }

    /// Returns when all connected peers have answered a running [`get`](Self::get) that they do not have the block. The
    /// default never returns.
    async fn nobody_has(&self, _cid: &Cid) {
        std::future::pending::<()>().await;
    }

    /// As [`get`](Self::get), and returns the peer that sent the block. Without one, as by default, no
    /// [transfer](Self::open_transfer) is opened.
    ///
    /// # Errors
    /// As [`get`](Self::get).
    async fn get_with_sender(&self, cid: &Cid) -> Result<(Block, Option<PeerId>), NetError> {
        Ok((self.get(cid).await?, None))
    }

    /// The peers that can be asked for blocks.
    fn peers(&self) -> BTreeSet<PeerId> {
        BTreeSet::new()
    }

    /// Opens a stream to the [`LocalBlocks::transfers`] of a peer. The caller must check what arrives.
    ///
    /// # Errors
    /// When the peer cannot be reached, or does not support the protocol.
    async fn open_transfer(&self, peer: PeerId) -> Result<Duplex, NetError> {
        Err(NetError::Unsupported { peer, names: "transfers of DAGs".into() })
    }
}

/// How many of the blocks below a block are wanted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Below {
    /// Maximum number of blocks of the answer, the first one included.
    pub most: u32,
    /// Blocks that the asking peer has, together with everything below them. They are left out.
    pub known: Vec<Cid>,
}

/// The blocks that this peer sends to others.
pub trait LocalBlocks: Send + Sync + 'static {
    /// The bytes of the block, if it is here.
    fn get(&self, cid: &Cid) -> Option<Bytes>;

    /// The block and those below it, as many as fit `below` and `bytes_max`; the last one may exceed that. The block
    /// itself comes first, and parents come before their children. Empty if the block is not here.
    fn get_below(&self, cid: &Cid, below: &Below, bytes_max: usize) -> Vec<Block> {
        let _a_store_that_knows_no_links = (below, bytes_max);
        self.get(cid).into_iter().map(|data| Block::claimed(*cid, data)).collect()
    }

    /// What answers requests for whole DAGs. `None`: these blocks are not sent in that way.
    fn transfers(&self) -> Option<Serve> {
        None
    }
}

/// Serves a stream that a peer has opened.
pub type Serve = Arc<dyn Fn(PeerId, Duplex) -> BoxFuture<'static, ()> + Send + Sync>;
