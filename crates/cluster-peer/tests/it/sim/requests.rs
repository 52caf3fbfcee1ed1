//! Several owners want one CID, with raft and with crdt.

use super::cluster::{Cluster, cid, copies};
use super::peer::{CONFIGURED_USER, Setup, setup};
use super::raft::founded_by;
use cluster_component::component::Pins as _;
use cluster_component::errors::ClusterError;
use cluster_component::rpc::Caller;
use cluster_types::access::Actor;
use cluster_types::follow::Followed;
use cluster_types::pin_change::PinChange;
use cluster_types::{Edit, Owner, Pin, PinOptions, Purpose};
use futures::future::try_join_all;
use std::sync::Arc;

const PATH: &str = "/ipns/example.test";

fn clusters() -> impl Iterator<Item = Cluster> {
    [Some(founded_by(3)), None].into_iter().map(|raft| {
        println!("raft: {}", raft.is_some());
        Cluster::of(3, &Setup { raft, repins: false, ..setup(1, 1) })
    })
}

impl Cluster {
    fn request(&self, owner: Owner, item: u8, options: PinOptions) -> Result<Pin, ClusterError> {
        let purpose = if owner.is_user() { Purpose::Pin } else { Purpose::Upload };
        self.ask(0, move |c| async move { c.request(owner, Pin::new(cid(item), options), purpose).await })
    }

    fn edit(&self, edits: Vec<Edit>) {
        let consensus = self.peers[0].consensus();
        self.ask(0, |_| async move { consensus.log_edits(edits).await }).expect("logged");
    }

    /// How many daemons have a CID after this time.
    fn copies_after(&self, secs: u64, item: u8) -> usize {
        self.run(secs);
        self.peers.iter().filter(|peer| peer.daemon.holds(&cid(item)).is_some()).count()
    }

    fn publish(&self, item: u8) {
        self.peers[0].daemon.world().paths.insert(PATH.into(), cid(item));
    }

    /// Follows the name with two copies, from CID 1.
    fn follow(&self) {
        let mut options = copies(2);
        self.publish(1);
        Followed::default().set(&mut options, PATH);
        self.ask(0, |c| async move { c.pin_path(PATH, options).await }).expect("pinned");
    }
}

#[test]
fn a_member_keeps_the_contract_for_edits() {
    for cluster in clusters() {
        let consensus = cluster.peers[1].consensus();
        cluster.ask(1, |_| async move { cluster_testkit::contract::consensus::run_edits(&*consensus).await });
        let consensus = cluster.peers[2].consensus();
        cluster.ask(2, |_| async move { cluster_testkit::contract::consensus::run_decisions(&*consensus).await });
    }
}

#[test]
fn an_upload_with_the_default_copies_keeps_the_holders_up_to_the_maximum() {
    for cluster in clusters() {
        cluster.request(Owner::SHARED, 1, PinOptions { replication_factor_min: 1, ..copies(3) }).expect("pinned");
        assert_eq!(cluster.copies_after(10, 1), 3);

        let again = Pin { allocations: vec![cluster.id(0)], ..Pin::new(cid(1), PinOptions::default()) };
        cluster.ask(0, |c| async move { c.request(Owner::SHARED, again, Purpose::Upload).await }).expect("pinned");

        assert_eq!(cluster.copies_after(120, 1), 3);
    }
}

#[test]
fn each_request_expires_by_itself_and_the_copies_follow() {
    for cluster in clusters() {
        for (user, count, secs) in [("ann", 1, 120), ("ben", -1, 20), ("cy", 2, 70)] {
            let options = PinOptions { expire_at: cluster.expiring_in(secs).expire_at, ..copies(count) };
            cluster.request(Owner::uploader(user), 1, options).expect("pinned");
        }

        assert_eq!([10, 50, 50, 50].map(|secs| cluster.copies_after(secs, 1)), [3, 2, 1, 0]);
    }
}

#[test]
fn an_upload_neither_shortens_the_life_of_a_pin_nor_lowers_its_copies() {
    for cluster in clusters() {
        let options =
            PinOptions { name: "kept".into(), metadata: Some([("k".into(), "v".into())].into()), ..copies(3) };
        let (ann, ben) = (Owner::uploader("ann"), Owner::uploader("ben"));
        for (item, (first, second)) in (1..).zip([(&Owner::SHARED, &Owner::SHARED), (&ann, &ann), (&ben, &ann)]) {
            cluster.request(first.clone(), item, options.clone()).expect("pinned");
            let before = cluster.stored(0, item).expect("pinned").options;

            cluster.request(second.clone(), item, cluster.expiring_in(3)).expect("pinned");

            assert_eq!(cluster.stored(0, item).expect("pinned").options, before);
            assert_eq!(cluster.copies_after(30, item), 3);
        }
    }
}

#[test]
fn pinning_again_replaces_uploads_and_sets_the_copies_of_users_and_unpinning_removes_all() {
    for cluster in clusters() {
        for owner in [Owner::uploader("ann"), Owner::user(CONFIGURED_USER)] {
            cluster.request(owner, 1, copies(3)).expect("pinned");
        }

        cluster.ask(0, |c| async move { c.pin(Pin::new(cid(1), copies(2))).await }).expect("pinned");

        let requests = cluster.ask(0, |c| async move { c.requests(cid(1)).await }).expect("read");
        assert_eq!(Vec::from_iter(requests.by_owner.into_keys()), [Owner::SHARED, Owner::user(CONFIGURED_USER)]);
        assert_eq!(cluster.copies_after(30, 1), 2);
        cluster.ask(1, |c| async move { c.unpin(&cid(1)).await }).expect("unpinned");
        assert_eq!(cluster.copies_after(10, 1), 0);
    }
}

#[test]
fn pinning_again_leaves_the_copies_of_a_user_whose_record_has_not_arrived() {
    for cluster in clusters() {
        cluster.request(Owner::user("ben"), 1, copies(3)).expect("pinned");

        cluster.ask(0, |c| async move { c.pin(Pin::new(cid(1), copies(1))).await }).expect("pinned");

        assert_eq!(cluster.copies_after(30, 1), 3);
    }
}

#[test]
fn neither_a_repeated_upload_nor_an_update_takes_the_name_of_another_owner() {
    for cluster in clusters() {
        let site = (Owner::uploader("ci"), PinOptions { name: "site".into(), ..copies(1) });
        let hers = (Owner::user("ann"), PinOptions { name: "hers".into(), ..copies(3) });
        for (item, (owner, options)) in [(1, &site), (1, &hers), (1, &site), (2, &hers), (2, &site)] {
            cluster.request(owner.clone(), item, options.clone()).expect("pinned");
            cluster.run(2);
        }

        let update = Pin::new(cid(3), PinOptions { pin_update: Some(cid(2)), ..PinOptions::default() });
        let caller = Arc::new(Caller { actor: Actor::from_text("ci:"), ..Caller::default() });
        cluster.ask(0, |c| caller.scope(async move { c.pin(update).await })).expect("pinned");

        assert_eq!(cluster.copies_after(10, 3), 3);
        assert_eq!([1, 3].map(|item| cluster.stored(0, item).expect("pinned").options.name), ["site"; 2]);
    }
}

#[test]
fn a_request_needs_only_the_peers_for_its_own_copies() {
    for mut cluster in clusters() {
        let before = cluster.request(Owner::user("ann"), 1, copies(3)).expect("pinned");
        cluster.crash(2);
        cluster.run(100);

        let after = cluster.request(Owner::user("ben"), 1, copies(1)).expect("pinned");

        assert!(before.allocations.iter().all(|peer| after.allocations.contains(peer)));
    }
}

#[test]
fn a_pin_with_too_few_allocations_gets_more_even_without_repinning() {
    for cluster in clusters() {
        let pin = |item, allocations| Pin { allocations, ..Pin::new(cid(item), copies(2)) };
        cluster.edit(
            [pin(1, vec![]), pin(2, vec![cluster.id(1)])].map(|pin| Edit::Request(Owner::user("ann"), pin)).into(),
        );

        assert_eq!([1, 2].map(|item| cluster.copies_after(10, item)), [2, 2]);
        assert!(!cluster.ask(0, |c| async move { c.requests(cid(1)).await }).expect("read").is_plain());
    }
}

#[test]
fn the_requests_for_one_cid_are_limited() {
    for cluster in clusters() {
        let large = PinOptions { name: "n".repeat(500_000), ..PinOptions::default() };
        let mut results = (0..9).map(|user| cluster.request(Owner::user(&user.to_string()), 1, large.clone()));

        let refusal = results.find_map(Result::err).expect("refused").to_string();

        assert!(refusal.contains("the 8 requests for this CID"), "{refusal}");
    }
}

#[test]
fn a_followed_name_keeps_its_own_options_at_content_that_expires() {
    for cluster in clusters() {
        cluster.follow();
        cluster.request(Owner::SHARED, 2, cluster.expiring_in(100)).expect("pinned");

        cluster.publish(2);
        assert_eq!(cluster.copies_after(200, 2), 2);

        cluster.publish(3);
        cluster.run(180);
        assert_eq!([1, 2, 3].map(|item| cluster.copies_after(0, item)), [0, 0, 2]);
    }
}

#[test]
fn following_and_pinning_do_not_undo_each_other_also_with_the_pins_of_earlier_versions() {
    let ways: [fn(&Cluster); 3] =
        [|_| (), |cluster| drop(cluster.pin(0, 1)), |cluster| drop(cluster.request(Owner::SHARED, 1, copies(1)))];
    for (way, written_by) in (0..3).flat_map(|way| ["this", "both", "earlier"].map(|by| (way, by))) {
        for cluster in clusters() {
            cluster.follow();
            let whole = Edit::Request(Owner::SHARED, cluster.stored(0, 1).expect("pinned"));
            match written_by {
                "both" => cluster.edit(vec![whole]),
                "earlier" => cluster.edit(vec![whole, Edit::Withdraw(cid(1), Owner::followed(PATH))]),
                _ => {}
            }

            ways[way](&cluster);
            cluster.publish(2);

            let found = [cluster.copies_after(180, 1), cluster.copies_after(0, 2)];
            assert_eq!(found, [usize::from(way > 0), 2], "way {way}, written by {written_by}");
        }
    }
}

/// With crdt they call one peer, and with raft all of them.
#[test]
fn sim_hundreds_of_clients_that_change_one_cid_all_succeed_and_no_change_is_lost() {
    const CLIENTS: usize = 300;
    for cluster in clusters() {
        cluster.pin(0, 1);
        let peers = if cluster.peers[0].setup.raft.is_some() { &cluster.peers[..] } else { &cluster.peers[..1] };
        let peers: Vec<_> = peers.iter().filter_map(|peer| peer.cluster()).collect();
        let label = |client: usize| {
            let peer = Arc::clone(&peers[client % peers.len()]);
            let mut change = PinChange::default();
            change.metadata.insert(client.to_string(), Some("yes".into()));
            async move { peer.pin_set(cid(1), change).await }
        };

        cluster.ask(0, |_| try_join_all((0..CLIENTS).map(label))).expect("changed");

        cluster.run(1);
        assert_eq!(cluster.stored(0, 1).and_then(|pin| pin.options.metadata).map(|keys| keys.len()), Some(CLIENTS));
    }
}

/// The others can have renewed it, and it would be listed afterwards without its content.
#[test]
fn a_minority_lets_no_pin_expire() {
    let cluster = Cluster::of(5, &setup(2, 2));
    let ids: Vec<_> = (0..5).map(|number| cluster.id(number)).collect();
    let options = PinOptions { user_allocations: Some(ids[..2].to_vec()), ..cluster.expiring_in(200) };
    cluster.ask(0, |c| async move { c.pin(Pin::new(cid(1), options)).await }).expect("pinned");
    cluster.run(10);
    cluster.net.partition(&[&ids[..2], &ids[2..]]);
    let mut for_good = PinChange::default();
    for_good.expire_at = Some(cluster_types::Timestamp::ZERO);
    cluster.ask(2, |c| async move { c.pin_set(cid(1), for_good).await }).expect("changed");

    assert_eq!(cluster.copies_after(600, 1), 2);
    assert!(cluster.peers[0].failures_of("cluster-expire") > 0);
}

/// The basis of a follower is a round trip old, and that of the leader never.
#[test]
fn sim_raft_members_take_turns_at_a_cid_that_all_keep_changing() {
    let cluster = Cluster::of(3, &Setup { raft: Some(founded_by(3)), ..setup(1, 1) });
    cluster.pin(0, 1);
    let changes = Arc::new(parking_lot::Mutex::new(Vec::new()));
    let keep_changing = |number: usize| {
        let peer = cluster.peers[number].cluster().expect("it runs");
        let changes = Arc::clone(&changes);
        async move {
            for round in 0..30 {
                let mut change = PinChange::default();
                change.name = Some(format!("{number} {round}"));
                peer.pin_set(cid(1), change).await?;
                changes.lock().push(number);
            }
            Ok::<_, ClusterError>(())
        }
    };

    cluster.ask(0, |_| try_join_all((0..3).map(keep_changing))).expect("changed");

    let first = changes.lock()[..30].to_vec();
    assert!((0..3).all(|number| first.iter().filter(|by| **by == number).count() >= 3), "{first:?}");
}

#[test]
fn a_pin_has_no_more_peers_than_its_remaining_requests_allow_also_while_too_few_are_up() {
    let mut cluster = Cluster::of(3, &Setup { repins: false, ..setup(1, 1) });
    cluster.request(Owner::user("ann"), 1, copies(2)).expect("pinned");
    cluster.request(Owner::user("bob"), 1, copies(3)).expect("pinned");
    cluster.crash(1);
    cluster.crash(2);
    cluster.run(120);

    cluster
        .ask(0, |c| async move { c.withdraw(cid(1), Arc::new(|_| Ok(vec![Owner::user("bob")]))).await })
        .expect("removed");

    let allocations = cluster.stored(0, 1).expect("pinned").allocations;
    assert_eq!((allocations.len(), allocations.contains(&cluster.id(0))), (2, true));
}

#[test]
fn a_dry_run_of_an_unpin_fails_where_the_unpin_does() {
    let cluster = Cluster::with(vec![setup(-1, -1), Setup { follows: true, ..setup(-1, -1) }]);
    cluster.pin(0, 1);
    cluster.run(10);

    for (peer, item) in [(1, 1), (0, 2), (0, 1)] {
        let dry = cluster.ask(peer, move |c| async move { c.check_unpin(cid(item)).await });
        assert_eq!(dry, cluster.ask(peer, move |c| async move { c.unpin(&cid(item)).await.map(drop) }));
    }
}

#[test]
fn sim_an_import_of_several_requests_and_a_change_of_all_have_the_result_of_one_order() {
    let cluster = Cluster::of(1, &setup(-1, -1));
    let request = |user| (Owner::user(user), Pin::new(cid(1), PinOptions::default()));
    let line = cluster_types::Requests { by_owner: ["ann", "bob"].map(request).into(), allocations: Vec::new() };
    let mut change = cluster_types::pin_change::PinChange::default();
    let expiry = *change.expire_at.insert(cluster_types::Timestamp::from_unix(4_000_000_000, 0));

    let both = cluster.ask(0, |c| async move {
        futures::try_join!(c.import(line, Purpose::Verbatim), c.pin_set(cid(1), change))?;
        c.requests(cid(1)).await
    });

    let requests = both.expect("both succeed").by_owner;
    assert_eq!(Vec::from_iter(requests.values().map(|request| request.options.expire_at)), [expiry; 2]);
}

#[test]
fn sim_an_import_sets_the_other_requests_if_one_is_refused() {
    let cluster = Cluster::of(2, &setup(1, 1));
    let request = |(user, count)| (Owner::user(user), Pin::new(cid(1), super::cluster::copies(count)));
    let by_owner = [("ann", 3), ("bob", 2), ("cy", 1)].map(request).into();
    let line = cluster_types::Requests { by_owner, allocations: Vec::new() };

    let error = cluster.ask(0, |c| async move { c.import(line, Purpose::Verbatim).await }).expect_err("too few peers");

    assert!(error.to_string().contains(r#"1 of 3 requests were not restored, such as that of "user:ann""#), "{error}");
    let stored = cluster.ask(0, |c| async move { c.requests(cid(1)).await }).expect("read");
    assert_eq!(stored.allocations.len(), 2);
    assert_eq!(Vec::from_iter(stored.by_owner.into_keys()), ["bob", "cy"].map(Owner::user));
}
