//! Sends the exporter's requests to the collector. It uses the HTTP client that the peer has anyway.

use async_trait::async_trait;
use bytes::Bytes;
use cluster_component::errors::root_cause;
use cluster_transport::{WebClient, web_tls};
use http::{Request, Response};
use http_body_util::{BodyExt, Full, Limited};
use hyper_util::client::legacy::connect::HttpConnector;
use opentelemetry_http::{HttpClient, HttpError};
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceResponse;
use parking_lot::Mutex;
use prost::Message;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

/// The largest answer that is accepted, in bytes. It is empty unless spans were rejected.
const ANSWER_BYTES_MAX: usize = 64 << 10;

/// How long the collector can take for one request.
const REQUEST_MAX: Duration = Duration::from_secs(5);

/// Sends requests to the collector.
#[derive(Clone)]
pub(crate) struct Collector {
    http: WebClient<Full<Bytes>>,
    last: Arc<Mutex<Outcome>>,
}

/// The outcome of a request. The exporter reports neither the cause of a failure nor a partial success.
#[derive(Default)]
pub(crate) struct Outcome {
    /// Why spans were not accepted.
    pub(crate) reason: String,
    /// How many spans the collector has rejected; `u64::MAX`: all.
    pub(crate) rejected: u64,
}

impl fmt::Debug for Collector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Collector").finish_non_exhaustive()
    }
}

impl Collector {
    pub(crate) fn new() -> Self {
        Self { http: WebClient::direct(HttpConnector::new(), web_tls), last: Arc::default() }
    }

    /// The outcome of the last request.
    pub(crate) fn take_outcome(&self) -> Outcome {
        std::mem::take(&mut *self.last.lock())
    }

    async fn ask(&self, request: Request<Bytes>) -> Result<Response<Bytes>, HttpError> {
        let answer = self.http.request(request.map(Full::new)).await?;
        let (parts, body) = answer.into_parts();
        let body = Limited::new(body, ANSWER_BYTES_MAX).collect().await?.to_bytes();
        Ok(Response::from_parts(parts, body))
    }
}

#[async_trait]
impl HttpClient for Collector {
    async fn send_bytes(&self, request: Request<Bytes>) -> Result<Response<Bytes>, HttpError> {
        let late = |_| Err(format!("no response within {REQUEST_MAX:?}").into());
        let answer = tokio::time::timeout(REQUEST_MAX, self.ask(request)).await.unwrap_or_else(late);
        *self.last.lock() = match &answer {
            Ok(answer) if answer.status().is_success() => {
                let body = ExportTraceServiceResponse::decode(&answer.body()[..]).unwrap_or_default();
                let partial = body.partial_success.unwrap_or_default();
                Outcome { reason: partial.error_message, rejected: u64::try_from(partial.rejected_spans).unwrap_or(0) }
            }
            Ok(answer) => Outcome { reason: format!("the collector returned {}", answer.status()), rejected: u64::MAX },
            Err(error) => Outcome { reason: root_cause(&**error), rejected: 0 },
        };
        answer
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cluster_testkit::tls::with_trusted_server;

    #[test]
    fn the_system_root_certificates_are_trusted_for_the_collector() {
        let test = "collector::tests::the_system_root_certificates_are_trusted_for_the_collector";
        with_trusted_server(test, |address| {
            let request = Request::post(format!("https://{address}/v1/traces")).body(Bytes::new()).expect("a request");
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");

            let answer = runtime.block_on(Collector::new().send_bytes(request)).expect("an answer");

            assert!(answer.status().is_success());
        });
    }
}
