//! The log of updates. It is a cache that saves other peers a merge, so each peer trims it alone.
//!
//! The updates of an author are numbered and chained by their hashes. Two different ones with the same number show
//! that dots were used twice.

use super::message::{Change, Message, Tip, Update, WireChange};
use super::{Author, Dots, Set, Step};
use crate::crdt::Effect;
use crate::crdt::draft::{PAGE_BYTES, decode, number, page};
use crate::crdt::keys::part;
use bytes::Bytes;
use cluster_types::store::{DatastoreRead, StoreError, Table};
use std::time::Duration;
use xxhash_rust::xxh3::xxh3_64;

/// A row of the log.
#[derive(Message)]
struct Logged {
    #[prost(message, required, tag = "1")]
    previous: Tip,
    /// Seconds since 1970.
    #[prost(int64, tag = "2")]
    at: i64,
    #[prost(uint64, tag = "3")]
    entries: u64,
    #[prost(bytes = "bytes", tag = "4")]
    update: Bytes,
}

impl Set {
    /// The entries of the log, the number at which it is trimmed, and how often it was trimmed.
    pub(in crate::crdt) fn log_size(&self) -> (u64, u64, u32) {
        (self.head.log_entries, self.trims_at(), self.head.trims)
    }

    pub(in crate::crdt) fn is_trimming(&self) -> bool {
        self.is_trimming
    }

    /// The update after this one, if it is in the log.
    pub(super) fn update_after(&self, store: &dyn DatastoreRead, tip: &Tip) -> Result<Option<Bytes>, StoreError> {
        let Some(row) = store.get(Table::CrdtLog, &self.key_after(tip))? else { return Ok(None) };
        match self.logged(store, number(&row)) {
            Err(StoreError::Corrupt(_)) => Ok(None), // The other peer can merge instead.
            logged => Ok(logged?.map(|logged| logged.update)),
        }
    }

    /// Whether this peer knows another update with this author and number.
    pub(super) fn contradicts(&self, store: &dyn DatastoreRead, tip: &Tip) -> Result<bool, StoreError> {
        let own = self.tip(tip.author);
        if tip.number >= own.number {
            return Ok(tip.number == own.number && tip.hash != own.hash);
        }
        Ok(store.get(Table::CrdtLog, &self.key_after(tip))?.is_some_and(|row| !row.ends_with(&tip.hash.to_be_bytes())))
    }

    /// A merge reads each pin once, so the log is worth keeping until it has a quarter as many entries.
    fn keeps(&self) -> u64 {
        self.settings.log_entries.max(self.totals.pins / 4)
    }

    fn trims_at(&self) -> u64 {
        self.keeps().saturating_add(self.keeps() / 2).saturating_add(1)
    }

    fn logged(&self, store: &dyn DatastoreRead, position: u64) -> Result<Option<Logged>, StoreError> {
        store.get(Table::CrdtLog, &self.space.key(part::UPDATE, &position.to_be_bytes()))?.map(decode).transpose()
    }

    fn key_after(&self, tip: &Tip) -> Vec<u8> {
        self.space.key(part::NUMBER, &[&tip.author.to_bytes()[..], &tip.number.wrapping_add(1).to_be_bytes()].concat())
    }
}

impl Step<'_> {
    /// Applies changes, and logs them as updates of this peer. They must include the additions of `seen`.
    pub(in crate::crdt) fn write(&mut self, changes: Vec<Change>, seen: Vec<Dots>) -> Result<(), StoreError> {
        self.learn(&changes, &seen)?;
        let (mut pending, mut bytes) = (Vec::new(), 0);
        for change in changes.into_iter().map(WireChange::new) {
            if bytes >= PAGE_BYTES {
                self.log_own(std::mem::take(&mut pending), Vec::new());
                bytes = 0;
            }
            bytes += change.encoded_len();
            pending.push(change);
        }
        if !pending.is_empty() || !seen.is_empty() {
            self.log_own(pending, seen);
        }
        Ok(())
    }

    /// As [`write`](Self::write), without an update.
    pub(in crate::crdt) fn learn(&mut self, changes: &[Change], seen: &[Dots]) -> Result<(), StoreError> {
        changes.iter().try_for_each(|change| self.apply(change))?;
        seen.iter().try_for_each(|dots| self.see(dots))
    }

    /// Counts the whole state as an update that no log has, so that other peers merge it. Peers with the same state
    /// need not.
    pub(in crate::crdt) fn write_state(&mut self) {
        if self.set.state_sum() != 0 {
            let sums = [self.set.head.rows_sum, self.set.head.context_sum].map(u64::to_be_bytes);
            let author = Author::of([sums.as_flattened()]);
            self.set_tip(Tip { author, number: 1, hash: author.low });
        }
    }

    /// Applies the update of another peer, if it is the next one of its author. Returns whether it is valid.
    pub(super) fn receive(&mut self, update: Update, bytes: Bytes) -> Result<bool, StoreError> {
        if update.previous == self.set.tip(update.previous.author) {
            let Some(changes) = WireChange::read_all(update.changes, self.set.space) else { return Ok(false) };
            self.learn(&changes, &update.seen)?;
            self.log(update.previous, changes.len(), bytes);
        }
        Ok(true)
    }

    pub(super) fn set_tip(&mut self, tip: Tip) {
        self.set.note_tip(tip);
        let key = self.set.space.key(part::TIP, &tip.author.to_bytes());
        self.draft.batch.put(Table::CrdtMeta, key, tip.encode_to_vec());
    }

    /// Begins to trim if the log is too long or too old.
    pub(in crate::crdt) fn check_log(&mut self) -> Result<(), StoreError> {
        let oldest = self.set.logged(self.draft.store, self.set.head.log_trimmed + 1)?;
        self.trim_if(oldest.is_some_and(|oldest| self.is_older(&oldest, self.set.settings.retention)));
        Ok(())
    }

    /// Removes some of the oldest updates. It goes well below both limits, so that trims are rare.
    pub(in crate::crdt) fn trim(&mut self) -> Result<(), StoreError> {
        let (prefix, after) = (self.set.space.key(part::UPDATE, &[]), self.set.head.log_trimmed.to_be_bytes());
        let page = page(self.draft.store, (Table::CrdtLog, &prefix), &after, self.set.settings.page_rows)?;
        self.set.is_trimming = page.end.is_some();
        for (position, row) in page.rows {
            let logged: Logged = decode(row)?;
            let is_old = self.is_older(&logged, self.set.settings.retention / 4 * 3);
            if !is_old && self.set.head.log_entries <= self.set.keeps() {
                self.set.is_trimming = false;
                break;
            }
            self.draft.batch.delete(Table::CrdtLog, self.set.key_after(&logged.previous));
            self.draft.batch.delete(Table::CrdtLog, [&prefix, &position[..]].concat());
            self.set.head.log_trimmed = number(&position);
            self.set.head.log_entries = self.set.head.log_entries.saturating_sub(logged.entries);
        }
        if !self.set.is_trimming {
            self.count_trims(1);
            self.effects.push(Effect::Reclaim(&[Table::CrdtLog]));
        }
        Ok(())
    }

    pub(in crate::crdt) fn count_trims(&mut self, trims: u32) {
        self.set.head.trims = self.set.head.trims.saturating_add(trims);
    }

    fn trim_if(&mut self, is_old: bool) {
        let is_long = self.set.head.log_entries >= self.set.trims_at();
        self.set.is_trimming |= self.set.settings.log_entries > 0 && (is_old || is_long);
    }

    fn is_older(&self, logged: &Logged, age: Duration) -> bool {
        u64::try_from(self.now.wall.unix_secs().saturating_sub(logged.at)).is_ok_and(|secs| secs >= age.as_secs())
    }

    fn log_own(&mut self, changes: Vec<WireChange>, seen: Vec<Dots>) {
        let update = Update { previous: self.set.tip(self.set.next.author), changes, seen };
        self.log(update.previous, update.changes.len(), update.encode_to_vec().into());
        self.set.own.insert(update.previous.author);
        self.has_written = true;
    }

    fn log(&mut self, previous: Tip, changes: usize, update: Bytes) {
        self.set_tip(Tip { number: previous.number.saturating_add(1), hash: xxh3_64(&update), ..previous });
        let logged = Logged { previous, at: self.now.wall.unix_secs(), entries: 1 + changes as u64, update };
        self.set.head.log_end += 1;
        self.set.head.log_entries += logged.entries;
        let (position, batch) = (self.set.head.log_end.to_be_bytes(), &mut self.draft.batch);
        batch.put(Table::CrdtLog, self.set.key_after(&previous), [position, previous.hash.to_be_bytes()].concat());
        batch.put(Table::CrdtLog, self.set.space.key(part::UPDATE, &position), logged.encode_to_vec());
        self.trim_if(false);
    }
}
