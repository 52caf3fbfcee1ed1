//! The command line, as users type it.

use crate::cmd::PEERS_MAX;
use clap::{Args, Parser, Subcommand, ValueHint};
use std::ffi::OsString;
use std::path::PathBuf;
use std::sync::LazyLock;

/// The version text. Its first line is as the reference prints it after the program name.
static VERSION: LazyLock<String> =
    LazyLock::new(|| format!("version {}\nrelease {}", cluster_node::VERSION, cluster_node::RELEASE));

/// Runs an IPFS Cluster peer.
#[derive(Debug, Parser)]
#[command(
    name = "ipfs-cluster-service",
    version = VERSION.as_str(),
    about = "Run an IPFS Cluster peer",
    long_about = "ipfs-cluster-service runs an IPFS Cluster peer: it maintains the shared list of pins (the pinset) \
                  and makes its IPFS daemon pin the content that is allocated to this peer.\n\n\
                  To begin, run `ipfs-cluster-service up`: it sets up and starts a peer, and prints the next steps.",
    args_override_self = true,
    disable_version_flag = true,
    disable_help_subcommand = false
)]
pub(crate) struct Cli {
    /// Path of the configuration and data folder
    #[arg(short, long, global = true, env = "IPFS_CLUSTER_PATH", value_name = "FOLDER", value_hint = ValueHint::DirPath)]
    pub(crate) config: Option<OsString>,

    /// Overwrite or remove data without asking for confirmation
    #[arg(id = "global_force", short = 'f', long = "force")]
    pub(crate) force: bool,

    /// Enable debug logging for all components
    #[arg(short, long, global = true)]
    pub(crate) debug: bool,

    /// Log levels: LEVEL or COMPONENT:LEVEL, separated by commas (such as info,restapi:debug)
    #[arg(short, long, global = true, env = "IPFS_CLUSTER_LOG_LEVEL", value_name = "LEVELS")]
    pub(crate) loglevel: Option<String>,

    /// Print the version of this program
    #[arg(short = 'v', long = "version", action = clap::ArgAction::Version)]
    version: Option<bool>,

    #[command(subcommand)]
    pub(crate) command: Option<Command>,
}

impl Cli {
    /// The requested log levels.
    pub(crate) fn level(&self) -> &str {
        let usual = if matches!(self.command, Some(Command::Up(_))) { "warn" } else { "info" };
        if self.debug { "debug" } else { self.loglevel.as_deref().unwrap_or(usual) }
    }
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Create a configuration and an identity
    Init(Init),
    /// Run the peer
    Daemon(Daemon),
    /// Set up a peer if there is none, run it, and print the next steps
    Up(Up),
    /// Print the addresses, with peer IDs, of the members that answer; needs only the cluster secret
    Find(Find),
    /// Manage the pinset of a stopped peer
    #[command(subcommand)]
    State(State),
    /// Manage the embedded IPFS repository of a stopped peer
    #[command(subcommand)]
    Embedded(Embedded),
    /// Check or show the configuration
    #[command(subcommand)]
    Config(Config),
    /// Print the version
    Version,
    /// Print shell completions, for example: source <(ipfs-cluster-service completions bash)
    Completions {
        /// The shell to print completions for
        shell: clap_complete::Shell,
    },
    /// Write manual pages to a folder
    #[command(hide = true)]
    Man {
        /// Output folder
        #[arg(value_name = "FOLDER")]
        folder: PathBuf,
    },
}

#[derive(Debug, Args)]
pub(crate) struct Up {
    /// Join the cluster of the peer at this address, which `up` prints there; asks for the cluster secret
    #[arg(long, value_name = "ADDRESS")]
    pub(crate) join: Option<String>,

    /// With --join: get the secret and the trust of the cluster by this code, which `ipfs-cluster-ctl peers invite` prints
    #[arg(long, value_name = "CODE", requires = "join", conflicts_with_all = ["consensus", "secret_file", "no_secret"])]
    pub(crate) invitation: Option<String>,

    #[command(flatten)]
    pub(crate) secret: SecretFlags,

    /// Connect the embedded node to the public IPFS network, where everybody can read its content
    #[arg(long)]
    pub(crate) public: bool,

    /// Consensus component of a new peer (default: crdt)
    #[arg(long, value_name = "COMPONENT", value_parser = ["crdt", "raft"])]
    pub(crate) consensus: Option<String>,

    /// Run a trial cluster of this many peers in one process, each with its own folder and embedded node
    #[arg(long, value_name = "N", conflicts_with_all = ["join", "public", "consensus", "secret_file", "no_secret"])]
    #[arg(value_parser = clap::value_parser!(u16).range(1..=i64::from(PEERS_MAX)))]
    pub(crate) peers: Option<u16>,

    /// With --peers: use free ports for the first peer too, instead of the default ones
    #[arg(long, requires = "peers")]
    pub(crate) randomports: bool,
}

#[derive(Debug, Args)]
pub(crate) struct Find {
    /// Cluster addresses without peer IDs, such as /dns4/peer1/tcp/9096
    #[arg(value_name = "ADDRESS", required = true)]
    pub(crate) addresses: Vec<String>,

    #[command(flatten)]
    pub(crate) secret: SecretFlags,
}

#[derive(Debug, Args)]
pub(crate) struct SecretFlags {
    /// Read the cluster secret from this file, instead of CLUSTER_SECRET
    #[arg(long, value_name = "FILE")]
    pub(crate) secret_file: Option<PathBuf>,

    /// Use no cluster secret: everybody who reaches the peer can join the cluster
    #[arg(long, conflicts_with = "secret_file")]
    pub(crate) no_secret: bool,
}

#[derive(Debug, Args)]
pub(crate) struct Init {
    /// Prompt for the cluster secret (64 hexadecimal digits) instead of generating one
    #[arg(short = 's', long, conflicts_with_all = ["secret_file", "no_secret"])]
    pub(crate) custom_secret: bool,

    #[command(flatten)]
    pub(crate) secret: SecretFlags,

    /// URL to fetch the configuration from at every start; service.json then contains only this URL
    #[arg(value_name = "URL")]
    pub(crate) source: Option<String>,

    /// Extra arguments are ignored, as in the reference
    #[arg(hide = true)]
    pub(crate) more: Vec<String>,

    /// Comma-separated addresses of peers to connect to; with crdt, only these peers are trusted
    #[arg(long, value_name = "ADDRESSES")]
    pub(crate) peers: Option<String>,

    /// Accepted for compatibility (badger, badger3, leveldb, pebble): the pinset is always stored in fjall
    #[arg(long, default_value = "fjall", value_name = "STORE")]
    pub(crate) datastore: String,

    /// Consensus component: crdt or raft
    #[arg(long, default_value = "crdt", value_name = "COMPONENT")]
    pub(crate) consensus: String,

    /// Overwrite an existing configuration
    #[arg(short, long)]
    pub(crate) force: bool,

    /// Keep an existing configuration without asking, and create only a missing identity
    #[arg(long, conflicts_with = "force")]
    pub(crate) keep_config: bool,

    /// Listen on free ports instead of the default ones
    #[arg(long)]
    pub(crate) randomports: bool,

    /// Use an embedded IPFS node instead of a separate IPFS daemon (Kubo)
    #[arg(long)]
    pub(crate) embedded: bool,
}

#[derive(Debug, Args)]
pub(crate) struct Daemon {
    /// Extra arguments are ignored, as in the reference
    #[arg(hide = true)]
    pub(crate) more: Vec<String>,

    /// Join the cluster of the peer at this address; asks for the cluster secret, checks it and saves it
    #[arg(long, value_name = "ADDRESS", conflicts_with = "bootstrap")]
    pub(crate) join: Option<String>,

    #[command(flatten)]
    pub(crate) secret: SecretFlags,

    /// Join a cluster through these members (comma-separated addresses), with the configured secret
    #[arg(short = 'j', long, value_delimiter = ',', value_name = "ADDRESSES")]
    pub(crate) bootstrap: Vec<String>,

    /// Do not trust the --bootstrap members (crdt)
    #[arg(long)]
    pub(crate) no_trust: bool,

    /// Leave the cluster on shutdown
    #[arg(short = 'x', long)]
    pub(crate) leave: bool,

    /// Serve metrics in this run (section observations.metrics)
    #[arg(long)]
    pub(crate) stats: bool,

    /// Send traces in this run (section observations.tracing)
    #[arg(long)]
    pub(crate) tracing: bool,

    /// Accepted for compatibility; does nothing
    #[arg(short, long, hide = true)]
    pub(crate) upgrade: bool,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Config {
    /// Report all errors with their line numbers; exit with 1 if there are any
    Check,
    /// Print the reference of all keys (docs/reference/config.md)
    #[command(hide = true)]
    Reference,
    /// Print the OpenAPI description of the REST API (docs/openapi.json)
    #[command(hide = true)]
    Openapi,
    /// Print the cluster secret, which other machines need to join
    Secret,
    /// Change keys of service.json, for the next start; `ipfs-cluster-ctl config set` changes those that all peers share
    Set {
        /// Keys, each with its value: KEY VALUE or KEY=VALUE. The value - is read from standard input
        #[arg(required = true, allow_negative_numbers = true, value_name = "KEY VALUE")]
        pairs: Vec<String>,
    },
    /// Show the effective values and where each comes from
    Show {
        /// Show secrets too
        #[arg(long)]
        secrets: bool,
    },
}

#[derive(Debug, Subcommand)]
pub(crate) enum Crdt {
    /// Print information about the CRDT store
    Info,
    /// Write the CRDT DAG in Graphviz format
    Dot {
        /// Output file (default: standard output)
        #[arg(short, long, value_name = "FILE")]
        file: Option<PathBuf>,
    },
    /// Mark the CRDT store as dirty, so that the next start looks for missing blocks
    MarkDirty,
    /// Mark the CRDT store as clean (no blocks are missing)
    MarkClean,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Embedded {
    /// Import CAR files or all pins of a Kubo, and pin them in this peer's embedded node
    ///
    /// Prints each root when it is pinned. An interrupted import can be repeated: existing blocks are not written
    /// twice. The cluster's pinset is not changed: run `ipfs-cluster-ctl pin add ROOT` for that, which uses the
    /// imported blocks.
    Import(EmbeddedImport),
    /// List the roots that are pinned in this peer's embedded node, but not in the pinset
    ///
    /// An import leaves them. They have no other copies, and are in no backup. The peer must be stopped.
    Ls,
    /// Unpin roots that `embedded ls` lists
    ///
    /// The next garbage collection removes their blocks. The peer must be stopped.
    Rm {
        /// The roots
        #[arg(required = true, value_name = "CID")]
        cids: Vec<cluster_types::Cid>,
    },
    /// Accept the folder `embedded` as it is, after its disk was lost or replaced
    ///
    /// Builds the index of the blocks from the files that are there, and removes no block. After the next start, the
    /// peer checks each of its pins, and fetches what is missing from the other peers. The peer must be stopped.
    Rebuild,
}

#[derive(Debug, Args)]
#[group(required = true, multiple = false)]
pub(crate) struct EmbeddedImport {
    /// CAR files (version 1 or 2), whose roots are pinned; - is standard input
    #[arg(long, num_args = 1.., value_name = "FILE")]
    pub(crate) car: Vec<PathBuf>,

    /// Import all pins of the Kubo at this API address (such as http://127.0.0.1:5001)
    #[arg(long, value_name = "URL")]
    pub(crate) kubo: Option<String>,
}

#[derive(Debug, Subcommand)]
pub(crate) enum State {
    /// Inspect or mark the CRDT store
    #[command(subcommand)]
    Crdt(Crdt),
    /// Export the pinset as JSON, one pin per line
    Export {
        /// Output file (default: standard output)
        #[arg(short, long, value_name = "FILE")]
        file: Option<PathBuf>,

        /// Export from the peer running in this folder, through its REST API, instead of reading the datastore
        #[arg(long)]
        running: bool,

        /// Extra arguments are ignored, as in the reference
        #[arg(hide = true)]
        more: Vec<String>,
    },
    /// Replace the pinset with an exported one (JSON lines or a JSON array)
    Import(Import),
    /// Remove the pinset
    Cleanup {
        /// Skip the confirmation prompt
        #[arg(short, long)]
        force: bool,
    },
}

#[derive(Debug, Args)]
pub(crate) struct Import {
    /// Input file (default: standard input)
    pub(crate) file: Option<PathBuf>,

    /// Skip the confirmation prompt
    #[arg(short, long)]
    pub(crate) force: bool,

    /// With raft: make this peer the only member; use this when the others are permanently lost
    #[arg(long)]
    pub(crate) alone: bool,

    /// Override the minimum replication factor of every pin
    #[arg(long, visible_alias = "rmin", default_value_t = 0, allow_negative_numbers = true, value_name = "N")]
    pub(crate) replication_min: i32,

    /// Override the maximum replication factor of every pin
    #[arg(long, visible_alias = "rmax", default_value_t = 0, allow_negative_numbers = true, value_name = "N")]
    pub(crate) replication_max: i32,

    /// Override the allocations of every pin (comma-separated peer IDs)
    #[arg(long, visible_alias = "allocs", value_delimiter = ',', value_name = "PEERS")]
    pub(crate) allocations: Vec<String>,
}
