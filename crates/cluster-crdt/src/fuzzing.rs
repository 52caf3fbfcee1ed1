//! Checks that hold for the readers of the notes about members and of promised changes, whatever bytes they read.

use crate::members::{decode, encode};
use crate::open_batch;
use cluster_core::crdt::keys::PREFIX_PROMISED;
use cluster_types::Cid;

/// Notes about two members, and the key of a promised change.
#[must_use]
pub fn samples() -> Vec<Vec<u8>> {
    let hash = "QmZULkCELmmk5XNfCgTnCyFgAVxBRBXyDHGGMVoLFLiXEN".parse::<Cid>().expect("a CID").to_bytes();
    let notes = [&[1; 9][..], &[34], &hash, &[0; 9], &[4, 0, 2, 7, 7]].concat();
    assert_eq!(decode(&notes).map(|notes| notes.len()), Ok(2));
    vec![notes, [&[1; 8][..], &hash].concat()]
}

/// # Panics
/// When notes are read that cannot be passed on.
pub fn check(bytes: &[u8]) {
    if let Ok(notes) = decode(bytes) {
        assert_eq!(decode(&encode(&notes)), Ok(notes));
    }
    let _valid_or_not = open_batch::decode(&[PREFIX_PROMISED, bytes].concat(), bytes);
}

#[test]
fn fuzz_members() {
    cluster_testkit::mutate::fuzz("the readers of notes and promised changes", &samples(), check);
}
