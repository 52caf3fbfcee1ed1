//! The text of `state`.

use super::human;
use super::text::Text;
use cluster_cli::terminal::harmless;
use cluster_types::{CompactionStage, CompactionWait, HistoryInfo, PeerId, StateInfo, WaitReason};
use serde::Serialize;
use std::collections::BTreeMap;

/// The state, with the names of the peers that it mentions. Its JSON is that of the state alone.
#[derive(Serialize)]
#[serde(transparent)]
pub(crate) struct NamedState {
    pub(crate) state: StateInfo,
    #[serde(skip)]
    pub(crate) names: BTreeMap<PeerId, String>,
}

impl Text for NamedState {
    fn text(&self) -> String {
        let StateInfo { pins, disk_bytes, history } = &self.state;
        let mut lines = vec![format!("Pins:        {pins}"), format!("Datastore:   {}", human::bytes(*disk_bytes))];
        if let Some(history) = history {
            lines.push(format!("History:     {} entries, from generation {}", history.entries, history.generation));
            lines.push(format!("Compaction:  {}", stage(history, *pins)));
            lines.extend(
                history.waits_for.iter().map(|wait| format!("Waits for:   {} {}", self.name(&wait.peer), reason(wait))),
            );
        }
        lines.join("\n") + "\n"
    }
}

impl NamedState {
    fn name(&self, peer: &PeerId) -> String {
        let name = self.names.get(peer).filter(|name| !name.is_empty());
        name.map_or_else(|| peer.to_string(), |name| format!("{} ({peer})", harmless(name)))
    }
}

fn stage(history: &HistoryInfo, pins: u64) -> String {
    let done = match history.pins_done {
        0 => String::new(),
        done => format!(" ({done} of {})", human::count(pins, "pin")),
    };
    match history.stage {
        CompactionStage::Comparing => "comparing the pinset with another member".into(),
        CompactionStage::Copying if done.is_empty() => {
            "copying the pins for Go IPFS Cluster and earlier versions".into()
        }
        CompactionStage::Copying => format!("copying the pins to a new generation{done}"),
        CompactionStage::Removing => format!("removing the old history{done}"),
        _ if history.entries >= history.compacts_at => "due".into(),
        _ => format!("not needed before {} entries", history.compacts_at),
    }
}

/// Only earlier versions wait for absent members and for reports.
fn reason(wait: &CompactionWait) -> String {
    let (seen, until) = (wait.last_seen.trunc_secs(), wait.until.unwrap_or_default().trunc_secs());
    match wait.reason {
        WaitReason::EarlierVersion => {
            format!(
                "runs Go IPFS Cluster or an earlier version (last seen {seen}), and needs the whole history until it is \
                 upgraded, or stopped and removed with `peers rm`"
            )
        }
        WaitReason::Absent if wait.until.is_some() => {
            format!("is absent since {seen}: start it, remove it with `peers rm`, or wait until {until}")
        }
        WaitReason::Absent | WaitReason::NoMajority => {
            format!("is absent since {seen}, and the others are no majority: start it, or remove it with `peers rm`")
        }
        WaitReason::NoReport => "has not reported on its history yet".into(),
        WaitReason::Upgraded => {
            format!("has an upgraded or imported pinset, and looks for other members until {until}")
        }
        WaitReason::SwitchedOff => "has consensus.crdt.compact_after set to 0".into(),
        _ => "is waiting itself: run `state` at that peer".into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cluster_types::Timestamp;

    #[test]
    fn the_text_names_the_peer_that_holds_compaction_back_and_what_to_do() {
        let (peer, day) = (PeerId::random(), |days: i64| Timestamp::from_unix(days * 86_400, 7));
        let waits_for =
            vec![CompactionWait { peer, reason: WaitReason::Absent, last_seen: day(1), until: Some(day(3)) }];
        let history =
            HistoryInfo { entries: 900, compacts_at: 800, generation: 2, waits_for, ..HistoryInfo::default() };

        assert_eq!(
            NamedState {
                state: StateInfo { pins: 5, disk_bytes: 2_000_000, history: Some(history) },
                names: [(peer, "oslo".into())].into()
            }
            .text(),
            format!(
                "Pins:        5\nDatastore:   2.0 MB\nHistory:     900 entries, from generation 2\nCompaction:  due\n\
                 Waits for:   oslo ({peer}) is absent since 1970-01-02T00:00:00Z: start it, remove it with `peers rm`, or wait until \
                 1970-01-04T00:00:00Z\n"
            )
        );
    }
}
