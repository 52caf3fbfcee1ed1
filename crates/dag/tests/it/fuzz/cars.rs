//! Invariants of the reader of CAR files for any input. The programs in `fuzz/` use this file too.

use dag::car::read::{Item, Reader};
use dag::hash::verify;

/// Valid files.
pub(crate) fn samples() -> Vec<&'static [u8]> {
    vec![
        include_bytes!("../../data/car/carv2_index_sorted.car"),
        include_bytes!("../../data/car/carv2_no_index.car"),
        include_bytes!("../../data/car/multi_root.car"),
        include_bytes!("../../data/car/dag_cbor.car"),
        include_bytes!("../../data/car/identity_section.car"),
        include_bytes!("../../data/car/hash_blake3.car"),
    ]
}

/// Panics if the reader is wrong about this file.
pub(crate) fn check(file: &[u8]) {
    let read = items(file, 100);
    assert_eq!(read, items(file, file.len().max(1)), "the result depends on how the input is split");
    let mut bytes = 0;
    for item in &read.0 {
        if let Item::Block(block) = item {
            assert!(verify(&block.cid, &block.data), "{} is not checked", block.cid);
            bytes += block.data.len();
        }
    }
    assert!(bytes <= file.len());
}

/// Returns the items of a file that is pushed in pieces of this size, and the error with which it ended, if any.
fn items(file: &[u8], piece: usize) -> (Vec<Item>, Option<String>) {
    let (mut reader, mut items) = (Reader::default(), Vec::new());
    for piece in file.chunks(piece) {
        if let Err(error) = reader.push(piece, &mut |item| items.push(item)) {
            return (items, Some(error.to_string()));
        }
    }
    (items, reader.finish().err().map(|error| error.to_string()))
}
