//! The status of pins at all peers, and retrying failed pins.

use super::MainCluster;
use super::merge::Merge;
use crate::census::{Question, all_of};
use cluster_component::PageStream;
use cluster_component::errors::ClusterError;
use cluster_component::ports::in_time;
use cluster_component::rpc::{
    Cluster as ClusterRpc, PinTracker as TrackerRpc, RpcError, RpcErrorKind, Target, UnaryMethod,
};
use cluster_core::allocate::facts::Reach;
use cluster_types::copies::PeerCopy;
use cluster_types::{Cid, GlobalPinInfo, PeerId, Pin, PinInfo, PinInfoShort, PinType, Timestamp, TrackerStatus};
use futures::StreamExt;
use futures::future::join_all;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// The timeout for a peer that is asked about one pin.
pub(super) const ITEM_TIMEOUT: Duration = Duration::from_secs(15);

/// How long the status of one pin waits for acknowledged changes.
const SYNCED_WITHIN: Duration = Duration::from_secs(1);

/// A peer, and the status of pins there.
type Listed = (PeerId, PageStream<PinInfo, RpcError>);

impl MainCluster {
    /// The members to ask: all of them; in follower mode only this peer.
    pub(super) async fn asked(&self) -> Result<BTreeSet<PeerId>, ClusterError> {
        if self.config.follower_mode {
            return Ok(BTreeSet::from([self.parts.rpc.me()]));
        }
        Ok(self.parts.consensus.peers().await?)
    }

    /// Whether all members that the cluster relies on answer, and have a daemon that does. Only then does it mean something
    /// that none of them reports a copy, or an error.
    pub(super) async fn do_all_answer(&self) -> Result<bool, ClusterError> {
        let facts = self.roster.facts_of_present().await?;
        let mut members = self.roster.voters().await?;
        members.extend(self.roster.allocated()?);
        members.retain(|peer| !self.parts.consensus.has_left(peer));
        let is_up = |peer| facts.of(peer).reach == Reach::Up && !self.parts.rpc.is_silent(peer);
        Ok(members.iter().all(is_up) && self.census.answering(members.clone()).await == members)
    }

    /// Asks the peers that hold a pin. `M` is `Status`, or `Recover`, which also returns the status.
    pub(super) async fn ask_about<M>(&self, cid: &Cid) -> Result<GlobalPinInfo, ClusterError>
    where
        M: UnaryMethod<Req = Cid, Resp = PinInfo>,
    {
        // With raft, a change is acknowledged before this peer has it. Without a leader, a status is needed most.
        let synced = in_time(&*self.parts.clock, SYNCED_WITHIN, self.parts.consensus.wait_for_sync()).await;
        let members = self.asked().await?;
        let now = self.parts.clock.now().wall;
        let Some(pin) = self.stored_pin(*cid).await? else { return self.ask_about_gone::<M>(cid, &members, now).await };
        let mut global = GlobalPinInfo { cid: Some(*cid), name: pin.options.name.clone(), ..GlobalPinInfo::default() };
        // A follower asks only itself, whichever peers hold the content.
        let (holders, others): (BTreeSet<PeerId>, BTreeSet<PeerId>) =
            match pin.is_everywhere() || pin.allocations.is_empty() || self.config.follower_mode {
                true => (members, BTreeSet::new()),
                false => (pin.allocations.iter().copied().collect(), members),
            };
        for peer in others.difference(&holders) {
            global.add(self.entry(&pin, *peer, TrackerStatus::REMOTE, now, ""));
        }
        // The change that this peer lacks can have made the pin recursive.
        let is_stale = synced != Some(Ok(())) && pin.kind == PinType::Data && pin.max_depth == 0;
        for (peer, answer) in join_all(holders.iter().map(|peer| self.ask_holder::<M>(*peer, &pin, is_stale))).await {
            match answer {
                Ok(info) => global.add(info),
                Err(error) if error.kind == RpcErrorKind::Unauthorized => {}
                Err(error) => global.add(self.entry(&pin, peer, TrackerStatus::CLUSTER_ERROR, now, &error.message)),
            }
        }
        Ok(global)
    }

    /// The status of a CID that is not in the pinset: unpinned at every peer. Only this peer is asked, since it may
    /// still have to unpin the CID.
    async fn ask_about_gone<M>(
        &self,
        cid: &Cid,
        members: &BTreeSet<PeerId>,
        now: Timestamp,
    ) -> Result<GlobalPinInfo, ClusterError>
    where
        M: UnaryMethod<Req = Cid, Resp = PinInfo>,
    {
        let me = self.parts.rpc.me();
        let gone = Pin { timestamp: now, ..Pin::new(*cid, Default::default()) };
        let mut global = GlobalPinInfo::default();
        for peer in members {
            let entry = self.entry(&gone, *peer, TrackerStatus::UNPINNED, now, "");
            let own = if *peer == me {
                self.in_item_time(self.parts.rpc.call::<M>(Target::Peer(me), *cid)).await.ok()
            } else {
                None
            };
            let short = own.filter(|own| own.status.status != TrackerStatus::UNDEFINED).map(|own| own.status);
            global.add(PinInfo { status: short.unwrap_or_else(|| entry.status.clone()), ..entry });
        }
        Ok(global)
    }

    /// At a holder that has another version of the pin, this one is still queued.
    async fn ask_holder<M>(&self, peer: PeerId, pin: &Pin, is_stale: bool) -> (PeerId, Result<PinInfo, RpcError>)
    where
        M: UnaryMethod<Req = Cid, Resp = PinInfo>,
    {
        let asking = async {
            let versions = self.census.versions(&self.parts.rpc, peer, &[pin.cid]).await;
            let info = self.parts.rpc.call::<M>(Target::Peer(peer), pin.cid).await?;
            let is_other = is_stale || versions.map_or(true, |all| all.iter().any(|it| it.or_by(&info, pin).differ()));
            let is_done = info.status.status.intersects(TrackerStatus::PINNED | TrackerStatus::SHARDED);
            let is_queued = is_other && is_done || is_remote_by_earlier_pin(&info, pin);
            let now = self.parts.clock.now().wall;
            Ok(if is_queued { self.entry(pin, peer, TrackerStatus::PIN_QUEUED, now, "") } else { info })
        };
        (peer, self.in_item_time(asking).await)
    }

    async fn in_item_time(&self, asking: impl Future<Output = Result<PinInfo, RpcError>>) -> Result<PinInfo, RpcError> {
        in_time(&*self.parts.clock, ITEM_TIMEOUT, asking).await.unwrap_or_else(|| Err(super::late()))
    }

    /// The copies at the peers that should hold a pin.
    pub(super) async fn copies_of(&self, pin: &Pin) -> Result<Vec<PeerCopy>, ClusterError> {
        let is_for_all = pin.is_everywhere() || pin.allocations.is_empty();
        let peers = if is_for_all { self.asked().await? } else { pin.allocations.iter().copied().collect() };
        Ok(self.census.take(Question::Status, all_of(&peers, &[pin.cid])).await.of(&pin.cid).to_vec())
    }

    /// The status of a pin at another peer, if that peer is not asked or does not answer.
    pub(super) fn entry(&self, pin: &Pin, peer: PeerId, status: TrackerStatus, now: Timestamp, error: &str) -> PinInfo {
        with_status(pin, peer, PinInfoShort { error: error.to_owned(), ..self.status_at(peer, status, now) })
    }

    /// The part of an [entry](Self::entry) that is the same for all pins.
    pub(super) fn status_at(&self, peer: PeerId, status: TrackerStatus, now: Timestamp) -> PinInfoShort {
        let daemon = self.daemon_of(&peer);
        PinInfoShort {
            peername: self.roster.name_of(&peer).into(),
            ipfs_peer_id: daemon.id,
            ipfs_peer_addresses: daemon.addresses.into(),
            status,
            timestamp: now,
            error: String::new(),
            attempt_count: 0,
            priority_pin: false,
            progress: None,
            retry_at: None,
        }
    }

    /// Retries a pin at this peer. Of a sharded pin, this retries the cluster DAG and all shards. The DAG is first,
    /// because it lists the shards.
    // As go: cluster.go, RecoverLocal.
    pub(super) async fn recover_here(&self, cid: &Cid) -> Result<PinInfo, ClusterError> {
        let recover = |cid| self.parts.rpc.call::<TrackerRpc::Recover>(Target::Local, cid);
        if let Some(Pin { kind: PinType::Meta, reference: Some(top), .. }) = self.state.get(cid)? {
            recover(top).await?;
            for shard in self.sharding.shards_in(&top).await? {
                recover(shard).await?;
            }
        }
        Ok(recover(*cid).await?)
    }

    /// The status of all pins, merged from the streams of all members.
    pub(super) fn list_status(self: Arc<Self>, filter: TrackerStatus) -> PageStream<GlobalPinInfo, ClusterError> {
        let open = move |this: &Self, peer| this.parts.rpc.stream::<TrackerRpc::StatusAll>(Target::Peer(peer), filter);
        self.merged(open, filter, move |merge| merge.of_statuses(filter))
    }

    pub(super) fn list_recovered(self: Arc<Self>) -> PageStream<GlobalPinInfo, ClusterError> {
        let open = |this: &Self, peer| this.parts.rpc.stream::<ClusterRpc::RecoverAllLocal>(Target::Peer(peer), ());
        self.merged(open, TrackerStatus::ERROR, |merge| merge)
    }

    /// The pins that are allocated to peers which are neither present nor asked, as one list for each of these peers.
    /// Otherwise a list would not show that an allocated peer does not answer.
    fn held_by_absent(
        self: &Arc<Self>,
        asked: &BTreeSet<PeerId>,
        filter: TrackerStatus,
    ) -> Result<Vec<Listed>, ClusterError> {
        if !TrackerStatus::CLUSTER_ERROR.matches(filter) || self.config.follower_mode {
            return Ok(Vec::new());
        }
        let mut absent = self.roster.allocated()?;
        absent.retain(|peer| !asked.contains(peer));
        Ok(absent.into_iter().map(|peer| (peer, self.held_by_missing(peer))).collect())
    }

    /// The pins that are allocated to a peer, as errors.
    pub(super) fn held_by_missing(self: &Arc<Self>, peer: PeerId) -> PageStream<PinInfo, RpcError> {
        let (this, now) = (Arc::clone(self), self.parts.clock.now().wall);
        let entry = move |pin: Pin| {
            let error = "the peer that should hold the pin is missing: start it, or remove it from the cluster";
            this.entry(&pin, peer, TrackerStatus::CLUSTER_ERROR, now, error)
        };
        let pins = Arc::clone(&self.state).placed(Arc::new(move |placement| placement.peers.contains(&peer)));
        pins.map(move |page| Ok(page?.into_iter().map(&entry).collect())).boxed()
    }

    fn merged(
        self: Arc<Self>,
        open: impl Fn(&Self, PeerId) -> PageStream<PinInfo, RpcError> + Send + 'static,
        filter: TrackerStatus,
        prepare: impl FnOnce(Merge) -> Merge + Send + 'static,
    ) -> PageStream<GlobalPinInfo, ClusterError> {
        let merge = async move {
            let mut members = self.asked().await?;
            let mut absent = self.held_by_absent(&members, filter)?;
            // Just after a start, a member can be absent only because this peer has not heard from it yet.
            if !absent.is_empty() {
                self.wait_for_metrics().await?;
                members = self.asked().await?;
                absent = self.held_by_absent(&members, filter)?;
            }
            let sources = members.into_iter().map(|peer| (peer, open(&self, peer))).collect();
            Ok::<_, ClusterError>(prepare(Merge::new(self, sources)).with(absent).pages().await)
        };
        futures::TryStreamExt::try_flatten(futures::stream::once(merge)).boxed()
    }
}

/// Whether a peer that should hold the pin reports `remote` because it still has other allocations for it.
fn is_remote_by_earlier_pin(info: &PinInfo, pin: &Pin) -> bool {
    let has_others = info.allocations.as_ref().is_some_and(|theirs| *theirs != pin.allocations);
    info.status.status == TrackerStatus::REMOTE && has_others && info.created <= pin.timestamp
}

pub(super) fn with_status(pin: &Pin, peer: PeerId, status: PinInfoShort) -> PinInfo {
    PinInfo {
        cid: pin.cid,
        name: pin.options.name.clone(),
        peer,
        allocations: Some(pin.allocations.clone()),
        origins: pin.options.origins.clone(),
        created: pin.timestamp,
        metadata: pin.options.metadata.clone(),
        status,
    }
}
