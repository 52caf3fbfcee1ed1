//! Quotas of pins and of bytes.

use super::{Member, becomes, call, cluster, form, text, use_kubo};
use crate::crdt_cluster::ALONE;
use crate::peer::{CtlRun, service};
use crate::pins::cid;
use crate::tree;
use cluster_testkit::RealKubo;
use cluster_types::Cid;
use serde_json::{Value, json};

#[test]
fn proc_concurrent_requests_at_one_peer_fill_a_quota_exactly() {
    let [member] = cluster("crdt");
    let [_, ann, bob] = member.add_team();
    member.set_user("ann", &json!({"quota_bytes": 35_000}));
    member.set_user("bob", &json!({"quota_pins": 100}));

    let (port, login) = (member.rest, &ann);
    let statuses: Vec<u16> = std::thread::scope(|scope| {
        let upload = |seed| {
            scope.spawn(move || {
                call(port, login, "POST /add?raw-leaves=true&stream-channels=false", form(&tree::bytes(seed, 10_000)))
                    .status
            })
        };
        (1..=12).map(upload).collect::<Vec<_>>().into_iter().map(|upload| upload.join().unwrap()).collect()
    });
    assert_eq!([200, 409].map(|status| statuses.iter().filter(|other| **other == status).count()), [3, 9]);
    assert_eq!(member.usage(&ann), json!([3, 30_000]));

    let list: String = (0..250).map(|number| format!("{}\n", cid(number))).collect();
    let results = call(port, &bob, "POST /pins?shard-size=7", list).text();
    assert_eq!((results.matches("100 of 100 pins").count(), member.usage(&bob)), (150, json!([100, 0])));
    let refused = call(member.service, &bob, "POST /pins", json!({"cid": cid(251)}).to_string());
    assert!(refused.status == 409 && refused.text().contains("INSUFFICIENT_FUNDS"), "{}", refused.text());
    member.ask(&bob, &format!("DELETE /pins/{}", member.cids(&bob)[0])).one();
    member.ask(&bob, &format!("POST /pins/{}", cid(251))).one();
}

#[test]
fn proc_a_tenant_with_no_pin_left_can_replace_one_but_not_keep_both() {
    let [member] = cluster("crdt");
    let [_, ann, _] = member.add_team();
    member.set_user("ann", &json!({"quota_pins": 1}));
    let [first, second, third] = [1, 2, 3].map(|number| cid(number).to_string());
    let pin = |path: &str, cid: &str| call(member.service, &ann, path, json!({"cid": cid}).to_string());
    let made: Value = serde_json::from_slice(&pin("POST /pins", &first).body).unwrap();

    assert_eq!(pin(&format!("POST /pins/{}", text(&made["requestid"])), &second).status, 202);
    let both = call(member.proxy, &ann, &format!("POST /api/v0/pin/update?arg={second}&arg={third}&unpin=false"), "");

    assert!(both.text().contains("1 of 1 pins"), "{}", both.text());
    assert_eq!(member.cids(&ann), [second]);
}

#[test]
fn proc_each_root_of_a_car_file_counts_with_all_its_blocks() {
    let Some(kubo) = RealKubo::start("none") else { return };
    let member = Member::start(&[], &[], |file| use_kubo(file, Some(&kubo)));
    let [ada, ann, _] = member.add_team();
    member.set_user("ann", &json!({"quota_bytes": 15_000}));
    let leaf = |seed| {
        let data = tree::bytes(seed, 10_000);
        let cid: Cid = member.upload(&ada, "no-pin=true&raw-leaves=true", &data).parse().unwrap();
        dag::Block { cid: *cid, data: data.into() }
    };
    let [common, other] = [1, 2].map(leaf);
    let [once, twice, partial] = [&[common.cid][..], &[common.cid; 2], &[common.cid, other.cid]].map(dag::shard::node);
    let add = |files: &[&[&dag::Block]]| {
        let mut body = Vec::new();
        for blocks in files {
            body.extend(b"--b\r\nContent-Disposition: form-data; name=\"file\"; filename=\"f\"\r\n\r\n");
            body.extend(dag::car::header(&blocks[0].cid));
            body.extend(blocks.iter().flat_map(|block| dag::car::section(&block.cid, &block.data)));
            body.extend(b"\r\n");
        }
        body.extend(b"--b--\r\n");
        call(member.rest, &ann, "POST /add?format=car&stream-channels=false", body).status
    };

    assert_eq!(add(&[&[&once, &common], &[&twice]]), 409);
    assert_eq!(member.usage(&ann), json!([0, 0]));

    assert_eq!(add(&[&[&partial]]), 200);
    becomes(|| member.statuses(&ann, &partial.cid.to_string()), ["pin_error"]);
}

/// `source` has the content without a pin, and `holder` gets the pins.
fn stops_at_the_quota(source: &Member, holder: &Member, limit: u64) {
    let [ada, ann, _] = source.add_team();
    source.set_user("ann", &json!({"quota_bytes": 1_000_000}));
    let content = tree::bytes(2, 4_000_000);
    let [small, large] = [&content[..1_000], &content]
        .map(|bytes| source.upload(&ada, "no-pin=true&local=true&raw-leaves=true&chunker=size-32000", bytes));
    let pin =
        |cid: &str| source.ask(&ann, &format!("POST /pins/{cid}?replication=1&user-allocations={}", holder.place.id));

    pin(&small).one();
    becomes(|| source.usage(&ann), json!([1, 1_000]));
    pin(&large).one();
    becomes(|| source.ask(&ann, &format!("GET /pins/{large}")).text().contains("of 1000000 bytes"), true);
    becomes(|| source.usage(&ann), json!([2, 1_000_000]));
    assert_eq!(pin(&cid(1).to_string()).status, 409);
    let stored = holder.ask(&ada, "GET /health/space").one()[&holder.place.id]["used_bytes"].as_u64();
    assert!(stored <= Some(limit), "{stored:?}");

    source.set_user("ann", &json!({"quota_bytes": 5_000_000}));
    source.ask(&ann, &format!("POST /pins/{large}/recover")).one();
    becomes(|| source.statuses(&ann, &large), ["pinned"]);
    let root = call(source.proxy, &ada, &format!("POST /api/v0/block/get?arg={large}"), "").body.len();
    becomes(|| source.usage(&ann), json!([2, 4_001_000 + root]));

    // Further copies ignore the quota.
    source.set_user("ann", &json!({"quota_bytes": 1}));
    source.ask(&ada, &format!("POST /allocations/{large}/options?replication=-1")).one();
    becomes(|| source.statuses(&ann, &large).iter().all(|status| status == "pinned"), true);
    assert!(holder.ask(&ann, &format!("GET /content/ipfs/{large}")).body == content);
}

#[test]
fn proc_a_pin_of_unknown_size_stops_at_the_quota() {
    let _alone = ALONE.blocking_lock();
    let [source, holder] = cluster("crdt");
    stops_at_the_quota(&source, &holder, 2_500_000);
}

#[test]
fn proc_a_pin_that_a_kubo_finishes_at_once_stops_at_the_quota_too() {
    let Some(kubo) = RealKubo::start("none") else { return };
    let member = Member::start(&[], &[], |file| use_kubo(file, Some(&kubo)));
    stops_at_the_quota(&member, &member, u64::MAX);
}

#[test]
fn proc_an_import_keeps_the_users_and_counts_their_pins_again() {
    for consensus in ["crdt", "raft"] {
        let [mut member] = cluster(consensus);
        let ([ada, ann, bob], file) = (member.add_team(), member.place.path().join("pins.json"));
        let kept = member.upload(&ann, "raw-leaves=true", b"kept");
        std::fs::write(&file, member.ask(&ada, "GET /allocations?requests=true").body).unwrap();
        member.ask(&ann, &format!("DELETE /pins/{kept}")).one();
        member.upload(&bob, "", b"later");
        member.peer.kill();

        let import = CtlRun::of(
            service().arg("-c").arg(member.place.path()).args(["state", "import", "--force", "--alone"]).arg(&file),
        );
        assert_eq!(import.code, 0, "{import:?}");
        member.peer = member.peer.again();
        becomes(|| member.ask(&ann, "GET /usage").status, 200);
        becomes(|| member.ask(&ada, "GET /state/indexes").one()["state"].take(), "ready");
        assert_eq!(
            (member.usage(&ann), member.usage(&bob), member.cids(&ann)),
            (json!([1, 4]), json!([0, 0]), vec![kept])
        );
    }
}

#[test]
fn proc_a_block_that_an_upload_repeats_counts_once() {
    let [member] = cluster("crdt");
    let [_, ann, _] = member.add_team();
    member.set_user("ann", &json!({"quota_bytes": 20_000}));

    member.upload(&ann, "raw-leaves=true&chunker=size-10000", &tree::bytes(1, 10_000).repeat(10));

    let charged = member.usage(&ann)[1].clone();
    assert!(charged.as_u64() > Some(10_000), "{charged}");
    becomes(|| member.ask(&ann, "GET /allocations?sizes=true").one()["size_bytes"].clone(), charged);
}
