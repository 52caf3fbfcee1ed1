//! Restores pins with their content, and users. A restore only adds: requests and users that exist stay as they are.
//! So it can be repeated, and then continues where it was interrupted. It never writes to the location.
//!
//! This file chooses the backup and the requests. `pins` restores them through the peer's adder, with blocks from
//! `reader`, which downloads each once (`claims`); `records` restores users and settings. `lost`
//! brings only content, and `node` only the keys and files of one peer.

mod claims;
mod go_peers;
pub(crate) mod lost;
pub(crate) mod node;
mod pins;
pub(crate) mod reader;
mod records;

use self::claims::Claims;
use self::pins::{Content, Restorer};
use crate::catalog::{Catalog, Purpose};
use crate::error::{Error, Result};
use crate::history::{History, Memory, Survey};
use crate::job::Job;
use crate::manifest::{self, MANIFEST, PINS, Stored};
use crate::partial::Absent;
use crate::verify;
use crate::versions::Versions;
use cluster_component::component::Adder;
use cluster_component::rpc::{Cluster, Rpc, Target};
use cluster_types::backup::{BackupOptions, BackupReport, RestoreOrder};
use cluster_types::search::PinQuery;
use cluster_types::{Owner, Pin, PinType, Requests, StateEntry, Timestamp};
use futures::{StreamExt, TryStreamExt, stream};
use std::cell::Cell;
use std::collections::BTreeSet;

/// Each of them has up to three windows of blocks in memory. They share the syncs of the pinset.
const PINS_AT_ONCE: usize = 8;

/// The clocks of members differ by less.
const CLOCK_AHEAD_MIN_SECS: u64 = 60;

pub(crate) async fn run(
    job: &Job,
    history: &History<impl Memory>,
    (rpc, adder): (&Rpc, &dyn Adder),
    order: &RestoreOrder,
    options: BackupOptions,
) -> Result<()> {
    let survey = history.survey(&job.bucket).await?;
    let (backup, later) = choose(&survey.backups, order)?;
    if !is_search(order) && order.backup.is_none() && order.at.is_none() {
        check_continues(history, &survey, backup).await?;
    }
    let files = files_to_read(job, backup, order).await?;
    job.accept();
    job.expect_more(if is_search(order) { order.cids.len() as u64 } else { backup.summary().pins });
    report_choice(job, &survey, (backup, later), order).await?;
    if order.backup.is_none() && !survey.is_ours() && history.read().await?.last_finished(&history.place).is_some() {
        let advice = "see `ipfs-cluster-ctl backup ls`";
        job.note(format!("another cluster has taken this location over, and can have made this backup ({advice})"))
            .await;
    }
    let is_remembered = !is_search(order) && !order.is_dry_run;
    if is_remembered {
        history.set_restore(Some((job.started_at, &backup.id))).await?;
    }
    // A restore must also do its work while members are lost.
    let caught_up = rpc.call::<Cluster::CatchUpWithAll>(Target::Local, ()).await;
    // Users come first, so that no pin is open to everybody in between.
    records::restore(job, rpc, backup, (order, options), is_search(order)).await?;
    let catalog = Catalog::load(job, Purpose::Restore(&history.read().await?.all_suspects())).await?;
    let Met { has_met_existing, has_skipped } = restore_pins(job, (rpc, adder), catalog, backup, files, order).await?;
    if !is_search(order) {
        node::announce(job, &survey.backups, later).await?;
    }
    if let Some(error) = caught_up.err().filter(|_| has_met_existing && !order.is_dry_run) {
        return Err(Error::Invalid(format!(
            "the restore has ended, but another member can have removed pins that seem to exist, so repeat it: {error}"
        )));
    }
    if has_skipped
        && let Ok(seconds @ CLOCK_AHEAD_MIN_SECS..) = rpc.call::<Cluster::ClockAhead>(Target::Local, ()).await
    {
        return Err(Error::Invalid(format!(
            "the restore has skipped pins as expired, but the clock of this peer is {seconds} s ahead of the other members: correct \
             it, and repeat the restore"
        )));
    }
    if is_remembered && job.totals().pins_failed + job.totals().objects_damaged == 0 {
        history.set_restore(None).await?;
    }
    Ok(())
}

/// The schedule can have saved a cluster that was restored only in part.
async fn check_continues(history: &History<impl Memory>, survey: &Survey, latest: &Stored) -> Result<()> {
    let is_earlier = |id: &String| *id != latest.id && survey.backups.iter().any(|backup| backup.id == *id);
    let Some(id) = history.read().await?.restore_of().filter(is_earlier) else { return Ok(()) };
    Err(Error::Invalid(format!(
        "the restore of the backup {id} has not finished, so the latest one can lack its pins (continue it with `--backup {id}`, or pass \
         `--backup {}`)",
        latest.id
    )))
}

/// Names the backup, and says if it is not whole, or not the latest one that there should be.
async fn report_choice(
    job: &Job,
    survey: &Survey,
    (backup, later): (&Stored, &[Stored]),
    order: &RestoreOrder,
) -> Result<()> {
    job.report(BackupReport::Backup(backup.summary())).await;
    match backup.check_is_finished() {
        Err(Error::Damaged { name, problem }) if backup.manifest.is_none() => job.object_lacks(name, problem).await,
        checked => drop(job.unless_damaged(checked).await?),
    }
    if order.backup.is_none() {
        let is_in_time = |later: &&Stored| order.at.is_none_or(|at| later.summary().started_at <= at);
        let is_unfinished = |later: &&Stored| later.manifest.is_none() && !later.files(PINS).is_empty();
        for Stored { id, .. } in later.iter().filter(is_in_time).filter(is_unfinished) {
            job.note(format!("the later backup {id} has no manifest: `--backup {id}` restores what it has")).await;
        }
        let can_be_later =
            |it: &&Stored| it.sequence() == 0 && it.id > backup.id && matches!(it.manifest, Some(Err(_)));
        for Stored { id, .. } in survey.backups.iter().filter(is_in_time).filter(can_be_later) {
            job.object_damaged(manifest::path(id, MANIFEST), "is damaged, so an earlier backup is restored").await;
        }
        for id in survey.vanished_after(backup, order.at) {
            job.object_damaged(manifest::path(id, MANIFEST), "is missing, so an earlier backup is restored").await;
        }
    }
    Ok(())
}

/// What the result of a restore rests on.
struct Met {
    /// Whether the cluster had any of the pins.
    has_met_existing: bool,
    /// Whether a request has counted as expired.
    has_skipped: bool,
}

async fn restore_pins(
    job: &Job,
    (rpc, adder): (&Rpc, &dyn Adder),
    catalog: Catalog,
    backup: &Stored,
    files: Vec<&str>,
    order: &RestoreOrder,
) -> Result<Met> {
    let has_skipped = &Cell::new(false);
    let claims = Claims::new(job, rpc)?;
    let versions = Versions::of_backup(job, backup).await?;
    let restorer = Restorer {
        job,
        rpc,
        adder,
        catalog: &catalog,
        claims,
        versions,
        is_dry_run: order.is_dry_run,
        is_named: is_named(order),
        has_met_existing: Cell::default(),
        go_peers: go_peers::GoPeers::of(rpc).await,
    };
    let mut unmatched = BTreeSet::from_iter(order.cids.iter().copied());
    let mut has_match = false;
    let mut absent = Absent::default();
    if files.iter().any(|file| manifest::lacks_content(file)) {
        // Otherwise lost blocks would pass for ones that never arrived.
        verify::list_packs(job).await?;
        absent = job.unless_damaged(Absent::read(job, backup).await).await?.unwrap_or_default();
    }
    for file in files {
        let entries = backup.salvage(job, file).await?;
        let chosen = entries.into_iter().filter_map(|entry| matching(entry, order)).inspect(|requests| {
            unmatched.retain(|cid| requests.cid() != Some(*cid));
            has_match = true;
        });
        let restore = async |saved: Requests| {
            let is_listed = saved.cid().map_or(Ok(false), |cid| absent.is_awaited(cid))?;
            let mut is_awaited = is_listed || backup.has_only_awaited(file);
            if let Some(pin) = saved.pin().filter(|_| is_awaited) {
                for pin in restorer.versions.before(&pin).iter().chain([&pin]) {
                    is_awaited &= absent.loss(&catalog, pin).await?.is_none();
                }
            }
            let content = if manifest::lacks_content(file) { Content::Lacking } else { Content::Whole };
            restorer.restore(saved, if is_awaited { Content::Awaited } else { content }).await
        };
        let current = stream::iter(chosen.filter_map(|requests| adjusted(job, requests, order, has_skipped)));
        current.map(Ok).try_for_each_concurrent(PINS_AT_ONCE, &restore).await?;
    }
    if job.totals().pins_failed > 0 {
        // A missing one calls for another backup.
        verify::list_packs(job).await?;
    }
    if is_search(order) && !has_match {
        return Err(no_match(backup));
    }
    for cid in unmatched {
        job.pin_failed(&Pin::new(cid, Default::default()), "no such pin in this backup matches".into()).await;
    }
    Ok(Met { has_met_existing: restorer.has_met_existing.get(), has_skipped: has_skipped.get() })
}

fn is_named(order: &RestoreOrder) -> bool {
    !order.cids.is_empty() || order.query.name.is_some()
}

fn is_search(order: &RestoreOrder) -> bool {
    order.query != PinQuery::default() || !order.cids.is_empty() || order.user.is_some()
}

/// The files of pins, without those before the first match of a search. This fails if nothing matches, unless damage can be
/// the reason: the restore must report that first.
async fn files_to_read<'a>(job: &Job, backup: &'a Stored, order: &RestoreOrder) -> Result<Vec<&'a str>> {
    let mut files = Vec::from_iter(backup.files(PINS));
    if !is_search(order) || backup.check_is_finished().is_err() {
        return Ok(files);
    }
    for at in 0..files.len() {
        let can_match = match backup.read(&job.bucket, files[at]).await {
            Ok(entries) => entries.into_iter().any(|entry| matching(entry, order).is_some()),
            Err(Error::Damaged { .. } | Error::Unreadable { .. }) => true,
            Err(error) => return Err(error),
        };
        if can_match {
            return Ok(files.split_off(at));
        }
    }
    Err(no_match(backup))
}

fn no_match(backup: &Stored) -> Error {
    let advice = "change the search, or choose an earlier backup with --at or --backup";
    Error::Invalid(format!("no pin in the backup {} matches ({advice})", backup.id))
}

/// Also returns the later ones. A backup that has lost its manifest must be asked for, unless the cluster remembers it.
fn choose<'a>(all: &'a [Stored], order: &RestoreOrder) -> Result<(&'a Stored, &'a [Stored])> {
    let is_wanted = |backup: &Stored| {
        (backup.manifest.is_some() || order.backup.is_some() && !backup.files(PINS).is_empty())
            && order.backup.as_ref().is_none_or(|id| *id == backup.id)
            && order.at.is_none_or(|at| backup.summary().started_at <= at)
    };
    // A time chooses by the dates, and the default by the order.
    let wanted = (0..all.len()).filter(|at| is_wanted(&all[*at]));
    wanted.max_by_key(|at| order.at.map(|_| &all[*at].id)).map(|at| (&all[at], &all[at + 1..])).ok_or_else(|| {
        let id = order.backup.as_ref().map(|id| format!(" {id:?}")).unwrap_or_default();
        let time = order.at.map(|at| format!(" from {} or earlier", at.trunc_secs())).unwrap_or_default();
        Error::Invalid(format!("there is no finished backup{id}{time} (see `ipfs-cluster-ctl backup ls`)"))
    })
}

/// The requests that the order asks for. The parts of sharded content are restored with their root.
fn matching(entry: StateEntry, order: &RestoreOrder) -> Option<Requests> {
    let mut requests = match entry {
        StateEntry::Pin(pin) => Requests::shared(pin),
        StateEntry::Requests(requests) => requests,
        StateEntry::Record(..) => return None,
    };
    let is_wanted = |owner: &Owner, pin: &Pin| {
        matches!(pin.kind, PinType::Data | PinType::Meta)
            && order.query.matches(pin)
            && (order.cids.is_empty() || order.cids.contains(&pin.cid))
            && order.user.as_deref().is_none_or(|user| owner.user_name() == Some(user))
    };
    requests.by_owner.retain(|owner, pin| is_wanted(owner, pin));
    requests.cid().map(|_| requests)
}

/// Drops expired requests, and gives the others the copies of the order. A pin that is asked for by its CID or its name loses
/// a passed expiry instead, as one from the trash does.
fn adjusted(job: &Job, mut requests: Requests, order: &RestoreOrder, has_skipped: &Cell<bool>) -> Option<Requests> {
    let now = job.clock.now().wall;
    for pin in requests.by_owner.values_mut().filter(|pin| is_named(order) && pin.is_expired(now)) {
        pin.options.expire_at = Timestamp::ZERO;
    }
    let skipped = requests.by_owner.extract_if(.., |_, pin| pin.is_expired(now)).count();
    has_skipped.set(has_skipped.get() || skipped > 0);
    if let Some(copies) = order.replication {
        for pin in requests.by_owner.values_mut() {
            (pin.options.replication_factor_min, pin.options.replication_factor_max) = (copies, copies);
        }
    }
    job.count(|totals| totals.pins_expired += u64::from(requests.by_owner.is_empty()));
    requests.cid().map(|_| requests)
}
