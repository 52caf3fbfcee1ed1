//! Traces: what a peer did for a pin or a request, when, and for how long. This module creates the records; a
//! [`Recorder`] collects them.
//!
//! Calls between peers have no field for the context of a trace, and pins reach other peers without any call. So the ID
//! of a pin's trace is computed from what every peer knows about the pin: its CID, and the second in which it was made.
//! In this way, the spans of all peers about a pin are in one trace, and every peer knows the ID of its root span.
//!
//! A call to another peer is part of the request for which it was made. Often it is known only at the end of a request
//! which trace it belongs to, so the spans of its calls are kept until then.

use crate::ports::Clock;
use cluster_types::{Cid, Pin, Timestamp};
use parking_lot::Mutex;
use sha2::{Digest, Sha256};
use std::fmt;
use std::future::Future;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

/// Maximum number of spans of calls that are kept for one request. This is enough for a call to each member of a large
/// cluster. Further ones are not reported.
const CALLS_MAX: usize = 512;

/// The ID of a trace.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TraceId(pub [u8; 16]);

/// The ID of a span, unique within its trace.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SpanId(pub [u8; 8]);

fn digest<const N: usize>(parts: &[&[u8]]) -> [u8; N] {
    let mut hash = Sha256::new();
    for part in parts {
        hash.update(u64::try_from(part.len()).unwrap_or(u64::MAX).to_be_bytes());
        hash.update(part);
    }
    let mut out = [0; N];
    out.copy_from_slice(&hash.finalize()[..N]);
    out
}

impl TraceId {
    /// The trace of a pin. All peers compute the same ID. It depends on the timestamp in whole seconds, because the
    /// fraction is not sent to other peers.
    #[must_use]
    pub fn of_pin(pin: &Pin) -> Self {
        Self(digest(&[b"pin", &pin.cid.to_bytes(), &pin.timestamp.unix_secs().to_be_bytes()]))
    }

    /// The trace of unpinning a CID. All unpins of a CID share one trace, because other peers could not distinguish
    /// them.
    #[must_use]
    pub fn of_unpin(cid: &Cid) -> Self {
        Self(digest(&[b"unpin", &cid.to_bytes()]))
    }

    /// The root span of a pin's trace: the operation of the peer that accepted the pin.
    #[must_use]
    pub fn root(&self) -> SpanId {
        SpanId(digest(&[b"root", &self.0]))
    }
}

/// The kind of a span, as OpenTelemetry defines them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SpanKind {
    /// Work within the peer.
    Internal,
    /// Answering a request from outside.
    Server,
    /// A request to somebody outside: to the IPFS daemon, or to another peer.
    Client,
}

/// The value of an attribute.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Value {
    /// A text.
    Text(String),
    /// A number.
    Number(i64),
}

/// An operation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Span {
    /// The trace that it belongs to.
    pub trace: TraceId,
    /// Its ID within the trace.
    pub id: SpanId,
    /// The span that it is a part of.
    pub parent: Option<SpanId>,
    /// The operation, as `component/Operation`. There is a fixed set of these names.
    pub name: String,
    /// Its kind.
    pub kind: SpanKind,
    /// When it began.
    pub begun: Timestamp,
    /// When it ended.
    pub ended: Timestamp,
    /// Further information.
    pub attributes: Vec<(&'static str, Value)>,
    /// A span of somebody else that caused this one.
    pub link: Option<(TraceId, SpanId)>,
    /// The error, if it failed.
    pub error: Option<String>,
}

/// Collects spans. It never waits: spans for which it has no room are lost.
pub trait Recorder: Send + Sync + 'static {
    /// Whether spans of this trace are wanted. All peers should give the same answer for the same trace.
    fn wants(&self, trace: &TraceId) -> bool;

    /// Adds a span.
    fn record(&self, span: Span);
}

/// Components report their spans through this. It is cheap to clone. The default does not report anything.
#[derive(Clone, Default)]
pub struct Tracer(Option<Arc<Inner>>);

struct Inner {
    recorder: Arc<dyn Recorder>,
    clock: Arc<dyn Clock>,
    /// The ID of this peer, so that no two peers create the same span ID.
    peer: Vec<u8>,
    /// Number of span IDs that were created.
    named: AtomicU64,
}

impl fmt::Debug for Tracer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tracer").field("on", &self.0.is_some()).finish()
    }
}

/// A span that has begun. If it is dropped without [`end`](Self::end), it is not reported.
#[must_use = "a span is reported only when it is ended"]
pub struct Begun {
    tracer: Arc<Inner>,
    span: Span,
    /// The request for which it was made, if the trace depends on that.
    request: Option<Arc<Request>>,
}

impl fmt::Debug for Begun {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Begun").field("name", &self.span.name).finish_non_exhaustive()
    }
}

impl Tracer {
    /// Reports to this recorder. `peer` is the ID of this peer.
    #[must_use]
    pub fn new(recorder: Arc<dyn Recorder>, clock: Arc<dyn Clock>, peer: &cluster_types::PeerId) -> Self {
        Self(Some(Arc::new(Inner { recorder, clock, peer: peer.to_bytes(), named: AtomicU64::new(0) })))
    }

    /// Begins the root span of a trace. If this happens while a request is being answered, the span becomes part of
    /// that request, and the request joins the trace unless it belongs to another one already.
    #[must_use]
    pub fn root(&self, trace: impl FnOnce() -> TraceId, name: &'static str) -> Option<Begun> {
        let mut begun = self.begin(trace, name, SpanKind::Internal)?;
        let trace = begun.span.trace;
        begun.span.id = trace.root();
        begun.span.parent = request().and_then(|request| request.is_about(trace).then_some(request.id));
        Some(begun)
    }

    /// Begins a span below the root of a trace. `None` if it is not wanted. `trace` is a function, because computing
    /// the ID takes time, which is saved if tracing is off.
    #[must_use]
    pub fn begin(&self, trace: impl FnOnce() -> TraceId, name: &'static str, kind: SpanKind) -> Option<Begun> {
        let inner = self.0.as_ref()?;
        let trace = trace();
        if !inner.recorder.wants(&trace) {
            return None;
        }
        let now = inner.now();
        let span = Span {
            trace,
            id: inner.name(now),
            parent: Some(trace.root()),
            name: name.to_owned(),
            kind,
            begun: now,
            ended: now,
            attributes: Vec::new(),
            link: None,
            error: None,
        };
        Some(Begun { tracer: Arc::clone(inner), span, request: None })
    }

    /// Begins the span of a call to another peer. It is part of the request that is being answered, or else of a trace
    /// of its own. `None` if it is not wanted.
    #[must_use]
    pub fn call(&self, name: impl FnOnce() -> String) -> Option<Begun> {
        let inner = self.0.as_ref()?;
        let now = inner.now();
        let (id, request) = (inner.name(now), request());
        let trace = request.as_ref().map_or_else(|| inner.own(b"call", id), |request| request.own);
        if request.is_none() && !inner.recorder.wants(&trace) {
            return None;
        }
        let span = Span {
            trace,
            id,
            parent: request.as_ref().map(|request| request.id),
            name: name(),
            kind: SpanKind::Client,
            begun: now,
            ended: now,
            attributes: Vec::new(),
            link: None,
            error: None,
        };
        Some(Begun { tracer: Arc::clone(inner), span, request })
    }

    /// Begins a request of a client or of another peer. `None` if tracing is off.
    #[must_use]
    pub fn request(&self) -> Option<Arc<Request>> {
        let inner = self.0.as_ref()?;
        let begun = inner.now();
        let id = inner.name(begun);
        let (own, calls) = (inner.own(b"request", id), Mutex::new(Some(Vec::new())));
        Some(Arc::new(Request { id, begun, own, about: OnceLock::new(), calls }))
    }

    /// Reports a request that has been answered. It belongs to the trace of the pin that it was about, or else to a
    /// trace of its own.
    pub fn answered(&self, request: &Request, told: Answered) {
        let Some(inner) = &self.0 else { return };
        let trace = request.trace();
        let calls = request.calls.lock().take().unwrap_or_default();
        if !inner.recorder.wants(&trace) {
            return;
        }
        calls.into_iter().for_each(|call| inner.recorder.record(Span { trace, ..call }));
        let Answered { name, attributes, link, error } = told;
        inner.recorder.record(Span {
            trace,
            id: request.id,
            parent: None,
            name,
            kind: SpanKind::Server,
            begun: request.begun,
            ended: inner.now(),
            attributes,
            link,
            error,
        });
    }
}

impl Inner {
    fn now(&self) -> Timestamp {
        self.clock.now().wall
    }

    fn name(&self, now: Timestamp) -> SpanId {
        let number = self.named.fetch_add(1, Ordering::Relaxed);
        SpanId(digest(&[b"span", &self.peer, &now.unix_nanos().to_be_bytes(), &number.to_be_bytes()]))
    }

    /// The trace of something that is not about a pin.
    fn own(&self, what: &[u8], id: SpanId) -> TraceId {
        TraceId(digest(&[what, &self.peer, &id.0]))
    }
}

impl Begun {
    /// Adds an attribute.
    pub fn with(mut self, key: &'static str, value: Value) -> Self {
        self.span.attributes.push((key, value));
        self
    }

    /// Sets an earlier start time.
    pub fn since(mut self, begun: Timestamp) -> Self {
        self.span.begun = begun.min(self.span.begun);
        self
    }

    /// Makes it a part of another span.
    pub fn below(mut self, parent: SpanId) -> Self {
        self.span.parent = Some(parent);
        self
    }

    /// Its ID, for spans that are part of it.
    #[must_use]
    pub fn id(&self) -> SpanId {
        self.span.id
    }

    /// Ends the span and reports it.
    pub fn end<T, E: fmt::Display>(mut self, result: &Result<T, E>) {
        self.span.error = result.as_ref().err().map(ToString::to_string);
        self.span.ended = self.tracer.now();
        let told = match self.request {
            Some(request) => request.keep(self.span),
            None => Some(self.span),
        };
        if let Some(span) = told.filter(|span| self.tracer.recorder.wants(&span.trace)) {
            self.tracer.recorder.record(span);
        }
    }
}

/// Ends a span, if there is one.
pub fn end<T, E: fmt::Display>(span: Option<Begun>, result: &Result<T, E>) {
    if let Some(span) = span {
        span.end(result);
    }
}

/// A request that is being answered.
#[derive(Debug)]
pub struct Request {
    id: SpanId,
    begun: Timestamp,
    /// The trace that it belongs to if it is not about a pin.
    own: TraceId,
    about: OnceLock<TraceId>,
    /// Spans of calls that were made for it. `None` after the request was answered: from then on, calls are reported at
    /// once.
    calls: Mutex<Option<Vec<Span>>>,
}

impl Request {
    fn trace(&self) -> TraceId {
        self.about.get().copied().unwrap_or(self.own)
    }

    /// Keeps a span until the request is answered. If it has been answered already, returns the span for reporting.
    fn keep(&self, span: Span) -> Option<Span> {
        match self.calls.lock().as_mut() {
            None => return Some(Span { trace: self.trace(), ..span }),
            Some(calls) if calls.len() < CALLS_MAX => calls.push(span),
            Some(_) => {}
        }
        None
    }

    /// Whether the request belongs to this trace. If it does not belong to any trace yet, it joins this one.
    fn is_about(&self, trace: TraceId) -> bool {
        *self.about.get_or_init(|| trace) == trace
    }
}

/// How a request was answered.
#[derive(Debug, Default)]
pub struct Answered {
    /// Method and route. For a call of another peer: `rpc/` and the name of the call in the table.
    pub name: String,
    /// Further information.
    pub attributes: Vec<(&'static str, Value)>,
    /// The client's span, from its header `traceparent`.
    pub link: Option<(TraceId, SpanId)>,
    /// The error, if this peer is responsible for it.
    pub error: Option<String>,
}

tokio::task_local! {
    static REQUEST: Arc<Request>;
}

fn request() -> Option<Arc<Request>> {
    REQUEST.try_with(Arc::clone).ok()
}

/// Work for another task. Spans that begin in it become part of the request that this task answers.
pub fn carry<F: Future>(work: F) -> impl Future<Output = F::Output> {
    within(request(), work)
}

/// Answers a request. Spans that begin in the same task become part of that request.
pub async fn within<F: Future>(request: Option<Arc<Request>>, answer: F) -> F::Output {
    match request {
        Some(request) => REQUEST.scope(request, answer).await,
        None => answer.await,
    }
}

/// Reads the header `traceparent` (W3C Trace Context), which contains a trace and a span of the client.
#[must_use]
pub fn parse_traceparent(text: &str) -> Option<(TraceId, SpanId)> {
    let mut parts = text.trim().split('-');
    let (version, trace, span) = (parts.next()?, parts.next()?, parts.next()?);
    let (mut trace_id, mut span_id) = ([0; 16], [0; 8]);
    hex::decode_to_slice(trace, &mut trace_id).ok()?;
    hex::decode_to_slice(span, &mut span_id).ok()?;
    let valid = version.len() == 2 && version != "ff" && trace_id != [0; 16] && span_id != [0; 8];
    valid.then_some((TraceId(trace_id), SpanId(span_id)))
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use cluster_types::{PeerId, PinOptions, Time};
    use parking_lot::Mutex;
    use std::time::Duration;

    struct Fixed;

    #[async_trait::async_trait]
    impl Clock for Fixed {
        fn now(&self) -> Time {
            Time { mono: Duration::ZERO, wall: Timestamp::from_unix(100, 0) }
        }

        async fn sleep_until(&self, _: Duration) {}
    }

    #[derive(Default)]
    pub(crate) struct Kept(pub(crate) Mutex<Vec<Span>>);

    impl Recorder for Kept {
        fn wants(&self, _: &TraceId) -> bool {
            true
        }

        fn record(&self, span: Span) {
            self.0.lock().push(span);
        }
    }

    fn pin(secs: i64, nanos: u32) -> Pin {
        let cid = "QmZULkCELmmk5XNfCgTnCyFgAVxBRBXyDHGGMVoLFLiXEN".parse().expect("a CID");
        Pin { timestamp: Timestamp::from_unix(secs, nanos), ..Pin::new(cid, PinOptions::default()) }
    }

    #[test]
    fn the_trace_id_of_a_pin_ignores_fractions_of_a_second() {
        assert_eq!(TraceId::of_pin(&pin(7, 0)), TraceId::of_pin(&pin(7, 999)));
        assert_ne!(TraceId::of_pin(&pin(7, 0)), TraceId::of_pin(&pin(8, 0)));
        assert_ne!(TraceId::of_pin(&pin(7, 0)), TraceId::of_unpin(&pin(7, 0).cid));
        assert_eq!(hex::encode(TraceId::of_pin(&pin(7, 0)).0).len(), 32);
    }

    #[tokio::test]
    async fn a_request_joins_the_trace_of_the_pin_it_created() {
        let kept = Arc::new(Kept::default());
        let tracer = Tracer::new(Arc::clone(&kept) as _, Arc::new(Fixed), &PeerId::random());
        let (trace, ok) = (TraceId::of_pin(&pin(7, 0)), Ok::<(), String>(()));

        let request = tracer.request().expect("tracing is on");
        within(Some(Arc::clone(&request)), async {
            let root = tracer.root(|| trace, "cluster/Pin").expect("wanted");
            tracer.begin(|| trace, "consensus/LogPin", SpanKind::Internal).expect("wanted").end(&ok);
            root.end(&ok);
        })
        .await;
        tracer.answered(&request, Answered { name: "POST Pin".into(), ..Answered::default() });

        let spans = kept.0.lock();
        let told: Vec<_> = spans.iter().map(|span| (span.name.as_str(), span.trace, span.parent)).collect();
        let expected = [
            ("consensus/LogPin", trace, Some(trace.root())),
            ("cluster/Pin", trace, Some(request.id)),
            ("POST Pin", trace, None),
        ];
        assert_eq!(told, expected);
        assert!(tracer.begin(|| trace, "x", SpanKind::Internal).expect("wanted").id() != spans[0].id);
    }

    /// Calls are made before it is known that a request is about a pin, and also after the answer has begun, if that is
    /// a stream.
    #[tokio::test]
    async fn calls_belong_to_the_trace_of_their_request() {
        let kept = Arc::new(Kept::default());
        let tracer = Tracer::new(Arc::clone(&kept) as _, Arc::new(Fixed), &PeerId::random());
        let (trace, ok) = (TraceId::of_pin(&pin(7, 0)), Ok::<(), String>(()));
        let begin = |name: &'static str| tracer.call(|| name.to_owned()).expect("wanted");

        let request = tracer.request().expect("tracing is on");
        let late = within(Some(Arc::clone(&request)), async {
            begin("before").end(&ok);
            tracer.root(|| trace, "cluster/Pin").expect("wanted").end(&ok);
            (0..2 * CALLS_MAX).for_each(|_| begin("many").end(&ok));
            begin("late")
        })
        .await;
        tracer.answered(&request, Answered::default());
        late.end(&Err::<(), _>("gone"));
        begin("alone").end(&ok);

        let spans = kept.0.lock();
        let of = |name: &str| spans.iter().filter(|span| span.name == name).collect::<Vec<_>>();
        for name in ["before", "late"] {
            assert_eq!((of(name)[0].trace, of(name)[0].parent), (trace, Some(request.id)), "{name}");
        }
        assert_eq!(of("late")[0].error.as_deref(), Some("gone"));
        assert_eq!(of("before").len() + of("many").len(), CALLS_MAX);
        assert!(of("alone")[0].trace != trace && of("alone")[0].parent.is_none());
    }

    #[test]
    fn no_span_starts_without_a_recorder() {
        let tracer = Tracer::default();
        assert!(tracer.root(|| unreachable!("nobody asks for a trace"), "x").is_none() && tracer.request().is_none());
        assert!(tracer.call(|| unreachable!("nobody asks for a name")).is_none());
    }

    #[test]
    fn a_clients_context_is_read_from_its_header() {
        let read = parse_traceparent("00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01").expect("right");
        assert_eq!(hex::encode(read.0.0), "0af7651916cd43dd8448eb211c80319c");
        assert_eq!(hex::encode(read.1.0), "b7ad6b7169203331");
        let zero = "0".repeat(32);
        for wrong in ["", "00", "00-x-y-01", "ff-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"] {
            assert_eq!(parse_traceparent(wrong), None, "{wrong}");
        }
        assert_eq!(parse_traceparent(&format!("00-{zero}-b7ad6b7169203331-01")), None);
    }
}
