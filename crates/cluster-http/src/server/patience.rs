//! Finds out whether the client of a request [has given up](cluster_component::patience).

use super::socket::Io;
use cluster_component::patience::{self, HasGivenUp};
use http::HeaderMap;
use parking_lot::Mutex;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::time::Instant;

/// With this header, a client says that it keeps its connection open while it waits, and for how many milliseconds it does that
/// at most. Nothing can be concluded about other clients: `nc -N` closes its half and waits, and those of the proxy hang up and
/// expect their change.
const TIMEOUT_HEADER: &str = "x-timeout-ms";

/// A client that waits for an answer, at most until this is dropped.
pub(super) struct Waiting {
    io: Weak<Mutex<Io>>,
    since: Instant,
    /// Zero is none.
    timeout: Duration,
}

impl Waiting {
    /// Lets this task work for the client of a request.
    pub(super) fn begin(io: &Weak<Mutex<Io>>, headers: &HeaderMap) -> Option<Arc<Self>> {
        let millis = headers.get(TIMEOUT_HEADER).and_then(|value| value.to_str().ok()?.parse().ok());
        let timeout = millis.map(Duration::from_millis);
        let waiting = timeout.map(|timeout| Arc::new(Self { io: Weak::clone(io), since: Instant::now(), timeout }));
        patience::begin_call(waiting.as_ref().map(Self::watch));
        waiting
    }

    fn watch(self: &Arc<Self>) -> HasGivenUp {
        let weak = Arc::downgrade(self);
        Arc::new(move || weak.upgrade().is_none_or(|waiting| waiting.has_given_up()))
    }

    fn has_given_up(&self) -> bool {
        let is_late = !self.timeout.is_zero() && self.since.elapsed() >= self.timeout;
        is_late || self.io.upgrade().is_none_or(|io| io.lock().has_ended())
    }
}

#[cfg(test)]
mod tests {
    use super::super::{BoundListener, Handler, Limits, RequestBody, ResponseBody, buffered, serve};
    use super::*;
    use cluster_component::tasks::TaskScope;
    use cluster_testkit::tasks::TokioSpawn;
    use http::{Request, Response};
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    /// Answers whether another task finds that the client has given up.
    struct Asking;

    impl Handler for Asking {
        const ANSWERS_HALF_CLOSED: bool = true;

        async fn handle(self: Arc<Self>, _: Arc<str>, _: Request<RequestBody>) -> Response<ResponseBody> {
            let asked = tokio::spawn(patience::carry(async { patience::has_given_up() }));
            Response::new(buffered(asked.await.expect("asked").to_string()))
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_client_has_given_up_after_its_timeout_and_after_its_answer() {
        let (_client, server) = tokio::io::duplex(1);
        let io = Arc::new(Mutex::new(Box::new(server) as Io));
        let headers = HeaderMap::from_iter([(http::HeaderName::from_static(TIMEOUT_HEADER), 10.into())]);
        patience::carry(async {
            drop(Waiting::begin(&Arc::downgrade(&io), &headers));
            assert!(patience::has_given_up());

            let _waiting = Waiting::begin(&Arc::downgrade(&io), &headers);
            assert!(!patience::has_given_up());
            tokio::time::advance(Duration::from_millis(10)).await;
            assert!(patience::has_given_up());

            drop(Waiting::begin(&Arc::downgrade(&io), &HeaderMap::new()));
            assert!(!patience::has_given_up());
        })
        .await;
    }

    #[tokio::test]
    async fn a_closed_connection_counts_only_for_a_client_that_has_sent_the_header() {
        for (header, closes, has_given_up) in [
            ("User-Agent: curl", true, false),
            ("X-Timeout-Ms: 0", true, true),
            ("X-Timeout-Ms: 600000", false, false),
            ("X-Timeout-Ms: 0", false, false),
        ] {
            let listener = BoundListener::bind(&"/ip4/127.0.0.1/tcp/0".parse().expect("address")).await.expect("bound");
            let address = listener.address().to_string().replace("/ip4/", "").replace("/tcp/", ":");
            let mut client = tokio::net::TcpStream::connect(&address).await.expect("connected");
            client.write_all(format!("DELETE / HTTP/1.0\r\n{header}\r\n\r\n").as_bytes()).await.expect("sent");
            if closes {
                client.shutdown().await.expect("half closed");
            }

            let tasks = TaskScope::new(Arc::new(TokioSpawn));
            serve(listener, Limits::default(), Arc::new(Asking), &tasks);

            let mut answer = String::new();
            client.read_to_string(&mut answer).await.expect("read");
            assert!(answer.ends_with(&has_given_up.to_string()), "{header}, {closes}: {answer}");
            tasks.stop().await;
        }
    }
}
