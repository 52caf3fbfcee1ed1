//! Fetches the blocks that the replica wants, a limited number at a time. A block that no peer sends is requested again
//! later. Other blocks are fetched meanwhile, so that lost or nonexistent blocks do not delay them.

use crate::blocks::ReplicaBlocks;
use crate::writer::{Order, Orders};
use cluster_component::backoff::Backoff;
use cluster_component::ports::{Below, BlockExchange, Clock, sleep};
use cluster_core::crdt::Event;
use cluster_core::crdt::bridge::Wanted;
use cluster_types::Cid;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc::UnboundedReceiver;

/// The most blocks that are requested at a time, not counting requests that are older than [`PATIENCE`].
const AT_ONCE: usize = 50;

/// After this time without an answer, a request makes room for another one. It goes on, since the answer may still
/// come.
const PATIENCE: Duration = Duration::from_secs(1);

/// The most requests at a time, of any age.
const ASKED_MAX: usize = 2_000;

/// The wait before a block that no peer has sent is requested again.
const AGAIN: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(64));

/// How often a block is requested again before the replica is notified that it is missing. That takes about five
/// minutes,
/// and the time for the requests. As go-ds-crdt.
const TRIES_MAX: u32 = 10;

/// A block that the replica wants.
#[derive(Debug)]
pub(crate) struct Want {
    wanted: Wanted,
    /// The heads that this peer had when it wanted the block. Nothing below them is needed.
    known: Vec<Cid>,
    /// How often no peer has sent it.
    tries: u32,
}

impl Want {
    pub(crate) fn new(wanted: Wanted, known: Vec<Cid>) -> Self {
        Self { wanted, known, tries: 0 }
    }

    /// A block that was wanted before the store failed, and may have arrived and been lost. It is not requested at
    /// once, since the store may fail again.
    pub(crate) fn again(wanted: Wanted) -> Self {
        Self { wanted, known: Vec::new(), tries: 1 }
    }

    pub(crate) fn cid(&self) -> Cid {
        self.wanted.cid
    }
}

pub(crate) struct Fetching {
    pub(crate) exchange: Arc<dyn BlockExchange>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) orders: Orders,
    pub(crate) blocks: ReplicaBlocks,
}

impl Fetching {
    /// Fetches the blocks that arrive on `wants`. How many can wait is limited by how many the replica wants at a time.
    pub(crate) async fn run(self, mut wants: UnboundedReceiver<Want>) {
        let (mut waiting, mut asked, mut later) =
            (VecDeque::<Want>::new(), FuturesUnordered::new(), FuturesUnordered::new());
        // The CIDs of all blocks that are in one of these three.
        let mut under_way = BTreeSet::new();
        // The requests that count, and when each of them will have had its time: the oldest first.
        let mut young: VecDeque<(Cid, Duration)> = VecDeque::new();
        loop {
            while young.len() < AT_ONCE
                && asked.len() < ASKED_MAX
                && let Some(want) = waiting.pop_front()
            {
                young.push_back((want.cid(), self.clock.now().mono + PATIENCE));
                asked.push(self.ask(want));
            }
            let makes_room =
                young.front().filter(|_| !waiting.is_empty() && asked.len() < ASKED_MAX).map(|(_, at)| *at);
            // Order: answers come first, since they make room for more requests.
            tokio::select! {
                biased;
                Some((cid, answer)) = asked.next() => {
                    young.retain(|(young, _)| *young != cid);
                    match answer {
                        Ok(()) => drop(under_way.remove(&cid)),
                        Err(left) => later.push(self.put_off(left)),
                    }
                }
                want = wants.recv() => match want {
                    Some(want) if !under_way.insert(want.cid()) => {}
                    Some(want) if want.tries > 0 => later.push(self.put_off(want)),
                    // New ones go first: most of those that nobody has sent so far will not come.
                    Some(want) => waiting.push_front(want),
                    None => return,
                },
                Some(want) = later.next() => waiting.push_back(want),
                () = self.clock.sleep_until(makes_room.unwrap_or_default()), if makes_room.is_some() => {
                    young.pop_front();
                }
            }
        }
    }

    /// Requests a block, unless it has arrived with another one meanwhile. Returns its CID; if no peer sends it, also
    /// what is wanted, as the error.
    async fn ask(&self, want: Want) -> (Cid, Result<(), Want>) {
        let cid = want.cid();
        (cid, self.ask_for(&cid, want).await)
    }

    async fn ask_for(&self, cid: &Cid, want: Want) -> Result<(), Want> {
        if self.blocks.has(cid) {
            return Ok(());
        }
        let below = Below { most: want.wanted.most, known: want.known.clone() };
        match self.exchange.get_below(cid, &below).await {
            Ok(blocks) => {
                let blocks = blocks.into_iter().map(|block| (block.cid, block.data)).collect();
                self.orders.send(Order::event(Event::Blocks(blocks))).await;
                Ok(())
            }
            Err(_) if want.tries >= TRIES_MAX => {
                self.orders.send(Order::event(Event::Missing(*cid))).await;
                Ok(())
            }
            Err(error) => {
                tracing::debug!(%cid, %error, "pinset block not found; retrying");
                Err(want)
            }
        }
    }

    async fn put_off(&self, want: Want) -> Want {
        sleep(&*self.clock, AGAIN.pause_after(want.tries)).await;
        Want { tries: want.tries + 1, ..want }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use async_trait::async_trait;
    use bytes::Bytes;
    use cluster_component::errors::NetError;
    use cluster_component::ports::Block;
    use cluster_core::crdt::bridge::delta::cid_of;
    use cluster_datastore::MemoryStore;
    use cluster_testkit::ManualClock;
    use tokio::sync::mpsc::channel;

    /// A peer that has one block.
    struct Only(Bytes);

    #[async_trait]
    impl BlockExchange for Only {
        async fn get(&self, cid: &Cid) -> Result<Block, NetError> {
            let is_it = cid_of(&self.0) == *cid;
            is_it.then(|| Block::claimed(*cid, self.0.clone())).ok_or_else(|| NetError::NotFound(cid.to_string()))
        }
    }

    /// A peer that notes what is requested, and never answers.
    struct Silent(tokio::sync::mpsc::UnboundedSender<Cid>);

    #[async_trait]
    impl BlockExchange for Silent {
        async fn get(&self, cid: &Cid) -> Result<Block, NetError> {
            self.0.send(*cid).expect("noted");
            std::future::pending().await
        }
    }

    /// After each failure of the store, the writer wants everything again.
    #[tokio::test]
    async fn a_block_that_is_wanted_twice_is_requested_once() {
        let (first, second) = (cid_of(b"first"), cid_of(b"second"));
        let (told, wants) = tokio::sync::mpsc::unbounded_channel();
        for cid in [first, first, second] {
            told.send(Want::new(Wanted { cid, most: 1 }, Vec::new())).expect("taken");
        }

        let (note, mut asked) = tokio::sync::mpsc::unbounded_channel();
        let fetching = Fetching {
            exchange: Arc::new(Silent(note)),
            clock: Arc::new(ManualClock::default()),
            orders: Orders { queue: channel(16).0, metrics: Arc::default() },
            blocks: ReplicaBlocks(Arc::new(MemoryStore::new())),
        };
        let both = async { [asked.recv().await, asked.recv().await] };
        tokio::select! {
            () = fetching.run(wants) => unreachable!("more may be wanted"),
            both = both => assert_eq!(both, [Some(first), Some(second)]),
        }
    }

    /// Thousands of announced heads that do not exist must not delay the pins of other peers.
    #[tokio::test]
    async fn unanswered_requests_make_room_for_new_ones() {
        let (told, wants) = tokio::sync::mpsc::unbounded_channel();
        let want = |cid| told.send(Want::new(Wanted { cid, most: 1 }, Vec::new())).expect("taken");
        (0..4 * AT_ONCE).for_each(|number| want(cid_of(&number.to_be_bytes())));

        let (note, mut asked) = tokio::sync::mpsc::unbounded_channel();
        let clock = Arc::new(ManualClock::default());
        let fetching = Fetching {
            exchange: Arc::new(Silent(note)),
            clock: Arc::clone(&clock) as Arc<dyn Clock>,
            orders: Orders { queue: channel(16).0, metrics: Arc::default() },
            blocks: ReplicaBlocks(Arc::new(MemoryStore::new())),
        };
        let next = async {
            for _ in 0..AT_ONCE {
                asked.recv().await.expect("asked");
            }
            assert!(asked.try_recv().is_err(), "there is no room for more");
            want(cid_of(b"real"));
            clock.advance(PATIENCE);
            asked.recv().await
        };
        tokio::select! {
            () = fetching.run(wants) => unreachable!("more may be wanted"),
            next = next => assert_eq!(next, Some(cid_of(b"real"))),
        }
    }

    /// This must hold even if there are as many lost blocks as concurrent requests.
    #[tokio::test]
    async fn unavailable_blocks_do_not_delay_other_blocks() {
        let there = Bytes::from_static(b"there");
        let (queue, mut orders) = channel(16);
        let (told, wants) = tokio::sync::mpsc::unbounded_channel();
        let lost = (0..2 * AT_ONCE).map(|number| cid_of(&number.to_be_bytes()));
        for cid in lost.chain([cid_of(&there)]) {
            told.send(Want::new(Wanted { cid, most: 1 }, Vec::new())).expect("taken");
        }

        let fetching = Fetching {
            exchange: Arc::new(Only(there.clone())),
            clock: Arc::new(ManualClock::default()),
            orders: Orders { queue, metrics: Arc::default() },
            blocks: ReplicaBlocks(Arc::new(MemoryStore::new())),
        };
        let came = tokio::time::timeout(Duration::from_secs(60), orders.recv());
        tokio::select! {
            () = fetching.run(wants) => unreachable!("more may be wanted"),
            came = came => match came.expect("in time") {
                Some(Order::Event(event)) => assert_eq!(*event, Event::Blocks(vec![(cid_of(&there), there)])),
                _ => panic!("the block did not arrive"),
            },
        }
    }
}
