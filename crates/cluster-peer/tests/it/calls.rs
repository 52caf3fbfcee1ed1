//! Tests calls between two peers: which calls share a stream, and how long a stream can pause.

use crate::informers::World;
use async_trait::async_trait;
use bytes::Bytes;
use cluster_component::component::Consensus as _;
use cluster_component::errors::NetError;
use cluster_component::ports::{Block, Duplex, Wire};
use cluster_component::rpc::{Cluster, Consensus, IPFSConnector, Rpc, RpcErrorKind, Target};
use cluster_types::PeerId;
use futures::future::{Either, select};
use futures::{AsyncReadExt as _, AsyncWriteExt as _, StreamExt, poll, stream};
use parking_lot::Mutex;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::task::JoinHandle;
use tokio_util::compat::TokioAsyncReadCompatExt;

/// Connects one peer to another.
struct Line {
    from: PeerId,
    to: Rpc,
    /// The task that answers, for each stream that was opened.
    answering: Mutex<Vec<JoinHandle<()>>>,
}

#[async_trait]
impl Wire for Line {
    async fn open(&self, _: &PeerId) -> Result<Duplex, NetError> {
        let (here, there) = tokio::io::duplex(1 << 16);
        let (to, from) = (self.to.clone(), self.from);
        let answering = tokio::spawn(async move { to.serve(from, Box::new(there.compat())).await });
        self.answering.lock().push(answering);
        Ok(Box::new(here.compat()))
    }
}

struct Pair {
    here: World,
    there: World,
    line: Arc<Line>,
}

impl Pair {
    fn new() -> Self {
        let (here, there) = (World::new(), World::new());
        let line = Line { from: here.rpc.me(), to: there.rpc.clone(), answering: Mutex::default() };
        let line = Arc::new(line);
        here.rpc.connect(Arc::clone(&line) as Arc<dyn Wire>, here.clock());
        there.rpc.connect(Arc::clone(&line) as Arc<dyn Wire>, there.clock());
        Self { here, there, line }
    }

    async fn say(&self, text: &'static str) {
        let to = Target::Peer(self.there.rpc.me());
        let answer = self.here.rpc.call::<Consensus::Message>(to, text.into()).await;
        assert_eq!(answer.as_deref(), Ok(text.as_bytes()));
    }

    fn opened(&self) -> usize {
        self.line.answering.lock().len()
    }
}

#[tokio::test]
async fn messages_of_the_consensus_share_a_stream_and_other_calls_have_their_own() {
    let pair = Pair::new();
    for text in ["one", "two", "three"] {
        pair.say(text).await;
    }
    assert_eq!(pair.opened(), 1);
    futures::join!(pair.say("at"), pair.say("the same time"));
    assert_eq!(pair.opened(), 2, "each waits for its own answer alone");

    for _ in 0..2 {
        let to = Target::Peer(pair.there.rpc.me());
        pair.here.rpc.call::<Cluster::Version>(to, ()).await.expect("answered");
    }
    assert_eq!(pair.opened(), 4);
}

#[tokio::test]
async fn a_call_succeeds_after_its_kept_stream_was_closed() {
    let pair = Pair::new();
    pair.say("one").await;
    let answering = pair.line.answering.lock().remove(0);
    answering.abort();
    assert!(answering.await.expect_err("ended").is_cancelled());

    pair.say("two").await;

    pair.here.clock.advance(Duration::from_secs(31));
    pair.say("three").await;
    assert_eq!(pair.opened(), 2, "a stream that was idle for long is not reused");
}

#[tokio::test]
async fn a_distrusted_peer_is_refused_on_a_kept_stream() {
    let pair = Pair::new();
    pair.say("one").await;
    pair.there.consensus.distrust(&pair.here.rpc.me());

    let to = Target::Peer(pair.there.rpc.me());
    let refused = pair.here.rpc.call::<Consensus::Message>(to, "two".into()).await.expect_err("refused");

    assert_eq!(refused.kind, RpcErrorKind::Unauthorized);
}

/// The usual timeout of ten minutes does not apply.
#[tokio::test]
async fn collecting_the_garbage_of_another_peer_may_take_hours() {
    let pair = Pair::new();
    pair.there.daemon.set_halted(true);
    let to = Target::Peer(pair.there.rpc.me());
    let mut asked = pin!(pair.here.rpc.call::<Cluster::RepoGCLocal>(to, ()));
    tokio::select! {
        biased;
        _ = &mut asked => panic!("it has ended early"),
        () = cluster_testkit::until_idle() => {}
    }

    pair.here.clock.advance(Duration::from_secs(5 * 3600));
    assert!(poll!(&mut asked).is_pending());

    pair.there.daemon.set_halted(false);
    assert_eq!(asked.await.expect("collected").peer, pair.there.rpc.me());
}

/// Gives the other end of a stream to the test. Its buffer is small, so sending stops if nobody reads.
#[derive(Default)]
struct ByHand(Mutex<Option<Duplex>>);

#[async_trait]
impl Wire for ByHand {
    async fn open(&self, _: &PeerId) -> Result<Duplex, NetError> {
        let (here, there) = tokio::io::duplex(128);
        *self.0.lock() = Some(Box::new(there.compat()));
        Ok(Box::new(here.compat()))
    }
}

/// A client can pause an add for a minute, or read a long list page by page in a terminal.
#[tokio::test]
async fn streams_may_pause_for_as_long_as_clients_may_stall() {
    let (here, there, wire) = (World::new(), World::new(), Arc::new(ByHand::default()));
    here.rpc.connect(Arc::clone(&wire) as Arc<dyn Wire>, here.clock());
    there.rpc.connect(Arc::clone(&wire) as Arc<dyn Wire>, there.clock());
    let (from, to, stall) = (here.rpc.me(), Target::Peer(there.rpc.me()), Duration::from_secs(300));
    let other_end = || wire.0.lock().take().expect("a stream was opened");

    let mut adding = pin!(here.rpc.upload::<IPFSConnector::BlockStream>(to, stream::pending().boxed()));
    assert!(poll!(&mut adding).is_pending());
    let mut taking = pin!(there.rpc.serve(from, other_end()));
    assert!(poll!(&mut taking).is_pending());
    there.clock.advance(stall);
    assert!(poll!(&mut taking).is_pending(), "more blocks may come");

    let mut pages = here.rpc.stream::<Cluster::Peers>(to, ());
    assert!(poll!(pages.next()).is_pending());
    let mut telling = pin!(there.rpc.serve(from, other_end()));
    assert!(poll!(&mut telling).is_pending());
    there.clock.advance(stall);
    assert!(poll!(&mut telling).is_pending(), "the rest may still be read");
    let (page, ()) = futures::join!(pages.next(), telling);
    assert_eq!(page.expect("a page").expect("no error").len(), 1);
}

/// Peers of the reference refuse an upload midway and stop reading. The add must not wait a minute for the timeout.
#[tokio::test]
async fn an_upload_ends_as_soon_as_the_other_side_refuses_it() {
    let (here, there, wire) = (World::new(), World::new(), Arc::new(ByHand::default()));
    here.rpc.connect(Arc::clone(&wire) as Arc<dyn Wire>, here.clock());
    there.rpc.connect(Arc::clone(&wire) as Arc<dyn Wire>, there.clock());
    there.consensus.distrust(&here.rpc.me());
    let block = Block::verified(cluster_testkit::contract::cid(1), Bytes::from_static(&[0; 1_000]));
    let blocks = stream::repeat(block).map(Ok).boxed();
    let to = Target::Peer(there.rpc.me());
    let mut adding = pin!(here.rpc.upload::<IPFSConnector::BlockStream>(to, blocks));
    assert!(poll!(&mut adding).is_pending());
    let mut other_end = wire.0.lock().take().expect("a stream was opened");

    let mut begin = [0; 100];
    other_end.read_exact(&mut begin).await.expect("the name of the method, at least");
    let (mut asking, answering) = tokio::io::duplex(1 << 10);
    asking.write_all(&begin).await.expect("sent");
    asking.shutdown().await.expect("ended");
    let mut answer = Vec::new();
    let ((), read) =
        futures::join!(there.rpc.serve(here.rpc.me(), Box::new(answering.compat())), asking.read_to_end(&mut answer));
    read.expect("read");
    let refused = match select(adding, other_end.write_all(&answer)).await {
        Either::Left((refused, _)) => refused,
        Either::Right((_, adding)) => adding.await,
    };

    assert_eq!(refused.expect_err("refused").kind, RpcErrorKind::Unauthorized);
}
