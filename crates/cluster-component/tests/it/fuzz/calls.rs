//! Checks that hold for calls, whatever the other peer sends. The programs in `fuzz/` use this file too.

use async_trait::async_trait;
use bytes::Bytes;
use cluster_component::errors::NetError;
use cluster_component::ports::{Clock, Duplex, Wire};
use cluster_component::rpc::{Cluster, PinTracker, Rpc, RpcError, Target};
use cluster_types::{PeerId, PeerInfo, PinInfo, Time, TrackerStatus};
use futures::StreamExt;
use futures::executor::block_on;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::compat::TokioAsyncReadCompatExt;
use tokio_util::io::StreamReader;

const ME: &str = "12D3KooWK99VoVxNE7XzyBwXEzW7xhK7Gpv85r9F3V3fyKSUKPH5";
const OTHER: &str = "12D3KooWHC1ckaPdw6VRK2Ka8aGbbEfdTYMMfm5LmQ5pSBNnBtQh";

/// Calls and answers that were recorded from the reference.
pub(crate) fn samples() -> Vec<Vec<u8>> {
    let recorded: serde_json::Value =
        serde_json::from_str(include_str!("../../data/gorpc_streams.json")).expect("JSON");
    let mut samples = Vec::new();
    for call in recorded["calls"].as_array().expect("a list") {
        for side in ["client->server", "server->client"] {
            let events = call["events"].as_array().expect("a list").iter().filter(|event| event["dir"] == side);
            let hex: String = events.filter_map(|event| event["hex"].as_str()).collect();
            samples.push(hex::decode(hex).expect("hexadecimal"));
        }
    }
    samples
}

/// Panics if an answer depends on how it is split, or if a call with these bytes cannot be refused.
pub(crate) fn check(bytes: &[u8]) {
    let whole = bytes.len().max(1);
    assert_eq!(answers(bytes, 7), answers(bytes, whole), "the response depends on how it is split");
    let rpc = asking(bytes, whole);
    block_on(rpc.serve(other(), stream(bytes, 7)));
}

/// The result of a call if the other peer answers with these bytes: once as a single value, and once as a stream.
fn answers(bytes: &[u8], piece: usize) -> (Result<PeerInfo, RpcError>, Vec<Result<PinInfo, RpcError>>) {
    let (rpc, peer) = (asking(bytes, piece), Target::Peer(other()));
    let one = block_on(rpc.call::<Cluster::ID>(peer, ()));
    let pages = block_on(rpc.stream::<PinTracker::StatusAll>(peer, TrackerStatus::PINNED).collect::<Vec<_>>());
    let each = |page: Result<Vec<PinInfo>, RpcError>| match page {
        Ok(page) => page.into_iter().map(Ok).collect(),
        Err(error) => vec![Err(error)],
    };
    (one, pages.into_iter().flat_map(each).collect())
}

fn other() -> PeerId {
    OTHER.parse().expect("a peer ID")
}

/// An [`Rpc`] for which all other peers answer with these bytes.
fn asking(bytes: &[u8], piece: usize) -> Rpc {
    let rpc = Rpc::new(ME.parse().expect("a peer ID"));
    rpc.connect(Arc::new(Answering { bytes: bytes.to_vec(), piece }), Arc::new(Still));
    rpc
}

/// A stream that returns the bytes in pieces of this size, and then ends. What is written to it is lost.
fn stream(bytes: &[u8], piece: usize) -> Duplex {
    let pieces: Vec<_> =
        bytes.chunks(piece).map(|piece| Ok::<_, std::io::Error>(Bytes::copy_from_slice(piece))).collect();
    let read = StreamReader::new(futures::stream::iter(pieces));
    Box::new(tokio::io::join(read, tokio::io::sink()).compat())
}

struct Answering {
    bytes: Vec<u8>,
    piece: usize,
}

#[async_trait]
impl Wire for Answering {
    async fn open(&self, _: &PeerId) -> Result<Duplex, NetError> {
        Ok(stream(&self.bytes, self.piece))
    }
}

/// A clock that never advances, so that there are no timeouts.
struct Still;

#[async_trait]
impl Clock for Still {
    fn now(&self) -> Time {
        Time::default()
    }

    async fn sleep_until(&self, _: Duration) {
        std::future::pending().await
    }
}
