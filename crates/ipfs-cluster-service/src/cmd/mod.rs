//! The commands, each in its own file.

mod config;
mod daemon;
mod embedded;
mod find;
mod init;
mod join;
mod output;
mod running;
mod secret;
mod state;
mod together;
mod up;
mod welcome;

pub(crate) use together::PEERS_MAX;

use crate::cli::{Cli, Command, Embedded, Up};
use crate::failure::{Doing, Failure};
use clap::CommandFactory;
use cluster_node::folder::Folder;
use std::ffi::OsString;
use std::path::PathBuf;

/// Runs the command.
pub(crate) fn run(cli: Cli, command: Command) -> Result<(), Failure> {
    let command = match command {
        Command::Completions { shell } => {
            cluster_cli::pages::completions(shell, Cli::command());
            return Ok(());
        }
        Command::Man { folder } => {
            return cluster_cli::pages::manual(&folder, Cli::command()).doing("writing manual pages");
        }
        command => command,
    };
    let folder = folder(cli.config)?;
    match command {
        Command::Completions { .. } | Command::Man { .. } => Ok(()), // Handled above: they need no folder.
        Command::Init(args) => init::run(&folder, &args, cli.force),
        Command::Daemon(args) => daemon::run(&folder, &args, cli.force),
        Command::Up(Up { peers: Some(count), randomports, .. }) => together::run(&folder, count, randomports),
        Command::Up(args) => up::run(&folder, &args, cli.force),
        Command::Find(args) => find::run(&folder, &args),
        Command::State(command) => state::run(&folder, command, cli.force),
        Command::Embedded(Embedded::Import(args)) => embedded::import(&folder, &args),
        Command::Embedded(Embedded::Ls) => embedded::list(&folder),
        Command::Embedded(Embedded::Rm { cids }) => embedded::unpin(&folder, &cids),
        Command::Embedded(Embedded::Rebuild) => embedded::rebuild(&folder),
        Command::Config(command) => config::run(&folder, &command),
        Command::Version => {
            println!("{}", cluster_node::VERSION);
            Ok(())
        }
    }
}

/// The folder of a peer, in the home folder.
const DEFAULT_FOLDER: &str = ".ipfs-cluster";

/// The given folder, or `~/.ipfs-cluster`. In a file for containers, an unset variable results in an empty text.
fn folder(given: Option<OsString>) -> Result<Folder, Failure> {
    let path = match given.filter(|path| !path.is_empty()) {
        Some(path) => PathBuf::from(path),
        None => {
            let home = std::env::home_dir().filter(|home| !home.as_os_str().is_empty());
            let text = "no home folder found: set --config FOLDER or IPFS_CLUSTER_PATH";
            home.ok_or_else(|| Failure::new("finding the configuration folder", text))?.join(DEFAULT_FOLDER)
        }
    };
    let absolute = std::path::absolute(&path).map_err(|e| Failure::new("finding the configuration folder", e))?;
    Ok(Folder::new(absolute))
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;

    /// Some images have an entry point that adds `daemon` to the arguments. They must still start.
    #[test]
    fn the_daemon_ignores_extra_arguments() {
        let cli = Cli::try_parse_from(["ipfs-cluster-service", "daemon", "daemon", "--bootstrap", ""]).expect("read");
        assert!(matches!(cli.command, Some(Command::Daemon(_))));
    }

    #[test]
    fn an_empty_folder_path_selects_the_default() {
        let cli = Cli::try_parse_from(["ipfs-cluster-service", "--config", "", "version"]).expect("read");
        assert_eq!(folder(cli.config).expect("a home"), folder(None).expect("a home"));
    }
}
