//! Unpins the versions of a followed name that later ones have replaced, and those that have never arrived.

use super::name::Name;
use crate::cluster::MainCluster;
use cluster_component::errors::ClusterError;
use cluster_core::pinset::follow::{self, Copies, Standing};
use cluster_core::pinset::following::Version;
use cluster_types::follow::Followed;
use cluster_types::{Cid, Pin, PinType, Requests};

impl MainCluster {
    /// Only an answer shows which version is the `current` one: an import can have brought others.
    pub(super) async fn remove_superseded(&self, path: &str, current: Cid) -> Result<(), ClusterError> {
        let seen = self.read_name(path)?;
        let Some((_, latest)) = seen.versions.first().filter(|(latest, _)| latest.cid == current) else {
            return Ok(());
        };
        // An import can have replaced the entry of the latest version since the lookup began.
        let keep = seen.following.terms().map_or(latest.keep, |terms| terms.keep.max(latest.keep)) as usize;
        if seen.versions.len() <= keep || seen.following.is_stopped() {
            return Ok(());
        }
        let superseded = self.superseded(&seen, keep).await?;
        let cids = Vec::from_iter(seen.requests.keys().copied());
        if !superseded.is_empty() && self.planner.confirmed(&cids).await? == cids {
            self.remove_unless_changed(&seen, &superseded).await?;
        }
        Ok(())
    }

    /// Removes versions, if the name is still as it was `seen` before other peers were asked.
    pub(super) async fn remove_unless_changed(&self, seen: &Name, going: &[Version]) -> Result<(), ClusterError> {
        let decide = async |mut name: Name, []: [Requests; 0]| {
            if name.versions == seen.versions && name.following == seen.following {
                self.remove_versions(&mut name, going).await?;
            }
            Ok(name.change)
        };
        self.change_name(&seen.path, [], decide).await
    }

    async fn superseded(&self, name: &Name, keep: usize) -> Result<Vec<Version>, ClusterError> {
        let versions = &name.versions;
        let mut standings = Vec::new();
        for version in versions {
            standings.push(self.standing(version).await?);
        }
        let mut going = Vec::new();
        let mut staying = Vec::new();
        for ((version, standing), goes) in versions.iter().zip(&standings).zip(follow::superseded(&standings, keep)) {
            if goes {
                going.push(version.clone());
            } else if standing.copies != Copies::Unfetched {
                staying.push(&version.0);
            }
        }
        // Versions have blocks in common. A peer that holds only one that goes can have the last good copy of these.
        // The latest one replaces them all, and its copies can be as old as those of an earlier pin.
        for (at, pin) in staying.into_iter().enumerate() {
            let is_needed = |(old, _): &(Pin, Followed)| at == 0 || follow::has_other_holder(old, pin);
            let take = |question, asked| self.census.take(question, asked);
            // Another peer can have added its content in shards at the same time. Then nobody holds it as a whole.
            let root = name.requests[&pin.cid].pin().filter(|root| root.kind == PinType::Meta);
            let form = root.unwrap_or_else(|| pin.clone());
            if going.iter().any(is_needed) && !self.sharding.forms().has_copies(form, take).await? {
                going.retain(|version| !is_needed(version));
            }
        }
        Ok(going.iter().map(|(pin, entry)| Version::of(pin, entry)).collect())
    }

    async fn standing(&self, version @ (pin, followed): &(Pin, Followed)) -> Result<Standing, ClusterError> {
        let copies = match Copies::of(pin, &self.copies_of(pin).await?) {
            // Its peers also lack a version that is moving to them.
            Copies::Unfetched if !self.is_awaited(pin).await? => Copies::Partial,
            copies => copies,
        };
        Ok(Standing {
            copies,
            by: followed.by,
            number: followed.version,
            made: pin.timestamp,
            replaced_only_by: follow::replaced_only_by(version, self.parts.clock.now().wall),
        })
    }
}
