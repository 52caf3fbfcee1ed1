//! The pause between two rounds of background work, which keeps long rounds from taking all the time.

use std::time::Duration;

/// A round can seem to take hours, if the machine was suspended or the disk hung. The work must go on soon after that.
const BACKOFF_MAX: Duration = Duration::from_secs(5 * 60);

/// Returns the pause after a round that took this long: so many times as much, up to a limit.
pub(crate) fn backoff_after(took: Duration, times: u32) -> Duration {
    took.saturating_mul(times).min(BACKOFF_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_suspended_machine_does_not_multiply_its_absence() {
        let pauses = [1, 20, 3_600].map(|seconds| backoff_after(Duration::from_secs(seconds), 10).as_secs());

        assert_eq!(pauses, [10, 200, 300]);
    }
}
