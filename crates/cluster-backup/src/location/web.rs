//! Lets `object_store` send its requests with our HTTP client, and so with our certificates and proxies. This also judges the
//! answers: which failures can pass, and which successes are none.

use super::settings;
use crate::bucket::OBJECT_BYTES_MAX;
use crate::link::Transient;
use async_trait::async_trait;
use cluster_component::errors::root_cause;
use cluster_transport::{WebClient, web_tls};
use http::header::{RETRY_AFTER, USER_AGENT};
use http::response::Parts;
use http::{HeaderValue, Method};
use http_body_util::{BodyExt, Limited};
use hyper_util::client::legacy::connect::HttpConnector as Tcp;
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpRequestBody, HttpResponse, HttpService,
};
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::time::timeout;

const CONNECT_MAX: Duration = Duration::from_secs(10);

/// How long a server can be silent.
const SILENCE_MAX: Duration = Duration::from_secs(60);

/// An upload gets as much more time as it takes at this rate.
const BYTES_PER_SECOND_MIN: u64 = 32 << 10;

/// The errors of S3 that can pass although their status does not say so. A token can be renewed in its file.
const TRANSIENT_CODES: [&str; 9] = [
    "BadDigest",
    "ExpiredToken",
    "IncompleteBody",
    "InternalError",
    "OperationAborted",
    "RequestTimeout",
    "ServiceUnavailable",
    "SlowDown",
    "TokenRefreshRequired",
];

#[derive(Debug)]
pub(super) struct Connector {
    pub(super) keeps_versions: Arc<AtomicBool>,
}

struct Service {
    client: WebClient<HttpRequestBody>,
    keeps_versions: Arc<AtomicBool>,
}

/// What a request is for.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Asked {
    /// An object or credentials, which can be any bytes.
    Bytes,
    List,
    Change,
}

/// An answer that says 200 or 404, and must not count as that.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct Refusal(String);

impl HttpConnector for Connector {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        let mut tcp = Tcp::new();
        tcp.set_connect_timeout(Some(CONNECT_MAX));
        tcp.set_nodelay(true);
        let client = WebClient::new(tcp, || settings::own_authorities().unwrap_or_else(web_tls));
        Ok(HttpClient::new(Service { client, keeps_versions: Arc::clone(&self.keeps_versions) }))
    }
}

#[async_trait]
impl HttpService for Service {
    /// Reads the whole body, so that retries also cover a body that breaks off.
    async fn call(&self, mut request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let agent = HeaderValue::from_static(concat!("ipfs-cluster/", env!("CARGO_PKG_VERSION")));
        request.headers_mut().insert(USER_AGENT, agent);
        let is_removal = request.method() == Method::DELETE;
        let asked = match request.uri().query() {
            _ if is_removal || request.method() == Method::PUT => Asked::Change,
            Some(query) if query.split('&').any(|pair| pair == "list-type=2") => Asked::List,
            _ => Asked::Bytes,
        };
        let limit = SILENCE_MAX + Duration::from_secs(request.body().content_length() as u64 / BYTES_PER_SECOND_MIN);
        let silent = |_| unanswered("the server does not answer".into());
        let response = timeout(limit, self.client.request(request)).await.map_err(silent)?;
        let (head, body) = response.map_err(|error| unanswered(root_cause(&error)))?.into_parts();
        let mut body = Limited::new(body, OBJECT_BYTES_MAX);
        let mut bytes = Vec::new();
        while let Some(frame) = timeout(SILENCE_MAX, body.frame()).await.map_err(silent)? {
            if let Ok(data) = frame.map_err(|error| unanswered(error.to_string()))?.into_data() {
                bytes.extend_from_slice(&data);
            }
        }
        judge(asked, &head, &bytes)?;
        if is_removal && head.headers.get("x-amz-delete-marker").is_some_and(|value| value == "true") {
            self.keeps_versions.store(true, Ordering::Relaxed);
        }
        Ok(HttpResponse::from_parts(head, bytes.into()))
    }
}

impl fmt::Debug for Service {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Service")
    }
}

/// The library takes any page for an empty list, ignores `IsTruncated` and errors behind a 200, and takes a missing bucket for a
/// missing object.
fn judge(asked: Asked, head: &Parts, body: &[u8]) -> Result<(), HttpError> {
    let is_success = head.status.is_success();
    if is_success && asked == Asked::Bytes {
        return Ok(());
    }
    let text = String::from_utf8_lossy(body);
    let element = |name: &str| Some(text.split_once(&format!("<{name}>"))?.1.split('<').next()?.trim());
    let code = element("Code").filter(|_| text.contains("<Error"));
    let reason = || format!("the server answers {}: {text}", head.status);
    let refused = |reason: String| Err(HttpError::new(HttpErrorKind::Unknown, Refusal(reason)));
    if matches!(head.status.as_u16(), 408 | 429 | 500 | 502..)
        || code.is_some_and(|code| TRANSIENT_CODES.contains(&code))
    {
        let seconds = head.headers.get(RETRY_AFTER).and_then(|value| value.to_str().ok()?.parse().ok());
        let transient =
            Transient { reason: reason(), is_answer: true, retry_after: Duration::from_secs(seconds.unwrap_or(0)) };
        return Err(HttpError::new(HttpErrorKind::Request, transient));
    }
    match asked {
        _ if code == Some("NoSuchBucket") || is_success && code.is_some() => refused(reason()),
        Asked::List if is_success && !text.contains("ListBucketResult") => {
            refused("the answer is not a list of S3, so the endpoint can be a console or a login page".into())
        }
        Asked::List
            if element("IsTruncated") == Some("true") && element("NextContinuationToken").is_none_or(str::is_empty) =>
        {
            refused("the list is incomplete, and does not say how to continue it".into())
        }
        _ => Ok(()),
    }
}

fn unanswered(reason: String) -> HttpError {
    HttpError::new(HttpErrorKind::Request, Transient { reason, is_answer: false, retry_after: Duration::ZERO })
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::error::Error;

    #[test]
    fn an_answer_is_judged_by_its_status_and_its_body() {
        let error = |code: &str| format!("<Error><Code>{code}</Code></Error>");
        let list = |rest: &str| format!("<ListBucketResult><IsTruncated>true</IsTruncated>{rest}</ListBucketResult>");
        // `None`: the library handles it. Otherwise: whether it is retried.
        let cases = [
            (Asked::Bytes, 200, error("InternalError"), None),
            (Asked::Bytes, 404, error("NoSuchKey"), None),
            (Asked::Bytes, 403, error("InvalidObjectState"), None),
            (Asked::Bytes, 404, error("NoSuchBucket"), Some(false)),
            (Asked::Bytes, 400, error("ExpiredToken"), Some(true)),
            (Asked::Change, 503, String::new(), Some(true)),
            (Asked::Change, 400, error("RequestTimeout"), Some(true)),
            (Asked::Change, 200, error("InternalError"), Some(true)),
            (Asked::Change, 200, error("AccessDenied"), Some(false)),
            (Asked::List, 200, "<html>Sign in</html>".into(), Some(false)),
            (Asked::List, 200, list(""), Some(false)),
            (Asked::List, 200, list("<NextContinuationToken>a</NextContinuationToken>"), None),
        ];
        for (asked, status, body, expected) in cases {
            let head = http::Response::builder().status(status).body(()).unwrap().into_parts().0;

            let judged = judge(asked, &head, body.as_bytes()).err();

            assert_eq!(judged.map(|error| error.source().unwrap().is::<Transient>()), expected, "{status} {body}");
        }
    }
}
