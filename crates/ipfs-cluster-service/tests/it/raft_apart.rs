//! Three raft peers. The leader or another peer is cut off, or the leader is killed, while clients of all three write
//! and read. The others continue, and the one that is cut off acknowledges nothing. What the clients saw could have
//! come from a single copy of the pinset. So nothing acknowledged is lost, and nothing happens twice.

use crate::links::linked;
use crate::peer::{DEADLINE, Peer, look_again};
use crate::pins::{cid, named, value_of};
use crate::place::Place;
use crate::raft_cluster::start_all;
use crate::raft_histories::{History, ORDER_MAX, check, read};
use cluster_client::{Client, ClientError};
use cluster_testkit::Chance;
use cluster_testkit::history::{Event, Op};
use serde_json::{Value, json};
use std::time::Instant;
use tokio::sync::watch;
use tokio::task::JoinHandle;

/// Number of CIDs in a round. There are few, so that clients share them.
const ITEMS: u8 = 4;

/// Maximum number of requests of a client before the fault, and number of its requests after the fault has begun.
const ACTIONS: usize = 12;

/// The fault begins after this many requests of all clients, so that it interrupts some.
const FAULT_AFTER: usize = 20;

/// The number of the first barrier CID. Clients pin these only to read after it.
const BARRIERS: u8 = 100;

/// The fault of one of the three peers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fault {
    LeaderCutOff,
    FollowerCutOff,
    LeaderKilled,
}

/// A client of one peer.
struct Worker {
    client: Client,
    chance: Chance,
    history: History,
    began: Instant,
    /// The first CID of this round.
    first: u8,
    /// The CID that this client uses as a barrier before it reads.
    barrier: u8,
    /// The next value to write. Each value is written only once.
    next: u64,
    done: watch::Sender<usize>,
    fault_begun: watch::Receiver<bool>,
}

impl Worker {
    /// Writes and reads, until everything is done or there is no answer.
    async fn work(mut self) {
        for number in 0..2 * ACTIONS {
            if number == ACTIONS {
                self.fault_begun.wait_for(|begun| *begun).await.expect("it comes");
            }
            let answered = self.act().await;
            self.done.send_modify(|done| *done += 1);
            if !answered {
                return;
            }
        }
    }

    /// Does one thing. Returns whether there was an answer. Without one, a change may have happened or not.
    async fn act(&mut self) -> bool {
        let item = self.first + u8::try_from(self.chance.below(ITEMS.into())).expect("few");
        let asked = self.began.elapsed();
        self.next += 1;
        let (op, answered) = match self.chance.below(8) {
            0 => match in_time(self.client.unpin(&cid(item))).await {
                // According to this peer, there was nothing to remove, so nothing was changed.
                Some(Err(error)) if error.code() == 404 => return true,
                other => (Op::Write(None), matches!(other, Some(Ok(_)))),
            },
            1..5 => {
                let pinned = in_time(self.client.pin(&cid(item), &named(&self.next.to_string()))).await;
                (Op::Write(Some(self.next)), matches!(pinned, Some(Ok(_))))
            }
            _ => {
                // When a peer shows its own change, it shows all earlier changes too.
                let ordered = in_time(self.client.pin(&cid(self.barrier), &named(&self.next.to_string()))).await;
                let (true, Ok(value)) = (matches!(ordered, Some(Ok(_))), value_of(&self.client, &cid(item)).await)
                else {
                    return false;
                };
                (Op::Read(value), true)
            }
        };
        let event = Event { op, asked, answered: answered.then(|| self.began.elapsed()) };
        self.history.lock().entry(item).or_default().push(event);
        answered
    }
}

async fn in_time<T>(order: impl Future<Output = Result<T, ClientError>>) -> Option<Result<T, ClientError>> {
    tokio::time::timeout(ORDER_MAX, order).await.ok()
}

/// Configures short timeouts between members.
fn impatient(file: &mut Value, members: &[String]) {
    let raft = &mut file["consensus"]["raft"];
    raft["init_peerset"] = json!(members);
    raft["wait_for_leader_timeout"] = json!("3s");
    raft["network_timeout"] = json!("2s");
}

/// Returns the leader, when all peers agree on it.
fn leader(places: &[Place], peers: &[Peer]) -> usize {
    let begun = Instant::now();
    loop {
        let said = peers.iter().map(|peer| peer.last_said(|line| line.contains("raft has")));
        let said: Vec<Value> = said.map(|line| fields(&line.unwrap_or_default())).collect();
        let leads = |place: &Place| said.iter().all(|fields| fields["leader"] == json!(place.id));
        if let Some(leader) = places.iter().position(leads) {
            return leader;
        }
        look_again(begun, format_args!("they do not agree on a leader: {said:?}"));
    }
}

/// The fields after the text of a log line.
fn fields(line: &str) -> Value {
    line.rsplit('\t').next().and_then(|fields| serde_json::from_str(fields).ok()).unwrap_or_default()
}

#[tokio::test(flavor = "multi_thread")]
async fn proc_histories_of_clients_of_partitioned_raft_peers_are_linearizable() {
    let Some((places, links)) = linked(3, &["--consensus", "raft"], impatient) else { return };
    let mut peers = start_all(&places);
    let (began, history) = (Instant::now(), History::default());
    for (round, fault) in (0u8..).zip([Fault::LeaderCutOff, Fault::FollowerCutOff, Fault::LeaderKilled]) {
        let leader = leader(&places, &peers);
        let victim = if fault == Fault::FollowerCutOff { (leader + 1) % 3 } else { leader };
        let others: Vec<usize> = (0..3).filter(|at| *at != victim).collect();
        let (done, mut so_far) = watch::channel(0);
        let (begin, fault_begun) = watch::channel(false);
        let mut workers: Vec<JoinHandle<()>> = Vec::new();
        for (at, peer) in (0u8..).zip(&peers) {
            let worker = Worker {
                client: peer.client(),
                chance: Chance::new(u64::from(round * 3 + at)),
                history: History::clone(&history),
                began,
                first: round * ITEMS,
                barrier: BARRIERS + at,
                next: u64::from(round * 3 + at) << 20,
                done: done.clone(),
                fault_begun: fault_begun.clone(),
            };
            workers.push(tokio::spawn(worker.work()));
        }
        so_far.wait_for(|done| *done >= FAULT_AFTER).await.expect("they work");

        match fault {
            Fault::LeaderKilled => peers[victim].kill(),
            _ => links.cut(victim, &others),
        }
        let fault_at = began.elapsed();
        begin.send_replace(true);
        if fault != Fault::LeaderKilled {
            refuses(&peers[victim], &history, began, round * ITEMS, u64::from(round) << 40).await;
        }
        let of_victim = workers.remove(victim);
        for worker in workers {
            worker.await.expect("no panic");
        }
        let acknowledged = |event: &&Event| event.asked > fault_at && event.answered.is_some();
        let meanwhile = history.lock().values().flatten().filter(acknowledged).count();
        // On a busy machine, all clients may have given up before the others had elected a leader. It must be elected
        // anyway.
        let late = Instant::now();
        while meanwhile == 0 && peers[others[0]].ctl(&["pin", "ls"]).code != 0 {
            assert!(late.elapsed() < DEADLINE, "{fault:?}: two of three go on");
        }

        match fault {
            Fault::LeaderKilled => peers[victim] = places[victim].start(),
            _ => links.mend(),
        }
        of_victim.await.expect("no panic");
        println!("{fault:?}: {meanwhile} answers meanwhile, over after {:?}", began.elapsed() - fault_at);
        for (at, peer) in (0u8..).zip(&peers) {
            read(peer, &history, began, BARRIERS + at, round * ITEMS..(round + 1) * ITEMS).await;
        }
    }
    // The CIDs of the first rounds are still there after the later faults.
    read(&peers[0], &history, began, BARRIERS, 0..3 * ITEMS).await;
    check(&history);
    for peer in &mut peers {
        assert!(peer.stop().success());
    }
}

/// Checks that a peer without a majority returns an error, and acknowledges nothing. The change may still happen later.
async fn refuses(peer: &Peer, history: &History, began: Instant, item: u8, value: u64) {
    let asked = began.elapsed();
    let order = peer.client().pin(&cid(item), &named(&value.to_string())).await;
    let error = order.expect_err("nobody can have confirmed it").to_string();
    assert!(began.elapsed() - asked < ORDER_MAX, "it took {:?}", began.elapsed() - asked);
    let named =
        ["no majority of the members", "timed out waiting for leader", "did not answer in time", "context deadline"];
    assert!(named.iter().any(|text| error.contains(text)), "{error}");
    let event = Event { op: Op::Write(Some(value)), asked, answered: None };
    history.lock().entry(item).or_default().push(event);
}
