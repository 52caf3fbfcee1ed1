//! Where each block is at the backup location. A job builds the catalog from the indexes, in temporary files, so that
//! there is no local state that could be lost or out of date.

use crate::bucket::{Listed, SMALL_AT_ONCE};
use crate::error::Result;
use crate::index::{self, Entry, UNKNOWN_LINKS};
use crate::job::Job;
use crate::table::{Table, Value};
use crate::{pack, retired};
use bytes::{Buf, BufMut};
use cluster_types::{Cid, Timestamp};
use futures::{StreamExt, TryStreamExt, stream};
use std::cell::{Cell, Ref, RefCell};
use std::fs::File;
use std::os::unix::fs::FileExt;

/// After so many lookups, a job lets its progress be reported, and can be cancelled.
const LOOKUPS_IN_A_ROW: u32 = 1_024;

pub(crate) struct Catalog {
    blocks: RefCell<Table>,
    /// The links of all blocks, one after the other, and their size.
    links: (File, Cell<u64>),
    packs: RefCell<Vec<Pack>>,
    lookups: Cell<u32>,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Pack {
    pub(crate) name: String,
    pub(crate) size: u64,
    pub(crate) modified: Timestamp,
    /// Whether it is retired or damaged: its blocks count only if no other pack has them.
    pub(crate) is_unreliable: bool,
    /// The size of its blocks.
    pub(crate) data_bytes: u64,
    /// The size of the blocks that this job needs. `None`: it needs none.
    pub(crate) needed_bytes: Option<u64>,
}

/// A block, and the number of its pack in the catalog.
#[derive(Debug, Clone)]
pub(crate) struct Placed {
    pub(crate) pack: u32,
    pub(crate) entry: Entry,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// Unreliable packs are left out, and missing indexes are written.
    Backup,
    Reading,
}

impl Catalog {
    pub(crate) fn empty(job: &Job) -> Result<Self> {
        let links = (tempfile::tempfile_in(&job.scratch)?, Cell::new(0));
        Ok(Self { blocks: Table::new(&job.scratch)?.into(), links, packs: RefCell::default(), lookups: Cell::new(0) })
    }

    pub(crate) async fn load(job: &Job, purpose: Purpose) -> Result<Self> {
        let catalog = Self::empty(job)?;
        let (retired, packs) = retired::list_with_packs(&job.bucket).await?;
        let (mut unreliable, others): (Vec<_>, Vec<_>) =
            packs.into_iter().partition(|(name, _)| retired.contains_key(name));
        let read =
            async |pack: (String, Listed)| job.bucket.get(&index::path(&pack.0)).await.map(|index| (pack, index));
        let mut indexes = stream::iter(others).map(read).buffered(SMALL_AT_ONCE);
        while let Some(((name, listed), index)) = indexes.try_next().await? {
            let entries = match index.as_ref().and_then(index::decode) {
                Some(entries) => {
                    Some(entries).filter(|all| all.last().is_some_and(|last| last.range().end == listed.size))
                }
                None => rebuild_index(job, &name, purpose).await?,
            };
            match entries {
                Some(entries) => catalog.add_listed(name, listed, false, &entries)?,
                None => unreliable.push((name, listed)),
            }
        }
        for (name, listed) in unreliable.into_iter().filter(|_| purpose == Purpose::Reading) {
            let entries = entries_of(job, &name).await?;
            catalog.add_listed(name, listed, true, &entries)?;
        }
        Ok(catalog)
    }

    pub(crate) fn add_listed(
        &self,
        name: String,
        listed: Listed,
        is_unreliable: bool,
        entries: &[Entry],
    ) -> Result<()> {
        let Listed { size, modified } = listed;
        let number = self.add_pack(Pack { name, size, modified, is_unreliable, ..Pack::default() });
        entries.iter().filter(|entry| entry.range().end <= size).try_for_each(|entry| self.add(number, entry))
    }

    pub(crate) fn add_pack(&self, pack: Pack) -> u32 {
        let mut packs = self.packs.borrow_mut();
        packs.push(pack);
        packs.len() as u32 - 1
    }

    /// A block that is known already keeps its place.
    pub(crate) fn add(&self, pack: u32, entry: &Entry) -> Result<()> {
        let (file, end) = &self.links;
        let mut value = Value::default();
        let mut out = &mut value[..];
        [pack, entry.offset, entry.length, entry.links_size()].into_iter().for_each(|number| out.put_u32(number));
        out.put_u64(end.get());
        if self.blocks.borrow_mut().insert(&key(&entry.cid), value)? {
            let links = entry.links.as_deref().unwrap_or_default();
            file.write_all_at(links, end.get())?;
            end.set(end.get() + links.len() as u64);
        }
        self.packs.borrow_mut()[pack as usize].data_bytes += u64::from(entry.length);
        Ok(())
    }

    pub(crate) fn get(&self, cid: Cid) -> Result<Option<Placed>> {
        let Some(value) = self.blocks.borrow().get(&key(&cid))? else { return Ok(None) };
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

/// The blocks that a pack should have, by its index or else by its own bytes.
pub(crate) async fn entries_of(job: &Job, name: &str) -> Result<Vec<Entry>> {
    match job.bucket.get(&index::path(name)).await?.as_ref().and_then(index::decode) {
        Some(entries) => Ok(entries),
        None => Ok(pack::scan(&job.bucket.get(&pack::path(name)).await?.unwrap_or_default()).0),
    }
}

/// `None`: the pack is damaged too, or was just removed.
async fn rebuild_index(job: &Job, name: &str, purpose: Purpose) -> Result<Option<Vec<Entry>>> {
    let (entries, None) = pack::scan(&job.bucket.get(&pack::path(name)).await?.unwrap_or_default()) else {
        return Ok(None);
    };
    if purpose == Purpose::Backup {
        job.bucket.put(&index::path(name), index::encode(&entries)).await?;
    }
    Ok(Some(entries))
}
