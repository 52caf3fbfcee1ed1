//! Keeps a garbage collection from taking good blocks for garbage because the block that links to them is missing. A daemon
//! sees to that for its own pins. This is for content that it holds without one: a pin that it has lost, or a replaced
//! version.

use super::MainCluster;
use crate::usage::known;
use cluster_component::PAGE_MAX;
use cluster_component::errors::ClusterError;
use cluster_component::ports::in_time;
use cluster_component::rpc::{IPFSConnector, Target};
use cluster_component::tasks::blocking;
use cluster_core::pinset::replaced::Replacements;
use cluster_core::tracker::ended;
use cluster_types::store::Batch;
use cluster_types::{Cid, IpfsPinStatus, Pin, PinOptions};
use futures::TryStreamExt;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// How long another peer can take to look at its blocks.
const CHECKED_WITHIN: Duration = Duration::from_secs(60);

/// Without a collection, a mark stays for this time. The record of a replacement can arrive after its unpin.
const MARKED_FOR: Duration = Duration::from_secs(60 * 60);

impl MainCluster {
    /// Fails if this peer has had all of some content that is still needed, and no peer has that any more. It forgets what
    /// else it has had, because the collection can remove that.
    pub(super) async fn check_ended_copies(&self) -> Result<(), ClusterError> {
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
            let without_copy = self.without_copy(needed.iter().map(|pin| pin.cid).collect()).await?;
            for pin in needed.iter().filter(|pin| without_copy.contains(&pin.cid)) {
                if !self.is_stored_somewhere(pin).await? {
                    return Err(ClusterError::Invalid(format!(
                        "no peer has all of {}, and a block of it is missing, damaged or unreadable here, so its others can \
                         look like garbage: check the disk and its permissions, add the content again, or give it up by \
                         unpinning {}",
                        pin.cid,
                        replaced.get(&pin.cid).unwrap_or(&pin.cid)
                    )));
                }
            }
        }
        Ok(())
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

    /// Reads a page of the marks that have this age. Returns the content that is needed, and removes the other marks.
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
        let mut needed = Vec::new();
        let mut forgotten = Batch::new();
        for (cid, _) in marks.into_iter().filter(|(_, at)| now.saturating_since(*at) >= age) {
            match self.needed_without_pin(cid, replaced.contains_key(&cid)).await? {
                Some(pin) => needed.push(pin),
                None => ended::unmark(&mut forgotten, &cid),
            }
        }
        // A collection must work on a full disk.
        if !forgotten.is_empty()
            && let Err(error) = blocking(|| store.write(forgotten))
        {
            tracing::warn!(%error, "cannot forget which copies were whole");
        }
        Ok(after.map(|_| needed))
    }

    /// The content of a CID, if this peer must keep it although its daemon has not pinned it.
    async fn needed_without_pin(&self, cid: Cid, is_replaced: bool) -> Result<Option<Pin>, ClusterError> {
        if let Some(pin) = self.stored_pin(cid).await?.filter(|pin| !pin.is_remote_to(&self.parts.rpc.me())) {
            let held = self.parts.connector.pin_ls_cid(&pin).await;
            return Ok(matches!(held, Ok(IpfsPinStatus::Unpinned) | Err(_)).then_some(pin));
        }
        // Without this record, it was a direct pin.
        let whole = Pin::new(cid, PinOptions::default());
        Ok((is_replaced && blocking(|| known::record(&*self.state, &whole))?.is_some()).then_some(whole))
    }

    /// Whether a member has all blocks of content that is not pinned.
    async fn is_stored_somewhere(&self, pin: &Pin) -> Result<bool, ClusterError> {
        if self.parts.connector.check_stored(pin).await.is_ok() {
            return Ok(true);
        }
        for peer in self.roster.quorum().await?.present.into_iter().filter(|peer| *peer != self.parts.rpc.me()) {
            let asking = self.parts.rpc.call::<IPFSConnector::CheckStored>(Target::Peer(peer), pin.clone());
            if in_time(&*self.parts.clock, CHECKED_WITHIN, asking).await == Some(Ok(())) {
                return Ok(true);
            }
        }
        Ok(false)
    }
}
