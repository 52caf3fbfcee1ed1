//! Garbage collection over all peers, and what it must keep in addition to the pins of the daemon.

use super::MainCluster;
use crate::census::{Asked, Question};
use crate::former::{self, List};
use crate::pintracker::Held;
use cluster_component::PageStream;
use cluster_component::errors::ClusterError;
use cluster_component::ports::{in_time, sleep};
use cluster_component::rpc::{Cluster as ClusterRpc, RpcError, RpcErrorKind, Target};
use cluster_component::tasks::blocking;
use cluster_core::pinset::leaving::is_settled;
use cluster_core::pinset::replaced::{self, Replacements};
use cluster_types::health::PinsetState;
use cluster_types::{Cid, GlobalRepoGc, PeerId, Pin, PinType, Placement, RepoGc, Timestamp, TrackerStatus};
use futures::future::join_all;
use futures::stream::FuturesUnordered;
use futures::{StreamExt, TryStreamExt, stream};
use std::collections::{BTreeMap, BTreeSet};
use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

/// How long a collection waits for unpins. One takes milliseconds; a long queue is left to the next collection.
const UNPINNED_WITHIN: Duration = Duration::from_secs(2);
const LOOKED_FOR_EVERY: Duration = Duration::from_millis(10);

/// How many roots the daemon is asked for at a time.
const LOOKUPS_AT_ONCE: usize = 8;

impl MainCluster {
    pub(super) async fn gc_everywhere(&self) -> Result<GlobalRepoGc, ClusterError> {
        let mut global = GlobalRepoGc::default();
        // The reference and earlier builds do not check that themselves.
        let checked = self.check_collectable().await.map_err(RpcError::from);
        // One peer after the other, as in the reference: if all peers collected garbage at once, none could serve
        // requests well.
        for peer in self.parts.consensus.peers().await? {
            let collected = match checked.clone() {
                Ok(()) => self.gc_at(peer).await,
                Err(error) => Err(error),
            };
            match collected {
                Ok(gc) => drop(global.peer_map.insert(peer, gc)),
                Err(error) if error.kind == RpcErrorKind::Unauthorized => {}
                Err(error) => {
                    let gc =
                        RepoGc { peer, peername: self.roster.name_of(&peer), keys: Vec::new(), error: error.message };
                    global.peer_map.insert(peer, gc);
                }
            }
        }
        Ok(global)
    }

    async fn gc_at(&self, peer: PeerId) -> Result<RepoGc, RpcError> {
        if self.health.is_reference(peer).await?
            && let Some(pin) = self.depending_on_unpinned().await?.first()
        {
            let text = format!(
                "nothing was collected, because a Go peer would remove what it has of {pin}, or of a version that this \
                 replaces: wait until that pin has a copy, or unpin it"
            );
            return Err(ClusterError::Invalid(text).into());
        }
        self.parts.rpc.call::<ClusterRpc::RepoGCLocal>(Target::Peer(peer), ()).await
    }

    pub(super) async fn gc_here(&self) -> Result<RepoGc, ClusterError> {
        self.check_collectable().await?;
        self.release_former().await?;
        let _errors_only_leave_garbage =
            in_time(&*self.parts.clock, UNPINNED_WITHIN, self.settle_early_uploads()).await;
        let _errors_only_leave_garbage = in_time(&*self.parts.clock, UNPINNED_WITHIN, self.wait_for_unpins()).await;
        let keys = self.parts.connector.repo_gc().await?;
        let (peer, peername) = (self.parts.rpc.me(), self.config.peername.clone());
        Ok(RepoGc { peer, peername, keys, error: String::new() })
    }

    /// Unpins what the daemon has kept from before a cleanup or an import, once the pinset is back and lacks it.
    async fn release_former(&self) -> Result<(), ClusterError> {
        let store = &*self.parts.store;
        let Some(since) = blocking(|| former::since(store))? else { return Ok(()) };
        if !self.is_former_pinset_back(since).await? {
            tracing::warn!(
                "the content from before `state cleanup` or `state import` stays until the pinset is back, from a member \
                 that has kept it or by `state import`, and all earlier members have the same one or are removed"
            );
            return Ok(());
        }
        if let Err(error) = self.check_roots_have_copies().await {
            tracing::warn!(%error, "the content from before `state cleanup` or `state import` stays");
            return Ok(());
        }
        // An import brings no records.
        if !self.config.follower_mode {
            let now = self.parts.clock.now().wall;
            let pairs = blocking(|| former::replacements(store))?.into_iter();
            self.log_records(pairs.map(|(new, old)| replaced::record(new, old, now)).collect()).await?;
        }
        let mut cids = blocking(|| former::page(store, List::Held, None))?;
        while let Some(last) = cids.last().copied() {
            self.parts.tracker.release(cids).await?;
            cids = blocking(|| former::page(store, List::Held, Some(&last)))?;
        }
        Ok(blocking(|| former::forget(store))?)
    }

    /// Some of the copies from before a cleanup or an import, if the pinset lacks their pins and may not be back yet.
    pub(super) async fn former_copies(&self) -> Result<Vec<Cid>, ClusterError> {
        let store = &*self.parts.store;
        let Some(since) = blocking(|| former::since(store))? else { return Ok(Vec::new()) };
        let mut after = None;
        loop {
            let mut cids = blocking(|| former::page(store, List::Held, after.as_ref()))?;
            after = cids.last().copied();
            blocking(|| cids.retain(|cid| self.state.contains(cid) != Ok(true)));
            if after.is_none() || !cids.is_empty() {
                return Ok(if self.is_former_pinset_back(since).await? { Vec::new() } else { cids });
            }
        }
    }

    /// Fails while the pins of the daemon lack content that the pinset wants.
    async fn check_collectable(&self) -> Result<(), ClusterError> {
        self.wait_while(Self::lacks_pinset).await?;
        if !self.sharding.audit().await?.missing.is_empty() {
            return Err(ClusterError::NotReady(
                "sharded content lacks the pins of some shards, and the cluster pins them again: collect garbage when \
                 `ipfs-cluster-ctl health` does not name it any more, or unpin its root",
            ));
        }
        Ok(())
    }

    /// The pins that this peer lacks, the shards that have lost their pins, what is stored here of pins whose holders do
    /// not confirm their copies, the pinset from before a cleanup, and uploads whose pins can be on their way. A CID can come
    /// twice.
    pub(super) fn gc_roots(self: Arc<Self>) -> PageStream<Cid, ClusterError> {
        let lists = async move {
            self.wait_while(Self::lacks_pinset).await?;
            let unpinned = self.sharding.audit().await?.missing.values().flatten().copied().collect();
            let lacking = Arc::clone(&self.planner).lacking_at(self.parts.rpc.me()).chain(self.unheld().await);
            let given_up = self.give_up_partial_copies().await?;
            let lacking = lacking
                .map_ok(move |pins| pins.iter().map(|pin| pin.cid).filter(|cid| !given_up.contains(cid)).collect());
            let former = stream::try_unfold((Arc::clone(&self.parts.store), None), |(store, after)| async move {
                let cids = blocking(|| former::page(&*store, List::Pinset, after.as_ref()))?;
                Ok(cids.last().copied().map(|last| (cids, (store, Some(last)))))
            });
            let restorable = self.restorable().await?;
            let uploads = self.awaited_uploads();
            let replacements = Arc::new(self.replacements()?);
            let pins = Arc::clone(&self.state).list().err_into();
            let unconfirmed =
                pins.and_then(move |page| Arc::clone(&self).unconfirmed_roots(page, Arc::clone(&replacements)));
            // Uploads come first: by the time that one has lost its row, its pin is here.
            let lists = uploads.chain(lacking).chain(former).chain(unconfirmed).chain(restorable);
            Ok::<_, ClusterError>(lists.chain(stream::once(ready(Ok(unpinned)))))
        };
        stream::once(lists).try_flatten().boxed()
    }

    /// The trash, while most members do not answer: they can have restored a pin from theirs.
    async fn restorable(&self) -> Result<PageStream<Cid, ClusterError>, ClusterError> {
        if self.config.follower_mode || !self.feed.is_open() || self.planner.hears_half().await? {
            return Ok(stream::empty().boxed());
        }
        tracing::warn!("most members do not answer, so garbage collection keeps the content of the trash");
        Ok(Arc::clone(&self.feed).removed_cids())
    }

    /// The pins of this peer that its daemon does not list now. The tracker notices only later that a daemon has lost one.
    async fn unheld(&self) -> PageStream<Pin, ClusterError> {
        let held = Held::of(Arc::clone(&self.parts.connector)).await;
        let without_held = move |mut pins: Vec<Pin>| {
            pins.retain(|pin| !held.as_ref().is_ok_and(|held| held.has(pin)));
            pins
        };
        self.planner.wanted_at(self.parts.rpc.me()).map_ok(without_held).boxed()
    }

    /// The roots of these pins, and of the versions that they replace, that can be the only copy.
    async fn unconfirmed_roots(
        self: Arc<Self>,
        mut pins: Vec<Pin>,
        replacements: Arc<Replacements>,
    ) -> Result<Vec<Cid>, ClusterError> {
        let stored = self.stored_without_pin(&pins, &replacements).await;
        let asked: BTreeSet<Cid> = stored.iter().map(|(_, cid)| *cid).collect();
        pins.retain(|pin| asked.contains(&pin.cid));
        let unconfirmed = self.unconfirmed(&pins).await?;
        Ok(stored.into_iter().filter(|(_, cid)| unconfirmed.contains(cid)).map(|(root, _)| root).collect())
    }

    /// The roots that the daemon can have of the pins of other peers, and of the versions that pins replace. Each comes
    /// with the CID of its pin.
    pub(super) async fn stored_without_pin(&self, pins: &[Pin], replacements: &Replacements) -> Vec<(Cid, Cid)> {
        let me = self.parts.rpc.me();
        let mut roots = Vec::new();
        for pin in pins.iter().filter(|pin| pin.kind != PinType::Meta) {
            let unpinned = replacements.before(pin).into_iter().chain(pin.is_remote_to(&me).then_some(pin.cid));
            roots.extend(unpinned.map(|root| (root, pin.cid)));
        }
        let connector = &self.parts.connector;
        let if_stored =
            |(root, cid)| async move { connector.has_block(&root).await.unwrap_or(true).then_some((root, cid)) };
        stream::iter(roots).map(if_stored).buffered(LOOKUPS_AT_ONCE).filter_map(ready).collect().await
    }

    /// Those of these pins that have too few holders, or one that does not say that it has all of the content.
    pub(super) async fn unconfirmed(&self, pins: &[Pin]) -> Result<BTreeSet<Cid>, ClusterError> {
        let placed: BTreeMap<Cid, Placement> =
            pins.iter().filter_map(|pin| Some((pin.cid, Placement::of(pin)?))).collect();
        if placed.is_empty() {
            return Ok(BTreeSet::new());
        }
        let me = self.parts.rpc.me();
        let facts = self.roster.facts_of_present().await?;
        let mut asked = Asked::new();
        for (cid, at) in &placed {
            facts.holders(at).into_iter().for_each(|peer| asked.entry(peer).or_default().push(*cid));
        }
        asked.retain(|peer, _| !self.parts.rpc.is_silent(peer));
        let tally = self.census.take(Question::Details, asked).await;
        Ok(placed.iter().filter(|(cid, at)| !is_settled(at, tally.of(cid), me)).map(|(cid, _)| *cid).collect())
    }

    /// Whether the pinset is the one from before a loss, and complete. A pin from before that time shows the former: a
    /// peer can also have begun a new pinset. If there are other members, one of them must have the same pinset.
    pub(super) async fn is_pinset_back(&self, lost_at: Timestamp) -> Result<bool, ClusterError> {
        let pages = Arc::clone(&self.state).list();
        if self.health.report_pinset()?.is_behind
            || !pages.try_any(|page| ready(page.iter().any(|pin| pin.timestamp < lost_at))).await?
        {
            return Ok(false);
        }
        // All are asked: the pings of a member arrive only some time after a join.
        let mut others = self.roster.voters().await?;
        let is_voter = others.remove(&self.parts.rpc.me());
        let states: FuturesUnordered<_> = others.iter().map(|peer| self.health.compare_pinset(*peer)).collect();
        Ok((is_voter && others.is_empty()) || states.any(|state| ready(state == PinsetState::Same)).await)
    }

    /// The same after a cleanup or an import. Any earlier member can be the only one that has a pin, so all must agree.
    /// A restore brings old pins back too, but not all. So unless the pinset was imported, one of them must have had it
    /// all the time.
    async fn is_former_pinset_back(&self, lost_at: Timestamp) -> Result<bool, ClusterError> {
        let witnesses = blocking(|| former::witnesses(&*self.parts.store))?;
        let mut members = Vec::new();
        for peer in witnesses.members.iter().filter_map(|id| id.parse::<PeerId>().ok()) {
            members.extend((!self.roster.has_left(&peer).await?).then_some(peer));
        }
        if !self.have_same_pinset(members.clone()).await || !self.is_pinset_back(lost_at).await? {
            return Ok(false);
        }
        let ask = |peer| self.parts.rpc.call::<ClusterRpc::HasKeptPinset>(Target::Peer(peer), witnesses.kept_since);
        // This peer has kept nothing, unless by an import.
        Ok(self.has_kept(Timestamp::ZERO)? || join_all(members.into_iter().map(ask)).await.contains(&Ok(true)))
    }

    /// Whether each of these peers answers, and has the same pinset as this one.
    pub(super) async fn have_same_pinset(&self, peers: impl IntoIterator<Item = PeerId>) -> bool {
        let states = join_all(peers.into_iter().map(|peer| self.health.compare_pinset(peer))).await;
        states.into_iter().all(|state| state == PinsetState::Same)
    }

    pub(super) fn has_kept(&self, before: Timestamp) -> Result<bool, ClusterError> {
        Ok(blocking(|| former::has_kept(&*self.parts.store, before))?)
    }

    /// Returns when the daemon has unpinned what has left the pinset. An unpin is acknowledged before that.
    async fn wait_for_unpins(&self) -> Result<(), ClusterError> {
        self.parts.consensus.wait_for_sync().await?;
        let tracker = &self.parts.tracker;
        tracker.wait_for_changes().await;
        loop {
            let pages = Arc::clone(tracker).status_all(TrackerStatus::UNPIN_QUEUED | TrackerStatus::UNPINNING);
            if pages.try_all(|page| ready(page.is_empty())).await? {
                return Ok(());
            }
            sleep(&*self.parts.clock, LOOKED_FOR_EVERY).await;
        }
    }
}
