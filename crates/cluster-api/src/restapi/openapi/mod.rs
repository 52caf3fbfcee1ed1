//! The OpenAPI 3.1 description of the REST API, made from the table of routes.
//!
//! Every route must have a row here, which a test checks. `docs/openapi.json` is this text. A parameter that is not
//! described here has no effect, and requests with it are answered with a warning.

mod accounts;
mod backups;
mod parameters;
mod schemas;

use self::parameters::{parameter, special};
use self::schemas::schemas;
use super::query::Pairs;
use super::route::{self, Route};
use super::search;
use cluster_component::config::nearest;
use serde_json::{Map, Value, json};

/// The HTML page that shows this description. It loads nothing from other servers.
pub(super) const PAGE: &str = include_str!("page.html");

/// The parameters and the response of a route.
struct Row {
    summary: &'static str,
    /// The names of the query parameters, as in [`parameter`].
    query: Vec<&'static str>,
    answer: Answer,
}

/// The kind of a route's response.
enum Answer {
    /// One object of this schema.
    One(&'static str),
    /// An array of objects of this schema.
    Array(&'static str),
    /// One line for each object of this schema; 204 if there is none.
    Lines(&'static str),
    /// No content (204).
    Nothing,
    /// An HTML page.
    Page,
    /// A download.
    File,
}

/// The options of a pin, as query parameters.
const OPTIONS: &[&str] = &[
    "name",
    "mode",
    "replication",
    "replication-min",
    "replication-max",
    "shard-size",
    "user-allocations",
    "expire-at",
    "expire-in",
    "pin-update",
    "origins",
    "metadata",
];

/// The options that can be changed one by one.
const CHANGES: &[&str] =
    &["name", "replication", "replication-min", "replication-max", "expire-at", "expire-in", "metadata", "unset-meta"];

/// The query parameters of an add, in addition to those.
const ADD: &[&str] = &[
    "shard",
    "layout",
    "chunker",
    "hash",
    "format",
    "cid-version",
    "raw-leaves",
    "local",
    "wrap-with-directory",
    "progress",
    "stream-channels",
    "no-pin",
    "inline",
    "inline-limit",
    "max-file-links",
    "max-directory-links",
    "max-hamt-fanout",
    "preserve-mode",
    "preserve-mtime",
    "mtime",
    "mtime-nsecs",
    "empty-dirs",
    "recursive",
    "hidden",
    "nocopy",
];

fn row(route: Route) -> Row {
    use Answer::{Array, File, Lines, Nothing, One, Page};
    let (summary, query, answer): (_, &'static [&'static str], _) = match route {
        Route::Backups => ("List the backups at this peer's location, the oldest first", &[], Lines("BackupReport")),
        Route::BackupCreate => ("Back up the pinset, the users and all content", &[], Lines("BackupReport")),
        Route::BackupVerify => ("Read and hash all backups", &[], Lines("BackupReport")),
        Route::BackupPrune => ("Remove old backups", super::backups::PRUNE, Lines("BackupReport")),
        Route::BackupRestore => {
            ("Restore pins with their content from a backup", super::backups::RESTORE, Lines("BackupReport"))
        }
        Route::Users => ("List the users of the cluster", &[], Array("User")),
        Route::UserAdd => ("Add a user to the cluster", &[], One("User")),
        Route::UserSet => ("Change the given fields of a user", &[], One("User")),
        Route::UserRemove => ("Remove a user and their tokens. Their pins stay", &[], Nothing),
        Route::Password => ("Set the caller's password, which revokes their tokens", &[], One("User")),
        Route::Usage => ("List the pins, bytes and quotas of users", &[], Array("Usage")),
        Route::Space => ("Get the used and the total space of each member", &[], One("Space")),
        Route::Trash => {
            ("List removed and expired pins, the latest first", &super::trash::PARAMETERS[2..], Lines("Removed"))
        }
        Route::Restore => ("Restore pins from the trash", super::trash::PARAMETERS, Lines("Restored")),
        Route::PinSet => ("Change only the given options of a pin", CHANGES, One("Pin")),
        Route::Id => ("Get this peer's identity", &[], One("ID")),
        Route::Version => ("Get this peer's version", &[], One("Version")),
        Route::Peers => ("List the members of the cluster", &[], Lines("ID")),
        Route::PeerAdd => ("Add a peer", &[], One("ID")),
        Route::PeerRemove => ("Remove a peer. A reachable peer is drained first: see its drain progress", &[], Nothing),
        Route::Drain => {
            ("Drain a peer: move its content to other peers, and allocate no new pins to it", &[], One("DrainProgress"))
        }
        Route::DrainCancel => ("Stop draining a peer", &[], One("DrainProgress")),
        Route::DrainProgress => ("Get the progress of a draining peer", &[], One("DrainProgress")),
        Route::Add => ("Add files and pin them", ADD, Lines("AddedOutput")),
        Route::Allocations => ("List the pinset", &["filter", "local", "requests"], Lines("Pin")),
        Route::Allocation => ("Get a pin", &[], One("Pin")),
        Route::StatusAll => ("List the status of all pins", &["local", "filter", "cids"], Lines("GlobalPinInfo")),
        Route::Recover => ("Retry a failed pin", &["local"], One("GlobalPinInfo")),
        Route::Verify => ("Read and hash the copies of a pin, and repair them", &[], Lines("CopyCheck")),
        Route::VerifyAll => ("Read and hash the copies of all pins, and repair them", &[], Lines("CopyCheck")),
        Route::RecoverAll => ("Retry all failed pins", &["local"], Lines("GlobalPinInfo")),
        Route::Status => ("Get the status of a pin", &["local"], One("GlobalPinInfo")),
        Route::Pin => ("Pin a CID", OPTIONS, One("Pin")),
        Route::PinPath => ("Resolve a path and pin its CID", OPTIONS, One("Pin")),
        Route::Unpin => ("Unpin a CID", &[], One("Pin")),
        Route::UnpinPath => ("Resolve a path and unpin its CID", &[], One("Pin")),
        Route::RepoGc => ("Run garbage collection on the IPFS daemons", &["local"], One("GlobalRepoGC")),
        Route::Graph => ("Get the connectivity graph", &["format"], One("ConnectGraph")),
        Route::Alerts => ("List alerts about failing peers, newest first", &[], Array("Alert")),
        Route::Bandwidth => ("Get bandwidth usage by protocol", &[], One("BandwidthByProtocol")),
        Route::Metrics => ("Get the latest value of a metric for every peer", &[], Array("Metric")),
        Route::MetricNames => ("List metric names", &[], Array("MetricName")),
        Route::Token => ("Create a token for the authenticated user", &[], One("Token")),
        Route::Health => ("Check whether this peer is alive; needs no credentials", &[], Nothing),
        Route::Rebalance => ("Move copies to peers with more free space", &["dry-run", "stop"], One("Rebalance")),
        Route::RebalanceProgress => ("Get the progress of the last rebalancing", &[], One("Rebalance")),
        Route::ClusterHealth => ("Get the state of the whole cluster", &[], One("ClusterHealth")),
        Route::Ready => {
            ("Check whether this peer is ready (503 with the reason if not); needs no credentials", &[], Nothing)
        }
        Route::Changes => (
            "Follow the change feed, as JSON lines or server-sent events; 410 if the cursor is not usable",
            &["cursor", "last", "events", "cid"],
            Lines("Event"),
        ),
        Route::PinList => ("Pin a list: one CID a line, CSV with a header, or JSON", OPTIONS, Lines("LineResult")),
        Route::UnpinList => {
            ("Unpin a list: one CID a line, CSV with a header, or JSON", &["dry-run"], Lines("LineResult"))
        }
        Route::TokenCreate => ("Create a revocable token", &["name", "role", "lifetime", "user"], One("TokenInfo")),
        Route::Tokens => ("List revocable tokens", &[], Array("TokenInfo")),
        Route::TokenRevoke => ("Revoke a token", &[], Nothing),
        Route::Latency => ("Measure the duration of a call to each member, in seconds", &[], One("Latency")),
        Route::Indexes => ("Get the state of the search indexes", &[], One("IndexProgress")),
        Route::Session => ("Get the caller's name and role, and the URL of the gateway", &[], One("Session")),
        Route::Page | Route::WebUi => ("Show the dashboard", &[], Page),
        Route::DashboardFile => ("Get a file of the dashboard", &[], Page),
        Route::ApiPage => ("Show the interactive API documentation", &[], Page),
        Route::Content => {
            ("Download a file or directory: ipfs/CID/NAME…, where CID is a pin", &["format", "filename"], File)
        }
        Route::Ls => ("List a directory: ipfs/CID/NAME…, where CID is a pin", &[], Lines("DirectoryEntry")),
        Route::Explain => ("Explain the status of a pin, and suggest what to do", &[], One("Explanation")),
        Route::Shards => ("List the shards of sharded content", &[], Lines("Pin")),
        Route::State => ("Get the size of this peer's pinset and of its history", &[], One("StateInfo")),
        Route::StateDigest => ("Get the digest of this peer's pinset", &[], One("StateDigest")),
        Route::OpenApi => ("Get this OpenAPI document", &[], One("OpenAPI")),
    };
    let shared = match route {
        Route::Add => OPTIONS,
        _ if is_search(route) => search::PARAMETERS,
        _ => &[],
    };
    Row { summary, query: [shared, query].concat(), answer }
}

fn is_search(route: Route) -> bool {
    matches!(route, Route::Allocations | Route::StatusAll)
}

/// The maximum number of warnings about one request. They are in the headers of the response.
const WARNINGS_MAX: usize = 8;

/// Returns a warning for each query parameter that has no effect on this route, with the name that was probably meant.
/// Routes without parameters ignore all of them: probes add some to get around caches.
pub(super) fn warnings(route: Route, query: &Pairs) -> Vec<String> {
    let known = row(route).query;
    let is_known = |name: &str| match name.strip_prefix("meta-") {
        Some(key) => !key.is_empty() && known.contains(&"metadata"),
        None => name != "metadata" && known.contains(&name),
    };
    let unknown = query.iter().map(|(name, _)| name.as_str()).filter(|name| !known.is_empty() && !is_known(name));
    let warning = |name: &str| {
        let shown: String = name.chars().take(64).flat_map(char::escape_default).collect();
        let meant = meant(name, &known).map(|meant| if meant == "metadata" { "meta-KEY" } else { meant });
        let advice = meant.map(|meant| format!(": did you mean {meant}?")).unwrap_or_default();
        format!("the parameter {shown} is unknown and has no effect{advice}")
    };
    unknown.map(warning).take(WARNINGS_MAX).collect()
}

/// The known name that is most similar to this one: by its letters, or by the number of words that both have.
fn meant(name: &str, known: &[&'static str]) -> Option<&'static str> {
    let words = |name: &str| name.to_lowercase().split(['-', '_']).map(str::to_owned).collect::<Vec<_>>();
    let given = words(name);
    let common = |known: &str| words(known).iter().filter(|word| given.contains(word)).count();
    let by_words = || known.iter().copied().filter(|known| common(known) > 0).max_by_key(|known| common(known));
    nearest(name, known.iter().copied()).or_else(by_words)
}

/// The whole description.
pub(super) fn document() -> Value {
    let mut paths = Map::new();
    for (method, path, route) in route::all() {
        let entry = paths.entry(path.clone()).or_insert_with(|| json!({}));
        entry[method.as_str().to_ascii_lowercase()] = operation(route, &path);
    }
    json!({
        "openapi": "3.1.0",
        "info": {
            "title": "IPFS Cluster",
            "version": "1.1.6",
            "description": "The REST API of a cluster peer. Lists are JSON lines; an error after the first line is \
                            reported in the `X-Stream-Error` trailer to clients that send `TE: trailers`. Other \
                            clients get a truncated body.",
        },
        "security": [{}, {"basic": []}, {"bearer": []}],
        "paths": paths,
        "components": {
            "securitySchemes": {
                "basic": {"type": "http", "scheme": "basic"},
                "bearer": {"type": "http", "scheme": "bearer", "bearerFormat": "JWT"},
            },
            "schemas": backups::with_schemas(accounts::with_schemas(schemas())),
        },
    })
}

fn operation(route: Route, path: &str) -> Value {
    let row = row(route);
    let mut parameters: Vec<Value> = path
        .split('/')
        .filter_map(|part| part.strip_prefix('{')?.strip_suffix('}'))
        .map(|name| json!({"name": name, "in": "path", "required": true, "schema": {"type": "string"}}))
        .collect();
    parameters.extend(row.query.iter().map(|name| special(route, name).unwrap_or_else(|| parameter(name))));
    parameters.extend(route.takes_owner().then(|| parameter("owner")));
    let schema = |name: &str| json!({"$ref": format!("#/components/schemas/{name}")});
    let content = |kind: &str, schema: Value| json!({kind: {"schema": schema}});
    let mut answers = Map::new();
    let mut good = |status: &str, description: &str, content: Option<Value>| {
        let mut answer = json!({"description": description});
        if let Some(content) = content {
            answer["content"] = content;
        }
        answers.insert(status.to_owned(), answer);
    };
    match row.answer {
        Answer::One(name) => good("200", name, Some(content("application/json", schema(name)))),
        Answer::Array(name) => {
            let list = json!({"type": "array", "items": schema(name)});
            good("200", &format!("A list of {name}"), Some(content("application/json", list)));
        }
        Answer::Lines(name) => {
            good("200", &format!("One {name} per line"), Some(content("application/json", schema(name))));
            good("204", "The list is empty", None);
        }
        Answer::File => {
            let bytes = content("application/octet-stream", json!({"type": "string", "format": "binary"}));
            good("200", "The content. If reading fails later, the connection is cut", Some(bytes.clone()));
            good("206", "The part of a file that the header `Range` names", Some(bytes));
        }
        Answer::Nothing => good("204", "Done", None),
        Answer::Page => good("200", "An HTML page", Some(content("text/html", json!({"type": "string"})))),
    }
    answers.insert(
        "default".into(),
        json!({"description": "The request failed", "content": content("application/json", schema("Error"))}),
    );
    let mut operation = json!({
        "operationId": route.name(), "summary": row.summary, "parameters": parameters, "responses": answers,
        "x-role": route.need().map(|need| need.role), "x-tenants": route.need().is_none_or(|need| need.admits_tenants),
    });
    match route {
        Route::Add => {
            operation["description"] = json!(
                "To have the upload checked end to end, send the header `X-Upload-Digest: blake3`, and end the body, after the \
                 last boundary of the form, with the BLAKE3 hash of all bytes before, as 64 lowercase hexadecimal digits. If it \
                 does not match, nothing is pinned."
            );
            let form = json!({"type": "object", "properties": {"file": {"type": "string", "format": "binary"}}});
            operation["requestBody"] = json!({"required": true, "content": content("multipart/form-data", form)});
        }
        Route::PinList | Route::UnpinList => {
            operation["requestBody"] =
                json!({"required": true, "content": content("text/plain", json!({"type": "string"}))});
        }
        Route::UserAdd | Route::UserSet | Route::Password => {
            operation["requestBody"] = json!({"content": content("application/json", schema("UserChange"))});
        }
        Route::PeerAdd => {
            let body =
                json!({"type": "object", "required": ["peer_id"], "properties": {"peer_id": {"type": "string"}}});
            operation["requestBody"] = json!({"required": true, "content": content("application/json", body)});
        }
        _ => {}
    }
    operation
}

/// The text of `docs/openapi.json`.
#[must_use]
pub fn text() -> String {
    let mut text = serde_json::to_string_pretty(&document()).unwrap_or_default();
    text.push('\n');
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use cluster_types::{AddBeyond, AddParams, Cid, PinOptions, Timestamp, pin_query};
    use std::collections::BTreeMap;

    #[test]
    fn the_file_is_current() {
        let file = include_str!("../../../../../docs/openapi.json");
        assert!(file == text(), "docs/openapi.json is stale: run `cargo xtask docs`");
    }

    #[test]
    fn an_unknown_parameter_is_reported_with_a_suggestion() {
        let told = |route, query| warnings(route, &pin_query::parse_query(query));
        let meant = |name: &str, meant: &str| {
            vec![format!("the parameter {name} is unknown and has no effect: did you mean {meant}?")]
        };

        assert_eq!(told(Route::Pin, "allocations=x"), meant("allocations", "user-allocations"));
        assert_eq!(told(Route::Add, "replication-factor-min=2"), meant("replication-factor-min", "replication-min"));
        assert_eq!(told(Route::PinPath, "replication_max=2"), meant("replication_max", "replication-max"));
        assert_eq!(told(Route::Pin, "metadata=x"), meant("metadata", "meta-KEY"));
        assert_eq!(told(Route::StatusAll, "%22%0A"), ["the parameter \\\"\\n is unknown and has no effect"]);
        assert_eq!(told(Route::Health, "now=5").len(), 0);
        assert_eq!(told(Route::Pin, &"x&".repeat(1_000)).len(), WARNINGS_MAX);
    }

    #[test]
    fn all_parameters_sent_by_our_client_and_the_reference_client_are_known() {
        let pin = PinOptions {
            expire_at: Timestamp::from_unix(1, 0),
            metadata: Some(BTreeMap::from([("key".into(), "value".into())])),
            pin_update: Some(Cid(Default::default())),
            origins: Some(vec!["/ip4/127.0.0.1".parse().expect("an address")]),
            ..PinOptions::default()
        };
        let beyond = AddBeyond {
            inline: Some(1),
            file_links_max: Some(1),
            directory_links_max: Some(1),
            hamt_fanout: Some(1),
            mode: Some(1),
            mtime: Some((1, 1)),
            preserve_mode: true,
            preserve_mtime: true,
            skip_empty_directories: true,
        };
        let options = pin_query::options_to_query(&pin);
        let add = pin_query::add_params_to_query(&AddParams { pin, beyond, ..AddParams::default() });
        for (route, query) in [(Route::Pin, &options), (Route::PinPath, &options), (Route::Add, &add)] {
            assert_eq!(warnings(route, &pin_query::parse_query(query)), Vec::<String>::new());
        }
    }

    #[test]
    fn every_route_is_described_and_every_reference_resolves() {
        let document = document();
        let operations: usize =
            document["paths"].as_object().expect("paths").values().filter_map(Value::as_object).map(Map::len).sum();
        assert_eq!(operations, route::all().count());

        let text = document.to_string();
        assert!(!text.contains(r#""description":"""#), "describe the new parameter in `parameter`");
        for name in text.split("#/components/schemas/").skip(1).filter_map(|rest| rest.split('"').next()) {
            assert!(document["components"]["schemas"].get(name).is_some(), "{name}");
        }
    }
}
