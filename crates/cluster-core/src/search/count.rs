//! Counts the results of a query. It reads a pin only if the index does not show whether it is one.

use super::source::{Candidate, Source};
use super::{Pins, index};
use cluster_types::search::PinQuery;

/// The rows of a step.
const STEP_ROWS: usize = 2_048;

/// A count in progress. It ignores the order and the cursor of its query.
#[derive(Debug)]
pub struct Count {
    query: PinQuery,
    source: Source,
    found: u64,
}

impl Count {
    /// Plans a count. Each step must get a pinset that has indexes if this one has.
    ///
    /// # Errors
    /// When the indexes cannot be read.
    pub fn new<P: Pins>(query: PinQuery, pins: &P) -> Result<Self, P::Error> {
        let source = match pins.indexes().map(|store| Source::narrowest(&query, store)).transpose()? {
            Some(Some((narrow, _))) => narrow,
            Some(None) => Source::by_time(&query, vec![index::TIME.into()], 0),
            None => Source::all(&query, false),
        };
        Ok(Self { query, source, found: 0 })
    }

    /// Does some work. Returns the number once it is known.
    ///
    /// # Errors
    /// When the pinset or the indexes cannot be read.
    pub fn step<P: Pins>(&mut self, pins: &P) -> Result<Option<u64>, P::Error> {
        for candidate in self.source.read(pins, &self.query, STEP_ROWS)? {
            let is_certain = matches!(candidate, Candidate::Row { is_certain: true, .. });
            self.found += u64::from(is_certain || self.source.fetch(pins, &self.query, candidate)?.is_some());
        }
        Ok(self.source.has_ended.then_some(self.found))
    }
}
