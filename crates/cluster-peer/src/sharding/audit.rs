//! Compares the roots of sharded content with the requests for their parts. It reads the whole pinset, and every list
//! of shards.

use super::{LISTED_AGAIN_WITHIN, LISTED_WITHIN, Sharding, shards_in};
use cluster_component::errors::ClusterError;
use cluster_component::tasks::blocking;
use cluster_core::pinset::sharded::{self, Whole};
use cluster_types::{Cid, Owner, PeerId, Pin, PinType, Requests};
use futures::{StreamExt, TryStreamExt, stream};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// How many lists the daemon is asked for at a time.
const LISTS_AT_ONCE: usize = 16;

/// The result of an audit. It has at most one CID for each part, and in a cluster that is in order only `claimed` and `needed`.
#[derive(Debug, Default)]
pub(crate) struct Findings {
    /// The parts that a root needs, and for which it has no request of its own.
    pub(crate) claimed: BTreeSet<Cid>,
    /// The pins that have the content of roots: their parts, and a root that has a list although it is pinned as a whole.
    pub(crate) needed: BTreeSet<Cid>,
    /// The owners whose requests a root can need whose list cannot be read, each with that error.
    pub(crate) doubts: BTreeMap<Owner, String>,
    /// The parts that a root needs, and that are not pinned.
    pub(crate) missing: BTreeMap<Whole, Vec<Cid>>,
    /// The roots that name no list.
    pub(crate) without_list: Vec<Cid>,
    /// The parts that are pinned with fewer copies than a root asks for.
    pub(crate) below_root: BTreeMap<Whole, Vec<Cid>>,
    /// The parts whose requests do not follow from their root: they are missing, outdated, or have outlived it.
    pub(crate) unsettled: BTreeMap<Whole, BTreeSet<Cid>>,
    /// The parts that are held for uploads which have ended, and that no root claims.
    pub(crate) abandoned: Vec<(Cid, Owner)>,
    /// The parts that nothing is known to use, and that do not end by themselves.
    pub(crate) leftovers: Vec<Cid>,
    /// The roots whose list could not be read, so that they can lack any part. Each has that error.
    pub(crate) unread: BTreeMap<Cid, String>,
    /// How long the audit has waited for these lists.
    pub(crate) waited: Duration,
    /// How many changes had been noted when the audit began.
    pub(super) changes: u64,
}

impl Findings {
    /// What roots need, and no pin keeps: missing parts, and the content of those without a list.
    pub(crate) fn unpinned(&self) -> impl Iterator<Item = Cid> {
        self.missing.values().flatten().chain(&self.without_list).copied()
    }

    /// Whether no root can depend on this request, which is the shared one or that of a hold.
    pub(crate) fn is_unclaimed(&self, part: &Cid, owner: &Owner) -> bool {
        !self.claimed.contains(part) && !self.doubts.contains_key(owner)
    }
}

impl Sharding {
    pub(super) async fn examine(&self) -> Result<Findings, ClusterError> {
        self.holds.forget_ended();
        if self.consensus.is_catching_up() {
            return Err(ClusterError::NotReady("the pinset is still being received from the other peers"));
        }
        let mut findings = Findings::default();
        let (wholes, parts) = self.find_sharded(&mut findings).await?;
        let last = &Arc::clone(&self.findings.lock());
        let read = |whole: Whole| async move {
            let within = if last.unread.contains_key(&whole.root) { LISTED_AGAIN_WITHIN } else { LISTED_WITHIN };
            (whole, shards_in(&*self.connector, &*self.clock, &whole.list, within).await)
        };
        let mut lists = stream::iter(wholes).map(read).buffered(LISTS_AT_ONCE);
        loop {
            let begun = self.clock.now().mono;
            let Some((whole, shards)) = lists.next().await else { break };
            if shards.is_err() {
                findings.waited += self.clock.now().mono.saturating_sub(begun);
            }
            blocking(|| self.examine_root(whole, shards, &mut findings))?;
        }
        let voters = self.roster.voters().await?;
        for part in parts {
            let requests = blocking(|| self.state.requests(&part))?;
            self.examine_part(part, &requests, &voters, &mut findings).await?;
        }
        Ok(findings)
    }

    /// All roots, and all parts.
    async fn find_sharded(&self, findings: &mut Findings) -> Result<(Vec<Whole>, Vec<Cid>), ClusterError> {
        let mut wholes = Vec::new();
        let mut parts = Vec::new();
        let mut pages = Arc::clone(&self.state).list();
        while let Some(page) = pages.try_next().await? {
            wholes.extend(page.iter().filter_map(Whole::of));
            parts.extend(page.iter().filter(|pin| pin.kind.is_part()).map(|pin| pin.cid));
            findings.without_list.extend(page.iter().filter(|pin| sharded::lacks_list(pin)).map(|pin| pin.cid));
            tokio::task::yield_now().await;
        }
        Ok((wholes, parts))
    }

    fn examine_root(
        &self,
        whole: Whole,
        shards: Result<Vec<Cid>, ClusterError>,
        findings: &mut Findings,
    ) -> Result<(), ClusterError> {
        let Some(root) = self.root_of(whole)? else { return Ok(()) };
        let owner = whole.owner();
        // The reference ends the shared request of a shard with any root that lists it.
        let is_bridged = self.consensus.history().is_some_and(|history| !history.waits_for.is_empty());
        if let Err(error) = &shards {
            findings.unread.insert(whole.root, error.to_string());
            // The list gets the request of its root after all shards have theirs.
            let owners = self.state.requests(&whole.list)?.by_owner;
            if !owners.contains_key(&owner) {
                let owners = owners.into_keys().chain([Owner::SHARED]);
                findings.doubts.extend(owners.map(|owner| (owner, error.to_string())));
            }
        }
        for wanted in sharded::parts(whole, &shards.unwrap_or_default(), &root.options) {
            findings.needed.insert(wanted.cid);
            let requests = self.state.requests(&wanted.cid)?.by_owner;
            let is_below = requests.values().all(|request| sharded::is_below_root(request, &root));
            let is_settled = match requests.get(&owner) {
                Some(own) => sharded::has_same_terms(own, &wanted),
                None => {
                    findings.claimed.insert(wanted.cid);
                    let suffices = |shared: &Pin| shared.kind.is_part() && !sharded::is_below_root(shared, &root);
                    !is_bridged && requests.get(&Owner::SHARED).is_some_and(suffices)
                }
            };
            if !is_settled {
                findings.unsettled.entry(whole).or_default().insert(wanted.cid);
            }
            if !requests.values().any(|request| sharded::keeps_part(&whole.list, request)) {
                findings.missing.entry(whole).or_default().push(wanted.cid);
            } else if is_below {
                findings.below_root.entry(whole).or_default().push(wanted.cid);
            }
        }
        Ok(())
    }

    async fn examine_part(
        &self,
        part: Cid,
        requests: &Requests,
        voters: &BTreeSet<PeerId>,
        findings: &mut Findings,
    ) -> Result<(), ClusterError> {
        if let Some(Pin { kind: PinType::ClusterDag, reference: Some(root), .. }) = requests.pin() {
            let whole = blocking(|| self.state.get(&root))?.filter(|pin| pin.kind == PinType::Data);
            findings.needed.extend(whole.map(|pin| pin.cid));
        }
        let mut is_leftover = !requests.by_owner.is_empty();
        for (owner, request) in &requests.by_owner {
            if let Some(whole) = Whole::of_owner(owner) {
                is_leftover = false;
                // This needs no list, which can be lost.
                let follows = |root: Pin| {
                    let wanted = sharded::with_options(request, &root.options);
                    // A part that others use too can have their labels.
                    sharded::has_same_terms(request, &wanted)
                        && (requests.by_owner.len() > 1 || sharded::has_same_labels(request, &wanted))
                };
                if !blocking(|| self.root_of(whole))?.is_some_and(follows) {
                    findings.unsettled.entry(whole).or_default().insert(part);
                }
                continue;
            }
            let holder = sharded::holder(owner);
            let is_held = holder.is_some_and(|peer| self.can_hold(peer, owner, voters));
            if is_held || !request.kind.is_part() || !findings.is_unclaimed(&part, owner) {
                is_leftover = false;
            // A peer that this one has never heard of can be cut off, and still be uploading.
            } else if let Some(peer) = holder
                && (peer == self.me || self.roster.has_left(&peer).await?)
            {
                is_leftover = false;
                findings.abandoned.push((part, owner.clone()));
            }
        }
        findings.leftovers.extend(is_leftover.then_some(part));
        Ok(())
    }

    /// Whether the upload of a hold can be running at a member. Only its own peer knows that it is not.
    pub(super) fn can_hold(&self, peer: PeerId, owner: &Owner, voters: &BTreeSet<PeerId>) -> bool {
        if peer == self.me { self.holds.contains(owner) } else { voters.contains(&peer) }
    }
}
