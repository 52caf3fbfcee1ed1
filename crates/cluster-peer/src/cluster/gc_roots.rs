//! What a garbage collection must keep in addition to the pins of the daemon.

use super::MainCluster;
use super::open_batches::UNKNOWN_UPLOADS;
use crate::census::links::Doubt;
use crate::census::stores::describe_unsure;
use crate::census::{Asked, Question};
use crate::former::{self, List};
use crate::pintracker::Held;
use cluster_component::PageStream;
use cluster_component::errors::ClusterError;
use cluster_component::ports::in_time;
use cluster_component::rpc::{PinTracker, Target};
use cluster_component::tasks::blocking;
use cluster_core::pinset::leaving::is_settled;
use cluster_core::pinset::replaced::Replacements;
use cluster_types::{Cid, PeerId, Pin, PinType, Placement};
use futures::future::try_join_all;
use futures::{StreamExt, TryStreamExt, stream};
use std::collections::{BTreeMap, BTreeSet};
use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

pub(super) const BEHIND: &str = "a member that does not answer, or a Go peer that lists other pins, can have restored or renewed a \
                                 pin: retry, start and connect it, or if its data is lost, remove it with \
                                 `ipfs-cluster-ctl peers rm`";

/// How many roots the daemon is asked for at a time.
const LOOKUPS_AT_ONCE: usize = 8;

/// More than a peer waits for a daemon that does not sync.
const WRITTEN_MAX: Duration = Duration::from_secs(60);

impl MainCluster {
    /// The pins that this peer lacks, the shards that have lost their pins, what is stored here of pins whose holders do
    /// not confirm their copies, the pinset from before a cleanup, uploads whose pins can be on their way, and
    /// the blocks of pins that have no copy. A CID can come twice.
    pub(super) fn gc_roots(self: Arc<Self>, given_up: BTreeSet<Cid>) -> PageStream<Cid, ClusterError> {
        let lists = async move {
            self.wait_for_only_pinset().await?;
            if self.parts.tracker.is_limited() {
                return self.roots_of_limited().await;
            }
            if self.can_have_unknown_uploads().await? {
                return Err(ClusterError::NotReady(UNKNOWN_UPLOADS));
            }
            let begun = self.parts.clock.now().mono;
            // First, because the other lists must have the changes that these bring.
            let is_behind = self.can_lack_changes().await;
            let uploads = self.uploads_to_keep().await?;
            let missing = self.roster.missing().await?;
            let unproven = self.unproven_except(self.parts.rpc.me()).await?;
            let removed = Arc::clone(&self).needed_without_pin(is_behind, unproven.first().copied());
            // One that returns meanwhile was not asked.
            let unproven = Arc::new(&unproven | &missing);
            let unpinned = self.sharding.audit().await?.unpinned().collect();
            let lacking = self.planner.lacking_here().chain(self.unheld().await);
            let lacking = lacking
                .map_ok(move |pins| pins.iter().map(|pin| pin.cid).filter(|cid| !given_up.contains(cid)).collect());
            let former = stream::try_unfold((Arc::clone(&self.parts.store), None), |(store, after)| async move {
                let cids = blocking(|| former::page(&*store, List::Pinset, after.as_ref()))?;
                Ok(cids.last().copied().map(|last| (cids, (store, Some(last)))))
            });
            let replacements = Arc::new(self.replacements()?);
            let pins = Arc::clone(&self.state).list().err_into();
            let this = Arc::clone(&self);
            // Last, because the tracker must have noticed what the daemon has lost.
            let not_counted = Arc::clone(&unproven);
            let end = async move {
                this.check_no_orphans().await?;
                this.await_written_except(&not_counted, begun).await.map(|()| unpinned)
            };
            let unconfirmed = pins.and_then(move |page| {
                Arc::clone(&self).unconfirmed_roots(page, Arc::clone(&replacements), Arc::clone(&unproven))
            });
            let lists =
                uploads.chain(lacking).chain(former).chain(unconfirmed).chain(stream::once(removed).try_flatten());
            Ok::<_, ClusterError>(lists.chain(stream::once(end)).boxed())
        };
        stream::once(lists).try_flatten().boxed()
    }

    /// Such a follower has no trash, and only its tracker knows which pins it leaves to others.
    async fn roots_of_limited(self: Arc<Self>) -> Result<PageStream<Cid, ClusterError>, ClusterError> {
        let uploads = self.uploads_to_keep().await?;
        let replacements = Arc::new(self.replacements()?);
        let this = Arc::clone(&self);
        let unconfirmed = move |mut pins: Vec<Pin>| {
            let this = Arc::clone(&this);
            let replacements = Arc::clone(&replacements);
            async move {
                let stored = this.stored_roots(&pins, &replacements, |_| true).await;
                let asked = BTreeSet::from_iter(stored.iter().map(|(_, cid)| *cid));
                pins.retain(|pin| asked.contains(&pin.cid));
                Ok(roots_of(stored, &BTreeSet::from_iter(this.parts.tracker.unconfirmed(pins).await)))
            }
        };
        let pins = Arc::clone(&self.state).list().err_into();
        let needed = stream::once(self.needed_without_pin(false, None)).try_flatten();
        Ok(uploads.chain(pins.and_then(unconfirmed)).chain(needed).boxed())
    }

    /// Read them before the pinset: by the time that one has lost its row, its pin is here.
    async fn uploads_to_keep(&self) -> Result<PageStream<Cid, ClusterError>, ClusterError> {
        Ok(stream::iter([Ok(self.sent_roots().await?)]).chain(self.awaited_uploads()).boxed())
    }

    /// Waits until the copies that have counted `since` a time of the steady clock are on their disks. A power failure must not take them after a
    /// collection has removed what they replace.
    pub(super) async fn await_written_except(
        &self,
        unproven: &BTreeSet<PeerId>,
        since: Duration,
    ) -> Result<(), ClusterError> {
        let millis = u64::try_from(self.parts.clock.now().mono.saturating_sub(since).as_millis()).unwrap_or(u64::MAX);
        let wait = async |peer: PeerId| {
            let asking = self.parts.rpc.call::<PinTracker::AwaitWritten>(Target::Peer(peer), millis);
            let cause = match in_time(&*self.parts.clock, WRITTEN_MAX, asking).await {
                Some(Ok(true)) => return Ok(()),
                Some(Ok(false)) => "it has lost some in a restart".to_owned(),
                Some(Err(error)) if error.is_unknown_call() => return Ok(()),
                Some(Err(error)) => error.to_string(),
                None => "it is still checking them after a restart, or a disk of its machine hangs".to_owned(),
            };
            let title = self.roster.title(&peer);
            Err(ClusterError::Invalid(format!(
                "{title} does not say that its latest copies are on its disk ({cause}): retry"
            )))
        };
        let me = self.parts.rpc.me();
        let others = &self.roster.relied_on_except(me).await? - unproven;
        try_join_all(others.into_iter().chain([me]).map(wait)).await.map(drop)
    }

    /// The members whose statuses prove nothing now, except for one.
    pub(super) async fn unproven_except(&self, except: PeerId) -> Result<BTreeSet<PeerId>, ClusterError> {
        Ok(Box::pin(self.census.unsure(self.roster.relied_on_except(except).await?)).await.unproven)
    }

    pub(super) async fn can_lack_changes(&self) -> bool {
        self.has_trash() && !self.has_acknowledged_changes().await
    }

    pub(super) fn has_trash(&self) -> bool {
        !self.config.follower_mode && self.feed.is_open()
    }

    /// The blocks of a walk to which no stored block leads, and then the trash if more can be needed. `is_behind`: this peer can
    /// lack changes that were acknowledged.
    async fn needed_without_pin(
        self: Arc<Self>,
        is_behind: bool,
        unproven: Option<PeerId>,
    ) -> Result<PageStream<Cid, ClusterError>, ClusterError> {
        // A removal that the other lists have seen can have overtaken the pin that takes its place.
        let is_behind = is_behind || self.can_lack_changes().await;
        let walk = self.walk_scattered().await?;
        let lists = stream::try_unfold(Some((self, walk)), move |state| async move {
            let Some((this, mut walk)) = state else { return Ok::<_, ClusterError>(None) };
            if let Some(blocks) = walk.next().await? {
                let roots = blocks.iter().filter(|block| block.lacks_parent).map(|block| block.cid).collect();
                return Ok(Some((stream::iter([Ok(roots)]).boxed(), Some((this, walk)))));
            }
            let doubt = match walk.doubt() {
                Some(Doubt::Anything(pin)) => return Err(ClusterError::Invalid(unexplored(pin))),
                Some(Doubt::Trash(pin)) if !is_behind => Some(unexplored(pin)),
                _ => is_behind.then(|| BEHIND.into()),
            };
            let ended = this.just_ended().await?;
            Ok(Some((this.trash_to_keep(doubt, unproven).await?.chain(ended).boxed(), None)))
        });
        Ok(lists.try_flatten().boxed())
    }

    /// The trash, if there is a doubt about what is needed, or an unproven member. A purge keeps it in any case, and that of the other members.
    async fn trash_to_keep(
        &self,
        doubt: Option<String>,
        unproven: Option<PeerId>,
    ) -> Result<PageStream<Cid, ClusterError>, ClusterError> {
        let sparing = self.sparing.lock().clone();
        if !self.has_trash() && sparing.is_none() {
            return Ok(stream::empty().boxed());
        }
        if doubt.is_none() && sparing.is_none() {
            // A removed pin can share blocks with a copy that is being checked. No pin is known to need them, so a gap in the trash
            // stops no collection.
            let Some(peer) = unproven else { return Ok(stream::empty().boxed()) };
            tracing::warn!("the content of the trash stays, because {}", describe_unsure(&self.roster.title(&peer)));
        }
        if let Some(doubt) = doubt.as_ref().filter(|_| self.has_trash()) {
            // What a cleanup or an import has removed stays by a list of its own.
            if !self.feed.has_recent_removals().await? && blocking(|| former::since(&*self.parts.store))?.is_none() {
                return Err(ClusterError::Invalid(format!("the trash lacks removals of the last day, and {doubt}")));
            }
            tracing::warn!("the content of the trash stays, because {doubt}");
        }
        match sparing {
            Some(sparing) => self.spared(sparing).await,
            None => Ok(Arc::clone(&self.feed).removed_cids()),
        }
    }

    /// The pins of this peer that its daemon does not list now. The tracker notices that when it is asked for their status.
    async fn unheld(&self) -> PageStream<Pin, ClusterError> {
        let held = Held::of(Arc::clone(&self.parts.connector), self.parts.clock.now().wall).await;
        let is_listed = held.is_ok();
        let without_held = move |mut pins: Vec<Pin>| {
            pins.retain(|pin| !held.as_ref().is_ok_and(|held| held.has(pin)));
            pins
        };
        let tracker = Arc::clone(&self.parts.tracker);
        let noticed = move |pins: Vec<Pin>| {
            let tracker = Arc::clone(&tracker);
            async move {
                for pin in pins.iter().filter(|_| is_listed) {
                    tracker.status(&pin.cid).await;
                }
                Ok(pins)
            }
        };
        self.planner.wanted_at(self.parts.rpc.me()).map_ok(without_held).and_then(noticed).boxed()
    }

    /// The roots of these pins, and of the versions that they replace, that can be the only copy.
    async fn unconfirmed_roots(
        self: Arc<Self>,
        mut pins: Vec<Pin>,
        replacements: Arc<Replacements>,
        unproven: Arc<BTreeSet<PeerId>>,
    ) -> Result<Vec<Cid>, ClusterError> {
        let stored = self.stored_without_pin(&pins, &replacements).await;
        let asked: BTreeSet<Cid> = stored.iter().map(|(_, cid)| *cid).collect();
        pins.retain(|pin| asked.contains(&pin.cid));
        Ok(roots_of(stored, &self.unconfirmed(&pins, &unproven).await?))
    }

    /// The roots that the daemon can have of the pins of other peers, and of the versions that pins replace. Each comes
    /// with the CID of its pin.
    pub(super) async fn stored_without_pin(&self, pins: &[Pin], replacements: &Replacements) -> Vec<(Cid, Cid)> {
        self.stored_roots(pins, replacements, |pin| pin.is_remote_to(&self.parts.rpc.me())).await
    }

    async fn stored_roots(
        &self,
        pins: &[Pin],
        replacements: &Replacements,
        can_be_unpinned: impl Fn(&Pin) -> bool,
    ) -> Vec<(Cid, Cid)> {
        let mut roots = Vec::new();
        for pin in pins.iter().filter(|pin| pin.kind != PinType::Meta) {
            let unpinned = replacements.before(pin).into_iter().chain(can_be_unpinned(pin).then_some(pin.cid));
            roots.extend(unpinned.map(|root| (root, pin.cid)));
        }
        self.stored_among(roots).await
    }

    /// Those of these pairs whose first CID the daemon can have.
    pub(super) async fn stored_among(&self, roots: Vec<(Cid, Cid)>) -> Vec<(Cid, Cid)> {
        let connector = &self.parts.connector;
        let if_stored =
            |(root, cid)| async move { connector.has_block(&root).await.unwrap_or(true).then_some((root, cid)) };
        stream::iter(roots).map(if_stored).buffered(LOOKUPS_AT_ONCE).filter_map(ready).collect().await
    }

    /// Those of these pins that have too few holders, or one that is unproven, lacks the root, or does not say that it has all
    /// of the content.
    pub(super) async fn unconfirmed(
        &self,
        pins: &[Pin],
        unproven: &BTreeSet<PeerId>,
    ) -> Result<BTreeSet<Cid>, ClusterError> {
        let placed: BTreeMap<Cid, Placement> =
            pins.iter().filter_map(|pin| Some((pin.cid, Placement::of(pin)?))).collect();
        if placed.is_empty() {
            return Ok(BTreeSet::new());
        }
        let me = self.parts.rpc.me();
        let facts = self.roster.facts_of_present().await?;
        let mut asked = Asked::new();
        for (cid, at) in &placed {
            let mut holders = BTreeSet::from_iter(facts.holders(at));
            holders.extend(at.is_everywhere().then_some(me));
            holders.into_iter().for_each(|peer| asked.entry(peer).or_default().push(*cid));
        }
        asked.retain(|peer, _| !self.parts.rpc.is_silent(peer) && !self.census.has_reported_damage(peer));
        asked.retain(|peer, _| !unproven.contains(peer));
        let tally = self.census.take(Question::Details, self.census.with_stored_roots(asked).await).await;
        Ok(placed.iter().filter(|(cid, at)| !is_settled(at, tally.of(cid), me)).map(|(cid, _)| *cid).collect())
    }
}

fn roots_of(stored: Vec<(Cid, Cid)>, pins: &BTreeSet<Cid>) -> Vec<Cid> {
    stored.into_iter().filter(|(_, cid)| pins.contains(cid)).map(|(root, _)| root).collect()
}

fn unexplored(pin: Cid) -> String {
    format!(
        "{pin} has no copy, and a member cannot say which blocks it needs: wait until it is pinned, and start the members \
         that are down. Unpin it only if it will never arrive"
    )
}
