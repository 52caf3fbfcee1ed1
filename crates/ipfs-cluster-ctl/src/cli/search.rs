//! The flags with which `pin ls` and `status` search.

use clap::Args;

#[derive(Debug, Default, Args)]
#[command(next_help_heading = "Search")]
pub(crate) struct Search {
    /// Only pins with this name
    #[arg(short, long, value_name = "NAME", allow_hyphen_values = true)]
    pub(crate) name: Option<String>,
    /// How names are compared: exact (the default), prefix or partial; iexact, iprefix and ipartial ignore case
    #[arg(long = "match", value_name = "HOW", requires = "name")]
    pub(crate) how: Option<String>,
    /// Only pins with this metadata; can be repeated
    #[arg(long, value_name = "KEY=VALUE")]
    pub(crate) metadata: Vec<String>,
    /// Only pins that the peer with this name or ID should hold
    #[arg(long, value_name = "PEER")]
    pub(crate) peer: Option<String>,
    /// Only pins created at or after this date or time, such as 2030-12-31
    #[arg(long, value_name = "TIME")]
    pub(crate) created_after: Option<String>,
    /// Only pins created before this date or time
    #[arg(long, value_name = "TIME")]
    pub(crate) created_before: Option<String>,
    /// Only pins that expire at or after this date or time
    #[arg(long, value_name = "TIME")]
    pub(crate) expires_after: Option<String>,
    /// Only pins that expire before this date or time
    #[arg(long, value_name = "TIME")]
    pub(crate) expires_before: Option<String>,
    /// Only pins that are known to have at least this size, in bytes or such as 100MB
    #[arg(long, value_name = "SIZE")]
    pub(crate) size_min: Option<String>,
    /// Only pins that are known to have at most this size
    #[arg(long, value_name = "SIZE")]
    pub(crate) size_max: Option<String>,
    /// Sort by cid (the default), newest, name or size
    #[arg(long, value_name = "ORDER")]
    pub(crate) sort: Option<String>,
    /// Print at most this many pins, up to 10000
    #[arg(long, value_name = "N")]
    pub(crate) limit: Option<String>,
    /// Continue a list that --limit has cut
    #[arg(long, value_name = "CURSOR")]
    pub(crate) cursor: Option<String>,
    /// Print only the number of pins
    #[arg(long)]
    pub(crate) count: bool,
}
