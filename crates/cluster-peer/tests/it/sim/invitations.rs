//! Trust by invitation, and its end, also under partitions.

use super::Kind;
use super::cluster::Cluster;
use super::oracle::Rules;
use super::peer::{Peer, Setup, name_of, setup};
use cluster_component::component::{Accounts as _, Invitations as _, Members as _, Pins as _, Reports as _};
use cluster_testkit::Scheduler;
use cluster_types::account::HAS_USERS;
use cluster_types::{PeerId, Pin};
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;

/// The invitations and removals in a simulated world, of a machine that never starts.
#[derive(Default)]
pub(super) struct Guests {
    calls: usize,
    /// The peers that have acknowledged the removal of its trust.
    removed_at: Arc<Mutex<Vec<usize>>>,
}

const GUEST: usize = 9;

fn has_record(peer: &Peer, kind: &str) -> bool {
    peer.consensus().state().record(&format!("trust/{kind}/{}", name_of(GUEST))).is_ok_and(|record| record.is_some())
}

impl Guests {
    pub(super) fn call(&mut self, scheduler: &Scheduler, peers: &[Peer], at: usize) {
        let Some(cluster) = peers[at].cluster() else { return };
        self.calls += 1;
        let removes = self.calls.is_multiple_of(2) && has_record(&peers[at], "given");
        let removed_at = Arc::clone(&self.removed_at);
        let guest = name_of(GUEST);
        scheduler.note(|| format!("peer {at} {} a guest", if removes { "removes" } else { "invites" }));
        peers[at].serve(scheduler, async move {
            if !removes {
                drop((
                    cluster.invite(guest, Duration::from_secs(60)).await,
                    cluster.admit(guest, guest, Vec::new()).await,
                ));
            } else if cluster.peer_remove(guest).await.is_ok() {
                removed_at.lock().push(at);
            }
        });
    }

    /// All members agree on its trust, and none has any after a removal. A follower learns nothing.
    pub(super) fn check(&self, rules: Rules, peers: &[Peer]) -> Result<(), String> {
        let (followers, members): (Vec<_>, Vec<_>) =
            peers.iter().filter(|peer| peer.is_up()).partition(|peer| peer.setup.follows);
        let trusts = |peer: &&Peer| match rules.kind {
            Kind::Crdt => peer.consensus().trusts(&name_of(GUEST)),
            Kind::Raft => !has_record(peer, "ended"),
        };
        let trust = Vec::from_iter(members.iter().map(trusts));
        let is_removed = self.removed_at.lock().iter().any(|at| rules.lost != Some(*at));
        if trust.iter().any(|it| *it != trust[0] || *it && is_removed)
            || followers.iter().any(|peer| has_record(peer, "given"))
        {
            return Err(format!("the trust in the guest is {trust:?} after removals at {:?}", self.removed_at.lock()));
        }
        Ok(())
    }
}

/// Four peers whose files trust only the first two.
fn strict(seed: u64) -> Cluster {
    let trusted = [0, 1].map(|number| name_of(number).to_string()).into();
    Cluster::from_seed(seed, vec![Setup { trusted, ..setup(-1, -1) }; 4])
}

fn invite(cluster: &Cluster, at: usize) -> PeerId {
    let guest = PeerId::random();
    cluster.ask(at, |c| async move { c.invite(guest, Duration::from_secs(600)).await }).expect("invited");
    guest
}

fn admits(cluster: &Cluster, at: usize, guest: PeerId, number: usize) -> bool {
    cluster.ask(at, |c| async move { c.admit(guest, name_of(number), Vec::new()).await }) == Ok(true)
}

fn trust_in(cluster: &Cluster, number: usize) -> [bool; 2] {
    [0, 1].map(|at| cluster.peers[at].consensus().trusts(&name_of(number)))
}

#[test]
fn an_invitation_admits_one_peer_at_its_maker_and_in_time() {
    let cluster = strict(1);
    let [used, late] = [(); 2].map(|()| invite(&cluster, 0));

    assert_eq!([(1, 2), (0, 2), (0, 3)].map(|(at, number)| admits(&cluster, at, used, number)), [false, true, false]);

    assert_eq!([2, 3].map(|number| trust_in(&cluster, number)), [[true; 2], [false; 2]]);
    [2, 3].into_iter().for_each(|number| drop(cluster.pin(number, number as u8)));
    cluster.run(600);
    assert!(!admits(&cluster, 0, late, 3));
    assert_eq!([2, 3].map(|item| cluster.stored(1, item).is_some()), [true, false]);
}

#[test]
fn an_invitation_without_a_login_ends_with_the_first_user() {
    let cluster = strict(1);
    let guest = invite(&cluster, 0);

    cluster.ask(0, |c| async move { c.edit_records(vec![(HAS_USERS.into(), Some(vec![1]))]).await }).expect("logged");

    assert!(!admits(&cluster, 0, guest, 2));
}

#[test]
fn a_peer_that_is_removed_hands_over_its_last_pin_and_cannot_return() {
    for at in [0, 2] {
        let cluster = strict(1);
        assert!(admits(&cluster, 0, invite(&cluster, 0), 2));
        cluster.run(120);

        cluster.pin(2, 1);
        cluster.ask(at, |c| async move { c.peer_remove(name_of(2)).await }).expect("removed");
        cluster.run(300);

        assert_eq!((trust_in(&cluster, 2), cluster.stored(1, 1).is_some()), ([false; 2], true));
        assert!(!admits(&cluster, 1, invite(&cluster, 1), 2));
        assert!(cluster.ask(1, |c| async move { c.peer_add(name_of(2)).await }).is_err());
    }
}

/// A member that does not answer makes each step of the removal wait.
#[test]
fn a_removal_ends_the_trust_also_if_the_peer_that_makes_it_is_lost_meanwhile() {
    for at in [0, 2] {
        let mut cluster = strict(1);
        assert!([2, 3].into_iter().all(|number| admits(&cluster, 0, invite(&cluster, 0), number)));
        cluster.run(120);
        cluster.net.mute(&name_of(3));
        if at != 2 {
            cluster.crash(2);
        }

        let main = cluster.peers[at].cluster().expect("it runs");
        cluster.peers[at].serve(&cluster.scheduler, async move { drop(main.peer_remove(name_of(2)).await) });
        let has_left = |_: &u32| {
            cluster.run(1);
            cluster.peers[1].consensus().has_left(&name_of(2))
        };
        assert!((0..600).find(has_left).is_some(), "{at}");
        cluster.crash(at);
        cluster.run(120);

        assert!(!cluster.peers[1].consensus().trusts(&name_of(2)), "{at}");
    }
}

#[test]
fn sim_no_merge_and_no_restart_undoes_the_end_of_trust() {
    for seed in 0..8 {
        let mut cluster = strict(seed);
        assert!([2, 3].into_iter().all(|number| admits(&cluster, 0, invite(&cluster, 0), number)));
        cluster.run(120);
        cluster.net.partition(&[&[name_of(0), name_of(3)], &[name_of(1), name_of(2)]]);
        cluster.run(seed * 10);

        cluster.ask(0, |c| async move { c.peer_remove(name_of(2)).await }).expect("removed");
        assert!(admits(&cluster, 1, invite(&cluster, 1), 2), "seed {seed}");
        cluster.net.heal();
        cluster.run(200);
        cluster.crash(1);
        cluster.change(1, Peer::start);

        assert_eq!([2, 3].map(|number| trust_in(&cluster, number)), [[false; 2], [true; 2]], "seed {seed}");
        assert!(cluster.is_removed(2), "seed {seed}");
    }
}

/// Whether a peer takes a pin from a client that an API has admitted.
fn takes_pin(cluster: &Cluster, at: usize) -> bool {
    cluster.ask(at, |c| async move {
        c.await_records(Vec::new()).await;
        c.pin(Pin::new(super::cluster::cid(1), Default::default())).await.is_ok()
    })
}

#[test]
fn a_peer_that_was_removed_while_it_was_down_takes_no_pin_after_its_start() {
    let mut cluster = strict(1);
    assert!(admits(&cluster, 0, invite(&cluster, 0), 2));
    cluster.run(60);
    cluster.crash(2);
    cluster.ask(0, |c| async move { c.peer_remove(name_of(2)).await }).expect("removed");

    cluster.change(2, Peer::start);

    assert!(!takes_pin(&cluster, 2));
}

#[test]
fn a_peer_that_has_found_a_cluster_with_users_is_closed_until_that_trusts_it() {
    let cluster = strict(1);
    cluster.ask(0, |c| async move { c.edit_records(vec![(HAS_USERS.into(), Some(vec![1]))]).await }).expect("logged");

    assert!(cluster.ask(2, |c| async move { c.await_records(Vec::new()).await }).has_users && !takes_pin(&cluster, 2));

    assert!(admits(&cluster, 0, invite(&cluster, 0), 2));
    cluster.run(10);
    assert!(takes_pin(&cluster, 2));
}

#[test]
fn a_member_that_has_missed_a_removal_takes_nothing_from_that_peer_if_it_starts_next_to_another() {
    for seed in 0..10 {
        let mut cluster = strict(seed);
        assert!(admits(&cluster, 0, invite(&cluster, 0), 2));
        cluster.run(120);
        cluster.crash(2);
        cluster.net.partition(&[&[name_of(0)], &[name_of(1)]]);
        cluster.run(120);
        cluster.ask(1, |c| async move { c.peer_remove(name_of(0)).await }).expect("removed");
        cluster.pin(0, 1);
        let record = || vec![("eve".into(), Some(vec![1]))];
        cluster.ask(0, move |c| async move { c.edit_records(record()).await }).expect("logged");

        cluster.net.heal();
        cluster.change(2, Peer::start);
        cluster.run(300);

        for at in [1, 2] {
            let records = cluster.ask(at, |c| async move { c.records("eve".into()).await }).expect("read");
            assert_eq!((cluster.stored(at, 1), records.len()), (None, 0), "seed {seed}, peer {at}");
        }
    }
}

#[test]
fn a_member_that_starts_next_to_two_that_have_removed_each_other_follows_neither_until_one_stops() {
    let mut cluster = strict(1);
    assert!(admits(&cluster, 0, invite(&cluster, 0), 2) && admits(&cluster, 1, invite(&cluster, 1), 2));
    cluster.run(120);
    cluster.crash(2);
    cluster.net.partition(&[&[name_of(0)], &[name_of(1)]]);
    cluster.run(120);
    for (at, other) in [(0, 1), (1, 0)] {
        cluster.ask(at, move |c| async move { c.peer_remove(name_of(other)).await }).expect("removed");
        cluster.pin(at, at as u8);
    }
    let state = |cluster: &Cluster| {
        let standing = cluster.ask(2, |c| async move { c.await_records(Vec::new()).await });
        (standing.is_cut_off(), [0, 1].map(|item| cluster.stored(2, item).is_some()))
    };

    cluster.net.heal();
    cluster.change(2, Peer::start);
    cluster.run(60);
    assert_eq!(state(&cluster), (true, [false, false]));

    [0, 2].into_iter().for_each(|number| cluster.crash(number));
    cluster.change(2, Peer::start);
    cluster.run(120);
    assert_eq!(state(&cluster), (false, [false, true]));
}

#[test]
fn a_removed_peer_evicts_no_member_that_starts_next_to_it() {
    for seed in 0..10 {
        let mut cluster = strict(seed);
        assert!(admits(&cluster, 0, invite(&cluster, 0), 2) && admits(&cluster, 1, invite(&cluster, 1), 2));
        cluster.run(120);
        cluster.crash(2);
        cluster.net.partition(&[&[name_of(0)], &[name_of(1)]]);
        cluster.run(120);
        for (at, other) in [(1, 0), (0, 2)] {
            cluster.ask(at, move |c| async move { c.peer_remove(name_of(other)).await }).expect("removed");
        }

        cluster.net.heal();
        cluster.change(2, Peer::start);
        let standing = cluster.ask(2, |c| async move { c.await_records(Vec::new()).await });
        cluster.run(120);

        let has_left = [1, 2].map(|at| cluster.peers[at].consensus().has_left(&name_of(2)));
        assert_eq!((standing.is_expelled, has_left), (false, [false; 2]), "seed {seed}");
        assert!(takes_pin(&cluster, 2), "seed {seed}");
    }
}

#[test]
fn a_follower_passes_on_no_change_of_a_removed_peer() {
    let trusting = |number| Setup { trusted: vec![name_of(number).to_string()], ..setup(-1, -1) };
    let cluster = Cluster::from_seed(1, vec![trusting(0), trusting(0), Setup { follows: true, ..trusting(0) }]);
    assert!([1, 2].into_iter().all(|number| admits(&cluster, 0, invite(&cluster, 0), number)));
    cluster.pin(0, 1);
    cluster.run(120);
    cluster.net.partition(&[&[name_of(0)], &[name_of(1), name_of(2)]]);
    cluster.ask(1, |c| async move { c.peer_remove(name_of(0)).await }).expect("removed");
    cluster.ask(0, |c| async move { c.unpin(&super::cluster::cid(1)).await }).expect("unpinned");

    cluster.net.partition(&[&[name_of(0), name_of(2)], &[name_of(1)]]);
    cluster.run(120);
    cluster.net.heal();
    cluster.run(300);

    assert_eq!([1, 2].map(|at| cluster.stored(at, 1).is_some()), [true, false]);
}

#[test]
fn only_a_member_that_knows_no_other_takes_its_pinset_from_a_follower() {
    for has_other in [false, true] {
        let follower = Setup { follows: true, ..setup(-1, -1) };
        let mut cluster =
            Cluster::with([setup(-1, -1), follower].into_iter().chain(has_other.then(|| setup(-1, -1))).collect());
        cluster.pin(0, 1);
        cluster.run(120);
        (2..cluster.peers.len()).for_each(|other| cluster.crash(other));

        cluster.change(0, Peer::stop);
        cluster.change(0, |peer, ground| peer.import(&[], &[], ground));
        cluster.change(0, Peer::start);
        cluster.run(300);

        assert_eq!(cluster.stored(0, 1).is_some(), !has_other);
    }
}

#[test]
fn a_follower_learns_that_the_members_have_users() {
    let cluster = Cluster::with(vec![setup(-1, -1), Setup { follows: true, ..setup(-1, -1) }]);
    let has_users = || cluster.ask(1, |c| async move { c.await_records(Vec::new()).await }).has_users;
    assert!(!has_users());

    cluster.ask(0, |c| async move { c.edit_records(vec![(HAS_USERS.into(), Some(vec![1]))]).await }).expect("logged");
    cluster.run(10);

    assert!(has_users());
}

#[test]
fn a_member_that_becomes_a_follower_shows_no_users() {
    let mut cluster = Cluster::of(1, &setup(-1, -1));
    let records = [HAS_USERS, "user/bob/password", "token/1"].map(|key| (key.to_owned(), Some(vec![1])));
    cluster.ask(0, |c| async move { c.edit_records(records.into()).await }).expect("logged");

    cluster.change(0, Peer::stop);
    cluster.peers[0].setup.follows = true;
    cluster.change(0, Peer::start);

    let shown =
        |prefix: &'static str| cluster.ask(0, |c| async move { c.records(prefix.into()).await }).expect("read").len();
    assert_eq!([HAS_USERS, "user/", "token/"].map(shown), [1, 0, 0]);
}

#[test]
fn a_peer_that_most_members_do_not_trust_takes_no_pin_but_is_ready() {
    let cluster = strict(1);

    assert!(!takes_pin(&cluster, 2));
    assert_eq!(cluster.ask(2, |c| async move { c.check_serving().await }), Ok(()));
    assert!(takes_pin(&cluster, 0));
}

#[test]
fn a_peer_that_reaches_only_a_member_whose_invitation_it_has_missed_doubts_its_records() {
    let mut cluster = strict(1);
    let lacks_records =
        |cluster: &Cluster| cluster.ask(1, |c| async move { c.await_records(Vec::new()).await }).lacks_records;
    cluster.ask(0, |c| async move { c.edit_records(vec![(HAS_USERS.into(), Some(vec![1]))]).await }).expect("logged");
    cluster.run(60);
    cluster.crash(1);
    assert!(admits(&cluster, 0, invite(&cluster, 0), 2));
    cluster.run(120);
    cluster.crash(0);

    cluster.change(1, Peer::start);
    assert!(lacks_records(&cluster));

    cluster.change(0, Peer::start);
    cluster.run(30);
    assert!(!lacks_records(&cluster));
}

#[test]
fn a_removed_peer_that_reaches_only_its_successor_takes_no_pin() {
    let mut cluster = strict(1);
    assert!(admits(&cluster, 0, invite(&cluster, 0), 2));
    cluster.run(60);
    cluster.crash(2);
    assert!(admits(&cluster, 0, invite(&cluster, 0), 3));
    cluster.ask(0, |c| async move { c.peer_remove(name_of(2)).await }).expect("removed");
    cluster.run(60);
    (0..2).for_each(|number| cluster.crash(number));

    cluster.change(2, Peer::start);

    assert!(!takes_pin(&cluster, 2));
}

#[test]
fn two_removed_peers_do_not_vouch_for_each_other_against_their_successor() {
    let mut cluster = strict(1);
    assert!([1, 2].into_iter().all(|number| admits(&cluster, 0, invite(&cluster, 0), number)));
    cluster.run(60);
    (1..3).for_each(|number| cluster.crash(number));
    assert!(admits(&cluster, 0, invite(&cluster, 0), 3));
    for number in [1, 2] {
        cluster.ask(0, move |c| async move { c.peer_remove(name_of(number)).await }).expect("removed");
    }
    cluster.run(60);
    cluster.crash(0);

    (1..3).for_each(|number| cluster.change(number, Peer::start));
    cluster.run(10);

    assert!(!takes_pin(&cluster, 2));
}

#[test]
fn a_running_peer_is_cut_off_while_it_reaches_only_a_later_member() {
    let mut cluster = strict(1);
    let is_cut_off =
        |cluster: &Cluster| cluster.ask(2, |c| async move { c.await_records(Vec::new()).await }).is_cut_off();
    assert!(admits(&cluster, 0, invite(&cluster, 0), 2));
    cluster.run(60);
    assert!(!is_cut_off(&cluster));
    cluster.net.partition(&[&[name_of(0), name_of(1), name_of(3)], &[name_of(2)]]);
    assert!(admits(&cluster, 0, invite(&cluster, 0), 3));
    cluster.run(60);

    (0..2).for_each(|number| cluster.crash(number));
    cluster.net.heal();
    cluster.run(60);
    assert!(is_cut_off(&cluster));

    cluster.change(0, Peer::start);
    cluster.run(60);
    assert!(!is_cut_off(&cluster));
}

#[test]
fn a_peer_whose_invitation_was_lost_with_its_maker_takes_no_pin_until_it_is_invited_again() {
    let mut cluster = strict(1);
    assert!(admits(&cluster, 0, invite(&cluster, 0), 2));
    cluster.run(60);
    (0..2).for_each(|number| cluster.crash(number));
    assert!(admits(&cluster, 2, invite(&cluster, 2), 3));
    cluster.crash(3);
    cluster.change(3, Peer::start);
    cluster.run(60);
    assert!(takes_pin(&cluster, 3));

    cluster.crash(2);
    (0..2).for_each(|number| cluster.change(number, Peer::start));
    cluster.run(60);
    assert!(!takes_pin(&cluster, 3));

    assert!(admits(&cluster, 0, invite(&cluster, 0), 3));
    cluster.run(60);
    assert!(takes_pin(&cluster, 3) && cluster.stored(0, 1).is_some());
}

#[test]
fn a_stranger_with_users_of_its_own_does_not_make_a_peer_doubt_its_records() {
    let mut cluster = strict(1);
    let add_user = |cluster: &Cluster, at| {
        cluster
            .ask(at, |c| async move { c.edit_records(vec![(HAS_USERS.into(), Some(vec![1]))]).await })
            .expect("logged")
    };
    add_user(&cluster, 2);
    add_user(&cluster, 0);
    cluster.run(60);
    cluster.crash(1);
    cluster.crash(0);

    cluster.change(1, Peer::start);

    assert!(!cluster.ask(1, |c| async move { c.await_records(Vec::new()).await }).lacks_records);
}

#[test]
fn a_new_peer_knows_a_member_that_was_down_when_it_joined() {
    let mut cluster = Cluster::of(2, &setup(-1, -1));
    cluster.run(60);
    cluster.crash(1);
    cluster.run(120);

    cluster.add_peer(setup(-1, -1));
    cluster.run(60);

    let edit = vec![(HAS_USERS.into(), Some(vec![1]))];
    assert_eq!(cluster.ask(2, |c| async move { c.edit_records(edit).await }), Ok(vec![cluster.id(1)]));
}

#[test]
fn a_removal_ends_the_trust_also_if_its_peer_has_lost_the_records() {
    let mut cluster = strict(1);
    assert!(admits(&cluster, 0, invite(&cluster, 0), 2));
    cluster.pin(0, 1);
    cluster.run(60);
    [0, 2, 3].into_iter().for_each(|number| cluster.crash(number));
    cluster.change(1, |peer, ground| peer.crash(ground, true));
    cluster.change(1, Peer::start);
    cluster.run(60);

    cluster.ask(1, |c| async move { c.peer_remove(name_of(2)).await }).expect("removed");
    cluster.change(0, Peer::start);
    cluster.run(300);

    assert_eq!(trust_in(&cluster, 2), [false; 2]);
}

#[test]
fn members_that_have_lost_their_records_do_not_cut_off_the_one_that_has_them() {
    let trusted = vec![name_of(0).to_string()];
    let mut cluster = Cluster::with(vec![Setup { trusted, ..setup(-1, -1) }; 3]);
    assert!([1, 2].into_iter().all(|number| admits(&cluster, 0, invite(&cluster, 0), number)));
    cluster.pin(0, 1);
    cluster.run(60);
    cluster.crash(2);
    (0..2).for_each(|number| cluster.change(number, |peer, ground| peer.crash(ground, true)));

    (0..3).for_each(|number| cluster.change(number, Peer::start));
    cluster.run(60);

    assert!(!cluster.ask(2, |c| async move { c.await_records(Vec::new()).await }).is_cut_off());
}
