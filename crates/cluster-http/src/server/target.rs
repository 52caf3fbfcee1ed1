//! Edits the head of a request before hyper parses it.
//!
//! * It escapes characters in the first line that hyper refuses there, with no explanation. The reference accepts them,
//!   and `curl` sends them unescaped, such as in `?meta-a={"x":1}`.
//! * It adds `TE: trailers` for clients written in Go. They read errors from trailers without announcing it, and hyper
//!   sends trailers only if it has parsed this header itself.

use bytes::{Buf, BytesMut};
use hyper::rt::{Read, ReadBuf, ReadBufCursor};
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

/// The maximum number of bytes that are read at a time until the head is complete.
const PIECE: usize = 2048;

/// The characters that hyper refuses in a path or a query, although they are not control characters or blanks.
const REFUSED: [u8; 4] = *b"\"<>`";

/// The beginnings of the header lines of clients that read trailers: Go's default, and Kubo's command line.
const READS_TRAILERS: [&[u8]; 3] = [b"user-agent: go-http-client/", b"user-agent: go-ipfs-cmds/", b"user-agent: kubo/"];

/// The headers that reverse proxies add. Many of them drop trailers, so that a failed response would look complete.
pub(super) const FORWARDED: [&[u8]; 4] = [b"x-forwarded-", b"x-real-ip:", b"forwarded:", b"via:"];

/// How many bytes of a header line are compared with them.
const LINE_START: usize = 32;

/// The part of a request that the next byte belongs to.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
enum Place {
    FirstLine,
    Headers,
    #[default]
    Body,
}

/// Reads the requests of a connection.
#[derive(Debug, Default)]
pub(super) struct Target {
    place: Place,
    /// The first bytes of the current header line.
    line: Vec<u8>,
    /// What the headers so far say about the client.
    reads_trailers: bool,
    is_forwarded: bool,
    /// Bytes that had no room in the caller's buffer.
    left: BytesMut,
}

impl Target {
    /// Continues with bytes that hyper has read, but not used.
    pub(super) fn resume(self, unused: &[u8]) -> Self {
        Self { left: BytesMut::from(&[unused, &self.left].concat()[..]), ..Self::default() }
    }

    /// The next byte is the first one of a request.
    pub(super) fn begin(&mut self) {
        self.place = Place::FirstLine;
        (self.reads_trailers, self.is_forwarded) = (false, false);
        self.line.clear();
    }

    pub(super) fn poll_read<I: Read + Unpin>(
        &mut self,
        io: &mut I,
        cx: &mut Context<'_>,
        mut buf: ReadBufCursor<'_>,
    ) -> Poll<io::Result<()>> {
        if self.left.is_empty() {
            if self.place == Place::Body {
                return Pin::new(io).poll_read(cx, buf);
            }
            let mut piece = [0; PIECE];
            let mut read = ReadBuf::new(&mut piece);
            ready!(Pin::new(io).poll_read(cx, read.unfilled()))?;
            self.edit(read.filled());
        }
        let fits = self.left.len().min(buf.remaining());
        buf.put_slice(&self.left[..fits]);
        self.left.advance(fits);
        Poll::Ready(Ok(()))
    }

    fn edit(&mut self, mut read: &[u8]) {
        while !read.is_empty() {
            let (line, rest) = read.split_at(memchr::memchr(b'\n', read).map_or(read.len(), |end| end + 1));
            match self.place {
                Place::FirstLine => self.first_line(line),
                Place::Headers => self.header(line),
                Place::Body => return self.left.extend_from_slice(read),
            }
            read = rest;
        }
    }

    /// Passes on the first line, or a part of it.
    fn first_line(&mut self, mut line: &[u8]) {
        if line.ends_with(b"\n") {
            self.place = Place::Headers;
        }
        while let Some(at) = line.iter().position(|byte| REFUSED.contains(byte)) {
            self.left.extend_from_slice(&line[..at]);
            self.left.extend_from_slice(format!("%{:02X}", line[at]).as_bytes());
            line = &line[at + 1..];
        }
        self.left.extend_from_slice(line);
    }

    /// Passes on a header line, or a part of it.
    fn header(&mut self, line: &[u8]) {
        // No header begins with a line break, so this is the empty line at the end.
        let is_end = self.line.is_empty() && matches!(line.first(), Some(b'\r' | b'\n'));
        if is_end {
            self.place = Place::Body;
            if self.reads_trailers && !self.is_forwarded {
                self.left.extend_from_slice(b"TE: trailers\r\n");
            }
        }
        self.left.extend_from_slice(line);
        self.line.extend_from_slice(&line[..line.len().min(LINE_START - self.line.len())]);
        if line.ends_with(b"\n") {
            self.line.make_ascii_lowercase();
            self.reads_trailers |= READS_TRAILERS.iter().any(|start| self.line.starts_with(start));
            self.is_forwarded |= FORWARDED.iter().any(|start| self.line.starts_with(start));
            self.line.clear();
        }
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

    #[tokio::test]
    async fn go_clients_accept_trailers_and_their_bodies_stay_unchanged() {
        let (go, curl) = ("User-Agent: Go-http-client/1.1\r\n", "User-Agent: curl/8\r\n");
        for padding in (PIECE - 64..PIECE).map(|length| "x".repeat(length)) {
            let request = |headers: &str| format!("POST /{padding} HTTP/1.1\r\n{headers}\r\n{go}");
            assert_eq!(read(request(go).as_bytes(), 999).await, request(&format!("{go}TE: trailers\r\n")));
            for headers in [curl, &format!("{go}X-Forwarded-For: 10.0.0.1\r\n")] {
                assert_eq!(read(request(headers).as_bytes(), 999).await, request(headers));
            }
        }
    }
}
