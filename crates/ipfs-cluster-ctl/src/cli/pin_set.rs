//! The arguments of `pin set`.

use clap::Args;

#[derive(Debug, Args)]
pub(crate) struct PinSet {
    /// CIDs or names of the pins to change
    #[arg(value_name = "CID", conflicts_with = "Where")]
    pub(crate) cids: Vec<String>,
    /// Change all pins
    #[arg(long, conflicts_with_all = ["cids", "Where"])]
    pub(crate) all: bool,
    /// Only show which pins would be changed
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Set the name
    #[arg(short = 'n', long = "name", value_name = "NAME")]
    pub(crate) new_name: Option<String>,
    /// Set both replication factors; -1: every peer; 0: the cluster's default
    #[arg(short, long, value_name = "N", allow_negative_numbers = true)]
    pub(crate) replication: Option<i32>,
    /// Set the minimum replication factor
    #[arg(
        long,
        visible_alias = "rmin",
        value_name = "N",
        allow_negative_numbers = true,
        conflicts_with = "replication"
    )]
    pub(crate) replication_min: Option<i32>,
    /// Set the maximum replication factor
    #[arg(
        long,
        visible_alias = "rmax",
        value_name = "N",
        allow_negative_numbers = true,
        conflicts_with = "replication"
    )]
    pub(crate) replication_max: Option<i32>,
    /// Remove the pins after this duration, such as 48h, or never
    #[arg(long, value_name = "DURATION|never")]
    pub(crate) expire_in: Option<String>,
    /// Set a key of the metadata; can be repeated
    #[arg(long = "metadata", value_name = "KEY=VALUE")]
    pub(crate) set_metadata: Vec<String>,
    /// Remove a key of the metadata; can be repeated
    #[arg(long, value_name = "KEY")]
    pub(crate) unset_metadata: Vec<String>,
    #[command(flatten)]
    pub(crate) conditions: Box<Where>,
}

#[derive(Debug, Args)]
#[command(next_help_heading = "Search")]
pub(crate) struct Where {
    /// Only pins with this name
    #[arg(long = "where-name", value_name = "NAME")]
    pub(crate) name: Option<String>,
    /// How names are compared: exact (the default), prefix or partial; iexact, iprefix and ipartial ignore case
    #[arg(long = "where-match", value_name = "HOW", requires = "name")]
    pub(crate) how: Option<String>,
    /// Only pins with this metadata; can be repeated
    #[arg(long = "where-metadata", value_name = "KEY=VALUE")]
    pub(crate) metadata: Vec<String>,
    /// Only pins that the peer with this name or ID should hold
    #[arg(long = "where-peer", value_name = "PEER")]
    pub(crate) peer: Option<String>,
    /// Only pins created at or after this date or time, such as 2030-12-31
    #[arg(long = "where-created-after", value_name = "TIME")]
    pub(crate) created_after: Option<String>,
    /// Only pins created before this date or time
    #[arg(long = "where-created-before", value_name = "TIME")]
    pub(crate) created_before: Option<String>,
    /// Only pins that expire at or after this date or time
    #[arg(long = "where-expires-after", value_name = "TIME")]
    pub(crate) expires_after: Option<String>,
    /// Only pins that expire before this date or time
    #[arg(long = "where-expires-before", value_name = "TIME")]
    pub(crate) expires_before: Option<String>,
    /// Only pins that are known to have at least this size
    #[arg(long = "where-size-min", value_name = "BYTES")]
    pub(crate) size_min: Option<String>,
    /// Only pins that are known to have at most this size
    #[arg(long = "where-size-max", value_name = "BYTES")]
    pub(crate) size_max: Option<String>,
    /// Only pins with one of these statuses at some peer, separated by commas
    #[arg(long = "where-status", value_name = "STATUSES")]
    pub(crate) status: Option<String>,
}
