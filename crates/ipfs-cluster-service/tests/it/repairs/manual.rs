//! Takes commands from the numbered steps of the manual, and runs them in a shell.

use crate::peer::{CtlRun, Peer, READY, run_by, service, sibling_program};
use std::path::Path;
use std::process::Command;

/// The numbered steps below a heading.
pub(crate) struct Procedure(Vec<String>);

/// A command of a step.
#[derive(Debug)]
pub(super) struct Step {
    command: String,
}

impl Procedure {
    /// Fails unless there are as many steps as the test follows.
    #[track_caller]
    pub(crate) fn of(page: &str, heading: &str, count: usize) -> Self {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs").join(page);
        let text = std::fs::read_to_string(path).expect("the page exists");
        let (_, below) = text.split_once(&format!("# {heading}\n")).expect("the page has this heading");
        let mut steps: Vec<String> = Vec::new();
        for line in below.lines().take_while(|line| !line.starts_with('#')) {
            if line.starts_with(&format!("{}. ", steps.len() + 1)) {
                steps.push(line.to_owned());
            } else if let Some(step) = steps.last_mut().filter(|_| line.starts_with("   ")) {
                step.extend(["\n", line]);
            }
        }
        assert_eq!(steps.len(), count, "{page}, {heading}");
        Self(steps)
    }

    /// Fails unless the step with this number has exactly this command.
    #[track_caller]
    pub(super) fn step(&self, number: usize, command: &str) -> Step {
        let text = &self.0[number - 1];
        assert!(text.contains(&format!("`{command}`")), "`{command}` is not in: {text}");
        Step { command: command.to_owned() }
    }

    /// The block of code in the step with this number.
    #[track_caller]
    pub(crate) fn block(&self, number: usize) -> &str {
        let block = self.0[number - 1].split("```").nth(1).and_then(|block| block.split_once('\n'));
        block.expect("the step has a block of code").1.trim()
    }

    /// The shell script of the step with this number, with each of these texts replaced.
    #[track_caller]
    pub(super) fn script(&self, number: usize, replaced: &[(&str, &str)]) -> Step {
        let script = replaced.iter().fold(self.block(number).to_owned(), |script, (from, to)| script.replace(from, to));
        Step { command: script }
    }
}

impl Step {
    /// Fills in a placeholder.
    pub(super) fn with(self, placeholder: &str, value: &str) -> Self {
        let words: Vec<_> =
            self.command.split(' ').map(|word| if word == placeholder { value } else { word }).collect();
        Self { command: words.join(" ") }
    }

    /// `api`: the address of the peer in this folder, if it runs.
    pub(super) fn run(&self, folder: &Path, api: Option<&str>) -> CtlRun {
        let ctl = format!("'{}' --host {}", sibling_program("ipfs-cluster-ctl").display(), api.unwrap_or("none"));
        let command = self.command.replace("ipfs-cluster-ctl", &ctl);
        CtlRun::of(&mut shell(folder, &format!("echo y | {{ {command}; }}")))
    }

    pub(super) fn start(&self, folder: &Path) -> Peer {
        Peer::start_as(shell(folder, &format!("exec {}", self.command)), folder, READY)
    }
}

/// Starts the peer in this folder, which must fail. Returns its output.
pub(super) fn refusal(folder: &Path) -> String {
    let mut limited = Command::new("timeout");
    limited.arg("60");
    let run = CtlRun::of(run_by(limited, &service()).arg("--config").arg(folder).arg("daemon"));
    assert_eq!(run.code, 1, "{run:?}");
    run.stderr
}

fn shell(folder: &Path, script: &str) -> Command {
    let (program, mut shell) = (service(), Command::new("sh"));
    let script = script.replace("ipfs-cluster-service", &format!("'{}'", program.get_program().display()));
    shell.args(["-c", &script]).current_dir(folder).env_clear();
    shell.envs(program.get_envs().filter_map(|(name, value)| Some((name, value?))));
    shell.env("IPFS_CLUSTER_PATH", folder).env("IPFS_CLUSTER_LOG_LEVEL", "info");
    shell
}
