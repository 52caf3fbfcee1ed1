//! Follows names: pins the content that a name resolves to now, and unpins earlier versions once that is complete. The
//! rules are in `cluster_core::pinset::follow`.

use crate::cluster::{ClusterConfig, Parts};
use crate::pinlog::{Change, PinLog};
use crate::placement::Roster;
use async_trait::async_trait;
use cluster_component::backoff::Backoff;
use cluster_component::component::{Consensus, IpfsConnector, StateRead};
use cluster_component::errors::ClusterError;
use cluster_component::ports::{Clock, sleep};
use cluster_component::rpc::{Cluster, Rpc, Target};
use cluster_component::tasks::TaskScope;
use cluster_component::worker::{Step, Worker};
use cluster_core::pinset::follow::{self, Copies};
use cluster_types::follow::{Followed, followed_path};
use cluster_types::{Cid, Edit, Owner, Pin, PinOptions, PinType, Purpose, Requests, TrackerStatus};
use futures::StreamExt;
use parking_lot::Mutex;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// How many names are looked up at a time. One lookup can take a minute.
const NAMES_AT_ONCE: usize = 16;

/// The names that pins follow.
pub(crate) struct FollowedNames {
    interval: Duration,
    rpc: Rpc,
    pin_log: Arc<PinLog>,
    roster: Arc<Roster>,
    consensus: Arc<dyn Consensus>,
    state: Arc<dyn StateRead>,
    connector: Arc<dyn IpfsConnector>,
    clock: Arc<dyn Clock>,
    /// By their paths.
    names: Mutex<BTreeMap<String, Name>>,
    /// Held while the versions of a name are changed.
    changing: tokio::sync::Mutex<()>,
}

#[derive(Debug, Default)]
struct Name {
    /// The CIDs that were seen as its versions. Some may not be any more.
    cids: BTreeSet<Cid>,
    /// Why this peer could not follow it the last time.
    error: Option<String>,
}

impl FollowedNames {
    pub(crate) fn new(config: &ClusterConfig, parts: &Parts, roster: Arc<Roster>, pin_log: Arc<PinLog>) -> Self {
        Self {
            interval: config.follow_interval.get(),
            rpc: parts.rpc.clone(),
            pin_log,
            roster,
            consensus: Arc::clone(&parts.consensus),
            state: parts.consensus.state(),
            connector: Arc::clone(&parts.connector),
            clock: Arc::clone(&parts.clock),
            names: Mutex::default(),
            changing: tokio::sync::Mutex::default(),
        }
    }

    /// A name that this peer cannot follow, with the reason.
    pub(crate) fn failing(&self) -> Option<(String, String)> {
        self.names.lock().iter().find_map(|(path, name)| Some((path.clone(), name.error.clone()?)))
    }

    /// Remembers the names of which a pin is a version.
    pub(crate) fn note(&self, pin: &Pin) {
        for (path, _) in Followed::all(&pin.options) {
            self.names.lock().entry(path.to_owned()).or_default().cids.insert(pin.cid);
        }
    }

    pub(crate) async fn resolve_and_pin(&self, path: &str, options: PinOptions) -> Result<Pin, ClusterError> {
        self.pin_log.refuse_if_follower()?;
        let mut pin = Pin::new(self.connector.resolve(path).await?, options);
        let asked = followed_path(path).and_then(|path| Followed::of(&pin.options, &path).map(|asked| (path, asked)));
        let Some((path, asked)) = asked else {
            return Ok(self.rpc.call::<Cluster::Pin>(Target::Local, pin).await.inspect(|pin| self.note(pin))?);
        };
        if pin.options.name.is_empty() {
            pin.options.name = self.state.get(&pin.cid)?.map_or_else(|| path.clone(), |existing| existing.options.name);
        }
        self.after(self.versions(&path)?.first().map(|(_, latest)| *latest), asked.keep).set(&mut pin.options, &path);
        // An update would copy all metadata from another pin, and so lose the name.
        pin.options.pin_update = None;
        self.request(&path, pin, Purpose::Pin).await
    }

    async fn request(&self, path: &str, pin: Pin, purpose: Purpose) -> Result<Pin, ClusterError> {
        let logged = self.rpc.call::<Cluster::Request>(Target::Local, (Owner::followed(path), pin, purpose)).await?;
        self.note(&logged);
        Ok(logged)
    }

    /// Unpins the content of a path. A followed name is not followed any more, and all its versions are unpinned.
    pub(crate) async fn resolve_and_unpin(&self, path: &str) -> Result<Pin, ClusterError> {
        if let Some(path) = followed_path(path) {
            let _not_meanwhile = self.changing.lock().await;
            let versions = self.versions(&path)?;
            // The latest comes last, so that an interruption leaves the name followed as before.
            for (pin, _) in versions.iter().rev() {
                self.release(pin.cid, &path).await?;
            }
            if let Some((latest, _)) = versions.into_iter().next() {
                return Ok(latest);
            }
        }
        self.unpin(self.connector.resolve(path).await?).await
    }

    /// Starts to look the names up at regular intervals. A follower does not.
    pub(crate) fn start(self: &Arc<Self>, tasks: &TaskScope) {
        if self.pin_log.refuse_if_follower().is_ok() {
            let worker = Box::new(Lookups(Arc::clone(self)));
            tasks.spawn_worker("cluster-follow", &self.clock, Backoff::fixed(self.interval), worker);
        }
    }

    /// Follows each name once. The error of a name is kept with it, and does not affect the others.
    async fn follow_all(&self) {
        let paths: Vec<String> = self.names.lock().keys().cloned().collect();
        let follow = |path: String| async move {
            let error = self.follow(&path).await.err().map(|error| error.to_string());
            if let Some(name) = self.names.lock().get_mut(&path) {
                if let (Some(error), None) = (&error, &name.error) {
                    tracing::warn!(path, error, "cannot follow a name; its pins stay as they are");
                }
                name.error = error;
            }
        };
        futures::stream::iter(paths).for_each_concurrent(NAMES_AT_ONCE, follow).await;
    }

    async fn follow(&self, path: &str) -> Result<(), ClusterError> {
        let Some((_, latest)) = self.versions(path)?.into_iter().next() else { return Ok(()) };
        let (me, present) = (self.rpc.me(), self.roster.present().await?);
        // Peers can get different answers while a change spreads. So only one of them looks, as long as it is there.
        if latest.by.is_some_and(|by| by != me && present.contains(&by)) || self.consensus.is_catching_up() {
            return Ok(());
        }
        let resolved = self.connector.resolve(path).await;
        if let Ok(cid) = resolved {
            self.pin_version(path, cid).await?;
        }
        self.remove_superseded(path).await?;
        Ok(resolved.map(drop)?)
    }

    async fn pin_version(&self, path: &str, cid: Cid) -> Result<(), ClusterError> {
        let _not_meanwhile = self.changing.lock().await;
        let versions = self.versions(path)?;
        let Some((latest, followed)) = versions.first().filter(|(latest, _)| latest.cid != cid) else { return Ok(()) };
        let template = versions.iter().map(|(pin, _)| pin).find(|pin| follow::is_exclusive(pin)).unwrap_or(latest);
        let existing = self.state.get(&cid)?;
        if existing.as_ref().is_some_and(|existing| existing.kind != PinType::Data) {
            return Err(ClusterError::Invalid(format!("it resolves to {cid}, which is pinned in shards")));
        }
        let (next, now) = (self.after(Some(*followed), followed.keep), self.clock.now().wall);
        self.request(path, follow::next_version(template, cid, path, next, now), Purpose::Verbatim).await?;
        tracing::info!(path, %cid, version = next.version, "a followed name resolves to new content");
        Ok(self.consensus.wait_for_sync().await?)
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
        let _not_meanwhile = self.changing.lock().await;
        // A user or another peer can have changed the versions while the holders were asked.
        if self.versions(path)? == versions {
            for ((pin, _), _) in versions.iter().zip(follow::superseded(&copies, keep)).filter(|(_, goes)| *goes) {
                self.release(pin.cid, path).await?;
            }
        }
        Ok(())
    }

    async fn copies_of(&self, pin: &Pin) -> Result<Copies, ClusterError> {
        let holders = self.rpc.call::<Cluster::Status>(Target::Local, pin.cid).await?.peer_map;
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

    /// Withdraws a version. A request that also stands for something else only loses its entry for this name.
    async fn release(&self, cid: Cid, path: &str) -> Result<(), ClusterError> {
        let decide = |requests: Requests| {
            let mut edits = Vec::new();
            let mut owners = Vec::new();
            for (owner, _) in requests.by_owner.iter().filter(|(_, pin)| Followed::of(&pin.options, path).is_some()) {
                match requests.of(owner).and_then(|pin| follow::released(pin, path)) {
                    Some(rest) => edits.push(Edit::Request(owner.clone(), rest)),
                    None => owners.push(owner.clone()),
                }
            }
            std::future::ready(Ok(Change::removing(edits, owners)))
        };
        let owners = self.pin_log.change(cid, decide).await?;
        Ok(self.rpc.call::<Cluster::Withdraw>(Target::Local, (cid, owners)).await?)
    }

    async fn unpin(&self, cid: Cid) -> Result<Pin, ClusterError> {
        Ok(self.rpc.call::<Cluster::Unpin>(Target::Local, cid).await?)
    }

    /// The entry of the version after this one.
    fn after(&self, latest: Option<Followed>, keep: u32) -> Followed {
        Followed { keep, version: latest.map_or(0, |latest| latest.version).saturating_add(1), by: Some(self.rpc.me()) }
    }

    /// The pinned versions of a name, the latest first. Forgets the others.
    fn versions(&self, path: &str) -> Result<Vec<(Pin, Followed)>, ClusterError> {
        let mut names = self.names.lock();
        let Some(name) = names.get_mut(path) else { return Ok(Vec::new()) };
        let mut versions = Vec::new();
        for cid in &name.cids {
            versions.extend(follow::version(&self.state.requests(cid)?, path));
        }
        name.cids = versions.iter().map(|(pin, _)| pin.cid).collect();
        if versions.is_empty() {
            names.remove(path);
        }
        versions.sort_by_key(|(pin, followed)| Reverse((followed.version, pin.timestamp)));
        Ok(versions)
    }
}

struct Lookups(Arc<FollowedNames>);

#[async_trait]
impl Worker for Lookups {
    async fn wait(&mut self) {
        sleep(&*self.0.clock, self.0.interval).await;
    }

    async fn step(&mut self) -> Result<Step, ClusterError> {
        self.0.follow_all().await;
        Ok(Step::Done)
    }

    fn log(&self, error: &ClusterError) {
        tracing::warn!(%error, "cannot follow the names, retrying");
    }
}
