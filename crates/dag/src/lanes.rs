//! Hashes eight messages at a time with SHA2-256, one in each lane of a vector register. This is for processors without
//! instructions for SHA2-256 (Intel's servers before Ice Lake), where it is three times as fast as hashing one message
//! after the other.

use std::arch::x86_64::{
    __m256i, _mm256_add_epi32, _mm256_and_si256, _mm256_extract_epi32, _mm256_or_si256, _mm256_set1_epi32,
    _mm256_setr_epi32, _mm256_slli_epi32, _mm256_srli_epi32, _mm256_xor_si256,
};

/// The number of messages that are hashed at a time.
pub(crate) const LANES: usize = 8;

/// The block size of SHA2-256 in bytes.
const BLOCK: usize = 64;

/// FIPS 180-4, section 4.2.2.
const ROUNDS: [u32; 64] = [
    0x428a_2f98,
    0x7137_4491,
    0xb5c0_fbcf,
    0xe9b5_dba5,
    0x3956_c25b,
    0x59f1_11f1,
    0x923f_82a4,
    0xab1c_5ed5,
    0xd807_aa98,
    0x1283_5b01,
    0x2431_85be,
    0x550c_7dc3,
    0x72be_5d74,
    0x80de_b1fe,
    0x9bdc_06a7,
    0xc19b_f174,
    0xe49b_69c1,
    0xefbe_4786,
    0x0fc1_9dc6,
    0x240c_a1cc,
    0x2de9_2c6f,
    0x4a74_84aa,
    0x5cb0_a9dc,
    0x76f9_88da,
    0x983e_5152,
    0xa831_c66d,
    0xb003_27c8,
    0xbf59_7fc7,
    0xc6e0_0bf3,
    0xd5a7_9147,
    0x06ca_6351,
    0x1429_2967,
    0x27b7_0a85,
    0x2e1b_2138,
    0x4d2c_6dfc,
    0x5338_0d13,
    0x650a_7354,
    0x766a_0abb,
    0x81c2_c92e,
    0x9272_2c85,
    0xa2bf_e8a1,
    0xa81a_664b,
    0xc24b_8b70,
    0xc76c_51a3,
    0xd192_e819,
    0xd699_0624,
    0xf40e_3585,
    0x106a_a070,
    0x19a4_c116,
    0x1e37_6c08,
    0x2748_774c,
    0x34b0_bcb5,
    0x391c_0cb3,
    0x4ed8_aa4a,
    0x5b9c_ca4f,
    0x682e_6ff3,
    0x748f_82ee,
    0x78a5_636f,
    0x84c8_7814,
    0x8cc7_0208,
    0x90be_fffa,
    0xa450_6ceb,
    0xbef9_a3f7,
    0xc671_78f2,
];

/// FIPS 180-4, section 5.3.3.
const START: [u32; 8] =
    [0x6a09_e667, 0xbb67_ae85, 0x3c6e_f372, 0xa54f_f53a, 0x510e_527f, 0x9b05_688c, 0x1f83_d9ab, 0x5be0_cd19];

/// Whether this processor hashes several messages faster together than one after the other.
pub(crate) fn is_faster() -> bool {
    std::is_x86_feature_detected!("avx2") && !std::is_x86_feature_detected!("sha")
}

/// Returns the digests of messages that all have the same length, or `None` if [`is_faster`] is false.
pub(crate) fn sha2_256(messages: &[&[u8]; LANES]) -> Option<[[u8; 32]; LANES]> {
    if !is_faster() {
        return None;
    }
    // SAFETY: the processor has AVX2. Adds of large files are limited by the speed of this function (456 instead of 142
    // MiB/s on a Xeon of 2 GHz), and a program that runs on all processors can use wide vectors only in this way.
    #[allow(unsafe_code)]
    Some(unsafe { digests(messages) })
}

/// Returns what follows the whole blocks of each message, with its padding, and the length of that: one or two blocks.
fn padded_ends<const N: usize>(messages: &[&[u8]; N]) -> ([[u8; 2 * BLOCK]; N], usize) {
    let length = messages[0].len();
    assert!(messages.iter().all(|message| message.len() == length), "messages have the same length");
    // The padding is a one bit, zeros, and the length in bits. It ends the last block, or needs one more block if there
    // is no room.
    let rest = length % BLOCK;
    let end = if rest < BLOCK - 8 { BLOCK } else { 2 * BLOCK };
    let ends = messages.map(|message| {
        let mut last = [0; 2 * BLOCK];
        last[..rest].copy_from_slice(&message[length - rest..]);
        last[rest] = 0x80;
        last[end - 8..end].copy_from_slice(&(length as u64 * 8).to_be_bytes());
        last
    });
    (ends, end)
}

#[target_feature(enable = "avx2")]
fn digests(messages: &[&[u8]; LANES]) -> [[u8; 32]; LANES] {
    let length = messages[0].len();
    let (ends, end) = padded_ends(messages);
    let mut state = START.map(|word| all(word));
    let whole = length - length % BLOCK;
    for at in (0..whole).step_by(BLOCK) {
        compress(&mut state, &messages.map(|message| &message[at..at + BLOCK]));
    }
    for at in (0..end).step_by(BLOCK) {
        compress(&mut state, &ends.each_ref().map(|last| &last[at..at + BLOCK]));
    }
    let mut digests = [[0; 32]; LANES];
    for (word, lanes) in state.into_iter().enumerate() {
        for (digest, value) in digests.iter_mut().zip(values(lanes)) {
            digest[word * 4..][..4].copy_from_slice(&value.to_be_bytes());
        }
    }
    digests
}

/// FIPS 180-4, section 6.2.2, for one block of each message.
#[target_feature(enable = "avx2")]
fn compress(state: &mut [__m256i; 8], blocks: &[&[u8]; LANES]) {
    let mut schedule = words(blocks);
    let [mut a, mut b, mut c, mut d, mut e, mut f, mut g, mut h] = *state;
    for (round, constants) in ROUNDS.as_chunks::<16>().0.iter().enumerate() {
        for at in 0..16 {
            if round > 0 {
                let (near, far) = (schedule[(at + 1) % 16], schedule[(at + 14) % 16]);
                let near = xor(xor(turn::<7, 25>(near), turn::<18, 14>(near)), _mm256_srli_epi32::<3>(near));
                let far = xor(xor(turn::<17, 15>(far), turn::<19, 13>(far)), _mm256_srli_epi32::<10>(far));
                schedule[at] = add(add(schedule[at], near), add(schedule[(at + 9) % 16], far));
            }
            let sum = xor(xor(turn::<6, 26>(e), turn::<11, 21>(e)), turn::<25, 7>(e));
            let choice = xor(g, _mm256_and_si256(e, xor(f, g)));
            let first = add(add(add(h, sum), choice), add(all(constants[at]), schedule[at]));
            let sum = xor(xor(turn::<2, 30>(a), turn::<13, 19>(a)), turn::<22, 10>(a));
            let majority = _mm256_or_si256(_mm256_and_si256(a, b), _mm256_and_si256(c, _mm256_or_si256(a, b)));
            (h, g, f, e) = (g, f, e, add(d, first));
            (d, c, b, a) = (c, b, a, add(first, add(sum, majority)));
        }
    }
    for (sum, new) in state.iter_mut().zip([a, b, c, d, e, f, g, h]) {
        *sum = add(*sum, new);
    }
}

/// The sixteen words of each block. One block is read after the other, because the messages often share cache lines.
#[target_feature(enable = "avx2")]
fn words(blocks: &[&[u8]; LANES]) -> [__m256i; 16] {
    let mut words = [[0; LANES]; 16];
    for (lane, block) in blocks.iter().enumerate() {
        for (word, bytes) in words.iter_mut().zip(block.as_chunks::<4>().0) {
            word[lane] = i32::from_be_bytes(*bytes);
        }
    }
    words.map(|[a, b, c, d, e, f, g, h]| _mm256_setr_epi32(a, b, c, d, e, f, g, h))
}

#[target_feature(enable = "avx2")]
fn add(left: __m256i, right: __m256i) -> __m256i {
    _mm256_add_epi32(left, right)
}

#[target_feature(enable = "avx2")]
fn xor(left: __m256i, right: __m256i) -> __m256i {
    _mm256_xor_si256(left, right)
}

/// Rotates to the right by `RIGHT` bits. `LEFT` must be 32 minus `RIGHT`.
#[target_feature(enable = "avx2")]
fn turn<const RIGHT: i32, const LEFT: i32>(value: __m256i) -> __m256i {
    _mm256_or_si256(_mm256_srli_epi32::<RIGHT>(value), _mm256_slli_epi32::<LEFT>(value))
}

#[target_feature(enable = "avx2")]
fn all(value: u32) -> __m256i {
    _mm256_set1_epi32(value.cast_signed())
}

#[target_feature(enable = "avx2")]
fn values(lanes: __m256i) -> [i32; LANES] {
    [
        _mm256_extract_epi32::<0>(lanes),
        _mm256_extract_epi32::<1>(lanes),
        _mm256_extract_epi32::<2>(lanes),
        _mm256_extract_epi32::<3>(lanes),
        _mm256_extract_epi32::<4>(lanes),
        _mm256_extract_epi32::<5>(lanes),
        _mm256_extract_epi32::<6>(lanes),
        _mm256_extract_epi32::<7>(lanes),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    /// This runs wherever the processor has AVX2, even if [`is_faster`] is false there.
    #[test]
    fn each_lane_has_its_own_digest() {
        if !std::is_x86_feature_detected!("avx2") {
            cluster_testkit::skip("this processor has no AVX2");
            return;
        }
        let bytes: Vec<u8> = (0..1_000_u32).map(|at| (at % 251) as u8).collect();
        for length in 0..=200 {
            let messages: [&[u8]; LANES] = std::array::from_fn(|lane| &bytes[lane * 31..][..length]);
            // SAFETY: the processor has AVX2.
            #[allow(unsafe_code)]
            let together = unsafe { digests(&messages) };
            let alone = messages.map(|data| ring::digest::digest(&ring::digest::SHA256, data));
            assert!(together.iter().zip(&alone).all(|(one, other)| one == other.as_ref()), "{length} bytes");
        }
    }
}
