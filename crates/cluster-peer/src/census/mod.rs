//! Asks peers whether they run, and what they have of some pins. The states and their count are in
//! `cluster_types::copies`, and the calls in `asking` and `versions`. `links` asks about single blocks,
//! and `stores` whether a peer can be believed.

mod asking;
mod damaged;
pub(crate) mod links;
pub(crate) mod stores;
mod versions;

use cluster_component::component::{Consensus, IpfsConnector, PeerMonitor, StateRead};
use cluster_component::ports::{Clock, in_time};
use cluster_component::rpc::{Cluster as ClusterRpc, Rpc, RpcErrorKind, Target};
use cluster_core::allocate::facts::Facts;
use cluster_core::pinset::leaving::{is_worth_checking, may_leave};
use cluster_types::copies::{self, CopyState, Counting, PeerCopy};
use cluster_types::{Cid, PeerId, Pin, Placement};
use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt, stream};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// How long a peer can take to answer a call for a plan or a report, before it counts as silent.
pub(crate) const CALL_TIMEOUT: Duration = Duration::from_secs(10);

/// How many calls run at the same time.
const CALLS_AT_ONCE: usize = 16;

/// Asks a peer about these CIDs. There is one copy for each, in the same order.
pub type AskPeer = Arc<dyn Fn(PeerId, Vec<Cid>) -> BoxFuture<'static, Vec<PeerCopy>> + Send + Sync>;

/// What a peer is asked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Question {
    /// What its records say. It tells that to any peer.
    Status,
    /// The same, with the attempts and the times. It tells that only to peers that it trusts.
    Details,
    /// To read and hash its copies. Only this question gets [`CopyState::Confirmed`]. A repeated one causes no further
    /// reading until the pin changes, or this number, which stands for the occasion.
    Confirm(u64),
}

impl Question {
    /// Downloads that keep failing share one check, and no other question shares it.
    pub(crate) const AFTER_DOWNLOAD: Self = Self::Confirm(u64::MAX);
}

/// Asks the peers for their copies.
#[derive(Clone)]
#[allow(missing_debug_implementations)] // Its fields are trait objects that need not implement `Debug`.
pub struct Census {
    /// Calls the other peers.
    pub rpc: Rpc,
    /// The clock.
    pub clock: Arc<dyn Clock>,
    /// Knows which peers are trusted.
    pub consensus: Arc<dyn Consensus>,
    /// The pinset.
    pub state: Arc<dyn StateRead>,
    /// Knows which daemon each peer uses.
    pub monitor: Arc<dyn PeerMonitor>,
    /// The daemon of this peer.
    pub connector: Arc<dyn IpfsConnector>,
}

/// The CIDs about which each peer is asked.
pub(crate) type Asked = BTreeMap<PeerId, Vec<Cid>>;

/// Each of these peers is asked about all CIDs.
pub(crate) fn all_of<'a>(peers: impl IntoIterator<Item = &'a PeerId>, cids: &[Cid]) -> Asked {
    peers.into_iter().map(|peer| (*peer, cids.to_vec())).collect()
}

/// Each pin's allocated peers are asked about it.
pub(crate) fn holders_of<'a>(pins: impl IntoIterator<Item = &'a Pin>) -> Asked {
    let mut asked = Asked::new();
    for pin in pins {
        BTreeSet::from_iter(&pin.allocations)
            .into_iter()
            .for_each(|peer| asked.entry(*peer).or_default().push(pin.cid));
    }
    asked
}

/// The answers, by CID.
#[derive(Debug, Default)]
pub(crate) struct Tally(BTreeMap<Cid, Vec<PeerCopy>>);

impl Tally {
    /// Asks several peers at a time.
    pub(crate) async fn take<F>(asked: Asked, ask: impl Fn(PeerId, Vec<Cid>) -> F) -> Self
    where
        F: Future<Output = Vec<PeerCopy>>,
    {
        let asked = asked.into_iter().filter(|(_, cids)| !cids.is_empty());
        let calls =
            Vec::from_iter(asked.map(|(peer, cids)| ask(peer, cids.clone()).map(move |all| (peer, (cids, all)))));
        let answers: BTreeMap<_, _> = stream::iter(calls).buffer_unordered(CALLS_AT_ONCE).collect().await;
        let mut tally = Self::default();
        for (cid, copy) in answers.into_values().flat_map(|(cids, copies)| cids.into_iter().zip(copies)) {
            tally.0.entry(cid).or_default().push(copy);
        }
        tally
    }

    /// Asks the allocated peers about each pin, and to check their copies if enough have one.
    pub(crate) async fn confirm<F>(pins: &[Pin], take: impl Fn(Question, Asked) -> F) -> Self
    where
        F: Future<Output = Self>,
    {
        let mut tally = take(Question::Status, holders_of(pins)).await;
        let held = holders_of(pins.iter().filter(|pin| is_worth_checking(pin, tally.of(&pin.cid))));
        tally.0.extend(take(Question::Confirm(0), held).await.0);
        tally
    }

    /// Those of these pins whose allocated peers do not confirm enough copies, so that no other copy can go.
    pub(crate) async fn unconfirmed<F>(pins: &[Pin], take: impl Fn(Question, Asked) -> F) -> BTreeSet<Cid>
    where
        F: Future<Output = Self>,
    {
        let tally = Self::confirm(pins, take).await;
        pins.iter().filter(|pin| may_leave(pin, tally.of(&pin.cid)).is_err()).map(|pin| pin.cid).collect()
    }

    /// One for each peer that was asked, in the order of their IDs.
    pub(crate) fn of(&self, cid: &Cid) -> &[PeerCopy] {
        self.0.get(cid).map_or(&[], Vec::as_slice)
    }

    /// The size that a peer with all of the content has reported.
    pub(crate) fn size(&self, cid: &Cid) -> Option<u64> {
        Some(copies::bytes(self.of(cid))).filter(|bytes| *bytes > 0)
    }

    pub(crate) fn count(&self, cid: &Cid, counting: Counting) -> usize {
        copies::count(self.of(cid), counting)
    }
}

impl Census {
    /// For a component that asks one question only.
    #[must_use]
    pub fn asker(&self, question: Question) -> AskPeer {
        let this = Arc::new(self.clone());
        Arc::new(move |peer, cids| {
            let this = Arc::clone(&this);
            async move { this.ask(question, peer, cids).await }.boxed()
        })
    }

    pub(crate) async fn take(&self, question: Question, asked: Asked) -> Tally {
        Tally::take(asked, |peer, cids| self.ask(question, peer, cids)).await
    }

    /// Asks these peers for the details of these pins. Those that do not answer are removed from `peers`.
    pub(crate) async fn survey(&self, peers: &mut BTreeSet<PeerId>, cids: &[Cid]) -> Tally {
        let tally = self.take(Question::Details, all_of(&*peers, cids)).await;
        for silent in tally.0.values().flatten().filter(|copy| copy.state == CopyState::Silent) {
            peers.remove(&silent.peer);
        }
        tally
    }

    /// The same for a report, which does not wait for peers that have just failed to answer.
    pub(crate) async fn quick_survey(&self, peers: &mut BTreeSet<PeerId>, cids: &[Cid]) -> Tally {
        peers.retain(|peer| !self.rpc.is_silent(peer));
        self.survey(peers, cids).await
    }

    /// Those of these pins that need a copy, unless the first of their holders that are up reports one. Its list of the pins that it
    /// lacks would be no proof: that omits those which it has not received, or cannot make durable.
    pub(crate) async fn lacking_at_first_holder(&self, facts: &Facts, mut pins: Vec<Pin>) -> Vec<Pin> {
        let mut asked = Asked::new();
        pins.retain(|pin| {
            let Some(placement) = Placement::of(pin) else { return false };
            if let Some(first) = facts.holders(&placement).into_iter().find(|peer| !self.rpc.is_silent(peer)) {
                asked.entry(first).or_default().push(pin.cid);
            }
            true
        });
        let tally = self.take(Question::Status, asked).await;
        pins.retain(|pin| tally.count(&pin.cid, Counting::Readable) == 0);
        pins
    }

    /// Those of these pins of which none of these peers reports a copy.
    pub(crate) async fn without_copy(&self, mut peers: BTreeSet<PeerId>, mut cids: Vec<Cid>) -> Vec<Cid> {
        peers.retain(|peer| !self.rpc.is_silent(peer));
        // A follower that does not trust this peer gives no details.
        let survey = self.take(Question::Status, all_of(&peers, &cids)).await;
        cids.retain(|cid| survey.count(cid, Counting::Readable) == 0);
        cids
    }

    /// Whether a peer answers a call. Refusing the call counts as an answer.
    pub(crate) async fn answers(&self, peer: &PeerId) -> bool {
        let rpc = self.rpc.patient();
        let asking = rpc.call::<ClusterRpc::Version>(Target::Peer(*peer), ());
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
