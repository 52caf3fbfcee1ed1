//! The command line, as users type it: names, aliases and defaults of the reference.

mod backup;
mod config;
mod content;
mod deny;
mod jobs;
mod pin_import;
mod pin_set;
mod search;
mod trash;
mod user;

pub(crate) use self::backup::{Backup, BackupRestore};
pub(crate) use self::config::Config;
pub(crate) use self::content::{Get, Source};
pub(crate) use self::deny::{Deny, Entries};
pub(crate) use self::jobs::{JobCommand, Jobs};
pub(crate) use self::pin_import::PinImport;
pub(crate) use self::pin_set::{PinSet, Where};
pub(crate) use self::search::Search;
pub(crate) use self::trash::{Removals, Restore, Trash};
pub(crate) use self::user::{Password, User, UserFields, size_bytes};
use clap::error::ErrorKind;
use clap::parser::ValueSource;
use clap::{Args, CommandFactory, FromArgMatches, Parser, Subcommand, ValueEnum};
use cluster_types::access::Role;
use cluster_types::event::Cursor;
use cluster_types::{Cid, GoDuration};
use std::path::PathBuf;
use std::process::ExitCode;

/// The API version that this tool speaks (the reference's), as printed after the program name.
const VERSION: &str = concat!("version 1.1.6\nrelease ", env!("CARGO_PKG_VERSION"));

const DEFAULT_HOST: &str = "/ip4/127.0.0.1/tcp/9094";

/// Exit code of an unknown command, as the reference.
const UNKNOWN_COMMAND: u8 = 3;

/// The shard size that clients of the reference request with every add.
const SHARD_BYTES: u64 = 100 << 20;

/// Manages an IPFS Cluster.
#[derive(Debug, Parser)]
#[command(
    name = "ipfs-cluster-ctl",
    version = VERSION,
    about = "CLI for IPFS Cluster",
    long_about = "ipfs-cluster-ctl manages a cluster through the REST API of one of its peers.\n\nThe default API \
                  address is /ip4/127.0.0.1/tcp/9094; use --host to change it. Given a comma-separated list of hosts, \
                  the tool uses the first reachable one.\n\nAn address that ends in /p2p/<id>, or a /dnsaddr that \
                  resolves to one, is contacted over libp2p. Use the libp2p_listen_multiaddress of the peer's API or, \
                  with raft, its cluster address together with --secret.",
    disable_version_flag = true,
    args_override_self = true,
    subcommand_required = true,
    arg_required_else_help = true
)]
pub(crate) struct Cli {
    /// Comma-separated API addresses, tried in order: multiaddrs, or URLs such as `https://example.org/cluster`
    #[arg(short = 'l', long, env = "CLUSTER_HOST", hide_env_values = true, default_value = DEFAULT_HOST, value_name = "ADDRESSES")]
    pub(crate) host: String,

    /// Cluster secret (64 hexadecimal digits), for libp2p hosts in the cluster's private network
    #[arg(long, hide_default_value = true, value_name = "HEX")]
    pub(crate) secret: Option<String>,

    /// Use HTTPS
    #[arg(short = 's', long)]
    pub(crate) https: bool,

    /// Skip TLS certificate verification
    #[arg(long)]
    pub(crate) no_check_certificate: bool,

    /// Output format
    #[arg(long, visible_alias = "enc", value_enum, default_value_t = Encoding::Auto)]
    pub(crate) encoding: Encoding,

    /// Request timeout in seconds; 0: no timeout
    #[arg(short, long, default_value_t = 0, value_name = "SECONDS")]
    pub(crate) timeout: u64,

    /// Credentials as user:password; implies --https unless --force-http is set
    #[arg(long, env = "CLUSTER_CREDENTIALS", hide_env_values = true, value_name = "USER[:PASSWORD]")]
    pub(crate) basic_auth: Option<String>,
    /// Authenticate with a token instead of a password; implies --https unless --force-http is given
    #[arg(long, env = "CLUSTER_TOKEN", hide_env_values = true, value_name = "TOKEN")]
    pub(crate) token: Option<String>,
    /// Whether a password wins against a token: only as a flag against a variable, because a token has no more rights.
    #[arg(skip)]
    pub(crate) prefers_password: bool,

    /// See and change only the pins of this tenant
    #[arg(long, value_name = "NAME")]
    pub(crate) owner: Option<String>,

    /// Allow sending credentials over plain HTTP
    #[arg(short, long)]
    pub(crate) force_http: bool,

    /// Log requests and responses to standard error
    #[arg(short, long)]
    pub(crate) debug: bool,

    /// Print the version of this tool
    #[arg(short = 'v', long = "version", action = clap::ArgAction::Version)]
    version: Option<bool>,

    #[command(subcommand)]
    pub(crate) command: Command,
}

impl Cli {
    /// Reads the arguments and the environment of this process.
    pub(crate) fn read() -> Result<Self, clap::Error> {
        let command = Self::command();
        let arguments = cluster_cli::args::as_defined(&command, std::env::args_os());
        let matches = command.try_get_matches_from(arguments)?;
        let is_flag = |id| matches.value_source(id) == Some(ValueSource::CommandLine);
        let mut cli = Self::from_arg_matches(&matches)?;
        cli.prefers_password = is_flag("basic_auth") && !is_flag("token");
        if cli.host.is_empty() && !is_flag("host") {
            cli.host = DEFAULT_HOST.into();
        }
        if let (Command::Add(add), Some((_, flags))) = (&mut cli.command, matches.subcommand()) {
            add.has_name = flags.value_source("name") == Some(ValueSource::CommandLine);
        }
        Ok(cli)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Encoding {
    /// Text; on a terminal, lists are fitted to its width
    Auto,
    /// Text for scripts
    Text,
    /// JSON
    Json,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Retrieve peer information
    Id,
    /// List and manage IPFS Cluster peers
    #[command(subcommand, arg_required_else_help = true)]
    Peers(Peers),
    /// Add files and directories to IPFS and pin them in the cluster
    Add(Add),
    /// Download a pinned file or directory
    Get(Get),
    /// Print a pinned file
    Cat(Source),
    /// List a pinned directory
    Ls(Source),
    /// Add, list, change, remove and restore pins
    #[command(subcommand, arg_required_else_help = true)]
    Pin(Pin),
    /// Show the status of pins at each peer
    Status(Status),
    /// Explain the status of a pin at each peer, and suggest what to do
    Explain {
        /// CID or name of the pin
        #[arg(value_name = "CID")]
        cid: String,
    },
    /// Read and hash the copies of a pin, and repair damaged ones. Exit code 3: a copy is damaged or missing, or was
    /// not checked
    Verify {
        /// CID or name of the pin
        #[arg(value_name = "CID", required_unless_present = "all")]
        cid: Option<String>,
        /// Verify all pins, and list only the copies that are not whole
        #[arg(long, conflicts_with = "cid")]
        all: bool,
        /// Let it run without this command, and print its ID for `jobs`
        #[arg(long)]
        detach: bool,
    },
    /// Retry failed pins
    Recover(Recover),
    /// Retrieve cluster version
    Version,
    /// Show the state of the cluster
    ///
    /// The first line is one word: ok, degraded or critical. The exit code is, respectively, 0, 1 or 2.
    Health {
        #[command(subcommand)]
        command: Option<Health>,
    },
    /// Show the size of the contacted peer's pinset and of its history
    State {
        #[command(subcommand)]
        command: Option<State>,
    },
    /// Manage IPFS daemon
    #[command(subcommand, arg_required_else_help = true)]
    Ipfs(Ipfs),
    /// Print what happens in the cluster, until interrupted
    Watch(Watch),
    /// Create, list and revoke API tokens
    #[command(subcommand, arg_required_else_help = true)]
    Token(Token),
    /// Add, list, change and remove the users of the cluster
    #[command(subcommand, arg_required_else_help = true)]
    User(User),
    /// List and change the settings that all peers share
    #[command(subcommand, arg_required_else_help = true)]
    Config(Config),
    /// List and change the denylist that all peers share
    #[command(subcommand, arg_required_else_help = true)]
    Deny(Deny),
    /// List the uploads, drains, rebalances, checks and backups of all members, and their workers
    Jobs(Jobs),
    /// Show what uses the space of each peer, and the largest pins
    Du,
    /// Show the pins, bytes and quotas of each user
    Usage {
        /// Only this user
        name: Option<String>,
    },
    /// Create, list, verify, restore and prune backups, at the location that the peer is configured with
    #[command(arg_required_else_help = true)]
    Backup {
        #[command(subcommand)]
        command: Backup,
        /// Let it run without this command, and print its ID for `jobs`
        #[arg(long, global = true)]
        detach: bool,
    },
    /// Print help; the same as `help`
    #[command(hide = true)]
    H {
        /// The command to explain
        command: Vec<String>,
    },
    /// Print shell completions, for example: source <(ipfs-cluster-ctl completions bash)
    Completions {
        /// Shell to generate completions for
        shell: clap_complete::Shell,
    },
    /// List all commands
    Commands,
    /// Write manual pages to a folder
    #[command(hide = true)]
    Man {
        /// Output folder
        #[arg(value_name = "FOLDER")]
        folder: PathBuf,
    },
}

#[derive(Debug, Subcommand)]
pub(crate) enum Peers {
    /// List the members of the cluster
    Ls,
    /// Print a command with which a new machine joins, and gets the secret and the trust of the members
    Invite {
        /// How long the command is valid; it works once
        #[arg(long, value_name = "DURATION", default_value = "1h")]
        lifetime: String,
    },
    /// Add a connected peer to the cluster
    Add {
        /// Peer ID or name
        #[arg(value_name = "PEER")]
        peer: String,
    },
    /// Remove a peer from the cluster
    ///
    /// The peer is drained first, and leaves once enough other peers have its content. This command shows the progress
    /// and exits when the peer has left; its machine can then be switched off. It is safe to interrupt the command and
    /// run it again. A peer that does not answer is removed at once; on a terminal, the command asks first if that peer
    /// has the only copy of a pin.
    Rm {
        /// Peer ID or name
        #[arg(value_name = "PEER")]
        peer: String,

        /// Do not wait until the peer has left
        #[arg(long, visible_alias = "detach")]
        no_wait: bool,

        /// Do not ask for confirmation, and accept an ID that the contacted peer does not know
        #[arg(long)]
        force: bool,
    },
    /// Move copies to peers with more free space
    ///
    /// Use this after adding a machine. A copy is dropped only after the new one is complete. Rebalancing continues if
    /// this command is interrupted, and can be stopped and restarted at any time.
    Rebalance {
        /// Only show the free space of each peer before and after
        #[arg(long)]
        dry_run: bool,

        /// Stop once the moves in progress have finished
        #[arg(long, conflicts_with = "dry_run")]
        stop: bool,

        /// Only show the progress of the rebalance that was started at this peer
        #[arg(long, conflicts_with_all = ["dry_run", "stop"])]
        status: bool,

        /// Do not wait; `jobs` shows the progress
        #[arg(long, conflicts_with_all = ["dry_run", "stop", "status"])]
        detach: bool,
    },
    /// Move a peer's content to other peers, and stop allocating new pins to it
    ///
    /// The peer stays a member, and keeps serving its content. Once it is drained, it can be switched off or removed.
    /// Without PEER, the progress of all draining peers is shown.
    Drain {
        /// Peer ID or name
        #[arg(value_name = "PEER")]
        peer: Option<String>,

        /// Stop draining: the peer gets new pins again
        #[arg(long, requires = "peer", conflicts_with = "status")]
        cancel: bool,

        /// Only show the progress
        #[arg(long)]
        status: bool,

        /// Wait until the peer is drained
        #[arg(short, long, requires = "peer")]
        wait: bool,

        /// Do not wait, which is the default; `jobs` shows the progress
        #[arg(long, conflicts_with = "wait")]
        detach: bool,
    },
}

#[derive(Debug, Args)]
pub(crate) struct Wait {
    /// Do not fetch the status afterwards
    #[arg(long, visible_alias = "ns")]
    pub(crate) no_status: bool,

    /// Wait until pinning or unpinning has finished
    #[arg(short, long)]
    pub(crate) wait: bool,

    /// Number of peers to wait for, at most those that are present; 0: all. Defaults to the minimum replication factor, or to all peers for `rm`
    #[arg(long, visible_alias = "wl", value_name = "PEERS", allow_negative_numbers = true)]
    pub(crate) wait_limit: Option<i64>,

    /// How long to wait, such as 30s or 5m; 0s: no timeout
    #[arg(long, visible_alias = "wt", default_value = "0s", value_name = "DURATION")]
    pub(crate) wait_timeout: GoDuration,
}

#[derive(Debug, Args)]
pub(crate) struct Options {
    /// Minimum replication factor; -1: every peer; 0: the cluster's default
    #[arg(long, visible_alias = "rmin", default_value_t = 0, value_name = "N", allow_negative_numbers = true)]
    pub(crate) replication_min: i32,

    /// Maximum replication factor; -1: every peer; 0: the cluster's default
    #[arg(long, visible_alias = "rmax", default_value_t = 0, value_name = "N", allow_negative_numbers = true)]
    pub(crate) replication_max: i32,

    /// A name for the pin
    #[arg(short, long, default_value = "", value_name = "NAME", allow_hyphen_values = true)]
    pub(crate) name: String,

    /// Comma-separated peers to prefer when allocating the pin
    #[arg(long, visible_alias = "allocs", default_value = "", value_name = "PEERS")]
    pub(crate) allocations: String,

    /// Remove the pin after this duration, such as 48h
    #[arg(long, value_name = "DURATION", allow_hyphen_values = true)]
    pub(crate) expire_in: Option<String>,

    /// Metadata to store with the pin; can be repeated
    #[arg(long, value_name = "KEY=VALUE")]
    pub(crate) metadata: Vec<String>,
}

impl Options {
    /// Applies `--replication`, unless it is 0.
    pub(crate) fn set_replication(&mut self, factor: i32) {
        if factor != 0 {
            (self.replication_min, self.replication_max) = (factor, factor);
        }
    }
}

#[derive(Debug, Args)]
pub(crate) struct Add {
    /// Set both the minimum and the maximum replication factor
    #[arg(long, default_value_t = 0, value_name = "N", allow_negative_numbers = true)]
    pub(crate) replication: i32,

    /// Files, directories and http or https URLs; `-` is standard input
    #[arg(required = true, value_name = "PATH")]
    pub(crate) paths: Vec<String>,

    /// Add directories recursively
    #[arg(short, long)]
    pub(crate) recursive: bool,

    /// Print CIDs only
    #[arg(short, long)]
    pub(crate) quiet: bool,

    /// Print the last CID only
    #[arg(short = 'Q', long)]
    pub(crate) quieter: bool,

    /// Buffer the output and print it at the end
    #[arg(long)]
    pub(crate) no_stream: bool,

    /// Store all blocks on the contacted peer
    #[arg(long)]
    pub(crate) local: bool,

    #[command(flatten)]
    pub(crate) options: Options,

    /// Whether `--name` is given, even if it is empty.
    #[arg(skip)]
    pub(crate) has_name: bool,

    /// Store the blocks without pinning them
    #[arg(long)]
    pub(crate) no_pin: bool,

    /// Split the content into shards that are allocated separately
    #[arg(long)]
    pub(crate) shard: bool,

    /// Maximum shard size in bytes
    #[arg(long, requires = "shard", default_value_t = SHARD_BYTES, value_name = "BYTES")]
    pub(crate) shard_size: u64,

    /// Wait until the content is pinned
    #[arg(long)]
    pub(crate) wait: bool,

    /// How long to wait, such as 30s or 5m; 0s: no timeout
    #[arg(long, visible_alias = "wt", default_value = "0s", value_name = "DURATION")]
    pub(crate) wait_timeout: GoDuration,

    /// Wrap the added files in a directory
    #[arg(short = 'w', long)]
    pub(crate) wrap_with_directory: bool,

    /// Input format: unixfs (files) or car
    #[arg(long, default_value = "unixfs", value_name = "FORMAT")]
    pub(crate) format: String,

    /// DAG layout: balanced or trickle
    #[arg(long, default_value = "", value_name = "LAYOUT")]
    pub(crate) layout: String,

    /// Include hidden files when adding directories
    #[arg(short = 'H', long)]
    pub(crate) hidden: bool,

    /// Chunking algorithm: size-N, rabin, buzhash
    #[arg(short = 's', long, default_value = "size-262144", value_name = "CHUNKER")]
    pub(crate) chunker: String,

    /// Use raw blocks for leaves
    #[arg(long)]
    pub(crate) raw_leaves: bool,

    /// Reference the content of URLs instead of copying it (not supported by peers of this implementation)
    #[arg(long)]
    pub(crate) nocopy: bool,

    /// CID version
    #[arg(long, default_value_t = 0, value_name = "VERSION")]
    pub(crate) cid_version: u64,

    /// Hash function; any other than sha2-256 implies CID version 1
    #[arg(long, default_value = "sha2-256", value_name = "HASH")]
    pub(crate) hash: String,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Pin {
    /// Pin content in the cluster
    Add(PinAdd),
    /// Remove a pin from the cluster
    Rm(PinRm),
    /// Create a pin based on an existing one
    Update(PinUpdate),
    /// List or search the pinset
    Ls(PinLs),
    /// Change some options of pins, and keep all others
    Set(PinSet),
    /// List removed and expired pins, the latest first
    Trash(Trash),
    /// Restore pins from the trash. Exit code 1: a pin failed, its content is gone, or nothing matches
    Restore(Restore),
    /// Copy all pins of a pinning service. Exit code 1: a pin or its content did not arrive
    ///
    /// The service must have the IPFS Pinning Service API. Its token is read from the variable PINNING_SERVICE_TOKEN,
    /// or from --service-token-file. Pins keep their names and metadata; --name and --metadata add what they lack. Pins
    /// that the cluster already has are not changed, so it is safe to interrupt the command and run it again.
    ///
    /// The command waits until a peer has the content of each pin, and then lists the pins that did not arrive.
    Import(PinImport),
}

#[derive(Debug, Args)]
pub(crate) struct PinAdd {
    /// CID or IPFS path to pin
    #[arg(value_name = "CID|PATH", default_value = "")]
    pub(crate) path: String,

    /// Set both the minimum and the maximum replication factor
    #[arg(short = 'r', long, default_value_t = 0, value_name = "N", allow_negative_numbers = true)]
    pub(crate) replication: i32,

    #[command(flatten)]
    pub(crate) options: Options,

    /// Pin mode: recursive (the whole DAG) or direct (only the root block)
    #[arg(long, default_value = "recursive", value_name = "MODE")]
    pub(crate) mode: String,

    /// Follow an IPNS name or a domain: pin its new content whenever it changes. `pin rm` of the name ends this
    #[arg(long, conflicts_with = "file")]
    pub(crate) follow: bool,

    /// With --follow, keep this many versions [default: 1]
    #[arg(long, value_name = "N", requires = "follow", value_parser = clap::value_parser!(u32).range(1..=i64::from(cluster_types::follow::KEEP_MAX)))]
    pub(crate) keep: Option<u32>,

    #[command(flatten)]
    pub(crate) wait: Wait,
    /// Pin a list: one CID a line, CSV with a header, or JSON lines; `-` is standard input
    #[arg(short, long, value_name = "FILE", conflicts_with_all = ["path", "wait"])]
    pub(crate) file: Option<PathBuf>,

    /// With --file, keep existing requests, and only give them a longer life, more copies or a greater depth
    #[arg(long, requires = "file", conflicts_with = "path")]
    pub(crate) extend: bool,
}

#[derive(Debug, Args)]
pub(crate) struct PinRm {
    /// CID, IPFS path or name of the pin
    #[arg(value_name = "CID|PATH", default_value = "")]
    pub(crate) path: String,

    #[command(flatten)]
    pub(crate) wait: Wait,
    /// Only show what would be removed
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Do not ask on a terminal before removing more than 10 pins
    #[arg(short, long)]
    pub(crate) yes: bool,
    /// Unpin a list: one CID a line, CSV with a header, or JSON lines; `-` is standard input
    #[arg(short, long, value_name = "FILE", conflicts_with_all = ["path", "wait"])]
    pub(crate) file: Option<PathBuf>,
}

#[derive(Debug, Args)]
pub(crate) struct PinUpdate {
    /// CID or name of the existing pin
    #[arg(value_name = "EXISTING-CID", default_value = "")]
    pub(crate) from: String,

    /// CID or IPFS path to pin with the same options
    #[arg(value_name = "NEW-CID|PATH", default_value = "")]
    pub(crate) to: String,

    /// A name for the new pin
    #[arg(short, long, default_value = "", value_name = "NAME", allow_hyphen_values = true)]
    pub(crate) name: String,

    /// Remove the new pin after this duration, such as 48h
    #[arg(long, value_name = "DURATION", allow_hyphen_values = true)]
    pub(crate) expire_in: Option<String>,

    #[command(flatten)]
    pub(crate) wait: Wait,
}

#[derive(Debug, Args)]
pub(crate) struct PinLs {
    /// List only the pin with this CID or name, or the versions of a followed name (/ipns/…)
    #[arg(value_name = "CID", conflicts_with = "Search")]
    pub(crate) cid: Option<String>,

    /// Comma-separated pin types: all, pin, meta-pin, clusterdag-pin, shard-pin
    #[arg(long, default_value = "all", value_name = "TYPES")]
    pub(crate) filter: String,

    /// Only pins with one of these statuses at some peer, separated by commas
    #[arg(long, value_name = "STATUSES", conflicts_with = "cid")]
    pub(crate) status: Option<String>,
    #[command(flatten)]
    pub(crate) search: Search,
}

#[derive(Debug, Args)]
pub(crate) struct Status {
    /// CIDs or names of the pins to show; all pins if omitted
    #[arg(value_name = "CID", conflicts_with = "Search")]
    pub(crate) cids: Vec<String>,

    /// Query only the contacted peer
    #[arg(long)]
    pub(crate) local: bool,

    /// Comma-separated statuses, such as pinned,pin_error or error or queued
    #[arg(long, default_value = "", value_name = "STATES")]
    pub(crate) filter: String,
    #[command(flatten)]
    pub(crate) search: Search,
}

#[derive(Debug, Args)]
pub(crate) struct Recover {
    /// CID or name of the pin to recover; all pins if omitted
    #[arg(value_name = "CID")]
    pub(crate) cid: Option<String>,

    /// Run only on the contacted peer
    #[arg(long)]
    pub(crate) local: bool,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Health {
    /// Draw the connectivity graph of the cluster
    Graph {
        /// Write the graph to this file instead of standard output
        #[arg(short, long, value_name = "FILE")]
        file: Option<PathBuf>,

        /// Include connected IPFS daemons outside the cluster
        #[arg(long)]
        all_ipfs_peers: bool,

        /// Output SVG instead of dot; implied if FILE ends in .svg
        #[arg(long)]
        svg: bool,
    },
    /// Show bandwidth usage by protocol
    Bandwidth,
    /// List metrics
    Metrics {
        /// Metric name; omit it to list the available names
        name: Option<String>,
    },
    /// List alerts
    Alerts,
}

#[derive(Debug, Args)]
pub(crate) struct Watch {
    /// Only events about this pin
    #[arg(value_name = "CID")]
    pub(crate) cid: Option<Cid>,
    /// Only these types, separated by commas, such as pin.failed,peer
    #[arg(long, value_delimiter = ',', value_name = "TYPES")]
    pub(crate) events: Vec<String>,
    /// Begin this many events ago
    #[arg(long, default_value_t = 0, value_name = "N")]
    pub(crate) last: u64,
    /// Continue after the event with this cursor, which --enc=json shows
    #[arg(long, conflicts_with = "last")]
    pub(crate) cursor: Option<Cursor>,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Token {
    /// Create a token, and print it. That of a user in service.json is valid at the contacted peer only
    Create {
        /// What the token is for
        name: String,
        /// As an admin, create it for this user of the cluster
        #[arg(long, value_name = "NAME")]
        user: Option<String>,
        /// read, pin or admin; by default the role of the user
        #[arg(long)]
        role: Option<Role>,
        /// How long it is valid, such as 720h; 0s: no limit; by default the API's token_lifetime (24h)
        #[arg(long, value_name = "DURATION")]
        lifetime: Option<GoDuration>,
    },
    /// List your tokens, or as an admin all
    Ls,
    /// Revoke a token
    Rm {
        /// Its ID or name
        token: String,
    },
}

#[derive(Debug, Subcommand)]
pub(crate) enum State {
    /// Show the pinset's digest and pin count; peers with the same pinset show the same values
    Digest,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Ipfs {
    /// Run garbage collection on the IPFS repositories of the cluster's peers
    Gc {
        /// Run only on the contacted peer
        #[arg(long)]
        local: bool,
    },
}

/// Prints the usage error, or the requested help or version.
pub(crate) fn refuse(error: &clap::Error) -> ExitCode {
    let _best_effort = error.print(); // There is nowhere else to report it.
    if error.kind() == ErrorKind::UnknownArgument {
        eprintln!("Flags such as --host and --owner go before the command, and short flags are separate: -r -Q.");
    }
    match error.kind() {
        ErrorKind::DisplayHelp | ErrorKind::DisplayVersion | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand => {
            ExitCode::SUCCESS
        }
        ErrorKind::InvalidSubcommand => ExitCode::from(UNKNOWN_COMMAND),
        _ => ExitCode::FAILURE,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::CommandFactory;

    #[test]
    fn the_definition_is_consistent() {
        Cli::command().debug_assert();
    }

    #[test]
    fn flags_are_accepted_before_and_after_arguments() {
        let cli = Cli::try_parse_from(["ctl", "--enc", "json", "status", "--local", "QmX", "--filter", "pinned"]);
        let Command::Status(status) = cli.expect("parsed").command else { panic!("a status") };
        assert_eq!((status.local, status.filter.as_str(), status.cids.len()), (true, "pinned", 1));
    }

    /// Users can repeat a flag that their shell alias already sets.
    #[test]
    fn the_last_value_of_a_repeated_flag_wins() {
        let args =
            ["ctl", "-l", "/ip4/1.1.1.1/tcp/1", "--host", "/ip4/2.2.2.2/tcp/2", "pin", "add", "-n", "a", "-n", "-b"];
        let cli = Cli::try_parse_from(args).expect("parsed");

        let Command::Pin(Pin::Add(add)) = cli.command else { panic!("a pin") };
        assert_eq!((cli.host.as_str(), add.options.name.as_str()), ("/ip4/2.2.2.2/tcp/2", "-b"));
    }
}
