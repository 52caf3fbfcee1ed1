//! Runs the protocol: reads the streams that peers open, sends messages, waits for the blocks that callers want, and
//! serves our blocks.

use crate::Version;
use crate::frame::{FrameError, read_body, read_length, write_message};
use crate::ledger::Ledger;
use crate::message::{BLOCK_MAX, Message, Presence, Want};
use crate::outbox::Outbox;
use crate::wants::{Ask, Wants, cancellation};
use bytes::Bytes;
use cid::Cid;
use futures::StreamExt;
use futures::future::BoxFuture;
use futures::io::{AsyncRead, AsyncWrite};
use futures::stream::FuturesUnordered;
use libp2p_identity::PeerId;
use parking_lot::{Mutex, MutexGuard};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, Semaphore, watch};
use tokio::time::{Instant, MissedTickBehavior, interval, timeout};

/// The most blocks that can be wanted at a time. Further requests are refused.
pub const WANTS_MAX: usize = 16_384;

/// No more blocks are added to a message once its blocks have this many bytes together.
const BLOCKS_BYTES: usize = 512 << 10;

/// The most blocks in one message.
const BLOCKS_COUNT: usize = 256;

/// How often we check for peers that do not answer, and for blocks that peers want and we did not have.
const TICK: Duration = Duration::from_millis(250);

/// The timeout for opening a stream.
const OPEN_MAX: Duration = Duration::from_secs(30);

/// The pause before the second attempt to open a stream.
const REOPEN_AFTER: Duration = Duration::from_millis(200);

/// How many threads can look for blocks and read them for peers at a time. The process keeps the other threads for
/// itself, however many peers ask.
const READS_AT_ONCE: usize = 16;

/// The timeout for receiving a message once it has begun, because it takes memory until then. The largest messages have
/// 4 MiB, and the line may be slow.
const RECEIVE_MAX: Duration = Duration::from_secs(10 * 60);

/// A stream to a peer is closed when nothing was sent for this long.
const IDLE_MAX: Duration = Duration::from_secs(60);

/// The block whose want a greeting cancels: the empty one. It is hashed, because Kubo disconnects peers that name
/// inlined blocks.
const GREETING: &str = "bafkreihdwdcefgh4dqkjv67uzcmw7ojee6xedzdetojuzjevtenxquvyku";

/// A two-way stream of bytes.
pub trait Link: AsyncRead + AsyncWrite + Send + Unpin {}

impl<L: AsyncRead + AsyncWrite + Send + Unpin> Link for L {}

/// The network that streams are opened in.
pub trait Network: Send + Sync + 'static {
    /// The peers that are connected.
    fn peers(&self) -> BTreeSet<PeerId>;

    /// Opens a stream to a peer, with the newest of the [`PROTOCOLS`](crate::PROTOCOLS) that it supports.
    fn open(&self, peer: PeerId) -> BoxFuture<'static, io::Result<(Box<dyn Link>, Version)>>;
}

/// The blocks that we serve to peers. Implementations may read from a disk: [`get`](Self::get) and [`size`](Self::size)
/// are called on threads where blocking is allowed.
pub trait Blocks: Send + Sync + 'static {
    /// Returns the bytes of a block, or `None` if we do not have it.
    fn get(&self, cid: &Cid) -> Option<Bytes>;

    /// Returns the size of a block in bytes, or `None` if we do not have it.
    fn size(&self, cid: &Cid) -> Option<usize> {
        self.get(cid).map(|data| data.len())
    }

    /// A number that changes whenever blocks were added, or `None` if that is not known. Blocks that peers want and we
    /// did not have are looked for again only when it has changed. This must not block.
    fn arrivals(&self) -> Option<u64> {
        None
    }
}

/// Too many blocks are wanted already.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("{WANTS_MAX} blocks are already being fetched: retry later")]
pub struct Busy;

/// Exchanges blocks with all connected peers.
pub struct Bitswap {
    network: Arc<dyn Network>,
    blocks: Arc<dyn Blocks>,
    state: Mutex<State>,
    /// Permits to look for blocks and to read them: see [`READS_AT_ONCE`].
    reads: Semaphore,
    /// Notified when an outbox has something to send, but no task that sends it.
    due: Notify,
    /// Notified when this node or a peer wants something. Without that, there are no ticks.
    wanted: Notify,
    began: Instant,
}

#[derive(Default)]
struct State {
    wants: Wants<PeerId>,
    waiting: BTreeMap<Cid, Waiting>,
    outboxes: BTreeMap<PeerId, Outbox>,
    /// The value of [`Blocks::arrivals`] when we last looked for all blocks that peers want and we did not have.
    looked_at: Option<u64>,
    /// When each peer last sent a wanted block, or asked for one that we have.
    traded_at: BTreeMap<PeerId, Duration>,
}

struct Waiting {
    /// The block, once it has arrived. It stays until the last caller has taken it, because a new caller at that moment
    /// must find it here: no peer is asked for it any more.
    found: watch::Sender<Found>,
    callers: usize,
}

/// A block, and the peer that sent it.
type Found = Option<(Bytes, PeerId)>;

impl std::fmt::Debug for Bitswap {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Bitswap").field("wants", &self.state().wants.len()).finish_non_exhaustive()
    }
}

/// Cancels a want when its last caller has got the block or has given up.
struct Caller<'a> {
    bitswap: &'a Bitswap,
    cid: Cid,
}

impl Drop for Caller<'_> {
    fn drop(&mut self) {
        let mut state = self.bitswap.state();
        let Some(waiting) = state.waiting.get_mut(&self.cid) else { return };
        waiting.callers -= 1;
        if waiting.callers == 0 {
            state.waiting.remove(&self.cid);
            let mut asks = Vec::new();
            state.wants.cancel(&self.cid, &mut asks);
            self.bitswap.put(&mut state, asks);
        }
    }
}

impl Bitswap {
    /// Creates it. It does nothing until it is [run](Self::run).
    #[must_use]
    pub fn new(network: Arc<dyn Network>, blocks: Arc<dyn Blocks>) -> Self {
        Self {
            network,
            blocks,
            state: Mutex::default(),
            reads: Semaphore::new(READS_AT_ONCE),
            due: Notify::new(),
            wanted: Notify::new(),
            began: Instant::now(),
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    fn now(&self) -> Duration {
        self.began.elapsed()
    }

    /// Fetches a block from any peer that is connected now or later. There is no timeout. *Cancel safety:* if it is
    /// dropped, the block is no longer wanted.
    ///
    /// # Errors
    /// When too many blocks are wanted already.
    pub async fn get(&self, cid: Cid) -> Result<Bytes, Busy> {
        Ok(self.get_with_sender(cid).await?.0)
    }

    /// As [`get`](Self::get), and returns the peer that sent the block.
    ///
    /// # Errors
    /// As [`get`](Self::get).
    pub async fn get_with_sender(&self, cid: Cid) -> Result<(Bytes, PeerId), Busy> {
        let (mut found, _caller) = self.want(cid)?;
        loop {
            if let Some(data) = &*found.borrow_and_update() {
                return Ok(data.clone());
            }
            // The sender lives as long as a caller does.
            let _never_closed = found.changed().await;
        }
    }

    /// Returns when all connected peers have answered a running [`get`](Self::get) that they do not have the block.
    pub async fn nobody_has(&self, cid: Cid) {
        /// The time after the start in which peers are still connecting.
        const CONNECTING: Duration = Duration::from_secs(5);
        /// How often the answers are checked.
        const CHECK_EVERY: Duration = Duration::from_millis(50);
        tokio::time::sleep_until(self.began + CONNECTING).await;
        while !self.state().wants.nobody_has(&cid) {
            tokio::time::sleep(CHECK_EVERY).await;
        }
    }

    /// Whether any caller is waiting for a block.
    #[must_use]
    pub fn is_wanting(&self) -> bool {
        !self.state().waiting.is_empty()
    }

    /// The blocks that callers are waiting for.
    #[must_use]
    pub fn wanted(&self) -> Vec<Cid> {
        self.state().waiting.keys().copied().collect()
    }

    /// The connected peers that sent the latest blocks.
    #[must_use]
    pub fn givers(&self) -> BTreeSet<PeerId> {
        self.state().wants.givers().iter().copied().collect()
    }

    /// The peers that wait for blocks, or have exchanged some within this time.
    #[must_use]
    pub fn partners(&self, within: Duration) -> BTreeSet<PeerId> {
        let (state, now) = (self.state(), self.now());
        let recent = state.traded_at.iter().filter(|(_, at)| now.saturating_sub(**at) < within).map(|(peer, _)| *peer);
        recent
            .chain(state.outboxes.iter().filter(|(_, outbox)| outbox.ledger.is_owed()).map(|(peer, _)| *peer))
            .collect()
    }

    /// Sends a peer a message without an effect. After one failure to send, Kubo asks a peer for nothing more, until it
    /// gets a message from it (boxo's `MarkUnresponsive` and `OnMessage`).
    pub fn greet(&self, peer: PeerId) {
        let (mut state, cid) = (self.state(), GREETING.parse().expect("the constant is a CID"));
        // Otherwise the want is the message.
        if !state.waiting.contains_key(&cid) {
            self.put(&mut state, vec![Ask { peer, entry: cancellation(cid) }]);
        }
    }

    fn want(&self, cid: Cid) -> Result<(watch::Receiver<Found>, Caller<'_>), Busy> {
        let peers = self.network.peers();
        let mut state = self.state();
        if let Some(waiting) = state.waiting.get_mut(&cid) {
            waiting.callers += 1;
            return Ok((waiting.found.subscribe(), Caller { bitswap: self, cid }));
        }
        if state.waiting.len() >= WANTS_MAX {
            return Err(Busy);
        }
        let (found, receiver) = watch::channel(None);
        state.waiting.insert(cid, Waiting { found, callers: 1 });
        let (mut asks, now) = (Vec::new(), self.now());
        state.wants.connected(peers, now, &mut asks);
        state.wants.want(cid, now, &mut asks);
        self.put(&mut state, asks);
        drop(state);
        Ok((receiver, Caller { bitswap: self, cid }))
    }

    /// Puts messages to peers into their outboxes, from where they are sent.
    fn put(&self, state: &mut State, asks: Vec<Ask<PeerId>>) {
        self.wanted.notify_one();
        for Ask { peer, entry } in asks {
            let outbox = state.outboxes.entry(peer).or_default();
            outbox.put(entry);
            self.wake(outbox);
        }
    }

    fn wake(&self, outbox: &Outbox) {
        if outbox.running {
            outbox.wake.notify_one();
        } else {
            self.due.notify_one();
        }
    }

    /// Handles the messages on a stream that a peer has opened, until it ends.
    pub async fn serve(self: Arc<Self>, peer: PeerId, mut stream: impl AsyncRead + Unpin) {
        loop {
            match next_message(&mut stream).await {
                Ok(Some(message)) => self.take(peer, message).await,
                Ok(None) => return,
                Err(error) => {
                    tracing::debug!(%peer, %error, "a bitswap stream ended");
                    return;
                }
            }
        }
    }

    async fn take(self: &Arc<Self>, peer: PeerId, message: Message) {
        let arrivals = self.blocks.arrivals();
        let sizes = self.sizes(message.wants.iter().filter(|entry| !entry.cancel).map(|entry| entry.cid)).await;
        let now = self.now();
        let mut state = self.state();
        let mut asks = Vec::new();
        if !sizes.is_empty() || message.blocks.iter().any(|(cid, _)| state.waiting.contains_key(cid)) {
            state.traded_at.insert(peer, now);
        }
        for (cid, data) in &message.blocks {
            if state.wants.block(peer, cid, now, &mut asks)
                && let Some(waiting) = state.waiting.get(cid)
            {
                waiting.found.send_replace(Some((data.clone(), peer)));
            }
        }
        for (cid, presence) in &message.presences {
            match presence {
                Presence::Have => state.wants.have(peer, cid, now, &mut asks),
                Presence::DontHave => state.wants.dont_have(peer, cid, now, &mut asks),
            }
        }
        self.put(&mut state, asks);
        if message.full || !message.wants.is_empty() {
            self.wanted.notify_one();
            let outbox = state.outboxes.entry(peer).or_default();
            outbox.ledger.take(&message, |cid| sizes.get(cid).copied());
            if outbox.is_due() {
                self.wake(outbox);
            }
            if state.looked_at != arrivals {
                state.looked_at = None; // A block may have arrived after `sizes` was read.
            }
        }
    }

    /// Returns the sizes of those blocks that we have.
    async fn sizes(self: &Arc<Self>, cids: impl Iterator<Item = Cid>) -> BTreeMap<Cid, usize> {
        let cids: Vec<Cid> = cids.collect();
        if cids.is_empty() {
            return BTreeMap::new();
        }
        let blocks = Arc::clone(&self.blocks);
        let size = move |cid: Cid| blocks.size(&cid).filter(|size| *size <= BLOCK_MAX).map(|size| (cid, size));
        self.reading(move || cids.into_iter().filter_map(size).collect()).await
    }

    /// Sends messages for as long as it is polled. It must run exactly once.
    pub async fn run(self: Arc<Self>) {
        // Both must be polled concurrently: a tick may wait for a permit to read that a sender holds, and this sender
        // can release it only if it is polled.
        tokio::join!(self.keep_ticking(), self.keep_sending());
    }

    async fn keep_ticking(self: &Arc<Self>) {
        let mut ticks = interval(TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            self.tick().await;
            if self.is_idle() {
                self.wanted.notified().await;
                ticks.reset();
            }
        }
    }

    fn is_idle(&self) -> bool {
        let state = self.state();
        state.wants.is_empty() && state.outboxes.is_empty()
    }

    async fn keep_sending(self: &Arc<Self>) {
        let mut senders = FuturesUnordered::new();
        loop {
            // New peers are handled first, because that is cheap. The number of senders is limited by the outboxes that
            // have something to send.
            tokio::select! {
                biased;
                () = self.due.notified() => {
                    for (peer, wake) in self.without_sender() {
                        senders.push(Arc::clone(self).send_to(peer, wake));
                    }
                }
                Some(()) = senders.next() => {}
            }
        }
    }

    fn without_sender(&self) -> Vec<(PeerId, Arc<Notify>)> {
        let mut state = self.state();
        let idle = state.outboxes.iter_mut().filter(|(_, outbox)| !outbox.running && outbox.is_due());
        idle.map(|(peer, outbox)| {
            outbox.running = true;
            (*peer, Arc::clone(&outbox.wake))
        })
        .collect()
    }

    async fn tick(self: &Arc<Self>) {
        // This is read before we look for blocks. What arrives in the meantime is found the next time.
        let (peers, arrivals) = (self.network.peers(), self.blocks.arrivals());
        let unmet: Vec<(PeerId, Cid, Want)> = {
            let (mut state, now, mut asks) = (self.state(), self.now(), Vec::new());
            if !state.wants.is_empty() {
                state.wants.connected(peers.clone(), now, &mut asks);
                state.wants.tick(now, &mut asks);
                self.put(&mut state, asks);
            }
            state.traded_at.retain(|peer, _| peers.contains(peer));
            let is_needed = |outbox: &Outbox| outbox.is_due() || !outbox.ledger.is_empty();
            state.outboxes.retain(|peer, outbox| peers.contains(peer) && is_needed(outbox) || outbox.running);
            if arrivals.is_some() && std::mem::replace(&mut state.looked_at, arrivals) == arrivals {
                return;
            }
            let unmet = |(peer, outbox): (&PeerId, &Outbox)| {
                let peer = *peer;
                outbox.ledger.unmet().into_iter().map(move |(cid, want)| (peer, cid, want))
            };
            state.outboxes.iter().flat_map(unmet).collect()
        };
        let wanted: BTreeSet<Cid> = unmet.iter().map(|(_, cid, _)| *cid).collect();
        let sizes = self.sizes(wanted.into_iter()).await;
        if sizes.is_empty() {
            return;
        }
        let mut state = self.state();
        for (peer, cid, want) in unmet {
            if let (Some(size), Some(outbox)) = (sizes.get(&cid), state.outboxes.get_mut(&peer)) {
                outbox.ledger.meet(cid, want, *size);
                self.wake(outbox);
            }
        }
    }

    /// Sends to one peer over one stream, until there was nothing to send for [`IDLE_MAX`] or the peer cannot be
    /// reached.
    async fn send_to(self: Arc<Self>, peer: PeerId, wake: Arc<Notify>) {
        let mut stream = None;
        loop {
            let message = self.next_message(peer).await;
            if message.is_empty() {
                if timeout(IDLE_MAX, wake.notified()).await.is_err() && self.rests(peer) {
                    return;
                }
                continue;
            }
            if let Err(error) = self.send(peer, &mut stream, &message).await {
                tracing::debug!(%peer, %error, "cannot send a bitswap message");
                return self.give_up(peer);
            }
        }
    }

    /// Sends a message. If the stream is broken, it is opened again once, because the peer may have closed it in the
    /// meantime.
    async fn send(
        &self,
        peer: PeerId,
        stream: &mut Option<(Box<dyn Link>, Version)>,
        message: &Message,
    ) -> io::Result<()> {
        if let Some((link, version)) = stream
            && write_message(link, message, *version).await.is_ok()
        {
            return Ok(());
        }
        let (mut link, version) = timeout(OPEN_MAX, self.open(peer)).await??;
        write_message(&mut link, message, version).await?;
        *stream = Some((link, version));
        Ok(())
    }

    /// Opens a stream. A peer can have several connections, most of all after hole punching, and the chosen one may
    /// just be closing. So this is retried once if the peer is still connected.
    async fn open(&self, peer: PeerId) -> io::Result<(Box<dyn Link>, Version)> {
        match self.network.open(peer).await {
            Err(_) if self.network.peers().contains(&peer) => {
                tokio::time::sleep(REOPEN_AFTER).await;
                self.network.open(peer).await
            }
            opened => opened,
        }
    }

    /// Returns the next message to a peer. Blocks are read only now, so that waiting blocks take no memory.
    async fn next_message(self: &Arc<Self>, peer: PeerId) -> Message {
        let (wants, presences, cids) = {
            let mut state = self.state();
            let Some(outbox) = state.outboxes.get_mut(&peer) else { return Message::default() };
            let wants = outbox.take_entries();
            let (presences, cids) = outbox.ledger.next(BLOCKS_COUNT);
            (wants, presences, cids)
        };
        let (blocks, rest) = self.read(cids).await;
        if !rest.is_empty()
            && let Some(outbox) = self.state().outboxes.get_mut(&peer)
        {
            outbox.ledger.put_back(rest);
        }
        Message { wants, presences, blocks, ..Message::default() }
    }

    /// Reads blocks until a message is full. Returns them, and the CIDs of the remaining ones.
    async fn read(self: &Arc<Self>, cids: Vec<Cid>) -> (Vec<(Cid, Bytes)>, Vec<Cid>) {
        if cids.is_empty() {
            return Default::default();
        }
        let blocks = Arc::clone(&self.blocks);
        let read = move || {
            let (mut read, mut bytes, mut cids) = (Vec::new(), 0, cids.into_iter());
            while bytes < BLOCKS_BYTES
                && let Some(cid) = cids.next()
            {
                // The block may have been deleted in the meantime.
                if let Some(data) = blocks.get(&cid).filter(|data| data.len() <= BLOCK_MAX) {
                    bytes += data.len();
                    read.push((cid, data));
                }
            }
            (read, cids.collect())
        };
        self.reading(read).await
    }

    /// Runs work that reads from the disk, when a permit is free. If the work fails, the result is empty.
    async fn reading<T: Default + Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> T {
        let _turn = self.reads.acquire().await; // The semaphore is never closed.
        tokio::task::spawn_blocking(work).await.unwrap_or_default()
    }

    /// Whether the task that sends to this peer can end, because there is nothing to send.
    fn rests(&self, peer: PeerId) -> bool {
        let mut state = self.state();
        let Some(outbox) = state.outboxes.get_mut(&peer) else { return true };
        outbox.running = outbox.is_due();
        !outbox.running
    }

    fn give_up(&self, peer: PeerId) {
        let (mut state, mut asks) = (self.state(), Vec::new());
        if let Some(outbox) = state.outboxes.get_mut(&peer) {
            outbox.running = false;
            outbox.take_entries();
            outbox.ledger = Ledger::default();
        }
        state.outboxes.remove(&peer);
        let now = self.now();
        state.wants.lost(peer, now, &mut asks);
        self.put(&mut state, asks);
    }
}

/// Reads the next message of a stream. It can take any time to begin, but must then arrive within [`RECEIVE_MAX`].
async fn next_message(stream: &mut (impl AsyncRead + Unpin)) -> Result<Option<Message>, FrameError> {
    let Some(length) = read_length(stream).await? else { return Ok(None) };
    let late = |_| FrameError::Io(io::ErrorKind::TimedOut.into());
    timeout(RECEIVE_MAX, read_body(stream, length)).await.map_err(late)?.map(Some)
}
