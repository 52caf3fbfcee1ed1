//! Chosen cases of sharded content: interruptions, damage, and the parts of earlier versions.

use super::cluster::Cluster;
use super::peer::{Peer, setup};
use super::uploads::{SHARD_SIZES, Uploads, root};
use cluster_component::component::{Copies as _, GcRoots as _, Members as _, Pins as _, Reports as _, ShardedOrder};
use cluster_component::errors::ConnectorError;
use cluster_component::ports::Clock as _;
use cluster_core::pinset::complete::{self, Complete};
use cluster_types::integrity::CheckResult;
use cluster_types::{
    Cid, Condition, DrainOrder, DrainState, Edit, Owner, Pin, PinMode, PinOptions, PinType, Purpose, RepoStat,
    TrackerStatus,
};
use futures::TryStreamExt;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

struct Sharded {
    cluster: Cluster,
    uploads: Uploads,
}

fn options() -> PinOptions {
    PinOptions { shard_size: SHARD_SIZES[0], ..PinOptions::default() }
}

impl Sharded {
    /// Three peers with these files.
    fn with(items: &[u8]) -> Self {
        let cluster = Cluster::of(3, &setup(2, 2));
        let uploads = Uploads::with(cluster.peers.iter().map(|peer| Arc::clone(&peer.daemon)).collect());
        for item in items.iter().copied() {
            let adder = cluster.peers[0].adder();
            let uploads = uploads.clone();
            cluster.ask(0, |_| async move { uploads.add(adder, item, options(), true).await }).expect("added");
        }
        cluster.run(5);
        Self { cluster, uploads }
    }

    fn pins(&self) -> BTreeMap<Cid, Pin> {
        let pins = self.cluster.peers[1].export().into_iter().filter_map(|requests| requests.pin());
        pins.map(|pin| (pin.cid, pin)).collect()
    }

    fn parts(&self, item: u8) -> Vec<Cid> {
        self.uploads.parts(&self.pins()[&root(item)])
    }

    /// Edits the pinset as another version does.
    fn edit(&self, edits: Vec<Edit>) {
        let consensus = self.cluster.peers[0].consensus();
        self.cluster.ask(0, |_| async move { consensus.log_edits(edits).await }).expect("logged");
        self.cluster.run(5);
    }

    /// Leaves only shared requests.
    fn written_by_earlier_version(self) -> Self {
        let rewritten = |pin: Pin| [Edit::Unpin(pin.cid), Edit::Request(Owner::SHARED, pin)];
        self.edit(self.pins().into_values().flat_map(rewritten).collect());
        self
    }

    fn unpin(&self, cid: Cid) -> bool {
        let is_unpinned = self.cluster.ask(0, move |c| async move { c.unpin(&cid).await }).is_ok();
        self.cluster.run(2);
        is_unpinned
    }

    fn health(&self) -> Condition {
        self.cluster.ask(1, |c| c.health()).expect("a report").status
    }

    /// Whether `health`, `verify ROOT`, `verify --all` and `explain` each find the first file in order.
    fn verdicts(&self) -> [bool; 4] {
        let is_whole = |cid| {
            let reports = self.cluster.ask(1, |c| c.verify(cid).try_concat()).expect("reports");
            reports.iter().all(|report| report.result != CheckResult::Missing)
        };
        let summary = self.cluster.ask(1, |c| async move { c.explain(root(1)).await }).expect("explained").summary;
        [self.health() == Condition::Ok, is_whole(Some(root(1))), is_whole(None), summary.starts_with("All ")]
    }

    /// Changes only the root, as a peer does that is killed after that.
    fn raise_root(&self, copies: i32) {
        let mut raised = self.pins()[&root(1)].clone();
        raised.options.replication_factor_min = copies;
        raised.options.replication_factor_max = copies;
        self.edit(vec![Edit::Request(Owner::SHARED, raised)]);
    }

    fn is_in_order(&self) -> bool {
        self.uploads
            .check_roots(&self.pins())
            .and_then(|()| self.uploads.check_parts(&self.pins(), |_| usize::MAX))
            .is_ok()
    }
}

#[test]
fn a_root_that_is_restored_outlives_a_removal_that_its_peer_has_missed() {
    for purpose in [Purpose::Extend, Purpose::Missing] {
        let world = Sharded::with(&[1]);
        let cluster = &world.cluster;
        let order = ShardedOrder {
            root: world.pins()[&root(1)].clone(),
            parts: Arc::default(),
            hold: None,
            uploader: None,
            purpose,
        };
        cluster.net.partition(&[&[cluster.id(0), cluster.id(1)], &[cluster.id(2)]]);
        assert!(world.unpin(root(1)));

        cluster.ask(2, |c| async move { c.pin_sharded(order).await }).expect("restored");

        cluster.net.heal();
        cluster.run(300);
        assert!(world.pins().contains_key(&root(1)) && world.is_in_order());
    }
}

#[test]
fn the_shards_of_an_upload_stay_while_its_peer_is_away_and_end_when_it_returns() {
    let mut world = Sharded::with(&[1]);
    let before = world.pins();
    let adder = world.cluster.peers[0].adder();
    let uploads = world.uploads.clone();
    let stalled = async move { drop(uploads.add(adder, 2, options(), false).await) };
    world.cluster.peers[0].serve(&world.cluster.scheduler, stalled);
    world.cluster.run(300);
    assert_eq!((world.pins().len(), world.health()), (before.len() + 1, Condition::Ok));

    world.cluster.crash(0);
    world.cluster.run(300);
    assert_eq!(world.pins().len(), before.len() + 1);
    world.cluster.change(0, Peer::start);
    world.cluster.run(60);

    assert!(world.pins().keys().eq(before.keys()) && world.is_in_order());
}

#[test]
fn the_parts_of_a_root_whose_unpin_was_interrupted_end() {
    let world = Sharded::with(&[1, 2]);

    world.edit(vec![Edit::Unpin(root(1))]);
    world.cluster.run(120);

    assert!(world.is_in_order() && world.pins().len() == 1 + world.parts(2).len());
}

#[test]
fn a_root_that_lacks_a_shard_is_damaged_until_that_is_pinned_again() {
    let world = Sharded::with(&[1]);
    let shard = world.parts(1)[1];
    let state = || {
        let status = world.cluster.ask(1, |c| async move { c.status(&root(1)).await }).expect("a status");
        let failed = world.cluster.ask(1, |c| c.status_all(TrackerStatus::ERROR).try_concat()).expect("a list");
        let missing = [Some(root(1)), None].map(|cid| {
            let reports = world.cluster.ask(1, |c| c.verify(cid).try_concat()).expect("reports");
            reports.iter().any(|report| (report.cid, report.result) == (Some(shard), CheckResult::Missing))
        });
        (status.peer_map[&world.cluster.id(1)].status, failed.len(), missing, world.health())
    };

    let collects = || world.cluster.ask(1, |c| async move { c.repo_gc_local().await }).is_ok();

    let direct =
        Pin { max_depth: 0, ..Pin::new(shard, PinOptions { mode: PinMode::Direct, ..super::cluster::copies(2) }) };
    let allocations = world.pins()[&shard].allocations.clone();
    for edit in [Edit::Unpin(shard), Edit::Request(Owner::SHARED, Pin { allocations, ..direct })] {
        world.edit(vec![edit]);
        assert!(!collects());
        assert_eq!(state(), (TrackerStatus::PIN_ERROR, 1, [true; 2], Condition::Critical));
    }
    world.cluster.run(90);

    assert_eq!(state(), (TrackerStatus::SHARDED, 0, [false; 2], Condition::Ok));
    assert!(collects());
}

#[test]
fn a_report_does_not_rest_on_an_audit_from_before_the_damage() {
    for asks_health in [true, false] {
        let world = Sharded::with(&[1]);
        let parts = world.parts(1);
        // The first change makes the sweep pause.
        let edits = [Edit::Request(Owner::SHARED, world.pins()[&parts[0]].clone()), Edit::Unpin(parts[1])];
        let (consensus, clock) = (world.cluster.peers[0].consensus(), world.cluster.scheduler.clock(0));

        let is_damaged = world.cluster.ask(0, move |c| async move {
            for edit in edits {
                consensus.log_edits(vec![edit]).await.expect("logged");
                cluster_component::ports::sleep(&*clock, Duration::from_millis(50)).await;
            }
            match asks_health {
                true => c.health().await.expect("a report").status == Condition::Critical,
                false => c.status_local(&root(1)).await.expect("a status").status.status == TrackerStatus::PIN_ERROR,
            }
        });

        assert!(is_damaged);
    }
}

#[test]
fn a_root_whose_list_cannot_be_read_is_not_ok_and_is_repaired_soon_after_it_can() {
    let world = Sharded::with(&[1]);
    let parts = world.parts(1);
    let list = *parts.last().expect("a list");
    let taken = Vec::from_iter(world.cluster.peers.iter().map(|peer| peer.daemon.world().blocks.remove(&list)));

    world.edit(vec![Edit::Unpin(parts[1])]);
    world.cluster.run(30);
    let reports = world.cluster.ask(1, |c| c.verify(None).try_concat()).expect("reports");
    assert!(reports.iter().any(|report| (report.cid, report.result) == (Some(root(1)), CheckResult::Failed)));
    assert_ne!(world.health(), Condition::Ok);

    for (peer, block) in world.cluster.peers.iter().zip(taken) {
        peer.daemon.world().blocks.extend(block.map(|block| (list, block)));
    }
    world.cluster.run(60);
    assert!(world.is_in_order());
}

#[test]
fn a_root_gets_more_copies_only_if_there_is_room_for_all_its_shards_together() {
    let world = Sharded::with(&[1]);
    world.cluster.run(10);
    let shards = Vec::from_iter(world.pins().into_values().filter(|pin| pin.kind == PinType::Shard));
    let holders = vec![world.cluster.id(0), world.cluster.id(1)];
    let sized = |shard| Complete { bytes: Some(1_000) }.edit(complete::key(shard).expect("a key"));
    world.edit(shards.iter().flat_map(|shard| [sized(shard), Edit::Place(shard.cid, holders.clone())]).collect());
    let raise = |storage_max| {
        world.cluster.peers[2].daemon.world().repo = RepoStat { repo_size: 0, storage_max };
        world.cluster.run(60);
        let raised = Pin::new(root(1), super::cluster::copies(3));
        let is_accepted = world.cluster.ask(1, |c| async move { c.pin(raised).await }).is_ok();
        (is_accepted, world.pins()[&root(1)].options.replication_factor_min)
    };

    let needed = 1_000 * shards.len() as u64;
    assert_eq!([needed - 1, needed].map(raise), [(false, 2), (true, 3)]);
    assert!(shards.iter().all(|shard| world.pins()[&shard.cid].allocations.len() == 3));
}

#[test]
fn shards_follow_their_root_also_without_peers_for_more_copies_and_that_is_not_ok() {
    let world = Sharded::with(&[1]);

    world.raise_root(4);
    world.cluster.run(120);

    let shard = &world.pins()[&world.parts(1)[0]];
    assert_eq!((shard.options.replication_factor_min, shard.allocations.len()), (4, 3));
    assert_eq!(world.verdicts(), [false; 4]);
}

#[test]
fn shards_that_have_not_followed_their_root_to_more_copies_are_reported_until_they_do() {
    for copies in [3, -1] {
        for world in [Sharded::with(&[1]), Sharded::with(&[1]).written_by_earlier_version()] {
            world.raise_root(copies);
            assert_eq!(world.verdicts(), [false; 4], "{copies}");

            world.cluster.run(120);
            assert_eq!(world.verdicts(), [true; 4], "{copies}");
        }
    }
}

#[test]
fn the_cid_of_a_root_extends_it_and_its_shards() {
    let world = Sharded::with(&[1]);
    let extend = |copies| {
        let pin = Pin::new(root(1), super::cluster::copies(copies));
        world
            .cluster
            .ask(1, |c| async move { c.request(Owner::SHARED, pin, Purpose::Extend).await })
            .expect("extended");
        world.cluster.run(5);
        let (pins, shard) = (world.pins(), world.parts(1)[0]);
        (pins[&root(1)].kind, pins[&root(1)].options.replication_factor_min, pins[&shard].allocations.len())
    };

    assert_eq!([0, 1, 3, 2].map(extend), [2, 2, 3, 3].map(|copies| (PinType::Meta, copies, copies as usize)));
    assert!(world.is_in_order());
}

#[test]
fn a_root_is_restored_although_a_client_has_pinned_the_cid_of_a_shard() {
    let world = Sharded::with(&[1]);
    let (saved, shard) = (world.pins()[&root(1)].clone(), world.parts(1)[1]);
    assert!(world.unpin(root(1)));
    let direct = Pin::new(shard, PinOptions { mode: PinMode::Direct, ..super::cluster::copies(2) });
    world.cluster.ask(1, |c| async move { c.pin(direct).await }).expect("pinned");

    let former =
        world.cluster.peers.iter().map(|peer| peer.id).find(|id| !world.pins()[&shard].allocations.contains(id));
    let preferring =
        Pin::new(shard, PinOptions { user_allocations: Some(Vec::from_iter(former)), ..PinOptions::default() });
    let order = ShardedOrder {
        root: saved,
        parts: Arc::new([(shard, preferring)].into()),
        hold: None,
        uploader: None,
        purpose: Purpose::Missing,
    };
    world.cluster.ask(1, |c| async move { c.pin_sharded(order).await }).expect("restored");
    world.cluster.run(5);

    assert_eq!((world.pins()[&shard].max_depth, world.health()), (1, Condition::Ok));
    assert!(world.pins()[&shard].allocations.contains(&former.expect("a third peer")));
    assert!(world.unpin(root(1)) && world.pins().keys().eq([&shard]));
}

#[test]
fn a_peer_is_not_drained_while_it_has_a_shard_that_has_lost_its_pin() {
    let world = Sharded::with(&[1]);
    let shard = world.pins()[&world.parts(1)[1]].clone();
    let holder = (0..3).find(|number| shard.allocations.contains(&world.cluster.id(*number))).expect("a holder");
    let drain = |order| world.cluster.ask(holder, move |c| async move { c.drain(order).await }).expect("an answer");

    world.edit(vec![Edit::Unpin(shard.cid)]);
    drain(Some(DrainOrder::Drain));
    world.cluster.run(20);
    assert_eq!(Vec::from_iter(drain(None).waiting.iter().map(|waiting| waiting.example)), [shard.cid]);

    world.cluster.run(300);
    assert_eq!(drain(None).state, DrainState::Drained);
    assert!(world.is_in_order());
}

#[test]
fn a_whole_copy_from_before_an_import_holds_up_a_drain_while_the_shards_have_no_copy() {
    let mut cluster = Cluster::of(2, &setup(1, 1));
    let whole = cluster.pin_at(0, 1, cluster.id(0));
    cluster.run(10);
    let list = super::cluster::cid(2);
    cluster.peers.iter().for_each(|peer| drop(peer.daemon.world().unpinnable.insert(list, "not found".into())));
    let root =
        Pin { timestamp: whole.timestamp, ..cluster_core::pinset::sharded::root(whole.cid, list, &whole.options) };
    let earlier = cluster.peers[0].export();
    cluster.change(0, Peer::stop);
    let consensus = cluster.peers[1].consensus();
    cluster.ask(1, |_| async move { consensus.log_pin(root).await }).expect("logged");
    let export = cluster.peers[1].export();
    cluster.change(0, |peer, ground| peer.import(&export, &earlier, ground));
    cluster.change(0, Peer::start);
    cluster.run(120);

    cluster.ask(0, |c| async move { c.drain(Some(DrainOrder::Drain)).await }).expect("ordered");
    cluster.run(120);

    let waiting = cluster.ask(0, |c| async move { c.drain(None).await }).expect("asked").waiting;
    assert!(waiting.iter().any(|why| why.example == whole.cid && why.reason.contains("state import")), "{waiting:?}");
}

#[test]
fn a_whole_copy_that_is_found_after_the_loss_of_the_datastore_stays_until_the_shards_are_confirmed() {
    let world = Sharded::with(&[1]);
    let daemons = || world.cluster.peers.iter().map(|peer| peer.daemon.world());
    let unchecked = world.parts(1)[0];
    daemons().for_each(|mut it| drop(it.uncheckable.insert(unchecked, ConnectorError::Forbidden("403".into()))));
    world.cluster.run(7_200);
    let stored = daemons().find_map(|daemon| daemon.blocks.get(&root(1)).cloned()).expect("a shard has the root");
    world.cluster.peers[0].daemon.world().blocks.insert(root(1), stored);
    let is_kept = || world.cluster.ask(0, |c| c.roots().try_concat()).expect("listed").contains(&root(1));
    assert!(!is_kept());

    let lost_at = world.cluster.peers[0].clock.now().wall;
    assert_eq!(world.cluster.ask(0, move |c| async move { c.has_pinset_from(lost_at).await }), Ok(true));
    world.cluster.run(900);
    assert!(is_kept());

    daemons().for_each(|mut daemon| daemon.uncheckable.clear());
    world.cluster.run(900);
    assert!(!is_kept());
}

#[test]
fn shards_follow_their_root_also_if_its_list_is_lost() {
    let world = Sharded::with(&[1]);
    let list = *world.parts(1).last().expect("a list");
    world.cluster.peers.iter().for_each(|peer| drop(peer.daemon.world().blocks.remove(&list)));
    let mut raised = world.pins()[&root(1)].clone();
    raised.options.replication_factor_max = 3;

    world.edit(vec![Edit::Request(Owner::SHARED, raised)]);
    world.cluster.run(120);

    assert!(world.is_in_order());
}

#[test]
fn shards_get_the_name_that_their_root_has_after_a_conflict() {
    let world = Sharded::with(&[1]);
    let mut renamed = world.pins()[&root(1)].clone();
    renamed.options.name = "winner".into();

    world.edit(vec![Edit::Request(Owner::SHARED, renamed)]);
    world.cluster.run(120);

    let pins = world.pins();
    assert!(pins.values().all(|pin| pin.options.name.starts_with("winner")), "{pins:?}");
}

#[test]
fn an_update_does_not_replace_a_root() {
    let world = Sharded::with(&[1]);
    let source = world.cluster.pin(0, 9).cid;
    let update = Pin::new(root(1), PinOptions { pin_update: Some(source), ..PinOptions::default() });

    assert!(world.cluster.ask(0, |c| async move { c.pin(update).await }).is_err());

    assert_eq!(world.pins()[&root(1)].kind, PinType::Meta);
}

#[test]
fn shards_stay_until_the_pin_that_has_replaced_their_root_has_its_copies() {
    let world = Sharded::with(&[1]);
    let count = world.pins().len();
    let daemons = || world.cluster.peers.iter().map(|peer| peer.daemon.world());
    daemons().for_each(|mut daemon| drop(daemon.unpinnable.insert(root(1), "no room".into())));
    let options = PinOptions { replication_factor_min: -1, replication_factor_max: -1, ..PinOptions::default() };

    world.edit(vec![Edit::Request(Owner::SHARED, Pin::new(root(1), options))]);
    world.cluster.run(300);
    assert_eq!(world.pins().len(), count);
    daemons().for_each(|mut daemon| daemon.unpinnable.clear());
    world.cluster.run(1_200);

    assert_eq!(world.pins().len(), 1);
}

#[test]
fn content_that_is_cut_again_keeps_its_shards_until_the_new_ones_are_confirmed() {
    for world in [Sharded::with(&[1]), Sharded::with(&[1]).written_by_earlier_version()] {
        let earlier = world.parts(1);
        let daemons = || world.cluster.peers.iter().map(|peer| peer.daemon.world());
        let adder = world.cluster.peers[0].adder();
        let uploads = world.uploads.clone();
        let options = PinOptions { shard_size: SHARD_SIZES[1], ..options() };
        world.cluster.ask(0, |_| async move { uploads.add(adder, 1, options, true).await }).expect("added");
        world.cluster.run(2);
        let unchecked = world.parts(1)[0];
        daemons().for_each(|mut it| drop(it.uncheckable.insert(unchecked, ConnectorError::Forbidden("403".into()))));

        world.cluster.run(200);
        assert!(earlier.iter().all(|part| world.pins().contains_key(part)));

        daemons().for_each(|mut daemon| daemon.uncheckable.clear());
        world.cluster.run(100);
        assert_eq!((world.pins().len(), world.health()), (1 + world.parts(1).len(), Condition::Ok));
    }
}

#[test]
fn a_root_that_wins_a_conflict_replaces_no_copy_before_its_shards_have_theirs() {
    for shard_size in [0, SHARD_SIZES[1]] {
        let world = Sharded::with(&[1]);
        let outdated = world.pins()[&root(1)].clone();
        let lost = world.parts(1)[0];
        let daemons = || world.cluster.peers.iter().map(|peer| peer.daemon.world());
        let all_hold = |cids: &[Cid]| {
            cids.iter().all(|cid| world.cluster.peers.iter().any(|peer| peer.daemon.holds(cid).is_some()))
        };
        assert!(world.unpin(root(1)));
        let adder = world.cluster.peers[0].adder();
        let uploads = world.uploads.clone();
        let options = PinOptions { shard_size, ..options() };
        world.cluster.ask(0, |_| async move { uploads.add(adder, 1, options, true).await }).expect("added");
        world.cluster.run(20);
        let living = if shard_size == 0 { vec![root(1)] } else { world.parts(1) };
        daemons().for_each(|mut daemon| drop(daemon.unpinnable.insert(lost, "not found".into())));

        world.edit(vec![Edit::Request(Owner::SHARED, outdated)]);
        world.cluster.run(300);
        assert!(shard_size == 0 || !living.iter().any(|part| world.unpin(*part)), "they are no leftovers");
        assert!(all_hold(&living), "{shard_size}");
        let advice = world.cluster.ask(1, |c| c.health()).expect("a report").problems.concat();
        assert!(advice.contains("earlier form") && !advice.contains("unpin it"), "{advice}");

        daemons().for_each(|mut daemon| daemon.unpinnable.clear());
        world.cluster.run(1_800);
        assert!(world.is_in_order() && !all_hold(&living), "{shard_size}");
    }
}

#[test]
fn a_pin_that_has_replaced_a_shard_of_an_earlier_version_is_no_leftover_and_outlives_the_root() {
    let world = Sharded::with(&[1]).written_by_earlier_version();
    let shard = world.parts(1)[0];
    let everywhere = PinOptions { replication_factor_min: -1, replication_factor_max: -1, ..PinOptions::default() };
    world.edit(vec![Edit::Request(Owner::SHARED, Pin::new(shard, everywhere))]);
    world.cluster.run(1_800);

    assert_eq!(world.pins()[&shard].kind, PinType::Shard);
    assert_eq!([world.unpin(shard), world.unpin(root(1))], [false, true]);
    assert_eq!(Vec::from_iter(world.pins().values().map(|pin| (pin.cid, pin.kind))), [(shard, PinType::Data)]);
}

#[test]
fn a_minority_releases_no_parts() {
    let world = Sharded::with(&[1]);
    let count = world.pins().len();
    let [one, two, three] = [0, 1, 2].map(|number| world.cluster.id(number));
    world.edit(vec![Edit::Unpin(root(1))]);

    world.cluster.net.partition(&[&[one], &[two], &[three]]);
    world.cluster.scheduler.run_for(Duration::from_secs(300));

    assert_eq!(world.pins().len(), count - 1);
}

#[test]
fn a_shard_of_an_earlier_version_goes_with_the_last_root_that_lists_it() {
    let world = Sharded::with(&[1, 2]).written_by_earlier_version();
    assert!(!world.unpin(world.parts(1)[0]));

    assert!(world.unpin(root(1)) && world.is_in_order());
    assert!(world.unpin(root(2)));

    assert_eq!(world.pins(), BTreeMap::new());
}

#[test]
fn leftovers_are_reported_and_only_they_can_be_removed() {
    let world = Sharded::with(&[1, 2]).written_by_earlier_version();
    world.edit(vec![Edit::Unpin(root(1))]);
    world.cluster.run(300);
    assert_eq!(world.health(), Condition::Degraded);

    let parts = world.pins().into_values().filter(|pin| pin.kind != PinType::Meta);
    let removed = parts.filter(|part| world.unpin(part.cid)).count();

    assert_eq!((removed, world.is_in_order(), world.health()), (3, true, Condition::Ok));
}

#[test]
fn leftovers_stay_while_sharded_content_lacks_a_copy() {
    let mut world = Sharded::with(&[1, 2]).written_by_earlier_version();
    let leftover = world.parts(1)[1];
    let needed = world.pins()[&world.parts(2)[1]].clone();
    world.edit(vec![Edit::Unpin(root(1))]);
    world.edit(vec![Edit::Place(needed.cid, vec![world.cluster.id(2)])]);
    for peer in &world.cluster.peers[..2] {
        peer.daemon.world().pins.remove(&needed.cid);
        peer.daemon.world().unpinnable.insert(needed.cid, "no provider".into());
    }
    world.cluster.crash(2);
    world.cluster.run(60);
    assert!(!world.unpin(leftover));

    world.cluster.change(2, Peer::start);
    world.cluster.run(60);
    assert!(world.unpin(leftover));
}

#[test]
fn the_requests_of_users_for_a_root_expire_one_by_one_and_its_shards_with_the_last() {
    let world = Sharded::with(&[1]);
    let now = world.cluster.peers[0].clock.now().wall;
    let expiring = |owner, mut pin: Pin, minutes: u64| {
        pin.options.expire_at = now.saturating_add(Duration::from_secs(minutes * 60));
        Edit::Request(owner, pin)
    };
    let meta = world.pins()[&root(1)].clone();
    let whole = Pin::new(root(1), meta.options.clone());
    // Another crdt peer has taken those of the users at the time of the upload.
    world.edit(vec![
        expiring(Owner::SHARED, meta, 5),
        expiring(Owner::user("ann"), whole.clone(), 10),
        expiring(Owner::user("bob"), whole, 20),
    ]);

    world.cluster.run(15 * 60);
    let left = world.cluster.ask(1, |c| async move { c.requests(root(1)).await }).expect("read");
    assert_eq!(Vec::from_iter(left.by_owner.into_keys()), [Owner::SHARED, Owner::user("bob")]);
    assert!(world.is_in_order());

    world.cluster.run(15 * 60);
    assert_eq!(world.pins(), BTreeMap::new());
}

#[test]
fn the_parts_of_a_root_are_no_versions_of_a_name_that_has_led_to_it() {
    const PATH: &str = "/ipns/example.test";
    let world = Sharded::with(&[1]);
    let mut version = Pin::new(root(1), super::cluster::copies(2));
    cluster_types::follow::Followed::default().set(&mut version.options, PATH);
    // Another crdt peer has made it at the time of the upload. An earlier build has copied its metadata.
    let mut copied = world.pins()[&root(1)].clone();
    copied.options.metadata.clone_from(&version.options.metadata);
    world.edit(vec![Edit::Request(Owner::followed(PATH), version), Edit::Request(Owner::SHARED, copied)]);
    world.cluster.run(120);
    let has_entry = |pin: &Pin| pin.options.metadata.iter().any(|metadata| !metadata.is_empty());
    assert_eq!(Vec::from_iter(world.pins().into_values().filter(has_entry).map(|pin| pin.cid)), [root(1)]);

    world.cluster.ask(0, |c| async move { c.unpin_path(PATH).await }).expect("unpinned");

    world.cluster.run(120);
    assert!(world.is_in_order());
}

#[test]
fn a_root_is_restored_in_shards_although_a_request_for_it_as_a_whole_comes_first() {
    let world = Sharded::with(&[1]);
    world.edit(vec![Edit::Request(Owner::user("ann"), Pin::new(root(1), super::cluster::copies(3)))]);
    assert!(world.unpin(root(1)));
    let mut trash: Vec<_> = world.cluster.ask(0, |c| c.trash(Default::default()).try_concat()).expect("a list");
    trash.sort_by_key(|removed| removed.pin.kind == PinType::Meta);

    let restore = |removed| world.cluster.ask(0, |c| async move { c.restore(removed, false).await }).expect("tried");
    let succeeded = Vec::from_iter(trash.into_iter().map(|removed| restore(removed).error.is_empty()));

    world.cluster.run(5);
    let restored = &world.pins()[&root(1)];
    assert_eq!(
        (succeeded, restored.kind, restored.options.replication_factor_min),
        (vec![false, true], PinType::Meta, 3)
    );
}

#[test]
fn content_is_restored_in_the_form_that_it_had_last() {
    for last in [PinType::Meta, PinType::Data] {
        let world = Sharded::with(&[1]);
        let mut forms = [
            (Owner::SHARED, world.pins()[&root(1)].clone()),
            (Owner::user("ann"), Pin::new(root(1), super::cluster::copies(-1))),
        ];
        forms.sort_by_key(|(_, pin)| pin.kind == last);
        assert!(world.unpin(root(1)));
        for (owner, pin) in forms {
            world.edit(vec![Edit::Request(owner, pin)]);
            assert!(world.unpin(root(1)));
        }
        let trash: Vec<_> = world.cluster.ask(0, |c| c.trash(Default::default()).try_concat()).expect("a list");

        for is_dry_run in [true, false] {
            let restore = |removed| world.cluster.ask(0, move |c| async move { c.restore(removed, is_dry_run).await });
            let succeeded = trash.iter().rev().map(|removed| restore(removed.clone()).expect("tried").error.is_empty());
            assert_eq!(Vec::from_iter(succeeded), [false, true], "{last:?}");
        }

        world.cluster.run(5);
        assert_eq!(world.pins()[&root(1)].kind, last);
    }
}

#[test]
fn a_root_is_restored_although_a_later_request_is_in_the_trash_that_is_not_chosen() {
    let world = Sharded::with(&[1]);
    assert!(world.unpin(root(1)));
    world.edit(vec![Edit::Request(Owner::user("ann"), Pin::new(root(1), super::cluster::copies(1)))]);
    assert!(world.unpin(root(1)));
    let trash: Vec<_> = world.cluster.ask(0, |c| c.trash(Default::default()).try_concat()).expect("a list");
    let [whole, sharded] = trash.try_into().expect("both forms");
    let mut chosen = cluster_types::trash::TrashQuery::default();
    chosen.until = Some(sharded.removed_at);

    let restored = world.cluster.ask(0, |c| async move { c.restore_among(chosen, sharded, false).await });

    assert_eq!(restored.expect("tried").error, "");
    let tenant =
        world.cluster.ask(0, |c| async { cluster_component::component::Accounts::tenant(c, Owner::user("ann")) });
    let dry_run = world.cluster.ask(0, |_| async move { tenant.restore(whole, true).await });
    assert!(dry_run.expect("tried").error.contains("in another form"));
}

#[test]
fn exported_requests_for_whole_content_extend_its_root_and_only_that_of_a_user_is_reported() {
    for (owner, is_covered) in [(Owner::uploader("ada"), true), (Owner::user("ann"), false)] {
        let world = Sharded::with(&[1]);
        let by_owner = [(owner, Pin::new(root(1), super::cluster::copies(3)))].into();
        let exported = cluster_types::Requests { by_owner, allocations: Vec::new() };

        let imported = world.cluster.ask(1, |c| async move { c.import(exported, Purpose::Extend).await });

        world.cluster.run(5);
        assert_eq!((imported.is_ok(), world.pins()[&world.parts(1)[0]].allocations.len()), (is_covered, 3));
    }
}

#[test]
fn a_restore_and_an_extension_take_the_peers_that_there_are_and_get_the_others_later() {
    for purpose in [Purpose::Extend, Purpose::Missing] {
        let mut world = Sharded::with(&[1]);
        let mut wanted = world.pins()[&root(1)].clone();
        wanted.options.replication_factor_min = 4;
        wanted.options.replication_factor_max = 4;
        assert!(world.unpin(root(1)));
        let plain = Pin::new(super::cluster::cid(1), super::cluster::copies(4));
        let order = ShardedOrder { root: wanted, parts: Arc::default(), hold: None, uploader: None, purpose };

        let (parts, plain) = world.cluster.ask(0, move |c| async move {
            (
                c.pin_sharded(order).await.expect("restored"),
                c.request(Owner::SHARED, plain, purpose).await.expect("restored"),
            )
        });

        assert_eq!([&parts[0], &plain].map(|pin| pin.allocations.len()), [3, 3]);
        world.cluster.add_peer(setup(2, 2));
        world.cluster.run(120);
        assert_eq!([&parts[0], &plain].map(|pin| world.pins()[&pin.cid].allocations.len()), [4, 4]);
    }
}

#[test]
fn an_extension_in_another_form_fails_while_a_shard_has_no_copy() {
    let mut world = Sharded::with(&[1]);
    let other_cut = Pin { reference: Some(super::cluster::cid(9)), ..world.pins()[&root(1)].clone() };
    let holders = world.pins()[&world.parts(1)[0]].allocations.clone();
    let (holders, others): (Vec<_>, Vec<_>) = (0..3).partition(|at| holders.contains(&world.cluster.id(*at)));
    let errors = |world: &Sharded| {
        let purpose = Purpose::Extend;
        let order =
            ShardedOrder { root: other_cut.clone(), parts: Arc::default(), hold: None, uploader: None, purpose };
        world.cluster.ask(others[0], move |c| async move {
            let whole = c.request(Owner::SHARED, Pin::new(root(1), PinOptions::default()), purpose).await;
            [whole.err(), c.pin_sharded(order).await.err()].map(|error| error.map(|it| it.to_string()))
        })
    };
    assert_eq!(errors(&world), [None, None]);

    holders.iter().for_each(|at| world.cluster.crash(*at));
    world.cluster.run(60);

    for error in errors(&world) {
        assert!(error.as_ref().is_some_and(|text| text.contains("no present peer has its shard")), "{error:?}");
    }
}

#[test]
fn shards_stay_while_a_root_has_no_list() {
    let world = Sharded::with(&[1]).written_by_earlier_version();
    let shard = world.parts(1)[0];

    world.edit(vec![Edit::Request(Owner::SHARED, Pin { reference: None, ..world.pins()[&root(1)].clone() })]);

    assert!(!world.unpin(shard));
    assert!(world.cluster.ask(0, |c| async move { c.repo_gc_local().await }).is_err());
}

#[test]
fn a_root_without_a_list_is_damaged() {
    let world = Sharded::with(&[]);
    let pin = Pin { kind: PinType::Meta, max_depth: 0, ..Pin::new(root(1), super::cluster::copies(1)) };

    world.edit(vec![Edit::Request(Owner::SHARED, pin)]);

    assert_eq!((world.health(), world.verdicts()), (Condition::Critical, [false; 4]));
    let status = world.cluster.ask(1, |c| async move { c.status(&root(1)).await }).expect("a status");
    assert!(status.peer_map.values().all(|at| at.status == TrackerStatus::PIN_ERROR), "{status:?}");
    assert!(world.unpin(root(1)));
    assert_eq!(world.health(), Condition::Ok);
}
