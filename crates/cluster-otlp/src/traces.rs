//! The tracing component: a queue of spans, and the task that sends them.

use crate::collector::{Collector, Outcome};
use crate::config::TracingConfig;
use crate::span;
use async_trait::async_trait;
use cluster_component::component::Component;
use cluster_component::errors::StartError;
use cluster_component::tasks::TaskScope;
use cluster_component::trace::{Recorder, Span, TraceId};
use cluster_types::PeerId;
use opentelemetry::{InstrumentationScope, KeyValue};
use opentelemetry_otlp::{SpanExporter, WithExportConfig, WithHttpConfig};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::trace::SpanExporter as _;
use parking_lot::Mutex;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

/// The most spans that can wait to be sent, about 500 bytes each. When the queue is full, further spans are dropped and
/// counted.
const QUEUE_MAX: usize = 8_192;

/// The most spans in one request.
const BATCH_MAX: usize = 512;

/// How long spans wait, so that more can be sent in the same request.
const GATHER: Duration = Duration::from_secs(1);

/// How long sending one batch can take. After that it is dropped, and the next one is sent.
const BATCH_FOR: Duration = Duration::from_secs(10);

/// How long the last batches can take when the peer stops.
const GRACE: Duration = Duration::from_secs(2);

/// The peer that the traces come from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Origin {
    /// Its ID.
    pub peer: PeerId,
    /// Its name.
    pub peername: String,
}

/// Collects spans, and sends them to a collector once it is started.
pub struct Traces {
    /// A trace is kept if 63 bits of its ID, taken as a number, are below this bound. At 2^63 all traces are kept.
    bound: u64,
    queue: mpsc::Sender<Span>,
    lost: Arc<Lost>,
    /// The task that sends, until `start` takes it.
    sender: Mutex<Option<Sender>>,
}

impl fmt::Debug for Traces {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Traces").field("dropped", &self.dropped()).finish_non_exhaustive()
    }
}

/// Spans that the collector does not have.
#[derive(Default)]
struct Lost {
    dropped: AtomicU64,
    rejected: AtomicU64,
}

/// The state of the task that sends the spans.
struct Sender {
    url: String,
    spans: mpsc::Receiver<Span>,
    /// The next batch, which is being gathered.
    waiting: Vec<Span>,
    exporter: SpanExporter,
    collector: Collector,
    scope: InstrumentationScope,
    /// Whether the last batch could not be sent. This was logged then.
    failing: bool,
    lost: Arc<Lost>,
}

impl Traces {
    /// Creates the component. Nothing is sent before it is started.
    ///
    /// # Errors
    /// When the collector's address cannot be used.
    pub fn new(config: &TracingConfig, origin: &Origin) -> Result<Self, StartError> {
        let failed = |reason: String| StartError { component: "tracing", reason };
        let collector = Collector::new();
        let builder = SpanExporter::builder().with_http().with_http_client(collector.clone());
        let builder = builder.with_endpoint(config.url()).with_timeout(BATCH_FOR);
        let mut exporter = builder.build().map_err(|error| failed(error.to_string()))?;
        exporter.set_resource(&resource(config, origin));
        let scope = InstrumentationScope::builder("ipfs-cluster").with_version(env!("CARGO_PKG_VERSION")).build();
        let (queue, spans) = mpsc::channel(QUEUE_MAX);
        let (url, waiting, lost) = (config.url(), Vec::new(), Arc::default());
        let sender =
            Sender { url, spans, waiting, exporter, collector, scope, failing: false, lost: Arc::clone(&lost) };
        let bound = bound(config.sampling_prob);
        Ok(Self { bound, queue, lost, sender: Mutex::new(Some(sender)) })
    }

    /// How many spans the collector has rejected: with an error, or as a partial success.
    #[must_use]
    pub fn rejected(&self) -> u64 {
        self.lost.rejected.load(Ordering::Relaxed)
    }

    /// How many spans were dropped, because the queue was full or the collector could not be reached.
    #[must_use]
    pub fn dropped(&self) -> u64 {
        self.lost.dropped.load(Ordering::Relaxed)
    }
}

/// Converts a probability to a bound for trace IDs. As OpenTelemetry's sampler by trace ID, so that other programs with
/// this sampler keep the same traces.
fn bound(part: f64) -> u64 {
    const ALL: u64 = 1 << 63;
    #[allow(clippy::cast_precision_loss, clippy::cast_possible_truncation, clippy::cast_sign_loss)]
    // The bound need not be exact, and a cast from a float saturates.
    let bound = (part.max(0.0) * ALL as f64) as u64;
    if part >= 1.0 { ALL } else { bound }
}

/// The attributes of the reference: `service.name`, which includes the peer's name, and `cluster_id`. The others are
/// ours.
fn resource(config: &TracingConfig, origin: &Origin) -> Resource {
    let peer = origin.peer.to_string();
    Resource::builder_empty()
        .with_attributes([
            KeyValue::new("service.name", format!("{}-{}", config.service_name, origin.peername)),
            KeyValue::new("service.instance.id", peer.clone()),
            KeyValue::new("service.version", env!("CARGO_PKG_VERSION")),
            KeyValue::new("cluster_id", peer),
        ])
        .build()
}

impl Recorder for Traces {
    fn wants(&self, trace: &TraceId) -> bool {
        let mut low = [0; 8];
        low.copy_from_slice(&trace.0[8..]);
        u64::from_be_bytes(low) >> 1 < self.bound
    }

    fn record(&self, span: Span) {
        if self.wants(&span.trace) && self.queue.try_send(span).is_err() {
            self.lost.dropped.fetch_add(1, Ordering::Relaxed);
        }
    }
}

#[async_trait]
impl Component for Traces {
    async fn start(self: Arc<Self>, tasks: &TaskScope) -> Result<(), StartError> {
        let Some(sender) = self.sender.lock().take() else {
            return Err(StartError { component: "tracing", reason: "already started".into() });
        };
        tracing::info!(target: "observations", "tracing enabled: spans are sent to {}", sender.url);
        tasks.spawn("traces", sender.run(tasks.stopping()));
        Ok(())
    }

    async fn shutdown(&self) {
        // The task sends the remaining spans when its scope ends. A task that was never started is dropped here.
        drop(self.sender.lock().take());
    }
}

impl Sender {
    async fn run(mut self, stopping: CancellationToken) {
        while stopping.run_until_cancelled(self.gather()).await == Some(true) {
            let sending = self.send();
            tokio::pin!(sending);
            // Order: a batch that was sent counts, even if the peer stops at the same time. If it is not sent yet, it
            // may delay the stop by [`GRACE`] only.
            tokio::select! {
                biased;
                () = &mut sending => {}
                () = stopping.cancelled() => drop(tokio::time::timeout(GRACE, sending).await),
            }
        }
        let rest = async {
            while self.fill() {
                self.send().await;
            }
        };
        drop(tokio::time::timeout(GRACE, rest).await); // What is not sent by then is lost.
    }

    /// Waits for spans, and then a little longer for more. Returns whether there are any. *Cancel safety:* spans that
    /// were received are kept.
    async fn gather(&mut self) -> bool {
        if self.waiting.is_empty() && self.spans.recv_many(&mut self.waiting, BATCH_MAX).await == 0 {
            return false;
        }
        if self.waiting.len() < BATCH_MAX {
            tokio::time::sleep(GATHER).await;
        }
        self.fill()
    }

    /// Fills the batch with spans from the queue, without waiting. Returns whether it has any.
    fn fill(&mut self) -> bool {
        while self.waiting.len() < BATCH_MAX
            && let Ok(span) = self.spans.try_recv()
        {
            self.waiting.push(span);
        }
        !self.waiting.is_empty()
    }

    /// Sends the batch. If this fails again and again, only the first failure is logged, until a batch is sent again.
    async fn send(&mut self) {
        let waiting = std::mem::take(&mut self.waiting);
        let batch: Vec<_> = waiting.into_iter().map(|span| span::data(span, &self.scope)).collect();
        let count = batch.len() as u64;
        // Its retries wait with tokio's timers: see its features in the root manifest.
        let error = self.exporter.export(batch).await.err();
        let Outcome { reason, rejected } = self.collector.take_outcome();
        let rejected = rejected.min(count);
        let lost = if error.is_some() { count } else { rejected };
        self.lost.rejected.fetch_add(rejected, Ordering::Relaxed);
        self.lost.dropped.fetch_add(lost - rejected, Ordering::Relaxed);
        match (std::mem::replace(&mut self.failing, lost > 0), self.failing) {
            (true, false) => tracing::info!(target: "observations", url = %self.url, "the collector has recovered"),
            (false, true) => {
                let reason = error.filter(|_| reason.is_empty()).map_or(reason, |error| error.to_string());
                tracing::warn!(target: "observations", url = %self.url, reason, spans = lost,
                    "traces cannot be sent and are dropped; this is logged once. Check the collector, and \
                     observations.tracing.otlp_endpoint");
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cluster_component::trace::{SpanId, SpanKind};
    use cluster_testkit::{TokioSpawn, eventually};
    use cluster_types::Timestamp;
    use opentelemetry_proto::tonic::collector::trace::v1::{
        ExportTracePartialSuccess, ExportTraceServiceRequest, ExportTraceServiceResponse,
    };
    use prost::Message;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::{TcpListener, TcpStream};

    /// A trace ID for this number. Such IDs are spread evenly, as digests are.
    fn trace(number: u64) -> TraceId {
        let mut id = [0; 16];
        id[8..].copy_from_slice(&number.wrapping_mul(0x9e37_79b9_7f4a_7c15).to_be_bytes());
        TraceId(id)
    }

    fn span(number: u64) -> Span {
        Span {
            trace: trace(number),
            id: SpanId(number.to_be_bytes()),
            parent: None,
            name: format!("span {number}"),
            kind: SpanKind::Internal,
            begun: Timestamp::from_unix(1, 2),
            ended: Timestamp::from_unix(3, 4),
            attributes: Vec::new(),
            link: None,
            error: None,
        }
    }

    fn traces(endpoint: &str, part: f64) -> Arc<Traces> {
        let config =
            TracingConfig { sampling_prob: part, otlp_endpoint: endpoint.to_owned(), ..TracingConfig::default() };
        let origin = Origin { peer: PeerId::random(), peername: "me".into() };
        Arc::new(Traces::new(&config, &origin).expect("traces"))
    }

    /// The body of one request.
    async fn body(stream: &mut TcpStream) -> Vec<u8> {
        let mut read = Vec::new();
        loop {
            let end = read.windows(4).position(|part| part == b"\r\n\r\n");
            if let Some(end) = end {
                let head = String::from_utf8_lossy(&read[..end]).to_lowercase();
                let length = head.lines().find_map(|line| line.strip_prefix("content-length: ").map(str::to_owned));
                let length: usize = length.expect("a length").parse().expect("a number");
                if read.len() >= end + 4 + length {
                    return read.split_off(end + 4);
                }
            }
            assert!(stream.read_buf(&mut read).await.expect("read") > 0, "the request ends early");
        }
    }

    #[tokio::test]
    async fn every_peer_samples_the_same_traces() {
        let (one, two) = (traces("http://127.0.0.1:1", 0.3), traces("http://127.0.0.1:2", 0.3));
        let kept = (0..10_000).filter(|number| one.wants(&trace(*number))).count();

        assert!((2_800..3_200).contains(&kept), "{kept}");
        assert!((0..10_000).all(|number| one.wants(&trace(number)) == two.wants(&trace(number))));
        assert!((0..10_000).all(|number| traces_of(1.0).wants(&trace(number))));
        assert!((0..10_000).all(|number| !traces_of(0.0).wants(&trace(number))));
    }

    fn traces_of(part: f64) -> Arc<Traces> {
        thread_local! {
            static ALL: Arc<Traces> = traces("http://127.0.0.1:1", 1.0);
            static NONE: Arc<Traces> = traces("http://127.0.0.1:1", 0.0);
        }
        if part > 0.5 { ALL.with(Arc::clone) } else { NONE.with(Arc::clone) }
    }

    #[tokio::test]
    async fn spans_that_overflow_the_queue_are_counted_and_dropped() {
        let traces = traces("http://127.0.0.1:1", 1.0);
        (0..QUEUE_MAX as u64 + 7).for_each(|number| traces.record(span(number)));
        assert_eq!(traces.dropped(), 7);
    }

    /// The collector refuses the first request. Later spans are sent all the same, the last of them when the peer
    /// stops.
    #[tokio::test]
    async fn sending_continues_after_a_rejection_and_shutdown_flushes_the_queue() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let traces = traces(&format!("http://{}", listener.local_addr().expect("an address")), 1.0);
        let tasks = TaskScope::new(Arc::new(TokioSpawn));
        Arc::clone(&traces).start(&tasks).await.expect("started");

        traces.record(span(1));
        let (mut stream, _) = listener.accept().await.expect("asked");
        body(&mut stream).await;
        stream.write_all(b"HTTP/1.1 400 Bad Request\r\ncontent-length: 0\r\n\r\n").await.expect("refused");
        traces.record(span(2));
        let stopped = tokio::spawn(async move { tasks.stop().await });
        let sent = body(&mut stream).await;
        stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n").await.expect("taken");

        stopped.await.expect("stopped");
        let request = ExportTraceServiceRequest::decode(&*sent).expect("protobuf");
        let spans = &request.resource_spans[0].scope_spans[0].spans;
        let told: Vec<_> = spans.iter().map(|span| (span.name.as_str(), span.start_time_unix_nano)).collect();
        assert_eq!(told, [("span 2", 1_000_000_002)]);
    }

    /// The collector accepts the connection and never answers.
    #[tokio::test(start_paused = true)]
    async fn a_silent_collector_does_not_block_shutdown() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let traces = traces(&format!("http://{}", listener.local_addr().expect("an address")), 1.0);
        let tasks = TaskScope::new(Arc::new(TokioSpawn));
        Arc::clone(&traces).start(&tasks).await.expect("started");
        traces.record(span(1));
        let begun = tokio::time::Instant::now();

        tasks.stop().await;

        assert!(begun.elapsed() <= 2 * GRACE, "{:?}", begun.elapsed());
    }

    /// Starts to send three spans. Returns the connection, after the collector has read their request.
    async fn asked() -> (Arc<Traces>, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let traces = traces(&format!("http://{}", listener.local_addr().expect("an address")), 1.0);
        Arc::clone(&traces).start(&TaskScope::new(Arc::new(TokioSpawn))).await.expect("started");
        (1..=3).for_each(|number| traces.record(span(number)));
        let (mut stream, _) = listener.accept().await.expect("asked");
        body(&mut stream).await;
        (traces, stream)
    }

    #[tokio::test]
    async fn other_tasks_run_while_the_exporter_waits_for_a_retry() {
        let (_traces, mut stream) = asked().await;
        stream.write_all(b"HTTP/1.1 503 Busy\r\nretry-after: 3\r\ncontent-length: 0\r\n\r\n").await.expect("refused");

        // This runtime has one thread. If the exporter held it, no timeout could end in between.
        let mut turns = 0;
        while tokio::time::timeout(Duration::from_millis(50), stream.peek(&mut [0])).await.is_err() {
            turns += 1;
        }

        assert!(turns > 5, "{turns}");
    }

    #[tokio::test]
    async fn spans_that_a_partial_success_rejects_are_counted() {
        let (traces, mut stream) = asked().await;
        let partial_success = Some(ExportTracePartialSuccess { rejected_spans: 2, error_message: "too old".into() });
        let answer = ExportTraceServiceResponse { partial_success }.encode_to_vec();
        let head = format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n", answer.len());

        stream.write_all(&[head.as_bytes(), &answer].concat()).await.expect("answered");

        eventually("they are counted", || (traces.rejected(), traces.dropped()) == (2, 0)).await;
    }

    #[tokio::test]
    async fn spans_for_a_collector_that_is_down_are_counted() {
        let (traces, stream) = asked().await;

        drop(stream);

        eventually("they are counted", || (traces.rejected(), traces.dropped()) == (0, 3)).await;
    }
}
