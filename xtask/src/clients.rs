//! Installs fixed versions of third-party clients in `target`, to test the peer with them.

use crate::ci::{cargo, target_folder};
use anyhow::{Context, Result, ensure};
use std::path::{Path, PathBuf};
use std::process::Command;

/// Installed from PyPI.
const PYTHON: &str = "schemathesis==4.32.5";

/// Installed from npm.
const JAVASCRIPT: [&str; 8] = [
    "@helia/verified-fetch@8.0.4",
    "@nftstorage/ipfs-cluster@5.0.1",
    "@ipfs-shipyard/pinning-service-compliance@1.8.1",
    "playwright-core@1.66.1",
    "eslint@10.17.0",
    "@eslint/js@10.0.1",
    "globals@17.16.0",
    "typescript@7.1.2",
];

/// The variable by which tests find the folder.
pub(crate) const VARIABLE: &str = "IPFS_CLUSTER_TEST_CLIENTS";

/// Installs into a folder that does not exist yet.
type Installer = fn(&Path) -> Result<()>;

/// The installed clients.
#[derive(Debug, Default)]
pub(crate) struct Clients {
    /// Their folder.
    pub(crate) folder: PathBuf,
    /// What is missing, and why. The tests for it check nothing.
    left_out: Vec<String>,
}

impl Clients {
    /// Lints our JavaScript, and checks the types of the dashboard. Without the tools, `print_skipped` says so.
    pub(crate) fn lint_javascript(&mut self) -> Result<()> {
        let modules = self.folder.join("js/node_modules");
        if !modules.exists() {
            self.left_out.push("eslint and tsc, which could not be installed".into());
            return Ok(());
        }
        let args = ["--config", "xtask/eslint.config.cjs", "--max-warnings", "0", "crates", "xtask"];
        run(Command::new(modules.join(".bin/eslint")).args(args).env("NODE_PATH", &modules))?;
        run(Command::new(modules.join(".bin/tsc")).args([
            "--checkJs",
            "--project",
            "crates/cluster-api/src/restapi/dashboard",
        ]))
    }

    /// Prints what was not tested. This should be the last output, so that people read it.
    pub(crate) fn print_skipped(&self) {
        for left_out in &self.left_out {
            println!("\nNOT TESTED: {left_out}");
        }
    }
}

/// Installs the clients, and runs their tests.
pub(crate) fn test() -> Result<()> {
    let clients = install()?;
    cargo(&["build", "--workspace", "--locked", "--bins"], &[])?;
    let args = ["test", "--workspace", "--locked", "--test", "it", "clients::", "--", "--nocapture"];
    cargo(&args, &[(VARIABLE, &clients.folder.display().to_string())])?;
    clients.print_skipped();
    Ok(())
}

/// Installs the missing clients. Skips those that cannot be installed on this machine.
pub(crate) fn install() -> Result<Clients> {
    let folder = target_folder().join("clients");
    std::fs::create_dir_all(&folder).with_context(|| format!("cannot create {}", folder.display()))?;
    let folder = folder.canonicalize()?;
    let mut left_out = Vec::new();
    let installers: [(&str, Installer); 2] = [("python", python), ("js", javascript)];
    for (name, install) in installers {
        let (place, done) = (folder.join(name), folder.join(format!("{name}.done")));
        let wanted = format!("{PYTHON} {JAVASCRIPT:?}");
        if std::fs::read_to_string(&done).is_ok_and(|versions| versions == wanted) {
            continue;
        }
        // An unfinished earlier installation is useless.
        let _missing = std::fs::remove_dir_all(&place);
        match install(&place) {
            Ok(()) => std::fs::write(&done, wanted)?,
            Err(error) => {
                let _missing = std::fs::remove_dir_all(&place);
                left_out.push(format!("clients in {name}, which could not be installed ({error:#})"));
            }
        }
    }
    Ok(Clients { folder, left_out })
}

fn python(place: &Path) -> Result<()> {
    run(Command::new("python3").args(["-m", "venv"]).arg(place))?;
    run(Command::new(place.join("bin/pip")).args(["install", "--quiet", "--disable-pip-version-check", PYTHON]))
}

/// Install scripts are not run: one of them would download a daemon that no test needs.
fn javascript(place: &Path) -> Result<()> {
    std::fs::create_dir_all(place)?;
    std::fs::write(place.join("package.json"), r#"{ "private": true, "engines": { "node": ">=26" } }"#)?;
    let flags = ["install", "--ignore-scripts", "--omit=dev", "--no-audit", "--no-fund", "--loglevel=error"];
    run(Command::new("npm").args(flags).args(JAVASCRIPT).current_dir(place))
}

fn run(command: &mut Command) -> Result<()> {
    let name = command.get_program().display().to_string();
    let status = command.status().with_context(|| format!("cannot run {name}"))?;
    ensure!(status.success(), "{name} failed");
    Ok(())
}
