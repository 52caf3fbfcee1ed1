//! Unpins the versions of a followed name that later ones have replaced, and those that have never arrived.

use super::identities;
use crate::cluster::MainCluster;
use cluster_component::errors::ClusterError;
use cluster_core::pinset::follow::{self, Copies, Standing};
use cluster_core::pinset::following::Version;
use cluster_types::follow::Followed;
use cluster_types::{Cid, Pin};

impl MainCluster {
    /// Only an answer shows which version is the `current` one: an import can have brought others.
    pub(super) async fn remove_superseded(&self, path: &str, current: Cid) -> Result<(), ClusterError> {
        let versions = self.followed.versions(path)?;
        let Some((_, latest)) = versions.first().filter(|(latest, _)| latest.cid == current) else { return Ok(()) };
        let following = self.following(path)?;
        // An import can have replaced the entry of the latest version since the lookup began.
        let keep = following.terms().map_or(latest.keep, |terms| terms.keep.max(latest.keep)) as usize;
        if versions.len() <= keep {
            return Ok(());
        }
        let superseded = self.superseded(&versions, keep).await?;
        if superseded.is_empty() {
            return Ok(());
        }
        let cids: Vec<Cid> = versions.iter().map(|(pin, _)| pin.cid).collect();
        // A user or another peer can have changed the versions while the holders were asked.
        if self.planner.confirmed(&cids).await? == cids && self.followed.versions(path)? == versions {
            self.remove_versions(path, &superseded).await?;
        }
        Ok(())
    }

    async fn superseded(&self, versions: &[(Pin, Followed)], keep: usize) -> Result<Vec<Version>, ClusterError> {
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
        for pin in staying {
            let is_needed = |(old, _): &(Pin, Followed)| follow::has_other_holder(old, pin);
            let take = |question, asked| self.census.take(question, asked);
            if going.iter().any(is_needed) && !self.sharding.forms().has_copies(pin.clone(), take).await? {
                going.retain(|version| !is_needed(version));
            }
        }
        Ok(identities(&going))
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
