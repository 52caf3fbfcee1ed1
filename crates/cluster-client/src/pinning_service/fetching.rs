//! Fetches one page from a service. It retries while the service is busy or fails, and sends the token to no other host.

use super::ServiceError;
use super::paging::{LIMIT, Window};
use crate::transport::{WebClient, get_reason, web_client};
use bytes::Bytes;
use cluster_transport::{GetError, Redirects};
use http::header::{ACCEPT, AUTHORIZATION, RETRY_AFTER, USER_AGENT};
use http::{HeaderMap, HeaderValue, Response, StatusCode};
use http_body_util::{BodyExt, LengthLimitError, Limited};
use std::time::{Duration, SystemTime};
use url::Url;

/// The largest page: 1,000 pins of 64 KiB each.
const PAGE_BYTES_MAX: usize = 64 << 20;

/// How long a page can take. A service can have to check the status of all its pins for it.
const ANSWER_MAX: Duration = Duration::from_secs(300);

/// How often a page is retried after failures. The pauses double, and add up to about a minute.
const RETRIES_MAX: u32 = 6;

/// The longest wait for one page in all. Rate limits are usually per minute or per hour.
const PAUSES_MAX: Duration = Duration::from_secs(2 * 3_600);

/// How much of an error of the service is shown.
const DETAILS_BYTES_MAX: usize = 300;

/// The client of one service.
pub(super) struct Fetcher {
    client: WebClient,
    /// The URL of the list, with the parameters that all pages share.
    url: Url,
    token: Option<String>,
    headers: HeaderMap,
    /// Before the first answer, a failed connection is more likely a wrong URL than a fault that passes.
    has_answered: bool,
    pub(super) first_pause: Duration,
}

/// Why an attempt has failed.
enum Setback {
    /// The service limits the rate, and may have said how long to wait.
    Busy(String, Option<Duration>),
    Failed(String, Option<Duration>),
    Final(ServiceError),
}

impl Fetcher {
    pub(super) fn new(url: &str, token: Option<&str>, statuses: &[String]) -> Result<Self, ServiceError> {
        let mut url = list_url(url)?;
        url.set_query(Some(&format!("limit={LIMIT}&status={}", statuses.join(","))));
        // Some servers refuse requests without a user agent.
        let agent = HeaderValue::from_static(concat!("ipfs-cluster/", env!("CARGO_PKG_VERSION")));
        let mut headers =
            HeaderMap::from_iter([(USER_AGENT, agent), (ACCEPT, HeaderValue::from_static("application/json"))]);
        if let Some(token) = token {
            let invalid = |_| ServiceError::Invalid("the token must be one line of text".into());
            let mut value = HeaderValue::try_from(format!("Bearer {token}")).map_err(invalid)?;
            value.set_sensitive(true);
            headers.insert(AUTHORIZATION, value);
        }
        let token = token.map(str::to_owned);
        let first_pause = Duration::from_secs(1);
        Ok(Self { client: web_client(), url, token, headers, has_answered: false, first_pause })
    }

    /// Returns the body of the page.
    pub(super) async fn fetch(
        &mut self,
        window: Window,
        on_retry: impl Fn(&str, Duration),
    ) -> Result<Bytes, ServiceError> {
        let mut attempts = 0;
        let mut failures = 0;
        let mut paused = Duration::ZERO;
        loop {
            let attempt = tokio::time::timeout(ANSWER_MAX, self.attempt(window)).await;
            let (reason, asked) = match attempt.unwrap_or_else(|_| Err(Setback::Failed("timed out".into(), None))) {
                Ok(body) => return Ok(body),
                Err(Setback::Final(error)) => return Err(error),
                Err(Setback::Busy(reason, asked)) => (reason, asked),
                Err(Setback::Failed(reason, asked)) => {
                    failures += 1;
                    (reason, asked)
                }
            };
            let pause = (self.first_pause * (1 << attempts.min(RETRIES_MAX))).max(asked.unwrap_or_default());
            attempts += 1;
            paused = paused.saturating_add(pause);
            if failures > RETRIES_MAX || paused > PAUSES_MAX {
                let advice = asked.map_or("later".into(), |asked| format!("in {} s", asked.as_secs()));
                return Err(ServiceError::Unavailable(format!("{reason} (retry {advice})")));
            }
            on_retry(&reason, pause);
            tokio::time::sleep(pause).await;
        }
    }

    async fn attempt(&mut self, window: Window) -> Result<Bytes, Setback> {
        let mut url = self.url.clone();
        let times = [("after", window.after), ("before", window.before)];
        url.query_pairs_mut()
            .extend_pairs(times.into_iter().filter_map(|(name, time)| Some((name, time?.to_string()))));
        match self.get(&url).await? {
            response if response.status() == StatusCode::OK => Ok(response.into_body()),
            response => Err(self.refusal(&response)),
        }
    }

    async fn get(&mut self, url: &Url) -> Result<Response<Bytes>, Setback> {
        tracing::debug!("GET {}", self.without_token(url.as_str()));
        let mut last = url.clone();
        let response = self.client.get(&mut last, &self.headers, Redirects::SameOrigin).await;
        self.has_answered |= last != *url;
        let response = response.map_err(|error| self.setback(&last, &error))?;
        self.has_answered = true;
        let (head, body) = response.into_parts();
        match Limited::new(body, PAGE_BYTES_MAX).collect().await {
            Ok(body) => Ok(Response::from_parts(head, body.to_bytes())),
            Err(error) if error.is::<LengthLimitError>() => {
                Err(invalid(format!("a page is larger than {} MiB", PAGE_BYTES_MAX >> 20)))
            }
            Err(error) => Err(Setback::Failed(format!("the response was truncated: {error}"), None)),
        }
    }

    fn setback(&self, url: &Url, error: &GetError) -> Setback {
        match error {
            GetError::Request(cause) if cause.is_connect() && !self.has_answered => {
                Setback::Final(ServiceError::Unavailable(get_reason(url, error)))
            }
            GetError::Request(_) => Setback::Failed(get_reason(url, error), None),
            GetError::OtherOrigin(location) | GetError::InvalidLocation(location, _) => {
                let to = self.shown(location.split('?').next().unwrap_or_default());
                invalid(format!("the service redirects to {to}: use that URL if you trust it with the token"))
            }
            GetError::Invalid(_) | GetError::TooManyRedirects(_) => invalid(error.to_string()),
        }
    }

    fn refusal(&self, response: &Response<Bytes>) -> Setback {
        let status = response.status();
        let reason = format!("the service answered {status}{}", self.details(response.body()));
        let asked =
            response.headers().get(RETRY_AFTER).and_then(|value| pause_of(value.to_str().ok()?, SystemTime::now()));
        match status.as_u16() {
            429 => Setback::Busy(reason, asked),
            408 | 500.. => Setback::Failed(reason, asked),
            401 | 403 => Setback::Final(ServiceError::Unauthorized(reason)),
            404 | 405 => invalid(format!("{reason} (use the URL of the Pinning Service API)")),
            _ => invalid(reason),
        }
    }

    /// The message in the body of an error, after a colon. Web pages have none.
    fn details(&self, body: &[u8]) -> String {
        let json: serde_json::Value = serde_json::from_slice(body).unwrap_or_default();
        let found = ["/error/details", "/error/reason", "/error", "/message"]
            .into_iter()
            .find_map(|pointer| json.pointer(pointer)?.as_str().filter(|text| !text.is_empty()));
        found.map(|text| format!(": {}", self.shown(text))).unwrap_or_default()
    }

    fn shown(&self, text: &str) -> String {
        let text = self.without_token(text);
        text[..text.floor_char_boundary(DETAILS_BYTES_MAX)].to_owned()
    }

    /// Some services quote the token in their errors.
    fn without_token(&self, text: &str) -> String {
        self.token.as_ref().map_or_else(|| text.to_owned(), |token| text.replace(token, "[token]"))
    }
}

fn invalid(reason: String) -> Setback {
    Setback::Final(ServiceError::Invalid(reason))
}

/// The errors do not quote the URL, because it can contain a secret.
fn list_url(endpoint: &str) -> Result<Url, ServiceError> {
    let url = Url::parse(endpoint.trim()).ok().filter(|url| matches!(url.scheme(), "http" | "https"));
    let mut url =
        url.ok_or_else(|| ServiceError::Invalid("the URL is invalid: it must begin with https:// or http://".into()))?;
    if !url.username().is_empty() || url.password().is_some() || url.query().is_some() {
        return Err(ServiceError::Invalid("the URL must have neither a login nor a query".into()));
    }
    let path = url.path().trim_end_matches('/');
    url.set_path(&format!("{}/pins", path.strip_suffix("/pins").unwrap_or(path)));
    Ok(url)
}

/// Reads `Retry-After`: seconds, or a date.
fn pause_of(text: &str, now: SystemTime) -> Option<Duration> {
    let until = || httpdate::parse_http_date(text).ok()?.duration_since(now).ok();
    text.parse().ok().and_then(|seconds| Duration::try_from_secs_f64(seconds).ok()).or_else(until)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_endpoint_can_end_with_a_slash_or_with_pins() {
        for end in ["", "/", "/pins", "/pins/"] {
            for start in ["https://pins", "http://a.invalid:1/v1/ipfs"] {
                assert_eq!(list_url(&format!("{start}{end}")).map(String::from), Ok(format!("{start}/pins")));
            }
        }
        for url in ["a.invalid/secret", "ftp://secret", "https://me:secret@a.invalid", "https://a.invalid/?secret"] {
            assert!(!list_url(url).expect_err(url).to_string().contains("secret"));
        }
    }

    #[test]
    fn retry_after_is_seconds_or_a_date() {
        let pauses = ["7", "Thu, 01 Jan 1970 00:01:00 GMT", "-1", "1e99", "soon"];
        let pauses = pauses.map(|text| pause_of(text, SystemTime::UNIX_EPOCH).map(|pause| pause.as_secs()));
        assert_eq!(pauses, [Some(7), Some(60), None, None, None]);
    }
}
