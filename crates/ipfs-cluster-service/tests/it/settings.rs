//! Settings that are made at one real peer, and show in what another one does.

use crate::crdt_cluster::until;
use crate::peer::{DEADLINE, Peer, service};
use crate::transfers::{add_at, cluster};
use serde_json::json;
use std::io::{Read, Write};

fn allows_origin(peer: &Peer) -> bool {
    response_to_page(peer).contains("https://b.example")
}

fn response_to_page(peer: &Peer) -> String {
    let mut stream = std::net::TcpStream::connect(("127.0.0.1", crate::place::port_of(&peer.api))).expect("connected");
    stream.set_read_timeout(Some(DEADLINE)).expect("set");
    write!(stream, "GET /version HTTP/1.0\r\nOrigin: https://b.example\r\n\r\n").expect("sent");
    let mut response = String::new();
    stream.read_to_string(&mut response).expect("a response");
    response
}

#[test]
fn proc_settings_reach_the_components_of_another_peer_and_outlast_its_restart() {
    let (places, mut peers) = cluster(&[&service, &service], |file| {
        file["cluster"]["scrub_interval"] = json!("0s");
        file["api"]["restapi"]["cors_allowed_origins"] = json!(["https://own.example"]);
    });
    let cid = add_at(&peers[0], &places[..1], b"content");
    assert!(peers[0].ctl(&["config", "ls"]).stdout.contains("cluster.scrub_interval | 0s | peer\n"));
    assert!(!allows_origin(&peers[1]));

    let origins = "restapi.cors_allowed_origins=https://a.example, https://b.example";
    let set = peers[1].ctl(&["config", "set", "scrub_interval", "1s", origins, "replication_factor_min", "-1"]);

    assert_eq!((set.code, set.stderr.as_str()), (0, ""), "{set:?}");
    assert!(allows_origin(&peers[0]));
    until(&peers[0], &["explain", &cid], |text| text.contains("checked"));
    peers.iter_mut().for_each(Peer::kill);
    let alone = peers[0].again();
    assert!(allows_origin(&alone));
    assert_eq!(alone.ctl(&["config", "get", "scrub_interval"]).stdout, "1s\n");
}

#[test]
fn proc_an_empty_list_of_origins_as_a_setting_allows_none() {
    let (_places, peers) = cluster(&[&service], |file| {
        file["api"]["restapi"]["login"] = json!("cluster");
        file["api"]["restapi"]["cors_allowed_origins"] = json!([]);
    });
    let allows_any = || response_to_page(&peers[0]).to_lowercase().contains("access-control-allow-origin");
    assert!(allows_any());

    assert_eq!(peers[0].ctl(&["config", "set", "restapi.cors_allowed_origins", "[]"]).code, 0);

    assert!(!allows_any());
}

#[test]
fn proc_more_copies_than_peers_are_set_with_a_warning() {
    let (_places, peers) = cluster(&[&service, &service], |_| {});
    let set =
        |copies| peers[0].ctl(&["config", "set", "replication_factor_min", copies, "replication_factor_max", "3"]);

    let runs = [set("2"), set("3")].map(|run| (run.code, run.stderr));

    let warning = "warning: new pins need 3 copies, so they fail while the cluster has only 2 peers\n";
    assert_eq!(runs, [(0, String::new()), (0, warning.to_owned())]);
}
