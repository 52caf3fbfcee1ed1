//! Merges the state of another peer, the source, page by page. Each page stores the position, so a restart loses no
//! work. Updates and local edits go on meanwhile.
//!
//! The order makes it exact. The source's tips are taken first, then its context, then its rows, all within one of its
//! runs. So the context accounts for the tips, and the rows for the context. This peer adopts them in reverse.

use super::message::{Change, MergePage, Message, Progress, Question, Request, Tip, WireChange};
use super::{Author, Row, Space, Step, checksum, sum_of};
use crate::crdt::draft::{decode, page, read};
use crate::crdt::keys::part;
use bytes::Bytes;
use cluster_types::PeerId;
use cluster_types::store::{DatastoreRead, StoreError, Table};
use std::collections::BTreeMap;

/// A merge that is under way.
#[derive(Debug, Clone)]
pub(super) struct Merge {
    at: Position,
    /// The source's tips that this peer lacked at the beginning.
    pub(super) tips: BTreeMap<Author, Tip>,
    /// Whether the last page differed. Otherwise the checksum of the next one is compared first.
    differs: bool,
}

#[derive(Clone, Message)]
struct Position {
    #[prost(bytes, tag = "1")]
    source: Vec<u8>,
    #[prost(message, required, tag = "2")]
    run: Author,
    #[prost(enumeration = "Stage", tag = "3")]
    stage: i32,
    /// The last key of this stage that is done.
    #[prost(bytes = "bytes", tag = "4")]
    after: Bytes,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, prost::Enumeration)]
enum Stage {
    /// The source is gone: its context is deleted. The rows that came from it stay.
    Discard = 0,
    Context = 1,
    Rows = 2,
    /// The source's context is added to the own one.
    Adopt = 3,
}

impl Merge {
    pub(super) fn load(store: &dyn DatastoreRead, space: Space) -> Result<Option<Self>, StoreError> {
        let Some(at) = read(store, &space.key(part::MERGE, &[]))? else { return Ok(None) };
        let progress: Progress = read(store, &space.key(part::SOURCE_PROGRESS, &[]))?.unwrap_or_default();
        Ok(Some(Self::new(at, progress.tips)))
    }

    /// The source, as long as it is needed.
    pub(super) fn source(&self) -> Option<PeerId> {
        PeerId::from_bytes(&self.at.source).ok().filter(|_| matches!(self.at.stage(), Stage::Context | Stage::Rows))
    }

    pub(super) fn request(&self) -> Request {
        let question = match self.at.stage() {
            Stage::Context => Question::Context,
            _ if self.differs => Question::Rows,
            _ => Question::Sum,
        };
        Request { run: self.at.run, question: Some(question(self.at.after.clone())), ..Request::default() }
    }

    pub(super) fn has_passed(&self, key: &[u8]) -> bool {
        self.at.stage() == Stage::Adopt || self.at.stage() == Stage::Rows && *key <= *self.at.after
    }

    fn new(at: Position, tips: Vec<Tip>) -> Self {
        Self { at, tips: tips.into_iter().map(|tip| (tip.author, tip)).collect(), differs: true }
    }
}

impl Step<'_> {
    pub(super) fn begin_merge(&mut self, source: PeerId, run: Author, tips: Vec<Tip>) {
        let (progress, key) =
            (Progress { tips, ..Progress::default() }, self.set.space.key(part::SOURCE_PROGRESS, &[]));
        self.draft.batch.put(Table::CrdtMeta, key, progress.encode_to_vec());
        let at = Position { source: source.to_bytes(), run, ..Position::default() };
        self.set.merge = Some(Merge::new(at, progress.tips));
        self.advance(None, Stage::Context);
    }

    pub(super) fn abandon_merge(&mut self) {
        self.advance(None, Stage::Discard);
    }

    /// Merges the answer to the merge's request. Returns whether it is valid.
    pub(super) fn merge_page(&mut self, theirs: MergePage) -> Result<bool, StoreError> {
        let Some(Merge { at, differs, .. }) = &self.set.merge else { return Ok(true) };
        let (after, has_rows) = (at.after.clone(), *differs);
        if at.stage() == Stage::Rows {
            return self.merge_rows(&after, theirs, has_rows);
        }
        if theirs.end.as_ref().is_some_and(|end| *end <= after || end.len() != size_of::<Author>()) {
            return Ok(false);
        }
        for dots in theirs.context {
            let key = self.set.space.key(part::SOURCE_CONTEXT, &dots.author.to_bytes());
            self.draft.batch.put(Table::CrdtMeta, key, dots.encode_to_vec());
        }
        self.advance(theirs.end, Stage::Rows);
        Ok(true)
    }

    /// Does the next page of a merge that needs its source no more.
    pub(in crate::crdt) fn end_merge(&mut self) -> Result<(), StoreError> {
        let Some(merge) = self.set.merge.as_ref().filter(|merge| merge.source().is_none()) else { return Ok(()) };
        let (stage, prefix) = (merge.at.stage(), self.set.space.key(part::SOURCE_CONTEXT, &[]));
        let page = page(self.draft.store, (Table::CrdtMeta, &prefix), &merge.at.after, self.set.settings.page_rows)?;
        for (author, dots) in page.rows {
            if stage == Stage::Adopt {
                self.see(&decode(dots)?)?;
            }
            self.draft.batch.delete(Table::CrdtMeta, [&prefix, &author[..]].concat());
        }
        if page.end.is_some() {
            self.advance(page.end, stage);
            return Ok(());
        }
        for tip in self.set.merge.take().into_iter().flat_map(|merge| merge.tips.into_values()) {
            if stage == Stage::Adopt && self.set.lacks(&tip) {
                self.set_tip(tip);
            }
        }
        for part in [part::MERGE, part::SOURCE_PROGRESS] {
            self.draft.batch.delete(Table::CrdtMeta, self.set.space.key(part, &[]));
        }
        Ok(())
    }

    fn merge_rows(&mut self, after: &Bytes, theirs: MergePage, has_rows: bool) -> Result<bool, StoreError> {
        let space = self.set.space;
        if !is_valid(&theirs, after, has_rows, space) {
            return Ok(false);
        }
        // This peer can have far more rows in the range than the source. Then the page ends where the own one does.
        let mut ours = page(self.draft.store, space.rows(), after, 2 * self.set.settings.page_rows)?;
        let end = theirs.end.iter().chain(&ours.end).min().cloned();
        let is_inside = |key: &Bytes| end.as_ref().is_none_or(|end| key <= end);
        ours.rows.retain(|(key, _)| is_inside(key));
        let differs = sum_of(&ours.rows) != theirs.sum;
        if differs && has_rows {
            let mut ours: BTreeMap<_, _> = ours.rows.into_iter().collect();
            let Some(changes) = WireChange::read_all(theirs.rows, space) else { return Ok(false) };
            for change in changes.into_iter().filter(|change| is_inside(&change.key)) {
                self.merge_row(ours.remove(&change.key), change)?;
            }
            for (key, row) in ours {
                self.merge_row(Some(row), Change { key, ..Change::default() })?;
            }
        }
        if has_rows || !differs {
            self.advance(end, Stage::Adopt);
        }
        self.set.merge.iter_mut().for_each(|merge| merge.differs = differs);
        Ok(true)
    }

    /// What the source has seen and does not have is removed.
    fn merge_row(&mut self, ours: Option<Bytes>, mut theirs: Change) -> Result<(), StoreError> {
        let row = Row::read(&ours.clone().unwrap_or_default())?;
        if row == theirs.added {
            return Ok(());
        }
        for dot in row.dots() {
            if !theirs.added.contains(dot) && self.source_has_seen(dot)? {
                theirs.removed.push(dot);
            }
        }
        let (table, prefix) = self.set.space.rows();
        self.draft.expect(table, [prefix, &theirs.key].concat().into(), ours);
        self.apply(&theirs)
    }

    /// Goes on after this key, or without one at the beginning of the next stage.
    fn advance(&mut self, end: Option<Bytes>, next: Stage) {
        let Some(Merge { at, .. }) = &mut self.set.merge else { return };
        if end.is_none() {
            at.set_stage(next);
        }
        at.after = end.unwrap_or_default();
        self.draft.batch.put(Table::CrdtMeta, self.set.space.key(part::MERGE, &[]), at.encode_to_vec());
    }
}

/// A row that is missing from a page would count as removed, so the rows must match their checksum.
fn is_valid(page: &MergePage, after: &Bytes, has_rows: bool, space: Space) -> bool {
    let sum = page.rows.iter().fold(0_u64, |sum, row| sum.wrapping_add(checksum(&row.key, &row.added)));
    let keys = [after].into_iter().chain(page.rows.iter().map(|row| &row.key));
    keys.is_sorted_by(|a, b| a < b)
        && page.end.as_ref().is_none_or(|end| end > after && space.is_key(end))
        && (!has_rows || sum == page.sum)
}
