//! What a garbage collection keeps of the pins of other peers, and of replaced versions.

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
fn sim_an_upload_from_an_earlier_build_stays_and_holds_up_a_drain_until_that_peer_answers() {
    let cluster = Cluster::of(3, &Setup { embeds: true, ..setup(1, 1) });
    cluster.run(20);
    pass_for_earlier_build(&cluster, 1);
    store(&cluster, 0, file(0));
    let pinned_first = cluster.pin_at(0, 1, cluster.id(2)).cid;
    note_as_sent(&cluster, &[Block::verified(pinned_first, Default::default())]);
    let mut with_root_inside = file(0);
    with_root_inside.rotate_right(2);
    note_as_sent(&cluster, &with_root_inside);
    let progress = |order| cluster.ask(0, move |c| async move { c.drain(order).await }).expect("asked");
    progress(Some(DrainOrder::Drain));
    cluster.run(60);
    assert!(format!("{:?}", progress(None)).contains("just uploaded"));

    cluster.net.partition(&[&[cluster.id(0), cluster.id(2)], &[cluster.id(1)]]);
    cluster.run(600);
    collect(&cluster);
    assert_eq!((has_first_file(&cluster, 0), progress(None).state), (Some(true), DrainState::Draining));
    cluster.net.heal();

    assert!(drains(&cluster));
    collect(&cluster);
    assert_eq!(has_first_file(&cluster, 0), Some(false));
}

#[test]
fn a_peer_without_records_of_its_uploads_gives_up_nothing_until_the_open_batches_are_over() {
    for (has_records, is_earlier) in [(true, true), (false, false), (false, true)] {
        let mut cluster = Cluster::of(2, &setup(1, 1));
        cluster.run(20);
        cluster.change(0, Peer::stop);
        let store = Arc::clone(&cluster.peers[0].store);
        match has_records {
            true => former::remove_other_rows(&*store),
            false => store.remove_range(Table::Peer, Bound::Unbounded, Bound::Unbounded),
        }
        .expect("removed");
        cluster.change(0, Peer::start);
        cluster.run(20);
        if is_earlier {
            pass_for_earlier_build(&cluster, 1);
        }
        let gives_up = || {
            cluster.ask(0, |c| async move { c.drain(Some(DrainOrder::Drain)).await }).expect("ordered");
            cluster.run(15);
            let progress = cluster.ask(0, |c| async move { c.drain(None).await }).expect("asked");
            [cluster.ask(0, |c| c.roots().try_concat()).is_ok(), progress.state == DrainState::Drained]
        };

        assert_eq!(gives_up(), [has_records || !is_earlier; 2]);
        cluster.run(260);
        assert_eq!(gives_up(), [true; 2]);
    }
}

#[test]
fn an_upload_from_an_earlier_build_stays_from_its_first_ping_on() {
    let cluster = Cluster::of(1, &setup(-1, -1));
    cluster.run(20);
    let mut ping = cluster.peers[0].monitor().latest_for("ping", &cluster.id(0)).expect("a ping");
    ping.peer = super::peer::name_of(9);
    ping.value = r#"{"peer_name":"earlier"}"#.into();
    cluster.peers[0].monitor().log_metric(ping);

    note_as_sent(&cluster, &file(0));

    cluster.run(60);
    assert!(cluster.ask(0, |c| c.roots().try_concat()).expect("listed").contains(&root(0)));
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

/// Two embedded peers that hold the files 0 and 1, each for a user of its own. Nobody has the other files.
struct Replacing {
    cluster: Cluster,
    /// The peer that is called.
    at: usize,
}

impl Replacing {
    fn new() -> Self {
        let this = Self { cluster: Cluster::of(2, &Setup { embeds: true, ..setup(-1, -1) }), at: 0 };
        for (number, user) in [(0, "ann"), (1, "bob")] {
            store(&this.cluster, 0, file(number));
            this.request(user, number, Purpose::Pin).expect("pinned");
        }
        this.cluster.run(30);
        this
    }

    fn request(&self, user: &str, number: u8, purpose: Purpose) -> Result<Pin, ClusterError> {
        let owner = Owner::user(user);
        let pin = Pin::new(root(number), PinOptions::default());
        self.cluster.ask(self.at, move |c| async move { c.request(owner, pin, purpose).await })
    }

    fn replace(&self, user: &str, old: u8, new: u8) -> Result<(), ClusterError> {
        let replacement = moving(Owner::user(user), root(old), root(new));
        self.cluster.ask(self.at, move |c| async move { c.replace(replacement).await }).map(drop)
    }

    /// Whether the first peer has the files 0 and 1 after a collection.
    fn kept(&self) -> [bool; 2] {
        self.cluster.run(5);
        collect(&self.cluster);
        [0, 1].map(|number| self.cluster.peers[0].node.as_ref().and_then(|node| node.has(&file(number))) == Some(true))
    }
}

#[test]
fn sim_the_versions_that_several_owners_replace_by_one_pin_all_stay() {
    let world = Replacing::new();
    world.replace("ann", 0, 2).expect("replaced");
    world.replace("bob", 1, 2).expect("replaced");
    assert_eq!(world.kept(), [true, true]);

    store(&world.cluster, 0, file(2));
    world.cluster.run(900);

    assert_eq!(world.kept(), [false, false]);
    let records = || world.cluster.peers[1].consensus().state().records("replaced/").expect("read").len();
    assert_eq!(records(), 2);
    world.cluster.run(2 * 3_600);
    assert_eq!(records(), 0);
}

#[test]
fn sim_nothing_is_collected_or_drained_while_a_replaced_version_lacks_its_root() {
    let world = Replacing::new();
    // The new version was here before, and was collected.
    world.cluster.ask(0, |c| async move { c.unpin(&root(1)).await }).expect("unpinned");
    world.cluster.run(5);
    world.cluster.ask(0, |c| async move { c.repo_gc().await }).expect("collected");
    world.replace("ann", 0, 1).expect("replaced");
    world.cluster.run(2 * 3_600);
    let collects = |at| world.cluster.ask(at, |c| async move { c.repo_gc_local().await }).is_ok();
    let damage_root = |at: usize| {
        let root = file(0).pop().expect("a root").data;
        for path in world.cluster.peers[at].node.iter().flat_map(|node| node.segments()) {
            let mut bytes = std::fs::read(&path).expect("read");
            if let Some(place) = bytes.windows(root.len()).position(|window| window == root) {
                bytes[place] ^= 1;
                std::fs::write(path, bytes).expect("written");
            }
        }
    };

    damage_root(0);
    world.cluster.run(700);
    let is_reported = || {
        let problems = world.cluster.ask(0, |c| async move { c.own_problems().await }).expect("an answer");
        problems.iter().any(|problem| problem.kind == cluster_types::problem::ProblemKind::ReplacedDamaged)
    };
    assert!(is_reported());
    assert_eq!([0, 1].map(collects), [false, true]);
    assert!(!drains(&world.cluster));

    store(&world.cluster, 0, file(0).split_off(file(0).len() - 1));
    assert_eq!(world.kept(), [true, false]);
    assert!(!is_reported());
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
fn sim_a_repeated_request_keeps_the_version_that_it_replaces() {
    let world = Replacing::new();
    world.replace("ann", 0, 2).expect("replaced");

    world.request("ann", 2, Purpose::Pin).expect("pinned");
    world.replace("ann", 2, 2).expect("replaced");
    world.replace("ann", 1, 2).expect("replaced");

    assert_eq!(world.kept(), [true, true]);
}

#[test]
fn sim_a_holder_that_is_down_does_not_make_a_version_count_as_complete() {
    let mut world = Replacing::new();
    world.replace("ann", 0, 2).expect("replaced");
    world.cluster.crash(1);

    world.replace("ann", 2, 3).expect("replaced");

    world.cluster.run(60);
    world.cluster.ask(0, |c| async move { c.repo_gc_local().await }).expect_err("the holder can have the new root");
    world.cluster.change(1, super::peer::Peer::start);
    world.cluster.run(30);
    assert_eq!(world.kept(), [true, true]);
}

#[test]
fn sim_the_versions_that_two_sides_of_a_partition_replace_by_one_pin_stay_for_as_long_as_it_takes() {
    let mut world = Replacing::new();
    world.cluster.net.partition(&[&[world.cluster.id(0)], &[world.cluster.id(1)]]);
    for at in 0..2 {
        world.at = at;
        world.replace("ann", at as u8, 2).expect("replaced");
    }

    world.cluster.net.heal();
    world.cluster.run(60);
    world.replace("ann", 2, 3).expect("replaced");
    world.cluster.run(2 * 3_600);

    assert_eq!(world.kept(), [true, true]);
}

#[test]
fn sim_a_repeated_request_keeps_a_version_that_has_no_record() {
    let world = Replacing::new();
    world.replace("ann", 0, 2).expect("replaced");
    let consensus = world.cluster.peers[0].consensus();
    let keys = consensus.state().records("replaced/").expect("read").into_keys();
    let edits = keys.map(|key| Edit::Record(key, None)).collect();
    world.cluster.ask(0, |_| async move { consensus.log_edits(edits).await }).expect("logged");

    world.request("ann", 2, Purpose::Pin).expect("pinned");
    assert_eq!(world.kept(), [true, true]);

    world.replace("ann", 1, 2).expect("replaced");
    assert_eq!(world.kept(), [true, true]);
}

#[test]
fn sim_a_drain_waits_while_its_peer_keeps_a_replaced_version() {
    let world = Replacing::new();
    world.replace("ann", 0, 2).expect("replaced");
    let peer = world.cluster.id(0);
    let state =
        |order| world.cluster.ask(0, move |c| async move { c.peer_drain(peer, order).await }).expect("asked").state;

    state(Some(DrainOrder::Drain));
    world.cluster.run(1_200);
    assert_eq!(state(None), DrainState::Draining);

    world.cluster.ask(0, |c| async move { c.unpin(&root(2)).await }).expect("unpinned");
    world.cluster.run(60);
    assert_eq!(state(None), DrainState::Drained);
}

#[test]
fn sim_no_version_stays_that_came_before_a_complete_one() {
    let world = Replacing::new();
    world.replace("ann", 0, 1).expect("replaced");
    world.cluster.run(5);

    world.replace("ann", 1, 2).expect("replaced");

    assert_eq!(world.kept(), [false, true]);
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

#[test]
fn sim_an_upload_whose_pin_never_arrives_stays_until_all_members_say_that_it_was_removed() {
    for embeds in [false, true] {
        let cluster = Cluster::of(3, &Setup { embeds, ..setup(1, 1) });
        let blocks = file(0);
        let pin = Pin { allocations: vec![cluster.id(0)], ..Pin::new(root(0), PinOptions::default()) };
        let is_kept = || {
            cluster.run(900);
            collect(&cluster);
            let in_node = cluster.peers[0].node.as_ref().and_then(|node| node.has(&blocks));
            in_node.unwrap_or_else(|| cluster.peers[0].daemon.world().pins.contains_key(&root(0)))
        };
        // Only the peer that took the upload has its pin.
        cluster.net.partition(&[&[cluster.id(0), cluster.id(1)], &[cluster.id(2)]]);
        let logged = pin.clone();
        cluster.ask(2, |c| async move { c.pin(logged).await }).expect("pinned");
        match embeds {
            true => store(&cluster, 0, blocks.clone()),
            false => cluster.peers[0].daemon.world().blocks.extend(blocks.iter().map(|it| (it.cid, it.data.clone()))),
        }
        let rpc = cluster.peers[0].rpc().expect("it runs");
        cluster
            .ask(0, |_| async move { rpc.call::<IPFSConnector::PinStored>(Target::Local, pin).await })
            .expect("kept");
        assert!(is_kept());

        cluster.ask(2, |c| async move { c.unpin(&root(0)).await }).expect("unpinned");
        cluster.net.heal();

        assert!(!is_kept());
    }
}

#[test]
fn sim_an_upload_that_lacks_blocks_is_kept_as_well() {
    let cluster = Cluster::of(2, &Setup { embeds: true, ..setup(1, 1) });
    let blocks = file(0).split_off(1);
    let is_kept = || {
        cluster.run(900);
        collect(&cluster);
        cluster.peers[0].node.as_ref().and_then(|node| node.has(&blocks)) == Some(true)
    };
    cluster.run(5);
    cluster.net.partition(&[&[cluster.id(0)], &[cluster.id(1)]]);
    store(&cluster, 0, blocks.clone());
    let (rpc, whole) = (cluster.peers[0].rpc().expect("it runs"), Pin::new(root(0), PinOptions::default()));
    cluster.ask(0, |_| async move {
        let root = Pin { max_depth: 0, ..whole.clone() };
        rpc.call::<IPFSConnector::CheckStored>(Target::Local, whole).await.expect_err("a block is missing");
        rpc.call::<IPFSConnector::KeepStored>(Target::Local, root).await.expect("kept");
    });
    assert!(is_kept());

    cluster.net.heal();
    assert!(!is_kept(), "no member has a pin");
}

/// The second of two peers holds file 0, with damage that nobody has noticed. It was uploaded again to the first.
fn uploaded_over_damage(before_upload: impl FnOnce(&Cluster)) -> Cluster {
    let cluster = Cluster::of(2, &Setup { embeds: true, ..setup(1, 1) });
    let (blocks, pin) = (file(0), Pin { allocations: vec![cluster.id(1)], ..Pin::new(root(0), PinOptions::default()) });
    let node = |at: usize| cluster.peers[at].node.as_ref().expect("a node");
    store(&cluster, 1, blocks.clone());
    let pin = cluster.ask(0, |c| async move { c.pin(pin).await }).expect("pinned");
    cluster.run(5);
    let segment = node(1).segments().remove(0);
    let mut bytes = std::fs::read(&segment).expect("read");
    let at = bytes.windows(blocks[1].data.len()).position(|data| data == blocks[1].data).expect("stored");
    bytes[at] ^= 1;
    std::fs::write(segment, bytes).expect("written");
    before_upload(&cluster);

    store(&cluster, 0, blocks.clone());
    let rpc = cluster.peers[0].rpc().expect("it runs");
    let protect = async move { rpc.call::<IPFSConnector::PinStoredLocal>(Target::Local, pin).await };
    cluster.ask(0, |_| protect).expect("kept");
    cluster
}

fn has_first_file(cluster: &Cluster, at: usize) -> Option<bool> {
    cluster.peers[at].node.as_ref()?.has(&file(0))
}

#[test]
fn sim_an_upload_stays_until_it_has_healed_a_copy_whose_damage_nobody_had_noticed() {
    let cluster = uploaded_over_damage(|_| {});

    for _ in 0..3 {
        collect(&cluster);
        cluster.run(120);
    }

    assert_eq!([0, 1].map(|at| has_first_file(&cluster, at)), [Some(false), Some(true)]);
}

#[test]
fn sim_a_drain_waits_until_an_upload_has_healed_such_a_copy() {
    for is_drained_before in [false, true] {
        let cluster = uploaded_over_damage(|cluster| assert!(!is_drained_before || drains(cluster)));

        assert_eq!((drains(&cluster), has_first_file(&cluster, 1)), (true, Some(true)));
    }
}

#[test]
fn sim_an_upload_that_can_heal_a_copy_outlives_a_cleanup() {
    let mut cluster = uploaded_over_damage(|_| {});
    cluster.change(0, Peer::stop);
    former::remove_other_rows(&*cluster.peers[0].store).expect("removed");
    cluster.change(0, Peer::start);
    cluster.run(20);

    assert_eq!((drains(&cluster), has_first_file(&cluster, 1)), (true, Some(true)));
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

#[test]
fn sim_an_upload_for_the_pin_of_other_peers_is_protected_or_fails() {
    for (embeds, is_collected) in [(false, false), (true, false), (true, true)] {
        let mut cluster = Cluster::of(3, &Setup { embeds, ..setup(1, 1) });
        let (blocks, pin) = (file(0), Pin::new(root(0), PinOptions::default()));
        let earlier = Pin { allocations: vec![cluster.id(1)], ..pin.clone() };
        cluster.ask(0, |c| async move { c.request(Owner::user("ann"), earlier, Purpose::Pin).await }).expect("pinned");
        let (adder, wished, holders) = (cluster.peers[2].adder(), pin.clone(), vec![cluster.id(0)]);
        let sent = stream::iter(blocks.clone()).map(Ok).boxed();
        cluster.run(5);
        // The holder cannot fetch the blocks yet.
        cluster.net.partition(&[&[cluster.id(0), cluster.id(2)], &[cluster.id(1)]]);
        let send = async move {
            let mut ingest = adder.ingest(wished, holders).await?;
            ingest.send(sent).await.map(|()| ingest)
        };
        let ingest = cluster.ask(2, |_| send).expect("stored");
        if is_collected {
            let removed = cluster.ask(0, |c| async move { c.unpin(&root(0)).await }).expect("unpinned");
            cluster.run(1);
            cluster.crash(0);
            // All members must answer, or the collection keeps the trash.
            cluster.net.heal();
            cluster.run(120);
            cluster.change(0, |peer, ground| peer.start(ground));
            cluster.run(15);
            collect(&cluster);
            cluster
                .ask(2, |c| async move { c.request(Owner::user("ann"), removed, Purpose::Verbatim).await })
                .expect("set");
        }

        let pinned = cluster.ask(2, |_| async move { ingest.pin(root(0), vec![(Owner::SHARED, pin)], true).await });

        let holds = |at: usize| {
            let in_node = cluster.peers[at].node.as_ref().and_then(|node| node.has(&blocks));
            in_node.unwrap_or_else(|| cluster.peers[at].daemon.world().pins.contains_key(&root(0)))
        };
        assert_eq!((pinned.is_ok(), holds(0)), (!is_collected, !is_collected), "{pinned:?}");
        cluster.net.heal();
        cluster.run(1_800);
        collect(&cluster);
        assert_eq!([0, 1].map(holds), [false, !is_collected]);
    }
}

#[test]
fn sim_an_upload_outlives_an_older_removal_that_arrives_before_its_pin() {
    let cluster = Cluster::of(3, &Setup { embeds: true, ..setup(1, 1) });
    let blocks = file(0);
    let pin = Pin { allocations: vec![cluster.id(0)], ..Pin::new(root(0), PinOptions::default()) };
    let pin_at = |number| {
        let pin = pin.clone();
        cluster.ask(number, |c| async move { c.pin(pin).await }).expect("pinned");
    };
    let is_kept = || {
        cluster.run(60);
        collect(&cluster);
        cluster.peers[0].node.as_ref().and_then(|node| node.has(&blocks)) == Some(true)
    };
    store(&cluster, 0, blocks.clone());
    pin_at(0);
    cluster.run(5);
    let [holder, remover, uploader] = [0, 1, 2].map(|number| cluster.id(number));
    cluster.net.partition(&[&[holder], &[remover], &[uploader]]);
    cluster.ask(1, |c| async move { c.unpin(&root(0)).await }).expect("unpinned");
    pin_at(2);
    let (rpc, stored) = (cluster.peers[0].rpc().expect("it runs"), pin.clone());
    cluster.ask(0, |_| async move { rpc.call::<IPFSConnector::PinStored>(Target::Local, stored).await }).expect("kept");

    cluster.net.partition(&[&[holder, remover], &[uploader]]);
    cluster.run(120);
    assert!(is_kept() && cluster.ask(0, |c| async move { c.pin_get(&root(0)).await }).is_err());

    cluster.net.heal();
    cluster.run(120);
    assert!(is_kept());
    cluster.ask(1, |c| async move { c.unpin(&root(0)).await }).expect("unpinned");
    assert!(!is_kept());
}

#[test]
fn sim_a_pin_that_has_left_a_peer_can_still_need_the_version_that_it_replaces() {
    let mut cluster = Cluster::of(3, &Setup { embeds: true, ..setup(1, 1) });
    store(&cluster, 0, file(0));
    let placed =
        |item, peer| Pin { allocations: vec![cluster.id(peer)], ..Pin::new(root(item), super::cluster::copies(1)) };
    let old = placed(0, 0);
    let mut new = placed(2, 1);
    new.timestamp = cluster.ask(0, |c| async move { c.pin(old).await }).expect("pinned").timestamp;
    new.options.pin_update = Some(root(0));
    cluster.run(30);
    let is_back = |cluster: &Cluster| {
        cluster.ask(2, |c| async move { c.has_pinset_from(Timestamp::from_unix(1 << 32, 0)).await })
    };
    assert_eq!(is_back(&cluster), Ok(true));

    cluster.ask(0, |c| async move { c.request(Owner::SHARED, new, Purpose::Verbatim).await }).expect("pinned");
    cluster.ask(0, |c| async move { c.unpin(&root(0)).await }).expect("unpinned");
    cluster.run(30);

    assert_eq!(is_back(&cluster), Ok(false), "a peer that has lost its datastore can have a part of it");
    store(&cluster, 2, file(0));
    assert_eq!(is_back(&cluster), Ok(true));
    let marks = cluster_core::tracker::ended::page(&*cluster.peers[2].store, None, 9).expect("read");
    assert_eq!(Vec::from_iter(marks.iter().map(|mark| mark.cid)), [root(0)]);
    let holder = cluster.id(0);
    cluster.crash(0);
    cluster.run(120);
    let progress = cluster.ask(1, move |c| async move { c.peer_drain(holder, None).await }).expect("an answer");
    assert_eq!(progress.only_copies, 1);
}
