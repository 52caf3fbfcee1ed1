//! The options of a request that the proxy answers itself, and its responses in Kubo's form.

use super::forward::with_error_line;
use super::options::{self, CidFormat};
use super::wording::Wording;
use super::{commands, permissions};
use bytes::Bytes;
use cluster_component::rpc::RpcError;
use cluster_http::query::{self, DryRun};
use cluster_http::server::{self, Ending, ResponseBody, buffered, chunked};
use cluster_types::GoDuration;
use futures::{Stream, StreamExt, stream};
use http::request::Parts as Head;
use http::{HeaderMap, Response, StatusCode};
use serde::Serialize;
use tokio::time::{Instant, timeout_at};

/// The error after a client's `timeout`, as in Kubo.
pub(super) const LATE: &str = "context deadline exceeded";

/// The response to a request.
pub(super) type Answer = Response<ResponseBody>;

/// A request that is answered here, without its body.
pub(super) struct ProxyRequest {
    pub(super) parts: Head,
    /// Decoded pairs of the query, in order, with long names and with booleans as `true` or `false`.
    pub(super) query: query::Pairs,
    /// How the response writes CIDs.
    pub(super) cids: CidFormat,
    /// The argument in the path, after the command.
    pub(super) in_path: Option<String>,
    /// The headers that every response to this request has.
    pub(super) headers: HeaderMap,
    /// Whose texts its errors have.
    pub(super) wording: Wording,
    /// The client's option `timeout`, and when it ends.
    pub(super) timeout: Option<GoDuration>,
    pub(super) deadline: Option<Instant>,
}

impl ProxyRequest {
    /// Reads the options of a command. The error is the response to invalid ones.
    pub(super) fn new(
        command: &str,
        parts: Head,
        pairs: &query::Pairs,
        headers: HeaderMap,
        wording: Wording,
    ) -> Result<Self, Box<Answer>> {
        let mut request = Self {
            parts,
            query: Vec::new(),
            cids: CidFormat::default(),
            in_path: None,
            headers,
            wording,
            timeout: None,
            deadline: None,
        };
        // Kubo would ignore the option, and make the change.
        let is_dry_run = DryRun::of(request.parts.uri.query().unwrap_or("")) != DryRun::Off;
        if is_dry_run && commands::options(command).is_some() && !permissions::only_reads(command) {
            let text = format!("{command} has no dry run, and nothing was changed: remove the option dry-run");
            return Err(request.error(StatusCode::BAD_REQUEST, text).into());
        }
        query::refuse_owner(pairs).map_err(|text| request.error(StatusCode::BAD_REQUEST, text))?;
        let read = options::normalized(command, pairs).map_err(|invalid| match command {
            // As in the reference.
            "add" => {
                let text = format!("error parsing options:parameter {} invalid", invalid.name);
                request.error(StatusCode::INTERNAL_SERVER_ERROR, text)
            }
            _ => request.error(StatusCode::BAD_REQUEST, invalid.to_string()),
        });
        request.query = read?;
        let cids = CidFormat::of(command, &request.query);
        request.cids = cids.map_err(|text| request.error(StatusCode::BAD_REQUEST, text))?;
        Ok(request)
    }

    /// The values of `arg`. If there is an argument in the path, it comes first.
    pub(super) fn arguments(&self) -> Vec<String> {
        let listed = self.query.iter().filter(|(key, _)| key == "arg").map(|(_, value)| value.clone());
        self.in_path.iter().cloned().chain(listed).collect()
    }

    pub(super) fn value(&self, key: &str) -> &str {
        query::first(&self.query, key)
    }

    /// Reads a boolean that is listed as one in `commands.rs`.
    pub(super) fn flag(&self, key: &str, default: bool) -> bool {
        match self.value(key) {
            "" => default,
            value => value == "true",
        }
    }

    /// Reads a boolean that `commands.rs` lists among the values. An invalid value counts as off, as in the reference.
    pub(super) fn is_on(&self, key: &str) -> bool {
        self.query.iter().find(|(name, _)| name == key).is_some_and(|(_, value)| options::boolean(value) == Some(true))
    }

    /// Whether nothing must be fetched. `local` is Kubo's older name of the option; in `add`, it is another one.
    pub(super) fn is_offline(&self) -> bool {
        ["offline", "local", "L"].into_iter().any(|key| self.is_on(key))
    }

    /// Ends the items of a response with an error when the client's `timeout` is over.
    pub(super) fn until_timeout<T: Send + 'static, E: Send + 'static>(
        &self,
        items: impl Stream<Item = Result<T, E>> + Send + 'static,
        error: fn(&'static str) -> E,
    ) -> stream::BoxStream<'static, Result<T, E>> {
        let Some(deadline) = self.deadline else { return items.boxed() };
        let next = move |mut items: stream::BoxStream<'static, Result<T, E>>| async move {
            let item = timeout_at(deadline, items.next()).await.map_err(|_| error(LATE))?;
            Ok(item.transpose()?.map(|item| (item, items)))
        };
        stream::try_unfold(items.boxed(), next).boxed()
    }

    /// Whether `dag import` pins the roots.
    pub(super) fn pins_roots(&self) -> bool {
        self.flag("pin-roots", !self.flag("local-only", false))
    }

    pub(super) fn takes_trailers(&self) -> bool {
        server::takes_trailers(&self.parts.headers)
    }

    /// The body of a list of JSON lines. An error is in a trailer, or else in the last line.
    pub(super) fn lines(&self, chunks: impl Stream<Item = Result<Bytes, String>> + Send + 'static) -> ResponseBody {
        let chunks = self.until_timeout(chunks, String::from);
        if self.takes_trailers() { chunked(chunks, self.ending()) } else { with_error_line(chunks, error_line) }
    }

    /// How the response to a command that stores content ends. Without trailers, the connection is cut after the line
    /// with an error: JavaScript clients skip that line, and would report content as pinned that is not.
    pub(super) fn ending(&self) -> Ending {
        Ending { takes_trailers: self.takes_trailers(), empty_trailer: false, last_line: Some(error_line) }
    }

    /// A response with this status and this body.
    pub(super) fn answer(&self, status: StatusCode, body: ResponseBody) -> Answer {
        let mut response = Response::new(body);
        *response.status_mut() = status;
        response.headers_mut().extend(self.headers.clone());
        response
    }

    /// A response with this value as JSON.
    pub(super) fn object<T: Serialize>(&self, value: &T) -> Answer {
        self.answer(StatusCode::OK, buffered(cluster_types::json::to_go_json(value)))
    }

    /// As [`object`](Self::object), for a value of any size: it does not stay in memory while the client reads.
    pub(super) fn large_object<T: Serialize>(&self, value: &T) -> Answer {
        let mut spool = cluster_http::spool::Spool::default();
        match cluster_types::json::to_go_json(value).chunks(1 << 20).try_for_each(|piece| spool.push(piece)) {
            Ok(()) => self.answer(StatusCode::OK, spool.into_body()),
            Err(error) => self.error(StatusCode::INTERNAL_SERVER_ERROR, error),
        }
    }

    /// An error in Kubo's form.
    pub(super) fn error(&self, status: StatusCode, message: impl Into<String>) -> Answer {
        self.answer(status, buffered(error_object(message.into())))
    }

    /// The response for a failed call: 500 with the error's message, as in the reference.
    pub(super) fn failure(&self, failed: &RpcError) -> Answer {
        self.error(StatusCode::INTERNAL_SERVER_ERROR, failed.message.clone())
    }
}

/// Writes an error in Kubo's form.
fn error_object(message: String) -> Vec<u8> {
    #[derive(Serialize)]
    struct Failure {
        #[serde(rename = "Message")]
        message: String,
        #[serde(rename = "Code")]
        code: u32,
        #[serde(rename = "Type")]
        kind: &'static str,
    }
    cluster_types::json::to_go_json(&Failure { message, code: 0, kind: "error" })
}

/// Writes an error as the last of several JSON lines. It is for clients that do not accept trailers.
pub(super) fn error_line(message: &str) -> Vec<u8> {
    let mut line = error_object(message.to_owned());
    line.push(b'\n');
    line
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_that_can_change_something_refuses_a_dry_run() {
        let refusal = |command: &str, query: &str| {
            let (head, ()) = http::Request::post(format!("/api/v0/{command}?{query}")).body(()).unwrap().into_parts();
            let read = ProxyRequest::new(command, head, &query::parse(query), HeaderMap::new(), Wording::Kubo);
            read.err().map(|answer| answer.status())
        };
        let admins = ["repo/gc", "block/rm", "key/rm"];
        for command in permissions::permissions().map(|(command, _)| command).chain(admins) {
            let expected = (!permissions::only_reads(command)).then_some(StatusCode::BAD_REQUEST);
            assert_eq!(
                ["dry-run", "dry-run=1", "dry-run=%zz"].map(|query| refusal(command, query)),
                [expected; 3],
                "{command}"
            );
            assert_eq!(refusal(command, "dry-run=false"), None, "{command}");
        }
        assert_eq!(["pin/rm", "pin/ls"].map(permissions::only_reads), [false, true]);
    }
}
