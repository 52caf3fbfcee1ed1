//! Changes the denylist of the cluster, and finds the members that do not obey it.

use super::MainCluster;
use cluster_component::config::Settings;
use cluster_component::errors::ClusterError;
use cluster_component::tasks::blocking;
use cluster_types::Edit;
use cluster_types::denylist::{Denylist, DenylistReport};
use cluster_types::settings::{MemberValue, UsedValues};
use std::collections::BTreeSet;

/// Every peer reads all settings once a second. Longer lists are subscribed to. About as many removed entries are remembered.
const ENTRIES_MAX: usize = 5_000;

/// An entry is a part of the key of its record.
const ENTRY_BYTES_MAX: usize = 1_000;

/// A key among the used values, which a peer has only while it lacks a subscribed list.
const DOWNLOADING: &str = "denylist.downloading";

impl MainCluster {
    /// The settings that this peer uses, and whether it lacks a list.
    pub(super) fn used_values(&self) -> UsedValues {
        let mut used = self.parts.settings.used();
        used.values.extend(self.parts.connector.lacks_denylist().then(|| (DOWNLOADING.into(), "true".into())));
        used
    }

    pub(super) async fn log_denials(&self, entries: &Denylist, adds: bool) -> Result<(), ClusterError> {
        self.pin_log.check_writable()?;
        self.pass_barrier().await;
        self.load_settings()?;
        let (list, _) = self.parts.settings.denylist();
        let entries = if adds {
            check_size(entries, &list)?;
            self.parts.connector.check_denylist(entries).map_err(|error| ClusterError::Invalid(error.to_string()))?;
            entries.clone()
        } else {
            list.matching(entries).map_err(|unknown| {
                ClusterError::Invalid(format!(
                    "the denylist has no entry {unknown:?}: see `ipfs-cluster-ctl deny ls`, and use --subscribe for a URL"
                ))
            })?
        };
        let removed = blocking(|| self.state.records(Denylist::REMOVED))?.into_keys();
        let forgotten = removed.skip(ENTRIES_MAX).map(|key| Edit::Record(key, None));
        self.pin_log.log_asked_records(forgotten.chain(entries.edits(adds)).collect()).await?;
        Ok(self.parts.consensus.wait_for_sync().await?)
    }

    pub(super) async fn report_denylist(&self) -> Result<DenylistReport, ClusterError> {
        let mut answers = self.settings_of_others().await?;
        answers.push((self.parts.rpc.me(), Ok(self.used_values())));
        let (list, hash) = self.parts.settings.denylist();
        let mut report = DenylistReport::default();
        report.list = list;
        for (peer, answer) in answers {
            report
                .downloading
                .extend(answer.as_ref().is_ok_and(|used| used.values.contains_key(DOWNLOADING)).then_some(peer));
            let reason = match answer.map(|mut used| used.values.remove(Settings::DENYLIST)) {
                Ok(Some(used)) if used == hash => continue,
                Ok(Some(_)) => "it has not received the latest change yet",
                Ok(None) => "it obeys only its own lists: it has a Kubo, or is an earlier build",
                Err(why) => why.reason(),
            };
            report.unapplied.push(MemberValue::new(peer, self.roster.name_of(&peer), reason.into()));
        }
        Ok(report)
    }
}

fn check_size(new: &Denylist, list: &Denylist) -> Result<(), ClusterError> {
    let is_line =
        |entry: &String| entry.len() <= ENTRY_BYTES_MAX && !entry.contains(char::is_control) && entry.trim() == entry;
    if !new.entries().all(is_line) {
        return Err(ClusterError::Invalid(format!(
            "an entry is one line of up to {ENTRY_BYTES_MAX} bytes, without spaces around it"
        )));
    }
    if BTreeSet::from_iter(new.entries().chain(list.entries())).len() > ENTRIES_MAX {
        return Err(ClusterError::Invalid(format!(
            "the denylist can have {ENTRIES_MAX} entries: subscribe to a file with the others"
        )));
    }
    Ok(())
}
