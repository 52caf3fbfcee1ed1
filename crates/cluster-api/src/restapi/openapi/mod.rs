//! The OpenAPI 3.1 description of the REST API, made from the table of routes.
//!
//! The table has the paths, roles and parameters; this module adds the summaries, bodies and responses.
//! `docs/openapi.json` is its text.

mod accounts;
mod backups;
mod schemas;

use self::schemas::schemas;
use super::parameters::OWNER;
use super::route::{self, Route};
use crate::common::parameter::Parameter;
use serde_json::{Map, Value, json};

/// The HTML page that shows this description. It loads nothing from other servers.
pub(super) const PAGE: &str = include_str!("page.html");

/// The summary and the response of a route.
struct Row {
    summary: &'static str,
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

fn row(route: Route) -> Row {
    use Answer::{Array, File, Lines, Nothing, One, Page};
    let (summary, answer) = match route {
        Route::Backups => ("List the backups, the oldest first", Lines("BackupReport")),
        Route::BackupCreate => ("Back up the pinset, the users and all content", Lines("BackupReport")),
        Route::BackupVerify => ("Read and hash all backups", Lines("BackupReport")),
        Route::BackupPrune => ("Remove old backups", Lines("BackupReport")),
        Route::BackupRestore => ("Restore pins with their content from a backup", Lines("BackupReport")),
        Route::Users => ("List the users of the cluster", Array("User")),
        Route::Settings => ("List the settings of the cluster, and the members that differ", One("Settings")),
        Route::Denylist => ("List the denylist of the cluster, and the members that do not obey it", One("Denylist")),
        Route::DenylistAdd => ("Add rules or subscriptions to the denylist", One("Denylist")),
        Route::DenylistRemove => ("Remove rules or subscriptions from the denylist", One("Denylist")),
        Route::Jobs => ("List the jobs and the workers of all members", One("Jobs")),
        Route::JobCancel => ("Cancel a job of any member", One("Job")),
        Route::VerifyJob => ("Verify copies in the background", One("Job")),
        Route::BackupJob => ("Make a backup in the background", One("Job")),
        Route::BackupVerifyJob => ("Verify the backups in the background", One("Job")),
        Route::PruneJob => ("Remove old backups in the background", One("Job")),
        Route::RestoreJob => ("Restore pins in the background", One("Job")),
        Route::Purge => ("Unpin a CID, and delete it from the trash and the disk of each member", Array("Purged")),
        Route::Invite => ("Invite a machine", One("Invitation")),
        Route::Setting => ("Get one setting of the cluster", One("Settings")),
        Route::SettingsChange => ("Change settings at all peers", One("Settings")),
        Route::UserAdd => ("Add a user to the cluster", One("User")),
        Route::UserSet => ("Change the given fields of a user", One("User")),
        Route::UserRemove => ("Remove a user and their tokens. Their pins stay", Nothing),
        Route::Password => ("Set the caller's password, which revokes their tokens", One("User")),
        Route::Usage => ("List the pins, bytes and quotas of users", Array("Usage")),
        Route::Space => ("Get the used and the total space of each member", One("Space")),
        Route::Du => ("Get what uses the space of the members, and the largest pins", One("SpaceReport")),
        Route::Trash => ("List removed and expired pins, the latest first", Lines("Removed")),
        Route::Restore => ("Restore pins from the trash", Lines("Restored")),
        Route::PinSet => ("Change only the given options of a pin", One("Pin")),
        Route::CheckPinSet => ("Check whether these options of a pin can be changed, and get it as it is", One("Pin")),
        Route::CheckUnpin => ("Check whether a pin can be removed, and get it", One("Pin")),
        Route::Id => ("Get this peer's identity", One("ID")),
        Route::Version => ("Get this peer's version", One("Version")),
        Route::Peers => ("List the members of the cluster", Lines("ID")),
        Route::PeerAdd => ("Add a peer", One("ID")),
        Route::PeerRemove => ("Remove a peer. A reachable peer is drained first: see its drain progress", Nothing),
        Route::Drain => {
            ("Drain a peer: move its content to other peers, and allocate no new pins to it", One("DrainProgress"))
        }
        Route::DrainCancel => ("Stop draining a peer", One("DrainProgress")),
        Route::DrainProgress => ("Get the progress of a draining peer", One("DrainProgress")),
        Route::Add => ("Add files and pin them", Lines("AddedOutput")),
        Route::Allocations => ("List the pinset", Lines("Pin")),
        Route::Allocation => ("Get a pin", One("Pin")),
        Route::StatusAll => ("List the status of all pins", Lines("GlobalPinInfo")),
        Route::Recover => ("Retry a failed pin", One("GlobalPinInfo")),
        Route::Verify => ("Read and hash the copies of a pin, and repair them", Lines("CopyCheck")),
        Route::VerifyAll => ("Read and hash the copies of all pins, and repair them", Lines("CopyCheck")),
        Route::RecoverAll => ("Retry all failed pins", Lines("GlobalPinInfo")),
        Route::Status => ("Get the status of a pin", One("GlobalPinInfo")),
        Route::Pin => ("Pin a CID", One("Pin")),
        Route::PinPath => ("Resolve a path and pin its CID", One("Pin")),
        Route::Unpin => ("Unpin a CID", One("Pin")),
        Route::UnpinPath => ("Resolve a path and unpin its CID", One("Pin")),
        Route::RepoGc => ("Run garbage collection on the IPFS daemons", One("GlobalRepoGC")),
        Route::Graph => ("Get the connectivity graph", One("ConnectGraph")),
        Route::Alerts => ("List alerts about failing peers, newest first", Array("Alert")),
        Route::Bandwidth => ("Get bandwidth usage by protocol", One("BandwidthByProtocol")),
        Route::Metrics => ("Get the latest value of a metric for every peer", Array("Metric")),
        Route::MetricNames => ("List metric names", Array("MetricName")),
        Route::Token => ("Create a token for the authenticated user", One("Token")),
        Route::Health => ("Check whether this peer is alive; needs no credentials", Nothing),
        Route::Rebalance => ("Move copies to peers with more free space", One("Rebalance")),
        Route::RebalanceProgress => ("Get the progress of the last rebalancing", One("Rebalance")),
        Route::ClusterHealth => ("Get the state of the whole cluster", One("ClusterHealth")),
        Route::Ready => {
            ("Check whether this peer is ready (503 with the reason if not); needs no credentials", Nothing)
        }
        Route::Changes => (
            "Follow the change feed, as JSON lines or server-sent events; 410 if the cursor is not usable",
            Lines("Event"),
        ),
        Route::PinList => ("Pin a list: one CID a line, CSV with a header, or JSON", Lines("LineResult")),
        Route::UnpinList => ("Unpin a list: one CID a line, CSV with a header, or JSON", Lines("LineResult")),
        Route::TokenCreate => ("Create a revocable token", One("TokenInfo")),
        Route::Tokens => ("List revocable tokens", Array("TokenInfo")),
        Route::TokenRevoke => ("Revoke a token", Nothing),
        Route::Latency => ("Measure the duration of a call to each member, in seconds", One("Latency")),
        Route::Indexes => ("Get the state of the search indexes", One("IndexProgress")),
        Route::Session => ("Get the caller's name and role, and the URL of the gateway", One("Session")),
        Route::Page | Route::WebUi => ("Show the dashboard", Page),
        Route::DashboardFile => ("Get a file of the dashboard", Page),
        Route::ApiPage => ("Show the interactive API documentation", Page),
        Route::Content => ("Download a file or directory: ipfs/CID/NAME…, where CID is a pin", File),
        Route::Ls => ("List a directory: ipfs/CID/NAME…, where CID is a pin", Lines("DirectoryEntry")),
        Route::Explain => ("Explain the status of a pin, and suggest what to do", One("Explanation")),
        Route::Shards => ("List the shards of sharded content", Lines("Pin")),
        Route::State => ("Get the size of this peer's pinset and of its history", One("StateInfo")),
        Route::StateDigest => ("Get the digest of this peer's pinset", One("StateDigest")),
        Route::OpenApi => ("Get this OpenAPI document", One("OpenAPI")),
    };
    Row { summary, answer }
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
                            clients get a truncated body. A route that changes something and has no parameter \
                            `dry-run` refuses a request for a dry run with status 400.",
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
    parameters.extend(route.parameters().iter().map(parameter));
    parameters.extend(route.takes_owner().then(|| parameter(&OWNER)));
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
        Route::DenylistAdd | Route::DenylistRemove => {
            let texts = json!({"type": "array", "items": {"type": "string"}});
            let entries = json!({"type": "object", "properties": {"rules": texts, "subscriptions": texts}});
            operation["requestBody"] = json!({"required": true, "content": content("application/json", entries)});
        }
        Route::SettingsChange => {
            let change =
                json!({"type": "object", "description": "The new values by their keys. `null` removes a setting"});
            operation["requestBody"] = json!({"required": true, "content": content("application/json", change)});
        }
        Route::UserAdd | Route::UserSet | Route::Password => {
            operation["requestBody"] = json!({"content": content("application/json", schema("UserChange"))});
        }
        Route::PinSet | Route::Unpin | Route::UnpinPath | Route::Pin | Route::PinPath => {
            let expected = json!({
                "type": "object",
                "description": "The change is refused unless the pin still has these fields: all, or only `name`. \
                                To make a pin, it needs `pin-update`, and is about the pin that is copied",
                "required": ["name"],
                "properties": {
                    "name": {"type": "string"},
                    "metadata": {"type": ["object", "null"], "additionalProperties": {"type": "string"}},
                    "expire_at": {"type": "string", "format": "date-time"},
                    "timestamp": {"type": "string", "format": "date-time"},
                },
            });
            let body = json!({"type": "object", "properties": {"expected": expected}});
            operation["requestBody"] = json!({"required": false, "content": content("application/json", body)});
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

fn parameter(parameter: &Parameter) -> Value {
    let mut described = json!({
        "name": parameter.name, "in": "query", "required": false, "schema": parameter.value.schema(),
        "description": parameter.description,
    });
    if parameter.is_metadata() {
        described["style"] = json!("form");
        described["explode"] = json!(true);
    }
    described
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

    #[test]
    fn the_file_is_current() {
        let file = include_str!("../../../../../docs/openapi.json");
        assert!(file == text(), "docs/openapi.json is stale: run `cargo xtask docs`");
    }

    #[test]
    fn every_route_is_described_and_every_reference_resolves() {
        let document = document();
        let operations: usize =
            document["paths"].as_object().expect("paths").values().filter_map(Value::as_object).map(Map::len).sum();
        assert_eq!(operations, route::all().count());

        let text = document.to_string();
        assert!(!text.contains(r#""description":"""#), "a parameter has no description");
        for name in text.split("#/components/schemas/").skip(1).filter_map(|rest| rest.split('"').next()) {
            assert!(document["components"]["schemas"].get(name).is_some(), "{name}");
        }
    }
}
