//! Implements the interfaces of the main component. Read it as a table of contents: most methods only call the one, in
//! a file next to this one, that does the work.

use super::beat::Beat;
use super::{MainCluster, VERSION};
use async_trait::async_trait;
use cluster_component::PageStream;
use cluster_component::component::{Accounts, BlockLease, Cluster, Component, Leadership};
use cluster_component::errors::{ClusterError, StartError};
use cluster_component::rpc::PinTracker as TrackerRpc;
use cluster_component::tasks::TaskScope;
use cluster_types::event::{FeedRequest, UserEvent};
use cluster_types::health::BelowMinimum;
use cluster_types::integrity::CopyCheck;
use cluster_types::pin_change::PinChange;
use cluster_types::rebalance::{Rebalance, RebalanceOrder};
use cluster_types::search::{IndexProgress, PinQuery};
use cluster_types::{
    Alert, BandwidthByProtocol, Cid, ClusterHealth, ConnectGraph, DrainOrder, DrainProgress, Explanation,
    GlobalPinInfo, GlobalRepoGc, IpfsId, Multiaddr, Owner, PeerId, PeerInfo, Pin, PinInfo, PinOptions, Purpose, RepoGc,
    Requests, StateEntry, TrackerStatus,
};
use futures::StreamExt;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

#[async_trait]
impl Component for MainCluster {
    async fn start(self: Arc<Self>, tasks: &TaskScope) -> Result<(), StartError> {
        if self.parts.informers.is_empty() {
            return Err(StartError { component: "cluster", reason: "no informers are passed".into() });
        }
        let loaded = self.resume_drain().and_then(|()| self.roster.load());
        loaded.map_err(|error| StartError { component: "cluster", reason: error.to_string() })?;
        let _first_start = self.tasks.set(tasks.clone());
        self.expect_metrics();
        self.report_addresses();
        tasks.spawn_until_stopped("cluster-ready", Arc::clone(&self).become_ready());
        tasks.spawn_until_stopped("cluster-consensus", Arc::clone(&self).watch_consensus());
        let beat = Beat { start: self.parts.clock.now().mono, interval: self.config.monitor_ping_interval.get() };
        tasks.spawn_until_stopped("cluster-ping", Arc::clone(&self).keep_pinging(beat));
        for informer in &self.parts.informers {
            tasks.spawn_until_stopped("cluster-inform", Arc::clone(&self).keep_informing(Arc::clone(informer), beat));
        }
        tasks.spawn_until_stopped("cluster-expire", Arc::clone(&self).keep_expiring());
        self.followed.start(tasks);
        self.start_recovery(tasks);
        self.planner.start_repairs(tasks);
        self.start_watching_members(tasks);
        let record = tasks.workers().add("cluster-drain", &self.parts.clock);
        tasks.spawn_until_stopped("cluster-drain", Arc::clone(&self).keep_draining(record));
        self.start_replacements(tasks);
        tasks.spawn_until_stopped("cluster-newcomers", Arc::clone(&self).greet_newcomers());
        tasks.spawn_until_stopped("cluster-joined", Arc::clone(&self).settle_in());
        tasks.spawn_until_stopped("cluster-membership", Arc::clone(&self).watch_membership());
        self.start_index_build(tasks);
        self.feed.start(tasks);
        if self.feed.is_open() {
            self.sizes.start(tasks);
        }
        tasks.spawn_until_stopped("cluster-alerts", self.collect_alerts());
        Ok(())
    }

    async fn shutdown(&self) {
        // Members that joined since the last periodic write must count as missing after a restart too.
        if let Err(error) = self.roster.remember().await {
            tracing::warn!(%error, "cannot store the members");
        }
        self.leave().await;
    }
}

#[async_trait]
impl Cluster for MainCluster {
    async fn id(&self) -> PeerInfo {
        self.peer_info().await
    }

    fn version(&self) -> String {
        VERSION.to_owned()
    }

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
        if self.parts.consensus.is_catching_up() {
            return Err(ClusterError::NotReady("the pinset is still being received from the other peers"));
        }
        // Looks up any CID, which fails if the datastore does. This is cheap, however large the pinset is.
        self.state.contains(&Cid(Default::default()))?;
        Ok(())
    }

    fn peers(self: Arc<Self>) -> PageStream<PeerInfo, ClusterError> {
        self.list_peers()
    }

    async fn pin(&self, cid: Cid, options: PinOptions) -> Result<Pin, ClusterError> {
        self.log_pin(Pin::new(cid, options)).await
    }

    async fn pin_object(&self, pin: Pin) -> Result<Pin, ClusterError> {
        self.log_pin(pin).await
    }

    async fn pin_path(&self, path: &str, options: PinOptions) -> Result<Pin, ClusterError> {
        self.followed.resolve_and_pin(path, options).await
    }

    async fn pin_set(&self, cid: Cid, change: PinChange) -> Result<Pin, ClusterError> {
        self.log_change(cid, &change, None).await
    }

    fn accounts(self: Arc<Self>) -> Result<Arc<dyn Accounts>, ClusterError> {
        Ok(self)
    }

    async fn unpin(&self, cid: &Cid) -> Result<Pin, ClusterError> {
        self.log_unpin(cid).await
    }

    async fn unpin_path(&self, path: &str) -> Result<Pin, ClusterError> {
        self.followed.resolve_and_unpin(path).await
    }

    async fn pin_get(&self, cid: &Cid) -> Result<Pin, ClusterError> {
        self.stored_pin(*cid).await?.ok_or(ClusterError::NotPinned)
    }

    fn pins(self: Arc<Self>) -> PageStream<Pin, ClusterError> {
        Arc::clone(&self.state).list().map(|page| Ok(page?)).boxed()
    }

    async fn request(&self, owner: Owner, pin: Pin, purpose: Purpose) -> Result<Pin, ClusterError> {
        self.log_request(&owner, pin, purpose).await
    }

    async fn withdraw(&self, cid: Cid, owners: Vec<Owner>) -> Result<(), ClusterError> {
        self.log_withdrawal(cid, |owner, _| owners.contains(owner)).await
    }

    async fn requests(&self, cid: Cid) -> Result<Requests, ClusterError> {
        self.stored_requests(cid).await
    }

    fn overlaps(&self, user: &Owner) -> Vec<Cid> {
        self.overlaps.lock().of(user)
    }

    fn export(self: Arc<Self>) -> PageStream<StateEntry, ClusterError> {
        self.list_entries()
    }

    fn search(self: Arc<Self>, query: PinQuery) -> PageStream<Pin, ClusterError> {
        self.find_pins(query)
    }

    async fn count(&self, query: PinQuery) -> Result<u64, ClusterError> {
        self.count_pins(query).await
    }

    fn indexes(&self) -> Result<IndexProgress, ClusterError> {
        Ok(self.index_progress()?)
    }

    fn changes(self: Arc<Self>, request: FeedRequest) -> PageStream<UserEvent, ClusterError> {
        Arc::clone(&self.feed).read(request, None)
    }

    async fn block_allocate(&self, pin: Pin) -> Result<Vec<PeerId>, ClusterError> {
        self.allocate_blocks(pin).await
    }

    async fn status(&self, cid: &Cid) -> Result<GlobalPinInfo, ClusterError> {
        self.ask_about::<TrackerRpc::Status>(cid).await
    }

    async fn explain(&self, cid: Cid) -> Result<Explanation, ClusterError> {
        self.explain_pin(cid).await
    }

    fn status_all(self: Arc<Self>, filter: TrackerStatus) -> PageStream<GlobalPinInfo, ClusterError> {
        self.list_status(filter)
    }

    async fn recover(&self, cid: &Cid) -> Result<GlobalPinInfo, ClusterError> {
        self.ask_about::<TrackerRpc::Recover>(cid).await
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

    fn spared(self: Arc<Self>) -> PageStream<Cid, ClusterError> {
        self.list_spared()
    }

    async fn has_pinset_from(&self, time: cluster_types::Timestamp) -> Result<bool, ClusterError> {
        self.is_pinset_back(time).await
    }

    async fn pin_sharded(&self, root: Pin, exported: &BTreeMap<Cid, Pin>) -> Result<Vec<Cid>, ClusterError> {
        Ok(self.log_sharded(root, exported).await?.1)
    }

    async fn shards(&self, root: Cid) -> Result<Vec<Pin>, ClusterError> {
        self.shards_of(root).await
    }

    async fn pin_successor(&self, old: Cid, pin: Pin) -> Result<Pin, ClusterError> {
        self.log_replacement(pin, Purpose::Successor(old)).await
    }

    async fn repo_gc(&self) -> Result<GlobalRepoGc, ClusterError> {
        self.gc_everywhere().await
    }

    async fn repo_gc_local(&self) -> Result<RepoGc, ClusterError> {
        self.gc_here().await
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

    async fn health(self: Arc<Self>) -> Result<ClusterHealth, ClusterError> {
        self.wait_for_metrics().await?;
        self.health.report().await
    }

    async fn rebalance(self: Arc<Self>, order: RebalanceOrder) -> Result<Rebalance, ClusterError> {
        self.pin_log.refuse_if_follower()?;
        let (pinned, tasks) = (Arc::clone(&self).list_status(TrackerStatus::PINNED), self.tasks.get());
        Arc::clone(&self.planner).rebalance(order, pinned, tasks.ok_or(ClusterError::Shutdown)?).await
    }

    async fn copies(&self) -> Result<BelowMinimum, ClusterError> {
        self.health.count_copies().await
    }

    fn receiving(&self) -> BlockLease {
        Box::new(self.own_drain.uploads.begin(Arc::clone(&self.parts.clock)))
    }

    async fn peer_drain(&self, peer: PeerId, order: Option<DrainOrder>) -> Result<DrainProgress, ClusterError> {
        Ok(self.drain_member(peer, order).await?)
    }

    async fn join(&self, address: &Multiaddr) -> Result<(), ClusterError> {
        self.join_at(address).await
    }

    async fn connect_graph(&self) -> Result<ConnectGraph, ClusterError> {
        self.draw_graph().await
    }

    fn bandwidth(&self) -> BandwidthByProtocol {
        self.traffic()
    }

    fn alerts(&self) -> Vec<Alert> {
        self.kept_alerts()
    }

    fn ipfs_id_of(&self, peer: &PeerId) -> IpfsId {
        self.daemon_of(peer)
    }

    async fn send_metrics(&self) -> Result<(), ClusterError> {
        for informer in &self.parts.informers {
            self.inform(&**informer).await;
        }
        Ok(())
    }
}
