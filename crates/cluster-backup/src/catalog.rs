//! Where each block is at the backup location. A job builds the catalog from the indexes, in temporary files, so that
//! there is no local state that could be lost or out of date.

use crate::bucket::{Listed, SMALL_AT_ONCE};
use crate::encryption::Plain;
use crate::error::{Error, Result};
use crate::index::{self, Entry, Index, UNKNOWN_LINKS};
use crate::job::Job;
use crate::table::{Table, Value};
use crate::{pack, retired};
use bytes::{Buf, BufMut, Bytes};
use cluster_types::{Cid, Timestamp};
use futures::{StreamExt, TryStreamExt, stream};
use std::cell::{Cell, Ref, RefCell};
use std::collections::BTreeSet;
use std::fs::File;
use std::ops::Range;
use std::os::unix::fs::FileExt;

/// After so many lookups, a job lets its progress be reported, and can be cancelled.
const LOOKUPS_IN_A_ROW: u32 = 1_024;

/// The most places that are noted for one block. Each backup that overlaps with another one adds one.
const COPIES_MAX: u8 = 8;

pub(crate) struct Catalog {
    blocks: RefCell<Table>,
    /// The links of all blocks, one after the other, and their size.
    links: (File, Cell<u64>),
    packs: RefCell<Vec<Pack>>,
    lookups: Cell<u32>,
    /// A pack of which no block can be listed. It can have any.
    pub(crate) unknown_pack: Option<String>,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Pack {
    pub(crate) name: String,
    pub(crate) size: u64,
    pub(crate) modified: Timestamp,
    /// Whether it is retired or damaged: its blocks count only if no other pack has them.
    pub(crate) is_unreliable: bool,
    /// Whether it is unreliable for another reason than a prune. Then its blocks can have shifted.
    pub(crate) is_damaged: bool,
    /// The size of its blocks.
    pub(crate) data_bytes: u64,
    /// The size of the blocks that this job needs. `None`: it needs none.
    pub(crate) needed_bytes: Option<u64>,
}

impl Pack {
    pub(crate) fn listed(name: String, Listed { size, modified }: Listed) -> Self {
        Self { name, size, modified, ..Self::default() }
    }
}

/// A block, and the number of its pack in the catalog.
#[derive(Debug, Clone)]
pub(crate) struct Placed {
    pub(crate) pack: u32,
    pub(crate) entry: Entry,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose<'a> {
    /// Unreliable packs are left out, and missing indexes are written.
    Backup,
    /// Unreliable packs come last, with the blocks that they can still have.
    Read,
    /// The same, and the blocks of cut and missing packs that their indexes can rebuild. These packs are suspect, and can lack
    /// their marks: another cluster's location gets none.
    Restore(&'a BTreeSet<String>),
}

impl Catalog {
    pub(crate) fn empty(job: &Job) -> Result<Self> {
        let links = (tempfile::tempfile_in(&job.scratch)?, Cell::new(0));
        Ok(Self {
            blocks: Table::new(&job.scratch)?.into(),
            links,
            packs: RefCell::default(),
            lookups: Cell::new(0),
            unknown_pack: None,
        })
    }

    pub(crate) async fn load(job: &Job, purpose: Purpose<'_>) -> Result<Self> {
        let mut catalog = Self::empty(job)?;
        let (retired, packs) = retired::list_with_packs(&job.bucket).await?;
        let is_restore = matches!(purpose, Purpose::Restore(_));
        let is_suspect = |name: &String| matches!(purpose, Purpose::Restore(suspects) if suspects.contains(name));
        let (mut unreliable, others): (Vec<_>, Vec<_>) =
            packs.into_iter().partition(|(name, _)| retired.contains_key(name) || is_suspect(name));
        let read = async |pack: (String, Listed)| read_index(job, &pack.0).await.map(|index| (pack, index));
        let mut indexes = stream::iter(others).map(read).buffered(SMALL_AT_ONCE);
        while let Some(((name, listed), index)) = indexes.try_next().await? {
            let entries = match index {
                Some(index) => is_as_listed(job, &index, listed).then_some(index.entries),
                None => rebuild_index(job, &name, listed, purpose).await?,
            };
            match entries {
                Some(entries) => catalog.add_listed(Pack::listed(name, listed), &entries)?,
                None => {
                    job.met_damage(format!("{} is damaged or unreadable", pack::path(&name)));
                    unreliable.push((name, listed));
                }
            }
        }
        for (name, listed) in unreliable.into_iter().filter(|_| purpose != Purpose::Backup) {
            let is_damaged = retired.get(&name).is_none_or(retired::is_for_damage);
            let (mut index, is_whole) = index_of(job, &name, listed.size, is_damaged).await?;
            let mut size = listed.size;
            if is_whole {
                let remains = job.bucket.remains(&pack::path(&name), size, index.content_bytes()).await;
                let left;
                (size, left) = job.unless_damaged(remains).await?.unwrap_or((size, size));
                let is_rebuilt = |entry: &Entry| is_restore && entry.rebuilt().is_some();
                index.entries.retain(|entry| entry.range().end <= left || is_rebuilt(entry));
            } else if index.entries.is_empty() {
                catalog.unknown_pack = Some(pack::path(&name));
            }
            let pack = Pack { size, is_unreliable: true, is_damaged, ..Pack::listed(name, listed) };
            catalog.add_listed(pack, &index.entries)?;
        }
        if is_restore {
            catalog.add_missing(job).await?;
        }
        Ok(catalog)
    }

    async fn add_missing(&self, job: &Job) -> Result<()> {
        for name in pack::list_with_missing(&job.bucket).await?.1 {
            let mut entries = read_index(job, &name).await?.unwrap_or_default().entries;
            entries.retain(|entry| entry.rebuilt().is_some());
            self.add_listed(Pack { name, is_unreliable: true, is_damaged: true, ..Pack::default() }, &entries)?;
        }
        Ok(())
    }

    pub(crate) fn add_listed(&self, pack: Pack, entries: &[Entry]) -> Result<()> {
        let number = self.add_pack(pack);
        entries.iter().try_for_each(|entry| self.add(number, entry))
    }

    pub(crate) fn add_pack(&self, pack: Pack) -> u32 {
        let mut packs = self.packs.borrow_mut();
        packs.push(pack);
        packs.len() as u32 - 1
    }

    /// A block that is known already keeps its first place, and gets a further one.
    pub(crate) fn add(&self, pack: u32, entry: &Entry) -> Result<()> {
        let (file, end) = &self.links;
        let mut value = Value::default();
        let mut out = &mut value[..];
        [pack, entry.offset, entry.length, entry.links_size()].into_iter().for_each(|number| out.put_u32(number));
        out.put_u64(end.get());
        for copy in 0..COPIES_MAX {
            if self.blocks.borrow_mut().insert(&key_of_copy(&entry.cid, copy), value)? {
                let links = entry.links.as_deref().unwrap_or_default();
                file.write_all_at(links, end.get())?;
                end.set(end.get() + links.len() as u64);
                break;
            }
        }
        self.packs.borrow_mut()[pack as usize].data_bytes += u64::from(entry.length);
        Ok(())
    }

    /// The first place of a block.
    pub(crate) fn get(&self, cid: Cid) -> Result<Option<Placed>> {
        self.get_copy(cid, 0)
    }

    /// Reads a block from any pack but this one, and reports those at which that fails. Last, it tries to rebuild it.
    pub(crate) async fn read_other_copy(&self, job: &Job, cid: Cid, failed: u32) -> Result<Option<Bytes>> {
        for copy in 0..COPIES_MAX {
            let Some(Placed { pack, entry }) = self.get_copy(cid, copy)? else { break };
            if pack == failed {
                continue;
            }
            let range = entry.range_to_request();
            let read = self.read_range(job, pack, range.clone()).await?;
            match read.and_then(|bytes| entry.checked_data(&bytes, range.start)) {
                Some(data) => return Ok(Some(data)),
                None => job.object_damaged(self.path_of(pack), "is damaged").await,
            }
        }
        Ok(self.get(cid)?.and_then(|placed| placed.entry.rebuilt()))
    }

    /// `None`: the pack is missing or unreadable, which is reported.
    pub(crate) async fn read_range(&self, job: &Job, pack: u32, range: Range<u64>) -> Result<Option<Bytes>> {
        let name = self.path_of(pack);
        let size = self.packs()[pack as usize].size;
        let read = job.bucket.read_range(&name, size, range).await;
        job.unless_damaged(read.and_then(|bytes| bytes.ok_or_else(|| Error::damaged(name, "is missing")))).await
    }

    pub(crate) fn path_of(&self, pack: u32) -> String {
        pack::path(&self.packs()[pack as usize].name)
    }

    fn get_copy(&self, cid: Cid, copy: u8) -> Result<Option<Placed>> {
        let Some(value) = self.blocks.borrow().get(&key_of_copy(&cid, copy))? else { return Ok(None) };
        let mut value = &value[..];
        let [pack, offset, length, size] = [(); 4].map(|()| value.get_u32());
        let mut links = (size != UNKNOWN_LINKS).then(|| vec![0; size as usize]);
        if let Some(links) = &mut links {
            self.links.0.read_exact_at(links, value.get_u64())?;
        }
        Ok(Some(Placed { pack, entry: Entry { cid, offset, length, links: links.map(Into::into) } }))
    }

    /// Call this in loops that otherwise await nothing.
    pub(crate) async fn take_turns(&self) {
        self.lookups.set((self.lookups.get() + 1) % LOOKUPS_IN_A_ROW);
        if self.lookups.get() == 0 {
            tokio::task::yield_now().await;
        }
    }

    /// Notes that the job needs this block in this pack.
    pub(crate) fn need(&self, block: &Placed) {
        *self.packs.borrow_mut()[block.pack as usize].needed_bytes.get_or_insert(0) += u64::from(block.entry.length);
    }

    /// The names of the packs with needed blocks.
    pub(crate) fn needed(&self) -> Vec<String> {
        self.packs().iter().filter(|pack| pack.needed_bytes.is_some()).map(|pack| pack.name.clone()).collect()
    }

    pub(crate) fn packs(&self) -> Ref<'_, Vec<Pack>> {
        self.packs.borrow()
    }
}

/// Both versions of a CID name the same block. The codec counts, because it decides what the links are.
pub(crate) fn key(cid: &Cid) -> Vec<u8> {
    cid::Cid::new_v1(cid.codec(), *cid.hash()).to_bytes()
}

fn key_of_copy(cid: &Cid, copy: u8) -> Vec<u8> {
    [&[copy][..], &key(cid)].concat()
}

/// The blocks that a pack should have, by its index or else by its own bytes, and whether these are all.
pub(crate) async fn index_of(job: &Job, name: &str, size: u64, is_damaged: bool) -> Result<(Index, bool)> {
    let scan = async || {
        let plain = job.unless_damaged(job.bucket.read(&pack::path(name)).await).await?.flatten();
        Ok::<_, Error>(pack::scan(&plain.unwrap_or_default().bytes))
    };
    let Some(mut index) = read_index(job, name).await? else {
        let (entries, damage) = scan().await?;
        return Ok((Index { entries, stored_bytes: None }, damage.is_none()));
    };
    if is_damaged || !job.bucket.fits(size, index.content_bytes()) {
        index.relocate(&scan().await?.0);
    }
    Ok((index, true))
}

/// The content of a pack. `None`: it does not exist.
pub(crate) async fn read_pack(job: &Job, name: &str, index: Option<&Index>) -> Result<Option<Plain>> {
    let Some(stored) = job.bucket.get(&pack::path(name)).await? else { return Ok(None) };
    let Some(index) = index else { return Ok(Some(job.bucket.unseal(stored))) };
    let has_other_size = index.stored_bytes.is_some_and(|size| size as usize != stored.len());
    let plain = job.bucket.unseal_up_to(stored, index.content_bytes());
    Ok(Some(Plain { is_damaged: plain.is_damaged || has_other_size, ..plain }))
}

/// `None`: it is missing, damaged or unreadable. Its pack says the same.
pub(crate) async fn read_index(job: &Job, name: &str) -> Result<Option<Index>> {
    match job.bucket.read(&index::path(name)).await {
        Err(Error::Unreadable { .. }) => Ok(None),
        read => Ok(read?.and_then(|plain| index::decode(&plain.bytes))),
    }
}

/// Whether a pack has the size that follows from its index.
pub(crate) fn is_as_listed(job: &Job, index: &Index, listed: Listed) -> bool {
    index.stored_bytes.is_none_or(|size| u64::from(size) == listed.size)
        && index.entries.last().is_some_and(|last| job.bucket.fits(listed.size, last.range().end))
}

/// `None`: the pack is damaged or unreadable too, or was just removed.
async fn rebuild_index(job: &Job, name: &str, listed: Listed, purpose: Purpose<'_>) -> Result<Option<Vec<Entry>>> {
    let plain = match job.bucket.read(&pack::path(name)).await {
        Err(Error::Unreadable { .. }) => return Ok(None),
        read => read?.unwrap_or_default(),
    };
    let (entries, None) = pack::scan(&plain.bytes) else { return Ok(None) };
    if purpose == Purpose::Backup {
        index::write(&job.bucket, name, entries.clone(), listed.size).await?;
    }
    Ok(Some(entries))
}
