//! Contract suites: tests of what every implementation of an interface must do. Implementations that pass can replace
//! each other.

pub mod allocator;
pub mod connector;
pub mod consensus;
pub mod informer;
pub mod monitor;
pub mod state;
pub mod tracker;

use cluster_types::{Cid, Pin, PinOptions, Timestamp};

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

/// The parts of a pin that tests compare.
fn summary(pin: &Pin) -> (Cid, String) {
    (pin.cid, pin.options.name.clone())
}
