//! Looks followed names up: pins the content that a name resolves to now. `retention` then unpins earlier versions.

use super::late::relabelled;
use super::name::Name;
use crate::cluster::MainCluster;
use crate::pinlog::Change;
use async_trait::async_trait;
use cluster_component::backoff::Backoff;
use cluster_component::errors::ClusterError;
use cluster_component::ports::in_time;
use cluster_component::tasks::TaskScope;
use cluster_component::worker::{Step, Worker};
use cluster_core::allocate::facts::Reach;
use cluster_core::pinset::editions::Editions;
use cluster_core::pinset::following::Version;
use cluster_core::pinset::{follow, labels};
use cluster_types::follow::Followed;
use cluster_types::{Cid, Owner, PeerId, Pin, PinType, Purpose, Requests, Timestamp};
use futures::StreamExt;
use futures::future::join_all;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// How many names are looked up at a time. One lookup can take a minute.
const NAMES_AT_ONCE: usize = 16;

const STOPPED: &str = "following it was stopped, and it has versions again: run `ipfs-cluster-ctl pin add --follow` or \
                       `pin rm` with the name";

const ONLY_COPIES: &str = "a Go peer or an early build has written its versions, so they are ordinary pins: run `ipfs-cluster-ctl \
                           pin add --follow` with the name, or remove their metadata follow-copy:…";

impl MainCluster {
    /// Starts to look the names up at regular intervals.
    pub(in crate::cluster) fn start_following(self: &Arc<Self>, tasks: &TaskScope) {
        let retries = Backoff::new(Duration::from_secs(1), Duration::from_secs(60));
        tasks.spawn_worker("cluster-follow", &self.parts.clock, retries, Box::new(Lookups(Arc::clone(self))));
    }

    /// The peers that names leave their lookups to, and that cannot do them: their daemon is down, or they run the
    /// reference now.
    async fn unable_to_look(&self) -> Result<BTreeSet<PeerId>, ClusterError> {
        let mut named = BTreeSet::new();
        for path in self.followed.paths() {
            // The lookup of a name reports that it cannot be read.
            named.extend(self.read_name(&path).ok().and_then(|name| name.versions.first()?.1.by));
        }
        let members = self.roster.facts_of_present().await?.members;
        let is_unable = async |by: PeerId| {
            let is_down = members.get(&by)?.reach == Reach::Down;
            (is_down || self.health.is_reference(by).await == Ok(true)).then_some(by)
        };
        Ok(join_all(named.into_iter().map(is_unable)).await.into_iter().flatten().collect())
    }

    async fn follow(&self, path: &str, unable: &BTreeSet<PeerId>) -> Result<(), ClusterError> {
        let name = self.read_name(path)?;
        let Some((pin, latest)) = name.versions.first() else {
            return if name.following.is_unknown() { Err(ClusterError::Invalid(ONLY_COPIES.into())) } else { Ok(()) };
        };
        let present = self.roster.present().await?;
        // Peers can get different answers while a change spreads. So only one of them looks, as long as it can.
        let looks = |by: PeerId| by != self.parts.rpc.me() && present.contains(&by) && self.roster.is_voter(&by);
        let is_left_to_other = latest.by.filter(|by| !unable.contains(by)).is_some_and(looks);
        if self.parts.consensus.is_catching_up() {
            return Ok(());
        }
        if name.following.is_stopped() {
            let has_others = self.remove_late(&name).await?;
            return if has_others && !is_left_to_other { Err(ClusterError::Invalid(STOPPED.into())) } else { Ok(()) };
        }
        if is_left_to_other {
            // A peer that writes no records does not give the terms of a start to the earlier versions either.
            return if name.following.is_own(Version::of(pin, latest)) { Ok(()) } else { self.raise_late(path).await };
        }
        let resolved = self.resolve_latest(path).await;
        self.raise_late(path).await?;
        if let Ok((cid, editions)) = &resolved
            && !follow::is_latest(*cid, &name.versions, self.parts.clock.now().wall)
        {
            self.pin_version(path, *cid, editions, Version::of(pin, latest)).await?;
        }
        self.relabel_late(path).await?;
        self.remove_superseded(path, resolved?.0).await
    }

    /// Fails for an earlier IPNS record than the cluster has seen. Its content would replace the latest version.
    async fn resolve_latest(&self, path: &str) -> Result<(Cid, Editions), ClusterError> {
        let (cid, found) = self.parts.connector.resolve_name(path).await?;
        if !found.is_empty() {
            let (noted, accepted) = self.read_name(path)?.note_editions(&found, self.parts.rpc.me());
            self.pin_log.log_records(noted).await?;
            accepted?;
        }
        Ok((cid, Editions::of(&found)))
    }

    /// Pins the answer of a lookup that began when `latest` was the latest version.
    async fn pin_version(
        &self,
        path: &str,
        cid: Cid,
        editions: &Editions,
        latest: Version,
    ) -> Result<(), ClusterError> {
        let decide = async |mut name: Name, [before]: [Requests; 1]| {
            let known = name.identities();
            // A version that was made meanwhile can come from a later answer. The next lookup starts from there.
            let is_due = known.first() == Some(&latest) && !name.following.is_stopped();
            let Some(terms) = name.adopt_terms().filter(|_| is_due) else { return Ok(Change::none(None)) };
            if before.pin().is_some_and(|existing| existing.kind != PinType::Data) {
                return Err(ClusterError::Invalid(format!("it resolves to {cid}, which is pinned in shards")));
            }
            let (next, made) = self.next_entry(&name, name.versions[0].1.keep);
            let mut pin = next_version(&mut name, cid, next, made);
            terms.raise(&mut pin, path);
            if pin.is_expired(self.parts.clock.now().wall) {
                return Ok(Change::none(None));
            }
            editions.list(&mut pin, path);
            name.record(name.following.make(Version::of(&pin, &next), terms, &known));
            let request = self.decide_request(&Owner::followed(path), pin, Purpose::Verbatim, false, before).await?;
            let logged = name.change.add(request);
            Ok(name.decided(Some((logged, next.version))))
        };
        if let Some((logged, version)) = self.change_name(path, [cid], decide).await? {
            self.noted(logged);
            tracing::info!(path, %cid, version, "a followed name has a new version");
        }
        Ok(self.parts.consensus.wait_for_sync().await?)
    }
}

/// The request for the next version of a name that has versions.
fn next_version(name: &mut Name, cid: Cid, entry: Followed, made: Timestamp) -> Pin {
    let (latest, followed) = &name.versions[0];
    let template = name.versions.iter().map(|(pin, _)| pin).find(|pin| follow::is_exclusive(pin)).unwrap_or(latest);
    let mut pin = follow::next_version(template, cid, &name.path, entry, made);
    match name.following.labels(&name.path, &name.versions[0]) {
        Some(start) => labels::copy(&mut pin, &start),
        // Its maker writes no records, so these can be outdated.
        None if !name.following.is_own(Version::of(latest, followed)) => name.record(name.following.forget_labels()),
        None => {}
    }
    match name.version(cid) {
        Some((earlier, _)) if follow::is_exclusive(earlier) => {
            // Otherwise labels that it has missed would pass for a client's choice.
            let late = relabelled(name).into_iter().find(|late| late.cid == cid);
            follow::rolled_back(late.as_ref().unwrap_or(earlier), &pin)
        }
        _ => pin,
    }
}

struct Lookups(Arc<MainCluster>);

#[async_trait]
impl Worker for Lookups {
    async fn wait(&mut self) {
        let policy = self.0.policy.get();
        let _either =
            in_time(&*self.0.parts.clock, policy.follow_interval.get(), self.0.policy.differs_from(&policy)).await;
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
