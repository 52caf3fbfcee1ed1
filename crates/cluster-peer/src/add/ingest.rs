//! The steps by which blocks become a pin, for adds and restores: allocate peers, send the blocks, log the requests, and
//! have one peer protect the blocks. The tracker would pin them only when their turn comes, and until then a garbage
//! collection could remove them.

use super::destinations::{Destinations, Grace};
use async_trait::async_trait;
use cluster_component::backoff::Backoff;
use cluster_component::component::{BlockLease, Blocks, Ingest, IpfsConnector};
use cluster_component::errors::ClusterError;
use cluster_component::ports::{Clock, sleep};
use cluster_component::rpc::{Cluster, Consensus, IPFSConnector, Rpc, RpcError, RpcErrorKind, Target};
use cluster_types::copies::{self, CopyState, Counting, PeerCopy};
use cluster_types::{Cid, Owner, PeerId, Pin, PinMode, PinOptions, Purpose};
use futures::TryStreamExt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// How long a peer of the reference can take to receive a pin, and to begin with it.
const REPORTED_WITHIN: Duration = Duration::from_secs(60);
/// Its queue can be long. The add then fails, and the pin stays.
const QUEUED_MAX: Duration = Duration::from_secs(3_600);
const PAUSES: Backoff = Backoff::new(Duration::from_millis(20), Duration::from_secs(1));

/// Where stored blocks come from.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Origin {
    /// An add has made or received all blocks of the pin.
    Files,
    /// CAR files have lacked blocks of the pin, which the trackers then fetch. Only a tracker holds the rest to a quota.
    PartialCar { has_root: bool, has_quota: bool },
    /// A restore has found all blocks of the pin.
    Backup,
}

/// The state of one add, or of one pin of a restore.
pub(super) struct BlockIngest {
    rpc: Rpc,
    /// Calls for the user who owns the requests.
    for_user: Rpc,
    clock: Arc<dyn Clock>,
    allocations: Vec<PeerId>,
    volunteers: Vec<PeerId>,
    grace: Grace,
    /// The peers that have stored all blocks. It is empty until these were sent.
    stored: Vec<PeerId>,
    /// Whether only peers that cannot check a copy have taken the pin.
    is_unchecked: AtomicBool,
    /// Other peers protect the blocks that they receive by themselves.
    _lease: BlockLease,
}

impl BlockIngest {
    /// Allocates peers by the options of `pin`, unless it has `holders`.
    pub(super) async fn begin(
        rpc: &Rpc,
        for_user: &Rpc,
        clock: Arc<dyn Clock>,
        connector: &dyn IpfsConnector,
        pin: Pin,
        holders: Vec<PeerId>,
    ) -> Result<Self, ClusterError> {
        let volunteers = volunteers(rpc, pin.clone()).await?;
        let allocations = if holders.is_empty() { allocate(rpc, pin).await? } else { holders };
        Ok(Self {
            rpc: rpc.clone(),
            for_user: for_user.clone(),
            grace: Grace::new(&clock),
            clock,
            allocations,
            volunteers,
            stored: Vec::new(),
            is_unchecked: AtomicBool::new(false),
            _lease: connector.lease(),
        })
    }

    /// The peers that will hold the content.
    pub(super) fn allocations(&self) -> &[PeerId] {
        &self.allocations
    }

    /// Sends no blocks to volunteers.
    pub(super) fn leave_out_volunteers(&mut self) {
        self.volunteers.clear();
    }

    /// Stores at these peers what `produce` sends. That must give the streams back, together with its result.
    pub(super) async fn store<T, F>(
        &mut self,
        peers: &[PeerId],
        produce: impl FnOnce(Destinations) -> F,
    ) -> Result<T, ClusterError>
    where
        F: Future<Output = (Destinations, Result<T, ClusterError>)>,
    {
        let (destinations, uploads) = Destinations::open(&self.rpc, self.grace.clone(), peers, &self.volunteers);
        let producer = async move {
            let (destinations, produced) = produce(destinations).await;
            let have_ended = destinations.have_ended();
            if let Err(error) = &produced {
                destinations.fail(error).await;
            }
            (produced, have_ended)
        };
        let ((produced, have_ended), stored) = futures::join!(producer, uploads);
        // If the daemons have ended the upload early, their error gives the reason.
        if have_ended {
            stored.clone()?;
        }
        let produced = produced?;
        self.stored = stored?;
        Ok(produced)
    }

    /// Logs a request, and returns it as it is in the pinset.
    pub(super) async fn log(&self, owner: Owner, pin: Pin, purpose: Purpose) -> Result<Pin, ClusterError> {
        Ok(self.for_user.call::<Cluster::Request>(Target::Local, (owner, pin, purpose)).await?)
    }

    /// Calls [`protect`] for the peers that have stored the blocks.
    pub(super) async fn protect(&self, pin: &Pin, origin: Origin) -> Result<(), ClusterError> {
        let is_checked = protect(&self.rpc, &*self.clock, pin, &self.stored, origin).await?;
        self.is_unchecked.fetch_or(!is_checked, Ordering::Relaxed);
        Ok(())
    }
}

#[async_trait]
impl Ingest for BlockIngest {
    async fn send(&mut self, mut blocks: Blocks) -> Result<(), ClusterError> {
        // A peer that has failed to store earlier blocks stays out.
        let peers = if self.stored.is_empty() { self.allocations.clone() } else { self.stored.clone() };
        // Connectors refuse a stream without blocks. Content that is inlined in its CID has none.
        let Some(first) = blocks.try_next().await? else {
            self.stored = peers;
            return Ok(());
        };
        let produce = |mut destinations: Destinations| async move {
            let sent = async {
                destinations.send(first).await?;
                while let Some(block) = blocks.try_next().await? {
                    destinations.send(block).await?;
                }
                Ok(())
            };
            let sent = sent.await;
            (destinations, sent)
        };
        self.store(&peers, produce).await
    }

    async fn pin(&self, cid: Cid, requests: Vec<(Owner, Pin)>, is_complete: bool) -> Result<(), ClusterError> {
        if self.stored.is_empty() {
            return Err(ClusterError::Invalid(format!("cannot pin {cid}: no peer has stored its blocks")));
        }
        for (owner, pin) in requests {
            self.log(owner, Pin { allocations: self.stored.clone(), ..pin }, Purpose::Missing).await?;
        }
        if !is_complete {
            return Ok(());
        }
        // The combined pin says who holds the content. With raft, this peer may not have applied the requests yet.
        self.rpc.call::<Consensus::WaitForSync>(Target::Local, ()).await?;
        let combined = self.rpc.call::<Cluster::PinGet>(Target::Local, cid).await?;
        self.protect(&combined, Origin::Backup).await
    }

    async fn keep_replaced(&self, version: &Pin) -> Result<(), ClusterError> {
        self.protect(version, Origin::Backup).await
    }

    fn is_unchecked(&self) -> bool {
        self.is_unchecked.load(Ordering::Relaxed)
    }
}

/// Returns the peers that will hold the blocks of a pin.
pub(super) async fn allocate(rpc: &Rpc, pin: Pin) -> Result<Vec<PeerId>, ClusterError> {
    Ok(rpc.call::<Cluster::BlockAllocate>(Target::Local, pin).await?)
}

/// Returns the peers that get them in addition.
pub(super) async fn volunteers(rpc: &Rpc, pin: Pin) -> Result<Vec<PeerId>, ClusterError> {
    Ok(rpc.call::<Cluster::Volunteers>(Target::Local, pin).await?)
}

/// Has one of the peers that have `stored` the blocks protect them. `pin` is as it is in the pinset. The other peers can
/// fetch from that one. Returns `false` if only peers of the reference or of an earlier version have taken the pin.
///
/// # Errors
/// If each of them has failed.
pub(super) async fn protect(
    rpc: &Rpc,
    clock: &dyn Clock,
    pin: &Pin,
    stored: &[PeerId],
    origin: Origin,
) -> Result<bool, ClusterError> {
    // The pin can have other peers than its blocks, which are then the only copy. Their peer gives that up later.
    let mut peers = stored.to_vec();
    peers.sort_by_key(|peer| (pin.is_remote_to(peer), *peer != rpc.me()));
    let mut failure = None;
    let mut is_left_to_tracker = false;
    for peer in peers {
        let target = if peer == rpc.me() { Target::Local } else { Target::Peer(peer) };
        if let Origin::PartialCar { has_root, has_quota } = origin
            && (has_quota || rpc.call::<IPFSConnector::CheckStored>(target, pin.clone()).await.is_err())
        {
            // The trackers fetch what the file lacked. But if the root is gone too, the upload was collected.
            let root = Pin {
                max_depth: 0,
                ..Pin::new(pin.cid, PinOptions { mode: PinMode::Direct, ..PinOptions::default() })
            };
            match rpc.call::<IPFSConnector::KeepStored>(target, root).await {
                Err(error) if error.is_unknown_call() => {}
                Err(error) if has_root => failure = Some((peer, error)),
                _ => return Ok(true),
            }
            continue;
        }
        let protecting = async {
            match peer == rpc.me() {
                true => rpc.call::<IPFSConnector::PinStoredLocal>(target, pin.clone()).await,
                false => rpc.call::<IPFSConnector::PinStored>(target, pin.clone()).await,
            }
        };
        // Its loss must count as one from the answer on. If this fails, a holder records it later.
        let (protected, _) =
            futures::join!(protecting, rpc.call::<Cluster::RecordComplete>(Target::Local, pin.clone()));
        match protected {
            Ok(()) => return Ok(true),
            // Peers of the reference and of earlier versions do not have the call.
            Err(error) if error.is_unknown_call() => is_left_to_tracker = true,
            Err(error) => failure = Some((peer, error)),
        }
    }
    let advice = if origin == Origin::Backup { "restore it again" } else { "add it again" };
    let text = if is_left_to_tracker {
        if is_copy_reported(rpc, clock, pin.cid).await {
            return Ok(false);
        }
        format!("{} is in the pinset, but no member has pinned it: see `ipfs-cluster-ctl status` ({advice})", pin.cid)
    } else {
        let Some((peer, error)) = failure else { return Ok(true) };
        format!("{} is in the pinset, but the IPFS daemon of {peer} has not pinned it: {error} ({advice})", pin.cid)
    };
    Err(ClusterError::Rpc(RpcError::new(RpcErrorKind::Failed, text)))
}

/// Waits until a member shows a copy. Until then, a collection can have taken blocks, and a holder can have been removed.
async fn is_copy_reported(rpc: &Rpc, clock: &dyn Clock, cid: Cid) -> bool {
    let mut pauses = PAUSES;
    let began = clock.now().mono;
    let mut active_at = began;
    let is_synced = rpc.call::<Consensus::WaitForSync>(Target::Local, ()).await.is_ok();
    loop {
        // Somebody has removed it since, or it is a replaced version.
        if is_synced && rpc.call::<Cluster::Requests>(Target::Local, cid).await.is_ok_and(|all| all.cid().is_none()) {
            return true;
        }
        let status = rpc.call::<Cluster::CountedStatus>(Target::Local, cid).await;
        let members = rpc.call::<Consensus::Peers>(Target::Local, ()).await.unwrap_or_default();
        let mut all = status.map(|status| PeerCopy::all(&status)).unwrap_or_default();
        all.retain(|copy| members.contains(&copy.peer));
        if copies::count(&all, Counting::Readable) > 0 {
            return true;
        }
        let now = clock.now().mono;
        if all.iter().any(|copy| copy.state == CopyState::Fetching) {
            active_at = now;
        }
        if now.saturating_sub(active_at) >= REPORTED_WITHIN || now.saturating_sub(began) >= QUEUED_MAX {
            return false;
        }
        sleep(clock, pauses.next_pause()).await;
    }
}
