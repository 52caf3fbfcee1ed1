//! Asks other peers whether they run, and what they have of some pins. Nothing is read or hashed for these answers, so
//! they guide plans and reports, but never allow a peer to give up a copy.

use super::Planner;
use cluster_component::PageStream;
use cluster_component::errors::ClusterError;
use cluster_component::ports::in_time;
use cluster_component::rpc::{Cluster as ClusterRpc, PinTracker as TrackerRpc, RpcError, RpcErrorKind, Target};
use cluster_component::tasks::blocking;
use cluster_core::pinset::leaving::is_kept;
use cluster_types::integrity::KEPT_DAMAGED;
use cluster_types::{Cid, PeerId, Pin, PinInfo, PinInfoShort, TrackerStatus};
use futures::{StreamExt, TryStreamExt, stream};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// How long a peer can take to answer a call, before it counts as silent.
pub(super) const CALL_TIMEOUT: Duration = Duration::from_secs(10);

/// How many pins one call asks about. The peer asks its daemon about each that it holds.
const PINS_AT_ONCE: usize = 256;

/// How many calls run at the same time.
const CALLS_AT_ONCE: usize = 16;

/// The statuses of a peer that should have a copy, and may have none.
const LACKING: TrackerStatus = TrackerStatus(
    TrackerStatus::PIN_QUEUED.0
        | TrackerStatus::PINNING.0
        | TrackerStatus::PIN_ERROR.0
        | TrackerStatus::UNEXPECTEDLY_UNPINNED.0
        | TrackerStatus::CLUSTER_ERROR.0,
);

/// The statuses of pins, by CID and by peer.
#[derive(Debug, Default)]
pub(crate) struct Survey(BTreeMap<Cid, BTreeMap<PeerId, PinInfoShort>>);

impl Survey {
    pub(crate) fn of(&self, cid: &Cid) -> impl Iterator<Item = (&PeerId, &PinInfoShort)> {
        self.0.get(cid).into_iter().flatten()
    }

    /// The peers that have all of a pin, also those that keep it only until others have it.
    pub(crate) fn holders(&self, cid: &Cid) -> impl Iterator<Item = &PeerId> {
        let keeps = |at: &PinInfoShort| is_kept(at.status, &at.error) && !at.error.starts_with(KEPT_DAMAGED);
        self.of(cid).filter(move |(_, at)| at.status == TrackerStatus::PINNED || keeps(at)).map(|(peer, _)| peer)
    }

    /// Whether a peer has said that it has all of a pin. One that has not heard of the pin does not.
    pub(crate) fn is_pinned_at(&self, cid: &Cid, peer: &PeerId) -> bool {
        self.0.get(cid).and_then(|peers| peers.get(peer)).is_some_and(|at| at.status == TrackerStatus::PINNED)
    }

    /// Whether a former holder has only a damaged copy.
    pub(crate) fn is_kept_damaged(&self, cid: &Cid) -> bool {
        self.of(cid).any(|(_, at)| at.error.starts_with(KEPT_DAMAGED))
    }

    /// The size of a pin; 0 if no peer knows it.
    pub(crate) fn bytes(&self, cid: &Cid) -> u64 {
        let complete = self.of(cid).filter(|(_, at)| at.status == TrackerStatus::PINNED);
        complete.filter_map(|(_, at)| at.progress).map(|size| size.bytes).max().unwrap_or(0)
    }
}

impl Planner {
    /// Asks these peers about these pins. Those that do not answer are removed from `peers`.
    pub(crate) async fn survey(&self, peers: &mut BTreeSet<PeerId>, cids: &[Cid]) -> Survey {
        let mut survey = Survey::default();
        for cids in cids.chunks(PINS_AT_ONCE) {
            let ask = |peer: PeerId| async move { (peer, self.statuses(peer, cids).await) };
            let answers: Vec<_> = stream::iter(peers.clone()).map(ask).buffered(CALLS_AT_ONCE).collect().await;
            for (peer, answer) in answers {
                match answer {
                    Some(infos) => infos.into_iter().for_each(|info| {
                        survey.0.entry(info.cid).or_default().insert(peer, info.status);
                    }),
                    None => drop(peers.remove(&peer)),
                }
            }
        }
        survey
    }

    /// The same for a report, which does not wait for peers that have just failed to answer.
    pub(crate) async fn quick_survey(&self, peers: &mut BTreeSet<PeerId>, cids: &[Cid]) -> Survey {
        peers.retain(|peer| !self.rpc.is_silent(peer));
        self.survey(peers, cids).await
    }

    /// `None`: the peer does not answer. One that refuses to is running, and reports nothing.
    async fn statuses(&self, peer: PeerId, cids: &[Cid]) -> Option<Vec<PinInfo>> {
        let asking = async {
            match self.rpc.call::<TrackerRpc::Statuses>(Target::Peer(peer), cids.to_vec()).await {
                // Peers of the reference, and earlier versions, answer about one CID at a time.
                Err(error) if error.kind != RpcErrorKind::Unreachable => {
                    let ask = |cid: Cid| self.rpc.call::<TrackerRpc::Status>(Target::Peer(peer), cid);
                    stream::iter(cids.to_vec()).map(ask).buffered(CALLS_AT_ONCE).try_collect().await
                }
                answer => answer,
            }
        };
        let answer: Result<_, RpcError> = in_time(&*self.clock, CALL_TIMEOUT, asking).await?;
        answer.map_or_else(|error| (error.kind != RpcErrorKind::Unreachable).then(Vec::new), Some)
    }

    /// The pins of which a peer has no copy yet. If another peer does not list them in time, all its pins count.
    pub(crate) fn lacking_at(self: Arc<Self>, peer: PeerId) -> PageStream<Pin, ClusterError> {
        if self.rpc.is_silent(&peer) {
            return self.pins_of(peer).err_into().boxed();
        }
        let statuses = self.rpc.stream::<TrackerRpc::StatusAll>(Target::Peer(peer), LACKING);
        let pages = stream::unfold(Some((self, statuses)), move |list| async move {
            let (this, mut statuses) = list?;
            let is_own = peer == this.rpc.me();
            let page = match in_time(&*this.clock, (!is_own).then_some(CALL_TIMEOUT), statuses.next()).await {
                Some(None) => return None,
                Some(Some(Ok(page))) => page,
                Some(Some(Err(error))) if is_own => return Some((stream::iter([Err(error.into())]).boxed(), None)),
                _ => return Some((this.pins_of(peer).err_into().boxed(), None)),
            };
            let pins: Result<Vec<Pin>, _> =
                blocking(|| page.iter().filter_map(|info| this.state.get(&info.cid).transpose()).collect());
            Some((stream::iter([pins]).err_into::<ClusterError>().boxed(), Some((this, statuses))))
        });
        pages.flatten().boxed()
    }

    /// Whether a peer answers a call. Refusing the call counts as an answer.
    pub(crate) async fn answers(&self, peer: &PeerId) -> bool {
        let asking = self.rpc.call::<ClusterRpc::Version>(Target::Peer(*peer), ());
        match in_time(&*self.clock, CALL_TIMEOUT, asking).await {
            Some(Ok(_)) => true,
            Some(Err(error)) => error.kind == RpcErrorKind::Unauthorized,
            None => false,
        }
    }

    /// Those of these peers that answer a call.
    pub(crate) async fn answering(&self, peers: BTreeSet<PeerId>) -> BTreeSet<PeerId> {
        let ask = |peer: PeerId| async move { self.answers(&peer).await.then_some(peer) };
        stream::iter(peers).map(ask).buffered(CALLS_AT_ONCE).filter_map(std::future::ready).collect().await
    }
}
