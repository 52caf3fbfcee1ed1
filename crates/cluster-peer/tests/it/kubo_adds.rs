//! Tests adds with the parameters of Kubo's clients, from the query to the root. The expected roots were recorded from
//! Kubo 0.44.

#[path = "../../../dag/tests/it/recorded.rs"]
mod recorded;

use crate::adds::adder;
use crate::informers::World;
use bytes::Bytes;
use cluster_component::component::{Adder, Part, PartKind};
use cluster_types::{Added, Timestamp, pin_query};
use futures::{StreamExt, TryStreamExt, stream};
use recorded::{content, many};
use serde_json::{Value, json};
use std::sync::Arc;

/// This case uses a hash function that is refused here.
const REFUSED: &str = "hash-176";

/// Whether the tests of `dag` leave this case out, because modes and modification times are up to the adder.
fn has_attributes(case: &Value) -> bool {
    ["mode", "mtime", "preserve-mode", "preserve-mtime"].iter().any(|key| case["options"][key].is_string())
}

/// Whether an input takes long. The tests of `dag` run these cases too.
fn is_large(input: &Value) -> bool {
    input["len"].as_u64() > Some(300_000) || input["many"]["count"].as_u64() > Some(1_000)
}

/// Converts an input to the parts of a multipart form.
fn parts(input: &Value, path: &str, out: &mut Vec<Part>) {
    let kind = match input["kind"].as_str() {
        Some("dir") => PartKind::Directory,
        Some("symlink") => PartKind::Symlink(input["target"].as_str().expect("a target").into()),
        _ => PartKind::File(stream::iter([Ok(Bytes::from(content(input)))]).boxed()),
    };
    let mode = input["mode"].as_str().map(|text| u32::from_str_radix(text, 8).expect("octal"));
    let nanos = input["mtime_nsecs"].as_u64().unwrap_or(0);
    let mtime = input["mtime"].as_i64().map(|secs| Timestamp::from_unix(secs, nanos as u32));
    out.push(Part { path: path.to_owned(), kind, mode, mtime });
    for entry in input["entries"].as_array().into_iter().flatten() {
        parts(entry, &format!("{path}/{}", entry["name"].as_str().expect("a name")), out);
    }
    for (name, text) in many(&input["many"]) {
        parts(&json!({ "kind": "text", "text": text }), &format!("{path}/{name}"), out);
    }
}

#[tokio::test]
async fn an_add_with_kubo_parameters_has_the_same_root_as_in_kubo() {
    let adder = adder(&World::new());
    let read = |text: &str| serde_json::from_str::<Vec<Value>>(text).expect("cases");
    let cases = read(include_str!("../../../dag/tests/data/add_cids.json"));
    let beyond = read(include_str!("../../../dag/tests/data/beyond.json"));
    let mut equal = 0;
    for case in cases.iter().chain(&beyond) {
        let inputs = case["input"].as_array().expect("inputs");
        if case["id"] == REFUSED || (inputs.iter().any(is_large) && !has_attributes(case)) {
            continue;
        }
        let options = case["options"].as_object().expect("options").iter();
        let query = options.map(|(key, value)| (key.clone(), value.as_str().expect("a text").to_owned()));
        let query: Vec<_> = query.chain([("pin".to_owned(), "false".to_owned())]).collect();
        let params = pin_query::kubo_add_params_from_query(&query, Timestamp::ZERO).expect("read");
        let mut sent = Vec::new();
        inputs.iter().for_each(|input| parts(input, input["name"].as_str().unwrap_or(""), &mut sent));

        let told = Arc::clone(&adder).add(Box::new(()), params, stream::iter(sent.into_iter().map(Ok)).boxed());
        let told: Vec<Added> = told.try_collect().await.unwrap_or_else(|error| panic!("{}: {error}", case["id"]));

        let root = told.last().expect("an output line");
        let cid = root.cid.map(|cid| cid.to_string());
        assert_eq!(cid.as_deref(), case["root"].as_str(), "{}: {}", case["id"], case["options"]);
        assert!(case["size"].is_null() || case["size"] == root.size, "{}: {}", case["id"], root.size);
        equal += 1;
    }
    assert_eq!(equal, 290);
}
