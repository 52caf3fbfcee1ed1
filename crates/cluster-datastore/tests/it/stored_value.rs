//! Rows of small state.

use cluster_datastore::MemoryStore;
use cluster_types::Timestamp;
use cluster_types::store::{Batch, Datastore, DatastoreRead, StoredValue, Table};

const ROW: StoredValue<(Timestamp, u64)> = StoredValue::new(Table::Peer, b"row");

#[test]
fn a_stored_value_is_a_row_of_compact_json() {
    let store = MemoryStore::default();
    let value = (Timestamp::from_unix(1, 0), 2);

    ROW.set(&store, Some(&value)).unwrap();
    assert_eq!(store.get(Table::Peer, b"row").unwrap().unwrap(), r#"["1970-01-01T00:00:01Z",2]"#);
    assert_eq!(ROW.get(&store), Ok(Some(value)));

    ROW.set(&store, None).unwrap();
    assert_eq!(store.get(Table::Peer, b"row"), Ok(None));
}

#[test]
fn a_stored_value_that_cannot_be_parsed_counts_as_missing() {
    let store = MemoryStore::default();
    let mut batch = Batch::new();
    batch.put(Table::Peer, "row", "[");
    store.write(batch).unwrap();

    assert_eq!(ROW.get(&store), Ok(None));
}
