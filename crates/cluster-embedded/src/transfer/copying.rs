//! Copies parts of a pin from one holder. If that takes a while, it looks for further holders, and each that is idle
//! takes over half of what another one has left. So faster holders send more.

use super::Transfer;
use crate::node::Node;
use crate::swarm::Purpose;
use cluster_component::errors::ConnectorError;
use cluster_types::{PeerId, PinProgress};
use dag::transfer::{Scope, Want};
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::OwnedSemaphorePermit;

/// A stream gives work away at most this often, because a new stream needs some round trips to get fast.
const SHARE_EVERY: Duration = Duration::from_secs(1);

const HOLDERS_MAX: usize = 4;

/// How many peers are asked whether they are holders too, so that a pin of all members does not cost their square.
const CANDIDATES_MAX: usize = 16;

/// The streams of one pin.
pub(crate) struct Copying {
    node: Arc<Node>,
    lanes: FuturesUnordered<BoxFuture<'static, Advanced>>,
    candidates: VecDeque<PeerId>,
    /// Each asks a candidate for one block, and returns it if it is a holder.
    probes: FuturesUnordered<BoxFuture<'static, Option<PeerId>>>,
    idle: Vec<PeerId>,
}

struct Lane {
    transfer: Transfer,
    share_at: Duration,
    _turn: OwnedSemaphorePermit,
}

/// `None`: the stream could not be opened.
type Advanced = Option<(Lane, Result<PinProgress, ConnectorError>)>;

impl Copying {
    /// Without a turn, it waits for one. The `allocations` of the pin are the first candidates for further holders.
    pub(crate) fn begin(
        node: &Arc<Node>,
        (holder, turn): (PeerId, Option<OwnedSemaphorePermit>),
        allocations: &[PeerId],
        wants: Vec<Want>,
    ) -> Self {
        let mut peers: Vec<_> = node.sources.members.iter().flat_map(|members| members.peers()).collect();
        peers.retain(|peer| *peer != holder);
        // Those after the holder come first, so that not all pins ask the same peers.
        peers.sort_by_key(|peer| (!allocations.contains(peer), *peer < holder));
        peers.truncate(CANDIDATES_MAX);
        let (lanes, probes, idle) = Default::default();
        let copying = Self { node: Arc::clone(node), lanes, candidates: peers.into(), probes, idle };
        copying.open(holder, turn, wants);
        copying
    }

    /// Returns what was stored next; `None` when all streams are over. *Cancel safety:* it can be called again.
    pub(crate) async fn next(&mut self) -> Result<Option<PinProgress>, ConnectorError> {
        loop {
            // Probes are rare, and come first so that a fast stream cannot starve them.
            let advanced = tokio::select! {
                biased;
                Some(holder) = self.probes.next() => {
                    self.idle.extend(holder);
                    continue;
                }
                advanced = self.lanes.next() => advanced,
            };
            let Some(advanced) = advanced else { return Ok(None) };
            let Some((mut lane, stored)) = advanced else { continue };
            let stored = stored?;
            if lane.transfer.is_over() {
                self.idle.extend(lane.transfer.has_delivered.then_some(lane.transfer.holder));
            } else {
                self.share(&mut lane);
                self.lanes.push(lane.advance().boxed());
            }
            return Ok(Some(stored));
        }
    }

    fn open(&self, holder: PeerId, turn: Option<OwnedSemaphorePermit>, wants: Vec<Want>) {
        let node = Arc::clone(&self.node);
        self.lanes.push(Box::pin(async move {
            let turn = match turn {
                Some(turn) => turn,
                None => Arc::clone(&node.own.traffic.copies).acquire_owned().await.ok()?,
            };
            let share_at = node.clock.now().mono + SHARE_EVERY;
            let transfer = Transfer::open(node, holder, Purpose::Pin, wants).await?;
            Lane { transfer, share_at, _turn: turn }.advance().await
        }));
    }

    fn share(&mut self, lane: &mut Lane) {
        let (node, now) = (Arc::clone(&self.node), self.node.clock.now().mono);
        let traffic = &node.own.traffic;
        if now < lane.share_at {
            return;
        }
        let Ok(turn) = Arc::clone(&traffic.further_holders).try_acquire_owned() else { return };
        self.idle.retain(|holder| !traffic.is_avoided(holder));
        if let Some(&holder) = self.idle.last() {
            let wants = lane.transfer.receiver.split_off();
            lane.share_at = now + SHARE_EVERY;
            if !wants.is_empty() {
                self.idle.pop();
                self.open(holder, Some(turn), wants);
            }
        } else if self.lanes.len() + self.probes.len() + 1 < HOLDERS_MAX
            && let Some(candidate) = self.candidates.pop_front()
            && let Some(last) = lane.transfer.receiver.wants().next_back()
        {
            // A peer that is still copying lacks the last block.
            let wants = vec![Want { cid: last.cid, scope: Scope::Levels(0) }];
            self.probes.push(Box::pin(async move {
                let (mut transfer, _turn) = (Transfer::open(node, candidate, Purpose::Pin, wants).await?, turn);
                transfer.advance().await.ok()?;
                transfer.has_delivered.then_some(candidate)
            }));
        }
    }
}

impl Lane {
    async fn advance(mut self) -> Advanced {
        let stored = self.transfer.advance().await;
        Some((self, stored))
    }
}
