//! The changes of one journal, in memory until they are in files.
//!
//! A write only appends its rows. They are hashed when the first of them is looked up, and sorted when a scan needs
//! them. So a table that nobody reads costs one sort, and a start after a kill only copies the rows of the journal.

use cluster_types::store::{Batch, Change, Table};
use hashbrown::HashTable;
use parking_lot::{Mutex, RwLock};
use std::cmp::Ordering;
use std::hash::{BuildHasher, RandomState};
use std::ops::{Bound, Range};
use std::sync::Arc;

/// The bytes of a row before its key: the length of the key, and that of the value or [`DELETED`].
const HEAD_BYTES: usize = 6;
const DELETED: u32 = u32::MAX;

/// A log that outgrows the first size gets room for the second at once, so that it is not copied again and again.
/// Memory that is never used costs nothing.
const SMALL_BYTES: usize = 64 << 10;
const LARGE_BYTES: usize = 4 << 20;

/// The changes of all tables. Those of [`Table::ALL`] come first.
pub(super) struct Buffer(pub(super) Vec<Rows>);

/// The changes of one table.
#[derive(Default)]
pub(super) struct Rows {
    /// It is locked before the indexes.
    log: RwLock<Log>,
    hashed: Mutex<Hashed>,
    sorted: Mutex<Sorted>,
}

/// Rows in one piece of memory, the oldest first. A *place* is the offset of one.
#[derive(Default)]
pub(super) struct Log(Vec<u8>);

/// The last place of each key before `end`.
#[derive(Default)]
struct Hashed {
    places: HashTable<usize>,
    hasher: RandomState,
    end: usize,
}

/// The places before `end`, in runs that are sorted by key, and have each key once. Later runs are newer, and less than
/// half as long.
#[derive(Default)]
struct Sorted {
    runs: Vec<Arc<[usize]>>,
    end: usize,
}

/// The lower and the upper bound of keys.
pub(super) type Bounds<'a> = (Bound<&'a [u8]>, Bound<&'a [u8]>);

/// The order of a scan.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Order {
    Ascending,
    Descending,
}

/// A scan of the rows that a table had at its beginning. It holds no lock, so its caller can write.
pub(super) struct Cursor<'a> {
    rows: &'a Rows,
    order: Order,
    /// The newest first, each with the part that is still to come.
    runs: Vec<(Arc<[usize]>, Range<usize>)>,
    /// A copy of the current row. Empty at the end.
    current: Log,
}

impl Buffer {
    pub(super) fn empty() -> Self {
        Self(Table::ALL.iter().map(|_| Rows::default()).collect())
    }

    pub(super) fn of(&self, table: Table) -> &Rows {
        &self.0[table as usize]
    }

    /// Adds a batch. Its tables stay locked until the end, so no reader sees a part of it. Only one thread can call
    /// this at a time.
    pub(super) fn write(&self, batch: &Batch) {
        let mut logs = [const { None }; Table::ALL.len()];
        for change in &batch.changes {
            let (table, (key, value)) = (change.table(), row_of(change));
            logs[table as usize].get_or_insert_with(|| self.of(table).log.write()).push(key, value);
        }
    }

    pub(super) fn bytes(&self) -> u64 {
        self.0.iter().map(|rows| rows.log.read().end() as u64).sum()
    }
}

/// The key of a change, and its value unless the row is deleted.
pub(super) fn row_of(change: &Change) -> (&[u8], Option<&[u8]>) {
    match change {
        Change::Put { key, value, .. } => (key, Some(value)),
        Change::Delete { key, .. } => (key, None),
    }
}

impl From<Log> for Rows {
    fn from(log: Log) -> Self {
        Self { log: RwLock::new(log), ..Self::default() }
    }
}

impl Rows {
    /// If the row has changed, passes its last value to `read`.
    pub(super) fn get<T>(&self, key: &[u8], read: impl FnOnce(Option<&[u8]>) -> T) -> Option<T> {
        let log = Some(self.log.read()).filter(|log| log.end() > 0)?;
        let place = self.hashed.lock().find(&log, key)?;
        Some(read(log.row(place).1))
    }

    pub(super) fn scan(&self, (from, to): Bounds<'_>, order: Order) -> Cursor<'_> {
        let log = self.log.read();
        let within = |run: &Arc<[usize]>| {
            let is_within = |bounds: Bounds<'_>, place: &usize| contains(bounds, log.key(*place));
            let start = run.partition_point(|place| !is_within((from, Bound::Unbounded), place));
            (Arc::clone(run), start..run.partition_point(|place| is_within((Bound::Unbounded, to), place)))
        };
        let runs = self.sorted.lock().runs(&log).iter().rev().map(within).collect();
        drop(log);
        let mut cursor = Cursor { rows: self, order, runs, current: Log::default() };
        cursor.advance();
        cursor
    }
}

fn contains(bounds: Bounds<'_>, key: &[u8]) -> bool {
    std::ops::RangeBounds::<[u8]>::contains(&bounds, key)
}

impl Log {
    /// `value`: `None` if the row is deleted. The lengths have the same limits as in a journal.
    pub(super) fn push(&mut self, key: &[u8], value: Option<&[u8]>) {
        if (SMALL_BYTES..LARGE_BYTES).contains(&self.end()) {
            self.0.reserve_exact(LARGE_BYTES - self.end());
        }
        self.0.extend_from_slice(&(key.len() as u16).to_ne_bytes());
        self.0.extend_from_slice(&value.map_or(DELETED, |value| value.len() as u32).to_ne_bytes());
        self.0.extend_from_slice(key);
        self.0.extend_from_slice(value.unwrap_or_default());
    }

    /// The place of the next row.
    pub(super) fn end(&self) -> usize {
        self.0.len()
    }

    pub(super) fn remove_before(&mut self, place: usize) {
        self.0.drain(..place);
    }

    #[inline]
    fn row(&self, place: usize) -> (&[u8], Option<&[u8]>) {
        let (&[low, high, ref length @ ..], rest) =
            self.0[place..].split_first_chunk::<HEAD_BYTES>().expect("a row begins at each place");
        let ((key, rest), length) =
            (rest.split_at(u16::from_ne_bytes([low, high]).into()), u32::from_ne_bytes(*length));
        (key, (length != DELETED).then(|| &rest[..length as usize]))
    }

    #[inline]
    fn key(&self, place: usize) -> &[u8] {
        self.row(place).0
    }

    /// The keys and the places of the rows from `next` on. It moves `next` behind them.
    fn keys<'a>(&'a self, next: &mut usize) -> impl Iterator<Item = (&'a [u8], usize)> {
        std::iter::from_fn(move || {
            let place = Some(*next).filter(|place| *place < self.end())?;
            let (key, value) = self.row(place);
            *next += HEAD_BYTES + key.len() + value.map_or(0, <[u8]>::len);
            Some((key, place))
        })
    }
}

impl Hashed {
    fn find(&mut self, log: &Log, key: &[u8]) -> Option<usize> {
        let Self { places, hasher, end } = self;
        for (new, place) in log.keys(end) {
            let rehash = |other: &usize| hasher.hash_one(log.key(*other));
            places.entry(hasher.hash_one(new), |other| log.key(*other) == new, rehash).insert(place);
        }
        places.find(hasher.hash_one(key), |place| log.key(*place) == key).copied()
    }
}

impl Sorted {
    fn runs(&mut self, log: &Log) -> &[Arc<[usize]>] {
        let mut new: Vec<_> = log.keys(&mut self.end).collect();
        new.reverse();
        while let Some(older) = self.runs.pop_if(|older| older.len() <= 2 * new.len()) {
            new.extend(older.iter().map(|place| (log.key(*place), *place)));
        }
        // The sort is stable, so the latest row of a key comes first. It only merges the parts that are sorted already.
        new.sort_by_key(|(key, _)| *key);
        new.dedup_by_key(|(key, _)| *key);
        if !new.is_empty() {
            self.runs.push(new.into_iter().map(|(_, place)| place).collect());
        }
        &self.runs
    }
}

impl Order {
    pub(super) fn compare(self, one: &[u8], other: &[u8]) -> Ordering {
        match self {
            Self::Ascending => one.cmp(other),
            Self::Descending => other.cmp(one),
        }
    }

    /// Takes the next item in this order, after `skipped` others.
    pub(super) fn take<I: DoubleEndedIterator>(self, items: &mut I, skipped: usize) -> Option<I::Item> {
        match self {
            Self::Ascending => items.nth(skipped),
            Self::Descending => items.nth_back(skipped),
        }
    }
}

impl Cursor<'_> {
    /// The key of the current row, and its value unless it is deleted.
    pub(super) fn row(&self) -> Option<(&[u8], Option<&[u8]>)> {
        (self.current.end() > 0).then(|| self.current.row(0))
    }

    pub(super) fn advance(&mut self) {
        let (log, order) = (self.rows.log.read(), self.order);
        let next = |(run, rest): &(Arc<[usize]>, Range<usize>)| Some(log.row(run[order.take(&mut rest.clone(), 0)?]));
        self.current.0.clear();
        // Of equal keys, this returns the first one, which is the newest.
        let first = self.runs.iter().filter_map(next).min_by(|one, other| order.compare(one.0, other.0));
        let Some((key, value)) = first else { return };
        self.current.push(key, value);
        for (_, rest) in self.runs.iter_mut().filter(|run| next(run).is_some_and(|(other, _)| other == key)) {
            order.take(rest, 0);
        }
    }

    /// Visits the current key, and a few later ones at growing distances.
    pub(super) fn sample(&self, mut visit: impl FnMut(&[u8])) {
        self.row().into_iter().for_each(|(key, _)| visit(key));
        let Some((run, rest)) = self.runs.iter().max_by_key(|(_, rest)| rest.len()) else { return };
        let (log, mut rest, mut distance) = (self.rows.log.read(), rest.clone(), 8);
        while let Some(last) = rest.len().checked_sub(1) {
            self.order.take(&mut rest, distance.min(last)).into_iter().for_each(|at| visit(log.key(run[at])));
            distance *= 8;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cluster_testkit::Chance;
    use std::collections::BTreeMap;

    type Model = BTreeMap<Vec<u8>, Option<Vec<u8>>>;

    fn key(chance: &Chance) -> Vec<u8> {
        (0..=chance.below(3)).map(|_| chance.below(8) as u8).collect()
    }

    fn change(rows: &Rows, model: &mut Model, chance: &Chance) {
        for _ in 0..chance.below(20) {
            let (key, value) = (key(chance), (!chance.one_in(3)).then(|| key(chance)[1..].to_vec()));
            rows.log.write().push(&key, value.as_deref());
            model.insert(key, value);
        }
    }

    #[test]
    fn reads_agree_with_a_map_and_a_scan_does_not_see_later_writes() {
        for seed in 0..30 {
            let (rows, mut model, chance) = (Rows::default(), Model::new(), Chance::new(seed));
            for order in [Order::Ascending, Order::Descending].repeat(50) {
                let keys = [key(&chance), key(&chance)];
                let bound = |key| [Bound::Included(key), Bound::Excluded(key), Bound::Unbounded][chance.place(3)];
                let bounds = (bound(&keys[0][..]), bound(&keys[1][..]));
                let mut expected = model.clone().into_iter().filter(|(key, _)| contains(bounds, key));

                let mut cursor = rows.scan(bounds, order);
                change(&rows, &mut model, &chance);
                drop(rows.scan(bounds, order));

                while let Some((key, value)) = order.take(&mut expected, 0) {
                    assert_eq!(cursor.row(), Some((&key[..], value.as_deref())), "seed {seed}");
                    cursor.advance();
                }
                assert_eq!(cursor.row(), None, "seed {seed}");
                assert_eq!(
                    rows.get(&keys[0], |value| value.map(Vec::from)).as_ref(),
                    model.get(&keys[0]),
                    "seed {seed}"
                );
            }
            assert!(rows.sorted.lock().runs.len() <= 10, "seed {seed}");
        }
    }
}
