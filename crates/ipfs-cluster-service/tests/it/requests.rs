//! The requests of several users for one CID, through the APIs and in exports.

use crate::peer::{CtlRun, Peer, service};
use crate::pins::cid;
use crate::pinsvc::{ask_with, port, text};
use crate::place::Place;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

/// A peer of each consensus, whose API of this name has users.
fn peers(api: &str) -> impl Iterator<Item = (Place, Peer)> {
    ["raft", "crdt"].into_iter().map(move |consensus| {
        println!("with {consensus}");
        let (place, user) =
            (Place::new(&["--consensus", consensus], "127.0.0.1"), json!({"role": "pin", "password": "x"}));
        place.configure(&[], |file| file["api"][api]["users"] = json!({"ann": user, "ben": user}));
        let peer = place.start();
        (place, peer)
    })
}

fn ask(place: &Place, user: &str, method: &str, rest: &str, body: &Value) -> (u16, Value) {
    let login = format!("Authorization: Basic {}\r\n", STANDARD.encode(format!("{user}:x")));
    ask_with(&login, port(place.path()), method, &format!("/pins{rest}"), body)
}

/// Requests CID 1. Returns a slash and the request ID.
fn request(place: &Place, user: &str, name: &str) -> String {
    format!(
        "/{}",
        text(&ask(place, user, "POST", "", &json!({"cid": cid(1).to_string(), "name": name})).1, "/requestid")
    )
}

fn state(place: &Place, args: &[&str]) -> String {
    let run =
        CtlRun::of(service().arg("-c").arg(place.path()).env("CLUSTER_CREDENTIALS", "ann:x").arg("state").args(args));
    assert_eq!(run.code, 0, "{run:?}");
    run.stdout
}

#[test]
fn proc_the_request_of_each_user_lives_until_it_is_removed() {
    for (place, peer) in peers("pinsvcapi") {
        let status = |user, method, id: &str| ask(&place, user, method, id, &Value::Null).0;
        for name in ["hers", "his"] {
            let (hers, his) = (request(&place, "ann", "hers"), request(&place, "ben", name));
            assert_eq!(peer.ctl(&["pin", "ls"]).stdout.lines().count(), 1);
            for query in [
                String::new(),
                format!("?name={name}"),
                format!("?cid={}", cid(1)),
                "?status=queued,pinning,pinned,failed".into(),
            ] {
                let list = ask(&place, "ben", "GET", &query, &Value::Null).1;
                assert_eq!((&list["count"], text(&list, "/results/0/requestid")), (&json!(1), &his[1..]), "{query}");
            }

            assert_eq!([status("ben", "DELETE", &his), status("ben", "DELETE", &his)], [202, 404]);
            assert_eq!([status("ann", "GET", &hers), status("ann", "DELETE", &hers)], [200, 202]);
            assert_eq!(peer.ctl(&["pin", "ls"]).stdout, "");
        }

        let (hers, his) = (request(&place, "ann", "hers"), request(&place, "ben", "his"));
        let new = ask(&place, "ben", "POST", &his, &json!({"cid": cid(2).to_string()})).1;
        assert_eq!(
            (text(&new, "/pin/name"), status("ben", "GET", &his), status("ann", "GET", &hers)),
            ("his", 404, 200)
        );
    }
}

#[test]
fn proc_a_replacement_has_the_options_of_the_request_that_it_names() {
    for (place, peer) in peers("pinsvcapi") {
        request(&place, "ben", "his");
        assert_eq!(peer.ctl(&["pin", "set", "--expire-in", "1h", &cid(1).to_string()]).code, 0);
        let hers = request(&place, "ann", "hers");

        let new = ask(&place, "ben", "POST", &hers, &json!({"cid": cid(2).to_string()})).1;

        let pin: Value =
            serde_json::from_str(&peer.ctl(&["--enc", "json", "pin", "ls", &cid(2).to_string()]).stdout).expect("JSON");
        assert_eq!([text(&new, "/pin/name"), text(&pin, "/expire_at")], ["hers", "0001-01-01T00:00:00Z"]);
    }
}

#[test]
fn proc_a_repeated_removal_does_not_take_an_equal_request_that_was_made_since() {
    for (place, _peer) in peers("pinsvcapi") {
        let status = |user, method, id: &str| ask(&place, user, method, id, &Value::Null).0;
        let his = request(&place, "ben", "site");
        assert_eq!(status("ben", "DELETE", &his), 202);
        let hers = request(&place, "ann", "site");

        assert_eq!([status("ben", "DELETE", &his), status("ann", "GET", &hers)], [404, 200]);
    }
}

#[test]
fn proc_an_id_that_several_requests_have_removes_only_that_of_the_caller() {
    for (place, peer) in peers("pinsvcapi") {
        let pin = json!({"cid": cid(1).to_string(), "name": "site", "timestamp": "2026-01-01T00:00:00Z"});
        let requests = ["", "user:ann", "user:ben"].map(|owner| json!({"owner": owner, "pin": pin}));
        let file = place.path().join("pins.json");
        std::fs::write(&file, json!({"cid": cid(1).to_string(), "requests": requests}).to_string()).expect("written");
        assert_eq!(peer.ctl(&["pin", "add", "-f", file.to_str().expect("a path")]).code, 0);
        let id = format!("/{}", text(&ask(&place, "ben", "GET", "", &Value::Null).1, "/results/0/requestid"));

        assert_eq!([(); 2].map(|()| ask(&place, "ben", "DELETE", &id, &Value::Null).0), [202, 404]);

        let left: Value = serde_json::from_str(&state(&place, &["export", "--running"])).expect("one line");
        let owners: Vec<_> =
            left["requests"].as_array().expect("requests").iter().map(|it| text(it, "/owner")).collect();
        assert_eq!(owners, ["", "user:ann"]);
    }
}

#[test]
fn proc_exports_have_the_requests_and_both_ways_of_restoring_keep_them() {
    for (place, mut peer) in peers("pinsvcapi") {
        let (_, his) = (request(&place, "ann", "hers"), request(&place, "ben", "his"));
        let (export, file) = (state(&place, &["export", "--running"]), place.path().join("pins.json"));
        assert!(export.contains(r#""requests":[{"owner":"user:ann""#), "{export}");
        std::fs::write(&file, &export).expect("written");
        let file = file.to_str().expect("a path");

        for (command, expected) in [("rm", ""), ("add", &export)] {
            assert_eq!(peer.ctl(&["pin", command, "-f", file]).code, 0);
            assert_eq!(state(&place, &["export", "--running"]), expected);
        }
        assert!(peer.stop().success());
        state(&place, &["import", "--force", file]);
        assert_eq!(state(&place, &["export"]), export);
        let _peer = place.start();
        assert_eq!(ask(&place, "ben", "GET", &his, &Value::Null).0, 200);
    }
}

#[test]
fn proc_the_upload_of_another_user_does_not_end_a_permanent_pin() {
    for (place, peer) in peers("restapi") {
        let file = place.path().join("file");
        for how in ["--quiet", "--shard"] {
            std::fs::write(&file, how).expect("written");
            for (login, option) in [("ann:x", "--name=hers"), ("ben:x", "--expire-in=1h")] {
                let run = peer.ctl(&[
                    "--force-http",
                    "--basic-auth",
                    login,
                    "add",
                    how,
                    option,
                    file.to_str().expect("a path"),
                ]);
                assert_eq!(run.code, 0, "{run:?}");
            }
        }

        let export = state(&place, &["export", "--running"]);
        let pins: Vec<Value> = export.lines().map(|line| serde_json::from_str(line).expect("JSON")).collect();
        let [whole, sharded] =
            ["pin", "meta-pin"].map(|kind| pins.iter().find(|pin| pin["type"] == kind).expect("pinned"));
        assert_eq!([whole, sharded].map(|pin| text(pin, "/expire_at")), ["0001-01-01T00:00:00Z"; 2]);
        assert_eq!((text(whole, "/name"), text(whole, "/requests/1/owner")), ("hers", "upload:ben"));
    }
}

#[test]
fn proc_a_minimum_next_to_every_peer_counts_for_an_extension_a_wait_and_shards() {
    let (_places, peers) = crate::transfers::cluster(&[&crate::peer::service], |_| {});
    let folder = tempfile::tempdir().expect("a folder");
    let [file, list] = ["file", "list"].map(|name| folder.path().join(name).to_str().expect("a path").to_owned());
    for (seed, form) in [(1, "--name=whole"), (2, "--shard")] {
        std::fs::write(&file, crate::tree::bytes(seed, 1_000)).expect("written");
        let cid = peers[0].ctl(&["add", "-Q", "--wait", form, &file]).stdout.trim().to_owned();
        std::fs::write(&list, &cid).expect("written");

        let extension = peers[0].ctl(&["pin", "add", "--extend", "--replication=2", "-f", &list]);

        assert!(extension.code != 0 && format!("{extension:?}").contains("1 of its 2 copies"), "{extension:?}");
        assert!(peers[0].ctl(&["explain", &cid]).stdout.contains("below the"), "{form}");
        assert_ne!(peers[0].ctl(&["add", "--wait", form, &file]).code, 0, "{form}");
    }
}
