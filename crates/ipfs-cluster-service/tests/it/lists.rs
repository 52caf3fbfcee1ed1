//! Lists of pins that the programs themselves have printed, paths in lists, and dry runs.

use crate::embedded;
use crate::limits::{response, send};
use crate::peer::Peer;
use crate::pins::cid;
use cluster_testkit::kubo::FakeKubo;
use serde_json::Value;

/// The head and the body of the response.
fn ask(peer: &Peer, request: &str, list: &str) -> (String, String) {
    let text = response(send(&peer.api, request, list, 0));
    text.split_once("\r\n\r\n").map(|(head, body)| (head.to_owned(), body.to_owned())).expect("a response")
}

#[test]
fn proc_each_output_of_ctl_restores_what_it_shows() {
    let home = tempfile::tempdir().unwrap();
    let peer = Peer::with(home.path(), &FakeKubo::start());
    let sheet = format!(
        "cid,name,mode,replication,expire-at,meta-k\n{},\"a, b | c\",direct,1,2131-01-02,v\n{}",
        cid(1),
        cid(2)
    );
    let pins = |fields: &str| -> Vec<Vec<Value>> {
        let values = |pin: Value| fields.split(' ').map(|name| pin[name].clone()).collect();
        ask(&peer, "GET /allocations", "").1.lines().map(|line| values(serde_json::from_str(line).unwrap())).collect()
    };
    for (command, fields, warns) in [
        ("--enc json pin ls", "cid name mode replication_factor_max expire_at metadata", false),
        ("pin ls", "cid name mode replication_factor_max expire_at", true),
        ("--enc json status", "cid name metadata", true),
        ("status", "cid name", true),
    ] {
        ask(&peer, "POST /pins", &sheet);
        crate::crdt_cluster::until(&peer, &["status", "--filter", "pinned", "--count"], |count| count == "2\n");
        let (before, list) = (pins(fields), peer.ctl(&command.split(' ').collect::<Vec<_>>()).stdout);
        ask(&peer, "DELETE /pins", &list);
        assert_eq!((before.len(), pins(fields).len()), (2, 0), "{list}");

        let (head, body) = ask(&peer, "POST /pins", &list);

        assert_eq!(
            (pins(fields), head.contains("Warning: 299"), body.contains("error")),
            (before, warns, false),
            "{list}{head}{body}"
        );
        ask(&peer, "DELETE /pins", &list);
    }
}

#[test]
fn proc_a_dry_run_answers_as_the_removal_and_changes_nothing() {
    let (home, files) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    embedded::init(home.path());
    let (peer, path) = (Peer::start(home.path()), files.path().join("a b"));
    std::fs::write(&path, "x").unwrap();
    let root = embedded::add(&peer, &["--shard", files.path().to_str().unwrap()]);
    let file = embedded::add(&peer, &["--no-pin", path.to_str().unwrap()]);
    let url = format!("ipfs://{root}/a%20b");
    assert_eq!(ask(&peer, "POST /pins", &url).1, format!("{{\"line\":1,\"cid\":\"{file}\"}}\n"));
    let parts = peer.ctl(&["pin", "ls", "--filter", "shard-pin,clusterdag-pin"]).stdout;
    let (list, before) = (format!("{url}\n{}\nx\n{parts}", cid(1)), ask(&peer, "GET /allocations", "").1);

    let (head, preview) = ask(&peer, "DELETE /pins?dry-run=true", &list);

    assert!(head.contains("X-Dry-Run: true") && !head.contains("Warning"), "{head}");
    assert!(ask(&peer, "DELETE /pins?dry-run=yes", &list).0.contains(" 400 "));
    assert_eq!(ask(&peer, "GET /allocations", "").1, before);
    assert_eq!(preview.lines().map(|line| line.contains("error")).collect::<Vec<_>>(), [false, true, true, true, true]);
    assert_eq!(ask(&peer, "DELETE /pins", &list).1, preview);
}

#[test]
fn proc_a_list_reports_the_expired_requests_of_a_line_and_restores_only_the_others() {
    use serde_json::json;
    let home = tempfile::tempdir().unwrap();
    let peer = Peer::with(home.path(), &FakeKubo::start());
    let request = |owner: &str, year: u32| json!({"owner": owner, "pin": {"cid": cid(1), "type": "pin", "expire_at": format!("{year}-01-01T00:00:00Z")}});
    let expired = request("upload:ann", 2020);
    let both = json!([expired, request("upload:bob", 2131)]);
    for (requests, extend) in [(&both, false), (&both, true), (&json!([expired]), true)] {
        let line = json!({"cid": cid(1), "requests": requests}).to_string();

        let result = ask(&peer, &format!("POST /pins?extend={extend}"), &line).1;

        assert!(result.contains("upload:ann") && result.contains("has expired"), "{result}");
        let pin: Value = serde_json::from_str(&ask(&peer, "GET /allocations?requests=true", "").1).unwrap();
        let owners = Vec::from_iter(pin["requests"].as_array().unwrap().iter().map(|request| &request["owner"]));
        assert_eq!(owners, ["upload:bob"]);
    }
}

#[test]
fn proc_an_export_extends_content_that_has_another_form_by_now() {
    let [home, files] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    embedded::init(home.path());
    let peer = Peer::start(home.path());
    let path = files.path().join("file");
    std::fs::write(&path, crate::tree::bytes(1, 700_000)).unwrap();
    let add = |form: &[&str], life: &str| embedded::add(&peer, &[form, &[life, path.to_str().unwrap()]].concat());
    let forms: [&[&str]; 3] = [&[], &["--shard"], &["--shard", "--shard-size=300000"]];
    for (listed, present) in [(0, 1), (1, 0), (1, 2)] {
        let root = add(forms[listed], "--name=lasting");
        let stored = || serde_json::from_str::<Value>(&ask(&peer, &format!("GET /allocations/{root}"), "").1).unwrap();
        let export = ask(&peer, "GET /allocations?requests=true", "").1;
        ask(&peer, "DELETE /pins", &root);
        assert_eq!(add(forms[present], "--expire-in=1h"), root);
        let before = stored();

        let results = ask(&peer, "POST /pins?extend=true", &export).1;

        assert!(!results.contains("error"), "{results}");
        assert_eq!(
            [&stored()["reference"], &stored()["expire_at"]],
            [&before["reference"], &Value::from("0001-01-01T00:00:00Z")]
        );
        ask(&peer, "DELETE /pins", &root);
    }
}

#[test]
fn proc_the_last_line_for_a_cid_counts_also_if_one_has_it_in_shards() {
    let [home, files] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    embedded::init(home.path());
    let peer = Peer::start(home.path());
    let path = files.path().join("file");
    std::fs::write(&path, crate::tree::bytes(1, 700_000)).unwrap();
    let root = embedded::add(&peer, &["--shard", "--name=sharded", path.to_str().unwrap()]);
    let sharded = ask(&peer, "GET /allocations?requests=true", "").1;
    let whole = serde_json::json!({"cid": root, "name": "whole"}).to_string() + "\n";

    for (list, name) in [(format!("{sharded}{whole}"), "whole"), (format!("{whole}{sharded}"), "sharded")] {
        let results = ask(&peer, "POST /pins?replication=1", &list).1;

        assert!(!results.contains("error"), "{results}");
        assert_eq!(ask(&peer, &format!("GET /allocations/{root}"), "").1.parse::<Value>().unwrap()["name"], name);
    }
}

#[test]
fn proc_a_line_of_a_root_does_not_hide_the_failure_of_another_one() {
    let home = tempfile::tempdir().unwrap();
    embedded::init(home.path());
    let peer = Peer::start(home.path());
    let path = home.path().join("file");
    std::fs::write(&path, "x").unwrap();
    let root = embedded::add(&peer, &["--shard", path.to_str().unwrap()]);
    let good = ask(&peer, &format!("GET /allocations/{root}"), "").1;
    let too_many = good.replace("_min\":-1", "_min\":3").replace("_max\":-1", "_max\":3");

    for lines in [[&too_many, &good], [&good, &too_many]] {
        let results = ask(&peer, "POST /pins", &lines.map(|line| line.trim()).join("\n")).1;
        assert!(results.contains("not enough peers"), "{results}");
    }
}

#[test]
fn proc_a_list_that_extends_pins_adds_one_with_too_few_peers_and_says_so() {
    let home = tempfile::tempdir().unwrap();
    embedded::init(home.path());
    let peer = Peer::start(home.path());
    let path = home.path().join("file");
    std::fs::write(&path, "x").unwrap();
    let root = embedded::add(&peer, &["--shard", "--replication=1", path.to_str().unwrap()]);

    for cid in ["bafkqaaa", &root] {
        let results = ask(&peer, "POST /pins?extend=true&replication=2", cid).1;

        assert!(results.contains("it is pinned, but there are not enough peers for more than 1 of its 2"), "{results}");
        assert!(peer.ctl(&["pin", "ls", cid]).stdout.contains("2--2"));
    }
}
