//! Raft for simulated peers, and its behavior on long links and failing disks.

use super::cluster::{Cluster, cid};
use super::peer::{Setup, name_of, setup};
use async_trait::async_trait;
use bytes::Bytes;
use cluster_component::component::{Leadership, Members as _, Pins as _};
use cluster_component::errors::NetError;
use cluster_raft::{Courier, RaftConfig, RpcCourier};
use cluster_testkit::disk::DiskFault;
use cluster_testkit::net::Faults;
use cluster_testkit::{Chance, Net};
use cluster_types::pin_change::PinChange;
use cluster_types::{GoDuration, PeerId, Pin, PinOptions};
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;

/// How the error of a peer begins that ends because it found no leader at its start.
pub(super) const NO_LEADER: &str = "timed out waiting for leader";

/// The default configuration, for a cluster that this many peers found.
pub(super) fn founded_by(count: usize) -> RaftConfig {
    RaftConfig { init_peerset: (0..count).map(|number| name_of(number).to_string()).collect(), ..RaftConfig::default() }
}

/// A configuration for random histories. Heartbeats are most of the work of a simulation, so most clusters send them
/// less often than by default. Half of the clusters make a snapshot every few entries.
pub(super) fn random_config(count: usize, chance: &Chance) -> RaftConfig {
    let mut config = founded_by(count);
    if !chance.one_in(32) {
        (config.heartbeat_timeout, config.election_timeout) = (GoDuration::from_secs(10), GoDuration::from_secs(10));
        config.wait_for_leader_timeout = GoDuration::from_secs(60);
    }
    if chance.one_in(2) {
        (config.snapshot_threshold, config.trailing_logs) = (4, 1);
    }
    config
}

/// Sends raft's messages as calls. Their answers can be late or lost, too.
pub(super) struct SimCourier {
    pub(super) calls: RpcCourier,
    pub(super) net: Net,
}

#[async_trait]
impl Courier for SimCourier {
    async fn ask(&self, peer: &PeerId, message: Bytes) -> Result<Bytes, NetError> {
        let answer = self.calls.ask(peer, message).await?;
        self.net.travel(*peer, self.calls.0.me()).await.map(|()| answer)
    }
}

fn three() -> Cluster {
    Cluster::of(3, &Setup { raft: Some(founded_by(3)), ..setup(-1, -1) })
}

fn leader(cluster: &Cluster, seen_by: usize) -> usize {
    let leadership = cluster.peers[seen_by].consensus().leadership();
    cluster.peers.iter().position(|peer| leadership == Leadership::Peer(peer.id)).expect("a leader")
}

fn set_round_trip(cluster: &Cluster, millis: u64) {
    cluster.net.set_faults(Faults { delay_min_ms: millis / 2, delay_max_ms: millis / 2, ..Faults::NONE });
}

#[test]
fn sim_raft_commits_reads_and_elects_over_a_round_trip_of_300_ms() {
    let mut cluster = three();
    set_round_trip(&cluster, 300);
    for number in 0..3 {
        // A commit waits for the one before it, which can be the size of the last pin.
        cluster.run(10);
        // It also waits for a heartbeat that is under way. At the same instant, the scheduler would choose their order.
        cluster.scheduler.run_for(Duration::from_millis(1));
        let (begun, consensus) = (cluster.scheduler.now(), cluster.peers[number].consensus());
        cluster.pin(number, number as u8);
        assert!(cluster.scheduler.now() - begun < Duration::from_millis(1_500));
        assert_eq!(cluster.ask(number, |_| async move { consensus.wait_for_sync().await }), Ok(()));
    }

    let first = leader(&cluster, 0);
    cluster.crash(first);

    cluster.pin((first + 1) % 3, 9);
}

#[test]
fn sim_raft_keeps_its_leader_while_answers_take_longer_than_an_election_timeout() {
    let cluster = three();
    let first = leader(&cluster, 0);
    for (item, round_trip) in [(1, 1_000), (2, 2_000), (3, 3_000)] {
        set_round_trip(&cluster, round_trip);
        cluster.pin(first, item);
        cluster.run(30);
    }

    assert_eq!(leader(&cluster, (first + 1) % 3), first);
}

#[test]
fn sim_raft_recovers_from_any_pause_of_a_long_link() {
    for pause_secs in [1, 3, 9, 11, 60] {
        let cluster = three();
        set_round_trip(&cluster, 2_000 * pause_secs);
        cluster.run(pause_secs);

        set_round_trip(&cluster, 300);

        cluster.run(5);
        (0..3).for_each(|number| drop(cluster.pin(number, number as u8)));
    }
}

#[test]
fn sim_a_raft_leader_whose_disk_fails_names_the_fault_serves_reads_and_continues_later() {
    for (fault, cause) in [(DiskFault::Full, "full"), (DiskFault::FailingSyncs, "input/output error")] {
        let mut cluster = three();
        let first = leader(&cluster, 0);
        cluster.pin(first, 1);
        cluster.change(first, |peer, ground| peer.set_disk(Some(fault), ground));

        let refused = cluster.ask(first, |c| async move { c.pin(Pin::new(cid(2), PinOptions::default())).await });
        assert!(refused.as_ref().is_err_and(|error| error.to_string().contains(cause)), "{refused:?}");
        cluster.pin((first + 1) % 3, 3);
        assert!(cluster.stored(first, 1).is_some());

        cluster.change(first, |peer, ground| peer.set_disk(None, ground));
        cluster.run(10);
        cluster.pin(first, 4);
        assert!(cluster.stored(first, 3).is_some());
        assert_eq!(cluster.peers[first].failure(), None);
    }
}

/// The leader stops waiting for its entry, and the others send their changes again.
#[test]
fn sim_no_acknowledged_change_is_lost_while_the_disk_of_the_leader_stalls() {
    for stall_secs in [8, 12, 25] {
        let mut cluster = three();
        let first = leader(&cluster, 0);
        cluster.pin(first, 1);
        let stall = DiskFault::Slow(Duration::from_secs(stall_secs));
        cluster.change(first, |peer, ground| peer.set_disk(Some(stall), ground));
        let acknowledged = Arc::new(Mutex::new(Vec::new()));
        for number in 0..12 {
            let peer = &cluster.peers[number % 3];
            let main = peer.cluster().expect("it runs");
            let acknowledged = Arc::clone(&acknowledged);
            let mut change = PinChange::default();
            change.metadata.insert(number.to_string(), Some("yes".into()));
            peer.serve(&cluster.scheduler, async move {
                let result = main.pin_set(cid(1), change).await;
                acknowledged.lock().extend(result.ok().map(|_| number.to_string()));
            });
            cluster.run(3);
        }
        cluster.change(first, |peer, ground| peer.set_disk(None, ground));
        cluster.run(120);

        let metadata = cluster.stored(first, 1).expect("pinned").options.metadata.unwrap_or_default();
        let acknowledged = acknowledged.lock();
        assert!(!acknowledged.is_empty() && acknowledged.iter().all(|key| metadata.contains_key(key)), "{metadata:?}");
    }
}

#[test]
fn sim_a_raft_member_that_does_not_know_a_newcomer_yet_is_not_removed_at_once_by_it() {
    let setup = Setup { raft: Some(founded_by(3)), ..setup(1, 1) };
    let mut cluster = Cluster::of(3, &setup);
    let first = leader(&cluster, 0);
    let (behind, holder) = ((first + 1) % 3, cluster.id((first + 1) % 3));
    cluster.pin_at(first, 1, holder);
    cluster.run(5);
    cluster.change(behind, |peer, ground| peer.set_disk(Some(DiskFault::Full), ground));
    cluster.pin(first, 2);
    cluster.add_peer(Setup { join: vec![cluster.id(first)], ..setup });
    cluster.run(20);

    cluster.ask(3, move |c| async move { c.peer_remove(holder).await }).expect_err("it cannot drain");

    assert!(cluster.members(first).contains(&holder));
}
