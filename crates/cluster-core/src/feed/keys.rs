//! The layout of the table `feed`. Numbers have 8 bytes, big-endian.
//!
//! ```text
//! "H"                      → digest of the pinset │ number of the outbox's next row │ version of the indexes, or 0
//! "B"                      → how far the indexes are built; missing when they are complete
//! "o" + number             → entries that wait for the log
//! "L"                      → ID of the log │ number of its first event │ number of its next event
//! "e" + last event number  → nanoseconds since 1970 │ entries
//! "C"                      → number of the first event whose pin has not been checked
//! "w" + CID                → what was reported about the copies of this pin
//! "m" + peer ID            → what was reported about this peer
//! "T"                      → number of the trash's first entry │ number of its next one │ its bytes
//! "G"                      → seconds since 1970, up to which the trash can lack removals
//! "t" + inverted number    → nanoseconds since 1970 │ the entry of a removal
//! "u" + hash of a CID + hash of an owner  → number of the latest removal of this request
//! "v" + hash of a user + inverted number  → nothing
//! "q" + CID                → bytes of the content │ 1 if that is all of it, else 0 │ its users and uploaders
//! "p" + CID                → nothing: its size is not complete
//! "Q" + owner              → pins │ bytes │ pins whose size is not complete
//! "R"                      → nothing: the rows "q" cover the whole pinset
//! "f" + copies + CID       → nothing: it is for every peer, and one of its requests asks for so many copies
//! "F"                      → nothing: the rows "f" cover the whole pinset
//!
//! entry:  type │ ID, 12 bytes │ CID, peer ID, name and detail, each after its length in one byte
//!         │ if the type has the bit 0x80: user, owner and removed request, each after its length as a varint
//! ```

/// The state of the hook.
pub const HEAD: &[u8] = b"H";
/// The progress of the indexes.
pub const BUILD: &[u8] = b"B";
/// The prefix of the outbox.
pub const OUTBOX: &[u8] = b"o";
/// The bounds of the log.
pub const LOG: &[u8] = b"L";
/// The prefix of the log.
pub const EVENTS: &[u8] = b"e";
/// The position of the checks in the log.
pub const CHECKED: &[u8] = b"C";
/// The prefix of watched pins.
pub const WATCHED: &[u8] = b"w";
/// The prefix of peers.
pub const MEMBERS: &[u8] = b"m";

/// The mark that the usage was counted.
pub const COUNTED: &[u8] = b"R";
/// The prefix of the CIDs that count for users.
pub const CHARGES: &[u8] = b"q";
/// The prefix of those whose size is not complete.
pub const UNSIZED: &[u8] = b"p";
pub(crate) const MINIMUMS: &[u8] = b"f";
pub(crate) const MINIMUMS_FILLED: &[u8] = b"F";
pub(super) const USAGE: &[u8] = b"Q";
pub(super) const TRASH: &[u8] = b"T";
pub(super) const TRASH_GAP: &[u8] = b"G";
pub(super) const REMOVALS: &[u8] = b"t";
pub(super) const REMOVALS_BY_CID: &[u8] = b"u";
pub(super) const REMOVALS_BY_USER: &[u8] = b"v";

pub(super) fn numbered(prefix: &[u8], number: u64) -> Vec<u8> {
    [prefix, &number.to_be_bytes()].concat()
}

/// The number at the end of a key or a value; 0 if there is none.
#[must_use]
pub fn number_in(bytes: &[u8]) -> u64 {
    bytes.last_chunk().copied().map_or(0, u64::from_be_bytes)
}
