//! The objects about backups.

use serde_json::{Value, json};

pub(super) fn with_schemas(mut schemas: Value) -> Value {
    let [text, number] = ["string", "integer"].map(|kind| json!({"type": kind}));
    schemas["BackupReport"] = json!({
        "type": "object",
        "description": "The last line has the type `done`, unless the work has failed. Closing the connection cancels it",
        "properties": {
            "type": {"enum": ["progress", "expected", "backup", "pin", "object", "note", "done"]},
            "id": text, "state": {"enum": ["complete", "incomplete", "unfinished", "damaged"]},
            "started_at": {"type": "string", "format": "date-time"}, "pins_incomplete": number, "uploaded_bytes": number,
            "cid": text, "name": text, "error": text, "text": text,
            "pins": number, "pins_failed": number, "pins_unchanged": number, "pins_expired": number, "users": number,
            "bytes": number, "objects_damaged": number, "removed_bytes": number,
        },
    });
    schemas
}
