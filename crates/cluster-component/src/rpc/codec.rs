//! The format of calls, which is that of gorpc: msgpack values one after the other, without lengths before them.
//!
//! Each call has its own stream. The caller sends a [`ServiceId`] and then the request. The callee sends a [`Response`]
//! before each value of the answer. A caller that wants a single value keeps its half of the stream open until it has
//! received it, because ending that half cancels the call. A caller that wants a stream of values ends its half after
//! the request; if the callee then ends the other half, the call has succeeded.

use super::error::{RpcError, RpcErrorKind};
use bytes::{Buf, Bytes, BytesMut};
use cluster_types::msgpack::{Fields, Known, Malformed, Pack, Reader, Unpack, Writer, measure_one};
use futures::io::{AsyncRead, AsyncReadExt};

/// Maximum number of bytes of one value: a block of 2 MiB with some reserve, or a message of raft.
pub(super) const VALUE_MAX: usize = 16 << 20;

/// Maximum number of bytes of the head of a request or an answer.
pub(super) const HEAD_MAX: usize = 64 << 10;

/// Bytes to read at first. Most values are smaller.
const FIRST: usize = 4 << 10;

/// Bytes to read at once for larger values.
const CHUNK: usize = 64 << 10;

/// The method that is called.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct ServiceId {
    pub(super) name: String,
    pub(super) method: String,
}

impl ServiceId {
    /// Splits `Service.Method`.
    pub(super) fn of(name: &str) -> Self {
        let (service, method) = name.split_once('.').unwrap_or((name, ""));
        Self { name: service.to_owned(), method: method.to_owned() }
    }
}

impl Pack for ServiceId {
    fn pack(&self, out: &mut Writer) {
        let mut fields = Fields::default();
        fields.always("Name", |out| self.name.as_str().pack(out));
        fields.always("Method", |out| self.method.as_str().pack(out));
        fields.finish(out);
    }
}

impl Unpack for ServiceId {
    fn unpack(input: &mut Reader<'_>) -> Result<Self, Malformed> {
        let mut id = Self::default();
        input.fields(|key, value| {
            match key {
                b"Name" => id.name = value.text()?,
                b"Method" => id.method = value.text()?,
                _ => return Ok(Known::No),
            }
            Ok(Known::Yes)
        })?;
        Ok(id)
    }
}

/// The head of an answer.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct Response {
    service: ServiceId,
    error: String,
    kind: i64,
}

/// The kinds of errors on the wire.
const SERVER: i64 = 1;
const UNAUTHORIZED: i64 = 3;

impl Response {
    pub(super) fn success(service: ServiceId) -> Self {
        Self { service, ..Self::default() }
    }

    pub(super) fn failure(service: ServiceId, error: &RpcError) -> Self {
        let kind = match error.kind {
            RpcErrorKind::Unauthorized => UNAUTHORIZED,
            RpcErrorKind::NoSuchMethod => SERVER,
            _ => 0,
        };
        // An empty text would mean success.
        let error = if error.message.is_empty() { "failed".to_owned() } else { error.message.clone() };
        Self { service, error, kind }
    }

    pub(super) fn into_result(self) -> Result<(), RpcError> {
        let kind = match self.kind {
            _ if self.error.is_empty() => return Ok(()),
            UNAUTHORIZED => RpcErrorKind::Unauthorized,
            SERVER if self.error.starts_with("rpc: can't find") => RpcErrorKind::NoSuchMethod,
            SERVER => RpcErrorKind::Invalid,
            _ => return Err(RpcError::of_other_peer(self.error)),
        };
        Err(RpcError::new(kind, self.error))
    }
}

impl Pack for Response {
    fn pack(&self, out: &mut Writer) {
        let mut fields = Fields::default();
        fields.always("Service", |out| self.service.pack(out));
        fields.text("Error", &self.error);
        fields.int("ErrType", self.kind);
        fields.finish(out);
    }
}

impl Unpack for Response {
    fn unpack(input: &mut Reader<'_>) -> Result<Self, Malformed> {
        let mut response = Self::default();
        input.fields(|key, value| {
            match key {
                b"Service" => response.service = Unpack::unpack(value)?,
                b"Error" => response.error = value.text()?,
                b"ErrType" => response.kind = value.int()?,
                _ => return Ok(Known::No),
            }
            Ok(Known::Yes)
        })?;
        Ok(response)
    }
}

/// Why the next value could not be read.
#[derive(Debug, thiserror::Error)]
pub(super) enum ReadError {
    #[error("the stream ended in the middle of a value")]
    Cut,
    #[error("a value is larger than {0} bytes")]
    TooLarge(usize),
    #[error(transparent)]
    Malformed(#[from] Malformed),
    #[error("the stream failed: {0}")]
    Broken(#[from] std::io::Error),
}

/// How much of an incomplete value has been examined. No part is examined twice, because that would take minutes for a
/// value with many small parts.
#[derive(Debug)]
pub(super) struct Extent {
    at: usize,
    /// Number of values that are still to come, including those inside others.
    waiting: usize,
}

impl Default for Extent {
    fn default() -> Self {
        Self { at: 0, waiting: 1 }
    }
}

impl Extent {
    /// Returns the length of the first value in `bytes`, or `None` if it is incomplete. `bytes` must begin with the
    /// bytes of the previous call.
    pub(super) fn measure(&mut self, bytes: &[u8]) -> Result<Option<usize>, Malformed> {
        while self.waiting > 0 {
            let Some((length, inside)) = measure_one(&bytes[self.at..])? else { return Ok(None) };
            self.at += length;
            self.waiting = (self.waiting - 1).saturating_add(inside);
        }
        Ok(Some(self.at))
    }
}

/// Reads values from a stream.
#[derive(Debug)]
pub(super) struct Values<R> {
    stream: R,
    buffer: BytesMut,
    extent: Extent,
}

impl<R: AsyncRead + Unpin> Values<R> {
    pub(super) fn new(stream: R) -> Self {
        Self { stream, buffer: BytesMut::new(), extent: Extent::default() }
    }

    /// Returns the next value if it has arrived completely.
    pub(super) fn here(&mut self, max: usize) -> Result<Option<Bytes>, ReadError> {
        match self.extent.measure(&self.buffer)? {
            Some(length) if length > max => Err(ReadError::TooLarge(max)),
            Some(length) => {
                self.extent = Extent::default();
                Ok(Some(self.buffer.split_to(length).freeze()))
            }
            None if self.buffer.len() > max => Err(ReadError::TooLarge(max)),
            None => Ok(None),
        }
    }

    /// Reads the next value. `None` at the end of the stream.
    pub(super) async fn next(&mut self, max: usize) -> Result<Option<Bytes>, ReadError> {
        loop {
            if let Some(value) = self.here(max)? {
                return Ok(Some(value));
            }
            if self.more().await? == 0 {
                return if self.buffer.has_remaining() { Err(ReadError::Cut) } else { Ok(None) };
            }
        }
    }

    /// Whether a part of the next value has arrived.
    pub(super) fn has_more(&self) -> bool {
        self.buffer.has_remaining()
    }

    /// Reads more bytes from the stream. 0 at its end.
    async fn more(&mut self) -> std::io::Result<usize> {
        let length = self.buffer.len();
        self.buffer.resize(length + if length < FIRST { FIRST } else { CHUNK }, 0);
        let read = self.stream.read(&mut self.buffer[length..]).await;
        self.buffer.truncate(length + read.as_ref().copied().unwrap_or(0));
        read
    }

    /// Waits until the other side has ended the stream, or it is broken. Ignores other data.
    pub(super) async fn ended(&mut self) {
        let mut scrap = [0; 1024];
        while matches!(self.stream.read(&mut scrap).await, Ok(read) if read > 0) {}
    }
}
