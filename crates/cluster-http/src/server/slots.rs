//! A limited number of slots that clients share.
//!
//! One address can use all of them, as a reverse proxy must. Only while somebody waits are connections closed to make
//! room: idle ones, slow ones, and then those of the address with the most slots.

use super::remote::Remote;
use cluster_component::burst::Rarely;
use parking_lot::Mutex;
use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::Instant;

/// How often the holders are examined while somebody waits.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// How long a client waits before a working connection is closed for it. Short requests end by themselves meanwhile.
const CLAIM_AFTER: Duration = Duration::from_secs(2);

/// An address can claim one in this many slots from working connections.
const CLAIM_DIVISOR: usize = 8;

/// How many can wait, as in the system's queue of a listener.
const WAITING_MAX: usize = 4_096;

/// The slots for one kind of work. Clones share them.
#[derive(Debug, Clone)]
pub struct Slots {
    what: &'static str,
    size: usize,
    wait: Duration,
    waiting_max: usize,
    state: Arc<Mutex<State>>,
}

/// No slot became free in time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the peer is at its limit of {size} {what} at a time: retry later")]
pub struct Busy {
    what: &'static str,
    size: usize,
}

/// A slot, or a place in the queue. Dropping it frees that.
#[derive(Debug)]
pub(super) struct Slot {
    slots: Slots,
    id: u64,
}

/// IDs grow in the order of arrival.
#[derive(Debug, Default)]
struct State {
    last_id: u64,
    holders: BTreeMap<u64, Remote>,
    counts: HashMap<Arc<str>, usize>,
    /// The queue of each address. None is empty.
    queues: HashMap<Arc<str>, BTreeMap<u64, Waiter>>,
    waiting: HashMap<u64, Arc<str>>,
    checked: Option<Instant>,
    warned: Rarely,
}

#[derive(Debug)]
struct Waiter {
    remote: Remote,
    since: Instant,
    granted: oneshot::Sender<()>,
}

impl Slots {
    /// `what` is a plural, for errors. A client that gets no slot within `wait` is refused.
    #[must_use]
    pub fn new(what: &'static str, size: usize, wait: Duration) -> Self {
        Self { what, size, wait, waiting_max: WAITING_MAX, state: Arc::default() }
    }

    /// Lets fewer wait, if they need memory meanwhile.
    pub(super) fn with_queue(self, waiting_max: usize) -> Self {
        Self { waiting_max: waiting_max.min(WAITING_MAX), ..self }
    }

    pub(super) async fn take(&self, remote: &Remote) -> Result<Slot, Busy> {
        let (id, granted) = self.state.lock().enter(remote, self.size, self.waiting_max);
        let (slot, busy) = (Slot { slots: self.clone(), id }, Busy { what: self.what, size: self.size });
        let Some(mut granted) = granted else { return Ok(slot) };
        let deadline = Instant::now() + self.wait;
        while Instant::now() < deadline {
            self.make_room();
            if let Ok(granted) = tokio::time::timeout(CHECK_INTERVAL, &mut granted).await {
                return granted.map(|()| slot).map_err(|_| busy);
            }
        }
        Err(busy)
    }

    /// Closes idle or slow connections, to free `count` slots if possible.
    pub(super) fn evict_lagging(&self, count: usize) {
        self.state.lock().evict_lagging(count, Instant::now());
    }

    fn make_room(&self) {
        let (mut state, now) = (self.state.lock(), Instant::now());
        if state.checked.is_some_and(|checked| now < checked + CHECK_INTERVAL) {
            return;
        }
        state.checked = Some(now);
        let leaving = state.holders.values().filter(|holder| holder.evicted.is_cancelled()).count();
        state.evict_lagging(state.waiting.len().saturating_sub(leaving), now);
        state.evict_for_claims(self.size.div_ceil(CLAIM_DIVISOR), now);
        if state.warned.may_log() {
            tracing::warn!(
                "at the limit of {} {}: new clients wait, and slow ones are disconnected",
                self.size,
                self.what
            );
        }
    }
}

impl State {
    /// Takes a slot, or joins the queue and returns the signal of success.
    fn enter(&mut self, remote: &Remote, size: usize, waiting_max: usize) -> (u64, Option<oneshot::Receiver<()>>) {
        self.last_id += 1;
        let (id, remote) = (self.last_id, remote.clone());
        if self.holders.len() < size {
            self.grant(id, remote);
            return (id, None);
        }
        let (granted, signal) = oneshot::channel();
        self.waiting.insert(id, Arc::clone(&remote.group));
        let queue = self.queues.entry(Arc::clone(&remote.group)).or_default();
        queue.insert(id, Waiter { remote, since: Instant::now(), granted });
        if self.waiting.len() > waiting_max {
            let longest = self.queues.values().max_by_key(|queue| queue.len());
            self.dequeue(longest.and_then(|queue| queue.keys().next_back().copied()).unwrap_or(id));
        }
        (id, Some(signal))
    }

    fn dequeue(&mut self, id: u64) -> Option<Waiter> {
        let group = self.waiting.remove(&id)?;
        let queue = self.queues.get_mut(&group)?;
        let waiter = queue.remove(&id);
        if queue.is_empty() {
            self.queues.remove(&group);
        }
        waiter
    }

    fn grant(&mut self, id: u64, remote: Remote) {
        *self.counts.entry(Arc::clone(&remote.group)).or_default() += 1;
        self.holders.insert(id, remote);
    }

    fn count(&self, group: &str) -> usize {
        self.counts.get(group).copied().unwrap_or(0)
    }

    /// A free slot goes to the address that has the fewest.
    fn leave(&mut self, id: u64) {
        let Some(Remote { group, .. }) = self.holders.remove(&id) else { return drop(self.dequeue(id)) };
        match self.count(&group) - 1 {
            0 => self.counts.remove(&group),
            count => self.counts.insert(group, count),
        };
        let firsts = self.queues.iter().filter_map(|(group, queue)| Some((self.count(group), *queue.keys().next()?)));
        if let Some((_, next)) = firsts.min()
            && let Some(waiter) = self.dequeue(next)
        {
            self.grant(next, waiter.remote);
            let _its_slot_is_being_dropped = waiter.granted.send(());
        }
    }

    fn staying(&self) -> impl Iterator<Item = &Remote> {
        self.holders.values().filter(|holder| !holder.evicted.is_cancelled())
    }

    /// A slow request is not ended for an address that has more slots than its own.
    fn evict_lagging(&self, count: usize, now: Instant) {
        let fewest = self.queues.keys().map(|group| self.count(group)).min().unwrap_or(0);
        let rank = |holder: &Remote| {
            let ((has_request, since), held) = (holder.lag(now)?, self.count(&holder.group));
            (!has_request || held >= fewest).then_some((has_request, Reverse(held), since))
        };
        let mut lagging: Vec<_> = self.staying().filter_map(|holder| Some((rank(holder)?, holder))).collect();
        lagging.sort_by_key(|(rank, _)| *rank);
        // Closing an idle connection costs little, and spares the next clients the wait for a check.
        let idle = lagging.iter().take(self.holders.len() / 16).filter(|((has_request, ..), _)| !has_request).count();
        lagging.iter().take(count.max(idle)).for_each(|(_, holder)| holder.evicted.cancel());
    }

    /// Closes the newest connections of the address with the most slots, for addresses with less than their `share`.
    fn evict_for_claims(&self, share: usize, now: Instant) {
        let mut claims = Vec::new();
        for (group, queue) in &self.queues {
            let due = queue.values().take_while(|waiter| now >= waiter.since + CLAIM_AFTER);
            claims.extend((self.count(group)..share).zip(due).map(|(held, _)| held));
        }
        claims.sort_unstable();
        let Some((largest, _)) = self.counts.iter().max_by_key(|(_, count)| **count) else { return };
        let mut own: Vec<_> = self.staying().filter(|holder| holder.group == *largest).collect();
        for held in claims.into_iter().skip(self.holders.len() - self.staying().count()) {
            if own.len() >= held + 2
                && let Some(newest) = own.pop()
            {
                newest.evicted.cancel();
            }
        }
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.slots.state.lock().leave(self.id);
    }
}

#[cfg(test)]
mod tests {
    use super::super::remote::Direction;
    use super::*;

    /// Fills all slots, and lets the newcomers ask for one. Returns after how many seconds the last of them got it, and
    /// which holders were closed.
    async fn contest(holders: &[&str], prepare: fn(&[Remote]), newcomers: &[&str]) -> (Option<u64>, Vec<usize>) {
        let slots = Slots::new("tests", holders.len(), Duration::from_secs(10));
        let holders: Vec<Remote> = holders.iter().map(|address| Remote::from(*address)).collect();
        for holder in holders.iter().cloned() {
            let slot = slots.take(&holder).await.unwrap();
            tokio::spawn(async move {
                holder.evicted.cancelled().await;
                drop(slot);
            });
        }
        prepare(&holders);
        let begun = Instant::now();
        let ask = async |address: &&str| (slots.take(&Remote::from(*address)).await, begun.elapsed().as_secs());
        let (slot, seconds) = futures::future::join_all(newcomers.iter().map(ask)).await.pop().unwrap();
        assert!(slots.state.lock().queues.is_empty());
        (slot.ok().map(|_| seconds), (0..holders.len()).filter(|at| holders[*at].evicted.is_cancelled()).collect())
    }

    #[tokio::test(start_paused = true)]
    async fn one_address_can_work_in_all_slots_and_is_then_refused() {
        assert_eq!(contest(&["a"; 3], |_| {}, &["a"]).await, (None, vec![]));
        assert_eq!(contest(&["fd00::1"; 3], |_| {}, &["fd00::2"]).await, (None, vec![]));
    }

    #[tokio::test(start_paused = true)]
    async fn another_address_gets_a_slot_however_long_the_queue_is() {
        let newcomers = [vec!["a"; WAITING_MAX + 9], vec!["c"]].concat();
        assert_eq!(contest(&["a", "a", "b"], |_| {}, &newcomers).await, (Some(2), vec![1]));
    }

    #[tokio::test(start_paused = true)]
    async fn idle_and_slow_connections_make_room_for_their_own_address() {
        assert_eq!(contest(&["a"; 3], |all| all[1].set_idle(true), &["a"]).await, (Some(1), vec![1]));
        assert_eq!(contest(&["a"; 3], |all| all[1].on_wait(Direction::Response), &["a"]).await, (Some(5), vec![1]));
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_client_keeps_its_slot_against_an_address_with_more() {
        assert_eq!(contest(&["a", "a", "b"], |all| all[2].on_wait(Direction::Request), &["a"]).await, (None, vec![]));
    }
}
