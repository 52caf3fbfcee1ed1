//! Follows names: pins the content that a name resolves to now, and unpins earlier versions once that is complete. The rules are in
//! `cluster_core::pinset::follow`.

use super::MainCluster;
use cluster_component::errors::ClusterError;
use cluster_component::ports::sleep;
use cluster_component::rpc::PinTracker as TrackerRpc;
use cluster_core::pinset::follow::{self, Copies};
use cluster_types::follow::{Followed, followed_path};
use cluster_types::{Cid, Pin, PinOptions, PinType, TrackerStatus};
use futures::StreamExt;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// How many names are looked up at a time. One lookup can take a minute.
const NAMES_AT_ONCE: usize = 16;

/// The followed names, by their paths.
#[derive(Debug, Default)]
pub(super) struct Names(BTreeMap<String, Name>);

#[derive(Debug, Default)]
struct Name {
    /// The CIDs that were seen as its versions. Some may not be any more.
    cids: BTreeSet<Cid>,
    /// Why this peer could not follow it the last time.
    error: Option<String>,
}

impl Names {
    /// The names that this peer cannot follow, each with the reason.
    pub(super) fn failing(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().filter_map(|(path, name)| Some((path.as_str(), name.error.as_deref()?)))
    }
}

impl MainCluster {
    /// Remembers the names of which a pin is a version.
    pub(super) fn note_followed(&self, pin: &Pin) {
        for (path, _) in Followed::all(&pin.options) {
            self.followed.lock().0.entry(path.to_owned()).or_default().cids.insert(pin.cid);
        }
    }

    pub(super) async fn resolve_and_pin(&self, path: &str, options: PinOptions) -> Result<Pin, ClusterError> {
        self.refuse_if_follower()?;
        let mut pin = Pin::new(self.parts.connector.resolve(path).await?, options);
        if let Some((path, asked)) =
            followed_path(path).and_then(|path| Followed::of(&pin.options, &path).map(|asked| (path, asked)))
        {
            let existing = self.state.get(&pin.cid)?;
            if pin.options.name.is_empty() {
                pin.options.name.clone_from(existing.as_ref().map_or(&path, |existing| &existing.options.name));
            }
            follow::share(&mut pin, existing.as_ref());
            self.after(self.versions(&path)?.first().map(|(_, latest)| *latest), asked.keep)
                .set(&mut pin.options, &path);
        }
        self.log_pin(pin).await.inspect(|pin| self.note_followed(pin))
    }

    /// Unpins the content of a path. A followed name is not followed any more, and all its versions are unpinned.
    pub(super) async fn resolve_and_unpin(&self, path: &str) -> Result<Pin, ClusterError> {
        if let Some(path) = followed_path(path) {
            let _not_meanwhile = self.following.lock().await;
            let versions = self.versions(&path)?;
            // The latest comes last, so that an interruption leaves the name followed as before.
            for (pin, _) in versions.iter().rev() {
                self.release(pin.cid, &path).await?;
            }
            if let Some((latest, _)) = versions.into_iter().next() {
                return Ok(latest);
            }
        }
        self.log_unpin(&self.parts.connector.resolve(path).await?).await
    }

    pub(super) async fn keep_following(self: Arc<Self>) {
        if self.config.follower_mode {
            return;
        }
        loop {
            sleep(&*self.parts.clock, self.config.follow_interval.get()).await;
            let paths: Vec<String> = self.followed.lock().0.keys().cloned().collect();
            let follow = async |path: String| {
                let error = self.follow(&path).await.err().map(|error| error.to_string());
                if let Some(name) = self.followed.lock().0.get_mut(&path) {
                    if let (Some(error), None) = (&error, &name.error) {
                        tracing::warn!(path, error, "cannot follow a name; its pins stay as they are");
                    }
                    name.error = error;
                }
            };
            futures::stream::iter(paths).for_each_concurrent(NAMES_AT_ONCE, follow).await;
        }
    }

    async fn follow(&self, path: &str) -> Result<(), ClusterError> {
        let Some((_, latest)) = self.versions(path)?.into_iter().next() else { return Ok(()) };
        let (me, present) = (self.parts.rpc.me(), self.members_present().await?);
        // Peers can get different answers while a change spreads. So only one of them looks, as long as it is there.
        if latest.by.is_some_and(|by| by != me && present.contains(&by)) || self.parts.consensus.is_catching_up() {
            return Ok(());
        }
        let resolved = self.parts.connector.resolve(path).await;
        if let Ok(cid) = resolved {
            self.pin_version(path, cid).await?;
        }
        self.remove_superseded(path).await?;
        Ok(resolved.map(drop)?)
    }

    async fn pin_version(&self, path: &str, cid: Cid) -> Result<(), ClusterError> {
        let _not_meanwhile = self.following.lock().await;
        let versions = self.versions(path)?;
        let Some((latest, followed)) = versions.first().filter(|(latest, _)| latest.cid != cid) else { return Ok(()) };
        let template = versions.iter().map(|(pin, _)| pin).find(|pin| follow::is_exclusive(pin)).unwrap_or(latest);
        let existing = self.state.get(&cid)?;
        if existing.as_ref().is_some_and(|existing| existing.kind != PinType::Data) {
            return Err(ClusterError::Invalid(format!("it resolves to {cid}, which is pinned in shards")));
        }
        let (next, now) = (self.after(Some(*followed), followed.keep), self.parts.clock.now().wall);
        let pin = follow::next_version(template, cid, existing, path, next, now);
        self.check_identity()?;
        self.commit(&pin, now).await?;
        self.note_followed(&pin);
        tracing::info!(path, %cid, version = next.version, "a followed name resolves to new content");
        Ok(self.parts.consensus.wait_for_sync().await?)
    }

    async fn remove_superseded(&self, path: &str) -> Result<(), ClusterError> {
        let versions = self.versions(path)?;
        let keep = versions.first().map_or(usize::MAX, |(_, latest)| latest.keep as usize);
        if versions.len() <= keep {
            return Ok(());
        }
        let mut copies = Vec::new();
        for (pin, _) in &versions {
            copies.push(self.copies_of(pin).await?);
        }
        let _not_meanwhile = self.following.lock().await;
        // A user or another peer can have changed the versions while the holders were asked.
        if self.versions(path)? == versions {
            for ((pin, _), _) in versions.iter().zip(follow::superseded(&copies, keep)).filter(|(_, goes)| *goes) {
                self.release(pin.cid, path).await?;
            }
        }
        Ok(())
    }

    async fn copies_of(&self, pin: &Pin) -> Result<Copies, ClusterError> {
        let holders = self.ask_about::<TrackerRpc::Status>(&pin.cid).await?.peer_map;
        let count =
            |statuses: TrackerStatus| holders.values().filter(|holder| holder.status.intersects(statuses)).count();
        let (pinned, holders) = (count(TrackerStatus::PINNED), holders.len() - count(TrackerStatus::REMOTE));
        Ok(match usize::try_from(pin.options.replication_factor_min).unwrap_or(holders).max(1) {
            needed if pinned >= needed => Copies::Complete,
            _ if count(TrackerStatus::PIN_QUEUED | TrackerStatus::PINNING | TrackerStatus::PIN_ERROR) == holders => {
                Copies::Unfetched
            }
            _ => Copies::Partial,
        })
    }

    /// Unpins a version, or only removes its entry for this name if something else needs it.
    async fn release(&self, cid: Cid, path: &str) -> Result<(), ClusterError> {
        self.refuse_if_follower()?;
        match self.state.get(&cid)?.and_then(|pin| follow::released(pin, path)) {
            Some(rest) => self.commit(&rest, rest.timestamp).await,
            None => self.log_unpin(&cid).await.map(drop),
        }
    }

    /// The entry of the version after this one.
    fn after(&self, latest: Option<Followed>, keep: u32) -> Followed {
        Followed {
            keep,
            version: latest.map_or(0, |latest| latest.version).saturating_add(1),
            by: Some(self.parts.rpc.me()),
        }
    }

    /// The pinned versions of a name, the latest first. Forgets the others.
    fn versions(&self, path: &str) -> Result<Vec<(Pin, Followed)>, ClusterError> {
        let mut names = self.followed.lock();
        let Some(name) = names.0.get_mut(path) else { return Ok(Vec::new()) };
        let mut versions = Vec::new();
        for cid in &name.cids {
            versions.extend(
                self.state.get(cid)?.and_then(|pin| Followed::of(&pin.options, path).map(|followed| (pin, followed))),
            );
        }
        name.cids = versions.iter().map(|(pin, _)| pin.cid).collect();
        if versions.is_empty() {
            names.0.remove(path);
        }
        versions.sort_by_key(|(pin, followed)| Reverse((followed.version, pin.timestamp)));
        Ok(versions)
    }
}
