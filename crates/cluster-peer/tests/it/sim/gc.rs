//! What a garbage collection keeps of the pins of other peers.

mod uploads;
mod versions;

use super::cluster::Cluster;
use super::disk::SimDisk;
use super::embedded::file;
use super::peer::{Peer, Setup, setup};
use super::raft::founded_by;
use super::replacements::moving;
use cluster_component::component::{Copies as _, GcRoots as _, IpfsConnector, Members as _, Pins as _, Reports as _};
use cluster_component::errors::ClusterError;
use cluster_component::ports::{Block, Clock as _};
use cluster_component::rpc::{IPFSConnector, Target};
use cluster_peer::former;
use cluster_testkit::disk::DiskFault;
use cluster_types::copies::CopyState;
use cluster_types::store::{DatastoreExt, Table};
use cluster_types::{
    Cid, Condition, DrainOrder, DrainProgress, DrainState, Edit, Owner, Pin, PinOptions, Purpose, Timestamp,
};
use futures::{StreamExt, TryStreamExt, stream};
use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;

fn root(number: u8) -> Cid {
    file(number).last().expect("a root").cid
}

fn store(cluster: &Cluster, at: usize, blocks: Vec<Block>) {
    let node = cluster.peers[at].node.as_ref().and_then(|node| node.running.clone()).expect("it runs");
    let put = async move { node.block_put(stream::iter(blocks).map(Ok).boxed()).await };
    assert_eq!(cluster.scheduler.complete(Duration::from_secs(1), put), Some(Ok(())));
}

fn has_first_file(cluster: &Cluster, at: usize) -> Option<bool> {
    cluster.peers[at].node.as_ref()?.has(&file(0))
}

fn collect(cluster: &Cluster) {
    cluster.ask(0, |c| async move { c.repo_gc_local().await }).expect("collected");
}

#[test]
fn sim_blocks_stay_until_the_holder_of_their_pin_says_that_it_has_them() {
    let mut cluster = Cluster::of(2, &Setup { embeds: true, ..setup(1, 1) });
    let blocks = file(0);
    let has_them =
        |cluster: &Cluster| [0, 1].map(|at| cluster.peers[at].node.as_ref().and_then(|node| node.has(&blocks)));
    store(&cluster, 0, blocks.clone());

    // The holder answers, but cannot store the pin, so it does not know that it lacks anything.
    cluster.change(1, |peer, ground| peer.set_disk(Some(DiskFault::Full), ground));
    let pin = Pin { allocations: vec![cluster.id(1)], ..Pin::new(root(0), PinOptions::default()) };
    cluster.ask(0, |c| async move { c.pin(pin).await }).expect("pinned");
    cluster.run(5);
    collect(&cluster);
    assert_eq!(has_them(&cluster), [Some(true), Some(false)]);

    cluster.change(1, |peer, ground| peer.set_disk(None, ground));
    cluster.run(120);
    collect(&cluster);
    assert_eq!(has_them(&cluster), [Some(false), Some(true)]);
}

#[test]
fn sim_a_root_that_cannot_be_read_holds_up_collections_and_drains_while_its_pin_has_no_copy() {
    let cluster = Cluster::of(2, &Setup { embeds: true, ..setup(1, 1) });
    store(&cluster, 0, file(0));
    let pin = Pin { allocations: vec![cluster.id(1)], ..Pin::new(root(0), PinOptions::default()) };
    cluster.ask(0, |c| async move { c.pin(pin).await }).expect("pinned");
    cluster.run(900);
    let segments = |cluster: &Cluster, at: usize| cluster.peers[at].node.as_ref().expect("a node").segments();
    let segment = segments(&cluster, 0).pop().expect("a segment");
    let turn_bit_of_root = || {
        let mut bytes = std::fs::read(&segment).expect("read");
        let at = bytes.len() - 10;
        bytes[at] ^= 1;
        std::fs::write(&segment, bytes).expect("written");
    };
    turn_bit_of_root();
    segments(&cluster, 1).iter().for_each(|path| std::fs::remove_file(path).expect("removed"));
    cluster.run(30);

    let collected = cluster.ask(0, |c| async move { c.repo_gc_local().await });
    assert!(format!("{collected:?}").contains("the blocks below it are unknown"), "{collected:?}");
    cluster.ask(0, |c| async move { c.drain(Some(DrainOrder::Drain)).await }).expect("ordered");
    cluster.run(120);
    assert_eq!(cluster.ask(0, |c| async move { c.drain(None).await }).map(|it| it.state), Ok(DrainState::Draining));

    turn_bit_of_root();
    assert_eq!(cluster.peers[0].node.as_ref().and_then(|node| node.has(&file(0))), Some(true));
}

#[test]
fn sim_a_kept_copy_counts_again_when_its_disk_returns() {
    for restarts in [false, true] {
        let mut cluster = Cluster::of(2, &Setup { embeds: true, has_disk: true, ..setup(1, 1) });
        let change_disk = |cluster: &mut Cluster, change: fn(&mut SimDisk)| {
            change(cluster.peers[0].node.as_mut().and_then(|node| node.disk.as_mut()).expect("a disk"));
        };
        let own_state = |cluster: &Cluster| {
            let own = cluster.ask(0, |c| async move { c.status_local(&root(0)).await }).expect("a status").status;
            CopyState::of(own.status, &own.error)
        };
        store(&cluster, 0, file(0));
        let pin = Pin { allocations: vec![cluster.id(0)], ..Pin::new(root(0), PinOptions::default()) };
        cluster.ask(0, |c| async move { c.pin(pin).await }).expect("pinned");
        cluster.run(30);
        change_disk(&mut cluster, |disk| disk.unmount(Duration::ZERO));
        cluster.run(30);
        cluster.ask(0, |c| async move { c.drain(Some(DrainOrder::Drain)).await }).expect("ordered");
        cluster.run(300);
        cluster.crash(1);
        assert_eq!(own_state(&cluster), CopyState::KeptDamaged);

        if restarts {
            cluster.crash(0);
        }
        change_disk(&mut cluster, SimDisk::mount);
        if restarts {
            cluster.change(0, Peer::start);
        }
        cluster.run(300);

        assert_ne!(own_state(&cluster), CopyState::KeptDamaged, "{restarts}");
        assert_ne!(cluster.ask(0, |c| c.health()).expect("a report").status, Condition::Critical, "{restarts}");
    }
}

#[test]
fn a_collection_waits_until_the_latest_copies_of_all_members_are_on_their_disks() {
    for holder in [0, 1] {
        let cluster = Cluster::of(2, &setup(1, 1));
        let mut daemon = cluster.peers[holder].daemon.world();
        (daemon.pins_unhashed, daemon.syncs_blocks) = (true, false);
        drop(daemon);
        let pin = Pin { allocations: vec![cluster.id(holder)], ..Pin::new(root(0), PinOptions::default()) };
        cluster.ask(0, |c| async move { c.pin(pin).await }).expect("pinned");
        cluster.run(5);

        let begun = cluster.scheduler.now();
        cluster.ask(0, |c| c.roots().try_concat()).expect("listed");

        assert!((34..38).contains(&(cluster.scheduler.now() - begun).as_secs()), "{holder}");
    }
}

#[test]
fn a_failed_download_has_a_copy_read_again_that_was_confirmed_for_a_move() {
    let cluster = Cluster::of(2, &setup(1, 1));
    let cid = cluster.pin_at(0, 1, cluster.id(0)).cid;
    cluster.run(10);
    cluster.ask(0, |c| async move { c.drain(Some(DrainOrder::Drain)).await }).expect("ordered");
    cluster.run(120);
    assert!(cluster.peers[0].daemon.holds(&cid).is_none());
    cluster.peers[1].daemon.corrupt(cid);
    let reads = || cluster.peers[1].daemon.world().calls.iter().filter(|call| call.starts_with("verify")).count();
    let before = reads();

    cluster.ask(0, move |c| async move { c.doubt_copies(cid).await }).expect("asked");

    assert!(reads() > before);
}

#[test]
fn a_collection_keeps_a_moved_pin_and_the_trash_while_a_holder_searches_for_damage() {
    let cluster = Cluster::of(2, &setup(1, 1));
    let former = cluster.id(0);
    let pin = cluster.pin_at(0, 1, former);
    let removed = cluster.pin_at(0, 2, former).cid;
    cluster.run(10);
    cluster.ask(0, move |c| async move { c.unpin(&removed).await }).expect("unpinned");
    cluster.ask(0, move |c| async move { c.peer_drain(former, Some(DrainOrder::Drain)).await }).expect("draining");
    cluster.run(120);
    cluster.peers[0].daemon.world().blocks.insert(pin.cid, Default::default());
    let kept = || cluster.ask(0, |c| c.roots().try_concat()).expect("listed");
    let holder = &cluster.peers[1].daemon;
    assert_eq!(kept(), [pin.cid], "the holder lists the pin, but lacks its root");
    holder.world().blocks.insert(pin.cid, Default::default());
    assert_eq!(kept(), []);

    holder.hold_checks(pin.cid, true);
    holder.report(cluster_component::component::Damage::Untraced);
    cluster.run(1);

    assert_eq!(kept(), [pin.cid, removed]);
}

#[test]
fn sim_blocks_stay_while_the_holder_of_their_pin_is_known_to_have_damage() {
    let cluster = Cluster::of(2, &Setup { embeds: true, ..setup(1, 1) });
    store(&cluster, 0, file(0));
    let pin = Pin { allocations: vec![cluster.id(1)], ..Pin::new(root(0), PinOptions::default()) };
    cluster.ask(0, |c| async move { c.pin(pin).await }).expect("pinned");
    cluster.run(120);

    for is_damaged in [true, false] {
        let consensus = cluster.peers[0].consensus();
        let record = Edit::Record(format!("damaged/{}", cluster.id(1)), is_damaged.then(|| b"gc".to_vec()));
        cluster.ask(0, |_| async move { consensus.log_edits(vec![record]).await }).expect("logged");
        collect(&cluster);

        assert_eq!(cluster.peers[0].node.as_ref().and_then(|node| node.has(&file(0))), Some(is_damaged));
    }
}

#[test]
fn a_collection_keeps_a_pin_that_the_daemon_has_just_lost() {
    let cluster = Cluster::of(1, &setup(-1, -1));
    let [lost, _held] = [1, 2].map(|item| cluster.pin(0, item).cid);
    cluster.run(30);

    cluster.peers[0].daemon.world().pins.remove(&lost);

    assert_eq!(cluster.ask(0, |c| c.roots().try_concat()), Ok(vec![lost]));
}

/// For five minutes, the first peer has only a ping without notes from this one.
fn pass_for_earlier_build(cluster: &Cluster, number: usize) {
    let mut ping = cluster.peers[0].monitor().latest_for("ping", &cluster.id(number)).expect("a ping");
    cluster.net.mute(&cluster.id(number));
    cluster.run(1);
    ping.value = r#"{"peer_name":"earlier"}"#.into();
    ping.expire = ping.expire.saturating_add(Duration::from_secs(300));
    cluster.peers[0].monitor().log_metric(ping);
}

fn note_as_sent(cluster: &Cluster, blocks: &[Block]) {
    let sent = Vec::from_iter(blocks.iter().map(|block| Ok(Block::claimed(block.cid, block.data.clone()))));
    cluster.ask(0, |c| c.watch_sent(stream::iter(sent).boxed()).try_collect::<Vec<_>>()).expect("noted");
}

#[test]
fn a_collection_keeps_what_has_just_expired_next_to_an_earlier_build() {
    for is_earlier in [false, true] {
        let cluster = Cluster::of(2, &setup(-1, -1));
        cluster.run(20);
        if is_earlier {
            pass_for_earlier_build(&cluster, 1);
        }
        let pin = Pin::new(root(0), cluster.expiring_in(10));
        cluster.ask(0, |c| async move { c.pin(pin).await }).expect("pinned");
        let is_kept = || cluster.ask(0, |c| c.roots().try_concat()).expect("listed").contains(&root(0));

        cluster.run(150);
        assert_eq!((is_kept(), cluster.peers[0].consensus().state().is_empty()), (is_earlier, Ok(true)));
        cluster.net.heal();
        cluster.run(400);
        assert!(!is_kept());
    }
}

#[test]
fn a_collection_keeps_the_trash_while_a_member_can_have_restored_a_pin() {
    for (raft, by_majority) in [(None, true), (Some(founded_by(3)), false)] {
        let cluster = Cluster::of(3, &Setup { raft, ..setup(-1, -1) });
        let removed = cluster.pin(0, 1).cid;
        cluster.run(30);
        cluster.ask(0, move |c| async move { c.unpin(&removed).await }).expect("unpinned");
        cluster.run(5);
        let is_kept = |at| cluster.ask(at, |c| c.roots().try_concat()).expect("listed") == [removed];
        assert_eq!([1, 2].map(is_kept), [false, false]);

        cluster.net.partition(&[&[cluster.id(0), cluster.id(1)], &[cluster.id(2)]]);
        cluster.run(120);

        assert_eq!([1, 2].map(is_kept), [by_majority, true]);
    }
}

#[test]
fn sim_a_pin_that_was_renewed_behind_a_partition_has_its_content_after_a_collection() {
    let cluster = Cluster::of(3, &Setup { embeds: true, repins: false, ..setup(1, 1) });
    store(&cluster, 0, file(0));
    let pin = Pin { allocations: vec![cluster.id(0)], ..Pin::new(root(0), cluster.expiring_in(60)) };
    let renewed = Pin { options: PinOptions::default(), ..pin.clone() };
    cluster.ask(0, |c| async move { c.pin(pin).await }).expect("pinned");
    cluster.run(10);
    cluster.net.partition(&[&[cluster.id(0), cluster.id(1)], &[cluster.id(2)]]);
    cluster.ask(2, |c| async move { c.pin(renewed).await }).expect("pinned");
    cluster.run(900);

    assert_eq!(cluster.ask(0, |c| async move { c.pin_get(&root(0)).await }), Err(ClusterError::NotPinned));
    collect(&cluster);

    assert_eq!(cluster.peers[0].node.as_ref().and_then(|node| node.has(&file(0))), Some(true));
}

#[test]
fn sim_a_drain_waits_with_content_that_can_have_been_renewed_behind_a_partition() {
    let mut cluster = Cluster::of(4, &Setup { embeds: true, repins: false, ..setup(1, 1) });
    store(&cluster, 0, file(0));
    let pin = Pin { allocations: vec![cluster.id(0)], ..Pin::new(root(0), cluster.expiring_in(60)) };
    let renewed = Pin { options: PinOptions::default(), ..pin.clone() };
    cluster.ask(0, |c| async move { c.pin(pin).await }).expect("pinned");
    cluster.run(10);
    let all = [0, 1, 2, 3].map(|at| cluster.id(at));
    cluster.net.partition(&[&all[..3], &all[3..]]);
    cluster.ask(3, |c| async move { c.pin(renewed).await }).expect("pinned");
    cluster.run(300);
    let progress = |cluster: &Cluster, at| cluster.ask(at, move |c| async move { c.peer_drain(all[0], None).await });
    let names_trash = |it: &DrainProgress| it.waiting.iter().any(|why| why.reason.contains("content of the trash"));

    cluster.ask(0, |c| async move { c.drain(Some(DrainOrder::Drain)).await }).expect("ordered");
    cluster.run(60);

    let waiting = progress(&cluster, 0).expect("asked");
    assert!(waiting.state == DrainState::Draining && names_trash(&waiting), "{waiting:?}");
    cluster.change(0, Peer::stop);
    cluster.run(60);
    assert!(progress(&cluster, 1).is_ok_and(|it| names_trash(&it)));
    cluster.change(0, Peer::start);
    cluster.net.heal();
    cluster.run(180);
    assert_eq!(progress(&cluster, 0).map(|it| it.state), Ok(DrainState::Drained));
    assert!(cluster.peers[1..].iter().any(|peer| peer.node.as_ref().and_then(|node| node.has(&file(0))) == Some(true)));
}

#[test]
fn a_drained_peer_drains_again_while_it_has_the_only_blocks_of_a_new_pin() {
    let mut cluster = Cluster::of(2, &Setup { embeds: true, ..setup(1, 1) });
    let state = |cluster: &Cluster| cluster.ask(0, |c| async move { c.drain(None).await }).expect("asked").state;
    store(&cluster, 0, file(0));
    cluster.ask(0, |c| async move { c.drain(Some(DrainOrder::Drain)).await }).expect("ordered");
    cluster.run(120);
    assert_eq!(state(&cluster), DrainState::Drained);
    cluster.change(1, |peer, ground| peer.set_disk(Some(DiskFault::Full), ground));

    cluster.ask(0, |c| async move { c.pin(Pin::new(root(0), PinOptions::default())).await }).expect("pinned");
    cluster.run(30);

    let progress = cluster.ask(0, |c| async move { c.drain(None).await }).expect("asked");
    assert!(
        progress.state == DrainState::Draining && progress.waiting.iter().any(|why| why.example == root(0)),
        "{progress:?}"
    );
}

#[test]
fn a_copy_without_a_row_is_not_given_up_for_a_damaged_one() {
    let cluster = Cluster::of(2, &setup(1, 1));
    let cid = cluster.pin_at(0, 1, cluster.id(1)).cid;
    cluster.run(30);
    let [former, holder] = [0, 1].map(|number| &cluster.peers[number].daemon);
    let pinned = holder.holds(&cid).expect("pinned");
    former.world().pins.insert(cid, pinned);
    holder.corrupt(cid);
    holder.world().unpinnable.insert(cid, "no space left".into());

    assert!(!drains(&cluster) && former.holds(&cid).is_some());
    holder.world().unpinnable.clear();
    cluster.run(3_600);

    assert!(drains(&cluster), "{:?}", cluster.ask(0, |c| async move { c.drain(None).await }));
    assert_eq!((holder.read(cid), holder.holds(&cid), former.holds(&cid)), (true, Some(pinned), None));
}

#[test]
fn a_pin_at_the_daemon_that_nobody_checks_is_no_copy() {
    let cluster = Cluster::of(2, &setup(1, 1));
    let cid = cluster.pin_at(0, 1, cluster.id(1)).cid;
    cluster.run(30);
    let [former, holder] = [0, 1].map(|number| &cluster.peers[number].daemon);
    let pinned = holder.holds(&cid).expect("pinned");
    holder.world().unpinnable.insert(cid, "no space left".into());
    holder.wipe();
    cluster.run(900);
    let health = || cluster.ask(0, |c| c.health()).expect("a report").status;
    assert_eq!(health(), Condition::Critical);

    former.world().pins.insert(cid, pinned);

    assert_eq!(health(), Condition::Critical);
}

#[test]
fn a_drain_reports_the_pins_of_the_daemon_that_the_pinset_lacks() {
    let cluster = Cluster::of(2, &setup(-1, -1));
    let listed = cluster.pin(0, 1).cid;
    cluster.run(30);
    let pinned = cluster.peers[0].daemon.world().pins[&listed];
    cluster.peers[0].daemon.world().pins.insert(root(0), pinned);

    cluster.ask(0, |c| async move { c.drain(Some(DrainOrder::Drain)).await }).expect("ordered");
    cluster.run(60);

    let progress = cluster.ask(0, |c| async move { c.drain(None).await }).expect("asked");
    assert_eq!((progress.state, progress.only_copies), (DrainState::Drained, 1));
}

#[test]
fn a_lost_pinset_is_not_back_while_a_member_is_down() {
    let mut cluster = Cluster::of(3, &setup(-1, -1));
    let lost_at = cluster.pin(0, 1).timestamp.saturating_add(Duration::from_secs(10));
    cluster.run(30);
    let is_back = |cluster: &Cluster| cluster.ask(0, move |c| async move { c.has_pinset_from(lost_at).await });
    assert_eq!(is_back(&cluster), Ok(true));

    cluster.crash(2);

    assert_eq!(is_back(&cluster), Ok(false));
}

#[test]
fn sim_a_peer_forgets_an_unpinned_copy_also_without_a_collection() {
    let cluster = Cluster::of(1, &setup(-1, -1));
    let removed = root(0);
    cluster.ask(0, move |c| async move { c.pin(Pin::new(removed, PinOptions::default())).await }).expect("pinned");
    cluster.run(30);
    cluster.ask(0, move |c| async move { c.unpin(&removed).await }).expect("unpinned");
    let marks_after = |secs| {
        cluster.run(secs);
        cluster_core::tracker::ended::page(&*cluster.peers[0].store, None, 9).expect("read").len()
    };

    assert_eq!([3_000, 3_000].map(marks_after), [1, 0]);
}

#[test]
fn sim_a_lost_pinset_is_not_back_while_one_of_its_pins_lacks_its_root() {
    let cluster = Cluster::of(1, &Setup { embeds: true, ..setup(-1, -1) });
    let pin = Pin { timestamp: Timestamp::from_unix(1, 0), ..Pin::new(root(0), PinOptions::default()) };
    cluster.ask(0, |c| async move { c.request(Owner::SHARED, pin, Purpose::Missing).await }).expect("pinned");
    cluster.run(30);
    let is_back = || cluster.ask(0, |c| async move { c.has_pinset_from(Timestamp::from_unix(2, 0)).await });
    assert_eq!(is_back(), Ok(false));

    store(&cluster, 0, file(0));

    assert_eq!(is_back(), Ok(true));
}

#[test]
fn sim_what_a_peer_finds_after_the_loss_of_its_datastore_stays_until_the_holder_has_read_its_own() {
    for is_lost in [false, true] {
        let cluster = Cluster::of(2, &Setup { embeds: true, ..setup(1, 1) });
        store(&cluster, 1, file(0));
        let pin = Pin { allocations: vec![cluster.id(1)], ..Pin::new(root(0), PinOptions::default()) };
        cluster.ask(0, |c| async move { c.pin(pin).await }).expect("pinned");
        store(&cluster, 0, file(0));
        cluster.run(7_200);
        let segment = cluster.peers[1].node.as_ref().expect("a node").segments().pop().expect("a segment");
        let mut bytes = std::fs::read(&segment).expect("read");
        let in_leaf = bytes.len() / 3;
        bytes[in_leaf] ^= 1;
        std::fs::write(&segment, bytes).expect("written");

        if is_lost {
            let lost_at = cluster.peers[0].clock.now().wall;
            assert_eq!(cluster.ask(0, move |c| async move { c.has_pinset_from(lost_at).await }), Ok(true));
        }
        collect(&cluster);
        cluster.run(1_800);
        collect(&cluster);

        assert_eq!([0, 1].map(|at| has_first_file(&cluster, at)), [Some(false), Some(is_lost)]);
    }
}

#[test]
fn sim_a_drain_waits_until_the_holder_of_a_pin_has_fetched_what_only_its_peer_has() {
    let mut cluster = Cluster::of(3, &Setup { embeds: true, ..setup(1, 1) });
    store(&cluster, 0, file(0));
    cluster.change(1, |peer, ground| peer.set_disk(Some(DiskFault::Full), ground));
    let pin = Pin { allocations: vec![cluster.id(1)], ..Pin::new(root(0), PinOptions::default()) };
    cluster.ask(0, |c| async move { c.pin(pin).await }).expect("pinned");
    let state =
        |cluster: &Cluster, order| cluster.ask(0, move |c| async move { c.drain(order).await }).expect("asked").state;

    state(&cluster, Some(DrainOrder::Drain));
    cluster.run(60);
    assert_eq!(state(&cluster, None), DrainState::Draining);

    cluster.change(1, |peer, ground| peer.set_disk(None, ground));
    cluster.run(300);
    assert_eq!(state(&cluster, None), DrainState::Drained);
}

/// Orders the first peer to drain, and returns as soon as it says that it is drained.
fn drains(cluster: &Cluster) -> bool {
    let state = |order| cluster.ask(0, move |c| async move { c.drain(order).await }).expect("asked").state;
    state(Some(DrainOrder::Drain)) == DrainState::Drained
        || (0..600).any(|_| {
            cluster.run(1);
            state(None) == DrainState::Drained
        })
}
