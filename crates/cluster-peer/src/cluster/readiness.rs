//! What a peer needs from the other members before it is ready. One that has just started has heard nothing, which does not
//! mean that there is nothing to hear. So it asks the peers that it knows.

use super::MainCluster;
use cluster_component::component::Leadership;
use cluster_component::ports::{in_time, sleep};
use cluster_component::rpc::{Cluster as ClusterRpc, PinTracker as TrackerRpc, Target};
use cluster_types::{Multiaddr, PeerId, TrackerStatus};
use futures::StreamExt;
use futures::future::join_all;
use std::collections::BTreeSet;
use std::time::Duration;

/// The most peers that are asked. A public cluster has thousands.
const ASKED_MAX: usize = 16;

/// A peer that does not answer in this time counts as down.
const ANSWER_MAX: Duration = Duration::from_secs(3);

/// How often this peer looks whether its first pin has arrived, and how often it does before it asks again.
const LOOK_EVERY: Duration = Duration::from_millis(100);
const LOOKS: usize = 100;

/// How long this peer waits for the pins of a peer that does not say whether it has any. The reference announces them at least
/// every two minutes.
const ANNOUNCED_WITHIN: Duration = Duration::from_secs(130);

impl MainCluster {
    /// Names members that this peer asks before it is ready, in addition to those that it remembers. Call this before the
    /// start.
    pub fn set_contacts(&self, addresses: Vec<Multiaddr>) {
        *self.contacts.lock() = addresses;
    }

    /// Returns when this peer can place pins at the members that run, and does not lack their whole pinset. From its first
    /// change on, the consensus knows how far it is behind.
    pub(super) async fn meet_members(&self) {
        let running = self.running_members().await;
        while self.are_metrics_of_any_coming(&running).await {
            sleep(&*self.parts.clock, LOOK_EVERY).await;
        }
        // With a leader, the consensus is ready only when it has the pinset.
        let is_empty =
            || self.parts.consensus.leadership() == Leadership::EveryPeer && self.state.is_empty() == Ok(true);
        let announced_by = self.parts.clock.now().mono + ANNOUNCED_WITHIN;
        let is_awaited = |has_pins: Option<bool>| has_pins.unwrap_or(self.parts.clock.now().mono < announced_by);
        while is_empty() && join_all(running.iter().map(|peer| self.has_pins(*peer))).await.into_iter().any(is_awaited)
        {
            tracing::info!(
                "waiting for the pinset of the other members (Go peers announce it once a minute; if it does not come, \
                 compare consensus.crdt.cluster_name)"
            );
            for _ in (0..LOOKS).take_while(|_| is_empty()) {
                sleep(&*self.parts.clock, LOOK_EVERY).await;
            }
        }
    }

    /// Some of the trusted peers that answer a call.
    async fn running_members(&self) -> Vec<PeerId> {
        let network = &self.parts.network;
        let contacts = std::mem::take(&mut *self.contacts.lock());
        let connect = |address| in_time(&*self.parts.clock, ANSWER_MAX, network.connect(address));
        let reached = join_all(contacts.iter().take(ASKED_MAX).map(connect)).await.into_iter().flatten().flatten();
        let known = BTreeSet::from_iter(reached.chain(network.connected()).chain(network.remembered()));
        let trusted =
            known.into_iter().filter(|peer| *peer != self.parts.rpc.me() && self.parts.consensus.trusts(peer));
        let ask = async |peer| {
            let answers = in_time(&*self.parts.clock, ANSWER_MAX, self.census.answers(&peer)).await;
            (answers == Some(true)).then_some(peer)
        };
        join_all(trusted.take(ASKED_MAX).map(ask)).await.into_iter().flatten().collect()
    }

    /// Whether the pinset of a peer differs from the empty one of this peer. `None` if it does not say.
    async fn has_pins(&self, peer: PeerId) -> Option<bool> {
        let rpc = &self.parts.rpc;
        let clock = &*self.parts.clock;
        match in_time(clock, ANSWER_MAX, rpc.call::<ClusterRpc::PinsetReport>(Target::Peer(peer), ())).await? {
            Ok(report) => Some(self.state.digest().ok()? != report.digest),
            // The reference shows its pins only by their statuses, and only to peers that it trusts.
            Err(error) if error.is_unknown_call() => {
                let mut pages = rpc.stream::<TrackerRpc::StatusAll>(Target::Peer(peer), TrackerStatus::UNDEFINED);
                let first = in_time(clock, ANSWER_MAX, pages.next()).await?.transpose().ok()?;
                Some(first.is_some_and(|page| !page.is_empty()))
            }
            Err(_) => None,
        }
    }
}
