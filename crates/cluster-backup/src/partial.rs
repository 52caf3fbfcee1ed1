//! Pins that lack content. That a block of them is absent says nothing, so a backup lists the blocks that it could not get. Any other
//! one that is absent later was lost at the location.

use crate::catalog::{self, Catalog};
use crate::error::Result;
use crate::job::Job;
use crate::manifest::{ABSENT, Stored};
use crate::table::Table;
use crate::walk::Walk;
use cluster_types::{Cid, Pin, StateEntry};

/// The beginning of the key of a line for a pin whose content had never arrived. Its CID follows.
const AWAITED: &str = "awaited/";

/// The blocks that a backup has never had, and the pins whose content the cluster had never had. `None`: it has no such list.
#[derive(Default)]
pub(crate) struct Absent(Option<Tables>);

struct Tables {
    blocks: Table,
    awaited: Table,
}

impl Absent {
    /// The line for a block.
    pub(crate) fn entry(cid: Cid) -> StateEntry {
        StateEntry::Record(cid.to_string(), Vec::new())
    }

    /// The line for a pin.
    pub(crate) fn awaited_entry(cid: Cid) -> StateEntry {
        StateEntry::Record(format!("{AWAITED}{cid}"), Vec::new())
    }

    /// Without its manifest, a backup can lack a part of the list.
    pub(crate) async fn read(job: &Job, backup: &Stored) -> Result<Self> {
        let files = backup.files(ABSENT);
        if files.is_empty() || backup.intact_manifest().is_none() {
            return Ok(Self(None));
        }
        let mut blocks = Table::new(&job.scratch)?;
        let mut awaited = Table::new(&job.scratch)?;
        for file in files {
            for entry in backup.read(&job.bucket, file).await? {
                let StateEntry::Record(key, _) = entry else { continue };
                let (table, cid) = key.strip_prefix(AWAITED).map_or((&mut blocks, &*key), |cid| (&mut awaited, cid));
                if let Ok(cid) = cid.parse() {
                    table.insert(&catalog::key(&cid), Default::default())?;
                }
            }
        }
        Ok(Self(Some(Tables { blocks, awaited })))
    }

    pub(crate) fn is_awaited(&self, cid: Cid) -> Result<bool> {
        let Some(Tables { awaited, .. }) = &self.0 else { return Ok(false) };
        Ok(awaited.get(&catalog::key(&cid))?.is_some())
    }

    /// What the backup had of a pin that lacks content, and the catalog has not.
    pub(crate) async fn loss(&self, catalog: &Catalog, pin: &Pin) -> Result<Option<String>> {
        let Some(Tables { blocks: absent, .. }) = &self.0 else { return Ok(None) };
        let mut walk = Walk::new(catalog, pin);
        while let Some((cid, placed)) = walk.next().await? {
            match placed {
                // Also if a later backup has it: that can lack the blocks below.
                _ if absent.get(&catalog::key(&cid))?.is_some() => {}
                Some(placed) => walk.follow(&placed),
                None => return Ok(Some(format!("block {cid} was saved, and is no longer in the backup"))),
            }
        }
        Ok(None)
    }
}
