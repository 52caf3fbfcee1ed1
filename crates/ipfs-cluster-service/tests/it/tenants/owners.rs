//! What is done for one owner of a CID leaves the requests of the others as they are.

use super::{call, cluster};
use crate::peer::{CtlRun, ctl};
use std::io::Read;
use std::process::Stdio;

#[test]
fn proc_an_export_gives_each_owner_their_own_request_back() {
    let [member] = cluster("crdt");
    let [ada, ann, bob] = member.add_team();
    let cid = member.upload(&ann, "name=hers", b"common");
    member.upload(&bob, "name=his&expire-in=1h", b"common");
    member.upload(&ada, "name=ours", b"common");
    let export = |login| member.ask(login, "GET /allocations?requests=true");
    let terms = || {
        let line = export(&ada).one();
        let requests = line["requests"].as_array().expect("requests").iter();
        Vec::from_iter(requests.map(|it| [&it["owner"], &it["pin"]["name"], &it["pin"]["expire_at"]].map(Clone::clone)))
    };
    let before = terms();
    let whole = export(&ada).body;

    member.ask(&ann, &format!("DELETE /pins/{cid}")).one();
    call(member.rest, &ann, "POST /pins", whole).one();
    assert_eq!(terms(), before);

    call(member.rest, &ada, "POST /pins", export(&bob).body).one();
    assert_eq!(terms(), before);
}

#[test]
fn proc_the_pin_of_another_user_leaves_the_copies_of_a_tenant() {
    let [member] = cluster("crdt");
    let [ada, ann, _] = member.add_team();
    let cid = member.upload(&ann, "replication-min=1&replication-max=3", b"hers");

    member.ask(&ada, &format!("POST /pins/{cid}?replication=1")).one();

    assert_eq!(member.ask(&ann, &format!("GET /allocations/{cid}")).one()["replication_factor_max"], 3);
}

#[test]
fn proc_a_tenant_gets_no_copies_by_an_extension_that_there_are_no_peers_for() {
    let [member] = cluster("crdt");
    let [_, ann, _] = member.add_team();
    let cid = member.upload(&ann, "replication=1", b"hers");

    let result = call(member.rest, &ann, "POST /pins?extend=true&replication=9", cid.clone()).one();

    assert!(result["error"].as_str().is_some_and(|error| error.starts_with("not enough peers")), "{result}");
    assert_eq!(member.ask(&ann, &format!("GET /allocations/{cid}")).one()["replication_factor_min"], 1);
}

#[test]
fn proc_no_api_ignores_the_owner_of_a_removal() {
    let [member] = cluster("crdt");
    let [ada, ann, bob] = member.add_team();
    let cid = member.upload(&ann, "", b"common");
    member.upload(&bob, "", b"common");

    assert_eq!(call(member.proxy, &ada, &format!("POST /api/v0/pin/rm?arg={cid}&owner=ann"), "").status, 400);
    assert_eq!(call(member.service, &ada, &format!("DELETE /pins/{cid}?owner=ann"), "").status, 400);
    member.ask(&ada, &format!("DELETE /pins/{cid}?Owner=ann")).one();

    assert_eq!([&ann, &bob].map(|login| member.cids(login).len()), [0, 1]);
}

#[test]
fn proc_a_read_or_a_removal_by_name_fails_if_a_request_for_another_cid_has_that_name() {
    let [member] = cluster("crdt");
    let [ada, ann, bob] = member.add_team();
    member.upload(&bob, "name=lib", b"common");
    member.upload(&ada, "name=nightly", b"common");
    member.upload(&ann, "name=nightly", b"hers");
    let remove =
        |user| member.peer.ctl(&["--force-http", "--basic-auth", &format!("{user}:secret"), "pin", "rm", "nightly"]);

    for command in ["cat", "verify"] {
        let run = member.peer.ctl(&["--force-http", "--basic-auth", "ada:secret", command, "nightly"]);
        assert!(run.code != 0 && run.stderr.contains("can mean"), "{run:?}");
    }
    assert!(remove("ada").stderr.contains("can mean") && member.cids(&ann).len() == 1);
    assert!(remove("ann").code == 0 && member.cids(&ann).is_empty());
}

#[test]
fn proc_a_path_that_can_begin_with_two_names_is_refused() {
    let [member] = cluster("crdt");
    let [ada, ann, bob] = member.add_team();
    member.upload(&ada, "name=site", b"first");
    member.upload(&ann, "name=site/index.html", b"second");
    member.upload(&bob, "name=lib", b"third");
    member.upload(&ada, "name=site/v2", b"third");
    let cat = |path| member.peer.ctl(&["--force-http", "--basic-auth", "ada:secret", "cat", path]);

    for path in ["site/index.html", "site/v2", "site/v2/a"] {
        assert!(cat(path).stderr.contains("can mean"), "{path}");
    }
    assert_eq!(cat("site").stdout, "first");
}

#[test]
fn proc_of_changes_by_one_name_that_each_take_it_away_only_one_succeeds() {
    let [member] = cluster("crdt");
    let [ada, ann, _] = member.add_team();
    for (user, login) in [("ada:secret", &ada), ("ann:secret", &ann)].repeat(4) {
        let cid = member.upload(login, "name=preview", user.as_bytes());
        for path in [format!("/pins/{cid}"), format!("/pins/ipfs/{cid}")] {
            for change in [format!("DELETE {path}"), format!("POST {path}"), format!("POST {path}?pin-update={cid}")] {
                assert_ne!(
                    call(member.rest, login, &change, r#"{"expected":{"name":"other"}}"#).status,
                    200,
                    "{change}"
                );
            }
        }
        let flags = ["--host", &member.peer.api, "--force-http", "--basic-auth", user, "pin"];
        let update = format!("update --no-status -n third preview {cid}");
        let commands = ["set -n one preview", "set -n other preview", "rm --no-status preview", &update];
        let run = |command: &str| CtlRun::of(ctl().args(flags).args(command.split(' ')));

        let runs =
            std::thread::scope(|scope| commands.map(|it| scope.spawn(move || run(it))).map(|it| it.join().unwrap()));

        assert_eq!(runs.iter().filter(|run| run.code == 0).count(), 1, "{runs:?}");
        call(member.rest, login, &format!("DELETE /pins/{cid}"), "");
    }
}

#[test]
fn proc_the_last_line_for_a_cid_counts_in_the_list_of_a_tenant() {
    let [member] = cluster("crdt");
    let [_, ann, _] = member.add_team();
    let line = |number, name| {
        format!("{}\n", serde_json::json!({ "cid": crate::pins::cid(number).to_string(), "name": name }))
    };
    let list = String::from_iter((0..100).flat_map(|number| [line(number, "first"), line(number, "last")]));

    call(member.rest, &ann, "POST /pins", list).lines();

    let names = member.ask(&ann, "GET /allocations").lines().into_iter().map(|pin| pin["name"].clone());
    assert_eq!(Vec::from_iter(names), ["last"; 100]);
}

#[test]
fn proc_a_renewal_of_all_pins_fails_for_a_successor_that_it_has_missed() {
    let [member] = cluster("crdt");
    let [ada, ..] = member.add_team();
    // Their lines fill the pipe, so the command cannot end before they are read.
    let options = format!("expire-in=1h&name={}", "n".repeat(3_000));
    let old = Vec::from_iter((0..40).map(|byte| member.upload(&ada, &options, &[byte])));
    let new = member.upload(&ada, "no-pin=true", b"new");
    let flags = ["--host", &member.peer.api, "--force-http", "--basic-auth", "ada:secret"];
    let command = "pin set --all --expire-in never".split(' ');
    let mut renewal = ctl().args(flags).args(command).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    renewal.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();

    assert_eq!(
        call(member.rest, &ada, &format!("POST /pins/{new}?expire-in=1h&pin-update={}", old[0]), "").status,
        200
    );

    let ended = renewal.wait_with_output().unwrap();
    assert!(String::from_utf8_lossy(&ended.stderr).contains("40 pins changed, 1 failed"));
    assert_eq!(ended.status.code(), Some(1));
}

#[test]
fn proc_an_import_at_a_peer_without_a_leader_does_not_confirm_the_pins_that_it_shows() {
    let [member, mut other] = cluster("raft");
    let [service] = cluster("crdt");
    let cid = [&member, &service].map(|at| at.upload("", "name=photo", b"photo"));
    assert_eq!(cid[0], cid[1]);
    let url = format!("http://127.0.0.1:{}", service.service);
    let import = || member.peer.ctl(&["pin", "import", "--no-wait", "--service", &url]);
    assert_eq!(import().code, 0);

    other.peer.kill();

    let alone = import();
    assert!(alone.code == 1 && alone.stderr.contains("still has its existing pins"), "{alone:?}");
    assert!(!alone.stderr.contains("earlier version"), "{alone:?}");
}

#[test]
fn proc_a_tenant_is_not_advised_to_unpin_sharded_content() {
    let [member] = cluster("crdt");
    let [ada, ann, _] = member.add_team();
    member.upload(&ada, "shard=true&shard-size=600000", &crate::tree::bytes(1, 1_000_000));
    let root = super::text(&member.ask(&ada, "GET /allocations?filter=meta-pin").one()["cid"]);

    let refusal = member.ask(&ann, &format!("POST /pins/{root}")).text();

    assert!(refusal.contains("a tenant cannot request") && !refusal.contains("pin rm"), "{refusal}");
}
