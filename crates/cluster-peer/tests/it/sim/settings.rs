//! The settings of the cluster, and what `docs/operations/settings.md` promises about them.

use super::Kind;
use super::cluster::Cluster;
use super::oracle::Rules;
use super::peer::{Peer, Setup, setup};
use super::raft::founded_by;
use cluster_component::component::{Accounts as _, GcRoots as _, Reports as _, SharedSettings as _};
use cluster_component::errors::ClusterError;
use cluster_testkit::Scheduler;
use cluster_types::settings::{Origin, SettingsReport};
use parking_lot::Mutex;
use serde_json::{Value, json};
use std::sync::Arc;

/// The setting that clients change among all other faults. Each call gives it [`FIRST_VALUE`] plus its number.
const KEY: &str = "cluster.trash_bytes";
const FIRST_VALUE: usize = 1 << 30;

/// The changes that clients have asked for.
#[derive(Default)]
pub(super) struct Changes(Arc<Mutex<Vec<Call>>>);

#[derive(Debug)]
struct Call {
    peer: usize,
    /// How many calls had begun when it was acknowledged.
    done_before: Option<usize>,
}

impl Changes {
    pub(super) fn call(&self, scheduler: &Scheduler, peers: &[Peer], at: usize) {
        let Some(cluster) = peers[at].cluster() else { return };
        let calls = Arc::clone(&self.0);
        let position = calls.lock().len();
        calls.lock().push(Call { peer: at, done_before: None });
        peers[at].serve(scheduler, async move {
            let changed = cluster.change_settings([(KEY.into(), json!(FIRST_VALUE + position))].into()).await;
            let mut calls = calls.lock();
            calls[position].done_before = changed.is_ok().then_some(calls.len());
        });
    }

    /// All members use the value of one call that no later one has replaced. A follower keeps its own.
    pub(super) fn check(&self, rules: Rules, peers: &[Peer]) -> Result<(), String> {
        let calls = self.0.lock();
        let used = |follows| {
            let chosen = peers.iter().filter(|peer| peer.is_up() && peer.setup.follows == follows);
            let values = chosen.map(|peer| peer.settings().used().values[KEY].parse::<usize>().expect("a number"));
            Vec::from_iter(values.map(|value| value.checked_sub(FIRST_VALUE)))
        };
        let [members, followers] = [false, true].map(used);
        let replaces = |(position, call): (usize, &Call)| {
            let follows = |earlier: &Call| {
                earlier.done_before.is_some_and(|next| next <= position)
                    && (rules.kind == Kind::Raft || earlier.peer == call.peer)
            };
            call.done_before.is_some()
                && rules.lost != Some(call.peer)
                && members[0].is_none_or(|used| follows(&calls[used]))
        };
        if members.iter().any(|used| *used != members[0])
            || followers.iter().any(Option::is_some)
            || calls.iter().enumerate().any(replaces)
        {
            return Err(format!(
                "the peers use the settings of the calls {members:?} and {followers:?} after {calls:?}"
            ));
        }
        Ok(())
    }
}

fn change(cluster: &Cluster, at: usize, change: Value) -> Result<SettingsReport, ClusterError> {
    let change = serde_json::from_value(change).expect("an object");
    cluster.ask(at, |c| async move { c.change_settings(change).await })
}

fn copies_of_new_pin(cluster: &Cluster, at: usize, item: u8) -> (i32, i32) {
    let options = cluster.pin(at, item).options;
    (options.replication_factor_min, options.replication_factor_max)
}

#[test]
fn a_setting_applies_at_every_member_with_the_answer_and_until_it_is_removed() {
    for raft in [None, Some(founded_by(3))] {
        let mut cluster = Cluster::of(3, &Setup { raft, ..setup(-1, -1) });
        cluster.run(30);

        let report =
            change(&cluster, 0, json!({"replication_factor_min": "1", "replication_factor_max": 2})).expect("changed");
        let listed = report.settings.iter().map(|it| (it.value.clone(), it.origin, it.differs.len()));
        assert_eq!(Vec::from_iter(listed), [2, 1].map(|value| (json!(value), Origin::Cluster, 0)));
        assert_eq!((copies_of_new_pin(&cluster, 2, 1), report.unanswered), ((1, 2), Vec::new()));
        cluster.crash(1);
        cluster.change(1, Peer::start);
        cluster.run(30);
        assert_eq!(copies_of_new_pin(&cluster, 1, 2), (1, 2));

        change(&cluster, 1, json!({"replication_factor_max": null})).expect("removed");
        assert_eq!(copies_of_new_pin(&cluster, 0, 3), (-1, -1));
    }
}

#[test]
fn a_peer_with_the_defaults_does_not_replace_the_other_keys_of_a_group_at_a_member() {
    let cluster = Cluster::from_seed(1, vec![setup(-1, -1), setup(1, 2)]);
    cluster.run(30);

    let error = change(&cluster, 0, json!({"replication_factor_max": -1})).expect_err("refused").to_string();

    assert!(error.contains("would replace cluster.replication_factor_min"), "{error}");
    change(&cluster, 1, json!({"replication_factor_max": 3})).expect("changed");
    assert_eq!(copies_of_new_pin(&cluster, 0, 1), (1, 3));
}

#[test]
fn a_peer_with_the_defaults_sets_only_a_whole_group_while_a_member_is_down() {
    let mut cluster = Cluster::from_seed(1, vec![setup(-1, -1), setup(1, 2)]);
    cluster.run(30);
    cluster.crash(1);

    let error = change(&cluster, 0, json!({"replication_factor_max": -1})).expect_err("refused").to_string();

    assert!(error.contains("its own values of cluster.replication_factor_min"), "{error}");
    change(&cluster, 0, json!({"replication_factor_min": 1, "replication_factor_max": 3})).expect("changed");
}

#[test]
fn a_peer_that_has_configured_a_group_like_a_member_does_not_replace_the_key_in_which_they_differ() {
    let cluster = Cluster::from_seed(1, vec![setup(1, 2), setup(1, 3)]);
    cluster.run(30);

    let error = change(&cluster, 0, json!({"replication_factor_min": 2})).expect_err("refused").to_string();

    assert!(error.contains("would replace cluster.replication_factor_max"), "{error}");
    change(&cluster, 0, json!({"replication_factor_max": 4})).expect("changed");
}

#[test]
fn a_peer_that_is_cut_off_changes_only_a_whole_group() {
    let cluster = Cluster::of(3, &setup(-1, -1));
    cluster.run(30);
    change(&cluster, 0, json!({"replication_factor_min": 1, "replication_factor_max": 2})).expect("changed");
    cluster.net.partition(&[&[cluster.id(0)], &[cluster.id(1), cluster.id(2)]]);
    change(&cluster, 1, json!({"replication_factor_min": 2})).expect("changed");

    let error = change(&cluster, 0, json!({"replication_factor_max": 3})).expect_err("refused").to_string();

    assert!(error.contains("a change of cluster.replication_factor_min"), "{error}");
    change(&cluster, 0, json!({"replication_factor_min": 1, "replication_factor_max": 3})).expect("changed");
}

#[test]
fn a_change_with_one_invalid_part_changes_nothing() {
    let cluster = Cluster::of(1, &setup(-1, -1));
    for (mut asked, error) in [
        (json!({"secret": ""}), "unknown key"),
        (json!({"scrub_interval": "-1h"}), "is negative"),
        (json!({"scrub_interval": ""}), "cannot be empty"),
        (json!({"scrub_interval": true}), "scrub_interval"),
        (json!({"replication_factor_min": 2}), "in one call"),
        (json!({"replication_factor_min": 2, "replication_factor_max": null}), "set or unset both"),
        (json!({"FEED_EVENTS": 8}), "given twice"),
    ] {
        asked["feed_events"] = json!(7);
        let refused = change(&cluster, 0, asked).expect_err("refused").to_string();
        assert!(refused.contains(error), "{refused}");
    }

    assert!(cluster.peers[0].settings().list().iter().all(|setting| setting.origin != Origin::Cluster));
}

#[test]
fn changes_on_both_sides_of_a_partition_name_the_other_side_and_merge_into_valid_settings() {
    let cluster = Cluster::of(3, &setup(1, 3));
    cluster.net.partition(&[&[cluster.id(0)], &[cluster.id(1), cluster.id(2)]]);

    change(&cluster, 0, json!({"replication_factor_min": 3, "feed_events": 7})).expect("changed");
    let report = change(&cluster, 1, json!({"replication_factor_max": 1})).expect("changed");
    cluster.net.heal();
    cluster.run(200);

    assert_eq!(Vec::from_iter(report.unanswered.iter().map(|member| member.peer)), [cluster.id(0)]);
    let copies = [0, 1].map(|at| copies_of_new_pin(&cluster, at, at as u8));
    assert!(copies == [(3, 3); 2] || copies == [(1, 1); 2], "{copies:?}");
    assert_eq!(cluster.peers[2].settings().used().values["cluster.feed_events"], "7");
}

#[test]
fn the_repinning_delay_can_be_changed_while_a_peer_is_down() {
    let mut cluster = Cluster::of(3, &Setup { repins: false, ..setup(1, 1) });
    cluster.pin_at(0, 1, cluster.id(2));
    cluster.run(5);
    cluster.crash(2);
    let has_moved_after = |asked| {
        change(&cluster, 0, asked).expect("changed");
        cluster.run(300);
        cluster.stored(0, 1).expect("pinned").allocations != [cluster.id(2)]
    };

    assert!(!has_moved_after(json!({"disable_repinning": false, "repinning_delay": "6m"})));
    assert!(!has_moved_after(json!({"repinning_delay": "1h"})));
    assert!(has_moved_after(json!({"repinning_delay": "7m"})));
}

#[test]
fn a_record_changes_no_other_key_and_an_invalid_one_is_reported() {
    let cluster = Cluster::of(1, &setup(-1, -1));
    let record = |key, value: Value| (format!("setting/cluster.{key}"), Some(value.to_string().into_bytes()));
    let edits = vec![
        record("feed_events", json!({"feed_events": 0})),
        record("trash_bytes", json!({"replication_factor_min": 1, "replication_factor_max": 1})),
    ];

    cluster.ask(0, |c| async move { c.edit_records(edits).await }).expect("logged");
    cluster.run(5);

    let problems = cluster.ask(0, |c| c.health()).expect("a report").problems;
    assert!(matches!(&problems[..], [only] if only.contains("setting cluster.feed_events")), "{problems:?}");
    assert_eq!(copies_of_new_pin(&cluster, 0, 1), (-1, -1));
}

#[test]
fn a_peer_that_is_cut_off_does_not_take_its_settings_for_the_latest() {
    let cluster = Cluster::of(3, &setup(-1, -1));
    let has_latest = || cluster.ask(2, |c| async move { c.update_settings().await });
    cluster.net.partition(&[&[cluster.id(0), cluster.id(1)], &[cluster.id(2)]]);
    change(&cluster, 0, json!({"feed_events": 7})).expect("changed");
    assert!(!has_latest());

    cluster.net.heal();

    assert!(has_latest());
    assert_eq!(cluster.peers[2].settings().used().values["cluster.feed_events"], "7");
}

#[test]
fn a_peer_that_was_down_keeps_its_trash_by_the_retention_that_it_has_missed() {
    use cluster_component::component::Pins as _;
    use futures::TryStreamExt;
    let mut cluster = Cluster::of(3, &setup(-1, -1));
    change(&cluster, 0, json!({"trash_retention": "1m"})).expect("changed");
    let cid = cluster.pin(2, 1).cid;
    cluster.ask(2, |c| async move { c.unpin(&cid).await }).expect("unpinned");
    cluster.run(5);
    cluster.pin(2, 2);
    cluster.crash(2);
    change(&cluster, 0, json!({"trash_retention": "1h"})).expect("changed");
    cluster.run(120);

    cluster.change(2, Peer::start);
    cluster.run(30);

    assert_eq!(cluster.ask(2, |c| c.trash(Default::default()).try_concat()).expect("listed").len(), 1);
}

#[test]
fn a_change_succeeds_only_if_it_wins_against_those_that_its_peer_had_missed() {
    let cluster = Cluster::of(2, &setup(-1, -1));
    cluster.net.partition(&[&[cluster.id(0)], &[cluster.id(1)]]);
    (1..5).for_each(|events| drop(change(&cluster, 0, json!({"feed_events": events})).expect("changed")));
    cluster.net.heal();

    let changed = change(&cluster, 1, json!({"feed_events": 9}));

    cluster.run(200);
    assert_eq!(changed.is_ok(), cluster.peers[0].settings().used().values["cluster.feed_events"] == "9");
}
