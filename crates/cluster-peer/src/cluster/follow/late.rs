//! Versions that peers have made before they knew of a change of their name: its terms, its labels, or its stop.
//!
//! With crdt, a rewrite wins against a removal, and can win against other labels. No client has asked for it at this time, so
//! it waits until all members say that they have the same requests. Meanwhile the version does not expire, and is exported and copied with
//! the terms of its name. The change of a client gives it these too, and a removal records them for its restore.

use super::name::Name;
use crate::cluster::MainCluster;
use crate::pinlog::Change;
use cluster_component::component::Leadership;
use cluster_component::errors::{ClusterError, StateError};
use cluster_component::tasks::blocking;
use cluster_core::pinset::following::{AllNames, Following, Version};
use cluster_core::pinset::terms::Terms;
use cluster_core::pinset::{follow, labels};
use cluster_types::account::Records;
use cluster_types::follow::{Followed, KEY_PREFIX};
use cluster_types::{Cid, Owner, Pin, PinType, Purpose, Requests, Timestamp};

const AWAITS_LIFE: &str = "an expired version stays, because its name lives longer, and is renewed when all members answer: start \
                           those that are down, or remove them with `ipfs-cluster-ctl peers rm`";

/// Call this before the pins of an export are read. That also saves those of a damaged datastore, so an error is only logged.
pub fn names_for_export(records: impl FnOnce(&str) -> Result<Records, StateError>) -> AllNames {
    blocking(|| records(AllNames::PREFIX).map(AllNames::new))
        .inspect_err(
            |error| tracing::warn!(%error, "cannot read the options of the names: using those of their versions"),
        )
        .unwrap_or_default()
}

impl MainCluster {
    /// The requests for a CID, as an export has them.
    pub(in crate::cluster) async fn exported_requests(&self, cid: Cid) -> Result<Requests, ClusterError> {
        let stored = self.stored_requests(cid).await?;
        let mut records = Records::new();
        for path in follow::names(&stored) {
            records.extend(blocking(|| self.state.records(&Following::prefix(path)))?);
        }
        if records.is_empty() {
            return Ok(stored);
        }
        // Again, because they must not be older than the records.
        let mut requests = self.stored_requests(cid).await?;
        AllNames::new(records).complete(&mut requests);
        Ok(requests)
    }

    /// Gives the late versions the terms of their name, as far as the members agree.
    pub(super) async fn raise_late(&self, path: &str) -> Result<(), ClusterError> {
        let late = with_other_terms(&mut self.read_name(path)?).into_iter().flat_map(|(_, late)| late);
        let agreed = self.rewritable(late.map(|version| version.cid).collect()).await?;
        let decide = async |mut name: Name, []: [Requests; 0]| {
            let Some((terms, mut late)) = with_other_terms(&mut name) else { return Ok(Change::none(Some(()))) };
            late.retain(|version| agreed.contains(&version.cid));
            let is_done = self.raise_versions(&mut name, &late, terms, None).await?;
            Ok(name.decided(is_done.then_some(())))
        };
        self.change_name_in_steps(path, [], decide).await
    }

    /// Returns the requests for a CID with the terms of their names, and the records for a change that writes them.
    pub(in crate::cluster) fn raising(&self, mut requests: Requests) -> Result<Change<Requests>, ClusterError> {
        let mut change = Change::none(());
        for (owner, request) in &mut requests.by_owner {
            let Some(path) = owner.as_str().strip_prefix(KEY_PREFIX) else { continue };
            let mut name = self.read_name(path)?;
            name.adopt_terms();
            if let Some((version, terms)) = name.following.raise_if_late(path, request) {
                name.record(name.following.raised(&[version], terms));
                change.add(name.change);
            }
        }
        Ok(change.map(|()| requests))
    }

    /// Call this before a version expires. It fails while that waits for a longer life.
    pub(in crate::cluster) async fn renew_if_late(
        &self,
        path: &str,
        cid: Cid,
        now: Timestamp,
    ) -> Result<(), ClusterError> {
        self.raise_late(path).await?;
        let mut name = self.read_name(path)?;
        let late = with_other_terms(&mut name).filter(|(_, late)| late.iter().any(|version| version.cid == cid));
        let Some(((terms, _), (version, _))) = late.zip(name.version(cid)) else { return Ok(()) };
        let mut raised = version.clone();
        terms.raise(&mut raised, path);
        if version.is_expired(now) && !raised.is_expired(now) {
            Err(ClusterError::NotReady(AWAITS_LIFE))
        } else {
            Ok(())
        }
    }

    /// Gives the late versions the labels of their name.
    pub(super) async fn relabel_late(&self, path: &str) -> Result<(), ClusterError> {
        let late = Vec::from_iter(relabelled(&self.read_name(path)?).into_iter().map(|pin| pin.cid));
        for cid in self.rewritable(late).await? {
            let decide = async |mut name: Name, [before]: [Requests; 1]| {
                if let Some(pin) = relabelled(&name).into_iter().find(|pin| pin.cid == cid) {
                    name.change
                        .add(self.decide_request(&Owner::followed(path), pin, Purpose::Verbatim, false, before).await?);
                }
                Ok(name.change)
            };
            self.change_name(path, [cid], decide).await?;
        }
        Ok(())
    }

    /// Removes the versions of a stopped name that peers have made before they knew it. Returns whether it has others.
    pub(super) async fn remove_late(&self, seen: &Name) -> Result<bool, ClusterError> {
        // The change of a client wins against a removal that has not seen it.
        let is_unchanged = |cid| seen.version(cid).is_some_and(|(pin, _)| Terms::remembered(pin, &seen.path).is_none());
        let is_late = |version: &Version| seen.following.was_made(*version) && is_unchanged(version.cid);
        let (mut late, others): (Vec<Version>, _) = seen.identities().into_iter().partition(is_late);
        let confirmed = self.planner.confirmed(&Vec::from_iter(late.iter().map(|version| version.cid))).await?;
        late.retain(|version| confirmed.contains(&version.cid));
        self.remove_unless_changed(seen, &late).await.map(|()| !others.is_empty())
    }

    /// Raft refuses a rewrite that has missed a change.
    async fn rewritable(&self, cids: Vec<Cid>) -> Result<Vec<Cid>, ClusterError> {
        if cids.is_empty() || self.parts.consensus.leadership() != Leadership::EveryPeer {
            return Ok(cids);
        }
        self.planner.unanimous(&cids).await
    }
}

/// The terms of a name that is followed, and the versions that have missed them.
fn with_other_terms(name: &mut Name) -> Option<(Terms, Vec<Version>)> {
    let terms = name.adopt_terms().filter(|_| !name.following.is_stopped())?;
    let (_, latest) = name.versions.first()?;
    let mut late = name.identities();
    // An import can have replaced the entry from which a new cluster would take the terms.
    let replaced = Some(late[0]).filter(|version| latest.keep < terms.keep && !name.following.is_own(*version));
    late.retain(|version| name.following.has_other_terms(*version, terms) || replaced == Some(*version));
    Some((terms, late))
}

/// The versions that have missed the labels of the last start, with those labels. Sharded content has those of its root.
pub(super) fn relabelled(name: &Name) -> Vec<Pin> {
    let latest = name.versions.first().filter(|_| !name.following.is_stopped());
    let Some(start) = latest.and_then(|latest| name.following.labels(&name.path, latest)) else { return Vec::new() };
    let is_late = |(pin, entry): &&(Pin, Followed)| {
        follow::is_exclusive(pin)
            && name.requests[&pin.cid].by_owner.values().all(|request| request.kind == PinType::Data)
            && labels::has_missed(pin, &start, &name.path)
            && name.following.is_own(Version::of(pin, entry))
    };
    let mut late = Vec::from_iter(name.versions.iter().filter(is_late).map(|(pin, _)| pin.clone()));
    late.iter_mut().for_each(|pin| labels::copy(pin, &start));
    late
}
