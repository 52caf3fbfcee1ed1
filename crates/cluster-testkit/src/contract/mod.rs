//! Contract suites: tests of what every implementation of an interface must do. Implementations that pass can replace
//! each other.

pub mod allocator;
pub mod connector;
pub mod consensus;
pub mod informer;
pub mod monitor;
pub mod state;
pub mod tracker;

use cluster_component::component::StateRead;
use cluster_types::{Cid, Edit, Owner, Pin, PinOptions, Requests, Timestamp};
use std::collections::BTreeMap;

/// Returns a different CID for each number. Some have an uncommon codec or hash function, because stores keep such CIDs
/// in other places.
#[must_use]
pub fn cid(number: u64) -> Cid {
    let (codec, hash) = match number % 8 {
        5 => (0x51, 0x12),
        6 => (0x55, 0x1e),
        7 => (0x72, 0x12),
        _ => (0x55, 0x12),
    };
    let mut bytes = vec![1, codec, hash, 32];
    // Multiplied by an odd number, all digests differ, and they are in no order.
    let digest = number.wrapping_mul(0x9e37_79b9_7f4a_7c15).to_be_bytes();
    (0..4).for_each(|_| bytes.extend_from_slice(&digest));
    Cid::from_bytes(&bytes).expect("a CID of 36 bytes")
}

/// A pin with this name, for every peer. Its times are in whole seconds, as after it was stored.
#[must_use]
pub fn pin(number: u64, name: &str) -> Pin {
    let mut pin = Pin::new(cid(number), PinOptions { name: name.to_owned(), ..PinOptions::default() });
    pin.options.replication_factor_min = -1;
    pin.options.replication_factor_max = -1;
    pin.timestamp = Timestamp::from_unix(1_767_225_600, 0);
    pin
}

/// Edits of every kind, in the groups in which they are logged. They leave nothing behind.
fn edits() -> Vec<Vec<Edit>> {
    let (ann, at) = (Owner::user("ann"), |peer| vec![allocator::peer(peer)]);
    let request = |owner: &Owner, copies| {
        let mut pin = Pin { allocations: at(1), ..pin(1, owner.as_str()) };
        (pin.options.replication_factor_min, pin.options.replication_factor_max) = (copies, copies);
        pin.options.origins = Some(Vec::new()); // As after it was stored.
        Edit::Request(owner.clone(), pin)
    };
    let record = |key: &str, value: Option<&[u8]>| Edit::Record(key.into(), value.map(Vec::from));
    vec![
        vec![Edit::Place(cid(1), at(2)), Edit::Withdraw(cid(1), ann.clone())],
        vec![request(&ann, 2), record("a/1", Some(b"one")), record("a/2", Some(b"")), record("b", Some(b"other"))],
        vec![request(&Owner::SHARED, 1)],
        vec![Edit::Place(cid(1), at(2)), record("a/1", Some(b"new"))],
        vec![Edit::Withdraw(cid(1), ann.clone())],
        vec![request(&ann, 3), Edit::Withdraw(cid(1), Owner::SHARED), Edit::Place(cid(1), at(3))],
        vec![Edit::Withdraw(cid(1), ann.clone()), record("a/1", None)],
        vec![request(&ann, 1), request(&Owner::SHARED, 1)],
        vec![Edit::Unpin(cid(1)), record("a/2", None), record("b", None)],
        vec![Edit::Place(cid(1), at(2))],
    ]
}

/// Panics unless the state is the result of these groups of [`edits`].
fn check_edited(state: &dyn StateRead, done: &[Vec<Edit>]) {
    let (mut requests, mut records) = (Requests::default(), BTreeMap::new());
    for edit in done.concat() {
        match edit {
            Edit::Record(key, Some(value)) if key.starts_with("a/") => drop(records.insert(key, value)),
            Edit::Record(key, _) => drop(records.remove(&key)),
            edit => requests.apply(edit),
        }
    }
    let (step, listed) = (done.len(), Vec::from_iter(requests.pin().map(|_| requests.clone())));
    assert_eq!((state.len(), state.requests_page(None, 9)), (Ok(listed.len() as u64), Ok(listed)), "step {step}");
    assert_eq!((state.get(&cid(1)), state.requests(&cid(1))), (Ok(requests.pin()), Ok(requests)), "step {step}");
    assert_eq!(state.records("a/"), Ok(records), "step {step}");
}

/// The parts of a pin that tests compare.
fn summary(pin: &Pin) -> (Cid, String) {
    (pin.cid, pin.options.name.clone())
}
