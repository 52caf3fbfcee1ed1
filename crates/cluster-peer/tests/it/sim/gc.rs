//! What a garbage collection keeps of the pins of other peers.

use super::cluster::Cluster;
use super::embedded::file;
use super::peer::{Setup, setup};
use cluster_component::component::Pins as _;
use cluster_component::component::{Copies as _, IpfsConnector};
use cluster_testkit::disk::DiskFault;
use cluster_types::{Pin, PinOptions};
use futures::{StreamExt, stream};
use std::time::Duration;

#[test]
fn sim_blocks_stay_until_the_holder_of_their_pin_says_that_it_has_them() {
    let mut cluster = Cluster::of(2, &Setup { embeds: true, ..setup(1, 1) });
    let blocks = file(0);
    let has_them =
        |cluster: &Cluster| [0, 1].map(|at| cluster.peers[at].node.as_ref().and_then(|node| node.has(&blocks)));
    let collect = |cluster: &Cluster| cluster.ask(0, |c| async move { c.repo_gc_local().await }).expect("collected");
    let node = cluster.peers[0].node.as_ref().and_then(|node| node.running.clone()).expect("it runs");
    let stored = stream::iter(blocks.clone()).map(Ok).boxed();
    let put = cluster.scheduler.complete(Duration::from_secs(1), async move { node.block_put(stored).await });
    assert_eq!(put, Some(Ok(())));

    // The holder answers, but cannot store the pin, so it does not know that it lacks anything.
    cluster.change(1, |peer, ground| peer.set_disk(Some(DiskFault::Full), ground));
    let root = blocks.last().expect("a root").cid;
    let pin = Pin { allocations: vec![cluster.id(1)], ..Pin::new(root, PinOptions::default()) };
    cluster.ask(0, |c| async move { c.pin(pin).await }).expect("pinned");
    cluster.run(5);
    collect(&cluster);
    assert_eq!(has_them(&cluster), [Some(true), Some(false)]);

    cluster.change(1, |peer, ground| peer.set_disk(None, ground));
    cluster.run(120);
    collect(&cluster);
    assert_eq!(has_them(&cluster), [Some(false), Some(true)]);
}
