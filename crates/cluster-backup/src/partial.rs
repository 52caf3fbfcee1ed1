//! Pins that lack content. That a block of them is missing says nothing, so a backup records how many blocks it has of each. If the
//! location has fewer later, it has lost some.

use crate::catalog::{self, Catalog};
use crate::error::Result;
use crate::job::Job;
use crate::manifest::{self, RECORDS, Stored};
use crate::table::Table;
use crate::walk::Walk;
use cluster_types::{Pin, StateEntry};
use serde::{Deserialize, Serialize};

/// The beginning of the keys in the list of records. The [key](Walk::key) of the pin follows, in hexadecimal.
const PREFIX: &str = "backup/partial/";

#[derive(Serialize, Deserialize)]
struct Saved<P> {
    pin: P,
    blocks: u64,
}

/// The record for a pin. `None`: the backup has nothing of it.
pub(crate) async fn record(job: &Job, catalog: &Catalog, pin: &Pin) -> Result<Option<StateEntry>> {
    let blocks = count_blocks(job, catalog, pin).await?;
    let value = || serde_json::to_vec(&Saved { pin, blocks }).expect("a pin has only numbers and texts");
    Ok((blocks > 0).then(|| StateEntry::Record(format!("{PREFIX}{}", hex::encode(Walk::key(pin))), value())))
}

/// The pins of which the catalog has less than the backup had, each with the problem.
pub(crate) async fn losses(job: &Job, catalog: &Catalog, backup: &Stored) -> Result<Vec<(Pin, String)>> {
    let mut losses = Vec::new();
    for file in backup.files(RECORDS).into_iter().filter(|_| backup.lists().any(manifest::lacks_content)) {
        for entry in backup.read(&job.bucket, file).await? {
            if let StateEntry::Record(key, value) = entry
                && key.starts_with(PREFIX)
                && let Ok(Saved::<Pin> { pin, blocks }) = serde_json::from_slice(&value)
                && let left = count_blocks(job, catalog, &pin).await?
                && left < blocks
            {
                losses.push((pin, format!("it was incomplete, and only {left} of its {blocks} saved blocks are left")));
            }
        }
    }
    Ok(losses)
}

/// A walk can return a block more than once.
async fn count_blocks(job: &Job, catalog: &Catalog, pin: &Pin) -> Result<u64> {
    let mut seen = Table::new(&job.scratch)?;
    let mut count = 0;
    let mut walk = Walk::new(catalog, pin);
    while let Some(block) = walk.next_placed().await? {
        count += u64::from(seen.insert(&catalog::key(&block.entry.cid), Default::default())?);
    }
    Ok(count)
}
