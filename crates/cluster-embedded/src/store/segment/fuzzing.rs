//! Checks that hold for the readers of segments and of their index, whatever bytes they read.

use super::{LEAF, Location, MAGIC, Record, Scan, write_record_head};

/// A segment, a record and a row of the index.
#[must_use]
pub fn samples() -> Vec<Vec<u8>> {
    let record =
        |data: &[u8]| written(&dag::hash::Naming::default().cid(dag::DAG_PB, data).hash().to_bytes(), LEAF, data);
    let row = Location { segment: 1, offset: 8, length: 3, flags: LEAF }.to_row();
    vec![[&MAGIC[..], &record(b"one"), &record(b"")].concat(), record(b"two"), row]
}

/// # Panics
/// When something is read that was not written this way.
pub fn check(bytes: &[u8]) {
    assert!(Location::from_row(bytes).is_none_or(|location| location.to_row() == bytes));
    scan(bytes);
    // With a correct checksum, the rest of a record is parsed too.
    if let Some(rest) = bytes.get(4..) {
        scan(&[&MAGIC[..], &crc32fast::hash(rest).to_le_bytes(), rest].concat());
    }
}

fn scan(segment: &[u8]) {
    let Ok(mut scan) = Scan::new(segment) else { return };
    while let Some(record) = scan.next_good().expect("memory can be read") {
        assert!(segment[..scan.offset() as usize].ends_with(&record.bytes), "the offset is not the end of the record");
        let block = record.entry();
        let again = Record::parse(written(&block.key.to_bytes(), block.flags, block.data)).expect("a copy can be read");
        assert_eq!((again.key, again.entry().data), (block.key, block.data));
    }
}

fn written(key: &[u8], flags: u8, data: &[u8]) -> Vec<u8> {
    let mut record = Vec::new();
    write_record_head(&mut record, key, flags, data);
    [&record[..], data].concat()
}

#[test]
fn fuzz_segments() {
    cluster_testkit::mutate::fuzz("the reader of segments", &samples(), check);
}
