//! The objects of the REST API.

use serde_json::{Value, json};

/// The schemas of the objects in responses. An object may have more fields than its schema.
pub(super) fn schemas() -> Value {
    let text = || json!({"type": "string"});
    let maybe_texts = || json!({"type": ["array", "null"], "items": {"type": "string"}});
    let object = |properties: Value| json!({"type": "object", "properties": properties});
    let map = |values: Value| json!({"type": ["object", "null"], "additionalProperties": values});
    let time = || json!({"type": "string", "format": "date-time"});
    let history = object(json!({
        "entries": {"type": "integer"}, "compacts_at": {"type": "integer"}, "generation": {"type": "integer"},
        "stage": {"enum": ["idle", "comparing", "copying", "removing"]}, "pins_done": {"type": "integer"},
        "waits_for": {"type": "array", "items": object(json!({
            "peer": text(), "last_seen": time(), "until": {"oneOf": [time(), {"type": "null"}]},
            "reason": {"enum": ["earlier_version", "absent", "no_majority", "no_report", "waits", "upgraded", "switched_off"]},
        }))},
    }));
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
        "Version": object(json!({"version": text(), "release": text()})),
        "Event": object(json!({
            "type": text(), "id": text(), "timestamp": text(), "cursor": text(), "cid": text(), "peer": text(),
            "name": text(), "detail": text(), "user": text(), "token": text(), "owner": text(),
        })),
        "DirectoryEntry": object(json!({
            "name": text(), "cid": text(), "type": {"enum": ["file", "directory", "symlink", "data"]},
            "size": {"type": "integer"},
        })),
        "LineResult": object(json!({"line": {"type": "integer"}, "cid": text(), "error": text()})),
        "TokenInfo": object(json!({
            "id": text(), "name": text(), "user": text(), "role": text(), "created_at": text(),
            "expires_at": {"type": ["string", "null"]}, "token": text(),
        })),
        "Latency": map(json!({"type": ["number", "null"]})),
        "IndexProgress": object(json!({
            "state": {"enum": ["off", "building", "ready"]}, "pins_done": {"type": "integer"}, "pins": {"type": "integer"},
        })),
        "Session": object(json!({
            "user": {"type": ["string", "null"]}, "role": text(), "tenant": {"type": "boolean"}, "cluster_user": {"type": "boolean"},
            "gateway_url": text(), "pinning_url": text(), "warnings": maybe_texts(),
        })),
        "Token": object(json!({"token": text()})),
        "Explanation": object(json!({
            "cid": text(), "name": text(), "in_pinset": {"type": "boolean"}, "wanted_min": {"type": "integer"},
            "holders": {"type": "integer"}, "summary": text(), "checked_at": map(json!({"type": "string", "format": "date-time"})),
            "announced": map(object(json!({
                "is_enabled": {"type": "boolean"}, "at": {"type": "string", "format": "date-time"}, "is_queued": {"type": "boolean"},
            }))),
            "peers": {"type": "array", "items": object(json!({
                "peer": text(), "peername": text(), "should_hold": {"type": "boolean"}, "status": text(),
                "since": {"type": "string", "format": "date-time"}, "error": text(), "attempts": {"type": "integer"}, "advice": text(),
            }))},
        })),
        "CopyCheck": object(json!({
            "peer": text(), "peername": text(), "cid": text(), "bytes": {"type": "integer"}, "error": text(),
            "result": {"enum": ["progress", "whole", "repairing", "repaired", "damaged", "pending", "missing", "failed"]},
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
            "state": {"enum": ["none", "draining", "drained"]}, "removes": {"type": "boolean"}, "unknown": {"type": "boolean"},
            "started_at": {"type": "string", "format": "date-time"},
            "pins_left": {"type": "integer"}, "pins_done": {"type": "integer"}, "bytes_left": {"type": "integer"},
            "bytes_done": {"type": "integer"}, "bytes_per_second": {"type": "integer"},
            "seconds_left": {"type": ["integer", "null"]},
            "waiting": waiting(),
        })),
        "StateInfo": object(json!({
            "pins": {"type": "integer"}, "disk_bytes": {"type": "integer"}, "history": {"oneOf": [history, {"type": "null"}]},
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
