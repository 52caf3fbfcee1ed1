//! Decides which requests the cluster answers. All others go to the daemon or the embedded node.

use super::options;
use super::put::Put;
use cluster_http::query;
use http::Method;

/// The path below which Kubo's commands are.
pub(super) const COMMANDS: &str = "/api/v0/";

/// A request that is not simply passed to the backend.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Ours {
    Cluster(Command),
    /// The daemon stores the data, and the cluster pins it.
    Put(Put),
}

/// Commands that the cluster answers. The text is an argument in the path: `pin/add/<argument>`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Command {
    PinAdd(Option<String>),
    PinRm(Option<String>),
    PinLs(Option<String>),
    PinUpdate(Option<String>),
    Add,
    RepoStat,
    RepoGc,
}

impl Ours {
    /// The route under which metrics count it.
    pub(super) fn route(&self) -> &'static str {
        match self {
            Self::Cluster(Command::PinAdd(_)) => "proxy/pin/add",
            Self::Cluster(Command::PinRm(_)) => "proxy/pin/rm",
            Self::Cluster(Command::PinLs(_)) => "proxy/pin/ls",
            Self::Cluster(Command::PinUpdate(_)) => "proxy/pin/update",
            Self::Cluster(Command::Add) => "proxy/add",
            Self::Cluster(Command::RepoStat) => "proxy/repo/stat",
            Self::Cluster(Command::RepoGc) => "proxy/repo/gc",
            Self::Put(Put::Block) => "proxy/block/put",
            Self::Put(Put::Dag) => "proxy/dag/put",
            Self::Put(Put::Car) => "proxy/dag/import",
        }
    }

    /// Kubo's name of the command.
    pub(super) fn name(&self) -> &'static str {
        self.route().trim_start_matches("proxy/")
    }
}

/// Whether this request concerns pins, and so is not simply passed to the backend. To add a command, start here.
pub(super) fn ours(method: &Method, path: &str, query: &query::Pairs) -> Option<Ours> {
    if ![Method::GET, Method::POST, Method::PUT].contains(method) {
        return None;
    }
    // An invalid value counts as set, so that it is refused here.
    let flag =
        |name: &str| query.iter().find(|(key, _)| key == name).map(|(_, on)| options::boolean(on) != Some(false));
    let pinned = || flag("pin") == Some(true);
    let pins_roots = || flag("pin-roots").unwrap_or(flag("local-only") != Some(true));
    let argument = |rest: &str| (!rest.is_empty() && !rest.contains('/')).then(|| Some(rest.to_owned()));
    Some(Ours::Cluster(match path.strip_prefix(COMMANDS)? {
        "pin/add" => Command::PinAdd(None),
        "pin/rm" => Command::PinRm(None),
        "pin/ls" => Command::PinLs(None),
        "pin/update" => Command::PinUpdate(None),
        "add" => Command::Add,
        "repo/stat" | "stats/repo" => Command::RepoStat,
        "repo/gc" => Command::RepoGc,
        "block/put" if pinned() => return Some(Ours::Put(Put::Block)),
        "dag/put" if pinned() => return Some(Ours::Put(Put::Dag)),
        "dag/import" if pins_roots() => return Some(Ours::Put(Put::Car)),
        command => {
            let (verb, rest) = command.split_once('/').and_then(|(group, rest)| {
                let (verb, rest) = rest.split_once('/')?;
                (group == "pin").then_some((verb, rest))
            })?;
            match verb {
                "add" => Command::PinAdd(argument(rest)?),
                "rm" => Command::PinRm(argument(rest)?),
                "ls" => Command::PinLs(argument(rest)?),
                "update" => Command::PinUpdate(argument(rest)?),
                _ => return None,
            }
        }
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_pin_related_commands_are_intercepted() {
        let of = |method: Method, path: &str, query: &str| ours(&method, path, &query::parse(query));
        assert_eq!(of(Method::POST, "/api/v0/pin/add", ""), Some(Ours::Cluster(Command::PinAdd(None))));
        assert_eq!(of(Method::GET, "/api/v0/pin/ls/Qm", ""), Some(Ours::Cluster(Command::PinLs(Some("Qm".into())))));
        assert_eq!(of(Method::POST, "/api/v0/block/put", "pin=true"), Some(Ours::Put(Put::Block)));
        assert_eq!(of(Method::POST, "/api/v0/dag/put", "pin=True"), Some(Ours::Put(Put::Dag)));
        assert_eq!(of(Method::POST, "/api/v0/dag/import", ""), Some(Ours::Put(Put::Car)));
        for (method, path, query) in [
            (Method::POST, "/api/v0/block/put", "pin=false"),
            (Method::POST, "/api/v0/dag/import", "pin-roots=False"),
            (Method::POST, "/api/v0/dag/import", "local-only"),
            (Method::POST, "/api/v0/pin/add/", ""),
            (Method::POST, "/api/v0/pin/add/a/b", ""),
            (Method::POST, "/api/v0/pin/verify", ""),
            (Method::POST, "/api/v0/pin/remote/ls", ""),
            (Method::OPTIONS, "/api/v0/pin/add", ""),
            (Method::DELETE, "/api/v0/pin/add", ""),
            (Method::POST, "/api/v1/pin/ls", ""),
            (Method::GET, "/webui", ""),
        ] {
            assert_eq!(of(method, path, query), None, "{path}");
        }
    }
}
