//! Fuzzes the code that reads untrusted data. `cargo xtask fuzz COUNT [FIRST]` changes inputs at random. `cargo
//! xtask fuzz --guided READER [SECONDS | FILE]` looks for inputs that reach more and more code of one reader.
//!
//! The second command builds `fuzz/` with libFuzzer's counters, as cargo-fuzz does, but with the stable compiler.

use crate::ci::cargo;
use anyhow::{Context, Result, bail};

/// Compiler flags that count how often each part of the code is reached, and report what is compared.
const COUNTERS: &str = "--cfg fuzzing -Cpasses=sancov-module -Cllvm-args=-sanitizer-coverage-level=4 \
    -Cllvm-args=-sanitizer-coverage-inline-8bit-counters -Cllvm-args=-sanitizer-coverage-pc-table \
    -Cllvm-args=-sanitizer-coverage-trace-compares";

/// The folder for the build and for found inputs.
const TARGET: &str = "fuzz/target";

/// An input that takes more than this many seconds or MiB is a fault.
const LIMITS: [&str; 2] = ["-timeout=10", "-rss_limit_mb=1024"];

/// The command-line arguments.
#[derive(Debug, PartialEq, Eq)]
enum Wanted {
    /// This many inputs for each reader, beginning with a number.
    Changed { count: u64, first: u64 },
    /// Guided inputs for one reader.
    Guided { reader: String, run: Run },
}

/// How long to run a reader.
#[derive(Debug, PartialEq, Eq)]
enum Run {
    /// Until an input is found that makes it fail.
    UntilFound,
    /// The same, but at most this many seconds.
    Seconds(u64),
    /// Only this input, which was found earlier.
    Again(String),
}

impl Wanted {
    fn parse(mut args: impl Iterator<Item = String>) -> Result<Self> {
        const USAGE: &str = "specify the number of inputs per reader: cargo xtask fuzz COUNT [FIRST], or a reader: \
            cargo xtask fuzz --guided READER [SECONDS | FILE]";
        let number = |text: &str| text.parse().with_context(|| format!("{text}: not a number"));
        let what = args.next().context(USAGE)?;
        if what != "--guided" {
            let first = args.next().map_or(Ok(0), |first| number(&first))?;
            return Ok(Self::Changed { count: number(&what)?, first });
        }
        let reader = args.next().context(USAGE)?;
        let run = match args.next() {
            None => Run::UntilFound,
            Some(text) => text.parse().map_or_else(|_| Run::Again(text), Run::Seconds),
        };
        Ok(Self::Guided { reader, run })
    }
}

/// Runs the chosen kind of fuzzing.
pub(crate) fn fuzz(args: impl Iterator<Item = String>) -> Result<()> {
    match Wanted::parse(args)? {
        Wanted::Changed { count, first } => changed(count, first),
        Wanted::Guided { reader, run } => guided(&reader, &run),
    }
}

fn changed(count: u64, first: u64) -> Result<()> {
    let (count, first) = (count.to_string(), first.to_string());
    let variables = [("CLUSTER_FUZZ_COUNT", count.as_str()), ("CLUSTER_FUZZ_FIRST", &first)];
    cargo(&["test", "--release", "--locked", "--workspace", "fuzz_", "--", "--nocapture"], &variables)
}

/// Fuzzes one reader. Inputs that reached new code are kept, and the next run begins with them.
fn guided(reader: &str, run: &Run) -> Result<()> {
    let readers = readers()?;
    if !readers.iter().any(|known| known == reader) {
        bail!("unknown reader `{reader}`: expected one of {}", readers.join(", "));
    }
    let (inputs, found) = (format!("{TARGET}/inputs/{reader}"), format!("{TARGET}/found"));
    for folder in [&inputs, &found] {
        std::fs::create_dir_all(folder).with_context(|| format!("cannot create {folder}"))?;
    }
    let keep = format!("-artifact_prefix={found}/{reader}-");
    let run = match run {
        Run::UntilFound => vec![keep, inputs.clone()],
        Run::Seconds(seconds) => vec![format!("-max_total_time={seconds}"), keep, inputs.clone()],
        Run::Again(file) => vec![file.clone()],
    };
    // The target is given explicitly: only then does cargo build programs that run during the build without counters,
    // which they cannot have. `--locked` is not used, because the lock file follows the needs of our crates.
    let mut args = vec!["run", "--release", "--manifest-path", "fuzz/Cargo.toml", "--target-dir", TARGET];
    args.extend(["--target", "host-tuple", "--bin", reader, "--"]);
    args.extend(LIMITS);
    args.extend(run.iter().map(String::as_str));
    cargo(&args, &[("RUSTFLAGS", COUNTERS), ("CLUSTER_FUZZ_SAMPLES", &inputs)]).with_context(|| {
        format!("to replay an input that fails {reader}, run: cargo xtask fuzz --guided {reader} FILE")
    })
}

/// The readers for which there are programs.
fn readers() -> Result<Vec<String>> {
    let mut readers = Vec::new();
    for entry in std::fs::read_dir("fuzz/src/bin").context("cannot read fuzz/src/bin")? {
        readers.extend(entry?.path().file_stem().map(|name| name.to_string_lossy().into_owned()));
    }
    readers.sort();
    Ok(readers)
}

#[test]
fn valid_options_are_parsed_and_invalid_ones_are_rejected() {
    let parse = |text: &str| Wanted::parse(text.split_whitespace().map(str::to_owned));
    let guided = |run| Wanted::Guided { reader: "car".into(), run };
    assert_eq!(parse("1000 7").expect("read"), Wanted::Changed { count: 1000, first: 7 });
    assert_eq!(parse("--guided car").expect("read"), guided(Run::UntilFound));
    assert_eq!(parse("--guided car 120").expect("read"), guided(Run::Seconds(120)));
    assert_eq!(parse("--guided car crash-1").expect("read"), guided(Run::Again("crash-1".into())));
    assert!(parse("").is_err() && parse("many").is_err() && parse("--guided").is_err());
}
