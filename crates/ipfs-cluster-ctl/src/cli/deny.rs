//! The command `deny`.

use clap::{Args, Subcommand};

#[derive(Debug, Subcommand)]
pub(crate) enum Deny {
    /// List the rules and the subscriptions
    Ls,
    /// Deny content at all peers that have an embedded node
    Add(Entries),
    /// Remove rules or subscriptions
    Rm(Entries),
}

#[derive(Debug, Args)]
#[group(required = true, multiple = true)]
pub(crate) struct Entries {
    /// A line of a denylist, such as CID, /ipfs/CID/path or /ipns/example.org
    #[arg(value_name = "RULE")]
    pub(crate) rules: Vec<String>,

    /// The URL of a list that each peer downloads once an hour
    #[arg(long, value_name = "URL")]
    pub(crate) subscribe: Vec<String>,
}
