//! Checks that reads and writes are linearizable: that what clients saw of a value could have come from a single copy
//! of it.

use std::collections::BTreeSet;
use std::time::Duration;

/// What a client did.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Op {
    /// It wrote the value. `None`: it removed it.
    Write(Option<u64>),
    /// It read this.
    Read(Option<u64>),
}

/// An operation, and when it happened.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Event {
    /// The operation.
    pub op: Op,
    /// When the client sent the request.
    pub asked: Duration,
    /// When the client got the answer. `None`: it got none, so the operation may happen at any later time, or never.
    pub answered: Option<Duration>,
}

/// Whether the events can be put into an order in which every read returns what was written last. Each event must
/// happen between its request and its answer. At first there is no value. Reads without an answer are ignored.
///
/// This is the algorithm of Wing and Gong. It remembers the states that it has visited.
///
/// # Panics
/// When there are more than 128 events: check the history of each value separately.
#[must_use]
pub fn is_linearizable(events: &[Event]) -> bool {
    let told = |event: &&Event| event.answered.is_some() || matches!(event.op, Op::Write(_));
    let events: Vec<Event> = events.iter().filter(told).copied().collect();
    assert!(events.len() <= 128, "{} events of one value", events.len());
    let mut seen = BTreeSet::new();
    let mut stack = vec![(0u128, None)];
    while let Some((done, value)) = stack.pop() {
        if !seen.insert((done, value)) {
            continue;
        }
        let open = |i: &usize| done & (1 << i) == 0;
        let left: Vec<usize> = (0..events.len()).filter(open).collect();
        if left.iter().all(|i| events[*i].answered.is_none()) {
            return true;
        }
        // An event cannot be next if it was requested after another one that is left was answered.
        let first_answer = left.iter().filter_map(|i| events[*i].answered).min().unwrap_or(Duration::MAX);
        for i in left.into_iter().filter(|i| events[*i].asked <= first_answer) {
            match events[i].op {
                Op::Write(new) => stack.push((done | 1 << i, new)),
                Op::Read(read) if read == value => stack.push((done | 1 << i, value)),
                Op::Read(_) => {}
            }
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    fn event(op: Op, asked: u64, answered: impl Into<Option<u64>>) -> Event {
        Event { op, asked: Duration::from_millis(asked), answered: answered.into().map(Duration::from_millis) }
    }

    #[test]
    fn linearizable_histories_are_accepted() {
        use Op::{Read, Write};
        assert!(is_linearizable(&[event(Write(Some(1)), 0, 10), event(Read(Some(1)), 11, 12)]));
        // They overlap, so either order is possible.
        assert!(is_linearizable(&[event(Write(Some(1)), 0, 10), event(Read(None), 5, 6), event(Read(Some(1)), 7, 8)]));
        // A write without an answer may happen late, or never.
        let lost = [event(Write(Some(1)), 0, None), event(Read(None), 5, 6), event(Read(Some(1)), 50, 51)];
        assert!(is_linearizable(&lost) && is_linearizable(&lost[..2]));
    }

    #[test]
    fn non_linearizable_histories_are_rejected() {
        use Op::{Read, Write};
        // A read that returns what was there before an acknowledged write.
        assert!(!is_linearizable(&[event(Write(Some(1)), 0, 10), event(Read(None), 11, 12)]));
        // A value that comes back.
        let back = [
            event(Write(Some(1)), 0, 1),
            event(Write(None), 2, 3),
            event(Read(None), 4, 5),
            event(Read(Some(1)), 6, 7),
        ];
        assert!(!is_linearizable(&back));
        // A write without an answer can happen once only. After it, the other value cannot come back.
        let twice = [
            event(Write(Some(1)), 0, None),
            event(Write(Some(2)), 1, 2),
            event(Read(Some(1)), 3, 4),
            event(Read(Some(2)), 5, 6),
        ];
        assert!(!is_linearizable(&twice));
    }
}
