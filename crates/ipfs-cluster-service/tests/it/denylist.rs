//! The denylist of the cluster, changed at one real peer and obeyed at another.

use crate::crdt_cluster::until;
use crate::embedded::{add, get};
use crate::limits::{response, send};
use crate::peer::{Peer, service};
use crate::place::Place;
use crate::transfers::{add_at, cluster};
use crate::tree;
use std::io::{BufRead, BufReader, Write};
use std::sync::{Arc, Mutex};

fn status(peer: &Peer, cid: &str) -> String {
    response(send(&peer.api, &format!("GET /content/ipfs/{cid}"), "", 0))[9..12].to_owned()
}

fn deny(peer: &Peer, args: &[&str]) {
    let run = peer.ctl(&[&["deny"], args].concat());
    assert_eq!((run.code, run.stderr.as_str()), (0, ""), "{run:?}");
}

/// Returns the URL of a server that answers with this text.
pub(crate) fn serve(text: Arc<Mutex<String>>) -> String {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("bound");
    let url = format!("http://{}/list", listener.local_addr().expect("an address"));
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            BufReader::new(&stream).lines().map_while(Result::ok).find(String::is_empty);
            let _peer_was_killed = write!(stream, "HTTP/1.0 200 OK\r\n\r\n{}", text.lock().expect("a text"));
        }
    });
    url
}

#[test]
fn proc_a_rule_counts_at_every_peer_with_the_answer_and_an_invalid_call_changes_nothing() {
    let (places, peers) = cluster(&[&service, &service], |_| {});
    let cid = add_at(&peers[0], &places, b"content");
    for wrong in [&["add", &cid, "nonsense"][..], &["add", &cid, "--subscribe=ftp://a"], &["add", "# a"], &["rm", &cid]]
    {
        assert_ne!(peers[0].ctl(&[&["deny"], wrong].concat()).code, 0, "{wrong:?}");
    }
    assert_ne!(peers[0].ctl(&["deny", "add", &format!("!{cid}"), &cid]).code, 0);
    deny(&peers[0], &["add", &format!("!{cid}")]);
    let naming = dag::hash::Naming::default();
    let hashed = format!("//{}", naming.cid(dag::DAG_PB, cid.as_bytes()));
    for ineffective in [
        format!("{cid} {cid}"),
        format!("/ipfs/{cid}/?download=true"),
        format!("/{cid}"),
        format!("/gateway/ipfs/{cid}"),
        hashed,
        format!("/ipfs/{cid}"),
    ] {
        assert_ne!(peers[0].ctl(&["deny", "add", &ineffective]).code, 0, "{ineffective}");
    }
    deny(&peers[0], &["rm", &format!("!{cid}")]);
    deny(&peers[0], &["add", "!/a%20b"]);
    for ineffective in ["/a%20b", "/c d", "!/c d", "!/c+d", "/c # d.txt"] {
        assert_ne!(peers[0].ctl(&["deny", "add", ineffective]).code, 0, "{ineffective}");
    }
    deny(&peers[0], &["rm", "!/a%20b"]);
    assert_eq!(status(&peers[1], &cid), "200");

    deny(&peers[0], &["add", &cid]);

    assert_eq!([status(&peers[1], &cid), peers[1].ctl(&["deny", "ls"]).stdout], ["410".to_owned(), format!("{cid}\n")]);
    deny(&peers[0], &["add", &format!("/ipfs/{cid} # again")]);
    deny(&peers[1], &["rm", &format!("ipfs://{cid}")]);
    assert_eq!(status(&peers[0], &cid), "200");
}

#[test]
fn proc_the_first_request_at_a_gateway_obeys_a_rule_that_its_peer_has_missed() {
    let (places, mut peers) = cluster(&[&service, &service], |_| {});
    let cid = add_at(&peers[0], &places, b"content");
    peers[1].stop();
    assert_eq!(peers[0].ctl(&["deny", "add", &cid]).code, 0);

    let again = Peer::start_until(places[1].path(), &[], "gateway: /ip4/");

    let gateway = again.gateway.as_ref().expect("a gateway").replace(':', "/");
    assert_eq!(&response(send(&gateway, &format!("GET /ipfs/{cid}"), "", 0))[9..12], "410");
}

#[test]
fn proc_a_rule_outlives_the_loss_of_the_datastore_until_it_is_removed() {
    let (places, mut peers) = cluster(&[&service], |_| {});
    let cid = add_at(&peers[0], &places, b"content");
    deny(&peers[0], &["add", &cid]);
    let saved = places[0].path().join("embedded/denylist.json");
    until(&peers[0], &["deny", "ls"], |_| saved.exists());
    peers[0].stop();
    std::fs::remove_dir_all(places[0].path().join("fjall")).expect("removed");
    let served = |peer: &Peer| {
        let gateway = peer.gateway.as_ref().expect("a gateway").replace(':', "/");
        response(send(&gateway, &format!("GET /ipfs/{cid}"), "", 0))[9..12].to_owned()
    };

    let again = peers[0].again();

    assert_eq!(served(&again), "410");
    until(&again, &["health"], |health| health.contains("has lost the denylist"));
    deny(&again, &["add", "/ipns/example.org"]);
    assert_eq!(served(&again), "410");
    deny(&again, &["rm", &cid]);
    until(&again, &["health"], |health| !health.contains("has lost the denylist"));
    assert_eq!(served(&again), "200");
}

#[test]
fn proc_a_subscription_keeps_its_last_good_rules_over_a_restart_and_yields_to_an_exception() {
    keeps_its_rules_after("<html>Bad Gateway");
    keeps_its_rules_after("# Bad Gateway");
}

fn keeps_its_rules_after(answer: &str) {
    let (places, mut peers) = cluster(&[&service, &service], |_| {});
    let cid = add_at(&peers[0], &places, b"content");
    let text = Arc::new(Mutex::new(cid.clone()));
    let url = serve(Arc::clone(&text));
    let added = peers[0].ctl(&["deny", "add", "--subscribe", &url]);
    assert!(added.code == 0 && added.stderr.contains("once a peer has downloaded it"), "{added:?}");
    until(&peers[0], &["health"], |health| health.starts_with("ok"));
    assert_eq!(status(&peers[1], &cid), "410");

    *text.lock().expect("a text") = answer.into();
    peers[1].stop();
    let again = peers[1].again();

    until(&peers[0], &["health"], |health| health.contains("1 earlier rules stay in force"));
    assert_eq!(status(&again, &cid), "410");
    deny(&again, &["add", &format!("!{cid}")]);
    assert_eq!(status(&peers[0], &cid), "200");
    deny(&again, &["rm", "--subscribe", &url]);
    until(&peers[0], &["health"], |health| health.starts_with("ok"));
}

#[test]
fn proc_a_drain_moves_denied_content_which_stays_denied() {
    let (places, peers) = cluster(&[&service, &service], |_| {});
    let content = tree::bytes(1, 600_000);
    let cid = add_at(&peers[0], &places[..1], &content);
    deny(&peers[0], &["add", &cid]);

    assert_eq!(peers[1].ctl(&["peers", "rm", &places[0].id]).code, 0);

    assert_eq!(status(&peers[1], &cid), "410");
    deny(&peers[1], &["rm", &cid]);
    assert!(get(&peers[1], &format!("/ipfs/{cid}")) == content);
}

#[test]
fn proc_a_drain_names_the_rule_that_only_its_peer_has_for_a_block_below_a_root() {
    let (places, peers) = cluster(&[&service, &service], |_| {});
    let content = tree::bytes(1, 600_000);
    add_at(&peers[0], &places[..1], &content);
    let leaf = add_at(&peers[0], &places[..1], &content[..256 << 10]);
    assert_eq!(peers[0].ctl(&["pin", "rm", &leaf]).code, 0);
    let lists = places[0].path().join("denylists");
    std::fs::create_dir_all(&lists).expect("made");
    std::fs::write(lists.join("own.deny"), format!("/ipfs/{leaf}\n")).expect("written");
    until(&peers[0], &["explain", &leaf], |text| text.contains("is blocked"));

    until(&peers[0], &["peers", "drain", &places[0].id], |text| text.contains("line 1 of the denylist own.deny"));
}

#[test]
fn proc_a_rule_ends_a_fetch_that_has_begun() {
    let (_places, peers) = cluster(&[&service, &service], |_| {});
    let cid = crate::pins::cid(1).to_string();
    assert_eq!(peers[0].ctl(&["pin", "add", &cid]).code, 0);
    until(&peers[0], &["status", &cid], |status| status.matches("PINNING").count() == 2);

    deny(&peers[0], &["add", &cid]);

    until(&peers[0], &["status", &cid], |status| status.matches("is blocked").count() == 2);
}

#[test]
fn proc_a_drain_does_not_move_content_that_is_served_to_a_peer_that_denies_it() {
    let (places, mut peers) = cluster(&[&service, &service], |_| {});
    let cid = add_at(&peers[0], &places[..1], b"content");
    peers[1].stop();
    let lists = places[1].path().join("denylists");
    std::fs::create_dir_all(&lists).expect("made");
    std::fs::write(lists.join("own.deny"), format!("/ipfs/{cid}\n")).expect("written");
    let _again = peers[1].again();

    assert_eq!(peers[0].ctl(&["peers", "drain", "--detach", &places[0].id]).code, 0);

    until(&peers[0], &["status", &cid], |status| status.contains("PIN_ERROR") && status.contains("own.deny"));
    assert_eq!(status(&peers[0], &cid), "200");
}

#[test]
fn proc_the_other_blocks_of_a_pin_with_a_denied_one_are_repaired() {
    let (places, peers) = cluster(&[&service, &service], |_| {});
    let content = tree::bytes(1, 600_000);
    let cid = add_at(&peers[0], &places, &content);
    deny(&peers[0], &["add", &cid]);
    let segment = places[0].path().join("embedded/segments/00000000.seg");
    let stored = std::fs::read(&segment).expect("read");
    let at = stored.windows(64).position(|bytes| bytes == &content[300_000..300_064]).expect("stored");
    let file = std::fs::OpenOptions::new().write(true).open(segment).expect("opened");
    std::os::unix::fs::FileExt::write_all_at(&file, b"rot", at as u64).expect("written");

    let run = peers[0].ctl(&["verify", &cid]);

    assert!(run.code == 0 && run.stdout.contains("1 repaired"), "{run:?}");
    assert_eq!(status(&peers[0], &cid), "410");
}

fn has_bytes(place: &Place, bytes: &[u8]) -> bool {
    let files = std::fs::read_dir(place.path().join("embedded/segments")).expect("listed").flatten();
    files.flat_map(|file| std::fs::read(file.path())).any(|file| file.windows(bytes.len()).any(|part| part == bytes))
}

/// Changes the block that was stored last in each segment.
fn damage_root(place: &Place) {
    for segment in std::fs::read_dir(place.path().join("embedded/segments")).expect("listed") {
        let path = segment.expect("a file").path();
        let mut bytes = std::fs::read(&path).expect("read");
        *bytes.last_mut().expect("the root") ^= 1;
        std::fs::write(path, bytes).expect("written");
    }
}

#[test]
fn proc_a_purge_fails_and_keeps_a_damaged_root_that_no_member_can_read() {
    let (places, peers) = cluster(&[&service], |_| {});
    let content = tree::bytes(1, 600_000);
    let cid = add_at(&peers[0], &places, &content);
    damage_root(&places[0]);

    for _ in 0..2 {
        let run = peers[0].ctl(&["deny", "purge", &cid]);
        assert!(run.code == 3 && run.stdout.contains(&format!("no member can read the block {cid}")), "{run:?}");
    }
    damage_root(&places[0]);

    assert_eq!(peers[0].ctl(&["deny", "purge", &cid]).code, 0);
    assert!(content.chunks(262_144).all(|chunk| !has_bytes(&places[0], &chunk[..100])));
}

#[test]
fn proc_a_purge_finds_the_leaves_of_a_refused_upload_by_the_parts_of_an_earlier_one() {
    let (places, mut peers) = cluster(&[&service], |_| {});
    let content = tree::bytes(1, 600_000);
    let cid = add_at(&peers[0], &places, &content);
    deny(&peers[0], &["add", &cid]);
    assert_eq!(peers[0].ctl(&["deny", "purge", &cid]).code, 0);
    assert_ne!(peers[0].ctl(&["add", places[0].path().join("file").to_str().expect("a path")]).code, 0);
    peers[0].stop();
    let again = peers[0].again();

    let run = again.ctl(&["deny", "purge", &cid]);

    assert_eq!(run.code, 0, "{run:?}");
    assert!(content.chunks(262_144).all(|chunk| !has_bytes(&places[0], &chunk[..100])));
}

#[test]
fn proc_a_purge_deletes_the_bytes_everywhere_and_keeps_those_of_other_pins_and_of_the_trash() {
    let (places, peers) = cluster(&[&service, &service], |_| {});
    let [content, other] = [tree::bytes(1, 270_000), tree::bytes(2, 600_000)];
    let [cid, sharing, trashed] = [&content[..], &content[..265_000], &other].map(|it| add_at(&peers[0], &places, it));
    assert_eq!(peers[0].ctl(&["pin", "rm", "--wait", &trashed]).code, 0);
    deny(&peers[0], &["add", &cid]);
    assert!(places.iter().all(|place| has_bytes(place, &content[269_900..])));

    let run = peers[1].ctl(&["deny", "purge", &cid]);

    let line = format!("2 deleted, 1 kept\n    > kept for {sharing}\n");
    assert_eq!((run.code, run.stdout.matches(&line).count()), (3, 2), "{run:?}");
    assert!(places.iter().all(|place| !has_bytes(place, &content[269_900..])));
    assert_eq!(peers[0].ctl(&["deny", "purge", &cid]).stdout.matches("0 deleted, 1 kept").count(), 2);
    assert!(peers.iter().all(|peer| !peer.ctl(&["pin", "trash"]).stdout.contains(&cid)));
    assert_eq!(peers[0].ctl(&["pin", "restore", &trashed]).code, 0);
    assert!([trashed, sharing].map(|cid| get(&peers[0], &format!("/ipfs/{cid}"))) == [&other, &content[..265_000]]);
}

#[test]
fn proc_a_purge_deletes_a_car_file_right_after_its_upload() {
    let (places, peers) = cluster(&[&service, &service], |_| {});
    let content = tree::bytes(1, 600_000);
    let mut blocks = Vec::new();
    let mut builder = dag::file::FileBuilder::new(dag::file::Options::default());
    builder.push(&content, &mut |block| blocks.push(block));
    let root = builder.finish(&mut |block| blocks.push(block)).cid;
    let sections = blocks.iter().rev().map(|block| dag::car::section(&block.cid, &block.data));
    let path = places[0].path().join("file.car");
    std::fs::write(&path, Vec::from_iter([dag::car::header(&root)].into_iter().chain(sections)).concat())
        .expect("written");
    assert_eq!(peers[0].ctl(&["add", "--wait", "--format", "car", path.to_str().expect("a path")]).code, 0);
    until(&peers[0], &["status", &root.to_string()], |status| status.matches("PINNED").count() == 2);

    let run = peers[0].ctl(&["deny", "purge", &root.to_string()]);

    assert_eq!(run.code, 0, "{run:?}");
    assert!(places.iter().all(|place| !has_bytes(place, &content[..100])));
}

#[test]
fn proc_a_purge_reaches_the_blocks_at_a_member_that_lacks_the_root() {
    let (places, peers) = cluster(&[&service, &service], |_| {});
    let content = tree::bytes(1, 600_000);
    let add_alone = |at: usize, bytes: &[u8], option: &str| {
        let file = places[at].path().join("file");
        std::fs::write(&file, bytes).expect("written");
        let holder = peers[at].ctl(&["id"]).stdout.split(' ').next().expect("an ID").to_owned();
        let path = file.to_str().expect("a path");
        add(&peers[at], &[option, "--replication=1", "--allocations", &holder, path])
    };
    let cid = add_alone(0, &content, "--wait");
    let sharing = add_alone(1, &content[..265_000], "--wait");
    add_alone(1, &content[262_144..], "--no-pin");
    assert!(has_bytes(&places[1], &content[599_900..]));

    let run = peers[0].ctl(&["deny", "purge", &cid]);

    assert!(run.code == 3 && run.stdout.contains(&format!("2 deleted, 1 kept\n    > kept for {sharing}\n")), "{run:?}");
    assert!(places.iter().all(|place| !has_bytes(place, &content[599_900..])));
    assert!(get(&peers[1], &format!("/ipfs/{sharing}")) == content[..265_000]);
}

#[test]
fn proc_a_purge_names_the_sharded_content_that_keeps_a_block() {
    let (places, peers) = cluster(&[&service], |_| {});
    let content = tree::bytes(1, 600_000);
    let cid = add_at(&peers[0], &places, &content[..265_000]);
    let file = places[0].path().join("file");
    std::fs::write(&file, &content).expect("written");
    let path = file.to_str().expect("a path");
    let root = add(&peers[0], &["--wait", "--shard", "--shard-size=300000", "--replication=1", path]);

    let run = peers[0].ctl(&["deny", "purge", &cid]);

    assert!(run.stdout.ends_with(&format!("1 kept\n    > kept for {root}\n")), "{run:?}");
}

#[test]
fn proc_a_purge_keeps_the_shards_in_the_trash_also_at_a_peer_that_lacks_their_list() {
    let node = crate::ipfs_api::Node::start(|_| {});
    let content = tree::bytes(1, 600_000);
    let add_with = |options: &[&str], bytes: &[u8]| {
        let file = node.folder.path().join("file");
        std::fs::write(&file, bytes).expect("written");
        add(&node.peer, &[options, &["--wait", "--replication=1", file.to_str().expect("a path")]].concat())
    };
    let cid = add_with(&[], &content[..265_000]);
    let root = add_with(&["--shard", "--shard-size=300000"], &content);
    let pin: serde_json::Value =
        serde_json::from_str(&node.peer.ctl(&["--enc", "json", "pin", "ls", &root]).stdout).expect("a pin");
    assert_eq!(node.peer.ctl(&["pin", "rm", "--wait", &root]).code, 0);
    let purge = || node.peer.ctl(&["deny", "purge", &cid]).stdout;
    assert!(purge().ends_with(&format!("1 kept\n    > kept for {root}\n")));

    let removed = node.json(&format!(
        "block/rm?arg={}",
        pin["reference"]["/"].as_str().or(pin["reference"].as_str()).expect("a list")
    ));

    assert_eq!(removed["Error"].as_str().unwrap_or_default(), "");
    assert!(purge().contains("0 deleted, 1 kept"));
}

#[test]
fn proc_a_purge_keeps_a_shard_that_the_trash_shares_by_a_list_at_another_member() {
    let (places, peers) = cluster(&[&service, &service], |_| {});
    let shared = tree::bytes(1, 524_288);
    let [purged, trashed] = [2, 3].map(|seed| [shared.clone(), tree::bytes(seed, 100_000)].concat());
    let add_shards = |at: usize, bytes: &[u8]| {
        let file = places[at].path().join("file");
        std::fs::write(&file, bytes).expect("written");
        let holder = peers[at].ctl(&["id"]).stdout.split(' ').next().expect("an ID").to_owned();
        let options = ["--wait", "--shard", "--shard-size=300000", "--replication=1", "--allocations", &holder];
        add(&peers[at], &[&options[..], &[file.to_str().expect("a path")]].concat())
    };
    let root = add_shards(0, &trashed);
    let cid = add_shards(1, &purged);
    assert_eq!(peers[0].ctl(&["pin", "rm", "--wait", &root]).code, 0);
    until(&peers[1], &["ipfs", "gc", "--local"], |removed| removed.contains("bafk"));

    let run = peers[0].ctl(&["deny", "purge", &cid]);

    assert_eq!(run.code, 3, "{run:?}");
    assert!(has_bytes(&places[1], &shared[..100]) && !has_bytes(&places[1], &purged[624_188..]));
}

/// A machine is replaced after a removal. The new one gets the blocks of the removed file with another that begins alike.
#[test]
fn proc_a_purge_spares_what_a_new_member_has_got_of_a_trash_that_it_lacks() {
    let (mut places, mut peers) = cluster(&[&service], |_| {});
    let content = tree::bytes(1, 300_000);
    let [cid, trashed] = [&content[..], &content[..262_144]].map(|it| add_at(&peers[0], &places, it));
    assert_eq!(peers[0].ctl(&["pin", "rm", "--wait", &trashed]).code, 0);
    let place = Place::made_by(service(), &["--embedded"], "127.0.0.1");
    place.configure(&[places[0].address.clone()], |_| {});
    peers.push(place.start());
    places.push(place);
    until(&peers[1], &["pin", "ls"], |pins| pins.contains(&cid));
    assert_eq!(peers[0].ctl(&["pin", "add", "--replication=-1", "--wait", &cid]).code, 0);
    until(&peers[1], &["status", &cid], |status| status.matches("PINNED").count() == 2);
    assert!(!peers[1].ctl(&["pin", "trash"]).stdout.contains(&trashed));

    let run = peers[1].ctl(&["deny", "purge", &cid]);

    let line = format!("2 deleted, 1 kept\n    > kept for {trashed}\n");
    assert_eq!((run.code, run.stdout.matches(&line).count()), (3, 2), "{run:?}");
    peers[0].stop();
    let run = peers[1].ctl(&["deny", "purge", &cid]);
    assert!(run.code == 3 && run.stdout.contains("does not list its trash"), "{run:?}");
    assert!(has_bytes(&places[1], &content[..100]) && !has_bytes(&places[1], &content[299_900..]));
}

#[test]
fn proc_a_purge_spares_a_block_to_which_the_trash_leads_through_another_member() {
    let (places, peers) = cluster(&[&service, &service], |_| {});
    let content = tree::bytes(1, 300_000);
    let cid = add_at(&peers[1], &places[1..], &content);
    let file = places[1].path().join("file");
    std::fs::write(&file, &content[..265_000]).expect("written");
    let trashed = add(&peers[1], &["--no-pin", "--local", file.to_str().expect("a path")]);
    let only_root = ["--mode=direct", "--replication=1", "--wait", "--allocations", &places[0].id, &trashed];
    assert_eq!(peers[1].ctl(&[&["pin", "add"], &only_root[..]].concat()).code, 0);
    assert_eq!(peers[1].ctl(&["pin", "rm", "--wait", &trashed]).code, 0);
    until(&peers[1], &["ipfs", "gc", "--local"], |removed| removed.contains("bafk"));

    let run = peers[0].ctl(&["deny", "purge", &cid]);

    assert!(run.code == 3 && run.stdout.contains(&format!("2 deleted, 1 kept\n    > kept for {trashed}\n")), "{run:?}");
    damage_root(&places[0]);
    let run = peers[0].ctl(&["deny", "purge", &cid]);
    assert!(run.code == 3 && run.stdout.contains("a peer cannot show what it has"), "{run:?}");
    assert!(has_bytes(&places[1], &content[..100]) && !has_bytes(&places[1], &content[299_900..]));
}

#[test]
fn proc_a_purge_of_a_root_as_a_raw_block_spares_the_file_in_the_trash() {
    let (places, peers) = cluster(&[&service], |_| {});
    let trashed = add_at(&peers[0], &places, &tree::bytes(1, 300_000));
    assert_eq!(peers[0].ctl(&["pin", "rm", "--wait", &trashed]).code, 0);
    let mut raw = trashed.parse::<cluster_types::Cid>().expect("a CID").to_bytes();
    raw.splice(..0, [1, 0x55]);
    let raw = cluster_types::Cid::from_bytes(&raw).expect("a CID").to_string();

    let run = peers[0].ctl(&["deny", "purge", &raw]);

    assert!(
        run.code == 3 && run.stdout.ends_with(&format!("0 deleted, 3 kept\n    > kept for {trashed}\n")),
        "{run:?}"
    );
}

#[test]
fn proc_a_purge_of_a_list_of_shards_leaves_its_content_in_the_trash() {
    let (places, peers) = cluster(&[&service], |_| {});
    let file = places[0].path().join("file");
    std::fs::write(&file, tree::bytes(1, 600_000)).expect("written");
    let options = ["--wait", "--shard", "--shard-size=300000", "--replication=1", file.to_str().expect("a path")];
    let root = add(&peers[0], &options);
    let pin: cluster_types::Pin =
        serde_json::from_str(&peers[0].ctl(&["--enc", "json", "pin", "ls", &root]).stdout).expect("a pin");
    assert_eq!(peers[0].ctl(&["pin", "rm", "--wait", &root]).code, 0);

    let run = peers[0].ctl(&["deny", "purge", &pin.reference.expect("a list").to_string()]);

    assert!(run.code == 3 && run.stdout.contains("blocks: 0 deleted"), "{run:?}");
    assert_eq!(peers[0].ctl(&["pin", "restore", &root]).code, 0);
}

#[test]
fn proc_a_purge_deletes_nothing_at_a_follower_and_names_it_also_while_it_is_away() {
    let (places, mut peers) = cluster(&[&service, &service], |_| {});
    let content = [1, 2].map(|seed| tree::bytes(seed, 1_000));
    let cids = content.each_ref().map(|content| add_at(&peers[0], &places, content));
    peers[1].stop();
    places[1].configure(&[places[0].address.clone()], |file| file["cluster"]["follower_mode"] = true.into());
    peers[1] = places[1].start();
    let is_named = |results: &str| results.contains("it is a follower");

    until(&peers[0], &["deny", "purge", &cids[0]], is_named);
    peers[1].stop();
    let run = peers[0].ctl(&["deny", "purge", &cids[1]]);

    assert!(run.code == 3 && is_named(&run.stdout), "{run:?}");
    assert!(content.iter().all(|content| has_bytes(&places[1], content) && !has_bytes(&places[0], content)));
}

#[test]
fn proc_a_purge_deletes_content_that_was_sharded_in_two_ways() {
    let (places, peers) = cluster(&[&service], |_| {});
    let content = tree::bytes(1, 900_000);
    let file = places[0].path().join("file");
    std::fs::write(&file, &content).expect("written");
    let [cid, _] = ["--shard-size=300000", "--shard-size=600000"].map(|size| {
        let cid = add(&peers[0], &["--wait", "--shard", size, "--replication=1", file.to_str().expect("a path")]);
        assert_eq!(peers[0].ctl(&["pin", "rm", "--wait", &cid]).code, 0);
        cid
    });

    let run = peers[0].ctl(&["deny", "purge", &cid]);

    assert_eq!(run.code, 0, "{run:?}");
    assert!(content.chunks(262_144).all(|chunk| !has_bytes(&places[0], &chunk[..100])));
}

#[test]
fn proc_a_purge_of_shards_names_a_member_that_is_down_and_reaches_it_when_it_is_repeated() {
    let (places, mut peers) = cluster(&[&service, &service], |_| {});
    let content = tree::bytes(1, 900_000);
    let file = places[0].path().join("file");
    std::fs::write(&file, &content).expect("written");
    let cid = add(
        &peers[0],
        &["--wait", "--shard", "--shard-size=300000", "--replication=2", file.to_str().expect("a path")],
    );
    peers[1].stop();
    assert_eq!(peers[0].ctl(&["deny", "purge", &cid]).code, 3);
    let _again = peers[1].again();

    until(&peers[0], &["deny", "purge", &cid], |results| results.matches(" 0 kept").count() == 2);

    assert!(places.iter().all(|place| content.chunks(262_144).all(|chunk| !has_bytes(place, &chunk[..100]))));
}

#[test]
fn proc_a_purge_deletes_the_bytes_that_a_collection_has_left_in_a_segment() {
    let (places, peers) = cluster(&[&service], |_| {});
    let [content, other] = [tree::bytes(1, 1_000), tree::bytes(2, 600_000)];
    let [cid, kept] = [&content, &other].map(|it| add_at(&peers[0], &places, it));
    assert_eq!(peers[0].ctl(&["pin", "rm", "--wait", &cid]).code, 0);
    until(&peers[0], &["ipfs", "gc"], |removed| removed.contains("bafk"));
    assert!(has_bytes(&places[0], &content));

    let run = peers[0].ctl(&["deny", "purge", &cid]);

    assert!(run.code == 3 && run.stdout.contains(&format!("no member can read the block {cid}")), "{run:?}");
    assert!(!has_bytes(&places[0], &content) && get(&peers[0], &format!("/ipfs/{kept}")) == other);
}
