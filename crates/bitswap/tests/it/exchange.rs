//! Peers that exchange blocks over streams in memory.

use bitswap::{Bitswap, Blocks, Entry, Link, Message, Network, Version, Want, read_message, write_message};
use bytes::Bytes;
use cid::Cid;
use futures::future::BoxFuture;
use libp2p_identity::PeerId;
use multihash_codetable::{Code, MultihashDigest};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::io::DuplexStream;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_util::compat::{Compat, TokioAsyncReadCompatExt};

#[derive(Default)]
struct Store(Mutex<BTreeMap<Cid, Bytes>>);

impl Store {
    fn put(&self, data: &[u8]) -> Cid {
        let cid = Cid::new_v1(0x55, Code::Sha2_256.digest(data));
        self.0.lock().insert(cid, Bytes::copy_from_slice(data));
        cid
    }
}

impl Blocks for Store {
    fn get(&self, cid: &Cid) -> Option<Bytes> {
        self.0.lock().get(cid).cloned()
    }
}

/// A disk that reports when a block is to be read, but reads nothing until it is allowed to.
struct SlowDisk {
    store: Arc<Store>,
    begun: mpsc::UnboundedSender<()>,
    /// Closed when reading is allowed.
    held: Mutex<std::sync::mpsc::Receiver<()>>,
}

impl Blocks for SlowDisk {
    fn get(&self, cid: &Cid) -> Option<Bytes> {
        let _nobody_listens = self.begun.send(());
        let _closed = self.held.lock().recv();
        self.store.get(cid)
    }

    fn size(&self, cid: &Cid) -> Option<usize> {
        self.store.size(cid)
    }
}

/// Counts how often blocks are looked for, and reports when blocks were added.
struct Counting {
    store: Arc<Store>,
    looks: AtomicUsize,
}

impl Blocks for Counting {
    fn get(&self, cid: &Cid) -> Option<Bytes> {
        self.store.get(cid)
    }

    fn size(&self, cid: &Cid) -> Option<usize> {
        self.looks.fetch_add(1, Ordering::Relaxed);
        self.store.size(cid)
    }

    fn arrivals(&self) -> Option<u64> {
        Some(self.store.0.lock().len() as u64)
    }
}

/// A stream in memory.
type Side = Compat<DuplexStream>;

/// A network in memory. [`connect`](Self::connect) returns the streams that will be opened to a peer.
struct Wires {
    peers: Mutex<BTreeMap<PeerId, (Version, mpsc::UnboundedSender<Side>)>>,
    /// Whether the next attempt to open a stream fails.
    fails_once: Mutex<bool>,
}

impl Wires {
    fn new() -> Arc<Self> {
        Arc::new(Self { peers: Mutex::default(), fails_once: Mutex::default() })
    }

    fn connect(&self, peer: PeerId, version: Version) -> mpsc::UnboundedReceiver<Side> {
        let (streams, opened) = mpsc::unbounded_channel();
        self.peers.lock().insert(peer, (version, streams));
        opened
    }

    fn disconnect(&self, peer: &PeerId) {
        self.peers.lock().remove(peer);
    }
}

impl Network for Wires {
    fn peers(&self) -> BTreeSet<PeerId> {
        self.peers.lock().keys().copied().collect()
    }

    fn open(&self, peer: PeerId) -> BoxFuture<'static, io::Result<(Box<dyn Link>, Version)>> {
        let to = self.peers.lock().get(&peer).cloned().filter(|_| !std::mem::take(&mut *self.fails_once.lock()));
        Box::pin(async move {
            let (version, streams) = to.ok_or(io::ErrorKind::NotConnected)?;
            let (ours, theirs) = tokio::io::duplex(1 << 20);
            streams.send(theirs.compat()).map_err(|_| io::ErrorKind::ConnectionReset)?;
            Ok((Box::new(ours.compat()) as Box<dyn Link>, version))
        })
    }
}

/// A peer under test.
struct Peer {
    name: PeerId,
    bitswap: Arc<Bitswap>,
    store: Arc<Store>,
    wires: Arc<Wires>,
}

impl Peer {
    fn new() -> Self {
        let store = Arc::new(Store::default());
        Self::reading(Arc::clone(&store) as Arc<dyn Blocks>, store)
    }

    /// A peer whose blocks are read through something else.
    fn reading(blocks: Arc<dyn Blocks>, store: Arc<Store>) -> Self {
        let wires = Wires::new();
        let bitswap = Bitswap::new(Arc::clone(&wires) as Arc<dyn Network>, blocks);
        let bitswap = Arc::new(bitswap);
        tokio::spawn(Arc::clone(&bitswap).run());
        Self { name: PeerId::random(), bitswap, store, wires }
    }

    /// Connects two peers under test.
    fn join(&self, other: &Self, version: Version) {
        for (from, to) in [(self, other), (other, self)] {
            let mut opened = from.wires.connect(to.name, version);
            let (bitswap, name) = (Arc::clone(&to.bitswap), from.name);
            tokio::spawn(async move {
                while let Some(stream) = opened.recv().await {
                    tokio::spawn(Arc::clone(&bitswap).serve(name, stream));
                }
            });
        }
    }

    async fn get(&self, cid: Cid) -> Bytes {
        timeout(Duration::from_secs(60), self.bitswap.get(cid)).await.expect("in time").expect("not busy")
    }
}

/// A peer that the test plays itself: it reads messages and sends answers.
struct Played {
    name: PeerId,
    opened: mpsc::UnboundedReceiver<Side>,
    stream: Option<Side>,
}

impl Played {
    fn at(peer: &Peer, version: Version) -> Self {
        let name = PeerId::random();
        let opened = peer.wires.connect(name, version);
        Self { name, opened, stream: None }
    }

    async fn hears(&mut self) -> Message {
        if self.stream.is_none() {
            self.stream = self.opened.recv().await;
        }
        read_message(self.stream.as_mut().expect("a stream")).await.expect("a message").expect("before the end")
    }

    fn says(&self, peer: &Peer, message: &Message) -> tokio::task::JoinHandle<()> {
        let (bitswap, name, message) = (Arc::clone(&peer.bitswap), self.name, message.clone());
        tokio::spawn(async move {
            let mut bytes = Vec::new();
            write_message(&mut bytes, &message, Version::V1_2_0).await.expect("written");
            bitswap.serve(name, bytes.as_slice()).await;
        })
    }
}

fn want(cid: Cid, want: Want) -> Entry {
    Entry { cid, priority: 1, cancel: false, want, send_dont_have: true }
}

#[tokio::test(start_paused = true)]
async fn blocks_pass_in_every_version() {
    for version in [Version::V1_2_0, Version::V1_1_0] {
        let (one, other) = (Peer::new(), Peer::new());
        one.join(&other, version);
        let blocks: Vec<Vec<u8>> = (0..200_u32).map(|n| n.to_be_bytes().repeat(1 + 40 * n as usize)).collect();
        let cids: Vec<Cid> = blocks.iter().map(|block| other.store.put(block)).collect();

        let got = futures::future::join_all(cids.iter().map(|cid| one.get(*cid))).await;

        assert!(got.iter().zip(&blocks).all(|(got, block)| got == block), "{version:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_block_that_comes_later_is_sent_then() {
    let (one, other) = (Peer::new(), Peer::new());
    one.join(&other, Version::V1_2_0);
    let data = vec![7; 100_000];
    let cid = Cid::new_v1(0x55, Code::Sha2_256.digest(&data));

    let get = one.get(cid);
    let put = async {
        tokio::time::sleep(Duration::from_secs(2)).await;
        other.store.put(&data);
    };

    assert_eq!(futures::join!(get, put).0, data);
}

#[tokio::test(start_paused = true)]
async fn a_peer_that_connects_later_is_asked_too() {
    let (one, other) = (Peer::new(), Peer::new());
    let cid = other.store.put(&[5; 3_000]);

    let get = one.get(cid);
    let join = async {
        tokio::time::sleep(Duration::from_secs(2)).await;
        one.join(&other, Version::V1_2_0);
    };

    assert_eq!(futures::join!(get, join).0, [5; 3_000][..]);
}

#[tokio::test(start_paused = true)]
async fn a_want_without_callers_is_cancelled() {
    let peer = Peer::new();
    let mut other = Played::at(&peer, Version::V1_2_0);
    let cid = Cid::new_v1(0x55, Code::Sha2_256.digest(b"never"));

    let heard = async {
        let asked = other.hears().await;
        let told = other.hears().await;
        (asked.wants[0].cancel, told.wants[0].cancel, told.wants[0].cid)
    };
    let (gave_up, heard) = futures::join!(timeout(Duration::from_secs(1), peer.bitswap.get(cid)), heard);

    assert!(gave_up.is_err());
    assert_eq!(heard, (false, true, cid));
}

#[tokio::test(start_paused = true)]
async fn another_peer_is_asked_when_the_first_disconnects() {
    let peer = Peer::new();
    let data = Bytes::from_static(b"of the second");
    let cid = Cid::new_v1(0x55, Code::Sha2_256.digest(&data));
    let (mut first, mut second) = (Played::at(&peer, Version::V1_2_0), Played::at(&peer, Version::V1_2_0));
    let have = Message { presences: vec![(cid, bitswap::Presence::Have)], ..Message::default() };

    let play = async {
        assert_eq!(first.hears().await.wants[0].want, Want::Have);
        assert_eq!(second.hears().await.wants[0].want, Want::Have);
        first.says(&peer, &have).await.expect("said");
        assert_eq!(first.hears().await.wants[0].want, Want::Block);
        second.says(&peer, &have).await.expect("said");
        peer.wires.disconnect(&first.name);
        assert_eq!(second.hears().await.wants[0].want, Want::Block);
        let block = Message { blocks: vec![(cid, data.clone())], ..Message::default() };
        second.says(&peer, &block).await.expect("said");
    };
    let (got, ()) = futures::join!(peer.get(cid), play);

    assert_eq!(got, data);
}

/// No peer is asked for a block that has already arrived, so a second reader would otherwise wait forever.
#[tokio::test(start_paused = true)]
async fn a_second_caller_gets_a_block_that_has_just_arrived() {
    let peer = Peer::new();
    let mut other = Played::at(&peer, Version::V1_2_0);
    let data = Bytes::from_static(b"for both");
    let cid = Cid::new_v1(0x55, Code::Sha2_256.digest(&data));
    let mut first = Box::pin(peer.get(cid));
    assert!(futures::poll!(&mut first).is_pending());
    other.hears().await;
    let block = Message { blocks: vec![(cid, data.clone())], ..Message::default() };
    other.says(&peer, &block).await.expect("said");

    // The first reader has not taken the block yet.
    let second = peer.get(cid).await;

    assert_eq!((second, first.await), (data.clone(), data));
}

/// A wrong block has another CID, so it is not taken for the wanted one.
#[tokio::test(start_paused = true)]
async fn a_block_that_was_not_wanted_changes_nothing() {
    let peer = Peer::new();
    let mut liar = Played::at(&peer, Version::V1_2_0);
    let cid = Cid::new_v1(0x55, Code::Sha2_256.digest(b"truth"));
    let play = async {
        liar.hears().await;
        let lie = Message { blocks: vec![(cid, Bytes::from_static(b"lie"))], ..Message::default() };
        liar.says(&peer, &lie).await.expect("said");
        let truth = Message { blocks: vec![(cid, Bytes::from_static(b"truth"))], ..Message::default() };
        liar.says(&peer, &truth).await.expect("said");
    };

    let (got, ()) = futures::join!(peer.get(cid), play);

    assert_eq!(got, &b"truth"[..]);
}

#[tokio::test(start_paused = true)]
async fn queries_are_answered_for_present_and_missing_blocks() {
    let peer = Peer::new();
    let mut other = Played::at(&peer, Version::V1_2_0);
    let (small, large) = (peer.store.put(b"small"), peer.store.put(&[1; 5_000]));
    let missing = Cid::new_v1(0x55, Code::Sha2_256.digest(b"missing"));

    let wants = vec![want(small, Want::Have), want(large, Want::Have), want(missing, Want::Block)];
    other.says(&peer, &Message { wants, ..Message::default() }).await.expect("said");
    let answer = other.hears().await;

    assert_eq!(answer.blocks, [(small, Bytes::from_static(b"small"))]);
    let presences: BTreeMap<Cid, bitswap::Presence> = answer.presences.into_iter().collect();
    assert_eq!(presences, [(large, bitswap::Presence::Have), (missing, bitswap::Presence::DontHave)].into());
}

/// Hundreds of peers that wait for missing blocks must not cost CPU time while nothing is stored.
#[tokio::test(start_paused = true)]
async fn missing_blocks_are_looked_up_again_only_after_blocks_arrive() {
    let store = Arc::new(Store::default());
    let counting = Arc::new(Counting { store: Arc::clone(&store), looks: AtomicUsize::new(0) });
    let peer = Peer::reading(Arc::clone(&counting) as Arc<dyn Blocks>, store);
    let mut other = Played::at(&peer, Version::V1_2_0);
    let cid = Cid::new_v1(0x55, Code::Sha2_256.digest(b"later"));
    let wants = vec![want(cid, Want::Block)];
    other.says(&peer, &Message { wants, ..Message::default() }).await.expect("said");
    assert_eq!(other.hears().await.presences, [(cid, bitswap::Presence::DontHave)]);

    tokio::time::sleep(Duration::from_secs(30)).await;
    assert!(counting.looks.load(Ordering::Relaxed) <= 2, "{:?}", counting.looks);
    peer.store.put(b"later");

    assert_eq!(other.hears().await.blocks, [(cid, Bytes::from_static(b"later"))]);
}

/// While a tick waits for a permit to read, the senders that hold the permits must still be polled.
#[tokio::test(start_paused = true)]
async fn peers_that_read_at_once_do_not_stop_the_exchange() {
    const READERS: usize = 16;
    let store = Arc::new(Store::default());
    let (begun, mut reads) = mpsc::unbounded_channel();
    let (let_read, held) = std::sync::mpsc::channel();
    let disk = SlowDisk { store: Arc::clone(&store), begun, held: Mutex::new(held) };
    let peer = Peer::reading(Arc::new(disk), store);
    let cid = peer.store.put(&[7; 5_000]);
    let missing = Cid::new_v1(0x55, Code::Sha2_256.digest(b"missing"));
    let mut others: Vec<Played> = (0..READERS).map(|_| Played::at(&peer, Version::V1_2_0)).collect();
    for other in &others {
        let wants = vec![want(cid, Want::Block), want(missing, Want::Block)];
        other.says(&peer, &Message { wants, ..Message::default() }).await.expect("said");
    }
    for _ in 0..READERS {
        reads.recv().await.expect("a block is read");
    }

    // This causes a tick, which looks for the missing block.
    tokio::time::advance(Duration::from_secs(1)).await;
    // Paused time stands still while a thread reads, so a timer of real time marks the end of that tick.
    tokio::time::resume();
    tokio::time::sleep(Duration::from_millis(1)).await;
    tokio::time::pause();
    drop(let_read);

    for other in &mut others {
        let heard = timeout(Duration::from_secs(60), other.hears()).await.expect("it goes on");
        assert_eq!(heard.blocks, [(cid, Bytes::from(vec![7; 5_000]))]);
    }
}

#[tokio::test(start_paused = true)]
async fn wants_have_a_bound() {
    let peer = Peer::new();
    let names = (0..=bitswap::WANTS_MAX).map(|n| Cid::new_v1(0x55, Code::Sha2_256.digest(&n.to_be_bytes())));
    let mut gets: Vec<_> = names.map(|cid| Box::pin(peer.bitswap.get(cid))).collect();
    let last = gets.pop().expect("one too many");

    for get in &mut gets {
        assert!(futures::poll!(get).is_pending());
    }

    assert_eq!(last.await, Err(bitswap::Busy));
    drop(gets);
    assert!(format!("{:?}", peer.bitswap).contains("wants: 0"), "{:?}", peer.bitswap);
}

/// An unfinished message takes memory, an idle stream does not.
#[tokio::test(start_paused = true)]
async fn an_unfinished_message_times_out_but_an_idle_stream_does_not() {
    use tokio::io::AsyncWriteExt;
    let peer = Peer::new();
    let (near, mut far) = tokio::io::duplex(1 << 20);
    let mut serving = tokio::spawn(Arc::clone(&peer.bitswap).serve(PeerId::random(), near.compat()));

    let silent = timeout(Duration::from_secs(3_600), &mut serving).await;
    assert!(silent.is_err(), "an idle stream was closed");
    far.write_all(&[0x80, 0x80, 0x04, 1, 2, 3]).await.expect("taken");

    timeout(Duration::from_secs(700), serving).await.expect("given up").expect("no panic");
}

#[tokio::test(start_paused = true)]
async fn a_greeting_is_a_message_that_asks_for_nothing() {
    let peer = Peer::new();
    let mut other = Played::at(&peer, Version::V1_2_0);

    peer.bitswap.greet(other.name);

    let message = other.hears().await;
    assert!(!message.full && matches!(message.wants[..], [Entry { cancel: true, .. }]), "{message:?}");
}

#[tokio::test(start_paused = true)]
async fn a_message_is_not_lost_with_one_connection_of_a_peer() {
    let peer = Peer::new();
    let mut other = Played::at(&peer, Version::V1_2_0);
    *peer.wires.fails_once.lock() = true;

    peer.bitswap.greet(other.name);

    assert_eq!(other.hears().await.wants.len(), 1);
}
