//! Remembers peers that have another secret ("strangers"), so that each is logged only once, and not dialed again
//! immediately.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// How many strangers are remembered.
const STRANGERS_MAX: usize = 1_024;

/// How long a stranger is remembered at least. During this time it is not dialed when it is found on the local network.
const STRANGER_FOR: Duration = Duration::from_secs(10 * 60);

/// The peers with another secret, and when each was last seen.
#[derive(Debug, Default)]
pub(super) struct Strangers(BTreeMap<String, Instant>);

impl Strangers {
    /// Whether this stranger was seen recently.
    pub(super) fn has(&self, who: &str, now: Instant) -> bool {
        self.0.get(who).is_some_and(|seen| now.saturating_duration_since(*seen) < STRANGER_FOR)
    }

    /// Remembers a stranger. Returns whether it should be logged: it is new, and there is room for it.
    pub(super) fn note(&mut self, who: &str, now: Instant) -> bool {
        if let Some(seen) = self.0.get_mut(who) {
            *seen = now;
            return false;
        }
        if self.0.len() >= STRANGERS_MAX {
            self.0.retain(|_, seen| now.saturating_duration_since(*seen) < STRANGER_FOR);
        }
        let has_room = self.0.len() < STRANGERS_MAX;
        if has_room {
            self.0.insert(who.to_owned(), now);
        }
        has_room
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Everybody who connects to an open port on the internet counts as a stranger. A member with a wrong secret must
    /// still be logged after a thousand of them.
    #[test]
    fn each_stranger_is_logged_once_and_old_ones_are_evicted() {
        let (mut strangers, begun) = (Strangers::default(), Instant::now());
        for number in 0..STRANGERS_MAX {
            assert!(strangers.note(&number.to_string(), begun));
        }
        assert!(!strangers.note("new", begun), "the number of logged strangers is limited");

        let later = begun + STRANGER_FOR;
        assert!(!strangers.note("0", later), "it was already logged");
        assert!(strangers.note("new", later));
        assert!(strangers.has("0", later) && !strangers.has("1", later));
    }
}
