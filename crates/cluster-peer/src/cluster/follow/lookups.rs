//! Looks followed names up: pins the content that a name resolves to now. `retention` then unpins earlier versions.

use super::identities;
use crate::cluster::MainCluster;
use crate::pinlog::Change;
use async_trait::async_trait;
use cluster_component::backoff::Backoff;
use cluster_component::errors::ClusterError;
use cluster_component::ports::sleep;
use cluster_component::tasks::TaskScope;
use cluster_component::worker::{Step, Worker};
use cluster_core::allocate::facts::Reach;
use cluster_core::pinset::following::{Following, Version};
use cluster_core::pinset::terms::Terms;
use cluster_core::pinset::{follow, labels};
use cluster_types::follow::Followed;
use cluster_types::{Cid, Owner, PeerId, Pin, PinType, Purpose, Requests};
use futures::StreamExt;
use futures::future::join_all;
use std::collections::BTreeSet;
use std::sync::Arc;

/// How many names are looked up at a time. One lookup can take a minute.
const NAMES_AT_ONCE: usize = 16;

const STOPPED: &str = "following it was stopped, and it has versions again: run `ipfs-cluster-ctl pin add --follow` or \
                       `pin rm` with the name";

impl MainCluster {
    /// Starts to look the names up at regular intervals.
    pub(in crate::cluster) fn start_following(self: &Arc<Self>, tasks: &TaskScope) {
        let retries = Backoff::fixed(self.config.follow_interval.get());
        tasks.spawn_worker("cluster-follow", &self.parts.clock, retries, Box::new(Lookups(Arc::clone(self))));
    }

    /// The peers that names leave their lookups to, and that cannot do them: their daemon is down, or they run the
    /// reference now.
    async fn unable_to_look(&self) -> Result<BTreeSet<PeerId>, ClusterError> {
        let mut named = BTreeSet::new();
        for path in self.followed.paths() {
            // The lookup of a name reports that it cannot be read.
            named.extend(self.followed.versions(&path).unwrap_or_default().first().and_then(|(_, latest)| latest.by));
        }
        let members = self.roster.facts_of_present().await?.members;
        let is_unable = async |by: PeerId| {
            let is_down = members.get(&by)?.reach == Reach::Down;
            (is_down || self.health.is_reference(by).await == Ok(true)).then_some(by)
        };
        Ok(join_all(named.into_iter().map(is_unable)).await.into_iter().flatten().collect())
    }

    async fn follow(&self, path: &str, unable: &BTreeSet<PeerId>) -> Result<(), ClusterError> {
        let Some((_, latest)) = self.followed.versions(path)?.into_iter().next() else { return Ok(()) };
        let present = self.roster.present().await?;
        // Peers can get different answers while a change spreads. So only one of them looks, as long as it can.
        let looks = |by: PeerId| by != self.parts.rpc.me() && present.contains(&by) && self.roster.is_voter(&by);
        let is_left_to_other = latest.by.filter(|by| !unable.contains(by)).is_some_and(looks);
        if self.parts.consensus.is_catching_up() {
            return Ok(());
        }
        if self.following(path)?.is_stopped() {
            let has_others = self.remove_late(path).await?;
            return if has_others && !is_left_to_other { Err(ClusterError::Invalid(STOPPED.into())) } else { Ok(()) };
        }
        if is_left_to_other {
            return Ok(());
        }
        let resolved = self.parts.connector.resolve(path).await;
        self.raise_late(path).await?;
        if let Ok(cid) = resolved {
            self.pin_version(path, cid).await?;
        }
        if self.following(path)?.is_stopped() {
            return self.remove_late(path).await.map(drop);
        }
        self.remove_superseded(path, resolved?).await
    }

    /// The terms of a name. One that comes from an export, a backup or an earlier build gets those of its `latest` version.
    async fn terms(
        &self,
        path: &str,
        following: &Following,
        (latest, followed): &(Pin, Followed),
    ) -> Result<Terms, ClusterError> {
        if let Some(terms) = following.terms() {
            return Ok(terms);
        }
        let terms = Terms::given_to(latest, path, followed);
        self.log_records(following.adopt(terms)).await.map(|()| terms)
    }

    /// Gives the terms and the labels of a name to the versions that peers have made before they knew them.
    pub(in crate::cluster) async fn raise_late(&self, path: &str) -> Result<(), ClusterError> {
        let versions = self.followed.versions(path)?;
        let following = self.following(path)?;
        let Some(latest) = versions.first().filter(|_| !following.is_stopped()) else { return Ok(()) };
        let terms = self.terms(path, &following, latest).await?;
        let mut late = identities(&versions);
        // An import can have replaced the entry from which a new cluster would take the terms.
        let replaced = Some(late[0]).filter(|version| latest.1.keep < terms.keep && !following.is_own(*version));
        late.retain(|version| following.has_other_terms(*version, terms) || replaced == Some(*version));
        self.raise_versions(path, &late, terms, None).await?;
        let Some(start) = following.labels(path, latest) else { return Ok(()) };
        for (pin, entry) in &versions {
            if labels::has_missed(pin, &start, path) && following.is_own(Version::of(pin, entry)) {
                self.relabel(path, pin, &start).await?;
            }
        }
        Ok(())
    }

    /// Gives a version the labels of a start, unless it has changed since it was read.
    async fn relabel(&self, path: &str, version: &Pin, start: &Pin) -> Result<(), ClusterError> {
        let owner = Owner::followed(path);
        let decide = async |before: Requests| {
            let Some(mut pin) = before.of(&owner).filter(|pin| pin == version) else { return Ok(Change::none(())) };
            labels::copy(&mut pin, start);
            Ok(self.decide_request(&owner, pin, Purpose::Verbatim, false, before).await?.map(drop))
        };
        self.pin_log.change(version.cid, decide).await
    }

    async fn pin_version(&self, path: &str, cid: Cid) -> Result<(), ClusterError> {
        let versions = self.followed.versions(path)?;
        let is_latest = follow::is_latest(cid, &versions, self.parts.clock.now().wall);
        let Some((latest, followed)) = versions.first().filter(|_| !is_latest) else { return Ok(()) };
        let template = versions.iter().map(|(pin, _)| pin).find(|pin| follow::is_exclusive(pin)).unwrap_or(latest);
        if self.state.get(&cid)?.is_some_and(|existing| existing.kind != PinType::Data) {
            return Err(ClusterError::Invalid(format!("it resolves to {cid}, which is pinned in shards")));
        }
        let (next, made) = self.version_after(path, &versions, followed.keep)?;
        let mut pin = follow::next_version(template, cid, path, next, made);
        let following = self.following(path)?;
        match following.labels(path, &versions[0]) {
            Some(start) => labels::copy(&mut pin, &start),
            // Its maker writes no records, so these can be outdated.
            None if !following.is_own(Version::of(latest, followed)) => {
                self.log_records(following.forget_labels()).await?
            }
            None => {}
        }
        if let Some((earlier, _)) = versions.iter().find(|(it, _)| it.cid == cid && follow::is_exclusive(it)) {
            pin = follow::rolled_back(earlier, &pin);
        }
        let terms = self.terms(path, &self.following(path)?, &versions[0]).await?;
        terms.raise(&mut pin, path);
        let version = Version::of(&pin, &next);
        self.log_records(self.following(path)?.make(version, terms, &identities(&versions))).await?;
        let owner = Owner::followed(path);
        let is_as_read = |cid: Cid, requests: &Requests| {
            follow::version(requests, path).as_ref() == versions.iter().find(|(pin, _)| pin.cid == cid)
        };
        let decide = async |[of_new, of_template]: [Requests; 2]| {
            if !is_as_read(cid, &of_new) || !is_as_read(template.cid, &of_template) {
                // A client has changed the name meanwhile. The next lookup starts from there.
                return Ok(Change::none(None));
            }
            Ok(self.decide_request(&owner, pin.clone(), Purpose::Verbatim, false, of_new).await?.map(Some))
        };
        if let Some(logged) = self.pin_log.change_all([cid, template.cid], decide).await? {
            self.noted(logged);
            tracing::info!(path, %cid, version = next.version, "a followed name has a new version");
        }
        Ok(self.parts.consensus.wait_for_sync().await?)
    }

    /// Removes the versions of a stopped name that peers have made before they knew it. Returns whether it has others.
    async fn remove_late(&self, path: &str) -> Result<bool, ClusterError> {
        let versions = identities(&self.followed.versions(path)?);
        let following = self.following(path)?;
        let (mut late, others): (Vec<Version>, _) = versions.into_iter().partition(|it| following.was_made(*it));
        let confirmed = self.planner.confirmed(&Vec::from_iter(late.iter().map(|version| version.cid))).await?;
        late.retain(|version| confirmed.contains(&version.cid));
        if self.following(path)?.is_stopped() {
            self.remove_versions(path, &late).await?;
        }
        Ok(!others.is_empty())
    }
}

struct Lookups(Arc<MainCluster>);

#[async_trait]
impl Worker for Lookups {
    async fn wait(&mut self) {
        sleep(&*self.0.parts.clock, self.0.config.follow_interval.get()).await;
    }

    /// The error of a name is kept with it, and does not affect the others.
    async fn step(&mut self) -> Result<Step, ClusterError> {
        let cluster = &*self.0;
        cluster.followed.complete().await?;
        let unable = &cluster.unable_to_look().await?;
        let follow = |path: String| async move {
            let error = cluster.follow(&path, unable).await.err();
            cluster.followed.set_error(&path, error.map(|error| error.to_string()));
        };
        futures::stream::iter(cluster.followed.paths()).for_each_concurrent(NAMES_AT_ONCE, follow).await;
        Ok(Step::Done)
    }

    fn log(&self, error: &ClusterError) {
        tracing::warn!(%error, "cannot follow the names, retrying");
    }
}
