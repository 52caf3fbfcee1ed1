//! Sharded content as a whole: finds its shards, pins it again, and unpins it.

use super::MainCluster;
use super::pin::Logged;
use crate::pinlog::Change;
use cluster_component::errors::ClusterError;
use cluster_component::ports::in_time;
use cluster_core::pinset::sharded;
use cluster_types::Edit;
use cluster_types::{Cid, Pin, PinType, Requests, Timestamp};
use futures::StreamExt;
use futures::future::try_join_all;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// How long the daemon can search for the list of the shards. Every peer should have it.
pub(super) const LISTED_WITHIN: Duration = Duration::from_secs(10);

impl MainCluster {
    /// Pins a root and all its parts, with the options of the root. Nothing is logged unless all have peers. Returns
    /// the root as it was logged, and the CIDs of the parts.
    pub(super) async fn log_sharded(
        &self,
        root: Pin,
        exported: &BTreeMap<Cid, Pin>,
    ) -> Result<(Pin, Vec<Cid>), ClusterError> {
        let top = root.reference.ok_or_else(|| ClusterError::Invalid("a meta-pin needs its reference".into()))?;
        let shards = self.shards_to_pin(&top).await?;
        let _one_at_a_time = self.changing_shards.lock().await;
        let (now, existing) = (self.parts.clock.now().wall, self.state.get(&root.cid)?);
        if existing.as_ref().is_some_and(|existing| existing.reference != root.reference) {
            return Err(ClusterError::Invalid("this content is already pinned, as a whole or in other shards".into()));
        }
        let root = self.prepared(sharded::root(root.cid, top, &root.options), existing, now).await?;
        let mut parts = self.prepared_shards(&root, &top, &shards, exported).await?;
        parts.push(self.prepared(sharded::list(top, root.cid, &root.options), self.state.get(&top)?, now).await?);
        // The root comes last, so that it never stands for shards that are not pinned.
        try_join_all(parts.iter().map(|part| self.pin_log.set(part))).await?;
        self.pin_log.set(&root).await?;
        self.parts.consensus.wait_for_sync().await?;
        Ok((root, shards.into_iter().chain([top]).collect()))
    }

    /// Puts a pin of an upload in place of an existing one. A shard keeps its copies, because other content can need
    /// them. A root that was cut into other shards before releases those.
    pub(super) async fn decide_uploaded_part(
        &self,
        pin: Pin,
        existing: &Pin,
        now: Timestamp,
    ) -> Result<Change<Logged>, ClusterError> {
        let mut pin = self.prepared(pin, Some(existing.clone()), now).await?;
        if pin.kind == PinType::Shard && sharded::has_fewer_copies(&pin, existing) {
            pin = Pin { timestamp: now, ..existing.clone() };
        }
        let logged = match existing.reference.filter(|top| pin.kind == PinType::Meta && pin.reference != Some(*top)) {
            Some(top) => Logged::Recut(pin.clone(), top),
            None => Logged::Pin(pin.clone()),
        };
        Ok(Change::shared(pin, logged))
    }

    pub(super) async fn shards_to_pin(&self, top: &Cid) -> Result<Vec<Cid>, ClusterError> {
        let cause = match in_time(&*self.parts.clock, LISTED_WITHIN, self.shards_in(top)).await {
            Some(Ok(shards)) if shards.len() <= dag::shard::LINKS_MAX => return Ok(shards),
            Some(Ok(_)) => format!("it has more than {} entries", dag::shard::LINKS_MAX),
            Some(Err(error)) => error.to_string(),
            None => "no peer has sent it".to_owned(),
        };
        Err(ClusterError::Invalid(format!(
            "cannot read the list of the shards, {top}: {cause} (start or restore a peer that has it, or add the content again)"
        )))
    }

    /// The pins to log for the shards. One that other content has too keeps its copies, unless it gets more.
    async fn prepared_shards(
        &self,
        root: &Pin,
        top: &Cid,
        shards: &[Cid],
        exported: &BTreeMap<Cid, Pin>,
    ) -> Result<Vec<Pin>, ClusterError> {
        let (mut pins, mut lowered) = (Vec::new(), BTreeSet::new());
        for (number, cid) in shards.iter().enumerate() {
            let (existing, exported) = (self.state.get(cid)?, exported.get(cid));
            let bytes = existing.as_ref().or(exported).map_or(0, |known| known.options.shard_size);
            let mut pin = sharded::shard(*cid, number, shards[..number].last().copied(), bytes, &root.options);
            if let Some(exported) = exported {
                pin.options.user_allocations.clone_from(&exported.options.user_allocations);
            }
            lowered.extend(existing.iter().filter(|existing| sharded::has_fewer_copies(&pin, existing)).map(|_| *cid));
            pins.push(self.prepared(pin, existing, root.timestamp).await?);
        }
        let mut unshared = lowered.clone();
        if !lowered.is_empty() {
            self.keep_shards_of_others(top, &mut unshared).await?;
        }
        pins.retain(|pin| !lowered.contains(&pin.cid) || unshared.contains(&pin.cid));
        Ok(pins)
    }

    /// The pins of the shards of a root. Content that is not sharded has none.
    pub(super) async fn shards_of(&self, root: Cid) -> Result<Vec<Pin>, ClusterError> {
        match self.stored_pin(root).await?.ok_or(ClusterError::NotPinned)? {
            Pin { kind: PinType::Meta, reference: Some(top), .. } => self.shard_pins(&top).await,
            _ => Ok(Vec::new()),
        }
    }

    /// Unpins the shards of a sharded pin, and the cluster DAG that lists them. Shards that another pin has too stay.
    /// If that DAG is not pinned, the shards were unpinned before.
    pub(super) async fn unpin_shards(&self, top: Cid) -> Result<(), ClusterError> {
        // Two pins with the same shards would each leave them to the other.
        let _one_at_a_time = self.changing_shards.lock().await;
        if self.state.get(&top)?.is_none() {
            return Ok(());
        }
        let mut shards: BTreeSet<Cid> = self.shards_in(&top).await?.into_iter().collect();
        if let Err(error) = self.keep_shards_of_others(&top, &mut shards).await {
            tracing::warn!(%error, "the shards stay pinned: cannot check whether other pins share them");
            shards.clear();
        }
        for shard in shards {
            self.unpin_part(shard, PinType::Shard).await?;
        }
        self.unpin_part(top, PinType::ClusterDag).await?;
        Ok(self.parts.consensus.wait_for_sync().await?)
    }

    /// Unpins a CID if its pin is of this kind.
    async fn unpin_part(&self, cid: Cid, kind: PinType) -> Result<(), ClusterError> {
        let decide = |requests: Requests| {
            let edits = requests.pin().filter(|pin| pin.kind == kind).map(|_| Edit::Unpin(cid));
            std::future::ready(Ok(Change::removing(edits.into_iter().collect(), ())))
        };
        self.pin_log.change(cid, decide).await
    }

    /// Removes from `shards` those that other sharded pins have too: pins with the same content share shards.
    async fn keep_shards_of_others(&self, top: &Cid, shards: &mut BTreeSet<Cid>) -> Result<(), ClusterError> {
        let mut pages = Arc::clone(&self.state).list();
        while let Some(page) = pages.next().await {
            for other in page?.iter().filter(|pin| pin.kind == PinType::ClusterDag && pin.cid != *top) {
                for shard in self.shards_in(&other.cid).await? {
                    shards.remove(&shard);
                }
            }
        }
        Ok(())
    }

    /// The pins of the shards that a cluster DAG lists.
    pub(super) async fn shard_pins(&self, top: &Cid) -> Result<Vec<Pin>, ClusterError> {
        let shards = self.shards_in(top).await?;
        Ok(shards.iter().filter_map(|cid| self.state.get(cid).transpose()).collect::<Result<_, _>>()?)
    }

    /// Returns the shards that a cluster DAG lists.
    pub(super) async fn shards_in(&self, top: &Cid) -> Result<Vec<Cid>, ClusterError> {
        let node = dag::Block { cid: **top, data: self.parts.connector.block_get(top).await? };
        let shards = dag::shard::links(&node).map_err(|error| ClusterError::Invalid(error.to_string()))?;
        Ok(shards.into_iter().map(Cid).collect())
    }
}
