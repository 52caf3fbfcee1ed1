//! Samples for the readers of a store's lists of files. The programs in `fuzz/` use this file too.

pub(crate) use cluster_datastore::read_any_listing as check;
use cluster_datastore::{FjallOptions, FjallStore};
use cluster_types::store::{Batch, Datastore, Table};
use std::fs;

/// The inventory of a store, and the list and the file `current` of a table that has both kinds of files.
pub(crate) fn samples() -> Vec<Vec<u8>> {
    let (folder, mut batch) = (tempfile::tempdir().expect("folder"), Batch::new());
    batch.put(Table::CrdtBlocks, "key", vec![7; 10_000]);
    FjallStore::open(folder.path(), FjallOptions::default()).and_then(|store| store.write(batch)).expect("write");
    let table = fs::read_dir(folder.path().join(format!("keyspaces/{}", Table::CrdtBlocks as usize + 2)));
    let mut samples: Vec<_> = table.expect("list").flatten().filter_map(|file| fs::read(file.path()).ok()).collect();
    let inventory = fs::read_to_string(folder.path().join("TABLES")).expect("read");
    samples.sort();
    samples.push(inventory.rsplit_once("checksum").expect("its last line").0.into());
    samples
}
