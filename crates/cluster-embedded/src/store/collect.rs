//! Garbage collection. Blocks that cannot be reached from any root are removed from the index. Then segments with much
//! garbage are written again without it, so that the file system gets the space back.

use super::compaction::Live;
use super::disks::Disk;
use super::error::BlockError;
use super::lease::short;
use super::segment::{Key, Location, MAGIC, record_len};
use super::{Blockstore, Present, is_leaf, lock};
use cid::Cid;
use dag::links::Walk;
use std::collections::{BTreeMap, BTreeSet, HashSet};

/// A segment is rewritten if more than this part of it (one twentieth) is garbage.
const GARBAGE_PART: u64 = 20;

/// What a collection keeps. The number limits how many levels of links below the root are kept; `None` means all.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Root {
    /// The whole DAG. If a block is missing that may have links, the collection fails.
    Pinned(Cid, Option<u32>),
    /// The stored part of the DAG. If a block with links is damaged, the collection fails.
    Wanted(Cid, Option<u32>),
    /// One block.
    Single(Cid),
}

/// What a collection did.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Collected {
    /// The removed blocks. Their original CIDs are not known any more, so these CIDs are made from the hashes.
    pub removed: Vec<Cid>,
    /// How many bytes the file system got back.
    pub freed_bytes: u64,
    /// Errors that did not stop the collection. The segments that they concern are still there.
    pub failures: Vec<String>,
    /// Pinned roots that lack blocks without links. Of those that share such a block, only one is named.
    pub damaged: Vec<Cid>,
}

impl Blockstore {
    /// Removes all blocks that cannot be reached from a root and are not protected by a lease. `roots` is called twice:
    /// when the collection has begun, and before anything is removed from the disk. So what became a root in the
    /// meantime is kept. If another collection is running, this one begins after it.
    ///
    /// This takes about 30 bytes of memory for each block that is kept, and 100 for each that is removed.
    ///
    /// # Errors
    /// When it is not known which blocks must be kept. Nothing is removed then.
    pub fn collect(
        &self,
        mut roots: impl FnMut(&mut dyn FnMut(Root) -> Result<(), BlockError>) -> Result<(), BlockError>,
    ) -> Result<Collected, BlockError> {
        let _one_at_a_time = self.collecting.lock();
        let _lease = self.lease_all();
        self.complete_index()?;
        let (mut collected, live, live_bytes) =
            self.remove_garbage(&mut roots, |live, swept| self.sweep(live, swept))?;
        let before = self.bytes();
        let with_garbage = self.with_garbage(&live_bytes);
        let growing = self.growing.lock().clone();
        let if_worth = |number, size: u64| {
            let kept = live_bytes.get(&number).copied().unwrap_or(0);
            (size.saturating_sub(kept) > size / GARBAGE_PART && !growing.contains(&number)).then_some(kept)
        };
        if let Err(error) = self.compact(if_worth, &live, &mut collected.failures) {
            collected.failures.push(format!("cannot reclaim all space: {error}"));
        }
        if let Err(error) = self.exclude_from_recovery(&with_garbage) {
            collected.failures.push(format!("removed blocks can return at the next start: {error}"));
        }
        self.advance_generations();
        collected.freed_bytes = before.saturating_sub(self.bytes());
        Ok(collected)
    }

    /// Removes those of these blocks that [`collect`](Self::collect) would remove, and returns them with the codec
    /// `raw`. Their space is freed by the next collection.
    ///
    /// # Errors
    /// As [`collect`](Self::collect).
    pub fn remove(
        &self,
        cids: &[Cid],
        roots: impl FnMut(&mut dyn FnMut(Root) -> Result<(), BlockError>) -> Result<(), BlockError>,
    ) -> Result<Vec<Cid>, BlockError> {
        let _one_at_a_time = self.collecting.lock();
        Ok(self.remove_named(cids, roots)?.0)
    }

    /// Also returns the blocks that must stay. The caller must hold `collecting`.
    fn remove_named(
        &self,
        cids: &[Cid],
        mut roots: impl FnMut(&mut dyn FnMut(Root) -> Result<(), BlockError>) -> Result<(), BlockError>,
    ) -> Result<(Vec<Cid>, Live), BlockError> {
        let _lease = self.lease_all();
        let sweep = |live: &HashSet<u128>, swept: &mut Vec<(Key, Location)>| {
            let keys: BTreeMap<Vec<u8>, Key> = cids.iter().map(|cid| (cid.hash().to_bytes(), *cid.hash())).collect();
            let rows = keys.into_values().filter_map(|key| Some(self.index.get(&key).transpose()?.map(|at| (key, at))));
            self.sweep_rows(rows.collect::<Result<_, _>>()?, live, swept)?;
            Ok(BTreeSet::from_iter(swept.iter().map(|(_, at)| at.segment)))
        };
        let (collected, live, segments) = self.remove_garbage(&mut roots, sweep)?;
        self.exclude_from_recovery(&segments)?;
        Ok((collected.removed, live))
    }

    /// As [`remove`](Self::remove), and rewrites each segment that has bytes without a row. Any of these can be from the
    /// same content, after a collection or an interrupted call.
    pub(crate) fn erase(
        &self,
        cids: &[Cid],
        roots: impl FnMut(&mut dyn FnMut(Root) -> Result<(), BlockError>) -> Result<(), BlockError>,
    ) -> Result<Vec<Cid>, BlockError> {
        let _one_at_a_time = self.collecting.lock();
        self.complete_index()?;
        let (removed, live) = self.remove_named(cids, roots)?;
        let mut failures = Vec::new();
        let live_bytes = self.bytes_by_segment(Ok)?;
        let with_garbage = self.with_garbage(&live_bytes);
        let if_any_garbage =
            |number, _| with_garbage.contains(&number).then(|| live_bytes.get(&number).copied().unwrap_or(0));
        let compacted = self.compact(if_any_garbage, &live, &mut failures);
        self.advance_generations();
        let left = self.disks_with_left_files()?.pop().map(|disk| {
            format!(
                "{disk} was emptied, but its files could not be removed (wipe it, and remove it from the configuration)"
            )
        });
        match compacted.err().map(|error| error.to_string()).or(failures.pop()).or(left) {
            Some(error) => Err(BlockError::Busy(format!(
                "the blocks are removed, but their bytes can still be on the disk: {error}"
            ))),
            None => Ok(removed),
        }
    }

    /// Call this before you ask which blocks are stored in order to remove some. One without its row would count as absent, and be
    /// found by the removal.
    pub(crate) fn find_all_blocks(&self) -> Result<(), BlockError> {
        let _one_at_a_time = self.collecting.lock();
        self.complete_index()?;
        self.check_no_disk_is_lost()
    }

    /// A record without a row counts as garbage, so all others must have theirs. The caller must hold `collecting`.
    fn complete_index(&self) -> Result<(), BlockError> {
        self.note_losses()?;
        self.index_returned()?;
        self.index_unindexed()
    }

    /// The segments that have more than these bytes of records.
    fn with_garbage(&self, live_bytes: &BTreeMap<u32, u64>) -> BTreeSet<u32> {
        let has_garbage = |number, size: u64| size > live_bytes.get(&number).copied().unwrap_or(0) + MAGIC.len() as u64;
        lock(&self.log)
            .sizes()
            .iter()
            .filter(|(number, size)| has_garbage(**number, **size))
            .map(|(number, _)| *number)
            .collect()
    }

    /// Moves the checkpoint behind those of these segments that are left. A start gives a row to every record from there on.
    fn exclude_from_recovery(&self, segments: &BTreeSet<u32>) -> Result<(), BlockError> {
        let checkpoint = self.index.checkpoint()?;
        let last = {
            let mut log = lock(&self.log);
            let Some(last) = segments.range(checkpoint..).rfind(|number| log.sizes().contains_key(number)) else {
                return Ok(());
            };
            if log.sizes().last_key_value().is_some_and(|(number, _)| number == last) {
                log.seal();
            }
            *last
        };
        self.sync()?;
        self.advance_checkpoint(last + 1)
    }

    /// Finds the blocks that must stay, and lets `sweep` remove others. Returns the removed ones, those that must
    /// stay, and the result of `sweep`.
    fn remove_garbage<T>(
        &self,
        roots: &mut impl FnMut(&mut dyn FnMut(Root) -> Result<(), BlockError>) -> Result<(), BlockError>,
        sweep: impl FnOnce(&HashSet<u128>, &mut Vec<(Key, Location)>) -> Result<T, BlockError>,
    ) -> Result<(Collected, Live, T), BlockError> {
        self.check_no_disk_is_lost()?;
        self.sync()?;
        let (live, incomplete, damaged) = Default::default();
        let mut kept = Kept { store: self, live, seen: None, incomplete, damaged, swept: Vec::new() };
        // These roots are read before the pins. If one of them is pinned in the meantime, it is found in one of the two
        // lists. They are followed after the pins: no block is followed twice, and below a pin none may be missing.
        let brought = self.leases.lock().roots();
        roots(&mut |root| kept.add(root))?;
        brought.into_iter().try_for_each(|root| kept.add(Root::Wanted(root, None)))?;
        kept.must_be_complete()?;
        self.check_no_disk_is_lost()?;
        let result = sweep(&kept.live.blocks, &mut kept.swept)?;
        // Both steps may have taken minutes. Swept blocks of roots that were pinned in the meantime are restored.
        let followed = roots(&mut |root| kept.add(root.as_far_as_stored()));
        if let Err(error) = followed.and_then(|()| kept.must_be_complete()).and_then(|()| self.check_no_disk_is_lost())
        {
            self.index.put(&kept.swept)?;
            return Err(error);
        }
        let Kept { live, swept, damaged, .. } = kept;
        let removed = swept.into_iter().filter(|(key, _)| !live.blocks.contains(&short(key)));
        let removed = removed.map(|(key, _)| Cid::new_v1(dag::RAW, key)).collect();
        Ok((Collected { removed, damaged: damaged.into_iter().collect(), ..Collected::default() }, live, result))
    }

    /// The blocks of a lost disk can link to any other block, also if the index does not know them. A disk can be lost at any
    /// time, but none returns during a collection.
    fn check_no_disk_is_lost(&self) -> Result<(), BlockError> {
        self.disks.all.iter().for_each(Disk::check_marker);
        let Some(disk) = self.lost_disk() else { return Ok(()) };
        Err(BlockError::Busy(format!(
            "nothing was removed, because the disk {disk} cannot be used, and its blocks can refer to others: mount it, or \
             remove it from ipfs_connector.embedded.disks, and restart the peer"
        )))
    }

    /// Removes the index rows of garbage, and adds them to `swept`. Returns how many bytes of each segment are kept.
    fn sweep(&self, live: &HashSet<u128>, swept: &mut Vec<(Key, Location)>) -> Result<BTreeMap<u32, u64>, BlockError> {
        self.bytes_by_segment(|rows| self.sweep_rows(rows, live, swept))
    }

    /// Adds up the records of the rows that `keep` returns for each page of the index.
    fn bytes_by_segment(
        &self,
        mut keep: impl FnMut(Vec<(Key, Location)>) -> Result<Vec<(Key, Location)>, BlockError>,
    ) -> Result<BTreeMap<u32, u64>, BlockError> {
        let (mut bytes, mut after) = (BTreeMap::new(), None);
        loop {
            let rows = self.index.page(after.as_ref())?;
            let Some((last, _)) = rows.last() else { return Ok(bytes) };
            after = Some(*last);
            for (key, location) in keep(rows)? {
                let length = record_len(key.to_bytes().len(), location.length as usize);
                *bytes.entry(location.segment).or_insert(0) += length;
            }
        }
    }

    /// Removes those of these rows that nothing protects. Returns the others.
    fn sweep_rows(
        &self,
        rows: Vec<(Key, Location)>,
        live: &HashSet<u128>,
        swept: &mut Vec<(Key, Location)>,
    ) -> Result<Vec<(Key, Location)>, BlockError> {
        // While this lock is held, no caller can look up a block that is about to be removed.
        let touched = self.leases.lock();
        let (stay, go): (Vec<_>, Vec<_>) =
            rows.into_iter().partition(|(key, at)| live.contains(&short(key)) || touched.covers(key, *at));
        self.index.delete(go.iter().map(|(key, _)| key))?;
        drop(touched);
        swept.extend(go);
        Ok(stay)
    }

    /// Writes the row of a block whose record is still in its segment, such as one that was swept.
    pub(super) fn put_back(&self, row: (Key, Location)) -> Result<(), BlockError> {
        self.index.put(&[row])?;
        self.report_arrival([&row.0]);
        Ok(())
    }
}

impl Root {
    /// The same root, but blocks that were never stored are not an error.
    fn as_far_as_stored(self) -> Self {
        match self {
            Self::Pinned(cid, depth) => Self::Wanted(cid, depth),
            root => root,
        }
    }
}

/// Finds the blocks that must be kept.
struct Kept<'a> {
    store: &'a Blockstore,
    live: Live,
    /// The blocks that were swept, in the order of their keys in the index.
    swept: Vec<(Key, Location)>,
    /// The roots below which not all blocks are known, each with a block that is missing.
    incomplete: BTreeMap<Cid, Cid>,
    /// The pinned roots that lack only blocks without links.
    damaged: BTreeSet<Cid>,
    /// The walk over the earlier roots, which remembers the blocks that it has visited.
    seen: Option<Walk>,
}

impl Kept<'_> {
    fn add(&mut self, root: Root) -> Result<(), BlockError> {
        match root {
            Root::Single(cid) => {
                // What was kept before was not swept.
                if self.live.blocks.insert(short(cid.hash())) && !self.swept.is_empty() {
                    self.present(&cid)?;
                }
            }
            Root::Pinned(cid, depth) => self.follow(root, cid, depth)?,
            Root::Wanted(cid, depth) => {
                if self.present(&cid)?.is_some() || self.store.knows(&cid)? {
                    self.follow(root, cid, depth)?;
                } else {
                    self.live.blocks.insert(short(cid.hash()));
                }
            }
        }
        Ok(())
    }

    /// Fails if not all blocks below a root are known.
    fn must_be_complete(&self) -> Result<(), BlockError> {
        let Some((root, block)) = self.incomplete.first_key_value() else { return Ok(()) };
        let others = match self.incomplete.len() - 1 {
            0 => String::new(),
            others => format!(" The same is true for {others} more."),
        };
        let text = format!(
            "nothing was removed: block {block} of {root} is missing, so the blocks below it are unknown. Pins are \
             repaired automatically. If the block is lost for good, unpin the content that needs it, or remove that from the \
             mutable file system, and run `ipfs-cluster-ctl ipfs gc`. If that fails too, run `ipfs-cluster-service embedded rebuild`.{others}"
        );
        Err(BlockError::Incomplete(self.incomplete.keys().copied().collect(), text))
    }

    /// Returns what is known about a block that must be kept. If it was swept, it is put back. No lease needs to
    /// protect it.
    fn present(&self, cid: &Cid) -> Result<Option<Present>, BlockError> {
        let present = self.store.look_up(cid)?;
        if present.is_some() || self.swept.is_empty() {
            return Ok(present);
        }
        let key = cid.hash().to_bytes();
        match self.swept.binary_search_by(|(swept, _)| swept.to_bytes().cmp(&key)) {
            Ok(at) => {
                self.store.put_back(self.swept[at])?;
                self.store.look_up(cid)
            }
            Err(_) => Ok(None),
        }
    }

    fn follow(&mut self, kind: Root, root: Cid, depth: Option<u32>) -> Result<(), BlockError> {
        if depth.is_some() {
            // This needs a walk of its own: other walks may have followed the same blocks to another depth.
            return self.walk(&mut Walk::to_depth(root, depth), kind);
        }
        let mut walk = match self.seen.take() {
            None => Walk::new(root),
            Some(mut walk) => {
                walk.also(root);
                walk
            }
        };
        self.walk(&mut walk, kind)?;
        self.seen = Some(walk);
        Ok(())
    }

    /// `is_deepest`: its links do not belong to the pin, as those of the blocks of a shard.
    fn note_missing(&mut self, below: Root, cid: Cid, is_deepest: bool) -> Result<(), BlockError> {
        let (Root::Pinned(root, _) | Root::Wanted(root, _)) = below else { return Ok(()) };
        let (row, is_pinned) = (self.store.row(cid.hash())?, matches!(below, Root::Pinned(..)));
        self.live.lacks_row |= row.is_none();
        if is_deepest && cid != root || cid.codec() == dag::RAW || row.is_some_and(|row| is_leaf(&cid, row)) {
            self.damaged.extend(is_pinned.then_some(root));
        } else if is_pinned || row.is_some() {
            self.incomplete.entry(root).or_insert(cid);
        }
        Ok(())
    }

    fn walk(&mut self, walk: &mut Walk, root: Root) -> Result<(), BlockError> {
        while let Some(cid) = walk.next() {
            self.live.blocks.insert(short(cid.hash()));
            let data = match self.present(&cid)? {
                Some(present) if cid.codec() == dag::RAW || present.leaf => continue,
                _ => self.store.get(&cid)?,
            };
            let Some(data) = data else {
                self.note_missing(root, cid, !walk.needs_links(&cid))?;
                continue;
            };
            match walk.supply(&cid, &data) {
                Ok(()) => {}
                // A DAG with such a block can only be pinned as a single block, not as a whole.
                Err(error) if matches!(root, Root::Pinned(..)) => return Err(BlockError::Invalid(error.to_string())),
                Err(_) => {}
            }
        }
        Ok(())
    }
}
