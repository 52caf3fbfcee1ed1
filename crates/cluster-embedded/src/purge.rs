//! Deletes the blocks of some content, and finds the roots that need the rest.

use crate::node::Node;
use crate::roots::Roots;
use crate::store::{BlockError, Root};
use cluster_types::Cid;
use cluster_types::purge::Purged;
use dag::links::Walk;
use std::collections::{BTreeSet, HashMap};

impl Node {
    /// This takes about 400 bytes of memory for each block of the content.
    pub(crate) fn purge(&self, content: &[Cid], roots: Roots<'_>) -> Result<Purged, BlockError> {
        let mut blocks = HashMap::new();
        let mut found = BTreeSet::new();
        for root in content {
            if found.contains(root) {
                continue;
            }
            self.each_block(Walk::new(**root), |cid, is_stored| {
                found.insert(Cid(cid));
                blocks.extend(is_stored.then_some((*cid.hash(), cid)));
            })?;
        }
        let mut purged = Purged::default();
        for cid in &found {
            if blocks.contains_key(cid.hash()) || dag::is_inline(cid) || !self.store.knows(cid)? {
                continue;
            }
            // A damaged block has most of its bytes. One that can have links stays, so that a repetition fails too.
            if cid.codec() == dag::RAW {
                blocks.insert(*cid.hash(), **cid);
            } else {
                purged.error = format!(
                    "the block {cid} is damaged, so those below it are not known: run `ipfs-cluster-ctl ipfs gc`, which \
                     also deletes the content of the trash, and repeat the purge"
                );
            }
        }
        let removed = self.store.erase(&Vec::from_iter(blocks.values().copied()), roots)?;
        purged.found = Vec::from_iter(found);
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
            self.each_block(Walk::to_depth(root, depth), |cid, _| {
                purged.kept_by.extend(blocks.get(cid.hash()).map(|_| Cid(root)))
            })
        })?;
        Ok(purged)
    }

    /// Also says whether each is stored. Blocks that are a part of their CID are followed, but not visited.
    fn each_block(&self, mut walk: Walk, mut visit: impl FnMut(cid::Cid, bool)) -> Result<(), BlockError> {
        while let Some(cid) = walk.next() {
            let mut present = self.store.look_up(&cid)?;
            // One that was lost with its disk counts as damaged until it is read again.
            if present.is_none() && self.store.get(&cid)?.is_some() {
                present = self.store.look_up(&cid)?;
            }
            if !dag::is_inline(&cid) {
                visit(cid, present.is_some());
            }
            if present.is_some_and(|present| !present.leaf)
                && walk.needs_links(&cid)
                && let Some(data) = self.store.get(&cid)?
            {
                let _it_was_pinned_without_links = walk.supply(&cid, &data);
            }
        }
        Ok(())
    }
}
