//! Sets and removes the requests for the parts of sharded content, each by a decision of its own.

use crate::cluster::MainCluster;
use crate::cluster::pin::invalid;
use crate::cluster::requests::{copies, setting};
use crate::pinlog::Change;
use cluster_component::errors::ClusterError;
use cluster_component::tasks::blocking;
use cluster_core::pinset::requests::{self, with_holders};
use cluster_core::pinset::sharded::{self, Whole};
use cluster_types::{Cid, Owner, Pin, PinType, Requests};
use futures::future::join_all;

/// So many parts share a sync.
const PARTS_AT_ONCE: usize = 512;

impl MainCluster {
    /// Sets the request of an upload whose root does not exist yet, and returns the pin of the part.
    pub(in crate::cluster) async fn hold_part(&self, hold: &Owner, pin: Pin) -> Result<Pin, ClusterError> {
        let decide = |before: Requests| async {
            let mut after = before.clone();
            let pin = self.checked_part(before.pin().as_ref(), pin.clone())?;
            sharded::request(&mut after, hold, &pin, self.parts.clock.now().wall);
            self.decide_placed(hold, &pin, before, after).await
        };
        let pin = self.pin_log.change(pin.cid, decide).await?;
        self.parts.consensus.wait_for_sync().await?;
        Ok(pin)
    }

    /// Gives these parts the requests of their root, in place of those of a hold. Returns their pins. The list comes
    /// after the shards, so that its request shows that they have theirs.
    pub(super) async fn request_parts(
        &self,
        whole: Whole,
        parts: Vec<Pin>,
        hold: Option<&Owner>,
    ) -> Result<Vec<Pin>, ClusterError> {
        let request = |part: Pin| async move {
            self.pin_log.change(part.cid, |before| self.decide_part(whole, &part, hold, before)).await
        };
        let (shards, list): (Vec<Pin>, Vec<Pin>) = parts.into_iter().partition(|part| part.kind == PinType::Shard);
        let mut pins = each(shards, request).await?;
        pins.extend(each(list, request).await?);
        Ok(pins.into_iter().flatten().collect())
    }

    /// Removes the requests of a root, unless it is pinned again.
    pub(super) async fn release_parts(&self, whole: Whole, parts: &[Cid]) -> Result<(), ClusterError> {
        let decide = |before: Requests| async move {
            let mut after = before.clone();
            if self.current_root(whole).await?.is_none() {
                after.by_owner.remove(&whole.owner());
            }
            self.decide_rest(&before, after).await
        };
        each(parts.to_vec(), |part| self.pin_log.change(part, decide)).await.map(drop)
    }

    /// Gives the parts of a cut its own requests in place of their shared ones, so that they end with it.
    pub(super) async fn adopt_shared(&self, whole: Whole) -> Result<(), ClusterError> {
        let owners = self.stored_requests(whole.list).await?.by_owner;
        if owners.contains_key(&whole.owner()) && !owners.contains_key(&Owner::SHARED) {
            return Ok(());
        }
        let mut parts = Vec::new();
        for cid in self.sharding.shards_in(&whole.list).await?.into_iter().chain([whole.list]) {
            parts.extend(self.stored_requests(cid).await?.of(&Owner::SHARED).filter(|pin| pin.kind.is_part()));
        }
        let adopted = self.request_parts(whole, parts, None).await?;
        self.release_shared(adopted.iter().map(|pin| pin.cid).collect()).await;
        Ok(())
    }

    /// Removes the shared requests of these parts, unless a root relies on them. Only parts that the reference or an
    /// earlier version has pinned have one. If this fails, they are reported as leftovers.
    pub(super) async fn release_shared(&self, mut parts: Vec<Cid>) {
        let is_shared = |owner: &Owner, pin: &Pin| *owner == Owner::SHARED && pin.kind.is_part();
        let released = async {
            let has_shared = |requests: Requests| requests.by_owner.iter().any(|(owner, pin)| is_shared(owner, pin));
            blocking(|| parts.retain(|part| self.state.requests(part).is_ok_and(has_shared)));
            if parts.is_empty() {
                return Ok(());
            }
            self.parts.consensus.wait_for_sync().await?;
            let findings = self.sharding.audit().await?;
            parts.retain(|part| findings.is_unclaimed(part, &Owner::SHARED));
            each(parts, |part| self.withdraw_if_pinned(part, is_shared)).await.map(drop)
        };
        if let Err(error) = released.await {
            tracing::warn!(%error, "some shards stay pinned: cannot check whether other pins share them");
        }
    }

    pub(super) async fn withdraw_if_pinned(
        &self,
        part: Cid,
        goes: impl Fn(&Owner, &Pin) -> bool,
    ) -> Result<(), ClusterError> {
        let decide = |before: Requests| {
            let mut after = before.clone();
            after.by_owner.retain(|owner, request| !goes(owner, request));
            async move { self.decide_rest(&before, after).await }
        };
        self.pin_log.change(part, decide).await
    }

    /// It must be read after the requests for the part. Then a later change of the root makes the decision outdated, or
    /// comes after it.
    async fn current_root(&self, whole: Whole) -> Result<Option<Pin>, ClusterError> {
        Ok(self.stored_pin(whole.root).await?.filter(|root| Whole::of(root) == Some(whole)))
    }

    async fn decide_part(
        &self,
        whole: Whole,
        part: &Pin,
        hold: Option<&Owner>,
        before: Requests,
    ) -> Result<Change<Option<Pin>>, ClusterError> {
        let owner = whole.owner();
        let mut after = before.clone();
        let was_held = hold.and_then(|hold| after.by_owner.remove(hold)).is_some();
        let Some(root) = self.stored_pin(whole.root).await? else {
            after.by_owner.remove(&owner);
            return Ok(self.decide_rest(&before, after).await?.map(|()| None));
        };
        let existing = before.pin();
        // If another form of the root has won meanwhile, the sweep releases the part when that has its copies.
        let is_current = Whole::of(&root) == Some(whole);
        let pin = if is_current { sharded::with_options(part, &root.options) } else { part.clone() };
        let mut pin = self.checked_part(existing.as_ref(), pin)?;
        if let Some(existing) = existing.filter(|existing| existing.kind == PinType::Shard) {
            pin.options.shard_size = pin.options.shard_size.max(existing.options.shard_size);
        }
        if was_held {
            // The copies can have moved since the blocks were sent.
            pin.allocations.clear();
        }
        sharded::request(&mut after, &owner, &pin, self.parts.clock.now().wall);
        sharded::relabel(&mut after, &pin);
        Ok(self.decide_placed(&owner, &pin, before, after).await?.map(Some))
    }

    /// Completes a new request for a part with the allocations of all.
    async fn decide_placed(
        &self,
        owner: &Owner,
        request: &Pin,
        before: Requests,
        mut after: Requests,
    ) -> Result<Change<Pin>, ClusterError> {
        requests::check_size(&after).map_err(invalid)?;
        let (min, max) = copies(&after.pin().ok_or(ClusterError::NotPinned)?);
        // The peers that have just stored the blocks come first: the others can have lost them.
        // The holders of a direct pin do not have the blocks of a shard.
        let has_blocks = before.pin().is_some_and(|pin| pin.max_depth != 0 || request.max_depth == 0);
        let held = if has_blocks { &before } else { &Requests::default() };
        let peers = with_holders(&request.allocations, held, max);
        let keeps_copies = held.pin().is_some_and(|pin| copies(&pin) == (min, max));
        after.allocations = match peers.len() >= min && (keeps_copies || !request.allocations.is_empty()) {
            true => peers,
            false => match self.allocate_with(request, held, &after).await {
                // The root has changed already. Its part follows it, and the planner adds the peers when it can.
                Err(ClusterError::Allocation(_)) if !peers.is_empty() => peers,
                Err(ClusterError::Allocation(_)) => self.allocate_any(request, held).await?,
                chosen => chosen?,
            },
        };
        Ok(setting(owner, &before, after)?.map(|(pin, _)| pin))
    }
}

/// Changes the items in groups. Returns their results in order, or the first error.
pub(super) async fn each<I, T, F>(items: Vec<I>, change: impl Fn(I) -> F) -> Result<Vec<T>, ClusterError>
where
    F: Future<Output = Result<T, ClusterError>>,
{
    let mut results = Vec::with_capacity(items.len());
    let mut items = items.into_iter().peekable();
    while items.peek().is_some() {
        let changes: Vec<F> = items.by_ref().take(PARTS_AT_ONCE).map(&change).collect();
        // After a failure of the consensus, each further group would wait for its timeout too.
        results.extend(join_all(changes).await.into_iter().collect::<Result<Vec<T>, _>>()?);
    }
    Ok(results)
}
