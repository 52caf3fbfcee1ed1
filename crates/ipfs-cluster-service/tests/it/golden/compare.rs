//! Compares an answer with the recorded one, except for the parts that the recording marks as variable.

use super::{items, pattern, text};
use cluster_types::{Cid, Timestamp};
use serde_json::{Map, Value};

/// The result of our program in the form of the recording: the whole case for a run, the `response` for a request.
pub(super) struct Outcome {
    pub(super) value: Value,
    /// Texts of this run, such as ports and folders, with the texts that the recording has instead.
    pub(super) replaced: Vec<(String, String)>,
}

/// Our log lines, together with the indented lines after them. They are not compared.
const LOG_LINE: &str = r"(?m)^\S*\d{4}-\d{2}-\d{2}T\S+\s+(\S*(TRACE|DEBUG|INFO|WARN|ERROR)\S*)\s.*\n?(^        /.*\n)*";

/// Describes how the result differs from the recording. `None` if it does not differ.
pub(super) fn differences(case: &Value, actual: &Outcome) -> Option<String> {
    let recorded = case.get("response").unwrap_or(case);
    let mut told = String::new();
    for (key, ours) in actual.value.as_object()? {
        let (want, have) = (&recorded[key.as_str()], with_placeholders(ours.clone(), &actual.replaced));
        let at = format!("/{key}");
        let (want, have) = (settled(case, &at, key, want.clone()), settled(case, &at, key, have));
        if want != have {
            told.push_str(&format!("  {key}\n    want {}\n    have {}\n", short(&want), short(&have)));
        }
    }
    (!told.is_empty()).then_some(told)
}

fn short(value: &Value) -> String {
    let whole = value.as_str().map_or_else(|| value.to_string(), |text| format!("{text:?}"));
    whole.chars().take(1500).collect()
}

/// A part of the result, without everything that may differ.
fn settled(case: &Value, at: &str, field: &str, part: Value) -> Value {
    let mut part = match part {
        Value::String(text) => Value::String(masked(case, field, &text)),
        other => other,
    };
    if field == "headers" {
        part = by_name(&part);
    }
    let pointers = |key: &str| -> Vec<Vec<String>> {
        items(case, key)
            .filter_map(Value::as_str)
            .filter(|p| p.starts_with(at))
            .map(|p| steps(&p[at.len()..]))
            .collect()
    };
    let (volatile, unordered, free) = (pointers("volatile"), pointers("unordered"), pointers("free"));
    if let (true, Value::String(text)) = (matches!(field, "body" | "stdout"), &part) {
        match sequence(text) {
            Some(values) => part = Value::Array(values),
            None if unordered.iter().any(Vec::is_empty) => return Value::from(sorted_items(text)),
            None => {}
        }
    }
    free.iter().for_each(|path| visit(&mut part, path, &|value| *value = Value::Null));
    volatile.iter().for_each(|path| visit(&mut part, path, &|value| *value = shape(value)));
    unordered.iter().for_each(|path| visit(&mut part, path, &sort));
    part
}

/// The comparable part of a variable value: its type, and whether it is empty.
fn shape(value: &Value) -> Value {
    match value {
        Value::Null => Value::from("nothing"),
        Value::Bool(_) => Value::from("yes or no"),
        Value::Number(number) => Value::from(if number.as_f64() < Some(0.0) { "less than nothing" } else { "number" }),
        Value::String(text) => Value::from(shape_of_text(text)),
        Value::Array(list) => {
            // The number of elements depends on the machine, for example on its addresses.
            let mut shapes: Vec<Value> = list.iter().map(shape).collect();
            shapes.sort_by_key(ToString::to_string);
            shapes.dedup();
            Value::Array(shapes)
        }
        Value::Object(map) => Value::Object(map.iter().map(|(key, value)| (key.clone(), shape(value))).collect()),
    }
}

fn shape_of_text(text: &str) -> &'static str {
    match text.parse::<Timestamp>() {
        Ok(time) if time.is_zero() => return "no time",
        Ok(_) => return "time",
        Err(_) => {}
    }
    match text {
        "" => "empty",
        _ if cluster_types::peer_id::parse(text).is_ok() => "peer",
        _ if text.parse::<Cid>().is_ok() => "CID",
        _ if cluster_types::address::parse(text).is_ok() => "address",
        _ => "text",
    }
}

/// The text without log lines, and without what the recording masks.
fn masked(case: &Value, field: &str, text_now: &str) -> String {
    let mut now = text_now.to_owned();
    if text(case, "name").starts_with("peer down/") {
        // In these cases, metrics that are valid for a few seconds expire. On a slow machine, those of the remaining
        // peer can expire too.
        let candidates = pattern(r"Available candidates: \d+");
        now = candidates.replace_all(&now, "Available candidates: N").into_owned();
    }
    if field == "stderr" {
        now = pattern(LOG_LINE).replace_all(&now, "").into_owned();
    }
    for mask in items(case, "mask").filter(|mask| text(mask, "field") == field) {
        now = pattern(text(mask, "pattern")).replace_all(&now, "").into_owned();
    }
    now
}

fn steps(pointer: &str) -> Vec<String> {
    pointer.split('/').skip(1).map(|step| step.replace("~1", "/").replace("~0", "~")).collect()
}

/// Reads the text as a sequence of JSON objects and arrays. `None` if it contains anything else.
fn sequence(text: &str) -> Option<Vec<Value>> {
    let values: Vec<Value> = serde_json::Deserializer::from_str(text).into_iter().collect::<Result<_, _>>().ok()?;
    values.iter().all(|v| v.is_object() || v.is_array()).then_some(values)
}

/// Sorts the lines of a text. Indented lines stay with the line before them.
fn sorted_items(text: &str) -> Vec<String> {
    let mut found: Vec<String> = Vec::new();
    for line in text.lines() {
        match found.last_mut() {
            Some(last) if line.starts_with(' ') => last.push_str(line),
            _ => found.push(line.to_owned()),
        }
    }
    found.sort();
    found
}

/// Headers as an object, because the order of different names does not matter.
fn by_name(pairs: &Value) -> Value {
    let mut object = Map::new();
    for pair in pairs.as_array().into_iter().flatten() {
        let entry = object.entry(pair[0].as_str().unwrap_or("").to_owned()).or_insert_with(|| Value::Array(Vec::new()));
        entry.as_array_mut().expect("made as an array").push(pair[1].clone());
    }
    // How the body is framed is up to the server: a complete body has a length, others are sent in chunks.
    for name in ["Date", "Content-Length", "Transfer-Encoding"] {
        object.remove(name);
    }
    Value::Object(object)
}

fn visit(value: &mut Value, path: &[String], change: &dyn Fn(&mut Value)) {
    let Some((step, rest)) = path.split_first() else { return change(value) };
    match value {
        Value::Array(list) if step == "*" => list.iter_mut().for_each(|inner| visit(inner, rest, change)),
        Value::Array(list) => {
            if let Some(inner) = step.parse().ok().and_then(|at: usize| list.get_mut(at)) {
                visit(inner, rest, change);
            }
        }
        Value::Object(map) if step == "*" => map.values_mut().for_each(|inner| visit(inner, rest, change)),
        Value::Object(map) => {
            if let Some(inner) = map.get_mut(step) {
                visit(inner, rest, change);
            }
        }
        _ => {}
    }
}

fn sort(value: &mut Value) {
    if let Value::Array(list) = value {
        list.sort_by_key(ToString::to_string);
    }
}

fn with_placeholders(value: Value, replaced: &[(String, String)]) -> Value {
    let change = |text: String| replaced.iter().fold(text, |text, (ours, theirs)| text.replace(ours, theirs));
    match value {
        Value::String(text) => Value::String(change(text)),
        Value::Array(list) => Value::Array(list.into_iter().map(|v| with_placeholders(v, replaced)).collect()),
        Value::Object(map) => {
            Value::Object(map.into_iter().map(|(k, v)| (change(k), with_placeholders(v, replaced))).collect())
        }
        other => other,
    }
}

#[test]
fn a_planted_difference_is_reported_and_a_volatile_one_is_not() {
    let case = serde_json::json!({
        "exit": 0, "stdout": "{\"a\":1,\"t\":5}\n", "stderr": "no\n", "volatile": ["/stdout/0/t"],
    });
    let ours = |stdout: &str, stderr: &str| {
        let value = serde_json::json!({ "exit": 0, "stdout": stdout, "stderr": stderr });
        differences(&case, &Outcome { value, replaced: vec![("yes".into(), "no".into())] })
    };

    assert!(ours("{\"a\":1,\"t\":\"5\"}\n", "no\n").is_some(), "of another kind");
    assert_eq!(ours("{\"a\":1,\"t\":9}\n", "2026-11-26T10:00:00.1Z  INFO x: y\nyes\n"), None);
    assert!(ours("{\"a\":2,\"t\":5}\n", "no\n").is_some());
    assert!(ours("{\"a\":1,\"t\":5}\n", "other\n").is_some());
}
