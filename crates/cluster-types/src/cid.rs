//! Content identifiers (CIDs): their text form in the REST API, and the key by which stores sort them.

use data_encoding::BASE32_NOPAD;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::borrow::Cow;
use std::cell::RefCell;
use std::fmt;
use std::str::FromStr;

/// A content identifier, like [`cid::Cid`]. Its text form (also in JSON) is that of the REST API, whatever base it was
/// read in: base58 `Qm…` for version 0, and lower-case base32 `b…` for version 1.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Cid(pub ::cid::Cid);

impl Cid {
    /// The `bafy…` form of a `Qm…` CID, or the reverse. Other CIDs have only one form.
    #[must_use]
    pub fn other_version(self) -> Option<Self> {
        let version_0 = Self(::cid::Cid::new_v0(*self.hash()).ok().filter(|cid| cid.codec() == self.codec())?);
        if self == version_0 { self.0.into_v1().ok().map(Self) } else { Some(version_0) }
    }

    /// Whether it has the codec `raw`, whose blocks have no links.
    #[must_use]
    pub fn is_raw(&self) -> bool {
        self.codec() == 0x55
    }

    /// The CID of version 1 that has the same hash.
    #[must_use]
    pub fn with_codec(&self, codec: u64) -> Self {
        Self(::cid::Cid::new_v1(codec, *self.hash()))
    }

    /// Reads the binary form.
    ///
    /// # Errors
    /// When the bytes are not exactly one CID.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, CidError> {
        match read(bytes)? {
            (cid, []) => Ok(cid),
            _ => Err(CidError::Invalid("trailing bytes after the CID".into())),
        }
    }

    /// Reads the binary form at the beginning of these bytes, and returns the CID with the bytes after it.
    ///
    /// # Errors
    /// When the bytes do not begin with a CID.
    pub fn split_from(bytes: &[u8]) -> Result<(Self, &[u8]), CidError> {
        read(bytes)
    }

    /// The binary form. For version 0 this is the bare multihash.
    #[must_use]
    pub fn to_bytes(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(self.0.encoded_len());
        self.0.write_bytes(&mut bytes).expect("there is always room in a Vec");
        bytes
    }

    /// The key by which stores sort what belongs to this CID.
    ///
    /// Keys sort in the order of the reference's lists. That is the order of its datastore keys: upper-case base32 of
    /// the binary CID, in which the digits 2–7 come before A–Z. This key has the same groups of five bits, renumbered
    /// in that order and packed again. One byte replaces the front of a CID if it is a common one: otherwise nearly all
    /// keys would begin with the same bytes, and a store compares keys much faster if their first four bytes differ.
    #[must_use]
    pub fn sort_key(&self) -> Vec<u8> {
        // While it is written, a key has its first byte and up to five bytes of padding more.
        let mut key = Vec::with_capacity(self.0.encoded_len() + 6);
        self.write_sort_key(&mut key);
        key
    }

    /// Appends the [`sort_key`](Self::sort_key).
    pub fn write_sort_key(&self, out: &mut Vec<u8>) {
        let mut bytes = [0; CID_BYTES_MAX];
        match self.0.write_bytes(bytes.as_mut_slice()) {
            Ok(length) => write_sort_key(&bytes[..length], out),
            // Longer than any CID in use.
            Err(_) => write_sort_key(&self.to_bytes(), out),
        }
    }

    /// The CID that has this [`sort_key`](Self::sort_key).
    ///
    /// # Errors
    /// When the key does not contain exactly one CID.
    pub fn from_sort_key(key: &[u8]) -> Result<Self, CidError> {
        thread_local! {
            /// Lists read millions of keys, so that all of them reuse two buffers.
            static BUFFERS: RefCell<(Vec<u8>, Vec<u8>)> = const { RefCell::new((Vec::new(), Vec::new())) };
        }
        let invalid = || CidError::Invalid("not the key of a CID".into());
        let (&front, rest) = key.split_first().ok_or_else(invalid)?;
        BUFFERS.with_borrow_mut(|(groups, bytes)| {
            groups.clear();
            bytes.clear();
            if front % 2 == 0 {
                let front = usize::from(front / 2).checked_sub(1).and_then(|at| FRONTS.get(at)).ok_or_else(invalid)?;
                groups.extend_from_slice(&first_groups(front)[..front.len() - 1]);
            }
            groups.extend_from_slice(rest);
            shift_groups(groups, groups.len() * 8 / 5 * 5, 26, bytes);
            // A CID contains its own length. At most one byte of padding follows it.
            match read(bytes)? {
                (cid, [] | [_]) => Ok(cid),
                _ => Err(CidError::Invalid("trailing bytes after the key".into())),
            }
        })
    }

    /// The binary form in upper-case base32 without padding, as in the reference's datastore keys.
    #[must_use]
    pub fn to_key_text(&self) -> String {
        BASE32_NOPAD.encode(&self.to_bytes())
    }
}

/// Reads a CID, and returns it with the bytes after it.
fn read(bytes: &[u8]) -> Result<(Cid, &[u8]), CidError> {
    // Lists read millions of CIDs. Nearly all are of this form, which needs no decoding: version 1, a codec of one
    // byte, and SHA2-256 with a digest of 32 bytes.
    if let [1, codec @ ..0x80, 0x12, 0x20, rest @ ..] = bytes
        && let Some((digest, rest)) = rest.split_at_checked(32)
        && let Ok(hash) = ::cid::multihash::Multihash::wrap(0x12, digest)
    {
        return Ok((Cid(::cid::Cid::new_v1(u64::from(*codec), hash)), rest));
    }
    let mut rest = bytes;
    let cid = ::cid::Cid::read_bytes(&mut rest).map_err(|e| CidError::Invalid(e.to_string()))?;
    Ok((Cid(cid), rest))
}

/// The maximum number of bytes of a CID: version, codec, and a multihash of 64 bytes with its code and length.
const CID_BYTES_MAX: usize = 10 + 10 + 10 + 2 + 64;

/// The prefixes ("fronts") of common CIDs, in the order of the keys: version and codec, if the version is 1, then
/// SHA2-256 and the
/// length of its digest.
const FRONTS: [&[u8]; 4] = [&[1, 0x55, 0x12, 0x20], &[1, 0x70, 0x12, 0x20], &[1, 0x71, 0x12, 0x20], &[0x12, 0x20]];

/// Appends the key of a CID with these bytes. The first byte is even for a CID with a common front: 2 for the first of
/// [`FRONTS`], 4 for the second, and so on. It replaces all bytes that are the same in all these keys. Before other
/// keys there is an odd byte: twice the number of the common fronts that sort before them, plus 1. So no key begins
/// with the byte 0 or 255, and other rows can use those prefixes.
fn write_sort_key(cid: &[u8], out: &mut Vec<u8>) {
    let start = out.len();
    out.push(0);
    shift_groups(cid, cid.len() * 8, 6, out);
    out[start] = match FRONTS.iter().zip(1..).find(|(front, _)| cid.starts_with(front)) {
        Some((front, number)) => {
            // The last byte of the front shares a group with the digest.
            out.drain(start + 1..start + front.len());
            2 * number
        }
        None => 1 + FRONTS.iter().map(|front| 2 * u8::from(out[start + 1..] > first_groups(front)[..])).sum::<u8>(),
    };
}

/// The first groups of a CID with this front, shifted as in a key.
fn first_groups(front: &[u8]) -> [u8; 5] {
    let mut eight = [0; 8];
    eight[3..3 + front.len()].copy_from_slice(front);
    let [_, _, _, groups @ ..] = shift_eight(u64::from_be_bytes(eight), 6).to_be_bytes();
    groups
}

/// Adds `shift` (modulo 32) to each group of five bits among the first `bits` bits, and appends the result. The last
/// group is filled up with zero bits.
fn shift_groups(bytes: &[u8], bits: usize, shift: u8, out: &mut Vec<u8>) {
    let shifted = |[a, b, c, d, e]: [u8; 5]| {
        let [_, _, _, groups @ ..] = shift_eight(u64::from_be_bytes([0, 0, 0, a, b, c, d, e]), shift).to_be_bytes();
        groups
    };
    let (chunks, rest) = bytes.as_chunks::<5>();
    let start = out.len();
    out.resize(start + (chunks.len() + 1) * 5, 0);
    let (places, _) = out[start..].as_chunks_mut::<5>();
    for (place, chunk) in places.iter_mut().zip(chunks) {
        *place = shifted(*chunk);
    }
    let mut last = [0; 5];
    last[..rest.len()].copy_from_slice(rest);
    places[chunks.len()] = shifted(last);

    let bits = bits.div_ceil(5) * 5;
    out.truncate(start + bits.div_ceil(8));
    if !bits.is_multiple_of(8)
        && let Some(last) = out.last_mut()
    {
        *last &= 0xff << (8 - bits % 8);
    }
}

/// The same for eight groups at once. Even and odd groups are added separately, so that a carry falls into the gap
/// between two groups and changes nothing.
fn shift_eight(groups: u64, shift: u8) -> u64 {
    const EVEN: u64 = 0x07_c1f0_7c1f;
    const ODD: u64 = EVEN ^ 0xff_ffff_ffff;
    const ONES: u64 = 0x08_4210_8421;
    let by = ONES * u64::from(shift);
    (((groups & EVEN) + (by & EVEN)) & EVEN) | (((groups & ODD) + (by & ODD)) & ODD)
}

impl std::ops::Deref for Cid {
    type Target = ::cid::Cid;
    fn deref(&self) -> &::cid::Cid {
        &self.0
    }
}

impl From<::cid::Cid> for Cid {
    fn from(cid: ::cid::Cid) -> Self {
        Self(cid)
    }
}

impl FromStr for Cid {
    type Err = CidError;
    fn from_str(text: &str) -> Result<Self, CidError> {
        parse_text(text)
    }
}

/// The longest text that is read as a CID or a peer ID. The longest of them is shorter than this in any base. Decoding
/// base58 takes time that grows with the square of the length, so a long text would keep a core busy for minutes.
pub(crate) const TEXT_MAX: usize = 1024;

/// The usual length of the text form.
const TEXT_USUAL: usize = 64;

/// Reads the text form. Errors are worded as in the reference: the REST API shows them after `error decoding Cid: `.
fn parse_text(text: &str) -> Result<Cid, CidError> {
    if text.len() < 2 {
        return Err(CidError::TooShort);
    }
    let invalid = |fault: Cow<'_, str>| CidError::Invalid(fault.into_owned());
    // People paste paths and links, so the CID can follow `/ipfs/`.
    let text = text.split_once("/ipfs/").map_or(text, |(_, cid)| cid);
    if text.len() > TEXT_MAX {
        return Err(invalid(format!("too long ({} characters)", text.len()).into()));
    }
    let bytes = if ::cid::Version::is_v0_str(text) {
        bs58::decode(text).into_vec().ok()
    } else {
        multibase::decode(text).map(|(_, bytes)| bytes).ok()
    };
    let mut rest = bytes.as_deref().unwrap_or_default();
    match ::cid::Cid::read_bytes(&mut rest) {
        Ok(cid) if rest.is_empty() => Ok(Cid(cid)),
        Ok(_) => Err(invalid("trailing bytes in data buffer passed to cid Cast".into())),
        Err(_) => Err(invalid(fault_of(text))),
    }
}

/// Decodes a text in multibase. As Go does, it ignores leftover bits at the end of base32.
fn multibase_bytes(text: &str) -> Option<Vec<u8>> {
    let Some(base32) = text.strip_prefix('b') else { return multibase::decode(text).map(|(_, bytes)| bytes).ok() };
    let mut lenient = BASE32_NOPAD.specification();
    lenient.check_trailing_bits = false;
    let (lenient, text) = (lenient.encoding().ok()?, base32.to_ascii_uppercase());
    // Some lengths are not possible in base32: the text is cut to the next possible one.
    (0..3).find_map(|cut| lenient.decode(text.as_bytes().get(..text.len().checked_sub(cut)?)?).ok())
}

/// Describes what is wrong with a text that is not a CID.
fn fault_of(text: &str) -> Cow<'static, str> {
    let cut_short = "invalid cid: varints malformed, could not reach the end";
    let Some(bytes) = multibase_bytes(text) else { return "selected encoding not supported".into() };
    match unsigned_varint::decode::u64(&bytes) {
        Ok((1, _)) | Err(_) => cut_short.into(),
        Ok((version, _)) => format!("invalid cid: expected 1 as the cid version number, got: {version}").into(),
    }
}

impl fmt::Display for Cid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut text = Vec::with_capacity(TEXT_USUAL);
        self.write_text(&mut text);
        f.write_str(str::from_utf8(&text).map_err(|_| fmt::Error)?)
    }
}

impl fmt::Debug for Cid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Cid({})", self.0)
    }
}

impl Serialize for Cid {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut text = Vec::with_capacity(TEXT_USUAL);
        self.write_text(&mut text);
        serializer.serialize_str(str::from_utf8(&text).map_err(serde::ser::Error::custom)?)
    }
}

impl<'de> Deserialize<'de> for Cid {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = Cow::<str>::deserialize(deserializer)?;
        text.parse().map_err(serde::de::Error::custom)
    }
}

/// Why a text, or bytes, are not a CID.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum CidError {
    /// Fewer than two characters.
    #[error("invalid cid: cid too short")]
    TooShort,
    /// Anything else, as the text explains.
    #[error("invalid cid: {0}")]
    Invalid(String),
}

#[cfg(test)]
mod tests {
    use super::*;

    fn samples() -> Vec<Cid> {
        [
            "QmW3J3czdUzxRaaN31Gtu5T1U5br3t631b8AHdvxHdsHWg",
            "bafkreihdwdcefgh4dqkjv67uzcmw7ojee6xedzdetojuzjevtenxquvyku",
            "bafybeig2amll2rtp5mlb46cfprw4xbyyyio5hejq57jkw4atub2jcangim",
            "bafyreihdwdcefgh4dqkjv67uzcmw7ojee6xedzdetojuzjevtenxquvyku",
        ]
        .iter()
        .map(|t| t.parse().expect("sample"))
        .collect()
    }

    #[test]
    fn the_text_form_matches_the_cid_library() {
        for cid in samples() {
            assert_eq!(cid.to_string(), cid.0.to_string());
            assert_eq!(serde_json::to_string(&cid).expect("JSON"), format!("\"{}\"", cid.0));
        }
    }

    #[test]
    fn sort_keys_round_trip() {
        for cid in samples() {
            assert_eq!(Cid::from_sort_key(&cid.sort_key()).expect("key"), cid);
        }
    }

    /// Compares with shifting one group at a time.
    #[test]
    fn groups_are_shifted_independently_at_every_length() {
        let bytes: Vec<u8> = (0..90_u8).map(|i| i.wrapping_mul(167) ^ 0x5a).collect();
        let group = |bytes: &[u8], at: usize| {
            (0..5).fold(0_u8, |group, bit| {
                let at = at * 5 + bit;
                group << 1 | bytes.get(at / 8).map_or(0, |byte| byte >> (7 - at % 8) & 1)
            })
        };
        for length in 0..bytes.len() {
            for (bits, shift) in [(length * 8, 6), (length * 8 / 5 * 5, 26)] {
                let mut shifted = Vec::new();
                shift_groups(&bytes[..length], bits, shift, &mut shifted);

                assert_eq!(shifted.len(), (bits.div_ceil(5) * 5).div_ceil(8));
                for at in 0..bits.div_ceil(5) {
                    assert_eq!(
                        group(&shifted, at),
                        (group(&bytes[..length], at) + shift) & 31,
                        "{length} bytes, group {at}"
                    );
                }
            }
        }
    }

    #[test]
    fn sort_keys_order_as_the_text_of_the_reference_does() {
        let mut by_key = samples();
        by_key.sort_by_key(Cid::sort_key);

        let mut by_text = samples();
        by_text.sort_by_key(Cid::to_key_text);

        assert_eq!(by_key, by_text);
    }

    #[test]
    fn text_is_base58_for_version_0_and_base32_for_version_1() {
        for cid in samples() {
            assert_eq!(cid.to_string().parse::<Cid>().expect("round trip"), cid);
        }
        assert_eq!("x".parse::<Cid>(), Err(CidError::TooShort));
    }

    #[test]
    fn an_invalid_cid_is_rejected_with_the_message_of_the_reference() {
        for (text, words) in [
            ("bad", "invalid cid: invalid cid: expected 1 as the cid version number, got: 0"),
            ("zzzz", "invalid cid: invalid cid: expected 1 as the cid version number, got: 2"),
            ("Qm", "invalid cid: selected encoding not supported"),
            ("bafybad", "invalid cid: invalid cid: varints malformed, could not reach the end"),
        ] {
            assert_eq!(text.parse::<Cid>().expect_err(text).to_string(), words);
        }
    }

    /// Accepting such input would silently pin only the first of the two CIDs.
    #[test]
    fn two_concatenated_cids_are_rejected() {
        let cid = samples()[1];
        let two = multibase::encode(multibase::Base::Base32Lower, [cid.to_bytes(), cid.to_bytes()].concat());

        let error = two.parse::<Cid>().expect_err("refused").to_string();

        assert_eq!(error, "invalid cid: trailing bytes in data buffer passed to cid Cast");
        assert_eq!(format!("https://example.org/ipfs/{cid}").parse(), Ok(cid));
    }
}
