//! The slots that a request needs for its body and its response. They bound the memory of the process, so all routes
//! of all ports share them. `docs/reference/limits.md` has the numbers too.

use super::body::{ResponseBody, buffered};
use super::remote::Remote;
use super::slots::{Busy, Slot, Slots};
use cluster_component::memory::scaled;
use futures::FutureExt;
use futures::future::BoxFuture;
use http::header::{CONTENT_LENGTH, CONTENT_TYPE, RETRY_AFTER};
use http::{HeaderValue, Response, StatusCode};
use http_body::Body;
use parking_lot::Mutex;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

/// A body above this size is large.
pub const LARGE_BYTES: usize = 256 << 10;

/// How long a body waits for a slot. This is less than the minute after which many clients and proxies give up.
pub const UPLOAD_WAIT: Duration = Duration::from_secs(30);

/// How long anything else waits: long enough to recognize a slow holder.
const WAIT: Duration = Duration::from_secs(10);

/// Each takes up to 0.5 MiB. There are no more than the adder has turns, whose queue is not fair.
static BODIES: LazyLock<Slots> = LazyLock::new(|| Slots::new("uploads", scaled(64).min(1_000), UPLOAD_WAIT));

/// Each takes about 16 MiB.
static LARGE_BODIES: LazyLock<Slots> = LazyLock::new(|| Slots::new("large uploads", scaled(8), UPLOAD_WAIT));

/// Each reads about 2 MiB ahead. One that waits has its first piece in memory.
static RESPONSES: LazyLock<Slots> =
    LazyLock::new(|| Slots::new("long responses", scaled(32), WAIT).with_queue(scaled(64)));

/// The slots of a listener. A connection takes about 30 KiB; the peer itself needs much of the first 512 MiB.
pub(super) fn connections(most: usize) -> Slots {
    Slots::new("connections", most.min(scaled(2_048) - 1_536), WAIT)
}

/// The slots of one request. They are freed when its response has ended and all clones are dropped.
#[derive(Debug, Clone)]
pub struct Admission(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    remote: Remote,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    held: Vec<Slot>,
    /// Held only while the body is read: some requests then wait for hours, without needing memory.
    reading: Option<Slot>,
    has_read: bool,
    is_large: bool,
    is_refused: bool,
}

impl Admission {
    pub(super) fn new(remote: Remote) -> Self {
        Self(Arc::new(Inner { remote, state: Mutex::default() }))
    }

    /// Takes one of these slots, which also covers the response.
    ///
    /// # Errors
    /// When none became free. An error response then gets the status 503 and `Retry-After`.
    pub async fn hold(&self, slots: &Slots) -> Result<(), Busy> {
        let slot = self.take(slots).await?;
        self.0.state.lock().held.push(slot);
        Ok(())
    }

    /// Takes the slot for reading the body. Otherwise the first read does this.
    ///
    /// # Errors
    /// As [`hold`](Self::hold).
    pub async fn begin_body(&self) -> Result<(), Busy> {
        let slot = self.take(&BODIES).await?;
        let mut state = self.0.state.lock();
        (state.reading, state.has_read) = (Some(slot), true);
        Ok(())
    }

    pub(super) fn end_body(&self) {
        self.0.state.lock().reading = None;
    }

    pub(super) fn remote(&self) -> &Remote {
        &self.0.remote
    }

    /// What a body must wait for before more of it is read, if anything.
    pub(super) fn before_read(&self, read_bytes: u64) -> Option<BoxFuture<'static, Result<(), Busy>>> {
        let (state, this) = (self.0.state.lock(), self.clone());
        if !state.has_read {
            return Some(async move { this.begin_body().await }.boxed());
        }
        (read_bytes > LARGE_BYTES as u64 && !state.is_large).then(|| {
            async move { this.hold(&LARGE_BODIES).await.map(|()| this.0.state.lock().is_large = true) }.boxed()
        })
    }

    /// Returns the response when it can be sent, or a refusal. The outcome of an upload is never replaced.
    pub(super) async fn respond(
        &self,
        mut response: Response<ResponseBody>,
        is_reading: bool,
    ) -> Response<ResponseBody> {
        let announced = || response.headers().get(CONTENT_LENGTH)?.to_str().ok()?.parse().ok();
        let is_long =
            response.body().size_hint().exact().or_else(announced).is_none_or(|bytes| bytes > LARGE_BYTES as u64);
        let needs_slot = is_long && !is_reading && {
            let state = self.0.state.lock();
            state.held.is_empty() && !state.has_read
        };
        if needs_slot && let Err(busy) = self.hold(&RESPONSES).await {
            response = Response::new(buffered(format!("{busy}\n")));
            *response.status_mut() = StatusCode::SERVICE_UNAVAILABLE;
            response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("text/plain"));
        }
        if !response.status().is_success() && self.0.state.lock().is_refused {
            *response.status_mut() = StatusCode::SERVICE_UNAVAILABLE;
            response.headers_mut().insert(RETRY_AFTER, HeaderValue::from_static("30"));
        }
        response
    }

    async fn take(&self, slots: &Slots) -> Result<Slot, Busy> {
        let slot = slots.take(self.remote()).await.inspect_err(|_| self.0.state.lock().is_refused = true)?;
        // The time in the queue does not make the client slow.
        self.remote().set_idle(false);
        Ok(slot)
    }
}
