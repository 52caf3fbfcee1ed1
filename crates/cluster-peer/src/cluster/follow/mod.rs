//! What clients do with followed names: follow them, stop them, and restore their versions. The rules are in
//! `cluster_core::pinset::follow`, and the records in `following` next to it.

mod lookups;
mod restoring;
mod retention;

pub(super) use restoring::Source;

use super::MainCluster;
use super::requests::copies;
use crate::pinlog::Change;
use cluster_component::component::Leadership;
use cluster_component::errors::{ClusterError, ConsensusError};
use cluster_component::tasks::blocking;
use cluster_core::pinset::following::{Following, Version};
use cluster_core::pinset::requests;
use cluster_core::pinset::terms::Terms;
use cluster_core::pinset::{follow, labels};
use cluster_types::follow::{Followed, KEY_PREFIX, followed_path};
use cluster_types::{Edit, Owner, Pin, PinOptions, Purpose, Requests, Timestamp};

/// The most records in one change of the consensus.
const RECORDS_AT_ONCE: usize = 256;

/// How often one call writes the terms of a name. Each further time needs a later call, which writes them too.
const TERMS_WRITES_MAX: usize = 4;

impl MainCluster {
    pub(super) async fn resolve_and_pin(&self, path: &str, options: PinOptions) -> Result<Pin, ClusterError> {
        self.pin_log.refuse_if_follower()?;
        let mut pin = Pin::new(self.parts.connector.resolve(path).await?, options);
        let asked = followed_path(path).and_then(|path| Followed::of(&pin.options, &path).map(|asked| (path, asked)));
        let Some((path, asked)) = asked else {
            if let Some(path) = followed_path(path) {
                self.log_records(self.following(&path)?.pin_plainly()).await?;
            }
            return self.log_pin(pin).await.inspect(|pin| self.followed.note(pin));
        };
        if pin.options.name.is_empty() {
            let own = follow::version(&self.stored_requests(pin.cid).await?, &path);
            pin.options.name = own.map_or_else(|| path.clone(), |(own, _)| own.options.name);
        }
        self.parts.consensus.wait_for_sync().await?;
        self.followed.complete().await?;
        let versions = self.followed.versions(&path)?;
        let (next, made) = self.version_after(&path, &versions, asked.keep)?;
        // The client can have copied the entry of a version, with the labels in it.
        pin.options.metadata.get_or_insert_default().remove(&format!("{KEY_PREFIX}{path}"));
        next.set(&mut pin.options, &path);
        pin.timestamp = made;
        // An update would copy all metadata from another pin, and so lose the name.
        pin.options.pin_update = None;
        let logged = self.log_request(&Owner::followed(&path), pin, Purpose::Pin).await?;
        self.set_terms(&path, (logged.clone(), next)).await.map(|()| logged)
    }

    /// Records the terms and the labels of the version that a client has just asked for, and gives the terms to the earlier
    /// ones. These can also get a lower `keep`, because each becomes the latest when those after it are removed.
    async fn set_terms(&self, path: &str, mut start: (Pin, Followed)) -> Result<(), ClusterError> {
        let writer = (self.parts.consensus.leadership() == Leadership::EveryPeer).then(|| self.parts.rpc.me());
        let asked = Terms::of(&start.0, &start.1);
        let edits = |following: &Following, (pin, entry): &(Pin, Followed)| {
            let terms = following.set_terms(Version::of(pin, entry), Terms::given_to(pin, path, entry), writer);
            [terms, following.set_labels(&labels::of_start(pin, path, *entry), writer)].concat()
        };
        // Calls that overlap write the records in any order. So each then writes those of the one that has won.
        for _ in 0..TERMS_WRITES_MAX {
            self.log_records(edits(&self.following(path)?, &start)).await?;
            let following = self.following(path)?;
            let has_won = |(pin, entry): &(Pin, Followed)| {
                let shares_records = writer.is_none() || writer == entry.by;
                // In a conflict, the update of a lookup can get the entry of a client.
                let is_start = pin.options.pin_update.is_none() && following.was_asked(Version::of(pin, entry));
                shares_records && is_start && entry.version >= start.1.version
            };
            match self.followed.versions(path)?.into_iter().next().filter(has_won) {
                Some(winner) if edits(&following, &winner) != edits(&following, &start) => start = winner,
                _ => break,
            }
        }
        let mut earlier = identities(&self.followed.versions(path)?);
        earlier.retain(|version| version.cid != start.0.cid);
        let terms = asked.and(Terms::given_to(&start.0, path, &start.1));
        self.raise_versions(path, &earlier, terms, Some(start.1.keep)).await
    }

    /// Gives versions at least these terms, and exactly this `keep`, if there is one.
    async fn raise_versions(
        &self,
        path: &str,
        versions: &[Version],
        terms: Terms,
        keep: Option<u32>,
    ) -> Result<(), ClusterError> {
        let owner = Owner::followed(path);
        for version in versions {
            let decide = async |before: Requests| {
                let mut after = before.clone();
                follow::separate(&mut after);
                let Some(request) = after.by_owner.get_mut(&owner) else { return Ok(Change::none(())) };
                terms.raise(request, path);
                if let Some((entry, keep)) = Followed::of(&request.options, path).zip(keep) {
                    Followed { keep, ..entry }.set(&mut request.options, path);
                }
                let request = Pin { allocations: before.allocations.clone(), ..request.clone() };
                if after.pin().as_ref().map(copies) != before.pin().as_ref().map(copies) {
                    after.allocations = self.allocate_with(&request, &before, &after).await?;
                }
                let edits = requests::edits(version.cid, &before, &after, &[]);
                Ok(after.pin().map_or(Change::none(()), |pin| Change::pinning(pin, edits, ())))
            };
            self.pin_log.change(version.cid, decide).await?;
        }
        self.log_records(self.following(path)?.raised(versions, terms)).await
    }

    /// Sets the request of a name for a client, and follows the name. Returns all requests for the CID.
    pub(super) async fn log_start(
        &self,
        owner: &Owner,
        request: Pin,
        purpose: Purpose,
    ) -> Result<Requests, ClusterError> {
        let mut afterwards = Vec::new();
        for (path, followed) in Followed::all(&request.options) {
            let following = self.following(path)?;
            let start = following.start(Version::of(&request, &followed));
            afterwards.extend(following.repeated(&start));
            self.log_records(start).await?;
        }
        let logged = self.set_request(owner, request, purpose).await?;
        self.log_records(afterwards).await.map(|()| logged)
    }

    /// Call this after a request was removed. If it was a version, one that an import brings back must not count as late.
    pub(super) async fn forget_versions(&self, removed: &Pin) -> Result<(), ClusterError> {
        for (path, followed) in Followed::all(&removed.options) {
            self.log_records(self.following(path)?.forget_entry(Version::of(removed, &followed))).await?;
        }
        Ok(())
    }

    /// Call this after a client has unpinned a CID. Without its last version, a name is not followed any more.
    pub(super) async fn stop_if_last(&self, removed: &Pin) -> Result<(), ClusterError> {
        self.forget_versions(removed).await?;
        for (path, followed) in Followed::all(&removed.options) {
            self.parts.consensus.wait_for_sync().await?;
            if self.followed.versions(path)?.is_empty() && self.find_versions(path).await?.is_none() {
                self.log_records(self.following(path)?.stop(&[Version::of(removed, &followed)])).await?;
                self.restart_if_asked(path).await?;
            }
        }
        Ok(())
    }

    /// Undoes a stop for lack of versions, if a client has followed the name before that stop was written.
    async fn restart_if_asked(&self, path: &str) -> Result<(), ClusterError> {
        self.find_versions(path).await?;
        let following = self.following(path)?;
        let asked = identities(&self.followed.versions(path)?).into_iter().find(|it| following.was_asked(*it));
        let edits = asked.filter(|_| following.is_stopped()).map(|version| following.start(version));
        self.log_records(edits.unwrap_or_default()).await
    }

    /// Unpins the content of a path. A followed name is not followed any more, and all its versions are unpinned.
    pub(super) async fn resolve_and_unpin(&self, path: &str) -> Result<Pin, ClusterError> {
        self.pin_log.check_writable()?;
        let Some(name) = followed_path(path) else {
            return self.log_unpin(&self.parts.connector.resolve(path).await?).await;
        };
        let mut latest = self.find_versions(&name).await?;
        if latest.is_none() {
            // Otherwise this would remove the requests of others for the content of a name that is followed.
            self.await_missed_changes().await?;
            latest = self.find_versions(&name).await?;
        }
        if let Some(latest) = latest {
            // The versions are read after the record is written, and a lookup reads the record after its version.
            // So one of the two removes a version that this peer makes meanwhile.
            let seen = identities(&self.followed.versions(&name)?);
            self.log_records(self.following(&name)?.stop(&seen)).await?;
            let latest = self.find_versions(&name).await?.unwrap_or(latest);
            self.remove_versions(&name, &identities(&self.followed.versions(&name)?)).await?;
            return Ok(latest);
        }
        if self.following(&name)?.is_only_followed() {
            return Err(ClusterError::NotPinned);
        }
        self.log_unpin_if(self.parts.connector.resolve(path).await?, refuse_version).await
    }

    /// Reads the pinset for the versions of a name, and returns the latest.
    async fn find_versions(&self, path: &str) -> Result<Option<Pin>, ClusterError> {
        self.parts.consensus.wait_for_sync().await?;
        self.followed.read_all().await?;
        Ok(self.followed.versions(path)?.into_iter().next().map(|(latest, _)| latest))
    }

    /// The latest is removed last, so that the name still has its options after an interruption.
    async fn remove_versions(&self, path: &str, versions: &[Version]) -> Result<(), ClusterError> {
        for version in versions.iter().rev() {
            let decide = |before: Requests| async move {
                let mut after = before.clone();
                follow::release(&mut after, path, *version);
                self.decide_rest(&before, after).await
            };
            self.pin_log.change(version.cid, decide).await?;
        }
        self.log_records(self.following(path)?.forget(versions)).await
    }

    fn following(&self, path: &str) -> Result<Following, ClusterError> {
        Ok(blocking(|| Following::read(path, |prefix| self.state.records(prefix)))?)
    }

    /// A consensus that has no records is no error: the pins alone then say what is followed, or replaced.
    pub(super) async fn log_records(&self, edits: Vec<Edit>) -> Result<(), ClusterError> {
        for edits in edits.chunks(RECORDS_AT_ONCE) {
            self.pin_log.check_writable()?;
            match self.parts.consensus.log_edits(edits.to_vec()).await {
                Ok(()) | Err(ConsensusError::Unsupported(_) | ConsensusError::NoRecordsYet) => {
                    self.parts.consensus.wait_for_sync().await?;
                }
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }

    /// The entry and the time of the version after these. They are chosen together, so both give the same order.
    fn version_after(
        &self,
        path: &str,
        versions: &[(Pin, Followed)],
        keep: u32,
    ) -> Result<(Followed, Timestamp), ClusterError> {
        let (following, known) = (self.following(path)?, identities(versions));
        let entry = Followed { keep, version: following.next_number(&known), by: Some(self.parts.rpc.me()) };
        Ok((entry, following.next_time(&known, self.parts.clock.now().wall)))
    }
}

/// Another name, or another spelling, can lead to the same content.
fn refuse_version(pin: &Pin) -> Result<(), ClusterError> {
    let Some((name, _)) = Followed::all(&pin.options).next() else { return Ok(()) };
    Err(ClusterError::Invalid(format!(
        "this name is not followed, and resolves to a version of {name}: unpin that name, or the CID {}",
        pin.cid
    )))
}

fn identities(versions: &[(Pin, Followed)]) -> Vec<Version> {
    versions.iter().map(|(pin, followed)| Version::of(pin, followed)).collect()
}
