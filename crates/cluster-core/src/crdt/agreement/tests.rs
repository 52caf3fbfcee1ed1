//! Tests of the rules by which members hold compaction back.

use super::*;
use cluster_datastore::MemoryStore;
use cluster_types::store::Datastore;

const PATIENCE: u64 = 60;
const RETENTION: u64 = 30 * 24 * 3_600;
const SETTINGS: Settings =
    Settings { retention: Duration::from_secs(RETENTION), patience: Duration::from_secs(PATIENCE), entries_min: 10 };

/// The peer with the lowest ID, and three others.
struct World {
    store: MemoryStore,
    ids: [PeerId; 4],
    agreement: Agreement,
    peers: Peers,
    own: Progress,
    now: Time,
}

impl World {
    fn new() -> Self {
        let (store, mut ids) = (MemoryStore::new(), [(); 4].map(|()| PeerId::random()));
        ids.sort();
        let agreement = Agreement::load(&store, ids[0], SETTINGS).expect("loaded");
        let now = Time { mono: Duration::ZERO, wall: Timestamp::from_unix(1_000, 0) };
        Self { store, ids, agreement, peers: Peers::default(), own: Progress::default(), now }
    }

    fn restart(&mut self) {
        self.agreement = Agreement::load(&self.store, self.ids[0], SETTINGS).expect("loaded");
    }

    /// Lets time pass. Then these peers are present, and the first `reporting` of them have our cut.
    fn after(&mut self, seconds: u64, present: &[usize], reporting: usize) -> Outcome {
        let span = Duration::from_secs(seconds);
        self.now = Time { mono: self.now.mono + span, wall: self.now.wall.saturating_add(span) };
        self.peers.present = present.iter().map(|at| self.ids[*at]).collect();
        let report =
            Report { valid: SETTINGS.patience, cut: self.own.cut, coordinator: Some(self.ids[0]), waits: false };
        for at in &present[..reporting] {
            self.agreement.hear(self.ids[*at], Report::decode(&report.encode()).expect("read"), self.now);
        }
        let mut rows = Batch::new();
        let outcome = self.agreement.decide(&self.peers, &self.own, self.now, &mut rows);
        self.store.write(rows).expect("written");
        outcome
    }

    fn waits_after(&mut self, seconds: u64, present: &[usize], reporting: usize) -> Vec<(usize, WaitReason)> {
        let outcome = self.after(seconds, present, reporting);
        assert_eq!(outcome.decision.is_free, outcome.waits_for.is_empty());
        let place = |peer| self.ids.iter().position(|id| *id == peer).expect("known");
        outcome.waits_for.iter().map(|wait| (place(wait.peer), wait.reason)).collect()
    }
}

#[test]
fn an_absent_member_holds_compaction_back_until_the_retention_is_over() {
    let mut world = World::new();
    assert_eq!(world.waits_after(0, &[1, 2], 2), []);
    world.restart();

    assert_eq!(world.waits_after(RETENTION - 1, &[1], 1), [(2, WaitReason::Absent)]);
    assert_eq!(world.waits_after(1, &[1], 1), []);
}

#[test]
fn a_peer_without_reports_holds_compaction_back_until_it_is_upgraded_or_removed() {
    let mut world = World::new();
    assert_eq!(world.waits_after(0, &[1, 2, 3], 1), [(2, WaitReason::NoReport), (3, WaitReason::NoReport)]);
    let earlier = [(2, WaitReason::EarlierVersion), (3, WaitReason::EarlierVersion)];
    assert_eq!(world.waits_after(PATIENCE, &[1, 2, 3], 1), earlier);
    world.restart();
    assert_eq!(world.waits_after(2 * RETENTION, &[1], 1), earlier);

    world.peers.removed.insert(world.ids[3]);
    assert_eq!(world.waits_after(1, &[1, 2], 2), []);
}

#[test]
fn a_peer_whose_last_ping_outlasts_its_last_report_is_not_taken_for_an_earlier_version() {
    let mut world = World::new();
    world.after(0, &[1, 2], 2);

    assert_eq!(world.waits_after(5 * PATIENCE, &[1, 2], 1), [(2, WaitReason::NoReport)]);
    assert_eq!(world.waits_after(RETENTION, &[1], 1), []);
}

#[test]
fn half_of_a_cluster_does_not_compact() {
    let mut world = World::new();
    world.after(0, &[1, 2, 3], 3);

    assert_eq!(world.waits_after(RETENTION, &[1], 1), [(2, WaitReason::NoMajority), (3, WaitReason::NoMajority)]);
    world.peers.removed.insert(world.ids[3]);
    assert_eq!(world.waits_after(0, &[1], 1), []);
}

#[test]
fn followers_hold_compaction_back_only_if_they_cannot_forget_and_only_for_the_retention() {
    let mut world = World::new();
    world.peers.trusted = Some([world.ids[0]].into());
    world.after(0, &[1, 2], 1);
    world.after(PATIENCE, &[1, 2], 1);

    assert_eq!(world.waits_after(RETENTION - 1, &[], 0), [(2, WaitReason::EarlierVersion)]);
    assert_eq!(world.waits_after(1, &[], 0), []);
}

#[test]
fn a_trusted_peer_counts_before_it_was_seen() {
    let mut world = World::new();
    world.peers.trusted = Some([world.ids[1]].into());

    assert_eq!(world.waits_after(0, &[], 0), [(1, WaitReason::Absent)]);
}

#[test]
fn a_history_that_is_older_than_the_roster_is_not_compacted_for_a_day() {
    let mut world = World::new();
    let mut history = Batch::new();
    history.put(Table::CrdtMeta, KEY_NEXT, 7u64.to_be_bytes().to_vec());
    world.store.write(history).expect("written");
    world.restart();
    world.after(0, &[], 0);
    world.restart();

    assert_eq!(world.waits_after(GETTING_TO_KNOW.as_secs() - 1, &[], 0), [(0, WaitReason::Upgraded)]);
    assert_eq!(world.waits_after(1, &[], 0), []);
}

#[test]
fn an_agreement_is_settled_only_if_it_was_not_interrupted() {
    let mut world = World::new();
    world.own = Progress { generation: 1, cut: Some(7), ..Progress::default() };
    let mut state = |seconds, present: &[usize], reporting| {
        let decision = world.after(seconds, present, reporting).decision;
        (decision.agreed, decision.is_settled, decision.lead)
    };

    assert_eq!(state(0, &[1], 1), (Some(7), false, Lead::Continuing));
    assert_eq!(state(PATIENCE - 1, &[1, 2], 1), (None, false, Lead::Waiting));
    assert_eq!(state(1, &[1, 2], 2), (Some(7), false, Lead::Opening));
    assert_eq!(state(PATIENCE, &[1, 2], 2), (Some(7), true, Lead::Opening));
}

#[test]
fn cuts_that_never_become_equal_do_not_hold_compaction_back_for_ever() {
    let mut world = World::new();
    world.own = Progress { generation: 1, cut: Some(7), ..Progress::default() };
    let mut agreed_after = |seconds, cut| {
        let report = Report { valid: SETTINGS.retention, cut: Some(cut), ..Report::default() };
        world.agreement.hear(world.ids[1], report, world.now);
        world.after(seconds, &[1], 0).decision.agreed
    };
    let wait = u64::from(DISAGREEMENT) * PATIENCE;

    assert_eq!([agreed_after(0, 8), agreed_after(wait, 9), agreed_after(wait - 1, 9)], [None; 3]);
    assert_eq!(agreed_after(1, 9), Some(7));
}
