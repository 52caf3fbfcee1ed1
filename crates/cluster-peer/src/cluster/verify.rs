//! Asks the peers that should have a copy to check it now, and merges their reports.

use super::MainCluster;
use cluster_component::PageStream;
use cluster_component::errors::ClusterError;
use cluster_component::rpc::{PinTracker as TrackerRpc, Target};
use cluster_types::integrity::{CheckResult, CopyCheck};
use cluster_types::{Cid, PeerId, Pin, PinType};
use futures::{StreamExt, TryStreamExt, stream};
use std::collections::BTreeMap;
use std::sync::Arc;

impl MainCluster {
    /// Checks the copies of one pin, or of all pins. A peer that cannot be asked gets a report with its error.
    pub(super) fn verify_copies(self: Arc<Self>, cid: Option<Cid>) -> PageStream<CopyCheck, ClusterError> {
        let reports = async move {
            let orders = match cid {
                Some(cid) => self.holders_of(&cid).await?,
                None => self.all_holders().await?,
            };
            Ok::<_, ClusterError>(stream::select_all(orders.into_iter().map(|(peer, cids)| self.verify_at(peer, cids))))
        };
        stream::once(reports).try_flatten().boxed()
    }

    /// The peers that should hold a pin or its shards, each with its CIDs.
    async fn holders_of(&self, cid: &Cid) -> Result<BTreeMap<PeerId, Vec<Cid>>, ClusterError> {
        let pin = self.state.get(cid)?.ok_or(ClusterError::NotPinned)?;
        let pins: Vec<Pin> = match (pin.kind, pin.reference) {
            (PinType::Meta, Some(top)) => {
                self.shard_pins(&top).await?.into_iter().chain(self.state.get(&top)?).collect()
            }
            _ => vec![pin],
        };
        let (members, mut orders) = (self.parts.consensus.peers().await?, BTreeMap::<_, Vec<Cid>>::new());
        for pin in pins {
            let holders = if pin.is_everywhere() { members.iter().copied().collect() } else { pin.allocations };
            holders.into_iter().for_each(|peer| orders.entry(peer).or_default().push(pin.cid));
        }
        Ok(orders)
    }

    /// The members, and the absent peers to which pins are allocated.
    async fn all_holders(&self) -> Result<BTreeMap<PeerId, Vec<Cid>>, ClusterError> {
        let mut peers = self.parts.consensus.peers().await?;
        peers.extend(self.state.placements()?.into_keys().flat_map(|placement| placement.peers));
        Ok(peers.into_iter().map(|peer| (peer, Vec::new())).collect())
    }

    fn verify_at(&self, peer: PeerId, cids: Vec<Cid>) -> PageStream<CopyCheck, ClusterError> {
        let (name, only) = (self.roster.name_of(&peer), cids.first().copied().filter(|_| cids.len() == 1));
        let pages = self.parts.rpc.stream::<TrackerRpc::Verify>(Target::Peer(peer), cids).map(move |page| {
            let mut reports = page.unwrap_or_else(|error| {
                let mut failed = CopyCheck::new(peer, only, CheckResult::Failed);
                failed.error = format!("cannot check the copies of this peer: {error}");
                vec![failed]
            });
            for report in &mut reports {
                (report.peer, report.peername) = (peer, name.clone());
            }
            Ok(reports)
        });
        pages.boxed()
    }
}
