//! Turns one entry in JSON into named values. Nested values stay text, because a tree of them can take a hundred times
//! their size.

use super::fields::{FROM_STATUS, column, content_column, with_peer_status};
use super::json::NOT_AN_ENTRY;
use super::{Notes, Output, Pairs, REQUESTS, pair};
use serde::Deserializer;
use serde::de::{Error, MapAccess, Visitor};
use serde_json::value::RawValue;
use std::fmt;

/// The most pairs of metadata in an entry.
const KEYS_MAX: usize = 20_000;

type Object<'a> = Vec<(String, &'a RawValue)>;

pub(super) fn pairs(text: &str, out: &mut Output<'_>) -> Result<Pairs, String> {
    if text.starts_with('"') {
        return Ok(vec![pair("cid", &serde_json::from_str::<String>(text).map_err(invalid)?)]);
    }
    let (mut fields, mut pairs) = (columns(text)?, Pairs::new());
    let key = content_column(fields.iter().map(|(name, _)| name));
    if fields.iter().filter(|(name, _)| Some(name.as_str()) == key).count() > 1 {
        return Err("the entry has two CIDs: send one object for each pin".into());
    }
    // The Pinning Service API has the pin in its status.
    if let Some(at) = fields.iter().position(|(name, value)| name == "pin" && is_object(value)) {
        let pin = fields.remove(at).1;
        fields.extend(columns(pin.get())?);
    }
    // Pinata has the name and the real metadata in `metadata`.
    if key == Some("ipfs-pin-hash")
        && let Some(at) = fields.iter().position(|(name, value)| name == "metadata" && is_object(value))
    {
        let metadata = fields.remove(at).1;
        fields.extend(columns(metadata.get())?);
    }
    let mut has_requests = false;
    for (name, value) in fields {
        match name.as_str() {
            "metadata" | "meta" | "keyvalues" if is_object(value) => {
                for (key, value) in object(value.get())?.into_iter().filter(|(_, value)| value.get() != "null") {
                    pairs.push((format!("meta-{key}"), text_of(value)?));
                }
            }
            "peer-map" if is_object(value) => {
                out.notes.count(FROM_STATUS, usize::from(out.has_options));
                pairs.extend(status(value)?.map(|status| pair("status", status)));
            }
            REQUESTS if value.get().starts_with('[') => has_requests = true,
            _ => pairs.push((name, text_of(value)?)),
        }
        if pairs.len() > KEYS_MAX {
            return Err(format!("the entry has more than {KEYS_MAX} keys: remove some metadata"));
        }
    }
    pairs.extend(has_requests.then(|| pair(REQUESTS, text)));
    Ok(pairs)
}

/// Whether an object is an entry itself.
pub(super) fn has_content(text: &str) -> bool {
    columns(text).is_ok_and(|fields| content_column(fields.iter().map(|(name, _)| name)).is_some())
}

/// Checks the rest of an object, after the `listed` entries in it were read.
pub(super) fn check_wrapper(text: &str, listed: usize, notes: &mut Notes) -> Result<(), String> {
    if has_content(text) {
        return Err("the object has both a list and a CID: remove one of them, or put the CID first to pin it".into());
    }
    for (name, value) in columns(text)? {
        match value.get().parse::<usize>() {
            Ok(count) if name == "count" => notes.count(
                "pins are missing, because the list is one page of several",
                count.saturating_sub(listed).min(u32::MAX as usize),
            ),
            _ if value.get().starts_with('[') => notes.ignore(&name),
            _ => {}
        }
    }
    Ok(())
}

fn status(peers: &RawValue) -> Result<Option<&'static str>, String> {
    object(peers.get())?.into_iter().try_fold(None, |status, (_, peer)| {
        let word = object(peer.get())?.into_iter().find(|(name, _)| name == "status");
        Ok(word.map_or(status, |(_, word)| with_peer_status(status, word.get().trim_matches('"'))))
    })
}

/// The items of an array are joined by commas.
fn text_of(value: &RawValue) -> Result<String, String> {
    if !value.get().starts_with('[') {
        return item_text(value);
    }
    let mut text = String::new();
    for item in serde_json::from_str::<Vec<&RawValue>>(value.get()).map_err(invalid)? {
        text.extend([&item_text(item)?, ","]);
    }
    text.pop();
    Ok(text)
}

fn item_text(value: &RawValue) -> Result<String, String> {
    // A link, as DAG-JSON writes it.
    let link = value.get().strip_prefix("{\"/\":").and_then(|link| serde_json::from_str(link.strip_suffix('}')?).ok());
    match value.get() {
        "null" => Ok(String::new()),
        text if text.starts_with('"') => serde_json::from_str(text).map_err(invalid),
        text => Ok(link.unwrap_or_else(|| text.to_owned())),
    }
}

fn is_object(value: &RawValue) -> bool {
    value.get().starts_with('{')
}

fn columns(text: &str) -> Result<Object<'_>, String> {
    Ok(object(text)?.into_iter().map(|(name, value)| (column(&name), value)).collect())
}

fn object(text: &str) -> Result<Object<'_>, String> {
    if !text.starts_with('{') {
        return Err(NOT_AN_ENTRY.into());
    }
    serde_json::Deserializer::from_str(text).deserialize_map(Fields).map_err(invalid)
}

/// The position is left out, because it is that in the text without indentation.
fn invalid(error: serde_json::Error) -> String {
    format!("invalid JSON: {}", error.to_string().split(" at line ").next().unwrap_or_default())
}

struct Fields;

impl<'a> Visitor<'a> for Fields {
    type Value = Object<'a>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'a>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        let mut fields = Vec::new();
        while let Some(field) = map.next_entry()? {
            if fields.len() == KEYS_MAX {
                return Err(A::Error::custom(format!("an object has more than {KEYS_MAX} keys")));
            }
            fields.push(field);
        }
        Ok(fields)
    }
}
