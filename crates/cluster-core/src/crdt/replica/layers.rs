//! Packs copies and repeated additions into nodes. They keep their heights, and a pin can have several of the same
//! height.

use super::pages::PAGE_BYTES;
use crate::crdt::delta::Element;
use std::collections::BTreeMap;

/// The most bytes of a node with several additions. A value that has lost can be far larger than the one in its page.
const NODE_BYTES_MAX: usize = 2 * PAGE_BYTES;

/// Additions, in nodes. No node has a key twice: one tombstone would remove both additions.
#[derive(Default)]
pub(super) struct Layers {
    /// By height, the additions of each node, and their bytes.
    nodes: BTreeMap<u64, Vec<(Vec<Element>, usize)>>,
}

impl Layers {
    /// Puts an addition into the first node of its height that can take it. The additions of a key must follow each
    /// other.
    pub(super) fn push(&mut self, height: u64, addition: Element) {
        let (nodes, len) = (self.nodes.entry(height).or_default(), addition.encoded_len());
        let fits = |(elements, bytes): &&mut (Vec<Element>, usize)| {
            bytes + len <= NODE_BYTES_MAX && elements.last().is_none_or(|last| last.key != addition.key)
        };
        match nodes.iter_mut().find(fits) {
            Some((elements, bytes)) => {
                *bytes += len;
                elements.push(addition);
            }
            None => nodes.push((vec![addition], len)),
        }
    }

    /// Returns the height and the additions of each node, the lowest first.
    pub(super) fn into_nodes(self) -> Vec<(u64, Vec<Element>)> {
        let of_height = |(height, nodes): (u64, Vec<_>)| nodes.into_iter().map(move |(elements, _)| (height, elements));
        self.nodes.into_iter().flat_map(of_height).collect()
    }
}
