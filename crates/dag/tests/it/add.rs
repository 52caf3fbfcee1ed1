//! Compares the roots and sizes of files and directories with recordings of Kubo 0.44.

use crate::recorded::{content, many};
use bytes::Bytes;
use cid::Cid;
use dag::file::{FileBuilder, Options};
use dag::hash::{HashFunction, Naming, verify};
use dag::options::{Chunker, Layout};
use dag::pb::Attributes;
use dag::tree::{Directory, Entry, Form, Width, symlink};
use serde_json::{Value, json};
use std::collections::HashMap;

/// Whether the entries record modes or modification times.
fn has_attributes(case: &Value) -> bool {
    ["mode", "mtime", "preserve-mode", "preserve-mtime"].iter().any(|key| case["options"][key].is_string())
}

pub(crate) fn options(case: &Value) -> Option<Options> {
    let text = |key: &str| case["options"][key].as_str();
    let version_1 = text("cid-version") == Some("1");
    let hash = HashFunction::by_name(text("hash").unwrap_or(""))?;
    // As in Kubo: any hash function but the default needs version 1.
    let version_1 = version_1 || hash != HashFunction::Sha2_256;
    let limit = text("inline-limit").map_or(32, |text| text.parse().expect("a number"));
    let inline = (text("inline") == Some("true")).then_some(limit);
    Some(Options {
        chunker: Chunker::parse(text("chunker").unwrap_or("")).ok()?,
        raw_leaves: text("raw-leaves").map_or(version_1 && !has_attributes(case), |text| text == "true"),
        naming: Naming { version_1, hash, inline },
        layout: if text("trickle") == Some("true") { Layout::Trickle } else { Layout::Balanced },
        links_max: text("max-file-links").map_or(174, |text| text.parse().expect("a number")),
        ..Options::default()
    })
}

fn form(case: &Value, naming: Naming) -> Form {
    let number = |key: &str| case["options"][key].as_str().map(|text| text.parse::<u64>().expect("a number"));
    Form {
        naming,
        links_max: number("max-directory-links").map(|most| most as usize),
        width: number("max-hamt-fanout").map_or_else(Width::default, |width| Width::new(width).expect("a width")),
        skip_empty: case["options"]["empty-dirs"].as_str() == Some("false"),
        ..Form::default()
    }
}

/// Adds an input to `root`, and collects its blocks.
pub(crate) fn add(input: &Value, path: &str, options: Options, root: &mut Directory, blocks: &mut HashMap<Cid, Bytes>) {
    let mut out = |block: dag::Block| {
        assert!(verify(&block.cid, &block.data), "{}", block.cid);
        blocks.insert(block.cid, block.data);
    };
    match input["kind"].as_str().expect("a kind") {
        "dir" => {
            root.make(path).expect("a directory");
            for entry in input["entries"].as_array().expect("entries") {
                let path = format!("{path}/{}", entry["name"].as_str().expect("a name"));
                add(entry, &path, options, root, blocks);
            }
            for (name, text) in many(&input["many"]) {
                let file = json!({ "kind": "text", "text": text });
                add(&file, &format!("{path}/{name}"), options, root, blocks);
            }
        }
        "symlink" => {
            let entry = symlink(input["target"].as_str().expect("a target"), None, options.naming, &mut out);
            root.put(path, entry).expect("put");
        }
        _ => {
            let mut builder = FileBuilder::new(options);
            // In pieces that do not match the chunks, as they arrive from a network.
            content(input).chunks(100_003).for_each(|piece| builder.push(piece, &mut out));
            let file = builder.finish(&mut out);
            root.put(path, Entry { cid: file.cid, tsize: file.tsize }).expect("put");
        }
    }
}

/// Two kinds of input are not among the cases: blocks of more than 64 bytes inside their CIDs, which this crate does
/// not support, and two parts with the same name, where Kubo stops at the second but here the second counts. Modes and
/// modification times are up to the adder, whose tests run these cases too.
#[test]
fn roots_and_sizes_match_kubo() {
    let cases: Vec<Value> = serde_json::from_str(include_str!("../data/add_cids.json")).expect("cases");
    let (mut equal, mut skipped) = (0, Vec::new());
    for case in &cases {
        let name = case["id"].as_str().expect("an id");
        let Some(options) = options(case) else {
            skipped.push(name);
            continue;
        };
        let (inputs, mut tree, mut blocks) =
            (case["input"].as_array().expect("inputs"), Directory::default(), HashMap::new());
        // A part without a name gets its CID as its name, but that is done by the reader of the form.
        if inputs.iter().any(|input| input["name"].is_null()) || has_attributes(case) {
            skipped.push(name);
            continue;
        }
        let mut top = "";
        for input in inputs {
            let path = input["name"].as_str().expect("a name");
            top = path.split('/').next().expect("a first part");
            add(input, path, options, &mut tree, &mut blocks);
        }
        let mut none = |_: dag::Block| {};
        let wrapped = case["options"]["wrap-with-directory"].as_str() == Some("true");
        let form = form(case, options.naming);
        let root = match wrapped {
            true => tree.finish("", form, &mut none, &mut |_, _| {}).expect("finished"),
            false => tree
                .finish_entry(top, form, &mut none, &mut |_, _| {})
                .expect("finished")
                .unwrap_or_else(|| panic!("{name}")),
        };
        assert_eq!(root.cid.to_string(), case["root"].as_str().expect("a root"), "{name}");
        assert_eq!(Some(root.tsize), case["size"].as_u64(), "{name}");
        equal += 1;
    }
    println!("{equal} recorded adds match; skipped: {skipped:?}");
    assert_eq!((equal, skipped.len()), (303, 40));
}

/// The attributes that the adder derives from Kubo's options: those of the entry if they are to be preserved, otherwise
/// those that were set for all entries.
fn attributes(entry: &Value, case: &Value) -> Attributes {
    let text = |key: &str| case["options"][key].as_str();
    let octal = |text: &str| u32::from_str_radix(text, 8).expect("octal");
    let mode = if text("preserve-mode").is_some() { entry["mode"].as_str() } else { text("mode") };
    let number = |key: &str| text(key).map(|text| text.parse::<i64>().expect("a number"));
    let (seconds, nanos) = match text("preserve-mtime") {
        Some(_) => (entry["mtime"].as_i64(), entry["mtime_nsecs"].as_i64()),
        None => (number("mtime"), number("mtime-nsecs")),
    };
    Attributes { mode: mode.map_or(0, octal), mtime: seconds.map(|seconds| (seconds, nanos.unwrap_or(0) as u32)) }
}

fn add_with_attributes(input: &Value, path: &str, case: &Value, root: &mut Directory) {
    let attributes = attributes(input, case);
    let options = Options { attributes, ..options(case).expect("options") };
    let mut out = |block: dag::Block| assert!(verify(&block.cid, &block.data), "{}", block.cid);
    match input["kind"].as_str().expect("a kind") {
        "dir" => {
            root.make(path).expect("a directory").set_attributes(attributes);
            for entry in input["entries"].as_array().expect("entries") {
                add_with_attributes(entry, &format!("{path}/{}", entry["name"].as_str().expect("a name")), case, root);
            }
            for (name, text) in many(&input["many"]) {
                let file = json!({ "kind": "text", "text": text });
                add_with_attributes(&file, &format!("{path}/{name}"), case, root);
            }
        }
        "symlink" => {
            let target = input["target"].as_str().expect("a target");
            root.put(path, symlink(target, attributes.mtime, options.naming, &mut out)).expect("put");
        }
        _ => {
            let mut builder = FileBuilder::new(options);
            builder.push(&content(input), &mut out);
            let file = builder.finish(&mut out);
            root.put(path, Entry { cid: file.cid, tsize: file.tsize }).expect("put");
        }
    }
}

/// Recorded from Kubo 0.44: blocks inside CIDs, widths of nodes, more hash functions, modes and modification times.
#[test]
fn options_that_the_reference_lacks_match_kubo() {
    let cases: Vec<Value> = serde_json::from_str(include_str!("../data/beyond.json")).expect("cases");
    for case in &cases {
        let form = form(case, options(case).expect("options").naming);
        let (mut tree, input, mut none) = (Directory::default(), &case["input"][0], |_: dag::Block| {});
        let name = input["name"].as_str().expect("a name");
        add_with_attributes(input, name, case, &mut tree);
        let root = if case["options"]["wrap-with-directory"].is_string() {
            tree.set_attributes(Attributes { ..attributes(&json!({}), case) });
            tree.finish("", form, &mut none, &mut |_, _| {}).expect("finished")
        } else {
            tree.finish_entry(name, form, &mut none, &mut |_, _| {}).expect("finished").expect("there")
        };
        assert_eq!(root.cid.to_string(), case["root"].as_str().expect("a root"), "{} {}", case["id"], case["options"]);
    }
    assert_eq!(cases.len(), 32);
}

#[test]
fn chunkers_are_accepted_and_rejected_as_in_kubo() {
    let cases: Vec<Value> = serde_json::from_str(include_str!("../data/chunkers.json")).expect("cases");
    for case in &cases {
        let chunker = Chunker::parse(case["chunker"].as_str().expect("a chunker"));
        assert_eq!(chunker.is_ok(), case["status"] == 200, "{case}: {chunker:?}");
    }
    assert_eq!(cases.len(), 17);
}

#[test]
fn chunk_boundaries_match_kubo() {
    let cases: Vec<Value> = serde_json::from_str(include_str!("../data/chunks.json")).expect("cases");
    for case in &cases {
        let chunker = case["chunker"].as_str().expect("a chunker");
        let options = Options {
            chunker: Chunker::parse(chunker).expect("a chunker"),
            raw_leaves: true,
            naming: Naming { version_1: true, ..Naming::default() },
            ..Options::default()
        };
        let (content, mut lengths) = (content(&case["input"]), Vec::new());
        // The result does not depend on the sizes of the pieces that are pushed.
        for length in [1_000, 100_003, 3 << 20] {
            lengths.clear();
            let mut builder = FileBuilder::new(options);
            let mut leaves = |block: dag::Block| {
                if block.cid.codec() == dag::RAW {
                    lengths.push(block.data.len())
                }
            };
            content.chunks(length).for_each(|piece| builder.push(piece, &mut leaves));
            let root = builder.finish(&mut leaves);
            assert_eq!(root.cid.to_string(), case["root"].as_str().expect("a root"), "{chunker}: {}", case["input"]);
        }
        let offsets: Vec<u64> = serde_json::from_value(case["offsets"].clone()).expect("offsets");
        let expected: Vec<usize> = offsets.windows(2).map(|pair| (pair[1] - pair[0]) as usize).collect();
        assert_eq!(lengths, expected, "{chunker}: {}", case["input"]);
    }
    assert_eq!(cases.len(), 21);
}
