//! The meaning of the columns of a list, whichever form it has.

use super::{Content, Notes, Pairs, REQUESTS, pair, values};
use crate::restapi::query::first;
use cluster_types::PinType;
use cluster_types::follow::KEY_PREFIX;

/// The options that a line can have, in addition to `meta-KEY`. They are parameters of `POST /pins/{cid}`.
const OPTIONS: [&str; 9] = [
    "name",
    "mode",
    "replication",
    "replication-min",
    "replication-max",
    "user-allocations",
    "expire-at",
    "expire-in",
    "origins",
];

/// What programs call the column of the content, the least ambiguous first.
const CONTENT: [&str; 13] = [
    "cid",
    "ipfs-pin-hash",
    "ipfs-cid",
    "ipfs-hash",
    "ipfshash",
    "root-cid",
    "content-cid",
    "root",
    "hash",
    "/",
    "url",
    "uri",
    "path",
];

/// Fields of listed pins that the cluster sets itself.
const DERIVED: [&str; 5] = ["max-depth", "reference", "timestamp", "pin-update", "shard-size"];

/// The statuses of the Pinning Service API.
pub(super) const REMOTE_STATUSES: [&str; 4] = ["pinned", "pinning", "queued", "failed"];

/// The warning about the output of `ctl status`.
pub(super) const FROM_STATUS: &str =
    "lines of `status`, which lack options such as mode, copies and expiry (`--enc json pin ls` has all)";

/// The name of a column, as a parameter. Keys of metadata keep their spelling.
pub(super) fn column(name: &str) -> String {
    let name = name.trim();
    let lowered = name.to_ascii_lowercase().replace(['_', ' ', '.'], "-");
    if lowered.starts_with("meta-") { format!("meta-{}", &name[5..]) } else { lowered.replace("-factor", "") }
}

/// Which of these columns names the content.
pub(super) fn content_column<'a>(names: impl Iterator<Item = &'a String> + Clone) -> Option<&'static str> {
    CONTENT.into_iter().find(|known| names.clone().any(|name| name == known))
}

pub(super) fn is_option(name: &str) -> bool {
    name.starts_with("meta-") || OPTIONS.contains(&name)
}

/// The content and options of a line. `None`: the line is not a pin at its source.
pub(super) fn interpret(
    pairs: Pairs,
    has_options: bool,
    notes: &mut Notes,
) -> Result<Option<(Content, Pairs)>, String> {
    let key = content_column(pairs.iter().map(|(name, _)| name)).filter(|key| !first(&pairs, key).is_empty());
    if key.is_none() && pairs.iter().map(|(name, _)| name).eq(["record", "value"]) {
        notes.count("records of a raft backup were skipped, because only `state import` reads them", 1);
        return Ok(None);
    }
    let key = key.ok_or("the line has no CID")?;
    let content = values::content(first(&pairs, key))?;
    let [kind, status] = ["type", "status"].map(|name| first(&pairs, name).to_ascii_lowercase());
    if kind == "indirect" || kind.starts_with("indirect through ") {
        notes.count("indirect pins were skipped, because they are parts of recursive ones", 1);
        return Ok(None);
    }
    if !has_options {
        return Ok(Some((content, Pairs::new())));
    }
    if status == "unpinned" || !first(&pairs, "date-unpinned").is_empty() {
        notes.count("lines that are marked as unpinned were skipped", 1);
        return Ok(None);
    }
    match status.as_str() {
        "failed" => Err("the pin has failed at its source: to pin it anyway, list it without its status".into()),
        "sharded" => Err("this form lacks the links of sharded content: use the output of `--enc json pin ls`".into()),
        _ => Ok(Some((content, options(pairs, key, &kind, notes)?))),
    }
}

fn options(pairs: Pairs, key: &str, kind: &str, notes: &mut Notes) -> Result<Pairs, String> {
    let (mut options, has_mode) = (Pairs::new(), !first(&pairs, "mode").is_empty());
    let is_sharded = !matches!(PinType::from_word(kind), PinType::Data | PinType::Bad);
    let is_version =
        pairs.iter().any(|(name, _)| name.strip_prefix("meta-").is_some_and(|key| key.starts_with(KEY_PREFIX)));
    for (name, value) in pairs {
        match name.as_str() {
            _ if name.starts_with("meta-") => options.push((name, value)),
            _ if name == key || value.is_empty() => {}
            "type" if is_sharded => options.push(pair("type", kind)),
            "reference" | "shard-size" if is_sharded => options.push((name, value)),
            "type" if matches!(kind, "direct" | "recursive") && !has_mode => options.push(pair("mode", kind)),
            "type" if kind == "pin" => {}
            "status" if REMOTE_STATUSES.iter().any(|known| value.eq_ignore_ascii_case(known)) => {}
            // Where an export says that the content was. Other programs can mean something else by this column.
            "allocations" if value.split(',').all(is_peer) => options.push((name, value)),
            REQUESTS if value.starts_with('{') => options.push((name, value)),
            // It orders the versions of a followed name.
            "timestamp" if is_version => options.push((name, value)),
            other if DERIVED.contains(&other) && (kind == "pin" || is_sharded) => {}
            other if is_option(other) => options.push((other.to_owned(), values::option(other, value)?)),
            other => notes.ignore(other),
        }
    }
    Ok(options)
}

pub(super) fn is_peer(text: &str) -> bool {
    cluster_types::peer_id::parse(text).is_ok()
}

/// Adds the status at one more peer to the status of a pin. A pin with errors at peers is still in the pinset.
pub(super) fn with_peer_status(so_far: Option<&'static str>, at_peer: &str) -> Option<&'static str> {
    match (so_far, at_peer) {
        (Some("sharded"), _) | (_, "sharded") => Some("sharded"),
        (_, "cluster_error") => so_far,
        (None | Some("unpinned"), _) if at_peer.starts_with("unpin") => Some("unpinned"),
        _ => Some("pinned"),
    }
}
