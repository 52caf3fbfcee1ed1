//! Tests a follower that has no room for the pins for every peer.

use super::cluster::{Cluster, cid, copies};
use super::folders::folder_of;
use super::peer::{Setup, name_of, setup};
use super::uploads::{Uploads, root};
use cluster_component::component::{Copies, GcRoots, Members as _, Part, PartKind, Pins as _, Reports as _};
use cluster_testkit::chance::xorshift;
use cluster_types::health::Condition;
use cluster_types::trash::{Remains, TrashQuery};
use cluster_types::{AddParams, DrainOrder, Pin, PinOptions, TrackerStatus};
use futures::{StreamExt, TryStreamExt, stream};
use std::time::Duration;

/// Peer 0 is that follower. Nobody trusts it.
fn with_members(count: usize) -> Cluster {
    trusting_from(1, count)
}

fn trusting_from(first: usize, count: usize) -> Cluster {
    let member =
        Setup { trusted: (first..=count).map(|number| name_of(number).to_string()).collect(), ..setup(-1, -1) };
    let follower = Setup { follows: true, is_limited: true, ..member.clone() };
    Cluster::with([follower].into_iter().chain(vec![member; count]).collect())
}

fn has_at_follower(cluster: &Cluster, item: u8) -> bool {
    cluster.peers[0].daemon.holds(&cid(item)).is_some()
}

fn fill_follower(cluster: &Cluster) {
    cluster.run(10);
    let mut daemon = cluster.peers[0].daemon.world();
    daemon.repo.repo_size = 1_000 * daemon.repo.storage_max;
    drop(daemon);
    cluster.run(120);
}

#[test]
fn a_follower_without_room_keeps_its_copy_until_a_member_has_one() {
    let cluster = with_members(1);
    let options = PinOptions { user_allocations: Some(vec![cluster.id(0)]), ..copies(1) };
    cluster.ask(1, move |c| async move { c.pin(Pin::new(cid(1), options)).await }).expect("pinned");
    fill_follower(&cluster);
    cluster.peers[1].daemon.world().unpinnable.insert(cid(1), "it has not arrived".into());

    cluster.ask(1, |c| async move { c.pin(Pin::new(cid(1), copies(-1))).await }).expect("changed");
    cluster.run(300);
    assert!(has_at_follower(&cluster, 1));

    cluster.peers[1].daemon.world().unpinnable.clear();
    cluster.run(40 * 60);
    assert!(!has_at_follower(&cluster, 1));
}

#[test]
fn a_follower_that_leaves_a_pin_to_others_is_no_copy() {
    let cluster = with_members(1);
    cluster.pin(1, 1);
    fill_follower(&cluster);
    assert_eq!(cluster.status(1, 1).peer_map[&cluster.id(0)].status, TrackerStatus::REMOTE);

    let mut daemon = cluster.peers[1].daemon.world();
    daemon.pins.remove(&cid(1));
    daemon.unpinnable.insert(cid(1), "nobody has it".into());
    drop(daemon);
    cluster.peers[1].daemon.report(cluster_component::component::Damage::Unknown);
    cluster.run(120);

    assert_eq!(cluster.ask(1, |c| c.health()).expect("a report").status, Condition::Critical);
}

#[test]
fn a_follower_that_leaves_a_pin_to_others_holds_up_no_removal() {
    let cluster = with_members(2);
    cluster.pin(1, 1);
    fill_follower(&cluster);
    let leaving = cluster.id(2);

    cluster.ask(1, move |c| async move { c.peer_remove(leaving).await }).expect("it drains");
    cluster.run(120);

    assert!(cluster.is_removed(2));
}

#[test]
fn a_follower_that_is_cut_off_ends_no_grace() {
    let mut cluster = with_members(1);
    cluster.pin(1, 1);
    cluster.run(10);
    let can_end = |cluster: &Cluster| cluster.ask(0, |c| async move { GcRoots::update_settings(&*c).await });
    assert!(can_end(&cluster));

    cluster.crash(1);

    assert!(!can_end(&cluster));
}

#[test]
fn a_follower_keeps_the_blocks_that_a_pin_without_a_copy_reaches_through_a_member() {
    let cluster = with_members(1);
    let folder = folder_of(cid(1));
    cluster.peers[0].daemon.world().blocks.insert(cid(1), Default::default());
    cluster.peers[1].daemon.world().blocks.insert(folder.cid, folder.data.clone());
    cluster.peers[1].daemon.world().unpinnable.insert(folder.cid, "no space".into());
    let options = PinOptions { user_allocations: Some(vec![cluster.id(1)]), ..copies(1) };
    cluster.ask(1, move |c| async move { c.pin(Pin::new(folder.cid, options)).await }).expect("pinned");
    cluster.run(30);
    let kept = || cluster.ask(0, |c| c.roots().try_concat());
    assert_eq!(kept(), Ok(vec![cid(1)]));

    cluster.peers[1].daemon.world().unpinnable.clear();
    cluster.run(900);

    assert_eq!(kept(), Ok(vec![]));
}

/// Only the follower can fetch the pin for every peer, which was added at peer 1.
fn with_volunteered_copy(is_trusted: bool) -> Cluster {
    let cluster = trusting_from(usize::from(!is_trusted), 2);
    cluster.peers[2].daemon.world().unpinnable.insert(cid(1), "no space".into());
    cluster.pin(1, 1);
    cluster.run(60);
    assert!(has_at_follower(&cluster, 1));
    cluster
}

#[test]
fn the_copy_of_a_follower_ends_no_removal_while_the_other_member_is_drained_or_down() {
    for (is_down, is_trusted) in [(false, false), (true, false), (false, true), (true, true)] {
        let mut cluster = with_volunteered_copy(is_trusted);
        if is_down {
            cluster.crash(2);
        } else {
            cluster.ask(2, |c| async move { c.drain(Some(DrainOrder::Drain)).await }).expect("begun");
        }
        cluster.run(120);

        cluster.ask(1, |c| async move { c.drain(Some(DrainOrder::Drain)).await }).expect("begun");
        cluster.run(300);

        let progress = cluster.ask(1, |c| async move { c.drain(None).await }).expect("an answer");
        assert!(progress.waiting.iter().any(|waiting| waiting.example == cid(1)), "{progress:?}");
    }
}

#[test]
fn a_pin_that_only_a_follower_has_taken_lacks_a_copy_and_is_not_lost() {
    let cluster = with_volunteered_copy(false);
    let mut daemon = cluster.peers[1].daemon.world();
    daemon.pins.remove(&cid(1));
    daemon.unpinnable.insert(cid(1), "no space".into());
    drop(daemon);
    cluster.peers[1].daemon.report(cluster_component::component::Damage::Unknown);
    cluster.run(120);

    let health = cluster.ask(1, |c| c.health()).expect("a report");
    let without_copy = cluster.ask(1, |c| Copies::pins_without_copy(c).try_concat()).expect("a list");

    assert_eq!((health.status, health.below_minimum.pins), (Condition::Degraded, 1));
    let explanation = cluster.ask(1, |c| async move { c.explain(cid(1)).await }).expect("explained");
    assert!(explanation.holders == 0 && explanation.summary.ends_with("can give it up."), "{explanation:?}");
    assert_eq!(Vec::from_iter(without_copy.iter().map(|pin| pin.cid)), [cid(1)]);
}

#[test]
fn a_follower_gets_an_upload_which_fails_unless_a_member_stores_it() {
    let cluster = with_members(1);
    let add = || {
        let adder = cluster.peers[1].adder();
        cluster.ask(1, |_| async move { Uploads::default().add(adder, 1, PinOptions::default(), true).await })
    };
    cluster.peers[1].daemon.world().room_for_blocks = Some(0);
    assert!(add().is_err());

    cluster.peers[1].daemon.world().room_for_blocks = None;

    assert_eq!(add(), Ok(()));
    assert!(cluster.peers[0].daemon.world().blocks.contains_key(&root(1)));
}

#[test]
fn a_follower_that_takes_no_blocks_delays_an_upload_only_for_seconds() {
    for (chunker, shard_size) in [("size-1000000", 0), ("size-100", 0), ("size-500", 700)] {
        let cluster = with_members(1);
        cluster.peers[0].daemon.hold_blocks(true);
        let kind = PartKind::File(stream::iter([Ok(xorshift(1, 5_000).into())]).boxed());
        let parts = stream::iter([Ok(Part { path: "file".into(), kind, mode: None, mtime: None })]).boxed();
        let pin = PinOptions { shard_size, ..PinOptions::default() };
        let params = AddParams { chunker: chunker.into(), shard: shard_size > 0, pin, ..AddParams::default() };
        let adder = cluster.peers[1].adder();

        let add = async move { adder.add(Box::new(()), params, parts).try_collect::<Vec<_>>().await };
        let added = cluster.scheduler.complete(Duration::from_secs(15), add);

        assert!(matches!(added, Some(Ok(_))), "{chunker}: {added:?}");
    }
}

#[test]
fn a_follower_gets_the_list_of_shards_with_an_upload() {
    let cluster = with_members(1);
    let adder = cluster.peers[1].adder();
    let options = PinOptions { shard_size: 250, user_allocations: Some(vec![cluster.id(1)]), ..copies(1) };

    cluster.ask(1, |_| async move { Uploads::default().add(adder, 1, options, true).await }).expect("added");

    let list = cluster.ask(1, |c| async move { c.pin_get(&root(1)).await }).expect("pinned").reference;
    assert!(cluster.peers[0].daemon.world().blocks.contains_key(&list.expect("it is sharded")));
}

#[test]
fn content_that_only_a_follower_has_does_not_count_as_stored_when_its_pin_is_restored() {
    let cluster = with_members(1);
    cluster.peers[1].daemon.world().unpinnable.insert(cid(1), "no route".into());
    cluster.pin(1, 1);
    cluster.run(60);
    cluster.ask(1, |c| async move { c.unpin(&cid(1)).await }).expect("unpinned");
    cluster.run(60);
    cluster.peers[0].daemon.world().blocks.insert(cid(1), Default::default());
    let restore = |is_dry_run| {
        let removed = cluster.ask(1, |c| c.trash(TrashQuery::default()).try_concat()).expect("a list").remove(0);
        cluster.ask(1, move |c| async move { c.restore(removed, is_dry_run).await }).expect("restored").content
    };

    assert_eq!([true, false].map(restore), [Remains::Unknown; 2]);
}
