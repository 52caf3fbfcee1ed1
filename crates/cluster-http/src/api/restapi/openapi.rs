//! The OpenAPI 3.1 description of the REST API, made from the table of routes.
//!
//! Every route must have a row here, which a test checks. `docs/openapi.json` is this text. A parameter that is not
//! described here has no effect, and requests with it are answered with a warning.

use super::query::Pairs;
use super::route::{self, Route};
use cluster_component::config::nearest;
use serde_json::{Map, Value, json};

/// The HTML page that shows this description. It loads nothing from other servers.
pub(super) const PAGE: &str = include_str!("page.html");

/// The parameters and the response of a route.
struct Row {
    summary: &'static str,
    /// The names of the query parameters, as in [`parameter`].
    query: &'static [&'static str],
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

/// The query parameters of an add.
const ADD: &[&str] = &[
    "name",
    "mode",
    "replication",
    "replication-min",
    "replication-max",
    "user-allocations",
    "expire-at",
    "expire-in",
    "pin-update",
    "origins",
    "metadata",
    "shard",
    "shard-size",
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
    use Answer::{Array, Lines, Nothing, One, Page};
    let (summary, query, answer): (_, &'static [&'static str], _) = match route {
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
        Route::Allocations => ("List the pinset", &["filter", "name", "match"], Lines("Pin")),
        Route::Allocation => ("Get a pin", &[], One("Pin")),
        Route::StatusAll => ("List the status of all pins", &["local", "filter", "cids"], Lines("GlobalPinInfo")),
        Route::Recover => ("Retry a failed pin", &["local"], One("GlobalPinInfo")),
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
        Route::Page => ("Show the interactive API documentation", &[], Page),
        Route::Explain => ("Explain the status of a pin, and suggest what to do", &[], One("Explanation")),
        Route::StateDigest => ("Get the digest of this peer's pinset", &[], One("StateDigest")),
        Route::OpenApi => ("Get this OpenAPI document", &[], One("OpenAPI")),
    };
    Row { summary, query, answer }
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
        let meant = meant(name, known).map(|meant| if meant == "metadata" { "meta-KEY" } else { meant });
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

/// The description of a query parameter that has another meaning on this route.
fn special(route: Route, name: &str) -> Option<Value> {
    let (schema, description) = match (route, name) {
        (Route::Graph, "format") => {
            (json!({"type": "string", "enum": ["json", "svg"], "default": "json"}), "Output format")
        }
        (Route::Add, "mode") => {
            (json!({"type": "string"}), "The permissions of all entries, such as `0644`; the pin is always recursive")
        }
        (Route::Add, "pin-update") => (json!({"type": "string"}), "Accepted but ignored"),
        _ => return None,
    };
    Some(json!({"name": name, "in": "query", "required": false, "schema": schema, "description": description}))
}

/// The description of a query parameter.
fn parameter(name: &str) -> Value {
    if name == "metadata" {
        let pairs = json!({"type": "object", "patternProperties": {"^meta-.": {"type": "string"}}, "additionalProperties": false});
        return json!({
            "name": name, "in": "query", "required": false, "style": "form", "explode": true, "schema": pairs,
            "description": "Metadata to store with the pin: one `meta-key=value` per key",
        });
    }
    let (schema, description) = match name {
        "local" => (json!({"type": "boolean"}), "Run only on this peer"),
        "dry-run" => (json!({"type": "boolean"}), "Only report what would be moved"),
        "stop" => (json!({"type": "boolean"}), "Stop once the moves in progress have finished"),
        "filter" => (json!({"type": "string"}), "Comma-separated pin types or statuses"),
        "match" => (
            json!({"type": "string", "enum": ["exact", "iexact", "partial", "ipartial"]}),
            "How `name` is compared: whole name or substring; the `i` variants ignore case. Default `exact`",
        ),
        "cids" => (json!({"type": "string"}), "Comma-separated CIDs; if set, `filter` is ignored"),
        "mode" => (json!({"type": "string", "enum": ["recursive", "direct"]}), "Pin the whole DAG, or only its root"),
        "replication" => (json!({"type": "integer"}), "Set both the minimum and the maximum replication factor"),
        "replication-min" => (json!({"type": "integer"}), "Minimum replication factor; -1: all peers; 0: the default"),
        "replication-max" => (json!({"type": "integer"}), "Maximum replication factor; -1: all peers; 0: the default"),
        "shard-size" => (json!({"type": "integer", "minimum": 0}), "Maximum shard size in bytes"),
        "user-allocations" => (json!({"type": "string"}), "Peers to prefer, separated by commas"),
        "expire-at" => (json!({"type": "string", "format": "date-time"}), "When the pin expires"),
        "expire-in" => (json!({"type": "string"}), "Time until the pin expires, such as `48h`"),
        "pin-update" => (json!({"type": "string"}), "CID of an existing pin to copy the options from"),
        "origins" => (json!({"type": "string"}), "Comma-separated multiaddrs of nodes that have the content"),
        "shard" => (json!({"type": "boolean"}), "Split the DAG into shards that are allocated separately"),
        "layout" => (json!({"type": "string", "enum": ["balanced", "trickle"]}), "DAG layout"),
        "chunker" => (json!({"type": "string"}), "Chunking algorithm, such as `size-262144`"),
        "hash" => (json!({"type": "string"}), "Hash function"),
        "format" => (json!({"type": "string", "enum": ["unixfs", "car"]}), "Input format"),
        "cid-version" => (json!({"type": "integer", "enum": [0, 1]}), "CID version"),
        "raw-leaves" => (json!({"type": "boolean"}), "Use raw blocks for leaves"),
        "wrap-with-directory" => (json!({"type": "boolean"}), "Wrap the added files in a directory"),
        "progress" => (json!({"type": "boolean"}), "Include progress lines"),
        "stream-channels" => (json!({"type": "boolean", "default": true}), "Stream lines instead of one array"),
        "no-pin" => (json!({"type": "boolean"}), "Store the blocks without pinning them"),
        "inline" => (json!({"type": "boolean"}), "Inline small blocks into their CIDs"),
        "inline-limit" => (
            json!({"type": "integer", "minimum": 0, "maximum": 64}),
            "Maximum size of an inlined block in bytes. Default 32",
        ),
        "max-file-links" => (
            json!({"type": "integer", "minimum": 2, "maximum": 8192}),
            "Maximum number of links per file node. Default 174",
        ),
        "max-directory-links" => {
            (json!({"type": "integer", "minimum": 0}), "Number of entries above which a directory is sharded (HAMT)")
        }
        "max-hamt-fanout" => (
            json!({"type": "integer", "enum": [8, 16, 32, 64, 128, 256, 512, 1024]}),
            "Maximum number of links per node of a sharded directory",
        ),
        "preserve-mode" => (json!({"type": "boolean"}), "Preserve the permissions sent with entries"),
        "preserve-mtime" => (json!({"type": "boolean"}), "Preserve the modification times sent with entries"),
        "mtime" => (json!({"type": "integer"}), "The modification time of all entries: seconds since 1970"),
        "mtime-nsecs" => (json!({"type": "integer", "minimum": 0, "maximum": 999999999}), "Nanoseconds of `mtime`"),
        "empty-dirs" => (json!({"type": "boolean", "default": true}), "Include empty directories"),
        "name" => (json!({"type": "string"}), "The name of the pin"),
        "recursive" | "hidden" => (json!({"type": "boolean"}), "Accepted but ignored: clients choose the files"),
        "nocopy" => (json!({"type": "boolean", "enum": [false]}), "Not supported: content is always copied"),
        _ => (json!({}), ""), // A test fails if a parameter gets here.
    };
    json!({"name": name, "in": "query", "required": false, "schema": schema, "description": description})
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
            "schemas": schemas(),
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
        Answer::Nothing => good("204", "Done", None),
        Answer::Page => good("200", "An HTML page", Some(content("text/html", json!({"type": "string"})))),
    }
    answers.insert(
        "default".into(),
        json!({"description": "The request failed", "content": content("application/json", schema("Error"))}),
    );
    let mut operation = json!({
        "operationId": route.name(), "summary": row.summary, "parameters": parameters, "responses": answers,
    });
    match route {
        Route::Add => {
            let form = json!({"type": "object", "properties": {"file": {"type": "string", "format": "binary"}}});
            operation["requestBody"] = json!({"required": true, "content": content("multipart/form-data", form)});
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

/// The schemas of the objects in responses. An object may have more fields than its schema.
fn schemas() -> Value {
    let text = || json!({"type": "string"});
    let maybe_texts = || json!({"type": ["array", "null"], "items": {"type": "string"}});
    let object = |properties: Value| json!({"type": "object", "properties": properties});
    let map = |values: Value| json!({"type": ["object", "null"], "additionalProperties": values});
    let waiting = || {
        let item = object(json!({"reason": text(), "pins": {"type": "integer"}, "example": text()}));
        json!({"type": "array", "items": item})
    };
    let state = json!({"type": "object", "properties": {
        "peername": text(), "ipfs_peer_id": text(), "ipfs_peer_addresses": maybe_texts(), "status": text(),
        "timestamp": {"type": "string", "format": "date-time"}, "error": text(), "attempt_count": {"type": "integer"},
        "priority_pin": {"type": "boolean"},
        "progress": object(json!({"blocks": {"type": "integer"}, "bytes": {"type": "integer"}})),
    }});
    let metric = json!({
        "name": text(), "peer": text(), "value": text(), "expire": {"type": "integer"}, "valid": {"type": "boolean"},
        "weight": {"type": "integer"}, "partitionable": {"type": "boolean"}, "received_at": {"type": "integer"},
    });
    let mut alert = metric.clone();
    alert["triggered_at"] = json!({"type": "string", "format": "date-time"});
    json!({
        "Error": {"type": "object", "required": ["code", "message"], "properties": {
            "code": {"type": "integer"}, "message": text(),
        }},
        "Version": object(json!({"version": text()})),
        "Token": object(json!({"token": text()})),
        "Explanation": object(json!({
            "cid": text(), "name": text(), "in_pinset": {"type": "boolean"}, "wanted_min": {"type": "integer"},
            "holders": {"type": "integer"}, "summary": text(),
            "peers": {"type": "array", "items": object(json!({
                "peer": text(), "peername": text(), "should_hold": {"type": "boolean"}, "status": text(),
                "since": {"type": "string", "format": "date-time"}, "error": text(), "attempts": {"type": "integer"}, "advice": text(),
            }))},
        })),
        "ClusterHealth": object(json!({
            "status": {"enum": ["ok", "degraded", "critical"]}, "problems": {"type": "array", "items": text()},
            "peers": {"type": "array", "items": object(json!({
                "peer": text(), "peername": text(), "state": {"enum": ["present", "missing", "draining"]},
                "free_bytes": {"type": ["integer", "null"]},
                "pinset": {"enum": ["same", "behind", "differs", "unknown"]},
                "last_seen": {"type": "string", "format": "date-time"},
            }))},
            "pins": {"type": "integer"},
            "below_minimum": object(json!({
                "pins": {"type": "integer"}, "without_copy": {"type": "integer"}, "bytes": {"type": "integer"},
                "oldest": {"type": "string", "format": "date-time"}, "example": text(),
            })),
            "errors": waiting(),
            "copying": object(json!({
                "copies": {"type": "integer"}, "bytes_fetched": {"type": "integer"},
                "seconds_left": {"type": ["integer", "null"]},
            })),
            "drains": {"type": "array", "items": {"$ref": "#/components/schemas/DrainProgress"}},
        })),
        "Rebalance": object(json!({
            "running": {"type": "boolean"}, "started_at": {"type": "string", "format": "date-time"},
            "pins": {"type": "integer"}, "bytes": {"type": "integer"}, "pins_done": {"type": "integer"},
            "bytes_done": {"type": "integer"}, "pins_late": {"type": "integer"},
            "peers": {"type": "array", "items": object(json!({
                "peer": text(), "peername": text(), "free_before": {"type": "integer"}, "free_after": {"type": "integer"},
            }))},
        })),
        "DrainProgress": object(json!({
            "peer": text(), "peername": text(), "answers": {"type": "boolean"}, "only_copies": {"type": "integer"},
            "state": {"enum": ["none", "draining", "drained"]}, "removes": {"type": "boolean"},
            "started_at": {"type": "string", "format": "date-time"},
            "pins_left": {"type": "integer"}, "pins_done": {"type": "integer"}, "bytes_left": {"type": "integer"},
            "bytes_done": {"type": "integer"}, "bytes_per_second": {"type": "integer"},
            "seconds_left": {"type": ["integer", "null"]},
            "waiting": waiting(),
        })),
        "StateDigest": object(json!({"pins": {"type": "integer"}, "digest": text(), "behind_seconds": {"type": "integer"}})),
        "MetricName": text(),
        "OpenAPI": {"type": "object"},
        "ID": object(json!({
            "id": text(), "addresses": maybe_texts(), "cluster_peers": maybe_texts(),
            "cluster_peers_addresses": maybe_texts(), "version": text(), "commit": text(),
            "rpc_protocol_version": text(), "error": text(), "peername": text(),
            "ipfs": object(json!({"id": text(), "addresses": maybe_texts(), "error": text()})),
        })),
        "Pin": object(json!({
            "replication_factor_min": {"type": "integer"}, "replication_factor_max": {"type": "integer"},
            "name": text(), "mode": {"enum": ["recursive", "direct"]}, "shard_size": {"type": "integer"},
            "user_allocations": maybe_texts(), "expire_at": {"type": "string", "format": "date-time"},
            "metadata": map(text()), "pin_update": {"type": ["string", "null"]}, "origins": maybe_texts(),
            "cid": text(), "type": {"enum": ["pin", "meta-pin", "clusterdag-pin", "shard-pin"]},
            "allocations": maybe_texts(), "max_depth": {"type": "integer"},
            "reference": {"type": ["string", "null"]}, "timestamp": {"type": "string", "format": "date-time"},
        })),
        "GlobalPinInfo": object(json!({
            "cid": text(), "name": text(), "allocations": maybe_texts(), "origins": maybe_texts(),
            "created": {"type": "string", "format": "date-time"}, "metadata": map(text()), "peer_map": map(state),
        })),
        "AddedOutput": object(json!({
            "name": text(), "cid": {"type": ["string", "null"]}, "bytes": {"type": "integer"},
            "size": {"type": "integer"}, "allocations": maybe_texts(),
        })),
        "GlobalRepoGC": object(json!({"peer_map": map(json!({"type": "object"}))})),
        "ConnectGraph": object(json!({
            "cluster_id": text(), "id_to_peername": map(text()), "ipfs_links": map(maybe_texts()),
            "cluster_links": map(maybe_texts()), "cluster_trust_links": map(json!({"type": "boolean"})),
            "cluster_to_ipfs": map(text()),
        })),
        "BandwidthByProtocol": map(json!({"type": "object"})),
        "Metric": object(metric),
        "Alert": object(alert),
    })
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
