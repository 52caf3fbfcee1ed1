//! Pins content at a real Kubo, if `IPFS_CLUSTER_TEST_KUBO` is the path of its program.

use crate::shards::{listed, shard, store};
use cluster_component::component::IpfsConnector;
use cluster_component::rpc::Rpc;
use cluster_ipfs::{IpfsHttp, IpfsHttpConfig, Parts};
use cluster_testkit::{ManualClock, RealKubo};
use cluster_types::follow::Edition;
use cluster_types::{Cid, IpfsPin, IpfsPinStatus, PeerId, Pin, PinOptions};
use dag::cover::Cover;
use futures::StreamExt;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

fn connector_to(kubo: &RealKubo) -> Arc<IpfsHttp> {
    let config = IpfsHttpConfig { node_multiaddress: kubo.api(), ..IpfsHttpConfig::default() };
    let clock = Arc::new(ManualClock::default());
    let parts = Parts { rpc: Rpc::new(PeerId::random()), gc_roots: None, clock, metrics: Arc::default() };
    Arc::new(IpfsHttp::new(config, parts).expect("an address"))
}

/// The hashes of the blocks that the Kubo has, except for those of its own pages.
fn stored(kubo: &RealKubo) -> BTreeSet<Vec<u8>> {
    let all = kubo.ask(&["refs", "local"]);
    all.lines().map(|cid| cid.parse::<Cid>().expect("a CID").hash().to_bytes()).collect()
}

/// Deletes the file of a block, as a damaged disk would.
fn lose(kubo: &RealKubo, cid: &str) {
    std::fs::remove_file(kubo.file_of(cid)).expect("the file of a block");
}

/// Changes one byte in the file of a block.
fn flip(kubo: &RealKubo, cid: &str) {
    let path = kubo.file_of(cid);
    let mut bytes = std::fs::read(&path).expect("the file of a block");
    bytes[10] ^= 1;
    std::fs::write(path, bytes).expect("written");
}

/// If the Kubo were asked to pin the CID, it would remove the pin, and then look for the lost block without end.
#[tokio::test]
async fn a_pin_and_its_name_survive_a_second_pin_that_cannot_be_completed() {
    let Some(kubo) = RealKubo::start("none") else { return };
    let root = kubo.add(&["--pin=false"], &[5; 600_000]);
    let item = root.to_string();
    kubo.run(&["pin", "add", "--name", "mine", &item]);
    lose(&kubo, kubo.ask(&["refs", &item]).lines().last().expect("a leaf"));

    let (connector, pin) = (connector_to(&kubo), Pin::new(root, PinOptions::default()));
    let pinned = tokio::time::timeout(Duration::from_secs(60), connector.pin(&pin, None)).await;

    assert_eq!(pinned, Ok(Ok(())));
    let pins = kubo.ask(&["pin", "ls", "--names", "--type", "recursive"]);
    assert!(pins.contains(&format!("{item} recursive mine")), "{pins}");
}

/// The first Kubo has the whole file, and the second one gets a shard of it from there.
#[tokio::test]
async fn a_kubo_keeps_the_blocks_of_its_shard_and_no_others() {
    let (Some(source), Some(kubo)) = (RealKubo::start("none"), RealKubo::start("none")) else { return };
    let (first, second, shard) = (connector_to(&source), connector_to(&kubo), shard());
    store(&*first, &shard.blocks).await;
    store(&*first, std::slice::from_ref(&shard.elsewhere)).await;
    kubo.run(&["swarm", "connect", &source.address().to_string()]);
    let before = stored(&kubo);

    second.pin(&shard.pin, None).await.expect("pinned");

    assert_eq!(second.pin_ls_cid(&shard.pin).await, Ok(IpfsPinStatus::Recursive));
    assert!(listed(&second).await.contains(&IpfsPin { cid: shard.pin.cid, status: IpfsPinStatus::Recursive }));
    let node = dag::Block { cid: *shard.pin.cid, data: shard.blocks[0].data.clone() };
    let list = Cover::of(&node).expect("a shard").list.cid;
    let blocks = shard.blocks.iter().map(|block| *block.cid).chain([list]).map(|cid| cid.hash().to_bytes()).collect();
    kubo.run(&["repo", "gc"]);
    let added: BTreeSet<_> = stored(&kubo).difference(&before).cloned().collect();
    assert_eq!(added, blocks);

    second.unpin(&shard.pin.cid).await.expect("unpinned");
    kubo.run(&["repo", "gc"]);
    assert!(stored(&kubo).is_disjoint(&added));
}

#[tokio::test]
async fn imported_blocks_are_found_under_their_own_cids() {
    let Some(kubo) = RealKubo::start("none") else { return };
    let (connector, blocks) = (connector_to(&kubo), crate::blocks::numbered(60, 256 << 10));

    connector.block_put(futures::stream::iter(blocks.clone()).map(Ok).boxed()).await.expect("stored");

    for block in blocks {
        assert!(connector.block_get(&block.cid).await == Ok(block.data), "{}", block.cid);
    }
}

/// The clock stands still, so the attempt has no timeout.
#[tokio::test]
async fn an_upload_ends_the_wait_of_a_pin_for_its_blocks() {
    let Some(kubo) = RealKubo::start("none") else { return };
    let (connector, mut blocks) = (connector_to(&kubo), crate::blocks::numbered(40, 100));
    let root =
        dag::shard::node(&Vec::from_iter(blocks.iter().map(|block| cid::Cid::new_v1(dag::RAW, *block.cid.hash()))));
    let pin = Pin::new(Cid(root.cid), PinOptions::default());
    blocks.push(cluster_component::ports::Block::verified(pin.cid, root.data));
    let upload = async {
        while !kubo.ask(&["bitswap", "wantlist"]).contains(&pin.cid.to_string()) {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        store(&*connector, &blocks).await;
        connector.pin_stored(&pin).await
    };

    let both = futures::future::join(connector.pin(&pin, None), upload);

    assert_eq!(tokio::time::timeout(Duration::from_secs(60), both).await, Ok((Ok(()), Ok(()))));
    assert_eq!(connector.pin_ls_cid(&pin).await, Ok(IpfsPinStatus::Recursive));
}

#[tokio::test]
async fn two_copies_that_are_damaged_in_different_blocks_both_heal() {
    let (Some(one), Some(two)) = (RealKubo::start("none"), RealKubo::start("none")) else { return };
    let content: Vec<u8> = (0..1_000_000_u32).map(|at| (at % 251) as u8).collect();
    let root = [&one, &two].map(|kubo| kubo.add(&["--pin-name", "mine"], &content))[0];
    let (item, pin) = (root.to_string(), Pin::new(root, PinOptions::default()));
    let leaves: Vec<String> = one.ask(&["refs", &item]).lines().map(str::to_owned).collect();
    flip(&one, &item);
    lose(&one, &leaves[0]);
    flip(&two, &leaves[1]);
    lose(&two, &leaves[2]);
    one.run(&["swarm", "connect", &two.address().to_string()]);

    for (kubo, damaged) in [(&two, 2), (&one, 1)] {
        let connector = connector_to(kubo);
        assert_eq!(connector.verify(&pin, None).await.expect("asked").map(|found| found.damaged), Some(damaged));
        assert_eq!(connector.pin_ls_cid(&pin).await, Ok(IpfsPinStatus::Unknown));

        assert_eq!(tokio::time::timeout(Duration::from_secs(120), connector.pin(&pin, None)).await, Ok(Ok(())));

        assert_eq!(connector.pin_ls_cid(&pin).await, Ok(IpfsPinStatus::Recursive));
        assert!(kubo.command(&["--offline", "cat", &item]).output().expect("runs").stdout == content);
        assert!(
            kubo.ask(&["pin", "ls", "--names", "-t", "recursive"]).contains("recursive mine"),
            "it was never unpinned"
        );
    }
}

#[tokio::test]
async fn storing_blocks_again_replaces_damaged_and_lost_ones() {
    let Some(kubo) = RealKubo::start("none") else { return };
    let (connector, blocks) = (connector_to(&kubo), crate::blocks::numbered(20, 100));
    store(&*connector, &blocks).await;
    flip(&kubo, &blocks[1].cid.to_string());
    lose(&kubo, &blocks[2].cid.to_string());
    flip(&kubo, &blocks[19].cid.to_string());

    store(&*connector, &blocks).await;

    for block in blocks {
        assert_eq!(std::fs::read(kubo.file_of(&block.cid.to_string())).expect("a file"), block.data);
    }
}

#[tokio::test]
async fn a_name_resolves_with_the_sequence_numbers_of_all_records_on_its_way() {
    let Some(kubo) = RealKubo::start("dhtserver") else { return };
    let file = kubo.add(&[], b"a page");
    kubo.run(&["files", "mkdir", "/site"]);
    kubo.run(&["files", "cp", &format!("/ipfs/{file}"), "/site/a page"]);
    let root = kubo.ask(&["files", "stat", "--hash", "/"]);
    let publish = |key: &str, sequence: u64, path: String| {
        let name = kubo.ask(&["key", "gen", key]).trim().to_owned();
        let number = sequence.to_string();
        kubo.run(&["name", "publish", "--allow-offline", "--key", key, "--sequence", &number, &path]);
        (cluster_types::peer_id::parse(&name).expect("a name"), path, Some(sequence))
    };
    let inner = publish("inner", 7, format!("/ipfs/{}", root.trim()));
    let outer = publish("outer", 3, format!("/ipns/{}/site", inner.0));

    let resolved = connector_to(&kubo).resolve_name(&format!("/ipns/{}/a page", outer.0)).await;

    let (cid, editions) = resolved.expect("resolved");
    let parts = |found: &Edition| (found.key, found.value.to_string(), found.rank.map(|rank| rank.sequence));
    assert_eq!((cid, Vec::from_iter(editions.iter().map(parts))), (file, vec![outer, inner]));
}

#[tokio::test]
async fn a_record_that_the_kubo_does_not_show_has_no_rank() {
    let mut offline = std::process::Command::new("sh");
    offline.args(["-c", r#"exec "$@" --offline"#, "sh"]);
    let Some(kubo) = RealKubo::start_by(Some(&offline), "dhtserver", &[]) else { return };
    let file = kubo.add(&[], b"a page");
    kubo.run(&["name", "publish", "--allow-offline", "--sequence", "4", &format!("/ipfs/{file}")]);
    let key: PeerId = kubo.ask(&["id", "-f", "<id>"]).trim().parse().expect("an ID");

    let resolved = connector_to(&kubo).resolve_name(&format!("/ipns/{key}")).await;

    let value = format!("/ipfs/{file}").parse().expect("a path");
    assert_eq!(resolved, Ok((file, vec![Edition { key, value, rank: None }])));
}
