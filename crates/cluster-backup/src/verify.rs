//! Reads and hashes the packs, and checks that each backup has all blocks of its pins. A damaged pack is retired, so
//! that the next backup uploads its blocks again. The schedule reads only a part of the packs at a time, and takes the indexes
//! of the others at their word.

use crate::bucket::Listed;
use crate::catalog::{self, Catalog, Pack};
use crate::error::{Error, Result};
use crate::history::{History, Memory, SUSPECTS_MAX, Survey};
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

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Verdict {
    Whole,
    Damaged,
}

/// Those of packs or of backups, by their names. One that has gone during the check has none.
type Verdicts = BTreeMap<String, Verdict>;

/// `share`: reads only this part of the bytes, from the packs that were read last towards the oldest.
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
    report_vanished(job, &survey).await;
    let remembered = history.read().await?;
    let earlier = remembered.checked(&history.place).unwrap_or_default();
    // While backups are away, no check ends that doubt.
    let share = share.filter(|_| !earlier.is_unread_copy || !survey.vanished.is_empty());
    let suspects = remembered.suspects(&history.place);
    // Another place can be the same location.
    let known_damaged = BTreeSet::from_iter(remembered.checks().flat_map(|checked| checked.packs));
    let retired = retired::list(&job.bucket).await?;
    let packs = list_packs(job).await?;
    let due = share.map_or_else(|| packs.keys().cloned().collect(), |share| next_part(&packs, &earlier.before, share));
    let is_last = due.is_empty() || due.first() == packs.keys().next();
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
    let read = check_all_packs(job, &catalog, packs, &is_due, &distrust).await?;
    let damaged = BTreeSet::from_iter(damaged_in(&read));
    for (name, mark) in retired.iter().filter(|(name, _)| survey.is_ours() && read.contains_key(*name)) {
        let _the_next_check_retries = match (damaged.contains(name), retired::is_for_damage(mark)) {
            (true, false) => retired::retire_as_damaged(&job.bucket, name).await,
            (false, true) => retired::retire(&job.bucket, name).await,
            _ => Ok(()),
        };
    }
    let verdicts = check_backups(job, &catalog, &survey.backups).await?;
    let last_survey = survey_again(job, history, &survey, &verdicts).await?;
    let vanished = BTreeSet::from_iter(survey.vanished.iter().chain(&last_survey.vanished).map(|(id, _)| id));
    let is_away = |id: &&String| vanished.contains(id) && verdicts.get(*id) != Some(&Verdict::Damaged);
    let mut checked = earlier.clone();
    // What is away can return, and is no better then.
    checked.damaged = earlier.damaged.iter().filter(is_away).cloned().chain(damaged_in(&verdicts)).collect();
    let lacks_any = !vanished.is_empty() || !checked.damaged.is_empty();
    let is_unjudged = |name: &&String| lacks_any && !read.contains_key(*name);
    checked.packs =
        damaged.iter().chain(earlier.packs.iter().filter(is_unjudged)).take(SUSPECTS_MAX).cloned().collect();
    checked.number = remembered.checks().map(|checked| checked.number).max().unwrap_or(0) + 1;
    if vanished.is_empty() || due.first().is_none_or(|name| read.contains_key(name)) {
        checked.before = due.first().filter(|_| !is_last).cloned().unwrap_or_default();
    }
    if vanished.is_empty() {
        checked.completed_at = if is_last { Some(job.started_at) } else { earlier.completed_at };
        checked.is_unread_copy = false;
        checked.covered = survey.backups.last().filter(|_| share.is_none()).map_or(earlier.covered, Stored::sequence);
    }
    let cleared = BTreeSet::from_iter(suspects.difference(&damaged).filter(|name| !is_unjudged(name)).cloned());
    // Two checks of packs can have written at the same time.
    let found = damaged.into_iter().filter(|name| !retired.contains_key(name));
    let replace = |packs: &mut BTreeSet<String>| *packs = (&*packs - &cleared).into_iter().chain(found).collect();
    if let Err(error) = history.change_suspects(replace).await.and(history.set_checked(&checked, &last_survey).await) {
        job.note(format!("the cluster cannot remember this check: {error}")).await;
    }
    Ok(())
}

async fn report_vanished(job: &Job, survey: &Survey) {
    for (id, _) in &survey.vanished {
        job.object_damaged(manifest::path(id, MANIFEST), "is missing").await;
    }
}

/// Only the records show whether a prune has removed what went during the check.
async fn survey_again(
    job: &Job,
    history: &History<impl Memory>,
    first: &Survey,
    verdicts: &Verdicts,
) -> Result<Survey> {
    let survey = history.survey(&job.bucket).await?;
    report_vanished(job, &survey).await;
    let is_back = |id: &String| survey.backups.iter().any(|it| it.id == *id && it.objects.contains_key(MANIFEST));
    let skipped = first.backups.iter().map(|backup| &backup.id).filter(|id| !verdicts.contains_key(*id));
    match skipped.chain(first.vanished.iter().map(|(id, _)| id)).find(|id| is_back(id)) {
        Some(id) => Err(Error::Conflict(format!("the backup {id} was away during the check"))),
        None => Ok(survey),
    }
}

fn damaged_in(verdicts: &Verdicts) -> impl Iterator<Item = String> {
    verdicts.iter().filter(|(_, verdict)| **verdict == Verdict::Damaged).map(|(name, _)| name.clone())
}

/// It has at least one pack, unless a prune has removed the rest of the round.
fn next_part(packs: &BTreeMap<String, Listed>, before: &str, share: f64) -> BTreeSet<String> {
    let mut left = packs.values().map(|pack| pack.size).sum::<u64>() as f64 * share;
    let mut part = BTreeSet::new();
    for (name, pack) in packs.iter().rev().filter(|(name, _)| before.is_empty() || name.as_str() < before) {
        part.insert(name.clone());
        left -= pack.size as f64;
        if left <= 0.0 {
            break;
        }
    }
    part
}

async fn check_backups(job: &Job, catalog: &Catalog, backups: &[Stored]) -> Result<Verdicts> {
    let mut whole = Table::new(&job.scratch)?;
    let mut verdicts = Verdicts::new();
    let listed = manifest::list_objects(&job.bucket).await?;
    for backup in backups.iter().filter(|backup| !is_removed(backup, &listed)) {
        let Some(is_intact) = check_backup(job, catalog, backup, &mut whole).await? else { continue };
        let summary = backup.summary();
        let state = if is_intact { summary.state } else { BackupState::Damaged };
        verdicts
            .insert(backup.id.clone(), if state == BackupState::Damaged { Verdict::Damaged } else { Verdict::Whole });
        job.report(BackupReport::Backup(Backup { state, ..summary })).await;
    }
    Ok(verdicts)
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

/// A prune at another peer copies the needed blocks to new packs before it removes one. Each further round needs such a removal.
async fn check_all_packs(
    job: &Job,
    catalog: &Catalog,
    mut unseen: BTreeMap<String, Listed>,
    is_due: impl Fn(&String) -> bool,
    distrust: impl AsyncFn(&String),
) -> Result<Verdicts> {
    let mut verdicts = Verdicts::new();
    let mut seen = BTreeSet::new();
    while !unseen.is_empty() {
        let round = Vec::from_iter(unseen.keys().cloned());
        verdicts.extend(check_packs(job, catalog, unseen, &is_due, &distrust).await?);
        unseen = pack::list(&job.bucket, pack::FOLDER, pack::SUFFIX).await?;
        let has_any_gone = round.iter().any(|name| !unseen.contains_key(name));
        seen.extend(round);
        unseen.retain(|name, _| has_any_gone && !seen.contains(name));
    }
    Ok(verdicts)
}

/// Adds the good blocks to the catalog. A pack that is not due is read only if its index does not fit.
async fn check_packs(
    job: &Job,
    catalog: &Catalog,
    packs: BTreeMap<String, Listed>,
    is_due: impl Fn(&String) -> bool,
    distrust: impl AsyncFn(&String),
) -> Result<Verdicts> {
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
    let mut verdicts = Verdicts::new();
    let mut checked = stream::iter(packs).map(check).buffered(PACKS_AT_ONCE);
    while let Some((name, listed, (good, is_whole))) = checked.try_next().await? {
        if !is_whole || !good.is_empty() {
            verdicts.insert(name.clone(), if is_whole { Verdict::Whole } else { Verdict::Damaged });
        }
        catalog.add_listed(Pack::listed(name, listed), &good)?;
    }
    Ok(verdicts)
}

/// Reads and hashes a pack, and reports what is wrong. Returns its good blocks, and whether it is free of damage. One that
/// is gone has neither blocks nor damage.
pub(crate) async fn check_pack(job: &Job, name: &str) -> Result<(Vec<Entry>, bool)> {
    let index = job.unless_damaged(job.bucket.read(&index::path(name)).await).await?.flatten();
    let index = index.map(|plain| index::decode(&plain.bytes));
    let read = catalog::read_pack(job, name, index.as_ref().and_then(Option::as_ref)).await;
    let plain = match job.unless_damaged(read).await? {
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
    let mut index = index.flatten();
    let differs = index.as_ref().is_some_and(|index| index.entries != found);
    let damage = plain.is_damaged.then(|| "it has another size, or a part of it cannot be decrypted".into()).or(damage);
    let Some(damage) = damage.or_else(|| differs.then(|| "it differs from its index".into())) else {
        return Ok((found, true));
    };
    job.object_damaged(pack::path(name), format!("is damaged: {damage}")).await;
    index.iter_mut().for_each(|index| index.relocate(&found));
    let mut good = index.map_or(found, |index| index.entries);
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
