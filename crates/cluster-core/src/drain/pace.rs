//! How fast a draining peer hands over its content, and when it will be done.

use std::time::Duration;

/// What is left to hand over at one moment.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Left {
    /// Pins.
    pub pins: u64,
    /// Their size in bytes, as far as it is known.
    pub bytes: u64,
}

/// The pace of a handover. The amount that is left can grow: pins become known one after the other.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Pace {
    left: Left,
    done: Left,
}

impl Pace {
    /// Takes the next measurement: a smaller amount than before means that the difference was handed over.
    pub fn measure(&mut self, left: Left) {
        self.done.pins += self.left.pins.saturating_sub(left.pins);
        self.done.bytes += self.left.bytes.saturating_sub(left.bytes);
        self.left = left;
    }

    /// What was handed over since the beginning.
    #[must_use]
    pub fn done(&self) -> Left {
        self.done
    }

    /// Bytes per second since the beginning.
    #[must_use]
    pub fn bytes_per_second(&self, elapsed: Duration) -> u64 {
        self.done.bytes / elapsed.as_secs().max(1)
    }

    /// The estimated number of seconds until nothing is left. It follows from the bytes if their number is known, and
    /// otherwise from the pins. `None`: nothing has been handed over yet.
    #[must_use]
    pub fn seconds_left(&self, elapsed: Duration) -> Option<u64> {
        let (left, done) = match (self.left, self.done) {
            (Left { pins: 0, .. }, _) => return Some(0),
            (left, done) if left.bytes > 0 && done.bytes > 0 => (left.bytes, done.bytes),
            (left, done) => (left.pins, done.pins),
        };
        let seconds = u128::from(elapsed.as_secs().max(1)) * u128::from(left) / u128::from((done > 0).then_some(done)?);
        Some(u64::try_from(seconds).unwrap_or(u64::MAX))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_estimate_is_based_on_the_progress_so_far() {
        let (mut pace, left) = (Pace::default(), |pins, bytes| Left { pins, bytes });
        pace.measure(left(4, 1_000));
        assert_eq!(pace.seconds_left(Duration::from_secs(5)), None, "nothing yet");

        pace.measure(left(10, 4_000)); // More became known.
        pace.measure(left(9, 3_000));
        let elapsed = Duration::from_secs(20);
        assert_eq!((pace.done(), pace.bytes_per_second(elapsed)), (left(1, 1_000), 50));
        assert_eq!(pace.seconds_left(elapsed), Some(60));

        pace.measure(left(0, 0));
        assert_eq!(pace.seconds_left(elapsed), Some(0));
    }

    #[test]
    fn without_sizes_the_number_of_pins_counts() {
        let mut pace = Pace::default();
        pace.measure(Left { pins: 30, bytes: 0 });
        pace.measure(Left { pins: 20, bytes: 0 });
        assert_eq!(pace.seconds_left(Duration::from_secs(10)), Some(20));
    }
}
