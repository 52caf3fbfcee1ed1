//! Tests adds: how many run at a time, which root they have, and what a sharded add pins while it runs and after it has
//! failed.

use crate::informers::World;
use bytes::Bytes;
use cluster_component::component::{Adder, Consensus, IpfsConnector, Part, PartKind};
use cluster_component::errors::ClusterError;
use cluster_component::rpc::{Cluster, Target};
use cluster_component::tasks::TaskScope;
use cluster_peer::add::BlockAdder;
use cluster_testkit::{TokioSpawn, eventually};
use cluster_types::{AddFormat, AddParams, PinOptions, PinType, TrackerStatus};
use futures::channel::oneshot;
use futures::{FutureExt, StreamExt, poll, stream};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// A file of eight blocks, all of them different.
fn file() -> Part {
    let bytes: Vec<u8> = (0..1_u32 << 19).flat_map(u32::to_be_bytes).collect();
    let kind = PartKind::File(stream::iter([Ok(Bytes::from(bytes))]).boxed());
    Part { path: "large.bin".into(), kind, mode: None, mtime: None }
}

pub(crate) fn adder(world: &World) -> Arc<BlockAdder> {
    let connector = Arc::clone(&world.daemon) as Arc<dyn IpfsConnector>;
    Arc::new(BlockAdder::new(world.rpc.clone(), connector, TaskScope::new(Arc::new(TokioSpawn)), world.clock()))
}

/// Each add needs its own memory, so the number of concurrent adds is limited.
#[tokio::test]
async fn an_add_waits_for_a_slot_with_a_timeout() {
    let world = World::new();
    let adder = adder(&world);
    let take = async || adder.turn().await.expect("a turn");
    let mut turns = Vec::new();
    for _ in 0..1_000 {
        turns.push(take().await);
    }

    let mut next = pin!(adder.turn());
    assert!(poll!(&mut next).is_pending());
    let turn = turns.pop().expect("one of them");
    let lines: Vec<_> =
        Arc::clone(&adder).add(turn, AddParams::default(), stream::iter([Ok(file())]).boxed()).collect().await;
    assert!(lines.iter().all(Result::is_ok), "{lines:?}");
    turns.push(next.now_or_never().expect("an add has ended").expect("a turn"));

    let mut late = pin!(adder.turn());
    assert!(poll!(&mut late).is_pending());
    world.clock.advance(Duration::from_secs(30));
    let refused = late.now_or_never().expect("an answer").err().expect("no turn").to_string();
    assert!(refused.contains("retry later"), "{refused}");
}

#[tokio::test]
async fn a_second_root_is_rejected_before_it_is_read() {
    let (world, is_read) = (World::new(), Arc::new(AtomicBool::new(false)));
    let params = AddParams { shard: true, ..AddParams::default() };
    let note = Arc::clone(&is_read);
    let bytes = stream::once(async move {
        note.store(true, Ordering::Relaxed);
        Ok(Bytes::from_static(b"more"))
    });
    let other = Part { path: "other".into(), kind: PartKind::File(bytes.boxed()), mode: None, mtime: None };

    let told: Vec<_> =
        adder(&world).add(Box::new(()), params.clone(), stream::iter([Ok(file()), Ok(other)]).boxed()).collect().await;

    let refused = told.last().expect("an output line").as_ref().expect_err("two roots").to_string();
    assert!(refused.contains("add with wrap-with-directory=true") && !is_read.load(Ordering::Relaxed), "{refused}");

    // The contents of CAR files cannot be wrapped in a directory.
    let car = Bytes::from_static(include_bytes!("../../../dag/tests/data/car/multi_root.car"));
    let car = PartKind::File(stream::iter([Ok(car)]).boxed());
    let car = Part { path: "two.car".into(), kind: car, mode: None, mtime: None };
    let params = AddParams { format: AddFormat::Car, ..params };
    let told: Vec<_> = adder(&world).add(Box::new(()), params, stream::iter([Ok(car)]).boxed()).collect().await;
    let [Err(refused)] = &told[..] else { panic!("content was added: {told:?}") };
    assert!(refused.to_string().contains("add without shard=true"), "{refused}");
}

#[tokio::test]
async fn the_add_of_a_car_file_fails_if_a_collection_has_taken_blocks_that_it_had() {
    let world = World::new();
    world.daemon.world().has_only_roots = true;
    let leaf = dag::shard::node(&[]);
    let root = dag::shard::node(&[leaf.cid]);
    let succeeds = async |blocks: &[&dag::Block]| {
        let sections = blocks.iter().map(|block| dag::car::section(&block.cid, &block.data));
        let car = Vec::from_iter([dag::car::header(&root.cid)].into_iter().chain(sections).map(Ok));
        let car =
            Part { path: "a.car".into(), kind: PartKind::File(stream::iter(car).boxed()), mode: None, mtime: None };
        let params = AddParams { format: AddFormat::Car, ..AddParams::default() };
        let lines: Vec<_> = adder(&world).add(Box::new(()), params, stream::iter([Ok(car)]).boxed()).collect().await;
        lines.iter().all(Result::is_ok)
    };

    assert_eq!([succeeds(&[&root]).await, succeeds(&[&leaf, &root]).await], [true, false]);
}

/// `add -r ..` must pin the directory, not each of its entries.
#[tokio::test]
async fn a_directory_without_a_name_is_the_root_of_the_following_entries() {
    let world = World::new();
    let part = |path: &str, kind| Ok(Part { path: path.into(), kind, mode: None, mtime: None });
    let text = |text: &'static str| PartKind::File(stream::iter([Ok(Bytes::from(text))]).boxed());
    let parts = stream::iter([part("", PartKind::Directory), part("a", text("a")), part("b", text("b"))]).boxed();

    let told: Vec<_> = adder(&world).add(Box::new(()), AddParams::default(), parts).collect().await;

    let told: Vec<_> = told.into_iter().map(|line| line.expect("added")).collect();
    let pinset = world.consensus.state();
    let is_pinned: Vec<_> = told
        .iter()
        .map(|line| (line.name.as_str(), pinset.contains(&line.cid.expect("done")).expect("read")))
        .collect();
    assert_eq!(is_pinned, [("a", false), ("b", false), ("", true)]);
}

/// Each of them must be pinned. Browsers call every file of a form `blob` if it has no name.
#[tokio::test]
async fn files_with_the_same_name_are_separate_roots() {
    let world = World::new();
    let part = |path: &str, kind| Ok(Part { path: path.into(), kind, mode: None, mtime: None });
    let text = |text: &'static str| PartKind::File(stream::iter([Ok(Bytes::from(text))]).boxed());
    let parts = stream::iter([
        part("blob", text("1")),
        part("blob", text("2")),
        part("blob", PartKind::Directory),
        part("blob/inside", text("3")),
        part("blob", text("4")),
    ]);

    let told: Vec<_> = adder(&world).add(Box::new(()), AddParams::default(), parts.boxed()).collect().await;

    let pinset = world.consensus.state();
    let told = told.into_iter().map(|line| line.expect("added"));
    let pinned = told.map(|line| (line.name, pinset.contains(&line.cid.expect("done")).expect("read")));
    let expected = [("blob", true), ("blob", true), ("blob/inside", false), ("blob", true), ("blob", true)];
    assert_eq!(pinned.collect::<Vec<_>>(), expected.map(|(name, pinned)| (name.to_owned(), pinned)));
}

/// Storing all shards can take hours. Garbage collection would remove the first ones if they were not pinned until
/// then.
#[tokio::test]
async fn shards_are_pinned_during_the_add_and_unpinned_if_it_fails() {
    for breaks in [true, false] {
        let world = World::new();
        let pinset = world.consensus.state();
        let pin = PinOptions { shard_size: 600_000, ..PinOptions::default() };
        let (rest, comes) = oneshot::channel::<Part>();
        let comes = async move { comes.await.map_err(|_| ClusterError::Body("the client disconnected".into())) };
        let parts = stream::iter([Ok(file())]).chain(stream::once(comes)).boxed();

        let mut lines = adder(&world).add(Box::new(()), AddParams { shard: true, pin, ..AddParams::default() }, parts);
        let first = loop {
            let line = lines.next().await.expect("another line").expect("no error");
            if line.name == "shard-0" {
                break line.cid.expect("a shard");
            }
        };
        assert!(pinset.contains(&first).expect("read"));

        // The add ends early: either with an error, or because the client is gone.
        if breaks {
            drop(rest);
            assert!(lines.any(|line| std::future::ready(line.is_err())).await);
        } else {
            drop(lines);
        }
        eventually("nothing is pinned", || pinset.is_empty().expect("read")).await;
    }
}

/// The shards are separate pins, and no daemon pins the root itself, so recovering only the root would do nothing.
#[tokio::test]
async fn recovering_a_sharded_pin_at_one_peer_recovers_its_shards() {
    let world = World::new();
    let pin = PinOptions { shard_size: 600_000, ..PinOptions::default() };
    let params = AddParams { shard: true, pin, ..AddParams::default() };
    let told: Vec<_> = adder(&world).add(Box::new(()), params, stream::iter([Ok(file())]).boxed()).collect().await;
    let cid_of = |name| told.iter().flatten().find(|line| line.name == name).and_then(|line| line.cid).expect(name);
    let (root, shard) = (cid_of("large.bin"), cid_of("shard-0"));
    let (tracker, tasks) = (&world.tracker, TaskScope::new(Arc::new(TokioSpawn)));
    Arc::clone(tracker).start(&tasks).await.expect("started");
    let is_pinned = || {
        world.clock.advance(Duration::from_millis(100));
        tracker.status(&shard).now_or_never().is_some_and(|info| info.status.status == TrackerStatus::PINNED)
    };
    eventually("the shard is pinned", is_pinned).await;
    world.daemon.world().pins.remove(&shard);

    world.rpc.call::<Cluster::RecoverLocal>(Target::Local, root).await.expect("recovered");

    let is_held = || {
        world.clock.advance(Duration::from_millis(100));
        world.daemon.holds(&shard).is_some()
    };
    eventually("the shard is pinned again", is_held).await;
    tasks.stop().await;
}

/// Unlike in the reference, removing one of two pins with the same content keeps the shards that they share.
#[tokio::test]
async fn shards_stay_pinned_while_any_pin_uses_them() {
    let world = World::new();
    let pinset = world.consensus.state();
    let pin = PinOptions { shard_size: 600_000, ..PinOptions::default() };
    let params = AddParams { shard: true, wrap: true, pin, ..AddParams::default() };
    let mut roots = Vec::new();
    for name in ["one", "two"] {
        let text = PartKind::File(stream::iter([Ok(Bytes::from(name))]).boxed());
        let other = Part { path: name.into(), kind: text, mode: None, mtime: None };
        let parts = stream::iter([Ok(file()), Ok(other)]).boxed();
        let told: Vec<_> = adder(&world).add(Box::new(()), params.clone(), parts).collect().await;
        let root = told.iter().flatten().find(|line| line.name.is_empty()).and_then(|line| line.cid);
        roots.push(root.expect("a directory around both"));
    }
    let shards = || {
        let pins = pinset.page(None, 1_000).expect("read").into_iter();
        pins.filter(|pin| pin.kind == PinType::Shard).count()
    };
    let (of_both, unpin) = (shards(), async |cid| world.rpc.call::<Cluster::Unpin>(Target::Local, cid).await);

    unpin(roots[0]).await.expect("unpinned");
    let of_second = shards();
    unpin(roots[1]).await.expect("unpinned");

    // The file has the same shards in both; only the last shard of each differs.
    assert!(of_second > 1 && of_second == of_both - 1, "{of_both} shards, then {of_second}");
    assert!(pinset.is_empty().expect("read"));
}
