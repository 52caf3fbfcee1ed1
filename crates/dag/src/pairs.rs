//! Hashes two messages at a time with the processor's instructions for SHA2-256. Each of their rounds waits for the one before, so
//! the rounds of a second message fit in between. ring and sha2 take only one message at a time.

use crate::lanes::{BLOCK, ROUNDS, START, padded_ends};
use std::arch::x86_64::{
    __m128i, _mm_add_epi32, _mm_alignr_epi8, _mm_extract_epi32, _mm_set_epi32, _mm_set_epi64x, _mm_sha256msg1_epu32,
    _mm_sha256msg2_epu32, _mm_sha256rnds2_epu32, _mm_shuffle_epi8, _mm_shuffle_epi32,
};

/// The words A, B, E, F and C, D, G, H of one hash, as the instructions want them.
type State = [__m128i; 2];

/// Whether this processor has the instructions.
pub(crate) fn pay() -> bool {
    std::is_x86_feature_detected!("sha") && std::is_x86_feature_detected!("sse4.1")
}

/// Returns the digests of two messages of the same length, or `None` if [`pay`] is false.
pub(crate) fn sha2_256(messages: &[&[u8]; 2]) -> Option<[[u8; 32]; 2]> {
    // SAFETY: the processor has both extensions. Hashing is a third of the processor time of an add.
    #[allow(unsafe_code)]
    pay().then(|| unsafe { digests(messages) })
}

#[target_feature(enable = "sha,sse4.1")]
fn digests(messages: &[&[u8]; 2]) -> [[u8; 32]; 2] {
    let [a, b, c, d, e, f, g, h] = START.map(u32::cast_signed);
    let mut states = [[_mm_set_epi32(a, b, e, f), _mm_set_epi32(c, d, g, h)]; 2];
    let (ends, end) = padded_ends(messages);
    for [one, other] in [*messages, [&ends[0][..end], &ends[1][..end]]] {
        for (one, other) in one.as_chunks().0.iter().zip(other.as_chunks().0) {
            compress(&mut states, [one, other]);
        }
    }
    states.map(|[abef, cdgh]| {
        let ([a, b, e, f], [c, d, g, h]) = (values(abef), values(cdgh));
        let words = [a, b, c, d, e, f, g, h].map(i32::to_be_bytes);
        std::array::from_fn(|at| words[at / 4][at % 4])
    })
}

/// FIPS 180-4, section 6.2.2, for one block of each message. `schedules` have the next sixteen words.
#[inline]
#[target_feature(enable = "sha,sse4.1")]
fn compress(states: &mut [State; 2], blocks: [&[u8; BLOCK]; 2]) {
    let (before, mut schedules) = (*states, [words(blocks[0]), words(blocks[1])]);
    for (step, constants) in ROUNDS.as_chunks::<4>().0.iter().enumerate() {
        let [k0, k1, k2, k3] = constants.map(u32::cast_signed);
        for ([abef, cdgh], schedule) in states.iter_mut().zip(&mut schedules) {
            let [w0, w1, w2, w3] = *schedule;
            let sums = _mm_add_epi32(w0, _mm_set_epi32(k3, k2, k1, k0));
            *cdgh = _mm_sha256rnds2_epu32(*cdgh, *abef, sums);
            *abef = _mm_sha256rnds2_epu32(*abef, *cdgh, _mm_shuffle_epi32::<0x0e>(sums));
            let partial = _mm_add_epi32(_mm_sha256msg1_epu32(w0, w1), _mm_alignr_epi8::<4>(w3, w2));
            *schedule = [w1, w2, w3, if step < 12 { _mm_sha256msg2_epu32(partial, w3) } else { w0 }];
        }
    }
    for (sum, old) in states.as_flattened_mut().iter_mut().zip(before.as_flattened()) {
        *sum = _mm_add_epi32(*sum, *old);
    }
}

/// The sixteen big-endian words of a block.
#[inline]
#[target_feature(enable = "sha,sse4.1")]
fn words(block: &[u8; BLOCK]) -> [__m128i; 4] {
    let swap = _mm_set_epi64x(0x0c0d_0e0f_0809_0a0b, 0x0405_0607_0001_0203);
    let half = |at: usize| i64::from_le_bytes(block.as_chunks().0[at]);
    let four = |at: usize| _mm_shuffle_epi8(_mm_set_epi64x(half(2 * at + 1), half(2 * at)), swap);
    [four(0), four(1), four(2), four(3)]
}

/// The four words of a register, the highest first.
#[target_feature(enable = "sha,sse4.1")]
fn values(four: __m128i) -> [i32; 4] {
    [
        _mm_extract_epi32::<3>(four),
        _mm_extract_epi32::<2>(four),
        _mm_extract_epi32::<1>(four),
        _mm_extract_epi32::<0>(four),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_of_two_messages_has_its_own_digest() {
        if !pay() {
            cluster_testkit::skip("this processor has no instructions for SHA2-256");
            return;
        }
        let bytes: Vec<u8> = (0..300_000_u32).map(|at| (at % 251) as u8).collect();
        for length in (0..=200).chain([262_158]) {
            let messages = [&bytes[..length], &bytes[31..][..length]];
            let together = sha2_256(&messages).expect("it has them");
            let alone = messages.map(|data| ring::digest::digest(&ring::digest::SHA256, data));
            assert!(together.iter().zip(&alone).all(|(one, other)| one == other.as_ref()), "{length} bytes");
        }
    }
}
