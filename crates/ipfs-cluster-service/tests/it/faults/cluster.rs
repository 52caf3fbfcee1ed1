//! The processes, the faults that are applied to them, and their state as seen from outside.

use super::plan::{Fault, Plan};
use crate::links::{Delay, Links, linked};
use crate::peer::Peer;
use crate::place::Place;
use crate::raft_cluster::start_all;
use cluster_client::{Client, ClientError};
use cluster_testkit::disk::{Disk, DiskFault};
use cluster_types::{Cid, Pin};
use futures::TryStreamExt;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::{Duration, Instant};

/// After the faults, all peers must have the same pinset within this time, and their daemons must match it, even on a
/// busy machine.
const AGREE_MAX: Duration = Duration::from_secs(120);

/// Maximum memory that a peer can use. With some hundred pins, it needs a tenth of this.
const MEMORY_MAX: u64 = 1 << 30;

/// Lines of each peer's log that are shown if something is wrong.
const LAST_WORDS: usize = 150;

/// The time between two checks of all peers.
const LOOK_AGAIN: Duration = Duration::from_millis(50);

/// Statuses of pins that are still being processed, or are not as they should be.
const UNSETTLED: &str = "error,queued,pinning,unpinning,unexpectedly_unpinned";

/// Peers whose connections can be cut. Their daemons have no faults.
pub(super) struct Cluster {
    places: Vec<Place>,
    links: Links,
    delays: Vec<Delay>,
    peers: Vec<Peer>,
    /// The latest log lines of each peer.
    said: Vec<VecDeque<String>>,
    leader: Option<usize>,
    panicked: Option<String>,
}

impl Cluster {
    /// `None`: the system does not allow the faults.
    pub(super) fn start(consensus: &str, count: usize) -> Option<Self> {
        let (mut places, links) =
            linked(count, &["--consensus", consensus], |file, members| impatient(file, consensus, members))?;
        for place in &mut places {
            place.disk = Some(Disk::build()?);
        }
        let peers = start_all(&places);
        let said = vec![VecDeque::new(); count];
        Some(Self { places, links, delays: Vec::new(), peers, said, leader: None, panicked: None })
    }

    /// Returns a client for each peer. Addresses do not change.
    pub(super) fn clients(&self) -> Vec<Client> {
        self.peers.iter().map(Peer::client).collect()
    }

    /// The leader, according to the logs.
    pub(super) fn leader(&mut self) -> Option<usize> {
        self.listen();
        self.leader
    }

    /// Reads the new log lines of all peers.
    fn listen(&mut self) {
        for (at, peer) in self.peers.iter().enumerate() {
            for line in peer.said_since() {
                let names = |place: &Place| line.contains("raft has a leader") && line.contains(&place.id);
                self.leader = self.places.iter().position(names).or(self.leader);
                if line.contains("panicked") {
                    self.panicked.get_or_insert_with(|| format!("peer{}: {line}", at + 1));
                }
                self.said[at].push_back(line);
                if self.said[at].len() > LAST_WORDS {
                    self.said[at].pop_front();
                }
            }
        }
    }

    /// Prints the latest log lines of all peers.
    pub(super) fn report_final_error(&mut self) {
        self.listen();
        for (at, lines) in self.said.iter().enumerate() {
            lines.iter().for_each(|line| eprintln!("peer{}: {line}", at + 1));
        }
    }

    pub(super) fn begin(&mut self, plan: &Plan) {
        // Log lines that have not been read are lost with the process.
        self.listen();
        for (at, fault) in &plan.faults {
            match fault {
                Fault::Killed => self.peers[*at].kill(),
                Fault::Halted => self.peers[*at].signal("STOP"),
                Fault::CutOff | Fault::Parted => self.links.cut(*at, &plan.cut_from(*at, *fault)),
                Fault::Muted => self.links.mute(*at, &plan.cut_from(*at, *fault)),
                Fault::Slowed => self.links.slow(*at),
                Fault::Delayed => self.delays.extend(self.links.delay(*at, Duration::from_millis(300))),
                Fault::FailingDisk => self.set_disk(*at, Some(DiskFault::FailingSyncs)),
                Fault::FullDisk => self.set_disk(*at, Some(DiskFault::Full)),
                Fault::SlowDisk => self.set_disk(*at, Some(DiskFault::Slow(Duration::from_secs(1)))),
            }
        }
    }

    fn set_disk(&self, at: usize, fault: Option<DiskFault>) {
        self.places[at].disk.iter().for_each(|disk| disk.set(fault));
    }

    /// Ends all faults, and starts killed peers again.
    pub(super) fn end(&mut self, plan: &Plan) {
        self.links.mend();
        self.delays.clear();
        (0..self.places.len()).for_each(|at| self.set_disk(at, None));
        plan.victims(Fault::Halted).for_each(|at| self.peers[at].signal("CONT"));
        self.listen();
        // They are started at the same time: if all peers were killed, none is ready until most of them run.
        let again = start_all(plan.victims(Fault::Killed).map(|at| &self.places[at]));
        for (at, peer) in plan.victims(Fault::Killed).zip(again) {
            self.peers[at] = peer;
        }
    }

    /// Checks that no process has ended by itself or panicked, and that none uses too much memory.
    pub(super) fn is_alive(&mut self) -> Result<(), String> {
        self.listen();
        for (at, peer) in self.peers.iter_mut().enumerate() {
            if let Some(status) = peer.ended() {
                return Err(format!("peer{} ended by itself: {status}", at + 1));
            }
        }
        let memory = self.memory_peak();
        if memory > MEMORY_MAX {
            return Err(format!("a peer takes {} MiB of memory", memory >> 20));
        }
        self.panicked.clone().map_or(Ok(()), Err)
    }

    /// The most memory that a peer has used since its start, in bytes.
    pub(super) fn memory_peak(&self) -> u64 {
        self.peers.iter().filter_map(Peer::memory_peak).max().unwrap_or(0)
    }

    /// Waits until all peers have the same pinset. Returns how long that took.
    pub(super) async fn agrees(&self) -> Result<Duration, String> {
        let (begun, clients) = (Instant::now(), self.clients());
        loop {
            let mut digests = Vec::new();
            for client in &clients {
                let digest = tokio::time::timeout(AGREE_MAX, client.state_digest()).await;
                digests.push(digest.map_err(|_| "no answer".to_owned()).and_then(|digest| digest.map_err(text)));
            }
            if digests[0].is_ok() && digests.iter().all(|digest| *digest == digests[0]) {
                return Ok(begun.elapsed());
            }
            if begun.elapsed() > AGREE_MAX {
                return Err(format!("the peers do not agree after {AGREE_MAX:?}: {}", self.differences().await?));
            }
            tokio::time::sleep(LOOK_AGAIN).await;
        }
    }

    /// Compares each peer's pinset with that of the first peer, in both directions.
    async fn differences(&self) -> Result<String, String> {
        let pinsets = self.pinsets().await?;
        let differences = pinsets.iter().enumerate().map(|(at, pinset)| {
            let differs = |one: &BTreeMap<Cid, Pin>, other: &BTreeMap<Cid, Pin>| {
                let pins = one.iter().filter(|(cid, pin)| other.get(cid) != Some(*pin));
                pins.map(|(_, pin)| format!("{pin:?}")).collect::<Vec<_>>()
            };
            let (has, lacks) = (differs(pinset, &pinsets[0]), differs(&pinsets[0], pinset));
            format!("\npeer{}: {} pins; has {has:#?}; lacks {lacks:#?}", at + 1, pinset.len())
        });
        Ok(differences.collect())
    }

    /// Returns the pinset of each peer.
    pub(super) async fn pinsets(&self) -> Result<Vec<BTreeMap<Cid, Pin>>, String> {
        let mut pinsets = Vec::new();
        for client in self.clients() {
            let pins: Vec<Pin> = client.allocations("").await.map_err(text)?.try_collect().await.map_err(text)?;
            pinsets.push(pins.into_iter().map(|pin| (pin.cid, pin)).collect());
        }
        Ok(pinsets)
    }

    /// Waits until each daemon has pinned exactly what is allocated to its peer, and every peer reports this for all
    /// peers.
    pub(super) async fn daemons_hold_what_they_should(&self) -> Result<(), String> {
        let begun = Instant::now();
        loop {
            let wrong = match self.wrong_daemon().await? {
                Some(wrong) => Some(wrong),
                None => self.unsettled().await?,
            };
            let Some(wrong) = wrong else { return Ok(()) };
            if begun.elapsed() > AGREE_MAX {
                return Err(format!("{wrong}, after {AGREE_MAX:?}"));
            }
            tokio::time::sleep(LOOK_AGAIN).await;
        }
    }

    async fn wrong_daemon(&self) -> Result<Option<String>, String> {
        let pinsets = self.pinsets().await?;
        Ok(self.places.iter().zip(&pinsets).find_map(|(place, pinset)| {
            let is_here = |pin: &&Pin| {
                pin.allocations.is_empty() || pin.allocations.iter().any(|peer| peer.to_string() == place.id)
            };
            let wanted: BTreeSet<String> = pinset.values().filter(is_here).map(|pin| pin.cid.to_string()).collect();
            let held = place.kubo.world().recursive.clone();
            let (lacks, more) = (wanted.difference(&held).next(), held.difference(&wanted).next());
            let told = || format!("the daemon of {} lacks {lacks:?}, and has unexpected pins {more:?}", place.id);
            (lacks.is_some() || more.is_some()).then(told)
        }))
    }

    async fn unsettled(&self) -> Result<Option<String>, String> {
        for client in self.clients() {
            let list = client.status_all(UNSETTLED, &[], false).await.map_err(text)?;
            let unsettled: Vec<_> = match list.try_collect().await {
                Ok(unsettled) => unsettled,
                // Peers that have just reconnected may not answer each other yet.
                Err(error) => return Ok(Some(error.to_string())),
            };
            if let Some(first) = unsettled.first() {
                return Ok(Some(format!("{} pins are not settled, the first is {first:?}", unsettled.len())));
            }
        }
        Ok(None)
    }

    /// Stops all peers properly.
    pub(super) fn stop(&mut self) {
        for peer in &mut self.peers {
            assert!(peer.stop().success());
        }
        self.listen();
        assert_eq!(self.panicked, None);
    }
}

fn text(error: ClientError) -> String {
    error.to_string()
}

/// Configures short timeouts between peers, and frequent comparisons.
fn impatient(file: &mut Value, consensus: &str, members: &[String]) {
    let section = &mut file["consensus"][consensus];
    if consensus == "raft" {
        section["init_peerset"] = json!(members);
        section["network_timeout"] = json!("2s");
        // On a busy machine, messages can be delayed by more than the default of one second. Then all peers become
        // candidates, and nobody is elected.
        section["heartbeat_timeout"] = json!("3s");
        section["election_timeout"] = json!("3s");
        // In this way, snapshots are created, sent and installed too.
        section["snapshot_threshold"] = json!(200);
        section["trailing_logs"] = json!(20);
    } else {
        section["trusted_peers"] = json!(["*"]);
        section["rebroadcast_interval"] = json!("5s");
    }
    file["cluster"]["monitor_ping_interval"] = json!("2s");
    file["cluster"]["state_sync_interval"] = json!("10s");
    file["cluster"]["pin_recover_interval"] = json!("10s");
    file["informer"]["disk"]["metric_ttl"] = json!("10s");
}
