//! Exchanges content with a real Kubo, if `IPFS_CLUSTER_TEST_KUBO` is the path of its program.

use crate::support::{bytes, recursive};
use crate::swarm::{Member, open_to_others};
use bytes::Bytes;
use cluster_component::component::IpfsConnector;
use cluster_component::ports::Block;
use cluster_embedded::{Dht, SwarmConfig};
use cluster_testkit::RealKubo;
use cluster_types::Cid;
use dag::file::{FileBuilder, Options};
use std::time::Duration;

/// Makes a file in the same way as Kubo.
fn large_file(content: &[u8]) -> (Cid, Vec<Block>) {
    let mut blocks = Vec::new();
    let mut builder = FileBuilder::new(Options::default());
    let mut out = |block: dag::Block| blocks.push(Block::claimed(Cid(block.cid), block.data));
    builder.push(content, &mut out);
    let root = builder.finish(&mut out);
    (Cid(root.cid), blocks)
}

async fn read(member: &Member, root: Cid) -> Vec<u8> {
    use futures::TryStreamExt;
    let pieces: Vec<Bytes> = member.made.node.content().read(root, 0..u64::MAX).try_collect().await.expect("read");
    pieces.concat()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_node_pins_content_from_kubo() {
    let Some(kubo) = RealKubo::start("none") else { return };
    let content = bytes(21, 5_000_000);
    let root = kubo.add(&[], &content);
    let folder = kubo.folder().join("shared");
    std::fs::create_dir_all(folder.join("inner")).expect("made");
    for n in 0..50 {
        std::fs::write(folder.join(format!("inner/{n}")), bytes(100 + n, 3_000)).expect("written");
    }
    let directory: Cid = kubo.ask(&["add", "-Qr", &folder.to_string_lossy()]).parse().expect("a CID");

    let member = Member::start(open_to_others()).await;
    member.connect(kubo.address()).await;
    for root in [root, directory] {
        member.pin(&recursive(root)).await.expect("pinned");
    }

    assert_eq!(read(&member, root).await, content);
    let inner = member.made.node.resolve(&format!("/ipfs/{directory}/inner/49")).await.expect("there");
    assert_eq!(read(&member, inner).await, bytes(149, 3_000));
    assert!(kubo.ask(&["swarm", "peers"]).contains(&member.id().await.to_string()));
    member.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn kubo_reads_content_from_the_node() {
    let Some(kubo) = RealKubo::start("none") else { return };
    let content = bytes(22, 5_000_000);
    let (root, blocks) = large_file(&content);
    let member = Member::start(open_to_others()).await;
    crate::support::put(&member.made.node, &blocks).await;

    kubo.run(&["swarm", "connect", &member.address().await.to_string()]);
    let out = kubo.command(&["cat", &root.to_string()]).output().expect("ipfs runs");

    assert!(out.status.success(), "{}", String::from_utf8_lossy(&out.stderr));
    assert!(out.stdout == content, "{} bytes", out.stdout.len());
    assert_eq!(member.peers().await.len(), 1);
    member.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn names_that_kubo_has_published_are_resolved() {
    let Some(kubo) = RealKubo::start("dht") else { return };
    let member = Member::start(SwarmConfig { bootstrap: vec![kubo.address().to_string()], ..open_to_others() }).await;
    let root = kubo.add(&[], b"named");

    for kind in ["ed25519", "rsa"] {
        let name = kubo.ask(&["key", "gen", "--type", kind, kind]);
        kubo.run(&["name", "publish", "--allow-offline", "--key", kind, &root.to_string()]);
        let resolve = async {
            // The node may not have joined the DHT yet.
            loop {
                match member.made.node.resolve(&format!("/ipns/{name}")).await {
                    Ok(cid) => return cid,
                    Err(_) => tokio::time::sleep(Duration::from_millis(50)).await,
                }
            }
        };
        assert_eq!(tokio::time::timeout(Duration::from_secs(30), resolve).await, Ok(root), "{kind}");
    }
    member.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn providers_are_found_through_a_kubo_that_is_a_server() {
    find_providers_through_kubo("dhtserver").await;
}

/// Without a public address, Kubo answers only in the DHT of local networks.
#[tokio::test(flavor = "multi_thread")]
async fn providers_are_found_through_a_kubo_in_a_private_network() {
    find_providers_through_kubo("dht").await;
}

async fn find_providers_through_kubo(routing: &str) {
    let Some(kubo) = RealKubo::start(routing) else { return };
    let bootstrap = vec![kubo.address().to_string()];
    let knowing = || SwarmConfig { bootstrap: bootstrap.clone(), dht: Dht::Client, ..open_to_others() };
    let (holder, wanter) = (Member::start(knowing()).await, Member::start(knowing()).await);
    let (root, blocks) = large_file(&bytes(23, 1_000_000));
    crate::support::put(&holder.made.node, &blocks).await;
    holder.pin(&recursive(root)).await.expect("all blocks are stored");

    wanter.pin(&recursive(root)).await.expect("found and fetched");

    let holder_id = holder.id().await;
    assert!(kubo.ask(&["routing", "findprovs", &root.to_string()]).contains(&holder_id.to_string()));
    assert!(wanter.peers().await.contains(&holder_id));
    wanter.stop().await;
    holder.stop().await;
}
