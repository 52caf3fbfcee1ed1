//! What the other peers have said about pins that belong to them. A confirmation counts once, and only if its pin has not
//! changed since the question: a pin that has come back and leaves again needs another check.

use cluster_core::pinset::leaving::Release;
use cluster_types::{Cid, PeerId, Pin, Timestamp};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::Notify;

/// A peer that did not answer is not asked again for this time, because many pins may wait for its answer.
const SILENCE: Duration = Duration::from_secs(30);

/// The maximum number of pins whose progress at other peers is remembered.
const FETCHED_MAX: usize = 10_000;

/// How long a confirmation is valid. After that, the other peer may have dropped its copy, too.
const CONFIRMED_FOR: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub(super) struct Confirmations {
    proofs: Mutex<Proofs>,
    /// The peers that did not answer, and when.
    silent: Mutex<BTreeMap<PeerId, Timestamp>>,
    /// How many bytes of the pins that stay here others have fetched.
    fetched: Mutex<BTreeMap<Cid, u64>>,
    /// Whether a CID that was to be unpinned needs a confirmation.
    is_needed: AtomicBool,
    /// Notified once that attempt has ended, so that the pin can be retried.
    pub(super) needed: Notify,
}

#[derive(Debug, Default)]
struct Proofs {
    /// The CIDs of the current question whose pins have not changed since it began.
    asked: BTreeSet<Cid>,
    /// The CIDs that can be given up.
    confirmed: BTreeMap<Cid, Confirmed>,
}

#[derive(Debug)]
struct Confirmed {
    /// The pinset can have a change of which the tracker has not been notified yet.
    demand: Demand,
    at: Timestamp,
    release: Release,
}

/// The peers of a pin, its minimum of copies, and its depth.
type Demand = (Vec<PeerId>, i32, i32);

impl Confirmations {
    /// Call this before the pins are read about which the peers are asked.
    pub(super) fn begin(&self, cids: BTreeSet<Cid>) {
        self.proofs.lock().asked = cids;
    }

    pub(super) fn confirm(&self, pin: &Pin, release: Release, at: Timestamp) {
        self.fetched.lock().remove(&pin.cid);
        let mut proofs = self.proofs.lock();
        if proofs.asked.remove(&pin.cid) {
            proofs.confirmed.insert(pin.cid, Confirmed { demand: demand(pin), at, release });
        }
    }

    /// Uses the confirmation for a pin. Without one, the peers will be asked.
    pub(super) fn take(&self, pin: &Pin, now: Timestamp) -> Option<Release> {
        let confirmed = self.proofs.lock().confirmed.remove(&pin.cid);
        let confirmed = confirmed.filter(|it| it.demand == demand(pin) && is_within(it.at, CONFIRMED_FOR, now));
        self.is_needed.fetch_or(confirmed.is_none(), Ordering::Relaxed);
        confirmed.map(|confirmed| confirmed.release)
    }

    /// Call this when a pin has changed.
    pub(super) fn forget(&self, cid: &Cid) {
        let mut proofs = self.proofs.lock();
        proofs.asked.remove(cid);
        proofs.confirmed.remove(cid);
    }

    /// Call this when changes were missed.
    pub(super) fn forget_all(&self) {
        *self.proofs.lock() = Proofs::default();
    }

    /// Forgets the confirmations that are too old, and counts the others.
    pub(super) fn count_valid(&self, now: Timestamp) -> usize {
        let mut proofs = self.proofs.lock();
        proofs.confirmed.retain(|_, it| is_within(it.at, CONFIRMED_FOR, now));
        proofs.confirmed.len()
    }

    /// Call this after the results of attempts were recorded.
    pub(super) fn ask_if_needed(&self) {
        if self.is_needed.swap(false, Ordering::Relaxed) {
            self.needed.notify_one();
        }
    }

    pub(super) fn fetched(&self) -> BTreeMap<Cid, u64> {
        self.fetched.lock().clone()
    }

    /// Records how much of the content the other peers have fetched.
    pub(super) fn note_fetched(&self, cid: Cid, bytes: u64) {
        let mut known = self.fetched.lock();
        if known.len() >= FETCHED_MAX {
            known.clear(); // It is only for the estimate.
        }
        if bytes > 0 {
            known.insert(cid, bytes);
        }
    }

    pub(super) fn is_silent(&self, peer: &PeerId, now: Timestamp) -> bool {
        self.silent.lock().get(peer).is_some_and(|since| is_within(*since, SILENCE, now))
    }

    /// Remembers a peer that did not answer, and forgets those that can be asked again.
    pub(super) fn note(&self, peer: PeerId, is_silent: bool, now: Timestamp) {
        let mut silent = self.silent.lock();
        silent.retain(|_, since| is_within(*since, SILENCE, now));
        if is_silent {
            silent.insert(peer, now);
        }
    }
}

fn demand(pin: &Pin) -> Demand {
    (pin.allocations.clone(), pin.options.replication_factor_min, pin.max_depth)
}

/// A clock that was set back ends the span, so that nothing counts forever.
fn is_within(since: Timestamp, span: Duration, now: Timestamp) -> bool {
    (since..since.saturating_add(span)).contains(&now)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_confirmation_counts_once_and_not_after_a_change_of_its_pin() {
        let pin = Pin::new(Cid(Default::default()), Default::default());
        let now = Timestamp::from_unix(100, 0);
        let uses = |changed_at: u8| {
            let known = Confirmations::default();
            let step = |number| (number == changed_at).then(|| known.forget(&pin.cid));
            step(0);
            known.begin([pin.cid].into());
            step(1);
            known.confirm(&pin, Release::Unpin, now);
            step(2);
            std::iter::from_fn(|| known.take(&pin, now)).take(2).count()
        };

        assert_eq!([0, 1, 2].map(uses), [1, 0, 0]);
    }
}
