//! Sends the blocks of an add or a restore to all peers that will hold them. Each peer has one stream; the slowest peer determines
//! the speed.
//!
//! If a peer fails, it is dropped as long as another one is left. An add pins the content at the failed peer anyway,
//! which then fetches the blocks. Volunteers get the blocks too, but do not count, and are dropped if they are slow.

use cluster_component::errors::ClusterError;
use cluster_component::ports::{Block, Clock, in_time};
use cluster_component::rpc::{IPFSConnector, Rpc, RpcError, RpcErrorKind, Target};
use cluster_types::PeerId;
use futures::future::{Either, join_all, select};
use futures::{StreamExt, TryStreamExt};
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;

/// The number of blocks that can wait for each peer.
const BLOCKS_AHEAD: usize = 16;

/// A block counts once for each time that it has this size, so that about 4 MiB wait.
const BLOCK_BYTES: usize = 256 << 10;

/// How long an add waits for volunteers in all. Anybody can be one, on any line.
const VOLUNTEERS_AWAITED: Duration = Duration::from_secs(5);

/// The peers that have stored all blocks. There is at least one.
pub(super) type Outcome = Result<Vec<PeerId>, ClusterError>;

/// The sending ends of the streams. Dropping this ends all streams in the regular way.
pub(super) struct Destinations {
    /// Each with whether its peer counts.
    open: Vec<(bool, mpsc::Sender<Result<Block, RpcError>>)>,
    grace: Grace,
}

/// What is left of [`VOLUNTEERS_AWAITED`]. All streams of an add have a clone.
#[derive(Clone)]
pub(super) struct Grace {
    clock: Arc<dyn Clock>,
    left: Arc<Mutex<Duration>>,
}

impl Grace {
    pub(super) fn new(clock: &Arc<dyn Clock>) -> Self {
        Self { clock: Arc::clone(clock), left: Arc::new(Mutex::new(VOLUNTEERS_AWAITED)) }
    }

    /// `None` if the rest of it was too short.
    async fn spend_on<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        let begun = self.clock.now().mono;
        let left = *self.left.lock();
        let done = in_time(&*self.clock, left, work).await;
        *self.left.lock() = left.saturating_sub(self.clock.now().mono.saturating_sub(begun));
        done
    }
}

impl Destinations {
    /// Opens a stream to each peer. The returned future sends the blocks, so it must be polled while blocks are added;
    /// its result is the outcome of all streams.
    pub(super) fn open(
        rpc: &Rpc,
        grace: Grace,
        peers: &[PeerId],
        volunteers: &[PeerId],
    ) -> (Self, impl Future<Output = Outcome> + use<>) {
        let mut open = Vec::new();
        let mut uploads = Vec::new();
        for peer in peers.iter().chain(volunteers.iter().filter(|peer| !peers.contains(peer))).copied() {
            let (sender, receiver) = mpsc::channel::<Result<Block, RpcError>>(BLOCKS_AHEAD);
            let blocks = futures::stream::unfold(receiver, |mut receiver| async move {
                receiver.recv().await.map(|block| (block, receiver))
            });
            // Another peer checks the blocks itself, also if it runs in this process.
            let is_own = peer == rpc.me();
            let blocks =
                blocks.map_ok(move |block: Block| if is_own { block } else { Block::claimed(block.cid, block.data) });
            let rpc = rpc.clone();
            uploads.push(async move {
                let target = if is_own { Target::Local } else { Target::Peer(peer) };
                (peer, rpc.upload::<IPFSConnector::BlockStream>(target, blocks.boxed()).await)
            });
            open.push((peers.contains(&peer), sender));
        }
        let to_volunteers = join_all(uploads.split_off(peers.len()));
        let destinations = Self { open, grace: grace.clone() };
        let ended = async move {
            match select(join_all(uploads), to_volunteers).await {
                Either::Left((counted, to_volunteers)) => {
                    grace.spend_on(to_volunteers).await;
                    outcome(counted)
                }
                Either::Right((_, counted)) => outcome(counted.await),
            }
        };
        (destinations, ended)
    }

    /// Sends a block to every peer that still accepts blocks.
    ///
    /// # Errors
    /// If no peer accepts blocks. The reason is in the outcome of the streams.
    pub(super) async fn send(&mut self, block: Block) -> Result<(), ClusterError> {
        let most = BLOCKS_AHEAD / (block.data.len() / BLOCK_BYTES).clamp(1, BLOCKS_AHEAD);
        let free = BLOCKS_AHEAD + 1 - most;
        let mut at = 0;
        while let Some((counts, sender)) = self.open.get(at) {
            let places = if *counts || sender.capacity() >= free {
                Some(sender.reserve_many(free).await)
            } else {
                self.grace.spend_on(sender.reserve_many(free)).await
            };
            if let Some(place) = places.and_then(|places| places.ok()?.next()) {
                place.send(Ok(block.clone()));
                at += 1;
                continue;
            }
            self.open.remove(at);
        }
        if !self.open.iter().any(|(counts, _)| *counts) {
            return Err(ClusterError::Body("no IPFS daemon accepts more blocks".into()));
        }
        Ok(())
    }

    /// Whether no peer accepts blocks any more.
    pub(super) fn have_ended(&self) -> bool {
        self.open.iter().all(|(counts, sender)| !counts || sender.is_closed())
    }

    /// Ends all streams with an error, so that no peer takes a part of the blocks for all of them.
    pub(super) async fn fail(&self, error: &ClusterError) {
        let failed = RpcError::new(RpcErrorKind::Failed, error.to_string());
        for (counts, sender) in &self.open {
            let ending = sender.send(Err(failed.clone()));
            let _ended = if *counts { Some(ending.await) } else { self.grace.spend_on(ending).await };
        }
    }
}

/// The result of all streams. As in the reference: an add fails only if no peer has all blocks.
fn outcome(ended: Vec<(PeerId, Result<(), RpcError>)>) -> Outcome {
    let failed: Vec<_> = ended.iter().filter_map(|(peer, end)| Some((peer, end.as_ref().err()?))).collect();
    if failed.len() < ended.len() {
        for (peer, error) in failed {
            tracing::warn!(%peer, %error, "cannot send added blocks to an allocated peer: it will fetch them");
        }
        return Ok(ended.iter().filter(|(_, end)| end.is_ok()).map(|(peer, _)| *peer).collect());
    }
    let kind = if let [(_, error)] = failed[..] { error.kind } else { RpcErrorKind::Failed };
    let reasons: Vec<_> = failed.iter().map(|(peer, error)| format!("{peer}: {error}")).collect();
    let text = format!("failed to put block on all destinations: {}", reasons.join("; "));
    Err(ClusterError::Rpc(RpcError::new(kind, text)))
}
