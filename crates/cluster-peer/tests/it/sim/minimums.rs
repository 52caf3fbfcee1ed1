//! A request for every peer leaves the minimum of another request in force, also where the two become one.

use super::cluster::{Cluster, cid, copies};
use super::peer::{Peer, Setup, setup};
use super::raft::founded_by;
use cluster_component::component::{Copies as _, Members as _, Pins as _, Reports as _};
use cluster_component::errors::ClusterError;
use cluster_types::pin_change::PinChange;
use cluster_types::store::{Batch, Datastore as _, Table};
use cluster_types::{Condition, DrainOrder, Edit, Owner, Pin, PinOptions, Purpose};
use futures::TryStreamExt;

/// Two members, and a pin of which one owner wants so many copies, and another one a copy at every peer.
fn clusters(wanted: i32) -> impl Iterator<Item = Cluster> {
    [Some(founded_by(2)), None].into_iter().map(move |raft| {
        let cluster = Cluster::of(2, &Setup { raft, ..setup(-1, -1) });
        cluster.edit_records(vec![Edit::Request(Owner::uploader("ann"), Pin::new(cid(1), copies(wanted)))]);
        cluster.edit_records(vec![Edit::Request(Owner::user("bob"), Pin::new(cid(1), copies(-1)))]);
        cluster.run(60);
        assert!(cluster.stored(1, 1).is_some_and(|pin| pin.is_everywhere()));
        cluster
    })
}

fn verdict(cluster: &Cluster) -> (Condition, u64) {
    let health = cluster.ask(1, |c| c.health()).expect("a report");
    (health.status, health.below_minimum.pins)
}

#[test]
fn no_removal_or_drain_goes_below_it() {
    for cluster in clusters(2) {
        assert_eq!(verdict(&cluster), (Condition::Ok, 0));
        let other = cluster.id(1);

        let refusal = cluster.ask(0, move |c| async move { c.peer_remove(other).await }).expect_err("it is needed");
        cluster.ask(1, |c| async move { c.drain(Some(DrainOrder::Drain)).await }).expect("begun");
        cluster.run(120);

        assert!(refusal.to_string().contains("fewer copies than the minimum"), "{refusal}");
        let progress = cluster.ask(1, |c| async move { c.drain(None).await }).expect("an answer");
        assert!(progress.waiting.iter().any(|waiting| waiting.reason.contains("more copies")), "{progress:?}");
    }
}

#[test]
fn too_few_members_are_reported_also_after_an_upgrade_until_the_request_ends() {
    for mut cluster in clusters(3) {
        assert_eq!(verdict(&cluster), (Condition::Degraded, 1));
        let explanation = cluster.ask(1, |c| async move { c.explain(cid(1)).await }).expect("explained");
        assert_eq!(explanation.summary, "Pinned on 2 of 2 peers, below the minimum of 3.");
        let checks = cluster.ask(1, |c| c.verify(Some(cid(1))).try_concat()).expect("checked");
        assert!(checks.iter().any(|check| check.error.contains("2 of its 3 copies")), "{checks:?}");

        let mut earlier = Batch::new();
        earlier.delete(Table::Feed, [&b"f"[..], &3_u64.to_be_bytes(), &cid(1).to_bytes()].concat());
        earlier.delete(Table::Feed, &b"F"[..]);
        cluster.peers[1].store.write(earlier).expect("written");
        assert_eq!(verdict(&cluster), (Condition::Ok, 0));
        cluster.crash(1);
        cluster.change(1, Peer::start);
        cluster.run(60);
        assert_eq!(verdict(&cluster), (Condition::Degraded, 1));

        cluster.edit_records(vec![Edit::Withdraw(cid(1), Owner::uploader("ann"))]);
        cluster.run(60);
        assert_eq!(verdict(&cluster), (Condition::Ok, 0));
    }
}

#[test]
fn a_request_for_more_copies_than_members_is_refused() {
    for cluster in clusters(2) {
        let pin = |options: PinOptions| cluster.ask(0, |c| async move { c.pin(Pin::new(cid(1), options)).await });

        assert!(matches!(pin(copies(3)), Err(ClusterError::Allocation(_))));
        assert!(pin(copies(2)).is_ok());
    }
}

#[test]
fn it_stays_where_requests_become_one_until_a_client_names_the_copies() {
    for cluster in clusters(2) {
        let request = |item, options: PinOptions, purpose| {
            let pin = Pin::new(cid(item), options);
            cluster.ask(0, move |c| async move { c.request(Owner::SHARED, pin, purpose).await }).expect("requested");
            cluster.run(5);
        };
        let needed =
            |item| cluster.ask(1, move |c| async move { c.requests(cid(item)).await }).expect("read").copies_needed();

        request(2, PinOptions { pin_update: Some(cid(1)), ..PinOptions::default() }, Purpose::Pin);
        request(3, copies(2), Purpose::Upload);
        (0..2).for_each(|_| request(3, PinOptions::default(), Purpose::Upload));
        request(4, copies(2), Purpose::Pin);
        request(4, copies(-1), Purpose::Extend);
        request(5, copies(-1), Purpose::Pin);
        request(5, copies(2), Purpose::Extend);
        assert!((2..6).all(|item| cluster.stored(1, item).is_some_and(|pin| pin.is_everywhere())));
        assert_eq!([2, 3, 4, 5].map(needed), [2; 4]);

        request(2, copies(-1), Purpose::Pin);
        request(3, copies(-1), Purpose::Upload);
        let mut change = PinChange::default();
        change.replication_min = Some(-1);
        cluster.ask(0, |c| async move { c.pin_set(cid(4), change).await }).expect("changed");
        cluster.edit_records(vec![Edit::Unpin(cid(1))]);
        cluster.run(5);
        assert_eq!([2, 3, 4, 5].map(needed), [1, 1, 1, 2]);
        let other = cluster.id(1);
        assert!(cluster.ask(0, move |c| async move { c.peer_remove(other).await }).is_err());
    }
}
