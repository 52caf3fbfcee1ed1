//! Samples for the reader of journals. The programs in `fuzz/` use this file too.

pub(crate) use cluster_datastore::read_any_journal as check;
use cluster_datastore::{FjallOptions, FjallStore};
use cluster_types::store::{Batch, Datastore, Table};

/// The journal of a store after each of a few synced batches.
pub(crate) fn samples() -> Vec<Vec<u8>> {
    let folder = tempfile::tempdir().expect("folder");
    let store = FjallStore::open(folder.path(), FjallOptions::default()).expect("open");
    let after = |table: &Table| {
        let mut batch = Batch::new();
        batch.put(*table, "key", "value");
        batch.delete(Table::Pins, "other");
        store.write(batch).and_then(|()| store.sync()).expect("write");
        std::fs::read(folder.path().join("0.jnl")).expect("read")
    };
    Table::ALL[..4].iter().map(after).collect()
}
