//! Sends the blocks of a pin to the peers that will hold it. A peer that fails fetches them from the others later.

use super::reading::Reader;
use crate::error::Result;
use cluster_component::rpc::{IPFSConnector, Rpc, RpcError, RpcErrorKind, Target};
use cluster_types::{Block, PeerId};
use futures::future::{join, join_all};
use futures::{StreamExt, stream};
use tokio::sync::mpsc;

/// Returns the peers that have stored all blocks that could be read. There is at least one.
pub(super) async fn send(rpc: &Rpc, reader: &mut Reader<'_>, peers: &[PeerId]) -> Result<Vec<PeerId>> {
    // Connectors refuse a stream without blocks.
    let Some(first) = reader.next().await? else { return Ok(peers.to_vec()) };
    let open = |peer: &PeerId| {
        let (tx, mut rx) = mpsc::channel::<Vec<Block>>(1);
        let blocks = stream::poll_fn(move |cx| rx.poll_recv(cx)).flat_map(stream::iter).map(Ok).boxed();
        (tx, rpc.upload::<IPFSConnector::BlockStream>(Target::Peer(*peer), blocks))
    };
    let (senders, uploads): (Vec<_>, Vec<_>) = peers.iter().map(open).unzip();
    let (fed, ended) = join(feed(reader, first, senders), join_all(uploads)).await;
    fed?;
    let stored: Vec<_> = peers.iter().zip(&ended).filter(|(_, end)| end.is_ok()).map(|(peer, _)| *peer).collect();
    if stored.is_empty() {
        let reasons: Vec<_> =
            peers.iter().zip(ended).filter_map(|(peer, end)| Some(format!("{peer}: {}", end.err()?))).collect();
        return Err(RpcError::new(
            RpcErrorKind::Failed,
            format!("no peer has stored the content: {}", reasons.join("; ")),
        )
        .into());
    }
    Ok(stored)
}

async fn feed(reader: &mut Reader<'_>, first: Vec<Block>, senders: Vec<mpsc::Sender<Vec<Block>>>) -> Result<()> {
    let mut next = Some(first);
    while let Some(blocks) = next {
        let sent = join_all(senders.iter().map(|tx| tx.send(blocks.clone()))).await;
        next = if sent.iter().any(|sent| sent.is_ok()) { reader.next().await? } else { None };
    }
    Ok(())
}
