//! The objects about users, settings, jobs, space and the trash.

use serde_json::{Value, json};

pub(super) fn with_schemas(mut schemas: Value) -> Value {
    let [text, number, flag] = ["string", "integer", "boolean"].map(|kind| json!({"type": kind}));
    let quota = json!({"type": ["integer", "null"]});
    let role = json!({"enum": ["read", "pin", "admin"]});
    let object = |properties: Value| json!({"type": "object", "properties": properties});
    schemas["User"] = object(json!({
        "name": text, "role": role, "tenant": flag, "quota_bytes": quota, "quota_pins": quota,
        "password": {"type": "string", "description": "Only if this request has had the peer choose one"},
    }));
    let new_quota = json!({"type": "integer", "minimum": 0, "description": "Makes the user a tenant. 0: no limit"});
    schemas["UserChange"] = object(json!({
        "role": role, "tenant": flag, "quota_bytes": new_quota, "quota_pins": new_quota,
        "password": {"type": "string", "description": "Empty, or missing for a new user: the peer chooses one"},
    }));
    schemas["Usage"] = object(json!({
        "user": text, "pins": number, "bytes": number, "pins_without_size": number, "quota_bytes": quota, "quota_pins": quota,
    }));
    let members = json!({"type": "array", "items": object(json!({"peer": text, "peername": text, "value": {}}))});
    let setting = object(json!({
        "key": text, "group": text, "value": {}, "is_secret": flag, "origin": {"enum": ["cluster", "peer", "default"]},
        "differs": members,
    }));
    let texts = json!({"type": "array", "items": text});
    schemas["Denylist"] =
        object(json!({"rules": texts, "subscriptions": texts, "unapplied": members, "downloading": texts}));
    let [time, total] = ["string", "integer"].map(|kind| json!({"type": [kind, "null"]}));
    schemas["Job"] = object(json!({
        "id": text, "kind": text, "state": {"enum": ["running", "done", "cancelled", "failed"]}, "peer": text, "peername": text,
        "user": text, "subject": text, "started_at": text, "ended_at": time, "pins": number, "pins_total": total, "bytes": number,
        "bytes_total": total, "bytes_per_second": number, "seconds_left": total, "problem_count": number, "problems": texts,
    }));
    let worker = object(json!({
        "peer": text, "peername": text, "name": text, "last_success_at": time, "last_error_at": time, "last_error": text,
        "failures": number,
    }));
    let jobs = json!({"type": "array", "items": {"$ref": "#/components/schemas/Job"}});
    schemas["Jobs"] =
        object(json!({"jobs": jobs, "workers": {"type": "array", "items": worker}, "unanswered": members}));
    schemas["Purged"] = object(json!({
        "peer": text, "peername": text, "removed_blocks": number, "kept_blocks": number, "kept_by": texts, "error": text,
    }));
    schemas["Invitation"] = object(json!({"command": text, "address": text, "code": text, "expires_at": text}));
    schemas["Settings"] = object(json!({"settings": {"type": "array", "items": setting}, "unanswered": members}));
    let space = json!({"type": ["object", "null"], "properties": {"used_bytes": number, "total_bytes": number, "release": text}});
    schemas["Space"] = json!({"type": "object", "additionalProperties": space});
    schemas["Pin"]["properties"]["size_bytes"] =
        json!({"type": ["integer", "null"], "description": "Only with `sizes=true`, and in `/du`"});
    let pinned = object(json!({"pins": number, "bytes": number, "pins_without_size": number}));
    let member = object(json!({
        "peer": text, "peername": text, "total_bytes": quota, "used_bytes": quota, "pinned": pinned, "garbage_bytes": quota,
    }));
    schemas["SpaceReport"] = object(json!({
        "pinned": pinned, "peers": {"type": "array", "items": member},
        "largest": {"type": "array", "items": {"$ref": "#/components/schemas/Pin"}},
    }));
    schemas["Removed"] = object(json!({
        "number": number, "removed_at": {"type": "string", "format": "date-time"}, "user": text, "token": text,
        "owner": text, "pin": {"$ref": "#/components/schemas/Pin"},
    }));
    schemas["Restored"] = object(json!({
        "cid": text, "name": text, "owner": text, "content": {"enum": ["stored", "unknown", "gone"]},
        "peers": {"type": "array", "items": text}, "was_expired": flag, "error": text,
    }));
    schemas
}
