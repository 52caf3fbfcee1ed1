//! The body of an add: a multipart form whose parts are files, directories and symbolic links.

use super::digest;
use super::form::{Form, FormError};
use crate::path::without_dots;
use crate::server::{BodyError, RequestBody};
use bytes::Bytes;
use cluster_component::component::{Part, PartKind};
use cluster_component::errors::ClusterError;
use cluster_types::Timestamp;
use futures::StreamExt;
use futures::stream::BoxStream;
use http::header::{CONTENT_DISPOSITION, CONTENT_TYPE, EXPECT};
use http::{HeaderMap, HeaderName};
use http_body_util::BodyExt;
use std::str::Utf8Error;
use std::sync::Arc;
use tokio::sync::Mutex;

const CONTENT_TRANSFER_ENCODING: HeaderName = HeaderName::from_static("content-transfer-encoding");

/// The headers that the clients written in Go (`ipfs` and those of the reference) add to each file.
const ABSPATH: HeaderName = HeaderName::from_static("abspath");
const ABSPATH_ENCODED: HeaderName = HeaderName::from_static("abspath-encoded");

/// The types of the other parts of these clients. Those written in JavaScript and Python send them too, but they write
/// a `+` as `%2B`, so that their names can be read in the same way.
const ENTRIES: [&str; 2] = ["application/x-directory", "application/symlink"];

/// The maximum length of a link's target, in bytes.
const TARGET_MAX: usize = 4096;

/// The maximum size of a list of arguments. A quarter of a million CIDs fit in it.
const ARGUMENTS_MAX: usize = 16 << 20;

/// The bytes of a body.
pub type Body = BoxStream<'static, Result<Bytes, BodyError>>;

/// Returns the bytes of a body. A client that sends `Expect: 100-continue` gets its `100 Continue` before the response
/// begins: if it received the response first, it would still wait for a second. If the client sends a digest, the bytes
/// are checked against it.
pub async fn begun(body: RequestBody, headers: &HeaderMap) -> Body {
    let mut bytes = body.into_data_stream();
    let first = if headers.contains_key(EXPECT) { bytes.next().await } else { None };
    digest::checked(futures::stream::iter(first).chain(bytes).boxed(), headers)
}

/// Why a body is not a multipart form. This is known before the body is read.
#[derive(Debug, PartialEq, Eq)]
pub struct NotMultipart(pub &'static str);

/// Returns the boundary, which is in the headers of the request.
pub fn boundary(headers: &HeaderMap) -> Result<String, NotMultipart> {
    let content_type = headers.get(CONTENT_TYPE).and_then(|v| v.to_str().ok()).unwrap_or("");
    let kind = content_type.split(';').next().unwrap_or("").trim().to_ascii_lowercase();
    if kind != "multipart/form-data" && kind != "multipart/mixed" {
        return Err(NotMultipart("request Content-Type isn't multipart/form-data"));
    }
    parameter(content_type, "boundary").ok_or(NotMultipart("no multipart boundary param in Content-Type"))
}

/// Returns the parts in order. A form without parts is an error, because there is nothing to pin.
pub fn parts(body: Body, boundary: String) -> BoxStream<'static, Result<Part, ClusterError>> {
    let form = Arc::new(Mutex::new(Form::new(body, &boundary)));
    let parts = futures::stream::unfold((form, Progress::None), |(form, progress)| async move {
        if progress == Progress::Over {
            return None;
        }
        let head = form.lock().await.next_part().await;
        let (part, progress) = match head {
            Ok(Some(head)) => match part(&head, &form).await {
                Ok(part) => (Ok(part), Progress::Some),
                Err(error) => (Err(error), Progress::Over),
            },
            Ok(None) if progress == Progress::None => {
                let text = "the request body has no parts: send at least one file as multipart/form-data";
                (Err(ClusterError::Body(text.into())), Progress::Over)
            }
            Ok(None) => return None,
            Err(error) => (Err(broken(&error)), Progress::Over),
        };
        Some((part, (form, progress)))
    });
    parts.boxed()
}

/// Returns the arguments in the first part, one per line. Kubo's clients send those arguments there that they have read
/// from standard input. If a body has no parts, there are no arguments.
pub async fn arguments(body: Body, boundary: &str) -> Result<String, ClusterError> {
    let mut form = Form::new(body, boundary);
    match form.next_part().await {
        Ok(Some(_)) => {}
        Ok(None) | Err(FormError::Truncated) => return Ok(String::new()),
        Err(error) => return Err(broken(&error)),
    }
    let mut text = Vec::new();
    while let Some(piece) = form.content().await.map_err(|error| broken(&error))? {
        text.extend_from_slice(&piece);
        if text.len() > ARGUMENTS_MAX {
            let advice = "send them in several requests";
            return Err(ClusterError::Body(format!("the arguments have more than {ARGUMENTS_MAX} bytes: {advice}")));
        }
    }
    Ok(String::from_utf8_lossy(&text).into_owned())
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Progress {
    None,
    Some,
    Over,
}

async fn part(head: &HeaderMap, form: &Arc<Mutex<Form>>) -> Result<Part, ClusterError> {
    let header = |name| head.get(name).map(|v| String::from_utf8_lossy(v.as_bytes()).into_owned()).unwrap_or_default();
    if header(CONTENT_TRANSFER_ENCODING).eq_ignore_ascii_case("quoted-printable") {
        return Err(ClusterError::Body("a part is encoded as quoted-printable: send it unencoded".into()));
    }
    let (disposition, content_type) = (header(CONTENT_DISPOSITION), header(CONTENT_TYPE));
    let media = content_type.split(';').next().unwrap_or("").trim();
    let is_from_go = head.contains_key(ABSPATH) || head.contains_key(ABSPATH_ENCODED) || ENTRIES.contains(&media);
    let name = file_name(&disposition, is_from_go);
    let name = name.map_err(|_| ClusterError::Body("the name of a file is not UTF-8: rename it".into()))?;
    let path = name.map(|name| without_dots(&name)).unwrap_or_default();
    let (mode, mtime) = parameter(&disposition, "name").map(|name| attributes(&name)).unwrap_or_default();
    let kind = match media {
        "application/x-directory" | "multipart/form-data" => PartKind::Directory,
        "application/symlink" => PartKind::Symlink(target(&mut *form.lock().await).await?),
        _ => PartKind::File(content(Arc::clone(form))),
    };
    Ok(Part { path, kind, mode, mtime })
}

/// The content of the part that the form is at. It must be read to its end, or dropped, before the next part is
/// requested.
fn content(form: Arc<Mutex<Form>>) -> BoxStream<'static, Result<Bytes, ClusterError>> {
    let pieces = futures::stream::unfold(Some(form), |form| async move {
        let form = form?;
        let piece = form.lock().await.content().await;
        match piece {
            Ok(piece) => piece.map(|piece| (Ok(piece), Some(form))),
            Err(error) => Some((Err(broken(&error)), None)),
        }
    });
    pieces.boxed()
}

async fn target(form: &mut Form) -> Result<String, ClusterError> {
    let mut bytes = Vec::new();
    while let Some(piece) = form.content().await.map_err(|e| broken(&e))? {
        bytes.extend_from_slice(&piece);
        if bytes.len() > TARGET_MAX {
            return Err(ClusterError::Body(format!("the target of a link is longer than {TARGET_MAX} bytes")));
        }
    }
    String::from_utf8(bytes).map_err(|_| ClusterError::Body("the target of a link is not UTF-8".into()))
}

/// The error for the client. If the body ends early, the text is that of the reference.
fn broken(error: &FormError) -> ClusterError {
    ClusterError::Body(match error {
        FormError::Truncated => "multipart: NextPart: EOF".into(),
        FormError::Body(BodyError::Broken(_)) => "unexpected EOF".into(),
        FormError::Body(late) => late.to_string(),
        FormError::Malformed(text) => format!("multipart: {text}"),
    })
}

/// The file name of a part. If the name is not ASCII, some clients write it as `filename*=UTF-8''na%C3%AFve` (RFC
/// 8187). They add a mangled `filename` for programs that do not know that form.
fn file_name(disposition: &str, is_from_go: bool) -> Result<Option<String>, Utf8Error> {
    let extended = parameter(disposition, "filename*").and_then(|text| {
        let (charset, rest) = text.split_once('\'')?;
        let (_language, name) = rest.split_once('\'')?;
        let is_known = ["utf-8", "us-ascii"].iter().any(|known| charset.eq_ignore_ascii_case(known));
        is_known.then(|| percent_encoding::percent_decode_str(name).decode_utf8().map(String::from))
    });
    match extended {
        Some(name) => name.map(Some),
        None if is_from_go => parameter(disposition, "filename").map(|name| unescape(&name)).transpose(),
        None => Ok(parameter(disposition, "filename").map(|name| as_written(&name))),
    }
}

/// Unescapes a name when the client's escaping scheme is unknown. Browsers and curl escape only quotes and line breaks.
/// Libraries escape everything except the characters in `PLAIN`, and may write a space as `+`. So a name that contains
/// any other character, or no library-style escape, was not escaped by a library.
fn as_written(name: &str) -> String {
    const PLAIN: &str = "-_.!~*'()%/+";
    let is_plain = |character: char| character.is_ascii_alphanumeric() || PLAIN.contains(character);
    let as_in_browsers = name.replace("%22", "\"").replace("%0D", "\r").replace("%0A", "\n");
    if as_in_browsers.contains('%') && name.chars().all(is_plain) {
        // If this is not UTF-8, the name was not escaped.
        return unescape(name).unwrap_or_else(|_| name.to_owned());
    }
    as_in_browsers
}

/// Returns a parameter of a header value, without its quotes and escapes.
fn parameter(value: &str, name: &str) -> Option<String> {
    let mut rest = value.split_once(';')?.1;
    loop {
        let (key, after) = rest.split_once('=')?;
        let (text, next) = quoted_or_token(after.trim_start());
        if key.trim().eq_ignore_ascii_case(name) {
            return Some(text);
        }
        rest = next.trim_start().strip_prefix(';')?;
    }
}

/// The characters that end a token, so that clients put them into quotes and may escape them (RFC 2045, section 5.1).
const ESCAPED: [char; 15] = ['(', ')', '<', '>', '@', ',', ';', ':', '\\', '"', '/', '[', ']', '?', '='];

/// Returns the value at the beginning of the text, and the text after it.
fn quoted_or_token(text: &str) -> (String, &str) {
    let Some(inner) = text.strip_prefix('"') else {
        let end = text.find(';').unwrap_or(text.len());
        return (text[..end].trim().to_owned(), &text[end..]);
    };
    let (mut value, mut escaped) = (String::new(), false);
    for (at, character) in inner.char_indices() {
        match character {
            _ if escaped => {
                value.push(character);
                escaped = false;
            }
            // Some clients do not escape the backslashes of Windows paths. Those stay, as in the reference.
            '\\' => match inner[at + 1..].starts_with(ESCAPED) {
                true => escaped = true,
                false => value.push('\\'),
            },
            '"' => return (value, &inner[at + 1..]),
            _ => value.push(character),
        }
    }
    (value, "")
}

/// Decodes a text with the escapes of a query. If one of them is invalid, the text stays unchanged.
fn unescape(text: &str) -> Result<String, Utf8Error> {
    let bytes = text.as_bytes();
    let broken = |at: usize| !bytes.get(at + 1..at + 3).is_some_and(|hex| hex.iter().all(u8::is_ascii_hexdigit));
    if bytes.iter().enumerate().any(|(at, byte)| *byte == b'%' && broken(at)) {
        return Ok(text.to_owned());
    }
    Ok(percent_encoding::percent_decode_str(&text.replace('+', " ")).decode_utf8()?.into_owned())
}

/// The mode and the modification time. Clients append them to the name of the form field: `file?mode=0644&mtime=…`.
fn attributes(name: &str) -> (Option<u32>, Option<Timestamp>) {
    let pairs = crate::query::parse(name.split_once('?').map_or("", |(_, query)| query));
    let value = |key: &str| pairs.iter().find(|(k, _)| k == key).map(|(_, v)| v.as_str());
    let mode = value("mode").and_then(|text| u32::from_str_radix(text, 8).ok());
    let nanos = value("mtime-nsecs").and_then(|text| text.parse().ok()).unwrap_or(0);
    let mtime = value("mtime").and_then(|text| text.parse().ok()).map(|secs| Timestamp::from_unix(secs, nanos));
    (mode, mtime)
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::TryStreamExt;
    use http::HeaderValue;
    use std::sync::atomic::{AtomicUsize, Ordering};

    #[test]
    fn parameters_are_read_with_and_without_quotes() {
        let value = "form-data; name=\"file?mode=0644\"; filename=\"a \\\"b\\\";c\"; x=y";
        assert_eq!(parameter(value, "filename").as_deref(), Some("a \"b\";c"));
        assert_eq!(parameter(value, "name").as_deref(), Some("file?mode=0644"));
        assert_eq!(parameter(value, "X").as_deref(), Some("y"));
        assert_eq!(parameter(value, "z"), None);
        assert_eq!(parameter("form-data; name=\"open", "name").as_deref(), Some("open"));
        assert_eq!(parameter(r#"x; name="dir\file\\a""#, "name").as_deref(), Some(r"dir\file\a"));
    }

    /// The extended name takes precedence over the mangled one.
    #[test]
    fn a_file_name_in_its_extended_form_is_read() {
        let with = |more: &str| {
            let disposition = format!("form-data; name=file; filename=\"=?utf-8?B?bmHDr3Zl?=\"{more}");
            file_name(&disposition, false).expect("UTF-8").expect("a name")
        };
        assert_eq!(with("; filename*=utf-8''na%C3%AFve"), "na\u{ef}ve");
        assert_eq!(with("; filename*=utf-8''c++.css"), "c++.css");
        assert_eq!(with("; filename*=latin-9''na%EFve"), "=?utf-8?B?bmHDr3Zl?=");
        assert!(file_name("form-data; filename*=UTF-8''M%FCller", false).is_err());
        assert_eq!(with(""), "=?utf-8?B?bmHDr3Zl?=");
    }

    #[tokio::test]
    async fn escapes_are_undone_only_for_clients_that_write_them() {
        let path = async |name: &str, more: &str| {
            let form = format!("--b\r\nContent-Disposition: form-data; filename=\"{name}\"{more}\r\n\r\n\r\n--b--\r\n");
            let body = futures::stream::iter([Ok(Bytes::from(form))]).boxed();
            parts(body, "b".into()).next().await.expect("a part").expect("a name").path
        };
        // Browsers and curl
        assert_eq!(path("c++.css", "\r\nContent-Type: text/css").await, "c++.css");
        assert_eq!(path("%22100%25 sure%22.txt", "").await, "\"100%25 sure\".txt");
        assert_eq!(path("%22c++%22.css", "").await, "\"c++\".css");
        // Libraries
        assert_eq!(path("c%2B%2B%20%C3%AF.css", "").await, "c++ \u{ef}.css");
        assert_eq!(path("dir/a%20b", "").await, "dir/a b");
        assert_eq!(path("dir%2Fa+b", "").await, "dir/a b");
        // Clients written in Go
        assert_eq!(path("c%2B%2B+1.css", "\r\nAbspath-Encoded: %2Ftmp%2Fx").await, "c++ 1.css");
        assert_eq!(path("c%2B%2B+1.css", "\r\nabspath: /tmp/x").await, "c++ 1.css");
        assert_eq!(path("a+b", "\r\nContent-Type: application/x-directory").await, "a b");
    }

    #[test]
    fn file_names_are_unescaped_and_cannot_leave_the_tree() {
        let unescaped = |text| unescape(text).map(|name| without_dots(&name));
        assert_eq!(unescaped("a%2Fb+c").as_deref(), Ok("a/b c"));
        assert_eq!(unescaped("%zz").as_deref(), Ok("%zz"));
        // With lossy decoding, two such names would collide, and one file would replace the other.
        assert!(unescaped("f%E9").is_err());
        assert_eq!(without_dots("/../../etc/passwd"), "etc/passwd");
    }

    #[test]
    fn the_content_type_is_checked_first() {
        let of = |text: &'static str| boundary(&HeaderMap::from_iter([(CONTENT_TYPE, HeaderValue::from_static(text))]));
        assert_eq!(of("multipart/form-data; boundary=x"), Ok("x".into()));
        assert_eq!(of("multipart/form-data"), Err(NotMultipart("no multipart boundary param in Content-Type")));
        assert_eq!(of("text/plain"), Err(NotMultipart("request Content-Type isn't multipart/form-data")));
    }

    #[test]
    fn modes_are_octal_and_times_have_nanoseconds() {
        let read = attributes("file?mode=0644&mtime=5&mtime-nsecs=7");
        assert_eq!(read, (Some(0o644), Some(Timestamp::from_unix(5, 7))));
    }

    /// The parser keeps bytes in memory until it can parse them.
    #[tokio::test]
    async fn endless_headers_and_preambles_are_not_buffered() {
        for (beginning, words) in [
            ("--b\r\nContent-Disposition: form-data; name=\"", "the headers of a part exceed 65536 bytes"),
            ("no boundary ", "more than 1048576 bytes before the first part"),
        ] {
            let rest = futures::stream::repeat(Bytes::from_static(&[b'a'; 8 << 10])).take(1_000);
            let pieces = futures::stream::iter([Bytes::from_static(beginning.as_bytes())]).chain(rest).map(Ok);
            let read = Arc::new(AtomicUsize::new(0));
            let counted = Arc::clone(&read);
            let pieces = pieces.inspect(move |_| {
                counted.fetch_add(1, Ordering::Relaxed);
            });

            let first = parts(pieces.boxed(), "b".into()).next().await.expect("an answer");

            let told = first.map(|part| part.path).expect_err("refused").to_string();
            assert!(told.contains(words), "{told}");
            assert!(read.load(Ordering::Relaxed) < 140, "no more was read");
        }
    }

    /// Bytes that are parsed already do not count towards the limits.
    #[tokio::test]
    async fn the_header_size_limit_does_not_apply_to_file_content() {
        let (sender, pieces) = futures::channel::mpsc::channel::<Result<Bytes, BodyError>>(0);
        let sent = async move {
            let mut sender = sender;
            let head = "--b\r\nContent-Disposition: form-data; name=\"file\"; filename=\"f\"\r\n\r\n";
            let piece = || Ok(Bytes::from_static(&[b'a'; 64 << 10]));
            let all = [Ok(head.into())].into_iter().chain((0..48).map(|_| piece())).chain([Ok("\r\n--b--\r\n".into())]);
            for piece in all {
                futures::SinkExt::send(&mut sender, piece).await.expect("taken");
            }
        };
        let read = async {
            let mut parts = parts(pieces.boxed(), "b".into());
            let PartKind::File(bytes) = parts.next().await.expect("a part").expect("whole").kind else {
                panic!("a file")
            };
            bytes.map_ok(|piece| piece.len()).try_fold(0, |sum, len| std::future::ready(Ok(sum + len))).await
        };
        let ((), read) = futures::join!(sent, read);
        assert_eq!(read.expect("whole"), 3 << 20);
    }

    #[test]
    fn fuzz_forms() {
        use crate::upload::fuzzing::{check, samples};
        cluster_testkit::mutate::fuzz("the reader of forms", &samples(), check);
    }
}
