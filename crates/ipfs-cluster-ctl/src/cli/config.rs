//! The command `config`.

use clap::Subcommand;

#[derive(Debug, Subcommand)]
pub(crate) enum Config {
    /// List the settings, where each value comes from, and the peers that differ
    Ls,
    /// Print the value of a setting
    Get {
        /// Such as cluster.scrub_interval, or only scrub_interval
        key: String,
    },
    /// Change settings at all peers, without a restart; they win over service.json
    Set {
        /// Keys, each with its value: KEY VALUE or KEY=VALUE. The value - is read from standard input
        #[arg(required = true, allow_negative_numbers = true, value_name = "KEY VALUE")]
        pairs: Vec<String>,
    },
    /// Remove settings, so that each peer uses its service.json again
    Unset {
        /// The keys
        #[arg(required = true)]
        keys: Vec<String>,
    },
}
