//! Reports damage in the mutable file system. It is no pin, so no status shows that, and nothing repairs it.
//!
//! `files cp` only links to content, so a missing block need not be lost. A file lists the blocks that were absent when they were linked,
//! and every other missing block is lost. The list is no row, because it must outlive the index. A block leaves it with the first search after it has
//! arrived; until then only the index shows its loss. Each entry is a link of a stored block, so the list is smaller than the store.

use super::stored_root;
use crate::node::Node;
use crate::store::{BlockError, Root};
use cluster_component::file;
use cluster_types::Cid;
use dag::links::Walk;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::path::Path;

/// That list.
const ABSENT: &str = "files-absent";

/// Marks a tree of an earlier build, until the first search has made its list. It can list blocks that are known to be lost.
const PARTIAL: &str = "files-partial";

/// The result of the last search.
#[derive(Clone, Copy, Default)]
pub(crate) struct FilesDamage {
    /// How often the store had noticed damage when it began.
    damages: Option<u64>,
    /// The size of the store when the list was last compared with it.
    stored_bytes: u64,
    root: Option<Cid>,
    lost: Option<Cid>,
}

/// What these two files have, if they exist.
struct Noted {
    absent: Option<BTreeSet<Cid>>,
    partial: Option<BTreeSet<Cid>>,
}

/// The blocks at which a walk over a tree cannot go on.
#[derive(Default)]
struct Gaps {
    lost: BTreeSet<Cid>,
    absent: BTreeSet<Cid>,
}

/// For a tree of which it is unknown what was stored.
pub(super) fn note_partial(folder: &Path) -> io::Result<()> {
    let path = folder.join(PARTIAL);
    if path.try_exists()? { Ok(()) } else { write_list(&path, &BTreeSet::new()) }
}

impl Node {
    /// Call this before the tree at `root` gets a link to content, in the turn of that change.
    pub(super) fn note_link(&self, root: Cid, linked: Cid) -> Result<(), BlockError> {
        let missing = self.missing_below(&BTreeSet::from([linked]))?;
        if missing.is_empty() {
            return Ok(());
        }
        let noted = self.noted()?;
        let Gaps { lost, mut absent } = self.search_files(root, &noted)?;
        absent.extend(missing.into_keys().filter(|cid| !lost.contains(cid)));
        self.note_absent(&noted, &absent)
    }

    /// What a collection must keep of the tree. Below a block that was stored and is missing, that is unknown.
    pub(crate) fn files_to_keep(&self) -> Result<Vec<Root>, BlockError> {
        let Some(root) = stored_root(&*self.own.datastore)? else { return Ok(Vec::new()) };
        let noted = self.noted()?;
        if !noted.exists() {
            return Ok(vec![Root::Pinned(*root, None)]);
        }
        let gaps = self.search_files(root, &noted)?;
        let mut roots = vec![if gaps.lost.is_empty() { Root::Wanted(*root, None) } else { Root::Pinned(*root, None) }];
        if !self.update_list(root, &noted, &gaps)? {
            // A listed block that has arrived shows which others are absent, also after a change has replaced it.
            roots.extend(noted.absent.iter().flatten().map(|cid| Root::Wanted(**cid, None)));
        }
        Ok(roots)
    }

    /// Searches after a start, after new damage, as long as there is any, and if the list of absent blocks can be outdated.
    pub(crate) fn trace_files(&self) -> Result<(), BlockError> {
        let (damages, stored_bytes) = (Some(self.store.damages()), self.store.bytes());
        let Some(root) = stored_root(&*self.own.datastore)? else { return Ok(()) };
        let last = *self.own.files_damage.lock();
        if last.damages == damages && last.lost.is_none() && !self.can_list_be_outdated(last, root)? {
            self.own.files_damage.lock().stored_bytes = stored_bytes;
            return Ok(());
        }
        let noted = self.noted()?;
        let gaps = self.search_files(root, &noted)?;
        let lost = gaps.lost.first().copied();
        // After a change, a collection can have removed blocks of this root.
        if let Some(cid) = lost
            && stored_root(&*self.own.datastore)? != Some(root)
            && !self.store.knows(&cid)?
        {
            return Ok(());
        }
        self.update_list(root, &noted, &gaps)?;
        *self.own.files_damage.lock() = FilesDamage { damages, stored_bytes, root: Some(root), lost };
        Ok(())
    }

    /// Makes the next call of [`trace_files`](Self::trace_files) search.
    pub(super) fn doubt_files(&self) {
        self.own.files_damage.lock().damages = None;
    }

    pub(crate) fn files_warning(&self) -> Option<String> {
        self.own.files_damage.lock().lost.map(|block| {
            format!(
                "its mutable file system is damaged: the block {block} is lost or unreadable (bring its disk back, run \
                 `ipfs-cluster-ctl backup restore --node PEER`, or give up what needs it with `ipfs files rm --force PATH`)"
            )
        })
    }

    /// It can after a change of the tree, and when a listed block has arrived. That one is lost if it vanishes again.
    fn can_list_be_outdated(&self, last: FilesDamage, root: Cid) -> Result<bool, BlockError> {
        if last.root == Some(root) && last.stored_bytes == self.store.bytes() {
            return Ok(false);
        }
        let noted = self.noted()?;
        let has_arrived = |cid: &Cid| self.store.knows(cid).unwrap_or(true);
        Ok(last.root != Some(root) && noted.exists() || noted.absent.iter().flatten().any(has_arrived))
    }

    fn noted(&self) -> Result<Noted, BlockError> {
        let read = |name| match std::fs::read(self.own.folder.join(name)) {
            Ok(bytes) => Ok(Some(String::from_utf8_lossy(&bytes).lines().flat_map(str::parse).collect())),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(error) => Err(BlockError::Io(format!("{name}: {error}"))),
        };
        // The list is written before the mark is removed.
        let partial = read(PARTIAL)?;
        Ok(Noted { absent: read(ABSENT)?, partial })
    }

    /// Returns whether the list is now that of the search. It is not during a change, or on a full disk.
    fn update_list(&self, root: Cid, noted: &Noted, gaps: &Gaps) -> Result<bool, BlockError> {
        let Ok(_turn) = self.own.editing.try_lock() else { return Ok(false) };
        Ok(stored_root(&*self.own.datastore)? == Some(root) && self.note_absent(noted, &gaps.absent).is_ok())
    }

    fn note_absent(&self, noted: &Noted, absent: &BTreeSet<Cid>) -> Result<(), BlockError> {
        let folder = &self.own.folder;
        let written = match &noted.absent {
            None if absent.is_empty() => Ok(()),
            Some(_) if absent.is_empty() => std::fs::remove_file(folder.join(ABSENT)),
            Some(listed) if listed == absent => Ok(()),
            _ => write_list(&folder.join(ABSENT), absent),
        };
        let unmark = |()| noted.partial.as_ref().map_or(Ok(()), |_| std::fs::remove_file(folder.join(PARTIAL)));
        match written.and_then(unmark) {
            Err(error) if error.kind() != ErrorKind::NotFound => Err(BlockError::Io(format!("{ABSENT}: {error}"))),
            _ => Ok(()),
        }
    }

    fn search_files(&self, root: Cid, noted: &Noted) -> Result<Gaps, BlockError> {
        let missing = self.missing_below(&BTreeSet::from([root]))?;
        // A listed block can have arrived since, and links to others that have not.
        let listed = noted.absent.iter().flatten().copied();
        let (absent, arrived): (BTreeSet<_>, _) = listed.partition(|cid| missing.contains_key(cid));
        let below = self.missing_below(&arrived)?;
        let mut gaps = Gaps::default();
        for (cid, was_stored) in missing {
            let is_excused = absent.contains(&cid)
                || below.contains_key(&cid)
                || noted.partial.as_ref().is_some_and(|lost| !lost.contains(&cid));
            if was_stored || cid == root || !is_excused { &mut gaps.lost } else { &mut gaps.absent }.insert(cid);
        }
        Ok(gaps)
    }

    /// The blocks that are missing, or whose links are unknown, and whether the index shows that each was lost.
    fn missing_below(&self, roots: &BTreeSet<Cid>) -> Result<BTreeMap<Cid, bool>, BlockError> {
        let mut missing = BTreeMap::new();
        for root in roots {
            let mut walk = Walk::new(**root);
            while let Some(cid) = walk.next() {
                let data = match self.store.look_up(&cid)? {
                    Some(present) if present.leaf || cid.codec() == dag::RAW => continue,
                    // A read also finds a block that is back.
                    _ => self.store.get(&cid)?,
                };
                if data.as_ref().is_none_or(|data| walk.supply(&cid, data).is_err()) {
                    missing.insert(Cid(cid), data.is_none() && self.store.knows(&cid)?);
                }
            }
        }
        Ok(missing)
    }
}

impl Noted {
    fn exists(&self) -> bool {
        self.absent.is_some() || self.partial.is_some()
    }
}

fn write_list(path: &Path, cids: &BTreeSet<Cid>) -> io::Result<()> {
    file::replace(path, String::from_iter(cids.iter().map(|cid| format!("{cid}\n"))).as_bytes(), file::PRIVATE)
}
