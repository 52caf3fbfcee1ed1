//! Content outlives its machines: peers are drained, removed and stopped for good, over a slow network, while they have
//! the only copies. After that, everything can be read from a peer that is left.

use crate::crdt_cluster::{ALONE, can_choose, until};
use crate::machines::Machines;
use crate::peer::{CtlRun, DEADLINE, Peer, ctl};
use crate::place::Place;
use cluster_testkit::Chance;
use serde_json::{Value, json};
use std::io::{Read, Write};
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// The size of each file. With the network below, one needs a second or two.
const ITEM_BYTES: usize = 6 << 20;

/// Limits what the machine `$1` sends.
const LIMIT: &str = "ip netns exec $1 tc qdisc add dev eth root tbf rate 40mbit burst 256kb latency 100ms";

/// Peers with an IPFS node of their own, each on a machine with a slow network.
struct Cluster {
    /// How many files were added.
    items: AtomicU64,
    places: Vec<Place>,
    peers: Vec<Peer>,
}

/// A file that only one peer holds.
struct Item {
    cid: String,
    content: Vec<u8>,
}

fn quick(file: &mut Value, place: &Place) {
    file["cluster"]["monitor_ping_interval"] = json!("1s");
    file["cluster"]["repinning_delay"] = json!("0s");
    file["monitor"]["pubsubmon"]["check_interval"] = json!("1s");
    file["informer"]["disk"]["metric_ttl"] = json!("5s");
    let connectors = file["ipfs_connector"].as_object_mut().expect("a section");
    connectors.remove("ipfshttp");
    let gateway = format!("/unix{}", place.path().join("gateway.sock").display());
    connectors["embedded"]["gateway_multiaddress"] = json!(gateway);
}

impl Cluster {
    /// `None` if the system does not allow machines: the test is skipped.
    fn new(consensus: &str, count: u8, change: impl Fn(&mut Value)) -> Option<Self> {
        let machines = Machines::new().map(Arc::new)?;
        let mut places: Vec<Place> = Vec::new();
        for number in 1..=count {
            let (name, ip) = (format!("m{number}"), format!("10.0.0.{number}"));
            machines.add(&name, &ip);
            machines.run(LIMIT, &[&name]);
            places.push(Place::new(&["--embedded", "--consensus", consensus], &ip).on(&machines, &name));
        }
        let members: Vec<String> = places.iter().map(|place| place.id.clone()).collect();
        for (at, place) in places.iter().enumerate() {
            let others: Vec<String> =
                places.iter().map(|other| other.address.clone()).filter(|other| *other != place.address).collect();
            place.configure(&others, |file| {
                quick(file, place);
                change(file);
                file["cluster"]["peername"] = json!(format!("peer{}", at + 1));
                if consensus == "raft" {
                    file["consensus"]["raft"]["init_peerset"] = json!(members);
                }
            });
        }
        let peers = crate::raft_cluster::start_all(&places);
        peers.iter().for_each(|peer| can_choose(peer, usize::from(count)));
        Some(Self { items: AtomicU64::new(1), places, peers })
    }

    /// Adds a file whose only copy is at this peer.
    fn add_at(&self, at: usize) -> Item {
        let chance = Chance::new(self.items.fetch_add(1, Ordering::Relaxed));
        let content: Vec<u8> = (0..ITEM_BYTES / 8).flat_map(|_| chance.next().to_le_bytes()).collect();
        let file = self.places[at].path().join("item");
        std::fs::write(&file, &content).expect("written");
        let id = self.places[at].id.as_str();
        let path = file.display().to_string();
        let added = self.peers[at].ctl(&["add", "-Q", "--rmin", "1", "--rmax", "1", "--allocations", id, &path]);
        assert_eq!(added.code, 0, "{added:?}");
        let cid = added.stdout.trim().to_owned();
        until(&self.peers[at], &["status", &cid], |status| {
            status.contains(&format!("peer{}", at + 1)) && status.contains(": PINNED")
        });
        Item { cid, content }
    }

    /// Checks that the gateway of a peer serves all of a file.
    fn assert_served(&self, at: usize, item: &Item) {
        let socket = self.places[at].path().join("gateway.sock");
        let mut stream = UnixStream::connect(socket).expect("the gateway listens");
        stream.set_read_timeout(Some(DEADLINE)).expect("set");
        write!(stream, "GET /ipfs/{} HTTP/1.0\r\nHost: gateway\r\n\r\n", item.cid).expect("asked");
        let mut answer = Vec::new();
        stream.read_to_end(&mut answer).expect("answered");
        let end = answer.windows(4).position(|four| four == b"\r\n\r\n").expect("a head") + 4;
        assert!(answer[end..] == item.content, "{}", String::from_utf8_lossy(&answer[..end]));
    }
}

/// `peers rm X && poweroff` must be safe, also for two peers at the same time.
#[test]
fn proc_removed_peers_leave_after_others_have_their_content() {
    let _alone = ALONE.blocking_lock();
    for consensus in ["crdt", "raft"] {
        let Some(mut cluster) = Cluster::new(consensus, 4, |_| ()) else { return };
        let items = [cluster.add_at(1), cluster.add_at(2), cluster.add_at(2)];

        std::thread::scope(|scope| {
            for name in ["peer2", "peer3"] {
                let host = cluster.peers[0].api.as_str();
                scope.spawn(move || {
                    let removed = CtlRun::of(ctl().args(["--host", host, "peers", "rm", name]));
                    assert_eq!((removed.code, removed.stdout.as_str()), (0, ""), "{consensus}: {removed:?}");
                });
            }
        });
        // The machines are switched off at once.
        cluster.peers[1].kill();
        cluster.peers[2].kill();

        items.iter().for_each(|item| cluster.assert_served(0, item));
        let health = cluster.peers[0].ctl(&["health"]);
        assert!(!health.stdout.starts_with("critical"), "{consensus}: {health:?}");
    }
}

#[test]
fn proc_a_peer_that_leaves_when_it_stops_is_drained_first() {
    let _alone = ALONE.blocking_lock();
    for consensus in ["crdt", "raft"] {
        let leaves = |file: &mut Value| file["cluster"]["leave_on_shutdown"] = json!(true);
        let Some(mut cluster) = Cluster::new(consensus, 3, leaves) else { return };
        let item = cluster.add_at(1);

        assert!(cluster.peers[1].stop().success());

        cluster.assert_served(0, &item);
        // The others stay members, so that they are stopped quickly.
        cluster.peers.iter_mut().for_each(Peer::kill);
    }
}

/// One of the other peers dies during the drain, perhaps the one that was to take the content. The draining peer goes
/// on serving it, also after a restart, until another one has it.
#[test]
fn proc_a_drain_survives_the_death_of_another_peer_and_a_restart() {
    let _alone = ALONE.blocking_lock();
    for consensus in ["crdt", "raft"] {
        let Some(mut cluster) = Cluster::new(consensus, 4, |_| ()) else { return };
        let item = cluster.add_at(1);
        let told = cluster.peers[0].ctl(&["peers", "drain", "peer2"]);
        assert!(told.stdout.contains("Draining since"), "{consensus}: {told:?}");
        let pin = until(&cluster.peers[0], &["pin", "ls", &item.cid], |pin| !pin.contains(&cluster.places[1].id));

        let dying = if pin.contains(&cluster.places[3].id) { 3 } else { 2 };
        cluster.peers[dying].kill();
        cluster.peers[1].kill();
        cluster.peers[1] = cluster.places[1].start();

        let drained = |answer: &str| answer.contains("Drained");
        until(&cluster.peers[0], &["peers", "drain", "peer2", "--status"], drained);
        cluster.peers[1].kill();
        cluster.assert_served(0, &item);
    }
}
