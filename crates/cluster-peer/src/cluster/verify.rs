//! Asks the peers that should have a copy to check it now, and merges their reports.

use super::MainCluster;
use cluster_component::PageStream;
use cluster_component::errors::ClusterError;
use cluster_component::rpc::{PinTracker as TrackerRpc, Target};
use cluster_core::pinset::sharded::Whole;
use cluster_types::integrity::{CheckResult, CopyCheck};
use cluster_types::{Cid, PeerId, Pin};
use futures::{StreamExt, TryStreamExt, stream};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The CIDs that each peer checks. None means all.
type Orders = BTreeMap<PeerId, Vec<Cid>>;

impl MainCluster {
    /// Checks the copies of one pin, or of all pins. A peer that cannot be asked gets a report with its error.
    pub(super) fn verify_copies(self: Arc<Self>, cid: Option<Cid>) -> PageStream<CopyCheck, ClusterError> {
        let reports = async move {
            let (orders, missing) = match cid {
                Some(cid) => self.holders_of(&cid).await.map(|(orders, missing)| (orders, self.lacking(&missing)))?,
                None => (self.all_holders().await?, self.lacking_anywhere().await),
            };
            let checks = stream::select_all(orders.into_iter().map(|(peer, cids)| self.verify_at(peer, cids)));
            let checks = checks.and_then(move |reports| Arc::clone(&self).with_lost(reports));
            Ok::<_, ClusterError>(stream::iter((!missing.is_empty()).then_some(Ok(missing))).chain(checks))
        };
        stream::once(reports).try_flatten().boxed()
    }

    /// A copy that is being fetched is no reason for concern only while another peer has the content.
    async fn with_lost(self: Arc<Self>, mut reports: Vec<CopyCheck>) -> Result<Vec<CopyCheck>, ClusterError> {
        let mut pending = Vec::from_iter(reports.iter_mut().filter(|report| report.result == CheckResult::Pending));
        let lost = self.without_copy(pending.iter().filter_map(|report| report.cid).collect()).await?;
        for report in pending.iter_mut().filter(|report| report.cid.is_some_and(|cid| lost.contains(&cid))) {
            report.result = CheckResult::Missing;
            report.error = "this peer is still fetching the content, and no peer has all of it".into();
        }
        Ok(reports)
    }

    /// The reports about these parts of sharded content, which are not pinned.
    fn lacking(&self, missing: &BTreeMap<Whole, Vec<Cid>>) -> Vec<CopyCheck> {
        let report = |whole: &Whole, part: &Cid| {
            let error = format!("this part of {} is not pinned at any peer", whole.root);
            self.own_report(Some(*part), CheckResult::Missing, error)
        };
        missing.iter().flat_map(|(whole, parts)| parts.iter().map(move |part| report(whole, part))).collect()
    }

    async fn lacking_anywhere(&self) -> Vec<CopyCheck> {
        match self.sharding.audit().await {
            Ok(findings) => {
                let unread =
                    |(root, error): (&Cid, &String)| self.own_report(Some(*root), CheckResult::Failed, error.clone());
                findings.unread.iter().map(unread).chain(self.lacking(&findings.missing)).collect()
            }
            Err(error) => {
                vec![self.own_report(None, CheckResult::Failed, format!("cannot check sharded content: {error}"))]
            }
        }
    }

    fn own_report(&self, cid: Option<Cid>, result: CheckResult, error: String) -> CopyCheck {
        let mut report = CopyCheck::new(self.parts.rpc.me(), cid, result);
        report.peername = self.roster.name_of(&report.peer);
        report.error = error;
        report
    }

    /// The peers that should hold a pin or its parts, each with its CIDs, and the parts that are not pinned.
    async fn holders_of(&self, cid: &Cid) -> Result<(Orders, BTreeMap<Whole, Vec<Cid>>), ClusterError> {
        let pin = self.state.get(cid)?.ok_or(ClusterError::NotPinned)?;
        let mut lacking = BTreeMap::new();
        let pins: Vec<Pin> = match Whole::of(&pin) {
            Some(whole) => {
                let list = self.state.get(&whole.list)?;
                let (pins, mut missing) = match self.shard_pins(&whole.list).await {
                    Err(_) if list.is_none() => Default::default(),
                    shards => shards?,
                };
                missing.extend(list.is_none().then_some(whole.list));
                lacking.insert(whole, missing);
                pins.into_iter().chain(list).collect()
            }
            None => vec![pin],
        };
        let (members, mut orders) = (self.parts.consensus.peers().await?, BTreeMap::<_, Vec<Cid>>::new());
        for pin in pins {
            let holders = if pin.is_everywhere() { members.iter().copied().collect() } else { pin.allocations };
            holders.into_iter().for_each(|peer| orders.entry(peer).or_default().push(pin.cid));
        }
        Ok((orders, lacking))
    }

    /// The members, and the absent peers to which pins are allocated.
    async fn all_holders(&self) -> Result<Orders, ClusterError> {
        self.check_first_pinset()?;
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
