//! Sharded content as a whole. A client's change is a decision about the root, and the requests for the parts follow
//! from it: each is decided from the root as it is *then*. So whoever changes the root last also leaves the parts right.
//!
//! `parts` changes these requests, `sweep` completes changes that were interrupted, and `damage` shows a root that lacks
//! a part in its status, and fails its extension.

mod damage;
mod parts;
mod sweep;

use super::MainCluster;
use super::follow::Source;
use super::pin::invalid;
use super::requests::copies;
use crate::pinlog::Change;
use cluster_component::component::ShardedOrder;
use cluster_component::errors::ClusterError;
use cluster_component::rpc::{RpcError, RpcErrorKind};
use cluster_component::tasks::blocking;
use cluster_core::pinset::sharded::{self, Whole};
use cluster_core::pinset::{self, follow, requests};
use cluster_types::{Cid, Owner, Pin, PinType, Purpose, Requests, Timestamp};
use futures::future::Either;
use std::collections::{BTreeMap, BTreeSet};

/// A root that was decided, with what is left to do after it is logged.
pub(super) struct Root {
    pub(super) pin: Pin,
    whole: Whole,
    shards: Vec<Cid>,
    /// How it was cut before, if that differs. The sweep releases those shards when the new ones have their copies.
    earlier: Option<Whole>,
}

impl MainCluster {
    /// Pins a root, and then its parts. Returns the pins of the parts. An extension leaves content in the form that it has.
    pub(super) async fn log_sharded(&self, order: ShardedOrder, source: Source) -> Result<Vec<Pin>, ClusterError> {
        let order = &order;
        let asked = &order.root;
        let decide = |before: Requests| async move {
            self.check_source(source, asked.cid, &Owner::SHARED).await?;
            let has_other_form = |pin: Pin| !pin.kind.is_part() && pin.reference != asked.reference;
            if order.purpose == Purpose::Extend && before.pin().is_some_and(has_other_form) {
                let whole = follow::unfollowed(sharded::as_whole(asked));
                return Ok(self.decide_pin(whole, Purpose::Extend, before).await?.map(Either::Left));
            }
            Ok(self.decide_sharded(order, before).await?.map(Either::Right))
        };
        match self.change_latest(asked, decide).await? {
            Either::Left(extended) => {
                self.check_kept_form(&self.finish_pin(extended).await?).await.map(|()| Vec::new())
            }
            Either::Right(root) => self.finish_root(&root, &order.parts, order.hold.as_ref()).await,
        }
    }

    async fn decide_sharded(&self, order: &ShardedOrder, before: Requests) -> Result<Change<Root>, ClusterError> {
        let existing = before.merged();
        let asked = &order.root;
        let list = asked.reference.ok_or_else(|| ClusterError::Invalid("a meta-pin needs its reference".into()))?;
        if order.uploader.is_none() && existing.as_ref().is_some_and(|existing| existing.reference != Some(list)) {
            return Err(ClusterError::Invalid("this content is already pinned, as a whole or in other shards (change that pin with `pin set`, or unpin it first)".into()));
        }
        let now = self.parts.clock.now().wall;
        let kept = existing.clone().and_then(|root| requests::kept(root, asked, order.purpose, now));
        let asked = kept.as_ref().unwrap_or(asked);
        if let Some(root) = existing.as_ref().filter(|existing| *existing == asked) {
            // It is written all the same, so that it outlives a removal which this peer has not received yet.
            return Ok(Change::shared(follow::unfollowed(root.clone()), self.checked_root(root.clone(), None).await?));
        }
        let mut pin = sharded::root(asked.cid, list, &asked.options);
        pin = self.checked(&Owner::SHARED, pin, existing.as_ref(), now).await?;
        if let Some((uploader, earlier)) = order.uploader.as_ref().zip(existing.as_ref()) {
            // A root has only the shared request. So an upload by a user cannot lower its copies.
            requests::extend(&mut pin, earlier, *uploader == Owner::SHARED && requests::names_copies(asked));
        }
        let root = self.checked_root(pin.clone(), existing.as_ref()).await?;
        if order.hold.is_none() {
            self.check_copies_for(order.purpose, &root).await?;
        }
        Ok(Change::shared(pin, root))
    }

    pub(super) async fn check_copies_for(&self, purpose: Purpose, root: &Root) -> Result<(), ClusterError> {
        if requests::takes_any_peers(purpose) { Ok(()) } else { self.check_copies(root).await }
    }

    /// Fails unless enough peers can take the shards of a root, and have room for their further copies.
    pub(super) async fn check_copies(&self, Root { pin: root, shards, .. }: &Root) -> Result<(), ClusterError> {
        if root.is_everywhere() {
            return Ok(());
        }
        self.allocate(&Pin::new(root.cid, root.options.clone()), None).await?;
        let choice = self.choice().await?;
        blocking(|| {
            let pins = shards.iter().filter_map(|shard| self.state.get(shard).transpose());
            let mut pins = pins.collect::<Result<Vec<Pin>, _>>()?;
            pins.retain(|shard| !shard.is_everywhere() && shard.allocations.len() < copies(root).0);
            for shard in &mut pins {
                requests::copy_factors(shard, root);
                shard.options.user_allocations.clone_from(&root.options.user_allocations);
            }
            self.planner.check_room(&choice, &pins)
        })
    }

    /// Reads the shards of a root that is about to be logged, and fails unless all can be pinned.
    pub(super) async fn checked_root(&self, pin: Pin, existing: Option<&Pin>) -> Result<Root, ClusterError> {
        let whole = Whole::of(&pin).ok_or_else(|| ClusterError::Invalid("a meta-pin needs its reference".into()))?;
        let shards = self.sharding.shards_in(&whole.list).await?;
        blocking(|| {
            let mut parts = sharded::parts(whole, &shards, &pin.options);
            parts.try_for_each(|part| self.checked_part(self.state.get(&part.cid)?.as_ref(), part).map(drop))
        })?;
        Ok(Root { earlier: existing.and_then(Whole::of).filter(|earlier| *earlier != whole), pin, whole, shards })
    }

    /// Checks the request for a part, and fills in its defaults. It expires only with its root. A client's pin of the
    /// same CID is no obstacle: that keeps its own request.
    fn checked_part(&self, existing: Option<&Pin>, pin: Pin) -> Result<Pin, ClusterError> {
        self.parts.connector.check_allowed(&pin.cid)?;
        let existing = existing.filter(|existing| existing.kind != PinType::Data);
        pinset::prepare(pin, existing, self.policy.get().default_factors(), Timestamp::ZERO).map_err(invalid)
    }

    /// Makes the parts follow a root that was just logged, and returns their pins.
    pub(super) async fn finish_root(
        &self,
        root: &Root,
        known: &BTreeMap<Cid, Pin>,
        hold: Option<&Owner>,
    ) -> Result<Vec<Pin>, ClusterError> {
        self.follow_root(root, known, hold).await.map_err(|error| {
            let text = format!(
                "{} is in the pinset, but not all of its shards have followed it yet: {error} (the cluster retries)",
                root.pin.cid
            );
            ClusterError::Rpc(RpcError::new(RpcErrorKind::Failed, text))
        })
    }

    async fn follow_root(
        &self,
        root: &Root,
        known: &BTreeMap<Cid, Pin>,
        hold: Option<&Owner>,
    ) -> Result<Vec<Pin>, ClusterError> {
        let _until_it_is_done = self.sharding.hold();
        self.parts.consensus.wait_for_sync().await?;
        let with_known = |mut part: Pin| {
            if let Some(known) = known.get(&part.cid) {
                part.options.shard_size = known.options.shard_size;
                part.options.user_allocations.clone_from(&known.options.user_allocations);
                part.allocations.clone_from(&known.allocations);
            }
            part
        };
        let parts = sharded::parts(root.whole, &root.shards, &root.pin.options).map(with_known).collect();
        let pins = self.request_parts(root.whole, parts, hold).await?;
        self.parts.sizes.note_complete(&root.pin, 0);
        self.release_shared(pins.iter().map(|pin| pin.cid).collect()).await;
        if let Some(earlier) = root.earlier
            && let Err(error) = self.adopt_shared(earlier).await
        {
            tracing::warn!(root = %earlier.root, %error, "the shards of an earlier cut can stay as leftovers");
        }
        self.parts.consensus.wait_for_sync().await?;
        Ok(pins)
    }

    /// Releases the parts of a root that was just unpinned. That stands in any case, so errors are left to the sweep.
    pub(super) async fn finish_unpinned(&self, whole: Whole) {
        let _until_it_is_done = self.sharding.hold();
        let released = async {
            self.parts.consensus.wait_for_sync().await?;
            let shards = self.sharding.shards_in(&whole.list).await;
            let parts: Vec<Cid> = shards.iter().flatten().copied().chain([whole.list]).collect();
            self.release_parts(whole, &parts).await?;
            self.release_shared(parts).await;
            self.parts.consensus.wait_for_sync().await?;
            shards.map(drop)
        };
        if let Err(error) = released.await {
            tracing::warn!(root = %whole.root, %error, "cannot unpin all shards of content that was unpinned now");
        }
    }

    /// The parts that a root needs, and that have no pin or no copy.
    pub(super) async fn parts_without_copy(&self) -> Result<BTreeSet<Cid>, ClusterError> {
        let findings = self.sharding.audit().await?;
        let without_copy = self.without_copy(findings.needed.iter().copied().collect()).await?;
        Ok(findings.unpinned().chain(without_copy).collect())
    }

    /// Fails while sharded content lacks a copy. Shards that no root is known to use can then have its blocks: the same
    /// content can have been cut in another way.
    pub(super) async fn check_roots_have_copies(&self) -> Result<(), ClusterError> {
        let Some(lacking) = self.parts_without_copy().await?.pop_first() else { return Ok(()) };
        Err(ClusterError::Invalid(format!(
            "unused shards can have the only blocks of sharded content, because no peer has a copy of {lacking}: start \
             its holders, add that content again with --shard, or unpin it"
        )))
    }

    /// The pins of the shards of a root. Content that is not sharded has none.
    pub(super) async fn shards_of(&self, root: Cid) -> Result<Vec<Pin>, ClusterError> {
        match self.stored_pin(root).await?.ok_or(ClusterError::NotPinned)? {
            Pin { kind: PinType::Meta, reference: Some(list), .. } => Ok(self.shard_pins(&list).await?.0),
            _ => Ok(Vec::new()),
        }
    }

    /// The pins of the shards that a cluster DAG lists, and the shards that have none.
    pub(super) async fn shard_pins(&self, list: &Cid) -> Result<(Vec<Pin>, Vec<Cid>), ClusterError> {
        let shards = self.sharding.shards_in(list).await?;
        let mut pins = Vec::new();
        let mut missing = Vec::new();
        for shard in shards {
            match blocking(|| self.state.get(&shard))?.filter(|pin| sharded::keeps_part(list, pin)) {
                Some(pin) => pins.push(pin),
                None => missing.push(shard),
            }
        }
        Ok((pins, missing))
    }
}
