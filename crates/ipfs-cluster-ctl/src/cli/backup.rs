//! The arguments of `backup`.

use clap::{Args, Subcommand};
use cluster_types::Cid;

#[derive(Debug, Subcommand)]
pub(crate) enum Backup {
    /// Back up the pinset, the users and all content. Exit code 3: some content is lacking
    Create {
        /// Continue the location as it is, also if another cluster has used it last, or backups have vanished
        #[arg(long)]
        take_over: bool,
        /// Carry no keys and files of the peer with this ID over from earlier backups
        #[arg(long, value_name = "PEER")]
        forget_node: Option<String>,
    },
    /// List the backups, the oldest first
    Ls,
    /// Read and hash all backups. Exit code 3: something is damaged, or the latest backup is incomplete
    Verify,
    /// Restore pins with their content; existing ones stay as they are. Exit code 3: some have failed
    Restore(Box<BackupRestore>),
    /// Remove old backups, and the content that only they need
    Prune {
        /// Keep this many of the latest backups, and those that stay by their age [default: backup.keep]
        #[arg(long, value_name = "N")]
        keep: Option<u32>,
        /// Only show what would be removed
        #[arg(long)]
        dry_run: bool,
    },
}

#[derive(Debug, Args)]
pub(crate) struct BackupRestore {
    /// Only these CIDs
    #[arg(value_name = "CID")]
    pub(crate) cids: Vec<Cid>,
    /// Use the backup with this ID [default: the latest]
    #[arg(long, value_name = "ID")]
    pub(crate) backup: Option<String>,
    /// Use the latest backup until then: an age such as 48h, a date, or a time such as 2030-12-31T18:00:00Z
    #[arg(long, value_name = "TIME", conflicts_with = "backup")]
    pub(crate) at: Option<String>,
    /// Only pins with this name
    #[arg(short, long, value_name = "NAME", allow_hyphen_values = true)]
    pub(crate) name: Option<String>,
    /// How names are compared: exact (the default), prefix or partial; iexact, iprefix and ipartial ignore case
    #[arg(long = "match", value_name = "HOW", requires = "name")]
    pub(crate) how: Option<String>,
    /// Only pins with this metadata; can be repeated
    #[arg(long, value_name = "KEY=VALUE")]
    pub(crate) metadata: Vec<String>,
    /// Only pins created at or after this date or time
    #[arg(long, value_name = "TIME")]
    pub(crate) created_after: Option<String>,
    /// Only pins created before this date or time
    #[arg(long, value_name = "TIME")]
    pub(crate) created_before: Option<String>,
    /// Only the pins of this user
    #[arg(long, value_name = "NAME")]
    pub(crate) user: Option<String>,
    /// Give the restored pins this many copies instead of their own; -1 for every peer
    #[arg(long, value_name = "N", allow_negative_numbers = true)]
    pub(crate) replication: Option<i32>,
    /// Add missing users even if the cluster has users, or only some pins are restored
    #[arg(long)]
    pub(crate) users: bool,
    /// Add the settings and the denylist entries that the cluster lacks
    #[arg(long)]
    pub(crate) settings: bool,
    /// Change no pin, and only bring the content of the pins that have no copy, from any backup
    #[arg(long)]
    pub(crate) lost: bool,
    /// Change no pin, and only give the embedded node the keys and the mutable file system of the peer with this ID
    #[arg(long, value_name = "PEER")]
    pub(crate) node: Option<String>,
    /// Only show what would be restored
    #[arg(long)]
    pub(crate) dry_run: bool,
}
