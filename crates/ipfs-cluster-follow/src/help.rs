//! The texts of `--help`.

/// The help of the program.
pub(crate) fn program() -> String {
    "ipfs-cluster-follow - follow other people's clusters: pin part of their pinsets without changing them

USAGE
  ipfs-cluster-follow [--config FOLDER] [<cluster> [info|init|run|list]]

  Without <cluster>, lists the followed clusters. Each has its own folder in FOLDER, with its identity,
  configuration and data.

COMMANDS
  <cluster> init <url>   Set up a follower with the configuration at this URL (or DNSLink name)
  <cluster> run          Run the follower until it is stopped
  <cluster> info         Show whether the follower is running, and where its configuration is
  <cluster> list         List the follower's pins

OPTIONS
  --config FOLDER        Folder that contains the followers [IPFS_CLUSTER_PATH] (default: ~/.ipfs-cluster-follow)
  --completions SHELL    Print completions: bash, elvish, fish, powershell or zsh
  --version, -v          Print the version
  --help, -h             Show this help, or the help of the preceding cluster or command"
        .into()
}

/// The help of one cluster.
pub(crate) fn cluster(name: &str) -> String {
    format!(
        "ipfs-cluster-follow {name} - the follower of the cluster \"{name}\"

COMMANDS
  init <url>   Set up the follower with the configuration at this URL
  run          Run the follower
  info         Show whether the follower is running
  list         List the follower's pins"
    )
}

/// The help of one command.
pub(crate) fn command(name: &str, command: &str) -> String {
    let (usage, text) = match command {
        "init" => (
            "init <url>",
            "Set up a follower with its own identity. The configuration is fetched from the URL at
each start. A URL without http:// or https:// is treated as a DNSLink name, which the gateway of the local IPFS
daemon resolves (IPFS_GATEWAY sets the gateway's address).",
        ),
        "run" => (
            "run [--init <url>] [--embedded] [--space <size>]",
            "Run the follower until it is stopped (Ctrl-C). It waits up to two minutes for the IPFS daemon.
Its API listens on the socket `api-socket` in its folder, and cannot change the pinset.\n
OPTIONS
  --init <url>     Set up the follower first, unless it already exists
  --embedded       Store content in an embedded IPFS node, so that no IPFS daemon is needed
  --space <size>   Use an embedded node with this storage limit (such as 100GB); pins that do not fit are skipped",
        ),
        "list" => ("list", "List the pins: with their status if the follower is running, otherwise from its disk."),
        "info" => {
            ("info", "Show the follower's folder and configuration, and whether it and its IPFS daemon are running.")
        }
        _ => return cluster(name),
    };
    format!("USAGE\n  ipfs-cluster-follow {name} {usage}\n\n{text}")
}
