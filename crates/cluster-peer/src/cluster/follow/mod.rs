//! What clients do with followed names: follow them, stop them, and restore their versions. The rules are in
//! `cluster_core::pinset::follow`, and the records in `following` next to it.

mod late;
mod lookups;
mod name;
mod restoring;
mod retention;

pub use late::names_for_export;
pub(super) use restoring::{Restoring, Source};

use super::MainCluster;
use crate::pinlog::Change;
use cluster_component::component::Leadership;
use cluster_component::errors::ClusterError;
use cluster_core::pinset::editions::Editions;
use cluster_core::pinset::following::Version;
use cluster_core::pinset::terms::Terms;
use cluster_core::pinset::{follow, labels};
use cluster_types::follow::{Edition, Followed, followed_path};
use cluster_types::{Cid, Owner, Pin, PinOptions, Purpose, Requests};
use name::Name;

/// What becomes of a name that loses its last version.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum IfLast {
    /// It is not followed any more, also if `state import` brings versions back.
    End,
    /// It goes on if it gets another version.
    Leave,
}

impl MainCluster {
    pub(super) async fn resolve_and_pin(&self, path: &str, options: PinOptions) -> Result<Pin, ClusterError> {
        self.pin_log.refuse_if_follower()?;
        let Some((asked, name)) = followed_path(path).and_then(|name| Some((Followed::of(&options, &name)?, name)))
        else {
            let pin = self.log_pin(Pin::new(self.parts.connector.resolve(path).await?, options)).await?;
            return self.log_plain_pin(path, pin.cid).await.map(|()| pin);
        };
        let (cid, editions) = self.parts.connector.resolve_name(path).await?;
        let pin = Pin::new(cid, options);
        let path = name;
        self.parts.consensus.wait_for_sync().await?;
        self.pass_barrier().await;
        self.followed.complete().await?;
        let decide =
            |name, [before]: [Requests; 1]| self.decide_start(name, pin.clone(), asked.keep, &editions, before);
        let logged = self.change_name_in_steps(&path, [pin.cid], decide).await?;
        self.as_logged(&Owner::followed(&path), self.noted(logged)).await
    }

    /// Records that a path was pinned without being followed. After a refused pin, its unpin would remove the pin of another client.
    pub(super) async fn log_plain_pin(&self, path: &str, cid: Cid) -> Result<(), ClusterError> {
        let Some(path) = followed_path(path) else { return Ok(()) };
        self.pin_log.log_records(self.read_name(&path)?.following.pin_plainly(cid)).await
    }

    /// Makes a pin the latest version, and gives its terms and its labels to the name. The earlier versions get the terms, and
    /// also a lower `keep`, because each becomes the latest when those after it are removed. The result is `None` if
    /// these fill the change, so that another one must follow.
    async fn decide_start(
        &self,
        mut name: Name,
        mut pin: Pin,
        keep: u32,
        editions: &[Edition],
        before: Requests,
    ) -> Result<Change<Option<Requests>>, ClusterError> {
        let path = &name.path.clone();
        let owner = Owner::followed(path);
        if name.versions.is_empty() {
            name.record(name.following.forget_editions());
        }
        // Before anything changes, because that can take several steps.
        let (noted, accepted) = name.note_editions(editions, self.parts.rpc.me());
        accepted?;
        if pin.options.name.is_empty() {
            pin.options.name = follow::version(&before, path).map_or_else(|| path.clone(), |(own, _)| own.options.name);
        }
        let (entry, made) = self.next_entry(&name, keep);
        // The client can have copied the metadata of a version, with labels or with another name in it.
        let mut pin = Pin { timestamp: made, ..follow::unfollowed(pin) };
        entry.set(&mut pin.options, path);
        Editions::of(editions).list(&mut pin, path);
        // An update would copy all metadata from another pin, and so lose the name.
        pin.options.pin_update = None;
        let request = self.decide_request(&owner, pin, Purpose::Pin, false, before).await?;
        let pin = request.result.of(&owner).ok_or(ClusterError::NotPinned)?;
        let terms = Terms::of(&pin, &entry);
        let (replaced, earlier): (Vec<_>, Vec<_>) = name.identities().into_iter().partition(|it| it.cid == pin.cid);
        name.adopt_terms();
        if !self.raise_versions(&mut name, &earlier, terms, Some(keep)).await? {
            return Ok(name.decided(None));
        }
        let logged = name.change.add(request);
        let version = Version::of(&pin, &entry);
        let writer = (self.parts.consensus.leadership() == Leadership::EveryPeer).then(|| self.parts.rpc.me());
        name.record(name.following.forget(&replaced));
        name.record(name.following.start(version));
        name.record(noted);
        name.record(name.following.set_terms(version, terms, writer));
        name.record(name.following.set_labels(&labels::of_start(&pin, path, entry), writer));
        Ok(name.decided(Some(logged)))
    }

    /// Completes a change that leaves only the requests `after` of a CID: the names that lose a version record that.
    pub(super) async fn end_versions<T>(
        &self,
        change: &mut Change<T>,
        before: &Requests,
        after: &Requests,
        if_last: IfLast,
    ) -> Result<(), ClusterError> {
        for path in &follow::names(before) - &follow::names(after) {
            let Some((pin, entry)) = follow::version(before, path) else { continue };
            self.followed.note(&pin);
            let mut name = self.read_name(path)?;
            name.adopt_terms();
            name.record(name.following.forget_entry(Version::of(&pin, &entry)));
            if if_last == IfLast::End && name.versions.len() == 1 {
                Box::pin(self.find_versions()).await?;
                if self.read_name(path)?.versions.len() == 1 {
                    name.record(name.following.end());
                }
            }
            change.add(name.change);
        }
        Ok(())
    }

    /// Unpins the content of a path. A followed name is not followed any more, and all its versions are unpinned.
    pub(super) async fn resolve_and_unpin(&self, path: &str) -> Result<Pin, ClusterError> {
        self.pin_log.check_writable()?;
        let Some(name) = followed_path(path) else {
            return self.log_unpin(&self.parts.connector.resolve(path).await?).await;
        };
        if let Some(latest) = self.stop(&name).await? {
            return Ok(latest);
        }
        // Otherwise this would remove the requests of others for the content of a name that is followed.
        self.await_missed_changes().await?;
        if let Some(latest) = self.stop(&name).await? {
            return Ok(latest);
        }
        let following = self.read_name(&name)?.following;
        if following.is_only_followed() {
            return Err(ClusterError::NotPinned);
        }
        let cid = self.parts.connector.resolve(path).await?;
        if following.stands_for(cid) {
            self.log_unpin_if(cid, refuse_version).await
        } else {
            Err(ClusterError::NotPinned)
        }
    }

    /// Stops a name that has versions, and returns the latest.
    async fn stop(&self, path: &str) -> Result<Option<Pin>, ClusterError> {
        self.find_versions().await?;
        let decide = async |mut name: Name, []: [Requests; 0]| {
            let Some((latest, _)) = name.versions.first().cloned() else { return Ok(Change::none(None)) };
            let all = name.identities();
            name.adopt_terms();
            name.record(name.following.stop(&all));
            self.remove_versions(&mut name, &all).await?;
            Ok(name.decided(Some(latest)))
        };
        self.change_name(path, [], decide).await
    }

    /// Reads the pinset for versions that have just arrived without records.
    async fn find_versions(&self) -> Result<(), ClusterError> {
        self.parts.consensus.wait_for_sync().await?;
        self.followed.read_all().await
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
