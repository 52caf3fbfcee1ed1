//! Checks that hold for the msgpack form of every type, whatever bytes are read. The programs in `fuzz/` use this file
//! too.

use cluster_types::msgpack::{Pack, Unpack, measure};
use cluster_types::{Cid, Metric, PeerId, PeerInfo, Pin, PinInfo, RepoGc, RepoStat, TrackerStatus, Version};

/// Bytes that the reference wrote.
pub(crate) fn samples() -> Vec<Vec<u8>> {
    let recorded: Vec<serde_json::Value> =
        serde_json::from_str(include_str!("../../data/msgpack_types.json")).expect("JSON");
    recorded.iter().map(|row| hex::decode(row["msgpack_hex"].as_str().expect("bytes")).expect("hexadecimal")).collect()
}

/// Panics if one of the types is read wrongly.
pub(crate) fn check(bytes: &[u8]) {
    if let Ok(Some(length)) = measure(bytes) {
        assert_eq!(measure(&bytes[..length]), Ok(Some(length)));
        assert_eq!(measure(&bytes[..length - 1]), Ok(None), "a truncated value counts as complete");
    }
    again::<Cid>(bytes);
    again::<Vec<PeerId>>(bytes);
    again::<Pin>(bytes);
    again::<PinInfo>(bytes);
    again::<PeerInfo>(bytes);
    again::<RepoGc>(bytes);
    again::<RepoStat>(bytes);
    again::<Version>(bytes);
    again::<TrackerStatus>(bytes);
    again::<Metric>(bytes);
}

/// A value that was read is written in a form that is read as the same value.
fn again<T: Pack + Unpack>(bytes: &[u8]) {
    let Ok(value) = T::from_msgpack(bytes) else { return };
    let written = value.to_msgpack();
    let read = T::from_msgpack(&written).expect("it reads what it wrote");
    assert_eq!(read.to_msgpack(), written);
}
