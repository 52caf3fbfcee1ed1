//! Nodes in simulated time. Each holder has a link of 1 MB/s, whose streams can fail in the middle.

use crate::support::put;
use async_trait::async_trait;
use cluster_component::errors::NetError;
use cluster_component::ports::{Block, BlockExchange, Clock, Duplex};
use cluster_datastore::MemoryStore;
use cluster_embedded::{Embedded, EmbeddedConfig, Parts};
use cluster_testkit::net::{Faults, Port};
use cluster_testkit::{Net, Scheduler};
use cluster_types::{Cid, PeerId};
use futures::future::BoxFuture;
use futures::io::{AsyncRead, AsyncWrite};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tempfile::TempDir;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fault {
    Dies,
    Stalls,
    /// It sends a byte per second.
    Drips,
    FlipsBit,
}

/// What has happened on the links.
#[derive(Default)]
pub(super) struct Links {
    /// The requests by bitswap, and the streams.
    pub(super) requests: (usize, usize),
    /// The bytes in the streams of each holder.
    pub(super) sent: BTreeMap<PeerId, usize>,
    /// The next stream has this fault after so many bytes.
    pub(super) fault: Option<(Fault, usize)>,
    pub(super) has_only_bitswap: bool,
    /// Whether all members answer at once that they lack a block. They still send it when they get it.
    pub(super) members_lack_blocks: bool,
    busy_until: BTreeMap<PeerId, Duration>,
}

pub(super) struct World {
    pub(super) scheduler: Scheduler,
    pub(super) links: Arc<Mutex<Links>>,
    net: Net,
    folders: Vec<TempDir>,
}

impl World {
    pub(super) fn new(seed: u64) -> Self {
        let scheduler = Scheduler::new(seed);
        let net = Net::new(seed, scheduler.clock(0), scheduler.spawner(scheduler.new_group()));
        net.set_faults(Faults { delay_min_ms: 80, delay_max_ms: 80, ..Faults::NONE });
        Self { scheduler, links: Arc::default(), net, folders: Vec::new() }
    }

    /// Adds a node that has these blocks.
    pub(super) fn node(&mut self, blocks: &[Block]) -> Arc<Embedded> {
        self.node_with(EmbeddedConfig::default(), blocks)
    }

    pub(super) fn node_with(&mut self, config: EmbeddedConfig, blocks: &[Block]) -> Arc<Embedded> {
        let folder = tempfile::tempdir().expect("a folder");
        let port = self.net.join(PeerId::from_bytes(&[0, 1, self.folders.len() as u8]).expect("an ID"));
        let (clock, spawn) = (self.scheduler.clock(0), self.scheduler.spawner(self.scheduler.new_group()));
        let exchange = Exchange { port: Arc::clone(&port), links: Arc::clone(&self.links), clock: clock.clone() };
        let alone = Parts::alone(folder.path().into(), Arc::new(MemoryStore::new()), clock, spawn);
        let node =
            Arc::new(Embedded::open(config, Parts { exchange: Some(Arc::new(exchange)), ..alone }).expect("opened"));
        port.serve(node.blocks());
        self.folders.push(folder);
        if !blocks.is_empty() {
            let (node, blocks) = (Arc::clone(&node), blocks.to_vec());
            self.run(async move { put(&node, &blocks).await });
        }
        node
    }

    /// Returns the result, and the simulated seconds that it took.
    pub(super) fn run<T: Send + 'static>(&self, work: impl Future<Output = T> + Send + 'static) -> (T, f64) {
        let (scheduler, begun) = (self.scheduler.clone(), self.scheduler.now());
        let timed = async move { (work.await, (scheduler.now() - begun).as_secs_f64()) };
        self.scheduler.complete(Duration::from_secs(600), timed).expect("it ends")
    }

    /// Opens a stream to the first node, without a limit of its speed.
    pub(super) fn stream(&self) -> Duplex {
        let [first, me] = [0, u8::MAX].map(|number| PeerId::from_bytes(&[0, 1, number]).expect("an ID"));
        let port = self.net.join(me);
        self.run(async move { port.open_transfer(first).await }).0.expect("opened")
    }

    pub(super) fn requests(&self) -> (usize, usize) {
        std::mem::take(&mut self.links.lock().requests)
    }

    pub(super) fn sent(&self) -> usize {
        std::mem::take(&mut self.links.lock().sent).values().sum()
    }
}

impl Drop for World {
    fn drop(&mut self) {
        self.scheduler.end();
    }
}

struct Exchange {
    port: Arc<Port>,
    links: Arc<Mutex<Links>>,
    clock: Arc<dyn Clock>,
}

#[async_trait]
impl BlockExchange for Exchange {
    async fn get(&self, cid: &Cid) -> Result<Block, NetError> {
        self.port.get(cid).await
    }

    async fn get_with_sender(&self, cid: &Cid) -> Result<(Block, Option<PeerId>), NetError> {
        self.links.lock().requests.0 += 1;
        self.port.get_with_sender(cid).await
    }

    async fn nobody_has(&self, _: &Cid) {
        if !self.links.lock().members_lack_blocks {
            std::future::pending().await
        }
    }

    fn peers(&self) -> BTreeSet<PeerId> {
        self.port.peers()
    }

    async fn open_transfer(&self, peer: PeerId) -> Result<Duplex, NetError> {
        self.links.lock().requests.1 += 1;
        if self.links.lock().has_only_bitswap {
            return Err(NetError::Unsupported { peer, names: String::new() });
        }
        let (inner, fault) = (self.port.open_transfer(peer).await?, self.links.lock().fault.take());
        let (links, clock) = (Arc::clone(&self.links), Arc::clone(&self.clock));
        Ok(Box::new(Stream { inner, peer, links, clock, fault, waiting: None }))
    }
}

struct Stream {
    inner: Duplex,
    peer: PeerId,
    links: Arc<Mutex<Links>>,
    clock: Arc<dyn Clock>,
    fault: Option<(Fault, usize)>,
    waiting: Option<BoxFuture<'static, ()>>,
}

impl AsyncRead for Stream {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut [u8]) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        ready!(this.waiting.as_mut().map_or(Poll::Ready(()), |waiting| waiting.as_mut().poll(cx)));
        this.waiting = None;
        let most = match this.fault {
            Some((Fault::Dies, 0)) => return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into())),
            Some((Fault::Stalls, 0)) => return Poll::Pending,
            Some((_, before)) => before.clamp(1, buffer.len()),
            None => buffer.len(),
        };
        let read = ready!(Pin::new(&mut this.inner).poll_read(cx, &mut buffer[..most]))?;
        let mut links = this.links.lock();
        *links.sent.entry(this.peer).or_default() += read;
        let busy = links.busy_until.entry(this.peer).or_default();
        *busy = this.clock.now().mono.max(*busy) + Duration::from_micros(read as u64);
        let (mut until, clock) = (*busy, Arc::clone(&this.clock));
        match &mut this.fault {
            Some((Fault::FlipsBit, 0)) => (buffer[0], this.fault) = (buffer[0] ^ 1, None),
            Some((Fault::Drips, 0)) => until += Duration::from_secs(1),
            Some((_, before)) => *before -= read,
            None => {}
        }
        this.waiting = Some(Box::pin(async move { clock.sleep_until(until).await }));
        Poll::Ready(Ok(read))
    }
}

impl AsyncWrite for Stream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.inner).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_flush(cx)
    }

    fn poll_close(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_close(cx)
    }
}
