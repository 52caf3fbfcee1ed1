//! Reads text files as people save them: UTF-8 or UTF-16, with or without a byte-order mark.

use encoding_rs::{UTF_16BE, UTF_16LE, WINDOWS_1252};
use encoding_rs_io::DecodeReaderBytesBuilder;
use std::borrow::Cow;
use std::io::{self, Cursor, Read};

/// Returns a reader of the text in UTF-8, without a byte-order mark. UTF-16 without a mark is recognized if it begins with an
/// ASCII character. Other bytes pass unchanged, also if they are not valid UTF-8.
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
}
