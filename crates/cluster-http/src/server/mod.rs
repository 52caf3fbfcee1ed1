//! The part that all HTTP servers share: listeners, timeouts, limits on the size of requests, and the access log.

mod access_log;
mod admission;
mod body;
mod connection;
mod holding;
mod listener;
mod patience;
mod recorder;
mod remote;
mod slots;
mod socket;
mod streams;
mod target;
mod tls;
mod watch;

pub(crate) use access_log::LoggedUser;
pub use access_log::{AccessLog, AccessLogError, LogName};
pub use admission::{Admission, LARGE_BYTES, UPLOAD_WAIT};
pub use body::{Aborted, ResponseBody, buffered, empty, lines};
pub use body::{
    BodyError, Ending, LINE_BYTES, RequestBody, STREAM_ERROR, WAITING_BYTES_MAX, ahead_of_client, chunked,
    takes_trailers,
};
pub use connection::Limits;
pub use connection::{AnyHandler, Handler, STALL, serve, serve_tls};
pub(crate) use holding::UPLOAD_DIGEST_HEADER;
pub use holding::is_proxied;
pub use listener::check_address;
pub use listener::{BoundListener, ListenError, Listeners};
pub use recorder::Recorder;
pub use slots::{Busy, Slots};
pub use streams::{PROTOCOL as STREAMS_PROTOCOL, Streams};
pub use tls::{Tls, TlsError};
