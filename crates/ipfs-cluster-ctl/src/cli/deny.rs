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
    /// Unpin a CID, and delete it from the trash and the disk of each peer, for good. Exit code 3: a peer still has some of it
    Purge {
        /// CID of the content. Deny it first, so that nobody brings it back
        cid: cluster_types::Cid,
    },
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
