//! The headers of a download.

use super::Answer;
use http::header::{
    CACHE_CONTROL, CONTENT_DISPOSITION, CONTENT_SECURITY_POLICY, CONTENT_TYPE, IF_RANGE, RANGE, X_CONTENT_TYPE_OPTIONS,
};
use http::{HeaderMap, HeaderName, HeaderValue};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use std::ops::Range;

/// No file system takes longer names, and reverse proxies refuse long headers.
const NAME_CHARS_MAX: usize = 255;

const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'.').remove(b'-').remove(b'_');

/// Makes browsers save the response. As a page of the API's origin, it could use the login of whoever opens it.
pub(super) fn make_attachment(response: &mut Answer, name: &str) {
    set(response, CONTENT_TYPE, "application/octet-stream");
    set(response, CONTENT_DISPOSITION, &disposition(name));
    set(response, X_CONTENT_TYPE_OPTIONS, "nosniff");
    set(response, CONTENT_SECURITY_POLICY, "sandbox; default-src 'none'");
    set(response, CACHE_CONTROL, "private, no-store");
}

pub(super) fn set(response: &mut Answer, name: HeaderName, ascii: &str) {
    response.headers_mut().insert(name, HeaderValue::try_from(ascii).expect("callers pass printable ASCII"));
}

/// The requested part of a file, which is empty if it is outside the file. `None` means the whole file: invalid and
/// multiple ranges are ignored, as RFC 9110 allows.
pub(super) fn range(headers: &HeaderMap, tag: &str, size: u64) -> Option<Range<u64>> {
    let value = headers.get(RANGE).filter(|_| headers.get(IF_RANGE).is_none_or(|known| known == tag))?;
    match value.to_str().ok()?.strip_prefix("bytes=")?.split_once('-')? {
        ("", count) => Some(size.saturating_sub(count.parse().ok()?)..size),
        (from, "") => Some(from.parse().ok()?..size),
        (from, to) => {
            let (from, to): (u64, u64) = (from.parse().ok()?, to.parse().ok()?);
            (from <= to).then(|| from..to.saturating_add(1).min(size))
        }
    }
}

fn disposition(name: &str) -> String {
    let misleads =
        |c: char| c.is_control() || matches!(c, '/' | '\\' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    let name = name.chars().take(NAME_CHARS_MAX).collect::<String>().replace(misleads, "_");
    let ascii = name.replace(|c: char| !c.is_ascii() || matches!(c, '"' | '%' | ';'), "_");
    format!("attachment; filename=\"{ascii}\"; filename*=UTF-8''{}", utf8_percent_encode(&name, ESCAPED))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(text: &str, size: u64) -> Option<Range<u64>> {
        range(&HeaderMap::from_iter([(RANGE, text.parse().unwrap())]), "", size)
    }

    #[test]
    fn a_range_is_clamped_to_the_file() {
        let ranges = ["2-4", "7-", "-3", "-30", "8-99", "4-2", "0-1,3-4"].map(|text| of(&format!("bytes={text}"), 10));
        assert_eq!(ranges, [Some(2..5), Some(7..10), Some(7..10), Some(0..10), Some(8..10), None, None]);
    }

    #[test]
    fn a_name_stays_text() {
        let expected = "attachment; filename=\"..________.exe\"; filename*=UTF-8''..___%22%3B%C3%A4__.exe";
        assert_eq!(disposition("../\r\n\";ä\\\u{202e}.exe"), expected);
    }

    proptest::proptest! {
        #[test]
        fn any_name_and_range_give_valid_headers(name in "(?s).*", text in "bytes=[0-9]{0,21}-[0-9,-]{0,21}", size: u64) {
            assert!(HeaderValue::try_from(disposition(&name)).unwrap().to_str().is_ok());
            assert!(of(&text, size).is_none_or(|range| range.end <= size));
        }
    }
}
