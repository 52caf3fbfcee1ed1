//! The objects and parameters about backups.

use serde_json::{Value, json};

pub(super) fn with_schemas(mut schemas: Value) -> Value {
    let [text, number] = ["string", "integer"].map(|kind| json!({"type": kind}));
    schemas["BackupReport"] = json!({
        "type": "object",
        "description": "The last line has the type `done`, unless the work has failed. Closing the connection cancels it",
        "properties": {
            "type": {"enum": ["progress", "backup", "pin", "object", "note", "done"]},
            "id": text, "state": {"enum": ["complete", "incomplete", "unfinished", "damaged"]},
            "started_at": {"type": "string", "format": "date-time"}, "pins_incomplete": number, "uploaded_bytes": number,
            "cid": text, "name": text, "error": text, "text": text,
            "pins": number, "pins_failed": number, "pins_unchanged": number, "pins_expired": number, "users": number,
            "bytes": number, "objects_damaged": number, "removed_bytes": number,
        },
    });
    schemas
}

/// The schema and the description of a parameter.
pub(super) fn parameter(name: &str) -> Option<(Value, &'static str)> {
    let (kind, description) = match name {
        "keep" => ("integer", "How many complete backups stay. Default: `backup.keep`"),
        "dry-run" => ("boolean", "Only report what would be done"),
        "backup" => ("string", "The ID of the backup. Default: the latest"),
        "at" => ("string", "Use the latest backup until then: an age such as `48h`, a date, or an RFC 3339 time"),
        "cid" => ("string", "Only this CID; can be repeated"),
        "user" => ("string", "Only the requests of this user"),
        "name" => ("string", "Only requests with this name; see `match`"),
        "replication" => ("integer", "Replaces the replication factors. -1: every peer"),
        "users" => ("boolean", "Add missing users even if the cluster has users"),
        _ => return None,
    };
    Some((json!({"type": kind}), description))
}
