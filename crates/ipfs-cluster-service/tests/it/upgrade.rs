//! A crdt cluster of an earlier version is upgraded peer by peer, while clients change pins at all peers. The test runs
//! if `IPFS_CLUSTER_TEST_EARLIER` contains the folder of that version's programs.

use crate::crdt_cluster::{ALONE, all_see};
use crate::peer::{Peer, READY, look_again};
use crate::pins::named;
use crate::place::Place;
use crate::reference::program;
use crate::replication::{eager, has_exactly, history_is, unpinned_at};
use cluster_client::Client;
use cluster_testkit::chance::numbered_cid;
use cluster_types::Cid;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

pub(crate) const PROGRAMS: &str = "IPFS_CLUSTER_TEST_EARLIER";

/// The clients, and what was acknowledged to them.
#[derive(Default)]
struct Load {
    /// Those of the running peers.
    clients: BTreeMap<usize, Client>,
    pins: BTreeMap<Cid, String>,
    rounds: u64,
}

impl Load {
    /// Adds a pin at one peer, and changes or removes an older one there, if that has arrived.
    async fn round(&mut self) {
        self.rounds += 1;
        let client = self.clients.values().nth(self.rounds as usize % self.clients.len()).expect("a running peer");
        let (new, old) = (numbered_cid(self.rounds), numbered_cid(self.rounds / 2));
        client.pin(&new, &named("new")).await.expect("pinned");
        self.pins.insert(new, "new".into());
        match self.rounds % 8 {
            0 | 2 if client.allocation(&old).await.is_err() => {}
            0 => drop((client.unpin(&old).await.expect("unpinned"), self.pins.remove(&old))),
            2 => drop((
                client.pin(&old, &named("changed")).await.expect("changed"),
                self.pins.insert(old, "changed".into()),
            )),
            _ => {}
        }
    }
}

/// Ends the load, also after a panic.
struct Ending<'a>(&'a AtomicBool);

impl Drop for Ending<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

#[test]
fn proc_a_crdt_cluster_is_upgraded_peer_by_peer_under_load() {
    let Some(programs) = std::env::var_os(PROGRAMS).map(PathBuf::from) else {
        return cluster_testkit::skip(format!("{PROGRAMS} does not name the folder of an earlier version's programs"));
    };
    let (_alone, earlier) = (ALONE.blocking_lock(), || program(&programs, "ipfs-cluster-service"));
    let places = [1, 2, 3].map(|number| Place::made_by(earlier(), &[], &format!("127.0.0.{number}")));
    for place in &places {
        place.configure(&places.each_ref().map(|place| place.address.clone()), |file| {
            eager(file);
            file["consensus"]["crdt"]["history_retention"] = "1h".into();
        });
    }
    let mut peers = places.each_ref().map(|place| Peer::start_by(earlier(), place.path(), &[], READY));
    all_see(&peers, 2);
    let load = Mutex::new(Load { clients: peers.iter().map(Peer::client).enumerate().collect(), ..Load::default() });
    let (load, has_ended) = (|| load.lock().expect("no client has failed"), AtomicBool::new(false));
    std::thread::scope(|scope| {
        let _ending = Ending(&has_ended);
        scope.spawn(|| {
            let runtime = tokio::runtime::Runtime::new().expect("a runtime");
            while !has_ended.load(Ordering::Relaxed) {
                runtime.block_on(load().round());
                std::thread::sleep(std::time::Duration::from_millis(10)); // The pace of the clients.
            }
        });
        history_is(&peers[0], |history| history.generation > 0);
        for at in 0..3 {
            // Each is stopped in whatever state its compaction is.
            load().clients.remove(&at);
            assert!(peers[at].stop().success());
            peers[at] = places[at].start();
            load().clients.insert(at, peers[at].client());
            let (begun, rounds) = (Instant::now(), load().rounds);
            while load().rounds < rounds + 200 {
                look_again(begun, format_args!("the clients make no progress"));
            }
            let paused = load();
            peers.iter().for_each(|peer| has_exactly(peer, &paused.pins));
        }
    });
    for (peer, place) in peers.iter().zip(&places) {
        has_exactly(peer, &load().pins);
        history_is(peer, |history| history.waits_for.is_empty());
        assert_eq!(unpinned_at(place).into_iter().find(|cid| load().pins.contains_key(cid)), None);
    }
}
