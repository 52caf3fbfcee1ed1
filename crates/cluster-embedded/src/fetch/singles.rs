//! Requests blocks one by one, by bitswap, with as many at a time as the link carries: twice as many as have arrived in
//! the last round trip.

use crate::node::Node;
use crate::store::check_names;
use crate::swarm::Purpose;
use bytes::Bytes;
use cid::Cid;
use cluster_component::errors::ConnectorError;
use cluster_component::ports::in_time;
use cluster_types::{PeerId, PinProgress};
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

/// So many requests need no room in the node's window, which requests for unavailable blocks can fill.
const FREE: usize = 2;

/// The limits of one window. Other peers remember 1,024 requests of ours.
const BLOCKS_MIN: usize = 8;
const BLOCKS_MAX: usize = 512;
const BYTES_MAX: usize = 32 << 20;

/// The size that a block is expected to have at first, and at least.
const USUAL_BYTES: usize = 256 << 10;
const LEAST_BYTES: usize = 32 << 10;

/// On shorter links, the time for storing blocks counts as the round trip.
const ROUND_TRIP_MIN: Duration = Duration::from_millis(20);

/// The requests of one pin or reader. Dropping this cancels them.
pub(super) struct Singles {
    node: Arc<Node>,
    /// The root of the pin, file or path that needs the blocks.
    top: cluster_types::Cid,
    purpose: Purpose,
    asked: FuturesUnordered<BoxFuture<'static, Result<Arrival, Late>>>,
    window: Window,
}

pub(super) struct Arrival {
    pub(super) cid: Cid,
    /// `None`: another caller has stored the block, or it is denied now.
    data: Option<Bytes>,
    /// The member that sent it.
    pub(super) sender: Option<PeerId>,
    took: Duration,
}

/// A block of a pin did not come within `pin_timeout`.
pub(super) struct Late(pub(super) Cid);

impl Singles {
    pub(super) fn new(node: &Arc<Node>, top: cluster_types::Cid, purpose: Purpose) -> Self {
        Self { node: Arc::clone(node), top, purpose, asked: FuturesUnordered::new(), window: Window::default() }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.asked.is_empty()
    }

    pub(super) fn cancel(&mut self) {
        self.asked.clear();
    }

    /// The shortest time that a block has taken.
    pub(super) fn round_trip(&self) -> Duration {
        self.window.round_trip()
    }

    /// Takes as many blocks from the front as there is room for, and requests them.
    pub(super) async fn ask(&mut self, missing: &mut VecDeque<Cid>) -> Result<(), ConnectorError> {
        let (traffic, size) = (&self.node.own.traffic, self.window.block_bytes());
        let (shared, bytes_max, timeout) = match self.purpose {
            Purpose::Pin => {
                (&traffic.window_of_pins, traffic.portion(BYTES_MAX), Some(self.node.config.pin_timeout.get()))
            }
            Purpose::Read => (&traffic.window_of_readers, BYTES_MAX, None),
        };
        let mut taken = Vec::new();
        let most = self.window.blocks().min(BYTES_MAX / size).min(bytes_max / self.window.mean_bytes().max(1));
        for open in self.asked.len()..most.max(FREE) {
            let room = Arc::clone(shared).try_acquire_many_owned(if open < FREE { 0 } else { size as u32 });
            let Ok(room) = room else { break };
            let Some(cid) = missing.pop_front() else { break };
            taken.push((cid, room, self.node.store.coming(&cid)));
        }
        if taken.is_empty() {
            return Ok(());
        }
        // Only now can no block be stored unnoticed.
        let cids: Vec<Cid> = taken.iter().map(|(cid, ..)| *cid).collect();
        let look = move |node: &Node| Ok::<Vec<_>, ConnectorError>(cids.iter().map(|cid| node.has(cid)).collect());
        for ((cid, room, coming), is_stored) in taken.into_iter().zip(self.node.blocking(look).await?) {
            let (node, top, purpose) = (Arc::clone(&self.node), self.top, self.purpose);
            self.asked.push(Box::pin(async move {
                let (_room, clock, wanted) = (room, &*node.clock, cluster_types::Cid(cid));
                let begun = clock.now().mono;
                // A stored block needs no request.
                let (data, sender) = tokio::select! {
                    biased;
                    () = async { if !is_stored { coming.await } } => (None, None),
                    // No member sends it then.
                    () = node.own.denied.until_denied(&cid, clock), if matches!(purpose, Purpose::Pin) => (None, None),
                    came = in_time(clock, timeout, node.sources.get(&wanted, top, purpose, clock)) => {
                        came.map(|(block, sender)| (Some(block.data), sender)).ok_or(Late(cid))?
                    }
                };
                Ok(Arrival { cid, data, sender, took: clock.now().mono.saturating_sub(begun) })
            }));
        }
        Ok(())
    }

    /// Waits for a block, and returns all that have arrived; nothing if none is requested. *Cancel safety:* it can be
    /// called again.
    pub(super) async fn next(&mut self) -> Result<Vec<Arrival>, Late> {
        let first = self.asked.next().await;
        first.into_iter().chain(std::iter::from_fn(|| self.asked.next().now_or_never()?)).collect()
    }

    /// Checks and stores what has arrived, and returns how much of it is new.
    pub(super) async fn store(&mut self, arrivals: &[Arrival]) -> Result<PinProgress, ConnectorError> {
        let (now, mut blocks) = (self.node.clock.now().mono, Vec::new());
        for Arrival { cid, data, took, .. } in arrivals {
            if let Some(data) = data {
                self.window.note(now, *took, data.len());
                blocks.push((*cid, data.clone()));
            }
        }
        self.node.blocking(move |node| check_names(&blocks).and_then(|()| node.store.put_counting(&blocks))).await
    }
}

/// What the link has carried lately.
#[derive(Default)]
struct Window {
    shortest: Option<Duration>,
    /// The times and sizes of the blocks of the last round trip.
    recent: VecDeque<(Duration, usize)>,
}

impl Window {
    fn note(&mut self, now: Duration, took: Duration, bytes: usize) {
        self.shortest = Some(self.shortest.map_or(took, |shortest| shortest.min(took)));
        self.recent.push_back((now, bytes));
        let is_old = self.recent.partition_point(|(at, _)| now.saturating_sub(*at) > self.round_trip() * 5 / 4);
        self.recent.drain(..is_old.max(self.recent.len().saturating_sub(BLOCKS_MAX)));
    }

    fn round_trip(&self) -> Duration {
        self.shortest.unwrap_or_default().max(ROUND_TRIP_MIN)
    }

    fn blocks(&self) -> usize {
        (2 * self.recent.len()).clamp(BLOCKS_MIN, BLOCKS_MAX)
    }

    /// The first blocks say little about the next: they are the small ones with links.
    fn block_bytes(&self) -> usize {
        let least = if self.recent.len() < BLOCKS_MIN { USUAL_BYTES } else { LEAST_BYTES };
        self.mean_bytes().max(least)
    }

    fn mean_bytes(&self) -> usize {
        self.recent.iter().map(|(_, bytes)| bytes).sum::<usize>() / self.recent.len().max(1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The window after 5,000 blocks over a link that has this round trip, and carries a block in `each_ms`.
    fn settled(round_trip_ms: u64, each_ms: u64) -> usize {
        let (mut window, mut asked, mut now) = (Window::default(), VecDeque::new(), 0);
        for _ in 0..5_000 {
            asked.resize(asked.len().max(window.blocks()), now);
            let begun = asked.pop_front().expect("a request");
            now = now.max(begun + round_trip_ms) + each_ms;
            window.note(Duration::from_millis(now), Duration::from_millis(now - begun), 4_096);
        }
        window.blocks()
    }

    #[test]
    fn the_window_is_two_to_three_times_what_the_link_holds() {
        for (round_trip_ms, each_ms, holds) in [(80, 1, 80), (80, 4, 20), (200, 2, 100)] {
            let blocks = settled(round_trip_ms, each_ms);
            assert!((2 * holds..3 * holds).contains(&blocks), "{blocks} for {holds}");
        }
        assert_eq!((settled(1, 500), settled(1_000, 1)), (BLOCKS_MIN, BLOCKS_MAX));
    }
}
