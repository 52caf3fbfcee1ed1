//! The arguments of `pin trash` and `pin restore`.

use clap::{ArgGroup, Args};
use cluster_types::Cid;

#[derive(Debug, Args)]
pub(crate) struct Removals {
    /// Only pins that this user has removed
    #[arg(long, value_name = "NAME")]
    pub(crate) user: Option<String>,
    /// Only pins removed since then: an age such as 2h, a date, or a time such as 2030-12-31T18:00:00Z
    #[arg(long, value_name = "TIME")]
    pub(crate) since: Option<String>,
    /// Only pins removed until then
    #[arg(long, value_name = "TIME")]
    pub(crate) until: Option<String>,
}

#[derive(Debug, Args)]
pub(crate) struct Trash {
    /// Only this CID
    pub(crate) cid: Option<Cid>,
    #[command(flatten)]
    pub(crate) removals: Removals,
    /// Print at most this many pins
    #[arg(long, value_name = "N")]
    pub(crate) limit: Option<u64>,
}

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("choice").args(["cids", "user", "since", "until", "all"]).multiple(true).required(true))]
pub(crate) struct Restore {
    /// CIDs to restore, or names that only one removed pin has
    #[arg(value_name = "CID")]
    pub(crate) cids: Vec<String>,
    #[command(flatten)]
    pub(crate) removals: Removals,
    /// Restore the whole trash, including expired pins
    #[arg(long, conflicts_with_all = ["cids", "Removals"])]
    pub(crate) all: bool,
    /// Only show what would be restored, and which content is gone
    #[arg(long)]
    pub(crate) dry_run: bool,
}
