//! Removes old backups, and the packs that the others do not need. This file chooses the backups and marks their blocks;
//! `packs` removes and rewrites packs. See [`retired`](crate::retired) for why this is safe while other jobs run.

mod packs;

use crate::catalog::{self, Catalog, Pack, Purpose};
use crate::error::{Error, Result};
use crate::history::{History, Memory, Remembered};
use crate::job::Job;
use crate::manifest::{self, ABSENT, EARLY, Flaw, PINS, STARTED, Stored};
use crate::partial::Absent;
use crate::retention::{self, Finished, Retention};
use crate::table::Table;
use crate::walk::Walk;
use crate::{nodes, pack};
use cluster_core::pinset::sharded;
use cluster_types::backup::{BackupReport, BackupState};
use cluster_types::{Pin, PinType, StateEntry, Timestamp};
use std::collections::BTreeSet;
use std::time::Duration;

/// An unfinished backup counts as running until it has written nothing for so long.
const ABANDONED_AFTER: Duration = Duration::from_secs(24 * 3600);

#[derive(Debug, Clone, Copy)]
pub(crate) struct Order {
    pub(crate) retention: Retention,
    /// Whether the backups around a sharp shrinkage stay too, and those whose size is unknown. Only an operator who names a number
    /// removes them.
    pub(crate) is_cautious: bool,
    pub(crate) is_dry_run: bool,
}

pub(crate) async fn run(job: &Job, history: &History<impl Memory>, order: Order) -> Result<()> {
    // The backups are listed before the packs, so that the catalog has all packs of the pins that are seen.
    let survey = history.survey(&job.bucket).await?;
    survey.check_is_ours(&job.bucket).await?;
    history.check_has_records(&survey)?;
    if let Some((id, _)) = survey.vanished.last() {
        return Err(Error::Invalid(format!(
            "nothing was pruned, because the backup {id} has vanished, and its content would go too (put it back, or accept its loss \
             with `ipfs-cluster-ctl backup create --take-over`)"
        )));
    }
    let all = &survey.backups;
    // Such a backup can be one that must stay.
    let is_unreadable = |backup: &&Stored| matches!(backup.manifest, Some(Err(Flaw::Unreadable(_))));
    all.iter().filter(is_unreadable).try_for_each(Stored::check_manifest)?;
    job.accept();
    let catalog = Catalog::load(job, Purpose::Read).await?;
    let remembered = history.read().await?;
    survey.note_damage(job, &remembered);
    let damaged = survey.damaged(&remembered);
    let mut retained = retained(job, all, &damaged, order).await;
    let mut doubted = relying_on(job, &catalog, all, &remembered).await?;
    doubted.extend(remembered.checks().flat_map(|checked| checked.damaged));
    retained.extend(order.retention.kept(&describe(all, &doubted)));
    let restored = remembered.restore_of();
    retained.extend(restored.as_deref());
    if order.is_cautious {
        retained.extend(retention::spared(&describe(all, &doubted)));
        // It can have been finished by a former owner, and have lost its manifest since.
        let has_pins = |backup: &&Stored| {
            backup.manifest.is_none() && backup.objects.contains_key(STARTED) && !backup.files(PINS).is_empty()
        };
        retained.extend(all.iter().filter(has_pins).map(|backup| backup.id.as_str()));
        retained.extend(nodes::unmerged(job, all).await?.into_iter().map(|backup| backup.id.as_str()));
    }
    let (kept, expired): (Vec<_>, Vec<_>) = all.iter().partition(|backup| match backup.manifest {
        Some(_) => retained.contains(backup.id.as_str()),
        None => retained.contains(backup.id.as_str()) || can_be_running(job, backup, all, &catalog),
    });
    let needed = mark(job, &catalog, &kept).await?;
    if !order.is_dry_run {
        history.adopt(&job.bucket, &kept, &survey).await?;
    }
    for backup in expired {
        if !order.is_dry_run {
            // First, so that no other job finds it vanished.
            let records = history.forget(&backup.id, &survey).await?;
            if let Err(error) = manifest::remove(&job.bucket, backup).await {
                if let Ok(Some(_)) = job.bucket.get(&manifest::path(&backup.id, manifest::MANIFEST)).await {
                    history.remember_again(records).await?;
                }
                return Err(error);
            }
            // Another prune can have adopted it meanwhile.
            history.forget(&backup.id, &survey).await?;
        }
        job.report(BackupReport::Backup(backup.summary())).await;
    }
    // The latest one stays in any case. Its packs must not, or a location that it has filled would take no later one.
    let mut running = kept.clone();
    running.retain(|it| {
        it.manifest.is_none() && job.started_at.saturating_since(written_at(it, &catalog)) < ABANDONED_AFTER
    });
    let is_running = |pack: &Pack| running.iter().any(|it| pack::job_of(&pack.name) == Some(&it.id));
    let goes = |pack: &Pack| {
        pack.is_unreliable || (!is_running(pack) && pack.needed_bytes.is_none_or(|bytes| bytes * 2 < pack.data_bytes))
    };
    let going = (0..).zip(catalog.packs().iter()).filter(|(_, pack)| goes(pack)).map(|(number, _)| number).collect();
    packs::remove(job, (&catalog, &needed), going, all, order.is_dry_run).await?;
    if job.bucket.has_kept_versions() {
        let advice = "give it a lifecycle rule that expires noncurrent versions and delete markers";
        job.note(format!("the bucket keeps removed objects, so their space is not free yet: {advice}")).await;
    }
    Ok(())
}

/// The finished backups that stay. A check has found those in `damaged` so.
async fn retained<'a>(job: &Job, all: &'a [Stored], damaged: &[String], order: Order) -> BTreeSet<&'a str> {
    let finished = describe(all, damaged);
    let mut kept = order.retention.kept(&finished);
    let by_age = kept.len() - Retention { last: order.retention.last, ..Retention::default() }.kept(&finished).len();
    if by_age > 0 && !order.is_cautious {
        job.note(format!("backups that stay by their age: {by_age} (see backup.keep_daily and the keys after it)"))
            .await;
    }
    if order.is_cautious {
        let before = kept.len();
        kept.extend(retention::spared(&finished));
        if let spared @ 1.. = kept.len() - before {
            let reason = "the pinset has shrunk sharply after them, or their size is unknown";
            job.note(format!("backups that stay because {reason}: {spared} (`backup prune --keep N` removes them)"))
                .await;
        }
    }
    kept
}

fn describe<'a>(all: &'a [Stored], damaged: &[String]) -> Vec<Finished<'a>> {
    let describe = |backup: &'a Stored| Finished {
        id: &backup.id,
        is_complete: backup.was_complete(),
        is_damaged: backup.summary().state == BackupState::Damaged || damaged.contains(&backup.id),
        is_early: backup.objects.contains_key(EARLY),
        pins: backup.intact_manifest().map(|manifest| manifest.pins),
        content_bytes: backup.intact_manifest().and_then(|manifest| manifest.content_bytes),
    };
    all.iter().filter(|backup| backup.manifest.is_some()).map(describe).collect()
}

/// The backups that need a block of a suspect pack. No check may have judged them yet.
async fn relying_on(job: &Job, catalog: &Catalog, all: &[Stored], remembered: &Remembered) -> Result<Vec<String>> {
    let suspects = remembered.all_suspects();
    let is_doubted =
        Vec::from_iter(catalog.packs().iter().map(|pack| pack.is_damaged || suspects.contains(&pack.name)));
    let mut relying = Vec::new();
    if !is_doubted.contains(&true) {
        return Ok(relying);
    }
    let mut unaffected = Table::new(&job.scratch)?;
    'backups: for backup in all.iter().filter(|backup| backup.manifest.is_some()) {
        for file in backup.lists().filter(|file| manifest::has_roots(file)) {
            for pin in backup.read(&job.bucket, file).await.into_iter().flatten().filter_map(StateEntry::into_pin) {
                if unaffected.get(&Walk::key(&pin))?.is_some() {
                    continue;
                }
                let mut walk = Walk::new(catalog, &pin);
                while let Some(block) = walk.next_placed().await? {
                    if is_doubted[block.pack as usize] {
                        relying.push(backup.id.clone());
                        continue 'backups;
                    }
                }
                unaffected.insert(&Walk::key(&pin), Default::default())?;
            }
        }
    }
    Ok(relying)
}

/// The present is the earlier of the peer's time and that of the latest backup. So one wrong clock abandons no backup,
/// and the latest one, which shows whose location this is, always stays.
fn can_be_running(job: &Job, backup: &Stored, all: &[Stored], catalog: &Catalog) -> bool {
    let now = all.last().map_or(Timestamp::ZERO, |last| written_at(last, catalog)).min(job.started_at);
    backup.objects.contains_key(STARTED) && now.saturating_since(written_at(backup, catalog)) < ABANDONED_AFTER
}

fn written_at(backup: &Stored, catalog: &Catalog) -> Timestamp {
    let packs = catalog.packs();
    let of_packs = packs.iter().filter(|pack| pack.name.starts_with(&backup.id)).map(|pack| pack.modified);
    backup.objects.values().map(|object| object.modified).chain(of_packs).max().unwrap_or_default()
}

/// Returns the blocks that these backups need, and notes them in the catalog. It fails if one is missing, because the
/// blocks below that one would count as unneeded.
async fn mark(job: &Job, catalog: &Catalog, backups: &[&Stored]) -> Result<Table> {
    let mut needed = Table::new(&job.scratch)?;
    let mut whole = Table::new(&job.scratch)?;
    let (away, away_packs) = blocks_that_are_away(job, catalog).await?;
    for backup in backups {
        let absent = Absent::read(job, backup).await?;
        // If its manifest is damaged, its lists still say what can be restored.
        // The list of records names no content, but a restore needs it.
        for file in backup.lists().filter(|file| !file.starts_with(ABSENT)) {
            for pin in backup.read(&job.bucket, file).await?.into_iter().filter_map(StateEntry::into_pin) {
                let key = Walk::key(&pin);
                if whole.get(&key)?.is_some() {
                    continue;
                }
                let (lack, mut was_saved) = mark_pin(catalog, &pin, &mut needed, &away).await?;
                if lack.is_some() && pin.kind == PinType::Meta {
                    // Without the node of a shard, a restore begins at the root.
                    was_saved |= mark_pin(catalog, &sharded::as_whole(&pin), &mut needed, &away).await?.1;
                }
                let loss = match &lack {
                    None => whole.insert(&key, Default::default()).map(|_| None)?,
                    Some(_) if manifest::lacks_content(file) => absent.loss(catalog, &pin).await?,
                    lack => lack.clone(),
                };
                if let Some(loss) = loss {
                    let problem = format!("lacks content of {}, so nothing was pruned: {loss}", pin.cid);
                    return Err(Error::damaged(format!("the backup {}", backup.id), problem));
                }
                if let Some(unknown) = catalog.unknown_pack.as_ref().filter(|_| lack.is_some()) {
                    return Err(Error::Invalid(format!(
                        "nothing was pruned, because {unknown} cannot be read, and can have what {} lacks (make it readable, or \
                         accept its loss by deleting it and its file in `index`)",
                        pin.cid
                    )));
                }
                if was_saved {
                    let names = Vec::from_iter(away_packs.iter().take(3).map(|name| pack::path(name))).join(", ");
                    return Err(Error::Invalid(format!(
                        "nothing was pruned, because {} needs a CAR file that is missing or cut, such as {names} (put it back, or accept \
                         its loss by deleting its file in `index`)",
                        pin.cid
                    )));
                }
            }
        }
    }
    Ok(needed)
}

/// Returns what the pin lacks, and whether one of these blocks is only `away`.
async fn mark_pin(catalog: &Catalog, pin: &Pin, needed: &mut Table, away: &Table) -> Result<(Option<String>, bool)> {
    let mut walk = Walk::new(catalog, pin);
    let mut was_saved = false;
    while let Some((cid, block)) = walk.next().await? {
        let Some(block) = block else {
            was_saved |= away.get(&catalog::key(&cid))?.is_some();
            walk.lacks(cid, "is not in the backup");
            continue;
        };
        walk.follow(&block);
        if needed.insert(&catalog::key(&block.entry.cid), Default::default())? {
            catalog.need(&block);
        }
    }
    Ok((walk.lack(), was_saved))
}

/// The blocks that only an index lists, and their packs. A backup that was made meanwhile lacks them, and will need what is below
/// them when they are back. Of a cut pack, only those with links count: a prune keeps its other blocks by rewriting it.
async fn blocks_that_are_away(job: &Job, catalog: &Catalog) -> Result<(Table, Vec<String>)> {
    let missing = pack::list_with_missing(&job.bucket).await?.1;
    let damaged = Vec::from_iter(catalog.packs().iter().filter(|pack| pack.is_damaged).map(|pack| pack.name.clone()));
    let mut blocks = Table::new(&job.scratch)?;
    let mut packs = Vec::new();
    for (name, is_missing) in missing.into_iter().map(|it| (it, true)).chain(damaged.into_iter().map(|it| (it, false)))
    {
        let mut has_any = false;
        for entry in catalog::read_index(job, &name).await?.unwrap_or_default().entries {
            let has_links = entry.links.as_ref().is_some_and(|links| !links.is_empty());
            if (is_missing || has_links) && catalog.get(entry.cid)?.is_none() {
                blocks.insert(&catalog::key(&entry.cid), Default::default())?;
                has_any = true;
            }
        }
        packs.extend(has_any.then_some(name));
    }
    Ok((blocks, packs))
}
