//! docs/design/integrity.md: damage at a real Kubo shows at every pin that it affects.

use crate::crdt_cluster::{ALONE, can_choose, places, talkative, until};
use crate::peer::Peer;
use crate::place::Place;
use crate::tree;
use cluster_testkit::OutputInTime as _;
use cluster_testkit::RealKubo;
use serde_json::json;
use std::fs;

fn peer_of(kubo: &RealKubo, scrub_interval: &str) -> (Place, Peer) {
    let place = Place::new(&[], "127.0.0.1");
    place.configure(&[], |file| {
        file["cluster"]["scrub_interval"] = json!(scrub_interval);
        file["ipfs_connector"]["ipfshttp"]["node_multiaddress"] = json!(kubo.api());
        file["ipfs_connector"]["ipfshttp"]["pin_timeout"] = json!("2s");
    });
    let peer = place.start();
    (place, peer)
}

fn pin(peer: &Peer, kubo: &RealKubo, options: &[&str], content: &[u8]) -> String {
    let cid = kubo.add(options, content).to_string();
    let run = peer.ctl(&["pin", "add", "--wait", &cid]);
    assert_eq!(run.code, 0, "{run:?}");
    cid
}

fn until_damaged(peer: &Peer, cid: &str) {
    until(peer, &["status", cid], |status| status.contains("PIN_ERROR: the copy is damaged"));
}

#[test]
fn proc_a_damaged_block_of_a_kubo_shows_at_all_pins_that_share_it() {
    let Some(kubo) = RealKubo::start("none") else { return };
    let ((_place, peer), content) = (peer_of(&kubo, "720h"), tree::bytes(1, 600_000));
    let [checked, other] = [&content[..], &content[..300_000]].map(|bytes| pin(&peer, &kubo, &[], bytes));
    fs::write(kubo.file_of(kubo.ask(&["refs", &checked]).lines().next().expect("a leaf")), "rot").expect("written");

    assert_eq!(peer.ctl(&["verify", &checked]).code, 3);

    until_damaged(&peer, &other);
}

#[test]
fn proc_damage_that_a_download_meets_at_a_kubo_shows_in_the_status() {
    let rot = |file: &std::path::Path| fs::write(file, "rot");
    let unreadable = |file: &std::path::Path| fs::remove_file(file).and_then(|()| fs::create_dir(file));
    for harm in [rot, unreadable] {
        let Some(kubo) = RealKubo::start("none") else { return };
        let (_place, peer) = peer_of(&kubo, "720h");
        let cid = pin(&peer, &kubo, &["--raw-leaves"], &tree::bytes(1, 600_000));
        harm(&kubo.file_of(kubo.ask(&["refs", &cid]).lines().next().expect("a leaf"))).expect("harmed");

        assert_ne!(peer.ctl(&["cat", &cid]).code, 0);

        until_damaged(&peer, &cid);
    }
}

#[test]
fn proc_a_download_that_fails_at_an_embedded_node_shows_the_damage_at_a_kubo() {
    let Some(kubo) = RealKubo::start("none") else { return };
    let holder = Place::new(&[], "127.0.0.1");
    holder.configure(&[], |file| {
        talkative(file);
        file["ipfs_connector"]["ipfshttp"]["node_multiaddress"] = json!(kubo.api());
    });
    let other = Place::new(&["--embedded"], "127.0.0.1");
    other.configure(std::slice::from_ref(&holder.address), |file| {
        talkative(file);
        file["ipfs_connector"]["embedded"]["ipfs_request_timeout"] = json!("2s");
    });
    let peers = [holder.start(), other.start()];
    can_choose(&peers[1], 2);
    let cid = kubo.add(&["--raw-leaves"], &tree::bytes(1, 600_000)).to_string();
    let run = peers[1].ctl(&["pin", "add", "--wait", "--replication=1", "--allocations", &holder.id, &cid]);
    assert_eq!(run.code, 0, "{run:?}");
    fs::write(kubo.file_of(kubo.ask(&["refs", &cid]).lines().next().expect("a leaf")), "rot").expect("written");

    assert_ne!(peers[1].ctl(&["cat", &cid]).code, 0);

    until_damaged(&peers[0], &cid);
}

#[test]
fn proc_damage_that_aborts_the_collection_of_a_kubo_shows_in_the_status() {
    let Some(kubo) = RealKubo::start("none") else { return };
    let (_place, peer) = peer_of(&kubo, "720h");
    // Its leaves need two levels of links.
    let cid = pin(&peer, &kubo, &["--chunker=size-100"], &tree::bytes(1, 20_000));
    fs::remove_file(kubo.file_of(kubo.ask(&["refs", &cid]).lines().next().expect("a link"))).expect("removed");

    let run = peer.ctl(&["ipfs", "gc"]);

    assert!(run.code == 1 && run.stderr.contains("verify --all"), "{run:?}");
    until_damaged(&peer, &cid);
}

#[test]
fn proc_a_kubo_that_lacks_the_root_of_a_pin_is_not_asked_to_collect() {
    let Some(kubo) = RealKubo::start("none") else { return };
    let (_place, peer) = peer_of(&kubo, "720h");
    let cid = pin(&peer, &kubo, &[], &tree::bytes(1, 600_000));
    fs::remove_file(kubo.file_of(&cid)).expect("removed");

    let run = peer.ctl(&["ipfs", "gc"]);

    assert!(run.code == 1 && run.stdout.contains("check that its disk is mounted"), "{run:?}");
    until_damaged(&peer, &cid);
}

#[test]
fn proc_nothing_is_collected_while_a_pin_that_a_kubo_has_lost_lacks_its_root() {
    let Some(kubo) = RealKubo::start("none") else { return };
    let (_place, peer) = peer_of(&kubo, "720h");
    let cid = pin(&peer, &kubo, &[], &tree::bytes(1, 600_000));
    let leaf = kubo.file_of(kubo.ask(&["refs", &cid]).lines().next().expect("a leaf"));
    assert!(kubo.ask(&["pin", "rm", &cid]).contains("unpinned"));
    fs::remove_file(kubo.file_of(&cid)).expect("removed");
    assert_eq!(peer.ctl(&["ipfs", "gc"]).code, 1, "the first refusal must not end the protection");
    assert_eq!(peer.ctl(&["verify", &cid]).code, 3);

    assert_eq!((peer.ctl(&["ipfs", "gc"]).code, leaf.exists()), (1, true));

    assert_eq!(peer.ctl(&["pin", "rm", "--wait", &cid]).code, 0);
    assert_eq!((peer.ctl(&["ipfs", "gc"]).code, leaf.exists()), (0, false));
}

#[test]
fn proc_the_scrub_continues_after_a_copy_at_a_kubo_whose_links_it_cannot_read() {
    let Some(kubo) = RealKubo::start("none") else { return };
    let (place, peer) = peer_of(&kubo, "1s");
    let file = place.path().join("object");
    fs::write(&file, "blob 1\0a").expect("written");
    let object = kubo.ask(&["block", "put", "--cid-codec=git-raw", "--mhtype=sha1", file.to_str().expect("a path")]);
    assert_eq!(peer.ctl(&["pin", "add", "--wait", object.trim()]).code, 0);
    let cid = pin(&peer, &kubo, &[], b"checked");
    peer.said_since();
    // The second of these passes has met both.
    (0..2).for_each(|_| drop(peer.hear("the scrub has checked all copies")));

    fs::write(kubo.file_of(&cid), "rot").expect("written");

    until_damaged(&peer, &cid);
}

#[test]
fn proc_nothing_is_collected_if_a_kubo_has_lost_a_pin_and_its_root_and_the_tracker_its_index() {
    for is_imported in [true, false] {
        let Some(kubo) = RealKubo::start("none") else { return };
        let (place, mut peer) = peer_of(&kubo, "720h");
        let cid = pin(&peer, &kubo, &[], &tree::bytes(1, 600_000));
        let leaf = kubo.file_of(kubo.ask(&["refs", &cid]).lines().next().expect("a leaf"));
        until(&peer, &["du"], |largest| largest.contains(&cid));
        peer.stop();
        assert!(kubo.ask(&["pin", "rm", &cid]).contains("unpinned"));
        fs::remove_file(kubo.file_of(&cid)).expect("removed");
        if is_imported {
            for args in [["export", "-f"], ["import", "--force"]] {
                let mut state = crate::peer::service();
                state.arg("-c").arg(place.path()).arg("state").args(args).arg(place.path().join("pins.json"));
                assert!(state.output_in_time().expect("it runs").status.success());
            }
        } else {
            place.configure(&[], |file| file["pin_tracker"] = json!({"maptracker": {}}));
        }

        let gc = place.start().ctl(&["ipfs", "gc"]);

        assert!(gc.code == 1 && gc.stdout.contains("can look like garbage") && leaf.exists(), "{gc:?}");
    }
}

#[test]
fn proc_a_peer_with_kubo_that_has_lost_its_datastore_is_not_ok_and_collects_nothing() {
    let Some(kubo) = RealKubo::start("none") else { return };
    let (place, mut peer) = peer_of(&kubo, "720h");
    pin(&peer, &kubo, &[], b"only copy");
    peer.stop();
    fs::remove_dir_all(place.path().join("fjall")).expect("removed");

    let peer = place.start();

    pin(&peer, &kubo, &[], b"a later pin proves nothing");
    until(&peer, &["health"], |health| health.starts_with("degraded") && health.contains("has lost its datastore"));
    assert_eq!(peer.ctl(&["ipfs", "gc"]).code, 1);
    fs::remove_file(place.path().join("pins-lost")).expect("removed");
    until(&peer, &["health"], |health| health.starts_with("ok"));
    assert_eq!(peer.ctl(&["ipfs", "gc"]).code, 0);
}

#[test]
fn proc_a_peer_with_kubo_whose_datastore_is_older_is_not_ok_and_collects_nothing() {
    let Some(kubo) = RealKubo::start("none") else { return };
    let (place, mut peer) = peer_of(&kubo, "720h");
    let [datastore, older] = ["fjall", "snapshot"].map(|name| place.path().join(name));
    pin(&peer, &kubo, &[], b"in the snapshot");
    peer.stop();
    assert!(std::process::Command::new("cp").arg("-a").args([&datastore, &older]).status().expect("cp runs").success());
    let mut peer = place.start();
    pin(&peer, &kubo, &[], b"after it");
    assert_eq!(peer.ctl(&["ipfs", "gc"]).code, 0);
    peer.stop();
    fs::remove_dir_all(&datastore).and_then(|()| fs::rename(&older, &datastore)).expect("replaced");

    let mut peer = place.start();

    until(&peer, &["health"], |health| health.starts_with("degraded") && health.contains("pins-older"));
    assert_eq!(peer.ctl(&["ipfs", "gc"]).code, 1);
    fs::remove_file(place.path().join("pins-older")).expect("removed");
    peer.stop();
    assert_eq!(place.start().ctl(&["ipfs", "gc"]).code, 0);
}

#[test]
fn proc_a_kubo_that_has_its_pins_without_their_blocks_is_noticed_after_a_start() {
    let Some(kubo) = RealKubo::start("none") else { return };
    let (place, mut peer) = peer_of(&kubo, "720h");
    let cid = pin(&peer, &kubo, &[], b"only copy");
    peer.stop();
    fs::remove_file(kubo.file_of(&cid)).expect("removed");

    until_damaged(&place.start(), &cid);
}

#[test]
fn proc_a_running_kubo_whose_blocks_vanish_is_not_ok() {
    let Some(kubo) = RealKubo::start("none") else { return };
    let (_place, peer) = peer_of(&kubo, "720h");
    let file = kubo.file_of(&pin(&peer, &kubo, &[], b"only copy"));
    let blocks = file.ancestors().nth(2).expect("the folder of all blocks");
    until(&peer, &["health"], |health| health.starts_with("ok"));

    fs::rename(blocks, blocks.with_extension("away")).and_then(|()| fs::create_dir(blocks)).expect("moved");

    assert!(peer.ctl(&["health"]).stdout.contains("check that its disk is mounted"));
    until(&peer, &["health"], |health| health.starts_with("critical"));
}

#[test]
fn proc_a_kubo_that_has_lost_the_node_of_a_new_shard_is_not_ok() {
    let Some(kubo) = RealKubo::start("none") else { return };
    let (place, peer) = peer_of(&kubo, "720h");
    pin(&peer, &kubo, &[], b"earlier");
    let path = place.path().join("file");
    fs::write(&path, "only copy").expect("written");
    assert_eq!(peer.ctl(&["add", "--shard", "--wait", path.to_str().expect("text")]).code, 0);
    until(&peer, &["health"], |health| health.starts_with("ok"));
    let shards = peer.ctl(&["pin", "ls", "--filter", "shard-pin"]).stdout;

    fs::remove_file(kubo.file_of(shards.split(' ').next().expect("a shard"))).expect("removed");

    assert!(peer.ctl(&["health"]).stdout.contains("check that its disk is mounted"));
}

#[test]
fn proc_a_kubo_that_has_only_shards_is_not_ok_without_its_blocks_either() {
    let Some(kubo) = RealKubo::start("none") else { return };
    let (place, peer) = peer_of(&kubo, "720h");
    let path = place.path().join("file");
    fs::write(&path, "only copy").expect("written");
    crate::crdt_cluster::can_choose(&peer, 1);
    assert_eq!(peer.ctl(&["add", "--shard", "--wait", path.to_str().expect("text")]).code, 0);
    let blocks = kubo.folder().join("blocks");

    fs::rename(&blocks, blocks.with_extension("away")).and_then(|()| fs::create_dir(&blocks)).expect("moved");

    assert!(peer.ctl(&["health"]).stdout.contains("check that its disk is mounted"));
}

#[test]
fn proc_damage_whose_pin_is_not_known_yet_is_reported_and_outlasts_a_crash() {
    let Some(kubo) = RealKubo::start("none") else { return };
    let (place, mut peer) = peer_of(&kubo, "720h");
    let content = tree::bytes(1, 600_000);
    let [checked, other] = [&content[..], &content[..300_000]].map(|bytes| pin(&peer, &kubo, &[], bytes));
    fs::write(kubo.file_of(kubo.ask(&["refs", &checked]).lines().next().expect("a leaf")), "rot").expect("written");
    let _checking = crate::limits::send(&peer.api, &format!("POST /pins/{checked}/verify"), "", 0);

    until(&peer, &["health"], |health| health.contains("is checking all its copies"));
    assert_eq!(peer.ctl(&["pin", "rm", "--no-status", &checked]).code, 0);
    peer.kill();

    until_damaged(&place.start(), &other);
}

#[test]
fn proc_neither_a_later_pin_nor_a_restart_hides_an_older_state_of_the_disk_of_a_kubo() {
    let Some(kubo) = RealKubo::start("none") else { return };
    let (place, mut peer) = peer_of(&kubo, "720h");
    let lost = pin(&peer, &kubo, &[], b"only copy");
    until(&peer, &["health"], |health| health.starts_with("ok"));
    peer.kill();
    (0..40).for_each(|number| drop(kubo.ask(&["pin", "add", &kubo.add(&[], &[number]).to_string()])));

    fs::remove_file(kubo.file_of(&lost)).expect("removed");
    let peer = place.start();
    pin(&peer, &kubo, &[], b"later");

    let health = peer.ctl(&["health"]).stdout;
    assert!(!health.starts_with("ok"), "{health}");
    until(&peer, &["health"], |health| health.contains("check that its disk is mounted"));
    until_damaged(&peer, &lost);
}

#[test]
fn proc_damage_at_a_kubo_is_found_again_after_the_loss_of_the_datastore() {
    let Some(kubo) = RealKubo::start("none") else { return };
    let (place, mut peer) = peer_of(&kubo, "720h");
    let cid = pin(&peer, &kubo, &[], &tree::bytes(1, 600_000));
    fs::write(kubo.file_of(kubo.ask(&["refs", &cid]).lines().next().expect("a leaf")), "rot").expect("written");
    peer.stop();
    let export = place.path().join("pins.json");
    fs::write(&export, crate::state::export(place.path())).expect("written");
    fs::remove_dir_all(place.path().join("fjall")).expect("removed");
    let imported = crate::state::state(place.path(), &["import", "--force", export.to_str().expect("a path")]);
    assert!(imported.status.success(), "{imported:?}");

    let peer = place.start();

    until(&peer, &["health"], |health| health.starts_with("critical"));
    until_damaged(&peer, &cid);
}

#[test]
fn proc_known_damage_at_a_kubo_outlives_a_cleanup_and_a_snapshot_from_before_it_was_found() {
    for is_cleaned in [true, false] {
        let Some(kubo) = RealKubo::start("none") else { return };
        let (place, mut peer) = peer_of(&kubo, "720h");
        let [datastore, older] = ["fjall", "snapshot"].map(|name| place.path().join(name));
        let cid = pin(&peer, &kubo, &[], &tree::bytes(1, 600_000));
        peer.stop();
        assert!(
            std::process::Command::new("cp").arg("-a").args([&datastore, &older]).status().expect("cp runs").success()
        );
        fs::write(kubo.file_of(kubo.ask(&["refs", &cid]).lines().next().expect("a leaf")), "rot").expect("written");
        let mut peer = place.start();
        assert_eq!(peer.ctl(&["verify", &cid]).code, 3);
        until(&peer, &["health"], |health| !health.contains("is checking all its copies"));
        peer.stop();

        if is_cleaned {
            assert!(crate::state::state(place.path(), &["cleanup", "--force"]).status.success());
        } else {
            fs::remove_dir_all(&datastore).and_then(|()| fs::rename(&older, &datastore)).expect("replaced");
            crate::state::export(place.path());
            fs::remove_file(place.path().join("pins-older")).expect("removed");
        }
        let peer = place.start();
        peer.ctl(&["pin", "add", "--no-status", &cid]);

        until_damaged(&peer, &cid);
    }
}

#[test]
fn proc_a_purge_at_a_kubo_names_the_pin_that_keeps_a_block_and_spares_the_trash() {
    let Some(kubo) = RealKubo::start("none") else { return };
    let (_place, peer) = peer_of(&kubo, "720h");
    let content = tree::bytes(1, 270_000);
    let [cid, sharing, trashed] = [&content[..], &content[..265_000], b"other"].map(|it| pin(&peer, &kubo, &[], it));
    let files = [&cid, &trashed].map(|cid| kubo.file_of(cid));
    assert_eq!(peer.ctl(&["pin", "rm", "--wait", &trashed]).code, 0);

    let run = peer.ctl(&["deny", "purge", &cid]);

    assert!(run.stdout.ends_with(&format!("2 deleted, 1 kept\n    > kept for {sharing}\n")), "{run:?}");
    assert_eq!(files.map(|file| file.exists()), [false, true]);
}

#[test]
fn proc_copies_with_the_rare_hash_functions_of_kubo_are_checked_too() {
    let Some(kubo) = RealKubo::start("none") else { return };
    let (place, peer) = peer_of(&kubo, "720h");
    let file = place.path().join("block");
    fs::write(&file, "content").expect("written");
    for (hash, bytes) in
        [("sha1", "20"), ("blake2b-160", "20"), ("sha2-256", "24"), ("blake3", "48"), ("shake-256", "64")]
    {
        let cid = kubo.ask(&["block", "put", "--mhtype", hash, "--mhlen", bytes, file.to_str().expect("a path")]);
        assert_eq!(peer.ctl(&["pin", "add", "--wait", cid.trim()]).code, 0, "{hash}");
        assert!(peer.ctl(&["verify", cid.trim()]).stdout.contains("1 whole"), "{hash}");

        fs::write(kubo.file_of(cid.trim()), "rot").expect("written");

        assert!(peer.ctl(&["verify", cid.trim()]).stdout.contains("1 damaged"), "{hash}");
    }
}

#[test]
fn proc_a_kubo_collects_nothing_below_a_damaged_block_that_it_can_parse() {
    let Some(kubo) = RealKubo::start("none") else { return };
    let (_place, peer) = peer_of(&kubo, "720h");
    let cid = pin(&peer, &kubo, &[], &tree::bytes(1, 600_000));
    let leaf = kubo.file_of(kubo.ask(&["refs", &cid]).lines().next().expect("a leaf"));
    fs::write(kubo.file_of(&cid), "").expect("written");

    assert_eq!((peer.ctl(&["ipfs", "gc"]).code, leaf.exists()), (1, true));

    until_damaged(&peer, &cid);
}

#[test]
fn proc_a_kubo_collects_nothing_by_the_damaged_list_of_a_shard() {
    let Some(kubo) = RealKubo::start("none") else { return };
    let (place, peer) = peer_of(&kubo, "720h");
    let file = place.path().join("file");
    fs::write(&file, tree::bytes(1, 600_000)).expect("written");
    let sharded = ["add", "--shard", "--shard-size=1000000", "--wait", file.to_str().expect("a path")];
    assert_eq!(peer.ctl(&sharded).code, 0);
    let cover = kubo.ask(&["pin", "ls", "--quiet", "--type=recursive"]);
    let mut links = cover.lines().flat_map(dag::cover::links_of_inline);
    let list = links.find(|cid| cid.codec() != dag::RAW).expect("a list").to_string();
    let leaf = kubo.file_of(kubo.ask(&["refs", &list]).lines().next().expect("a leaf"));
    let mut bytes = fs::read(kubo.file_of(&list)).expect("read");
    bytes[20] ^= 1;
    fs::write(kubo.file_of(&list), bytes).expect("written");

    assert_eq!((peer.ctl(&["ipfs", "gc"]).code, leaf.exists()), (1, true));

    assert_eq!(peer.ctl(&["verify", "--all"]).code, 0);
    assert_eq!((peer.ctl(&["ipfs", "gc"]).code, leaf.exists()), (0, true));
}

#[test]
fn proc_a_new_pin_over_a_rotten_block_of_a_kubo_is_never_pinned() {
    let Some(kubo) = RealKubo::start("none") else { return };
    let (_place, peer) = peer_of(&kubo, "720h");
    let cid = kubo.add(&["--cid-version=1"], &tree::bytes(1, 600_000)).to_string();
    fs::write(kubo.file_of(kubo.ask(&["refs", &cid]).lines().next().expect("a leaf")), "rot").expect("written");

    assert_eq!(peer.ctl(&["pin", "add", "--no-status", &cid]).code, 0);

    until(&peer, &["status", &cid], |status| {
        assert!(!status.contains(": PINNED"), "{status}");
        status.contains("PIN_ERROR: the copy is damaged")
    });
}

#[test]
fn proc_a_pin_with_the_wrong_codec_stops_no_collection_of_a_kubo() {
    let Some(kubo) = RealKubo::start("none") else { return };
    let (_place, peer) = peer_of(&kubo, "720h");
    let [block, garbage] =
        [b"no protobuf", b"and garbage"].map(|data| kubo.add(&["--cid-version=1", "--pin=false"], data).to_string());
    let files = [&block, &garbage].map(|cid| kubo.file_of(cid));
    let mistaken = kubo.ask(&["cid", "format", "-v=1", "--mc=dag-pb", &block]);
    assert_eq!(peer.ctl(&["pin", "add", "--no-status", mistaken.trim()]).code, 0);
    until(&peer, &["status", mistaken.trim()], |status| status.contains("PIN_ERROR"));

    assert_eq!((peer.ctl(&["ipfs", "gc"]).code, files.map(|file| file.exists())), (0, [true, false]));
}

#[test]
fn proc_the_root_of_a_copy_that_is_kept_for_its_new_holder_is_looked_for() {
    let _alone = ALONE.blocking_lock();
    let places = places(2, talkative);
    let peers = Vec::from_iter(places.iter().map(Place::start));
    peers.iter().for_each(|peer| can_choose(peer, 2));
    let cid = crate::pins::cid(1).to_string();
    places[1].kubo.world().refuse_pins = Some("no room".into());
    let pinned = peers[0].ctl(&["pin", "add", "--replication", "1", "--allocations", &places[0].id, "--wait", &cid]);
    assert_eq!(pinned.code, 0, "{pinned:?}");
    assert_eq!(peers[0].ctl(&["peers", "drain", &places[0].id]).code, 0);
    until(&peers[0], &["status", "--local", &cid], |status| status.contains("kept for now"));

    places[0].kubo.world().lost.insert(cid.clone());

    until(&peers[0], &["status", "--local", &cid], |status| status.contains("although it is damaged"));
}
