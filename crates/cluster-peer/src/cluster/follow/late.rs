//! Versions that peers have made before they knew of a change of their name: its terms, its labels, or its stop.
//!
//! With crdt, a rewrite wins against a removal that it has not seen. Labels can wait until all members have the same requests.
//! Terms wait only for a majority, because exports and backups need them. A removal that this misses has a record, and is repeated.

use super::name::Name;
use crate::cluster::MainCluster;
use crate::pinlog::Change;
use cluster_component::errors::ClusterError;
use cluster_core::pinset::following::Version;
use cluster_core::pinset::terms::Terms;
use cluster_core::pinset::{follow, labels};
use cluster_types::follow::Followed;
use cluster_types::{Cid, Owner, Pin, PinType, Purpose, Requests, Timestamp};

const AWAITS_LIFE: &str =
    "an expired version stays until most members have it, and then gets the longer life of its name";

impl MainCluster {
    /// Gives the late versions the terms of their name.
    pub(super) async fn raise_late(&self, path: &str) -> Result<(), ClusterError> {
        let late = with_other_terms(&mut self.read_name(path)?).into_iter().flat_map(|(_, late)| late);
        // Lookups go on without a majority.
        let agreed = self.planner.confirmed(&Vec::from_iter(late.map(|version| version.cid))).await.unwrap_or_default();
        let decide = async |mut name: Name, []: [Requests; 0]| {
            let Some((terms, mut late)) = with_other_terms(&mut name) else { return Ok(Change::none(Some(()))) };
            late.retain(|version| agreed.contains(&version.cid));
            let is_done = self.raise_versions(&mut name, &late, terms, None).await?;
            Ok(name.decided(is_done.then_some(())))
        };
        self.change_name_in_steps(path, [], decide).await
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
        if late.is_empty() {
            return Ok(());
        }
        for cid in self.planner.unanimous(&late).await? {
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

    /// Removes the versions that [have ended](cluster_core::pinset::following::Following::has_ended). Returns whether the name
    /// has others.
    pub(super) async fn remove_late(&self, seen: &Name) -> Result<bool, ClusterError> {
        let ended = seen.versions.iter().filter(|version| seen.following.has_ended(&seen.path, version));
        let mut late = Vec::from_iter(ended.map(|(pin, entry)| Version::of(pin, entry)));
        let has_others = late.len() < seen.versions.len();
        if !late.is_empty() {
            let confirmed = self.planner.confirmed(&Vec::from_iter(late.iter().map(|version| version.cid))).await?;
            late.retain(|version| confirmed.contains(&version.cid));
            self.remove_unless_changed(seen, &late).await?;
        }
        Ok(has_others)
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
fn relabelled(name: &Name) -> Vec<Pin> {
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
