//! The arguments of `pin import`. No flag takes the token itself, because other users can read the process list.

use super::Options;
use clap::Args;
use cluster_types::GoDuration;
use std::path::PathBuf;

#[derive(Debug, Args)]
pub(crate) struct PinImport {
    /// Endpoint of the service, as for `ipfs pin remote service add`
    #[arg(long, value_name = "URL")]
    pub(crate) service: String,

    /// Read the token of the service from this file instead of PINNING_SERVICE_TOKEN; `-` is standard input
    #[arg(long, value_name = "FILE")]
    pub(crate) service_token_file: Option<PathBuf>,

    /// Only pins with one of these statuses at the service, separated by commas
    #[arg(long, value_name = "STATUSES", value_delimiter = ',', default_value = "queued,pinning,pinned,failed")]
    #[arg(value_parser = ["queued", "pinning", "pinned", "failed"], hide_possible_values = true)]
    pub(crate) status: Vec<String>,

    /// Set both the minimum and the maximum replication factor
    #[arg(short = 'r', long, default_value_t = 0, value_name = "N", allow_negative_numbers = true)]
    pub(crate) replication: i32,

    #[command(flatten)]
    pub(crate) options: Options,

    /// Do not wait for the content
    #[arg(long)]
    pub(crate) no_wait: bool,

    /// Stop waiting when no content has arrived for this long; 0s: check only once
    #[arg(long, default_value = "5m", value_name = "DURATION", conflicts_with = "no_wait")]
    pub(crate) stall_timeout: GoDuration,
}
