//! Random numbers from a seed: the same seed gives the same numbers.

use cluster_component::ports::Entropy;
use parking_lot::Mutex;

/// A random number generator (SplitMix64). It is behind a lock, so that it can be shared.
#[derive(Debug)]
pub struct Chance(Mutex<u64>);

impl Chance {
    /// Creates a generator with this seed.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        Self(Mutex::new(seed))
    }

    /// The next number.
    pub fn next(&self) -> u64 {
        let mut state = self.0.lock();
        *state = state.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = *state;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }

    /// A number that is at least 0 and less than `bound`.
    pub fn below(&self, bound: u64) -> u64 {
        self.next() % bound.max(1)
    }

    /// A random index of a list of this length.
    ///
    /// # Panics
    /// When the list is empty.
    pub fn place(&self, length: usize) -> usize {
        assert!(length > 0, "cannot choose an index of an empty list");
        usize::try_from(self.below(u64::try_from(length).unwrap_or(u64::MAX))).unwrap_or(0)
    }

    /// Returns true in one of this many cases.
    pub fn one_in(&self, bound: u64) -> bool {
        self.below(bound) == 0
    }

    /// Returns true in this many of a thousand cases.
    pub fn per_mille(&self, often: u64) -> bool {
        self.below(1_000) < often
    }
}

/// Returns pseudo-random bytes, always the same for one state (xorshift64*). The state must not be 0. Recordings of
/// Kubo describe their content with this generator.
#[must_use]
pub fn xorshift(mut state: u64, length: usize) -> Vec<u8> {
    let mut out = Vec::with_capacity(length + 8);
    while out.len() < length {
        state ^= state >> 12;
        state ^= state << 25;
        state ^= state >> 27;
        out.extend_from_slice(&state.wrapping_mul(0x2545_f491_4f6c_dd1d).to_le_bytes());
    }
    out.truncate(length);
    out
}

impl Entropy for Chance {
    fn next_u64(&self) -> u64 {
        self.next()
    }
}

/// A raw CID that is different for each number.
///
/// # Panics
/// Never: the bytes are those of a CID.
#[must_use]
pub fn numbered_cid(number: u64) -> cluster_types::Cid {
    // A bijection whose results look like hashes, so that the keys come to a store in no order.
    let (mut state, mut bytes) = (number, vec![0x01, 0x55, 0x12, 0x20]);
    for _ in 0..4 {
        state = state.wrapping_mul(0x9e37_79b9_7f4a_7c15).wrapping_add(0x1234_5678_9abc_def1);
        let mixed = (state ^ (state >> 29)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        bytes.extend((mixed ^ (mixed >> 32)).to_be_bytes());
    }
    cluster_types::Cid::from_bytes(&bytes).expect("a CID")
}
