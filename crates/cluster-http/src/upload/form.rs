//! Parses a multipart form while it arrives (RFC 2046, section 5.1). It returns the headers of each part, and its
//! content in the pieces in which the client sends it, without copying them.

use super::multipart::Body;
use crate::server::BodyError;
use bytes::{Buf, Bytes, BytesMut};
use futures::StreamExt;
use http::{HeaderMap, HeaderName, HeaderValue};
use memchr::memmem::Finder;

/// The maximum size of a part's headers, which are kept in memory until they are complete. They may contain a path of
/// 4,096 bytes twice, escaped.
const HEAD_MAX: usize = 64 << 10;

/// The maximum size of the text before the first part. It is skipped; most forms have none.
const PREAMBLE_MAX: usize = 1 << 20;

/// Why a form cannot be read to its end.
#[derive(Debug, thiserror::Error)]
pub(super) enum FormError {
    /// It ended before its last boundary.
    #[error("unexpected end of the form")]
    Truncated,
    /// The body could not be received.
    #[error(transparent)]
    Body(#[from] BodyError),
    /// It is not a valid form.
    #[error("{0}")]
    Malformed(String),
}

fn malformed(text: impl Into<String>) -> FormError {
    FormError::Malformed(text.into())
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum At {
    /// Before the first boundary.
    Preamble,
    /// In a part.
    Content,
    /// After a boundary.
    Boundary,
    /// After the last boundary.
    End,
}

/// A form that is being read.
pub(super) struct Form {
    body: Body,
    /// Bytes that were received, but not used yet.
    come: Bytes,
    /// A line break, two dashes and the boundary.
    delimiter: Finder<'static>,
    /// `\r\n`. If the first boundary ends in `\n` alone, as in forms that were written by hand, all lines do.
    line_break: &'static str,
    at: At,
}

impl Form {
    pub(super) fn new(body: Body, boundary: &str) -> Self {
        let delimiter = Finder::new(format!("\r\n--{boundary}").as_bytes()).into_owned();
        // The first boundary can be at the very beginning, without a line break before it.
        Self { body, come: Bytes::from_static(b"\r\n"), delimiter, line_break: "\r\n", at: At::Preamble }
    }

    /// Returns the headers of the next part, or `None` at the end of the form. The rest of the previous part is
    /// skipped.
    pub(super) async fn next_part(&mut self) -> Result<Option<HeaderMap>, FormError> {
        let is_first = self.at == At::Preamble;
        self.skip_over().await?;
        if self.at == At::End {
            return Ok(None);
        }
        while self.come.len() < 2 {
            self.more().await?;
        }
        if self.come.starts_with(b"--") {
            self.at = At::End;
            return Ok(None);
        }
        if is_first && self.come.starts_with(b"\n") {
            self.line_break = "\n";
            self.delimiter = Finder::new(&self.delimiter.needle()[1..]).into_owned();
        }
        let head = head(&self.take_head().await?, self.line_break)?;
        self.at = At::Content;
        // A part without content may lack the line break before the boundary.
        let boundary_len = self.delimiter.needle().len() - self.line_break.len();
        while self.come.len() < boundary_len {
            self.more().await?;
        }
        if self.come.starts_with(&self.delimiter.needle()[self.line_break.len()..]) {
            self.come.advance(boundary_len);
            self.at = At::Boundary;
        }
        Ok(Some(head))
    }

    async fn skip_over(&mut self) -> Result<(), FormError> {
        let mut passed = 0;
        while let Some(bytes) = self.content().await? {
            passed += bytes.len();
            if self.at == At::Preamble && passed > PREAMBLE_MAX {
                return Err(malformed(format!("more than {PREAMBLE_MAX} bytes before the first part")));
            }
        }
        Ok(())
    }

    /// Returns the next bytes of the part, or `None` at its end.
    pub(super) async fn content(&mut self) -> Result<Option<Bytes>, FormError> {
        if matches!(self.at, At::Boundary | At::End) {
            return Ok(None);
        }
        loop {
            if let Some(end) = self.delimiter.find(&self.come) {
                let content = self.come.split_to(end);
                self.come.advance(self.delimiter.needle().len());
                self.at = At::Boundary;
                return Ok((!content.is_empty()).then_some(content));
            }
            let sure = self.come.len() - begun(&self.come, self.delimiter.needle());
            if sure > 0 {
                return Ok(Some(self.come.split_to(sure)));
            }
            self.more().await?;
        }
    }

    /// Returns the headers of a part, from the boundary to the empty line.
    async fn take_head(&mut self) -> Result<Bytes, FormError> {
        let empty_line = self.line_break.repeat(2);
        loop {
            let come = &self.come[..self.come.len().min(HEAD_MAX)];
            if let Some(end) = memchr::memmem::find(come, empty_line.as_bytes()) {
                return Ok(self.come.split_to(end + empty_line.len()));
            }
            if self.come.len() >= HEAD_MAX {
                return Err(malformed(format!("the headers of a part exceed {HEAD_MAX} bytes")));
            }
            self.more().await?;
        }
    }

    /// Waits for more bytes.
    async fn more(&mut self) -> Result<(), FormError> {
        let piece = self.body.next().await.ok_or(FormError::Truncated)??;
        self.come = if self.come.is_empty() {
            piece
        } else {
            let mut joined = BytesMut::with_capacity(self.come.len() + piece.len());
            joined.extend_from_slice(&self.come);
            joined.extend_from_slice(&piece);
            joined.freeze()
        };
        Ok(())
    }
}

/// Returns how many bytes at the end may be the beginning of a delimiter.
fn begun(bytes: &[u8], delimiter: &[u8]) -> usize {
    let from = bytes.len().saturating_sub(delimiter.len() - 1);
    let tail = &bytes[from..];
    let begin = memchr::memchr_iter(delimiter[0], tail).find(|at| delimiter.starts_with(&tail[*at..]));
    begin.map_or(0, |at| tail.len() - at)
}

/// Parses the headers of a part. After the boundary there can be blanks, and then comes a line break. Each header ends
/// in a line break too, and the last line is empty.
fn head(bytes: &[u8], line_break: &str) -> Result<HeaderMap, FormError> {
    let text = std::str::from_utf8(bytes).map_err(|_| malformed("the headers of a part are not UTF-8"))?;
    let (padding, lines) = text.split_once(line_break).unwrap_or_default();
    if !padding.trim_matches([' ', '\t']).is_empty() {
        return Err(malformed("unexpected text on a boundary line"));
    }
    let mut headers = HeaderMap::new();
    for line in lines.split(line_break).filter(|line| !line.is_empty()) {
        let wrong = || malformed(format!("{:?} is not a valid part header", line.chars().take(80).collect::<String>()));
        let (name, value) = line.split_once(':').ok_or_else(wrong)?;
        let name = HeaderName::from_bytes(name.as_bytes()).map_err(|_| wrong())?;
        let value = HeaderValue::from_bytes(value.trim_matches([' ', '\t']).as_bytes()).map_err(|_| wrong())?;
        headers.entry(name).or_insert(value);
    }
    Ok(headers)
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::executor::block_on;

    /// Reads a form that arrives in pieces of this size. Returns the header `x` and the content of each part, and the
    /// error that ended the form, if there was one.
    fn read(form: &[u8], piece: usize) -> (Vec<(String, Vec<u8>)>, Option<String>) {
        let pieces: Vec<_> = form.chunks(piece).map(|piece| Ok(Bytes::copy_from_slice(piece))).collect();
        let mut form = Form::new(futures::stream::iter(pieces).boxed(), "b");
        let mut parts = Vec::new();
        let mut all = async || {
            while let Some(head) = form.next_part().await? {
                let name = head.get("x").map_or("", |value| value.to_str().expect("text")).to_owned();
                let mut content = Vec::new();
                while let Some(bytes) = form.content().await? {
                    assert!(!bytes.is_empty());
                    content.extend_from_slice(&bytes);
                }
                parts.push((name, content));
            }
            Ok::<(), FormError>(())
        };
        let error = block_on(all()).err().map(|error| error.to_string());
        (parts, error)
    }

    #[test]
    fn parts_are_parsed_correctly_however_the_input_is_split() {
        let form = b"preamble\r\n--b \t\r\nX: 1\r\n\r\nhello\r\n--\r\n-b\r\r\n\r\n--b\r\nX:2\r\n\r\n--b\r\n\r\n\r\n\r\n--b--\r\nepilogue";
        let part = |name: &str, content: &[u8]| (name.to_owned(), content.to_vec());
        for piece in 1..form.len() {
            let (parts, error) = read(form, piece);
            assert_eq!(error, None, "pieces of {piece}");
            assert_eq!(parts[0], part("1", b"hello\r\n--\r\n-b\r\r\n"));
            assert_eq!(parts[1..], [part("2", b""), part("", b"\r\n")]);
        }
    }

    /// As in the reference.
    #[test]
    fn lines_may_end_without_a_carriage_return() {
        let form = b"--b\nx: 1\n\nhello\r\n\n--b\nx: 2\n\n--b--\n";
        for piece in 1..form.len() {
            let parts = vec![("1".to_owned(), b"hello\r\n".to_vec()), ("2".to_owned(), Vec::new())];
            assert_eq!(read(form, piece), (parts, None), "pieces of {piece}");
        }
    }

    #[test]
    fn a_malformed_form_is_an_error() {
        assert_eq!(read(b"", 9), (vec![], Some("unexpected end of the form".into())));
        assert_eq!(read(b"--b\r\nx: 1\r\n\r\nhello", 9), (vec![], Some("unexpected end of the form".into())));
        assert_eq!(read(b"--b--", 9), (vec![], None));
        let wrong = read(b"--b\r\nx\r\n\r\n\r\n--b--", 9).1;
        assert_eq!(wrong.as_deref(), Some("\"x\" is not a valid part header"));
        assert!(read(b"--b\r\nx: \x08\r\n\r\n\r\n--b--", 9).1.is_some());
        let endless = [b"--b\r\nx: ".as_slice(), &[b'y'; 2 * HEAD_MAX]].concat();
        assert_eq!(read(&endless, 999).1.as_deref(), Some("the headers of a part exceed 65536 bytes"));
        let endless = vec![b'y'; 2 * PREAMBLE_MAX];
        assert_eq!(read(&endless, 9_999).1.as_deref(), Some("more than 1048576 bytes before the first part"));
    }

    /// A part that nobody reads is skipped.
    #[test]
    fn the_next_part_begins_where_the_one_before_ends() {
        let form = Bytes::from_static(b"--b\r\nx: 1\r\n\r\nhello\r\n--b\r\nx: 2\r\n\r\nworld\r\n--b--");
        let mut form = Form::new(futures::stream::iter([Ok(form)]).boxed(), "b");
        block_on(async {
            form.next_part().await.expect("read").expect("the first");
            assert_eq!(form.next_part().await.expect("read").expect("the second")["x"], "2");
            assert_eq!(form.content().await.expect("read").as_deref(), Some(&b"world"[..]));
        });
    }
}
