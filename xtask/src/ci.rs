//! The checks of `cargo xtask ci`, in order. The first that fails ends the run.

use crate::clients::{self, Clients};
use crate::{package, tidy};
use anyhow::{Context, Result, bail};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

/// Seeds for the simulations. This is enough to find typical faults within seconds.
const SIM_SEEDS: &str = "1000";

/// Whole clusters to simulate with each consensus. This takes about two minutes on two cores.
const SIM_CLUSTERS: &str = "1000";

/// The tests that play recordings of the reference. These contain timeouts and lifetimes, so no other test runs next to them.
const RECORDINGS: &str = "proc_golden";

/// Ends a test program that hangs. Its output then names the tests that have run for more than a minute.
const TIME_LIMIT: &str =
    r#"--config=target.'cfg(target_os = "linux")'.runner=["timeout", "--foreground", "--verbose", "40m"]"#;

/// Formats the workspace for guided fuzzing, which `--all` does not include.
const FMT_FUZZ: &[&str] = &["fmt", "--manifest-path", "fuzz/Cargo.toml"];

/// Simulates this many clusters, beginning with a seed, and the content of as many others, without and with damage, with each consensus.
pub(crate) fn sim(count: &str, first: &str) -> Result<()> {
    let variables = [
        ("CLUSTER_SIM_CLUSTERS", count),
        ("CLUSTER_SIM_CONTENTS", count),
        ("CLUSTER_SIM_DAMAGES", count),
        ("CLUSTER_SIM_FIRST", first),
    ];
    let worlds = ["sim_clusters", "sim_content_with", "sim_damage_with"];
    let args = [
        &["test", "--profile", "sim", "--locked", "-p", "cluster-peer", "--test", "it", "--", "--nocapture"],
        &worlds[..],
    ]
    .concat();
    cargo(&args, &variables)
}

/// Runs every check.
pub(crate) fn ci() -> Result<()> {
    let begun = Instant::now();
    let mut times = Vec::new();
    step(&mut times, "format", || {
        cargo(&["fmt", "--all", "--check"], &[])?;
        cargo(&[FMT_FUZZ, &["--check"]].concat(), &[])
    })?;
    step(&mut times, "clippy", || {
        cargo(&["clippy", "--workspace", "--all-targets", "--locked", "--", "-D", "warnings"], &[])
    })?;
    step(&mut times, "tidy", tidy::run)?;
    // Programs are built first, because tests run them.
    step(&mut times, "build", || cargo(&["build", "--workspace", "--locked", "--bins"], &[]))?;
    let packages = std::path::absolute(target_folder().join("debug/package"))?;
    step(&mut times, "package", || package::write_packages(&target_folder().join("debug"), &packages))?;
    let mut clients = Clients::default();
    step(&mut times, "clients", || {
        clients = clients::install()?;
        Ok(())
    })?;
    let skipped = clients.folder.with_file_name("skipped-tests.txt");
    std::fs::write(&skipped, "")?;
    step(&mut times, "test", || {
        let (folder, skipped) = (clients.folder.display().to_string(), skipped.display().to_string());
        let variables = [
            ("CLUSTER_SIM_SEEDS", SIM_SEEDS),
            ("CLUSTER_SIM_CLUSTERS", SIM_CLUSTERS),
            (clients::VARIABLE, &folder),
            (package::VARIABLE, &packages.display().to_string()),
            ("CLUSTER_TEST_SKIPPED", &skipped),
        ];
        cargo(
            &["test", TIME_LIMIT, "--workspace", "--locked", "--no-fail-fast", "--", "--skip", RECORDINGS],
            &variables,
        )?;
        cargo(&["test", TIME_LIMIT, "--workspace", "--locked", "--test", "it", RECORDINGS], &variables)
    })?;
    step(&mut times, "documentation", || {
        cargo(&["doc", "--workspace", "--no-deps", "--locked"], &[("RUSTDOCFLAGS", "-D warnings")])
    })?;
    println!("\nall checks passed in {} s", begun.elapsed().as_secs());
    for (name, time) in times {
        println!("  {name:<14} {:>5} s", time.as_secs());
    }
    clients.print_skipped();
    let skipped = std::fs::read_to_string(skipped)?;
    let skipped: BTreeSet<&str> = skipped.lines().collect();
    println!("\n{} of the tests that are counted as passed above were skipped", skipped.len());
    skipped.iter().for_each(|test| println!("  {test}"));
    Ok(())
}

/// Writes the pages that are generated from the code. Tests fail if these are out of date.
pub(crate) fn docs() -> Result<()> {
    page("docs/config.md", &["ipfs-cluster-service", "--", "config", "reference"])?;
    page("docs/openapi.json", &["ipfs-cluster-service", "--", "config", "openapi"])
}

/// Writes manual pages and completions of all programs to `folder`, in the layout that packages need.
pub(crate) fn man(folder: &str) -> Result<()> {
    cargo(&["build", "--workspace", "--locked", "--bins"], &[])?;
    package::write_pages(&target_folder().join("debug"), Path::new(folder))
}

/// Writes the output of one of our programs to a file.
fn page(path: &str, program: &[&str]) -> Result<()> {
    let made = Command::new("cargo").args(["run", "--quiet", "--locked", "--package"]).args(program).output();
    let made = made.with_context(|| format!("cannot generate {path}"))?;
    if !made.status.success() {
        bail!("cannot generate {path}:\n{}", String::from_utf8_lossy(&made.stderr));
    }
    std::fs::write(path, made.stdout).with_context(|| format!("cannot write {path}"))
}

/// Fixes everything that can be fixed automatically.
pub(crate) fn fix() -> Result<()> {
    cargo(&["fmt", "--all"], &[])?;
    cargo(FMT_FUZZ, &[])?;
    cargo(&["clippy", "--workspace", "--all-targets", "--fix", "--allow-dirty", "--allow-staged"], &[])
}

fn step(
    times: &mut Vec<(&'static str, Duration)>,
    name: &'static str,
    check: impl FnOnce() -> Result<()>,
) -> Result<()> {
    println!("\n== {name}");
    let begun = Instant::now();
    check().with_context(|| format!("the step `{name}` failed"))?;
    times.push((name, begun.elapsed()));
    Ok(())
}

/// The folder into which cargo builds.
pub(crate) fn target_folder() -> PathBuf {
    std::env::var_os("CARGO_TARGET_DIR").map_or_else(|| PathBuf::from("target"), PathBuf::from)
}

pub(crate) fn cargo(args: &[&str], variables: &[(&str, &str)]) -> Result<()> {
    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let status = Command::new(cargo).args(args).envs(variables.iter().copied()).status().context("cannot run cargo")?;
    if !status.success() {
        bail!("cargo {} ended with {status}", args.join(" "));
    }
    Ok(())
}
