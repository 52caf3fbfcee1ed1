//! Syncs the files that the engine writes in the background, while they grow.
//!
//! The engine syncs a file once, when it is complete. It can have 16 MiB by then, and a sync of the journal waits
//! behind all of them at the device. In small parts, the same bytes delay no change by more than a few milliseconds.

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::thread::{self, JoinHandle};
use std::time::Duration;

/// The engine writes about 1 MiB in this time.
const CHECKED_EVERY: Duration = Duration::from_millis(10);

/// A file is synced when it has grown by this much.
const PART_BYTES: u64 = 1 << 20;

/// The thread ends after this many checks in a row without a sync.
const IDLE_CHECKS_MAX: u32 = 10;

/// How many of the newest files of a folder can be growing: those of a checkpoint, a merge and an import.
const GROWING_MAX: usize = 3;

/// The thread that syncs, if it runs.
#[derive(Default)]
pub(super) struct Writeback(Mutex<Option<JoinHandle<()>>>);

impl Writeback {
    /// Follows the files of the tables with these folders until none grows, unless that is under way.
    pub(super) fn start(&self, tables: impl FnOnce() -> Vec<PathBuf>) {
        let mut running = self.0.lock();
        // Linux reports a failure to each descriptor. Elsewhere, this thread could take it from the engine.
        if cfg!(target_os = "linux") && running.as_ref().is_none_or(JoinHandle::is_finished) {
            let folders: Vec<_> =
                tables().iter().flat_map(|table| [table.join("tables"), table.join("blobs")]).collect();
            *running = thread::Builder::new().name("writeback".into()).spawn(move || follow(&folders)).ok();
        }
    }
}

fn follow(folders: &[PathBuf]) {
    let (mut synced, mut idle) = (BTreeMap::new(), 0);
    while idle < IDLE_CHECKS_MAX {
        thread::sleep(CHECKED_EVERY);
        idle += 1;
        for path in grown(folders, &mut synced) {
            let _the_engine_reports_errors = File::open(path).and_then(|file| file.sync_data());
            idle = 0;
        }
    }
}

/// Returns the files that have grown by a part since the lengths in `known`, and updates these.
fn grown(folders: &[PathBuf], known: &mut BTreeMap<PathBuf, u64>) -> Vec<PathBuf> {
    let (before, mut found) = (std::mem::take(known), Vec::new());
    for path in folders.iter().flat_map(|folder| newest(folder)) {
        let Ok(length) = fs::metadata(&path).map(|file| file.len()) else { continue };
        let earlier = before.get(&path).copied().unwrap_or(length);
        let has_grown = length >= earlier + PART_BYTES;
        found.extend(has_grown.then(|| path.clone()));
        known.insert(path, if has_grown { length } else { earlier });
    }
    found
}

/// The engine names the files of a table by rising numbers (lsm-tree, `table/multi_writer.rs`).
fn newest(folder: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    let mut numbers: Vec<u64> = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).collect();
    numbers.sort_unstable();
    numbers.iter().rev().take(GROWING_MAX).map(|number| folder.join(number.to_string())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_synced_each_time_that_it_has_grown_by_a_part() {
        let folder = tempfile::tempdir().unwrap();
        let (folders, mut known) = ([folder.path().to_owned(), folder.path().join("missing")], BTreeMap::new());
        let mut grow = |name: &str, length| {
            File::create(folder.path().join(name)).unwrap().set_len(length).unwrap();
            grown(&folders, &mut known) == [folder.path().join(name)]
        };
        assert!(!["7", "8", "9"].into_iter().any(|complete| grow(complete, 64 * PART_BYTES)));

        let halves = [0, 1, 2, 3, 4, 4].map(|halves| grow("10", halves * PART_BYTES / 2));

        assert_eq!(halves, [false, false, true, false, true, false]);
    }
}
