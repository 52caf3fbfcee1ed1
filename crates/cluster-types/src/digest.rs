//! Digests of whole pinsets: two pinsets are the same if their digests are.

use serde::{Deserialize, Deserializer, Serialize, Serializer, de};
use std::fmt;
use std::str::FromStr;

/// The sum of the hashes of all pins, in four numbers that wrap around. The order in which pins came does not matter,
/// and each can be subtracted again. The digest detects faults; it does not protect against somebody who constructs two
/// pinsets with the same digest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct PinsetDigest([u64; 4]);

impl PinsetDigest {
    /// Length of a digest in bytes.
    pub const LEN: usize = 32;

    /// Adds a pin, given its hash.
    pub fn add(&mut self, pin: &[u8; 32]) {
        self.each(pin, u64::wrapping_add);
    }

    /// Subtracts a pin, given its hash.
    pub fn remove(&mut self, pin: &[u8; 32]) {
        self.each(pin, u64::wrapping_sub);
    }

    /// The sum of two digests.
    #[must_use]
    pub fn and(mut self, other: Self) -> Self {
        self.add(&other.to_bytes());
        self
    }

    fn each(&mut self, pin: &[u8; 32], change: fn(u64, u64) -> u64) {
        let (lanes, _) = pin.as_chunks::<8>();
        for (lane, bytes) in self.0.iter_mut().zip(lanes) {
            *lane = change(*lane, u64::from_be_bytes(*bytes));
        }
    }

    /// The stored form.
    #[must_use]
    pub fn to_bytes(self) -> [u8; Self::LEN] {
        let mut bytes = [0; Self::LEN];
        for (chunk, lane) in bytes.as_chunks_mut::<8>().0.iter_mut().zip(self.0) {
            *chunk = lane.to_be_bytes();
        }
        bytes
    }

    /// Reads the stored form.
    #[must_use]
    pub fn from_bytes(bytes: &[u8; Self::LEN]) -> Self {
        let mut digest = Self::default();
        digest.add(bytes);
        digest
    }

    /// The first 48 bits, which a metric can represent exactly.
    #[must_use]
    pub fn short(self) -> u64 {
        self.0[0] >> 16
    }
}

impl fmt::Display for PinsetDigest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&data_encoding::HEXLOWER.encode(&self.to_bytes()))
    }
}

/// A text that is not a digest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("a pinset digest must have 64 hexadecimal digits")]
pub struct BadDigest;

impl FromStr for PinsetDigest {
    type Err = BadDigest;

    fn from_str(text: &str) -> Result<Self, BadDigest> {
        let bytes = data_encoding::HEXLOWER_PERMISSIVE.decode(text.as_bytes()).map_err(|_| BadDigest)?;
        Ok(Self::from_bytes(bytes.as_slice().try_into().map_err(|_| BadDigest)?))
    }
}

impl Serialize for PinsetDigest {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for PinsetDigest {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(de::Error::custom)
    }
}

/// The digest of one peer's pinset, as that peer reports it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct StateDigest {
    /// Number of pins.
    pub pins: u64,
    /// The digest of all pins.
    pub digest: PinsetDigest,
    /// For how many seconds this peer has been fetching changes that others have. 0: it has everything that it has
    /// heard of.
    #[serde(default)]
    pub behind_seconds: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn order_does_not_matter_and_removing_undoes_adding() {
        let pins = [[255; 32], [1; 32], [7; 32]];
        let (mut one, mut other) = (PinsetDigest::default(), PinsetDigest::default());
        pins.iter().for_each(|pin| one.add(pin));
        pins.iter().rev().for_each(|pin| other.add(pin));
        assert_eq!(one, other);

        other.remove(&pins[1]);
        assert_ne!(one, other);
        pins.iter().for_each(|pin| one.remove(pin));
        assert_eq!(one, PinsetDigest::default());
    }

    #[test]
    fn text_and_binary_forms_round_trip() {
        let digest = PinsetDigest::from_bytes(&std::array::from_fn(|i| i as u8 * 7));
        assert_eq!(digest.to_string().parse(), Ok(digest));
        assert_eq!(PinsetDigest::from_bytes(&digest.to_bytes()), digest);
        assert_eq!(PinsetDigest::default().and(digest), digest);
        assert_eq!("12".parse::<PinsetDigest>(), Err(BadDigest));
        assert_eq!(digest.short(), u64::from_be_bytes([0, 0, 0, 7, 14, 21, 28, 35]));
    }
}
