//! What a backup reads: the pinset and the records at this peer, and blocks at the peers that have them. This peer's
//! node stores none of them.

use crate::error::Result;
use crate::history;
use crate::job::Job;
use crate::pack::BLOCK_BYTES_MAX;
use crate::versions::Versions;
use bytes::Bytes;
use cluster_component::PageStream;
use cluster_component::config::Settings;
use cluster_component::ports::{Clock, in_time};
use cluster_component::rpc::{
    Accounts, Backups, Cluster, Consensus, IPFSConnector, PinTracker, Rpc, RpcError, RpcErrorKind, Target,
};
use cluster_types::account::Records;
use cluster_types::backup::NodeState;
use cluster_types::integrity::ConfirmRequest;
use cluster_types::{Block, Cid, PeerId, Pin, StateEntry};
use futures::{StreamExt, TryStreamExt, stream};
use std::cell::RefCell;
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

/// How long a peer can take for a batch of blocks. That is 8 MiB with the default chunker.
const BATCH_WITHIN: Duration = Duration::from_secs(300);

/// How long this peer's node can search for a block.
const FETCHED_WITHIN: Duration = Duration::from_secs(60);
const FETCHED_AT_ONCE: usize = 8;

/// How long a node can take to read its keys. The caller waits longer, and so can tell a disk that hangs from a peer that is down.
pub(crate) const NODE_READ_WITHIN: Duration = Duration::from_secs(20);
const NODE_WITHIN: Duration = Duration::from_secs(30);

/// The key of a record in the backups of a follower. Its cluster can have users that it does not know.
pub(crate) const OF_FOLLOWER: &str = "backup/of-follower";

pub(crate) trait Source {
    fn export(&self) -> PageStream<StateEntry, RpcError>;

    /// Those that a backup saves. Unlike passwords and tokens, the secrets of settings are not hashed.
    async fn records(&self, with_secrets: bool) -> Result<Records>;

    async fn versions(&self) -> Result<Versions>;

    async fn is_pinned(&self, cid: Cid) -> Result<bool>;

    /// Whether no peer has ever had all of its content.
    async fn has_never_arrived(&self, pin: &Pin) -> Result<bool>;

    /// Whether a peer is known to have had all of this content, which need not be pinned any more.
    async fn was_complete(&self, pin: &Pin) -> Result<bool>;

    /// Reads blocks of a pin.
    async fn blocks(&self, pin: &Pin, cids: &[Cid]) -> Result<Found>;

    /// This peer and the trusted members.
    async fn members(&self) -> Result<Vec<PeerId>>;

    /// `key_name` is empty if the backup is not encrypted.
    async fn node_state(&self, peer: PeerId, key_name: &str) -> Result<NodeState, RpcError>;
}

/// Blocks whose hashes were checked.
#[derive(Default)]
pub(crate) struct Found {
    pub(crate) blocks: HashMap<Cid, Bytes>,
    /// The first failure, which may be why others are missing.
    pub(crate) failure: Option<String>,
}

pub(crate) struct Members {
    rpc: Rpc,
    clock: Arc<dyn Clock>,
    /// Knows which settings have secrets. By default, all do.
    settings: Settings,
    is_follower: bool,
    /// A holder checks a copy once for this number.
    occasion: u64,
    /// Peers that have failed are asked last.
    failed: RefCell<BTreeSet<PeerId>>,
}

impl Found {
    fn add(&mut self, peer: PeerId, Block { cid, data, .. }: Block) {
        if data.len() > BLOCK_BYTES_MAX {
            self.failure.get_or_insert(format!("{cid} is larger than 2 MiB"));
        } else if dag::hash::verify(&cid, &data) {
            self.blocks.insert(cid, data);
        } else {
            self.failure.get_or_insert(format!("{cid} is damaged at {peer}, or its hash function is unsupported"));
        }
    }

    fn lacking(&self, cids: &[Cid]) -> Vec<Cid> {
        cids.iter().filter(|cid| !self.blocks.contains_key(cid)).copied().collect()
    }
}

impl Members {
    pub(crate) fn new(rpc: Rpc, job: &Job) -> Self {
        let occasion = job.started_at.unix_nanos().cast_unsigned();
        Self {
            rpc,
            clock: Arc::clone(&job.clock),
            settings: Settings::default(),
            is_follower: false,
            occasion,
            failed: RefCell::default(),
        }
    }

    pub(crate) fn with_settings(self, settings: Settings) -> Self {
        Self { settings, ..self }
    }

    pub(crate) fn of_follower(self) -> Self {
        Self { is_follower: true, ..self }
    }

    /// Those of these blocks that a member has. Nothing is fetched, and a peer that has failed is not asked again.
    pub(crate) async fn stored(&self, cids: &[Cid]) -> Result<Found> {
        let mut found = Found::default();
        for peer in self.peers_for(&[]).await? {
            let lacking = found.lacking(cids);
            if lacking.is_empty() || self.failed.borrow().contains(&peer) {
                continue;
            }
            if self.ask(peer, lacking, &mut found).await.is_err() {
                self.failed.borrow_mut().insert(peer);
            }
        }
        Ok(found)
    }

    /// The holders of a pin, and then the other trusted members, because the content may have moved.
    async fn peers_for(&self, holders: &[PeerId]) -> Result<Vec<PeerId>> {
        let mut peers = BTreeSet::from_iter(self.rpc.call::<Consensus::TrustedPeers>(Target::Local, ()).await?);
        peers.extend(holders.iter().copied().chain([self.rpc.me()]));
        let mut peers = Vec::from_iter(peers);
        let failed = self.failed.borrow();
        peers.sort_by_key(|peer| (failed.contains(peer), !holders.contains(peer), *peer != self.rpc.me()));
        Ok(peers)
    }

    async fn ask(&self, peer: PeerId, cids: Vec<Cid>, found: &mut Found) -> Result<(), RpcError> {
        let mut pages = self.rpc.stream::<IPFSConnector::StoredBlocks>(Target::Peer(peer), cids.clone());
        let read = async {
            while let Some(page) = pages.try_next().await? {
                page.into_iter().filter(|block| cids.contains(&block.cid)).for_each(|block| found.add(peer, block));
            }
            Ok(())
        };
        self.within(BATCH_WITHIN, read).await
    }

    async fn within<T>(&self, time: Duration, call: impl Future<Output = Result<T, RpcError>>) -> Result<T, RpcError> {
        let timed_out = || Err(RpcError::new(RpcErrorKind::Unreachable, "timed out"));
        in_time(&*self.clock, time, call).await.unwrap_or_else(timed_out)
    }

    /// Makes a holder that has not sent a block check its copy in the background, so that it reports and repairs the damage.
    async fn have_checked(&self, peer: PeerId, cid: Cid) {
        let request =
            ConfirmRequest { by: self.rpc.me(), occasion: self.occasion, cids: vec![cid], versions: Vec::new() };
        let _otherwise_its_scrub_does = self.rpc.call::<PinTracker::Confirm>(Target::Peer(peer), request).await;
    }

    /// Has this peer's node fetch the blocks. It keeps them until its next garbage collection.
    async fn fetch(&self, cids: Vec<Cid>, found: &mut Found) {
        let get = async |cid| {
            (cid, self.within(FETCHED_WITHIN, self.rpc.call::<IPFSConnector::BlockGet>(Target::Local, cid)).await)
        };
        let mut answers = stream::iter(cids).map(get).buffer_unordered(FETCHED_AT_ONCE);
        while let Some((cid, answer)) = answers.next().await {
            if let Ok(data) = answer {
                found.add(self.rpc.me(), Block::claimed(cid, data));
            }
        }
    }
}

impl Source for Members {
    fn export(&self) -> PageStream<StateEntry, RpcError> {
        self.rpc.stream::<Cluster::Export>(Target::Local, ())
    }

    async fn records(&self, with_secrets: bool) -> Result<Records> {
        let mut records = self.rpc.call::<Accounts::Records>(Target::Local, String::new()).await?;
        let is_secret = |key: &str| key.starts_with(Settings::PREFIX) && !self.settings.is_public(key);
        records.retain(|key, _| !key.starts_with(history::PREFIX) && (with_secrets || !is_secret(key)));
        records.extend(self.is_follower.then(|| (OF_FOLLOWER.to_owned(), Vec::new())));
        Ok(records)
    }

    async fn versions(&self) -> Result<Versions> {
        Versions::of_cluster(&self.rpc).await
    }

    async fn is_pinned(&self, cid: Cid) -> Result<bool> {
        Ok(self.rpc.call::<Cluster::Requests>(Target::Local, cid).await?.cid().is_some())
    }

    async fn has_never_arrived(&self, pin: &Pin) -> Result<bool> {
        Ok(self.rpc.call::<Cluster::HasNeverArrived>(Target::Local, pin.clone()).await?)
    }

    async fn was_complete(&self, pin: &Pin) -> Result<bool> {
        Ok(self.rpc.call::<Cluster::WasComplete>(Target::Local, pin.clone()).await?)
    }

    async fn blocks(&self, pin: &Pin, cids: &[Cid]) -> Result<Found> {
        let mut found = Found::default();
        let mut must_fetch = false;
        for peer in self.peers_for(&pin.allocations).await? {
            let is_holder = pin.allocations.is_empty() || pin.allocations.contains(&peer);
            if let Err(error) = self.ask(peer, found.lacking(cids), &mut found).await {
                // Peers of the reference and of earlier versions do not have the call.
                must_fetch |= error.is_unknown_call() && is_holder;
                found.failure.get_or_insert(format!("{peer}: {error}"));
                self.failed.borrow_mut().insert(peer);
            }
            if found.lacking(cids).is_empty() {
                return Ok(found);
            }
            if is_holder {
                self.have_checked(peer, pin.cid).await;
            }
        }
        if must_fetch {
            self.fetch(found.lacking(cids), &mut found).await;
        }
        Ok(found)
    }

    async fn members(&self) -> Result<Vec<PeerId>> {
        self.peers_for(&[]).await
    }

    async fn node_state(&self, peer: PeerId, key_name: &str) -> Result<NodeState, RpcError> {
        self.within(NODE_WITHIN, self.rpc.call::<Backups::Node>(Target::Peer(peer), key_name.to_owned())).await
    }
}
