//! Removes old backups, and the packs that the others do not need. A pack that is mostly unneeded is rewritten. See
//! [`retired`] for why this is safe while other jobs run.

use crate::bucket::SMALL_AT_ONCE;
use crate::catalog::{self, Catalog, Pack, Purpose};
use crate::error::{Error, Result};
use crate::job::Job;
use crate::manifest::{self, INCOMPLETE, PINS, Stored};
use crate::packer::{BATCH_MAX, Packer, packing};
use crate::table::Table;
use crate::walk::{Walk, replaced_by};
use crate::{index, pack, retired};
use cluster_types::StateEntry;
use cluster_types::backup::{BackupReport, BackupState};
use futures::{StreamExt, TryStreamExt, stream};
use std::num::NonZeroU32;
use std::time::Duration;

/// An unfinished backup counts as running until it has written nothing for so long.
const ABANDONED_AFTER: Duration = Duration::from_secs(24 * 3600);

pub(crate) async fn run(job: &Job, keep: NonZeroU32, is_dry_run: bool) -> Result<()> {
    // The backups are listed before the packs, so that the catalog has all packs of the pins that are seen.
    let all = manifest::list(&job.bucket).await?;
    job.accept();
    let catalog = Catalog::load(job, Purpose::Reading).await?;
    let (kept, expired) = choose(job, &all, keep, &catalog);
    let needed = mark(job, &catalog, &kept).await?;
    let is_running =
        |pack: &Pack| kept.iter().any(|it| it.manifest.is_none() && pack::job_of(&pack.name) == Some(&it.id));
    let goes = |pack: &Pack| {
        pack.is_unreliable || (!is_running(pack) && pack.needed_bytes.is_none_or(|bytes| bytes * 2 < pack.data_bytes))
    };
    let (mut going, staying): (Vec<_>, Vec<_>) = (0..).zip(catalog.packs().clone()).partition(|(_, pack)| goes(pack));
    let mut relied_on: Vec<_> =
        staying.into_iter().filter_map(|(_, pack)| pack.needed_bytes.map(|_| pack.name)).collect();
    if is_dry_run {
        job.count(|totals| totals.bytes = going.iter().filter_map(|(_, pack)| pack.needed_bytes).sum());
    } else {
        let copies = Catalog::empty(job)?;
        let rewrite = async |packer: &Packer<'_>| copy_needed(job, packer, &catalog, &needed, going).await;
        going = packing(job, &manifest::new_id(job.started_at), &copies, rewrite).await?;
        relied_on.extend(copies.needed());
    }
    for backup in expired {
        if !is_dry_run {
            manifest::remove(&job.bucket, &backup.id, backup.objects.keys()).await?;
        }
        job.report(BackupReport::Backup(backup.summary())).await;
    }
    if !is_dry_run {
        remove_packs(job, &going, &all, &relied_on).await?;
    }
    job.count(|totals| totals.removed_bytes = going.iter().map(|(_, pack)| pack.size).sum());
    Ok(())
}

/// Returns the backups that stay, and the others. All from the oldest of the `keep` latest complete ones on stay.
fn choose<'a>(job: &Job, all: &'a [Stored], keep: NonZeroU32, catalog: &Catalog) -> (Vec<&'a Stored>, Vec<&'a Stored>) {
    let mut complete = all.iter().rev().filter(|backup| backup.summary().state == BackupState::Complete);
    let oldest = complete.nth(keep.get() as usize - 1).map(|backup| &backup.id);
    let may_run = |backup: &Stored| {
        let packs = catalog.packs();
        let of_packs = packs.iter().filter(|pack| pack.name.starts_with(&backup.id)).map(|pack| pack.modified);
        let mut times = backup.objects.values().map(|object| object.modified).chain(of_packs);
        times.any(|time| job.started_at.saturating_since(time) < ABANDONED_AFTER)
    };
    all.iter().partition(|backup| match backup.manifest {
        Some(_) => oldest.is_none_or(|oldest| backup.id >= *oldest),
        None => may_run(backup),
    })
}

/// Returns the blocks that these backups need, and notes them in the catalog. It fails if one is missing, because the
/// blocks below that one would count as unneeded.
async fn mark(job: &Job, catalog: &Catalog, backups: &[&Stored]) -> Result<Table> {
    let mut needed = Table::new(&job.scratch)?;
    let mut whole = Table::new(&job.scratch)?;
    for backup in backups {
        backup.check_manifest()?;
        for file in backup.files(PINS) {
            let pins = backup.read(&job.bucket, file).await?.into_iter().filter_map(StateEntry::into_pin);
            let with_replaced =
                |pin| replaced_by(&pin).filter(|_| file.starts_with(INCOMPLETE)).into_iter().chain([pin]);
            for pin in pins.flat_map(with_replaced) {
                let key = Walk::key(&pin);
                if whole.get(&key)?.is_some() {
                    continue;
                }
                let mut walk = Walk::new(catalog, &pin);
                while let Some(block) = walk.next_placed().await? {
                    if needed.insert(&catalog::key(&block.entry.cid), Default::default())? {
                        catalog.need(&block);
                    }
                }
                match walk.lack() {
                    None => drop(whole.insert(&key, Default::default())?),
                    Some(_) if file.starts_with(INCOMPLETE) => {}
                    Some(lack) => {
                        let problem = format!("lacks content of {}, so nothing was pruned: {lack}", pin.cid);
                        return Err(Error::damaged(format!("the backup {}", backup.id), problem));
                    }
                }
            }
        }
    }
    Ok(needed)
}

/// Copies the needed blocks of these packs to new ones. Returns the packs that can go: one whose needed block is damaged
/// stays, since it may yet be repaired.
async fn copy_needed(
    job: &Job,
    packer: &Packer<'_>,
    catalog: &Catalog,
    needed: &Table,
    packs: Vec<(u32, Pack)>,
) -> Result<Vec<(u32, Pack)>> {
    let mut copied = Vec::new();
    for (number, pack) in packs {
        let mut blocks = Vec::new();
        let mut needed_bytes = None;
        let mut is_whole = true;
        if pack.needed_bytes.is_some() {
            let entries = catalog::entries_of(job, &pack.name).await?;
            let gone = || Error::Conflict(format!("{} was pruned meanwhile", pack::path(&pack.name)));
            let bytes = job.bucket.get(&pack::path(&pack.name)).await?.ok_or_else(gone)?;
            for entry in entries {
                let is_here = catalog.get(entry.cid)?.is_some_and(|placed| placed.pack == number);
                if is_here && needed.get(&catalog::key(&entry.cid))?.is_some() {
                    let data = entry.checked_data(&bytes, 0);
                    is_whole &= data.is_some();
                    *needed_bytes.get_or_insert(0) += u64::from(entry.length);
                    blocks.extend(data.map(|data| (entry.cid, data)));
                }
            }
        }
        for batch in blocks.chunks(BATCH_MAX) {
            packer.add(batch).await?;
        }
        if is_whole && needed_bytes == pack.needed_bytes {
            copied.push((number, pack));
        } else {
            retired::retire(&job.bucket, &pack.name).await?;
            job.object_damaged(pack::path(&pack.name), "is damaged, and stays because a backup needs it").await;
        }
    }
    Ok(copied)
}

async fn remove_packs(job: &Job, packs: &[(u32, Pack)], seen: &[Stored], relied_on: &[String]) -> Result<()> {
    let bucket = &job.bucket;
    let names = || stream::iter(packs).map(|(_, pack)| Ok(pack.name.as_str()));
    names().try_for_each_concurrent(SMALL_AT_ONCE, |name| retired::retire(bucket, name)).await?;
    for (id, objects) in manifest::list_objects(bucket).await? {
        let is_seen = |file: &String| seen.iter().any(|backup| backup.id == id && backup.objects.contains_key(file));
        if !objects.keys().filter(|file| file.starts_with(PINS)).all(is_seen) {
            return Err(Error::Conflict(format!("the backup {id} was made meanwhile, so no content was removed")));
        }
    }
    retired::check(bucket, relied_on).await?;
    let remove = async |name: &str| {
        bucket.delete(&index::path(name)).await?;
        bucket.delete(&pack::path(name)).await
    };
    names().try_for_each_concurrent(SMALL_AT_ONCE, remove).await?;
    remove_leftovers(job).await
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
