//! Answers the requests of other peers.
//!
//! A row that has vanished looks like a removal to a peer that merges. So no merge begins before an *audit* has
//! compared the rows with their stored checksum.

use super::message::{LogQuestion, MergePage, Question, Reply, Request, WireChange};
use super::sources::TIPS_ASKED_MAX;
use super::{Set, checksum, sum_of};
use crate::crdt::draft::{PAGE_BYTES, decode, page};
use crate::crdt::keys::part;
use crate::crdt::{Halt, ReplicaError};
use bytes::Bytes;
use cluster_types::store::{DatastoreRead, StoreError, Table, end_of_prefix};
use std::ops::{Bound, ControlFlow};

/// A step of an audit reads this many pages: it copies nothing.
const AUDITED_PAGES: usize = 10;

/// A pass over all rows, while they change.
#[derive(Debug, Clone, Default)]
pub(super) struct Audit {
    /// The last key that was read, and the checksum that the rows up to it have now.
    after: Vec<u8>,
    sum: u64,
    /// Whether one has ended in this run.
    has_passed: bool,
    /// Whether that was in this round. Peers that join together share it.
    is_recent: bool,
}

impl Audit {
    pub(super) fn note_change(&mut self, key: &[u8], difference: u64) {
        if *key <= *self.after {
            self.sum = self.sum.wrapping_add(difference);
        }
    }
}

impl Set {
    pub(in crate::crdt) fn answer(
        &mut self,
        store: &dyn DatastoreRead,
        request: Request,
    ) -> Result<Reply, ReplicaError> {
        let page = match request.question {
            Some(Question::Log(asked)) => return Ok(self.read_log(store, asked, request.run == self.run)?),
            // The pages of a merge fit only the context of the same run.
            _ if request.run != self.run => None,
            Some(Question::Context(after)) => self.read_context(store, &after)?,
            Some(Question::Rows(after)) => Some(self.read_rows(store, &after)?),
            Some(Question::Sum(after)) => Some(MergePage { rows: Vec::new(), ..self.read_rows(store, &after)? }),
            None => None,
        };
        Ok(Reply { progress: self.recent_progress(), page, ..Reply::default() })
    }

    pub(in crate::crdt) fn is_audited(&self) -> bool {
        self.audit.has_passed
    }

    /// The next merge needs another audit.
    pub(in crate::crdt) fn expire_audit(&mut self) {
        self.audit.is_recent = false;
    }

    /// Does the next part of an audit.
    pub(in crate::crdt) fn audit(&mut self, store: &dyn DatastoreRead) -> Result<(), ReplicaError> {
        let (table, prefix) = self.space.rows();
        let (from, to) = ([prefix, &self.audit.after].concat(), end_of_prefix(prefix));
        let from = if from.is_empty() { Bound::Unbounded } else { Bound::Excluded(&from[..]) };
        let (mut left, mut sum, mut end) = (self.settings.page_rows * AUDITED_PAGES, self.audit.sum, None);
        store.scan(table, from, to.as_deref().map_or(Bound::Unbounded, Bound::Excluded), &mut |key, row| {
            sum = sum.wrapping_add(checksum(&key[prefix.len()..], row));
            left -= 1;
            end = (left == 0).then(|| key[prefix.len()..].to_vec());
            if left == 0 { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        })?;
        self.audit = match end {
            Some(after) => Audit { after, sum, ..self.audit },
            None if sum == self.head.rows_sum => Audit { has_passed: true, is_recent: true, ..Audit::default() },
            None => return Err(Halt::Damaged.into()),
        };
        Ok(())
    }

    fn read_log(&self, store: &dyn DatastoreRead, asked: LogQuestion, is_same_run: bool) -> Result<Reply, StoreError> {
        let (most, mut bytes) = (self.settings.page_rows, 0);
        let progress = self.progress(if is_same_run { asked.since } else { 0 }, most);
        let mut reply = Reply { progress, ..Reply::default() };
        for mut tip in asked.after.into_iter().take(TIPS_ASKED_MAX) {
            while tip.number < self.tip(tip.author).number && bytes < PAGE_BYTES && reply.updates.len() < most {
                let Some(update) = self.update_after(store, &tip)? else {
                    reply.trimmed.push(tip.author);
                    break;
                };
                bytes += update.len();
                reply.updates.push(update);
                tip.number += 1;
            }
        }
        Ok(reply)
    }

    fn read_context(&mut self, store: &dyn DatastoreRead, after: &[u8]) -> Result<Option<MergePage>, ReplicaError> {
        if after.is_empty() && !self.audit.is_recent {
            self.audit(store)?;
            if !self.audit.is_recent {
                return Ok(None);
            }
        }
        let page = page(store, (Table::CrdtMeta, &self.space.key(part::CONTEXT, &[])), after, self.settings.page_rows)?;
        let context = page.rows.into_iter().map(|(_, dots)| decode(dots)).collect::<Result<_, _>>()?;
        Ok(Some(MergePage { end: page.end, context, ..MergePage::default() }))
    }

    fn read_rows(&self, store: &dyn DatastoreRead, after: &Bytes) -> Result<MergePage, StoreError> {
        let page = page(store, self.space.rows(), after, self.settings.page_rows)?;
        let sum = sum_of(&page.rows);
        let rows =
            page.rows.into_iter().map(|(key, added)| WireChange { key, added, ..WireChange::default() }).collect();
        Ok(MergePage { end: page.end, context: Vec::new(), rows, sum })
    }
}
