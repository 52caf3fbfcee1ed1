//! The tasks of this repository: `cargo xtask check | ci | fix | tidy | sim | fuzz | faults | clients | deploy | docs |
//! man | package | bench`.

mod bench;
mod ci;
mod clients;
mod deploy;
mod faults;
mod fuzz;
mod package;
mod tally;
mod tidy;

use anyhow::{Context, Result, bail};

fn main() -> Result<()> {
    let verb = std::env::args().nth(1);
    match verb.as_deref() {
        Some("check") => ci::check(),
        Some("ci") => ci::ci(),
        Some("fix") => ci::fix(),
        Some("tidy") => tidy::run(),
        Some("sim") => {
            let mut numbers = std::env::args().skip(2);
            let count = numbers.next().context("missing number of clusters: cargo xtask sim N [FIRST SEED]")?;
            ci::sim(&count, &numbers.next().unwrap_or_else(|| "0".into()))
        }
        Some("fuzz") => fuzz::fuzz(std::env::args().skip(2)),
        Some("faults") => faults::faults(std::env::args().skip(2)),
        Some("clients") => clients::test(),
        Some("deploy") => deploy::check().map(|skipped| deploy::print_skipped(&skipped)),
        Some("docs") => ci::docs(),
        Some("man") => ci::man(&std::env::args().nth(2).context("missing output folder: cargo xtask man FOLDER")?),
        Some("package") => package::package(std::env::args().skip(2)),
        Some("bench") => bench::bench(std::env::args().skip(2)),
        Some(bench::ISOLATED) => bench::isolated(std::env::args().skip(2)),
        _ => bail!(
            "usage: cargo xtask VERB\n  check    Run the quick checks: format, lints, and the tests without processes\n  \
             ci       Run all checks that a change must pass; changes no files\n  \
             fix      Format the code and apply clippy's fixes\n  tidy     Check only the repository rules\n  \
             sim      Simulate more clusters: COUNT [FIRST SEED]\n  \
             fuzz     Fuzz all readers of untrusted data: COUNT [FIRST]\n           \
             or one reader, guided by coverage: --guided READER [SECONDS | FILE]\n  \
             faults   Inject faults into real peers: [--consensus raft|crdt] [--peers N] [--minutes N] [--seed N]\n  \
             clients  Install third-party clients in `target` and test the peer with them\n  \
             deploy   Check the shell scripts, the alert rules and the Helm chart\n  \
             docs     Regenerate the pages that are derived from the code\n  \
             man      Write manual pages and shell completions for packages: FOLDER\n  \
             package  Build a tarball and a .deb in target/package: [--from FOLDER]\n  \
             bench    Benchmark the real program: [--service FILE] [--reference FOLDER] [--pins COUNT] [--changes COUNT] [--kubo FILE] \
             [--delays MS,...] [--peers COUNT,...] [--only PART]"
        ),
    }
}
