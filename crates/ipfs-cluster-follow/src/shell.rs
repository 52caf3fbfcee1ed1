//! Completions for shells, and the manual page. The command line is read by hand (`args`), so it is described here a
//! second time for these two.

use crate::failure::{Doing, Failure};
use clap::{Arg, Command, ValueHint};
use std::path::Path;

const NAME: &str = "ipfs-cluster-follow";

fn definition() -> Command {
    let gateway =
        Arg::new("gateway").long("gateway").value_name("ADDRESS").help("Address of the IPFS daemon's gateway");
    let commands = [
        Command::new("init").about("Set up a follower with the configuration at a URL").args([
            Arg::new("url").value_name("URL").value_hint(ValueHint::Url).help("URL of the configuration"),
            gateway.clone(),
        ]),
        Command::new("run").about("Run the follower until it is stopped").args([
            Arg::new("init")
                .long("init")
                .value_name("URL")
                .value_hint(ValueHint::Url)
                .help("Run init with this URL first"),
            Arg::new("embedded").long("embedded").num_args(0).help("Use an embedded IPFS node"),
            Arg::new("space")
                .long("space")
                .value_name("SIZE")
                .help("Storage limit of the embedded node, such as 100GB"),
            gateway,
        ]),
        Command::new("info").about("Show whether the follower is running, and where its configuration is"),
        Command::new("list").about("List the follower's pins"),
    ];
    Command::new(NAME)
        .version(cluster_node::VERSION)
        .about("Follow other people's clusters: pin part of their pinsets without changing them")
        .disable_help_subcommand(true)
        .arg(
            Arg::new("config")
                .long("config")
                .value_name("FOLDER")
                .value_hint(ValueHint::DirPath)
                .help("Folder that contains the followers"),
        )
        .arg(Arg::new("completions").long("completions").value_name("SHELL").help("Print completions for a shell"))
        .arg(Arg::new("cluster").value_name("CLUSTER").help("Name of the cluster"))
        .subcommands(commands)
}

/// Prints completions for the shell with this name.
pub(crate) fn completions(shell: &str) -> Result<(), Failure> {
    let known = shell.parse::<clap_complete::Shell>();
    let shell = known
        .map_err(|_| Failure::new(format!("unknown shell \"{shell}\": use bash, elvish, fish, powershell or zsh")))?;
    cluster_cli::pages::completions(shell, definition());
    Ok(())
}

/// Writes the manual page into a folder.
pub(crate) fn manual(folder: &str) -> Result<(), Failure> {
    cluster_cli::pages::manual(Path::new(folder), definition()).doing("writing manual pages")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_description_is_consistent_and_has_every_command_of_the_help() {
        let described = definition();
        described.clone().debug_assert();

        for command in described.get_subcommands() {
            assert!(crate::help::program().contains(&format!("<cluster> {}", command.get_name())));
        }
    }
}
