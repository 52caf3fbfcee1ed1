//! Content moves between members in streams: few requests, nothing twice, and a holder that fails costs only time.

mod world;

use crate::support::{bytes, file, put, read, recursive};
use cluster_component::component::{IpfsConnector, PinProgress};
use cluster_component::content::{CarScope, Duplicates};
use cluster_component::errors::ConnectorError;
use cluster_component::ports::{Block, in_time, sleep};
use cluster_embedded::{Embedded, EmbeddedConfig};
use cluster_testkit::Chance;
use cluster_types::{Cid, GoDuration, Pin};
use dag::transfer::{Message, Scope, Want};
use dag::tree::{Directory, Entry, Form};
use futures::future::join;
use futures::{AsyncReadExt, AsyncWriteExt, StreamExt, TryStreamExt};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use world::{Fault, World};

type Dag = (Cid, Vec<Block>);

/// Directories of more than 100 entries are sharded.
fn folder(files: impl IntoIterator<Item = (String, Vec<u8>)>) -> Dag {
    let (mut folder, mut blocks) = (Directory::default(), Vec::new());
    for (path, content) in files {
        let (root, own) = file(&content);
        folder.put(&path, Entry { cid: *root, tsize: 1 }).expect("a path");
        blocks.extend(own);
    }
    let mut out = |block: dag::Block| blocks.push(Block::claimed(Cid(block.cid), block.data));
    let root = folder.finish("", Form { links_max: Some(100), ..Form::default() }, &mut out, &mut |_, _| {});
    (Cid(root.expect("a directory").cid), blocks)
}

fn wide() -> Dag {
    folder((0..600).map(|n| (n.to_string(), bytes(n, 1_500))))
}

fn deep() -> Dag {
    folder((0..100).map(|n| ("d/".repeat(n) + "f", bytes(n as u64, 100))))
}

/// Pins, checks the stored bytes and the reported size, and returns the seconds that it took.
fn pin(world: &World, node: &Arc<Embedded>, (root, blocks): &Dag) -> f64 {
    pin_as(world, node, recursive(*root), blocks)
}

fn pin_as(world: &World, node: &Arc<Embedded>, pin: Pin, blocks: &[Block]) -> f64 {
    let (reported, pinning) = (Arc::new(Mutex::new(PinProgress::default())), Arc::clone(node));
    let noted = Arc::clone(&reported);
    let (pinned, secs) =
        world.run(async move { pinning.pin(&pin, Some(Arc::new(move |now| *noted.lock() = now))).await });
    pinned.expect("pinned");
    assert!(blocks.iter().all(|block| node.blocks().get(&block.cid).as_ref() == Some(&block.data)));
    let sizes: BTreeMap<_, _> = blocks.iter().map(|block| (block.cid, block.data.len() as u64)).collect();
    assert_eq!(*reported.lock(), PinProgress { blocks: sizes.len() as u64, bytes: sizes.values().sum() });
    secs
}

/// A world with a holder of these blocks, and an empty node.
fn two(blocks: &[Block]) -> (World, Arc<Embedded>) {
    let mut world = World::new(1);
    world.node(blocks);
    let node = world.node(&[]);
    (world, node)
}

#[test]
fn a_pin_of_any_shape_takes_one_block_by_bitswap_and_one_stream() {
    for dag in [file(&bytes(1, 1_000_000)), wide(), deep()] {
        let (world, node) = two(&dag.1);
        pin(&world, &node, &dag);
        assert_eq!(world.requests(), (1, 1));
    }
}

#[test]
fn a_block_that_occurs_many_times_is_sent_once() {
    let zeros = file(&vec![0; 1_000_000]);
    let (world, node) = two(&zeros.1);
    pin(&world, &node, &zeros);
    assert!(world.sent() < 20_000);
}

#[test]
fn a_holder_sends_at_most_one_piece_more_than_its_credit() {
    let (root, blocks) = file(&bytes(1, 3_000_000));
    let (world, _) = two(&blocks);
    let (mut stream, clock) = (world.stream(), world.scheduler.clock(0));
    let request = Message::Request { is_read: false, wants: vec![Want { cid: *root, scope: Scope::All }] };

    let (sizes, _) = world.run(async move {
        let (mut answer, mut sizes) = (Vec::new(), Vec::new());
        for message in [request, Message::Credit(1_000_000), Message::Credit(9_000_000)] {
            stream.write_all(&message.encode()).await.expect("sent");
            let mut buffer = vec![0; 64 << 10];
            while let Some(Ok(read @ 1..)) = in_time(&*clock, Duration::from_secs(2), stream.read(&mut buffer)).await {
                answer.extend_from_slice(&buffer[..read]);
            }
            sizes.push(answer.len());
        }
        sizes
    });

    assert!(matches!(sizes[..], [0, 1_000_000..1_600_000, 3_000_000..4_000_000]), "{sizes:?}");
}

#[test]
fn a_file_that_needs_more_credit_takes_one_stream_too() {
    let dag = file(&bytes(1, 18_000_000));
    let (world, node) = two(&dag.1);
    pin(&world, &node, &dag);
    assert_eq!(world.requests(), (1, 1));
}

#[test]
fn a_pin_of_limited_depth_gets_nothing_below_it() {
    let (root, blocks) = file(&bytes(1, 500_000));
    let (world, node) = two(&blocks);
    let is_inner = |block: &Block| !dag::links::links_of(&block.cid, &block.data).expect("a node").is_empty();
    let (inner, leaves): (Vec<_>, Vec<_>) = blocks.into_iter().partition(is_inner);

    pin_as(&world, &node, Pin { max_depth: 1, ..recursive(root) }, &inner);

    assert!(leaves.iter().all(|leaf| node.blocks().get(&leaf.cid).is_none()));
}

#[test]
fn a_new_version_costs_its_changes_and_what_is_under_way() {
    let version =
        |last: u64| folder((0..40).map(|n| (format!("a/b/{n:02}"), bytes(if n == 39 { last } else { n }, 150_000))));
    let (mut world, old, new) = (World::new(1), version(100), version(101));
    world.node(&new.1);
    let node = world.node(&old.1);

    pin(&world, &node, &new);

    let sent = world.sent();
    assert!(sent < 1_400_000, "{sent} of 6 MB, although only two pieces are under way");
}

#[test]
fn a_cancelled_pin_resumes_where_it_was() {
    let dag = file(&bytes(1, 3_000_000));
    let (world, node) = two(&dag.1);
    let (first, clock, wanted) = (Arc::clone(&node), world.scheduler.clock(0), recursive(dag.0));
    world.run(async move { in_time(&*clock, Duration::from_secs(2), first.pin(&wanted, None)).await });
    let before = world.sent();

    pin(&world, &node, &dag);

    assert!(before > 1_500_000 && before + world.sent() < 3_350_000, "{before}");
}

#[test]
fn three_holders_are_faster_than_one_and_peers_without_a_copy_do_not_delay() {
    let dag = file(&bytes(1, 12_000_000));
    let mut world = World::new(1);
    for blocks in [&dag.1[..], &[], &dag.1, &[], &dag.1] {
        world.node(blocks);
    }
    let node = world.node(&[]);

    let secs = pin(&world, &node, &dag);

    let sent = world.links.lock().sent.clone();
    assert!(secs < 8.0 && sent.values().filter(|bytes| **bytes > 2_000_000).count() == 3, "{secs} s, {sent:?}");
}

#[test]
fn a_holder_that_fails_in_the_middle_of_a_stream_costs_only_time() {
    let content = bytes(1, 300_000);
    let dag = file(&content);
    for seed in 0..32 {
        let fault = [Fault::Dies, Fault::Stalls, Fault::Drips, Fault::FlipsBit][seed as usize % 4];
        let (mut world, is_pin, holders) = (World::new(seed), seed & 4 == 0, if seed & 8 == 0 { 1 } else { 2 });
        (0..holders).for_each(|_| drop(world.node(&dag.1)));
        let (node, root) = (world.node(&[]), dag.0);
        world.links.lock().fault = Some((fault, Chance::new(seed).place(if seed < 16 { 290_000 } else { 40 })));
        println!("seed {seed}: {fault:?}");

        let pinning = if is_pin { pin(&world, &node, &dag) } else { 0.0 };
        let (came, reading) = world.run(async move { read(&node, root).await });

        assert!(came == content && world.requests() > (1, 1));
        assert!(
            pinning < if fault == Fault::Drips { 40.0 } else { 10.0 } && reading < 10.0,
            "{pinning} and {reading} s"
        );
    }
}

#[test]
fn blocks_that_are_scattered_over_peers_are_all_found() {
    for seed in 0..12 {
        println!("seed {seed}");
        let (mut world, chance, mut shares) = (World::new(seed), Chance::new(seed), [vec![], vec![], vec![]]);
        let dag = folder((0..30).map(|n| (format!("{}/{n}", n % 4), bytes(chance.below(9), chance.place(9_000)))));
        dag.1.iter().for_each(|block| shares[chance.place(3)].push(block.clone()));
        let [.., node] = shares.map(|blocks| world.node(&blocks));
        pin(&world, &node, &dag);
    }
}

#[test]
fn without_streams_the_window_of_bitswap_grows() {
    let content = bytes(1, 3_000_000);
    let dag = file(&content);
    let [(pinning, node), (reading, reader)] = [(); 2].map(|()| two(&dag.1));
    [&pinning, &reading].iter().for_each(|world| world.links.lock().has_only_bitswap = true);

    let (pinned, root) = (pin(&pinning, &node, &dag), dag.0);
    let (came, secs) = reading.run(async move { read(&reader, root).await });

    assert!(came == content && pinned < 1.5 && secs < 3.0, "{pinned} and {secs} s for 3,000 blocks of 80 ms");
    assert_eq!([pinning.requests(), reading.requests()], [(dag.1.len(), 1); 2]);
}

#[test]
fn a_reader_gets_its_range_and_no_more() {
    let content = bytes(1, 1_000_000);
    let (root, blocks) = file(&content);
    let (world, node) = two(&blocks);

    let (pieces, _) = world.run(node.content().read(root, 300_500..400_500).try_collect::<Vec<_>>());

    assert!(pieces.expect("read").concat() == content[300_500..400_500]);
    assert!(world.requests() == (1, 1) && world.sent() < 130_000);
}

/// An upload to another peer can still be on its way when its download begins.
#[test]
fn a_download_waits_for_a_holder_and_takes_one_stream() {
    let content = bytes(1, 1_000_000);
    let (root, blocks) = file(&content);
    let mut world = World::new(1);
    let holder = world.node(&[]);
    let node = world.node(&[]);
    world.links.lock().members_lack_blocks = true;
    let gateway = node.gateway_content();
    assert!(matches!(world.run(async move { gateway.block(&root).await }).0, Err(ConnectorError::NotFound(_))));
    let download = node.pinned_content().expect("its own").within(GoDuration::from_secs(50));
    let clock = world.scheduler.clock(0);
    let upload = async move {
        sleep(&*clock, Duration::from_secs(20)).await;
        put(&holder, &blocks).await;
    };

    let ((pieces, ()), _) =
        world.run(join(Arc::clone(&download).read(root, 0..u64::MAX).try_collect::<Vec<_>>(), upload));

    assert!(pieces.expect("read").concat() == content);
    assert_eq!(world.requests().1, 1);
    assert!(world.sent() > 900_000);
    let missing = file(&bytes(2, 100)).0;
    let late = ConnectorError::Stalled(format!("block {missing} did not come within 50 s"));
    assert_eq!(world.run(async move { download.block(&missing).await }).0, Err(late));
}

#[test]
fn a_reader_that_pauses_fetches_nothing_and_continues_later() {
    let content = bytes(1, 3_000_000);
    let (root, blocks) = file(&content);
    let (world, node) = two(&blocks);
    let ((first, rest), _) = world.run(node.content().read(root, 0..u64::MAX).into_future());

    world.scheduler.run_for(Duration::from_secs(500));

    assert!(world.sent() < 100_000);
    let (pieces, secs) = world.run(futures::stream::iter(first).chain(rest).try_collect::<Vec<_>>());
    assert!(pieces.expect("read").concat() == content && secs < 4.0, "{secs} s");
    assert_eq!(world.requests().1, 2);
}

#[test]
fn paths_listings_and_archives_take_one_stream() {
    let (deep, wide) = (deep(), wide());
    let (world, node) = two(&[&deep.1[..], &wide.1].concat());
    let content = node.content();
    let (found, _) = world.run(async move { content.resolve(&deep.0, &("d/".repeat(99) + "f")).await });
    assert_eq!((found.expect("found").cid, world.requests()), (file(&bytes(99, 100)).0, (1, 1)));
    let (entries, _) = world.run(node.content().list(wide.0).try_concat());
    assert_eq!((entries.expect("listed").len(), world.requests()), (600, (1, 1)));

    let (mut world, node) = two(&wide.1);
    let holder = world.node(&wide.1);
    let car = |node: &Embedded| {
        let pieces = node.content().car(wide.0, String::new(), CarScope::All, Duplicates::LeftOut);
        world.run(pieces.try_collect::<Vec<_>>()).0.expect("read").concat()
    };
    assert!(car(&node) == car(&holder) && world.requests() == (1, 1));

    let nested = folder((0..90).map(|n| (format!("{}/{n:02}", n / 10), bytes(n, 2_500))));
    let (world, node) = two(&nested.1);
    let all = node.content().for_all_of(nested.0).expect("a view");
    world.run(async move {
        for n in 0..90 {
            let file = all.resolve(&nested.0, &format!("{}/{n:02}", n / 10)).await.expect("found").cid;
            let pieces: Vec<_> = Arc::clone(&all).read(file, 0..u64::MAX).try_collect().await.expect("read");
            assert!(pieces.concat() == bytes(n, 2_500));
        }
    });
    assert_eq!(world.requests(), (1, 1));
}

#[test]
fn copy_max_limits_pins_with_both_protocols_but_no_reader() {
    for has_only_bitswap in [false, true] {
        let (mut world, pinned, (video, blocks)) =
            (World::new(1), file(&bytes(1, 1_000_000)), file(&bytes(2, 1_000_000)));
        world.node(&[&pinned.1[..], &blocks].concat());
        world.links.lock().has_only_bitswap = has_only_bitswap;
        let node = world.node_with(EmbeddedConfig { copy_max: "100kB".into(), ..EmbeddedConfig::default() }, &[]);

        let pinning = pin(&world, &node, &pinned);
        let (_, reading) = world.run(async move { read(&node, video).await });

        assert!((10.0..12.0).contains(&pinning) && reading < 2.0, "{pinning} and {reading} s");
    }
}

#[test]
fn a_limited_pin_skips_what_a_reader_has_fetched_meanwhile() {
    let (mut world, (root, blocks)) = (World::new(1), file(&bytes(1, 3_000_000)));
    world.node(&blocks);
    let node = world.node_with(EmbeddedConfig { copy_max: "100kB".into(), ..EmbeddedConfig::default() }, &[]);
    let clock = world.scheduler.clock(0);

    let (pinned, secs) = world.run(async move {
        let reading = async {
            cluster_component::ports::sleep(&*clock, Duration::from_secs(1)).await;
            read(&node, root).await
        };
        let pin = recursive(root);
        futures::join!(node.pin(&pin, None), reading).0
    });

    pinned.expect("pinned");
    assert!(secs < 15.0, "{secs} s, of 30 that the limit alone would take");
}

#[test]
fn a_reader_goes_before_the_pins_of_its_peer_and_of_others() {
    for at_same_peer in [true, false] {
        let files: Vec<_> = (0..4).map(|n| file(&bytes(n, 3_000_000))).collect();
        let (mut world, reader) = two(&files.iter().flat_map(|(_, blocks)| blocks.clone()).collect::<Vec<_>>());
        let copier = if at_same_peer { Arc::clone(&reader) } else { world.node(&[]) };
        for (root, _) in &files[1..] {
            let (copier, pin) = (Arc::clone(&copier), recursive(*root));
            let pinning = async move { copier.pin(&pin, None).await.expect("pinned") };
            world.scheduler.spawner(world.scheduler.new_group()).spawn("pin", Box::pin(pinning));
        }

        let video = files[0].0;
        let (_, secs) = world.run(async move { read(&reader, video).await });

        // In each of three periods, the pins take 0.5 s, and 0.4 s more for what they have under way.
        assert!(secs < 3.4 + 3.0 * 0.9, "{secs} s; alone it takes 3.4 s, and with an equal share 13 s");
    }
}
