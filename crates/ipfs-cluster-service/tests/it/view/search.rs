//! Lists of pins and searches, from the command line and with the Pinning Service API.

use super::{ask, lone};
use crate::crdt_cluster::until;
use crate::embedded;
use crate::peer::{CtlRun, DEADLINE, Peer, ctl, free_port, service};
use crate::pins::{cid, named};
use crate::place::{Place, read};
use cluster_types::{Pin, Timestamp};
use serde_json::{Value, json};
use std::time::Instant;

fn run(peer: &Peer, line: &str) -> CtlRun {
    peer.ctl(&line.split(' ').collect::<Vec<_>>())
}

fn names(peer: &Peer, line: &str) -> String {
    let listed = run(peer, &format!("--enc json {line}"));
    assert_eq!(listed.code, 0, "{line}: {listed:?}");
    let pins = serde_json::Deserializer::from_str(&listed.stdout).into_iter::<Value>();
    pins.map(|pin| pin.expect("JSON")["name"].as_str().expect("a name").to_owned()).collect::<Vec<_>>().join(" ")
}

fn a_list_is_pinned_found_and_unpinned(args: &[&str], edit: fn(&mut Value)) {
    let (place, peer) = lone(args, |file| {
        edit(file);
        file["cluster"]["peername"] = json!("here");
    });
    place.kubo.world().missing.insert(cid(3).to_string());
    let (file, [one, two, three]) = (place.path().join("list.csv").display().to_string(), [1, 2, 3].map(cid));
    let list = format!(
        "Name;CID;meta-team;Expire in\r\nbeta;{one};red;\r\nAlpha;{two};;48h\r\nx;nothing;;\r\nalps;{three};red;\r\n"
    );
    std::fs::write(&file, list).expect("written");

    let added = run(&peer, &format!("pin add --metadata team=blue -r 1 --allocations here -f {file}"));
    assert_eq!((added.code, &*added.stderr), (1, "line 4: \"nothing\" is not a CID\n3 pins added, 1 line failed\n"));
    until(&peer, &["status", "--filter", "pinned", "--count"], |count| count == "2\n");

    for (search, expected) in [
        ("pin ls --peer here", "Alpha alps beta"),
        ("pin ls --name alp --match iprefix", "Alpha alps"),
        ("pin ls --name lp --match partial --metadata team=red", "alps"),
        ("pin ls --metadata team=blue", "Alpha"),
        ("pin ls --expires-after 2020-01-01", "Alpha"),
        ("pin ls --created-before 2020-01-01", ""),
        ("pin ls --status error,queued,pinning", "alps"),
        ("status --filter pinned --local", "Alpha beta"),
        ("status --limit 2", "Alpha alps"),
    ] {
        assert_eq!(names(&peer, &format!("{search} --sort name")), expected, "{search}");
    }
    let advice = run(&peer, "pin ls --sort name --limit 2").stderr;
    assert_eq!(
        names(&peer, &format!("pin ls --sort name {}", advice.trim().split_once(": ").expect("advice").1)),
        "beta"
    );
    assert_eq!(run(&peer, "pin ls --metadata team=red --count").stdout, "2\n");
    assert_eq!(
        run(&peer, &format!("pin rm -f {file}")).stdout,
        format!("removed {one}\nremoved {two}\nremoved {three}\n")
    );
    assert_eq!(run(&peer, "pin ls --metadata team=red --count").stdout, "0\n");
}

#[test]
fn proc_a_list_is_pinned_found_and_unpinned_with_every_state() {
    a_list_is_pinned_found_and_unpinned(&[], |_| {});
    a_list_is_pinned_found_and_unpinned(&[], |file| file["cluster"]["disable_search_indexes"] = json!(true));
    a_list_is_pinned_found_and_unpinned(&["--consensus", "raft"], |_| {});
    a_list_is_pinned_found_and_unpinned(&["--consensus", "raft"], |file| file["state"] = json!({"mapstate": {}}));
}

#[test]
fn proc_pins_are_found_by_their_size() {
    let home = tempfile::tempdir().unwrap();
    embedded::init(home.path());
    let (peer, file) = (Peer::start(home.path()), home.path().join("file"));
    for (name, size) in [("small", 10), ("large", 10_000)] {
        std::fs::write(&file, vec![7; size]).unwrap();
        embedded::add(&peer, &["--wait", "--name", name, file.to_str().unwrap()]);
    }
    assert_eq!(
        [names(&peer, "pin ls --size-min 5000"), names(&peer, "status --size-max 5000 --limit 5")],
        ["large", "small"]
    );
    let by_size = |more: &str| run(&peer, &format!("pin ls --sort size --size-max 1MB --limit 1{more}"));
    let first = by_size("");
    let next = by_size(&format!(" --cursor {}", first.stderr.trim_end().rsplit(' ').next().unwrap()));
    for (page, name, size) in [(first, "| large |", "10011"), (next, "| small |", "18")] {
        assert!(page.stdout.contains(name) && page.stdout.ends_with(&format!("| Size: {size}\n")), "{page:?}");
    }

    crate::crdt_cluster::until(&peer, &["du"], |du| du.contains("one copy | pins: 2 | pinned bytes: 10029 |"));
    let report: serde_json::Value = serde_json::from_str(&run(&peer, "--enc json du").stdout).unwrap();
    let [used, garbage] = ["used_bytes", "garbage_bytes"].map(|field| report["peers"][0][field].as_u64().unwrap());
    assert_eq!((used - garbage, &report["largest"][0]["name"]), (10_029, &json!("large")));
}

#[test]
fn proc_an_import_is_indexed_and_the_pinning_service_pages_through_it() {
    let place = Place::new(&[], "127.0.0.1");
    let pin = |number| Pin {
        timestamp: Timestamp::from_unix(1_000 + i64::from(number / 7), 0),
        ..Pin::new(cid(number), named("same"))
    };
    let file = place.path().join("pins.json");
    std::fs::write(&file, (0..60).map(|number| format!("{}\n", json!(pin(number)))).collect::<String>()).unwrap();
    assert_eq!(
        CtlRun::of(service().arg("--config").arg(place.path()).args(["state", "import", "-f"]).arg(file)).code,
        0
    );
    let (peer, begun) = (place.start(), Instant::now());
    while ask(&peer.api, "GET /state/indexes", "").1 != json!({"state": "ready"}) {
        assert!(begun.elapsed() < DEADLINE);
    }
    let api = read(place.path().join("service.json"))["api"]["pinsvcapi"]["http_listen_multiaddress"].clone();
    let list = |query: &str| ask(api.as_str().unwrap(), &format!("GET /pins?name=same&{query}"), "").1;

    let all = list("limit=100")["results"].as_array().unwrap().clone();
    assert_eq!(all.len(), 60);
    for (before, after) in [(0, 59), (5, 40), (20, 23)] {
        let time = |number: usize| all[number]["created"].as_str().unwrap();
        let page = list(&format!("limit=4&before={}&after={}", time(before), time(after)));
        assert_eq!((&page["count"], &page["results"][0]["pin"]), (&json!(after - before - 1), &all[before + 1]["pin"]));
    }
}

#[test]
fn proc_ctl_says_that_no_peer_runs_and_knows_the_short_help() {
    let port = free_port();
    let run = CtlRun::of(ctl().args(["--host", &format!("/ip4/127.0.0.1/tcp/{port}"), "status"]));
    let advice =
        format!("No peer at 127.0.0.1:{port}. Start one with `ipfs-cluster-service up`, or name one with `--host`.\n");
    assert_eq!((run.code, run.stdout, run.stderr), (1, String::new(), advice));
    assert!(CtlRun::of(ctl().args(["h", "pin"])).stdout.contains("Usage: ipfs-cluster-ctl pin"));
    assert!(CtlRun::of(ctl().arg("commands")).stdout.contains("ipfs-cluster-ctl commands\n"));
}
