//! What a new user does: `up` on machines with default ports, the README's commands, packages, and files from any
//! editor.

mod deploy;
mod files;
mod invitations;
mod join;
mod operating;
mod package;
mod production;

use crate::machines::Machines;
use crate::peer::{CtlRun, ctl, look_again, service};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};
use tempfile::TempDir;

/// A machine, and the home folder of its user.
struct Host<'a> {
    machines: &'a Machines,
    name: String,
    home: TempDir,
}

impl<'a> Host<'a> {
    /// Adds the machine with the address `10.0.0.<number>`.
    fn new(machines: &'a Machines, number: u8) -> Self {
        let name = format!("m{number}");
        machines.add(&name, &format!("10.0.0.{number}"));
        Self { machines, name, home: tempfile::tempdir().expect("a folder") }
    }

    fn command(&self, mut program: Command, args: &[&str]) -> Command {
        program.env("HOME", self.home.path()).env("CLUSTER_PEERNAME", &self.name).args(args);
        if !program.get_envs().any(|(name, _)| name == "PATH") {
            program.env("PATH", std::env::var_os("PATH").unwrap_or_default());
        }
        self.machines.on(&self.name, &program)
    }

    fn run(&self, program: Command, args: &[&str]) -> CtlRun {
        CtlRun::of(&mut self.command(program, args))
    }

    /// Starts a program with this input. Both of its outputs go to one file.
    fn start(&self, program: Command, args: &[&str], input: &str) -> Terminal {
        let (file, path) = tempfile::NamedTempFile::new_in(self.home.path()).expect("a file").keep().expect("kept");
        let mut command = self.command(program, args);
        command.stdin(Stdio::piped()).stdout(file.try_clone().expect("a second handle")).stderr(file);
        let mut child = command.spawn().expect("the program starts");
        let _need_not_read = child.stdin.take().expect("piped").write_all(input.as_bytes());
        Terminal { child, path }
    }

    /// Runs `ipfs-cluster-service` until its peer is up.
    fn up(&self, args: &[&str], input: &str) -> Terminal {
        self.start(service(), args, input).until_up()
    }

    /// Runs `ipfs-cluster-ctl` until its output has this text so many times.
    fn until(&self, args: &[&str], text: &str, count: usize) {
        eventually(|| {
            let run = self.run(ctl(), args);
            if run.stdout.matches(text).count() == count { Ok(()) } else { Err(format!("{run:?}")) }
        });
    }

    fn secret(&self) -> String {
        self.run(service(), &["config", "secret"]).stdout
    }

    fn service_json(&self) -> PathBuf {
        self.home.path().join(".ipfs-cluster/service.json")
    }
}

/// A running program and its output. It is killed when this is dropped.
struct Terminal {
    child: Child,
    path: PathBuf,
}

impl Terminal {
    fn text(&self) -> String {
        std::fs::read_to_string(&self.path).expect("text")
    }

    fn until_up(self) -> Self {
        eventually(|| if self.text().contains("To add a machine") { Ok(()) } else { Err(self.text()) });
        self
    }

    /// The arguments of the command for the next machine.
    fn invitation(&self) -> Vec<String> {
        let text = self.text();
        let line = text.lines().find(|line| line.starts_with("  ipfs-cluster-service up --join")).expect(&text);
        line.split_whitespace().skip(1).map(str::to_owned).collect()
    }

    /// Waits until it has failed, and returns its output.
    fn failure(mut self) -> String {
        let status = eventually(|| self.child.try_wait().expect("a child").ok_or_else(|| self.text()));
        assert_eq!(status.code(), Some(1), "{}", self.text());
        self.text()
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        let _already_gone = (self.child.kill(), self.child.wait());
    }
}

fn eventually<T>(mut check: impl FnMut() -> Result<T, String>) -> T {
    let begun = Instant::now();
    loop {
        match check() {
            Ok(value) => return value,
            Err(last) => look_again(begun, format_args!("{last}")),
        }
        std::thread::sleep(Duration::from_millis(50));
    }
}

/// A file of the repository.
fn repository(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(path)
}
