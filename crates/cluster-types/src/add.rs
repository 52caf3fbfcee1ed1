//! Adding content: the parameters of a client, and the lines that it gets back.

use crate::{Cid, PeerId, PinOptions};
use serde::{Deserialize, Serialize};

/// The shape of a file's tree.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum AddLayout {
    /// All leaves at the same depth.
    #[default]
    Balanced,
    /// Leaves near the root first, for streaming.
    Trickle,
}

/// The format of an add's body.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum AddFormat {
    /// Files and directories.
    #[default]
    Unixfs,
    /// One CAR file.
    Car,
}

/// The parameters of an add, as the query of `POST /add` has them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AddParams {
    /// Options of the pin that the add creates.
    pub pin: PinOptions,
    /// Put all blocks at this peer only, then pin.
    pub local: bool,
    /// Shape of the trees of files.
    pub layout: AddLayout,
    /// How files are cut into blocks: `size-N`, `rabin…`, `buzhash`. Empty: `size-262144`.
    pub chunker: String,
    /// Whether leaves are raw blocks. `None`: only if `cid_version` is above 0.
    pub raw_leaves: Option<bool>,
    /// Add hidden files too. Only clients use this.
    pub hidden: bool,
    /// Wrap everything in one directory.
    pub wrap: bool,
    /// Split the DAG into shards.
    pub shard: bool,
    /// Emit progress lines.
    pub progress: bool,
    /// Version of the CIDs.
    pub cid_version: u64,
    /// Name of the hash function. Empty: `sha2-256`.
    pub hash: String,
    /// Send each line at once (the default), or all of them as one array at the end.
    pub stream_channels: bool,
    /// Refer to files in place instead of storing their bytes.
    pub nocopy: bool,
    /// Store the blocks, but pin nothing.
    pub no_pin: bool,
    /// Format of the body.
    pub format: AddFormat,
    /// Further parameters, which Kubo's `add` has.
    pub beyond: AddBeyond,
}

/// Parameters of an add that the reference does not have. They are named as in Kubo.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct AddBeyond {
    /// Blocks of up to this many bytes are inlined into their CIDs. `None`: no inlining.
    pub inline: Option<usize>,
    /// The maximum number of links in a node of a file. `None`: 174.
    pub file_links_max: Option<usize>,
    /// A directory with more entries than this is split into shards, whatever its size in bytes.
    pub directory_links_max: Option<usize>,
    /// The maximum number of links in a node of a directory that is split into shards. `None`: 256.
    pub hamt_fanout: Option<u64>,
    /// Mode (permissions) of every file and directory.
    pub mode: Option<u32>,
    /// Modification time of every entry: seconds since 1970, and nanoseconds.
    pub mtime: Option<(i64, u32)>,
    /// Keep the modes that come with the entries.
    pub preserve_mode: bool,
    /// Keep the modification times that come with the entries.
    pub preserve_mtime: bool,
    /// Leave out directories without entries, except a single one at the top.
    pub skip_empty_directories: bool,
}

impl AddBeyond {
    /// Whether entries have a mode or a modification time.
    #[must_use]
    pub fn has_attributes(&self) -> bool {
        self.mode.is_some() || self.mtime.is_some() || self.preserve_mode || self.preserve_mtime
    }
}

impl Default for AddParams {
    fn default() -> Self {
        Self {
            pin: PinOptions::default(),
            local: false,
            layout: AddLayout::default(),
            chunker: String::new(),
            raw_leaves: None,
            hidden: false,
            wrap: false,
            shard: false,
            progress: false,
            cid_version: 0,
            hash: String::new(),
            stream_channels: true,
            nocopy: false,
            no_pin: false,
            format: AddFormat::default(),
            beyond: AddBeyond::default(),
        }
    }
}

fn is_zero(number: &u64) -> bool {
    *number == 0
}

/// One line of an add's response: a finished entry, or progress within one.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Added {
    /// Path of the entry.
    pub name: String,
    /// CID of the entry. `None` on progress lines.
    pub cid: Option<Cid>,
    /// Bytes of the entry that were read so far, on progress lines.
    #[serde(skip_serializing_if = "is_zero")]
    pub bytes: u64,
    /// Size of its whole DAG in bytes.
    #[serde(skip_serializing_if = "is_zero")]
    pub size: u64,
    /// Peers that got its blocks.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub allocations: Vec<PeerId>,
}
