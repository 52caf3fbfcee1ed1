//! Runs tests, and counts them. Rust's test harness reports a test that lacks a program as passed; such a test notes
//! that in a file (`cluster_testkit::skip`), and is counted as skipped here.

use crate::ci::{cargo_command, in_background, target_folder};
use anyhow::{Context, Result, ensure};
use std::collections::BTreeSet;
use std::io::{BufRead, BufReader};
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicUsize, Ordering};

/// Ends a test program that hangs.
const TIME_LIMIT: &str =
    r#"--config=target.'cfg(target_os = "linux")'.runner=["timeout", "--foreground", "--verbose", "40m"]"#;

/// The results of all runs so far.
pub(crate) struct Tally {
    /// The tests that have not failed, including the skipped ones.
    finished: AtomicUsize,
    skipped_list: PathBuf,
}

impl Tally {
    pub(crate) fn new() -> Result<Self> {
        let skipped_list = std::path::absolute(target_folder().join("skipped-tests.txt"))?;
        std::fs::write(&skipped_list, "").with_context(|| format!("cannot write {}", skipped_list.display()))?;
        Ok(Self { finished: AtomicUsize::new(0), skipped_list })
    }

    /// Runs `cargo test` for the workspace, with these further arguments.
    pub(crate) fn run(&self, args: &[&str], variables: &[(&str, &str)]) -> Result<()> {
        let mut cargo = self.command(args, variables).stdout(Stdio::piped()).spawn().context("cannot run cargo")?;
        let mut unfinished = BTreeSet::new();
        let mut lines = Vec::new();
        for line in BufReader::new(cargo.stdout.take().context("cargo has no output")?).split(b'\n') {
            let line = String::from_utf8_lossy(&line?).into_owned();
            self.count(&line);
            note_unfinished(&mut unfinished, &line);
            println!("{line}");
            lines.push(line);
        }
        let status = cargo.wait()?;
        ensure!(
            status.success(),
            "cargo test {} ended with {status}; unfinished tests: {unfinished:?}\n{}",
            args.join(" "),
            panics(&lines)
        );
        Ok(())
    }

    /// As [`run`](Self::run), with the CPU time that other work leaves.
    pub(crate) fn run_in_background(&self, args: &[&str], variables: &[(&str, &str)]) -> Result<()> {
        in_background(&self.command(args, variables))?.lines().for_each(|line| self.count(line));
        Ok(())
    }

    fn command(&self, args: &[&str], variables: &[(&str, &str)]) -> Command {
        let args = [&["test", TIME_LIMIT, "--workspace", "--locked", "--no-fail-fast"], args].concat();
        let mut command = cargo_command(&args, variables);
        command.env("CLUSTER_TEST_SKIPPED", &self.skipped_list);
        command
    }

    fn count(&self, line: &str) {
        self.finished.fetch_add(passed_in(line).unwrap_or(0), Ordering::Relaxed);
    }

    pub(crate) fn print(&self) -> Result<()> {
        print!("\n{}", summary(self.finished.load(Ordering::Relaxed), &std::fs::read_to_string(&self.skipped_list)?));
        Ok(())
    }
}

/// Keeps the names of the tests that have run for more than a minute, and have no result yet.
fn note_unfinished(tests: &mut BTreeSet<String>, line: &str) {
    match line.strip_prefix("test ").and_then(|rest| rest.split_once(' ')) {
        Some((name, rest)) if rest.starts_with("has been running") => drop(tests.insert(name.to_owned())),
        Some((name, _)) => drop(tests.remove(name)),
        None => {}
    }
}

/// The first lines of each panic, for those who see only the end of the output.
fn panics(lines: &[String]) -> String {
    let starts = (0..lines.len()).filter(|at| lines[*at].contains(" panicked at "));
    Vec::from_iter(starts.flat_map(|at| lines[at..].iter().take(4).map(String::as_str))).join("\n")
}

/// Reads the last line of a test program.
fn passed_in(line: &str) -> Option<usize> {
    line.strip_prefix("test result: ok. ")?.split_once(" passed")?.0.parse().ok()
}

/// `skipped` has a line `TEST: REASON` for each part that a test has left out.
fn summary(finished: usize, skipped: &str) -> String {
    let lines: BTreeSet<&str> = skipped.lines().collect();
    let tests: BTreeSet<&str> = lines.iter().filter_map(|line| line.split(": ").next()).collect();
    let list: String = lines.iter().map(|line| format!("  {line}\n")).collect();
    format!("{} tests passed, {} were skipped\n{list}", finished.saturating_sub(tests.len()), tests.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slow_test_is_unfinished_until_it_has_a_result() {
        let mut tests = BTreeSet::new();
        let output =
            "test a has been running for over 60 seconds\ntest b has been running for over 60 seconds\ntest a ... ok";

        output.lines().for_each(|line| note_unfinished(&mut tests, line));

        assert_eq!(tests, BTreeSet::from(["b".to_owned()]));
    }

    #[test]
    fn the_error_repeats_the_beginning_of_a_panic() {
        let lines = ["failures:", "thread 'a' panicked at a.rs", "failed", "left", "right", "backtrace"];

        assert_eq!(panics(&lines.map(String::from)), lines[1..5].join("\n"));
    }

    #[test]
    fn a_skipped_test_is_counted_once_and_not_as_passed() {
        let finished = passed_in("test result: ok. 12 passed; 0 failed; 0 ignored").expect("a result");

        let text = summary(finished, "a::b: no Kubo\na::b: no nginx\nc: no Kubo\na::b: no Kubo\n");

        assert_eq!(text, "10 tests passed, 2 were skipped\n  a::b: no Kubo\n  a::b: no nginx\n  c: no Kubo\n");
    }
}
