//! Tests the adder's steps for content that has its blocks already, as a restore takes them.

use crate::adds::adder;
use crate::informers::World;
use bytes::Bytes;
use cluster_component::component::{Adder, Blocks, Ingest};
use cluster_component::errors::ClusterError;
use cluster_component::rpc::{Cluster, Target};
use cluster_types::{Block, Cid, Owner, PeerId, Pin, PinOptions};
use dag::hash::Naming;
use futures::{StreamExt, stream};

fn block() -> Block {
    let data = Bytes::from_static(b"content");
    Block::verified(Cid(Naming { version_1: true, ..Naming::default() }.cid(dag::RAW, &data)), data)
}

fn pin() -> Pin {
    Pin::new(block().cid, PinOptions { replication_factor_min: 1, replication_factor_max: 2, ..PinOptions::default() })
}

fn blocks(items: impl IntoIterator<Item = Result<Block, ClusterError>>) -> Blocks {
    stream::iter(Vec::from_iter(items)).boxed()
}

async fn begin(world: &World, holders: &[PeerId]) -> Box<dyn Ingest> {
    adder(world).ingest(pin(), holders.to_vec()).await.expect("begun")
}

/// The allocations of the pin, if it is in the pinset.
async fn allocations(world: &World) -> Option<Vec<PeerId>> {
    world.rpc.call::<Cluster::PinGet>(Target::Local, block().cid).await.ok().map(|pin| pin.allocations)
}

fn is_protected(world: &World) -> bool {
    world.daemon.world().calls.contains(&format!("pin_stored {}", block().cid))
}

#[tokio::test]
async fn blocks_are_pinned_at_the_peers_that_stored_them_and_protected_if_they_are_complete() {
    for is_complete in [true, false] {
        let world = World::new();
        let unreachable = PeerId::random();
        let mut ingest = begin(&world, &[unreachable, world.rpc.me()]).await;

        ingest.send(blocks([Ok(block())])).await.expect("sent");
        assert_eq!((world.daemon.leases(), allocations(&world).await), (1, None));
        ingest.pin(block().cid, vec![(Owner::SHARED, pin())], is_complete).await.expect("pinned");
        drop(ingest);

        assert!(world.daemon.world().has_whole(&block().cid));
        assert_eq!(allocations(&world).await, Some(vec![world.rpc.me()]));
        assert_eq!((is_protected(&world), world.daemon.leases()), (is_complete, 0));
    }
}

#[tokio::test]
async fn a_request_that_was_made_while_the_blocks_were_sent_keeps_its_options() {
    let world = World::new();
    let mut ingest = begin(&world, &[world.rpc.me()]).await;
    ingest.send(blocks([Ok(block())])).await.expect("sent");
    let named = Pin::new(block().cid, PinOptions { name: "new".into(), ..PinOptions::default() });
    world.rpc.call::<Cluster::Pin>(Target::Local, named).await.expect("pinned");
    let read = || world.rpc.call::<Cluster::PinGet>(Target::Local, block().cid);
    let before = read().await.expect("pinned");

    ingest.pin(block().cid, vec![(Owner::SHARED, pin())], true).await.expect("pinned");

    assert_eq!(read().await, Ok(before));
}

#[tokio::test]
async fn nothing_is_pinned_after_the_blocks_or_all_peers_have_failed() {
    let broken = ClusterError::Body("broken".into());
    for (room, last, reason) in [(None, Err(broken), "broken"), (Some(0), Ok(block()), "no room is left")] {
        let world = World::new();
        world.daemon.world().room_for_blocks = room;
        let mut ingest = begin(&world, &[world.rpc.me()]).await;

        let error = ingest.send(blocks([Ok(block()), last])).await.expect_err("failed");

        assert!(error.to_string().ends_with(reason), "{error}");
        ingest.pin(block().cid, vec![(Owner::SHARED, pin())], true).await.expect_err("refused");
        assert_eq!(allocations(&world).await, None);
    }
}

/// Connectors refuse a stream without blocks.
#[tokio::test]
async fn content_without_blocks_is_pinned_without_a_stream() {
    let world = World::new();
    let mut ingest = begin(&world, &[world.rpc.me()]).await;

    ingest.send(blocks([])).await.expect("sent");
    ingest.pin(block().cid, vec![(Owner::SHARED, pin())], true).await.expect("pinned");

    assert!(!world.daemon.world().calls.contains(&"block_put".to_owned()));
    assert_eq!(allocations(&world).await, Some(vec![world.rpc.me()]));
}
