//! What an import prints: its progress and warnings on standard error, and the pins that did not arrive.

use crate::cli::Encoding;
use crate::format::{Progress, json};
use cluster_cli::terminal::harmless;
use serde::Serialize;
use std::io::IsTerminal;
use std::time::{Duration, Instant};

/// How often progress is printed if there is no terminal. An import can take days, and is often run with a log.
const LINE_EVERY: Duration = Duration::from_secs(10);

/// A pin that did not arrive.
#[derive(Debug, PartialEq, Eq, Serialize)]
pub(super) struct Lost {
    /// As the service has it, so it can be invalid.
    pub(super) cid: String,
    pub(super) name: String,
    pub(super) error: String,
}

impl Lost {
    pub(super) fn show(&self, encoding: Encoding) {
        print!("{}", if encoding == Encoding::Json { json(self) } else { self.line() });
    }

    fn line(&self) -> String {
        harmless(&format!("{} | {} | {}", self.cid, self.name, self.error)) + "\n"
    }
}

/// The progress of one step.
pub(super) struct Meter {
    what: &'static str,
    /// Made when the total is known.
    bar: Option<Progress>,
    /// When the last line was printed, and its count.
    printed: (Instant, Option<u64>),
}

impl Meter {
    pub(super) fn new(what: &'static str) -> Self {
        Self { what, bar: None, printed: (Instant::now(), None) }
    }

    pub(super) fn show(&mut self, done: u64, all: u64) {
        let bar = self.bar.get_or_insert_with(|| Progress::of_items(all));
        bar.say(self.what.to_owned());
        bar.reach(done);
        if self.printed.0.elapsed() >= LINE_EVERY && self.printed.1 != Some(done) && !std::io::stderr().is_terminal() {
            eprintln!("{done} of {all} {}", self.what);
            self.printed = (Instant::now(), Some(done));
        }
    }

    pub(super) fn warn(&self, text: &str) {
        let print = || eprintln!("warning: {}", harmless(text));
        self.bar.as_ref().map_or_else(print, |bar| bar.aside(print));
    }
}

impl Drop for Meter {
    fn drop(&mut self) {
        self.bar.iter().for_each(Progress::done);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_of_the_service_cannot_command_the_terminal() {
        let lost = Lost { cid: "\u{1b}[2J".into(), name: "a\nb".into(), error: "\u{202e}c".into() };
        assert_eq!(lost.line(), "\u{fffd}[2J | a\u{fffd}b | \u{fffd}c\n");
    }
}
