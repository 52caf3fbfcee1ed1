//! A followed name as a decision sees it: its records and its versions. All that a decision does to them is one change,
//! which takes effect only if none of them has changed meanwhile.

use crate::cluster::MainCluster;
use crate::cluster::requests::copies;
use crate::pinlog::Change;
use cluster_component::component::Basis;
use cluster_component::errors::ClusterError;
use cluster_component::tasks::blocking;
use cluster_core::pinset::editions::Outdated;
use cluster_core::pinset::following::{Following, Version};
use cluster_core::pinset::terms::Terms;
use cluster_core::pinset::{follow, requests};
use cluster_types::follow::{Edition, Followed};
use cluster_types::{Cid, Edit, Owner, PeerId, Pin, Requests, Timestamp};
use std::collections::BTreeMap;
use std::time::Duration;

/// About how many bytes of earlier versions one change rewrites: all 1,000, unless their metadata is large. Raft sends a
/// change as a whole.
const REWRITTEN_BYTES_MAX: usize = 1 << 20;

/// How long all changes for one set of terms can take. A retry continues with the remaining versions.
const REWRITTEN_WITHIN: Duration = Duration::from_secs(5 * 60);

pub(super) struct Name {
    pub(super) path: String,
    /// Its records, with the edits of the decision.
    pub(super) following: Following,
    /// As they were read, the latest first.
    pub(super) versions: Vec<(Pin, Followed)>,
    /// All requests for their CIDs.
    pub(super) requests: BTreeMap<Cid, Requests>,
    pub(super) change: Change<()>,
}

impl Name {
    pub(super) fn identities(&self) -> Vec<Version> {
        self.versions.iter().map(|(pin, entry)| Version::of(pin, entry)).collect()
    }

    pub(super) fn version(&self, cid: Cid) -> Option<&(Pin, Followed)> {
        self.versions.iter().find(|(pin, _)| pin.cid == cid)
    }

    pub(super) fn record(&mut self, edits: Vec<Edit>) {
        self.following.apply(&edits);
        self.change.add_records(edits);
    }

    /// The edits by which a lookup has found these IPNS records, and the error if one can be older than the cluster has seen.
    pub(super) fn note_editions(&self, found: &[Edition], writer: PeerId) -> (Vec<Edit>, Result<(), ClusterError>) {
        let mut editions = self.following.editions(&self.path, self.versions.first().map(|(pin, _)| pin));
        let noted = editions.note(found).map_err(|Outdated { key, next_sequence }| {
            ClusterError::Invalid(format!(
                "the IPNS record of {key} is older than one that was seen before, or the IPFS daemon has not shown both: \
                 publish it again with `--sequence {next_sequence}`. To accept it, unpin the name, and follow it again"
            ))
        });
        (self.following.set_editions(&editions, writer), noted)
    }

    /// Returns its terms, after it has [adopted](Following::adopt) those that only a version has.
    pub(super) fn adopt_terms(&mut self) -> Option<Terms> {
        self.record(self.following.adopt(&self.path, &self.versions));
        self.following.terms()
    }

    pub(super) fn decided<T>(self, result: T) -> Change<T> {
        self.change.map(|()| result)
    }
}

impl MainCluster {
    pub(super) fn read_name(&self, path: &str) -> Result<Name, ClusterError> {
        blocking(|| {
            let prefix = Following::prefix(path);
            let records = self.state.records(&prefix)?;
            let mut change = Change::none(());
            change.add_basis(Basis::of_records(&prefix, &records));
            let following = Following::new(path, records);
            let requests = self.followed.read(path, following.cids())?;
            requests.iter().for_each(|(cid, requests)| change.add_basis(Basis::of(*cid, requests)));
            let versions = follow::versions(requests.values(), path);
            Ok(Name { path: path.to_owned(), following, versions, requests, change })
        })
    }

    /// Changes a name, and these CIDs, as `decide` says.
    pub(super) async fn change_name<T, F, const N: usize>(
        &self,
        path: &str,
        cids: [Cid; N],
        decide: impl Fn(Name, [Requests; N]) -> F,
    ) -> Result<T, ClusterError>
    where
        F: Future<Output = Result<Change<T>, ClusterError>>,
    {
        let decide = &decide;
        let decide = |requests| async move { decide(self.read_name(path)?, requests).await };
        // In a box, because it is rare and large.
        Box::pin(self.pin_log.change_all(cids, &[path], decide)).await
    }

    /// Repeats [`change_name`](Self::change_name) until `decide` has a result. That is for work which can fill several changes.
    pub(super) async fn change_name_in_steps<T, F, const N: usize>(
        &self,
        path: &str,
        cids: [Cid; N],
        decide: impl Fn(Name, [Requests; N]) -> F,
    ) -> Result<T, ClusterError>
    where
        F: Future<Output = Result<Change<Option<T>>, ClusterError>>,
    {
        let until = self.parts.clock.now().mono + REWRITTEN_WITHIN;
        while self.parts.clock.now().mono < until {
            if let Some(result) = self.change_name(path, cids, &decide).await? {
                return Ok(result);
            }
        }
        Err(ClusterError::NotReady("not all versions of the name have got its options yet: retry"))
    }

    /// The entry and the time of the next version. They are chosen together, so both give the same order.
    pub(super) fn next_entry(&self, name: &Name, keep: u32) -> (Followed, Timestamp) {
        let known = name.identities();
        let entry = Followed { keep, version: name.following.next_number(&known), by: Some(self.parts.rpc.me()) };
        (entry, name.following.next_time(&known, self.parts.clock.now().wall))
    }

    /// Gives versions at least these terms. Returns false if the change is full before all have them. As far as there is room,
    /// they also get exactly this `keep`: callers that waited for that too could undo each other's changes for ever.
    pub(super) async fn raise_versions(
        &self,
        name: &mut Name,
        versions: &[Version],
        terms: Terms,
        keep: Option<u32>,
    ) -> Result<bool, ClusterError> {
        let owner = Owner::followed(&name.path);
        let mut raised_bytes = 0;
        let mut lowered_bytes = 0;
        for version in versions {
            let before = &name.requests[&version.cid];
            let mut after = before.clone();
            follow::separate(&mut after);
            let Some(request) = after.by_owner.get_mut(&owner) else { continue };
            let unchanged = request.clone();
            let is_late = name.following.raise_if_late(&name.path, request).is_some();
            terms.raise(request, &name.path);
            let terms_of = |pin: &Pin| Followed::of(&pin.options, &name.path).map(|entry| Terms::of(pin, &entry));
            let is_raised = terms_of(request) != terms_of(&unchanged);
            if let Some(keep) = keep {
                Terms::set_keep(request, &name.path, keep);
            }
            let bytes = if is_raised { &mut raised_bytes } else { &mut lowered_bytes };
            let is_full = *bytes > REWRITTEN_BYTES_MAX;
            if is_full && is_raised {
                return Ok(false);
            }
            if is_full || *request == unchanged {
                continue;
            }
            *bytes += request.to_proto().len();
            let request = Pin { allocations: before.allocations.clone(), ..request.clone() };
            if after.pin().as_ref().map(copies) != before.pin().as_ref().map(copies) {
                match self.allocate_with(&request, before, &after).await {
                    Ok(peers) => after.allocations = peers,
                    // Earlier terms cannot be refused any more. A repair adds the peers that a late version lacks.
                    Err(error) if !is_late => return Err(error),
                    Err(_) => {}
                }
            }
            name.change.add(Change::pinning(request, requests::edits(version.cid, before, &after, &[]), ()));
        }
        name.record(name.following.raised(versions, terms));
        Ok(true)
    }

    /// The latest is removed last: a consensus without records can be interrupted, and the name then keeps its options.
    pub(super) async fn remove_versions(&self, name: &mut Name, versions: &[Version]) -> Result<(), ClusterError> {
        for version in versions.iter().rev() {
            let before = &name.requests[&version.cid];
            let mut after = before.clone();
            follow::release(&mut after, &name.path);
            name.change.add(self.decide_rest(before, after).await?);
        }
        name.record(name.following.forget(versions));
        Ok(())
    }
}
