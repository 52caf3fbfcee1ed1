//! Lists the pins that have work to do, at a cost that depends on their number and not on the size of the pinset.
//!
//! The queue is in the order of the work, and lists are in the order of the CIDs. So the queue is read several times,
//! and each time its next part is sorted in memory.

use super::scans::Gone;
use super::shell::TrackerShell;
use cluster_component::errors::TrackerError;
use cluster_component::{PAGE_MAX, PageStream};
use cluster_core::tracker::row::{Class, sort_key_of_attention};
use cluster_types::store::{StoreError, Table};
use cluster_types::{Cid, PinInfo, TrackerStatus};
use futures::{StreamExt, TryStreamExt, stream};
use std::collections::BTreeSet;
use std::future::ready;
use std::ops::{Bound, ControlFlow, Range};
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// The number of keys in the first part of a list. They take about 3 MB.
const PART_MIN: usize = 32_768;

/// A long queue is read at most this often. Its parts grow instead.
const PASSES_MAX: usize = 16;

/// If more than one in this many pins is in the queue, reading the pinset is faster than looking up each of them.
const DENSE_FROM: u64 = 8;

/// The number of rows that are read before other tasks can run.
const SCANNED_AT_ONCE: usize = 16 * PAGE_MAX;

/// A pinset of up to this many pins is read in less than a tenth of a second.
const SMALL_PINSET: u64 = 10_000;

/// The first keys of the queue after a given one.
struct Part {
    keys: BTreeSet<Vec<u8>>,
    /// The number of all keys after the given one.
    found: usize,
}

impl TrackerShell {
    /// The status of CIDs that are queued, in flight or failed.
    pub(super) fn list_attention(self: Arc<Self>, filter: TrackerStatus) -> PageStream<PinInfo, TrackerError> {
        let list = async move {
            let knows_failed = self.knows_failed()?;
            if knows_failed && !filter.intersects(TrackerStatus::QUEUED) {
                return Ok(self.list_failed(filter));
            }
            let pins = self.state.len()?;
            // After a stop, at most its last changes lack rows. A large pinset is not read for those.
            if !(self.compared.load(Ordering::Acquire) || pins > SMALL_PINSET && self.had_all_rows()?) {
                return Ok(self.list_all(filter, Gone::Listed));
            }
            let dense_from = usize::try_from(pins / DENSE_FROM).unwrap_or(usize::MAX).max(PART_MIN);
            let first = self.part(queues_of(filter), &[], PART_MIN, dense_from).await?;
            Ok::<_, TrackerError>(match first.found > dense_from {
                true => self.list_all(filter, Gone::Listed),
                false => self.list_parts(first, filter),
            })
        };
        stream::once(list).try_flatten().boxed()
    }

    fn list_parts(self: Arc<Self>, first: Part, filter: TrackerStatus) -> PageStream<PinInfo, TrackerError> {
        let part_max = (first.found / PASSES_MAX).max(PART_MIN);
        let pages = stream::try_unfold((self, first), move |(this, mut part)| async move {
            tokio::task::consume_budget().await;
            let keys: Vec<Vec<u8>> = std::iter::from_fn(|| part.keys.pop_first()).take(PAGE_MAX).collect();
            let Some(last) = keys.last() else { return Ok(None) };
            part.found -= keys.len();
            if part.keys.is_empty() && part.found > 0 {
                part = this.part(queues_of(filter), last, part_max, usize::MAX).await?;
            }
            let page = this.listed(keys.iter().filter_map(|key| Cid::from_sort_key(key).ok()), filter)?;
            Ok(Some((page, (this, part))))
        });
        pages.try_filter(|page| ready(!page.is_empty())).boxed()
    }

    /// Reads these queues for the first `keys_max` keys after `after`. Stops when it has found more than `found_max`.
    async fn part(
        &self,
        queues: Range<u8>,
        after: &[u8],
        keys_max: usize,
        found_max: usize,
    ) -> Result<Part, StoreError> {
        let (mut part, mut from) = (Part { keys: BTreeSet::new(), found: 0 }, vec![queues.start]);
        let mut has_more = !self.driven().rows.is_queue_empty()?;
        while has_more && part.found <= found_max {
            let (mut rows, start) = (0, from.clone());
            self.parts.store.scan(
                Table::Attention,
                Bound::Excluded(&start),
                Bound::Excluded(&[queues.end]),
                &mut |row, _| {
                    if let Some(key) = sort_key_of_attention(row).filter(|key| *key > after) {
                        part.add(key, keys_max);
                    }
                    rows += 1;
                    row.clone_into(&mut from);
                    if rows < SCANNED_AT_ONCE { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
                },
            )?;
            has_more = rows == SCANNED_AT_ONCE;
            if has_more {
                tokio::task::yield_now().await;
            }
        }
        Ok(part)
    }
}

impl Part {
    fn add(&mut self, key: &[u8], keys_max: usize) {
        self.found += 1;
        if self.keys.len() < keys_max || self.keys.last().is_some_and(|last| key < last.as_slice()) {
            self.keys.insert(key.to_vec());
        }
        if self.keys.len() > keys_max {
            self.keys.pop_last();
        }
    }
}

/// The numbers of the queues in which pins with these statuses can be.
fn queues_of(filter: TrackerStatus) -> Range<u8> {
    let unpins = TrackerStatus::UNPIN_QUEUED | TrackerStatus::UNPINNING | TrackerStatus::UNPIN_ERROR;
    let first = if filter.intersects(unpins) { Class::Unpin } else { Class::Priority };
    let last = if filter.0 & !unpins.0 == 0 { Class::Unpin } else { Class::Repair };
    first as u8..last as u8 + 1
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_part_keeps_the_first_keys_and_counts_all() {
        let mut part = Part { keys: BTreeSet::new(), found: 0 };
        [5, 1, 9, 3, 7, 2].into_iter().for_each(|key| part.add(&[key], 3));
        assert_eq!((part.keys, part.found), ([vec![1], vec![2], vec![3]].into(), 6));
    }
}
