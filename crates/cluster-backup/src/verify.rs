//! Reads and hashes every object, and checks that each backup has all blocks of its pins. A damaged pack is retired, so
//! that the next backup uploads its blocks again.

use crate::bucket::Listed;
use crate::catalog::Catalog;
use crate::error::{Error, Result};
use crate::index::{self, Entry};
use crate::job::Job;
use crate::manifest::{self, INCOMPLETE, PINS, RECORDS, Stored};
use crate::table::Table;
use crate::walk::Walk;
use crate::{pack, retired};
use cluster_types::backup::{Backup, BackupReport, BackupState};
use cluster_types::{Pin, StateEntry};
use futures::{StreamExt, TryStreamExt, stream};
use std::collections::BTreeMap;

/// Each of them is in memory.
const PACKS_AT_ONCE: usize = 3;

pub(crate) async fn run(job: &Job) -> Result<()> {
    let mut backups = manifest::list(&job.bucket).await?;
    backups.retain(|backup| backup.manifest.is_some());
    if backups.is_empty() {
        return Err(Error::Invalid("there is no finished backup to verify (check backup.location)".into()));
    }
    job.accept();
    let catalog = check_packs(job).await?;
    let mut whole = Table::new(&job.scratch)?;
    for backup in &backups {
        let summary = backup.summary();
        let state =
            if check_backup(job, &catalog, backup, &mut whole).await? { summary.state } else { BackupState::Damaged };
        job.report(BackupReport::Backup(Backup { state, ..summary })).await;
    }
    Ok(())
}

/// Returns the packs, and reports those that are missing.
pub(crate) async fn list_packs(job: &Job) -> Result<BTreeMap<String, Listed>> {
    let indexes = pack::list(&job.bucket, index::FOLDER, index::SUFFIX).await?;
    let packs = pack::list(&job.bucket, pack::FOLDER, pack::SUFFIX).await?;
    for name in indexes.keys().filter(|name| !packs.contains_key(*name)) {
        // A prune may have removed both meanwhile.
        if job.bucket.get(&index::path(name)).await?.is_some() {
            job.object_damaged(pack::path(name), "is missing").await;
        }
    }
    Ok(packs)
}

/// Returns a catalog of the good blocks.
async fn check_packs(job: &Job) -> Result<Catalog> {
    let packs = list_packs(job).await?;
    let catalog = Catalog::empty(job)?;
    let check = async |(name, listed): (String, _)| check_pack(job, &name).await.map(|good| (name, listed, good));
    let mut checked = stream::iter(packs).map(check).buffered(PACKS_AT_ONCE);
    while let Some((name, listed, good)) = checked.try_next().await? {
        job.count(|totals| totals.bytes += good.iter().map(|entry| u64::from(entry.length)).sum::<u64>());
        catalog.add_listed(name, listed, false, &good)?;
    }
    Ok(catalog)
}

/// Returns the good blocks of a pack.
async fn check_pack(job: &Job, name: &str) -> Result<Vec<Entry>> {
    let index = job.bucket.get(&index::path(name)).await?.map(|bytes| index::decode(&bytes));
    let Some(bytes) = job.unless_damaged(job.bucket.get(&pack::path(name)).await).await?.flatten() else {
        return Ok(Vec::new());
    };
    if index == Some(None) {
        job.object_damaged(index::path(name), "is damaged: the next backup rebuilds it").await;
    }
    let (found, damage) = pack::scan(&bytes);
    let index = index.flatten();
    let differs = index.as_ref().is_some_and(|index| *index != found);
    let Some(damage) = damage.or_else(|| differs.then(|| "it differs from its index".into())) else { return Ok(found) };
    job.object_damaged(pack::path(name), format!("is damaged: {damage}")).await;
    if let Err(error) = retired::retire(&job.bucket, name).await {
        job.note(format!("later backups will still rely on {}: {error}", pack::path(name))).await;
    }
    let mut good = index.unwrap_or(found);
    good.retain(|entry| entry.checked_data(&bytes, 0).is_some());
    Ok(good)
}

/// Whether a backup still has all that it had. `whole` are the pins that need no further walk.
async fn check_backup(job: &Job, catalog: &Catalog, backup: &Stored, whole: &mut Table) -> Result<bool> {
    let mut is_intact = job.unless_damaged(backup.check_manifest()).await?.is_some();
    for file in backup.files(PINS).into_iter().chain(backup.files(RECORDS)) {
        let entries = job.unless_damaged(backup.read(&job.bucket, file).await).await?;
        is_intact &= entries.is_some();
        for pin in
            entries.into_iter().flatten().filter_map(StateEntry::into_pin).filter(|_| !file.starts_with(INCOMPLETE))
        {
            if let Some(lack) = check_pin(job, catalog, &pin, whole).await? {
                job.pin_failed(&pin, format!("in backup {}: {lack}", backup.id)).await;
                is_intact = false;
            }
        }
    }
    Ok(is_intact)
}

async fn check_pin(job: &Job, catalog: &Catalog, pin: &Pin, whole: &mut Table) -> Result<Option<String>> {
    let key = Walk::key(pin);
    if whole.get(&key)?.is_some() {
        return Ok(None);
    }
    let mut walk = Walk::new(catalog, pin);
    while walk.next_placed().await?.is_some() {}
    if walk.lack().is_none() {
        whole.insert(&key, Default::default())?;
        job.count(|totals| totals.pins += 1);
    }
    Ok(walk.lack())
}
