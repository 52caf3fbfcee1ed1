//! Reads and writes messages on a stream. The length of each message is sent before it.

use crate::Version;
use crate::message::{Malformed, Message};
use bytes::Bytes;
use futures::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use std::io;
use std::time::Duration;

/// The largest message in bytes. As in the reference.
pub const MESSAGE_MAX: usize = 4 << 20;

/// The buffer grows in steps of this size while bytes arrive, so that a peer cannot make us allocate memory by only
/// claiming a large length.
const STEP: usize = 64 << 10;

/// Messages are written in pieces of this size.
const PIECE_BYTES: usize = 16 << 10;

/// The timeout for each piece. There is none for the whole message: many peers may share a slow line, and a message
/// that is cut must be sent again from its beginning.
const PIECE_MAX: Duration = Duration::from_secs(30);

/// Why a message could not be read.
#[derive(Debug, thiserror::Error)]
pub enum FrameError {
    /// The stream failed, or ended in the middle of a message.
    #[error("the bitswap stream failed: {0}")]
    Io(#[from] io::Error),
    /// The message is larger than [`MESSAGE_MAX`].
    #[error("a message of {0} bytes exceeds the limit of {MESSAGE_MAX}")]
    TooLarge(u64),
    /// The message is not valid.
    #[error(transparent)]
    Malformed(#[from] Malformed),
}

/// Reads the next message. Returns `None` if the stream has ended.
///
/// # Errors
/// When the stream fails, or the message is not valid. Nothing more can be read from this stream then.
pub async fn read_message(stream: &mut (impl AsyncRead + Unpin)) -> Result<Option<Message>, FrameError> {
    match read_length(stream).await? {
        Some(length) => read_body(stream, length).await.map(Some),
        None => Ok(None),
    }
}

/// Reads the message that follows this length.
pub(crate) async fn read_body(stream: &mut (impl AsyncRead + Unpin), length: u64) -> Result<Message, FrameError> {
    let length = usize::try_from(length).ok().filter(|l| *l <= MESSAGE_MAX).ok_or(FrameError::TooLarge(length))?;
    let mut bytes = Vec::new();
    while bytes.len() < length {
        let have = bytes.len();
        bytes.resize(length.min(have + STEP), 0);
        stream.read_exact(&mut bytes[have..]).await?;
    }
    Ok(Message::decode(Bytes::from(bytes))?)
}

/// Reads the length of the next message. Returns `None` if the stream has ended.
pub(crate) async fn read_length(stream: &mut (impl AsyncRead + Unpin)) -> Result<Option<u64>, FrameError> {
    let mut bytes = unsigned_varint::encode::u64_buffer();
    for at in 0..bytes.len() {
        if stream.read(&mut bytes[at..=at]).await? == 0 {
            return if at == 0 { Ok(None) } else { Err(io::Error::from(io::ErrorKind::UnexpectedEof).into()) };
        }
        if bytes[at] & 0x80 == 0 {
            let length = unsigned_varint::decode::u64(&bytes[..=at]);
            return Ok(Some(length.map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?.0));
        }
    }
    Err(io::Error::new(io::ErrorKind::InvalidData, "the length prefix has more than ten bytes").into())
}

/// Writes a message, and flushes the stream.
///
/// # Errors
/// When the stream fails, or takes nothing for half a minute.
pub async fn write_message(
    stream: &mut (impl AsyncWrite + Unpin),
    message: &Message,
    version: Version,
) -> io::Result<()> {
    let body = message.encode(version);
    let mut buffer = unsigned_varint::encode::u64_buffer();
    in_time(stream.write_all(unsigned_varint::encode::u64(body.len() as u64, &mut buffer))).await?;
    for piece in body.chunks(PIECE_BYTES) {
        in_time(stream.write_all(piece)).await?;
    }
    in_time(stream.flush()).await
}

async fn in_time(written: impl Future<Output = io::Result<()>>) -> io::Result<()> {
    tokio::time::timeout(PIECE_MAX, written).await?
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::executor::block_on;

    #[tokio::test]
    async fn messages_are_read_in_order_until_the_stream_ends() {
        let message = Message { full: true, ..Message::default() };
        let mut bytes = Vec::new();
        for _ in 0..2 {
            write_message(&mut bytes, &message, Version::V1_2_0).await.expect("written");
        }

        let mut input = bytes.as_slice();
        for _ in 0..2 {
            assert_eq!(read_message(&mut input).await.expect("read"), Some(message.clone()));
        }
        assert_eq!(read_message(&mut input).await.expect("the end"), None);
    }

    #[test]
    fn invalid_lengths_are_refused() {
        for (bytes, told) in [
            (&b"\x81\x80\x80\x02"[..], "a message of 4194305 bytes"),
            (&b"\x05\x0a"[..], "stream failed"),
            (&b"\x80"[..], "stream failed"),
            (&b"\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01"[..], "stream failed"),
        ] {
            let error = block_on(read_message(&mut { bytes })).expect_err("refused").to_string();
            assert!(error.contains(told), "{error}");
        }
    }
}
