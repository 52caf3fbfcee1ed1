//! The key stream of XSalsa20, computed for eight blocks at a time so that the compiler can use vector instructions.
//!
//! Every byte between two peers passes through it twice. The crate `salsa20` computes one block at a time, which is 3.7
//! times slower, and nearly half of the CPU time of a copy. The tests compare the two.

use salsa20::cipher::consts::U10;

/// The length of a nonce in bytes.
pub(super) const NONCE_BYTES: usize = 24;

const LANES: usize = 8;
const BLOCK_BYTES: usize = 64;

/// The words on the diagonal of each block: "expand 32-byte k".
const DIAGONAL: [u32; 4] = [0x6170_7865, 0x3320_646e, 0x7962_2d32, 0x6b20_6574];

/// The same word of each of the blocks.
type Words = [u32; LANES];

type Blocks = [u8; LANES * BLOCK_BYTES];

/// Encrypts or decrypts one direction of a connection.
pub(super) struct Keystream {
    /// The input of each block, without its number.
    input: [u32; 16],
    next_block: u64,
    blocks: Blocks,
    /// How many bytes of `blocks` were used.
    used: usize,
}

impl Keystream {
    pub(super) fn new(secret: &[u8; 32], nonce: &[u8; NONCE_BYTES]) -> Self {
        let (first, last) = nonce.split_first_chunk::<16>().expect("a nonce is longer");
        let key = salsa20::hsalsa::<U10>(secret.into(), first.into());
        let mut input = [0; 16];
        let words = key.as_chunks().0.iter().chain(last.as_chunks().0).map(|bytes| u32::from_le_bytes(*bytes));
        for (at, word) in [1, 2, 3, 4, 11, 12, 13, 14, 6, 7, 0, 5, 10, 15].into_iter().zip(words.chain(DIAGONAL)) {
            input[at] = word;
        }
        Self { input, next_block: 0, blocks: [0; _], used: size_of::<Blocks>() }
    }

    /// Combines these bytes with the next ones of the stream.
    pub(super) fn apply(&mut self, bytes: &mut [u8]) {
        #[cfg(target_arch = "x86_64")]
        if std::is_x86_feature_detected!("avx2") {
            // SAFETY: the processor has AVX2. A program that runs on all processors can use it only in this way.
            #[allow(unsafe_code)]
            return unsafe { self.apply_with_avx2(bytes) };
        }
        self.apply_portably(bytes);
    }

    #[cfg(target_arch = "x86_64")]
    #[target_feature(enable = "avx2")]
    fn apply_with_avx2(&mut self, bytes: &mut [u8]) {
        self.apply_portably(bytes);
    }

    /// This and the functions that it calls are inlined, so that they get the instructions of the caller.
    #[inline(always)]
    fn apply_portably(&mut self, mut bytes: &mut [u8]) {
        while !bytes.is_empty() {
            if self.used == self.blocks.len() {
                self.compute_blocks();
            }
            let (part, rest) = bytes.split_at_mut(bytes.len().min(self.blocks.len() - self.used));
            for (byte, key) in part.iter_mut().zip(&self.blocks[self.used..]) {
                *byte ^= key;
            }
            (self.used, bytes) = (self.used + part.len(), rest);
        }
    }

    #[inline(always)]
    #[allow(clippy::needless_range_loop)] // The lane is the second index, and the compiler vectorizes this form.
    fn compute_blocks(&mut self) {
        let mut output: [Words; 16] = [[0; LANES]; 16];
        for lane in 0..LANES {
            let (mut input, number) = (self.input, self.next_block + lane as u64);
            (input[8], input[9]) = (number as u32, (number >> 32) as u32);
            let mixed = twenty_rounds(input);
            for at in 0..16 {
                output[at][lane] = mixed[at].wrapping_add(input[at]);
            }
        }
        for (at, bytes) in self.blocks.as_chunks_mut().0.iter_mut().enumerate() {
            *bytes = output[at % 16][at / 16].to_le_bytes();
        }
        (self.next_block, self.used) = (self.next_block + LANES as u64, 0);
    }
}

/// The compiler vectorizes only the innermost loop, which must be that over the lanes. So this has none.
#[inline(always)]
fn twenty_rounds(words: [u32; 16]) -> [u32; 16] {
    ten_rounds(ten_rounds(words))
}

#[inline(always)]
fn ten_rounds(words: [u32; 16]) -> [u32; 16] {
    two_rounds(two_rounds(two_rounds(two_rounds(two_rounds(words)))))
}

/// Mixes the columns, and then the rows: "doubleround" in the specification of Salsa20.
#[inline(always)]
fn two_rounds(mut x: [u32; 16]) -> [u32; 16] {
    [x[0], x[4], x[8], x[12]] = quarter_round(x[0], x[4], x[8], x[12]);
    [x[5], x[9], x[13], x[1]] = quarter_round(x[5], x[9], x[13], x[1]);
    [x[10], x[14], x[2], x[6]] = quarter_round(x[10], x[14], x[2], x[6]);
    [x[15], x[3], x[7], x[11]] = quarter_round(x[15], x[3], x[7], x[11]);
    [x[0], x[1], x[2], x[3]] = quarter_round(x[0], x[1], x[2], x[3]);
    [x[5], x[6], x[7], x[4]] = quarter_round(x[5], x[6], x[7], x[4]);
    [x[10], x[11], x[8], x[9]] = quarter_round(x[10], x[11], x[8], x[9]);
    [x[15], x[12], x[13], x[14]] = quarter_round(x[15], x[12], x[13], x[14]);
    x
}

#[inline(always)]
fn quarter_round(a: u32, b: u32, c: u32, d: u32) -> [u32; 4] {
    let b = b ^ a.wrapping_add(d).rotate_left(7);
    let c = c ^ b.wrapping_add(a).rotate_left(9);
    let d = d ^ c.wrapping_add(b).rotate_left(13);
    [a ^ d.wrapping_add(c).rotate_left(18), b, c, d]
}

#[cfg(test)]
mod tests {
    use super::*;
    use salsa20::XSalsa20;
    use salsa20::cipher::{KeyIvInit, StreamCipher, StreamCipherSeek};

    #[test]
    fn the_stream_is_that_of_the_library_in_pieces_of_any_size_also_after_256_gib() {
        let (secret, nonce) = (std::array::from_fn(|at| 7 * at as u8), std::array::from_fn(|at| 255 - at as u8));
        for apply in [Keystream::apply, Keystream::apply_portably] {
            for first_block in [0, (1 << 32) - 11] {
                for piece in [1, 63, 64, 511, 512, 513, 3_000] {
                    let mut ours = Keystream { next_block: first_block, ..Keystream::new(&secret, &nonce) };
                    let mut library = XSalsa20::new(&secret.into(), &nonce.into());
                    library.seek(first_block * BLOCK_BYTES as u64);
                    let [mut bytes, mut expected] = [(); 2].map(|()| Vec::from_iter((0..3_000).map(|at| at as u8)));

                    bytes.chunks_mut(piece).for_each(|piece| apply(&mut ours, piece));

                    library.apply_keystream(&mut expected);
                    assert!(bytes == expected, "from block {first_block}, in pieces of {piece} bytes");
                }
            }
        }
    }
}
