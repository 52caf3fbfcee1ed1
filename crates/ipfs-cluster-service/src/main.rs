//! `ipfs-cluster-service`: runs a peer, and manages its configuration and state.

mod cli;
mod cmd;
mod failure;
mod prompt;

use crate::failure::Doing;
use clap::{CommandFactory, Parser};
use cluster_cli::args::as_defined;
use std::process::ExitCode;

fn main() -> ExitCode {
    cluster_cli::pipe::end_without_readers();
    cluster_node::limits::raise_open_files();
    let mut cli = cli::Cli::parse_from(as_defined(&cli::Cli::command(), std::env::args_os()));
    let logging = cluster_node::logging::start(cli.level()).doing("setting log levels");
    let Some(command) = cli.command.take() else {
        // As in the reference: the help, and exit code 1.
        print!("{}", cli::Cli::command().render_long_help());
        return ExitCode::FAILURE;
    };
    match logging.and_then(|()| cmd::run(cli, command)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => failure.report(),
    }
}
