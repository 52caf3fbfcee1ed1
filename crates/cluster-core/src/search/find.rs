//! Finds the results of a query, in order, with bounded memory.
//!
//! A source that has the wanted order is *walked*. Any other is *sorted*: a pass over it keeps the first positions, and
//! the next pass continues after them. If the narrowest source is large and has another order, the search first walks
//! all pins, which is faster while many of them match.

use super::Pins;
use super::source::{Candidate, Source, pin_at, position_in};
use cluster_types::Pin;
use cluster_types::search::PinQuery;
use std::collections::BinaryHeap;

/// The rows of the first step, which is enough for a screen, and of later ones.
const STEP_ROWS: (usize, usize) = (64, 1_024);

/// A step ends early when its results have labels of this size.
const STEP_BYTES: usize = 1 << 20;

/// The positions that the first pass keeps, and later ones: about 20 MB.
const SORTED: (usize, usize) = (2_000, 250_000);

/// A walk over all pins can read this many rows for nothing, and so many more for each result.
const MISSES: (usize, usize) = (400, 20);

/// A search in progress.
#[derive(Debug)]
pub struct Search {
    /// Its `after` moves with the results.
    query: PinQuery,
    source: Source,
    /// The source of the next pass, or to fall back on from a walk.
    next_source: Option<Source>,
    step_rows: usize,
    misses_left: usize,
    /// The first positions of the current pass, and how many are kept.
    kept: BinaryHeap<Vec<u8>>,
    kept_max: usize,
    /// The positions of the previous pass that are not returned yet.
    sorted: std::vec::IntoIter<Vec<u8>>,
}

impl Search {
    /// Plans a search. Each step must get a pinset that has indexes if this one has.
    ///
    /// # Errors
    /// When the indexes cannot be read.
    pub fn new<P: Pins>(query: PinQuery, pins: &P) -> Result<Self, P::Error> {
        let all = Source::all(&query, pins.indexes().is_some());
        let (mut source, mut next_source) =
            match pins.indexes().map(|store| Source::narrowest(&query, store)).transpose()?.flatten() {
                Some((narrow, is_small)) if is_small || narrow.order == Some(query.order) => (narrow, None),
                narrow => (all, narrow.map(|(source, _)| source)),
            };
        if source.order == Some(query.order) {
            source.skip_to(&query.after);
        } else {
            next_source = Some(source.clone());
        }
        let (kept, sorted) = Default::default();
        Ok(Self {
            query,
            source,
            next_source,
            step_rows: STEP_ROWS.0,
            misses_left: MISSES.0,
            kept,
            kept_max: SORTED.0,
            sorted,
        })
    }

    /// Does some work, and returns the next results, which can be none. `None`: the search has ended.
    ///
    /// # Errors
    /// When the pinset or the indexes cannot be read.
    pub fn step<P: Pins>(&mut self, pins: &P) -> Result<Option<Vec<Pin>>, P::Error> {
        if self.sorted.len() > 0 {
            let rows = self.next_step_rows();
            let fetch = |position: Vec<u8>| pin_at(pins, &self.query, Some(self.query.order), &position).transpose();
            return take_step(self.sorted.by_ref().take(rows).filter_map(fetch)).map(Some);
        }
        if self.source.has_ended {
            return Ok(None);
        }
        if self.source.order == Some(self.query.order) {
            return self.walk(pins).map(Some);
        }
        self.sort(pins).map(|()| Some(Vec::new()))
    }

    fn next_step_rows(&mut self) -> usize {
        let next = (self.step_rows * 2).min(STEP_ROWS.1);
        std::mem::replace(&mut self.step_rows, next)
    }

    fn walk<P: Pins>(&mut self, pins: &P) -> Result<Vec<Pin>, P::Error> {
        let rows = self.next_step_rows();
        let mut rest = self.source.read(pins, &self.query, rows)?.into_iter();
        let found = take_step(
            rest.by_ref().filter_map(|candidate| self.source.fetch(pins, &self.query, candidate).transpose()),
        )?;
        if let Some(last) = found.last() {
            self.query.after = self.query.order.position(last);
            if rest.len() > 0 {
                self.source.return_to(self.query.after.clone());
            }
        }
        self.misses_left = (self.misses_left + found.len() * MISSES.1).saturating_sub(rows);
        if let Some(narrow) = self.next_source.as_ref().filter(|_| self.misses_left == 0 && !self.source.has_ended) {
            (self.source, self.step_rows) = (narrow.clone(), STEP_ROWS.0);
        }
        Ok(found)
    }

    fn sort<P: Pins>(&mut self, pins: &P) -> Result<(), P::Error> {
        let order = self.query.order;
        for candidate in self.source.read(pins, &self.query, STEP_ROWS.1)? {
            let position = match &candidate {
                Candidate::Row { suffix, .. } if let Some(position) = position_in(suffix, self.source.order, order) => {
                    Some(position.to_vec())
                }
                _ => self.source.fetch(pins, &self.query, candidate)?.map(|pin| order.position(&pin)),
            };
            let has_room = |position: &Vec<u8>| self.kept.len() < self.kept_max || Some(position) < self.kept.peek();
            if let Some(position) = position.filter(|position| *position > self.query.after && has_room(position)) {
                self.kept.push(position);
            }
            if self.kept.len() > self.kept_max {
                self.kept.pop();
            }
        }
        if self.source.has_ended {
            self.end_pass();
        }
        Ok(())
    }

    fn end_pass(&mut self) {
        let mut sorted = std::mem::take(&mut self.kept).into_sorted_vec();
        if let (Some(last), Some(source)) = (sorted.get(self.kept_max - 1), &self.next_source) {
            (self.query.after, self.source, self.kept_max) = (last.clone(), source.clone(), SORTED.1);
        }
        // A pin that changed during the pass can be in it twice.
        sorted.dedup();
        self.sorted = sorted.into_iter();
    }
}

fn take_step<E>(mut results: impl Iterator<Item = Result<Pin, E>>) -> Result<Vec<Pin>, E> {
    let (mut found, mut bytes) = (Vec::new(), 0);
    while bytes < STEP_BYTES
        && let Some(pin) = results.next().transpose()?
    {
        bytes += pin.label_bytes();
        found.push(pin);
    }
    Ok(found)
}
