//! The arguments of `get`, `cat` and `ls`.

use clap::Args;
use std::path::PathBuf;

#[derive(Debug, Args)]
pub(crate) struct Source {
    /// CID or name of a pin, or a path below it
    #[arg(value_name = "CID[/PATH]")]
    pub(crate) path: String,
}

#[derive(Debug, Args)]
pub(crate) struct Get {
    #[command(flatten)]
    pub(crate) source: Source,

    /// The source before the name of a pin was replaced in it.
    #[arg(skip)]
    pub(crate) typed: String,

    /// Save under this name, or in this directory if it ends in a slash [default: the last segment of the path]
    #[arg(short, long, value_name = "TARGET")]
    pub(crate) output: Option<PathBuf>,

    /// Replace an existing file. A directory is never replaced
    #[arg(long)]
    pub(crate) force: bool,
}
