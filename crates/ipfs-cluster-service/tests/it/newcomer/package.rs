//! Runs the packages that `cargo xtask ci` builds, and the entry point of the container image.

use super::{Host, repository};
use crate::machines::Machines;
use crate::peer::{CtlRun, ctl, sibling_program};
use std::path::{Path, PathBuf};
use std::process::Command;

/// The package with this extension. `None`: the test is skipped.
fn package(extension: &str) -> Option<PathBuf> {
    let folder = std::env::var_os("IPFS_CLUSTER_TEST_PACKAGES").and_then(|folder| std::fs::read_dir(folder).ok());
    let mut paths = folder.into_iter().flatten().map(|entry| entry.expect("an entry").path());
    let found = paths.find(|path| path.extension().is_some_and(|found| found == extension));
    if found.is_none() {
        cluster_testkit::skip(format!("IPFS_CLUSTER_TEST_PACKAGES names no folder with a .{extension}"));
    }
    found
}

/// A shell that finds the programs in this folder.
pub(super) fn shell(programs: &Path) -> Command {
    let mut command = Command::new("sh");
    command.env("PATH", format!("{}:{}", programs.display(), std::env::var("PATH").expect("set")));
    command.env("CLUSTER_MDNSINTERVAL", "0s");
    command
}

fn succeeds(command: &mut Command) {
    let run = CtlRun::of(command);
    assert_eq!(run.code, 0, "{command:?}: {run:?}");
}

#[test]
fn proc_the_tour_of_the_readme_works_with_the_tarball() {
    let (Some(tarball), Some(machines)) = (package("gz"), Machines::new()) else { return };
    let host = Host::new(&machines, 1);
    succeeds(
        Command::new("tar").arg("-xzf").arg(tarball).args(["--strip-components", "1", "-C"]).arg(host.home.path()),
    );
    let shell = || shell(&host.home.path().join("bin"));
    let readme = std::fs::read_to_string(repository("README.md")).unwrap();
    let up = readme.lines().find_map(|line| line.strip_prefix("target/release/")).unwrap();
    let _up = host.start(shell(), &["-c", &format!("exec {up}")], "").until_up();

    let tour = readme.split("```console\n").nth(1).and_then(|rest| rest.split("```").next()).unwrap();
    let (commands, outputs): (Vec<&str>, Vec<&str>) = tour.lines().partition(|line| line.starts_with("$ "));
    let script: Vec<&str> = commands.iter().map(|line| &line[2..]).collect();
    let run = host.run(shell(), &["-ec", &format!("export TMPDIR=$HOME\n{}", script.join("\n"))]);

    // The line of a status has the name of the machine and the time, in the layout of a terminal.
    let stable =
        |line: &str| (!line.is_empty()).then(|| if line.contains("PINNED") { "PINNED" } else { line }.to_owned());
    let printed: Vec<String> = run.stdout.lines().filter_map(stable).collect();
    assert_eq!((run.code, printed), (0, outputs.into_iter().filter_map(stable).collect()), "{run:?}");
}

#[test]
fn proc_the_service_of_the_deb_starts_without_another_step() {
    let (Some(deb), Some(machines)) = (package("deb"), Machines::new()) else { return };
    let host = Host::new(&machines, 1);
    let root = host.home.path();
    succeeds(Command::new("dpkg-deb").arg("--raw-extract").arg(deb).arg(root.join("deb")));
    for program in ["ipfs-cluster-service", "ipfs-cluster-ctl", "ipfs-cluster-follow"] {
        for file in
            ["bin/*", "share/man/man1/*.1.gz", "share/bash-completion/completions/*", "share/zsh/vendor-completions/_*"]
        {
            assert!(root.join("deb/usr").join(file.replace('*', program)).is_file(), "{file} of {program}");
        }
    }
    for script in ["postinst", "prerm", "postrm"] {
        succeeds(Command::new("sh").arg("-n").arg(root.join("deb/DEBIAN").join(script)));
    }

    let unit = std::fs::read_to_string(root.join("deb/usr/lib/systemd/system/ipfs-cluster.service")).unwrap();
    let value = |key: &str| unit.lines().find_map(|line| line.strip_prefix(key)).unwrap();
    let variables = value("Environment=").replace("/var/lib", "$HOME");
    let script = format!("export {variables}; . $HOME/deb/etc/default/ipfs-cluster; exec {}", value("ExecStart="));
    let _service = host.start(shell(&root.join("deb/usr/bin")), &["-ec", &script], "").until_up();

    host.until(&["health"], "ok\n", 1);
}

/// `docker run -p` forwards to the network address of the container.
#[test]
fn proc_the_container_starts_without_a_kubo_and_answers_at_its_network_address() {
    let Some(machines) = Machines::new() else { return };
    let (container, outside) = (Host::new(&machines, 1), Host::new(&machines, 2));
    let image = std::fs::read_to_string(repository("deploy/Dockerfile")).unwrap();
    let default: Vec<String> =
        serde_json::from_str(image.lines().find_map(|line| line.strip_prefix("CMD ")).unwrap()).unwrap();
    // The namespace has only one user, so the entry point must not change to another.
    let entry = std::fs::read_to_string(repository("deploy/entrypoint.sh")).unwrap().replace("$(id -u)", "1000");
    let mut shell = shell(sibling_program("ipfs-cluster-ctl").parent().unwrap());
    shell.env("IPFS_CLUSTER_PATH", container.home.path().join("data"));
    let _running = container.start(shell, &["-c", &entry, "entrypoint.sh", &default[0]], "").until_up();

    let file = repository("LICENSE-MIT");
    let added = outside.run(ctl(), &["--host", "/ip4/10.0.0.1/tcp/9094", "add", "-Q", file.to_str().unwrap()]);
    let read =
        outside.run(Command::new("curl"), &["-fsS", &format!("http://10.0.0.1:8080/ipfs/{}", added.stdout.trim())]);

    assert_eq!(read.stdout, std::fs::read_to_string(file).unwrap(), "{added:?} {read:?}");
}
