//! Receives one stream of blocks from a holder, and stores them.

use super::traffic::Credit;
use crate::frames::{Frames, frames};
use crate::node::Node;
use crate::store::BlockError;
use crate::swarm::Purpose;
use bytes::Bytes;
use cluster_component::errors::ConnectorError;
use cluster_component::ports::{Duplex, in_time};
use cluster_types::{PeerId, PinProgress};
use dag::transfer::{Message, Receiver, SECTION_MAX, Want, WrongBlock};
use futures::io::{AsyncReadExt, AsyncWriteExt, WriteHalf};
use futures::{FutureExt, StreamExt};
use std::io;
use std::sync::Arc;
use std::time::Duration;

/// A holder that sends no byte for this long has stalled.
pub(crate) const SILENCE_MAX: Duration = Duration::from_secs(5);

/// A transfer ends if it brings no new block in this time, whatever else arrives.
const FRUITLESS_MAX: Duration = Duration::from_secs(30);

/// The bytes that are hashed and stored together: eight blocks of the usual size. Meanwhile, as many arrive.
const BATCH_BYTES: usize = 2 << 20;

/// What a section counts in addition to its bytes, because there can be very many small ones.
const SECTION_BYTES: usize = 256;

/// How many of the next blocks are looked up after a batch that brought nothing new.
const LOOK_AHEAD: usize = 1_024;

/// How often the holder is notified that a reader waits.
const NOTIFY_EVERY: Duration = Duration::from_millis(100);

pub(crate) struct Transfer {
    node: Arc<Node>,
    pub(crate) holder: PeerId,
    purpose: Purpose,
    pub(crate) receiver: Receiver,
    /// Whether the holder has sent a valid block.
    pub(crate) has_delivered: bool,
    frames: Frames,
    writer: WriteHalf<Duplex>,
    /// The sections that were not checked yet, and their size.
    batch: Vec<Bytes>,
    batch_bytes: usize,
    notify_at: Duration,
    credit: Credit,
}

impl Transfer {
    /// Sends the request. `None` if that fails, or if the holder has just failed.
    pub(crate) async fn open(node: Arc<Node>, holder: PeerId, purpose: Purpose, wants: Vec<Want>) -> Option<Self> {
        let members = node.sources.members.as_ref().filter(|_| !node.own.traffic.is_avoided(&holder))?;
        let request = Message::Request { is_read: purpose == Purpose::Read, wants: wants.clone() }.encode();
        let mut credit = node.own.traffic.credit();
        let request = [request, credit.renew().map(|credit| credit.encode()).unwrap_or_default()].concat();
        let opening = async {
            let mut stream = members.open_transfer(holder).await.map_err(io::Error::other)?;
            stream.write_all(&request).await?;
            stream.flush().await.map(|()| stream.split())
        };
        let opened = unless_silent(&node, opening).await;
        let (reader, writer) = opened.inspect_err(|error| note_failure(&node, holder, error)).ok()?;
        Some(Self {
            node,
            holder,
            purpose,
            receiver: Receiver::new(wants),
            has_delivered: false,
            frames: frames(reader, SECTION_MAX),
            writer,
            batch: Vec::new(),
            batch_bytes: 0,
            notify_at: Duration::ZERO,
            credit,
        })
    }

    /// Whether nothing more will arrive: all was answered, or the holder has failed.
    pub(crate) fn is_over(&self) -> bool {
        self.receiver.wants().next().is_none()
    }

    /// Receives until new blocks are stored or the transfer is over, and returns how much that was. An error is one of
    /// this node. *Cancel safety:* if this is dropped, the transfer must be dropped too.
    pub(crate) async fn advance(&mut self) -> Result<PinProgress, ConnectorError> {
        let node = Arc::clone(&self.node);
        let (traffic, deadline) = (&node.own.traffic, node.clock.now().mono + FRUITLESS_MAX);
        let mut stored = PinProgress::default();
        while stored.blocks == 0 && !self.is_over() {
            if self.purpose == Purpose::Pin {
                traffic.give_way().await;
            }
            if let Err(error) = self.await_batch(deadline).await {
                // A holder closes the stream of a receiver that has paused, and answers its next request.
                if !self.has_delivered || error.kind() == io::ErrorKind::TimedOut {
                    note_failure(&node, self.holder, &error);
                }
                self.receiver = Receiver::new(Vec::new());
                break;
            }
            let bytes = self.batch.iter().map(Bytes::len).sum();
            stored = self.store_batch().await?;
            self.send_skips().await;
            if self.purpose == Purpose::Pin {
                traffic.pace_copy(bytes).await;
            }
        }
        Ok(stored)
    }

    /// Waits for one section, and adds those that have arrived with it.
    async fn await_batch(&mut self, deadline: Duration) -> io::Result<()> {
        let node = Arc::clone(&self.node);
        self.send_skips().await;
        if let Some(credit) = self.credit.renew() {
            self.send(&credit).await;
        }
        while node.clock.now().mono < deadline {
            self.fill_batch().now_or_never();
            if !self.batch.is_empty() {
                return Ok(());
            }
            if self.purpose == Purpose::Read && node.clock.now().mono >= self.notify_at {
                self.notify_at = node.clock.now().mono + NOTIFY_EVERY;
                node.own.traffic.note_waiting_reader();
                self.send(&Message::ReaderWaits).await;
            }
            unless_silent(&node, self.read_some()).await?;
        }
        Err(io::ErrorKind::TimedOut.into())
    }

    /// *Cancel safety:* nothing is lost. After an error, each further read fails too.
    async fn read_some(&mut self) -> io::Result<()> {
        if let Some(section) = self.frames.next().await.ok_or(io::ErrorKind::UnexpectedEof)?? {
            self.credit.spend(section.len());
            self.batch_bytes += section.len() + SECTION_BYTES;
            self.batch.push(section);
        }
        Ok(())
    }

    async fn fill_batch(&mut self) {
        let most = if self.purpose == Purpose::Pin { self.node.own.traffic.portion(BATCH_BYTES) } else { BATCH_BYTES };
        while self.batch_bytes < most && self.read_some().await.is_ok() {}
    }

    /// Checks and stores the batch, and reads the next one meanwhile.
    async fn store_batch(&mut self) -> Result<PinProgress, ConnectorError> {
        let mut receiver = std::mem::replace(&mut self.receiver, Receiver::new(Vec::new()));
        let sections = std::mem::take(&mut self.batch);
        self.batch_bytes = 0;
        let storing = self.node.blocking(move |node| {
            let mut blocks = Vec::new();
            let checked = receiver.receive(&sections, |cid| node.has(cid), &mut blocks);
            let blocks: Vec<_> = blocks.into_iter().map(|block| (block.cid, block.data)).collect();
            let stored = node.store.put_counting(&blocks)?;
            // A reader or another pin is fetching the same blocks, and may be far ahead.
            if stored.blocks == 0 && !blocks.is_empty() {
                receiver.skip_stored(LOOK_AHEAD, |cid| node.has(cid));
            }
            Ok::<_, BlockError>((stored, !blocks.is_empty(), checked.map(|()| receiver)))
        });
        // The order does not matter: filling never ends.
        let (stored, has_blocks, checked): (_, _, Result<Receiver, WrongBlock>) = tokio::select! {
            biased;
            stored = storing => stored?,
            never = self.fill_batch().then(|()| std::future::pending()) => never,
        };
        self.has_delivered |= has_blocks;
        match checked {
            Ok(receiver) => self.receiver = receiver,
            Err(error) => {
                tracing::warn!(peer = %self.holder, %error, "a peer sent a wrong block: run `ipfs-cluster-ctl verify`");
                self.node.own.traffic.avoid(self.holder);
            }
        }
        Ok(stored)
    }

    async fn send_skips(&mut self) {
        if let Some(skips) = self.receiver.take_skips() {
            self.send(&skips).await;
        }
    }

    async fn send(&mut self, message: &Message) {
        let sending = async {
            self.writer.write_all(&message.encode()).await?;
            self.writer.flush().await
        };
        let _the_next_read_shows_a_failure = unless_silent(&self.node, sending).await;
    }
}

async fn unless_silent<T>(node: &Node, work: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    in_time(&*node.clock, SILENCE_MAX, work).await.ok_or(io::ErrorKind::TimedOut)?
}

fn note_failure(node: &Node, holder: PeerId, error: &io::Error) {
    tracing::debug!(peer = %holder, %error, "cannot receive a DAG: using other holders or bitswap");
    node.own.traffic.avoid(holder);
}
