//! Tests checks and repairs of copies, adds that meet damage, and restarts of the daemon.

use crate::blocks::numbered;
use crate::connector;
use crate::shards::{listed, shard, store};
use bytes::Bytes;
use cluster_component::component::{Component, Damage, IpfsConnector, Pace, Verified};
use cluster_component::errors::ConnectorError;
use cluster_component::ports::Block;
use cluster_component::refusal::RefusalCause;
use cluster_component::rpc::Rpc;
use cluster_component::tasks::TaskScope;
use cluster_ipfs::{IpfsHttp, IpfsHttpConfig, Parts};
use cluster_testkit::kubo::{FakeKubo, Scripted};
use cluster_testkit::{ManualClock, TokioSpawn, eventually};
use cluster_types::integrity::StoredLinks;
use cluster_types::{Cid, IpfsPinStatus, PeerId, Pin, PinOptions};
use dag::hash::Naming;
use futures::{FutureExt, StreamExt, stream};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// Stores and pins a root with two leaves. Returns the pin, and the three blocks.
async fn pinned(connector: &IpfsHttp) -> (Pin, Vec<Block>) {
    let leaf = |data: &'static [u8]| {
        Block::verified(Cid(Naming { version_1: true, ..Naming::default() }.cid(dag::RAW, data)), data.into())
    };
    let leaves = [leaf(b"one"), leaf(b"two")];
    let root = dag::shard::node(&leaves.each_ref().map(|leaf| *leaf.cid));
    let blocks = [vec![Block::verified(Cid(root.cid), root.data)], leaves.to_vec()].concat();
    store(connector, &blocks).await;
    let pin = Pin::new(blocks[0].cid, PinOptions::default());
    connector.pin(&pin, None).await.expect("pinned");
    (pin, blocks)
}

fn corrupt(kubo: &FakeKubo, block: &Block) {
    kubo.world().blocks.insert(block.cid.to_string(), Bytes::from_static(b"rot"));
}

async fn damaged(connector: &IpfsHttp, pin: &Pin) -> Option<u64> {
    connector.verify(pin, None).await.expect("asked").map(|found| found.damaged)
}

#[tokio::test]
async fn a_check_reads_every_block_to_the_depth_of_the_pin_at_its_pace() {
    let kubo = FakeKubo::start();
    let (connector, _tasks) = connector(&kubo).await;
    let (pin, blocks) = pinned(&connector).await;
    let paced = Arc::new(AtomicU64::new(0));
    let counted = Arc::clone(&paced);
    let pace: Pace =
        Arc::new(move |bytes| std::future::ready(counted.fetch_add(bytes, Ordering::Relaxed)).map(drop).boxed());
    let bytes = blocks.iter().map(|block| block.data.len() as u64).sum();

    assert_eq!(connector.verify(&pin, Some(pace)).await, Ok(Some(Verified { blocks: 3, bytes, damaged: 0 })));
    assert_eq!(paced.load(Ordering::Relaxed), bytes);

    corrupt(&kubo, &blocks[1]);
    kubo.world().lost.insert(blocks[2].cid.to_string());
    assert_eq!(damaged(&connector, &Pin { max_depth: 0, ..pin.clone() }).await, Some(0));
    assert_eq!(damaged(&connector, &pin).await, Some(2));
}

#[tokio::test]
async fn a_damaged_copy_does_not_count_as_pinned_until_it_is_repaired() {
    let kubo = FakeKubo::start();
    let (connector, _tasks) = connector(&kubo).await;
    let (pin, blocks) = pinned(&connector).await;
    kubo.world().lost.insert(blocks[1].cid.to_string());

    assert_eq!(damaged(&connector, &pin).await, Some(1));
    assert_eq!((connector.pin_ls_cid(&pin).await, listed(&connector).await), (Ok(IpfsPinStatus::Unknown), vec![]));

    connector.pin(&pin, None).await.expect("repaired");
    assert_eq!(connector.pin_ls_cid(&pin).await, Ok(IpfsPinStatus::Recursive));
    assert_eq!(damaged(&connector, &pin).await, Some(0));
}

#[tokio::test]
async fn a_repair_restores_the_list_that_protects_a_shard() {
    let (kubo, shard) = (FakeKubo::start(), shard());
    let (connector, _tasks) = connector(&kubo).await;
    store(&*connector, &shard.blocks).await;
    connector.pin(&shard.pin, None).await.expect("pinned");
    assert_eq!(damaged(&connector, &shard.pin).await, Some(0));

    kubo.world().blocks.retain(|cid, _| shard.blocks.iter().any(|block| block.cid.to_string() == *cid));
    assert_eq!(damaged(&connector, &shard.pin).await, Some(1));

    connector.pin(&shard.pin, None).await.expect("repaired");
    assert_eq!(damaged(&connector, &shard.pin).await, Some(0));
}

#[tokio::test]
async fn a_copy_that_cannot_be_read_is_neither_whole_nor_damaged() {
    let kubo = FakeKubo::start();
    let (connector, _tasks) = connector(&kubo).await;
    let pin = Pin::new(numbered(1, 10)[0].cid, PinOptions::default());
    assert_eq!(damaged(&connector, &pin).await, Some(1), "it is not pinned yet");
    assert_eq!(connector.pin_ls_cid(&pin).await, Ok(IpfsPinStatus::Unpinned));

    connector.pin(&pin, None).await.expect("pinned");

    assert_eq!(damaged(&connector, &pin).await, None);
}

#[tokio::test]
async fn each_further_damaged_block_of_a_copy_has_all_copies_checked_once() {
    let kubo = FakeKubo::start();
    let (connector, _tasks) = connector(&kubo).await;
    let (pin, blocks) = pinned(&connector).await;
    let mut reports = connector.damage();

    for block in blocks.iter().rev() {
        corrupt(&kubo, block);
        for expected in [Some(Some(Damage::Untraced)), None] {
            assert_ne!(damaged(&connector, &pin).await, Some(0));
            assert_eq!(reports.next().now_or_never(), expected, "{}", block.cid);
        }
    }
}

#[tokio::test]
async fn a_block_that_the_daemon_denies_fails_the_check_and_starts_no_repair() {
    let kubo = FakeKubo::start();
    let (connector, _tasks) = connector(&kubo).await;
    let (pin, blocks) = pinned(&connector).await;
    let call = format!("POST /api/v0/block/get?arg={}&offline=true", blocks[1].cid);
    let body = format!(r#"{{"Message":"{} {}"}}"#, blocks[1].cid, cluster_types::explain::BLOCKED);
    let denial = || Scripted { status: 500, headers: Vec::new(), body: body.clone().into() };
    kubo.world().scripted.insert(call.clone(), denial());

    let checked = connector.verify(&pin, None).await;

    assert!(checked.as_ref().is_err_and(ConnectorError::is_blocked), "{checked:?}");
    assert_eq!(connector.pin_ls_cid(&pin).await, Ok(IpfsPinStatus::Recursive));
    kubo.world().scripted.insert(call, denial());
    assert!(connector.warnings().await.expect("asked").concat().contains("denies its block"));
    assert!(connector.warnings().await.expect("asked").concat().contains("is being checked"), "the rule is gone");
    assert_eq!(connector.damage().next().now_or_never(), Some(Some(Damage::Untraced)));
    assert_eq!(connector.warnings().await, Ok(Vec::new()));
}

#[tokio::test]
async fn a_block_that_cannot_be_read_is_reported_and_never_removed() {
    let kubo = FakeKubo::start();
    let (connector, _tasks) = connector(&kubo).await;
    let (pin, blocks) = pinned(&connector).await;
    kubo.world().unreadable.insert(blocks[1].cid.to_string());

    assert_eq!(damaged(&connector, &pin).await, Some(1));
    let refused = connector.pin(&pin, None).await.expect_err("not repaired");

    assert!(refused.to_string().contains("permission denied"), "{refused}");
    assert_eq!(kubo.world().scans, 0);
    kubo.world().unreadable.clear();
    connector.pin(&pin, None).await.expect("it is whole");
}

#[tokio::test]
async fn a_corrupt_block_stays_while_its_removal_would_take_an_unreadable_one() {
    let kubo = FakeKubo::start();
    let (connector, _tasks) = connector(&kubo).await;
    let (pin, blocks) = pinned(&connector).await;
    let other = numbered(1, 10).remove(0);
    kubo.world().blocks.insert(other.cid.to_string(), other.data.clone());
    kubo.world().unreadable.insert(other.cid.to_string());
    corrupt(&kubo, &blocks[1]);
    assert_eq!(damaged(&connector, &pin).await, Some(1));

    for _ in 0..2 {
        let refused = connector.pin(&pin, None).await.expect_err("not repaired");
        assert!(refused.to_string().contains(&format!("would also delete the block {}", other.cid)), "{refused}");
    }

    assert_eq!(kubo.world().scans, 1, "the second attempt needs no scan");
    kubo.world().unreadable.clear();
    store(&*connector, &blocks).await;
    assert_eq!(damaged(&connector, &pin).await, Some(0));
    assert_eq!(kubo.world().blocks.get(&other.cid.to_string()), Some(&other.data));
}

#[tokio::test]
async fn an_add_replaces_a_damaged_block_or_names_the_kubo_that_can() {
    let kubo = FakeKubo::start();
    let (connector, _tasks) = connector(&kubo).await;
    let (pin, blocks) = pinned(&connector).await;
    corrupt(&kubo, &blocks[1]);
    store(&*connector, &blocks).await;
    assert_eq!(damaged(&connector, &pin).await, Some(0));

    corrupt(&kubo, &blocks[1]);
    kubo.world().keeps_corrupt = true;
    let refused = connector.block_put(stream::iter(blocks).map(Ok).boxed()).await.expect_err("too old");
    assert!(refused.to_string().contains("upgrade to Kubo 0.40"), "{refused}");
}

#[tokio::test]
async fn an_add_fails_if_a_collection_removes_its_first_blocks() {
    let kubo = FakeKubo::start();
    let (connector, _tasks) = connector(&kubo).await;
    let collecting = kubo.clone();
    let collected = async move {
        eventually("blocks are stored", || !collecting.world().blocks.is_empty()).await;
        collecting.world().blocks.clear();
        stream::empty()
    };
    let blocks = stream::iter(numbered(30, 20)).map(Ok).chain(collected.flatten_stream());

    let failed = connector.block_put(blocks.boxed()).await.expect_err("blocks are lost");

    assert!(matches!(&failed, ConnectorError::Refused(text) if text.contains("garbage collection")), "{failed}");
}

#[tokio::test]
async fn an_add_fails_if_the_daemon_collects_its_only_new_block() {
    let kubo = FakeKubo::start();
    let (connector, _tasks) = connector(&kubo).await;
    let blocks = numbered(100, 20);
    // A sample of so many leaves out the second.
    store(&*connector, &[&blocks[..1], &blocks[2..]].concat()).await;
    let body = r#"{"Message":"ipld: could not find it"}"#.into();
    let call = format!("POST /api/v0/block/stat?arg={}&offline=true", blocks[1].cid);
    kubo.world().scripted.insert(call, Scripted { status: 500, headers: Vec::new(), body });

    let added = connector.block_put(stream::iter(blocks).map(Ok).boxed()).await;

    assert!(matches!(added, Err(ConnectorError::Refused(_))), "{added:?}");
}

#[tokio::test]
async fn a_block_counts_as_absent_only_if_the_daemon_says_so() {
    let kubo = FakeKubo::start();
    let (connector, _tasks) = connector(&kubo).await;
    let (pin, _) = pinned(&connector).await;
    let answer = async |status: u16, body: &str| {
        let call = format!("POST /api/v0/block/stat?arg={}&offline=true", pin.cid);
        kubo.world().scripted.insert(call, Scripted { status, headers: Vec::new(), body: body.to_owned().into() });
        connector.has_block(&pin.cid).await.map_err(|error| error.refusal())
    };

    assert_eq!(answer(403, "Forbidden").await, Err(Some(RefusalCause::Forbidden)));
    assert_eq!(answer(502, "Bad Gateway").await, Err(Some(RefusalCause::Other)));
    assert_eq!(answer(500, r#"{"Message":"permission denied"}"#).await, Err(Some(RefusalCause::Failed)));
    assert_eq!(answer(500, r#"{"Message":"ipld: could not find it"}"#).await, Ok(false));
}

#[tokio::test]
async fn a_copy_whose_blocks_the_daemon_refuses_is_neither_checked_nor_damaged() {
    let kubo = FakeKubo::start();
    let (connector, _tasks) = connector(&kubo).await;
    let (pin, _) = pinned(&connector).await;
    let call = format!("POST /api/v0/block/get?arg={}&offline=true", pin.cid);
    kubo.world().scripted.insert(call, Scripted { status: 403, headers: Vec::new(), body: "Forbidden".into() });

    assert!(matches!(connector.verify(&pin, None).await, Err(ConnectorError::Forbidden(_))));
    assert_eq!(connector.pin_ls_cid(&pin).await, Ok(IpfsPinStatus::Recursive));
}

#[tokio::test]
async fn a_daemon_that_refuses_to_show_its_pins_is_reported() {
    let kubo = FakeKubo::start();
    let (connector, _tasks) = connector(&kubo).await;
    assert_eq!(connector.warnings().await, Ok(Vec::new()));

    let refusal = Scripted { status: 403, headers: Vec::new(), body: "Forbidden".into() };
    kubo.world().scripted.insert("POST /api/v0/pin/ls?arg=bafkqaaa&type=direct".into(), refusal);

    assert!(connector.warnings().await.expect("asked").concat().contains("refuses /api/v0/pin/ls"));
}

#[tokio::test]
async fn a_replaced_daemon_is_reported_as_damage() {
    let (kubo, clock) = (FakeKubo::start(), Arc::new(ManualClock::default()));
    let config = IpfsHttpConfig { node_multiaddress: kubo.multiaddr(), ..IpfsHttpConfig::default() };
    let parts = Parts {
        rpc: Rpc::new(PeerId::random()),
        gc_roots: None,
        clock: Arc::clone(&clock) as _,
        metrics: Arc::default(),
    };
    let (connector, tasks) =
        (Arc::new(IpfsHttp::new(config, parts).expect("an address")), TaskScope::new(Arc::new(TokioSpawn)));
    Arc::clone(&connector).start(&tasks).await.expect("started");
    connector.ready().await.expect("it answers");
    assert_eq!(connector.damage().next().now_or_never(), None);

    let new = PeerId::random();
    kubo.world().id = Some(new.to_string());

    let is_reported = || {
        clock.advance(Duration::from_secs(1));
        connector.damage().next().now_or_never() == Some(Some(Damage::Unknown))
    };
    eventually("the new daemon is reported", is_reported).await;
    assert_eq!(connector.id().await.expect("it answers").id, Some(new));
}

#[tokio::test]
async fn a_health_report_notices_that_a_pin_has_gone_with_its_blocks_unless_this_peer_has_removed_it() {
    for is_unpinned in [false, true] {
        let kubo = FakeKubo::start();
        let (connector, _tasks) = connector(&kubo).await;
        let (pin, _) = pinned(&connector).await;
        if is_unpinned {
            connector.unpin(&pin.cid).await.expect("unpinned");
        }
        kubo.world().recursive.clear();
        kubo.world().lost.insert(pin.cid.to_string());

        connector.warnings().await.expect("asked");

        assert_eq!(connector.damage().next().now_or_never(), (!is_unpinned).then_some(Some(Damage::Unknown)));
    }
}

#[tokio::test]
async fn a_root_that_stays_lost_does_not_hide_the_loss_of_another_one() {
    let kubo = FakeKubo::start();
    let (connector, _tasks) = connector(&kubo).await;
    let blocks = numbered(2, 10);
    store(&*connector, &blocks).await;
    for block in &blocks {
        connector.pin(&Pin::new(block.cid, PinOptions::default()), None).await.expect("pinned");
    }
    let mut reports = connector.damage();

    for block in &blocks {
        kubo.world().lost.insert(block.cid.to_string());
        for expected in [Some(Some(Damage::Untraced)), None] {
            connector.warnings().await.expect("asked");
            assert_eq!(reports.next().now_or_never(), expected);
        }
    }
}

#[tokio::test]
async fn a_pass_reads_shared_blocks_once_but_does_not_overrule_later_damage() {
    let kubo = FakeKubo::start();
    let (connector, _tasks) = connector(&kubo).await;
    let (pin, blocks) = pinned(&connector).await;
    let root = dag::shard::node(&[*pin.cid]);
    let bytes = root.data.len() as u64;
    let next = Pin::new(Cid(root.cid), PinOptions::default());
    store(&*connector, &[Block::verified(next.cid, root.data)]).await;
    let pass = Arc::clone(&connector).check_pass().expect("it has passes");

    assert_eq!(pass.verify(&pin, None).await.expect("asked").map(|found| found.blocks), Some(3));
    assert_eq!(pass.verify(&next, None).await, Ok(Some(Verified { blocks: 1, bytes, damaged: 0 })));

    corrupt(&kubo, &blocks[1]);
    assert_eq!(damaged(&connector, &pin).await, Some(1));
    assert_eq!(pass.verify(&pin, None).await.expect("asked").map(|found| found.damaged), Some(1));
}

#[tokio::test]
async fn a_pin_that_fails_removes_its_corrupt_blocks_for_the_next_attempt() {
    let kubo = FakeKubo::start();
    let (connector, _tasks) = connector(&kubo).await;
    let (pin, blocks) = pinned(&connector).await;
    connector.unpin(&pin.cid).await.expect("unpinned");
    corrupt(&kubo, &blocks[0]);
    kubo.world().refuse_pins = Some("pin: unexpected EOF".into());

    connector.pin(&pin, None).await.expect_err("refused");

    let is_stored = |block: &Block| kubo.world().blocks.contains_key(&block.cid.to_string());
    assert_eq!(Vec::from_iter(blocks.iter().map(is_stored)), [false, true, true]);
}

#[tokio::test]
async fn a_block_is_proven_absent_only_next_to_the_root_of_a_pin() {
    let kubo = FakeKubo::start();
    let (connector, _tasks) = connector(&kubo).await;
    let absent = numbered(1, 10)[0].cid;
    assert_eq!(connector.stored_links(&absent, false).await, StoredLinks::Unproven);

    let (pin, _) = pinned(&connector).await;
    assert_eq!(connector.stored_links(&absent, false).await, StoredLinks::Absent);

    kubo.world().lost.insert(pin.cid.to_string());
    assert_eq!(connector.stored_links(&absent, false).await, StoredLinks::Unknown);
}

#[tokio::test]
async fn damage_counts_also_if_its_check_fails_later() {
    let kubo = FakeKubo::start();
    let (connector, _tasks) = connector(&kubo).await;
    let leaves = numbered(300, 10);
    let root = dag::shard::node(&Vec::from_iter(leaves.iter().map(|leaf| *leaf.cid)));
    let pin = Pin::new(Cid(root.cid), PinOptions::default());
    store(&*connector, &[Block::verified(pin.cid, root.data)]).await;
    connector.pin(&pin, None).await.expect("pinned");
    leaves.iter().for_each(|leaf| corrupt(&kubo, leaf));
    let call = format!("POST /api/v0/block/get?arg={}&offline=true", leaves[150].cid);
    kubo.world().scripted.insert(call, Scripted { status: 502, headers: Vec::new(), body: "Bad Gateway".into() });

    assert_eq!(damaged(&connector, &pin).await, Some(1));
    assert_eq!(connector.pin_ls_cid(&pin).await, Ok(IpfsPinStatus::Unknown));
}

#[tokio::test]
async fn a_daemon_that_has_lost_blocks_proves_no_absence_after_their_repair_and_a_restart() {
    let kubo = FakeKubo::start();
    let folder = tempfile::tempdir().expect("a folder");
    let new_connector = |gc_roots| {
        let config = IpfsHttpConfig { node_multiaddress: kubo.multiaddr(), ..IpfsHttpConfig::default() };
        let clock = Arc::new(ManualClock::default());
        let parts = Parts { rpc: Rpc::new(PeerId::random()), gc_roots, clock, metrics: Arc::default() };
        Arc::new(IpfsHttp::new(config, parts).expect("an address").in_folder(folder.path().into()))
    };
    let connector = new_connector(None);
    let tasks = TaskScope::new(Arc::new(TokioSpawn));
    Arc::clone(&connector).start(&tasks).await.expect("started");
    let (pin, _) = pinned(&connector).await;
    let absent = numbered(1, 10)[0].cid;
    assert_eq!(new_connector(None).stored_links(&absent, false).await, StoredLinks::Absent);

    kubo.world().lost.insert(pin.cid.to_string());
    assert_eq!(damaged(&connector, &pin).await, Some(1));
    connector.pin(&pin, None).await.expect("repaired");
    eventually("the loss is noted", || folder.path().join("blocks-lost").exists()).await;

    assert_eq!(new_connector(None).stored_links(&absent, false).await, StoredLinks::Unproven);

    let note = std::fs::File::open(folder.path().join("blocks-lost")).expect("the note");
    note.set_modified(std::time::UNIX_EPOCH).expect("aged");
    let endless_trash = cluster_component::component::GcRootsPort::default();
    assert_eq!(new_connector(Some(endless_trash)).stored_links(&absent, false).await, StoredLinks::Unproven);
    assert_eq!(new_connector(None).stored_links(&absent, false).await, StoredLinks::Absent);
}

#[tokio::test]
async fn a_root_that_is_stored_again_after_a_collection_does_not_stand_for_its_content() {
    let kubo = FakeKubo::start();
    let (connector, _tasks) = connector(&kubo).await;
    let (pin, blocks) = pinned(&connector).await;
    connector.unpin(&pin.cid).await.expect("unpinned");
    assert_eq!(connector.outlives_collection(&pin).await, Ok(true));

    connector.repo_gc().await.expect("collected");
    store(&*connector, &blocks[..1]).await;

    assert_eq!(connector.outlives_collection(&pin).await, Ok(false));
    let (restarted, _tasks) = crate::connector(&kubo).await;
    assert_eq!(restarted.outlives_collection(&pin).await, Ok(false));
}

#[tokio::test]
async fn an_add_fails_only_if_a_collection_has_removed_one_of_its_blocks() {
    let kubo = FakeKubo::start();
    let (connector, _tasks) = connector(&kubo).await;
    let claimed = |block: dag::Block| Block::claimed(Cid(block.cid), block.data);
    // As that of a shard, its link leads out of the stream.
    let root = claimed(dag::shard::node(&[*numbered(1, 10)[0].cid]));
    let send = |blocks: Vec<Block>| connector.block_put(stream::iter(blocks).map(Ok).boxed());
    // The clock does not move, so all streams run at the time of the collection.
    connector.repo_gc().await.expect("collected");
    assert_eq!(send(vec![root.clone()]).await, Ok(()));

    let lost = claimed(dag::shard::node(&[]));
    let absent = format!("block was not found locally (offline): ipld: could not find {}", lost.cid);
    let body = serde_json::json!({ "Message": absent, "Code": 0, "Type": "error" }).to_string().into();
    let call = format!("POST /api/v0/block/stat?arg={}&offline=true", lost.cid);
    kubo.world().scripted.insert(call, Scripted { status: 500, headers: Vec::new(), body });

    // The sample of so many blocks leaves out the second.
    let blocks = [vec![root.clone(), lost], vec![root; 100]].concat();
    assert!(matches!(send(blocks).await, Err(ConnectorError::Refused(_))));
}
