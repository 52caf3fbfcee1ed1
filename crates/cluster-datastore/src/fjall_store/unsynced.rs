//! The batches that are visible but not durable yet. After a failed sync, the operating system can drop them from the
//! journal at any time, so the store keeps them until a sync has succeeded.

use cluster_types::store::{Batch, Change};
use fjall::SeqNo;

/// When the batches take this much memory, the store syncs by itself.
const BYTES_MAX: usize = 2 << 20;

#[derive(Default)]
pub(super) struct Unsynced {
    batches: Vec<(Batch, usize)>,
    bytes: usize,
    /// How many batches came before these.
    pub(super) durable: u64,
    /// At most the number of the last batch, and more than that of the one before it.
    pub(super) last: SeqNo,
    /// More than the number of the last batch, and at most that of the next one.
    pub(super) next: SeqNo,
}

impl Unsynced {
    /// `before` and `after`: the engine's next sequence number before and after the write.
    pub(super) fn push(&mut self, batch: Batch, before: SeqNo, after: SeqNo) {
        let bytes = bytes_of(&batch);
        self.batches.push((batch, bytes));
        (self.bytes, self.last, self.next) = (self.bytes + bytes, before, after);
    }

    pub(super) fn len(&self) -> usize {
        self.batches.len()
    }

    /// How many batches there have been.
    pub(super) fn written(&self) -> u64 {
        self.durable + self.len() as u64
    }

    pub(super) fn is_full(&self) -> bool {
        self.bytes >= BYTES_MAX
    }

    /// Forgets this many of the oldest batches.
    pub(super) fn synced(&mut self, count: usize) {
        self.durable += count as u64;
        self.bytes -= self.batches.drain(..count).map(|(_, bytes)| bytes).sum::<usize>();
    }

    /// All batches as one. Writing it has the same result whichever of them the journal has kept.
    pub(super) fn merged(&self) -> Batch {
        Batch { changes: self.batches.iter().flat_map(|(batch, _)| batch.changes.iter().cloned()).collect() }
    }
}

fn bytes_of(batch: &Batch) -> usize {
    let payload = batch.changes.iter().map(|change| match change {
        Change::Put { key, value, .. } => key.len() + value.len(),
        Change::Delete { key, .. } => key.len(),
    });
    payload.sum::<usize>() + batch.changes.capacity() * size_of::<Change>()
}
