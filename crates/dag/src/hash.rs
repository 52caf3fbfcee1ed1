//! Computes and checks the CIDs of blocks, with the hash functions that users choose by name.

use cid::Cid;
use cid::multihash::Multihash;
use multihash_codetable::{Code, MultihashDigest};
use ring::digest::{Digest, SHA256};

#[cfg(target_arch = "x86_64")]
use crate::lanes;

/// Other processors have their own instructions for SHA2-256.
#[cfg(not(target_arch = "x86_64"))]
mod lanes {
    pub(super) const LANES: usize = 8;

    pub(super) fn is_faster() -> bool {
        false
    }

    pub(super) fn sha2_256(_messages: &[&[u8]; LANES]) -> Option<[[u8; 32]; LANES]> {
        None
    }
}

/// The hash functions that files can be added with.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum HashFunction {
    /// `sha2-256`, the default.
    #[default]
    Sha2_256,
    /// `sha2-512`.
    Sha2_512,
    /// `sha3-256`.
    Sha3_256,
    /// `sha3-512`.
    Sha3_512,
    /// `blake2b-256`.
    Blake2b256,
    /// `blake2s-256`.
    Blake2s256,
    /// `blake3`.
    Blake3,
    /// `blake2b-512`.
    Blake2b512,
    /// `sha3-224`.
    Sha3_224,
    /// `sha3-384`.
    Sha3_384,
    /// `keccak-224`.
    Keccak224,
    /// `keccak-256`.
    Keccak256,
    /// `keccak-384`.
    Keccak384,
    /// `keccak-512`.
    Keccak512,
    /// `dbl-sha2-256`: the SHA2-256 hash of the SHA2-256 hash.
    DoubleSha2_256,
}

impl HashFunction {
    /// Returns the function with this name, in upper or lower case. An empty name means the default.
    #[must_use]
    pub fn by_name(name: &str) -> Option<Self> {
        Some(match name.to_ascii_lowercase().as_str() {
            "" | "sha2-256" => Self::Sha2_256,
            "sha2-512" => Self::Sha2_512,
            "sha3-256" => Self::Sha3_256,
            "sha3-512" => Self::Sha3_512,
            "blake2b-256" => Self::Blake2b256,
            "blake2s-256" => Self::Blake2s256,
            "blake3" => Self::Blake3,
            "blake2b-512" => Self::Blake2b512,
            "sha3-224" => Self::Sha3_224,
            "sha3-384" => Self::Sha3_384,
            "keccak-224" => Self::Keccak224,
            "keccak-256" => Self::Keccak256,
            "keccak-384" => Self::Keccak384,
            "keccak-512" => Self::Keccak512,
            "dbl-sha2-256" => Self::DoubleSha2_256,
            _ => return None,
        })
    }

    /// The function that has made a CID, if new CIDs can have it.
    #[must_use]
    pub fn of(cid: &Cid) -> Option<Self> {
        use HashFunction::*;
        let all =
            [Sha2_256, Sha2_512, Sha3_256, Sha3_512, Blake2b256, Blake2s256, Blake3, Blake2b512, Sha3_224, Sha3_384];
        let rare = [Keccak224, Keccak256, Keccak384, Keccak512, DoubleSha2_256];
        all.into_iter().chain(rare).find(|function| function.digest(&[]).code() == cid.hash().code())
    }

    fn digest(self, data: &[u8]) -> Multihash<64> {
        let code = match self {
            Self::Sha2_256 => {
                return Multihash::wrap(0x12, sha2_256(data).as_ref()).expect("32 bytes fit into a multihash");
            }
            Self::DoubleSha2_256 => return double_sha2_256(data),
            Self::Sha2_512 => Code::Sha2_512,
            Self::Sha3_256 => Code::Sha3_256,
            Self::Sha3_512 => Code::Sha3_512,
            Self::Blake2b256 => Code::Blake2b256,
            Self::Blake2s256 => Code::Blake2s256,
            Self::Blake3 => Code::Blake3_256,
            Self::Blake2b512 => Code::Blake2b512,
            Self::Sha3_224 => Code::Sha3_224,
            Self::Sha3_384 => Code::Sha3_384,
            Self::Keccak224 => Code::Keccak224,
            Self::Keccak256 => Code::Keccak256,
            Self::Keccak384 => Code::Keccak384,
            Self::Keccak512 => Code::Keccak512,
        };
        code.digest(data)
    }
}

/// SHA2-256, the default, whose speed matters most. On processors without instructions for it, `ring` is nearly twice
/// as fast as `sha2` (150 and 81 MiB/s on a Xeon of 2 GHz).
fn sha2_256(data: &[u8]) -> Digest {
    ring::digest::digest(&SHA256, data)
}

/// As [`sha2_256`], for many inputs. Neighbours of the same length are hashed together where that is faster. Hashing
/// eight together takes as long as two or three alone, so fewer than four are hashed one by one.
fn each_sha2_256(all: &[impl AsRef<[u8]>]) -> Vec<[u8; 32]> {
    let alone = |data: &[u8]| <[u8; 32]>::try_from(sha2_256(data).as_ref()).expect("32 bytes");
    let mut digests = Vec::with_capacity(all.len());
    for same in all.chunk_by(|one, next| one.as_ref().len() == next.as_ref().len()) {
        for few in same.chunks(lanes::LANES) {
            let last = few.len() - 1;
            let filled = || std::array::from_fn(|lane| few[lane.min(last)].as_ref());
            match (few.len() > 3).then(|| lanes::sha2_256(&filled())).flatten() {
                Some(eight) => digests.extend_from_slice(&eight[..few.len()]),
                None => digests.extend(few.iter().map(|data| alone(data.as_ref()))),
            }
        }
    }
    digests
}

fn double_sha2_256(data: &[u8]) -> Multihash<64> {
    let twice = sha2_256(sha2_256(data).as_ref());
    Multihash::wrap(DOUBLE_SHA2_256, twice.as_ref()).expect("32 bytes fit into a multihash")
}

/// The multicodec of `dbl-sha2-256`.
const DOUBLE_SHA2_256: u64 = 0x56;

/// The maximum number of bytes of content that a CID can contain itself.
pub const INLINE_MAX: usize = 64;

/// How many blocks of the same length [`Naming::cids`] should get at a time to be fastest on this machine.
#[must_use]
pub fn together() -> usize {
    if lanes::is_faster() { lanes::LANES } else { 1 }
}

/// How the CID of a block is made.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Naming {
    /// Blocks of at most this many bytes, up to [`INLINE_MAX`], are contained in their CIDs and stored nowhere else.
    pub inline: Option<usize>,
    /// Whether CIDs have version 1 instead of 0.
    pub version_1: bool,
    /// The hash function.
    pub hash: HashFunction,
}

impl Naming {
    /// Computes the CID of a block with this codec. Only dag-pb blocks can have version 0.
    #[must_use]
    pub fn cid(self, codec: u64, data: &[u8]) -> Cid {
        self.inlined(codec, data).unwrap_or_else(|| self.hashed(codec, self.hash.digest(data)))
    }

    /// As [`cid`](Self::cid), for many blocks. Blocks of the same length are hashed faster together.
    #[must_use]
    pub fn cids(self, codec: u64, blocks: &[impl AsRef<[u8]>]) -> Vec<Cid> {
        if self.hash != HashFunction::Sha2_256 {
            return blocks.iter().map(|data| self.cid(codec, data.as_ref())).collect();
        }
        let named = |(data, digest): (_, [u8; 32])| {
            let hash = || Multihash::wrap(0x12, &digest).expect("32 bytes fit into a multihash");
            self.inlined(codec, AsRef::as_ref(data)).unwrap_or_else(|| self.hashed(codec, hash()))
        };
        blocks.iter().zip(each_sha2_256(blocks)).map(named).collect()
    }

    fn inlined(self, codec: u64, data: &[u8]) -> Option<Cid> {
        let itself = self.inline.filter(|most| data.len() <= *most).and_then(|_| Multihash::wrap(0x00, data).ok())?;
        Some(Cid::new_v1(codec, itself))
    }

    fn hashed(self, codec: u64, hash: Multihash<64>) -> Cid {
        if !self.version_1
            && codec == crate::DAG_PB
            && let Ok(cid) = Cid::new_v0(hash)
        {
            return cid;
        }
        Cid::new_v1(codec, hash)
    }
}

/// The CID of these bytes, with the version, codec and hash function of another CID. `None` if the hash function is not
/// known.
pub(crate) fn named_as(cid: &Cid, data: &[u8]) -> Option<Cid> {
    let hash = match cid.hash().code() {
        0x00 => Multihash::wrap(0x00, data).ok()?,
        0x12 => HashFunction::Sha2_256.digest(data),
        DOUBLE_SHA2_256 => double_sha2_256(data),
        code => Code::try_from(code).ok()?.digest(data),
    };
    Cid::new(cid.version(), cid.codec(), hash).ok()
}

/// How many blocks match their CIDs, up to the first that does not. This can be faster than [`verify`] for each.
#[must_use]
pub fn count_valid(blocks: &[crate::Block]) -> usize {
    let is_default = |block: &&crate::Block| block.cid.hash().code() == 0x12;
    let data: Vec<_> = blocks.iter().filter(is_default).map(|block| &block.data).collect();
    let mut digests = each_sha2_256(&data).into_iter();
    let is_valid = |block: &&crate::Block| match is_default(block) {
        true => digests.next().is_some_and(|digest| digest == block.cid.hash().digest()),
        false => verify(&block.cid, &block.data),
    };
    blocks.iter().take_while(is_valid).count()
}

/// Whether unrelated content has this block in common: the empty block, or an empty directory, file, CBOR map or JSON object.
#[must_use]
pub fn is_common(cid: &Cid) -> bool {
    const BLOCKS: [&[u8]; 5] = [b"", b"\x0a\x02\x08\x01", b"\x0a\x04\x08\x02\x18\x00", b"\xa0", b"{}"];
    BLOCKS.iter().any(|block| verify(cid, block))
}

/// Whether a CID has the whole digest of a known function. One that contains its data has none.
pub(crate) fn can_verify(cid: &Cid) -> bool {
    let size = match cid.hash().code() {
        0x00 => None,
        DOUBLE_SHA2_256 => Some(32),
        code => Code::try_from(code).ok().map(|code| code.digest(&[]).size()),
    };
    size == Some(cid.hash().size())
}

/// Whether these bytes match the CID. Returns `false` if the hash function is not known.
#[must_use]
pub fn verify(cid: &Cid, data: &[u8]) -> bool {
    let hash = cid.hash();
    match hash.code() {
        0x00 => hash.digest() == data,
        0x12 => hash.digest() == sha2_256(data).as_ref(),
        DOUBLE_SHA2_256 => hash.digest() == double_sha2_256(data).digest(),
        code => Code::try_from(code).is_ok_and(|code| code.digest(data).digest() == hash.digest()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// All lengths around the block size of SHA2-256, and a mix of lengths.
    #[test]
    fn batch_hashing_gives_the_same_cids_as_single_hashing() {
        let bytes: Vec<u8> = (0..1_000_u32).map(|at| (at % 251) as u8).collect();
        let mut blocks: Vec<&[u8]> = Vec::new();
        for length in (0..=130).chain([500, 501]) {
            blocks.extend((0..1 + length % 11).map(|at| &bytes[at * 7..][..length]));
        }

        for inline in [None, Some(40)] {
            for hash in [HashFunction::Sha2_256, HashFunction::Blake3] {
                let naming = Naming { inline, hash, ..Naming::default() };
                let alone: Vec<Cid> = blocks.iter().map(|data| naming.cid(crate::DAG_PB, data)).collect();
                assert!(naming.cids(crate::DAG_PB, &blocks) == alone, "{naming:?}");
            }
        }
    }
}
