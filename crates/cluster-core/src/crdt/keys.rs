//! The layout of the replica on disk. Numbers have 8 bytes, big-endian. S is the byte of a set: 1 for the pins, 2 for
//! the records of the cluster.
//!
//! ```text
//! crdt_pins    sort key of a CID         → its living additions; see `set/row.rs`
//! crdt_log     S "u" position            → an update, and when it was logged; see `set/log.rs`
//!              S "n" author number       → its position, and the hash of the update before it
//! crdt_meta    "version"                 → 4; 0 while everything is being removed or imported
//!              "conversion"              → how far the conversion of an earlier layout is; see `migration.rs`
//!              "stopped"                 → why this replica must not be used; see `Halt`
//!              "count", "digest"         → the number of pins, and their digest
//!              "a" placement             → how many pins have it; see `pinset/totals.rs`
//!              S "h"                     → the height, the checksums and the size of the log
//!              S "t" author              → the last update of this author that is applied
//!              S "c" author              → the context: its dots that were seen here
//!              S "m", S "g", S "s" author → a merge: its position, and the progress and the context of its source
//!              2 "e" key                 → the living additions of a record
//!              "promised" number CID     → a change of an earlier build: 1 and the pin, or 0: unpinned
//!              "m" peer ID, "left"       → removed members, and when this peer last left by itself
//!              "tracked"                 → empty: the index of the tracker belongs to this pinset
//!
//! The bridge:
//! crdt_meta    "bridge"                  → its state; see `bridge/mod.rs`
//!              "r" peer ID, "r"          → the peers that need it; see `bridge/roster.rs`
//!              "h" CID                   → the height of this head
//!              "w" CID                   → this block is wanted: the height and the CID of the head above it
//!              "z" CID                   → empty: this seal of an earlier version is not applied yet
//!              "dirty"                   → empty: blocks may be missing below the heads
//! crdt_index   multihash of a node       → its number, and the byte 1
//! crdt_nodes   number                    → multihash
//! crdt_blocks  number                    → block; see `bridge/blocks.rs`
//! crdt_tombs   multihash, sort key       → this node's element was removed before the node arrived
//! crdt_shown   sort key of a CID         → its living elements in the DAG; see `bridge/shown.rs`
//!              0 number                  → sort keys whose elements may be out of date
//!              0, 255, sort key          → empty: the DAG shows this pin with its former holders
//! ```

use cluster_types::store::Table;

/// The version of this layout.
pub const VERSION: u8 = 4;
/// The version while everything is being removed or imported: if that is interrupted, the remains are not a valid
/// replica.
pub const VERSION_REMOVING: u8 = 0;
/// The tables that only the bridge uses.
pub const BRIDGE_TABLES: [Table; 5] =
    [Table::CrdtIndex, Table::CrdtNodes, Table::CrdtBlocks, Table::CrdtTombs, Table::CrdtShown];

/// The key of the version.
pub const KEY_VERSION: &[u8] = b"version";
/// The key of the mark that blocks may be missing.
pub const KEY_DIRTY: &[u8] = b"dirty";
/// The first byte of the key of a note about a member.
pub const PREFIX_MEMBER: &[u8] = b"m";
/// The key of the time at which this peer last left the cluster by itself.
pub const KEY_LEFT: &[u8] = b"left";
/// How the key of a change begins whose group is still open.
pub const PREFIX_PROMISED: &[u8] = b"promised";

pub(super) const KEY_MIGRATION: &[u8] = b"conversion";
pub(super) const KEY_HALTED: &[u8] = b"stopped";
pub(super) const KEY_COUNT: &[u8] = b"count";
pub(super) const KEY_DIGEST: &[u8] = b"digest";
pub(super) const KEY_BRIDGE: &[u8] = b"bridge";
pub(super) const PREFIX_PLACEMENT: &[u8] = b"a";
pub(super) const PREFIX_HEAD: &[u8] = b"h";
pub(super) const PREFIX_WANTED: &[u8] = b"w";
pub(super) const PREFIX_SEAL: &[u8] = b"z";
pub(super) const PREFIX_ROSTER: &[u8] = b"r";

/// The second byte of the keys of a set.
pub(super) mod part {
    pub(in crate::crdt) const HEAD: u8 = b'h';
    pub(in crate::crdt) const TIP: u8 = b't';
    pub(in crate::crdt) const CONTEXT: u8 = b'c';
    pub(in crate::crdt) const MERGE: u8 = b'm';
    pub(in crate::crdt) const SOURCE_PROGRESS: u8 = b'g';
    pub(in crate::crdt) const SOURCE_CONTEXT: u8 = b's';
    pub(in crate::crdt) const UPDATE: u8 = b'u';
    pub(in crate::crdt) const NUMBER: u8 = b'n';
}
