//! Deletes the blocks of some content, and finds the roots that need the rest.

use crate::node::Node;
use crate::roots::Roots;
use crate::store::{BlockError, Root};
use cluster_types::Cid;
use cluster_types::purge::Purged;
use dag::links::Walk;
use std::collections::HashMap;

impl Node {
    /// This takes about 400 bytes of memory for each block of the content.
    pub(crate) fn purge(&self, content: &[Cid], roots: Roots<'_>) -> Result<Purged, BlockError> {
        let mut blocks = HashMap::new();
        for cid in content {
            // A damaged block has most of its bytes, so it counts as stored.
            if !dag::is_inline(cid) && self.store.knows(cid)? {
                blocks.insert(*cid.hash(), **cid);
            }
        }
        let removed = self.store.erase(&Vec::from_iter(blocks.values().copied()), roots)?;
        let mut purged = Purged::default();
        for cid in &removed {
            blocks.remove(cid.hash());
        }
        purged.removed_blocks = removed.len() as u64;
        purged.kept_blocks = blocks.len() as u64;
        if blocks.is_empty() {
            return Ok(purged);
        }
        roots(&mut |root| {
            let (root, depth) = match root {
                _ if purged.kept_by.len() == Purged::KEEPERS_MAX => return Ok(()),
                Root::Pinned(cid, depth) | Root::Wanted(cid, depth) => (cid, depth),
                Root::Single(cid) => (cid, Some(0)),
            };
            self.each_block(Walk::to_depth(root, depth), |cid| {
                purged.kept_by.extend(blocks.get(cid.hash()).map(|_| Cid(root)))
            })
        })?;
        Ok(purged)
    }

    fn each_block(&self, mut walk: Walk, mut visit: impl FnMut(cid::Cid)) -> Result<(), BlockError> {
        while let Some(cid) = walk.next() {
            visit(cid);
            if walk.needs_links(&cid)
                && self.store.look_up(&cid)?.is_some_and(|present| !present.leaf)
                && let Some(data) = self.store.get(&cid)?
            {
                let _it_was_pinned_without_links = walk.supply(&cid, &data);
            }
        }
        Ok(())
    }
}
