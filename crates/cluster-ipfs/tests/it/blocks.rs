//! Tests how many blocks are stored, and what happens if the daemon hangs.

use bytes::Bytes;
use cluster_component::component::IpfsConnector;
use cluster_component::errors::ConnectorError;
use cluster_component::ports::Block;
use cluster_component::rpc::Rpc;
use cluster_ipfs::{IpfsHttp, IpfsHttpConfig, Parts};
use cluster_testkit::kubo::FakeKubo;
use cluster_testkit::{ManualClock, eventually};
use cluster_types::{Cid, PeerId};
use futures::channel::{mpsc, oneshot};
use futures::{FutureExt, StreamExt, stream};
use parking_lot::Mutex;
use std::pin::pin;
use std::sync::Arc;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

/// A connector, and a daemon that hangs after it has read the beginning of an upload. The receiver gets a message at
/// that moment.
async fn halted() -> (IpfsHttp, Arc<ManualClock>, oneshot::Receiver<()>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let node_multiaddress = format!("/ip4/127.0.0.1/tcp/{}", listener.local_addr().expect("an address").port());
    let (reads, read) = oneshot::channel();
    drop(tokio::spawn(async move {
        loop {
            let (mut socket, _) = listener.accept().await.expect("a connection");
            if beginning_of_upload(&mut socket).await.is_some() {
                reads.send(()).expect("somebody waits");
                // The connection stays open.
                return std::future::pending::<()>().await;
            }
        }
    }));
    let clock = Arc::new(ManualClock::default());
    let parts = Parts {
        rpc: Rpc::new(PeerId::random()),
        gc_roots: None,
        clock: Arc::clone(&clock) as _,
        metrics: Arc::default(),
    };
    let config = IpfsHttpConfig { node_multiaddress, ..IpfsHttpConfig::default() };
    (IpfsHttp::new(config, parts).expect("an address"), clock, read)
}

/// Reads the beginning of a request. If it only asks for a block, it gets an error that ends the question, and this
/// returns `None`.
async fn beginning_of_upload(socket: &mut tokio::net::TcpStream) -> Option<Vec<u8>> {
    let mut request = Vec::with_capacity(4_096);
    socket.read_buf(&mut request).await.ok().filter(|read| *read > 0)?;
    if !request.starts_with(b"POST /api/v0/block/get?") && !request.starts_with(b"POST /api/v0/block/stat?") {
        return Some(request);
    }
    let _client_is_gone =
        socket.write_all(b"HTTP/1.1 403 Forbidden\r\nConnection: close\r\nContent-Length: 0\r\n\r\n").await;
    None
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

/// Different blocks of this size, which are not valid in their codec.
pub(crate) fn numbered(count: u32, bytes: usize) -> Vec<Block> {
    let block = |number: u32| {
        let mut data = format!("block {number}").into_bytes();
        data.resize(bytes, b'.');
        Block::verified(Cid(dag::hash::Naming::default().cid(dag::DAG_PB, &data)), data.into())
    };
    (0..count).map(block).collect()
}

async fn put_at(node_multiaddress: String, blocks: Vec<Block>) -> Result<(), ConnectorError> {
    let clock = Arc::new(ManualClock::default());
    let parts = Parts { rpc: Rpc::new(PeerId::random()), gc_roots: None, clock, metrics: Arc::default() };
    let connector = IpfsHttp::new(IpfsHttpConfig { node_multiaddress, ..IpfsHttpConfig::default() }, parts);
    connector.expect("an address").block_put(stream::iter(blocks).map(Ok).boxed()).await
}

/// A daemon that confirms up to `most` blocks of an import. Returns its address, and the numbers of blocks in its
/// imports.
async fn importing(most: usize) -> (String, Arc<Mutex<Vec<usize>>>) {
    let (listener, imports) =
        (TcpListener::bind("127.0.0.1:0").await.expect("a port"), Arc::<Mutex<Vec<_>>>::default());
    let address = format!("/ip4/127.0.0.1/tcp/{}", listener.local_addr().expect("an address").port());
    let noted = Arc::clone(&imports);
    let serve = move |mut socket: tokio::net::TcpStream, noted: Arc<Mutex<Vec<usize>>>| async move {
        let Some(mut request) = beginning_of_upload(&mut socket).await else { return };
        while !request.ends_with(b"\r\n0\r\n\r\n") {
            assert_ne!(socket.read_buf(&mut request).await.expect("a request"), 0);
        }
        let count = request.windows(6).filter(|bytes| bytes == b"block ").count();
        if request.starts_with(b"POST /api/v0/dag/import?") {
            noted.lock().push(count);
        }
        let body = format!("{{\"Stats\":{{\"BlockCount\":{}}}}}\n", count.min(most));
        let answer = format!("HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: {}\r\n\r\n{body}", body.len());
        socket.write_all(answer.as_bytes()).await.expect("sent");
    };
    drop(tokio::spawn(async move {
        loop {
            drop(tokio::spawn(serve(listener.accept().await.expect("a connection").0, Arc::clone(&noted))));
        }
    }));
    (address, imports)
}

#[tokio::test]
async fn all_but_the_first_blocks_are_imported_in_files_of_limited_size() {
    for (count, bytes, files) in [(16, 20, &[][..]), (2_100, 20, &[0, 36, 1_024, 1_024]), (49, 256 << 10, &[0, 1, 32])]
    {
        let (address, imports) = importing(usize::MAX).await;

        assert_eq!(put_at(address, numbered(count, bytes)).await, Ok(()));

        imports.lock().sort_unstable();
        assert_eq!(*imports.lock(), files);
    }
}

#[tokio::test]
async fn an_import_fails_unless_the_daemon_confirms_every_block() {
    let (address, _) = importing(3).await;

    let failed = put_at(address, numbered(20, 20)).await.expect_err("one block is missing");

    assert!(failed.to_string().contains("has not confirmed all blocks"), "{failed}");
}

#[tokio::test]
async fn a_daemon_that_does_not_import_gets_all_blocks_one_by_one() {
    let kubo = FakeKubo::start();

    assert_eq!(put_at(kubo.multiaddr(), numbered(40, 20)).await, Ok(()));

    assert_eq!(kubo.world().blocks.len(), 40);
}
