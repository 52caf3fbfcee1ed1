//! The hash of a single pin, from which the digest of a pinset is computed.

use cluster_types::digest::PinsetDigest;
use ring::digest::{Context, SHA256};

/// The hash of a pin, given its sort key and its stored form.
#[must_use]
pub fn of_pin(sort_key: &[u8], stored: &[u8]) -> [u8; 32] {
    let mut hash = Context::new(&SHA256);
    // The length prevents a different split of the same bytes into key and value from having the same hash.
    hash.update(&(sort_key.len() as u64).to_be_bytes());
    hash.update(sort_key);
    hash.update(stored);
    hash.finish().as_ref().try_into().expect("SHA-256 has 32 bytes")
}

/// The change of the pinset's digest when one pin changes from `before` to `after`.
#[must_use]
pub fn change(sort_key: &[u8], before: Option<&[u8]>, after: Option<&[u8]>) -> PinsetDigest {
    let mut digest = PinsetDigest::default();
    if before != after {
        before.into_iter().for_each(|stored| digest.remove(&of_pin(sort_key, stored)));
        after.into_iter().for_each(|stored| digest.add(&of_pin(sort_key, stored)));
    }
    digest
}

/// A hash of several parts, for IDs and keys.
pub(crate) fn short_hash(parts: &[&[u8]]) -> [u8; 12] {
    let mut hash = Context::new(&SHA256);
    for part in parts {
        hash.update(&(part.len() as u64).to_be_bytes());
        hash.update(part);
    }
    *hash.finish().as_ref().first_chunk().expect("SHA-256 has 32 bytes")
}
