//! Reports damage in the mutable file system. It is no pin, so no status shows that, and nothing repairs it.
//!
//! `files cp` only links to content, so a missing block need not be lost. A file says that the tree can have such links, and lists the
//! blocks that are known to be lost. It is no row, because it must outlive the index. Without it, all blocks were stored.

use super::stored_root;
use crate::node::Node;
use crate::store::{BlockError, Root};
use cluster_component::file;
use cluster_types::Cid;
use dag::links::Walk;
use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::path::Path;

const PARTIAL: &str = "files-partial";

/// The most lost blocks that are listed, in about 6 MB. The index knows the others, until it is rebuilt.
const LOST_MAX: usize = 100_000;

/// The result of the last search.
#[derive(Default)]
pub(crate) struct FilesDamage {
    /// How often the store had noticed damage when it began.
    damages: Option<u64>,
    root: Option<Cid>,
    lost: Option<Cid>,
}

#[derive(Default)]
struct Found {
    lost: BTreeSet<Cid>,
    /// Whether blocks are missing that can never have been stored.
    is_partial: bool,
}

/// For a tree of which it is unknown what was stored.
pub(super) fn note_partial(folder: &Path) -> std::io::Result<()> {
    let path = folder.join(PARTIAL);
    if path.try_exists()? { Ok(()) } else { file::replace(&path, b"", file::PRIVATE) }
}

impl Node {
    /// Call this before the tree at `root` gets a link to content, in the turn of that change.
    pub(super) fn note_link(&self, root: Cid, linked: Cid) -> Result<(), BlockError> {
        if self.noted_losses()?.is_some() || self.first_missing(linked, None, None)?.is_none() {
            return Ok(());
        }
        self.note_losses(&self.search_files(root, None)?.lost)
    }

    /// What a collection must keep of the tree. Below a block that was stored and is missing, that is unknown.
    pub(crate) fn files_to_keep(&self) -> Result<Option<Root>, BlockError> {
        let Some(root) = stored_root(&*self.own.datastore)? else { return Ok(None) };
        let can_lack_blocks = match self.noted_losses()? {
            Some(noted) if noted.is_empty() => self.store.knows(&root)?,
            Some(noted) => self.search_files(root, Some(&noted))?.lost.is_empty(),
            None => false,
        };
        Ok(Some(if can_lack_blocks { Root::Wanted(*root, None) } else { Root::Pinned(*root, None) }))
    }

    /// Searches after a start, after new damage, as long as there is any, and after changes of a tree that can be partial.
    pub(crate) fn trace_files(&self) -> Result<(), BlockError> {
        let damages = Some(self.store.damages());
        let Some(root) = stored_root(&*self.own.datastore)? else { return Ok(()) };
        let noted = self.noted_losses()?;
        let last = self.own.files_damage.lock();
        if last.damages == damages && last.lost.is_none() && (noted.is_none() || last.root == Some(root)) {
            return Ok(());
        }
        drop(last);
        let found = self.search_files(root, noted.as_ref())?;
        // After a change, a collection can have removed blocks of this root.
        let is_current = || Ok::<_, BlockError>(stored_root(&*self.own.datastore)? == Some(root));
        let lost = found.lost.first().copied();
        if let Some(cid) = lost
            && !is_current()?
            && !self.store.knows(&cid)?
        {
            return Ok(());
        }
        if let (Some(noted), Ok(_turn)) = (noted, self.own.editing.try_lock())
            && is_current()?
        {
            if lost.is_none() && !found.is_partial {
                let _the_next_start_retries = std::fs::remove_file(self.own.folder.join(PARTIAL));
            } else if found.lost != noted {
                let _the_next_search_retries = self.note_losses(&found.lost);
            }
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

    /// `None`: the tree cannot be partial.
    fn noted_losses(&self) -> Result<Option<BTreeSet<Cid>>, BlockError> {
        match std::fs::read(self.own.folder.join(PARTIAL)) {
            Ok(bytes) => {
                Ok(Some(String::from_utf8_lossy(&bytes).lines().filter_map(|line| line.parse().ok()).collect()))
            }
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(error) => Err(BlockError::Io(format!("{PARTIAL}: {error}"))),
        }
    }

    fn note_losses(&self, lost: &BTreeSet<Cid>) -> Result<(), BlockError> {
        let lines = String::from_iter(lost.iter().map(|cid| format!("{cid}\n")));
        file::replace(&self.own.folder.join(PARTIAL), lines.as_bytes(), file::PRIVATE)
            .map_err(|error| BlockError::Io(format!("{PARTIAL}: {error}")))
    }

    fn search_files(&self, root: Cid, noted: Option<&BTreeSet<Cid>>) -> Result<Found, BlockError> {
        let mut walk = Walk::new(*root);
        let mut found = Found::default();
        while let Some(cid) = walk.next().filter(|_| found.lost.len() < LOST_MAX) {
            let data = match self.store.look_up(&cid)? {
                Some(present) if present.leaf || cid.codec() == dag::RAW => continue,
                // A read also finds a block that is back.
                _ => self.store.get(&cid)?,
            };
            let was_stored = noted.is_none_or(|noted| noted.contains(&Cid(cid))) || cid == *root;
            match data {
                Some(data) if walk.supply(&cid, &data).is_ok() => {}
                None if was_stored || self.store.knows(&cid)? => _ = found.lost.insert(Cid(cid)),
                _ => found.is_partial = true,
            }
        }
        Ok(found)
    }
}
