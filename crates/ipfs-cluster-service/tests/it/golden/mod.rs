//! Plays the recorded cases of the reference against our programs. Each result must be equal, or the case must be
//! listed with the reason why it is not.
//!
//! The recordings are in `tests/data/golden/*.json.gz`. The deliberate differences are in `named.json`: patterns of
//! case names (`*` stands for anything), each with a reason. A case that differs but is not listed fails the test.

mod compare;
mod http;
mod pinsvc;
mod proxy;
mod service;
mod world;

use compare::Outcome;
use flate2::read::GzDecoder;
use parking_lot::Mutex;
use regex::Regex;
use serde_json::Value;
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::{Path, PathBuf};

fn data(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data/golden").join(name)
}

/// The recordings of one file.
fn recordings(file: &str) -> Value {
    let packed = std::fs::File::open(data(&format!("{file}.json.gz"))).expect("the recordings are there");
    serde_json::from_reader(GzDecoder::new(packed)).expect("the recordings are JSON")
}

fn text<'a>(value: &'a Value, key: &str) -> &'a str {
    value[key].as_str().unwrap_or("")
}

/// The compiled pattern. Each is compiled once, because that takes milliseconds and there are thousands of cases.
fn pattern(text: &str) -> Regex {
    static COMPILED: Mutex<BTreeMap<String, Regex>> = Mutex::new(BTreeMap::new());
    let mut compiled = COMPILED.lock();
    compiled.entry(text.to_owned()).or_insert_with(|| Regex::new(text).expect("a pattern")).clone()
}

fn items<'a>(value: &'a Value, key: &str) -> impl Iterator<Item = &'a Value> {
    value[key].as_array().into_iter().flatten()
}

/// The reason for a difference, and the cases to which it applies.
struct Named {
    patterns: Vec<String>,
    reason: String,
}

fn named(file: &str) -> Vec<Named> {
    let text = std::fs::read_to_string(data("named.json")).expect("named.json is there");
    let list: Value = serde_json::from_str(&text).expect("named.json is JSON");
    let of_file = list[file].as_object().expect("named.json has the file").iter();
    let patterns =
        |value: &Value| value.as_array().into_iter().flatten().filter_map(|p| p.as_str().map(str::to_owned)).collect();
    of_file.map(|(reason, list)| Named { patterns: patterns(list), reason: reason.clone() }).collect()
}

/// Whether the pattern matches the whole name. `*` stands for anything.
fn fits(pattern: &str, name: &str) -> bool {
    match pattern.split_once('*') {
        None => pattern == name,
        Some((head, rest)) => name
            .strip_prefix(head)
            .is_some_and(|tail| (0..=tail.len()).any(|at| tail.is_char_boundary(at) && fits(rest, &tail[at..]))),
    }
}

/// Whether a case may differ.
fn is_named(file: &str, name: &str) -> bool {
    named(file).iter().flat_map(|named| &named.patterns).any(|pattern| fits(pattern, name))
}

/// Whether a case is not played at all, because it would disturb the cases after it.
fn is_left_out(file: &str, name: &str) -> bool {
    let text = std::fs::read_to_string(data("named.json")).expect("named.json is there");
    let list: Value = serde_json::from_str(&text).expect("named.json is JSON");
    items(&list["left out"], file).filter_map(Value::as_str).any(|pattern| fits(pattern, name))
}

/// The minimum number of equal cases in a file. An improvement is noted in `named.json`, so that it is not lost again.
fn floor(file: &str) -> usize {
    let text = std::fs::read_to_string(data("named.json")).expect("named.json is there");
    let list: Value = serde_json::from_str(&text).expect("named.json is JSON");
    list["equal at least"][file].as_u64().and_then(|n| usize::try_from(n).ok()).unwrap_or(0)
}

/// Counts the results, and collects differences that are not listed.
struct Tally {
    file: &'static str,
    named: Vec<Named>,
    equal: usize,
    differing: Vec<usize>,
    /// How the listed cases differ, by reason.
    told: Vec<String>,
    unnamed: String,
}

impl Tally {
    fn new(file: &'static str) -> Self {
        let named = named(file);
        Self {
            file,
            differing: vec![0; named.len()],
            told: vec![String::new(); named.len()],
            named,
            equal: 0,
            unnamed: String::new(),
        }
    }

    fn add(&mut self, case: &Value, actual: &Outcome) {
        let name = text(case, "name");
        match compare::differences(case, actual) {
            None => self.equal += 1,
            Some(found) => match self.named.iter().position(|n| n.patterns.iter().any(|p| fits(p, name))) {
                Some(at) => {
                    self.differing[at] += 1;
                    writeln!(self.told[at], "## {name}\n{found}").expect("a text can be written to");
                }
                None => writeln!(self.unnamed, "## {name}\n{found}").expect("a text can be written to"),
            },
        }
    }

    /// Adds a result. A case that is equal only after a change of its form counts as a listed difference with this
    /// reason.
    fn add_in_form(&mut self, case: &Value, actual: &Outcome, reason: &str, in_form: &Value) {
        let equal = |case: &Value| compare::differences(case, actual).is_none();
        match self.named.iter().position(|named| named.reason == reason) {
            Some(at) if !equal(case) && equal(in_form) => self.differing[at] += 1,
            Some(_) if equal(case) => self.equal += 1,
            _ => self.add(in_form, actual),
        }
    }

    /// Prints the counts. Fails if there is a difference that is not listed.
    fn finish(self) {
        let named: usize = self.differing.iter().sum();
        println!("golden {}: {} equal, {named} named", self.file, self.equal);
        for (named, count) in self.named.iter().zip(&self.differing) {
            println!("  {count:4}  {}", named.reason);
        }
        if let Some(path) = std::env::var_os("GOLDEN_REPORT") {
            let parts = self.named.iter().zip(&self.told).map(|(named, told)| format!("# {}\n{told}\n", named.reason));
            let report = parts.chain([format!("# not named\n{}", self.unnamed)]).collect::<String>();
            std::fs::write(Path::new(&path).join(self.file), report).expect("the report can be written");
        }
        let floor = floor(self.file);
        assert!(self.equal >= floor, "{} cases of {} are equal, expected at least {floor}", self.equal, self.file);
        assert!(self.unnamed.is_empty(), "cases that differ and are not in named.json:\n{}", self.unnamed);
    }
}

#[test]
fn a_star_matches_anything() {
    assert!(fits("help/*", "help/--help") && fits("*", "") && fits("a*c*", "abcd"));
    assert!(!fits("help/*", "init/default") && !fits("a*c", "abcd"));
}
