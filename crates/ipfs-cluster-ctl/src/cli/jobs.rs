//! The command `jobs`.

use clap::{Args, Subcommand};

#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true)]
pub(crate) struct Jobs {
    #[command(subcommand)]
    pub(crate) command: Option<JobCommand>,
    /// Also list the uploads that have succeeded, and the workers that are not failing
    #[arg(short, long)]
    pub(crate) all: bool,
}

#[derive(Debug, Subcommand)]
pub(crate) enum JobCommand {
    /// Cancel a job at any member. Exit code 3: it has ended in another way, or not yet
    Cancel {
        /// Its ID
        id: String,
    },
    /// Wait for the end of a job. Exit code 3: it has failed, or was cancelled
    Wait {
        /// Its ID
        id: String,
    },
}
