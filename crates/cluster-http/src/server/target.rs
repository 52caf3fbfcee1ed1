//! Escapes characters in the first line of a request that hyper refuses there, with no explanation. The
//! reference accepts them, and `curl` sends them unescaped, such as in `?meta-a={"x":1}`.

use bytes::{Buf, BytesMut};
use hyper::rt::{Read, ReadBuf, ReadBufCursor};
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

/// The maximum number of bytes that are read at a time until the first line is complete.
const PIECE: usize = 2048;

/// The characters that hyper refuses in a path or a query, although they are not control characters or blanks.
const REFUSED: [u8; 4] = *b"\"<>`";

/// Reads the requests of a connection.
#[derive(Debug, Default)]
pub(super) struct Target {
    in_first_line: bool,
    /// Bytes that had no room in the caller's buffer.
    left: BytesMut,
}

impl Target {
    /// The next byte is the first one of a request.
    pub(super) fn begin(&mut self) {
        self.in_first_line = true;
    }

    pub(super) fn poll_read<I: Read + Unpin>(
        &mut self,
        io: &mut I,
        cx: &mut Context<'_>,
        mut buf: ReadBufCursor<'_>,
    ) -> Poll<io::Result<()>> {
        if self.left.is_empty() {
            if !self.in_first_line {
                return Pin::new(io).poll_read(cx, buf);
            }
            let mut piece = [0; PIECE];
            let mut read = ReadBuf::new(&mut piece);
            ready!(Pin::new(io).poll_read(cx, read.unfilled()))?;
            self.escape(read.filled());
        }
        let fits = self.left.len().min(buf.remaining());
        buf.put_slice(&self.left[..fits]);
        self.left.advance(fits);
        Poll::Ready(Ok(()))
    }

    fn escape(&mut self, read: &[u8]) {
        let line = memchr::memchr(b'\n', read).map_or(read.len(), |end| end + 1);
        self.in_first_line = line == read.len() && !read.ends_with(b"\n");
        let (mut line, rest) = read.split_at(line);
        while let Some(at) = line.iter().position(|byte| REFUSED.contains(byte)) {
            self.left.extend_from_slice(&line[..at]);
            self.left.extend_from_slice(format!("%{:02X}", line[at]).as_bytes());
            line = &line[at + 1..];
        }
        self.left.extend_from_slice(line);
        self.left.extend_from_slice(rest);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use hyper_util::rt::TokioIo;
    use std::future::poll_fn;

    /// Reads all bytes, in pieces of this size.
    async fn read(sent: &[u8], piece: usize) -> String {
        let (mut target, mut io) = (Target::default(), TokioIo::new(std::io::Cursor::new(sent.to_vec())));
        target.begin();
        let mut all = Vec::new();
        loop {
            let mut bytes = vec![0; piece];
            let mut buf = ReadBuf::new(&mut bytes);
            poll_fn(|cx| target.poll_read(&mut io, cx, buf.unfilled())).await.expect("read");
            if buf.filled().is_empty() {
                return String::from_utf8(all).expect("text");
            }
            all.extend_from_slice(buf.filled());
        }
    }

    #[tokio::test]
    async fn characters_that_hyper_rejects_are_escaped_only_in_the_request_line() {
        let long = "x".repeat(2 * PIECE);
        for piece in [1, 7, 9_999] {
            let sent = format!("GET /<a>?b={{\"c\":`{long}\"}} HTTP/1.1\r\nX: \"<>\"\r\n\r\n");
            let expected = format!("GET /%3Ca%3E?b={{%22c%22:%60{long}%22}} HTTP/1.1\r\nX: \"<>\"\r\n\r\n");
            assert_eq!(read(sent.as_bytes(), piece).await, expected, "pieces of {piece}");
        }
    }
}
