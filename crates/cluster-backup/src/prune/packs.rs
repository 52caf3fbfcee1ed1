//! Removes packs. One goes only when each needed block in it was read and hashed in a pack that stays, or was copied to a new one.
//!
//! The packs that need no copying go first, and the others in rounds that double in size. Each round frees more than it has
//! written, so a full location can be pruned.

use crate::bucket::SMALL_AT_ONCE;
use crate::catalog::{self, Catalog, Pack};
use crate::error::{Error, Result};
use crate::index::{self, Entry, Index};
use crate::job::Job;
use crate::manifest::{self, Stored};
use crate::packer::{BATCH_MAX, Packer, packing};
use crate::table::Table;
use crate::{pack, retired, verify};
use futures::{StreamExt, TryStreamExt, stream};
use std::collections::{BTreeMap, BTreeSet};

struct Removal<'a> {
    job: &'a Job,
    catalog: &'a Catalog,
    needed: &'a Table,
    going: BTreeSet<u32>,
    is_dry_run: bool,
    /// The packs that stay and were read, and whether each was whole.
    twins: BTreeMap<u32, bool>,
    /// The packs of which not all blocks are known. They can have the only good copies of the blocks of a damaged one.
    unlisted: BTreeSet<u32>,
    /// The new packs.
    copies: &'a Catalog,
}

/// Removes the packs with these numbers. `seen` are the backups whose blocks are `needed`, or that were removed.
pub(super) async fn remove(
    job: &Job,
    (catalog, needed): (&Catalog, &Table),
    going: BTreeSet<u32>,
    seen: &[Stored],
    is_dry_run: bool,
) -> Result<()> {
    let copies = &Catalog::empty(job)?;
    let mut this =
        Removal { job, catalog, needed, going, is_dry_run, twins: BTreeMap::new(), unlisted: BTreeSet::new(), copies };
    let mut unneeded = Vec::new();
    let mut partly_needed = Vec::new();
    for number in this.going.clone() {
        match &this.blocks_to_copy(number).await?.0[..] {
            [] => unneeded.push(number),
            blocks => partly_needed.push((blocks.iter().map(|block| u64::from(block.length)).sum::<u64>(), number)),
        }
    }
    if is_dry_run {
        job.count(|totals| totals.bytes = partly_needed.iter().map(|(bytes, _)| bytes).sum());
        this.count_removed(&Vec::from_iter(this.going.iter().copied()));
        return Ok(());
    }
    let mut last = Vec::from_iter(unneeded.extract_if(.., |number| this.unlisted.contains(number)));
    let mut are_all_copied = true;
    // Their marks need room too, where the number of objects is limited.
    for round in doubling(&unneeded) {
        this.delete(round, seen).await?;
    }
    partly_needed.sort_unstable();
    for round in doubling(&partly_needed) {
        let rewrite = async |packer: &Packer<'_>| {
            let mut copied = Vec::new();
            for (_, number) in round {
                copied.extend(this.copy(packer, *number).await?.then_some(*number));
            }
            Ok(copied)
        };
        let before = copies.packs().len();
        let mut copied = packing(job, &job.new_id(), copies, rewrite).await?;
        this.read_copies(before).await?;
        are_all_copied &= copied.len() == round.len();
        last.extend(copied.extract_if(.., |number| this.unlisted.contains(number)));
        this.delete(&copied, seen).await?;
    }
    if !last.is_empty() && are_all_copied && this.are_needed_whole().await? {
        this.delete(&last, seen).await?;
    }
    remove_leftovers(job).await
}

fn changed(name: &str) -> Error {
    Error::Conflict(format!("{} was pruned or damaged meanwhile", pack::path(name)))
}

/// Parts of 1, 2, 4 and so on.
fn doubling<T>(all: &[T]) -> impl Iterator<Item = &[T]> {
    let starts = std::iter::successors(Some(0), |start| Some(2 * start + 1)).take_while(|start| *start < all.len());
    starts.map(|start| &all[start..all.len().min(2 * start + 1)])
}

impl Removal<'_> {
    /// Reads all packs that stay and have needed blocks.
    async fn are_needed_whole(&mut self) -> Result<bool> {
        let count = self.catalog.packs().len() as u32;
        for number in 0..count {
            let is_needed = self.catalog.packs()[number as usize].needed_bytes.is_some();
            if is_needed && !self.going.contains(&number) && !self.is_good_twin(number).await? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Fails unless the new packs from this number on have arrived whole.
    async fn read_copies(&self, first: usize) -> Result<()> {
        let names = Vec::from_iter(self.copies.packs()[first..].iter().map(|pack| pack.name.clone()));
        for name in names {
            if !self.is_whole(&name).await? {
                return Err(changed(&name));
            }
        }
        Ok(())
    }

    /// Reads a pack that must stay, and marks it if it is damaged.
    async fn is_whole(&self, name: &str) -> Result<bool> {
        let (good, is_whole) = verify::check_pack(self.job, name).await?;
        if is_whole && good.is_empty() {
            return Err(changed(name));
        }
        if !is_whole && !self.is_dry_run {
            retired::retire_as_damaged(&self.job.bucket, name).await?;
        }
        Ok(is_whole)
    }

    fn name_of(&self, number: u32) -> String {
        self.catalog.packs()[number as usize].name.clone()
    }

    /// The needed blocks of a pack that have no good copy outside of the packs that go, and its index if that lists all.
    async fn blocks_to_copy(&mut self, number: u32) -> Result<(Vec<Entry>, Option<Index>)> {
        let mut blocks = Vec::new();
        let mut own_bytes = 0;
        let Pack { size, is_damaged, .. } = self.catalog.packs()[number as usize];
        let (index, are_all) = catalog::index_of(self.job, &self.name_of(number), size, is_damaged).await?;
        self.unlisted.extend((!are_all).then_some(number));
        for entry in &index.entries {
            let Some(first) = self.catalog.get(entry.cid)? else { continue };
            if self.needed.get(&catalog::key(&entry.cid))?.is_none() {
                continue;
            }
            if first.pack == number {
                own_bytes += u64::from(entry.length);
            }
            if self.copies.get(entry.cid)?.is_none() && !self.is_good_twin(first.pack).await? {
                blocks.push(entry.clone());
            }
        }
        if own_bytes < self.catalog.packs()[number as usize].needed_bytes.unwrap_or(0) {
            return Err(changed(&self.name_of(number)));
        }
        Ok((blocks, are_all.then_some(index)))
    }

    /// Whether a pack stays, and all its blocks are whole.
    async fn is_good_twin(&mut self, number: u32) -> Result<bool> {
        if self.going.contains(&number) {
            return Ok(false);
        }
        if let Some(is_whole) = self.twins.get(&number) {
            return Ok(*is_whole);
        }
        let is_whole = self.is_whole(&self.name_of(number)).await?;
        self.twins.insert(number, is_whole);
        Ok(is_whole)
    }

    /// Returns whether the pack can go. One with a needed block that is damaged everywhere stays, since it may yet be repaired.
    async fn copy(&mut self, packer: &Packer<'_>, number: u32) -> Result<bool> {
        let job = self.job;
        let (entries, index) = self.blocks_to_copy(number).await?;
        let name = self.name_of(number);
        let bytes = match job.unless_damaged(catalog::read_pack(job, &name, index.as_ref()).await).await? {
            Some(read) => read.ok_or_else(|| changed(&name))?.bytes,
            None => Default::default(),
        };
        let mut blocks = Vec::new();
        for entry in &entries {
            let data = match entry.checked_data(&bytes, 0) {
                None => self.catalog.read_other_copy(job, entry.cid, number).await?,
                own => own,
            };
            blocks.extend(data.map(|data| (entry.cid, data)));
        }
        if blocks.len() < entries.len() {
            retired::retire_as_damaged(&job.bucket, &self.name_of(number)).await?;
            job.object_damaged(self.catalog.path_of(number), "is damaged, and stays because a backup needs it").await;
        }
        for batch in blocks.chunks(BATCH_MAX) {
            packer.add(batch).await?;
        }
        Ok(blocks.len() == entries.len())
    }

    async fn delete(&self, numbers: &[u32], seen: &[Stored]) -> Result<()> {
        if numbers.is_empty() {
            return Ok(());
        }
        let bucket = &self.job.bucket;
        let names = || stream::iter(numbers).map(|number| Ok(self.name_of(*number)));
        names().try_for_each_concurrent(SMALL_AT_ONCE, async |name| retired::retire(bucket, &name).await).await?;
        for (id, objects) in manifest::list_objects(bucket).await? {
            let is_seen =
                |file: &String| seen.iter().any(|backup| backup.id == id && backup.objects.contains_key(file));
            if !objects.keys().filter(|file| manifest::has_roots(file)).all(is_seen) {
                return Err(Error::Conflict(format!(
                    "the backup {id} was made meanwhile, so not all content was removed"
                )));
            }
        }
        let twins = self.twins.iter().filter(|(_, is_whole)| **is_whole).map(|(number, _)| self.name_of(*number));
        retired::check(bucket, &Vec::from_iter(twins.chain(self.copies.needed()))).await?;
        let remove = async |name: String| {
            bucket.delete(&index::path(&name)).await?;
            bucket.delete(&pack::path(&name)).await
        };
        names().try_for_each_concurrent(SMALL_AT_ONCE, remove).await?;
        self.count_removed(numbers);
        Ok(())
    }

    fn count_removed(&self, numbers: &[u32]) {
        let bytes: u64 = numbers.iter().map(|number| self.catalog.packs()[*number as usize].size).sum();
        self.job.count(|totals| totals.removed_bytes += bytes);
    }
}

/// Removes the marks and the indexes of packs that are gone. Both are written after their pack, and listed before it.
async fn remove_leftovers(job: &Job) -> Result<()> {
    let indexes = pack::list(&job.bucket, index::FOLDER, index::SUFFIX).await?;
    let (retired, packs) = retired::list_with_packs(&job.bucket).await?;
    let is_gone = |name: &&String| !packs.contains_key(*name);
    let marks = retired.keys().filter(is_gone).map(|name| retired::path(name));
    let paths = marks.chain(indexes.keys().filter(is_gone).map(|name| index::path(name)));
    stream::iter(paths)
        .map(Ok)
        .try_for_each_concurrent(SMALL_AT_ONCE, async |path| job.bucket.delete(&path).await)
        .await
}
