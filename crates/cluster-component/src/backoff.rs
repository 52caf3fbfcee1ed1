//! The pauses between the attempts of work that fails.

use std::time::Duration;

/// A pause that doubles with each attempt, up to a limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Backoff {
    first: Duration,
    most: Duration,
    next: Duration,
}

impl Backoff {
    /// Begins with `first`, and grows up to `most`.
    #[must_use]
    pub const fn new(first: Duration, most: Duration) -> Self {
        Self { first, most, next: first }
    }

    /// A pause that does not grow.
    #[must_use]
    pub const fn fixed(pause: Duration) -> Self {
        Self::new(pause, pause)
    }

    /// Returns the pause before the next attempt, and doubles the one after it.
    pub fn next_pause(&mut self) -> Duration {
        let pause = self.next;
        self.next = pause.saturating_mul(2).min(self.most);
        pause
    }

    /// The pause after this many earlier ones, for callers that count the attempts themselves.
    #[must_use]
    pub fn pause_after(&self, pauses: u32) -> Duration {
        self.first.saturating_mul(2_u32.saturating_pow(pauses)).min(self.most)
    }

    /// Makes the next pause at least this long, within the limit.
    pub fn raise_to(&mut self, pause: Duration) {
        self.next = self.next.max(pause).min(self.most);
    }

    /// Begins again with the first pause.
    pub fn reset(&mut self) {
        self.next = self.first;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pause_doubles_up_to_its_limit_until_it_is_reset() {
        let mut backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(5));
        assert_eq!([(); 5].map(|()| backoff.next_pause().as_secs()), [1, 2, 4, 5, 5]);
        assert_eq!([0, 2, u32::MAX].map(|pauses| backoff.pause_after(pauses).as_secs()), [1, 4, 5]);

        backoff.reset();
        assert_eq!(backoff.next_pause().as_secs(), 1);
        backoff.raise_to(Duration::MAX);
        assert_eq!(backoff.next_pause().as_secs(), 5);
    }
}
