//! Limits the bytes of the log. The engine counts only entries, and each can have hundreds of changes: lists of pins
//! would leave a log that is many times as large as the pinset.

use crate::log::LogStore;
use crate::machine::Machine;
use crate::runtime::sleep;
use crate::types::Engine;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// The log can have an eighth of the bytes of the snapshot, or this many. Single changes stay below that by the default
/// `snapshot_threshold` and `trailing_logs`.
const BYTES_MIN: u64 = 8 << 20;
const SNAPSHOT_SHARE: u64 = 8;

const CHECKED_EVERY: Duration = Duration::from_secs(1);

/// The bytes of each entry of the log, by its index.
pub(crate) type Sizes = BTreeMap<u64, u64>;

/// Has the engine purge a log that is too large, after a snapshot if one is needed. Ends with the engine.
pub(crate) async fn keep_trimming(engine: Engine, log: LogStore, machine: Arc<Machine>) {
    loop {
        sleep(CHECKED_EVERY).await;
        let (unneeded, in_snapshot) = {
            let metrics = engine.metrics();
            let now = metrics.borrow();
            // For members that are behind, the leader keeps `trailing_logs` entries of any size.
            let matched = now.replication.iter().flat_map(BTreeMap::values).copied();
            let unneeded = matched.fold(now.last_applied, Ord::min);
            (unneeded, unneeded.min(now.snapshot))
        };
        let limit = BYTES_MIN.max(machine.snapshots().bytes() / SNAPSHOT_SHARE);
        let asked = match [in_snapshot, unneeded].map(|last| excess(&log.sizes.lock(), last?.index, limit)) {
            [Some(index), _] => engine.trigger().purge_log(index).await,
            // The engine ignores this while it builds one (openraft, `trigger_snapshot`).
            [None, Some(_)] => engine.trigger().snapshot().await,
            [None, None] => Ok(()),
        };
        if asked.is_err() {
            return;
        }
    }
}

/// The index up to which entries should be purged, at most `last`. A quarter of the limit stays, for a member that
/// becomes the leader. `None` unless that frees the rest of the limit.
fn excess(sizes: &Sizes, last: u64, limit: u64) -> Option<u64> {
    let mut kept = 0;
    let (&index, _) = sizes.iter().rev().find(|(index, bytes)| {
        kept += **bytes;
        kept > limit / 4 && **index <= last
    })?;
    (sizes.range(..=index).map(|(_, bytes)| bytes).sum::<u64>() > limit - limit / 4).then_some(index)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn log(entries: u64) -> Sizes {
        (1..=entries).map(|index| (index, 10)).collect()
    }

    #[test]
    fn a_log_above_the_limit_is_cut_to_a_quarter_of_it() {
        assert_eq!([0, 40, 41, 90].map(|last| excess(&log(last), last, 400)), [None, None, Some(31), Some(80)]);
    }

    #[test]
    fn entries_that_are_needed_stay_and_no_snapshot_is_made_for_a_few_others() {
        assert_eq!([0, 30, 31].map(|last| excess(&log(90), last, 400)), [None, None, Some(31)]);
    }
}
