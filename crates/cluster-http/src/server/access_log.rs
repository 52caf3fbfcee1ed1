//! The access log: one line for each request, written when its response was sent or has failed.

use super::body::{Aborted, ResponseBody};
use bytes::Bytes;
use cluster_component::metrics::{Held, Metrics};
use cluster_component::spool::Spool;
use cluster_types::access::Actor;
use http::{Method, Request, Response, Version};
use http_body::{Body, Frame, SizeHint};
use std::fs::OpenOptions;
use std::io::Write;
use std::path::Path;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::OnceLock;
use std::task::{Context, Poll};
use std::time::Instant;
use time::OffsetDateTime;
use time::macros::format_description;

/// Where the lines go: to the program's log, or to a file in Apache's Common Log Format, as in the reference.
#[derive(Debug, Clone)]
pub struct AccessLog {
    name: LogName,
    file: Option<Spool>,
}

/// The API whose requests are logged. Its lines in the program's log have its name, so that each API can have its own
/// log level.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LogName {
    /// `restapilog`
    RestApi,
    /// `pinsvcapilog`
    PinSvcApi,
    /// `ipfsproxylog`
    IpfsProxy,
    /// `gatewaylog`
    Gateway,
}

/// Why the file cannot be opened.
#[derive(Debug, thiserror::Error)]
#[error("cannot open the access log {path}: {reason}")]
pub struct AccessLogError {
    path: String,
    reason: String,
}

impl AccessLog {
    /// Writes lines to the program's log, as structured fields.
    #[must_use]
    pub fn to_log(name: LogName) -> Self {
        Self { name, file: None }
    }

    /// Appends lines to a file.
    ///
    /// # Errors
    /// When the file cannot be opened.
    pub fn to_file(name: LogName, path: &Path) -> Result<Self, AccessLogError> {
        let file = OpenOptions::new().create(true).append(true).open(path);
        let mut file = file.map_err(|e| AccessLogError { path: path.display().to_string(), reason: e.to_string() })?;
        let spool = Spool::new(move |lines| {
            if let Err(error) = file.write_all(lines) {
                tracing::error!(%error, "cannot write to the access log");
            }
        });
        Ok(Self { name, file: Some(spool) })
    }

    /// Appends lines to `file`, or writes them to the program's log if `file` is empty. A relative path starts from
    /// `folder`.
    ///
    /// # Errors
    /// When the file cannot be opened.
    pub fn named(name: LogName, folder: &Path, file: &str) -> Result<Self, AccessLogError> {
        if file.is_empty() { Ok(Self::to_log(name)) } else { Self::to_file(name, &folder.join(file)) }
    }

    /// Begins the entry for a request. It is written when the body of the response was sent or has failed.
    pub(crate) fn entry<B>(&self, from: Arc<str>, request: &Request<B>) -> Entry {
        Entry {
            log: self.clone(),
            from,
            method: request.method().clone(),
            target: request.uri().path_and_query().map_or_else(|| "*".to_owned(), |p| p.as_str().to_owned()),
            version: request.version(),
            status: 0,
            bytes: 0,
            begun: Instant::now(),
            counted: None,
            user: LoggedUser::default(),
        }
    }
}

/// Takes the user of a request, for its line. It is in the extensions of the request.
#[derive(Clone, Default)]
pub(crate) struct LoggedUser(Arc<OnceLock<Actor>>);

impl LoggedUser {
    pub(crate) fn set(&self, actor: Actor) {
        self.0.get_or_init(|| actor);
    }

    fn name(&self) -> Option<&str> {
        Some(&self.0.get()?.user)
    }

    fn token(&self) -> Option<&str> {
        Some(self.0.get()?.token.as_str()).filter(|token| !token.is_empty())
    }
}

/// A request that is being answered.
pub(crate) struct Entry {
    log: AccessLog,
    from: Arc<str>,
    method: Method,
    target: String,
    version: Version,
    status: u16,
    bytes: u64,
    begun: Instant,
    counted: Option<Counted>,
    pub(super) user: LoggedUser,
}

/// Where a request is counted, and its place among the requests in flight.
struct Counted {
    metrics: Arc<Metrics>,
    _in_flight: Held,
}

impl Entry {
    /// Counts the request as in flight until its response has been sent, and then counts the size of the response.
    pub(crate) fn counted(mut self, metrics: &Arc<Metrics>) -> Self {
        let in_flight = Held::one(&metrics.requests_in_flight);
        self.counted = Some(Counted { metrics: Arc::clone(metrics), _in_flight: in_flight });
        self
    }

    /// Watches the body of the response until its end.
    pub(crate) fn follow(mut self, response: Response<ResponseBody>) -> Response<ResponseBody> {
        self.status = response.status().as_u16();
        response.map(|body| http_body_util::BodyExt::boxed_unsync(Logged { body, entry: self }))
    }
}

/// Writes a line to the program's log. This is a macro because the name must be a constant.
macro_rules! log_line {
    ($name:literal, $entry:expr) => {
        tracing::info!(
            target: $name,
            remote = %$entry.from,
            user = $entry.user.name(),
            token = $entry.user.token(),
            method = %$entry.method,
            uri = %$entry.target,
            status = $entry.status,
            bytes = $entry.bytes,
            micros = u64::try_from($entry.begun.elapsed().as_micros()).unwrap_or(u64::MAX),
            "request"
        )
    };
}

impl Drop for Entry {
    fn drop(&mut self) {
        if let Some(counted) = &self.counted {
            counted.metrics.response_bytes.observe(self.bytes as f64);
        }
        match &self.log.file {
            None => match self.log.name {
                LogName::RestApi => log_line!("restapilog", self),
                LogName::PinSvcApi => log_line!("pinsvcapilog", self),
                LogName::IpfsProxy => log_line!("ipfsproxylog", self),
                LogName::Gateway => log_line!("gatewaylog", self),
            },
            Some(file) => file.add(common_log_line(self, OffsetDateTime::now_utc()).as_bytes()),
        }
    }
}

/// A line such as `host token user [22/Nov/2026:08:58:55 +0000] "GET /id HTTP/1.1" 401 56`. The time is in UTC.
fn common_log_line(entry: &Entry, now: OffsetDateTime) -> String {
    let format = format_description!("[day]/[month repr:short]/[year]:[hour]:[minute]:[second] +0000");
    let when = now.format(format).unwrap_or_default();
    let target = entry.target.replace('\\', "\\\\").replace('"', "\\\"");
    let Entry { from, method, version, status, bytes, .. } = entry;
    const ESCAPED: &percent_encoding::AsciiSet = &percent_encoding::CONTROLS.add(b' ').add(b'"').add(b'%').add(b'[');
    let [token, user] = [entry.user.token(), entry.user.name()]
        .map(|text| percent_encoding::utf8_percent_encode(text.unwrap_or("-"), ESCAPED));
    format!("{from} {token} {user} [{when}] \"{method} {target} {version:?}\" {status} {bytes}\n")
}

struct Logged {
    body: ResponseBody,
    entry: Entry,
}

impl Body for Logged {
    type Data = Bytes;
    type Error = Aborted;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Aborted>>> {
        let frame = Pin::new(&mut self.body).poll_frame(cx);
        if let Poll::Ready(Some(Ok(frame))) = &frame {
            self.entry.bytes += frame.data_ref().map_or(0, |data| data.len() as u64);
        }
        frame
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use super::super::body::buffered;
    use super::*;
    use http_body_util::BodyExt;
    use parking_lot::Mutex;
    use time::PrimitiveDateTime;
    use tracing::{Event, Subscriber};
    use tracing_subscriber::layer::{Context as Within, Layer, SubscriberExt};

    /// Records the targets of events.
    #[derive(Clone, Default)]
    struct Targets(Arc<Mutex<Vec<&'static str>>>);

    impl<S: Subscriber> Layer<S> for Targets {
        fn on_event(&self, event: &Event<'_>, _: Within<'_, S>) {
            self.0.lock().push(event.metadata().target());
        }
    }

    /// Otherwise the log levels of the individual APIs would have no effect.
    #[test]
    fn lines_in_the_log_have_the_name_of_their_api() {
        let (heard, request) = (Targets::default(), Request::new(()));

        tracing::subscriber::with_default(tracing_subscriber::registry().with(heard.clone()), || {
            for name in [LogName::RestApi, LogName::PinSvcApi, LogName::IpfsProxy, LogName::Gateway] {
                drop(AccessLog::to_log(name).entry("127.0.0.1".into(), &request));
            }
        });

        let heard = heard.0.lock();
        assert_eq!(*heard, ["restapilog", "pinsvcapilog", "ipfsproxylog", "gatewaylog"]);
    }

    #[tokio::test]
    async fn the_log_file_uses_the_common_log_format() {
        let folder = tempfile::tempdir().expect("temp folder");
        let path = folder.path().join("access.log");
        let log = AccessLog::to_file(LogName::RestApi, &path).expect("opened");
        let request = Request::builder().method("POST").uri("/pins/\"y\"?x=1").body(()).expect("a request");

        let response = log.entry("127.0.0.1".into(), &request).follow(Response::new(buffered("12345")));
        response.into_body().collect().await.expect("sent");

        let line = std::fs::read_to_string(&path).expect("written");
        let (head, rest) = line.split_once('[').expect("a date");
        let (date, tail) = rest.split_once(']').expect("the end of the date");
        assert_eq!((head, tail), ("127.0.0.1 - - ", " \"POST /pins/\\\"y\\\"?x=1 HTTP/1.1\" 200 5\n"));
        let format = format_description!("[day]/[month repr:short]/[year]:[hour]:[minute]:[second] +0000");
        let written = PrimitiveDateTime::parse(date, format).expect("a date").assume_utc();
        assert!((OffsetDateTime::now_utc() - written).whole_seconds() < 60, "{date}");
    }
}
