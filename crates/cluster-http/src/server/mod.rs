//! The part that all HTTP servers share: listeners, timeouts, limits on the size of requests, and the access log.

mod access_log;
mod body;
mod connection;
mod holding;
mod journal;
mod listener;
mod streams;
mod target;
mod tls;
mod watch;

pub use access_log::{AccessLog, AccessLogError, LogName};
pub use body::{Aborted, ResponseBody, buffered, empty, lines};
pub(crate) use body::{
    BodyError, Ending, LINE_BYTES, RequestBody, STREAM_ERROR, WAITING_BYTES_MAX, ahead_of_client, chunked,
    takes_trailers,
};
pub use connection::Limits;
pub(crate) use connection::{Handler, STALL, serve, serve_tls};
pub(crate) use holding::{UPLOAD_DIGEST_HEADER, is_proxied};
pub(crate) use journal::Journal;
pub(crate) use listener::check_address;
pub use listener::{BoundListener, ListenError, Listeners};
pub use streams::{PROTOCOL as STREAMS_PROTOCOL, Streams};
pub use tls::{Tls, TlsError};
