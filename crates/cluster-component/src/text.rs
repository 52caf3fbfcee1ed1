//! Reads text files as people save them: UTF-8 or UTF-16, with or without a byte-order mark, or Windows-1252. Says what
//! a file looks like if it is not JSON.

use encoding_rs::{UTF_16BE, UTF_16LE, WINDOWS_1252};
use encoding_rs_io::DecodeReaderBytesBuilder;
use std::borrow::Cow;
use std::fs::File;
use std::io::{self, Cursor, Read};
use std::path::Path;

/// Returns a reader of the text in UTF-8, without a byte-order mark. UTF-16 without a mark is recognized if it begins
/// with an ASCII character. Other bytes pass unchanged, also if they are not valid UTF-8.
///
/// # Errors
/// When the beginning cannot be read.
pub fn utf8_reader<R: Read>(mut input: R) -> io::Result<impl Read + use<R>> {
    let mut start = Vec::new();
    input.by_ref().take(2).read_to_end(&mut start)?;
    let encoding = match start[..] {
        [1..=127, 0] => Some(UTF_16LE),
        [0, 1..=127] => Some(UTF_16BE),
        _ => None,
    };
    // Without `utf8_passthru`, invalid bytes after a UTF-8 mark would be replaced silently.
    Ok(DecodeReaderBytesBuilder::new()
        .encoding(encoding)
        .utf8_passthru(true)
        .strip_bom(true)
        .build(Cursor::new(start).chain(input)))
}

/// Reads bytes as UTF-8, or if they are invalid as Windows-1252, which spreadsheets write.
#[must_use]
pub fn utf8_or_windows(bytes: &[u8]) -> Cow<'_, str> {
    std::str::from_utf8(bytes).map_or_else(|_| WINDOWS_1252.decode_without_bom_handling(bytes).0, Cow::Borrowed)
}

/// Reads all of a text, in any of these encodings.
///
/// # Errors
/// When it cannot be read.
pub fn read_text(input: impl Read) -> io::Result<String> {
    let mut bytes = Vec::new();
    utf8_reader(input)?.read_to_end(&mut bytes)?;
    Ok(utf8_or_windows(&bytes).into_owned())
}

/// As [`read_text`], for a file.
///
/// # Errors
/// When it cannot be opened or read.
pub fn read_text_file(path: impl AsRef<Path>) -> io::Result<String> {
    read_text(File::open(path)?)
}

/// Describes an error in JSON, with its line and the fix, such as `line 3: trailing comma: remove it`. `text` is what
/// was parsed, and `lines_before` is the number of lines in front of it. The result does not quote the text, which can
/// contain secrets.
#[must_use]
pub fn json_problem(text: &[u8], lines_before: usize, error: &serde_json::Error) -> String {
    if lines_before == 0
        && let Some(kind) = other_kind(text)
    {
        return kind.to_owned();
    }
    let line_start: usize =
        text.split_inclusive(|byte| *byte == b'\n').take(error.line().saturating_sub(1)).map(<[u8]>::len).sum();
    let (before, rest) = text.split_at((line_start + error.column()).saturating_sub(1).min(text.len()));
    let (message, mut line) = (error.to_string(), error.line());
    let reason = message.rsplit_once(" at line ").map_or(&*message, |(reason, _)| reason);
    let advice = match utf8_or_windows(&rest[..rest.len().min(3)]).chars().next() {
        _ if error.is_eof() => ": the file is cut off, or a bracket or quote is missing",
        _ if !error.is_syntax() => "",
        _ if reason == "trailing comma" => {
            // The parser reports the line of the bracket.
            line = line.saturating_sub(newlines(&before[before.trim_ascii_end().len()..]));
            ": remove it"
        }
        Some('/' | '#') => ": JSON has no comments",
        Some('\'' | '“' | '”' | '„') => ": use straight double quotes",
        Some('"') if reason.starts_with("expected `,`") => ": a comma is missing before this",
        _ => "",
    };
    format!("line {}: {reason}{advice}", lines_before + line)
}

/// Counts line ends.
#[must_use]
pub fn newlines(bytes: &[u8]) -> usize {
    bytes.iter().filter(|byte| **byte == b'\n').count()
}

/// Recognizes files that people confuse with JSON. Binary ones can arrive here decoded as Windows-1252.
fn other_kind(text: &[u8]) -> Option<&'static str> {
    Some(match text.trim_ascii_start() {
        [] => "the file is empty",
        [0x1f, ..] => "this is a gzip file: decompress it first",
        [b'P', b'K', 3, 4, ..] => "this is a zip archive or an office document: save it as plain text",
        [b'{', b'\\', b'r', b't', b'f', ..] => "this is rich text (RTF): save it as plain text",
        [b'<', ..] => "this is HTML or XML, such as a web page",
        start if start.iter().take(4).any(|byte| *byte == 0) => {
            "this is binary data, UTF-32, or UTF-16 without a mark: save it as UTF-8"
        }
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_unicode_encoding_gives_the_same_text() {
        for (text, mark) in
            ["", "x", "{\"Köln\": \"🗻\"}\r\n"].into_iter().flat_map(|text| [(text, ""), (text, "\u{feff}")])
        {
            let marked = format!("{mark}{text}");
            let utf16 = |order: fn(u16) -> [u8; 2]| marked.encode_utf16().flat_map(order).collect::<Vec<u8>>();
            for bytes in [marked.as_bytes().to_vec(), utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)] {
                assert_eq!(io::read_to_string(utf8_reader(&bytes[..]).unwrap()).unwrap(), text, "{bytes:?}");
            }
        }
    }

    #[test]
    fn a_file_that_notepad_saved_as_ansi_gives_the_same_text() {
        assert_eq!(read_text(&b"K\xf6ln \x80"[..]).unwrap(), "Köln €");
    }

    #[test]
    fn an_error_in_json_names_its_line_or_the_kind_of_file() {
        let utf32: Vec<u8> = "\u{feff}{}".chars().flat_map(|c| u32::from(c).to_le_bytes()).collect();
        for (bytes, expected) in [
            (&b"{\n\"a\": 1,\n\"b\": 2,\r\n\r\n}"[..], "line 3: trailing comma: remove it"),
            (b"{\n// no\n}", "line 2: key must be a string: JSON has no comments"),
            ("{\n“a”: 1}".as_bytes(), "line 2: key must be a string: use straight double quotes"),
            (b"{\"a\": 1\n\"b\": 2}", "line 2: expected `,` or `}`: a comma is missing before this"),
            (
                b"{\"a\": 1",
                "line 1: EOF while parsing an object: the file is cut off, or a bracket or quote is missing",
            ),
            (b" \n", "the file is empty"),
            (b"\x1f\x8b\x08\x00", "this is a gzip file: decompress it first"),
            (b"\n<!DOCTYPE html>", "this is HTML or XML, such as a web page"),
            (&utf32, "this is binary data, UTF-32, or UTF-16 without a mark: save it as UTF-8"),
        ] {
            let text = read_text(bytes).unwrap();
            let error = serde_json::from_str::<serde_json::Value>(&text).unwrap_err();
            assert_eq!(json_problem(text.as_bytes(), 0, &error), expected);
        }
    }
}
