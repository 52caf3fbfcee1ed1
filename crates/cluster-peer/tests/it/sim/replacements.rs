//! Calls whose effect depends on the requests that they find, at the same moment as others. With crdt they go to one
//! peer, and with raft to two.

use super::cluster::{Cluster, cid};
use super::peer::{Setup, setup};
use super::raft::founded_by;
use cluster_component::component::{Pins as _, Replacement, Successor};
use cluster_component::errors::ClusterError;
use cluster_component::ports::sleep;
use cluster_peer::cluster::MainCluster;
use cluster_types::pin_change::{PinChange, Traits};
use cluster_types::{Cid, Owner, Pin, PinMode, PinOptions, Requests, Timestamp};
use std::sync::Arc;
use std::time::Duration;

/// Replaces all requests for a CID.
pub(super) fn moving(owner: Owner, old: Cid, new: Cid) -> Replacement {
    let choose = move |of_old: &Requests, _: &Requests| {
        let pin = Pin { cid: new, options: PinOptions::default(), ..of_old.pin().ok_or(ClusterError::NotPinned)? };
        Ok(Successor { owner: owner.clone(), pin, ends: of_old.by_owner.keys().cloned().collect() })
    };
    Replacement { old, new, choose: Arc::new(choose) }
}

/// Each cluster, with the peer of the second call.
fn clusters() -> [(Cluster, usize); 2] {
    [(None, 0), (Some(founded_by(3)), 1)].map(|(raft, other)| (Cluster::of(3, &Setup { raft, ..setup(1, 1) }), other))
}

/// Begins the second call this many milliseconds after the first.
fn overlap<A, B>(
    (cluster, other): &(Cluster, usize),
    first: impl FnOnce(Arc<MainCluster>) -> A,
    millis: u8,
    second: impl FnOnce(Arc<MainCluster>) -> B,
) -> [bool; 2]
where
    A: Future<Output = Result<Pin, ClusterError>> + Send + 'static,
    B: Future<Output = Result<Pin, ClusterError>> + Send + 'static,
{
    let clock = Arc::clone(&cluster.peers[*other].clock);
    let second = second(cluster.peers[*other].cluster().expect("it runs"));
    let late = async move {
        sleep(&*clock, Duration::from_millis(millis.into())).await;
        second.await
    };
    let (first, second) = cluster.ask(0, |c| futures::future::join(first(c), late));
    cluster.run(2);
    [first.is_ok(), second.is_ok()]
}

#[test]
fn sim_two_replacements_that_exchange_two_cids_leave_one_pinned() {
    for world in clusters() {
        for millis in 0..20 {
            let [a, b] = [2 * millis, 2 * millis + 1];
            world.0.pin(0, a);
            world.0.pin(0, b);
            let replace = |old, new| {
                move |c: Arc<MainCluster>| async move { c.replace(moving(Owner::SHARED, cid(old), cid(new))).await }
            };

            assert_eq!(overlap(&world, replace(a, b), millis, replace(b, a)), [true; 2]);

            assert_eq!([a, b].into_iter().filter_map(|item| world.0.stored(2, item)).count(), 1, "after {millis} ms");
        }
    }
}

#[test]
fn sim_two_updates_that_copy_each_other_end_with_one_name() {
    let pin = |item, name: &str, pin_update| {
        let pin = Pin::new(cid(item), PinOptions { name: name.into(), pin_update, ..PinOptions::default() });
        move |c: Arc<MainCluster>| async move { c.pin(pin).await }
    };
    for world in clusters() {
        for millis in 0..20 {
            assert_eq!(overlap(&world, pin(1, "one", None), 0, pin(2, "two", None)), [true; 2]);

            assert_eq!(overlap(&world, pin(1, "", Some(cid(2))), millis, pin(2, "", Some(cid(1)))), [true; 2]);

            let [one, two] = [1, 2].map(|item| world.0.stored(2, item).expect("pinned").options.name);
            assert_eq!(one, two, "after {millis} ms");
        }
    }
}

#[test]
fn sim_a_change_of_a_pin_that_was_found_leaves_one_that_was_made_since() {
    for (cluster, _) in clusters() {
        let expiring = |found: &Pin| {
            let mut change = PinChange::default();
            change.expire_at = Some(Timestamp::from_unix(4_102_444_800, 0));
            change.expected = Some(Traits::of(found));
            cluster.ask(0, |c| async move { c.pin_set(cid(1), change).await }).is_ok()
        };
        let found = cluster.pin(0, 1);
        let release = Pin::new(cid(1), PinOptions { name: "release".into(), ..PinOptions::default() });
        let release = cluster.ask(0, |c| async move { c.pin(release).await }).expect("pinned");

        assert_eq!([expiring(&found), expiring(&release)], [false, true]);
    }
}

#[test]
fn sim_a_removal_by_name_and_a_renaming_do_not_both_succeed() {
    for world in clusters() {
        for millis in 0..8 {
            let preview = Pin::new(cid(1), PinOptions { name: "preview".into(), ..PinOptions::default() });
            world.0.ask(0, |c| async move { c.pin(preview).await }).expect("pinned");
            world.0.run(2);
            let mut change = PinChange::default();
            change.name = Some("release".into());
            let rename = |c: Arc<MainCluster>| async move { c.pin_set(cid(1), change).await };
            let remove = |c: Arc<MainCluster>| async move { c.unpin_found(cid(1), Traits::named("preview")).await };

            let succeeded = overlap(&world, rename, millis, remove);

            let is_pinned = world.0.stored(2, 1).is_some();
            assert_eq!(succeeded, [is_pinned, !is_pinned], "after {millis} ms");
        }
    }
}

#[test]
fn sim_a_life_that_a_client_confirms_counts_against_a_concurrent_expiry() {
    let cluster = Cluster::of(2, &setup(-1, -1));
    cluster.pin(0, 1);
    cluster.run(5);
    let set = |at: usize, end| {
        let mut change = PinChange::default();
        change.expire_at = Some(end);
        let peer = cluster.peers[at].cluster().expect("it runs");
        async move { peer.pin_set(cid(1), change).await }
    };

    let both = futures::future::try_join(set(0, Timestamp::from_unix(4_102_444_800, 0)), set(1, Timestamp::ZERO));
    cluster.ask(0, |_| both).expect("changed");
    cluster.run(30);

    assert_eq!(cluster.stored(0, 1).map(|pin| pin.options.expire_at), Some(Timestamp::ZERO));
}

#[test]
fn sim_the_removal_of_a_direct_pin_never_takes_a_recursive_one() {
    for world in clusters() {
        for millis in 0..20 {
            let item = cid(millis);
            let direct = Pin::new(item, PinOptions { mode: PinMode::Direct, ..PinOptions::default() });
            world.0.ask(0, |c| async move { c.pin(direct).await }).expect("pinned");
            let pin = |c: Arc<MainCluster>| async move { c.pin(Pin::new(item, PinOptions::default())).await };

            let [is_pinned, _] = overlap(&world, pin, millis, |c| async move { c.unpin_direct(item).await });

            let mode = world.0.stored(2, millis).map(|pin| pin.options.mode);
            assert_eq!((is_pinned, mode), (true, Some(PinMode::Recursive)), "after {millis} ms");
        }
    }
}
