//! Pins that only look like versions. `pin update` at a peer of the reference copies all metadata of a version to the
//! shared request for another CID. That is the pin of a client, and must not end with the versions of the name.

use super::name::Name;
use crate::cluster::MainCluster;
use crate::pinlog::Change;
use cluster_component::errors::ClusterError;
use cluster_core::feed::trash;
use cluster_core::pinset::{follow, requests};
use cluster_types::follow::Followed;
use cluster_types::{Owner, Pin, Requests};

impl MainCluster {
    /// Early builds also keep versions in the shared request, but give each a higher number than the one that it updates.
    pub(super) fn has_copied_entry(&self, all: &Requests, path: &str) -> Result<bool, ClusterError> {
        let name = Owner::followed(path);
        let number = |pin: &Pin| Followed::of(&pin.options, path).map(|entry| entry.version);
        let shared = all.by_owner.get(&Owner::SHARED).filter(|_| !all.by_owner.contains_key(&name));
        let Some((own, source)) =
            shared.and_then(|pin| number(pin).zip(pin.options.pin_update.filter(|cid| *cid != pin.cid)))
        else {
            return Ok(false);
        };
        let of_source = |owner: &Owner| {
            let removed = trash::latest(&*self.parts.store, &source, owner)?.map(|removed| removed.pin);
            Ok::<_, ClusterError>(self.state.requests(&source)?.of(owner).or(removed).as_ref().and_then(number))
        };
        Ok(of_source(&name)? >= Some(own) || of_source(&Owner::SHARED)? == Some(own))
    }

    /// Removes such entries, because their source leaves the trash. As for [labels](super::late), all members must agree.
    pub(super) async fn remove_copied_entries(&self, seen: &Name) -> Result<(), ClusterError> {
        if seen.copied.is_empty() {
            return Ok(());
        }
        let agreed = self.planner.unanimous(&Vec::from_iter(seen.copied.keys().copied())).await?;
        let decide = async |mut name: Name, []: [Requests; 0]| {
            for (cid, before) in name.copied.iter().filter(|(cid, _)| agreed.contains(cid)) {
                let pin = follow::unfollowed(before.by_owner[&Owner::SHARED].clone());
                let mut after = before.clone();
                after.by_owner.insert(Owner::SHARED, pin.clone());
                name.change.add(Change::pinning(pin, requests::edits(*cid, before, &after, &[]), ()));
            }
            Ok(name.change)
        };
        self.change_name(&seen.path, [], decide).await
    }
}
