//! The clients. Some pin and unpin their own CIDs. With raft, others share a few CIDs, which they also read.

use super::figures::Pause;
use super::items::{FIRST, Items};
use super::ledger::Ledger;
use crate::crash::cid;
use crate::peer::DEADLINE;
use crate::pins::{named, value_of};
use cluster_client::{Client, ClientError};
use cluster_testkit::Chance;
use cluster_testkit::history::{Event, Op};
use cluster_types::{Cid, Pin, PinOptions};
use parking_lot::{Mutex, MutexGuard};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::watch;
use tokio::task::JoinHandle;

/// Longer than a peer needs to answer that it cannot do something.
const ORDER_MAX: Duration = Duration::from_secs(10);

/// If the answer to a barrier took longer than this, the peer may not show the change yet: raft acknowledges a change
/// when it is confirmed, but waits for it to become visible only for `network_timeout`.
const BARRIER_MAX: Duration = Duration::from_secs(1);

/// The pause between two requests of a client. This is not a load test.
const THINKS: Duration = Duration::from_millis(50);

/// A client unpins the first of its own CIDs when it has this many.
const OWN_MAX: usize = 40;

/// CIDs that clients pin only as barriers: before a read, to know that the peer has all earlier changes. Each client
/// has its own, with its number added.
const BARRIERS: u64 = FIRST << 1;

/// The state that all clients share.
struct Shared {
    clients: Vec<Client>,
    chance: Chance,
    began: Instant,
    ledger: Mutex<Ledger>,
    items: Mutex<Items>,
    /// The next value to write. Each value is written only once.
    next: Mutex<u64>,
}

fn lock<T>(of: &Mutex<T>) -> MutexGuard<'_, T> {
    of.lock()
}

/// The result of a request.
#[derive(Clone, Copy, PartialEq, Eq)]
enum End {
    Done,
    /// According to this peer, there was nothing to do.
    Nothing,
    /// Unknown: the change may have happened or not.
    Unknown,
}

async fn end_of<T>(order: impl Future<Output = Result<T, ClientError>>) -> End {
    match tokio::time::timeout(ORDER_MAX, order).await {
        Ok(Ok(_)) => End::Done,
        Ok(Err(error)) if error.code() == 404 => End::Nothing,
        _ => End::Unknown,
    }
}

/// All clients of a run.
pub(super) struct Crowd {
    is_raft: bool,
    shared: Arc<Shared>,
}

impl Crowd {
    pub(super) fn new(consensus: &str, clients: Vec<Client>, seed: u64) -> Self {
        let (ledger, items, next) = (Mutex::default(), Mutex::new(Items::new()), Mutex::new(1));
        let shared = Shared { clients, chance: Chance::new(seed), began: Instant::now(), ledger, items, next };
        Self { is_raft: consensus == "raft", shared: Arc::new(shared) }
    }

    pub(super) fn is_raft(&self) -> bool {
        self.is_raft
    }

    /// Starts the clients, which work until the handle stops them. At each peer, there is one with its own
    /// CIDs, and one that shares CIDs with others.
    pub(super) fn work(&self) -> Working {
        let (stop, stopped) = watch::channel(false);
        let told = watch::channel(Acknowledged { last: Instant::now(), pause: Pause::default() }).0;
        let mut tasks = Vec::new();
        for at in 0..self.shared.clients.len() {
            let worker =
                || Worker { at, shared: Arc::clone(&self.shared), stopped: stopped.clone(), told: told.clone() };
            tasks.push(tokio::spawn(worker().own_pins()));
            if self.is_raft {
                tasks.push(tokio::spawn(worker().shared_pins()));
            }
        }
        Working { stop, told, tasks }
    }

    /// Checks that every peer has exactly the right CIDs, and with raft, that what clients saw could have come from a
    /// single copy.
    pub(super) async fn check(&self, pinsets: &[BTreeMap<Cid, Pin>]) -> Result<(), String> {
        for (peer, pinset) in pinsets.iter().enumerate() {
            let there: BTreeSet<u64> = pinset.keys().filter_map(number_of).filter(|number| *number < FIRST).collect();
            let mut ledger = lock(&self.shared.ledger);
            let objections = ledger.objections(&there);
            if !objections.is_empty() {
                return Err(format!("peer{}: {}", peer + 1, objections.join(", ")));
            }
            if let Some(item) = ledger.any_pinned() {
                let without = there.iter().copied().filter(|other| *other != item).collect();
                assert_eq!(ledger.objections(&without).len(), 1, "a lost pin is detected");
            }
            ledger.learn(&there);
        }
        if self.is_raft {
            self.read_everywhere().await?;
            lock(&self.shared.items).check()?;
        }
        Ok(())
    }

    /// Reads all CIDs at all peers, after a barrier at each.
    async fn read_everywhere(&self) -> Result<(), String> {
        let known = lock(&self.shared.items).known();
        for (at, client) in self.shared.clients.iter().enumerate() {
            self.shared.barrier(client, at).await.map_err(|error| format!("peer{} is not in sync: {error}", at + 1))?;
            for item in &known {
                let asked = self.shared.began.elapsed();
                let read = value_of(client, &cid(*item)).await;
                let value = read.map_err(|error| format!("peer{} cannot be read: {error}", at + 1))?;
                self.shared.note(*item, Op::Read(value), asked, true);
            }
        }
        Ok(())
    }

    /// Unpins CIDs that no client uses any more, so that the pinset stays small.
    pub(super) async fn forget_what_is_over(&self) {
        let left = lock(&self.shared.items).take_left();
        for item in left {
            let _stays_pinned = self.shared.clients[0].unpin(&cid(item)).await;
        }
    }
}

/// What has happened in a round so far.
struct Acknowledged {
    /// The time of the last acknowledged change.
    last: Instant,
    pause: Pause,
}

/// Clients that are working.
pub(super) struct Working {
    stop: watch::Sender<bool>,
    told: watch::Sender<Acknowledged>,
    tasks: Vec<JoinHandle<()>>,
}

impl Working {
    /// Stops the clients after their current request.
    pub(super) async fn end(self) -> Pause {
        self.stop.send_replace(true);
        for task in self.tasks {
            task.await.expect("no panic");
        }
        self.told.borrow().pause.clone()
    }
}

/// Waits until another change is acknowledged.
pub(super) async fn has_answered(working: &Working, within: Duration) -> Result<(), String> {
    let mut told = working.told.subscribe();
    let before = told.borrow().pause.acknowledged;
    let answered = tokio::time::timeout(within, told.wait_for(|told| told.pause.acknowledged > before)).await;
    answered.map(|_| ()).map_err(|_| format!("nothing was acknowledged within {within:?}"))
}

impl Shared {
    fn value(&self) -> u64 {
        let mut next = lock(&self.next);
        *next += 1;
        *next
    }

    fn note(&self, item: u64, op: Op, asked: Duration, answered: bool) {
        let answered = answered.then(|| self.began.elapsed());
        lock(&self.items).note(item, Event { op, asked, answered });
    }

    /// Waits until this peer has all earlier changes. It pins a CID for that: when the peer shows it, it shows
    /// everything before it too.
    async fn barrier(&self, client: &Client, at: usize) -> Result<(), ClientError> {
        let begun = Instant::now();
        loop {
            // Each attempt uses a new name, because pinning the same again would not change anything.
            let (asked, name) = (Instant::now(), self.value().to_string());
            let ordered = client.pin(&cid(BARRIERS + at as u64), &named(&name)).await;
            match ordered {
                Ok(_) if asked.elapsed() < BARRIER_MAX => return Ok(()),
                Err(error) if begun.elapsed() > DEADLINE => return Err(error),
                _ => {}
            }
        }
    }
}

/// A client, for one round.
struct Worker {
    at: usize,
    shared: Arc<Shared>,
    stopped: watch::Receiver<bool>,
    told: watch::Sender<Acknowledged>,
}

impl Worker {
    /// Returns mostly the same peer, so that a halted one does not block all clients.
    fn client(&self) -> &Client {
        let clients = &self.shared.clients;
        let elsewhere = self.shared.chance.per_mille(50);
        &clients[if elsewhere { self.shared.chance.place(clients.len()) } else { self.at }]
    }

    fn report(&self, end: End) {
        self.told.send_modify(|told| match end {
            End::Done => {
                told.pause.acknowledged += 1;
                told.pause.longest_silence = told.pause.longest_silence.max(told.last.elapsed());
                told.last = Instant::now();
            }
            End::Nothing => told.pause.nothing += 1,
            End::Unknown => told.pause.unknown += 1,
        });
    }

    fn is_stopped(&self) -> bool {
        *self.stopped.borrow()
    }

    async fn own_pins(self) {
        let at = self.at as u64;
        let mut own: Vec<u64> = lock(&self.shared.ledger).all_pinned();
        let count = self.shared.clients.len() as u64;
        own.retain(|item| item % count == at);
        while !self.is_stopped() {
            if own.len() >= OWN_MAX {
                self.unpin(own.remove(0)).await;
            }
            let item = lock(&self.shared.ledger).begin();
            if self.pin(item).await && item % count == at {
                own.push(item);
            }
            tokio::time::sleep(THINKS).await;
        }
    }

    async fn pin(&self, item: u64) -> bool {
        let (min, max) = if item.is_multiple_of(3) { (-1, -1) } else { (1, 2) };
        let options = PinOptions { replication_factor_min: min, replication_factor_max: max, ..PinOptions::default() };
        let end = end_of(self.client().pin(&cid(item), &options)).await;
        if end == End::Done {
            lock(&self.shared.ledger).pinned(item);
        }
        self.report(end);
        end == End::Done
    }

    async fn unpin(&self, item: u64) {
        lock(&self.shared.ledger).unpinning(item);
        let end = end_of(self.client().unpin(&cid(item))).await;
        match end {
            End::Done => lock(&self.shared.ledger).gone(item),
            End::Nothing => lock(&self.shared.ledger).pinned(item),
            End::Unknown => {}
        }
        self.report(end);
    }

    async fn shared_pins(self) {
        while !self.is_stopped() {
            let item = lock(&self.shared.items).any(&self.shared.chance);
            let (client, asked) = (self.client(), self.shared.began.elapsed());
            match self.shared.chance.below(8) {
                0 => {
                    let end = end_of(client.unpin(&cid(item))).await;
                    if end != End::Nothing {
                        self.shared.note(item, Op::Write(None), asked, end == End::Done);
                    }
                    self.report(end);
                }
                1..5 => {
                    let value = self.shared.value();
                    let end = end_of(client.pin(&cid(item), &named(&value.to_string()))).await;
                    self.shared.note(item, Op::Write(Some(value)), asked, end == End::Done);
                    self.report(end);
                }
                _ => self.read(client, item, asked).await,
            }
            tokio::time::sleep(THINKS).await;
        }
    }

    /// Reads a CID after a barrier: when a peer shows its own change, it shows all earlier changes too.
    async fn read(&self, client: &Client, item: u64, asked: Duration) {
        let (barrier, name) = (cid(BARRIERS + self.at as u64), self.shared.value().to_string());
        let begun = Instant::now();
        let end = end_of(client.pin(&barrier, &named(&name))).await;
        self.report(end);
        if end == End::Done
            && begun.elapsed() < BARRIER_MAX
            && let Ok(Ok(value)) = tokio::time::timeout(ORDER_MAX, value_of(client, &cid(item))).await
        {
            self.shared.note(item, Op::Read(value), asked, true);
            self.told.send_modify(|told| told.pause.reads += 1);
        }
    }
}

/// The number from which a CID was made.
fn number_of(of: &Cid) -> Option<u64> {
    let bytes = of.to_bytes();
    let digest = bytes.get(bytes.len().checked_sub(32)?..)?;
    Some(u64::from_be_bytes(digest.first_chunk().copied()?))
}
