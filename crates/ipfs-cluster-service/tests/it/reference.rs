//! Clusters of one peer of the reference and some of ours, if `IPFS_CLUSTER_TEST_REFERENCE` contains the folder of
//! its programs.

use crate::crdt_cluster::{ALONE, all_see, can_choose, lists, places, talkative, until};
use crate::peer::{Peer, READY, look_again, service};
use crate::pins::cid;
use crate::place::Place;
use serde_json::Value;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

const PROGRAMS: &str = "IPFS_CLUSTER_TEST_REFERENCE";

/// Pins that are sent to each peer, one after the other.
const PINS: u8 = 30;

/// Returns the folder of the reference's programs. Without one, it prints that the test is skipped.
pub(crate) fn programs() -> Option<PathBuf> {
    let named = std::env::var_os(PROGRAMS).map(PathBuf::from);
    if named.is_none() {
        cluster_testkit::skip(format!("{PROGRAMS} does not name the folder of the reference's programs"));
    }
    named
}

/// Returns one of these programs.
pub(crate) fn program(programs: &Path, name: &str) -> Command {
    let mut command = Command::new(programs.join(name));
    command.env_clear().env("TZ", "UTC").env("CLUSTER_MDNSINTERVAL", "0s");
    command
}

/// Returns the pinset that a peer lists, as JSON.
fn pinset(peer: &Peer) -> Vec<Value> {
    let listed = peer.ctl(&["--enc=json", "pin", "ls"]);
    serde_json::Deserializer::from_str(&listed.stdout).into_iter().map(|pin| pin.expect("JSON")).collect()
}

fn agree(peers: &[Peer], count: usize) {
    peers.iter().for_each(|peer| lists(peer, count));
    for peer in &peers[1..] {
        assert_eq!(pinset(peer), pinset(&peers[0]));
    }
}

/// The folder of a peer of the reference, made by this program, and those of two of ours, which will join it.
pub(crate) fn mixed_places(theirs: Command) -> (Place, [Place; 2]) {
    let first = Place::made_by(theirs, &[], "127.0.0.1");
    let places = [Place::new(&[], "127.0.0.2"), Place::new(&[], "127.0.0.3")];
    first.configure(&[], talkative);
    places.iter().for_each(|place| place.configure(std::slice::from_ref(&first.address), talkative));
    (first, places)
}

/// The reference's peer is the first, and ours join it. One of ours joins late.
#[test]
fn proc_a_peer_of_the_reference_and_ours_keep_one_pinset() {
    let Some(programs) = programs() else { return };
    let _alone = ALONE.blocking_lock();
    let theirs = || program(&programs, "ipfs-cluster-service");
    let (first, places) = mixed_places(theirs());
    let mut peers = vec![Peer::start_by(theirs(), first.path(), &[], READY), Peer::start(places[0].path())];
    all_see(&peers, 1);

    for (at, peer) in peers.iter().enumerate() {
        for number in 0..PINS {
            let item = cid(100 * at as u8 + number).to_string();
            let options = ["--name", "mixed", "--rmin", "1", "--rmax", "2", "--metadata", "a=b", "--expire-in", "24h"];
            assert_eq!(peer.ctl(&[&["pin", "add", &item], options.as_slice()].concat()).code, 0);
        }
    }
    agree(&peers, 2 * usize::from(PINS));

    peers.push(Peer::start(places[1].path()));
    all_see(&peers, 2);
    agree(&peers, 2 * usize::from(PINS));

    for (at, peer) in peers.iter().enumerate() {
        let (gone, new) = (cid(at as u8).to_string(), cid(200 + at as u8).to_string());
        assert_eq!(peer.ctl(&["pin", "rm", &gone]).code, 0);
        assert_eq!(peer.ctl(&["pin", "update", &cid(110 + at as u8).to_string(), &new]).code, 0);
    }
    agree(&peers, 2 * usize::from(PINS));
    let everywhere = cid(220).to_string();
    assert_eq!(peers[2].ctl(&["pin", "add", "--rmin", "-1", "--rmax", "-1", &everywhere]).code, 0);
    for peer in &peers {
        until(peer, &["status", &everywhere], |answer| answer.matches(": PINNED").count() == 3);
    }

    // A peer of each program stops and starts again.
    assert!(peers[0].stop().success() && peers[1].stop().success());
    assert_eq!(peers[2].ctl(&["pin", "rm", &everywhere]).code, 0);
    peers[0] = Peer::start_by(theirs(), first.path(), &[], READY);
    peers[1] = Peer::start(places[0].path());
    all_see(&peers, 2);
    agree(&peers, 2 * usize::from(PINS));
}

/// So many of our peers bundle their metrics, and leave most forwarding to others.
#[test]
fn proc_a_peer_of_the_reference_that_joins_nine_of_ours_gets_all_metrics_and_pins() {
    let Some(programs) = programs() else { return };
    let _alone = ALONE.blocking_lock();
    let (theirs, ours) = (|| program(&programs, "ipfs-cluster-service"), places(9, talkative));
    let mut peers: Vec<Peer> = ours.iter().map(Place::start).collect();
    peers.iter().for_each(|peer| can_choose(peer, 9));

    let last = Place::made_by(theirs(), &[], "127.0.0.1");
    last.configure(std::slice::from_ref(&ours[0].address), talkative);
    peers.push(Peer::start_by(theirs(), last.path(), &[], READY));
    peers.iter().for_each(|peer| can_choose(peer, 10));
    for at in [8, 9] {
        assert_eq!(peers[at].ctl(&["pin", "add", &cid(at as u8).to_string()]).code, 0);
    }
    agree(&peers, 2);
}

#[test]
fn proc_a_peer_of_the_reference_collects_nothing_while_a_replacement_has_no_copy() {
    let Some(programs) = programs() else { return };
    let _alone = ALONE.blocking_lock();
    let theirs = || program(&programs, "ipfs-cluster-service");
    let (first, [place, _]) = mixed_places(theirs());
    let _reference = Peer::start_by(theirs(), first.path(), &[], READY);
    let peer = Peer::start(place.path());
    can_choose(&peer, 2);
    let [old, new] = [1, 2].map(|number| cid(number).to_string());
    assert_eq!(peer.ctl(&["pin", "add", "-r", "1", "--allocations", &first.id, "--wait", &old]).code, 0);
    [&first, &place].into_iter().for_each(|it| it.kubo.world().refuse_pins = Some("not found".into()));
    let is_refused = || peer.ctl(&["ipfs", "gc"]).stdout.contains("a Go peer would remove");

    assert_eq!(peer.ctl(&["pin", "update", "--no-status", &old, &new]).code, 0);
    until(&peer, &["status", &new], |status| status.contains("PIN_ERROR"));
    assert!(!is_refused());
    assert_eq!(peer.ctl(&["pin", "rm", "--no-status", &old]).code, 0);
    assert!(is_refused());

    until(&peer, &["status", &old], |_| !first.kubo.world().recursive.contains(&old));
    assert_eq!(peer.ctl(&["pin", "add", "-r", "1", "--allocations", &place.id, &old]).code, 0);
    assert_eq!(peer.ctl(&["pin", "rm", "--no-status", &new]).code, 0);
    assert!(is_refused());
}

#[test]
fn proc_a_direct_pin_at_a_peer_of_the_reference_is_an_error_only_if_its_daemon_lacks_it() {
    let Some(programs) = programs() else { return };
    let _alone = ALONE.blocking_lock();
    let theirs = || program(&programs, "ipfs-cluster-service");
    let (first, [place, _]) = mixed_places(theirs());
    let _reference = Peer::start_by(theirs(), first.path(), &[], READY);
    let peer = Peer::start(place.path());
    can_choose(&peer, 2);
    let pinned = cid(1).to_string();
    assert_eq!(peer.ctl(&["pin", "add", "--mode", "direct", "-r", "2", "--wait", &pinned]).code, 0);
    let has_error = || peer.ctl(&["health"]).stdout.contains("1 pin has an error");
    assert!(!has_error());

    first.kubo.world().direct.remove(&pinned);

    assert!(has_error());
}

/// A peer of the reference and two of ours, with 40 pins that are about to expire.
struct Expiring {
    peers: [Peer; 3],
    ours: [Place; 2],
    _first: Place,
    items: Vec<String>,
    expired_at: Instant,
}

impl Expiring {
    /// How long our peers leave an expired pin while the reference is a member.
    const GRACE: Duration = Duration::from_secs(60);

    fn new(programs: &Path) -> Self {
        let theirs = || program(programs, "ipfs-cluster-service");
        let (first, ours) = mixed_places(theirs());
        // So the reference neither ends a pin itself, nor announces a renewal again in time.
        first.configure(&[], |file| {
            file["cluster"]["state_sync_interval"] = "1h".into();
            file["consensus"]["crdt"]["rebroadcast_interval"] = "1h".into();
        });
        for place in &ours {
            // After a start, a peer waits for eight pings before it trusts its clock.
            place.configure(std::slice::from_ref(&first.address), |file| {
                file["cluster"]["monitor_ping_interval"] = "3s".into()
            });
        }
        let peers = [Peer::start_by(theirs(), first.path(), &[], READY), ours[0].start(), ours[1].start()];
        all_see(&peers, 2);
        let items = Vec::from_iter((0..40).map(|number| cid(number).to_string()));
        for item in &items {
            assert_eq!(peers[1].ctl(&["pin", "add", "--no-status", "--expire-in", "25s", item]).code, 0);
        }
        let expired_at = Instant::now() + Duration::from_secs(25);
        agree(&peers, 40);
        Self { peers, ours, _first: first, items, expired_at }
    }

    /// Waits for something that the first of our peers does after the grace.
    fn wait_for(&self, event: &str, has_happened: impl Fn(&Peer) -> bool) {
        while !has_happened(&self.peers[1]) {
            look_again(self.expired_at + Self::GRACE, format_args!("{event}"));
        }
    }
}

#[test]
fn proc_a_peer_of_the_reference_delays_an_expiry_and_is_not_outvoted_on_a_pin_that_it_has_renewed() {
    let Some(programs) = programs() else { return };
    let _alone = ALONE.blocking_lock();
    let mut cluster = Expiring::new(&programs);
    let (renewed, ending) = cluster.items.split_at(20);
    assert!(cluster.peers[1..].iter_mut().all(|peer| peer.stop().success()));
    for item in renewed {
        assert_eq!(cluster.peers[0].ctl(&["pin", "add", "--no-status", item]).code, 0);
    }

    cluster.peers[1] = cluster.ours[0].start();
    cluster.peers[2] = cluster.ours[1].start();

    cluster.wait_for("a removal", |peer| pinset(peer).len() < 40);
    assert!(cluster.expired_at.elapsed() > Expiring::GRACE * 2 / 3);
    let pins = until(&cluster.peers[1], &["pin", "ls"], |pins| ending.iter().all(|item| !pins.contains(item)));
    assert!(renewed.iter().all(|item| pins.contains(item)), "{pins}");
}

#[test]
fn proc_a_peer_of_the_reference_confirms_no_expiry_while_a_member_that_can_have_renewed_the_pin_is_down() {
    let Some(programs) = programs() else { return };
    let _alone = ALONE.blocking_lock();
    let mut cluster = Expiring::new(&programs);
    assert!(cluster.peers[1].stop().success());
    for item in &cluster.items {
        assert_eq!(cluster.peers[2].ctl(&["pin", "set", "--expire-in", "never", item]).code, 0);
    }
    until(&cluster.peers[0], &["pin", "ls"], |pins| pins.matches("Exp: ∞").count() == 40);
    assert!(cluster.peers[2].stop().success());

    let mut debugging = service();
    debugging.args(["--loglevel", "cluster:debug"]);
    cluster.peers[1] = Peer::start_by(debugging, cluster.ours[0].path(), &[], READY);

    let keeps_all =
        |line: &String| line.contains("confirm that they were not renewed") && line.contains(r#""pins":40"#);
    cluster.wait_for("a round that keeps all pins", |peer| peer.said_since().iter().any(keeps_all));
    assert_eq!(pinset(&cluster.peers[1]).len(), 40);
}

#[test]
fn proc_an_expired_pin_is_not_collected_while_a_peer_of_the_reference_can_have_its_renewal_in_a_batch() {
    let Some(programs) = programs() else { return };
    let _alone = ALONE.blocking_lock();
    let theirs = || program(&programs, "ipfs-cluster-service");
    let (first, _) = mixed_places(theirs());
    first.configure(&[], |file| file["cluster"]["state_sync_interval"] = "2s".into());
    let place = Place::new(&["--embedded"], "127.0.0.2");
    place.configure(std::slice::from_ref(&first.address), |file| {
        talkative(file);
        file["cluster"]["trash_retention"] = "0s".into(); // As at a follower.
        file["cluster"]["trash_bytes"] = 0.into();
    });
    let _reference = Peer::start_by(theirs(), first.path(), &[], READY);
    let peer = place.start();
    can_choose(&peer, 2);
    until(&peer, &["--enc", "json", "state"], |state| state.contains(&first.id));
    let add = |text: &str, life: &str| {
        let file = place.path().join(text);
        std::fs::write(&file, text).expect("written");
        let file = file.display().to_string();
        let placed = ["--replication", "1", "--allocations", &place.id, "--expire-in", life];
        crate::embedded::add(&peer, &[&placed[..], &["--cid-version", "1", &file]].concat())
    };
    let removed = add("removed", "1h");
    assert_eq!(peer.ctl(&["pin", "rm", &removed]).code, 0);
    let expired = add("expired", "10s");
    // It is allocated to both, but only the daemon of the reference can get it.
    let at_theirs = cid(1).to_string();
    assert_eq!(
        peer.ctl(&["pin", "add", "--no-status", "--replication", "2", "--expire-in", "10s", &at_theirs]).code,
        0
    );
    let ends_at = Instant::now() + Duration::from_secs(10) + Expiring::GRACE;
    while !pinset(&peer).is_empty() {
        look_again(ends_at, format_args!("the expiry"));
    }

    let collected = peer.ctl(&["ipfs", "gc"]);

    assert!(collected.stdout.contains(&removed), "{collected:?}");
    assert_eq!(crate::embedded::get(&peer, &format!("/ipfs/{expired}")), b"expired");
    assert!(collected.stdout.contains(&format!("only copy of {at_theirs}")), "{collected:?}");
}

/// The merge brings the holder only the removal, so its own trash has the pin without the expiry. And it was down for longer than the
/// bridge waits for an absent peer.
#[test]
fn proc_a_holder_that_has_missed_the_expiry_of_a_pin_keeps_it_next_to_a_peer_of_the_reference() {
    let Some(programs) = programs() else { return };
    let _alone = ALONE.blocking_lock();
    let theirs = || program(&programs, "ipfs-cluster-service");
    let (first, _) = mixed_places(theirs());
    let mut addresses = vec![first.address.clone()];
    // So that ours are a majority without the holder.
    let places = [2, 3, 4, 5].map(|host| {
        let place = Place::new(&["--embedded"], &format!("127.0.0.{host}"));
        place.configure(&addresses, |file| {
            talkative(file);
            file["cluster"]["disable_repinning"] = true.into();
            file["consensus"]["crdt"]["history_retention"] = "8s".into();
        });
        addresses.push(place.address.clone());
        place
    });
    let _reference = Peer::start_by(theirs(), first.path(), &[], READY);
    let mut peers = places.each_ref().map(Place::start);
    peers.iter().for_each(|peer| can_choose(peer, 5));
    let [expired, removed] = ["expired", "removed"].map(|text| {
        let file = places[0].path().join(text);
        std::fs::write(&file, text).expect("written");
        let placed = ["--replication", "1", "--allocations", &places[0].id, "--cid-version", "1"];
        crate::embedded::add(&peers[0], &[&placed[..], &[&file.display().to_string()]].concat())
    });
    peers.iter().for_each(|peer| lists(peer, 2));
    assert!(peers[0].stop().success());
    assert_eq!(peers[1].ctl(&["pin", "set", "--expire-in", "2s", &expired]).code, 0);
    assert_eq!(peers[1].ctl(&["pin", "rm", "--no-status", &removed]).code, 0);
    let ends_at = Instant::now() + Duration::from_secs(10) + Expiring::GRACE;
    while !pinset(&peers[1]).is_empty() {
        look_again(ends_at, format_args!("the expiry"));
    }
    peers[0] = places[0].start();
    lists(&peers[0], 0);

    until(&peers[0], &["ipfs", "gc", "--local"], |collected| collected.contains(&removed));

    assert_eq!(crate::embedded::get(&peers[0], &format!("/ipfs/{expired}")), b"expired");
}

#[test]
fn proc_an_add_to_a_peer_of_the_reference_succeeds_only_if_that_pins_it() {
    let Some(programs) = programs() else { return };
    let _alone = ALONE.blocking_lock();
    let theirs = || program(&programs, "ipfs-cluster-service");
    let (first, [place, _]) = mixed_places(theirs());
    let _reference = Peer::start_by(theirs(), first.path(), &[], READY);
    let peer = place.start();
    can_choose(&peer, 2);
    let add = |text: &str| {
        let file = place.path().join(text);
        std::fs::write(&file, text).expect("written");
        peer.ctl(&["add", "-Q", "--replication", "1", "--allocations", &first.id, &file.display().to_string()])
    };

    let added = add("kept");
    assert!(first.kubo.world().recursive.contains(added.stdout.trim()), "{added:?}");

    first.kubo.world().refuse_pins = Some("not found".into());
    let refused = add("collected");
    assert!(refused.code != 0 && refused.stdout.contains("no member has pinned it"), "{refused:?}");
}

#[test]
fn proc_the_add_of_a_car_file_waits_for_a_peer_of_the_reference_unless_it_lacks_blocks() {
    let Some(programs) = programs() else { return };
    let _alone = ALONE.blocking_lock();
    let theirs = || program(&programs, "ipfs-cluster-service");
    let (first, [place, _]) = mixed_places(theirs());
    let _reference = Peer::start_by(theirs(), first.path(), &[], READY);
    let peer = place.start();
    can_choose(&peer, 2);
    first.kubo.world().refuse_pins = Some("not found".into());
    let add = |root: &dag::Block| {
        let file = place.path().join("upload.car");
        let car = [dag::car::header(&root.cid), dag::car::section(&root.cid, &root.data)].concat();
        std::fs::write(&file, car).expect("written");
        let file = file.display().to_string();
        peer.ctl(&["add", "-Q", "--format", "car", "--replication", "1", "--allocations", &first.id, &file])
    };
    let leaf = dag::shard::node(&[]);

    let partial = add(&dag::shard::node(&[leaf.cid]));
    assert_eq!(partial.code, 0, "{partial:?}");

    let complete = add(&leaf);
    assert!(complete.code != 0 && complete.stdout.contains("no member has pinned it"), "{complete:?}");
}

#[test]
fn proc_the_blocks_that_a_peer_of_the_reference_has_sent_wait_for_their_pin() {
    let Some(programs) = programs() else { return };
    let _alone = ALONE.blocking_lock();
    let theirs = || program(&programs, "ipfs-cluster-service");
    let (first, [place, _]) = mixed_places(theirs());
    first.configure(&[], |file| {
        file["consensus"]["crdt"]["batching"] = serde_json::json!({ "max_batch_size": 100, "max_batch_age": "4m" });
    });
    let reference = Peer::start_by(theirs(), first.path(), &[], READY);
    let mut peer = place.start();
    can_choose(&reference, 2);
    until(&peer, &["--enc", "json", "state"], |state| state.contains(&first.id));
    let file = first.path().join("upload");
    std::fs::write(&file, "its pin waits in a batch").expect("written");
    let added =
        reference.ctl(&["add", "-Q", "--replication", "1", "--allocations", &place.id, &file.display().to_string()]);
    assert_eq!(added.code, 0, "{added:?}");
    assert!(peer.stop().success());

    let peer = place.start();
    until(&peer, &["ipfs", "gc", "--local"], |said| said.contains("CIDs") && !said.contains("ERROR"));

    assert!(place.kubo.world().blocks.values().any(|block| block.windows(5).any(|word| word == b"waits")));
}

#[test]
fn proc_a_name_is_not_followed_at_a_peer_of_the_reference() {
    let Some(programs) = programs() else { return };
    let theirs = || program(&programs, "ipfs-cluster-service");
    let (first, _) = mixed_places(theirs());
    let reference = Peer::start_by(theirs(), first.path(), &[], READY);

    let refused = reference.ctl(&["pin", "add", "--follow", "/ipns/site.example"]);

    assert!(refused.code != 0 && refused.stderr.contains("does not support followed names"), "{refused:?}");
}
