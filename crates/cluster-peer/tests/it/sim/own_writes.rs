//! A client finds at one peer what another has acknowledged.

use super::cluster::{Cluster, cid};
use super::peer::{Peer, Setup, setup};
use super::raft::founded_by;
use cluster_component::component::{Accounts as _, Members as _, Pins as _, SharedSettings as _};
use cluster_component::patience;
use cluster_component::ports::Clock as _;
use cluster_types::{Pin, PinOptions};
use std::sync::Arc;
use std::time::Duration;

fn await_changes(cluster: &Cluster, at: usize) -> Duration {
    let begun = cluster.scheduler.now();
    cluster.ask(at, |c| async move { c.await_changes().await });
    cluster.scheduler.now() - begun
}

#[test]
fn each_peer_shows_the_pins_and_the_unpins_that_another_has_acknowledged() {
    for raft in [None, Some(founded_by(3))] {
        let cluster = Cluster::of(3, &Setup { raft, ..setup(-1, -1) });
        cluster.run(30);
        let mut were_missing = 0;
        for item in 0..30 {
            let [first, second, third] = [0, 1, 2].map(|next| usize::from(item + next) % 3);
            cluster.pin(first, item);
            were_missing += u8::from(cluster.stored(second, item).is_none());
            await_changes(&cluster, second);
            assert!(cluster.stored(second, item).is_some());
            cluster.ask(second, |c| async move { c.unpin(&cid(item)).await }).expect("unpinned");
            await_changes(&cluster, third);
            assert_eq!(cluster.stored(third, item), None);
        }
        assert!(were_missing > 0, "nothing had to be waited for");
    }
}

#[test]
fn a_member_that_is_cut_off_delays_at_most_one_of_two_reads() {
    let cluster = Cluster::of(3, &setup(-1, -1));
    cluster.net.partition(&[&[cluster.id(0), cluster.id(1)], &[cluster.id(2)]]);

    assert!(await_changes(&cluster, 0) + await_changes(&cluster, 0) < Duration::from_secs(3));
}

#[test]
fn a_revocation_names_a_member_that_is_down_which_has_it_before_it_admits_anybody() {
    for raft in [None, Some(founded_by(3))] {
        let mut cluster = Cluster::of(3, &Setup { raft, ..setup(-1, -1) });
        cluster.run(30);
        let set = |cluster: &Cluster, value| {
            cluster.ask(0, |c| async move { c.edit_records(vec![("token".into(), value)]).await })
        };
        assert_eq!(set(&cluster, Some(vec![1])), Ok(Vec::new()));
        cluster.run(5);
        cluster.crash(2);
        cluster.run(30);
        assert_eq!(set(&cluster, None), Ok(vec![cluster.id(2)]));

        cluster.change(2, Peer::start);
        let standing = cluster.ask(2, |c| async move { c.await_records(Vec::new()).await });

        assert_eq!((standing.lacks_records, cluster.peers[2].consensus().state().record("token")), (false, Ok(None)));
    }
}

#[test]
fn a_raft_peer_that_was_removed_while_cut_off_does_not_rely_on_its_records_once_it_knows() {
    let cluster = Cluster::of(3, &Setup { raft: Some(founded_by(3)), ..setup(-1, -1) });
    let is_expelled = || cluster.ask(2, |c| async move { c.await_records(Vec::new()).await }).is_expelled;
    cluster.run(30);
    assert!(!is_expelled());
    let removed = cluster.id(2);
    cluster.net.partition(&[&[cluster.id(0), cluster.id(1)], &[removed]]);
    cluster.run(60);
    cluster.ask(0, |c| async move { c.peer_remove(removed).await }).expect("removed");
    cluster.run(120);
    assert!(!is_expelled());

    cluster.net.heal();
    cluster.run(60);

    assert!(is_expelled());
}

#[test]
fn a_member_that_a_change_of_records_does_not_name_has_all_of_it() {
    for raft in [None, Some(founded_by(3))] {
        let cluster = Cluster::of(3, &Setup { raft, ..setup(-1, -1) });
        cluster.run(30);
        for round in 0..30 {
            // As for a user with a token that has never reached the others.
            let edits = vec![("rights".into(), Some(vec![round])), ("token".into(), None)];

            let lacking = cluster.ask(usize::from(round) % 3, |c| async move { c.edit_records(edits).await });

            assert_eq!(lacking, Ok(Vec::new()));
            for peer in &cluster.peers {
                assert_eq!(peer.consensus().state().record("rights"), Ok(Some(vec![round])));
            }
        }
    }
}

#[test]
fn a_pin_that_is_made_again_at_another_peer_replaces_the_acknowledged_one() {
    let cluster = Cluster::of(3, &setup(-1, -1));
    cluster.pin(0, 1);
    for first in 0..3 {
        cluster.run(5);
        for (at, copies) in [(first, 2), ((first + 1) % 3, 1)] {
            let pin = Pin::new(cid(1), super::cluster::copies(copies));
            cluster.ask(at, |c| async move { c.pin(pin).await }).expect("pinned");
        }
        cluster.run(5);
        assert_eq!(cluster.stored(0, 1).expect("pinned").options.replication_factor_max, 1);
    }
}

#[test]
fn an_unpin_waits_for_the_changes_that_the_peer_has_heard_of() {
    let mut raft = founded_by(3);
    raft.max_append_entries = 1;
    let mut cluster = Cluster::of(3, &Setup { raft: Some(raft), ..setup(-1, -1) });
    cluster.run(30);
    cluster.pin(0, 0);
    cluster.run(10);
    cluster.crash(2);
    cluster.run(30);
    cluster.ask(0, |c| async move { c.unpin(&cid(0)).await }).expect("unpinned");
    (0..40).rev().for_each(|item| drop(cluster.pin(0, item)));

    cluster.change(2, Peer::start);

    let mut was_removed = false;
    for _ in 0..3_000 {
        cluster.scheduler.run_for(Duration::from_millis(10));
        was_removed |= cluster.peers[2].consensus().state().contains(&cid(0)) == Ok(false);
        assert!(cluster.peers[2].daemon.world().pins.contains_key(&cid(0)));
    }
    assert!(was_removed && cluster.stored(2, 0).is_some());
}

#[test]
fn a_client_that_has_given_up_gets_a_new_pin_and_removes_none() {
    let cluster = Cluster::of(1, &setup(-1, -1));

    let succeeded = cluster.ask(0, |c| {
        patience::carry(async move {
            patience::begin_call(Some(Arc::new(|| true)));
            let pin = Pin::new(cid(1), super::cluster::copies(1));
            [c.pin(pin).await.is_ok(), c.unpin(&cid(1)).await.is_ok()]
        })
    });

    assert_eq!(succeeded, [true, false]);
    assert!(cluster.stored(0, 1).is_some());
}

#[test]
fn removals_that_have_timed_out_take_effect_unless_the_pin_was_made_again() {
    for (is_made_again, is_the_same) in [(false, false), (true, false), (true, true)] {
        let cluster = Cluster::of(3, &Setup { raft: Some(founded_by(3)), ..setup(-1, -1) });
        cluster.run(30);
        cluster.pin(0, 1);
        cluster.run(5);
        cluster.net.partition(&[&[cluster.id(0), cluster.id(1)], &[cluster.id(2)]]);
        cluster.run(10);
        for _ in 0..2 {
            let cut_off = cluster.peers[2].cluster().expect("it runs");
            call_with_timeout(&cluster, 2, async move { cut_off.unpin(&cid(1)).await });
        }
        cluster.run(4);

        if is_made_again {
            let before = cluster.stored(0, 1).expect("pinned");
            cluster.ask(0, |c| async move { c.unpin(&cid(1)).await }).expect("unpinned");
            if is_the_same {
                let consensus = cluster.peers[0].consensus();
                cluster.ask(0, |_| async move { consensus.log_pin(before).await }).expect("restored");
            } else {
                cluster.pin(0, 1);
            }
        }
        cluster.net.partition(&[&[0, 1, 2].map(|at| cluster.id(at))]);
        cluster.run(60);

        assert_eq!(cluster.stored(0, 1).is_some(), is_made_again);
    }
}

/// Begins a call whose client gives up after three seconds.
fn call_with_timeout(cluster: &Cluster, at: usize, call: impl Future + Send + 'static) {
    let clock = Arc::clone(&cluster.peers[at].clock);
    let until = clock.now().mono + Duration::from_secs(3);
    let call = patience::carry(async move {
        patience::begin_call(Some(Arc::new(move || clock.now().mono >= until)));
        drop(call.await);
    });
    cluster.peers[at].serve(&cluster.scheduler, call);
}

#[test]
fn a_client_that_waits_through_an_outage_gets_its_change() {
    let cluster = Cluster::of(3, &Setup { raft: Some(founded_by(3)), ..setup(-1, -1) });
    cluster.run(30);
    cluster.net.partition(&[&[cluster.id(0), cluster.id(1)], &[cluster.id(2)]]);
    cluster.run(10);
    let cut_off = cluster.peers[2].cluster().expect("it runs");
    let pin = Pin::new(cid(1), PinOptions { name: "patient".into(), ..PinOptions::default() });
    cluster.peers[2].serve(&cluster.scheduler, async move { drop(cut_off.pin(pin).await) });
    cluster.run(4);
    cluster.pin(0, 1);

    cluster.net.heal();
    cluster.run(60);

    assert_eq!(cluster.stored(0, 1).expect("pinned").options.name, "patient");
}

#[test]
fn an_update_that_has_timed_out_does_not_replace_a_later_pin() {
    let cluster = Cluster::of(3, &Setup { raft: Some(founded_by(3)), ..setup(-1, -1) });
    cluster.run(30);
    cluster.pin(0, 1);
    cluster.run(5);
    cluster.net.partition(&[&[cluster.id(0), cluster.id(1)], &[cluster.id(2)]]);
    cluster.run(10);
    let cut_off = cluster.peers[2].cluster().expect("it runs");
    let update =
        Pin::new(cid(2), PinOptions { pin_update: Some(cid(1)), name: "late".into(), ..PinOptions::default() });
    call_with_timeout(&cluster, 2, async move { cut_off.pin(update).await });
    cluster.run(4);
    cluster.pin(0, 2);
    let later = cluster.stored(0, 2);

    cluster.net.partition(&[&[0, 1, 2].map(|at| cluster.id(at))]);
    cluster.run(60);

    assert_eq!(cluster.stored(0, 2), later);
}

#[test]
fn a_setting_that_has_timed_out_does_not_replace_a_later_one() {
    let cluster = Cluster::of(3, &Setup { raft: Some(founded_by(3)), ..setup(-1, -1) });
    let set = |at: usize, value: &'static str| {
        let peer = cluster.peers[at].cluster().expect("it runs");
        let change = [("trash_retention".to_owned(), value.into())].into();
        call_with_timeout(&cluster, at, async move { peer.change_settings(change).await });
        cluster.run(3);
    };
    let stored =
        || cluster.peers[0].consensus().state().records(cluster_component::config::Settings::PREFIX).expect("read");
    cluster.run(30);
    cluster.net.partition(&[&[cluster.id(0), cluster.id(1)], &[cluster.id(2)]]);
    cluster.run(10);
    set(2, "1h");
    set(0, "99h");
    let later = stored();

    cluster.net.partition(&[&[0, 1, 2].map(|at| cluster.id(at))]);
    cluster.run(60);

    assert_eq!((later.len(), stored()), (1, later));
}
