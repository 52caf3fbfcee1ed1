//! Tests the node in the IPFS network: with nodes that fetch from each other, and with malicious peers.

use crate::liar::Liar;
use crate::support::{Made, bytes, file, node_with, put, read, recursive, reopen_with, stream_of};
use async_trait::async_trait;
use cluster_component::component::{Component, IpfsConnector};
use cluster_component::errors::{ConnectorError, NetError};
use cluster_component::ports::{Block, BlockExchange};
use cluster_component::tasks::TaskScope;
use cluster_datastore::MemoryStore;
use cluster_embedded::{Dht, EmbeddedConfig, SwarmConfig};
use cluster_testkit::{TokioSpawn, eventually};
use cluster_types::{Cid, GoDuration, IpfsPinStatus, Multiaddr, PeerId, Pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tempfile::TempDir;

/// A node in the IPFS network.
pub(crate) struct Member {
    pub(crate) made: Made,
    tasks: TaskScope,
}

pub(crate) fn open_to_others() -> SwarmConfig {
    let listen_multiaddresses = vec!["/ip4/127.0.0.1/tcp/0".into()];
    SwarmConfig { enabled: true, listen_multiaddresses, ..SwarmConfig::default() }
}

impl Member {
    pub(crate) async fn start(swarm: SwarmConfig) -> Self {
        Self::start_with(swarm, None).await
    }

    async fn start_with(swarm: SwarmConfig, members: Option<Arc<dyn BlockExchange>>) -> Self {
        Self::run(node_with(EmbeddedConfig { swarm, ..EmbeddedConfig::default() }, members, None)).await
    }

    async fn start_again(swarm: SwarmConfig, folder: TempDir, store: Arc<MemoryStore>) -> Self {
        Self::run(reopen_with(EmbeddedConfig { swarm, ..EmbeddedConfig::default() }, folder, store)).await
    }

    async fn run(made: Made) -> Self {
        let tasks = TaskScope::new(Arc::new(TokioSpawn));
        Component::start(Arc::clone(&made.node), &tasks).await.expect("started");
        Self { made, tasks }
    }

    pub(crate) async fn id(&self) -> PeerId {
        self.made.node.id().await.expect("an answer").id.expect("a name")
    }

    pub(crate) async fn address(&self) -> Multiaddr {
        self.made.node.id().await.expect("told").addresses.remove(0)
    }

    pub(crate) async fn peers(&self) -> Vec<PeerId> {
        self.made.node.swarm_peers().await.expect("told")
    }

    /// Pins content, with a timeout in real time, because the node's own clock stands still.
    pub(crate) async fn pin(&self, pin: &Pin) -> Result<(), ConnectorError> {
        let work = self.made.node.pin(pin, None);
        tokio::time::timeout(Duration::from_secs(60), work).await.expect("in time")
    }

    pub(crate) async fn connect(&self, address: Multiaddr) {
        self.made.node.connect_swarms(&[address]).await.expect("asked");
    }

    pub(crate) async fn stop(self) -> Made {
        self.tasks.stop().await;
        self.made.node.shutdown().await;
        self.made
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_swarm_is_disabled_by_default() {
    let alone = Member::start(SwarmConfig::default()).await;
    let other = Member::start(open_to_others()).await;

    alone.connect(other.address().await).await;

    assert_eq!((alone.peers().await, other.peers().await), (vec![], vec![]));
    assert_eq!(alone.made.node.id().await.expect("told").addresses, []);
    alone.stop().await;
    other.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn content_is_fetched_from_a_connected_node() {
    let (holder, wanter) = (Member::start(open_to_others()).await, Member::start(open_to_others()).await);
    let content = bytes(3, 400_000);
    let (root, blocks) = file(&content);
    put(&holder.made.node, &blocks).await;

    wanter.connect(holder.address().await).await;
    wanter.pin(&recursive(root)).await.expect("fetched");

    assert_eq!(read(&wanter.made.node, root).await, content);
    assert_eq!(wanter.made.node.pin_ls_cid(&recursive(root)).await, Ok(IpfsPinStatus::Recursive));
    assert_eq!((wanter.peers().await, holder.peers().await), (vec![holder.id().await], vec![wanter.id().await]));
    wanter.stop().await;
    holder.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn origins_of_a_pin_are_dialed_only_in_allowed_networks() {
    let origin_networks = vec!["127.0.0.0/8".into()];
    let wanter = Member::start(SwarmConfig { origin_networks, ..open_to_others() }).await;
    let holder = Member::start(open_to_others()).await;
    let (root, blocks) = file(&bytes(4, 10_000));
    put(&holder.made.node, &blocks).await;
    let mut pin = recursive(root);
    pin.options.origins = Some(vec![holder.address().await]);

    wanter.pin(&pin).await.expect("fetched from the origin");

    let outsider = Member::start(open_to_others()).await;
    let clock = Arc::clone(&outsider.made.clock);
    let time = async {
        loop {
            clock.advance(Duration::from_secs(10));
            tokio::task::yield_now().await;
        }
    };
    let refused = tokio::select! { done = outsider.pin(&pin) => done, () = time => unreachable!("it never ends") };
    let refused = refused.expect_err("the origin is not allowed").to_string();
    assert!(refused.contains("/ip4/127.0.0.1/tcp/") && refused.contains("swarm.origin_networks"), "{refused}");
    assert_eq!(outsider.peers().await, []);
    for member in [outsider, wanter, holder] {
        member.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn configured_peers_are_dialed() {
    let holder = Member::start(open_to_others()).await;
    let peers = vec![holder.address().await.to_string()];
    let wanter = Member::start(SwarmConfig { peers, listen_multiaddresses: Vec::new(), ..open_to_others() }).await;
    let (root, blocks) = file(&bytes(5, 10_000));

    // The pin starts before any peer has the blocks.
    let pin = recursive(root);
    let (pinned, ()) = tokio::join!(wanter.pin(&pin), put(&holder.made.node, &blocks));

    pinned.expect("fetched");
    wanter.stop().await;
    holder.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_peer_that_claims_blocks_but_never_sends_them_does_not_stall_a_pin() {
    let (holder, wanter) = (Member::start(open_to_others()).await, Member::start(open_to_others()).await);
    let (root, blocks) = file(&bytes(6, 100_000));
    put(&holder.made.node, &blocks).await;
    let (promises, deaf) = (Liar::start(true).await, Liar::start(false).await);
    wanter.connect(promises.address.clone()).await;
    wanter.connect(deaf.address.clone()).await;

    // At first, only these two are connected.
    let pin = recursive(root);
    let mut work = wanter.made.node.pin(&pin, None);
    tokio::select! {
        done = &mut work => panic!("nobody has it: {done:?}"),
        () = eventually("both were asked", || promises.asked() > 0 && deaf.asked() > 0) => {}
    }
    wanter.connect(holder.address().await).await;
    tokio::time::timeout(Duration::from_secs(60), work)
        .await
        .expect("in time")
        .expect("fetched from the real provider");

    promises.stop();
    deaf.stop();
    wanter.stop().await;
    holder.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pin_that_nobody_has_does_not_keep_others_waiting() {
    let (holder, wanter) = (Member::start(open_to_others()).await, Member::start(open_to_others()).await);
    wanter.connect(holder.address().await).await;
    let (missing, _) = file(&bytes(7, 10_000));
    let stuck = recursive(missing);
    let mut stuck = wanter.made.node.pin(&stuck, None);

    for seed in 8..12 {
        let (root, blocks) = file(&bytes(seed, 20_000));
        put(&holder.made.node, &blocks).await;
        let pin = recursive(root);
        tokio::select! {
            done = &mut stuck => panic!("nobody has it: {done:?}"),
            pinned = wanter.pin(&pin) => pinned.expect("fetched"),
        }
    }
    drop(stuck);

    wanter.stop().await;
    holder.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_connections_of_readers_and_of_members_stay_although_they_are_the_oldest() {
    let quiet = || SwarmConfig { dht: Dht::Off, ..open_to_others() };
    let few = Member::start(SwarmConfig { connections_max: 3, ..quiet() }).await;
    let (root, blocks) = file(&bytes(1, 100));
    put(&few.made.node, &blocks).await;
    let (member, reader) = (Member::start(quiet()).await, Member::start(quiet()).await);
    few.connect(member.address().await).await;
    reader.connect(few.address().await).await;
    reader.pin(&recursive(root)).await.expect("fetched");

    let (idle, newest) = (Member::start(quiet()).await, Member::start(quiet()).await);
    idle.connect(few.address().await).await;
    newest.connect(few.address().await).await;

    let mut expected = vec![member.id().await, reader.id().await, newest.id().await];
    expected.sort();
    eventually("the idle one is gone", || futures::executor::block_on(few.peers()) == expected).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_oldest_unused_connection_is_closed_when_there_are_too_many() {
    let few = Member::start(SwarmConfig { connections_max: 2, dht: Dht::Off, ..open_to_others() }).await;
    let mut others = Vec::new();
    for _ in 0..3 {
        let other = Member::start(open_to_others()).await;
        other.connect(few.address().await).await;
        others.push(other);
        eventually("all are counted", {
            let node = Arc::clone(&few.made.node);
            let wanted = others.len().min(2);
            let newest = others.last().expect("one").id().await;
            move || {
                let peers = futures::executor::block_on(node.swarm_peers()).expect("told");
                peers.len() == wanted && peers.contains(&newest)
            }
        })
        .await;
    }

    let first = others[0].id().await;
    assert!(!few.peers().await.contains(&first));
    for other in others {
        other.stop().await;
    }
    few.stop().await;
}

/// The members of a cluster, which have these blocks.
struct Members {
    blocks: Vec<Block>,
    asked: AtomicUsize,
}

#[async_trait]
impl BlockExchange for Members {
    async fn get(&self, cid: &Cid) -> Result<Block, NetError> {
        self.asked.fetch_add(1, Ordering::SeqCst);
        let found = self.blocks.iter().find(|block| block.cid == *cid).cloned();
        found.ok_or_else(|| NetError::NotFound(cid.to_string()))
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn members_of_the_cluster_come_first() {
    let (root, blocks) = file(&bytes(13, 10_000));
    let members = Arc::new(Members { blocks: blocks.clone(), asked: AtomicUsize::new(0) });
    let outside = Liar::start(true).await;
    let wanter = Member::start_with(open_to_others(), Some(Arc::clone(&members) as _)).await;
    wanter.connect(outside.address.clone()).await;

    wanter.pin(&recursive(root)).await.expect("fetched");

    assert_eq!((members.asked.load(Ordering::SeqCst), outside.asked()), (blocks.len(), 0));
    outside.stop();
    wanter.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_port_in_use_is_reported() {
    let first = Member::start(open_to_others()).await;
    let taken = cluster_transport::split(&first.address().await).0.to_string();
    let swarm = SwarmConfig { listen_multiaddresses: vec![taken.clone()], ..open_to_others() };
    let made = node_with(EmbeddedConfig { swarm, ..EmbeddedConfig::default() }, None, None);
    let tasks = TaskScope::new(Arc::new(TokioSpawn));

    let error = Component::start(Arc::clone(&made.node), &tasks).await.expect_err("taken").to_string();

    assert!(error.contains(&taken) && error.contains("swarm.listen_multiaddresses"), "{error}");
    made.node.block_put(stream_of(&file(b"still usable").1)).await.expect("stored");
    first.stop().await;
}

/// Starts a node that answers DHT queries, and two that only know this one.
async fn table_of_three() -> (Member, Member, Member) {
    let server = Member::start(SwarmConfig { dht: Dht::Server, ..open_to_others() }).await;
    let bootstrap = vec![server.address().await.to_string()];
    let knowing = || SwarmConfig { bootstrap: bootstrap.clone(), ..open_to_others() };
    (server, Member::start(knowing()).await, Member::start(knowing()).await)
}

#[tokio::test(flavor = "multi_thread")]
async fn providers_are_found_through_the_dht() {
    let (server, holder, wanter) = table_of_three().await;
    let content = bytes(14, 50_000);
    let (root, blocks) = file(&content);
    put(&holder.made.node, &blocks).await;
    holder.pin(&recursive(root)).await.expect("all blocks are stored");

    wanter.pin(&recursive(root)).await.expect("found and fetched");

    assert_eq!(read(&wanter.made.node, root).await, content);
    assert!(wanter.peers().await.contains(&holder.id().await));
    for member in [wanter, holder, server] {
        member.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_names_the_clients_that_are_connected_to_it() {
    let server = Member::start(SwarmConfig { dht: Dht::Server, ..open_to_others() }).await;
    let bootstrap = vec![server.address().await.to_string()];
    let client = || SwarmConfig { dht: Dht::Client, bootstrap: bootstrap.clone(), ..open_to_others() };
    let (sought, asker) = (Member::start(client()).await, Member::start(client()).await);
    let (id, address) = (sought.id().await, cluster_transport::split(&sought.address().await).0);
    let node = asker.made.node.content().node().expect("a node");

    let asking = async {
        while !node.find_peer(id).await.is_ok_and(|found| found.contains(&address)) {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), asking).await.expect("found");
}

#[tokio::test(flavor = "multi_thread")]
async fn content_pinned_before_startup_is_announced_too() {
    let (root, blocks) = file(&bytes(15, 5_000));
    let before = node_with(EmbeddedConfig::default(), None, None);
    put(&before.node, &blocks).await;
    before.node.pin(&recursive(root), None).await.expect("all blocks are stored");
    before.node.shutdown().await;
    let Made { folder, store, .. } = before;
    let server = Member::start(SwarmConfig { dht: Dht::Server, ..open_to_others() }).await;
    let bootstrap = vec![server.address().await.to_string()];
    let knowing = || SwarmConfig { bootstrap: bootstrap.clone(), ..open_to_others() };
    let holder = Member::start_again(knowing(), folder, store).await;
    let wanter = Member::start(knowing()).await;

    wanter.pin(&recursive(root)).await.expect("found and fetched");

    for member in [wanter, holder, server] {
        member.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_disconnected_peer_that_sent_blocks_is_redialed() {
    let (holder, wanter) = (Member::start(open_to_others()).await, Member::start(open_to_others()).await);
    let (first, blocks) = file(&bytes(16, 5_000));
    put(&holder.made.node, &blocks).await;
    let (second, blocks) = file(&bytes(17, 5_000));
    put(&holder.made.node, &blocks).await;
    let address = holder.address().await;
    wanter.connect(address.clone()).await;
    wanter.pin(&recursive(first)).await.expect("fetched");

    let Made { folder, store, .. } = holder.stop().await;
    eventually("it is gone", || futures::executor::block_on(wanter.peers()).is_empty()).await;
    let pin = recursive(second);
    let work = wanter.pin(&pin);
    let back = async {
        let listen_multiaddresses = vec![cluster_transport::split(&address).0.to_string()];
        Member::start_again(SwarmConfig { listen_multiaddresses, ..open_to_others() }, folder, store).await
    };
    let (pinned, holder) = tokio::join!(work, back);

    pinned.expect("fetched after reconnecting");
    wanter.stop().await;
    holder.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn reads_of_unavailable_content_do_not_delay_pins() {
    let (holder, wanter) = (Member::start(open_to_others()).await, Member::start(open_to_others()).await);
    let (root, blocks) = file(&bytes(18, 20_000));
    put(&holder.made.node, &blocks).await;
    wanter.connect(holder.address().await).await;
    let readers: Vec<_> = (1_000..1_600)
        .map(|seed| {
            let (node, missing) = (Arc::clone(&wanter.made.node), file(&bytes(seed, 10)).0);
            tokio::spawn(async move { node.block_get(&missing).await })
        })
        .collect();
    eventually("they wait", || readers.iter().all(|reader| !reader.is_finished())).await;

    let pin = recursive(root);
    let pinned = tokio::time::timeout(Duration::from_secs(20), wanter.pin(&pin)).await;

    pinned.expect("it waits for no reader").expect("fetched");
    readers.iter().for_each(tokio::task::JoinHandle::abort);
    wanter.stop().await;
    holder.stop().await;
}

/// A few dead links at the gateway must not delay other requests.
#[tokio::test(flavor = "multi_thread")]
async fn reads_of_unavailable_content_do_not_delay_other_reads() {
    let (holder, wanter) = (Member::start(open_to_others()).await, Member::start(open_to_others()).await);
    let (root, blocks) = file(&bytes(19, 20_000));
    put(&holder.made.node, &blocks).await;
    wanter.connect(holder.address().await).await;
    let missing: Vec<Cid> = (2_000..2_100).map(|seed| file(&bytes(seed, 10)).0).collect();
    let dead = futures::future::join_all(missing.iter().map(|cid| wanter.made.node.block_get(cid)));

    let read = tokio::time::timeout(Duration::from_secs(20), wanter.made.node.block_get(&root));
    let read = tokio::select! {
        biased;
        _ = dead => panic!("nobody has them"),
        read = read => read,
    };

    read.expect("it waits for no other reader").expect("fetched");
    wanter.stop().await;
    holder.stop().await;
}

/// The node has a public address, so the addresses of strangers must be public too, but those of the operator need not
/// be.
#[tokio::test(flavor = "multi_thread")]
async fn a_public_node_dials_configured_peers_at_private_addresses() {
    let (holder, other) = (Member::start(open_to_others()).await, Member::start(open_to_others()).await);
    let announce_multiaddresses = vec!["/ip4/192.0.2.1/tcp/4001".to_owned()];
    let peers = vec![other.address().await.to_string()];
    let public = Member::start(SwarmConfig { announce_multiaddresses, peers, ..open_to_others() }).await;
    let (root, blocks) = file(&bytes(19, 5_000));
    put(&holder.made.node, &blocks).await;

    public.connect(holder.address().await).await;
    public.pin(&recursive(root)).await.expect("fetched");

    let other_id = other.id().await;
    eventually("the configured one is there", || futures::executor::block_on(public.peers()).contains(&other_id)).await;
    for member in [public, other, holder] {
        member.stop().await;
    }
}

/// Checks that a node which announces these addresses fetches from a provider. Both know only a hub, by `knowing`.
async fn find_provider_through_hub(knowing: fn(Vec<String>) -> SwarmConfig, announce_multiaddresses: Vec<String>) {
    let hub = Member::start(open_to_others()).await;
    let config = SwarmConfig { dht: Dht::Client, ..knowing(vec![hub.address().await.to_string()]) };
    let holder = Member::start(config.clone()).await;
    let wanter = Member::start(SwarmConfig { announce_multiaddresses, ..config }).await;
    let (root, blocks) = file(&bytes(31, 1_000));
    put(&holder.made.node, &blocks).await;
    holder.pin(&recursive(root)).await.expect("all blocks are stored");

    wanter.pin(&recursive(root)).await.expect("found and fetched");

    for member in [wanter, holder, hub] {
        member.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_without_public_addresses_find_providers_in_the_local_dht() {
    find_provider_through_hub(|bootstrap| SwarmConfig { bootstrap, ..open_to_others() }, Vec::new()).await;
}

/// The public node reaches the holder only at a private address, which it has from its neighbour.
#[tokio::test(flavor = "multi_thread")]
async fn a_public_node_finds_providers_in_the_local_dht_too() {
    let public = vec!["/ip4/192.0.2.1/tcp/4001".to_owned()];
    find_provider_through_hub(|peers| SwarmConfig { peers, ..open_to_others() }, public).await;
}

/// The hub dials nobody, so it knows the other node only from a connection that came from that node's own port.
#[tokio::test(flavor = "multi_thread")]
async fn a_node_announces_content_to_peers_that_have_dialed_it() {
    let (hub, other) = (Member::start(open_to_others()).await, Member::start(open_to_others()).await);
    other.connect(hub.address().await).await;
    let network = hub.made.node.content().node().expect("a whole node");
    let (root, _) = file(&bytes(32, 10));

    eventually("the hub knows a peer of the DHT", || futures::executor::block_on(network.provide(root)).is_ok()).await;

    for member in [other, hub] {
        member.stop().await;
    }
}

/// Members that answer that they have nothing.
struct Empty;

#[async_trait]
impl BlockExchange for Empty {
    async fn get(&self, _: &Cid) -> Result<Block, NetError> {
        std::future::pending().await
    }

    async fn nobody_has(&self, _: &Cid) {}
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_stops_waiting_for_a_block_that_no_member_has_unless_the_ipfs_network_is_used() {
    let (root, _) = file(b"nowhere");
    let alone = Member::start_with(SwarmConfig::default(), Some(Arc::new(Empty))).await;
    assert!(matches!(alone.made.node.content().block(&root).await, Err(ConnectorError::NotFound(_))));

    let connected = Member::start_with(open_to_others(), Some(Arc::new(Empty))).await;
    let content = connected.made.node.content().within(GoDuration::from_secs(25));
    let reading = tokio::spawn(async move { content.block(&root).await });
    eventually("the reader gives up", || {
        connected.made.clock.advance(Duration::from_secs(5));
        reading.is_finished()
    })
    .await;
    let late = ConnectorError::Stalled(format!("block {root} did not come within 25 s"));
    assert_eq!(reading.await.expect("ended"), Err(late));
    alone.stop().await;
    connected.stop().await;
}
