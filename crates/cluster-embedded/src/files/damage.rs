//! Reports damage in the mutable file system. It is no pin, so no status shows that, and nothing repairs it.
//!
//! `files cp` only links to content, so a missing block need not be lost. An empty file says that the tree can have such links. It is no
//! row, because it must outlive the index. Without it, all blocks were stored.

use super::stored_root;
use crate::node::Node;
use crate::store::{BlockError, Root};
use cluster_component::file;
use cluster_types::Cid;
use dag::links::Walk;
use std::path::Path;

const PARTIAL: &str = "files-partial";

/// The result of the last search.
#[derive(Default)]
pub(crate) struct FilesDamage {
    /// How often the store had noticed damage when it began.
    damages: Option<u64>,
    root: Option<Cid>,
    lost: Option<Cid>,
}

enum Found {
    Whole,
    Partial,
    Lost(Cid),
}

/// Call this before the tree gets a link to blocks that can be missing, in the turn of that change.
pub(super) fn note_partial(folder: &Path) -> std::io::Result<()> {
    let path = folder.join(PARTIAL);
    if path.try_exists()? { Ok(()) } else { file::replace(&path, b"", file::PRIVATE) }
}

impl Node {
    /// What a collection must keep of the tree. Below a block that was stored and is missing, that is unknown.
    pub(crate) fn files_to_keep(&self) -> Result<Option<Root>, BlockError> {
        let Some(root) = stored_root(&*self.own.datastore)? else { return Ok(None) };
        let can_lack_blocks = self.can_be_partial()? && self.store.knows(&root)?;
        Ok(Some(if can_lack_blocks { Root::Wanted(*root, None) } else { Root::Pinned(*root, None) }))
    }

    /// Searches after a start, after new damage, as long as there is any, and after changes of a tree that can be partial.
    pub(crate) fn trace_files(&self) -> Result<(), BlockError> {
        let damages = Some(self.store.damages());
        let Some(root) = stored_root(&*self.own.datastore)? else { return Ok(()) };
        let can_be_partial = self.can_be_partial()?;
        let last = self.own.files_damage.lock();
        if last.damages == damages && last.lost.is_none() && (!can_be_partial || last.root == Some(root)) {
            return Ok(());
        }
        drop(last);
        let found = self.search_files(root, can_be_partial)?;
        // After a change, a collection can have removed blocks of this root.
        let is_current = || Ok::<_, BlockError>(stored_root(&*self.own.datastore)? == Some(root));
        let lost = match found {
            Found::Lost(cid) if is_current()? || self.store.knows(&cid)? => Some(cid),
            Found::Lost(_) => return Ok(()),
            Found::Whole | Found::Partial => None,
        };
        if let (true, Found::Whole, Ok(_turn)) = (can_be_partial, found, self.own.editing.try_lock())
            && is_current()?
        {
            let _the_next_start_retries = std::fs::remove_file(self.own.folder.join(PARTIAL));
        }
        *self.own.files_damage.lock() = FilesDamage { damages, root: Some(root), lost };
        Ok(())
    }

    pub(crate) fn files_warning(&self) -> Option<String> {
        self.own.files_damage.lock().lost.map(|block| {
            format!(
                "its mutable file system is damaged: the block {block} is lost or unreadable (bring its disk back, run \
                 `ipfs-cluster-ctl backup restore --node PEER`, or give up what needs it with `ipfs files rm --force PATH`)"
            )
        })
    }

    fn can_be_partial(&self) -> Result<bool, BlockError> {
        self.own.folder.join(PARTIAL).try_exists().map_err(|error| BlockError::Io(format!("{PARTIAL}: {error}")))
    }

    fn search_files(&self, root: Cid, can_be_partial: bool) -> Result<Found, BlockError> {
        let mut walk = Walk::new(*root);
        let mut found = Found::Whole;
        while let Some(cid) = walk.next() {
            let data = match self.store.look_up(&cid)? {
                Some(present) if present.leaf || cid.codec() == dag::RAW => continue,
                // A read also finds a block that is back.
                _ => self.store.get(&cid)?,
            };
            match data {
                Some(data) if walk.supply(&cid, &data).is_ok() => {}
                None if !can_be_partial || cid == *root || self.store.knows(&cid)? => return Ok(Found::Lost(Cid(cid))),
                _ => found = Found::Partial,
            }
        }
        Ok(found)
    }
}
