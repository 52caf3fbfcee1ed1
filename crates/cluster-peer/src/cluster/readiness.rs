//! What a peer needs from the other members before it is ready, and before it gives up content. One that has just started
//! has heard nothing, which does not mean that there is nothing to hear. So it asks the peers that it knows.

use super::{MainCluster, Parts};
use cluster_component::backoff::Backoff;
use cluster_component::component::Leadership;
use cluster_component::errors::ClusterError;
use cluster_component::ports::{in_time, sleep};
use cluster_component::rpc::{Cluster as ClusterRpc, PinTracker as TrackerRpc, RpcError, Target};
use cluster_component::tasks::blocking;
use cluster_core::pinset::arrival::{Arrival, Witness};
use cluster_types::store::{StoredValue, Table};
use cluster_types::{Multiaddr, PeerId, PinsetDigest, TrackerStatus};
use futures::future::join_all;
use futures::{StreamExt, TryStreamExt, stream};
use multiaddr::Protocol;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// Exists from a start without pins until the pinset is complete, so that a pin and a restart do not end the wait.
const AWAITED: StoredValue<bool> = StoredValue::new(Table::Peer, b"pinset-awaited");

/// The most peers that are asked. A public cluster has thousands.
const ASKED_MAX: usize = 16;

/// A peer that does not answer in this time counts as down.
const ANSWER_MAX: Duration = Duration::from_secs(3);

/// How often this peer looks whether what it has heard of is here.
const LOOK_EVERY: Duration = Duration::from_millis(50);

/// The pauses between two questions to the members.
const PAUSES: Backoff = Backoff::new(LOOK_EVERY, Duration::from_secs(3));

/// The reference announces its pins at least so often.
const ANNOUNCED_WITHIN: Duration = Duration::from_secs(130);

/// How many pins of a peer of the reference are looked up here.
const SAMPLE: usize = 1_000;

/// Why a peer neither collects garbage nor ends a drain.
pub(super) const LACKS_PINSET: &str = "the pinset is still being received: wait until the peer is ready. If it began without pins, \
                                       start a member that has them, or remove those that are gone for good";

impl MainCluster {
    /// Names members that this peer asks before it is ready, in addition to those that it remembers. Call this before the
    /// start.
    pub fn set_contacts(&self, addresses: Vec<Multiaddr>) {
        *self.contacts.lock() = addresses;
    }

    /// Whether other members can have pins that this peer has not received since its start.
    pub(super) fn lacks_pinset(&self) -> bool {
        self.arrival.borrow().is_open() || self.parts.consensus.is_catching_up()
    }

    /// Call this before clients can change the pinset. With a leader, the consensus is ready only when it has the pinset.
    pub(super) fn note_empty_start(&self) -> Result<(), ClusterError> {
        let store = &*self.parts.store;
        if self.parts.consensus.leadership() == Leadership::EveryPeer
            && (self.state.is_empty()? || AWAITED.get(store)?.is_some())
        {
            self.arrival.send_replace(Arrival::Awaited);
            AWAITED.set(store, Some(&true))?;
        }
        Ok(())
    }

    /// Returns when this peer can place pins at the members that run, and no pinset is known to be on its way.
    pub(super) async fn meet_members(&self) {
        let ask = async |peer| self.is_running(peer).await.then_some(peer);
        let running =
            Vec::from_iter(join_all(self.known_members().await.into_iter().map(ask)).await.into_iter().flatten());
        while self.are_metrics_of_any_coming(&running).await {
            sleep(&*self.parts.clock, LOOK_EVERY).await;
        }
        let _it_has_the_sender =
            self.arrival.subscribe().wait_for(|arrival| *arrival != Arrival::Awaited).await.map(drop);
    }

    /// Asks the members until this peer has the pinset.
    pub(super) async fn await_first_pinset(self: Arc<Self>) {
        let clock = &*self.parts.clock;
        let announced_by = clock.now().mono + ANNOUNCED_WITHIN;
        let mut pauses = PAUSES;
        let mut has_logged = false;
        while *self.arrival.borrow() != Arrival::Complete {
            // Before the members are listed: a pin that one of them sends meanwhile is not that of a founder.
            let has_pins = self.state.is_empty() == Ok(false);
            let witnesses = join_all(self.known_members().await.into_iter().map(|peer| self.witness(peer))).await;
            let asked_at = clock.now().mono;
            let arrival = Arrival::of(&witnesses, has_pins, asked_at < announced_by);
            if arrival == Arrival::Complete {
                // What it has heard of must be here.
                while self.parts.consensus.behind() > clock.now().mono.saturating_sub(asked_at) {
                    self.arrival.send_replace(Arrival::Awaited);
                    sleep(clock, LOOK_EVERY).await;
                }
                let _next_start_asks_again = blocking(|| AWAITED.set(&*self.parts.store, None));
            }
            if arrival == Arrival::Awaited && !std::mem::replace(&mut has_logged, true) {
                tracing::info!(
                    "waiting for the pinset of the other members (Go peers announce it once a minute; if it does not come, \
                     compare consensus.crdt.cluster_name)"
                );
            }
            self.arrival.send_replace(arrival);
            sleep(clock, pauses.next_pause()).await;
        }
    }

    /// Some of the trusted peers, those with a connection first.
    async fn known_members(&self) -> Vec<PeerId> {
        let Parts { network, consensus, clock, rpc, .. } = &self.parts;
        let contacts = self.contacts.lock().clone();
        let connect = |address| in_time(&**clock, ANSWER_MAX, network.connect(address));
        join_all(contacts.iter().take(ASKED_MAX).map(connect)).await;
        let named = contacts.iter().filter_map(|address| match address.iter().last()? {
            Protocol::P2p(peer) => Some(peer),
            _ => None,
        });
        let mut seen = BTreeSet::from([rpc.me()]);
        let all = network.connected().into_iter().chain(network.remembered()).chain(named);
        all.filter(|peer| consensus.trusts(peer) && !consensus.has_left(peer) && seen.insert(*peer))
            .take(ASKED_MAX)
            .collect()
    }

    async fn is_running(&self, peer: PeerId) -> bool {
        in_time(&*self.parts.clock, ANSWER_MAX, self.census.answers(&peer)).await == Some(true)
    }

    async fn witness(&self, peer: PeerId) -> Witness {
        let rpc = self.parts.rpc.patient();
        let asked = rpc.call::<ClusterRpc::PinsetReport>(Target::Peer(peer), ());
        let answer = in_time(&*self.parts.clock, ANSWER_MAX, asked).await;
        let has_heard = self.parts.consensus.has_heard_from(&peer);
        match answer {
            Some(Ok(report)) if report.digest == PinsetDigest::default() => Witness::New,
            Some(Ok(report)) if !has_heard && self.state.digest() != Ok(report.digest) => Witness::Ahead,
            Some(Ok(report)) if report.is_behind => Witness::New,
            Some(Ok(_)) => Witness::Level,
            Some(Err(error)) if error.is_unknown_call() && has_heard => Witness::Level,
            Some(Err(error)) if error.is_unknown_call() => {
                self.witness_by_sample(peer).await.unwrap_or(Witness::Unknown)
            }
            Some(Err(_)) | None => Witness::Down,
        }
    }

    /// The reference does not announce what another peer has just announced. It shows its pins only by their statuses, and
    /// only to peers that it trusts.
    async fn witness_by_sample(&self, peer: PeerId) -> Option<Witness> {
        let pages = self.parts.rpc.stream::<TrackerRpc::StatusAll>(Target::Peer(peer), TrackerStatus::UNDEFINED);
        let cids = pages.map_ok(|page| stream::iter(page).map(|info| Ok::<_, RpcError>(info.cid))).try_flatten();
        let sample: Vec<_> = in_time(&*self.parts.clock, ANSWER_MAX, cids.take(SAMPLE).try_collect()).await?.ok()?;
        Some(match blocking(|| sample.iter().all(|cid| self.state.contains(cid) == Ok(true))) {
            _ if sample.is_empty() => Witness::New,
            true => Witness::Level,
            false => Witness::Ahead,
        })
    }
}
