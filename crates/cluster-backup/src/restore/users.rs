//! Restores users with their passwords, rights and tokens. A cluster that has users gets none unless that is asked for,
//! because the backup can have users who were removed on purpose.

use crate::error::Result;
use crate::job::Job;
use crate::manifest::{RECORDS, Stored};
use cluster_component::rpc::{Accounts, Rpc, Target};
use cluster_types::StateEntry;
use cluster_types::access::TokenInfo;
use cluster_types::account::{Account, HAS_USERS, RecordEdits, Records, TOKENS, USERS};
use cluster_types::backup::RestoreOrder;
use std::collections::BTreeSet;

/// The most records in one change of the consensus.
const EDITS_MAX: usize = 256;

pub(super) async fn restore(job: &Job, rpc: &Rpc, backup: &Stored, order: &RestoreOrder) -> Result<()> {
    let Some(saved) = read(job, backup).await? else { return Ok(()) };
    let existing = rpc.call::<Accounts::Records>(Target::Local, String::new()).await?;
    let is_missing = |name: &String| Account::read(&existing, name).is_none();
    let names: BTreeSet<String> = Account::all(&saved).map(|account| account.name).filter(is_missing).collect();
    if names.is_empty() {
        return Ok(());
    }
    if existing.contains_key(HAS_USERS) && !order.adds_users {
        job.note(format!("users of the backup that the cluster lacks: {} (--users adds them)", names.len())).await;
        return Ok(());
    }
    job.count(|totals| totals.users = names.len() as u64);
    if !order.is_dry_run {
        for edits in edits(saved, &names).chunks(EDITS_MAX) {
            rpc.call::<Accounts::EditRecords>(Target::Local, edits.to_vec()).await?;
        }
    }
    Ok(())
}

/// `None`: some are damaged. The others could give a user more rights than they had.
async fn read(job: &Job, backup: &Stored) -> Result<Option<Records>> {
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
