//! Runs programs with a deadline, so that one which hangs fails its test, with its name.

use std::process::{Command, Output};
use std::sync::mpsc::channel;
use std::time::Duration;
use std::{io, mem, thread};

/// The slowest program of the tests takes two minutes on a busy machine.
const ENDED_WITHIN: Duration = Duration::from_secs(8 * 60);

/// Extends [`Command`].
pub trait OutputInTime {
    /// As [`Command::output`], with a deadline. A program that misses it is left running, and normally ends with its peer.
    ///
    /// # Errors
    /// When the program cannot be started, or does not end in time.
    fn output_in_time(&mut self) -> io::Result<Output>;
}

impl OutputInTime for Command {
    fn output_in_time(&mut self) -> io::Result<Output> {
        output_within(self, ENDED_WITHIN)
    }
}

/// `spawn` has other defaults for the streams than `output`, and does not show which ones the caller has set.
fn output_within(command: &mut Command, limit: Duration) -> io::Result<Output> {
    let hangs = format!("{command:?} has not ended within {limit:?}");
    let mut taken = mem::replace(command, Command::new(""));
    let (ended, end) = channel();
    thread::spawn(move || drop(ended.send((taken.output(), taken))));
    let (output, taken) = end.recv_timeout(limit).map_err(|_| io::Error::new(io::ErrorKind::TimedOut, hangs))?;
    *command = taken;
    output
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_program_that_does_not_end_is_named() {
        let (input, _open) = io::pipe().expect("a pipe");

        let error = output_within(Command::new("cat").stdin(input), Duration::from_millis(10)).expect_err("it waits");

        assert_eq!(error.to_string(), "\"cat\" has not ended within 10ms");
    }
}
