//! Content types. They are found by the extension of the name (`mime_guess`), or else by the first bytes of the
//! content (`infer` for binary formats).

/// Extensions that `mime_guess` does not know, or for which it has an outdated type.
const BY_NAME: &[(&str, &str)] = &[
    ("c", "text/x-c"),
    ("m3u8", "application/vnd.apple.mpegurl"),
    ("m4a", "audio/mp4"),
    ("m4s", "video/iso.segment"),
    ("mjs", "text/javascript"),
    ("otf", "font/otf"),
    ("toml", "application/toml"),
    ("ts", "video/mp2t"),
    ("woff", "font/woff"),
    ("yaml", "application/yaml"),
    ("yml", "application/yaml"),
    ("zst", "application/zstd"),
];

/// The tags that mark a text as HTML if it begins with one (<https://mimesniff.spec.whatwg.org/>, section 7.1).
const HTML_TAGS: [&str; 16] = [
    "!doctype html",
    "a",
    "b",
    "body",
    "br",
    "div",
    "font",
    "h1",
    "head",
    "html",
    "iframe",
    "p",
    "script",
    "style",
    "table",
    "title",
];

/// Formats that are text, or begin like text.
const BY_FIRST_WORD: [(&str, &str); 5] = [
    ("#EXTM3U", "application/vnd.apple.mpegurl"),
    ("WEBVTT", "text/vtt"),
    ("%PDF-", "application/pdf"),
    ("%!PS-Adobe-", "application/postscript"),
    ("{\\rtf", "text/rtf"),
];

/// Text that begins with a byte order mark, other than UTF-8.
const BY_ORDER_MARK: [(&[u8], &str); 4] = [
    (b"\xff\xfe\0\0", "text/plain; charset=utf-32le"),
    (b"\0\0\xfe\xff", "text/plain; charset=utf-32be"),
    (b"\xff\xfe", "text/plain; charset=utf-16le"),
    (b"\xfe\xff", "text/plain; charset=utf-16be"),
];

/// As in Kubo, without a character set: a page can declare its own.
const HTML: &str = "text/html";

const BINARY: &str = "application/octet-stream";

/// How many bytes are read to find the type. As in Kubo.
pub(super) const BEGINNING: u64 = 3_072;

/// How many bytes are enough for most types.
pub(super) const BEGINNING_MIN: u64 = 512;

/// Returns the type of a file with this name, if its extension is known.
pub(super) fn of_name(name: &str) -> Option<String> {
    let end = name.rsplit_once('.')?.1.to_ascii_lowercase();
    let own = BY_NAME.iter().find(|(known, _)| *known == end).map(|(_, media)| *media);
    let media = own.or_else(|| mime_guess::from_ext(&end).first_raw()).filter(|media| *media != BINARY)?;
    Some(if media.starts_with("text/") && media != HTML { format!("{media}; charset=utf-8") } else { media.to_owned() })
}

/// Returns the type of content that begins with these bytes.
pub(super) fn of_beginning(bytes: &[u8]) -> &'static str {
    if let Some((_, media)) = BY_ORDER_MARK.iter().find(|(mark, _)| bytes.starts_with(mark)) {
        return media;
    }
    let bytes = bytes.strip_prefix("\u{feff}".as_bytes()).unwrap_or(bytes);
    if let Some((_, media)) = BY_FIRST_WORD.iter().find(|(word, _)| bytes.starts_with(word.as_bytes())) {
        return media;
    }
    // Text comes first, because some binary formats begin with ordinary letters.
    if bytes.iter().any(|byte| *byte < b' ' && !b"\t\n\x0c\r\x1b".contains(byte)) {
        return of_binary(bytes).unwrap_or(BINARY);
    }
    // The last character may be cut off.
    let is_utf8 = std::str::from_utf8(bytes).err().is_none_or(|error| error.error_len().is_none());
    let text = String::from_utf8_lossy(bytes);
    match of_markup(&text.trim_start().to_ascii_lowercase()) {
        Some(media) => media,
        // Browsers read this character set as its superset, windows-1252.
        None if !is_utf8 => of_binary(bytes).unwrap_or("text/plain; charset=iso-8859-1"),
        None if text.trim_start().starts_with(['{', '[']) && begins_json(&text) => "application/json",
        None => "text/plain; charset=utf-8",
    }
}

fn of_binary(bytes: &[u8]) -> Option<&'static str> {
    let Some(kind) = infer::get(bytes) else { return of_other_binary(bytes) };
    // For these, `infer` has types that are not the registered ones.
    Some(match kind.extension() {
        "flac" => "audio/flac",
        "ico" => "image/x-icon",
        "m4a" => "audio/mp4",
        "ogg" | "opus" => "application/ogg",
        "otf" => "font/otf",
        "ttf" => "font/ttf",
        "wav" => "audio/wav",
        "woff" => "font/woff",
        "woff2" => "font/woff2",
        _ => kind.mime_type(),
    })
}

/// Formats of which `infer` knows no version, or only some.
fn of_other_binary(bytes: &[u8]) -> Option<&'static str> {
    match bytes {
        [0xff, 0xfa | 0xfb | 0xf2 | 0xf3 | 0xe2 | 0xe3, ..] => Some("audio/mpeg"),
        [b'g', b'l', b'T', b'F', 1 | 2, 0, 0, 0, ..] => Some("model/gltf-binary"),
        [_, _, _, _, b'f', b't', b'y', b'p', brand @ ..] => Some(match brand.get(..3)? {
            b"3gp" | b"3gs" | b"3ge" | b"3gg" => "video/3gpp",
            b"3g2" => "video/3gpp2",
            b"M4B" | b"M4P" | b"F4A" | b"F4B" => "audio/mp4",
            b"mif" | b"msf" | b"hei" | b"hev" => "image/heif",
            _ => "video/mp4",
        }),
        _ => None,
    }
}

/// Returns the type of a text in lower case, if it is HTML, SVG or XML.
fn of_markup(text: &str) -> Option<&'static str> {
    let is_tag = |text: &str, tag: &str| {
        let rest = text.strip_prefix('<').and_then(|rest| rest.strip_prefix(tag));
        rest.is_some_and(|rest| rest.starts_with(|next: char| next == '>' || next.is_ascii_whitespace()))
    };
    match first_element(text) {
        element if is_tag(element, "svg") || is_tag(element, "!doctype svg") => Some("image/svg+xml"),
        _ if text.starts_with("<?xml") => Some("text/xml; charset=utf-8"),
        _ if text.starts_with("<!--") || HTML_TAGS.iter().any(|tag| is_tag(text, tag)) => Some(HTML),
        _ => None,
    }
}

/// Skips the XML declaration and the comments at the beginning of a text.
fn first_element(mut text: &str) -> &str {
    while let Some((_, rest)) =
        [("<?", "?>"), ("<!--", "-->")].iter().find_map(|(begin, end)| text.strip_prefix(begin)?.split_once(end))
    {
        text = rest.trim_start();
    }
    text
}

/// Whether the text is JSON, or the beginning of JSON.
fn begins_json(text: &str) -> bool {
    match serde_json::from_str::<serde::de::IgnoredAny>(text) {
        Ok(_) => true,
        Err(error) => error.is_eof(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn known_extensions_decide_the_type() {
        let types =
            ["a.b.JPG", "a.vtt", "a.mjs", "a.htm", "bin.dat", "jpg"].map(|name| of_name(name).unwrap_or_default());
        assert_eq!(types, ["image/jpeg", "text/vtt; charset=utf-8", "text/javascript; charset=utf-8", HTML, "", ""]);
    }

    #[test]
    fn the_first_bytes_decide_the_type_of_content_without_a_name() {
        const TEXT: &str = "text/plain; charset=utf-8";
        let cases: &[(&[u8], &str)] = &[
            (b"", TEXT),
            (b"BMW and MZ are no file formats here\n", TEXT),
            (b"gr\xc3", TEXT),
            (b"[draft] a letter", TEXT),
            (b"<abbr>", TEXT),
            (b"{\"a\": [1, \"cut", "application/json"),
            (b"  <!DOCTYPE HTML>", HTML),
            (b"<h1>Gr\xfc\xdfe</h1>", HTML),
            (b"<!-- a --><p><svg >", HTML),
            (b"<?xml version=\"1.0\"?>\n<!-- a -->\n<svg\nwidth=\"1\">", "image/svg+xml"),
            (b"<?xml version=\"1.0\"?><a/>", "text/xml; charset=utf-8"),
            (b"#EXTM3U\n", "application/vnd.apple.mpegurl"),
            (b"\xef\xbb\xbfWEBVTT\n", "text/vtt"),
            (b"\0\0\0\x18ftypisom\0\0\0\0isommp42", "video/mp4"),
            (b"\0\0\0\x14ftypqt  \0\0\0\0qt  ", "video/quicktime"),
            (b"\0\0\0\x18ftypavif\0\0\0\0avifmif1", "image/avif"),
            (b"RIFF\x10\0\0\0WEBPVP8 ", "image/webp"),
            (b"RIFF\x10\0\0\0WAVEfmt ", "audio/wav"),
            (b"\xff\xf3\x90\0", "audio/mpeg"),
            (b"wOF2\0\x01\0\0\0", "font/woff2"),
            (b"\x89PNG\r\n\x1a\n", "image/png"),
            (b"\x1d\xdd\x6c\x89", BINARY),
            (b"a\0b", BINARY),
            (b"glTF\x02\0\0\0", "model/gltf-binary"),
            (b"\0\0\0\x1cftypXAVC\0\0\x02\0XAVCmp42iso2", "video/mp4"),
            (b"Gr\xfc\xdfe aus K\xf6ln\n", "text/plain; charset=iso-8859-1"),
            (b"\xff\xfeh\0i\0", "text/plain; charset=utf-16le"),
        ];
        for (bytes, media) in cases {
            assert_eq!(of_beginning(bytes), *media, "{}", bytes.escape_ascii());
        }
    }
}
