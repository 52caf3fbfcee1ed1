//! Clients of three raft peers, while each of the peers dies, or is halted until another one leads and then continues.
//! What the clients saw could have come from a single copy of the pinset. So nothing acknowledged is lost, and nothing
//! happens twice.

use crate::peer::Peer;
use crate::pins::{cid, named, value_of};
use crate::raft_cluster::{start_all, three};
use cluster_client::Client;
use cluster_testkit::Chance;
use cluster_testkit::history::{Event, Op, is_linearizable};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::watch;

/// Number of CIDs. There are few, so that clients share them.
const ITEMS: u8 = 4;

/// Requests of one client in one round.
const ORDERS: usize = 16;

/// Longer than a request takes that must wait for a new leader, even on a busy machine.
pub(crate) const ORDER_MAX: Duration = Duration::from_secs(30);

/// The fault begins after this many requests of all clients.
const FAULT_AFTER: usize = 9;

pub(crate) type History = Arc<Mutex<BTreeMap<u8, Vec<Event>>>>;

/// A client of one peer.
struct Writer {
    client: Client,
    chance: Chance,
    history: History,
    began: Instant,
    /// The next value to write. Each value is written only once.
    next: u64,
}

impl Writer {
    /// Sends requests until one has no answer. That change may have happened or not.
    async fn write(mut self, done: watch::Sender<usize>) {
        for _ in 0..ORDERS {
            let item = u8::try_from(self.chance.below(ITEMS.into())).expect("few");
            let asked = self.began.elapsed();
            let (op, order) = if self.chance.below(4) == 0 {
                (Op::Write(None), tokio::time::timeout(ORDER_MAX, self.client.unpin(&cid(item))).await)
            } else {
                self.next += 1;
                let name = named(&self.next.to_string());
                (Op::Write(Some(self.next)), tokio::time::timeout(ORDER_MAX, self.client.pin(&cid(item), &name)).await)
            };
            done.send_modify(|done| *done += 1);
            let known = match order {
                Ok(Ok(_)) => true,
                // According to this peer, there was nothing to remove, so nothing was changed.
                Ok(Err(error)) if error.code() == 404 => continue,
                _ => false,
            };
            let answered = known.then(|| self.began.elapsed());
            self.history.lock().entry(item).or_default().push(Event { op, asked, answered });
            if !known {
                return;
            }
        }
    }
}

/// Reads these CIDs at a peer, after a barrier: when the peer shows its own change, it shows all earlier changes too.
pub(crate) async fn read(peer: &Peer, history: &History, began: Instant, barrier: u8, items: Range<u8>) {
    let client = peer.client();
    let begun = Instant::now();
    // Each attempt uses a new name, because pinning the same again would not change anything.
    while let Err(error) = client.pin(&cid(barrier), &named(&format!("{:?}", begun.elapsed()))).await {
        assert!(begun.elapsed() < ORDER_MAX, "{error}");
    }
    for item in items {
        let asked = began.elapsed();
        let value = value_of(&client, &cid(item)).await.expect("an answer");
        let event = Event { op: Op::Read(value), asked, answered: Some(began.elapsed()) };
        history.lock().entry(item).or_default().push(event);
    }
}

/// Checks that what all clients saw could have come from a single copy of the pinset. Also checks that an impossible
/// event would be noticed.
pub(crate) fn check(history: &History) {
    let history = history.lock().clone();
    for (item, events) in &history {
        assert!(is_linearizable(events), "CID {item}: {events:?}");
        let mut lost = events.clone();
        lost.last_mut().expect("a read").op = Op::Read(Some(u64::MAX));
        assert!(!is_linearizable(&lost), "a value that was never written is detected");
    }
    let orders = history.values().flatten().filter(|event| matches!(event.op, Op::Write(_)));
    let unknown = orders.clone().filter(|event| event.answered.is_none()).count();
    println!("{} requests, of which {unknown} were not answered", orders.count());
}

#[tokio::test(flavor = "multi_thread")]
async fn proc_histories_of_clients_of_three_raft_peers_are_linearizable() {
    let places = three("raft");
    let mut peers = start_all(&places);
    let (began, history) = (Instant::now(), History::default());
    let chance = Chance::new(7);
    // Each peer has its turn, so that the leader is among them. The leader changes only when it is affected itself.
    for round in 0..6u8 {
        let (victim, halted) = (usize::from(round % 3), round >= 3);
        let (done, mut so_far) = watch::channel(0);
        let mut writers = Vec::new();
        for (at, peer) in peers.iter().enumerate() {
            let next = (u64::from(round) * 3 + at as u64) << 20;
            let chance = Chance::new(chance.next());
            let writer = Writer { client: peer.client(), chance, history: Arc::clone(&history), began, next };
            writers.push(tokio::spawn(writer.write(done.clone())));
        }
        so_far.wait_for(|done| *done >= FAULT_AFTER).await.expect("they write");
        if halted {
            peers[victim].signal("STOP");
        } else {
            peers[victim].kill();
        }
        let of_victim = writers.remove(victim);
        for writer in writers {
            writer.await.expect("no panic");
        }
        if halted {
            peers[victim].signal("CONT");
        }
        of_victim.await.expect("no panic");
        if !halted {
            peers[victim] = peers[victim].again();
        }
        for (at, peer) in peers.iter().enumerate() {
            read(peer, &history, began, 100 + round * 3 + u8::try_from(at).expect("three"), 0..ITEMS).await;
        }
    }
    check(&history);
    for peer in &mut peers {
        assert!(peer.stop().success());
    }
}
