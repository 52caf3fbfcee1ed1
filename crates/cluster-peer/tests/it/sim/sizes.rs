//! What the cluster records about complete content and its size, and what follows from that.

use super::cluster::{Cluster, cid, copies};
use super::peer::{Setup, setup};
use super::raft::founded_by;
use cluster_component::component::{Copies as _, Pins as _, Reports as _};
use cluster_component::errors::{AllocationError, ClusterError};
use cluster_core::pinset::complete::{self, Complete};
use cluster_types::account::Account;
use cluster_types::integrity::CheckResult;
use cluster_types::problem::ProblemKind;
use cluster_types::{Condition, Edit, GoDuration, Owner, Pin, PinOptions, RepoStat};
use futures::TryStreamExt;

/// The size that the simulated daemons report.
const REPORTED: u64 = 1;

fn clusters() -> impl Iterator<Item = Cluster> {
    [Some(founded_by(3)), None].into_iter().map(|raft| {
        println!("raft: {}", raft.is_some());
        Cluster::of(3, &Setup { raft, repins: false, ..setup(1, 1) })
    })
}

impl Cluster {
    /// The size that each peer knows.
    fn sizes(&self, item: u8) -> Vec<Option<u64>> {
        let pin = Pin::new(cid(item), copies(1));
        let size = |number| {
            let pins = vec![pin.clone()];
            self.ask(number, |c| async move { c.sizes(pins, false).await }).expect("read")[0]
        };
        (0..self.peers.len()).map(size).collect()
    }

    fn make_unavailable(&self, item: u8) {
        for peer in &self.peers {
            peer.daemon.world().unpinnable.insert(cid(item), "not found".into());
        }
    }

    fn verdict(&self) -> (Condition, bool) {
        let diagnosis = self.ask(2, |c| c.diagnosis()).expect("a report");
        (diagnosis.health.status, diagnosis.problems.iter().any(|problem| problem.kind == ProblemKind::NeverArrived))
    }

    pub(super) fn edit_records(&self, edits: Vec<Edit>) {
        let consensus = self.peers[0].consensus();
        self.ask(0, |_| async move { consensus.log_edits(edits).await }).expect("logged");
    }

    /// Leaves the cluster as an earlier version has written it.
    fn remove_records(&self) {
        let records = self.peers[0].consensus().state().records("~").expect("read");
        self.edit_records(records.into_keys().map(|key| Edit::Record(key, None)).collect());
    }
}

#[test]
fn every_peer_knows_the_size_until_the_cid_has_left_the_trash() {
    for mut cluster in clusters() {
        let pin = cluster.pin(0, 1);
        cluster.run(10);
        assert_eq!(cluster.sizes(1), [Some(REPORTED); 3]);
        assert_eq!(cluster.stored(1, 1).map(|stored| stored.allocations), Some(pin.allocations));

        cluster.ask(1, |c| async move { c.unpin(&cid(1)).await }).expect("unpinned");
        cluster.run(150);
        assert_eq!((cluster.sizes(1), cluster.stored(2, 1)), (vec![Some(REPORTED); 3], None));

        cluster.crash(0);
        cluster.peers[0].setup.trash_retention = GoDuration::from_secs(200);
        cluster.change(0, super::peer::Peer::start);
        cluster.run(200);
        // The next event trims the trash.
        cluster.pin(0, 2);
        cluster.run(100);

        assert_eq!(cluster.sizes(1), [None; 3]);
    }
}

/// Such a pin counts as complete, although it can have stopped at the quota.
#[test]
fn a_quota_stops_a_pin_from_before_the_records_that_no_peer_has() {
    let cluster = Cluster::of(2, &setup(2, 2));
    let rights = serde_json::from_str(r#"{"role": "pin", "tenant": true, "quota_bytes": 0}"#).expect("rights");
    let account = Account::add("ann", rights, "hash", "id").into_iter().map(|(key, value)| Edit::Record(key, value));
    cluster.edit_records(account.collect());
    cluster.run(60);

    let pin = Pin { allocations: vec![cluster.id(0), cluster.id(1)], ..Pin::new(cid(1), copies(2)) };
    cluster.edit_records(vec![Edit::Request(Owner::user("ann"), pin)]);
    cluster.run(600);

    let statuses = cluster.status(0, 1).peer_map.into_values();
    assert_eq!(Vec::from_iter(statuses.map(|at| at.error.contains("quota"))), [true; 2]);
}

#[test]
fn content_that_is_lost_is_critical_and_content_that_has_never_arrived_is_not() {
    for cluster in clusters() {
        cluster.make_unavailable(2);
        cluster.pin(0, 2);
        cluster.run(300);
        assert_eq!(cluster.verdict(), (Condition::Degraded, true));

        cluster.pin_at(0, 1, cluster.id(1));
        cluster.run(10);
        cluster.make_unavailable(1);
        cluster.peers[1].daemon.replace();
        // A new request does not make the loss a new pin.
        cluster.pin_at(0, 1, cluster.id(1));
        cluster.run(1_000);

        assert_eq!(cluster.verdict(), (Condition::Critical, true));
    }
}

#[test]
fn a_backup_can_do_without_content_only_while_all_members_answer() {
    for mut cluster in clusters() {
        cluster.make_unavailable(2);
        let pin = cluster.pin_at(0, 2, cluster.id(0));
        cluster.run(300);
        let has_never_arrived = |cluster: &Cluster| {
            let pin = pin.clone();
            cluster.ask(0, |c| async move { c.has_never_arrived(pin).await }).expect("an answer")
        };
        assert!(has_never_arrived(&cluster));

        cluster.crash(2);
        assert!(!has_never_arrived(&cluster));
        cluster.run(100);
        assert!(!has_never_arrived(&cluster));
    }
}

#[test]
fn pins_from_before_the_records_count_as_complete_and_get_their_sizes() {
    for mut cluster in clusters() {
        cluster.make_unavailable(2);
        [1, 2].into_iter().for_each(|item| drop(cluster.pin(0, item)));
        cluster.run(30);
        cluster.remove_records();
        cluster.run(2);
        assert_eq!((cluster.sizes(1), cluster.verdict()), (vec![None; 3], (Condition::Critical, false)));

        cluster.crash(0);
        cluster.change(0, super::peer::Peer::start);
        cluster.run(300);
        cluster.pin(0, 2);
        cluster.run(300);

        assert_eq!((cluster.sizes(1), cluster.verdict()), (vec![Some(REPORTED); 3], (Condition::Critical, false)));
    }
}

#[test]
fn further_copies_go_only_to_peers_with_room_for_them() {
    for cluster in clusters() {
        let key = complete::key(&cluster.pin_at(0, 1, cluster.id(0))).expect("a key");
        cluster.run(10);
        cluster.edit_records(vec![Complete { bytes: Some(2_000) }.edit(key)]);
        for (peer, storage_max) in cluster.peers.iter().zip([1_000, 1_999, 2_000]) {
            peer.daemon.world().repo = RepoStat { repo_size: 0, storage_max };
        }
        cluster.run(60);
        let raise = |count| cluster.ask(0, move |c| async move { c.pin(Pin::new(cid(1), copies(count))).await });
        let has_room =
            |count| cluster.ask(0, move |c| async move { c.has_room(Pin::new(cid(2), copies(count)), 2_000).await });

        assert_eq!([1, 1, 2].map(has_room), [Ok(true), Ok(true), Ok(false)]);
        assert!(matches!(raise(3), Err(ClusterError::Allocation(AllocationError::NoRoom { bytes: 2_000, .. }))));
        assert_eq!(raise(2).expect("pinned").allocations, [cluster.id(0), cluster.id(2)]);
    }
}

/// Pins are often removed because a disk is full.
#[test]
fn a_pin_returns_to_its_full_holder_if_no_other_peer_has_room() {
    for (cluster, is_restored) in [false, true].into_iter().flat_map(|way| clusters().map(move |it| (it, way))) {
        let key = complete::key(&cluster.pin_at(0, 1, cluster.id(1))).expect("a key");
        cluster.run(10);
        cluster.edit_records(vec![Complete { bytes: Some(2_000) }.edit(key)]);
        for (peer, repo_size) in cluster.peers.iter().zip([1, 2_000, 1]) {
            peer.daemon.world().repo = RepoStat { repo_size, storage_max: 2_000 };
        }
        cluster.ask(0, |c| async move { c.unpin(&cid(1)).await }).expect("unpinned");
        cluster.run(120);

        if is_restored {
            let removed = cluster.ask(0, |c| c.trash(Default::default()).try_concat()).expect("a list").remove(0);
            cluster.ask(0, |c| async move { c.restore(removed, false).await }).expect("restored");
        } else {
            cluster.pin(0, 1);
        }
        cluster.run(5);

        assert_eq!(cluster.stored(0, 1).expect("pinned").allocations, [cluster.id(1)]);
    }
}

#[test]
fn a_full_holder_takes_what_needs_no_room() {
    for cluster in clusters() {
        cluster.pin_at(0, 1, cluster.id(1));
        for peer in &cluster.peers {
            peer.daemon.world().repo = RepoStat { repo_size: 2_000, storage_max: 2_000 };
        }
        cluster.run(120);
        let renamed = Pin::new(cid(1), PinOptions { name: "other".into(), ..copies(1) });
        let upload = |user_allocations| {
            let pin = Pin::new(cid(1), PinOptions { user_allocations, ..copies(1) });
            cluster.ask(0, |c| async move { c.allocate_bytes(pin, 0).await }).ok()
        };

        let pinned = cluster.ask(0, |c| async move { c.pin(renamed).await }).expect("pinned");

        assert_eq!(pinned.allocations, [cluster.id(1)]);
        assert_eq!((upload(None), upload(Some(pinned.allocations.clone()))), (None, Some(pinned.allocations)));
    }
}

#[test]
fn a_check_finds_a_copy_missing_that_is_fetched_while_no_peer_has_the_content() {
    let cluster = Cluster::of(2, &setup(2, 2));
    let results = || {
        let reports = cluster.ask(0, |c| c.verify(Some(cid(1))).try_concat()).expect("reports");
        [CheckResult::Pending, CheckResult::Missing]
            .map(|result| reports.iter().filter(|it| it.result == result).count())
    };
    cluster.peers.iter().for_each(|peer| peer.daemon.hold(cid(1)));
    cluster.pin(0, 1);
    cluster.run(5);
    assert_eq!(results(), [0, 2]);

    cluster.peers[0].daemon.let_go(&cid(1));
    cluster.run(5);

    assert_eq!(results(), [1, 0]);
}

#[test]
fn a_young_pin_that_has_lost_its_copy_is_not_ok_by_the_progress_of_its_next_attempt() {
    for cluster in clusters() {
        cluster.pin_at(0, 1, cluster.id(1));
        cluster.run(30);
        cluster.peers[1].daemon.hold(cid(1));
        cluster.peers[1].daemon.replace();
        cluster.run(30);

        assert_eq!(cluster.verdict().0, Condition::Critical);
        cluster.pin_at(0, 1, cluster.id(1));
        assert_eq!(cluster.verdict().0, Condition::Critical, "a renewal does not make it new");
    }
}
