//! A gateway for strangers: denylists, serving only what the cluster holds, and routing for other programs.

use crate::clients::installed;
use crate::crdt_cluster::{talkative, until};
use crate::embedded::{add, get};
use crate::machines::Machines;
use crate::peer::{CtlRun, Peer, ctl, free_port, look_again, service};
use crate::place::Place;
use crate::transfers::{add_at, cluster};
use crate::tree;
use cluster_testkit::OutputInTime as _;
use cluster_testkit::real_kubo::RealKubo;
use serde_json::{Value, json};
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::time::Instant;

/// The status of a response; 0 if its body is cut off.
fn status(peer: &Peer, path: &str, headers: &[&str]) -> u16 {
    let mut curl = Command::new("curl");
    curl.args(["--silent", "--noproxy", "*", "--output", "/dev/null", "--write-out", "%{http_code}"]);
    curl.args(headers.iter().flat_map(|header| ["--header", header]));
    let output =
        curl.arg(format!("{}{path}", peer.gateway.as_deref().expect("a gateway"))).output_in_time().expect("curl runs");
    if output.status.success() { String::from_utf8_lossy(&output.stdout).parse().expect("a status") } else { 0 }
}

fn until_status(peer: &Peer, path: &str, wanted: u16) {
    let begun = Instant::now();
    while status(peer, path, &[]) != wanted {
        look_again(begun, format_args!("{path} does not get status {wanted}"));
    }
}

fn deny(place: &Place, rules: &str) {
    std::fs::create_dir_all(place.path().join("denylists")).expect("made");
    std::fs::write(place.path().join("denylists/own.deny"), rules).expect("written");
}

fn in_the_ipfs_network(file: &mut Value) {
    let listen = format!("/ip4/127.0.0.1/tcp/{}", free_port());
    file["ipfs_connector"]["embedded"]["swarm"] = json!({"enabled": true, "listen_multiaddresses": [listen]});
}

fn node_address(peer: &Peer) -> String {
    let id: Value = serde_json::from_str(&peer.ctl(&["--enc", "json", "id"]).stdout).expect("JSON");
    id["ipfs"]["addresses"][0].as_str().expect("an address").to_owned()
}

fn providers(peer: &Peer, cid: &str) -> Value {
    serde_json::from_slice::<Value>(&get(peer, &format!("/routing/v1/providers/{cid}"))).expect("JSON")["Providers"]
        .take()
}

fn rest_status(peer: &Peer, target: &str) -> String {
    crate::downloads::get(peer, target, "").0[9..12].to_owned()
}

/// Adds a folder at this peer only. Returns its CID, and that of its file `bad`.
fn add_site(peer: &Peer, place: &Place) -> (String, String) {
    let site = place.path().join("site");
    std::fs::create_dir_all(site.join("page")).expect("made");
    for (seed, name) in (1..).zip(["bad", "good", "page/index.html"]) {
        std::fs::write(site.join(name), tree::bytes(seed, 600_000)).expect("written");
    }
    let add = |path: &Path| {
        add(peer, &["--wait", "--replication", "1", "--allocations", &place.id, path.to_str().expect("a path")])
    };
    (add(&site), add(&site.join("bad")))
}

#[test]
fn proc_denied_content_is_not_served_or_pinned_until_its_rule_is_removed() {
    let (places, peers) = cluster(&[&service, &service], |_| {});
    let (site, bad) = add_site(&peers[0], &places[0]);

    deny(&places[0], &format!("/ipfs/{bad}\n/ipfs/{site}/page/index.html\n/ipns/denied.example\n"));
    until_status(&peers[0], "/ipns/denied.example/a", 410);

    let forms = ["", "?format=raw", "?format=car", "?format=tar"];
    let paths = forms.iter().flat_map(|form| [format!("/ipfs/{bad}{form}"), format!("/ipfs/{site}/bad{form}")]);
    for path in paths.chain([format!("/ipfs/{site}/page/"), format!("/ipfs/{site}/good/../page//index.html")]) {
        assert_eq!(status(&peers[0], &path, &[]), 410, "{path}");
    }
    assert_eq!(status(&peers[0], &format!("/ipfs/{bad}"), &[&format!("If-None-Match: \"{bad}\"")]), 410);
    assert_eq!(status(&peers[0], "/", &["Host: denied.example"]), 410);
    assert_eq!(providers(&peers[0], &bad), json!([]));
    // Nor is it in an archive of its folder, or sent to a member.
    for (peer, form) in peers.iter().flat_map(|peer| ["car", "tar"].map(|form| (peer, form))) {
        assert_ne!(status(peer, &format!("/ipfs/{site}?format={form}"), &[]), 200, "{form}");
    }
    assert_eq!(status(&peers[1], &format!("/ipfs/{bad}"), &[]), 404);
    assert!(peers.iter().all(|peer| get(peer, &format!("/ipfs/{site}/good")) == tree::bytes(2, 600_000)));
    let file = places[0].path().join("site/bad");
    for args in
        [["pin", "add", &bad], ["pin", "add", &format!("{site}/bad")], ["add", "-Q", file.to_str().expect("a path")]]
    {
        let run = peers[0].ctl(&args);
        assert!(run.code != 0 && format!("{run:?}").contains("is blocked and cannot be provided"), "{run:?}");
    }

    assert_eq!(status(&peers[1], &format!("/ipfs/{bad}"), &[]), 404, "the refused add has sent it nowhere");
    for path in [bad.clone(), format!("{site}/bad"), format!("{site}/page/index.html")] {
        for command in ["cat", "get", "ls"] {
            let run = CtlRun::of(ctl().current_dir(places[0].path()).args(["--host", &peers[0].api, command, &path]));
            assert!(run.code == 2 && format!("{run:?}").contains("is blocked and cannot be provided"), "{run:?}");
        }
        for route in ["content", "ls"] {
            assert_eq!(rest_status(&peers[0], &format!("/{route}/ipfs/{path}")), "410", "{route} of {path}");
        }
    }
    for target in [format!("/content/ipfs/{site}?format=tar"), format!("/ls/ipfs/{site}")] {
        assert_eq!(rest_status(&peers[0], &target), "410", "{target}");
    }
    assert!(peers[0].ctl(&["explain", &bad]).stdout.contains("line 1 of the denylist own.deny"));
    assert_eq!(peers[0].ctl(&["pin", "rm", &bad]).code, 0);

    deny(&places[0], "");
    until_status(&peers[1], &format!("/ipfs/{bad}"), 200);
    assert!(get(&peers[1], &format!("/ipfs/{bad}")) == tree::bytes(1, 600_000));
}

#[test]
fn proc_a_kubo_gets_no_denied_block_and_gives_none_to_a_gateway_for_the_cluster_only() {
    let Some(kubo) = RealKubo::start("none") else { return };
    let (places, peers) = cluster(&[&service, &service], |file| {
        in_the_ipfs_network(file);
        file["ipfs_connector"]["embedded"]["gateway_cluster_only"] = json!(true);
    });
    let (site, bad) = add_site(&peers[0], &places[0]);
    deny(&places[0], &bad);
    until_status(&peers[0], &format!("/ipfs/{bad}"), 410);
    peers.iter().for_each(|peer| kubo.run(&["swarm", "connect", &node_address(peer)]));
    let foreign = kubo.add(&[], b"of a stranger").to_string();

    assert!(
        kubo.command(&["cat", &format!("{site}/good")]).output_in_time().expect("ipfs runs").stdout
            == tree::bytes(2, 600_000)
    );
    assert!(
        !kubo
            .command(&["--timeout", "3s", "block", "stat", &bad])
            .output_in_time()
            .expect("ipfs runs")
            .status
            .success()
    );
    assert!(get(&peers[1], &format!("/ipfs/{site}/good")) == tree::bytes(2, 600_000));
    // The last two have their content in their CIDs: a word, and nothing.
    let statuses = [&foreign, "bafkqabdxn5zgi", "bafkqaaa"].map(|cid| status(&peers[1], &format!("/ipfs/{cid}"), &[]));
    assert_eq!(statuses, [404, 404, 200]);

    assert_eq!(peers[1].ctl(&["pin", "add", "--wait", &foreign]).code, 0);
    assert_eq!(get(&peers[1], &format!("/ipfs/{foreign}")), b"of a stranger");
}

#[test]
fn proc_the_gateway_names_itself_as_a_provider_of_what_the_cluster_holds() {
    let (places, peers) = cluster(&[&service, &service], |_| {});
    let cid = add_at(&peers[0], &places[..1], b"held by the other peer");

    let found = providers(&peers[1], &cid);

    let port = peers[1].gateway.as_deref().and_then(|url| url.rsplit(':').next()).expect("a port");
    let own = json!([format!("/ip4/127.0.0.1/tcp/{port}/http")]);
    assert_eq!((&found[0]["Addrs"], &found[0]["Protocols"]), (&own, &json!(["transport-ipfs-gateway-http"])));
    assert_eq!(providers(&peers[1], &crate::pins::cid(1).to_string()), json!([]));
    assert_eq!(
        ["providers/x", "peers/x"].map(|path| status(&peers[1], &format!("/routing/v1/{path}"), &[])),
        [422, 501]
    );
}

#[test]
fn proc_a_kubo_finds_the_holder_of_a_pin_with_only_the_gateway_as_its_router() {
    let Some(machines) = RealKubo::program().and_then(|_| Machines::new()).map(Arc::new) else { return };
    let mut others = Vec::new();
    // Only the holder is in the IPFS network.
    let places = [("holder", "5.5.5.1"), ("router", "5.5.5.2")].map(|(name, ip)| {
        machines.add(name, ip);
        let place = Place::new(&[], ip).on(&machines, name);
        place.configure(&others, |file| {
            talkative(file);
            let node = json!({"gateway_multiaddress": "/ip4/0.0.0.0/tcp/8080", "swarm": {"enabled": name == "holder"}});
            file["ipfs_connector"] = json!({ "embedded": node });
        });
        others.push(place.address.clone());
        place
    });
    let (peers, content) = (places.each_ref().map(Place::start), tree::bytes(1, 600_000));
    let cid = add_at(&peers[0], &places[..1], &content);
    until(&peers[1], &["--enc", "json", "status", &cid], |status| status.contains("/ip4/5.5.5.1/tcp/4001"));
    machines.add("kubo", "5.5.5.3");
    let settings = [
        ("Routing.DelegatedRouters", r#"["http://5.5.5.2:8080"]"#),
        ("HTTPRetrieval.Enabled", "false"),
        ("Provide.Enabled", "false"),
    ];
    let kubo = RealKubo::start_by(Some(&machines.on("kubo", &Command::new("env"))), "delegated", &settings);

    let read = kubo
        .as_ref()
        .expect("it runs")
        .command(&["--timeout", "60s", "cat", &cid])
        .output_in_time()
        .expect("ipfs runs");

    assert!(read.stdout == content, "{}", String::from_utf8_lossy(&read.stderr));
}

/// On a machine without a network, so that the defaults of Helia lead nowhere.
#[test]
fn proc_helia_fetches_and_verifies_content_with_only_the_gateway_as_its_router() {
    let Some(helia) = installed("js/node_modules/@helia/verified-fetch") else { return };
    let Some(machines) = Machines::new().map(Arc::new) else { return };
    machines.add("alone", "10.0.0.1");
    let place = Place::new(&[], "10.0.0.1").on(&machines, "alone");
    place.configure(&[], |file| file["ipfs_connector"] = json!({"embedded": {"gateway_cluster_only": true}}));
    let peer = place.start();
    let (site, _) = add_site(&peer, &place);

    let mut node = crate::clients::node();
    node.arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data/clients/helia.mjs")).arg(helia);
    node.args(["http://127.0.0.1:8080", &format!("ipfs://{site}/page/index.html")]);
    let read = machines.on("alone", &node).output_in_time().expect("node runs");

    assert!(read.stdout == tree::bytes(3, 600_000), "{}", String::from_utf8_lossy(&read.stderr));
}
