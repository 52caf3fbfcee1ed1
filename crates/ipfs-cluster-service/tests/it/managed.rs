//! What manages a peer: a service manager, the probes of a container platform, and people who back up its pinset.

use crate::crdt_cluster::talkative;
use crate::metrics::get;
use crate::peer::{DEADLINE, Peer, free_port, init, service};
use crate::place::Place;
use crate::state::state;
use cluster_testkit::kubo::FakeKubo;
use cluster_types::PinOptions;
use std::os::unix::net::UnixDatagram;

pub(crate) fn status_of(peer: &Peer, path: &str) -> String {
    let port = peer.api.rsplit('/').next().and_then(|port| port.parse().ok()).expect("a port");
    get(port, path)
}

#[test]
fn proc_the_manager_and_probes_learn_when_a_peer_is_ready() {
    let home = tempfile::tempdir().expect("home");
    init(home.path(), &FakeKubo::start());
    let socket = home.path().join("notify");
    let manager = UnixDatagram::bind(&socket).expect("bound");
    manager.set_read_timeout(Some(DEADLINE)).expect("set");
    let hear = || {
        let mut bytes = [0; 64];
        let length = manager.recv(&mut bytes).expect("the manager is notified");
        String::from_utf8_lossy(&bytes[..length]).into_owned()
    };
    let port = free_port();
    let mut program = service();
    program
        .env("NOTIFY_SOCKET", &socket)
        .env("CLUSTER_IPFSHTTP_NODEMULTIADDRESS", format!("/ip4/127.0.0.1/tcp/{port}"));
    program.env("CLUSTER_RESTAPI_BASICAUTHCREDENTIALS", "user:pass");
    let mut peer = Peer::start_by(program, home.path(), &[], "Waiting for IPFS");

    assert!(status_of(&peer, "/health").starts_with("HTTP/1.1 204"));
    let waits = status_of(&peer, "/health/ready");
    assert!(
        waits.starts_with("HTTP/1.1 503") && waits.contains("waiting for the pinset and the IPFS daemon"),
        "{waits}"
    );

    let _kubo = FakeKubo::start_at(([127, 0, 0, 1], port).into());
    assert_eq!(hear(), "READY=1");
    assert!(status_of(&peer, "/health/ready").starts_with("HTTP/1.1 204"));
    assert!(status_of(&peer, "/id").starts_with("HTTP/1.1 401"), "all else needs credentials");
    assert!(peer.stop().success());
    assert_eq!(hear(), "STOPPING=1");
}

#[test]
fn proc_a_new_peer_is_not_ready_and_gives_up_nothing_until_it_has_the_pinset() {
    let [first, new] = [0; 2].map(|_| Place::new(&[], "127.0.0.1"));
    first.configure(&[], talkative);
    let member = first.start();
    assert!(member.ctl(&["pin", "add", "--no-status", &crate::pins::cid(0).to_string()]).stderr.is_empty());
    let start_as = |name: &str, text: &str| {
        new.configure(&[], |file| {
            talkative(file);
            file["consensus"]["crdt"]["cluster_name"] = name.into();
        });
        Peer::start_until(new.path(), &["--bootstrap", &first.address], text)
    };

    // With another name, it hears no announcements.
    let mut peer = start_as("other", "waiting for the pinset");
    assert_eq!(peer.ctl(&["pin", "ls"]).stdout, "", "nor does it fetch the pins for a client");
    peer.ctl(&["peers", "drain", &new.id]);
    let refused = peer.ctl(&["ipfs", "gc", "--local"]);
    assert!(refused.stdout.contains("the pinset is still being received"), "{refused:?}");
    peer.hear("cannot determine the drain progress");
    peer.ctl(&["peers", "drain", "--cancel", &new.id]);
    // A pin of its own is not the pinset, also after a restart.
    peer.ctl(&["pin", "add", "--no-status", &crate::pins::cid(1).to_string()]);
    assert!(peer.stop().success());
    let mut peer = start_as("other", "waiting for the pinset");
    assert!(status_of(&peer, "/health/ready").starts_with("HTTP/1.1 503"));
    assert!(peer.stop().success());

    let peer = start_as("ipfs-cluster", crate::peer::READY);
    assert_eq!(peer.ctl(&["pin", "ls"]).stdout.lines().count(), 2);
    assert_eq!(peer.ctl(&["health", "metrics", "freespace"]).stdout.lines().count(), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn proc_the_pinset_of_a_running_peer_is_exported_as_that_of_a_stopped_one() {
    let home = tempfile::tempdir().expect("home");
    init(home.path(), &FakeKubo::start());
    let mut peer = Peer::start(home.path());
    let cid = "QmZULkCELmmk5XNfCgTnCyFgAVxBRBXyDHGGMVoLFLiXEN".parse().expect("a CID");
    let options = PinOptions { name: "kept".into(), ..PinOptions::default() };
    peer.client().pin(&cid, &options).await.expect("pinned");

    let running = state(home.path(), &["export", "--running"]);
    assert!(running.status.success(), "{running:?}");
    assert!(peer.stop().success());
    assert_eq!(running.stdout, state(home.path(), &["export"]).stdout);
    assert!(!running.stdout.is_empty());

    let file = home.path().join("pins.json");
    std::fs::write(&file, "older").expect("written");
    let nobody = state(home.path(), &["export", "--running", "-f", file.to_str().expect("a path")]);
    assert_eq!(nobody.status.code(), Some(1));
    assert!(String::from_utf8_lossy(&nobody.stderr).contains("export without --running"), "{nobody:?}");
    assert_eq!(std::fs::read_to_string(&file).expect("there"), "older");
}

/// These texts are the reference's. People and scripts search for them.
#[tokio::test(flavor = "multi_thread")]
async fn proc_the_log_shows_where_a_peer_listens_and_what_is_pinned() {
    let home = tempfile::tempdir().expect("home");
    let kubo = FakeKubo::start();
    init(home.path(), &kubo);
    let peer = Peer::start(home.path());
    let id = peer.client().id().await.expect("it answers").id.expect("a name");
    for text in ["IPFS Cluster v1.1.6 listening on:", &format!("/p2p/{id}"), "'trust all' mode enabled"] {
        assert!(peer.last_said(|line| line.contains(text)).is_some(), "{text}");
    }
    let cid = "QmZULkCELmmk5XNfCgTnCyFgAVxBRBXyDHGGMVoLFLiXEN".parse().expect("a CID");

    peer.client().pin(&cid, &PinOptions::default()).await.expect("pinned");
    let added = format!("new pin added: {cid}");
    hear_all(&peer, vec![&added, &format!("IPFS Pin request succeeded: {cid}")]);
    peer.client().unpin(&cid).await.expect("unpinned");
    let removed = peer.hear(&format!("pin removed: {cid}"));
    // These lines must belong to the component `crdt`, so that `--loglevel crdt:error` hides them.
    assert!(removed.contains("\tcrdt\t"), "{removed}");
}

/// Tools that rotate logs send these signals, and the reference ignores them.
#[test]
fn proc_signals_for_other_purposes_do_not_end_a_peer() {
    let home = tempfile::tempdir().expect("home");
    init(home.path(), &FakeKubo::start());
    let mut peer = Peer::start(home.path());

    peer.signal("USR1");
    peer.signal("USR2");

    assert!(status_of(&peer, "/health").starts_with("HTTP/1.1 204"));
    assert!(peer.stop().success(), "only the stop signal ends it");
}

/// Waits until the peer has logged all of these texts, in any order.
fn hear_all(peer: &Peer, mut texts: Vec<&str>) {
    while !texts.is_empty() {
        let line = peer.hear("");
        texts.retain(|text| !line.contains(text));
    }
}

#[test]
fn proc_new_peers_are_no_proof_for_each_other_while_the_member_with_the_pinset_is_down() {
    let places = [0; 3].map(|_| Place::new(&[], "127.0.0.1"));
    let addresses = places.each_ref().map(|place| place.address.clone());
    places[0].configure(&[], talkative);
    let mut member = places[0].start();
    member.ctl(&["pin", "add", "--no-status", &crate::pins::cid(0).to_string()]);
    assert!(member.stop().success());
    // Only the other one has the member's address, and only at its first start.
    places[1..].iter().for_each(|place| place.configure(&[], talkative));
    assert!(Peer::start_with(places[2].path(), &["--bootstrap", &addresses[0]]).stop().success());
    let other = places[2].start();
    assert!(status_of(&other, "/health/ready").starts_with("HTTP/1.1 503"), "it has no pin, and reaches nobody");
    let one = Peer::start_with(places[1].path(), &["--bootstrap", &addresses[2]]);
    one.ctl(&["pin", "add", "--no-status", &crate::pins::cid(1).to_string()]);

    assert!(one.ctl(&["ipfs", "gc", "--local"]).stdout.contains("the pinset is still being received"));
    assert!(one.ctl(&["health"]).stdout.contains(&places[0].id));
    assert_ne!(one.ctl(&["verify", "--all"]).code, 0);

    let _member = Peer::start_with(places[0].path(), &["--bootstrap", &addresses[1]]);
    crate::raft_cluster::has_all(&one, 2);
    assert_eq!(one.ctl(&["ipfs", "gc", "--local"]).code, 0);
}

#[test]
fn proc_an_import_into_a_new_folder_is_no_proof_while_the_member_with_the_pinset_is_down() {
    let [member, new] = [0; 2].map(|_| Place::new(&[], "127.0.0.1"));
    new.configure(&[], talkative);
    assert!(crate::state::import(new.path(), crate::state::EXPORT).status.success());
    let file = new.path().join("pins.json");
    std::fs::write(&file, "the only good export").expect("written");
    let path = file.to_str().expect("a path");
    let mut peer = Peer::start_with(new.path(), &["--bootstrap", &member.address]);

    assert!(peer.ctl(&["ipfs", "gc", "--local"]).stdout.contains("the pinset is still being received"));
    assert!(!state(new.path(), &["export", "--running", "-f", path]).status.success());
    assert!(peer.stop().success());
    assert!(!state(new.path(), &["export", "-f", path]).status.success());
    assert_eq!(std::fs::read_to_string(&file).expect("read"), "the only good export");
}
