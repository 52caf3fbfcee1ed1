//! Reads UnixFS: paths, directories, and ranges of files. Each reader is a state machine that reports which
//! block it needs, and gets this block from the caller. So it does not matter where blocks come from.

use crate::hamt::{self, Width};
use crate::links::{DAG_CBOR, DAG_JSON};
use crate::pb::{self, Attributes, Kind, Node, UnixFs};
use crate::transfer::{Scope, Want};
use crate::{DAG_PB, RAW};
use bytes::Bytes;
use cid::Cid;
use ipld_core::ipld::Ipld;
use std::collections::VecDeque;
use std::ops::Range;

/// The maximum number of levels below the root of a file or directory. No honest DAG has nearly as many.
const DEPTH_MAX: usize = 64;

/// How many blocks of a file can be known and not yet visited. This takes 16 MiB. Files have some hundred links in a
/// node, but nothing keeps a node of each level from having 40,000.
const WAITING_MAX: usize = 131_072;

/// The most children that a node of a sharded directory can have. In a valid one, fewer nodes without entries follow each
/// other.
const SHARDS_MAX: usize = 1_024;

/// Why something cannot be read.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ReadError {
    /// A block is not the UnixFS node that it should be.
    #[error("{0} is not a UnixFS node")]
    NotUnixFs(Cid),
    /// A directory has no entry with this name.
    #[error("no link named {name:?} under {parent}")]
    NoLink {
        /// The name.
        name: String,
        /// The node in which it was looked for.
        parent: Cid,
    },
    /// The content of a file was requested, but this is a directory.
    #[error("{0} is a directory")]
    IsDirectory(Cid),
    /// The entries of a directory were requested, but this is not one.
    #[error("{0} is not a directory")]
    NotADirectory(Cid),
    /// A block is not the dag-cbor or dag-json data that its CID declares.
    #[error("{0} is not valid data for its codec")]
    NotData(Cid),
    /// A path ends at a value inside a block.
    #[error("the path ends within the data of {0}: only paths to whole blocks can be resolved")]
    WithinBlock(Cid),
    /// The DAG is nested deeper than this crate reads.
    #[error("the DAG below {0} is nested too deep, or has too many links")]
    TooDeep(Cid),
    /// A few such nodes could keep a list busy forever.
    #[error("the sharded directory is invalid: it has too many nodes without entries at {0}")]
    TooManyShards(Cid),
}

/// The kind of a node.
#[derive(Debug, Clone)]
pub enum Content {
    /// A file. Its content is in this block or below it.
    File {
        /// The size of the whole file, in bytes.
        size: u64,
    },
    /// A directory. Its entries are in this block or, if it is large, also below it.
    Directory,
    /// A symbolic link, with its target.
    Symlink(Bytes),
    /// Data that is not part of a file system.
    Data,
}

/// Returns what a block is.
///
/// # Errors
/// When it is a dag-pb block, but not a UnixFS node.
pub fn content_of(cid: &Cid, block: &Bytes) -> Result<Content, ReadError> {
    describe(cid, block).map(|(content, _)| content)
}

/// Returns what a block is, with its mode and modification time.
///
/// # Errors
/// When it is a dag-pb block, but not a UnixFS node.
pub fn describe(cid: &Cid, block: &Bytes) -> Result<(Content, Attributes), ReadError> {
    match cid.codec() {
        RAW => return Ok((Content::File { size: block.len() as u64 }, Attributes::NONE)),
        DAG_PB => {}
        _ => return Ok((Content::Data, Attributes::NONE)),
    }
    let (_, unixfs) = open(cid, block)?;
    let content = match unixfs.kind {
        Kind::Raw | Kind::File => Content::File { size: size_of(&unixfs) },
        Kind::Directory | Kind::Shard => Content::Directory,
        Kind::Symlink => Content::Symlink(unixfs.data),
    };
    Ok((content, unixfs.attributes))
}

fn open(cid: &Cid, block: &Bytes) -> Result<(Node, UnixFs), ReadError> {
    let node = if cid.codec() == DAG_PB { Node::decode_for_reading(block).ok() } else { None };
    let read = node.and_then(|node| UnixFs::decode(&node.data).ok().map(|unixfs| (node, unixfs)));
    read.ok_or(ReadError::NotUnixFs(*cid))
}

fn size_of(unixfs: &UnixFs) -> u64 {
    unixfs.file_size.unwrap_or(unixfs.data.len() as u64)
}

/// Follows a path from a root: names in directories, and keys in dag-cbor and dag-json data.
#[derive(Debug)]
pub struct Resolve {
    here: Cid,
    rest: VecDeque<String>,
    /// The CIDs on the path so far, the root first.
    passed: Vec<Cid>,
    /// How many levels of a large directory's trie were passed in search of the next name.
    level: u32,
}

impl Resolve {
    /// Starts at the root. Empty segments of the path are skipped.
    #[must_use]
    pub fn new(root: Cid, path: &str) -> Self {
        let rest = path.split('/').filter(|name| !name.is_empty()).map(str::to_owned).collect();
        Self { here: root, rest, passed: vec![root], level: 0 }
    }

    /// Continues a path at this level of a large directory's trie.
    pub(crate) fn at_level(root: Cid, path: &str, level: u8) -> Self {
        Self { level: level.into(), ..Self::new(root, path) }
    }

    /// The rest of the path, with the block at its end.
    #[must_use]
    pub fn want(&self) -> Want {
        Want { cid: self.here, scope: Scope::path(&self.rest().join("/"), self.level) }
    }

    /// The block that is needed next, or `None` when the end of the path is reached. That end is [`here`](Self::here).
    #[must_use]
    pub fn need(&self) -> Option<Cid> {
        (!self.rest.is_empty()).then_some(self.here)
    }

    /// The CID that has been reached.
    #[must_use]
    pub fn here(&self) -> Cid {
        self.here
    }

    /// The root and the CID that each name led to. A large directory counts once.
    #[must_use]
    pub fn passed(&self) -> &[Cid] {
        &self.passed
    }

    /// The names that are not resolved. After [`ReadError::WithinBlock`], they lead to a value in the block
    /// [`here`](Self::here).
    #[must_use]
    pub fn rest(&self) -> Vec<String> {
        self.rest.iter().cloned().collect()
    }

    /// Supplies the block that was needed.
    ///
    /// # Errors
    /// When the path does not exist, or a block on it cannot be read.
    pub fn supply(&mut self, block: &Bytes) -> Result<(), ReadError> {
        if matches!(self.here.codec(), DAG_CBOR | DAG_JSON) {
            return self.follow_keys(block);
        }
        let Some(name) = self.rest.front().cloned() else { return Ok(()) };
        let missing = || ReadError::NoLink { name: name.clone(), parent: self.here };
        let data = pb::data_of(block).ok().filter(|_| self.here.codec() == DAG_PB).ok_or_else(missing)?;
        // As in Kubo: the links of a node without UnixFS data are followed by their names.
        let unixfs = UnixFs::decode(&data).unwrap_or_else(|_| UnixFs::new(Kind::Directory));
        let find = |wanted: &str| pb::link_named(block, wanted);
        let found = match unixfs.kind {
            Kind::Directory => find(&name),
            Kind::Shard => {
                let width = Width::of(&unixfs).ok_or(ReadError::NotUnixFs(self.here))?;
                let prefix = width.prefix(width.place(hamt::hash(&name), self.level).ok_or_else(missing)?);
                if let Some(below) = find(&prefix) {
                    (self.here, self.level) = (below, self.level + 1);
                    return Ok(());
                }
                find(&(prefix + &name))
            }
            Kind::File | Kind::Raw | Kind::Symlink => None,
        };
        let found = found.ok_or_else(missing)?;
        self.rest.pop_front();
        self.arrive(found);
        Ok(())
    }

    fn arrive(&mut self, at: Cid) {
        (self.here, self.level) = (at, 0);
        self.passed.push(at);
    }

    /// Follows keys and list indexes inside a block of data, up to the next link.
    fn follow_keys(&mut self, block: &Bytes) -> Result<(), ReadError> {
        let parent = self.here;
        let read = match parent.codec() {
            DAG_JSON => serde_ipld_dagjson::from_slice(block).ok(),
            _ => serde_ipld_dagcbor::from_slice(block).ok(),
        };
        let mut value: Ipld = read.ok_or(ReadError::NotData(parent))?;
        for (at, name) in self.rest.iter().enumerate() {
            value = crate::data::child(value, name).ok_or_else(|| ReadError::NoLink { name: name.clone(), parent })?;
            if let Ipld::Link(cid) = value {
                self.rest.drain(..=at);
                self.arrive(cid);
                return Ok(());
            }
        }
        Err(ReadError::WithinBlock(parent))
    }
}

/// An entry of a directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListedEntry {
    /// Its name.
    pub name: String,
    /// The stored name, if it is not UTF-8. Then `name` has replacement characters.
    pub raw_name: Option<Vec<u8>>,
    /// Its CID.
    pub cid: Cid,
    /// The size of all its blocks together, in bytes.
    pub tsize: u64,
}

/// Lists a directory.
#[derive(Debug)]
pub struct List {
    waiting: Vec<(Cid, usize)>,
    /// The number of blocks since the last entry.
    empty_blocks: usize,
}

impl List {
    /// Starts to list the directory with this root.
    #[must_use]
    pub fn new(root: Cid) -> Self {
        Self { waiting: vec![(root, 0)], empty_blocks: 0 }
    }

    /// The block that is needed next, or `None` at the end.
    #[must_use]
    pub fn need(&self) -> Option<Cid> {
        self.waiting.last().map(|(cid, _)| *cid)
    }

    /// What the list knows that it still needs, in order.
    pub fn wants(&self) -> impl Iterator<Item = Want> {
        self.waiting.iter().rev().map(|(cid, _)| Want { cid: *cid, scope: Scope::Entries })
    }

    /// Supplies the block that was needed, and returns the entries in it.
    ///
    /// # Errors
    /// When the block is not a directory or a part of one, or a sharded directory is invalid.
    pub fn supply(&mut self, block: &Bytes) -> Result<Vec<ListedEntry>, ReadError> {
        let Some(cid) = self.need() else { return Ok(Vec::new()) };
        let others = self.waiting.len() - 1;
        let entries = self.step(block)?;
        self.empty_blocks = if entries.is_empty() { self.empty_blocks + 1 } else { 0 };
        if self.empty_blocks >= SHARDS_MAX || self.waiting.len() - others > SHARDS_MAX {
            return Err(ReadError::TooManyShards(cid));
        }
        Ok(entries)
    }

    /// As [`supply`](Self::supply), without its limits. Both sides of a transfer must take this step alike.
    pub(crate) fn step(&mut self, block: &Bytes) -> Result<Vec<ListedEntry>, ReadError> {
        let Some((cid, depth)) = self.waiting.pop() else { return Ok(Vec::new()) };
        let (node, unixfs) = open(&cid, block).map_err(|_| ReadError::NotADirectory(cid))?;
        let entry = |name: &str, link: &crate::pb::Link, raw: &[u8]| ListedEntry {
            name: name.to_owned(),
            raw_name: (raw != name.as_bytes()).then(|| raw.to_vec()),
            cid: link.cid,
            tsize: link.tsize,
        };
        let links = node.links.iter().zip(crate::pb::raw_names(block));
        match unixfs.kind {
            Kind::Directory => Ok(links.map(|(link, raw)| entry(&link.name, link, raw)).collect()),
            Kind::Shard if depth > DEPTH_MAX => Err(ReadError::TooDeep(cid)),
            Kind::Shard => {
                let prefix = Width::of(&unixfs).ok_or(ReadError::NotUnixFs(cid))?.prefix_len();
                let mut entries = Vec::new();
                let mut below = Vec::new();
                for (link, raw) in links {
                    match link.name.get(prefix..) {
                        Some("") => below.push((link.cid, depth + 1)),
                        Some(name) => entries.push(entry(name, link, raw.get(prefix..).unwrap_or_default())),
                        None => return Err(ReadError::NotUnixFs(cid)),
                    }
                }
                self.waiting.extend(below.into_iter().rev());
                Ok(entries)
            }
            Kind::File | Kind::Raw | Kind::Symlink => Err(ReadError::NotADirectory(cid)),
        }
    }
}

/// Reads a range of a file, in order.
#[derive(Debug)]
pub struct FileReader {
    range: Range<u64>,
    /// The blocks to visit. The next one is the last.
    waiting: Vec<Piece>,
}

/// A block of a file.
#[derive(Debug, Clone, Copy)]
struct Piece {
    cid: Cid,
    /// The position of its first byte in the file.
    start: u64,
    /// The number of its bytes, as its parent declares it. `None` for the root.
    size: Option<u64>,
    depth: usize,
}

impl FileReader {
    /// Starts to read this range of bytes. A range can reach beyond the end of the file: the reader stops there.
    #[must_use]
    pub fn new(root: Cid, range: Range<u64>) -> Self {
        Self { range, waiting: vec![Piece { cid: root, start: 0, size: None, depth: 0 }] }
    }

    /// The block that is needed next, or `None` at the end.
    #[must_use]
    pub fn need(&self) -> Option<Cid> {
        self.waiting.last().map(|piece| piece.cid)
    }

    /// What the reader knows that it still needs, in order.
    pub fn wants(&self) -> impl Iterator<Item = Want> {
        self.waiting.iter().rev().map(|Piece { cid, start, .. }| {
            let range = self.range.start.saturating_sub(*start)..self.range.end.saturating_sub(*start);
            Want { cid: *cid, scope: Scope::Bytes(range) }
        })
    }

    /// Supplies the block that was needed, and returns those of its bytes that are in the range.
    ///
    /// # Errors
    /// When the block is not a part of a file.
    pub fn supply(&mut self, block: &Bytes) -> Result<Bytes, ReadError> {
        let Some(Piece { cid, start, size, depth }) = self.waiting.pop() else { return Ok(Bytes::new()) };
        // Otherwise the bytes of one piece would overlap those of the next.
        let as_promised = |bytes: u64| size.is_none_or(|size| size == bytes);
        if cid.codec() == RAW {
            return if as_promised(block.len() as u64) {
                Ok(self.cut(start, block))
            } else {
                Err(ReadError::NotUnixFs(cid))
            };
        }
        let (node, unixfs) = open(&cid, block)?;
        if !matches!(unixfs.kind, Kind::File | Kind::Raw) {
            return Err(ReadError::IsDirectory(cid));
        }
        if depth > DEPTH_MAX || self.waiting.len() > WAITING_MAX {
            return Err(ReadError::TooDeep(cid));
        }
        let own = unixfs.data.len() as u64;
        let total = unixfs.block_sizes.iter().fold(own, |total, size| total.saturating_add(*size));
        if node.links.len() != unixfs.block_sizes.len() || !as_promised(total) {
            return Err(ReadError::NotUnixFs(cid));
        }
        let mut at = start.saturating_add(own);
        let mut below = Vec::new();
        for (link, size) in node.links.iter().zip(&unixfs.block_sizes) {
            let end = at.saturating_add(*size);
            // Links without bytes are skipped, because a few blocks can lead to a huge number of them.
            if *size > 0 && at < self.range.end && end > self.range.start {
                below.push(Piece { cid: link.cid, start: at, size: Some(*size), depth: depth + 1 });
            }
            at = end;
        }
        self.waiting.extend(below.into_iter().rev());
        Ok(self.cut(start, &unixfs.data))
    }

    /// Returns the part of these bytes that is in the range. Their position in the file is `start`.
    fn cut(&self, start: u64, bytes: &Bytes) -> Bytes {
        let length = bytes.len() as u64;
        let from = self.range.start.saturating_sub(start).min(length);
        let to = self.range.end.saturating_sub(start).min(length);
        if from < to { bytes.slice(from as usize..to as usize) } else { Bytes::new() }
    }
}
