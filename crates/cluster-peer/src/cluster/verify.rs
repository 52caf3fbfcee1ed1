//! Asks the peers that should have a copy to check it now, and merges their reports.

use super::MainCluster;
use crate::placement::is_unplaced;
use crate::sharding::WITHOUT_LIST;
use cluster_component::PageStream;
use cluster_component::errors::ClusterError;
use cluster_component::rpc::{PinTracker as TrackerRpc, Target};
use cluster_core::pinset::minimums;
use cluster_core::pinset::sharded::{Whole, is_below_root, lacks_list};
use cluster_types::copies::{CopyState, Counting};
use cluster_types::health::PinsetState;
use cluster_types::integrity::{CheckResult, CopyCheck};
use cluster_types::{Cid, PeerId, Pin};
use futures::future::try_join_all;
use futures::{StreamExt, TryStreamExt, stream};
use std::collections::{BTreeMap, BTreeSet};
use std::future::ready;
use std::sync::Arc;

/// The CIDs that each peer checks. None means all.
type Orders = BTreeMap<PeerId, Vec<Cid>>;

/// The orders, and the reports about the copies that are missing because no peer is to hold them.
type Plan = (Orders, PageStream<CopyCheck, ClusterError>);

const UNPINNED: &str = "is not pinned at any peer";
const BELOW_ROOT: &str = "has a lower minimum of copies than its root";

impl MainCluster {
    /// Checks the copies of one pin, or of all pins. A peer that cannot be asked gets a report with its error.
    pub(super) fn verify_copies(self: Arc<Self>, cid: Option<Cid>) -> PageStream<CopyCheck, ClusterError> {
        let reports = async move {
            let (orders, unassigned) = match cid {
                Some(cid) => self.plan_check(cid).await?,
                None => self.plan_check_of_all().await?,
            };
            let checks = stream::select_all(orders.into_iter().map(|(peer, cids)| self.verify_at(peer, cids)));
            let checks = checks.and_then(move |reports| Arc::clone(&self).with_lost(reports));
            Ok::<_, ClusterError>(unassigned.try_filter(|page| ready(!page.is_empty())).chain(checks))
        };
        stream::once(reports).try_flatten().boxed()
    }

    /// A copy that is being fetched is no reason for concern only while another peer has the content.
    async fn with_lost(self: Arc<Self>, mut reports: Vec<CopyCheck>) -> Result<Vec<CopyCheck>, ClusterError> {
        let mut pending = Vec::from_iter(reports.iter_mut().filter(|report| report.result == CheckResult::Pending));
        let lost = self.without_copy(pending.iter().filter_map(|report| report.cid).collect()).await?;
        for report in pending.iter_mut().filter(|report| report.cid.is_some_and(|cid| lost.contains(&cid))) {
            report.result = CheckResult::Missing;
            report.error = "this peer is still fetching the content, and no member has all of it".into();
        }
        Ok(reports)
    }

    /// Asks the peers that should hold a pin or its parts, those that keep a copy for them, and volunteers with the last ones.
    async fn plan_check(&self, cid: Cid) -> Result<Plan, ClusterError> {
        let pin = self.stored_pin(cid).await?.ok_or(ClusterError::NotPinned)?;
        let (pins, mut reports) = match Whole::of(&pin) {
            Some(whole) => self.parts_to_check(whole, &pin).await?,
            None if lacks_list(&pin) => (Vec::new(), vec![self.without_list_report(cid)]),
            None => (vec![pin], Vec::new()),
        };
        let members = self.all_members().await?;
        let mut present = self.roster.present().await?;
        let survey = self.census.quick_survey(&mut present, &Vec::from_iter(pins.iter().map(|pin| pin.cid))).await;
        let copies = self.roster.facts_of_present().await?.copies_for_all();
        for &Pin { cid, .. } in pins.iter().filter(|pin| pin.is_everywhere()) {
            let needed = minimums::raised(&self.stored_requests(cid).await?).filter(|needed| *needed > copies);
            reports.extend(needed.map(|needed| self.minimum_report(cid, copies, needed)));
        }
        let mut orders = Orders::new();
        for pin in pins {
            reports.extend(self.unplaced_report(&pin));
            let mut holders = if pin.is_everywhere() { members.clone() } else { BTreeSet::from_iter(pin.allocations) };
            let has_no_other = survey.count(&pin.cid, Counting::Readable) == 0;
            let is_source = |state: CopyState| state.is_kept() || has_no_other && state == CopyState::Volunteered;
            holders.extend(survey.of(&pin.cid).iter().filter(|copy| is_source(copy.state)).map(|copy| copy.peer));
            holders.into_iter().for_each(|peer| orders.entry(peer).or_default().push(pin.cid));
        }
        Ok((orders, stream::iter([Ok(reports)]).boxed()))
    }

    /// Asks the members, and the absent peers to which pins are allocated.
    async fn plan_check_of_all(self: &Arc<Self>) -> Result<Plan, ClusterError> {
        self.wait_while(Self::is_receiving_pinset).await?;
        self.check_first_pinset()?;
        let mut peers = self.all_members().await?;
        peers.extend(self.roster.allocated()?);
        let this = Arc::clone(self);
        let unplaced = self.planner.placed(Arc::new(|at| is_unplaced(at.minimum, &at.peers))).err_into();
        let unplaced = unplaced.map_ok(move |pins| pins.iter().filter_map(|pin| this.unplaced_report(pin)).collect());
        let found = [self.audit_reports().await, self.pinset_reports().await?, self.minimum_reports().await?];
        let reports = stream::iter(found.map(Ok)).chain(unplaced);
        Ok((peers.into_iter().map(|peer| (peer, Vec::new())).collect(), reports.boxed()))
    }

    /// With crdt, the peers of the consensus lack the members that are missing.
    pub(super) async fn all_members(&self) -> Result<BTreeSet<PeerId>, ClusterError> {
        Ok(&self.parts.consensus.peers().await? | &self.roster.voters().await?)
    }

    /// The pins of a root's parts, and the reports about those that are not pinned as it asks.
    async fn parts_to_check(&self, whole: Whole, root: &Pin) -> Result<(Vec<Pin>, Vec<CopyCheck>), ClusterError> {
        let list = self.stored_pin(whole.list).await?;
        let (mut pins, mut missing) = match self.shard_pins(&whole.list).await {
            Err(_) if list.is_none() => Default::default(),
            shards => shards?,
        };
        missing.extend(list.is_none().then_some(whole.list));
        pins.extend(list);
        let below = Vec::from_iter(pins.iter().filter(|part| is_below_root(part, root)).map(|part| part.cid));
        let reports = [self.part_reports(&whole, &missing, UNPINNED), self.part_reports(&whole, &below, BELOW_ROOT)];
        Ok((pins, reports.concat()))
    }

    /// Each member checks the pins of its own pinset. That says nothing about those that it has lost, or never got.
    async fn pinset_reports(&self) -> Result<Vec<CopyCheck>, ClusterError> {
        let present = self.roster.present().await?;
        let is_removed = self.health.is_pinset_removed()?;
        let error = "the pinset can lack pins: it was removed by `state cleanup`";
        let is_unimported = self.health.lacks_import()? && self.known_members().is_empty();
        let error = is_removed.then_some(error).or(is_unimported.then_some(crate::first_pinset::NOT_IMPORTED));
        let removed = error.map(|error| self.own_report(None, CheckResult::Failed, error.into()));
        let compare = async |peer| {
            let differs =
                self.roster.relies_on(&peer) && self.health.compare_pinset(peer).await == PinsetState::Differs;
            let error = || format!("not all pins were checked, because {}", self.health.difference(&peer));
            Ok::<_, ClusterError>(differs.then(|| self.own_report(None, CheckResult::Failed, error())))
        };
        Ok(try_join_all(present.into_iter().map(compare)).await?.into_iter().chain([removed]).flatten().collect())
    }

    async fn audit_reports(&self) -> Vec<CopyCheck> {
        let failed = |cid, error| self.own_report(cid, CheckResult::Failed, error);
        let findings = match self.sharding.audit().await {
            Ok(findings) => findings,
            Err(error) => return vec![failed(None, format!("cannot check sharded content: {error}"))],
        };
        let unread = findings.unread.iter().map(|(root, error)| failed(Some(*root), error.clone()));
        let missing = findings.missing.iter().flat_map(|(whole, parts)| self.part_reports(whole, parts, UNPINNED));
        let below = findings.below_root.iter().flat_map(|(whole, parts)| self.part_reports(whole, parts, BELOW_ROOT));
        let without_list = findings.without_list.iter().map(|root| self.without_list_report(*root));
        unread.chain(missing).chain(below).chain(without_list).collect()
    }

    fn without_list_report(&self, root: Cid) -> CopyCheck {
        self.own_report(Some(root), CheckResult::Missing, WITHOUT_LIST.into())
    }

    fn part_reports(&self, whole: &Whole, parts: &[Cid], fault: &str) -> Vec<CopyCheck> {
        let error = format!("this part of {} {fault}", whole.root);
        parts.iter().map(|part| self.own_report(Some(*part), CheckResult::Missing, error.clone())).collect()
    }

    /// About the pins for every peer that need more copies than there are peers.
    async fn minimum_reports(&self) -> Result<Vec<CopyCheck>, ClusterError> {
        let copies = self.roster.facts_of_present().await?.copies_for_all();
        let short = self.planner.needing_more(copies)?;
        Ok(short.into_iter().map(|(pin, needed)| self.minimum_report(pin.cid, copies, needed)).collect())
    }

    fn minimum_report(&self, cid: Cid, copies: usize, needed: usize) -> CopyCheck {
        let error = format!("only {copies} of its {needed} copies have a peer: add a peer, or ask for fewer copies");
        self.own_report(Some(cid), CheckResult::Missing, error)
    }

    fn unplaced_report(&self, pin: &Pin) -> Option<CopyCheck> {
        let minimum = pin.options.replication_factor_min;
        let needed = cluster_types::copies::needed(minimum);
        is_unplaced(minimum, &pin.allocations).then(|| {
            let error = format!(
                "only {} of its {needed} copies are allocated to a peer: add a peer, make room, or ask for fewer copies",
                pin.allocations.len()
            );
            self.own_report(Some(pin.cid), CheckResult::Missing, error)
        })
    }

    fn own_report(&self, cid: Option<Cid>, result: CheckResult, error: String) -> CopyCheck {
        let mut report = CopyCheck::new(self.parts.rpc.me(), cid, result);
        report.peername = self.roster.name_of(&report.peer);
        report.error = error;
        report
    }

    fn verify_at(&self, peer: PeerId, cids: Vec<Cid>) -> PageStream<CopyCheck, ClusterError> {
        let (name, only) = (self.roster.name_of(&peer), cids.first().copied().filter(|_| cids.len() == 1));
        let pages = match self.health.check_not_foreign(&peer) {
            Ok(()) => self.parts.rpc.stream::<TrackerRpc::Verify>(Target::Peer(peer), cids),
            Err(error) => stream::iter([Err(error.into())]).boxed(),
        };
        let pages = pages.map(move |page| {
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
