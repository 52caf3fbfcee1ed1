//! Finds out for each root of CAR files whether they have all of its blocks, and how large it is at most.

use bytes::Bytes;
use cluster_component::allowance::Allowance;
use cluster_types::Cid;
use cluster_types::account::Size;
use dag::links::{links_of, short};
use std::collections::HashMap;

/// The memory for a block, and for one of its links.
const BLOCK_BYTES: usize = 80;
const LINK_BYTES: usize = 16;

/// The links of the blocks that were received. Without memory for more, later blocks count as absent.
#[derive(Default)]
pub(super) struct CarLinks {
    blocks: HashMap<u128, Node>,
    allowance: Allowance,
}

enum Node {
    Linked { bytes: u64, links: Box<[u128]> },
    Summed(Size),
}

impl CarLinks {
    pub(super) fn receive(&mut self, cid: &Cid, data: &Bytes) {
        if self.blocks.contains_key(&short(cid)) {
            return;
        }
        let bytes = if dag::is_inline(&**cid) { 0 } else { data.len() as u64 };
        let links = links_of(cid, data);
        if !self.allowance.try_take(BLOCK_BYTES + links.as_ref().map_or(0, Vec::len) * LINK_BYTES) {
            return;
        }
        let node = match links {
            Ok(links) => {
                links.iter().for_each(|link| self.receive_inline(&Cid(*link)));
                Node::Linked { bytes, links: links.iter().map(short).collect() }
            }
            Err(_) => Node::Summed(Size { is_complete: false, bytes }),
        };
        self.blocks.insert(short(cid), node);
    }

    fn receive_inline(&mut self, cid: &Cid) {
        if dag::is_inline(&**cid) {
            self.receive(cid, &Bytes::copy_from_slice(cid.hash().digest()));
        }
    }

    /// The size of what was received of a DAG. A block counts for each link to it, so that many roots take no longer than one.
    pub(super) fn size_of(&mut self, root: &Cid) -> Size {
        self.receive_inline(root);
        let mut stack = vec![short(root)];
        while let Some(&top) = stack.last() {
            let Some(Node::Linked { bytes, links }) = self.blocks.get(&top) else {
                stack.pop();
                continue;
            };
            let height = stack.len();
            stack.extend(links.iter().filter(|link| matches!(self.blocks.get(link), Some(Node::Linked { .. }))));
            if stack.len() == height {
                let add = |sum: Size, below: Size| Size {
                    is_complete: sum.is_complete && below.is_complete,
                    bytes: sum.bytes.saturating_add(below.bytes),
                };
                let own = Size { is_complete: true, bytes: *bytes };
                let sum = links.iter().map(|link| self.summed(*link)).fold(own, add);
                self.blocks.insert(top, Node::Summed(sum));
            }
        }
        self.summed(short(root))
    }

    fn summed(&self, block: u128) -> Size {
        match self.blocks.get(&block) {
            Some(Node::Summed(size)) => *size,
            _ => Size::default(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use dag::shard::node;

    #[test]
    fn each_root_is_judged_by_its_own_blocks() {
        let leaf = node(&[]);
        let inline = *"bafkqaaa".parse::<Cid>().unwrap();
        let whole = node(&[leaf.cid, inline]);
        let absent = node(&[inline]);
        let partial = node(&[whole.cid, absent.cid]);
        let mut links = CarLinks::default();
        [&whole, &partial, &leaf].into_iter().for_each(|block| links.receive(&Cid(block.cid), &block.data));
        let size = |is_complete, blocks: &[&dag::Block]| Size {
            is_complete,
            bytes: blocks.iter().map(|block| block.data.len() as u64).sum(),
        };

        assert_eq!(
            [&partial, &whole, &absent].map(|root| links.size_of(&Cid(root.cid))),
            [size(false, &[&partial, &whole, &leaf]), size(true, &[&whole, &leaf]), size(false, &[])]
        );
    }
}
