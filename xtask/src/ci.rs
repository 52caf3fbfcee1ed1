//! `cargo xtask check` and `cargo xtask ci`, and the other commands that only call cargo. The first step that fails
//! ends a run.

use crate::clients::{self, Clients};
use crate::tally::Tally;
use crate::{deploy, package, tidy};
use anyhow::{Context, Result, bail, ensure};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

/// The variables with the numbers of seeds, and their values in `check` and in `ci`. In a debug build, a seed of a
/// whole cluster takes up to two seconds.
const SEEDS: [(&str, &str, &str); 4] = [
    ("CLUSTER_SIM_SEEDS", "50", "300"),
    ("CLUSTER_SIM_CLUSTERS", "8", "40"),
    ("CLUSTER_SIM_CONTENTS", "4", "16"),
    ("CLUSTER_SIM_DAMAGES", "4", "10"),
];

/// The names of the tests that start our programs contain this.
const PROCESSES: &str = "proc_";

/// The names of the simulations contain this. Their clocks are simulated, so they can run at any speed.
const SIMULATIONS: &str = "::sim_";

/// How many tests with processes run at a time. They wait most of the time.
const PROCESSES_AT_ONCE: &str = "--test-threads=4";

/// The tests that play recordings of the reference. These contain timeouts and lifetimes, so no other test runs next to
/// them.
const RECORDINGS: &str = "proc_golden";

/// The room that the temporary files of the tests need at most. Containers often have 64 MiB.
const MEMORY_KIB_MIN: u64 = 4 << 20;

/// Formats the workspace for guided fuzzing, which `--all` does not include.
const FMT_FUZZ: &[&str] = &["fmt", "--manifest-path", "fuzz/Cargo.toml"];

/// Simulates this many clusters, beginning with a seed, and the content of as many others, without and with damage,
/// with each consensus.
pub(crate) fn sim(count: &str, first: &str) -> Result<()> {
    let variables = [
        ("CLUSTER_SIM_CLUSTERS", count),
        ("CLUSTER_SIM_CONTENTS", count),
        ("CLUSTER_SIM_DAMAGES", count),
        ("CLUSTER_SIM_FIRST", first),
    ];
    let worlds = ["sim_clusters", "sim_content_with", "sim_damage_with"];
    let args =
        [&["test", "--release", "--locked", "-p", "cluster-peer", "--test", "it", "--", "--nocapture"], &worlds[..]]
            .concat();
    cargo(&args, &variables)
}

/// Runs the quick checks: format, lints, and the tests without processes.
pub(crate) fn check() -> Result<()> {
    let mut steps = Steps::default();
    let tally = Tally::new()?;
    lint(&mut steps)?;
    steps.run("build", build)?;
    let mut variables = SEEDS.map(|(variable, few, _)| (variable, few)).to_vec();
    variables.extend(folder_in_memory());
    steps.run("test", || tally.run(&["--tests", "--", "--skip", PROCESSES], &variables))?;
    steps.print();
    tally.print()
}

/// A place for temporary files where syncs take no time, unless the user has chosen one. Tests load libraries from it.
fn folder_in_memory() -> Option<(&'static str, &'static str)> {
    let folder = "/dev/shm";
    let mounts = std::fs::read_to_string("/proc/mounts").ok()?;
    let mount = mounts.lines().rfind(|line| line.split(' ').nth(1) == Some(folder))?;
    (std::env::var_os("TMPDIR").is_none() && is_usable(mount)).then_some(("TMPDIR", folder))
}

/// Takes a line of `/proc/mounts`. Without a size, a tmpfs gets half of the memory.
fn is_usable(mount: &str) -> bool {
    let mut options = mount.split([' ', ',']);
    let size_kib = options.clone().find_map(|option| option.strip_prefix("size=")?.strip_suffix('k')?.parse().ok());
    size_kib.is_none_or(|size: u64| size >= MEMORY_KIB_MIN) && !options.any(|option| option == "noexec")
}

/// Runs every check.
pub(crate) fn ci() -> Result<()> {
    let mut steps = Steps::default();
    let tally = Tally::new()?;
    lint(&mut steps)?;
    let unchecked = steps.run("deploy", deploy::check)?;
    steps.run("build", build)?;
    let seeds = SEEDS.map(|(variable, _, many)| (variable, many));
    steps.run("test", || tally.run(&["--", "--skip", PROCESSES, "--skip", SIMULATIONS], &seeds))?;
    let packages = std::path::absolute(target_folder().join("debug/package"))?;
    steps.run("package", || package::write_packages(&target_folder().join("debug"), &packages))?;
    let mut clients: Clients = steps.run("clients", clients::install)?;
    steps.run("javascript", || clients.lint_javascript())?;
    let folder = clients.folder.display().to_string();
    let packages = packages.display().to_string();
    let mut variables = vec![(clients::VARIABLE, folder.as_str()), (package::VARIABLE, &packages)];
    steps.run("recordings", || tally.run(&["--tests", "--", RECORDINGS], &variables))?;
    // The steps above have used a real file system. Those below need not wait for its syncs.
    variables.extend(folder_in_memory());
    let seeds = [&seeds[..], folder_in_memory().as_slice()].concat();
    // The tests with processes leave half of the CPU time unused. Work that no real clock limits gets that.
    steps.run("processes, simulations, documentation", || {
        std::thread::scope(|scope| {
            let background = scope.spawn(|| {
                tally.run_in_background(&["--tests", "--", SIMULATIONS, "--skip", PROCESSES], &seeds)?;
                let doc = ["doc", "--workspace", "--no-deps", "--locked"];
                in_background(&cargo_command(&doc, &[("RUSTDOCFLAGS", "-D warnings")])).map(drop)
            });
            let processes =
                tally.run(&["--tests", "--", PROCESSES, "--skip", RECORDINGS, PROCESSES_AT_ONCE], &variables);
            background.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)).and(processes)
        })
    })?;
    steps.print();
    clients.print_skipped();
    deploy::print_skipped(&unchecked);
    tally.print()
}

fn lint(steps: &mut Steps) -> Result<()> {
    steps.run("format", || {
        cargo(&["fmt", "--all", "--check"], &[])?;
        cargo(&[FMT_FUZZ, &["--check"]].concat(), &[])
    })?;
    steps.run("clippy", || {
        cargo(&["clippy", "--workspace", "--all-targets", "--locked", "--", "-D", "warnings"], &[])
    })?;
    steps.run("tidy", tidy::run)
}

/// Builds the programs together with the tests. By themselves, they would have other features, and much would be
/// compiled twice.
fn build() -> Result<()> {
    cargo(&["build", "--workspace", "--all-targets", "--locked"], &[])
}

/// Writes the pages that are generated from the code. Tests fail if these are out of date.
pub(crate) fn docs() -> Result<()> {
    page("docs/reference/config.md", &["ipfs-cluster-service", "--", "config", "reference"])?;
    page("docs/openapi.json", &["ipfs-cluster-service", "--", "config", "openapi"])
}

/// Writes manual pages and completions of all programs to `folder`, in the layout that packages need.
pub(crate) fn man(folder: &str) -> Result<()> {
    cargo(&["build", "--workspace", "--locked", "--bins"], &[])?;
    package::write_pages(&target_folder().join("debug"), Path::new(folder))
}

/// Writes the output of one of our programs to a file.
fn page(path: &str, program: &[&str]) -> Result<()> {
    let made = cargo_command(&["run", "--quiet", "--locked", "--package"], &[]).args(program).output();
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

/// The steps that have passed, with their durations.
#[derive(Default)]
struct Steps(Vec<(&'static str, Duration)>);

impl Steps {
    fn run<T>(&mut self, name: &'static str, step: impl FnOnce() -> Result<T>) -> Result<T> {
        println!("\n== {name}");
        let begun = Instant::now();
        let result = step().with_context(|| format!("the step `{name}` failed"))?;
        self.0.push((name, begun.elapsed()));
        Ok(result)
    }

    fn print(&self) {
        println!("\nall checks passed in {} s", self.0.iter().map(|(_, time)| *time).sum::<Duration>().as_secs());
        self.0.iter().for_each(|(name, time)| println!("  {name:<38} {:>5} s", time.as_secs()));
    }
}

/// The folder into which cargo builds.
pub(crate) fn target_folder() -> PathBuf {
    std::env::var_os("CARGO_TARGET_DIR").map_or_else(|| PathBuf::from("target"), PathBuf::from)
}

pub(crate) fn cargo_command(args: &[&str], variables: &[(&str, &str)]) -> Command {
    let mut command = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    // `cargo run` has set these for xtask. The build script of `ring` watches them, so most of the workspace would be
    // rebuilt after each change between xtask and plain cargo.
    for (name, _) in std::env::vars_os() {
        if name.to_str().is_some_and(|name| name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_")) {
            command.env_remove(name);
        }
    }
    command.args(args).envs(variables.iter().copied());
    command
}

/// Runs cargo at the lowest priority. Its output is printed at its end, in one piece, and is returned too.
pub(crate) fn in_background(command: &Command) -> Result<String> {
    let mut nice = Command::new("nice");
    nice.args(["-n", "19"]).arg(command.get_program()).args(command.get_args());
    for (name, value) in command.get_envs() {
        match value {
            Some(value) => nice.env(name, value),
            None => nice.env_remove(name),
        };
    }
    let output = nice.output().context("cannot run nice")?;
    let text = String::from_utf8_lossy(&[output.stderr, output.stdout].concat()).into_owned();
    let args: Vec<_> = command.get_args().map(|arg| arg.to_string_lossy()).collect();
    println!("\n-- in the background: cargo {}\n{text}-- end", args.join(" "));
    ensure!(output.status.success(), "cargo {} ended with {}", args.join(" "), output.status);
    Ok(text)
}

pub(crate) fn cargo(args: &[&str], variables: &[(&str, &str)]) -> Result<()> {
    let status = cargo_command(args, variables).status().context("cannot run cargo")?;
    if !status.success() {
        bail!("cargo {} ended with {status}", args.join(" "));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_folder_in_memory_needs_room_and_must_run_programs() {
        let mounts = ["rw,nosuid", "rw,size=8388608k", "rw,size=65536k,inode64", "rw,noexec"];

        let usable = mounts.map(|options| is_usable(&format!("tmpfs /dev/shm tmpfs {options} 0 0")));

        assert_eq!(usable, [true, true, false, false]);
    }
}
