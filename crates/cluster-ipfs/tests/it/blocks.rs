//! Tests how blocks are stored if the daemon hangs.

use bytes::Bytes;
use cluster_component::component::IpfsConnector;
use cluster_component::errors::ConnectorError;
use cluster_component::ports::Block;
use cluster_component::rpc::Rpc;
use cluster_ipfs::{IpfsHttp, IpfsHttpConfig, Parts};
use cluster_testkit::{ManualClock, eventually};
use cluster_types::{Cid, PeerId};
use futures::channel::{mpsc, oneshot};
use futures::{FutureExt, StreamExt, stream};
use std::pin::pin;
use std::sync::Arc;
use tokio::io::AsyncReadExt;
use tokio::net::TcpListener;

/// A connector, and a daemon that hangs after it has read the beginning of a request. The receiver gets a message at
/// that moment.
async fn halted() -> (IpfsHttp, Arc<ManualClock>, oneshot::Receiver<()>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let node_multiaddress = format!("/ip4/127.0.0.1/tcp/{}", listener.local_addr().expect("an address").port());
    let (reads, read) = oneshot::channel();
    drop(tokio::spawn(async move {
        let (mut socket, _) = listener.accept().await.expect("a connection");
        let _some = socket.read(&mut [0; 4_096]).await.expect("a request");
        reads.send(()).expect("somebody waits");
        // The connection stays open.
        std::future::pending::<()>().await;
    }));
    let clock = Arc::new(ManualClock::default());
    let parts = Parts { rpc: Rpc::new(PeerId::random()), clock: Arc::clone(&clock) as _, metrics: Arc::default() };
    let config = IpfsHttpConfig { node_multiaddress, ..IpfsHttpConfig::default() };
    (IpfsHttp::new(config, parts).expect("an address"), clock, read)
}

fn block(bytes: usize) -> Result<Block, cluster_component::errors::ClusterError> {
    let cid: Cid = "bafkreifjjcie6lypi6ny7amxnfftagclbuxndqonfipmb64f2km2devei4".parse().expect("a CID");
    Ok(Block::claimed(cid, Bytes::from(vec![0; bytes])))
}

/// An add to several peers must not wait forever for one with such a daemon.
#[tokio::test]
async fn a_daemon_that_stops_accepting_blocks_times_out() {
    let (connector, clock, read) = halted().await;
    let blocks = stream::repeat_with(|| block(1 << 20)).boxed();

    let put = tokio::spawn(async move { connector.block_put(blocks).await });
    read.await.expect("it reads");
    let span = IpfsHttpConfig::default().ipfs_request_timeout.get();
    let is_given_up = || {
        clock.advance(span);
        put.is_finished()
    };
    eventually("the request times out", is_given_up).await;

    let given_up = put.await.expect("no panic").expect_err("nothing is stored");
    assert!(matches!(given_up, ConnectorError::Stalled(_)), "{given_up:?}");
}

#[tokio::test]
async fn a_silent_daemon_times_out_once_it_has_all_blocks() {
    let (connector, clock, read) = halted().await;
    let (sender, blocks) = mpsc::unbounded();
    sender.unbounded_send(block(10)).expect("taken");
    let span = IpfsHttpConfig::default().ipfs_request_timeout.get();
    let mut put = pin!(connector.block_put(blocks.boxed()));
    tokio::select! {
        ended = &mut put => panic!("more is to come: {ended:?}"),
        read = read => read.expect("it reads"),
    }

    // While other peers are slow, the daemon need not answer.
    clock.advance(span);
    assert_eq!(put.as_mut().now_or_never(), None);
    drop(sender);
    assert_eq!(put.as_mut().now_or_never(), None);
    clock.advance(span);

    let given_up = put.now_or_never().expect("an end").expect_err("nothing is known to be stored");
    assert!(matches!(given_up, ConnectorError::Stalled(_)), "{given_up:?}");
}
