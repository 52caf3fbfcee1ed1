//! Who can run which command. A command that is not listed needs an admin, so a new one of Kubo opens nothing.

use crate::options;
use crate::route::{COMMANDS, Ours};
use cluster_http::access::{Guard, Need, Refused, User};
use cluster_http::query::Pairs;
use cluster_types::access::Role;
use http::StatusCode;
use http::header::CONTENT_TYPE;
use http::request::Parts;

/// The commands that read the paths in their arguments.
const READ_PATHS: &str = "cat get ls refs resolve block/get block/stat dag/get dag/export dag/resolve dag/stat";

const TABLE: &[(Need, &str)] = &[
    (Need::READ_OWN, READ_PATHS),
    (Need::READ_OWN, "version pin/ls"),
    (Need::PIN_OWN, "add pin/add pin/rm pin/update"),
    (
        Need::READ,
        "id commands files/ls files/read files/stat refs/local repo/stat repo/version name/resolve name/inspect",
    ),
    (
        Need::READ,
        "stats/repo stats/bw stats/bitswap bitswap/stat bitswap/wantlist swarm/peers swarm/addrs swarm/addrs/local",
    ),
    (Need::READ, "swarm/addrs/listen routing/get routing/findpeer routing/findprovs key/list key/ls key/verify"),
    (Need::READ, "multibase/encode multibase/decode multibase/transcode"),
    (Need::PIN, "block/put dag/put dag/import pin/verify routing/provide name/publish swarm/connect"),
    (Need::PIN, "files/write files/cp files/rm files/mv files/mkdir files/flush files/chmod files/touch files/chcid"),
];

/// The commands that need no admin, with what they require of a user.
pub fn permissions() -> impl Iterator<Item = (&'static str, Need)> {
    TABLE.iter().flat_map(|(need, commands)| commands.split(' ').map(|command| (command, *need)))
}

/// Whether a command is known to change nothing.
pub(super) fn only_reads(command: &str) -> bool {
    permissions().any(|(listed, need)| listed == command && need.role == Role::Read)
}

/// Returns the user of a request. `path` and `query` are decoded.
pub(super) async fn admit(
    guard: &Guard,
    from: &str,
    head: &mut Parts,
    (path, query): (&str, &Pairs),
    ours: Option<&Ours>,
) -> Result<Option<User>, Refused> {
    let command = ours.map_or_else(|| path.strip_prefix(COMMANDS).unwrap_or(""), |ours| ours.name());
    let values = |name: &'static str| query.iter().filter(move |(key, _)| key == name).map(|(_, value)| value);
    let need = match permissions().find(|(listed, _)| *listed == command) {
        // With any other method, the daemon would get the command, and know nothing of owners.
        Some(("add" | "pin/add" | "pin/rm" | "pin/update" | "pin/ls", _)) if ours.is_none() => Need::ADMIN,
        // The daemon then reads its own files and any URL.
        Some(("add", _)) if values("nocopy").any(|value| options::boolean(value) != Some(false)) => Need::ADMIN,
        Some(("add", _)) if values("to-files").next().is_some() => Need::PIN,
        listed => listed.map_or(Need::ADMIN, |(_, need)| need),
    };
    let user = guard.admit(from, head, need).await?;
    if matches!(command, "pin/ls" | "pin/rm" | "pin/update") {
        guard.await_changes().await;
    }
    if user.as_ref().is_some_and(|user| user.is_tenant) && READ_PATHS.split(' ').any(|listed| listed == command) {
        // Kubo reads further arguments from a form.
        head.headers.remove(CONTENT_TYPE);
        if values("arg").next().is_none() {
            return Err(Refused::new(
                StatusCode::FORBIDDEN,
                "forbidden: a tenant must give paths as arguments, and not in the body",
            ));
        }
        for path in values("arg") {
            guard.check_path(user.as_ref(), path).await?;
        }
    }
    Ok(user)
}

/// Kubo's command line repeats its login in the query, where it has no effect. It must reach neither a log nor the daemon.
pub(super) fn remove_login(uri: &mut http::Uri) {
    let is_login = |pair: &str| pair.starts_with("api-auth=");
    if let Some(query) = uri.query().filter(|query| query.split('&').any(is_login)) {
        let rest: Vec<&str> = query.split('&').filter(|pair| !is_login(pair)).collect();
        *uri = format!("{}?{}", uri.path(), rest.join("&")).parse().unwrap_or_default();
    }
}
