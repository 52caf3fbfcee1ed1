//! The section `notifications.webhooks`.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use cluster_component::config::{ComponentConfig, ConfigError, Section, Strings};
use cluster_types::GoDuration;
use cluster_types::event::EventKind;
use http::Uri;
use serde::{Deserialize, Serialize};

/// The shortest key that the Standard Webhooks specification allows.
const KEY_BYTES_MIN: usize = 24;

/// Section `notifications.webhooks`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct WebhooksConfig {
    /// The receivers: objects with `url`, `secret` (`whsec_` and 24 or more bytes in base64, or a list of these) and `events` (empty: all).
    pub endpoints: Vec<Endpoint>,
    /// How long a receiver can take for an answer. Default `15s`.
    pub timeout: GoDuration,
    /// An event is retried until it is this old, and then skipped. Default `72h`.
    pub retry_for: GoDuration,
}

/// A receiver of events.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Endpoint {
    /// Where the events are posted.
    pub url: String,
    /// The keys of the signatures. There are two while one replaces the other.
    pub secret: Strings,
    /// Types of events, or groups of them. Empty: all.
    pub events: Vec<String>,
}

/// An endpoint that is valid.
pub(crate) struct Checked {
    pub(crate) url: Uri,
    pub(crate) keys: Vec<Vec<u8>>,
    pub(crate) kinds: Vec<EventKind>,
}

impl Default for WebhooksConfig {
    fn default() -> Self {
        Self { endpoints: Vec::new(), timeout: GoDuration::from_secs(15), retry_for: GoDuration::from_secs(72 * 3600) }
    }
}

impl ComponentConfig for WebhooksConfig {
    const SECTION: Section = Section::Notifications;
    const KEY: &'static str = "webhooks";
    const SECRETS: &'static [&'static str] = &["endpoints"];
    const SHARED: &'static [&'static [&'static str]] = &[&["endpoints"], &["timeout"], &["retry_for"]];

    fn validate(&self) -> Result<(), ConfigError> {
        for (key, value) in [("webhooks.timeout", self.timeout), ("webhooks.retry_for", self.retry_for)] {
            if value.0 <= 0 {
                return Err(ConfigError::new(key, format!("{key} must be greater than 0")));
            }
        }
        self.checked().map(drop)
    }
}

impl WebhooksConfig {
    pub(crate) fn checked(&self) -> Result<Vec<Checked>, ConfigError> {
        let mut all = Vec::<Checked>::new();
        for endpoint in &self.endpoints {
            let invalid = |reason| {
                ConfigError::new("webhooks.endpoints", format!("webhooks.endpoints, entry {}: {reason}", all.len() + 1))
            };
            let checked = endpoint.check().map_err(invalid)?;
            if all.iter().any(|other| other.url == checked.url) {
                return Err(invalid("an earlier entry has the same url: list all events there".into()));
            }
            all.push(checked);
        }
        Ok(all)
    }
}

impl Endpoint {
    fn check(&self) -> Result<Checked, String> {
        let url = self.url.parse::<Uri>().ok().filter(|url| matches!(url.scheme_str(), Some("http" | "https")));
        let url = url.ok_or("url must be an http or https URL")?;
        if url.authority().is_some_and(|authority| authority.as_str().contains('@')) {
            return Err("url must not contain a user or a password: the signature authenticates requests".into());
        }
        let key =
            |secret: &String| STANDARD.decode(secret.strip_prefix("whsec_").unwrap_or(secret)).unwrap_or_default();
        let keys: Vec<Vec<u8>> = self.secret.0.iter().map(key).collect();
        if keys.is_empty() || keys.iter().any(|key| key.len() < KEY_BYTES_MIN) {
            return Err(format!(
                "secret must be {KEY_BYTES_MIN} or more bytes in base64: use whsec_$(openssl rand -base64 32)"
            ));
        }
        let kinds: Vec<_> = self.events.iter().map(|name| EventKind::select(name)).collect::<Result<_, _>>()?;
        Ok(Checked { url, keys, kinds: kinds.concat() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_invalid_endpoint_is_reported_with_its_number_and_cause() {
        let good = Endpoint {
            url: "https://example.org/a".into(),
            secret: Strings(vec![STANDARD.encode([1; 24])]),
            events: vec!["Pin.*".into()],
        };
        for (bad, cause) in [
            (Endpoint { url: "example.org".into(), ..good.clone() }, "url must be"),
            (Endpoint { url: "http://a:b@example.org".into(), ..good.clone() }, "url must not"),
            (Endpoint { secret: Strings(vec!["whsec_c2hvcnQ=".into()]), ..good.clone() }, "secret must"),
            (Endpoint { events: vec!["pinned".into()], ..good.clone() }, "unknown event type"),
            (good.clone(), "an earlier entry"),
        ] {
            let error = WebhooksConfig { endpoints: vec![good.clone(), bad], ..WebhooksConfig::default() }
                .validate()
                .unwrap_err();
            assert!(error.message.contains(&format!("entry 2: {cause}")), "{error}");
        }
    }
}
