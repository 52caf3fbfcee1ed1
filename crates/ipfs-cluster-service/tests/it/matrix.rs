//! What every cluster must do, whatever its components: peers join, pin content that was added at another peer, and
//! replace a peer that dies. A peer that joins late, or was away, gets everything that it missed. Every combination
//! of consensus, tracker and connector is tested. Each allocator is in one of them.

use crate::crdt_cluster::{ALONE, all_see, can_choose, holders, lists, until};
use crate::peer::Peer;
use crate::place::Place;
use serde_json::{Value, json};

/// The components of the peers.
#[derive(Debug, Clone, Copy)]
struct Made {
    consensus: &'static str,
    tracker: &'static str,
    /// Whether each peer has an embedded IPFS node instead of a daemon.
    embedded: bool,
}

const fn made(consensus: &'static str, tracker: &'static str, embedded: bool) -> Made {
    Made { consensus, tracker, embedded }
}

impl Made {
    /// Creates the folders of three peers. Each knows those before it.
    fn places(self) -> Vec<Place> {
        let mut args = vec!["--consensus", self.consensus];
        args.extend(self.embedded.then_some("--embedded"));
        let mut places: Vec<Place> = Vec::new();
        for number in 1..=3 {
            let place = Place::new(&args, &format!("127.0.0.{number}"));
            let others: Vec<String> = places.iter().map(|place| place.address.clone()).collect();
            place.configure(&others, |file| {
                self.set(file);
                file["cluster"]["peername"] = json!(format!("peer{number}"));
            });
            places.push(place);
        }
        places
    }

    /// Notices quickly that a peer is gone, but is patient with peers on a busy machine.
    fn set(self, file: &mut Value) {
        file["cluster"]["repinning_delay"] = json!("0s");
        file["cluster"]["monitor_ping_interval"] = json!("1s");
        file["monitor"]["pubsubmon"]["check_interval"] = json!("1s");
        file["informer"]["disk"]["metric_ttl"] = json!("10s");
        file["pin_tracker"] = json!({ self.tracker: {} });
        if self.tracker == "maptracker" {
            let allocator = if self.embedded { "descendalloc" } else { "ascendalloc" };
            file["allocator"] = json!({ allocator: {} });
        }
        match self.consensus {
            "crdt" => {
                file["consensus"]["crdt"]["trusted_peers"] = json!(["*"]);
                file["consensus"]["crdt"]["rebroadcast_interval"] = json!("2s");
            }
            // The tracker in memory is combined with the state in memory.
            _ if self.tracker == "maptracker" => file["state"] = json!({ "mapstate": {} }),
            _ => {}
        }
    }

    /// Starts a peer for the first time.
    fn start(self, places: &[Place], at: usize) -> Peer {
        match self.consensus {
            "raft" if at > 0 => Peer::start_with(places[at].path(), &["--bootstrap", &places[0].address]),
            _ => Peer::start(places[at].path()),
        }
    }

    fn run(self) {
        let _alone = ALONE.blocking_lock();
        let places = self.places();
        let mut peers: Vec<Peer> = (0..2).map(|at| self.start(&places, at)).collect();
        all_see(&peers, 1);
        let early: Vec<String> = (0..6).map(|number| add(&peers[number % 2], number, &[])).collect();
        peers.iter().for_each(|peer| lists(peer, 6));
        assert_eq!(peers[1].ctl(&["pin", "rm", &early[0]]).code, 0);
        peers.iter().for_each(|peer| lists(peer, 5));

        // A peer that joins late gets everything, including the content.
        peers.push(self.start(&places, 2));
        all_see(&peers, 2);
        lists(&peers[2], 5);
        until(&peers[2], &["status", &early[5]], |answer| holders(answer).len() == 3);
        if !self.embedded {
            assert!(places[2].kubo.world().recursive.contains(&early[5]), "{self:?}");
        }

        // A file is pinned by two of three peers. When one of them dies, the third takes its place.
        can_choose(&peers[0], 3);
        let two = add(&peers[0], 100, &["--rmin", "2", "--rmax", "2"]);
        let status = until(&peers[0], &["status", &two], |answer| holders(answer).len() == 2);
        let dies = holders(&status).into_iter().find(|name| *name != "peer1").expect("another").to_owned();
        let number = usize::from(dies.as_bytes()[4] - b'1');
        peers[number].kill();
        until(&peers[0], &["status", &two], |answer| {
            holders(answer).len() == 2 && !holders(answer).contains(&dies.as_str())
        });

        // When it is back, it receives the changes that it missed.
        let meanwhile = add(&peers[0], 101, &[]);
        peers[number] = peers[number].again();
        all_see(&peers, 2);
        peers.iter().for_each(|peer| lists(peer, 7));
        until(&peers[number], &["status", &meanwhile], |answer| holders(answer).contains(&dies.as_str()));
        for peer in &mut peers {
            assert!(peer.stop().success(), "{self:?}");
        }
    }
}

/// Adds a file with unique content, and returns its CID.
fn add(peer: &Peer, number: usize, args: &[&str]) -> String {
    let folder = tempfile::tempdir().expect("a folder");
    let file = folder.path().join("file");
    std::fs::write(&file, format!("file {number}\n").repeat(1_000)).expect("written");
    let run = peer.ctl(&[&["add", "-Q"], args, &[file.to_str().expect("a path")]].concat());
    assert_eq!(run.code, 0, "{run:?}");
    run.stdout.trim().to_owned()
}

// These tests cover every pair of components.

#[test]
fn proc_matrix_crdt_stateless_ipfshttp() {
    made("crdt", "stateless", false).run();
}

#[test]
fn proc_matrix_crdt_maptracker_embedded() {
    made("crdt", "maptracker", true).run();
}

#[test]
fn proc_matrix_raft_stateless_embedded() {
    made("raft", "stateless", true).run();
}

#[test]
fn proc_matrix_raft_maptracker_ipfshttp() {
    made("raft", "maptracker", false).run();
}

#[test]
fn proc_matrix_crdt_stateless_embedded() {
    made("crdt", "stateless", true).run();
}

#[test]
fn proc_matrix_crdt_maptracker_ipfshttp() {
    made("crdt", "maptracker", false).run();
}

#[test]
fn proc_matrix_raft_stateless_ipfshttp() {
    made("raft", "stateless", false).run();
}

#[test]
fn proc_matrix_raft_maptracker_embedded() {
    made("raft", "maptracker", true).run();
}
