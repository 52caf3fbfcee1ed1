//! Reports damage in the mutable file system. It is no pin, so no status shows that, and nothing repairs it.

use super::stored_root;
use crate::node::Node;
use crate::store::BlockError;
use cluster_types::Cid;
use dag::links::Walk;

/// The result of the last search.
#[derive(Default)]
pub(crate) struct FilesDamage {
    /// How often the store had noticed damage when it began.
    damages: Option<u64>,
    block: Option<Cid>,
}

impl Node {
    /// Searches after a start, after new damage, and as long as there is any.
    pub(crate) fn trace_files(&self) -> Result<(), BlockError> {
        let damages = Some(self.store.damages());
        let last = self.own.files_damage.lock();
        if last.damages == damages && last.block.is_none() {
            return Ok(());
        }
        drop(last);
        let block = self.first_lost_of_files()?;
        *self.own.files_damage.lock() = FilesDamage { damages, block };
        Ok(())
    }

    pub(crate) fn files_warning(&self) -> Option<String> {
        self.own.files_damage.lock().block.map(|block| {
            format!(
                "its mutable file system is damaged: the block {block} is lost or unreadable (bring its disk back, write that \
                 file again or remove it, or run `ipfs-cluster-ctl backup restore --node PEER`)"
            )
        })
    }

    /// A block that was never stored is no loss: `files cp` only links to content.
    fn first_lost_of_files(&self) -> Result<Option<Cid>, BlockError> {
        let Some(root) = stored_root(&*self.own.datastore)? else { return Ok(None) };
        let mut walk = Walk::new(*root);
        while let Some(cid) = walk.next() {
            let data = match self.store.look_up(&cid)? {
                Some(present) if present.leaf || cid.codec() == dag::RAW => continue,
                // A read also finds a block that is back.
                _ => self.store.get(&cid)?,
            };
            match data {
                Some(data) => drop(walk.supply(&cid, &data)),
                // A collection can have removed an earlier root meanwhile.
                None if self.store.knows(&cid)? || stored_root(&*self.own.datastore)? == Some(Cid(cid)) => {
                    return Ok(Some(Cid(cid)));
                }
                None => {}
            }
        }
        Ok(None)
    }
}
