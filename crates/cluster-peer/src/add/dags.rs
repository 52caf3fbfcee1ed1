//! Finds out for each root of an upload whether that has all of its blocks, and how large they are.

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
pub(super) struct Dags {
    blocks: HashMap<u128, Node>,
    walks: u32,
    allowance: Allowance,
}

struct Node {
    bytes: u32,
    /// `None` if they cannot be read.
    links: Option<Box<[u128]>>,
    /// The number of the last walk that has counted it.
    walk: u32,
}

impl Dags {
    /// Returns false if the block is known to have come before.
    pub(super) fn receive(&mut self, dag::Block { cid, data }: &dag::Block) -> bool {
        if self.blocks.contains_key(&short(cid)) {
            return false;
        }
        let links = links_of(cid, data).ok();
        if self.allowance.try_take(BLOCK_BYTES + links.as_ref().map_or(0, Vec::len) * LINK_BYTES) {
            links.iter().flatten().for_each(|link| self.receive_inline(Cid(*link)));
            let bytes = if dag::is_inline(cid) { 0 } else { data.len() as u32 };
            let links = links.map(|links| links.iter().map(short).collect());
            self.blocks.insert(short(cid), Node { bytes, links, walk: 0 });
        }
        true
    }

    fn receive_inline(&mut self, cid: Cid) {
        if dag::is_inline(&*cid) {
            self.receive(&dag::Block { cid: *cid, data: Bytes::copy_from_slice(cid.hash().digest()) });
        }
    }

    /// The size of the distinct blocks that were received of a DAG. This visits each of them.
    pub(super) fn size_of(&mut self, root: &Cid) -> Size {
        self.receive_inline(*root);
        self.walks += 1;
        let mut size = Size { is_complete: true, bytes: 0 };
        let mut pending = vec![short(root)];
        while let Some(next) = pending.pop() {
            match self.blocks.get_mut(&next) {
                Some(node) if node.walk == self.walks => {}
                Some(node) => {
                    node.walk = self.walks;
                    size.bytes += u64::from(node.bytes);
                    size.is_complete &= node.links.is_some();
                    pending.extend(node.links.iter().flatten());
                }
                None => size.is_complete = false,
            }
        }
        size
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
        let whole = node(&[leaf.cid, inline, leaf.cid]);
        let absent = node(&[inline]);
        let partial = node(&[whole.cid, absent.cid]);
        let mut dags = Dags::default();
        [&whole, &partial, &leaf].into_iter().for_each(|block| assert!(dags.receive(block)));
        let size = |is_complete, blocks: &[&dag::Block]| Size {
            is_complete,
            bytes: blocks.iter().map(|block| block.data.len() as u64).sum(),
        };

        assert_eq!(
            [&partial, &whole, &absent].map(|root| dags.size_of(&Cid(root.cid))),
            [size(false, &[&partial, &whole, &leaf]), size(true, &[&whole, &leaf]), size(false, &[])]
        );
    }
}
