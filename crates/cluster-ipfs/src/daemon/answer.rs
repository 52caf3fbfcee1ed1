//! Answers of the daemon, read as a whole, in pieces, or line by line. Errors that the daemon reports after an answer
//! are returned too.

use super::figures::Followed;
use bytes::{Buf, Bytes, BytesMut};
use cluster_component::errors::ConnectorError;
use cluster_component::refusal::DaemonRefusal;
use http::{HeaderMap, Response};
use http_body_util::{BodyExt, Limited};
use serde::de::DeserializeOwned;

/// The size limit in bytes for an answer that is read as a whole. Most are blocks, which have up to 2 MiB, or more if
/// the operator allows it.
const WHOLE_MAX: usize = 64 << 20;

/// The size limit of a line, in bytes.
const LINE_MAX: usize = 1 << 20;

/// Reads a whole answer. Fails also if the daemon reports an error after the answer.
pub(super) async fn read_whole(response: Response<Followed>, shown: &str) -> Result<Bytes, ConnectorError> {
    let broken = |e: &dyn std::fmt::Display| ConnectorError::Unavailable(format!("{shown}: response broke off: {e}"));
    let collected = Limited::new(response.into_body(), WHOLE_MAX).collect().await.map_err(|e| broken(&e))?;
    match collected.trailers().and_then(late_error) {
        Some(error) => Err(ConnectorError::Daemon(DaemonRefusal::of_trailer(shown, &error))),
        None => Ok(collected.to_bytes()),
    }
}

/// The error that the daemon reports after an answer, in the trailers.
fn late_error(trailers: &HeaderMap) -> Option<String> {
    let value = trailers.get("x-stream-error")?;
    let text = String::from_utf8_lossy(value.as_bytes()).into_owned();
    (!text.is_empty()).then_some(text)
}

/// An answer that is read piece by piece.
pub(crate) struct Pieces {
    body: Followed,
    shown: String,
}

impl Pieces {
    pub(super) fn new(response: Response<Followed>, shown: String) -> Self {
        Self { body: response.into_body(), shown }
    }

    /// Returns the next bytes; `None` at the end. Fails also if the daemon reports an error after the answer.
    /// *Cancel safety:* nothing is lost if it is dropped.
    pub(crate) async fn next(&mut self) -> Result<Option<Bytes>, ConnectorError> {
        loop {
            match self.body.frame().await {
                None => return Ok(None),
                Some(Err(error)) => {
                    return Err(ConnectorError::Unavailable(format!("{}: response broke off: {error}", self.shown)));
                }
                Some(Ok(frame)) => match frame.into_data() {
                    Ok(data) => return Ok(Some(data)),
                    Err(frame) => {
                        if let Some(error) = frame.trailers_ref().and_then(late_error) {
                            return Err(ConnectorError::Daemon(DaemonRefusal::of_trailer(&self.shown, &error)));
                        }
                    }
                },
            }
        }
    }
}

/// An answer in which each line is a JSON value.
pub(crate) struct Lines {
    pieces: Pieces,
    bytes: BytesMut,
    ended: bool,
}

impl Lines {
    pub(super) fn new(response: Response<Followed>, shown: String) -> Self {
        Self { pieces: Pieces::new(response, shown), bytes: BytesMut::new(), ended: false }
    }

    /// Returns the next value; `None` at the end. *Cancel safety:* nothing is lost if it is dropped.
    pub(crate) async fn next<T: DeserializeOwned>(&mut self) -> Result<Option<T>, ConnectorError> {
        loop {
            if let Some(end) = self.bytes.iter().position(|byte| *byte == b'\n') {
                let line = self.bytes.split_to(end + 1);
                if line.iter().all(u8::is_ascii_whitespace) {
                    continue;
                }
                return self.value(&line).map(Some);
            }
            if self.ended {
                let rest = std::mem::take(&mut self.bytes);
                let empty = rest.iter().all(u8::is_ascii_whitespace);
                return if empty { Ok(None) } else { self.value(&rest).map(Some) };
            }
            self.read().await?;
        }
    }

    fn value<T: DeserializeOwned>(&self, line: &[u8]) -> Result<T, ConnectorError> {
        serde_json::from_slice(line).map_err(|e| {
            let start = String::from_utf8_lossy(&line[..line.len().min(80)]).into_owned();
            ConnectorError::Unavailable(format!("{}: invalid response: {e}: {start:?}", self.pieces.shown))
        })
    }

    async fn read(&mut self) -> Result<(), ConnectorError> {
        if self.bytes.remaining() > LINE_MAX {
            return Err(ConnectorError::Unavailable(format!(
                "{}: a line of the response is too long",
                self.pieces.shown
            )));
        }
        match self.pieces.next().await? {
            None => self.ended = true,
            Some(data) => self.bytes.extend_from_slice(&data),
        }
        Ok(())
    }
}
