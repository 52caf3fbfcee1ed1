//! Decides when the bridge writes. A peer shows its own edits at once. All other changes wait in a queue, because
//! another bridge usually shows them first; and a *sweep* over all pins fills a new DAG.
//!
//! Two bridges that write the same only waste space. So each waits the longer, the more peers have a lower ID.

use super::delta::Node;
use super::stamp::{Stamp, sealed_dots};
use super::{Bridge, News, Step, blocks};
use crate::crdt::draft::{decode, page};
use crate::crdt::keys::PREFIX_SEAL;
use crate::crdt::set::{Dots, Row, Space};
use bytes::Bytes;
use cluster_types::store::{StoreError, Table};
use prost::Message;
use std::collections::BTreeSet;
use std::time::Duration;

/// How long a node needs to reach the other bridges.
const TURN: Duration = Duration::from_secs(2);
/// A block that is wanted for longer than this may never come, and holds up nothing.
const WALK_PATIENCE: Duration = Duration::from_secs(10);

/// A row of the queue.
#[derive(Message)]
struct Queued {
    #[prost(bytes = "bytes", repeated, tag = "1")]
    keys: Vec<Bytes>,
}

impl Bridge {
    /// When to catch up. The DAG is read first: it may show everything already.
    pub(super) fn catches_up_at(&self) -> Option<Duration> {
        let at_once = (self.state.sweep.is_some() || self.has_seal_to_apply()).then_some(Duration::ZERO);
        let due = at_once.or((self.state.queue_done < self.ripe.0).then_some(self.ripe.1))?;
        let walked = self.walks.last_wanted_at().map(|at| at + WALK_PATIENCE).unwrap_or_default();
        Some(due.max(walked).max(self.yields_until))
    }

    pub(super) fn is_fetching(&self, now: Duration) -> bool {
        self.walks.last_wanted_at().is_some_and(|at| now < at + WALK_PATIENCE)
    }

    /// Leaves the work to the bridges with lower IDs, for now.
    pub(super) fn give_way(&mut self, now: Duration, turns: u32) {
        self.yields_until = self.yields_until.max(now + TURN * (self.roster.rank() + turns));
    }

    /// The copies are below a seal, so it counts only when no node is missing.
    pub(super) fn has_seal_to_apply(&self) -> bool {
        !self.walks.is_walking() && self.seals.values().any(|is_applied| !is_applied)
    }
}

impl Step<'_, '_> {
    /// Shows the keys that this step has touched, or queues them.
    pub(super) fn follow(&mut self, are_own: bool) -> Result<(), StoreError> {
        let touched: BTreeSet<Bytes> = std::mem::take(&mut self.pins.touched).into_iter().collect();
        // A new DAG can still lack the elements that name the former holders.
        if are_own && self.pins.set.is_audited() && self.bridge.state.sweep.is_none() {
            return self.show(touched, false);
        }
        let mut keys = Vec::new();
        for key in touched {
            keys.extend(self.stale(&key)?.map(|_| key));
        }
        let Bridge { state, ripe, roster, .. } = &mut *self.bridge;
        if !keys.is_empty() {
            self.pins.draft.batch.put(Table::CrdtShown, queue_key(state.queue_end), Queued { keys }.encode_to_vec());
            state.queue_end += 1;
        }
        if ripe.0 <= state.queue_done {
            *ripe = (state.queue_end, self.pins.now.mono + TURN * (roster.rank() + 1));
        }
        Ok(())
    }

    /// Does the next page of the sweep or of the queue.
    pub(super) fn catch_up(&mut self) -> Result<(), StoreError> {
        if self.bridge.has_seal_to_apply() {
            self.apply_seals()?;
        }
        let keys = match self.bridge.state.sweep.take() {
            Some(after) => self.sweep(&after)?,
            None => self.dequeue()?,
        };
        if self.pins.set.settings.is_follower { Ok(()) } else { self.show(keys, true) }
    }

    fn dequeue(&mut self) -> Result<BTreeSet<Bytes>, StoreError> {
        let (Bridge { state, ripe, .. }, mut keys) = (&mut *self.bridge, BTreeSet::new());
        while state.queue_done < ripe.0 && keys.len() < self.pins.set.settings.page_rows {
            let key = queue_key(state.queue_done);
            keys.extend(decode::<Queued>(self.pins.draft.store.get(Table::CrdtShown, &key)?.unwrap_or_default())?.keys);
            self.pins.draft.batch.delete(Table::CrdtShown, key);
            state.queue_done += 1;
        }
        Ok(keys)
    }

    /// Returns the next keys. Additions that a seal lists are removed on the way: each was copied or removed, and later
    /// tombstones name only the copy.
    fn sweep(&mut self, after: &[u8]) -> Result<BTreeSet<Bytes>, StoreError> {
        let settings = self.pins.set.settings;
        let (page, mut news) =
            (page(self.pins.draft.store, Space::Pins.rows(), after, settings.page_rows)?, News::default());
        for (key, row) in &page.rows {
            for dot in Row::read(row)?.dots() {
                if self.bridge.sealed.get(&dot.author).is_some_and(|dots| dots.contains(dot.counter)) {
                    news.changes.of(key).0.removed.push(dot);
                    news.unlogged.insert(key.clone());
                }
            }
            self.pins.draft.expect(Table::CrdtPins, key.clone(), Some(row.clone()));
        }
        self.apply(news, !settings.is_follower)?;
        if page.end.is_none() {
            self.bridge.sealed.clear();
            for (seal, _) in self.bridge.seals.extract_if(.., |_, is_applied| *is_applied) {
                self.pins.draft.batch.delete(Table::CrdtMeta, [PREFIX_SEAL, &seal.to_bytes()].concat());
            }
        }
        self.bridge.state.sweep = page.end;
        Ok(page.rows.into_iter().map(|(key, _)| key).collect())
    }

    fn apply_seals(&mut self) -> Result<(), StoreError> {
        let Bridge { state, seals, sealed, .. } = &mut *self.bridge;
        for (seal, is_applied) in seals.iter_mut().filter(|(_, is_applied)| !**is_applied) {
            *is_applied = true;
            let block = blocks::by_hash(self.pins.draft.store, &seal.hash().to_bytes())?.unwrap_or_default();
            let stamp = Node::decode(&block).ok().and_then(|node| node.delta.stamp);
            let Some(Stamp { generation, seal: Some(listed), .. }) = stamp else { continue };
            state.floor = state.floor.max(generation);
            for dots in sealed_dots(&listed) {
                self.pins.see(&dots)?;
                sealed.entry(dots.author).or_insert_with(|| Dots::none(dots.author)).extend(&dots);
            }
        }
        state.sweep = Some(Bytes::new());
        Ok(())
    }
}

/// No sort key of a CID begins with a zero byte.
fn queue_key(number: u64) -> Vec<u8> {
    [&[0], &number.to_be_bytes()[..]].concat()
}
