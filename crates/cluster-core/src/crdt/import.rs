//! Makes the replica of a whole pinset at once. Each import has dots of its own: with those of an earlier import, the
//! pins that were removed since would count as removed again.

use super::Settings;
use super::set::message::Change;
use super::set::{Addition, Author, Dot, Dots, Row, Set, Space, Step, value_of};
use bytes::Bytes;
use cluster_types::store::{Batch, DatastoreRead, StoreError, Table};
use cluster_types::{Cid, Owner, Pin, Requests};

/// How many pins make a batch.
pub const PINS_AT_ONCE: usize = 5_000;

/// Fills an empty store with pins that are all different. The rows of its batches can be written at any time; those of
/// `crdt_meta` say that the replica is complete, so they must come last, and in order.
#[derive(Debug)]
pub struct Import {
    set: Set,
    /// The dot of the last addition.
    last: Dot,
}

impl Import {
    /// Begins an import. No other import, and no run of a peer, may have the same author.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn begin(store: &dyn DatastoreRead, author: Author) -> Result<Self, StoreError> {
        Ok(Self { set: Set::load(store, Space::Pins, Settings::default(), author)?, last: Dot { author, counter: 0 } })
    }

    /// Adds the next [`PINS_AT_ONCE`] CIDs, each with the stored form of its requests.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn add(&mut self, store: &dyn DatastoreRead, pins: &[(Cid, Vec<u8>)]) -> Result<Batch, StoreError> {
        let mut step = Step::offline(&mut self.set, store);
        let dot = &mut self.last;
        for (cid, stored) in pins {
            let key = Bytes::from(cid.sort_key());
            let addition = |(owner, value)| {
                dot.counter += 1;
                Addition { dot: *dot, height: 1, owner: Some(owner), value }
            };
            let added = Row(requests(*cid, stored).into_iter().map(addition).collect());
            step.draft.expect(Table::CrdtPins, key.clone(), None);
            step.apply(&Change { key, added, ..Change::default() })?;
        }
        step.see(&Dots::range(dot.author, 0, dot.counter))?;
        Ok(step.end().0)
    }

    /// Returns the last rows, and the number of pins.
    #[must_use]
    pub fn finish(mut self, store: &dyn DatastoreRead) -> (Batch, u64) {
        let mut step = Step::offline(&mut self.set, store);
        step.write_state();
        (step.end().0, self.set.totals.pins)
    }
}

fn requests(cid: Cid, stored: &[u8]) -> Vec<(Owner, Bytes)> {
    let Some(Requests { by_owner, allocations }) =
        Requests::from_proto(stored, Some(cid)).ok().filter(|r| !r.is_plain())
    else {
        return vec![(Owner::SHARED, value_of(cid, stored))];
    };
    let value = |pin| value_of(cid, &Pin { allocations: allocations.clone(), ..pin }.to_proto());
    by_owner.into_iter().map(|(owner, pin)| (owner, value(pin))).collect()
}
