//! Posts one event, signed as the Standard Webhooks specification says.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use cluster_component::errors::root_cause;
use cluster_component::ports::{Clock, in_time};
use cluster_transport::{WebClient, web_tls};
use cluster_types::event::UserEvent;
use http::header::{CONTENT_TYPE, RETRY_AFTER, USER_AGENT};
use http::{Request, StatusCode, Uri};
use http_body_util::{BodyExt, Full, Limited};
use hyper_util::client::legacy::connect::HttpConnector;
use ring::hmac;
use std::time::Duration;

/// The body of an answer is read up to this size and time, only so that the connection can be reused.
const BODY_MAX: (usize, Duration) = (64 << 10, Duration::from_secs(1));

pub(crate) struct Receiver {
    /// This client follows no redirects and uses no proxy, so requests go only to the configured address.
    http: WebClient<Full<Bytes>>,
    url: Uri,
    keys: Vec<hmac::Key>,
    timeout: Duration,
}

/// Why an event was not accepted.
pub(crate) struct Failure {
    pub(crate) reason: String,
    /// The pause that the receiver asked for.
    pub(crate) retry_after: Duration,
    /// Whether it wants no more events.
    pub(crate) is_gone: bool,
}

impl Receiver {
    pub(crate) fn new(url: Uri, keys: &[Vec<u8>], timeout: Duration) -> Self {
        let http = WebClient::direct(HttpConnector::new(), web_tls);
        Self { http, url, keys: keys.iter().map(|key| hmac::Key::new(hmac::HMAC_SHA256, key)).collect(), timeout }
    }

    /// Its name in the log. The rest of a URL can be a secret.
    pub(crate) fn host(&self) -> &str {
        self.url.authority().map_or("", |authority| authority.as_str())
    }

    pub(crate) async fn post(&self, event: &UserEvent, clock: &dyn Clock) -> Result<(), Failure> {
        let failed = |reason| Failure { reason, retry_after: Duration::ZERO, is_gone: false };
        let body = serde_json::json!({ "type": event.kind, "timestamp": event.timestamp, "data": event }).to_string();
        let now = clock.now().wall.unix_secs();
        let signed = format!("{}.{now}.{body}", event.id);
        let signature = |key| format!("v1,{}", STANDARD.encode(hmac::sign(key, signed.as_bytes())));
        let request = Request::post(&self.url)
            .header(CONTENT_TYPE, "application/json")
            .header(USER_AGENT, "ipfs-cluster")
            .header("webhook-id", &event.id)
            .header("webhook-timestamp", now)
            .header("webhook-signature", self.keys.iter().map(signature).collect::<Vec<_>>().join(" "))
            .body(Full::from(body))
            .map_err(|error| failed(error.to_string()))?;
        let answer = in_time(clock, self.timeout, self.http.request(request)).await;
        let answer = answer.ok_or_else(|| failed(format!("no answer within {:?}", self.timeout)))?;
        let (head, body) = answer.map_err(|error| failed(root_cause(&error)))?.into_parts();
        in_time(clock, BODY_MAX.1, Limited::new(body, BODY_MAX.0).collect()).await;
        if head.status.is_success() {
            return Ok(());
        }
        let advice = if head.status.is_redirection() { " (redirects are not followed: correct the url)" } else { "" };
        let seconds = head.headers.get(RETRY_AFTER).and_then(|value| value.to_str().ok()?.parse().ok());
        Err(Failure {
            reason: format!("the answer was {}{advice}", head.status),
            retry_after: Duration::from_secs(seconds.unwrap_or(0)),
            is_gone: head.status == StatusCode::GONE,
        })
    }
}
