//! Tests reading and writing, with a sample section.

use super::*;
use cluster_types::GoDuration;
use proptest::prelude::*;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct Sample {
    listen_multiaddress: Strings,
    retries: i64,
    enabled: bool,
    interval: GoDuration,
    batching: Batching,
    tags: BTreeMap<String, String>,
    users: Option<BTreeMap<String, String>>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Default)]
#[serde(default)]
struct Batching {
    max_batch_size: i64,
    #[serde(skip_serializing_if = "is_zero")]
    max_queue_size: i64,
}

fn is_zero(n: &i64) -> bool {
    *n == 0
}

impl Default for Sample {
    fn default() -> Self {
        Self {
            listen_multiaddress: Strings(vec!["/ip4/127.0.0.1/tcp/9094".into()]),
            retries: 3,
            enabled: true,
            interval: GoDuration::from_secs(90),
            batching: Batching::default(),
            tags: BTreeMap::from([("group".into(), "default".into())]),
            users: None,
        }
    }
}

impl ComponentConfig for Sample {
    const SECTION: Section = Section::Api;
    const KEY: &'static str = "sample";
    const SECRETS: &'static [&'static str] = &["users"];
    const HIDDEN: &'static [(&'static str, &'static str)] = &[("batching.max_queue_size", "0")];

    fn validate(&self) -> Result<(), ConfigError> {
        if self.retries < 0 { Err(ConfigError::new("sample.retries", "sample.retries is invalid")) } else { Ok(()) }
    }
}

fn variables(list: &[(&str, &str)]) -> Environment {
    Environment(list.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect())
}

#[test]
fn a_written_section_is_read_back() {
    let mut document = Document::new();
    let sample = Sample { retries: 7, ..Sample::default() };
    document.store(&sample);

    let again = Document::parse(&document.to_text()).expect("own text");

    assert_eq!(again.load(&Environment::default()), Ok(Loaded { config: sample, present: true }));
    assert!(document.to_text().contains("\"listen_multiaddress\": \"/ip4/127.0.0.1/tcp/9094\""));
    assert!(document.to_text().contains("\"interval\": \"1m30s\""));
}

#[test]
fn a_missing_section_has_its_defaults_and_says_that_it_is_missing() {
    let document = Document::parse(r#"{"api": {"other": {}, "sample": null}}"#).expect("json");
    assert_eq!(document.load(&Environment::default()), Ok(Loaded { config: Sample::default(), present: false }));
    assert_eq!(document.components(Section::Api), ["other"]);
}

#[test]
fn keys_match_whatever_their_case() {
    let document =
        Document::parse(r#"{"API": {"Sample": {"Retries": 5, "BATCHING": {"Max_Batch_Size": 2}}}}"#).expect("json");
    let loaded = document.load::<Sample>(&Environment::default()).expect("loads");
    assert_eq!((loaded.config.retries, loaded.config.batching.max_batch_size), (5, 2));
}

/// The tag `Group` must not become `group`, although there is a default tag with that name.
#[test]
fn keys_of_free_maps_keep_their_case() {
    let document = Document::parse(r#"{"api": {"sample": {"Tags": {"Group": "a", "none": null}}}}"#).expect("json");
    let loaded = document.load::<Sample>(&Environment::default()).expect("loads");
    assert_eq!(loaded.config.tags, BTreeMap::from([("Group".into(), "a".into())]));
}

#[test]
fn variables_override_every_kind_of_key_and_hidden_ones_too() {
    let document = Document::parse(r#"{"api": {"sample": {"retries": 5}}}"#).expect("json");
    let environment = variables(&[
        ("CLUSTER_SAMPLE_RETRIES", "0x10"),
        ("CLUSTER_SAMPLE_ENABLED", "f"),
        ("CLUSTER_SAMPLE_LISTENMULTIADDRESS", "/ip4/0.0.0.0/tcp/1,/ip4/0.0.0.0/tcp/2"),
        ("CLUSTER_SAMPLE_INTERVAL", "2h"),
        ("CLUSTER_SAMPLE_BATCHING_MAXQUEUESIZE", "9"),
        ("CLUSTER_SAMPLE_TAGS", "a:b,c:d"),
        ("CLUSTER_OTHER_RETRIES", "1"),
    ]);

    let config = document.load::<Sample>(&environment).expect("loads").config;

    assert_eq!(config.retries, 16);
    assert!(!config.enabled);
    assert_eq!(config.listen_multiaddress.0, ["/ip4/0.0.0.0/tcp/1", "/ip4/0.0.0.0/tcp/2"]);
    assert_eq!(config.interval, GoDuration::from_secs(7200));
    assert_eq!(config.batching.max_queue_size, 9);
    assert_eq!(config.tags.len(), 2);
}

#[test]
fn a_variable_can_contain_a_json_list_or_map() {
    let environment = variables(&[
        ("CLUSTER_SAMPLE_LISTENMULTIADDRESS", r#"["/ip4/0.0.0.0/tcp/1", "/ip4/0.0.0.0/tcp/2"]"#),
        ("CLUSTER_SAMPLE_TAGS", r#" {"a": "b,c:d"}"#),
        ("CLUSTER_SAMPLE_USERS", r#"{"admin": "secret"}"#),
    ]);
    let config = Document::new().load::<Sample>(&environment).expect("loads").config;
    assert_eq!(config.listen_multiaddress.0, ["/ip4/0.0.0.0/tcp/1", "/ip4/0.0.0.0/tcp/2"]);
    assert_eq!(config.tags, BTreeMap::from([("a".into(), "b,c:d".into())]));
    assert_eq!(config.users, Some(BTreeMap::from([("admin".into(), "secret".into())])));

    let broken = variables(&[("CLUSTER_SAMPLE_USERS", r#"{"admin": secret}"#)]);
    let error = Document::new().load::<Sample>(&broken).expect_err("refused").message;
    assert!(error.contains("CLUSTER_SAMPLE_USERS is not valid JSON") && !error.contains("secret"), "{error}");
}

/// In a container file, an unset variable expands to an empty string. That must not stop the peer with
/// `time: invalid duration ""`.
#[test]
fn an_empty_text_counts_as_missing_unless_the_default_is_empty() {
    let file = r#"{"api": {"sample": {"interval": "2m", "listen_multiaddress": ""}}}"#;
    let document = Document::parse(file).expect("json");
    let environment = variables(&[("CLUSTER_SAMPLE_INTERVAL", ""), ("CLUSTER_SAMPLE_RETRIES", "")]);

    let config = document.load::<Sample>(&environment).expect("loads").config;

    assert_eq!(config, Sample { interval: GoDuration::from_secs(120), ..Sample::default() });
    let rows = document.effective::<Sample>(&environment).expect("right");
    let origin = |key: &str| rows.iter().find(|row| row.key == key).map(|row| row.origin.clone());
    assert_eq!(origin("api.sample.interval"), Some(Origin::File));
    assert_eq!(origin("api.sample.listen_multiaddress"), Some(Origin::Default));
}

#[test]
fn the_error_names_the_invalid_variable() {
    let error = Document::new().load::<Sample>(&variables(&[("CLUSTER_SAMPLE_RETRIES", "many")])).expect_err("refused");
    assert!(error.message.contains("CLUSTER_SAMPLE_RETRIES") && error.message.contains("many"), "{error}");

    let error = Document::new().load::<Sample>(&variables(&[("CLUSTER_SAMPLE_RETRIES", "-1")])).expect_err("refused");
    assert_eq!(error.message, "sample.retries is invalid");
}

#[test]
fn unknown_keys_are_named_with_the_nearest_known_one() {
    let document =
        Document::parse(r#"{"api": {"sample": {"retrys": 5, "zzzzzzzzz": 1, "tags": {"x": "y"}}}}"#).expect("json");
    assert_eq!(
        document.unknown_keys::<Sample>(),
        [("retrys".to_owned(), Some("retries".to_owned())), ("zzzzzzzzz".to_owned(), None)]
    );
}

#[test]
fn unknown_sections_are_named_with_the_nearest_known_one() {
    let document = Document::parse(r#"{"apis": {}, "API": {}, "sourc": "x", "foo": 1, "cluster": {}}"#).expect("json");
    assert_eq!(document.unknown_sections(), [("apis", Some("api")), ("sourc", Some("source")), ("foo", None)]);
}

/// A map of two or more users must not be mistaken for an object with fixed keys: each password would be shown.
#[test]
fn a_free_map_is_one_value_and_is_hidden_as_a_whole() {
    let text = r#"{"api": {"sample": {"tags": {"a": "1", "b": "2"}, "users": {"ann": "x", "bob": "y"}}}}"#;
    let document = Document::parse(text).expect("json");

    let rows = document.effective::<Sample>(&variables(&[])).expect("right");

    let row = |key: &str| rows.iter().find(|row| row.key == key).map(|row| (row.value.clone(), row.secret));
    assert_eq!(row("api.sample.tags"), Some((serde_json::json!({"a": "1", "b": "2"}), false)));
    assert_eq!(row("api.sample.users"), Some((serde_json::json!({"ann": "x", "bob": "y"}), true)));
    assert_eq!(row("api.sample.batching.max_batch_size"), Some((serde_json::json!(0), false)));
    assert_eq!(rows.len(), 8, "{rows:?}");
}

#[test]
fn invalid_json_is_rejected_with_its_position() {
    let error = Document::parse("{\n  \"api\": ,\n}").expect_err("refused");
    assert!(error.message.contains("line 2"), "{error}");
}

#[test]
fn a_variable_may_name_a_file_that_holds_its_value() {
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path().join("secret");
    std::fs::write(&path, "from a file\n").expect("written");
    let path = path.to_str().expect("a text");

    let read = variables(&[("CLUSTER_A_B_FILE", path), ("CLUSTER_C", "c")]).with_files().expect("read");
    assert_eq!(read.0, variables(&[("CLUSTER_A_B", "from a file"), ("CLUSTER_C", "c")]).0);

    let both = variables(&[("CLUSTER_A_FILE", path), ("CLUSTER_A", "a")]).with_files().expect_err("twice");
    assert_eq!(both.message, "both variables CLUSTER_A and CLUSTER_A_FILE are set: unset one of them");
}

/// Such a variable can belong to another program, and must not prevent the peer from starting.
#[test]
fn an_unreadable_file_is_an_error_only_if_a_key_uses_it() {
    let read = |name: &str, path: &str| variables(&[(name, path)]).with_files();
    let load = |name| Document::new().load::<Sample>(&read(name, "/nowhere/at/all")?);

    load("CLUSTER_OTHER_FILE").expect("no key uses it");
    let missing = load("CLUSTER_SAMPLE_RETRIES_FILE").expect_err("no file");
    assert!(missing.message.contains("CLUSTER_SAMPLE_RETRIES_FILE names the file /nowhere/at/all"), "{missing}");
    read("CLUSTER_PRIVATEKEY_FILE", "/nowhere/at/all").expect_err("the peer would get another identity");
    assert!(read("CLUSTER_PRIVATEKEY_FILE", "").expect("not set").is_empty());
}

proptest! {
    /// Files as people write them. If a file is accepted, it is written in a form that is accepted too and has the same
    /// values.
    #[test]
    fn any_file_is_rejected_or_round_trips(
        retries in -3..5_i64, wait in ".{0,6}", extra in ".{0,8}", at in any::<usize>(), byte in 0x20..0x7f_u8, spoil in any::<bool>(),
    ) {
        let file = serde_json::json!({ "api": { "sample": { "retries": retries, "interval": wait, extra.clone(): extra } } });
        let mut text = file.to_string();
        if spoil {
            let mut bytes = text.into_bytes();
            let at = at % bytes.len();
            bytes[at] = byte;
            text = String::from_utf8_lossy(&bytes).into_owned();
        }
        if let Ok(document) = Document::parse(&text) {
            let again = Document::parse(&document.to_text());
            prop_assert_eq!(again.map(|again| again.to_text()), Ok(document.to_text()));
            let _either = document.load::<Sample>(&variables(&[]));
        }
    }
}
