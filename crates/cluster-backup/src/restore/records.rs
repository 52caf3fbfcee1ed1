//! Restores users with their passwords, rights and tokens, and the settings. A cluster that has users gets none unless that is
//! asked for, because the backup can have users who were removed on purpose. Settings must always be asked for: a cluster
//! that only tries a restore must not call the webhooks of another one.

use crate::config::SETTING;
use crate::error::{Error, Result};
use crate::job::Job;
use crate::manifest::{RECORDS, Stored};
use crate::source::OF_FOLLOWER;
use cluster_component::config::Settings;
use cluster_component::ports::sleep;
use cluster_component::rpc::{Accounts, Cluster, Consensus, Rpc, Target};
use cluster_types::StateEntry;
use cluster_types::access::TokenInfo;
use cluster_types::account::{Account, HAS_USERS, RecordEdits, Records, TOKENS, USERS};
use cluster_types::backup::{BackupOptions, RestoreOrder};
use cluster_types::denylist::Denylist;
use std::collections::BTreeSet;
use std::time::Duration;

/// How long a restore waits for subscribed denylists. Their server can be lost with the cluster.
const LISTS_AWAITED_MAX: Duration = Duration::from_secs(60);

/// The most records in one change of the consensus.
const EDITS_MAX: usize = 256;

/// `is_search`: the order is about some pins, so that only what it asks for is restored.
pub(super) async fn restore(
    job: &Job,
    rpc: &Rpc,
    backup: &Stored,
    (order, options): (&RestoreOrder, BackupOptions),
    is_search: bool,
) -> Result<()> {
    add_missing(job, rpc, backup, (order, options), is_search).await?;
    // An interrupted restore can have written the settings.
    if !order.is_dry_run
        && let Err(error) = await_settings(job, rpc).await
    {
        job.note(format!("cannot find out whether all members obey the denylist: {error}")).await;
    }
    Ok(())
}

async fn add_missing(
    job: &Job,
    rpc: &Rpc,
    backup: &Stored,
    (order, options): (&RestoreOrder, BackupOptions),
    is_search: bool,
) -> Result<()> {
    let wants_users = !is_search || order.adds_users;
    if !wants_users {
        note_if_open(job, rpc, backup).await?;
        if !options.adds_settings {
            return Ok(());
        }
    }
    let existing = rpc.call::<Accounts::Records>(Target::Local, String::new()).await?;
    let Some(saved) = read(job, backup).await? else {
        let error = "no pin was restored, because the users of this backup cannot be, and everybody could read the pins: first add an \
                     admin with `ipfs-cluster-ctl user add`, or restore an earlier backup";
        return if existing.contains_key(HAS_USERS) { Ok(()) } else { Err(Error::Invalid(error.into())) };
    };
    if saved.contains_key(OF_FOLLOWER) && wants_users {
        note_if_open(job, rpc, backup).await?;
    }
    let mut settings = missing_settings(&saved, &existing);
    if !settings.is_empty() {
        let count = settings.len();
        let advice = match options.adds_settings {
            true if order.is_dry_run => " (a dry run does not apply them, so it leaves out no block that they deny)",
            true => "",
            false => " (--settings adds them)",
        };
        job.note(format!("settings and denylist entries of the backup that the cluster lacks: {count}{advice}")).await;
    }
    settings.retain(|_| options.adds_settings);
    let users = if wants_users { missing_users(job, saved, &existing, order).await } else { Vec::new() };
    for edits in [users, settings].concat().chunks(EDITS_MAX).filter(|_| !order.is_dry_run) {
        rpc.call::<Accounts::EditRecords>(Target::Local, edits.to_vec()).await?;
    }
    Ok(())
}

/// Waits until the members use the settings of the cluster, so that none serves a restored block that a denylist has.
async fn await_settings(job: &Job, rpc: &Rpc) -> Result<()> {
    rpc.call::<Consensus::WaitForSync>(Target::Local, ()).await?;
    // Each member loads its settings for this report.
    let ask = || rpc.call::<Cluster::ChangeDenylist>(Target::Local, (Denylist::default(), true));
    let mut report = ask().await?;
    if !report.downloading.is_empty() {
        job.note("waiting up to a minute for the denylists that the cluster subscribes to").await;
    }
    let end = job.clock.now().mono + LISTS_AWAITED_MAX;
    while !report.downloading.is_empty() && job.clock.now().mono < end {
        sleep(&*job.clock, Duration::from_secs(1)).await;
        report = ask().await?;
    }
    let unapplied = report.unapplied.iter().map(|member| member.peer).filter(|_| report.list != Denylist::default());
    for peer in BTreeSet::from_iter(unapplied.chain(report.downloading)) {
        let problem = "does not obey all of the denylist, and can serve restored content that it names";
        job.note(format!("the peer {peer} {problem} (see `ipfs-cluster-ctl deny ls`)")).await;
    }
    Ok(())
}

/// For a restore without users: says so if the cluster of the backup can have had some, and this one needs no login.
pub(super) async fn note_if_open(job: &Job, rpc: &Rpc, backup: &Stored) -> Result<()> {
    let mut had_users = backup.intact_manifest().is_none();
    for file in backup.files(RECORDS) {
        let is_mark =
            |entry: &StateEntry| matches!(entry, StateEntry::Record(key, _) if key == HAS_USERS || key == OF_FOLLOWER);
        had_users |= backup.read(&job.bucket, file).await.map_or(true, |entries| entries.iter().any(is_mark));
    }
    if had_users && !rpc.call::<Accounts::Records>(Target::Local, HAS_USERS.into()).await?.contains_key(HAS_USERS) {
        let problem = "this cluster has no users, and that of the backup can have had some, so whoever reaches its APIs can use what is restored";
        job.note(format!(
            "{problem} (run `ipfs-cluster-ctl user add`, or restore them with --users if a member has made the backup)"
        ))
        .await;
    }
    Ok(())
}

/// Not those of the backups: this cluster has its own, or it could not restore. Nor what it has removed from its denylist, or those removals.
fn missing_settings(saved: &Records, existing: &Records) -> RecordEdits {
    let is_wanted = |key: &str| key.strip_prefix(Settings::PREFIX).is_some_and(|path| path != SETTING);
    let missing = saved
        .iter()
        .filter(|(key, _)| is_wanted(key) && !key.starts_with(Denylist::REMOVED) && !existing.contains_key(*key));
    let is_removed = |key: &String| {
        let entry = Denylist::of(&[(key.clone(), Vec::new())].into());
        entry != entry.unknown_to(existing)
    };
    missing.filter(|(key, _)| !is_removed(key)).map(|(key, value)| (key.clone(), Some(value.clone()))).collect()
}

async fn missing_users(job: &Job, saved: Records, existing: &Records, order: &RestoreOrder) -> RecordEdits {
    let Some(names) = missing_names(&saved, existing) else { return Vec::new() };
    if existing.contains_key(HAS_USERS) && !order.adds_users {
        job.note(format!("users of the backup that the cluster lacks: {} (--users adds them)", names.len())).await;
        return Vec::new();
    }
    job.count(|totals| totals.users = names.len() as u64);
    edits(saved, &names)
}

/// `None`: nothing is missing. An interruption can have left all users without the record that requires a login.
fn missing_names(saved: &Records, existing: &Records) -> Option<BTreeSet<String>> {
    let is_missing = |name: &String| Account::read(existing, name).is_none();
    let names: BTreeSet<String> = Account::all(saved).map(|account| account.name).filter(is_missing).collect();
    let lacks_mark = !existing.contains_key(HAS_USERS) && Account::all(saved).next().is_some();
    (lacks_mark || !names.is_empty()).then_some(names)
}

/// `None`: some are damaged. The others could give a user more rights than they had.
async fn read(job: &Job, backup: &Stored) -> Result<Option<Records>> {
    if job.bucket.key.is_some() && backup.intact_manifest().is_none() {
        job.note("users and settings are left out: without the manifest, nothing shows that they are unchanged").await;
        return Ok(None);
    }
    if backup.intact_manifest().is_none() && backup.files(RECORDS).is_empty() {
        job.note("users and settings are left out: the backup has neither their list nor a manifest").await;
        return Ok(None);
    }
    let mut records = Records::new();
    for file in backup.files(RECORDS) {
        let Some(entries) = job.unless_damaged(backup.read(&job.bucket, file).await).await? else { return Ok(None) };
        for entry in entries {
            if let StateEntry::Record(key, value) = entry {
                records.insert(key, value);
            }
        }
    }
    Ok(Some(records))
}

/// A user exists only with the record of their ID, so that comes after their other records. Logins are required last.
fn edits(saved: Records, names: &BTreeSet<String>) -> RecordEdits {
    let user_of = |key: &str, value: &[u8]| match key.strip_prefix(USERS) {
        Some(rest) => rest.split('/').next().map(str::to_owned),
        None if key.starts_with(TOKENS) => serde_json::from_slice::<TokenInfo>(value).ok().map(|token| token.user),
        None => None,
    };
    let is_wanted =
        |key: &str, value: &[u8]| key == HAS_USERS || user_of(key, value).is_some_and(|user| names.contains(&user));
    let mut edits: RecordEdits =
        saved.into_iter().filter(|(key, value)| is_wanted(key, value)).map(|(key, value)| (key, Some(value))).collect();
    edits.sort_by_key(|(key, _)| (key == HAS_USERS, key.ends_with("/id")));
    edits
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restore_that_was_interrupted_after_its_last_user_still_requires_logins() {
        let edits =
            Account::add("ada", serde_json::from_str(r#"{"role": "admin", "tenant": false}"#).unwrap(), "hash", "id");
        let saved = Records::from_iter(edits.into_iter().filter_map(|(key, value)| Some((key, value?))));
        let mut existing = saved.clone();
        assert_eq!(missing_names(&saved, &existing), None);

        existing.remove(HAS_USERS);

        assert_eq!(missing_names(&saved, &existing), Some(BTreeSet::new()));
    }
}
