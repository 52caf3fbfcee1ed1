//! Checks the files in `deploy/` with the programs that read them. A check whose program is missing is skipped.

use anyhow::{Context, Result, ensure};
use std::io::ErrorKind;
use std::process::Command;

/// Values that together enable every part of the chart.
const CHART_VALUES: [&str; 2] = [
    "--set=image=any,public=true,metrics.enabled=true,storage.className=fast,env.CLUSTER_EMBEDDED_COPYMAX=1MB",
    "--set=image=any,kubo.enabled=true,settings.feed_events=1000000,existingSecret=own,networkPolicy.enabled=false",
];

/// Returns a notice for each program that is missing.
pub(crate) fn check() -> Result<Vec<String>> {
    let scripts = run("git", &["ls-files", "*.sh", ".ci/run", "deploy/debian/p*"])?.context("git is missing")?;
    let checks = [
        ("the shell scripts", "shellcheck", scripts.lines().collect()),
        ("the trials", "ruff", vec!["check", "--no-cache", "--target-version=py315", "deploy/trial"]),
        ("the scrape configuration", "promtool", vec!["check", "config", "deploy/prometheus/prometheus.yml"]),
        ("the alert rules", "promtool", vec!["test", "rules", "deploy/prometheus/alerts.test.yml"]),
        ("the Helm chart", "helm", vec!["lint", "--strict", "deploy/helm", CHART_VALUES[0]]),
        ("the Helm chart with Kubo", "helm", vec!["lint", "--strict", "deploy/helm", CHART_VALUES[1]]),
    ];
    let mut skipped = Vec::new();
    for (subject, program, args) in checks {
        match run(program, &args)? {
            Some(_) => println!("checked {subject}"),
            None => skipped.push(format!("{subject}, because {program} is missing")),
        }
    }
    Ok(skipped)
}

pub(crate) fn print_skipped(skipped: &[String]) {
    skipped.iter().for_each(|notice| println!("\nNOT TESTED: {notice}"));
}

/// Returns the output of a program. `None`: the program is missing.
fn run(program: &str, args: &[&str]) -> Result<Option<String>> {
    let output = match Command::new(program).args(args).output() {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        output => output.with_context(|| format!("cannot run {program}"))?,
    };
    let (printed, errors) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    ensure!(output.status.success(), "{program} {} failed:\n{printed}{errors}", args.join(" "));
    Ok(Some(printed.into_owned()))
}
