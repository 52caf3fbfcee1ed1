//! The table of everything that peers can call, of each other and of themselves. A new call is a new row:
//!
//! ```text
//! /// What it does.
//! POLICY SHAPE Name (Request) -> Response = |components, request| what is run at the peer that is called;
//! ```
//!
//! The policy is one of [`Policy`], the shape one of [`Shape`]. Callers write `rpc.call::<Cluster::Pin>(target, pin)`,
//! and `rpc.stream` or `rpc.upload` for rows of those shapes. Names, requests and responses are those of the reference,
//! where it has the call too.
//!
//! A [tenant](super::Caller) can call only the rows that have `for pins` after the `=`. These get the
//! [`Pins`] of the caller's scope: the tenant's own, or all of them.

use super::client::Components;
use super::error::RpcError;
use super::method::{Form, Method, MethodInfo, Policy, Shape, StreamMethod, UnaryMethod, UploadMethod};
use super::server::{self, Run, Served};
use super::stored;
use crate::PageStream;
use crate::component::{
    self, ChooseOwners, JobReader, Leadership, PartsHold, Pins, Replacement, ShardedOrder, Started, Upload as UploadOf,
};
use crate::content::Content as ContentOf;
use crate::errors::ClusterError;
use crate::ports::Block;
use cluster_types::account::{Fact, RecordEdits, Records as RecordsOf, Size};
use cluster_types::admission::Standing;
use cluster_types::backup::{BackupHealth, BackupOffer, BackupOptions, BackupOrder, BackupReport, NodeState};
use cluster_types::copies::PinVersion;
use cluster_types::denylist::{Denylist, DenylistReport};
use cluster_types::event::{FeedRequest, UserEvent};
use cluster_types::explain::Announcement as AnnouncementOf;
use cluster_types::health::BelowMinimum;
use cluster_types::integrity::{
    ConfirmRequest, Confirmation, CopyCheck, LastCheck as LastCheckOf, LinksRequest, ScrubProgress, StoredLinks,
};
use cluster_types::job::{Job, JobsReport};
use cluster_types::pin_change::{PinChange, Traits};
use cluster_types::problem::{Diagnosis as DiagnosisOf, Problem};
use cluster_types::purge::{Part, PurgeOrder, Purged};
use cluster_types::rebalance::{Rebalance, RebalanceOrder};
use cluster_types::search::{IndexProgress, PinQuery};
use cluster_types::settings::{SettingsChange, SettingsReport, UsedValues};
use cluster_types::trash::{Removed, Restored, TrashQuery};
use cluster_types::user::Usage as UsageOf;
use cluster_types::{
    Alert, BandwidthByProtocol as Traffic, Cid as CidOf, ClusterHealth, ConnectGraph as ConnectGraphOf, DrainOrder,
    DrainProgress, DrainRequest, Explanation, GlobalPinInfo, GlobalRepoGc, Holding, IpfsPin, IpfsPinStatus, Metric,
    MetricName, Multiaddr, Owner, PeerId, PeerInfo, Pin as PinOf, PinInfo, PinOptions, PinsetReport, Purpose,
    RepoGc as RepoGcOf, RepoStat as RepoStatOf, Requests as RequestsOf, StateDigest as StateDigestOf, StateEntry,
    StateInfo as StateInfoOf, Timestamp, TrackerStatus, Version as VersionOf,
};
use futures::future::{BoxFuture, FutureExt};
use futures::stream::{self, BoxStream, StreamExt, TryStreamExt};
use std::sync::Arc;
use std::time::Duration;

macro_rules! rpc_table {
    ($( $(#[doc = $service_doc:literal])* $service:ident {
        $( #[doc = $doc:literal] $policy:ident $kind:ident $method:ident ($req:ty) -> $resp:ty = $(for $pins:ident)? |$c:ident, $r:pat_param| $body:expr; )*
    } )*) => {
        $(
            $(#[doc = $service_doc])*
            #[allow(non_snake_case)]
            pub mod $service {
                $(
                    #[doc = $doc]
                    #[derive(Debug)]
                    pub struct $method;
                )*
            }
            $(
                impl Method for $service::$method {
                    const INFO: MethodInfo = MethodInfo {
                        name: concat!(stringify!($service), ".", stringify!($method)),
                        policy: Policy::$policy,
                        shape: rpc_table!(@shape $kind),
                        doc: $doc,
                    };
                    type Req = $req;
                    type Resp = $resp;
                    const FORM: Option<Form<$req, $resp>> = rpc_table!(@form $policy);
                }
                rpc_table!(@run $kind $service $method $req, $resp, $c, $r, $body $(, $pins)?);
            )*
        )*
        /// Every row, as it is run for other peers.
        pub(super) const SERVED: &[Served] = &[ $( $( Served {
            info: <$service::$method as Method>::INFO,
            run: rpc_table!(@served $kind $service::$method),
        }, )* )* ];
        /// Every row, in order.
        pub const METHODS: &[MethodInfo] = &[ $( $( <$service::$method as Method>::INFO, )* )* ];
    };
    (@shape unary) => { Shape::Unary };
    (@shape long) => { Shape::Long };
    (@shape kept) => { Shape::Kept };
    (@shape stream) => { Shape::Stream };
    (@shape upload) => { Shape::Upload };
    (@form Closed) => { None };
    (@form $policy:ident) => { Some(Form::OWN) };
    (@served unary $method:path) => { Run::Unary(server::unary::<$method>) };
    (@served long $method:path) => { Run::Unary(server::unary::<$method>) };
    (@served kept $method:path) => { Run::Unary(server::unary::<$method>) };
    (@served stream $method:path) => { Run::Stream(server::streaming::<$method>) };
    (@served upload $method:path) => { Run::Upload(server::upload::<$method>) };
    (@run upload $service:ident $method:ident $req:ty, $resp:ty, $c:ident, $r:pat_param, $body:expr) => {
        impl UploadMethod for $service::$method {
            fn run(
                $c: Arc<Components>,
                $r: BoxStream<'static, Result<$req, RpcError>>,
            ) -> BoxFuture<'static, Result<(), RpcError>> {
                Box::pin(async move { $body.await.map_err(RpcError::from) })
            }
        }
    };
    (@run unary $service:ident $method:ident $req:ty, $resp:ty, $c:ident, $r:pat_param, $body:expr) => {
        impl UnaryMethod for $service::$method {
            fn run($c: Arc<Components>, $r: $req) -> BoxFuture<'static, Result<$resp, RpcError>> {
                Box::pin(async move { $body.await.map_err(RpcError::from) })
            }
        }
    };
    (@run unary $service:ident $method:ident $req:ty, $resp:ty, $c:ident, $r:pat_param, $body:expr, $pins:ident) => {
        rpc_table!(@scoped UnaryMethod $service $method $req, BoxFuture<'static, Result<$resp, RpcError>>, $c, $pins, $r,
            Box::pin(async move { $body.await.map_err(RpcError::from) }));
    };
    (@run long $($row:tt)*) => { rpc_table!(@run unary $($row)*); };
    (@run kept $($row:tt)*) => { rpc_table!(@run unary $($row)*); };
    (@run stream $service:ident $method:ident $req:ty, $resp:ty, $c:ident, $r:pat_param, $body:expr) => {
        impl StreamMethod for $service::$method {
            fn run($c: Arc<Components>, $r: $req) -> PageStream<$resp, RpcError> {
                $body.err_into().boxed()
            }
        }
    };
    (@run stream $service:ident $method:ident $req:ty, $resp:ty, $c:ident, $r:pat_param, $body:expr, $pins:ident) => {
        rpc_table!(@scoped StreamMethod $service $method $req, PageStream<$resp, RpcError>, $c, $pins, $r,
            $body.err_into().boxed());
    };
    (@scoped $shape:ident $service:ident $method:ident $req:ty, $answer:ty, $c:ident, $pins:ident, $r:pat_param, $body:expr) => {
        impl $service::$method {
            fn run_in($c: Arc<Components>, $pins: Arc<dyn Pins>, $r: $req) -> $answer {
                $body
            }
        }
        impl $shape for $service::$method {
            fn run(components: Arc<Components>, request: $req) -> $answer {
                let all = Arc::clone(&components.pins);
                Self::run_in(components, all, request)
            }

            fn run_for(components: Arc<Components>, tenant: Arc<dyn Pins>, request: $req) -> Option<$answer> {
                Some(Self::run_in(components, tenant, request))
            }
        }
    };
}

/// A plain value as the answer of a row.
fn value<T>(value: T) -> std::future::Ready<Result<T, RpcError>> {
    std::future::ready(Ok(value))
}

fn state_info(consensus: &dyn component::Consensus) -> Result<StateInfoOf, ClusterError> {
    Ok(StateInfoOf { pins: consensus.state().len()?, disk_bytes: consensus.disk_bytes(), history: consensus.history() })
}

fn digest(consensus: &dyn component::Consensus) -> Result<StateDigestOf, ClusterError> {
    let (state, behind_seconds) = (consensus.state(), consensus.behind().as_secs());
    Ok(StateDigestOf { pins: state.len()?, digest: state.digest()?, behind_seconds })
}

fn report(consensus: &dyn component::Consensus) -> Result<PinsetReport, ClusterError> {
    let is_behind = consensus.is_catching_up() || !consensus.behind().is_zero();
    Ok(PinsetReport { digest: consensus.state().digest()?, is_behind })
}

fn removed_requests(pins: &dyn Pins, query: TrashQuery) -> crate::PageStream<(CidOf, Owner), ClusterError> {
    pins.trash(query)
        .map(|page| Ok(page?.into_iter().map(|removed| (removed.pin.cid, removed.owner)).collect()))
        .boxed()
}

fn purged_parts(takedown: Arc<dyn component::Takedown>, content: CidOf) -> PageStream<Part, ClusterError> {
    let pages = |all: Vec<Part>| {
        futures::stream::iter(Vec::from_iter(all.chunks(crate::PAGE_MAX).map(|page| Ok(page.to_vec()))))
    };
    futures::TryFutureExt::try_flatten_stream(async move { takedown.purged_parts(content).await.map(pages) }).boxed()
}

fn request_digests(consensus: &dyn component::Consensus, cids: &[CidOf]) -> Result<Vec<bytes::Bytes>, ClusterError> {
    let state = consensus.state();
    let digest = |cid: &CidOf| Ok(component::Basis::of(*cid, &state.requests(cid)?).digest.to_vec().into());
    crate::tasks::blocking(|| cids.iter().map(digest).collect())
}

async fn statuses(tracker: &dyn component::PinTracker, cids: Vec<CidOf>) -> Result<Vec<PinInfo>, RpcError> {
    /// How many pins the daemon is asked about at the same time.
    const AT_ONCE: usize = 16;
    Ok(stream::iter(cids).map(|cid| async move { tracker.status(&cid).await }).buffered(AT_ONCE).collect().await)
}

fn verify(tracker: &dyn component::PinTracker, cids: Vec<CidOf>) -> PageStream<CopyCheck, RpcError> {
    match tracker.verify(cids) {
        Some(checks) => checks.map(|page| page.map_err(RpcError::from)).boxed(),
        None => stream::iter([Err(ClusterError::Invalid("its tracker cannot verify copies".into()).into())]).boxed(),
    }
}

async fn keep_found(components: &Components, pin: PinOf, is_remote: bool) -> Result<bool, ClusterError> {
    match components.copies.note_upload(&pin.cid, is_remote) {
        Ok(()) => Ok(components.connector.outlives_collection(&pin).await?),
        // A peer that is leaving takes the blocks with it.
        Err(ClusterError::NotReady(_)) => Ok(false),
        Err(error) => Err(error),
    }
}

async fn trusted_peers(consensus: &dyn component::Consensus) -> Result<Vec<PeerId>, ClusterError> {
    Ok(consensus.peers().await?.into_iter().filter(|peer| consensus.trusts(peer)).collect())
}

/// With raft, a peer may have moved to another cluster whose members still know it, and trusts them.
async fn check_member(consensus: &dyn component::Consensus, peer: &PeerId) -> Result<(), ClusterError> {
    if consensus.leadership() == Leadership::EveryPeer || consensus.peers().await?.contains(peer) {
        return Ok(());
    }
    // The caller removes a peer of another cluster at once, so this answer must not come from a list that is out of date.
    consensus.wait_for_sync().await?;
    let is_member = consensus.peers().await?.contains(peer);
    if is_member { Ok(()) } else { Err(ClusterError::OtherCluster) }
}

rpc_table! {
    /// The main component.
    Cluster {
        /// Information about this peer.
        Open unary ID (()) -> PeerInfo = for _pins |c, ()| async move { value(c.members.id().await).await };
        /// The same, for callers that read a stream.
        Open stream IDStream (()) -> PeerInfo = |c, ()| stream::once(async move { Ok::<_, RpcError>(vec![c.members.id().await]) });
        /// The version that is reported to clients.
        Open unary Version (()) -> VersionOf = for _pins |c, ()| value(VersionOf { version: c.members.version() });
        /// The release of this program. The reference does not have it.
        Trusted unary Release (()) -> VersionOf = |_c, ()| value(VersionOf { version: env!("CARGO_PKG_VERSION").into() });
        /// Succeeds if this peer can do its work; the error says what it is waiting for.
        Closed unary Ready (()) -> () = |c, ()| async move { c.reports.check_ready() };
        /// The same, and this peer has the whole pinset as far as it can know. The reference does not have it.
        Closed unary HasPinset (()) -> () = |c, ()| async move { c.reports.check_pinset() };
        /// Whether a load balancer can send clients to this peer. The reference does not have it.
        Closed unary Serves (()) -> () = |c, ()| c.reports.check_serving();
        /// Waits for the changes that this peer has missed.
        Closed unary CatchUp (()) -> () = for _pins |c, ()| c.reports.catch_up();
        /// The same, and fails unless this peer has all that any member has acknowledged.
        Closed unary CatchUpWithAll (()) -> () = |c, ()| c.reports.catch_up_with_all();
        /// By how many seconds the clock of this peer is ahead of those of most members.
        Closed unary ClockAhead (()) -> u64 = |c, ()| c.reports.clock_ahead_secs();
        /// Gets the changes of the asking member, and returns whether this peer has them. The reference does not have it.
        Trusted unary TakeChanges (PeerId) -> bool = |c, asker| c.reports.take_changes(asker);
        /// The peers from which this one waits for its first pinset, with itself. The reference does not have it.
        Open unary AwaitedMembers (()) -> Vec<PeerId> = |c, ()| async move { Ok::<_, ClusterError>(c.reports.awaited_members()) };
        /// Returns the members that the peer has met, for one that starts.
        Trusted unary MetMembers (()) -> Vec<(PeerId, String)> = |c, ()| async move { Ok::<_, ClusterError>(c.reports.met_members()) };
        /// Returns their addresses, each with the ID at its end.
        Trusted unary MetAddresses (()) -> Vec<Multiaddr> = |c, ()| value(c.reports.met_addresses());
        /// Information about every member.
        Trusted stream Peers (()) -> PeerInfo = |c, ()| Arc::clone(&c.members).peers();
        /// Adds a peer to the cluster.
        Open unary PeerAdd (PeerId) -> PeerInfo = |c, peer| c.members.peer_add(peer);
        /// Expects a guest for some time.
        Closed unary Invite ((PeerId, std::time::Duration)) -> () = |c, (guest, lifetime)| c.invitations.invite(guest, lifetime);
        /// Ends the invitations that were made with the token that has this ID.
        Closed unary EndInvitations (String) -> () = |c, token| c.invitations.end_invitations(token).map(Ok::<_, RpcError>);
        /// Whether any guest is expected.
        Closed unary ExpectsGuests (()) -> bool = |c, ()| c.invitations.expects_guests().map(Ok::<_, RpcError>);
        /// Ends the invitation of a guest, and makes all members trust its peer.
        Closed unary Admit ((PeerId, PeerId, Vec<PeerId>)) -> bool = |c, (guest, peer, removed)| c.invitations.admit(guest, peer, removed);
        /// Moves the pins of a peer to others, and removes the peer from the cluster.
        Trusted unary PeerRemove (PeerId) -> () = |c, peer| c.members.peer_remove(peer);
        /// Changes whether this peer is draining.
        Trusted unary Drain (DrainRequest) -> DrainProgress = |c, request| async move {
            check_member(&*c.consensus, &request.by).await?;
            c.members.drain(Some(request.order)).await
        };
        /// The drain progress of this peer.
        Open unary DrainProgress (()) -> DrainProgress = |c, ()| c.members.drain(None);
        /// Changes whether a member is draining, or only returns its progress.
        Closed unary PeerDrain ((PeerId, Option<DrainOrder>)) -> DrainProgress = |c, (peer, order)| c.members.peer_drain(peer, order);
        /// The digest of this peer's pinset, and whether it is still receiving changes.
        Open unary PinsetReport (()) -> PinsetReport = |c, ()| async move { report(&*c.consensus) };
        /// The digest of this peer's requests for each CID.
        Trusted unary RequestDigests (Vec<CidOf>) -> Vec<bytes::Bytes> = |c, cids| async move {
            c.consensus.wait_for_sync().await?;
            request_digests(&*c.consensus, &cids)
        };
        // Open for the same reason as `PinTracker.Holds`.
        /// The versions of these pins at this peer. Its later answers are about these, or about newer ones.
        Open unary PinVersions (Vec<CidOf>) -> Vec<PinVersion> = |c, cids| async move {
            value(component::versions_of(&*c.consensus.state(), &cids)).await
        };
        /// The state of the whole cluster.
        Closed unary Health (()) -> ClusterHealth = |c, ()| Arc::clone(&c.reports).health();
        /// The same, with the kinds of its problems.
        Closed unary Diagnosis (()) -> DiagnosisOf = |c, ()| Arc::clone(&c.reports).diagnosis();
        /// The problems that only this peer can know of. The reference does not have it.
        Trusted unary OwnProblems (()) -> Vec<Problem> = |c, ()| c.reports.own_problems();
        /// The settings of the cluster, or one of them, and the members that differ.
        Closed unary Settings (Option<String>) -> SettingsReport = |c, key| c.settings.settings(key);
        /// Changes settings.
        Closed unary ChangeSettings (SettingsChange) -> SettingsReport = |c, change| c.settings.change_settings(change);
        /// Adds entries to the denylist, or removes them, and returns it.
        Closed unary ChangeDenylist ((Denylist, bool)) -> DenylistReport = |c, (entries, adds)| c.settings.change_denylist(entries, adds);
        /// A denied block, from a member that drains.
        Closed unary TakeOverBlock (CidOf) -> Option<bytes::Bytes> = |c, cid| c.takedown.take_over_block(cid).map(Ok::<_, RpcError>);
        /// A block of this peer while it drains. The reference does not have it.
        Trusted unary HandOverBlock (CidOf) -> bytes::Bytes = |c, cid| c.takedown.hand_over_block(cid);
        /// Deletes a CID at all members.
        Closed unary Purge (CidOf) -> Vec<Purged> = |c, cid| c.takedown.purge(cid);
        /// Deletes it here, after the unpin of the sender. The reference does not have it.
        Trusted long PurgeParts (PurgeOrder) -> Purged = |c, order| c.takedown.purge_here(order);
        /// The blocks that this peer knows to belong to purged content.
        Trusted stream PurgedParts (CidOf) -> Part = |c, content| purged_parts(Arc::clone(&c.takedown), content);
        /// Adds to those.
        Trusted unary AddPurgedParts ((CidOf, Vec<Part>)) -> () = |c, (content, parts)| c.takedown.add_purged_parts(content, parts);
        /// What a purge at another member must spare.
        Trusted stream WholeTrash (()) -> PinOf = |c, ()| c.takedown.whole_trash();
        /// The values that this peer uses, once it has the changes of that one.
        Trusted unary UsedSettings (PeerId) -> UsedValues = |c, asker| c.settings.used_settings(asker);
        /// The peers that this one is removing, and that cannot drain themselves. The reference does not have it.
        Trusted unary Replacing (()) -> Vec<PeerId> = |c, ()| value(c.members.replacing());
        /// Moves copies to peers with more free space, or only reports the plan.
        Closed unary Rebalance (RebalanceOrder) -> Rebalance = |c, order| Arc::clone(&c.copies).rebalance(order);
        /// The same for the rebalance of this peer only. The reference does not have it.
        Trusted unary OwnRebalance (RebalanceOrder) -> Rebalance = |c, order| Arc::clone(&c.copies).own_rebalance(order);
        /// How many pins are allocated to fewer present peers than their minimum.
        Closed unary Copies (()) -> BelowMinimum = |c, ()| c.reports.copies();
        /// Joins the cluster of the member at this address.
        Closed unary Join (Multiaddr) -> () = |c, address| c.members.join(&address);
        /// Which members and daemons are connected to each other.
        Closed unary ConnectGraph (()) -> ConnectGraphOf = |c, ()| c.reports.connect_graph();
        /// Traffic by protocol.
        Closed unary BandwidthByProtocol (()) -> Traffic = |c, ()| value(c.reports.bandwidth());
        /// Pins a CID, with all fields of the pin given.
        Closed unary Pin (PinOf) -> PinOf = for pins |_c, pin| pins.pin(pin);
        /// Sets a request in place of others.
        Closed unary Replace (Replacement) -> PinOf = for pins |_c, replacement| pins.replace(replacement);
        /// Begins an upload or a restore of sharded content.
        Closed unary HoldParts (()) -> PartsHold = |c, ()| value(c.copies.hold_parts());
        /// Pins the root of sharded content, and its parts.
        Closed unary PinSharded (ShardedOrder) -> Vec<PinOf> = |c, order| c.copies.pin_sharded(order);
        /// The pins of the shards of a root.
        Closed unary Shards (CidOf) -> Vec<PinOf> = for pins |_c, root| pins.shards(root);
        /// Has the holders of a pin check their copies, because a download has failed.
        Closed unary DoubtCopies (CidOf) -> () = for _pins |c, root| c.copies.doubt_copies(root);
        /// Resolves a path, and pins the CID that it resolves to.
        Closed unary PinPath ((String, PinOptions)) -> PinOf = for pins |_c, (path, options)| pins.pin_path(&path, options);
        /// Records that the caller has pinned the CID of a path.
        Closed unary NotePinnedPath ((String, CidOf)) -> () = for pins |_c, (path, cid)| pins.note_pinned_path(&path, cid);
        /// Changes some options of a pin.
        Closed unary PinSet ((CidOf, PinChange)) -> PinOf = for pins |_c, (cid, change)| pins.pin_set(cid, change);
        /// Removes a pin.
        Closed unary Unpin (CidOf) -> PinOf = for pins |_c, cid| pins.unpin(&cid);
        /// Removes a pin, unless it is recursive.
        Closed unary UnpinDirect (CidOf) -> PinOf = for pins |_c, cid| pins.unpin_direct(cid);
        /// Removes a pin, unless it has changed since it was found.
        Closed unary UnpinFound ((CidOf, Traits)) -> PinOf = for pins |_c, (cid, expected)| pins.unpin_found(cid, expected);
        /// Resolves a path, and removes the pin of the CID that it resolves to.
        Closed unary UnpinPath (String) -> PinOf = for pins |_c, path| pins.unpin_path(&path);
        /// A pin as it is stored.
        Closed unary PinGet (CidOf) -> PinOf = for pins |_c, cid| pins.pin_get(&cid);
        /// All pins.
        Closed stream Pins (()) -> PinOf = for pins |_c, ()| pins.pins();
        /// Sets the request of one owner.
        Closed unary Request ((Owner, PinOf, Purpose)) -> PinOf = for pins |_c, (owner, pin, purpose)| pins.request(owner, pin, purpose);
        /// Sets the requests of an exported pin.
        Closed unary Import ((RequestsOf, Purpose)) -> () = for pins |_c, (requests, purpose)| pins.import(requests, purpose);
        /// Removes the requests of some owners.
        Closed unary Withdraw ((CidOf, ChooseOwners)) -> () = for pins |_c, (cid, choose)| pins.withdraw(cid, choose);
        /// The requests for a CID.
        Closed unary Requests (CidOf) -> RequestsOf = for pins |_c, cid| pins.requests(cid);
        /// The CIDs that both this user and another owner have requested.
        Closed unary Overlaps (Owner) -> Vec<CidOf> = for pins |_c, user| pins.overlaps(user);
        /// The CIDs that a peer has not pinned as it should, if all others are known to be pinned.
        Closed unary Unfinished (()) -> Option<Vec<CidOf>> = for pins |_c, ()| pins.unfinished();
        /// All pins with their requests.
        Closed stream Export (()) -> StateEntry = for pins |_c, ()| pins.export();
        /// The pins that match a query.
        Closed stream Search (PinQuery) -> PinOf = for pins |_c, query| pins.search(query);
        /// The number of pins that match a query.
        Closed unary Count (PinQuery) -> u64 = for pins |_c, query| pins.count(query);
        /// The sizes of pins. With the flag, holders are asked for those that are not recorded yet.
        Closed unary PinSizes ((Vec<PinOf>, bool)) -> Vec<Option<u64>> = for _pins |c, (pins, asks)| c.copies.sizes(pins, asks);
        /// Unpins a root that only the daemon has pinned.
        Closed unary UnpinLocal (CidOf) -> PinOf = |c, cid| c.copies.unpin_local(cid);
        /// Records that an upload has stored all content of a pin.
        Closed unary RecordComplete (PinOf) -> () = |c, pin| c.copies.record_complete(pin);
        /// Records that the content of a pin from a backup had never arrived.
        Closed unary RecordAwaited (PinOf) -> () = |c, pin| c.copies.record_awaited(pin);
        /// Whether no peer has ever had the content of a pin.
        Closed unary HasNeverArrived (PinOf) -> bool = |c, pin| c.copies.has_never_arrived(pin);
        /// Whether it is recorded that a peer has had all of it. It need not be pinned any more.
        Closed unary WasComplete (PinOf) -> bool = |c, pin| c.copies.was_complete(pin);
        /// The state of the search indexes.
        Closed unary Indexes (()) -> IndexProgress = |c, ()| async move { c.reports.indexes() };
        /// The change feed.
        Closed stream Changes (FeedRequest) -> UserEvent = for pins |_c, request| pins.changes(request);
        /// Chooses the peers that are to store the blocks of an add.
        Closed unary BlockAllocate (PinOf) -> Vec<PeerId> = |c, pin| c.copies.block_allocate(pin);
        /// The same for content of this many bytes, which peers with room for it get first.
        Closed unary AllocateBytes ((PinOf, u64)) -> Vec<PeerId> = |c, (pin, bytes)| c.copies.allocate_bytes(pin, bytes);
        /// The peers that get the blocks of an add in addition, and on which it does not rely.
        Closed unary Volunteers (PinOf) -> Vec<PeerId> = |c, pin| c.copies.volunteers(pin);
        /// Whether enough peers have room for a new pin with content of this many bytes.
        Closed unary HasRoom ((PinOf, u64)) -> bool = |c, (pin, bytes)| c.copies.has_room(pin, bytes);
        /// The pins of which no peer that answers has a copy.
        Closed stream PinsWithoutCopy (()) -> PinOf = |c, ()| Arc::clone(&c.copies).pins_without_copy();
        /// The status of one pin at all peers.
        Closed unary Status (CidOf) -> GlobalPinInfo = for pins |_c, cid| pins.status(&cid);
        /// The same at the peers whose copies count.
        Closed unary CountedStatus (CidOf) -> GlobalPinInfo = for pins |c, cid| async move {
            let mut status = pins.status(&cid).await?;
            c.copies.remove_volunteers(&mut status);
            Ok::<_, ClusterError>(status)
        };
        /// The status of one pin at all peers, the reasons, and what to do.
        Closed unary Explain (CidOf) -> Explanation = for pins |_c, cid| pins.explain(cid);
        /// The status of one pin at this peer.
        Closed unary StatusLocal (CidOf) -> PinInfo = for pins |_c, cid| pins.status_local(&cid);
        /// The status of all pins at all peers.
        Closed stream StatusAll (TrackerStatus) -> GlobalPinInfo = for pins |_c, filter| pins.status_all(filter);
        /// The status of all pins at this peer.
        Closed stream StatusAllLocal (TrackerStatus) -> PinInfo = for pins |_c, filter| pins.status_all_local(filter);
        /// Retries one failed pin, at all peers.
        Closed unary Recover (CidOf) -> GlobalPinInfo = for pins |_c, cid| pins.recover(&cid);
        /// Retries one failed pin, at this peer.
        Trusted unary RecoverLocal (CidOf) -> PinInfo = |c, cid| c.copies.recover_local(&cid);
        /// Retries all failed pins, at all peers.
        Closed stream RecoverAll (()) -> GlobalPinInfo = |c, ()| Arc::clone(&c.copies).recover_all();
        /// Retries all failed pins, at this peer.
        Trusted stream RecoverAllLocal (()) -> PinInfo = |c, ()| component::recovered_pins(&c.tracker);
        /// Collects garbage at all peers.
        Closed unary RepoGC (()) -> GlobalRepoGc = |c, ()| c.copies.repo_gc();
        /// Collects garbage at this peer.
        Trusted long RepoGCLocal (()) -> RepoGcOf = |c, ()| c.copies.repo_gc_local();
        /// Whether this peer has had its pinset since before this time.
        Trusted unary HasKeptPinset (Timestamp) -> bool = |c, time| c.copies.has_kept_pinset(time);
        /// The digest of the pinset, and how far behind this peer is.
        Closed unary StateDigest (()) -> StateDigestOf = |c, ()| async move { digest(&*c.consensus) };
        /// The size of the pinset and of its history, at this peer.
        Closed unary StateInfo (()) -> StateInfoOf = |c, ()| async move { state_info(&*c.consensus) };
        /// Alerts about peers whose metrics have expired, newest first.
        Closed unary Alerts (()) -> Vec<Alert> = |c, ()| value(c.reports.alerts());
        /// Measures and publishes this peer's metrics now.
        Closed unary SendInformersMetrics (()) -> () = |c, ()| c.members.send_metrics().map(Ok::<_, RpcError>);
    }
    /// Users, usage and trash. The reference has none of these.
    Accounts {
        /// The records of the cluster whose keys have this prefix.
        Closed unary Records (String) -> RecordsOf = |c, prefix| c.accounts.records(prefix);
        /// Changes records, and returns the members that lack the change.
        Closed unary EditRecords (RecordEdits) -> Vec<PeerId> = |c, edits| c.accounts.edit_records(edits);
        /// Waits for the records of the member that asks, and returns whether they are here.
        Trusted unary TakeRecords (PeerId) -> bool = |c, asker| c.accounts.take_records(asker);
        /// Whether this peer has a record, a request or a block.
        Trusted unary Has (Fact) -> bool = |c, fact| c.accounts.has(fact);
        /// Whether another peer has it.
        Closed unary OthersHave ((Fact, Vec<Multiaddr>)) -> bool = |c, (fact, addresses)| c.accounts.others_have(fact, addresses);
        /// Fails if only peers that are away can know whether the cluster has users.
        Closed unary CheckCanKnowUsers (()) -> () = |c, ()| c.accounts.check_can_know_users();
        /// Notes that the cluster has users.
        Closed unary NoteUsers (()) -> () = |c, ()| c.accounts.note_users().map(Ok::<_, RpcError>);
        /// Waits a moment for the changes that the connected members have acknowledged.
        Closed unary AwaitChanges (()) -> () = for _pins |c, ()| c.accounts.await_changes().map(Ok::<_, RpcError>);
        /// Gets the records that this peer has missed before its start.
        Closed unary AwaitRecords (Vec<Multiaddr>) -> Standing = |c, addresses| c.accounts.await_records(addresses).map(Ok::<_, RpcError>);
        // Open, because it is for peers that are not trusted.
        /// Where a peer stands with this one.
        Open unary StandingOf (PeerId) -> Standing = |c, peer| c.accounts.standing_of(peer);
        // Open, because such a peer can have lost its trust too.
        /// Whether this peer knows that the cluster has users, without having them.
        Open unary LacksUsers (()) -> bool = |c, ()| async move { c.accounts.lacks_users() };
        // Open, because the member that is asked can have missed the invitation of the caller.
        /// The peers whose trust has ended for good.
        Open unary RemovedPeers (()) -> Vec<PeerId> = |c, ()| async move { c.accounts.removed_peers() };
        /// What this peer knows of the sizes of CIDs.
        Trusted unary Sizes (Vec<CidOf>) -> Vec<Size> = |c, cids| c.accounts.sizes(cids);
        /// What each user has pinned.
        Closed unary Usage (()) -> Vec<UsageOf> = for pins |_c, ()| pins.usage();
        /// Begins an upload. Only that of a tenant is counted.
        Closed unary Upload (()) -> Option<Arc<dyn UploadOf>> = for pins |_c, ()| async { pins.upload() };
        /// Fails if an unpin would.
        Closed unary CheckUnpin (CidOf) -> () = for pins |_c, cid| pins.check_unpin(cid);
        /// Fails if a change of options would.
        Closed unary CheckPinSet ((CidOf, PinChange)) -> () = for pins |_c, (cid, change)| pins.check_pin_set(cid, change);
        /// The requests in the trash.
        Closed stream Trash (TrashQuery) -> Removed = for pins |_c, query| pins.trash(query);
        /// The last removal of each of these requests. Of its options, it has only the life and the copies.
        Trusted unary RemovedTerms (Vec<(CidOf, Owner)>) -> Vec<Option<Removed>> = |c, asked| c.accounts.removed_terms(asked);
        /// Which requests are in the trash.
        Trusted stream RemovedRequests (TrashQuery) -> (CidOf, Owner) = |c, query| removed_requests(&*c.pins, query);
        /// The failure for one such entry that only another member lists.
        Closed unary CheckTrash (TrashQuery) -> Option<Restored> = for pins |_c, query| pins.check_trash(query);
        /// Restores a request from the trash, or only looks for its content.
        Closed unary Restore ((Removed, bool)) -> Restored = for pins |_c, (removed, is_dry_run)| pins.restore(removed, is_dry_run);
        /// The same for one of the entries that a query chooses.
        Closed unary RestoreAmong ((TrashQuery, Removed, bool)) -> Restored =
            for pins |_c, (chosen, removed, is_dry_run)| pins.restore_among(chosen, removed, is_dry_run);
    }
    /// Running work. The reference has none of these calls.
    Jobs {
        /// That of all members.
        Closed unary All (()) -> JobsReport = |c, ()| c.jobs.jobs();
        /// That of this peer.
        Trusted unary Own (()) -> JobsReport = |c, ()| c.jobs.own_jobs();
        /// Ends a job of any member.
        Closed unary Cancel (String) -> Option<Job> = |c, id| c.jobs.cancel_job(id);
        /// Ends a job of this peer.
        Trusted unary CancelOwn (String) -> () = |c, id| c.jobs.cancel_own_job(id);
        /// Has the peers check their copies of one pin, or of all pins.
        Closed unary Verify (Option<CidOf>) -> Started<CopyCheck> = |c, cid| Arc::clone(&c.jobs).begin_check(cid);
        /// Lets a job run without its client.
        Closed unary Detach (JobReader) -> () = |c, reader| c.jobs.detach(reader);
    }
    /// Backups. The reference has none.
    Backups {
        /// Begins to list, make, verify, prune or restore backups.
        Closed unary Run ((BackupOrder, BackupOptions)) -> Started<BackupReport> = |c, (order, options)| async move { c.backups()?.run(order, options) };
        /// What this peer knows to be wrong with the backups.
        Trusted unary Health (()) -> BackupHealth = |c, ()| async move { match &c.backups { Some(all) => all.health().await, None => Ok(BackupHealth::default()) } };
        /// Whether this peer can make the next scheduled backup at a location.
        Trusted unary Offer (String) -> BackupOffer = |c, place| async move { Ok::<_, ClusterError>(c.backups()?.offer(&place).await) };
        /// The mutable file system and the encrypted keys of this peer's node.
        Trusted unary Node (String) -> NodeState = |c, key_name| async move { match &c.backups { Some(all) => all.node_state(&key_name).await, None => Ok(NodeState::default()) } };
    }
    /// The pin tracker.
    PinTracker {
        /// The status of one pin.
        Trusted unary Status (CidOf) -> PinInfo = |c, cid| async move { value(c.tracker.status(&cid).await).await };
        /// The status of all pins.
        Trusted stream StatusAll (TrackerStatus) -> PinInfo = |c, filter| Arc::clone(&c.tracker).status_all(filter);
        // Open, because a peer drops its own copy only when others confirm that they have one, whomever they trust.
        /// Whether this peer has pinned CIDs that are allocated to it.
        Open unary Holds (Vec<CidOf>) -> Vec<Holding> = |c, cids| async move { value(c.tracker.holds(cids).await).await };
        /// The same, after the copies were read and hashed.
        Open unary Confirm (ConfirmRequest) -> Confirmation = |c, request| async move { value(c.tracker.confirm(request).await).await };
        /// Whether the copies that this peer has reported within so many milliseconds have reached its disk. It waits for that.
        Open unary AwaitWritten (u64) -> bool = |c, millis| c.tracker.await_written(Duration::from_millis(millis));
        /// Checks this peer's copies of these pins; without CIDs, all of them.
        Trusted stream Verify (Vec<CidOf>) -> CopyCheck = |c, cids| verify(&*c.tracker, cids);
        /// When this peer last found its copy of a pin whole.
        Trusted unary LastCheck (CidOf) -> LastCheckOf = |c, cid| c.tracker.last_check(&cid);
        /// The state of this peer's scrub.
        Trusted unary Scrub (()) -> ScrubProgress = |c, ()| value(c.tracker.scrub());
        /// Retries one failed pin.
        Trusted unary Recover (CidOf) -> PinInfo = |c, cid| c.tracker.recover(&cid);
        /// Retries all failed pins.
        Closed stream RecoverAll (()) -> PinInfo = |c, ()| Arc::clone(&c.tracker).recover_all();
        /// The status of several pins.
        Trusted unary Statuses (Vec<CidOf>) -> Vec<PinInfo> = |c, cids| statuses(&*c.tracker, cids);
        /// The number of queued pins.
        Closed unary PinQueueSize (()) -> u64 = |c, ()| value(crate::tasks::blocking(|| c.tracker.pin_queue_len()));
    }
    /// The IPFS daemon.
    IPFSConnector {
        /// The daemon's pins of these types.
        Closed stream PinLs (Vec<IpfsPinStatus>) -> IpfsPin = |c, kinds| Arc::clone(&c.connector).pin_ls(&kinds);
        /// The CID that a path resolves to.
        Closed unary Resolve (String) -> CidOf = for _pins |c, path| c.connector.resolve(&path);
        /// The size of the daemon's repository, and its limit.
        Trusted unary RepoStat (()) -> RepoStatOf = |c, ()| c.connector.repo_stat();
        /// The peers that the daemon is connected to.
        Trusted unary SwarmPeers (()) -> Vec<PeerId> = |c, ()| c.connector.swarm_peers();
        /// Stores blocks.
        Trusted upload BlockStream (Block) -> () = |c, blocks| async move {
            let _receiving = c.members.receiving();
            c.connector.block_put(Arc::clone(&c.copies).watch_sent(blocks.err_into().boxed())).await
        };
        /// Fails unless the blocks that an add has stored are all that a pin needs. The reference does not have it.
        Trusted unary CheckStored (PinOf) -> () = |c, pin| c.connector.check_stored(&pin);
        /// The same for the root of an incomplete add, which garbage collection then keeps. The reference lacks it.
        Trusted unary KeepStored (PinOf) -> () = |c, pin| async move {
            c.copies.note_upload(&pin.cid, true)?;
            // A collection that is running has its roots already.
            c.connector.outlives_collection(&pin).await?;
            c.connector.check_stored(&pin).await.map_err(ClusterError::from)
        };
        /// Protects the blocks that an add has stored from garbage collection. The reference does not have it.
        Trusted unary PinStored (PinOf) -> () = |c, pin| async move {
            c.copies.note_upload(&pin.cid, true)?;
            c.connector.pin_stored(&pin).await.map_err(ClusterError::from)
        };
        /// The same, for a pin that this peer has made. The reference does not have it.
        Closed unary PinStoredLocal (PinOf) -> () = |c, pin| async move {
            c.copies.note_upload(&pin.cid, false)?;
            c.connector.pin_stored(&pin).await.map_err(ClusterError::from)
        };
        /// Keeps content that was found here before its pin was made, and says whether it stays in the cluster. The reference does not have it.
        Trusted unary KeepFound (PinOf) -> bool = |c, pin| keep_found(&c, pin, true);
        /// The same, for a pin that this peer has made. The reference does not have it.
        Closed unary KeepFoundLocal (PinOf) -> bool = for _pins |c, pin| keep_found(&c, pin, false);
        /// When a pinned root was announced in the DHT. The reference does not have it.
        Trusted unary Announcement (CidOf) -> AnnouncementOf = |c, cid| c.connector.announcement(&cid);
        /// What needs the operator's attention. The reference does not have it.
        Trusted unary Warnings (()) -> Vec<String> = |c, ()| c.connector.warnings();
        /// Fails if a denylist names a path. The reference does not have it.
        Closed unary CheckPath (String) -> () = for _pins |c, path| c.connector.check_path(&path);
        /// Those of these blocks that are stored at this peer. The reference does not have it.
        Trusted stream StoredBlocks (Vec<CidOf>) -> Block = |c, cids| stored::blocks(Arc::clone(&c.connector), cids);
        // Open for the same reason as `PinTracker.Holds`: a pin that has no copy can link to blocks that only the caller has.
        /// The links of blocks that are stored at this peer. The reference does not have it.
        Open stream Links (LinksRequest) -> StoredLinks = |c, request| stored::links(Arc::clone(&c.connector), request);
        /// The connector's own reader of pinned files. The caller must check whose pin it reads.
        Closed unary Content (()) -> Option<Arc<dyn ContentOf>> = for _pins |c, ()| value(c.connector.pinned_content());
        /// One block.
        Closed unary BlockGet (CidOf) -> bytes::Bytes = for _pins |c, cid| c.connector.block_get(&cid);
    }
    /// The pinset.
    Consensus {
        /// Adds a pin to the pinset.
        Trusted unary LogPin (PinOf) -> () = |c, pin| c.consensus.log_pin(pin);
        /// Removes a pin from the pinset.
        Trusted unary LogUnpin (PinOf) -> () = |c, pin| async move { c.consensus.log_unpin(&pin.cid).await };
        /// Adds a member.
        Trusted unary AddPeer (PeerId) -> () = |c, peer| c.consensus.add_peer(peer);
        /// Removes a member.
        Trusted unary RmPeer (PeerId) -> () = |c, peer| c.consensus.remove_peer(&peer);
        /// The members.
        Closed unary Peers (()) -> std::collections::BTreeSet<PeerId> = |c, ()| c.consensus.peers();
        /// The members that this peer trusts.
        Closed unary TrustedPeers (()) -> Vec<PeerId> = |c, ()| trusted_peers(&*c.consensus);
        /// Waits until this peer's pinset has all changes that were acknowledged.
        Closed unary WaitForSync (()) -> () = |c, ()| c.consensus.wait_for_sync();
        /// Answers a message from another member in the format of this kind of consensus (Raft's own messages).
        Trusted kept Message (bytes::Bytes) -> bytes::Bytes = |c, message| c.consensus.message(message);
        /// The same for any peer, such as a follower that fetches the pinset.
        Open kept PublicMessage (bytes::Bytes) -> bytes::Bytes = |c, message| c.consensus.public_message(message);
    }
    /// The metrics of all peers.
    PeerMonitor {
        /// The latest valid metric of this name of each peer.
        Closed unary LatestMetrics (MetricName) -> Vec<Metric> = |c, name| value(c.monitor.latest(&name).into_values().collect());
        /// The names of all metrics that were received.
        Closed unary MetricNames (()) -> std::collections::BTreeSet<MetricName> = |c, ()| value(c.monitor.names());
    }
}
