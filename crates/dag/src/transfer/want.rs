//! Says which blocks of a DAG are wanted.

use crate::links::links_of;
use crate::read::{FileReader, List, Resolve};
use bytes::Bytes;
use cid::Cid;
use std::ops::Range;

/// The longest path in a want, in bytes. Each block on it costs as much time as its length.
const PATH_MAX: usize = 4_096;

/// A block, and some of those below it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Want {
    /// The block.
    pub cid: Cid,
    /// Which of the blocks below it.
    pub scope: Scope,
}

/// The wanted blocks below a block.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Scope {
    /// All.
    All,
    /// So many levels of links. 0: none.
    Levels(u32),
    /// Those with these bytes of the file that the block is.
    Bytes(Range<u64>),
    /// Those with the entries of a large directory.
    Entries,
    /// Those on this path, which begins at this level of a large directory's trie.
    Path(Box<str>, u8),
}

impl Scope {
    /// A path that is too long is fetched block by block.
    pub(crate) fn path(names: &str, level: u32) -> Self {
        match u8::try_from(level) {
            Ok(level) if (1..=PATH_MAX).contains(&names.len()) => Self::Path(names.into(), level),
            _ => Self::Levels(0),
        }
    }
}

impl Want {
    /// What is wanted directly below the block, in order. Nothing is wanted below a block that cannot be read. Both
    /// sides must get the same result, so a change needs a new version of the protocol.
    pub(super) fn below(&self, data: &Bytes) -> Vec<Self> {
        let links = |scope: Scope| {
            let links = links_of(&self.cid, data).unwrap_or_default();
            links.into_iter().map(|cid| Self { cid, scope: scope.clone() }).collect()
        };
        match &self.scope {
            Scope::All => links(Scope::All),
            Scope::Levels(0) => Vec::new(),
            Scope::Levels(levels) => links(Scope::Levels(levels - 1)),
            Scope::Bytes(range) => {
                let mut file = FileReader::new(self.cid, range.clone());
                file.supply(data).map(|_| file.wants().collect()).unwrap_or_default()
            }
            Scope::Entries => {
                let mut list = List::new(self.cid);
                list.step(data).map(|_| list.wants().collect()).unwrap_or_default()
            }
            Scope::Path(names, level) => {
                let mut path = Resolve::at_level(self.cid, names, *level);
                path.supply(data).map(|()| vec![path.want()]).unwrap_or_default()
            }
        }
    }
}
