//! Reports tests that cannot run on this machine. Rust's test harness counts them as passed; `cargo xtask` does not.

use std::fmt::Display;
use std::io::Write;

/// Reports that the running test is skipped, and why. `cargo xtask ci` names a file for that, and lists it at its end.
///
/// # Panics
/// When that file cannot be written.
pub fn skip(reason: impl Display) {
    let test = std::thread::current().name().unwrap_or("a test").to_owned();
    let line = format!("{test}: {}\n", reason.to_string().replace('\n', " "));
    // The harness would hide the output of `eprintln!`.
    write!(std::io::stderr(), "skipped {line}").expect("standard error");
    if let Some(path) = std::env::var_os("CLUSTER_TEST_SKIPPED") {
        let list = std::fs::OpenOptions::new().create(true).append(true).open(path);
        list.and_then(|mut list| list.write_all(line.as_bytes())).expect("the list of skipped tests");
    }
}
