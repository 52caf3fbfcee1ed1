//! Reads and hashes the packs, and checks that each backup has all blocks of its pins. A damaged pack is retired, so
//! that the next backup uploads its blocks again. The schedule reads only a part of the packs at a time, and takes the indexes
//! of the others at their word.

use crate::bucket::Listed;
use crate::catalog::{self, Catalog};
use crate::error::{Error, Result};
use crate::history::{Checked, History, Memory, SUSPECTS_MAX};
use crate::index::{self, Entry};
use crate::job::Job;
use crate::manifest::{self, ABSENT, MANIFEST, PINS, Stored};
use crate::partial::Absent;
use crate::table::Table;
use crate::walk::Walk;
use crate::{pack, retired};
use cluster_types::backup::{Backup, BackupReport, BackupState};
use cluster_types::{Pin, StateEntry};
use futures::{StreamExt, TryStreamExt, stream};
use std::collections::{BTreeMap, BTreeSet};

/// Each of them is in memory.
const PACKS_AT_ONCE: usize = 3;

/// `share`: reads only this part of the bytes, after the packs that were read last, and at least one pack.
pub(crate) async fn run(job: &Job, history: &History<impl Memory>, share: Option<f64>) -> Result<()> {
    let mut survey = history.survey(&job.bucket).await?;
    let unfinished = Vec::from_iter(survey.backups.extract_if(.., |backup| backup.manifest.is_none()));
    if survey.backups.is_empty() && survey.vanished.is_empty() {
        return Err(Error::Invalid("there is no finished backup to verify (check backup.location)".into()));
    }
    job.accept();
    for Stored { id, .. } in unfinished.iter().filter(|backup| !backup.files(PINS).is_empty()) {
        job.note(format!("the backup {id} is not verified: it is unfinished, or has lost its manifest")).await;
    }
    for (id, _) in &survey.vanished {
        job.object_damaged(manifest::path(id, MANIFEST), "is missing").await;
    }
    let remembered = history.read().await?;
    let before = remembered.checked(&history.place).unwrap_or_default();
    let share = share.filter(|_| !before.is_unread_copy);
    let suspects = remembered.suspects(&history.place);
    // Another place can be the same location.
    let known_damaged = BTreeSet::from_iter(remembered.checks().flat_map(|checked| checked.packs));
    let retired = retired::list(&job.bucket).await?;
    let packs = list_packs(job).await?;
    let due = share.map_or_else(|| packs.keys().cloned().collect(), |share| next_part(&packs, &before.after, share));
    let is_last = due.last() == packs.keys().next_back();
    let is_due = |name: &String| {
        share.is_none()
            || due.contains(name)
            || retired.contains_key(name)
            || suspects.contains(name)
            || known_damaged.contains(name)
    };
    // At once, because the operator can cancel the job at the first sight of damage.
    let distrust = async |name: &String| {
        if retired.contains_key(name) {
            return;
        }
        let noted = history.change_suspects(|packs| packs.extend([name.clone()])).await;
        // Another cluster's location is only read.
        let is_retired = survey.is_ours() && retired::retire_as_damaged(&job.bucket, name).await.is_ok();
        if let Some(error) = noted.err().filter(|_| !is_retired) {
            job.note(format!("later backups will still rely on {}: {error}", pack::path(name))).await;
        }
    };
    let catalog = Catalog::empty(job)?;
    let mut damaged = BTreeSet::new();
    let mut seen = BTreeSet::new();
    let mut unseen = packs;
    // A prune at another peer copies the needed blocks to new packs before it removes one. Each further round needs such a removal.
    while !unseen.is_empty() {
        let round = Vec::from_iter(unseen.keys().cloned());
        damaged.extend(check_packs(job, &catalog, unseen, &is_due, &distrust).await?);
        unseen = pack::list(&job.bucket, pack::FOLDER, pack::SUFFIX).await?;
        let has_any_gone = round.iter().any(|name| !unseen.contains_key(name));
        seen.extend(round);
        unseen.retain(|name, _| has_any_gone && !seen.contains(name));
    }
    for (name, mark) in retired.iter().filter(|(name, _)| survey.is_ours() && seen.contains(*name)) {
        let _the_next_check_retries = match (damaged.contains(name), retired::is_for_damage(mark)) {
            (true, false) => retired::retire_as_damaged(&job.bucket, name).await,
            (false, true) => retired::retire(&job.bucket, name).await,
            _ => Ok(()),
        };
    }
    let mut verdict = check_backups(job, &catalog, &survey.backups).await?;
    // What is away can return, and is no better then.
    let can_be_away = !survey.vanished.is_empty() || !verdict.is_empty();
    let is_unjudged = |name: &&String| can_be_away && !seen.contains(*name);
    let has_vanished = |id: &&String| survey.vanished.iter().any(|(vanished, _)| vanished == *id);
    verdict
        .extend(Vec::from_iter(before.damaged.iter().filter(has_vanished).filter(|id| !verdict.contains(id)).cloned()));
    let checked = Checked {
        damaged: verdict,
        packs: damaged.iter().chain(before.packs.iter().filter(is_unjudged)).take(SUSPECTS_MAX).cloned().collect(),
        after: due.last().filter(|_| !is_last).cloned().unwrap_or_default(),
        completed_at: if is_last { Some(job.started_at) } else { before.completed_at },
        number: remembered.checks().map(|checked| checked.number).max().unwrap_or(0) + 1,
        is_unread_copy: before.is_unread_copy && can_be_away && seen.is_empty(),
        covered: survey.backups.last().filter(|_| share.is_none()).map_or(before.covered, Stored::sequence),
    };
    let cleared = BTreeSet::from_iter(suspects.difference(&damaged).filter(|name| !is_unjudged(name)).cloned());
    // Two checks of packs can have written at the same time.
    let found = damaged.into_iter().filter(|name| !retired.contains_key(name));
    let replace = |packs: &mut BTreeSet<String>| *packs = (&*packs - &cleared).into_iter().chain(found).collect();
    if let Err(error) = history.change_suspects(replace).await.and(history.set_checked(&checked, &survey).await) {
        job.note(format!("the cluster cannot remember this check: {error}")).await;
    }
    Ok(())
}

fn next_part(packs: &BTreeMap<String, Listed>, after: &str, share: f64) -> BTreeSet<String> {
    let mut left = packs.values().map(|pack| pack.size).sum::<u64>() as f64 * share;
    let mut part = BTreeSet::new();
    for (name, pack) in packs.iter().filter(|(name, _)| name.as_str() > after) {
        part.insert(name.clone());
        left -= pack.size as f64;
        if left <= 0.0 {
            break;
        }
    }
    // A prune can have removed the rest of the last round.
    if part.is_empty() { packs.keys().next_back().cloned().into_iter().collect() } else { part }
}

/// Returns the IDs of those that are damaged.
async fn check_backups(job: &Job, catalog: &Catalog, backups: &[Stored]) -> Result<Vec<String>> {
    let mut whole = Table::new(&job.scratch)?;
    let mut damaged = Vec::new();
    let listed = manifest::list_objects(&job.bucket).await?;
    for backup in backups.iter().filter(|backup| !is_removed(backup, &listed)) {
        let Some(is_intact) = check_backup(job, catalog, backup, &mut whole).await? else { continue };
        let summary = backup.summary();
        let state = if is_intact { summary.state } else { BackupState::Damaged };
        damaged.extend((state == BackupState::Damaged).then(|| backup.id.clone()));
        job.report(BackupReport::Backup(Backup { state, ..summary })).await;
    }
    Ok(damaged)
}

/// A prune removes the manifest of a backup before its lists and its blocks.
fn is_removed(backup: &Stored, listed: &BTreeMap<String, BTreeMap<String, Listed>>) -> bool {
    backup.objects.contains_key(MANIFEST)
        && !listed.get(&backup.id).is_some_and(|objects| objects.contains_key(MANIFEST))
}

/// Returns the packs, and reports those that are missing.
pub(crate) async fn list_packs(job: &Job) -> Result<BTreeMap<String, Listed>> {
    let (packs, missing) = pack::list_with_missing(&job.bucket).await?;
    for name in &missing {
        // A prune may have removed both meanwhile.
        if catalog::read_index(job, name).await?.is_some() {
            job.object_damaged(pack::path(name), "is missing").await;
        }
    }
    Ok(packs)
}

/// Adds the good blocks to the catalog, and returns the packs that are damaged or unreadable. A pack that is not due is read only if
/// its index does not fit.
async fn check_packs(
    job: &Job,
    catalog: &Catalog,
    packs: BTreeMap<String, Listed>,
    is_due: impl Fn(&String) -> bool,
    distrust: impl AsyncFn(&String),
) -> Result<BTreeSet<String>> {
    let check = async |(name, listed): (String, Listed)| {
        let index = if is_due(&name) { None } else { catalog::read_index(job, &name).await? };
        let checked = match index.filter(|index| catalog::is_as_listed(job, index, listed)) {
            Some(index) => (index.entries, true),
            None => {
                let checked = check_pack(job, &name).await?;
                if !checked.1 {
                    distrust(&name).await;
                }
                job.count(|totals| totals.bytes += checked.0.iter().map(|entry| u64::from(entry.length)).sum::<u64>());
                checked
            }
        };
        Ok::<_, Error>((name, listed, checked))
    };
    let mut damaged = BTreeSet::new();
    let mut checked = stream::iter(packs).map(check).buffered(PACKS_AT_ONCE);
    while let Some((name, listed, (good, is_whole))) = checked.try_next().await? {
        damaged.extend((!is_whole).then(|| name.clone()));
        catalog.add_listed(name, listed, false, &good)?;
    }
    Ok(damaged)
}

/// Reads and hashes a pack, and reports what is wrong. Returns its good blocks, and whether it is free of damage. One that
/// is gone has neither blocks nor damage.
pub(crate) async fn check_pack(job: &Job, name: &str) -> Result<(Vec<Entry>, bool)> {
    let index = job.unless_damaged(job.bucket.read(&index::path(name)).await).await?.flatten();
    let index = index.map(|plain| index::decode(&plain.bytes));
    let plain = match job.unless_damaged(job.bucket.read(&pack::path(name)).await).await? {
        Some(Some(plain)) => plain,
        Some(None) if pack::list(&job.bucket, pack::FOLDER, pack::SUFFIX).await?.contains_key(name) => {
            job.object_damaged(pack::path(name), "is listed, and the server does not find it").await;
            return Ok((Vec::new(), false));
        }
        read => return Ok((Vec::new(), read.is_some())),
    };
    if index == Some(None) {
        job.object_damaged(index::path(name), "is damaged: the next backup rebuilds it").await;
    }
    let (found, damage) = pack::scan(&plain.bytes);
    let index = index.flatten().map(|index| index.entries);
    let differs = index.as_ref().is_some_and(|index| *index != found);
    let damage = plain.is_damaged.then(|| "a part of it cannot be decrypted".into()).or(damage);
    let Some(damage) = damage.or_else(|| differs.then(|| "it differs from its index".into())) else {
        return Ok((found, true));
    };
    job.object_damaged(pack::path(name), format!("is damaged: {damage}")).await;
    let mut good = index.unwrap_or(found);
    good.retain(|entry| entry.checked_data(&plain.bytes, 0).is_some());
    Ok((good, false))
}

/// Whether a backup still has all that it had. `None`: it was pruned meanwhile. `whole` are the pins that need no further walk.
async fn check_backup(job: &Job, catalog: &Catalog, backup: &Stored, whole: &mut Table) -> Result<Option<bool>> {
    let is_pruned = async || manifest::list_objects(&job.bucket).await.map(|listed| is_removed(backup, &listed));
    let mut is_intact = job.unless_damaged(backup.check_manifest()).await?.is_some();
    let absent = Absent::read(job, backup).await;
    if absent.is_err() && is_pruned().await? {
        return Ok(None);
    }
    let absent = job.unless_damaged(absent).await?;
    is_intact &= absent.is_some();
    let absent = absent.unwrap_or_default();
    for file in backup.lists().filter(|file| !file.starts_with(ABSENT)) {
        let entries = backup.read(&job.bucket, file).await;
        if entries.is_err() && is_pruned().await? {
            return Ok(None);
        }
        let entries = job.unless_damaged(entries).await?;
        is_intact &= entries.is_some();
        for pin in entries.into_iter().flatten().filter_map(StateEntry::into_pin) {
            let loss = match manifest::lacks_content(file) {
                true => absent.loss(catalog, &pin).await?,
                false => check_pin(job, catalog, &pin, whole).await?,
            };
            if let Some(loss) = loss {
                job.pin_failed(&pin, format!("in backup {}: {loss}", backup.id)).await;
                is_intact = false;
            }
        }
    }
    Ok(Some(is_intact))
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
