//! Tests the pins of shards. The shard here has the root of a file and one of its two leaves; the other leaf is in
//! another shard.

use crate::connector;
use bytes::Bytes;
use cluster_component::component::IpfsConnector;
use cluster_component::ports::Block;
use cluster_testkit::kubo::FakeKubo;
use cluster_types::{Cid, IpfsPin, IpfsPinStatus, Pin, PinOptions};
use dag::file::{FileBuilder, Options};
use futures::{StreamExt, TryStreamExt, stream};
use std::sync::Arc;

/// A shard, and the leaf that is not in it.
pub(crate) struct Shard {
    pub(crate) pin: Pin,
    /// The node of the shard, and the blocks that it links to.
    pub(crate) blocks: Vec<Block>,
    pub(crate) elsewhere: Block,
}

pub(crate) fn shard() -> Shard {
    let (mut builder, mut blocks) = (FileBuilder::new(Options::default()), Vec::new());
    builder.push(&[7; 300_000], &mut |block| blocks.push(block));
    builder.finish(&mut |block| blocks.push(block));
    assert_eq!(blocks.len(), 3, "two leaves and a root");
    let elsewhere = blocks.remove(0);
    let links: Vec<_> = blocks.iter().map(|block| block.cid).collect();
    blocks.insert(0, dag::shard::node(&links));
    let block = |block: dag::Block| Block::claimed(Cid(block.cid), block.data);
    let pin = Pin { max_depth: 1, ..Pin::new(Cid(blocks[0].cid), PinOptions::default()) };
    Shard { pin, blocks: blocks.into_iter().map(block).collect(), elsewhere: block(elsewhere) }
}

pub(crate) async fn store(connector: &dyn IpfsConnector, blocks: &[Block]) {
    let blocks: Vec<_> = blocks.iter().cloned().map(Ok).collect();
    connector.block_put(stream::iter(blocks).boxed()).await.expect("stored");
}

pub(crate) async fn listed(connector: &Arc<impl IpfsConnector>) -> Vec<IpfsPin> {
    let kinds = [IpfsPinStatus::Recursive, IpfsPinStatus::Direct];
    Arc::clone(connector).pin_ls(&kinds).try_collect::<Vec<_>>().await.expect("listed").concat()
}

#[tokio::test]
async fn a_shard_is_pinned_without_the_descendants_of_its_blocks() {
    let (kubo, shard) = (FakeKubo::start(), shard());
    let (connector, _tasks) = connector(&kubo).await;
    store(&*connector, &shard.blocks).await;
    assert_eq!(connector.pin_ls_cid(&shard.pin).await, Ok(IpfsPinStatus::Unpinned));

    connector.pin(&shard.pin, None).await.expect("pinned");

    assert_eq!(kubo.world().fetched.len(), 0);
    assert_eq!(connector.pin_ls_cid(&shard.pin).await, Ok(IpfsPinStatus::Recursive));
    let row = IpfsPin { cid: shard.pin.cid, status: IpfsPinStatus::Recursive };
    assert_eq!(listed(&connector).await, [row]);
    // Pinning it again changes nothing.
    kubo.world().refuse_pins = Some("this would be a walk".into());
    connector.pin(&shard.pin, None).await.expect("pinned already");

    connector.unpin(&shard.pin.cid).await.expect("unpinned");
    assert_eq!(listed(&connector).await, []);
    assert_eq!(connector.pin_ls_cid(&shard.pin).await, Ok(IpfsPinStatus::Unpinned));
}

/// Earlier versions pinned the node of a shard recursively, with all that is below it.
#[tokio::test]
async fn a_shard_that_is_pinned_recursively_stays_so_until_it_is_unpinned() {
    let (kubo, shard) = (FakeKubo::start(), shard());
    let (connector, _tasks) = connector(&kubo).await;
    store(&*connector, &shard.blocks).await;
    kubo.world().recursive.insert(shard.pin.cid.to_string());

    assert_eq!(connector.pin_ls_cid(&shard.pin).await, Ok(IpfsPinStatus::Recursive));
    connector.pin(&shard.pin, None).await.expect("pinned already");
    assert_eq!(kubo.world().recursive.len(), 1);

    connector.unpin(&shard.pin.cid).await.expect("unpinned");
    assert_eq!(listed(&connector).await, []);
}

/// With wrong links, the daemon would pin other blocks than those of the shard.
#[tokio::test]
async fn a_damaged_node_of_a_shard_is_reported() {
    let (kubo, shard) = (FakeKubo::start(), shard());
    let (connector, _tasks) = connector(&kubo).await;
    store(&*connector, &shard.blocks).await;
    let damaged = dag::shard::node(&[*shard.elsewhere.cid]).data;
    kubo.world().blocks.insert(shard.pin.cid.to_string(), damaged);

    let error = connector.pin(&shard.pin, None).await.expect_err("damaged").to_string();

    assert!(error.contains(&shard.pin.cid.to_string()) && error.contains("ipfs repo verify"), "{error}");
    assert_eq!(listed(&connector).await, []);
}

/// Content from another program can have the codec of shards.
#[tokio::test]
async fn other_data_with_the_codec_of_shards_are_pinned_and_unpinned_as_a_whole() {
    let kubo = FakeKubo::start();
    let (connector, _tasks) = connector(&kubo).await;
    let data = Bytes::from_static(b"\xa1\x61a\x01");
    let naming = dag::hash::Naming { version_1: true, ..dag::hash::Naming::default() };
    let cid = Cid(naming.cid(dag::links::DAG_CBOR, &data));
    store(&*connector, &[Block::claimed(cid, data)]).await;

    for max_depth in [-1, 1] {
        let pin = Pin { max_depth, ..Pin::new(cid, PinOptions::default()) };
        connector.pin(&pin, None).await.expect("pinned");
        assert!(kubo.world().recursive.contains(&cid.to_string()));
        connector.unpin(&cid).await.expect("unpinned");
        assert!(kubo.world().recursive.is_empty());
    }
}
