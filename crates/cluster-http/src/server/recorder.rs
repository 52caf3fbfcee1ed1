//! Records each request, whichever API it is for: in the access log, in the metrics, and as a span.

use super::access_log::AccessLog;
use super::body::{RequestBody, ResponseBody};
use cluster_component::metrics::Metrics;
use cluster_component::trace::{self, Answered, SpanId, TraceId, Tracer, Value};
use http::{Method, Request, Response, StatusCode};
use std::future::Future;
use std::sync::Arc;
use std::time::Instant;

/// Records requests.
#[allow(missing_debug_implementations)] // The metrics have no `Debug`.
pub struct Recorder {
    log: AccessLog,
    metrics: Arc<Metrics>,
    tracer: Tracer,
}

impl Recorder {
    /// Creates a recorder that writes to these.
    pub fn new(log: AccessLog, metrics: Arc<Metrics>, tracer: Tracer) -> Self {
        Self { log, metrics, tracer }
    }

    /// Calls `answer` for a request, and records the request. `route` is the name of its route, from a fixed set of
    /// names.
    ///
    /// *Cancel safety:* if it is dropped, the request is in the access log, but not in the metrics about durations.
    pub async fn follow<F>(
        &self,
        from: Arc<str>,
        route: &'static str,
        mut request: Request<RequestBody>,
        answer: impl FnOnce(Request<RequestBody>) -> F,
    ) -> Response<ResponseBody>
    where
        F: Future<Output = Response<ResponseBody>>,
    {
        let entry = self.log.entry(from, &request).counted(&self.metrics);
        request.body_mut().count(&self.metrics);
        request.extensions_mut().insert(entry.user.clone());
        let (begun, method) = (Instant::now(), request.method().clone());
        let traced = self.tracer.request();
        let link = traced.as_ref().and_then(|_| client_span(&request));
        let response = trace::within(traced.clone(), answer(request)).await;
        let status = response.status();
        if let Some(traced) = traced {
            self.tracer.answered(&traced, span_of(&method, route, status, link));
        }
        self.metrics.request(route, known(&method), status.as_str(), begun.elapsed());
        entry.follow(response)
    }
}

/// The span that the client sent with its request, if it traces its own work.
fn client_span<B>(request: &Request<B>) -> Option<(TraceId, SpanId)> {
    trace::parse_traceparent(request.headers().get("traceparent")?.to_str().ok()?)
}

/// The method. An unknown one becomes `_OTHER`, as OpenTelemetry requires, because clients can invent any number of
/// them.
fn known(method: &Method) -> &str {
    let known = [Method::GET, Method::POST, Method::PUT, Method::DELETE, Method::HEAD, Method::OPTIONS, Method::PATCH];
    if known.contains(method) { method.as_str() } else { "_OTHER" }
}

/// The description of a request for its span, with the names of OpenTelemetry.
fn span_of(method: &Method, route: &'static str, status: StatusCode, link: Option<(TraceId, SpanId)>) -> Answered {
    let text = |text: &str| Value::Text(text.to_owned());
    let method = known(method);
    Answered {
        name: format!("{method} {route}"),
        attributes: vec![
            ("http.request.method", text(method)),
            ("http.route", text(route)),
            ("http.response.status_code", Value::Number(i64::from(status.as_u16()))),
        ],
        link,
        error: status.is_server_error().then(|| status.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn span_names_contain_only_standard_methods() {
        let name = |method: &str| {
            let method = Method::from_bytes(method.as_bytes()).expect("a method");
            span_of(&method, "Pin", StatusCode::OK, None).name
        };
        assert_eq!((name("POST").as_str(), name("MADEUP").as_str()), ("POST Pin", "_OTHER Pin"));
        let failed = span_of(&Method::GET, "Id", StatusCode::INTERNAL_SERVER_ERROR, None).error;
        assert_eq!(failed.as_deref(), Some("500 Internal Server Error"));
    }
}
