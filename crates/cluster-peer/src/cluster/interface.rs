//! Implements the interfaces of the main component. Read it as a table of contents: most methods only call the one, in
//! a file next to this one, that does the work.

use super::follow::Source;
use super::{MainCluster, VERSION, pin};
use crate::census::{Question, all_of};
use async_trait::async_trait;
use cluster_component::PageStream;
use cluster_component::component::{
    BlockLease, Blocks, ChooseOwners, Copies, GcRoots, Leadership, Members, PartsHold, Pins, Replacement, Reports,
    ShardedOrder, Upload, check_traits,
};
use cluster_component::errors::ClusterError;
use cluster_component::rpc::PinTracker as TrackerRpc;
use cluster_core::pinset::sharded;
use cluster_types::event::{FeedRequest, UserEvent};
use cluster_types::health::BelowMinimum;
use cluster_types::integrity::CopyCheck;
use cluster_types::pin_change::{PinChange, Traits};
use cluster_types::problem::{Diagnosis, Problem};
use cluster_types::rebalance::{Rebalance, RebalanceOrder};
use cluster_types::search::{IndexProgress, PinQuery};
use cluster_types::trash::{Removed, Restored, TrashQuery};
use cluster_types::user::Usage;
use cluster_types::{
    Alert, BandwidthByProtocol, Cid, ConnectGraph, DrainOrder, DrainProgress, Explanation, GlobalPinInfo, GlobalRepoGc,
    Multiaddr, Owner, PeerId, PeerInfo, Pin, PinInfo, PinOptions, Purpose, RepoGc, Requests, StateEntry, Timestamp,
    TrackerStatus,
};
use futures::{StreamExt, TryStreamExt};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

#[async_trait]
impl Pins for MainCluster {
    async fn pin(&self, pin: Pin) -> Result<Pin, ClusterError> {
        self.log_pin(pin).await
    }

    async fn replace(&self, replacement: Replacement) -> Result<Pin, ClusterError> {
        self.log_replacement(replacement).await
    }

    async fn pin_path(&self, path: &str, options: PinOptions) -> Result<Pin, ClusterError> {
        self.resolve_and_pin(path, options).await
    }

    async fn note_pinned_path(&self, path: &str, cid: Cid) -> Result<(), ClusterError> {
        self.log_plain_pin(path, cid).await
    }

    async fn pin_set(&self, cid: Cid, change: PinChange) -> Result<Pin, ClusterError> {
        self.log_change(cid, &change, None, |_| Ok(())).await
    }

    async fn request(&self, owner: Owner, pin: Pin, purpose: Purpose) -> Result<Pin, ClusterError> {
        self.log_request(&owner, pin, purpose).await
    }

    async fn import(&self, requests: Requests, purpose: Purpose) -> Result<(), ClusterError> {
        self.log_import(requests, purpose).await
    }

    async fn unpin(&self, cid: &Cid) -> Result<Pin, ClusterError> {
        self.log_unpin(cid).await
    }

    async fn check_unpin(&self, cid: Cid) -> Result<(), ClusterError> {
        self.pin_log.check(cid, |requests| async move { self.decide_unpin(&requests).await }).await
    }

    async fn check_pin_set(&self, cid: Cid, change: PinChange) -> Result<(), ClusterError> {
        self.pin_log.check(cid, |before| self.decide_change(&change, None, |_| Ok(()), before)).await
    }

    async fn unpin_path(&self, path: &str) -> Result<Pin, ClusterError> {
        self.resolve_and_unpin(path).await
    }

    async fn unpin_direct(&self, cid: Cid) -> Result<Pin, ClusterError> {
        self.log_unpin_if(cid, pin::check_direct).await
    }

    async fn unpin_found(&self, cid: Cid, expected: Traits) -> Result<Pin, ClusterError> {
        self.log_unpin_if(cid, |pin| check_traits(pin, &expected)).await
    }

    async fn withdraw(&self, cid: Cid, choose: ChooseOwners) -> Result<(), ClusterError> {
        let chosen = |requests: &Requests| {
            let mut owners = choose(requests)?;
            // Roots can rely on the other requests for a part.
            owners.retain(|owner| {
                sharded::holder(owner).is_some() || !requests.by_owner.get(owner).is_some_and(|pin| pin.kind.is_part())
            });
            Ok(owners)
        };
        self.log_withdrawal(cid, chosen).await.map(drop)
    }

    async fn pin_get(&self, cid: &Cid) -> Result<Pin, ClusterError> {
        self.stored_pin(*cid).await?.ok_or(ClusterError::NotPinned)
    }

    async fn requests(&self, cid: Cid) -> Result<Requests, ClusterError> {
        self.exported_requests(cid).await
    }

    async fn shards(&self, root: Cid) -> Result<Vec<Pin>, ClusterError> {
        self.shards_of(root).await
    }

    async fn overlaps(self: Arc<Self>, user: Owner) -> Result<Vec<Cid>, ClusterError> {
        self.find_overlaps(user).await
    }

    async fn unfinished(self: Arc<Self>) -> Result<Option<Vec<Cid>>, ClusterError> {
        self.unfinished_among(Arc::<Self>::clone(&self)).await
    }

    fn pins(self: Arc<Self>) -> PageStream<Pin, ClusterError> {
        Arc::clone(&self.state).list().map(|page| Ok(page?)).boxed()
    }

    fn export(self: Arc<Self>) -> PageStream<StateEntry, ClusterError> {
        self.export_entries(None)
    }

    fn search(self: Arc<Self>, query: PinQuery) -> PageStream<Pin, ClusterError> {
        self.find_pins(query)
    }

    async fn count(&self, query: PinQuery) -> Result<u64, ClusterError> {
        self.count_pins(query).await
    }

    fn changes(&self, request: FeedRequest) -> PageStream<UserEvent, ClusterError> {
        Arc::clone(&self.feed).read(request, None)
    }

    async fn status(&self, cid: &Cid) -> Result<GlobalPinInfo, ClusterError> {
        Ok(self.with_damage(self.ask_about::<TrackerRpc::Status>(cid).await?).await)
    }

    async fn status_local(&self, cid: &Cid) -> Result<PinInfo, ClusterError> {
        Ok(self.with_damage(self.parts.tracker.status(cid).await).await)
    }

    fn status_all(self: Arc<Self>, filter: TrackerStatus) -> PageStream<GlobalPinInfo, ClusterError> {
        self.list_with_damage(Arc::clone(&self).list_status(filter), filter)
    }

    fn status_all_local(&self, filter: TrackerStatus) -> PageStream<PinInfo, ClusterError> {
        self.list_with_damage(Arc::clone(&self.parts.tracker).status_all(filter).err_into().boxed(), filter)
    }

    async fn explain(&self, cid: Cid) -> Result<Explanation, ClusterError> {
        self.explain_pin(cid).await
    }

    async fn recover(&self, cid: &Cid) -> Result<GlobalPinInfo, ClusterError> {
        Ok(self.with_damage(self.ask_about::<TrackerRpc::Recover>(cid).await?).await)
    }

    async fn usage(&self) -> Result<Vec<Usage>, ClusterError> {
        self.usage_of_all().await
    }

    fn trash(&self, query: TrashQuery) -> PageStream<Removed, ClusterError> {
        Arc::clone(&self.feed).trash(query)
    }

    async fn check_trash(&self, query: TrashQuery) -> Result<Option<Restored>, ClusterError> {
        self.find_unseen(query).await
    }

    async fn restore_among(
        &self,
        chosen: TrashQuery,
        removed: Removed,
        is_dry_run: bool,
    ) -> Result<Restored, ClusterError> {
        self.log_restored(chosen, removed, is_dry_run).await
    }

    fn upload(&self) -> Result<Option<Arc<dyn Upload>>, ClusterError> {
        Ok(None)
    }
}

#[async_trait]
impl Members for MainCluster {
    async fn id(&self) -> PeerInfo {
        self.peer_info().await
    }

    fn version(&self) -> String {
        VERSION.to_owned()
    }

    fn peers(self: Arc<Self>) -> PageStream<PeerInfo, ClusterError> {
        self.list_peers()
    }

    async fn join(&self, address: &Multiaddr) -> Result<(), ClusterError> {
        self.join_at(address).await
    }

    async fn peer_add(&self, peer: PeerId) -> Result<PeerInfo, ClusterError> {
        self.add_member(peer).await
    }

    async fn peer_remove(&self, peer: PeerId) -> Result<(), ClusterError> {
        self.remove_member(peer).await
    }

    async fn drain(&self, order: Option<DrainOrder>) -> Result<DrainProgress, ClusterError> {
        self.drain_here(order).await
    }

    async fn peer_drain(&self, peer: PeerId, order: Option<DrainOrder>) -> Result<DrainProgress, ClusterError> {
        Ok(self.drain_member(peer, order).await?)
    }

    fn replacing(&self) -> Vec<PeerId> {
        self.replaced_here()
    }

    fn receiving(&self) -> BlockLease {
        Box::new(self.own_drain.uploads.begin(Arc::clone(&self.parts.clock)))
    }

    async fn send_metrics(&self) {
        for informer in &self.parts.informers {
            self.inform(&**informer).await;
        }
    }
}

#[async_trait]
impl Copies for MainCluster {
    async fn block_allocate(&self, pin: Pin) -> Result<Vec<PeerId>, ClusterError> {
        self.allocate_blocks(pin, None).await
    }

    fn remove_volunteers(&self, status: &mut GlobalPinInfo) {
        // Of other pins, only the peers that they name are asked.
        if status.allocations.iter().flatten().next().is_none() {
            status.peer_map.retain(|peer, _| !self.census.is_volunteer(peer));
        }
    }

    fn pins_without_copy(self: Arc<Self>) -> PageStream<Pin, ClusterError> {
        let pages = async move { MainCluster::pins_without_copy(&self).await };
        Box::pin(futures::TryFutureExt::try_flatten_stream(pages))
    }

    async fn doubt_copies(&self, root: Cid) -> Result<(), ClusterError> {
        let shards = self.shards_of(root).await.unwrap_or_default();
        let cids = Vec::from_iter(shards.iter().map(|shard| shard.cid).chain([root]));
        self.census.take(Question::AFTER_DOWNLOAD, all_of(&self.roster.present().await?, &cids)).await;
        Ok(())
    }

    async fn allocate_bytes(&self, pin: Pin, bytes: u64) -> Result<Vec<PeerId>, ClusterError> {
        self.allocate_blocks(pin, Some(bytes)).await
    }

    async fn volunteers(&self, pin: Pin) -> Result<Vec<PeerId>, ClusterError> {
        self.volunteers_for(pin).await
    }

    async fn has_room(&self, pin: Pin, bytes: u64) -> Result<bool, ClusterError> {
        self.is_room_for(pin, bytes).await
    }

    async fn sizes(&self, pins: Vec<Pin>, asks_holders: bool) -> Result<Vec<Option<u64>>, ClusterError> {
        self.sizes_of(&pins, asks_holders).await
    }

    async fn record_awaited(&self, pin: Pin) -> Result<(), ClusterError> {
        self.note_awaited(&pin).await
    }

    async fn record_complete(&self, pin: Pin) -> Result<(), ClusterError> {
        self.record_upload(pin).await
    }

    async fn was_complete(&self, pin: Pin) -> Result<bool, ClusterError> {
        Ok(self.records_of(&[pin])? != [None])
    }

    async fn has_never_arrived(&self, pin: Pin) -> Result<bool, ClusterError> {
        self.is_awaited(&pin).await
    }

    fn hold_parts(&self) -> PartsHold {
        self.sharding.hold()
    }

    async fn pin_sharded(&self, order: ShardedOrder) -> Result<Vec<Pin>, ClusterError> {
        self.log_sharded(order, Source::Outside).await
    }

    async fn recover_local(&self, cid: &Cid) -> Result<PinInfo, ClusterError> {
        self.recover_here(cid).await
    }

    fn recover_all(self: Arc<Self>) -> PageStream<GlobalPinInfo, ClusterError> {
        self.list_recovered()
    }

    fn verify(self: Arc<Self>, cid: Option<Cid>) -> PageStream<CopyCheck, ClusterError> {
        self.verify_copies(cid)
    }

    async fn rebalance(self: Arc<Self>, order: RebalanceOrder) -> Result<Rebalance, ClusterError> {
        self.pin_log.refuse_if_follower()?;
        self.rebalance_anywhere(order).await
    }

    async fn own_rebalance(self: Arc<Self>, order: RebalanceOrder) -> Result<Rebalance, ClusterError> {
        self.pin_log.refuse_if_follower()?;
        let (pinned, tasks) = (Arc::clone(&self).list_status(TrackerStatus::PINNED), self.tasks.get());
        Arc::clone(&self.planner).rebalance(order, pinned, tasks.ok_or(ClusterError::Shutdown)?).await
    }

    async fn repo_gc(&self) -> Result<GlobalRepoGc, ClusterError> {
        self.gc_everywhere().await
    }

    async fn repo_gc_local(&self) -> Result<RepoGc, ClusterError> {
        self.gc_here().await
    }

    async fn unpin_local(&self, cid: Cid) -> Result<Pin, ClusterError> {
        self.release_root(cid).await
    }

    fn note_upload(&self, cid: &Cid, is_remote: bool) -> Result<(), ClusterError> {
        // A peer that leaves closes first, and then looks for uploads. So one of the two sees the other.
        let _receiving = self.receiving();
        drop(self.pin_log.keep_open()?);
        if self.own_drain.has_asked() {
            return Err(ClusterError::NotReady(crate::pinlog::LEAVING));
        }
        self.note_early_upload(cid, is_remote)?;
        self.own_drain.reopen();
        Ok(())
    }

    fn watch_sent(self: Arc<Self>, blocks: Blocks) -> Blocks {
        super::sent::noting_roots(blocks, move |roots| self.keep_sent(roots))
    }

    async fn has_kept_pinset(&self, before: Timestamp) -> Result<bool, ClusterError> {
        self.has_kept(before)
    }
}

#[async_trait]
impl Reports for MainCluster {
    fn check_ready(&self) -> Result<(), ClusterError> {
        self.pin_log.check_identity()?;
        self.parts.store.check_intact()?;
        if self.parts.consensus.leadership() == Leadership::Electing {
            return Err(ClusterError::NotReady(
                "the cluster has no leader at the moment: see `ipfs-cluster-ctl peers ls`",
            ));
        }
        if !*self.ready.borrow() {
            return Err(ClusterError::NotReady("waiting for the pinset and the IPFS daemon"));
        }
        if !self.daemon_answers.load(Ordering::Relaxed) {
            return Err(ClusterError::NotReady("the IPFS daemon does not answer"));
        }
        if self.is_receiving_pinset() {
            return Err(ClusterError::NotReady("the pinset is still being received from the other peers"));
        }
        // Looks up any CID, which fails if the datastore does. This is cheap, however large the pinset is.
        self.state.contains(&Cid(Default::default()))?;
        Ok(())
    }

    async fn check_serving(&self) -> Result<(), ClusterError> {
        // Anybody can ask, so the answers of this time share a sync.
        const WRITE_AGE: std::time::Duration = std::time::Duration::from_secs(1);
        // First, because a raft peer with a full disk also has no leader.
        self.health.check_stores_changes(WRITE_AGE).await?;
        self.check_ready()?;
        self.check_has_any_pinset()
    }

    fn check_pinset(&self) -> Result<(), ClusterError> {
        self.check_ready()?;
        if self.health.lacks_import()? && self.known_members().is_empty() {
            return Err(ClusterError::NotReady(crate::first_pinset::NOT_IMPORTED));
        }
        if self.lacks_pinset() { Err(ClusterError::NotReady(super::readiness::LACKS_PINSET)) } else { Ok(()) }
    }

    async fn catch_up(&self) -> Result<(), ClusterError> {
        self.await_missed_changes().await
    }

    async fn catch_up_with_all(&self) -> Result<(), ClusterError> {
        self.await_missed_changes().await?;
        if GcRoots::update_settings(self).await { Ok(()) } else { Err(ClusterError::NotReady(super::missed::NOT_ALL)) }
    }

    async fn clock_ahead_secs(&self) -> Result<u64, ClusterError> {
        Ok(self.clock_ahead(&self.roster.voters().await?).as_secs())
    }

    async fn take_changes(&self, member: PeerId) -> Result<bool, ClusterError> {
        self.store_changes_of(member).await
    }

    fn met_members(&self) -> Vec<(PeerId, String)> {
        self.roster.met()
    }

    fn met_addresses(&self) -> Vec<Multiaddr> {
        self.roster.met().iter().flat_map(|(peer, _)| self.known_addresses(peer)).collect()
    }

    fn awaited_members(&self) -> Vec<PeerId> {
        self.awaited.lock().iter().flat_map(|peers| peers.iter().copied().chain([self.parts.rpc.me()])).collect()
    }

    async fn diagnosis(self: Arc<Self>) -> Result<Diagnosis, ClusterError> {
        self.wait_for_metrics().await?;
        self.learn_members_of_each(self.reached_members().await?).await;
        self.health.report().await
    }

    async fn own_problems(&self) -> Result<Vec<Problem>, ClusterError> {
        let workers = self.tasks.get().map(|tasks| tasks.workers().clone()).unwrap_or_default();
        let mut problems =
            self.health.own_problems(self.pin_log.check_trusted().and_then(|()| self.check_ready()), &workers).await;
        problems.extend(self.removal_conflict());
        problems.extend(self.pinset_problem());
        problems.extend(self.replaced_problem().await);
        Ok(problems)
    }

    async fn copies(&self) -> Result<BelowMinimum, ClusterError> {
        self.health.count_copies().await
    }

    fn indexes(&self) -> Result<IndexProgress, ClusterError> {
        Ok(self.index_progress()?)
    }

    async fn connect_graph(&self) -> Result<ConnectGraph, ClusterError> {
        self.draw_graph().await
    }

    fn bandwidth(&self) -> BandwidthByProtocol {
        self.traffic()
    }

    fn alerts(&self) -> Vec<Alert> {
        self.alerts.lock().iter().cloned().collect()
    }
}

#[async_trait]
impl GcRoots for MainCluster {
    fn roots(self: Arc<Self>) -> PageStream<Cid, ClusterError> {
        self.gc_roots(BTreeSet::new())
    }

    fn roots_without(self: Arc<Self>, given_up: BTreeSet<Cid>) -> PageStream<Cid, ClusterError> {
        self.gc_roots(given_up)
    }

    async fn give_up(&self) -> Result<BTreeSet<Cid>, ClusterError> {
        self.give_up_partial_copies().await
    }

    async fn update_settings(&self) -> bool {
        if self.config.follower_mode {
            return self.has_changes_of_a_member().await;
        }
        !self.lacks_pinset() && self.has_acknowledged_changes().await && self.load_settings().is_ok()
    }

    async fn update_removals(&self) -> bool {
        self.have_all_announced().await && self.update_settings().await
    }

    fn trash_retention(&self) -> Duration {
        self.feed.trash_retention()
    }

    async fn has_pinset_from(&self, time: Timestamp) -> Result<bool, ClusterError> {
        // It makes no pins, and the members need not compare their pinsets with it.
        if self.parts.tracker.is_limited() {
            return Ok(!self.lacks_pinset() && !self.state.is_empty()?);
        }
        let is_back = self.has_lost_updates_again()?
            && self.is_pinset_back(time).await?
            && self.has_changes_of_all().await?
            && !self.can_have_any_orphans().await?;
        if is_back {
            self.keep_forgotten_copies().await?;
        }
        Ok(is_back)
    }
}
