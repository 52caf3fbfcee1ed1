//! Garbage collections between the blocks that another peer sends and their pin.

use crate::blocks::numbered;
use async_trait::async_trait;
use cluster_component::PageStream;
use cluster_component::component::{GcRoots, GcRootsPort, IpfsConnector};
use cluster_component::errors::{ClusterError, ConnectorError};
use cluster_component::ports::Block;
use cluster_component::rpc::Rpc;
use cluster_ipfs::{IpfsHttp, IpfsHttpConfig, Parts};
use cluster_testkit::ManualClock;
use cluster_testkit::kubo::FakeKubo;
use cluster_types::{Cid, PeerId, Timestamp};
use futures::{StreamExt, stream};
use std::sync::Arc;
use std::time::Duration;

struct NoPins;

#[async_trait]
impl GcRoots for NoPins {
    fn roots(self: Arc<Self>) -> PageStream<Cid, ClusterError> {
        stream::empty().boxed()
    }

    async fn has_pinset_from(&self, _: Timestamp) -> Result<bool, ClusterError> {
        Ok(true)
    }
}

fn connector(kubo: &FakeKubo, peer: &Arc<dyn GcRoots>, clock: &Arc<ManualClock>) -> Arc<IpfsHttp> {
    let port = GcRootsPort::default();
    port.bind(peer);
    let config = IpfsHttpConfig { node_multiaddress: kubo.multiaddr(), ..IpfsHttpConfig::default() };
    let parts = Parts {
        rpc: Rpc::new(PeerId::random()),
        gc_roots: Some(port),
        clock: Arc::clone(clock) as _,
        metrics: Arc::default(),
    };
    Arc::new(IpfsHttp::new(config, parts).expect("an address"))
}

fn sent_by_a_peer() -> Block {
    let block = numbered(1, 10).remove(0);
    Block::claimed(block.cid, block.data)
}

#[tokio::test]
async fn the_blocks_of_another_peer_wait_five_minutes_for_their_pin() {
    let (kubo, clock) = (FakeKubo::start(), Arc::<ManualClock>::default());
    let peer: Arc<dyn GcRoots> = Arc::new(NoPins);
    let connector = connector(&kubo, &peer, &clock);
    let block = sent_by_a_peer();
    connector.block_put(stream::iter([Ok(block.clone())]).boxed()).await.expect("stored");

    for (secs, is_kept) in [(299, true), (1, false)] {
        clock.advance(Duration::from_secs(secs));
        connector.repo_gc().await.expect("collected");
        assert_eq!(connector.has_block(&block.cid).await, Ok(is_kept));
    }
}

#[tokio::test]
async fn all_content_of_another_peer_is_looked_up_if_a_collection_has_ended_during_its_stream() {
    let (kubo, clock) = (FakeKubo::start(), Arc::<ManualClock>::default());
    let peer: Arc<dyn GcRoots> = Arc::new(NoPins);
    let connector = connector(&kubo, &peer, &clock);
    let root = dag::shard::node(&[*sent_by_a_peer().cid]);
    let send = || connector.block_put(stream::iter([Ok(Block::claimed(Cid(root.cid), root.data.clone()))]).boxed());
    connector.repo_gc().await.expect("collected");

    // The clock has not moved, so both are at the same time.
    assert!(matches!(send().await, Err(ConnectorError::NotFound(_))));
    clock.advance(Duration::from_secs(1));
    assert_eq!(send().await, Ok(()));
}
