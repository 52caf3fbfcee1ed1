//! Changes single options of a pin, and pins that a search has found.

use crate::calls::{pins, query};
use crate::client::{Ask, Client};
use crate::error::ClientError;
use crate::features::Feature;
use cluster_types::pin_change::{PinChange, Traits};
use cluster_types::{Cid, Pin, PinOptions, pin_query};
use http::Method;

impl Client {
    /// Changes these options of a pin, keeps all others, and returns the pin.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn pin_set(&self, cid: &Cid, change: &PinChange) -> Result<Pin, ClientError> {
        let target = format!("/allocations/{cid}/options?{}", query(&parameters(change)));
        self.object(expecting(Ask::post(target).needing(Feature::Accounts), change.expected.as_ref())).await
    }

    /// As [`unpin`](Self::unpin), and fails unless the pin still has these traits. Earlier versions do not check that.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn unpin_found(&self, cid: &Cid, expected: &Traits) -> Result<Pin, ClientError> {
        self.object(expecting(Ask::new(Method::DELETE, format!("/pins/{cid}")), Some(expected))).await
    }

    /// As [`pin_path`](Self::pin_path) with `pin_update`, and fails unless the pin that is copied still has these traits.
    /// Earlier versions do not check that.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn update_found(&self, path: &str, options: &PinOptions, expected: &Traits) -> Result<Pin, ClientError> {
        let target = format!("{}?{}", pins(path), pin_query::options_to_query(options));
        self.object(expecting(Ask::post(target), Some(expected))).await
    }

    /// Fails if [`pin_set`](Self::pin_set) would, and changes nothing. Returns the pin as it is.
    ///
    /// # Errors
    /// See [`ClientError`]. The code is also 404 if the peer has no such check.
    pub async fn check_pin_set(&self, cid: &Cid, change: &PinChange) -> Result<Pin, ClientError> {
        let target = format!("/allocations/{cid}/options/check?{}", query(&parameters(change)));
        self.object(Ask::get(target).needing(Feature::Accounts)).await
    }
}

/// Earlier versions ignore a body, and would refuse an unknown parameter.
fn expecting(mut ask: Ask, expected: Option<&Traits>) -> Ask {
    if let Some(expected) = expected {
        ask.content_type = Some("application/json".into());
        ask.body = serde_json::json!({ "expected": expected }).to_string().into();
    }
    ask
}

fn parameters(change: &PinChange) -> Vec<(String, String)> {
    let options = [
        ("name", change.name.clone()),
        ("replication-min", change.replication_min.map(|factor| factor.to_string())),
        ("replication-max", change.replication_max.map(|factor| factor.to_string())),
        ("expire-at", change.expire_at.map(|end| if end.is_zero() { "never".into() } else { end.to_string() })),
    ];
    let metadata = change.metadata.iter().map(|(key, value)| match value {
        Some(value) => (format!("meta-{key}"), value.clone()),
        None => ("unset-meta".into(), key.clone()),
    });
    options.into_iter().filter_map(|(name, value)| Some((name.into(), value?))).chain(metadata).collect()
}
