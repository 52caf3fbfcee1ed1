//! The rules of this repository that the compiler cannot check. Each is a function of plain values, with a test that
//! shows that it can fail.

mod dependencies;
mod errors;
mod files;
mod layers;
mod links;
mod proofs;
mod unused;

use anyhow::{Context, Result, bail};
use std::process::Command;

/// Checks all rules, and reports all violations.
pub(crate) fn run() -> Result<()> {
    let (metadata, paths) = (metadata()?, tracked_files()?);
    let read = |path: &String| Some((path.clone(), std::fs::read_to_string(path).ok()?));
    let texts: Vec<(String, String)> = paths.iter().filter_map(read).collect();
    let mut wrong = layers::check(&metadata)?;
    wrong.extend(dependencies::check(&output_of_cargo(dependencies::LIST)?));
    wrong.extend(unused::check(&metadata, &texts)?);
    wrong.extend(errors::check(&texts));
    wrong.extend(links::check(&paths, &texts));
    wrong.extend(proofs::check(&texts));
    wrong.extend(texts.iter().flat_map(|(path, text)| files::check(path, text)));
    if wrong.is_empty() {
        println!("tidy");
        return Ok(());
    }
    bail!("{}", wrong.join("\n"))
}

fn metadata() -> Result<serde_json::Value> {
    let output = output_of_cargo(&["metadata", "--no-deps", "--locked", "--format-version", "1"])?;
    serde_json::from_str(&output).context("the output of cargo metadata is not valid JSON")
}

fn output_of_cargo(args: &[&str]) -> Result<String> {
    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let output = Command::new(cargo).args(args).output().context("cannot run cargo")?;
    if !output.status.success() {
        bail!("cargo {} failed:\n{}", args.join(" "), String::from_utf8_lossy(&output.stderr));
    }
    String::from_utf8(output.stdout).context("the output of cargo is not UTF-8")
}

fn tracked_files() -> Result<Vec<String>> {
    let output = Command::new("git").args(["ls-files"]).output().context("cannot run git")?;
    let listed = String::from_utf8(output.stdout).context("a file name is not UTF-8")?;
    Ok(listed.lines().map(str::to_owned).collect())
}
