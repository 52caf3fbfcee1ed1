//! Finds the roots in a stream of blocks from another peer: those to which no other block of it links. A CAR file can have its
//! blocks in any order.

use cluster_component::component::Blocks;
use cluster_component::errors::ClusterError;
use cluster_component::ports::Block;
use cluster_types::Cid;
use futures::{StreamExt, TryStreamExt, stream};
use std::collections::BTreeSet;

/// Limits each set to some 10 MB. Beyond that, more blocks count as roots, which keeps no less.
const OPEN_MAX: usize = 100_000;

#[derive(Default)]
struct Roots {
    /// The blocks that have come without a parent so far.
    found: BTreeSet<Cid>,
    /// The links whose blocks have not come.
    awaited: BTreeSet<Cid>,
}

impl Roots {
    fn add(&mut self, block: &Block) {
        // The blocks below links that cannot be read count as roots.
        for link in dag::links::links_of(&block.cid, &block.data).unwrap_or_default().into_iter().map(Cid) {
            if !self.found.remove(&link) && self.awaited.len() < OPEN_MAX {
                self.awaited.insert(link);
            }
        }
        if !self.awaited.remove(&block.cid) {
            self.found.insert(block.cid);
        }
    }

    fn take(&mut self) -> Vec<Cid> {
        Vec::from_iter(std::mem::take(&mut self.found))
    }
}

/// Passes blocks on, and calls `note` with the roots before the stream ends. Blocks that this process has made do not count.
pub(super) fn noting_roots(
    blocks: Blocks,
    note: impl Fn(&[Cid]) -> Result<(), ClusterError> + Send + 'static,
) -> Blocks {
    let noting = stream::try_unfold((blocks, Roots::default(), note), async |(mut blocks, mut roots, note)| {
        let block = blocks.try_next().await?;
        block.iter().filter(|block| !block.is_verified()).for_each(|block| roots.add(block));
        if roots.found.len() >= if block.is_some() { OPEN_MAX } else { 1 } {
            note(&roots.take())?;
        }
        Ok(block.map(|block| (block, (blocks, roots, note))))
    });
    noting.fuse().boxed()
}

#[cfg(test)]
mod tests {
    use super::*;
    use cluster_testkit::Chance;
    use cluster_testkit::chance::numbered_cid;
    use futures::FutureExt;
    use std::sync::mpsc::channel;

    fn node(links: &[Cid]) -> Block {
        let node = dag::shard::node(&Vec::from_iter(links.iter().map(|link| link.0)));
        Block::claimed(Cid(node.cid), node.data)
    }

    #[test]
    fn the_roots_are_found_in_any_order() {
        let [left, right, apart] = [1, 2, 3].map(|number| node(&[numbered_cid(number)]));
        let inner = node(&[left.cid]);
        let root = node(&[inner.cid, right.cid]);
        let expected = BTreeSet::from([root.cid, apart.cid]);
        for seed in 0..50 {
            let chance = Chance::new(seed);
            let mut blocks = [&left, &right, &apart, &inner, &root].map(Block::clone);
            blocks.sort_by_cached_key(|_| chance.next());
            let (note, noted) = channel();

            let passed = noting_roots(stream::iter(blocks.clone().map(Ok)).boxed(), move |roots| {
                note.send(BTreeSet::from_iter(roots.iter().copied())).map_err(|_| ClusterError::NotPinned)
            });

            let passed = passed.map_ok(|block| block.cid).try_collect::<Vec<_>>().now_or_never();
            assert_eq!(passed, Some(Ok(Vec::from(blocks.map(|block| block.cid)))));
            assert_eq!(Vec::from_iter(noted), std::slice::from_ref(&expected), "{seed}");
        }
    }
}
