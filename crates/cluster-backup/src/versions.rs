//! The versions that a pin replaces. As the cluster does, a backup keeps them while the pin lacks content.

use crate::error::Result;
use crate::job::Job;
use crate::manifest::{self, Stored, VERSIONS};
use cluster_component::rpc::{Accounts, Rpc, Target};
use cluster_core::pinset::replaced::{self, Replacements};
use cluster_types::account::Records;
use cluster_types::{Cid, Edit, Pin, PinType, StateEntry, Timestamp};
use std::collections::BTreeSet;

#[derive(Default)]
pub(crate) struct Versions {
    replacements: Replacements,
    /// Those that a backup has had whole.
    pub(crate) whole: BTreeSet<Cid>,
}

impl Versions {
    pub(crate) fn in_records(records: &Records) -> Self {
        Self { replacements: Replacements::read(records), whole: BTreeSet::new() }
    }

    pub(crate) async fn of_cluster(rpc: &Rpc) -> Result<Self> {
        Ok(Self::in_records(&rpc.call::<Accounts::Records>(Target::Local, replaced::PREFIX.into()).await?))
    }

    /// Damage is reported.
    pub(crate) async fn of_backup(job: &Job, backup: &Stored) -> Result<Self> {
        let mut records = Records::new();
        let mut whole = BTreeSet::new();
        for file in backup.files(VERSIONS) {
            for old in backup.salvage(job, file).await?.into_iter().filter_map(StateEntry::into_pin) {
                whole.extend((!manifest::lacks_content(file)).then_some(old.cid));
                records.extend(record(&old, job.started_at));
            }
        }
        Ok(Self { whole, ..Self::in_records(&records) })
    }

    /// Each is a line of a list: its `reference` is the CID of the pin.
    pub(crate) fn before(&self, pin: &Pin) -> Vec<Pin> {
        let all = self.replacements.before(pin).into_iter().filter(|old| pin.kind == PinType::Data && *old != pin.cid);
        let version = |old| Pin {
            allocations: pin.allocations.clone(),
            reference: Some(pin.cid),
            ..Pin::new(old, Default::default())
        };
        all.map(version).collect()
    }
}

/// The record that makes the cluster keep a version.
pub(crate) fn record(old: &Pin, now: Timestamp) -> Option<(String, Vec<u8>)> {
    match replaced::record(old.reference?, old.cid, now) {
        Edit::Record(key, value) => Some((key, value?)),
        _ => None,
    }
}

/// The error of a pin for which such a version is incomplete too.
pub(crate) fn lacks_both(old: &Pin, lack: &str) -> String {
    format!("it lacks content, and so does {}, which it replaces: {lack}", old.cid)
}
