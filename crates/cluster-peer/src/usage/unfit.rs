//! Remembers the pins for which the daemon has run out of room. Garbage collection can give up what they have fetched, and
//! they must then not fill the daemon again with each retry.

use super::{Sizes, known};
use cluster_component::errors::ConnectorError;
use cluster_types::{Cid, Pin};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::time::Duration;

/// The most pins that are remembered. Those that fail after the daemon is full have fetched nothing.
const UNFIT_MAX: usize = 1_000;

/// After this time, a pin is fetched again in any case: it can have failed because of what was stored next to it.
const RETRIED_AFTER: Duration = Duration::from_secs(24 * 60 * 60);

/// A pin is fetched again earlier if the free space has grown by this part (a tenth).
const GROWN_PART: u64 = 10;

const GIVEN_UP: &str = "no room is left for all of this content, so the peer has given up its partial copy: give the peer \
                        more space and restart it, or unpin something";

#[derive(Default)]
pub(crate) struct Unfit(Mutex<BTreeMap<Cid, Attempts>>);

#[derive(Clone, Copy)]
struct Attempts {
    /// The most free space with which a partial copy that was given up has been fetched again.
    free_bytes: u64,
    /// Stands for the present partial copy. A confirmation for an earlier one does not count.
    occasion: u64,
    /// By the steady clock.
    given_up_at: Option<Duration>,
}

impl Unfit {
    pub(crate) fn occasions(&self) -> Vec<(Cid, u64)> {
        self.0.lock().iter().map(|(cid, attempts)| (*cid, attempts.occasion)).collect()
    }

    pub(crate) fn forget(&self, cid: &Cid) {
        self.0.lock().remove(cid);
    }

    pub(crate) fn give_up(&self, cid: &Cid, now: Duration) {
        if let Some(attempts) = self.0.lock().get_mut(cid) {
            attempts.given_up_at.get_or_insert(now);
        }
    }
}

impl Sizes {
    /// Runs an attempt to fetch a pin, unless that would only fill the daemon again.
    pub(super) async fn if_room(
        &self,
        pin: &Pin,
        attempt: impl Future<Output = Result<(), ConnectorError>>,
    ) -> Result<(), ConnectorError> {
        let earlier = self.unfit.0.lock().get(&pin.cid).copied();
        let new = |free_bytes| Attempts {
            free_bytes,
            occasion: self.clock.now().wall.unix_nanos().cast_unsigned(),
            given_up_at: None,
        };
        let attempts = match earlier {
            None => new(0),
            Some(earlier) if earlier.given_up_at.is_none() => earlier,
            Some(earlier) => new(self.check_retry(pin, earlier).await?.max(earlier.free_bytes)),
        };
        let fetched = attempt.await;
        let mut unfit = self.unfit.0.lock();
        // A collection can have given this copy up meanwhile.
        let attempts = unfit.remove(&pin.cid).filter(|now| now.occasion == attempts.occasion).unwrap_or(attempts);
        if fetched.as_ref().is_err_and(ConnectorError::is_full) && unfit.len() < UNFIT_MAX {
            unfit.insert(pin.cid, attempts);
        }
        fetched
    }

    /// Returns the free space.
    async fn check_retry(&self, pin: &Pin, earlier: Attempts) -> Result<u64, ConnectorError> {
        let stat = self.connector.repo_stat().await?;
        let free = stat.storage_max.saturating_sub(stat.repo_size);
        let size = known::size(&*self.state, pin).unwrap_or_default();
        let has_grown = free.saturating_sub(earlier.free_bytes) > earlier.free_bytes / GROWN_PART;
        // A Kubo can report far more room than its disk has, so the size alone allows no retry.
        let can_fit = has_grown && size.is_none_or(|size| size <= stat.storage_max);
        let waits = !can_fit && earlier.given_up_at.is_some_and(|at| self.clock.now().mono < at + RETRIED_AFTER);
        // An upload, or another pin, can have brought the blocks.
        if waits && self.connector.check_stored(pin).await.is_err() {
            return Err(ConnectorError::Full(GIVEN_UP.into()));
        }
        Ok(free)
    }
}
