//! Builds a file from bytes that are pushed piece by piece. The file is cut into leaves, which are gathered under nodes
//! of at most 174 links by default. All leaves are at the same depth (Kubo's balanced layout), or ever deeper
//! (`trickle`). The memory that is needed depends only on the height of the tree.

use crate::chunk::Splitter;
use crate::hash::Naming;
use crate::leaf;
pub use crate::leaf::{Chunk, Leaf};
use crate::options::{Chunker, Layout};
use crate::pb::{Attributes, Kind, Link, Node, UnixFs};
use crate::trickle::Trickle;
use crate::{Block, DAG_PB};
use bytes::{Bytes, BytesMut};
use cid::Cid;

/// The default number of links in a node. As in Kubo: `helpers.DefaultLinksPerBlock`.
pub(crate) const LINKS_MAX: usize = 174;

/// How blocks are made from files.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Options {
    /// How files are cut into pieces.
    pub chunker: Chunker,
    /// Whether leaves are raw blocks instead of dag-pb nodes.
    pub raw_leaves: bool,
    /// The form of the CIDs.
    pub naming: Naming,
    /// How the leaves are arranged below the root.
    pub layout: Layout,
    /// The maximum number of links in a node: two or more. Default: 174.
    pub links_max: usize,
    /// The mode and the modification time that the root records. A raw leaf cannot record them: `raw_leaves` must be
    /// off if they are set.
    pub attributes: Attributes,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            chunker: Chunker::default(),
            raw_leaves: false,
            naming: Naming::default(),
            layout: Layout::default(),
            links_max: LINKS_MAX,
            attributes: Attributes::NONE,
        }
    }
}

/// The root of a finished file or of a part of it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FileRoot {
    /// Its CID.
    pub cid: Cid,
    /// The size of all its blocks together, in bytes.
    pub tsize: u64,
    /// The size of the content, in bytes.
    pub file_size: u64,
}

/// Builds a file.
#[derive(Debug)]
pub struct FileBuilder {
    options: Options,
    splitter: Splitter,
    /// The bytes of the next leaf. Before them, room is left for the header of its node.
    chunk: BytesMut,
    /// The size of that room. It is 0 for raw leaves, which have no header, and for files that are cut by content,
    /// whose bytes are copied once more anyway.
    room: usize,
    /// Whether a piece was cut already: then more pieces of full size are likely.
    begun: bool,
    tree: Tree,
}

/// The unfinished nodes above the leaves.
#[derive(Debug)]
enum Tree {
    Balanced(Balanced),
    Trickle(Trickle),
}

impl Tree {
    fn add(&mut self, leaf: FileRoot, naming: Naming, out: &mut dyn FnMut(Block)) {
        match self {
            Self::Balanced(tree) => tree.add(0, leaf, naming, out),
            Self::Trickle(tree) => tree.add(leaf, naming, out),
        }
    }
}

impl FileBuilder {
    /// Starts with an empty file.
    #[must_use]
    pub fn new(options: Options) -> Self {
        let tree = match options.layout {
            Layout::Balanced => Tree::Balanced(Balanced { levels: Vec::new(), links_max: options.links_max }),
            Layout::Trickle => Tree::Trickle(Trickle::new(options.links_max)),
        };
        let splitter = Splitter::new(options.chunker);
        let room = if options.raw_leaves || !splitter.is_by_size() { 0 } else { leaf::ROOM };
        Self { options, splitter, chunk: BytesMut::new(), room, begun: false, tree }
    }

    /// Adds bytes, and passes finished blocks to `out`.
    pub fn push(&mut self, mut bytes: &[u8], out: &mut dyn FnMut(Block)) {
        while let Some(chunk) = self.cut(&mut bytes) {
            self.add(chunk.into_leaf(), out);
        }
    }

    /// Takes bytes until a piece is complete, and returns it. `None` means that all bytes were taken and the piece is
    /// not complete yet. This is for callers that make leaves on several threads and then [`add`](Self::add) them. If
    /// files are cut by size, each byte is copied only once.
    pub fn cut(&mut self, bytes: &mut &[u8]) -> Option<Chunk> {
        loop {
            let piece = self.chunk.get(self.room..).unwrap_or_default();
            if let Some(end) = self.splitter.end(piece) {
                let end = self.room + end;
                // The whole buffer is taken if possible: it has room for what is written after the bytes.
                let whole = self.chunk.len() == end;
                let chunk = if whole { std::mem::take(&mut self.chunk) } else { self.chunk.split_to(end) };
                self.begun = true;
                return Some(self.chunk_of(chunk));
            }
            if bytes.is_empty() {
                return None;
            }
            self.begin_chunk(bytes.len());
            let free = self.room + self.splitter.most() - self.chunk.len();
            let (now, later) = bytes.split_at(free.min(bytes.len()));
            self.chunk.extend_from_slice(now);
            *bytes = later;
        }
    }

    /// Adds a leaf that was made from a [cut](Self::cut) piece. Leaves must be added in the order of their pieces, and
    /// all of them before [`finish`](Self::finish).
    pub fn add(&mut self, leaf: Leaf, out: &mut dyn FnMut(Block)) {
        out(leaf.block);
        self.tree.add(leaf.root, self.options.naming, out);
    }

    fn begin_chunk(&mut self, coming: usize) {
        if self.chunk.is_empty() {
            // For a small file, no more is allocated than it needs.
            let most = self.splitter.most();
            let bytes = if self.begun { most } else { most.min(coming) };
            self.chunk.reserve(self.room + bytes + leaf::TAIL);
            self.chunk.resize(self.room, 0);
        }
    }

    fn chunk_of(&self, bytes: BytesMut) -> Chunk {
        Chunk::new(bytes, self.room, &self.options)
    }

    /// Finishes the file. An empty file becomes a single empty leaf, or an empty root.
    pub fn finish(mut self, out: &mut dyn FnMut(Block)) -> FileRoot {
        let chunk = std::mem::take(&mut self.chunk);
        let only = matches!(&self.tree, Tree::Balanced(tree) if tree.is_empty());
        if only && self.options.attributes != Attributes::NONE {
            return self.only_leaf(&chunk[self.room.min(chunk.len())..], out);
        }
        if chunk.len() > self.room {
            self.add(self.chunk_of(chunk).into_leaf(), out);
        } else if only {
            self.add(self.chunk_of(BytesMut::zeroed(self.room)).into_leaf(), out);
        }
        let Options { naming, attributes, .. } = self.options;
        match self.tree {
            Tree::Balanced(tree) => tree.finish(naming, attributes, out),
            Tree::Trickle(tree) => tree.finish(naming, attributes, out),
        }
    }

    /// Makes a single leaf that is also the root and records attributes.
    fn only_leaf(&self, bytes: &[u8], out: &mut dyn FnMut(Block)) -> FileRoot {
        let file_size = bytes.len() as u64;
        let (data, attributes) = (Bytes::copy_from_slice(bytes), self.options.attributes);
        let unixfs = UnixFs { data, file_size: Some(file_size), attributes, ..UnixFs::new(Kind::File) };
        let data = Node { links: Vec::new(), data: unixfs.encode() }.encode();
        let (cid, tsize) = (self.options.naming.cid(DAG_PB, &data), data.len() as u64);
        out(Block { cid, data });
        FileRoot { cid, tsize, file_size }
    }
}

/// The unfinished nodes of a tree whose leaves are all at the same depth.
#[derive(Debug)]
struct Balanced {
    /// The children of the unfinished node of each level, beginning with the level above the leaves.
    levels: Vec<Vec<FileRoot>>,
    links_max: usize,
}

impl Balanced {
    fn is_empty(&self) -> bool {
        self.levels.is_empty()
    }

    fn add(&mut self, level: usize, root: FileRoot, naming: Naming, out: &mut dyn FnMut(Block)) {
        if self.levels.len() == level {
            self.levels.push(Vec::new());
        }
        // A full node is closed only when another child comes: if the leaves just fill one node, there is no level
        // above it.
        if self.levels[level].len() == self.links_max {
            let full = std::mem::take(&mut self.levels[level]);
            self.add(level + 1, gathered(&full, naming, Attributes::NONE, out), naming, out);
        }
        self.levels[level].push(root);
    }

    /// Finishes the tree and returns its root. There must be at least one leaf.
    fn finish(mut self, naming: Naming, attributes: Attributes, out: &mut dyn FnMut(Block)) -> FileRoot {
        let mut level = 0;
        loop {
            let roots = std::mem::take(&mut self.levels[level]);
            let top = level + 1 == self.levels.len();
            match (top, roots.as_slice()) {
                (true, [root]) if level == 0 => return *root,
                (true, roots) => return gathered(roots, naming, attributes, out),
                (_, []) => {}
                (_, roots) => self.add(level + 1, gathered(roots, naming, Attributes::NONE, out), naming, out),
            }
            level += 1;
        }
    }
}

/// Makes a node with links to these children.
pub(crate) fn gathered(
    children: &[FileRoot],
    naming: Naming,
    attributes: Attributes,
    out: &mut dyn FnMut(Block),
) -> FileRoot {
    let file_size = children.iter().map(|child| child.file_size).sum();
    let block_sizes = children.iter().map(|child| child.file_size).collect();
    let unixfs = UnixFs { file_size: Some(file_size), block_sizes, attributes, ..UnixFs::new(Kind::File) };
    let link = |child: &FileRoot| Link { cid: child.cid, name: String::new(), tsize: child.tsize };
    let data = Node { links: children.iter().map(link).collect(), data: unixfs.encode() }.encode();
    let cid = naming.cid(DAG_PB, &data);
    let tsize = data.len() as u64 + children.iter().map(|child| child.tsize).sum::<u64>();
    out(Block { cid, data });
    FileRoot { cid, tsize, file_size }
}
