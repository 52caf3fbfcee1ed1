//! Serves the replica's blocks to other peers. All of them were verified when they arrived.

use bytes::Bytes;
use cluster_component::ports::{Below, Block, LocalBlocks};
use cluster_core::crdt::bridge::blocks;
use cluster_core::crdt::bridge::delta::links_of;
use cluster_types::Cid;
use cluster_types::store::Datastore;
use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

/// The blocks of the replica in a store.
#[allow(missing_debug_implementations)] // A store does not implement `Debug`.
pub struct ReplicaBlocks(pub Arc<dyn Datastore>);

impl ReplicaBlocks {
    /// Whether the block is here.
    pub(crate) fn has(&self, cid: &Cid) -> bool {
        self.get(cid).is_some()
    }
}

impl LocalBlocks for ReplicaBlocks {
    /// If the store cannot be read, there is no block for others. This peer reports the error itself when it uses the
    /// store.
    fn get(&self, cid: &Cid) -> Option<Bytes> {
        blocks::by_hash(&*self.0, &cid.hash().to_bytes()).ok()?
    }

    fn get_below(&self, cid: &Cid, below: &Below, bytes_max: usize) -> Vec<Block> {
        let most = usize::try_from(below.most).unwrap_or(usize::MAX).max(1);
        let mut seen: BTreeSet<Cid> = below.known.iter().copied().filter(|known| known != cid).collect();
        let (mut blocks, mut bytes) = (Vec::new(), 0);
        // One level of the DAG after the other. So each block comes after one that links to it, and the receiver wants
        // it by then.
        let mut waiting = VecDeque::from([*cid]);
        seen.insert(*cid);
        while blocks.len() < most
            && bytes < bytes_max
            && let Some(cid) = waiting.pop_front()
        {
            let Some(data) = self.get(&cid) else { continue };
            waiting.extend(links_of(&data).filter(|link| seen.insert(*link)));
            bytes += data.len();
            blocks.push(Block::claimed(cid, data));
        }
        blocks
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use cluster_core::crdt::bridge::delta::{Node, cid_of};
    use cluster_datastore::MemoryStore;
    use cluster_types::store::{Batch, Table};

    fn written(count: u8) -> (Arc<MemoryStore>, Vec<Cid>) {
        let store = Arc::new(MemoryStore::default());
        let (mut batch, mut heads) = (Batch::new(), Vec::<Cid>::new());
        for number in 0..count {
            let block = Node { links: heads.last().copied().into_iter().collect(), ..Node::default() }.encode();
            heads.push(cid_of(&block));
            batch.put(Table::CrdtIndex, cid_of(&block).hash().to_bytes(), vec![number; 8]);
            batch.put(Table::CrdtBlocks, vec![number; 8], block);
        }
        store.write(batch).expect("written");
        heads.reverse();
        (store, heads)
    }

    fn names(blocks: &[Block]) -> Vec<Cid> {
        blocks.iter().map(|block| block.cid).collect()
    }

    #[test]
    fn descendants_are_returned_in_order_and_within_limits() {
        let (store, heads) = written(9);
        let blocks = ReplicaBlocks(store);
        let below = |most, known: &[Cid]| Below { most, known: known.to_vec() };

        assert_eq!(names(&blocks.get_below(&heads[0], &below(100, &[]), 1 << 20)), heads);
        assert_eq!(names(&blocks.get_below(&heads[2], &below(100, &heads[5..6]), 1 << 20)), heads[2..5]);
        assert_eq!(names(&blocks.get_below(&heads[2], &below(3, &[]), 1 << 20)), heads[2..5]);
        assert_eq!(names(&blocks.get_below(&heads[0], &below(100, &heads[..1]), 1)), heads[..1]);
        let unknown = cid_of(b"unknown");
        assert_eq!(blocks.get_below(&unknown, &below(9, &[]), 1 << 20), []);
        assert!(blocks.has(&heads[8]) && !blocks.has(&unknown));
        assert_eq!(blocks.get(&unknown), None::<Bytes>);
    }
}
