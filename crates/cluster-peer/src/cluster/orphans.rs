//! Keeps a garbage collection from taking good blocks for garbage because the block that links to them is missing. A daemon
//! sees to that for its own pins. This is for content that it holds without one: a pin that it has lost, or a replaced
//! version.

use super::MainCluster;
use crate::usage::known;
use cluster_component::PAGE_MAX;
use cluster_component::errors::ClusterError;
use cluster_component::tasks::blocking;
use cluster_core::feed::trash::Trash;
use cluster_core::pinset::replaced::Replacements;
use cluster_core::tracker::ended;
use cluster_types::store::Batch;
use cluster_types::trash::TrashQuery;
use cluster_types::{Cid, IpfsPinStatus, Pin, PinOptions, PinType};
use futures::TryStreamExt;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// Without a collection, a mark stays for this time. The record of a replacement can arrive after its unpin.
const MARKED_FOR: Duration = Duration::from_secs(60 * 60);

impl MainCluster {
    /// Fails if this peer has [orphans](Self::find_orphans).
    pub(super) async fn check_no_orphans(&self) -> Result<(), ClusterError> {
        let Some((cid, needed_by)) = self.find_orphans().await? else { return Ok(()) };
        Err(ClusterError::Invalid(format!(
            "no peer has a copy of {cid}, and a block of it is missing, damaged or unreadable here, so its others can look \
             like garbage: check the disk and its permissions, add the content again, or give it up by unpinning {needed_by}"
        )))
    }

    /// Some content that was whole here and lacks a block now, and that has no copy, with the pin that needs it. This forgets
    /// what is not needed, because a collection can remove that.
    pub(super) async fn find_orphans(&self) -> Result<Option<(Cid, Cid)>, ClusterError> {
        let connector = &self.parts.connector;
        let replacements = self.replacements()?;
        let mut awaited = Vec::new();
        for successors in Vec::from_iter(replacements.successors()).chunks(PAGE_MAX) {
            let pinned =
                blocking(|| successors.iter().copied().filter(|cid| self.state.contains(cid) != Ok(false)).collect());
            awaited.extend(self.without_copy(pinned).await?);
        }
        let replaced = blocking(|| self.replaced_by(awaited, &replacements))?;
        let mut after = None;
        while let Some(needed) = self.next_needed(&mut after, &replaced, Duration::ZERO).await? {
            for pin in needed {
                let has_no_pin = matches!(connector.pin_ls_cid(&pin).await, Ok(IpfsPinStatus::Unpinned) | Err(_));
                if has_no_pin && connector.check_stored(&pin).await.is_err() {
                    return Ok(Some((pin.cid, *replaced.get(&pin.cid).unwrap_or(&pin.cid))));
                }
            }
        }
        Ok(None)
    }

    /// Removes the old marks of content that is not needed. A peer can run for years without a collection.
    pub(super) async fn forget_ended_copies(&self, replacements: &Replacements) -> Result<(), ClusterError> {
        let replaced = blocking(|| self.replaced_by(replacements.successors().collect(), replacements))?;
        let mut after = None;
        while self.next_needed(&mut after, &replaced, MARKED_FOR).await?.is_some() {
            tokio::task::yield_now().await;
        }
        Ok(())
    }

    /// Whether each pin of this peer is complete here or at another peer, unless its content has never arrived. A node that
    /// has lost its datastore does not know which blocks it has had.
    pub(super) async fn has_content_of_own_pins(&self) -> Result<bool, ClusterError> {
        let mut pages = Arc::clone(&self.planner).lacking_at(self.parts.rpc.me());
        while let Some(mut pins) = pages.try_next().await? {
            blocking(|| pins.retain(|pin| known::was_complete(&*self.state, pin) != Ok(false)));
            let without_copy = self.without_copy(pins.iter().map(|pin| pin.cid).collect()).await?;
            for pin in pins.iter().filter(|pin| without_copy.contains(&pin.cid)) {
                if self.parts.connector.check_stored(pin).await.is_err() {
                    return Ok(false);
                }
            }
        }
        Ok(true)
    }

    /// The versions that these pins replace, each with one of its successors.
    fn replaced_by(&self, cids: Vec<Cid>, replacements: &Replacements) -> Result<BTreeMap<Cid, Cid>, ClusterError> {
        let mut replaced = BTreeMap::new();
        for new in cids {
            replaced
                .extend(self.state.get(&new)?.iter().flat_map(|pin| replacements.before(pin)).map(|old| (old, new)));
        }
        Ok(replaced)
    }

    /// Reads a page of the marks that have this age. Returns the content that is wanted and has no copy, and removes the other marks.
    async fn next_needed(
        &self,
        after: &mut Option<Cid>,
        replaced: &BTreeMap<Cid, Cid>,
        age: Duration,
    ) -> Result<Option<Vec<Pin>>, ClusterError> {
        let store = &*self.parts.store;
        let now = self.parts.clock.now().wall;
        let marks = blocking(|| ended::page(store, after.as_ref(), PAGE_MAX))?;
        *after = marks.last().map(|(cid, _)| *cid);
        let cids = Vec::from_iter(marks.iter().filter(|(_, at)| now.saturating_since(*at) >= age).map(|(cid, _)| *cid));
        let wanted = cids.iter().filter_map(|cid| self.wanted_content(*cid, replaced.contains_key(cid)).transpose());
        let mut needed: Vec<Pin> = blocking(|| wanted.collect::<Result<_, _>>())?;
        needed.retain(can_have_orphans);
        let without_copy = BTreeSet::from_iter(self.without_copy(needed.iter().map(|pin| pin.cid).collect()).await?);
        needed.retain(|pin| without_copy.contains(&pin.cid));
        let mut forgotten = Batch::new();
        cids.iter().filter(|cid| !without_copy.contains(cid)).for_each(|cid| ended::unmark(&mut forgotten, cid));
        // A collection must work on a full disk.
        if !forgotten.is_empty()
            && let Err(error) = blocking(|| store.write(forgotten))
        {
            tracing::warn!(%error, "cannot forget which copies were whole");
        }
        Ok(after.map(|_| needed))
    }

    /// The pin of a CID, or the last one of a replaced version, if its content was complete.
    fn wanted_content(&self, cid: Cid, is_replaced: bool) -> Result<Option<Pin>, ClusterError> {
        if let Some(pin) = self.state.get(&cid)? {
            // It can have been whole only as a direct pin.
            return Ok(known::was_complete(&*self.state, &pin)?.then_some(pin));
        }
        if !is_replaced {
            return Ok(None);
        }
        let store = &*self.parts.store;
        let mut query = TrashQuery::default();
        query.cid = Some(cid);
        let removed = Trash::load(store)?.find(store, &mut query)?.into_iter().flatten().next();
        let last = removed.map_or_else(|| Pin::new(cid, PinOptions::default()), |removed| removed.pin);
        Ok(known::record(&*self.state, &last)?.map(|_| last))
    }
}

/// Whether a copy can have blocks below its root. No peer holds the root of sharded content.
fn can_have_orphans(pin: &Pin) -> bool {
    pin.kind != PinType::Meta && pin.max_depth != 0 && pin.cid.codec() != dag::RAW
}
