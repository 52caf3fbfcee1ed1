//! Notices that this process has not run, as in a frozen container or while its machine swaps. Requests have then waited unread
//! for an unknown time.

use cluster_component::patience::OUTAGE_MIN;
use parking_lot::Mutex;
use std::sync::Once;
use std::time::{Duration, Instant};

const TICK: Duration = Duration::from_millis(500);

/// The requests from a pause are read within this time after its end.
const READ_WITHIN: Duration = Duration::from_secs(1);

/// `None` while nothing ticks.
static TICKS: Mutex<Option<Ticks>> = Mutex::new(None);

struct Ticks {
    last: Instant,
    resumed: Option<Instant>,
}

impl Ticks {
    fn tick(&mut self, now: Instant) {
        if now > std::mem::replace(&mut self.last, now) + OUTAGE_MIN {
            self.resumed = Some(now);
        }
    }

    /// A request can run before the thread that ticks.
    fn has_held_up(&mut self, age: Duration, now: Instant) -> bool {
        self.tick(now);
        self.resumed.is_some_and(|resumed| now < resumed + READ_WITHIN + age)
    }
}

/// Starts one thread for the process. A task would take a busy runtime for a pause.
pub(super) fn watch() {
    static STARTED: Once = Once::new();
    let keep_ticking = || {
        loop {
            TICKS.lock().get_or_insert(Ticks { last: Instant::now(), resumed: None }).tick(Instant::now());
            std::thread::sleep(TICK);
        }
    };
    STARTED.call_once(|| {
        if let Err(error) = std::thread::Builder::new().name("pauses".into()).spawn(keep_ticking) {
            tracing::warn!(%error, "cannot watch for pauses of this process");
        }
    });
}

/// Whether a request that was read this long ago can have waited through a pause.
pub(super) fn has_held_up(age: Duration) -> bool {
    TICKS.lock().as_mut().is_some_and(|ticks| ticks.has_held_up(age, Instant::now()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pause_holds_up_the_requests_that_are_read_until_just_after_it() {
        let begun = Instant::now();
        let mut ticks = Ticks { last: begun, resumed: None };
        let ask = |(age, now)| ticks.has_held_up(Duration::from_secs(age), begun + Duration::from_secs(now));

        assert_eq!([(2, 2), (0, 10), (2, 12), (12, 12), (0, 12)].map(ask), [false, true, true, true, false]);
    }
}
