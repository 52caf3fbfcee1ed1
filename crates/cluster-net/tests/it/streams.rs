//! Streams for calls between peers.

use crate::peer::{Peer, options, within};
use cluster_component::ports::{Duplex, Network, Wire};
use cluster_component::rpc::{Cluster, IPFSConnector, Rpc, Target};
use cluster_net::{Host, Options, Protocols, RPC_PROTOCOL};
use cluster_testkit::ManualClock;
use cluster_testkit::tasks::eventually;
use futures::{AsyncReadExt, AsyncWriteExt, StreamExt, TryStreamExt, stream};
use std::sync::Arc;

/// How many streams of one peer another peer serves at the same time.
const SERVED_MAX: usize = 512;

/// A protocol whose answer is not complete yet.
const LONG_ANSWER: &str = "/test/long-answer";

#[tokio::test]
async fn eight_mebibytes_are_echoed_unchanged() {
    let (one, two) = (Peer::start(options()).await, Peer::start(options()).await);
    one.connect(&two).await;
    let sent: Vec<u8> = (0..8_usize << 20).map(|n| (n * n / 7 % 251) as u8).collect();

    let (mut read, mut write) = one.host.open(&two.id()).await.expect("opened").split();
    let mut received = Vec::new();
    let exchange = futures::future::join(
        async {
            write.write_all(&sent).await.expect("written");
            write.close().await.expect("closed");
        },
        read.read_to_end(&mut received),
    );
    within("everything came back", exchange).await.1.expect("read");

    assert!(received == sent);
    let bandwidth = one.host.bandwidth()[RPC_PROTOCOL];
    assert!(bandwidth.total_out >= 8 << 20 && bandwidth.total_in >= 8 << 20, "{bandwidth:?}");
}

#[tokio::test]
async fn a_burst_of_streams_is_served() {
    let (one, two) = (Peer::start(options()).await, Peer::start(options()).await);
    one.connect(&two).await;

    let ask = |n: u32| {
        let (host, two) = (Arc::clone(&one.host), two.id());
        async move {
            let mut stream = host.open(&two).await.expect("opened");
            stream.write_all(&n.to_be_bytes()).await.expect("written");
            stream.close().await.expect("closed");
            let mut answer = Vec::new();
            stream.read_to_end(&mut answer).await.expect("read");
            assert_eq!(answer, n.to_be_bytes());
        }
    };
    within("all were served", futures::future::join_all((0..200).map(ask))).await;
}

/// A refused stream must not look like a normal end to a caller that has closed its own half. Otherwise lists would
/// seem empty, and blocks would count as stored.
#[tokio::test]
async fn a_peer_that_serves_too_many_calls_returns_an_error() {
    let (one, two) = (Peer::start(options()).await, Peer::start(options()).await);
    one.connect(&two).await;
    let open = |_| one.host.open_stream(two.id(), RPC_PROTOCOL);
    let opened = within("all are open", futures::future::try_join_all((0..SERVED_MAX).map(open))).await;
    let _held = opened.expect("opened");
    let rpc = Rpc::new(one.id());
    rpc.connect(Arc::clone(&one.host) as Arc<dyn Wire>, Arc::new(ManualClock::default()));

    // Sometimes the refusal arrives before the request has been sent.
    for _ in 0..10 {
        let to = Target::Peer(two.id());
        let list = rpc.stream::<Cluster::Peers>(to, ()).try_collect::<Vec<_>>().await.map(drop);
        let stored = rpc.upload::<IPFSConnector::BlockStream>(to, stream::empty().boxed()).await;
        let answer = rpc.call::<Cluster::Version>(to, ()).await.map(drop);

        for refused in [list, stored, answer] {
            let error = refused.expect_err("there is no room");
            assert!(error.message.contains("busy"), "{error}");
        }
    }
}

/// If the peer is known but not connected, opening a stream connects first.
#[tokio::test]
async fn a_stream_connects_first() {
    let two = Peer::start(options()).await;
    let one = Peer::start(options()).await;
    one.connect(&two).await;
    eventually("addresses were exchanged", || !two.host.addresses_of(&one.id()).is_empty()).await;
    let address = one.host.addresses_of(&two.id());
    one.host.forget(&two.id()).await;
    eventually("the connection ended", || two.host.connected().is_empty() && one.host.connected().is_empty()).await;
    assert!(!address.is_empty());

    assert!(two.host.open(&one.id()).await.is_ok());
    assert!(one.host.connected().contains(&two.id()));
}

#[tokio::test]
async fn an_unsupported_protocol_is_reported() {
    let one = Peer::start(options()).await;
    let silent = Arc::new(Host::bind(&options(), Protocols::new()).await.expect("it listens"));
    let tasks = one.tasks.clone();
    cluster_component::component::Component::start(Arc::clone(&silent), &tasks).await.expect("started");
    let address = silent.addresses().remove(0).with_p2p(silent.me()).expect("no name");
    one.host.connect(&address).await.expect("connected");

    let error = one.host.open(&silent.me()).await.err().expect("refused").to_string();
    assert!(error.contains("does not support /ipfscluster/1.0/rpc"), "{error}");
}

/// When a peer accepts connections but never answers, the caller only waits until the deadline.
#[tokio::test]
async fn a_dial_to_a_silent_peer_times_out() {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("port");
    let port = listener.local_addr().expect("port").port();
    let one = Peer::start(Options { dial_timeout: std::time::Duration::from_millis(200), ..options() }).await;

    let address = format!("/ip4/127.0.0.1/tcp/{port}/p2p/{}", libp2p_identity::PeerId::random());
    let error = one.host.connect(&address.parse().expect("address")).await.expect_err("given up");
    assert!(error.to_string().contains("did not answer within 200ms"), "{error}");
}

/// The bytes sent before the stop are not the whole answer. Without an error, the caller would take a part of a list
/// for the whole list.
#[tokio::test]
async fn incomplete_answers_fail_when_the_host_stops() {
    let mut protocols = Protocols::new();
    let begin = |mut stream: Duplex| async move {
        let mut asked = Vec::new();
        stream.read_to_end(&mut asked).await.expect("read");
        stream.write_all(&asked).await.expect("written");
        stream.flush().await.expect("sent");
        std::future::pending::<()>().await;
    };
    protocols.insert(LONG_ANSWER, Arc::new(move |_, stream| Box::pin(begin(stream))));
    let (one, two) = (Peer::start(options()).await, Peer::start_with(options(), protocols).await);
    one.connect(&two).await;
    let mut streams = Vec::new();
    for _ in 0..50 {
        let mut stream = one.host.open_stream(two.id(), LONG_ANSWER).await.expect("opened");
        stream.write_all(b"hello").await.expect("written");
        stream.close().await.expect("closed");
        let mut answer = [0; 5];
        within("it is answered", stream.read_exact(&mut answer)).await.expect("answered");
        streams.push(stream);
    }

    within("it stopped", two.tasks.stop()).await;

    for mut stream in streams {
        let end = within("the stream ended", stream.read(&mut [0; 5])).await;
        assert!(end.is_err(), "{end:?}");
    }
    assert!(two.host.open(&one.id()).await.is_err());
}
