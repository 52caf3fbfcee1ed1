//! Keeps a garbage collection from taking good blocks for garbage because the block that links to them is missing. A daemon
//! sees to that for its own pins. This is for content that it holds without one: a pin that it has lost, or a replaced
//! version.

use super::MainCluster;
use crate::former;
use crate::usage::known;
use cluster_component::PAGE_MAX;
use cluster_component::errors::ClusterError;
use cluster_component::tasks::blocking;
use cluster_core::pinset::replaced::Replacements;
use cluster_core::tracker::ended::{self, Mark};
use cluster_types::problem::{Problem, ProblemKind};
use cluster_types::store::Batch;
use cluster_types::{Cid, IpfsPinStatus, Pin, PinOptions, PinType};
use futures::TryStreamExt;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Without a collection, a mark stays for this time. The record of a replacement can arrive after its unpin.
const MARKED_FOR: Duration = Duration::from_secs(60 * 60);

/// Content that was whole here and lacks a block now, and that has no copy.
#[derive(Debug, Clone, Copy)]
pub(super) struct Orphans {
    cid: Cid,
    /// Its pin, or the one that replaces it.
    pub(super) needed_by: Cid,
}

impl Orphans {
    fn is_replaced(self) -> bool {
        self.cid != self.needed_by
    }

    fn text(self) -> String {
        let Self { cid, needed_by } = self;
        format!(
            "no peer has a copy of {cid}, and a block of it is missing, damaged or unreadable here, so its others can look \
             like garbage: check the disk and its permissions, add the content again, or give it up by unpinning {needed_by}"
        )
    }
}

impl MainCluster {
    pub(super) async fn check_no_orphans(&self) -> Result<(), ClusterError> {
        self.find_orphans().await?.map_or(Ok(()), |orphans| Err(ClusterError::Invalid(orphans.text())))
    }

    /// This forgets what is not needed, because a collection can remove that.
    pub(super) async fn find_orphans(&self) -> Result<Option<Orphans>, ClusterError> {
        match self.examine_marks(Duration::ZERO, |_| true).await? {
            None if !self.parts.tracker.marks_ended_copies() => self.orphans_of_own_pins().await,
            found => Ok(found),
        }
    }

    /// Checks the replaced versions, which have no status and no scrub, and removes old marks. A peer can run for years
    /// without a collection.
    pub(super) async fn check_replaced(&self) -> Result<(), ClusterError> {
        self.examine_marks(MARKED_FOR, Orphans::is_replaced).await.map(drop)
    }

    /// The damage to a replaced version that the last check has found, while that version is needed.
    pub(super) async fn replaced_problem(&self) -> Option<Problem> {
        let found = (*self.damaged_version.lock())?;
        self.stored_pin(found.needed_by).await.ok()??;
        let both = vec![found.cid, found.needed_by];
        let is_needed = self.without_copy(both.clone()).await.map_or(true, |without| without == both);
        is_needed
            .then(|| Problem::new(ProblemKind::ReplacedDamaged, format!("no garbage is collected: {}", found.text())))
    }

    /// Reads the marked content that is needed and `chosen`. Forgets what is not needed, once its mark has this `age`.
    async fn examine_marks(&self, age: Duration, chosen: fn(Orphans) -> bool) -> Result<Option<Orphans>, ClusterError> {
        let replacements = self.replacements()?;
        let mut successors = BTreeSet::from_iter(replacements.successors());
        // Restores, imports and followers have no records.
        let mut lacking = self.planner.lacking_here();
        let has_marks = !blocking(|| ended::page(&*self.parts.store, None, 1))?.is_empty();
        while has_marks && let Some(pins) = lacking.try_next().await? {
            successors.extend(pins.iter().filter(|pin| pin.options.pin_update.is_some()).map(|pin| pin.cid));
        }
        let mut awaited = Vec::new();
        for successors in Vec::from_iter(successors).chunks(PAGE_MAX) {
            let pinned =
                blocking(|| successors.iter().copied().filter(|cid| self.state.contains(cid) != Ok(false)).collect());
            awaited.extend(self.without_copy(pinned).await?);
        }
        let replaced = blocking(|| self.replaced_by(awaited, &replacements))?;
        let mut after = None;
        let mut found = None;
        while let Some(needed) = self.next_needed(&mut after, &replaced, age).await? {
            for pin in needed {
                let orphans = Orphans { cid: pin.cid, needed_by: *replaced.get(&pin.cid).unwrap_or(&pin.cid) };
                let is_news = found.is_none_or(|found: Orphans| !found.is_replaced() && orphans.is_replaced());
                if is_news && chosen(orphans) && self.lacks_pin_and_block(&pin).await {
                    found = Some(orphans);
                }
            }
            tokio::task::yield_now().await;
        }
        *self.damaged_version.lock() = found.filter(|found| found.is_replaced());
        Ok(found)
    }

    /// For a peer that has lost its datastore. Its pins can have moved since, so all those without a copy count.
    pub(super) async fn can_have_any_orphans(&self) -> Result<bool, ClusterError> {
        // Members need not tell a follower what they have.
        let cids = if self.config.follower_mode { BTreeSet::new() } else { self.depending_on_unpinned().await? };
        let pins =
            blocking(|| cids.iter().filter_map(|cid| self.state.get(cid).transpose()).collect::<Result<_, _>>())?;
        let is_cut = cids.len() >= PAGE_MAX;
        Ok(is_cut || self.orphans_among(pins).await?.is_some() || self.orphans_of_own_pins().await?.is_some())
    }

    async fn orphans_of_own_pins(&self) -> Result<Option<Orphans>, ClusterError> {
        let mut pages = self.planner.lacking_here();
        while let Some(pins) = pages.try_next().await? {
            if let Some(found) = self.orphans_among(pins).await? {
                return Ok(Some(found));
            }
        }
        Ok(None)
    }

    /// Without marks, all that these pins need can have been here, if it was complete anywhere.
    async fn orphans_among(&self, pins: Vec<Pin>) -> Result<Option<Orphans>, ClusterError> {
        let replacements = self.replacements()?;
        let needed_by = |pin: Pin| {
            let mut content = self.complete_versions(&pin, &replacements);
            content.extend((known::was_complete(&*self.state, &pin) != Ok(false)).then(|| pin.clone()));
            content.into_iter().filter(can_have_orphans).map(move |content| (content, pin.cid))
        };
        let needed = blocking(|| Vec::from_iter(pins.into_iter().flat_map(needed_by)));
        let cids = BTreeSet::from_iter(needed.iter().flat_map(|(content, by)| [content.cid, *by]));
        let without_copy = self.without_copy(cids.into_iter().collect()).await?;
        for (content, needed_by) in needed {
            if !without_copy.contains(&content.cid) || !without_copy.contains(&needed_by) {
                continue;
            }
            if self.lacks_pin_and_block(&content).await {
                return Ok(Some(Orphans { cid: content.cid, needed_by }));
            }
            // Later checks go by the marks. Without them nothing is written, so a collection works on a full disk.
            if self.parts.tracker.marks_ended_copies() {
                let mut whole = Batch::new();
                Mark { cid: content.cid, since: self.parts.clock.now().wall, had_links: true }.put(&mut whole);
                blocking(|| self.parts.store.write(whole))?;
            }
        }
        Ok(None)
    }

    /// The versions that a pin replaces, if they are unpinned and were complete. Those of a pin from before the records count.
    pub(super) fn complete_versions(&self, pin: &Pin, replacements: &Replacements) -> Vec<Pin> {
        let unpinned = replacements.before(pin).into_iter().filter(|old| self.state.contains(old) != Ok(true));
        let versions = unpinned.map(|old| Pin { timestamp: pin.timestamp, ..Pin::new(old, PinOptions::default()) });
        versions.filter(|version| known::was_complete(&*self.state, version) != Ok(false)).collect()
    }

    async fn lacks_pin_and_block(&self, pin: &Pin) -> bool {
        let connector = &self.parts.connector;
        matches!(connector.pin_ls_cid(pin).await, Ok(IpfsPinStatus::Unpinned) | Err(_))
            && connector.check_stored(pin).await.is_err()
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

    /// Reads a page of marks. Returns the content that is wanted and has no copy, and removes the other marks that have this age.
    async fn next_needed(
        &self,
        after: &mut Option<Cid>,
        replaced: &BTreeMap<Cid, Cid>,
        age: Duration,
    ) -> Result<Option<Vec<Pin>>, ClusterError> {
        let store = &*self.parts.store;
        let now = self.parts.clock.now().wall;
        let marks = blocking(|| ended::page(store, after.as_ref(), PAGE_MAX))?;
        *after = marks.last().map(|mark| mark.cid);
        let wanted =
            marks.iter().filter_map(|mark| self.wanted_content(mark, replaced.contains_key(&mark.cid)).transpose());
        let mut needed: Vec<Pin> = blocking(|| wanted.collect::<Result<_, _>>())?;
        let wanted_cids = BTreeSet::from_iter(needed.iter().map(|pin| pin.cid));
        needed.retain(can_have_orphans);
        let without_copy = BTreeSet::from_iter(self.without_copy(needed.iter().map(|pin| pin.cid).collect()).await?);
        needed.retain(|pin| without_copy.contains(&pin.cid));
        let mut forgotten = Batch::new();
        // After a cleanup, their pins can still come back.
        let cleaned_at = blocking(|| former::since(store))?;
        let can_forget = |mark: &Mark| cleaned_at.is_none_or(|at| mark.since > at) || wanted_cids.contains(&mark.cid);
        let ends = |mark: &&Mark| now.saturating_since(mark.since) >= age && !without_copy.contains(&mark.cid);
        marks
            .iter()
            .filter(|mark| can_forget(mark) && ends(mark))
            .for_each(|mark| ended::unmark(&mut forgotten, &mark.cid));
        // A collection must work on a full disk.
        if !forgotten.is_empty()
            && let Err(error) = blocking(|| store.write(forgotten))
        {
            tracing::warn!(%error, "cannot forget which copies were whole");
        }
        Ok(after.map(|_| needed))
    }

    /// The pin of marked content, or one for a replaced version, if more than its root was whole.
    fn wanted_content(&self, mark: &Mark, is_replaced: bool) -> Result<Option<Pin>, ClusterError> {
        if let Some(pin) = self.state.get(&mark.cid)? {
            return Ok((mark.had_links || known::was_complete(&*self.state, &pin)?).then_some(pin));
        }
        let pin = Pin::new(mark.cid, PinOptions::default());
        Ok((is_replaced && (mark.had_links || known::record(&*self.state, &pin)?.is_some())).then_some(pin))
    }
}

/// Whether a copy can have blocks below its root. No peer holds the root of sharded content.
fn can_have_orphans(pin: &Pin) -> bool {
    pin.kind != PinType::Meta && pin.max_depth != 0 && pin.cid.codec() != dag::RAW
}
