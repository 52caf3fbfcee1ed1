//! What a peer needs from the other members before it is ready, and before it gives up content. One that has just started has heard nothing, which does not
//! mean that there is nothing to hear. So it asks the peers that it knows.

use super::{MainCluster, Parts};
use cluster_component::ports::{in_time, sleep};
use cluster_component::rpc::{Cluster as ClusterRpc, PinTracker as TrackerRpc, Target};
use cluster_component::tasks::blocking;
use cluster_types::{Multiaddr, PeerId, PinsetDigest, TrackerStatus};
use futures::StreamExt;
use futures::future::join_all;
use multiaddr::Protocol;
use std::collections::BTreeSet;
use std::time::Duration;

/// The most peers that are asked. A public cluster has thousands.
const ASKED_MAX: usize = 16;

/// A peer that does not answer in this time counts as down.
const ANSWER_MAX: Duration = Duration::from_secs(3);

/// How often this peer looks whether it has heard of the pinset, and how often it does before it asks again.
const LOOK_EVERY: Duration = Duration::from_millis(100);
const LOOKS: usize = 100;

/// For this time after its start, a peer waits for pins that may not exist, or may be those of another cluster. The reference
/// announces its pins at least every two minutes.
const ANNOUNCED_WITHIN: Duration = Duration::from_secs(130);

impl MainCluster {
    /// Names members that this peer asks before it is ready, in addition to those that it remembers. Call this before the
    /// start.
    pub fn set_contacts(&self, addresses: Vec<Multiaddr>) {
        *self.contacts.lock() = addresses;
    }

    /// Returns when this peer can place pins at the members that run, and has heard of their pinset.
    pub(super) async fn meet_members(&self) {
        let running = self.running(self.known_members().await).await;
        while self.are_metrics_of_any_coming(&running).await {
            sleep(&*self.parts.clock, LOOK_EVERY).await;
        }
        while self.awaits_pins_of(&running).await {
            tracing::info!(
                "waiting for the pinset of the other members (Go peers announce it once a minute; if it does not come, \
                 compare consensus.crdt.cluster_name)"
            );
            for _ in (0..LOOKS).take_while(|_| !self.parts.consensus.has_heard()) {
                sleep(&*self.parts.clock, LOOK_EVERY).await;
            }
        }
    }

    /// Whether other members can have pins that this peer has not received since its start. Nothing is given up until then.
    /// Unlike readiness, this also holds for a peer without pins whose members are all down.
    pub(super) async fn lacks_pinset(&self) -> bool {
        if !self.parts.consensus.has_heard() {
            let known = self.known_members().await;
            let is_one_of_several = !known.is_empty();
            let running = self.running(known).await;
            let is_uninformed = is_one_of_several && running.is_empty() && self.state.is_empty() != Ok(false);
            if is_uninformed || self.awaits_pins_of(&running).await {
                return true;
            }
        }
        self.parts.consensus.is_catching_up()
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

    /// Those of these peers that answer a call.
    async fn running(&self, peers: Vec<PeerId>) -> Vec<PeerId> {
        let ask = async |peer| {
            let answers = in_time(&*self.parts.clock, ANSWER_MAX, self.census.answers(&peer)).await;
            (answers == Some(true)).then_some(peer)
        };
        join_all(peers.into_iter().map(ask)).await.into_iter().flatten().collect()
    }

    /// From the first announcement on, the consensus knows how far it is behind.
    async fn awaits_pins_of(&self, peers: &[PeerId]) -> bool {
        if self.parts.consensus.has_heard() {
            return false;
        }
        let answers = join_all(peers.iter().map(|peer| self.has_other_pins(*peer))).await;
        let is_empty = self.state.is_empty() != Ok(false);
        let is_early = self.parts.clock.now().mono < self.made_at + ANNOUNCED_WITHIN;
        answers.into_iter().any(|answer| match answer {
            Some(has_others) => has_others && (is_empty || is_early),
            None => is_empty && is_early,
        })
    }

    /// Whether a peer seems to have pins that this one lacks. `None` if it does not say.
    async fn has_other_pins(&self, peer: PeerId) -> Option<bool> {
        let rpc = &self.parts.rpc;
        let clock = &*self.parts.clock;
        match in_time(clock, ANSWER_MAX, rpc.call::<ClusterRpc::PinsetReport>(Target::Peer(peer), ())).await? {
            Ok(report) => Some(![self.state.digest().ok()?, PinsetDigest::default()].contains(&report.digest)),
            // The reference shows its pins only by their statuses, and only to peers that it trusts.
            Err(error) if error.is_unknown_call() => {
                let mut pages = rpc.stream::<TrackerRpc::StatusAll>(Target::Peer(peer), TrackerStatus::UNDEFINED);
                let first = in_time(clock, ANSWER_MAX, pages.next()).await?.transpose().ok()?;
                Some(blocking(|| first.iter().flatten().any(|info| self.state.contains(&info.cid) != Ok(true))))
            }
            Err(_) => None,
        }
    }
}
