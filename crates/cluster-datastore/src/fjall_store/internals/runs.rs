//! Scans the runs of a table side by side. Unlike the engine's scan, this needs no lock, and returns deletions too.

use crate::fjall_store::buffer::Bounds;
use lsm_tree::{InternalValue, Table as File, UserKey, UserValue};
use std::ops::{Bound, RangeBounds};

/// Files in the order of their keys, which do not overlap.
pub(in crate::fjall_store) type Run = Vec<File>;

/// A key with its value; `None` if the row is deleted.
pub(in crate::fjall_store) type Entry = (UserKey, Option<UserValue>);

/// Returns the latest entry of each key, in ascending order. The first run is the newest.
pub(in crate::fjall_store) fn scan<'a>(
    runs: &'a [Run],
    bounds: Bounds<'a>,
) -> lsm_tree::Result<impl Iterator<Item = lsm_tree::Result<Entry>>> {
    Merged::new(runs.iter().map(|run| entries(run, bounds)).collect())
}

/// A file of an earlier version can have several entries for a key, the latest first (lsm-tree, `InternalKey::cmp`).
fn entries<'a>(run: &'a Run, (from, to): Bounds<'a>) -> impl Iterator<Item = lsm_tree::Result<InternalValue>> {
    let has = |bounds: Bounds<'_>, key: &[u8]| RangeBounds::<[u8]>::contains(&bounds, key);
    let first = run.partition_point(|file| !has((from, Bound::Unbounded), file.metadata.key_range.max()));
    let files = run[first..].iter().take_while(move |file| has((Bound::Unbounded, to), file.metadata.key_range.min()));
    files.flat_map(move |file| file.range((from.map(UserKey::from), to.map(UserKey::from))))
}

struct Merged<I> {
    runs: Vec<I>,
    /// The next entry of each run that has one, with the place of that run. The least key is last, and of equal ones
    /// the newest.
    heads: Vec<(InternalValue, usize)>,
}

impl<I: Iterator<Item = lsm_tree::Result<InternalValue>>> Merged<I> {
    fn new(runs: Vec<I>) -> lsm_tree::Result<Self> {
        let mut merged = Self { heads: Vec::with_capacity(runs.len()), runs };
        (0..merged.runs.len()).try_for_each(|run| merged.read(run))?;
        Ok(merged)
    }

    fn read(&mut self, run: usize) -> lsm_tree::Result<()> {
        if let Some(entry) = self.runs[run].next().transpose()? {
            // One run has most rows, so this usually takes one comparison.
            let is_later = |(head, of): &(InternalValue, usize)| (&head.key.user_key, *of) > (&entry.key.user_key, run);
            let at = self.heads.iter().rposition(is_later).map_or(0, |later| later + 1);
            self.heads.insert(at, (entry, run));
        }
        Ok(())
    }

    fn pop(&mut self) -> lsm_tree::Result<Option<Entry>> {
        let Some((entry, run)) = self.heads.pop() else { return Ok(None) };
        self.read(run)?;
        while let Some((_, run)) = self.heads.pop_if(|(older, _)| older.key.user_key == entry.key.user_key) {
            self.read(run)?;
        }
        let value = (!entry.is_tombstone()).then_some(entry.value);
        Ok(Some((entry.key.user_key, value)))
    }
}

impl<I: Iterator<Item = lsm_tree::Result<InternalValue>>> Iterator for Merged<I> {
    type Item = lsm_tree::Result<Entry>;

    fn next(&mut self) -> Option<Self::Item> {
        self.pop().transpose()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use lsm_tree::ValueType;

    fn put(key: &str, value: &str) -> lsm_tree::Result<InternalValue> {
        Ok(InternalValue::from_components(key, value, 0, ValueType::Value))
    }

    fn merged(runs: Vec<Vec<lsm_tree::Result<InternalValue>>>) -> lsm_tree::Result<Vec<Entry>> {
        Merged::new(runs.into_iter().map(Vec::into_iter).collect())?.collect()
    }

    #[test]
    fn the_first_entry_of_the_newest_run_hides_all_others_of_its_key() {
        let newest = vec![put("b", "3"), put("b", "2"), Ok(InternalValue::new_tombstone("c", 0))];
        let oldest = vec![put("a", "1"), put("a", "0"), put("b", "1"), put("c", "1"), put("d", "1")];

        let entries = merged(vec![newest, Vec::new(), vec![put("d", "2")], oldest]).expect("read");

        let expected = [("a", Some("1")), ("b", Some("3")), ("c", None), ("d", Some("2"))];
        assert_eq!(entries, expected.map(|(key, value)| (key.into(), value.map(Into::into))));
    }

    #[test]
    fn a_run_that_cannot_be_read_fails_the_scan() {
        let damaged = vec![put("a", "2"), Err(lsm_tree::Error::Unrecoverable)];

        assert!(matches!(merged(vec![damaged, vec![put("b", "1")]]), Err(lsm_tree::Error::Unrecoverable)));
    }
}
