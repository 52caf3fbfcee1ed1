//! Decides where a file is cut: after a fixed number of bytes, or at places that depend on the content. In the second
//! case, a file that was changed in one place still has the same pieces elsewhere. The boundaries are the same as
//! Kubo's.

use crate::options::Chunker;

/// Finds the ends of pieces, as bytes come in.
#[derive(Debug)]
pub(crate) enum Splitter {
    Size(usize),
    Rabin(Rabin),
    Buzhash(Buzhash),
}

impl Splitter {
    pub(crate) fn new(chunker: Chunker) -> Self {
        match chunker {
            Chunker::Size(size) => Self::Size(size),
            Chunker::Rabin { min, average, max } => Self::Rabin(Rabin::new(min, average, max)),
            Chunker::Buzhash => Self::Buzhash(Buzhash::default()),
        }
    }

    /// Whether all pieces have the same size, whatever their content.
    pub(crate) fn is_by_size(&self) -> bool {
        matches!(self, Self::Size(_))
    }

    /// The largest piece, in bytes.
    pub(crate) fn most(&self) -> usize {
        match self {
            Self::Size(size) => *size,
            Self::Rabin(rabin) => rabin.max,
            Self::Buzhash(_) => Buzhash::MAX,
        }
    }

    /// Returns where the current piece ends, or `None` if it needs more bytes. `piece` has all bytes after the
    /// previous end. After an end was returned, the next call is about the next piece.
    pub(crate) fn end(&mut self, piece: &[u8]) -> Option<usize> {
        match self {
            Self::Size(size) => (piece.len() >= *size).then_some(*size),
            Self::Rabin(rabin) => rabin.end(piece),
            Self::Buzhash(buzhash) => buzhash.end(piece),
        }
    }
}

/// Content-defined pieces by a Rabin fingerprint over 16 bytes (M. O. Rabin, "Fingerprinting by Random Polynomials",
/// 1981): a piece ends where the low bits of the fingerprint are zero.
#[derive(Debug)]
pub(crate) struct Rabin {
    min: usize,
    max: usize,
    mask: u64,
    window: [u8; WINDOW],
    at: usize,
    digest: u64,
    seen: usize,
}

const WINDOW: usize = 16;

/// Irreducible over GF(2), of degree 53. As in Kubo.
const POLYNOMIAL: u64 = 17_437_180_132_763_653;
const DEGREE: u32 = 53;

struct Tables {
    /// What a byte has added to the fingerprint by the time it leaves the window.
    leaving: [u64; 256],
    /// What reduces a fingerprint that has these bits above the degree of the polynomial.
    reducing: [u64; 256],
}

static TABLES: Tables = tables();

const fn reduced(mut x: u64) -> u64 {
    while x >> DEGREE != 0 {
        x ^= POLYNOMIAL << (63 - x.leading_zeros() - DEGREE);
    }
    x
}

const fn tables() -> Tables {
    let mut tables = Tables { leaving: [0; 256], reducing: [0; 256] };
    let mut byte = 0;
    while byte < 256 {
        let mut digest = byte as u64;
        let mut later = 1;
        while later < WINDOW {
            digest = reduced(digest << 8);
            later += 1;
        }
        tables.leaving[byte] = digest;
        let above = (byte as u64) << DEGREE;
        tables.reducing[byte] = reduced(above) | above;
        byte += 1;
    }
    tables
}

impl Rabin {
    fn new(min: usize, average: usize, max: usize) -> Self {
        let mask = (1 << average.max(1).ilog2()) - 1;
        let mut rabin = Self { min, max, mask, window: [0; WINDOW], at: 0, digest: 0, seen: 0 };
        rabin.restart();
        rabin
    }

    /// As in Kubo: a window begins with a byte of 1, so that zeros in the content do not look like an end.
    fn restart(&mut self) {
        (self.window, self.at, self.digest, self.seen) = ([0; WINDOW], 0, 0, 0);
        self.slide(1);
    }

    fn slide(&mut self, byte: u8) {
        let left = std::mem::replace(&mut self.window[self.at], byte);
        self.at = (self.at + 1) % WINDOW;
        let digest = self.digest ^ TABLES.leaving[usize::from(left)];
        let above = (digest >> (DEGREE - 8)) as usize & 0xff;
        self.digest = ((digest << 8) | u64::from(byte)) ^ TABLES.reducing[above];
    }

    fn end(&mut self, piece: &[u8]) -> Option<usize> {
        // Skips the bytes that cannot be in the window at the first possible end.
        self.seen = self.seen.max(self.min.saturating_sub(WINDOW)).min(piece.len());
        for byte in &piece[self.seen..] {
            self.slide(*byte);
            self.seen += 1;
            if self.seen >= self.min && (self.digest & self.mask == 0 || self.seen >= self.max) {
                let end = self.seen;
                self.restart();
                return Some(end);
            }
        }
        None
    }
}

/// Content-defined pieces by a cyclic polynomial over 32 bytes (R. Uzgalis' BuzHash): a piece ends where the low bits
/// of the hash are zero.
#[derive(Debug, Default)]
pub(crate) struct Buzhash {
    /// The hash of the 32 bytes before `seen`, once `seen` is `MIN` or more.
    hash: u32,
    seen: usize,
}

impl Buzhash {
    const MIN: usize = 128 << 10;
    const MAX: usize = 512 << 10;
    const MASK: u32 = (1 << 17) - 1;
    const WINDOW: usize = 32;

    fn end(&mut self, piece: &[u8]) -> Option<usize> {
        if self.seen == 0 {
            let first = piece.get(Self::MIN - Self::WINDOW..Self::MIN)?;
            self.hash = first.iter().fold(0, |hash: u32, byte| hash.rotate_left(1) ^ BYTES[usize::from(*byte)]);
            self.seen = Self::MIN;
        }
        while self.hash & Self::MASK != 0 && self.seen < Self::MAX {
            let entering = *piece.get(self.seen)?;
            // The hash of the leaving byte has been rotated by 32 bits, which changes nothing.
            let leaving = piece[self.seen - Self::WINDOW];
            self.hash = self.hash.rotate_left(1) ^ BYTES[usize::from(leaving)] ^ BYTES[usize::from(entering)];
            self.seen += 1;
        }
        let end = self.seen;
        *self = Self::default();
        Some(end)
    }
}

/// A number for each byte value. Each bit is set in half of them. The boundaries depend on this table, so it is Kubo's.
#[rustfmt::skip]
const BYTES: [u32; 256] = [
    0x6236_e7d5, 0x1027_9b0b, 0x7281_8182, 0xdc52_6514, 0x2fd4_1e3d, 0x777e_f8c8, 0x83ee_5285, 0x2c8f_3637,
    0x2f04_9c1a, 0x57df_9791, 0x9207_151f, 0x9b54_4818, 0x74ee_f658, 0x2028_ca60, 0x0271_d91a, 0x27ae_587e,
    0xecf9_fa5f, 0x236e_71cd, 0xf43a_8a2e, 0x0bb1_3380, 0x9e57_912c, 0x89a2_6cdb, 0x9fcf_3d71, 0xa86d_a6f1,
    0x9c49_f376, 0x346a_ecc7, 0xf094_a9ee, 0xea99_e9cb, 0xb017_13c6, 0x088a_cffb, 0x2960_a0fb, 0x344a_626c,
    0x7ff2_2a46, 0x6d7a_1aa5, 0x6a71_4916, 0x41d4_54ca, 0x8325_b830, 0x0b65_f563, 0x447f_ecca, 0xf9d0_ea5e,
    0xc1d9_d3d4, 0xcb5e_c574, 0x55aa_e902, 0x86ed_c0e7, 0x0d3a_9e33, 0xe70d_c1e1, 0xe3c5_f639, 0x9b43_140a,
    0xc649_0ac5, 0x5e40_30fb, 0x8e97_6dd5, 0xa874_68ea, 0xf830_ef6f, 0xcc1e_d5a5, 0x611f_4e78, 0xddd1_1905,
    0xf261_3904, 0x566c_67b9, 0x905a_5ccc, 0x7b37_b3a4, 0x4b53_898a, 0x6b8f_d29d, 0xaad8_1575, 0x511b_e414,
    0x3cfa_c1e7, 0x8029_a179, 0xd40e_feda, 0x0738_0e02, 0xdc9b_effd, 0x2d04_9082, 0x99bc_7831, 0xff50_02a8,
    0x21ce_7646, 0x01cd_049b, 0x0f43_994f, 0xc3c6_c5a5, 0xbbda_5f50, 0x0ec1_5ec7, 0x9adb_19b6, 0x0c1e_80b9,
    0xb9b5_2968, 0xae16_2419, 0x2542_b405, 0x91a4_2e9d, 0x6be0_f668, 0x6ed7_a6b9, 0xbc27_77b4, 0xe162_ce56,
    0x4266_aad5, 0x60fd_b704, 0x66f8_32a5, 0x9595_f6ca, 0xfee8_3ced, 0x5522_8d99, 0x12bf_0e28, 0x6689_6459,
    0x0789_afda, 0x0282_baa8, 0x2367_a343, 0x5914_91b0, 0x2ff1_a4b1, 0x4107_39b6, 0x9b70_55a0, 0x2e0e_b229,
    0x24fc_8252, 0x3327_d3df, 0xb078_2669, 0x1c62_e069, 0x7f50_3101, 0xf505_93ae, 0xd9eb_275d, 0xe00e_b678,
    0x5917_ccde, 0x97b9_660a, 0xdd06_202d, 0xed22_9e22, 0xa9c7_35bf, 0xd631_6fe6, 0x6fc7_2e4c, 0x0206_dfa2,
    0xd6b1_5c5a, 0x69d8_7b49, 0x09c9_7745, 0x1344_5d61, 0x35a9_75aa, 0x859a_a9b9, 0x6538_0013, 0xd1fb_6391,
    0xc292_55fd, 0x784a_3b91, 0xb9e7_4c26, 0x63ce_4d40, 0xc07c_be9e, 0xe6e4_529e, 0x0fb3_632f, 0x9438_d9c9,
    0x682f_94a8, 0xf8fd_4611, 0x257e_c1ed, 0x475c_e3d6, 0x60ee_2db1, 0x2afa_b002, 0x2b9e_4878, 0x86b3_40de,
    0x1482_fdca, 0xfe41_b3bf, 0xd4a4_12b0, 0xe09d_b98c, 0xc1af_5d53, 0x7e55_e25f, 0xd334_6b38, 0xb7a1_2cbd,
    0x9c68_27ba, 0x71f7_8bee, 0x8c3a_0f52, 0x1504_91b0, 0xf26d_e912, 0x233e_3a4e, 0xd309_ebba, 0xa0a9_e0ff,
    0xca2b_5921, 0xeeb9_893c, 0x3382_9e88, 0x9870_cc2a, 0x23c4_b9d0, 0xeba3_2ea3, 0xbdac_4d22, 0x3bc8_c44c,
    0x1e8d_0397, 0xf932_7735, 0x783b_009f, 0x0eb8_3742, 0x2621_dc71, 0xed01_7d03, 0x5c76_0aa1, 0x5a69_814b,
    0x96e3_047f, 0xa93c_9cde, 0x615c_86f5, 0xb432_2aa5, 0x4225_534d, 0x0d2e_2de3, 0xccfc_cc4b, 0x0bac_2a57,
    0xf0a0_6d04, 0xbc78_d737, 0xf2d1_f766, 0xf5a7_953c, 0xbcdf_da85, 0x5213_b7d5, 0xbce8_a328, 0xd38f_5f18,
    0xdb09_4244, 0xfe57_1253, 0x317f_a7ee, 0x4a32_4f43, 0x3ffc_39d9, 0x51b3_fa8e, 0x7a4b_ee9f, 0x78bb_c682,
    0x9f5c_0350, 0x02fe_286c, 0x245a_b686, 0xed6b_f7d7, 0x0ac4_988a, 0x3fe0_10fa, 0xc65f_e369, 0xa457_49cb,
    0x2b84_e537, 0xde9f_f363, 0x2054_0f9a, 0xaa8c_9b34, 0x5bc4_76b3, 0x1d57_4bd7, 0x9291_00ad, 0x4721_de4d,
    0x27df_1b05, 0x58b1_8546, 0xb7e7_6764, 0xdf90_4e58, 0x97af_57a1, 0xbd4d_c433, 0xa625_6dfd, 0xf639_98f3,
    0xf1e0_5833, 0xe20a_cf26, 0xf57f_d9d6, 0x9030_0b4d, 0x89df_4290, 0x68d0_1cbc, 0xcf89_3ee3, 0xcc42_a046,
    0x778e_181b, 0x6726_5c76, 0xe981_a4c4, 0x8299_1da1, 0x708f_7294, 0xe6e2_ae62, 0xfc44_1870, 0x95e1_b0b6,
    0x0445_f825, 0x5a93_b47f, 0x5e9c_f4be, 0x84da_71e7, 0x9d95_82b0, 0x9bf8_35ef, 0x591f_61e2, 0x4332_5985,
    0x5d2d_e32e, 0x8d8f_bf0f, 0x95b3_0f38, 0x07ad_5b6e, 0x4e93_4edf, 0x3cd4_990e, 0x9053_e259, 0x5c41_857d,
];
