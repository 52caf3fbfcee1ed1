//! Checks that hold for the readers of `service.json` and `identity.json`, whatever bytes they read.

use super::{Configuration, unknown_names};
use crate::identity::Identity;
use cluster_component::config::{Document, Environment};
use cluster_component::text::read_text;

/// The default configurations, and a short one.
#[must_use]
pub fn samples() -> Vec<Vec<u8>> {
    let defaults = [Configuration::new(), Configuration::new_embedded()]
        .map(|config| Configuration { cluster: cluster_peer::cluster::ClusterConfig::default(), ..config });
    let short =
        r#"{"cluster":{"state_sync_interval":"1h2m3.5s","peer_addresses":["/dns4/a/tcp/1"]},"consensus":{"raft":{}}}"#;
    let texts = defaults.iter().map(Configuration::to_text).chain([short.to_owned()]);
    texts.map(|text| text.split_whitespace().collect::<String>().into_bytes()).collect()
}

/// # Panics
/// When a configuration is accepted that cannot be saved and read again.
pub fn check(bytes: &[u8]) {
    let (Ok(text), environment) = (read_text(bytes), Environment::default()) else { return };
    let _valid_or_not = Identity::parse(&text, &environment);
    let Ok(document) = Document::parse(&text) else { return };
    unknown_names(&document, &text);
    let Ok(config) = Configuration::read(&document, &environment) else { return };
    if config.validate().is_ok() {
        let saved = Document::parse(&config.to_text()).and_then(|saved| Configuration::read(&saved, &environment));
        saved.expect("a saved configuration can be read");
    }
}

#[test]
fn fuzz_configurations() {
    cluster_testkit::mutate::fuzz("the reader of configurations", &samples(), check);
}
