//! Decides how the tracker paces itself while the pinset changes all the time. A few changes are always handled at
//! once.

use std::time::Duration;

/// The maximum number of changes that are handled in one step.
pub(super) const CHANGES_AT_ONCE: usize = 256;

/// A step writes and syncs, whatever the number of its changes. So after this many steps in a row that were at most a
/// [`PAUSE`] apart, the changes of a pause share the next step.
const STEADY_STEPS: u32 = 32;
const PAUSE: Duration = Duration::from_millis(10);

/// The latest changes of the pinset.
#[derive(Default)]
pub(super) struct Flow {
    steps: u32,
    /// A step that begins after this time begins a new flow.
    ends_at: Duration,
}

impl Flow {
    /// Takes note of a step with this many changes. Returns for how long to collect changes before the next one.
    pub(super) fn pause_after_changes(
        &mut self,
        changes: usize,
        (begun, ended): (Duration, Duration),
    ) -> Option<Duration> {
        // If a pause has brought only one change, its author may wait for each.
        let goes_on = begun <= self.ends_at && (self.steps < STEADY_STEPS || changes > 1);
        self.steps = if goes_on { STEADY_STEPS.min(self.steps + 1) } else { 1 };
        let is_steady = self.steps == STEADY_STEPS;
        self.ends_at = ended + if is_steady { 3 * PAUSE } else { PAUSE };
        (is_steady && changes < CHANGES_AT_ONCE).then_some(PAUSE)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STEADY: &[(usize, u64)] = &[(1, 1); STEADY_STEPS as usize];

    /// Makes steps with these numbers of changes, each so many milliseconds after the one before. Returns the
    /// steps that a pause follows.
    fn after(steps: &[(usize, u64)]) -> Vec<usize> {
        let (mut flow, mut now) = (Flow::default(), Duration::ZERO);
        let pauses = |at: &usize| {
            now += Duration::from_millis(steps[*at].1);
            flow.pause_after_changes(steps[*at].0, (now, now)).is_some()
        };
        (0..steps.len()).filter(pauses).collect()
    }

    #[test]
    fn changes_are_collected_only_while_that_saves_steps() {
        let paused = |steps: &[_]| after(&[STEADY, steps].concat());

        assert!(after(&[(5, 11); 100]).is_empty());
        assert_eq!(paused(&[(9, 11), (CHANGES_AT_ONCE, 11), (9, 0)]), [31, 32, 34]);
        assert_eq!(paused(&[(1, 11), (1, 1)]), [31], "a client that waits for each pin");
        assert_eq!(paused(&[(9, 50), (9, 1)]), [31], "a new flow");
    }
}
