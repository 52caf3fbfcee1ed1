//! Checks blocks with all hash functions that Kubo accepts. These are more than new content can have here.

use cluster_types::Cid;
use dag::hash::{HashFunction, Naming};
use ring::digest::SHA1_FOR_LEGACY_USE_ONLY;
use shake::digest::ExtendableOutput;

/// Whether bytes match their CID, whose hash can be shortened. `None` if the function is not known.
pub(super) fn matches(cid: &Cid, data: &[u8]) -> Option<bool> {
    if dag::hash::verify(cid, data) {
        return Some(true);
    }
    let expected = cid.hash().digest();
    let mut hash = vec![0; expected.len()];
    // The codes of BLAKE2 count the bytes of its output.
    match cid.hash().code() {
        0x11 => hash = ring::digest::digest(&SHA1_FOR_LEGACY_USE_ONLY, data).as_ref().into(),
        0x19 => shake::Shake256::digest_xof(data, &mut hash),
        0x1e => blake3::Hasher::new().update(data).finalize_xof().fill(&mut hash),
        code @ 0xb201..=0xb240 => {
            hash = blake2b_simd::Params::new().hash_length(code as usize - 0xb200).hash(data).as_bytes().into()
        }
        code @ 0xb241..=0xb260 => {
            hash = blake2s_simd::Params::new().hash_length(code as usize - 0xb240).hash(data).as_bytes().into()
        }
        _ => {
            hash =
                Naming { hash: HashFunction::of(cid)?, ..Naming::default() }.cid(dag::RAW, data).hash().digest().into()
        }
    }
    Some(hash.starts_with(expected))
}
