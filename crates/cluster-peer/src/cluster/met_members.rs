//! Learns from the other members whom they have met. With crdt, one can have joined and gone down while this peer was away, and be the
//! only one that has a change.

use super::MainCluster;
use super::readiness::ANSWER_MAX;
use cluster_component::component::Leadership;
use cluster_component::errors::ClusterError;
use cluster_component::ports::in_time;
use cluster_component::rpc::{Cluster as ClusterRpc, RpcErrorKind, Target};
use cluster_types::{Multiaddr, PeerId};
use futures::future::join_all;
use multiaddr::Protocol;
use std::collections::BTreeSet;

impl MainCluster {
    /// Asks all members. Returns those that have not answered.
    pub(super) async fn learn_members(&self) -> Result<Vec<PeerId>, ClusterError> {
        Ok(Vec::from_iter(self.learn_members_of_each(self.roster.voters().await?).await))
    }

    /// The members that would answer now.
    pub(super) async fn reached_members(&self) -> Result<BTreeSet<PeerId>, ClusterError> {
        let mut reached = &self.roster.quorum().await?.present & &self.parts.network.connected();
        reached.retain(|peer| !self.parts.rpc.is_silent(peer));
        Ok(reached)
    }

    /// Asks these members. Returns those that have not answered.
    pub(super) async fn learn_members_of_each(&self, peers: impl IntoIterator<Item = PeerId>) -> BTreeSet<PeerId> {
        let ask = async |peer| (!self.learn_members_of(peer).await).then_some(peer);
        join_all(peers.into_iter().map(ask)).await.into_iter().flatten().collect()
    }

    /// Adopts the members of a peer if it has met any that this one has not. Returns false if that is not known.
    pub(super) async fn learn_members_of(&self, peer: PeerId) -> bool {
        let me = self.parts.rpc.me();
        if peer == me || self.config.follower_mode || self.parts.consensus.leadership() != Leadership::EveryPeer {
            return true;
        }
        let asking = self.parts.rpc.call::<ClusterRpc::MetMembers>(Target::Peer(peer), ());
        let met = match in_time(&*self.parts.clock, ANSWER_MAX, asking).await {
            Some(Ok(met)) => met,
            Some(Err(error)) => return error.is_unknown_call() || error.kind == RpcErrorKind::Unauthorized,
            None => return false,
        };
        let known = BTreeSet::from_iter(self.roster.met().into_iter().map(|(member, _)| member).chain([me]));
        met.iter().all(|(member, _)| known.contains(member)) || self.adopt_members_of(peer).await
    }

    /// Returns whether the peer has answered.
    pub(super) async fn adopt_members_of(&self, peer: PeerId) -> bool {
        let asking = async {
            let met = self.parts.rpc.call::<ClusterRpc::MetMembers>(Target::Peer(peer), ()).await.ok()?;
            // Their trust can be in the records.
            self.parts.consensus.catch_up_with_records(peer).await.ok()?;
            self.load_settings().ok().map(|()| met)
        };
        let met = in_time(&*self.parts.clock, ANSWER_MAX, asking).await.flatten();
        let has_answered = met.map(|met| self.roster.adopt(met)).is_some();
        self.adopt_addresses_of(peer).await;
        has_answered
    }

    /// A member that is down can outlast all peers whose addresses it has.
    async fn adopt_addresses_of(&self, peer: PeerId) {
        let network = &self.parts.network;
        let mut absent = self.roster.met();
        absent.retain(|(member, _)| !network.connected().contains(member) && !network.remembered().contains(member));
        if absent.is_empty() {
            return;
        }
        let asking = self.parts.rpc.call::<ClusterRpc::MetAddresses>(Target::Peer(peer), ());
        let addresses = in_time(&*self.parts.clock, ANSWER_MAX, asking).await.and_then(Result::ok).unwrap_or_default();
        let is_of = |address: &Multiaddr, member: &PeerId| address.iter().last() == Some(Protocol::P2p(*member));
        for (member, _) in absent {
            addresses.iter().filter(|address| is_of(address, &member)).for_each(|address| network.remember(address));
        }
    }
}
