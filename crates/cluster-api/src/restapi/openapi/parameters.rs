//! The query parameters of the REST API.

use super::{Route, is_search};
use serde_json::{Value, json};

/// The description of a query parameter that has another meaning on this route.
pub(super) fn special(route: Route, name: &str) -> Option<Value> {
    let (schema, description) = match (route, name) {
        (Route::TokenCreate, "name") => (json!({"type": "string"}), "What the token is for"),
        (Route::UnpinList, "dry-run") => (json!({"type": "boolean"}), "Only report what would be removed"),
        (Route::TokenCreate, "user") => {
            (json!({"type": "string"}), "For an admin: the user of the cluster who gets it")
        }
        (Route::PinSet, "expire-at") => (json!({"type": "string"}), "An RFC 3339 time, or `never`"),
        (Route::Trash | Route::Restore, _) => super::accounts::of_trash(name)?,
        (Route::BackupPrune | Route::BackupRestore, _) => super::backups::parameter(name)?,
        (Route::Changes, "cursor") => (json!({"type": "string"}), "Continue after the event with this cursor"),
        (_, "name") if is_search(route) => {
            (json!({"type": "string", "minLength": 1}), "Only pins with this name; see `match`")
        }
        (Route::Graph, "format") => {
            (json!({"type": "string", "enum": ["json", "svg"], "default": "json"}), "Output format")
        }
        (Route::Content, "format") => {
            (json!({"type": "string", "enum": ["tar"]}), "Pack the content; required for a directory")
        }
        (Route::Content, "filename") => (json!({"type": "string"}), "The name under which browsers save the download"),
        (Route::Add, "mode") => {
            (json!({"type": "string"}), "The permissions of all entries, such as `0644`; the pin is always recursive")
        }
        (Route::Add, "pin-update") => (json!({"type": "string"}), "Accepted but ignored"),
        _ => return None,
    };
    Some(json!({"name": name, "in": "query", "required": false, "schema": schema, "description": description}))
}

/// The description of a query parameter.
pub(super) fn parameter(name: &str) -> Value {
    if name == "metadata" {
        let pairs = json!({"type": "object", "patternProperties": {"^meta-.": {"type": "string"}}, "additionalProperties": false});
        return json!({
            "name": name, "in": "query", "required": false, "style": "form", "explode": true, "schema": pairs,
            "description": "Metadata to store with the pin: one `meta-key=value` per key",
        });
    }
    let (schema, description) = match name {
        "local" => (json!({"type": "boolean"}), "Run only on this peer"),
        "requests" => (json!({"type": "boolean"}), "List all pins as in an export, with the field `requests`"),
        "dry-run" => (json!({"type": "boolean"}), "Only report what would be moved"),
        "owner" => (json!({"type": "string"}), "See and change only the pins of this tenant, as the tenant would"),
        "unset-meta" => (json!({"type": "string"}), "A key to remove from the metadata; can be repeated"),
        "stop" => (json!({"type": "boolean"}), "Stop once the moves in progress have finished"),
        "filter" => (json!({"type": "string"}), "Comma-separated pin types or statuses"),
        "match" => (
            json!({"type": "string", "enum": ["exact", "iexact", "prefix", "iprefix", "partial", "ipartial"]}),
            "How much of the name is compared; with `i`, case is ignored. Default: `exact`",
        ),
        "peer" => (json!({"type": "string"}), "Only pins that the peer with this ID should hold"),
        "created-after" | "expires-after" => (json!({"type": "string"}), "A date or an RFC 3339 time, inclusive"),
        "created-before" | "expires-before" => (json!({"type": "string"}), "A date or an RFC 3339 time, exclusive"),
        "status" => {
            (json!({"type": "string"}), "Only pins with one of these statuses at some peer, separated by commas")
        }
        "size-min" | "size-max" => {
            (json!({"type": "integer", "minimum": 0}), "In bytes; excludes pins of unknown size")
        }
        "sort" => (json!({"type": "string", "enum": ["cid", "newest", "name"]}), "The order of the results"),
        "limit" => (json!({"type": "integer", "minimum": 1, "maximum": 10000}), "The size of a page"),
        "cursor" => (json!({"type": "string"}), "The header `X-Next-Cursor` of the previous page"),
        "count" => (json!({"type": "boolean"}), "Return only the number of results, in the field `count`"),
        "last" => (json!({"type": "integer", "minimum": 0}), "Without a cursor: begin this many events ago"),
        "events" => (json!({"type": "string"}), "Types of events, or `pin` or `peer`, separated by commas"),
        "cid" => (json!({"type": "string"}), "Only events about this pin"),
        "role" => (json!({"type": "string", "enum": ["read", "pin", "admin"]}), "Default and maximum: the user's role"),
        "lifetime" => (json!({"type": "string"}), "Such as `720h`; `0s`: no limit. Default: `token_lifetime`"),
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
