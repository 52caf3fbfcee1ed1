//! Exchanges blocks with other peers: single blocks with all of them, by bitswap, and whole parts of the pinset's DAG
//! with those that support the protocol in `bulk.rs`. It also carries the streams in which embedded nodes send DAGs.

pub(crate) mod bulk;

use crate::host::Host;
use crate::options::Serve;
use async_trait::async_trait;
use bitswap::{Bitswap, Blocks, Link, PROTOCOLS, Version};
use bulk::Bulk;
use bytes::Bytes;
use cluster_component::component::Component;
use cluster_component::errors::{NetError, StartError};
use cluster_component::ports::{Below, Block, BlockExchange, Duplex, LocalBlocks, Network};
use cluster_component::tasks::TaskScope;
use cluster_types::{Cid, PeerId};
use futures::FutureExt;
use futures::future::BoxFuture;
use parking_lot::RwLock;
use std::collections::BTreeSet;
use std::fmt;
use std::io;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

pub use bulk::PROTOCOL as BULK_PROTOCOL;

/// The name of the protocol of `dag::transfer`.
const TRANSFER_PROTOCOL: &str = "/ipfs-cluster/dag/1.0.0";

/// How long to wait for a block before the caller gets the error that no peer has it.
const GET_MAX: Duration = Duration::from_secs(30);

/// The block exchange of a peer. Create it before the host, because the host needs its [protocols](Self::protocols),
/// and then give it the host with [`connect`](Self::connect).
pub struct Exchange {
    served: Arc<Served>,
    host: Arc<LateHost>,
    bitswap: Arc<Bitswap>,
    bulk: Bulk,
}

impl fmt::Debug for Exchange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Exchange").field("bitswap", &self.bitswap).finish_non_exhaustive()
    }
}

impl Default for Exchange {
    fn default() -> Self {
        let (served, host) = (Arc::<Served>::default(), Arc::<LateHost>::default());
        let network = Arc::clone(&host) as Arc<dyn bitswap::Network>;
        let bitswap = Arc::new(Bitswap::new(network, Arc::clone(&served) as Arc<dyn Blocks>));
        Self { served, host, bitswap, bulk: Bulk::default() }
    }
}

impl Exchange {
    /// Returns the protocols that it serves.
    #[must_use]
    pub fn protocols(self: &Arc<Self>) -> Vec<(&'static str, Serve)> {
        let bitswap = PROTOCOLS.into_iter().map(|protocol| {
            let bitswap = Arc::clone(&self.bitswap);
            let serve: Serve = Arc::new(move |peer, stream| Arc::clone(&bitswap).serve(peer, stream).boxed());
            (protocol, serve)
        });
        let this = Arc::clone(self);
        let bulk: Serve = Arc::new(move |peer, stream| {
            let this = Arc::clone(&this);
            async move { this.bulk.serve(peer, stream, &this.served).await }.boxed()
        });
        let served = Arc::clone(&self.served);
        let transfers: Serve = Arc::new(move |peer, stream| {
            let serve = served.all().iter().find_map(|blocks| blocks.transfers());
            serve.map_or_else(|| async {}.boxed(), |serve| serve(peer, stream))
        });
        bitswap.chain([(BULK_PROTOCOL, bulk), (TRANSFER_PROTOCOL, transfers)]).collect()
    }

    /// Adds a source of blocks that are served to other peers.
    pub fn add(&self, blocks: Arc<dyn LocalBlocks>) {
        self.served.0.write().push(blocks);
    }

    /// Sets the host whose connections are used. Call this once, before the host is started.
    pub fn connect(&self, host: Arc<Host>) {
        let _told_before = self.host.0.set(host);
    }
}

#[async_trait]
impl Component for Exchange {
    async fn start(self: Arc<Self>, tasks: &TaskScope) -> Result<(), StartError> {
        tasks.spawn_until_stopped("bitswap", Arc::clone(&self.bitswap).run());
        Ok(())
    }

    async fn shutdown(&self) {}
}

#[async_trait]
impl BlockExchange for Exchange {
    async fn get(&self, cid: &Cid) -> Result<Block, NetError> {
        Ok(self.get_with_sender(cid).await?.0)
    }

    async fn get_with_sender(&self, cid: &Cid) -> Result<(Block, Option<PeerId>), NetError> {
        match tokio::time::timeout(GET_MAX, self.bitswap.get_with_sender(cid.0)).await {
            Ok(Ok((data, sender))) => Ok((Block::verified(*cid, data), Some(sender))),
            Ok(Err(busy)) => Err(NetError::Closed(busy.to_string())),
            Err(_) => Err(NetError::NotFound(cid.to_string())),
        }
    }

    fn peers(&self) -> BTreeSet<PeerId> {
        bitswap::Network::peers(&*self.host)
    }

    async fn open_transfer(&self, peer: PeerId) -> Result<Duplex, NetError> {
        let host = self.host.0.get().ok_or_else(|| NetError::Closed("the network is not running".into()))?;
        host.open_stream(peer, TRANSFER_PROTOCOL).await
    }

    async fn nobody_has(&self, cid: &Cid) {
        self.bitswap.nobody_has(cid.0).await;
    }

    async fn get_below(&self, cid: &Cid, below: &Below) -> Result<Vec<Block>, NetError> {
        if let Some(host) = self.host.0.get() {
            let found = self.bulk.get(host, cid, below).await;
            if !found.is_empty() {
                return Ok(found);
            }
        }
        Ok(vec![self.get(cid).await?])
    }
}

/// The sources of the blocks that are served.
#[derive(Default)]
struct Served(RwLock<Vec<Arc<dyn LocalBlocks>>>);

impl Served {
    fn all(&self) -> Vec<Arc<dyn LocalBlocks>> {
        self.0.read().clone()
    }
}

impl Blocks for Served {
    fn get(&self, cid: &cid::Cid) -> Option<Bytes> {
        self.all().iter().find_map(|blocks| blocks.get(&Cid(*cid)))
    }
}

/// The host, once it was set.
#[derive(Default)]
struct LateHost(OnceLock<Arc<Host>>);

impl bitswap::Network for LateHost {
    fn peers(&self) -> BTreeSet<PeerId> {
        self.0.get().map(|host| host.connected()).unwrap_or_default()
    }

    fn open(&self, peer: PeerId) -> BoxFuture<'static, io::Result<(Box<dyn Link>, Version)>> {
        let host = self.0.get().cloned();
        async move {
            let host = host.ok_or(io::ErrorKind::NotConnected)?;
            let (stream, protocol) = host.open_any(peer, &PROTOCOLS).await.map_err(io::Error::other)?;
            Ok((Box::new(stream) as Box<dyn Link>, Version::of(protocol.as_ref())))
        }
        .boxed()
    }
}
