//! Reads the command line: `[--config FOLDER] [<cluster> [info|init|run|list] …]`. It is read by hand, because the name
//! of a cluster is where other programs have their command.

use crate::follower::Follower;
use crate::help;
use std::ffi::OsString;
use std::iter::Peekable;
use std::path::PathBuf;

/// The command of the user.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Order {
    Help(String),
    Version,
    /// Print completions for this shell.
    Completions(String),
    /// Write manual pages into this folder, for packages.
    Man(String),
    /// List the followed clusters.
    Clusters(PathBuf),
    Info(Follower),
    Init {
        follower: Follower,
        url: Option<String>,
        gateway: String,
    },
    Run {
        follower: Follower,
        init: Option<String>,
        gateway: String,
        /// `Some`: use an IPFS node in the process. The text is the limit of its storage; empty: the default.
        embedded: Option<String>,
    },
    List(Follower),
}

/// The address of the local daemon's gateway, unless the variable or the flag sets another.
const GATEWAY: &str = "127.0.0.1:8080";

/// Reads the arguments after the name of the program.
///
/// # Errors
/// When an argument is invalid. The text says which one.
pub(crate) fn read(args: impl Iterator<Item = String>, folder: Option<OsString>) -> Result<Order, String> {
    let mut args = args.peekable();
    let mut folder = folder.filter(|folder| !folder.is_empty()).map(PathBuf::from);
    while let Some(arg) = args.next_if(|arg| arg.starts_with('-')) {
        match split(&arg) {
            ("help" | "h", None) => return Ok(Order::Help(help::program())),
            ("version" | "v", None) => return Ok(Order::Version),
            // These are flags, because a cluster may have any name.
            ("completions", value) => return Ok(Order::Completions(value_of("completions", value, &mut args)?)),
            ("man", value) => return Ok(Order::Man(value_of("man", value, &mut args)?)),
            ("config", value) => folder = Some(value_of("config", value, &mut args)?.into()),
            (name, _) => return Err(format!("flag provided but not defined: -{name}")),
        }
    }
    let folder = match folder {
        Some(folder) => std::path::absolute(&folder).map_err(|e| format!("{}: {e}", folder.display()))?,
        None => home()?.join(".ipfs-cluster-follow"),
    };
    let Some(name) = args.next() else { return Ok(Order::Clusters(folder)) };
    if name == "help" || name == "h" {
        return Ok(Order::Help(help::program()));
    }
    if name.contains('/') || name == "." || name == ".." {
        return Err(format!("invalid cluster name {name}: it must be the name of a folder in {}", folder.display()));
    }
    command(Follower::new(&folder, &name), args)
}

fn home() -> Result<PathBuf, String> {
    let home = std::env::home_dir().filter(|home| !home.as_os_str().is_empty());
    home.ok_or_else(|| "no home folder found: set --config FOLDER or IPFS_CLUSTER_PATH".to_owned())
}

fn command(follower: Follower, mut args: Peekable<impl Iterator<Item = String>>) -> Result<Order, String> {
    let name = follower.name().to_owned();
    let Some(command) = args.next() else { return Ok(Order::Info(follower)) };
    let (mut init, mut embedded, mut rest) = (None, None, Vec::new());
    let mut gateway = std::env::var("IPFS_GATEWAY").ok().filter(|g| !g.is_empty()).unwrap_or_else(|| GATEWAY.into());
    if command.starts_with('-') {
        return match split(&command) {
            ("help" | "h", None) => Ok(Order::Help(help::cluster(&name))),
            (other, _) => Err(format!("flag provided but not defined: -{other}")),
        };
    }
    while let Some(arg) = args.next() {
        match split(&arg) {
            _ if !arg.starts_with('-') => rest.push(arg),
            ("help" | "h", None) => return Ok(Order::Help(help::command(&name, &command))),
            ("gateway", value) if matches!(command.as_str(), "init" | "run") => {
                gateway = value_of("gateway", value, &mut args)?;
            }
            ("embedded", None) if command == "run" => embedded = embedded.or(Some(String::new())),
            ("space", value) if command == "run" => embedded = Some(value_of("space", value, &mut args)?),
            ("init", value) if command == "run" => init = Some(value_of("init", value, &mut args)?),
            (other, _) => return Err(format!("flag provided but not defined: -{other}")),
        }
    }
    Ok(match command.as_str() {
        "help" | "h" => Order::Help(help::cluster(&name)),
        "init" => Order::Init { follower, url: rest.into_iter().next(), gateway },
        "run" => Order::Run { follower, init, gateway, embedded },
        "list" => Order::List(follower),
        // As in the reference: an unknown command shows the information about the cluster.
        _ => Order::Info(follower),
    })
}

/// Splits a flag into its name, and its value if that follows after `=`.
fn split(arg: &str) -> (&str, Option<&str>) {
    let name = arg.trim_start_matches('-');
    match name.split_once('=') {
        Some((name, value)) => (name, Some(value)),
        None => (name, None),
    }
}

fn value_of(name: &str, value: Option<&str>, args: &mut impl Iterator<Item = String>) -> Result<String, String> {
    let value = value.map(str::to_owned).or_else(|| args.next());
    value.ok_or_else(|| format!("flag needs an argument: -{name}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn order(args: &[&str]) -> Result<Order, String> {
        read(args.iter().map(|arg| (*arg).to_owned()), Some("/f".into()))
    }

    fn follower(name: &str) -> Follower {
        Follower::new("/f".as_ref(), name)
    }

    #[test]
    fn the_cluster_name_precedes_the_command() {
        assert_eq!(order(&[]), Ok(Order::Clusters("/f".into())));
        assert_eq!(order(&["--config", "/g"]), Ok(Order::Clusters("/g".into())));
        assert_eq!(order(&["--completions", "bash"]), Ok(Order::Completions("bash".into())));
        assert_eq!(order(&["tc", "list"]), Ok(Order::List(follower("tc"))));
        assert_eq!(order(&["tc", "info"]), Ok(Order::Info(follower("tc"))));
        assert_eq!(order(&["tc"]), Ok(Order::Info(follower("tc"))));
        let init = Some("http://x".into());
        let run = Order::Run { follower: follower("tc"), init, gateway: "g".into(), embedded: Some("5GB".into()) };
        assert_eq!(order(&["tc", "run", "--init=http://x", "--gateway", "g", "--space", "5GB", "--embedded"]), Ok(run));
    }

    #[test]
    fn an_invalid_flag_is_reported_by_name() {
        assert_eq!(order(&["-c", "x"]), Err("flag provided but not defined: -c".into()));
        assert_eq!(order(&["tc", "init", "--nope"]), Err("flag provided but not defined: -nope".into()));
        assert_eq!(order(&["--config"]), Err("flag needs an argument: -config".into()));
        assert!(order(&["../x"]).is_err());
    }
}
