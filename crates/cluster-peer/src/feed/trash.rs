//! Reads the trash, and keeps it within its limits.

use super::Feed;
use cluster_component::PageStream;
use cluster_component::errors::ClusterError;
use cluster_component::ports::in_time;
use cluster_component::rpc::{Accounts, Target};
use cluster_component::tasks::blocking;
use cluster_core::feed::trash::{self, Trash};
use cluster_core::pinset::{follow, labels, requests};
use cluster_types::follow::Followed;
use cluster_types::store::StoreError;
use cluster_types::trash::{Remains, Removed, Restored, TrashQuery};
use cluster_types::{Cid, Owner, PeerId, Pin, PinOptions, PinType, Requests, Timestamp};
use futures::future::{join_all, try_join_all};
use futures::{StreamExt, TryStreamExt, stream};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// How long a page waits for the other members. It is longer than their wait for a raft leader.
const ANSWERED_WITHIN: Duration = Duration::from_secs(5);

const UNANSWERED: &str = "this peer has no further entries, but a member that does not answer can have more in its trash: repeat \
                          the restore when `ipfs-cluster-ctl health` misses no peer";
const UNLISTED: &str =
    "a member does not list what it has just removed: retry when `ipfs-cluster-ctl health` misses no peer";
const UNASKED: &str = "this peer has no further entries, but a member that runs an earlier version can have more in its trash: \
                       repeat the restore there";

impl Feed {
    /// The requests that are not in the pinset again. Sharded content is listed by its root.
    pub(crate) fn trash(self: Arc<Self>, query: TrashQuery) -> PageStream<Removed, ClusterError> {
        let pages = stream::try_unfold((self, query), |(this, mut query)| async move {
            if query.before.is_none() {
                this.catch_up().await?;
            }
            loop {
                match blocking(|| this.next_removed(&mut query))? {
                    Some(page) if page.is_empty() => tokio::task::yield_now().await,
                    Some(page) => {
                        let mut page = this.with_missed_changes(page).await?;
                        blocking(|| page.retain(|removed| !is_of_name(&removed.owner) || !this.is_back(removed)));
                        if !page.is_empty() {
                            return Ok(Some((page, (this, query))));
                        }
                    }
                    None => return Ok(None),
                }
            }
        });
        pages.boxed()
    }

    /// The CIDs of all entries, with the parts of sharded content. One can come twice.
    pub(crate) fn removed_cids(self: Arc<Self>) -> PageStream<Cid, ClusterError> {
        self.removed_pins().map_ok(|pins| pins.iter().map(|pin| pin.cid).collect()).boxed()
    }

    /// The pins of the entries since a time that are chosen as this peer has them, or as one of these other members does: a merge
    /// brings a removal without the changes before it.
    pub(crate) fn removed_pins_since(
        self: Arc<Self>,
        since: Timestamp,
        members: Vec<PeerId>,
        is_chosen: fn(&Removed) -> bool,
    ) -> PageStream<Pin, ClusterError> {
        let mut query = TrashQuery::default();
        query.since = Some(since);
        let pages = Arc::clone(&self).entries(query);
        let choose = move |page: Vec<Removed>| {
            let this = Arc::clone(&self);
            let members = members.clone();
            async move {
                let (mut chosen, rest): (Vec<_>, Vec<_>) = page.into_iter().partition(is_chosen);
                let asked = members.iter().filter(|_| !rest.is_empty());
                let answers = try_join_all(asked.map(|member| this.terms_at(*member, &rest))).await?;
                let is_chosen_by_any = |at: usize| {
                    let mut seen = answers.iter().filter_map(|answer| answer.get(at)?.as_ref());
                    seen.any(|theirs| theirs.removed_at >= since && is_chosen(theirs))
                };
                chosen.extend(rest.into_iter().enumerate().filter(|(at, _)| is_chosen_by_any(*at)).map(|(_, it)| it));
                Ok(chosen.into_iter().map(|removed| removed.pin).collect())
            }
        };
        pages.and_then(choose).boxed()
    }

    /// The pins of all entries, with the parts of sharded content.
    pub(crate) fn removed_pins(self: Arc<Self>) -> PageStream<Pin, ClusterError> {
        self.entries(TrashQuery::default()).map_ok(|page| page.into_iter().map(|it| it.pin).collect()).boxed()
    }

    fn entries(self: Arc<Self>, query: TrashQuery) -> PageStream<Removed, ClusterError> {
        let pages = stream::try_unfold((self, query), |(this, mut query)| async move {
            if query.before.is_none() {
                this.catch_up().await?;
            }
            let page = blocking(|| Trash::load(&*this.store)?.find(&*this.store, &mut query))?;
            Ok(page.map(|page| (page, (this, query))))
        });
        pages.boxed()
    }

    /// How a member has seen the requests of these entries end. Earlier versions list none.
    async fn terms_at(&self, member: PeerId, entries: &[Removed]) -> Result<Vec<Option<Removed>>, ClusterError> {
        let asked = Vec::from_iter(entries.iter().map(|removed| (removed.pin.cid, removed.owner.clone())));
        let asking = self.rpc.call::<Accounts::RemovedTerms>(Target::Peer(member), asked);
        match in_time(&*self.clock, ANSWERED_WITHIN, asking).await {
            Some(Ok(terms)) => Ok(terms),
            Some(Err(error)) if error.is_unknown_call() => Ok(Vec::new()),
            _ => Err(ClusterError::NotReady(UNLISTED)),
        }
    }

    /// Whether the trash has every removal of the last day. That is the usual `unpin_grace`.
    pub(crate) async fn has_recent_removals(&self) -> Result<bool, ClusterError> {
        const DAY_SECS: u64 = 24 * 60 * 60;
        self.catch_up().await?;
        let now = self.clock.now().wall;
        Ok(blocking(|| trash::last_gap(&*self.store))?
            .is_none_or(|gap| now.saturating_since(gap).as_secs() >= DAY_SECS))
    }

    /// The entries of these CIDs.
    pub(crate) async fn removals_of(&self, cids: &[Cid]) -> Result<Vec<Removed>, ClusterError> {
        let mut found = Vec::new();
        for cid in cids.iter().filter(|_| self.is_open()) {
            self.catch_up().await?;
            let mut query = TrashQuery::default();
            query.cid = Some(*cid);
            found.extend(blocking(|| trash::all(&*self.store, query))?);
        }
        Ok(found)
    }

    fn next_removed(&self, query: &mut TrashQuery) -> Result<Option<Vec<Removed>>, ClusterError> {
        let Some(mut page) = Trash::load(&*self.store)?.find(&*self.store, query)? else { return Ok(None) };
        // For the others, that depends on the terms that the members have seen.
        let is_back = |removed: &Removed| !is_of_name(&removed.owner) && self.is_back(removed);
        page.retain(|removed| matches!(removed.pin.kind, PinType::Data | PinType::Meta) && !is_back(removed));
        page.iter_mut()
            .filter(|removed| removed.pin.kind == PinType::Meta)
            .try_for_each(|root| self.raise_root(root))?;
        Ok(Some(page))
    }

    /// Gives a sharded root the life and the copies of the requests that were removed with it. Another crdt peer has taken those
    /// at the time of its upload, and they cannot be restored next to it.
    fn raise_root(&self, root: &mut Removed) -> Result<(), StoreError> {
        let mut query = TrashQuery::default();
        query.cid = Some(root.pin.cid);
        let all = trash::all(&*self.store, query)?;
        let together = all.iter().filter(|other| other.removed_at == root.removed_at);
        together.for_each(|other| requests::raise(&mut root.pin, &other.pin));
        Ok(())
    }

    fn is_back(&self, removed: &Removed) -> bool {
        self.state.requests(&removed.pin.cid).is_ok_and(|now| is_back(removed, &now))
    }

    /// A merge or a snapshot can have brought this peer a removal without the changes before it. So each request gets
    /// the most that a member which answers has seen. An expiry that has passed stays, because a restore drops it.
    async fn with_missed_changes(&self, mut page: Vec<Removed>) -> Result<Vec<Removed>, ClusterError> {
        let members = self.other_members().await?;
        let answers = join_all(members.into_iter().map(|member| self.terms_at(member, &page))).await;
        let now = self.clock.now().wall;
        for theirs in answers.into_iter().flatten() {
            for (removed, seen) in page.iter_mut().zip(theirs) {
                let Some(Removed { pin: mut seen, .. }) = seen.filter(|seen| !is_earlier(seen, removed)) else {
                    continue;
                };
                if removed.pin.is_expired(now) {
                    seen.options.expire_at = removed.pin.options.expire_at;
                }
                requests::raise(&mut removed.pin, &seen);
            }
        }
        Ok(page)
    }

    /// A merge or a snapshot brings no trace of a request that was made and removed, or removed and made again, since this peer
    /// last heard of it, and other removals come without their time and user. This returns one that only another of these
    /// `members` finds. Unless the query names a CID, it fails if one of them does not answer.
    pub(crate) async fn find_unseen<F: Future<Output = bool>>(
        &self,
        mut query: TrashQuery,
        mut members: BTreeSet<PeerId>,
        has_trash: impl Fn(PeerId) -> F,
    ) -> Result<Option<Restored>, ClusterError> {
        query.before = None;
        let check = async |peer| {
            let mut pages = self.rpc.stream::<Accounts::RemovedRequests>(Target::Peer(peer), query.clone());
            loop {
                // That member asks the others for each page.
                let page = match in_time(&*self.clock, 2 * ANSWERED_WITHIN, pages.next()).await {
                    Some(Some(Ok(page))) => page,
                    Some(None) => return Ok(None),
                    _ if query.cid.is_some() => return Ok(None),
                    Some(Some(Err(error))) if error.is_unknown_call() => {
                        return if has_trash(peer).await { Err(ClusterError::NotReady(UNASKED)) } else { Ok(None) };
                    }
                    _ => return Err(ClusterError::NotReady(UNANSWERED)),
                };
                self.catch_up().await?;
                // The removal of a request that is still here is on its way, unless a lookup can have made it again.
                let is_unseen = |(cid, owner): &&(Cid, Owner)| {
                    !self.has_removal(&query, cid, owner)
                        && (is_of_name(owner)
                            || self.state.requests(cid).is_ok_and(|now| !now.by_owner.contains_key(owner)))
                };
                if let Some((cid, owner)) = blocking(|| page.iter().find(is_unseen).cloned()) {
                    return Ok::<_, ClusterError>(Some(unseen(cid, owner, peer)));
                }
            }
        };
        members.remove(&self.rpc.me());
        Ok(try_join_all(members.into_iter().map(check)).await?.into_iter().flatten().next())
    }

    /// The CIDs that a member has removed since a time, and of which this trash lacks that removal. Earlier versions list none.
    pub(crate) fn removed_only_at(self: Arc<Self>, member: PeerId, since: Timestamp) -> PageStream<Cid, ClusterError> {
        let mut query = TrashQuery::default();
        query.since = Some(since);
        let pages = self.rpc.stream::<Accounts::RemovedRequests>(Target::Peer(member), query.clone());
        let unseen = stream::try_unfold((self, query, pages), |(this, query, mut pages)| async move {
            let page = match in_time(&*this.clock, 2 * ANSWERED_WITHIN, pages.next()).await {
                Some(Some(Ok(page))) => page,
                Some(None) => return Ok(None),
                Some(Some(Err(error))) if error.is_unknown_call() => return Ok(None),
                _ => return Err(ClusterError::NotReady(UNLISTED)),
            };
            this.catch_up().await?;
            let unseen = page.into_iter().filter(|(cid, owner)| !this.has_removal(&query, cid, owner));
            let cids = blocking(|| unseen.map(|(cid, _)| cid).collect());
            Ok(Some((cids, (this, query, pages))))
        });
        unseen.boxed()
    }

    fn has_removal(&self, query: &TrashQuery, cid: &Cid, owner: &Owner) -> bool {
        trash::latest(&*self.store, cid, owner).is_ok_and(|own| own.is_some_and(|own| query.matches(&own)))
    }

    async fn other_members(&self) -> Result<BTreeSet<PeerId>, ClusterError> {
        let mut members = self.consensus.peers().await?;
        members.retain(|peer| *peer != self.rpc.me() && self.consensus.trusts(peer));
        Ok(members)
    }

    /// The last removal of each of these requests. Of its options, it has only the life and the copies.
    pub(crate) async fn removed_terms(&self, asked: Vec<(Cid, Owner)>) -> Result<Vec<Option<Removed>>, ClusterError> {
        self.catch_up().await?;
        let terms = |removed: Removed| {
            let options = PinOptions { expire_at: removed.pin.options.expire_at, ..PinOptions::default() };
            let mut pin = Pin { options, allocations: Vec::new(), ..removed.pin };
            requests::copy_factors(&mut pin, &removed.pin);
            Removed { pin, ..removed }
        };
        blocking(|| asked.iter().map(|(cid, owner)| Ok(trash::latest(&*self.store, cid, owner)?.map(terms))).collect())
    }

    /// The caller holds `next_row`.
    pub(super) fn trim_trash(&self) -> Result<(), StoreError> {
        /// More than one move can add, and about a tenth of a second.
        const STEPS_MAX: usize = 16;
        let (store, now) = (&*self.store, self.clock.now().wall);
        for _ in 0..STEPS_MAX {
            match Trash::load(store)?.trim(store, now, self.removals_kept(), self.config.get().trash_bytes)? {
                batch if batch.is_empty() => break,
                batch => store.write(batch)?,
            }
        }
        Ok(())
    }
}

/// Whether a member's last removal is that of an earlier request. Clocks can differ, so both of its times must say that.
fn is_earlier(theirs: &Removed, own: &Removed) -> bool {
    theirs.pin.timestamp < own.pin.timestamp && theirs.removed_at.trunc_secs() <= own.pin.timestamp
}

/// Whether its owner has a request again. Those of a followed name and of its restored versions can come from a lookup or
/// another restore, so they count only if they lack nothing of it.
fn is_back(Removed { owner, pin, .. }: &Removed, now: &Requests) -> bool {
    let stands_for_it = |other: &Owner, request: &Pin| {
        let mut raised = request.clone();
        requests::raise(&mut raised, pin);
        let has_labels = other != owner || request.timestamp == pin.timestamp || labels::are_same(request, pin);
        raised == *request && has_labels || !is_of_name(other)
    };
    let ordinary = Followed::all(&pin.options).map(|(path, _)| follow::ordinary_owner(pin, path));
    ordinary.chain([owner.clone()]).any(|other| now.by_owner.get(&other).is_some_and(|it| stands_for_it(&other, it)))
}

fn is_of_name(owner: &Owner) -> bool {
    owner.is_followed() || owner.is_restored()
}

fn unseen(cid: Cid, owner: Owner, peer: PeerId) -> Restored {
    let error = format!(
        "only another member finds this removal, and it can find more, because one of the two was away: see `pin trash`, and \
         repeat the restore at the peer {peer}"
    );
    Restored {
        cid,
        name: String::new(),
        owner,
        content: Remains::Unknown,
        peers: Vec::new(),
        was_expired: false,
        error,
    }
}
