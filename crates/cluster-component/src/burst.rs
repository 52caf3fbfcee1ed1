//! Log lines about single pins. People read a few of them per second, but in a burst of thousands they would cost more
//! than the work on the pins. So their number is limited.

use crate::component::PinsetChange;
use crate::ports::Clock;
use cluster_types::Time;
use parking_lot::Mutex;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::broadcast::Receiver;
use tokio::sync::broadcast::error::RecvError;
use tokio::time::Instant;

/// Maximum number of lines per second.
const LINES_MAX: u64 = 100;

/// Limits the log lines of one kind.
#[derive(Debug, Default)]
pub struct Burst(Mutex<Second>);

#[derive(Debug, Default)]
struct Second {
    /// When this second began, by the monotonic clock.
    began: Duration,
    lines: u64,
}

impl Burst {
    /// Writes a line, unless this second has had too many. If lines were left out before this one, the log says how
    /// many. `write` is a closure of the caller, because the log names the module that contains the `tracing` macro,
    /// and `--loglevel` selects lines by that name.
    pub fn log(&self, now: Time, write: impl Fn(fmt::Arguments<'_>), line: fmt::Arguments<'_>) {
        let (left_out, has_room) = self.count(now);
        if left_out > 0 {
            write(format_args!("{left_out} more lines like the next one were left out"));
        }
        if has_room {
            write(line);
        }
    }

    /// Counts a line. Returns how many were left out in the second that has just ended, and whether to write this one.
    fn count(&self, now: Time) -> (u64, bool) {
        let mut second = self.0.lock();
        let mut left_out = 0;
        if now.mono.saturating_sub(second.began) >= Duration::from_secs(1) {
            left_out = second.lines.saturating_sub(LINES_MAX);
            *second = Second { began: now.mono, lines: 0 };
        }
        second.lines += 1;
        (left_out, second.lines <= LINES_MAX)
    }
}

/// The least time between two lines that [`Rarely`] allows.
const RARELY: Duration = Duration::from_secs(60);

/// Allows a log line once a minute. Use it for events that others can trigger thousands of times.
#[derive(Debug, Default)]
pub struct Rarely(Option<Instant>);

impl Rarely {
    /// Whether to write a line. If so, it counts as the last one.
    pub fn may_log(&mut self) -> bool {
        let may = self.0.is_none_or(|last| last.elapsed() >= RARELY);
        if may {
            self.0 = Some(Instant::now());
        }
        may
    }
}

/// Logs the changes of a pinset, because people search the log for a CID. `words` are the reference's words for a pin
/// that was added and for one that was removed. `write` is as in [`Burst::log`].
pub async fn log_changes(
    clock: Arc<dyn Clock>,
    mut changes: Receiver<PinsetChange>,
    words: [&'static str; 2],
    write: impl Fn(fmt::Arguments<'_>),
) {
    let ([pinned, unpinned], burst) = (words, Burst::default());
    loop {
        match changes.recv().await {
            Ok(PinsetChange::Resync) => {}
            Ok(PinsetChange::Pinned(pin)) => burst.log(clock.now(), &write, format_args!("{pinned}: {}", pin.cid)),
            Ok(PinsetChange::Unpinned(cid)) => burst.log(clock.now(), &write, format_args!("{unpinned}: {cid}")),
            Err(RecvError::Lagged(count)) => {
                write(format_args!("pins added or removed that are not listed here: {count}"));
            }
            Err(RecvError::Closed) => return,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::RefCell;

    #[test]
    fn a_burst_is_limited_to_a_number_of_lines_per_second() {
        let (burst, lines) = (Burst::default(), RefCell::new(Vec::new()));
        let at = |millis| Time { mono: Duration::from_millis(millis), ..Time::default() };
        let written = |millis| {
            let write = |line: fmt::Arguments<'_>| lines.borrow_mut().push(line.to_string());
            (0..1_000).for_each(|_| burst.log(at(millis), write, format_args!("pinned")));
            lines.take()
        };

        assert_eq!([written(5_000).len(), written(5_999).len()], [100, 0]);
        let next = written(6_000);
        assert_eq!((&*next[0], &*next[1]), ("1900 more lines like the next one were left out", "pinned"));
        assert_eq!(next.len(), 101);
    }

    /// Otherwise, running out of file descriptors causes ten warnings a second.
    #[tokio::test(start_paused = true)]
    async fn a_frequent_event_is_logged_once_a_minute() {
        let (mut rarely, mut lines) = (Rarely::default(), 0);

        for _ in 0..1_500 {
            lines += usize::from(rarely.may_log());
            tokio::time::sleep(Duration::from_millis(100)).await;
        }

        assert_eq!(lines, 3);
    }
}
