//! Reads lists of CIDs: one CID a line, CSV with a header, or JSON lines. The first line shows which one it is.

use cluster_component::text::{utf8_or_windows, utf8_reader};
use cluster_types::{Cid, PeerId, PinType};
use serde_json::{Map, Value};
use std::io::{BufRead, Cursor, Read};

/// The options that a line can have, in addition to `meta-KEY`. They are parameters of `POST /pins/{cid}`.
const OPTIONS: [&str; 9] = [
    "name",
    "mode",
    "replication",
    "replication-min",
    "replication-max",
    "user-allocations",
    "expire-at",
    "expire-in",
    "origins",
];

/// Fields of listed pins that the cluster sets itself, and columns without a header.
const IGNORED: [&str; 8] =
    ["allocations", "max-depth", "reference", "timestamp", "pin-update", "shard-size", "type", ""];

/// The field of an export with the requests for a CID. As an option, its value is the whole line.
pub(super) const REQUESTS: &str = "requests";

/// A line with a CID.
#[derive(Debug, PartialEq, Eq)]
pub struct Line {
    /// Its number in the file, from 1.
    pub number: u64,
    /// The CID and its options, or what is wrong.
    pub fields: Result<(Cid, Pairs), String>,
}

type Pairs = Vec<(String, String)>;
type Lines = Box<dyn Iterator<Item = Line> + Send>;

/// Returns the lines of a list, without empty ones and comments. Without `has_options`, only the CIDs are read.
///
/// # Errors
/// When the list as a whole cannot be used.
pub fn read(list: &[u8], has_options: bool) -> Result<Lines, String> {
    Ok(read_with_sharded(list, has_options)?.0)
}

/// As [`read`], and also returns the lines about sharded content by themselves. These have `type`, `reference` and
/// `shard-size` too.
pub(super) fn read_with_sharded(list: &[u8], has_options: bool) -> Result<(Lines, Vec<Line>), String> {
    let (text, mut sharded) = (decode(list)?, Vec::new());
    if has_options && text.contains(PinType::Meta.as_str()) {
        let has_type = |line: &Line| line.fields.iter().flat_map(|(_, pairs)| pairs).any(|(name, _)| name == "type");
        sharded.extend(lines_of(text.clone(), true)?.filter(has_type));
    }
    Ok((lines_of(text, has_options)?, sharded))
}

fn lines_of(text: String, has_options: bool) -> Result<Lines, String> {
    let is_content =
        |line: &str| !is_blank(line) && !line.trim_start_matches('"').to_ascii_lowercase().starts_with("sep=");
    let skipped = text.lines().take_while(|line| !is_content(line)).count();
    let first =
        text.lines().nth(skipped).ok_or("the list is empty: send one CID a line, CSV with a header, or JSON lines")?;
    let has_cid =
        |separator: &u8| first.split(char::from(*separator)).any(|name| column(name.trim().trim_matches('"')) == "cid");
    let parse = match (first.trim_start().as_bytes().first(), b",;\t|".iter().copied().find(has_cid)) {
        (Some(b'['), _) => {
            return Err("the list is a JSON array: send one object a line, as `jq -c '.[]'` writes them".into());
        }
        (Some(b'{'), _) => from_json,
        (_, Some(separator)) => return from_csv(text, skipped, separator, has_options),
        _ if first.trim().contains([',', ';', '\t']) => {
            return Err("the list has several columns, so its first line must name them, such as cid,name".into());
        }
        _ => |line: &str, _| Ok((cid(line)?, Vec::new())),
    };
    let lines =
        (1..).zip(Cursor::new(text).lines().map_while(Result::ok)).skip(skipped).filter(|(_, line)| !is_blank(line));
    Ok(Box::new(lines.map(move |(number, line)| Line { number, fields: parse(&line, has_options) })))
}

/// The text, with a line feed at the end of every line.
fn decode(list: &[u8]) -> Result<String, String> {
    let mut bytes = Vec::with_capacity(list.len());
    utf8_reader(list).and_then(|mut reader| reader.read_to_end(&mut bytes)).map_err(|error| error.to_string())?;
    if bytes.contains(&0) {
        return Err("the list is not a text file: save a spreadsheet as CSV".into());
    }
    let mut text = String::with_capacity(bytes.len() + 1);
    utf8_or_windows(&bytes).lines().flat_map(|line| line.split('\r')).for_each(|line| text.extend([line, "\n"]));
    Ok(text)
}

fn is_blank(line: &str) -> bool {
    line.trim_start().starts_with('#') || line.chars().all(|letter| letter.is_whitespace() || ",;".contains(letter))
}

fn from_csv(text: String, skipped: usize, separator: u8, has_options: bool) -> Result<Lines, String> {
    let start: usize = text.split_inclusive('\n').take(skipped).map(str::len).sum();
    let mut input = Cursor::new(text);
    input.set_position(start as u64);
    // The line after the text shows whether a quote was left open: it ends up in that field.
    let mut reader = csv::ReaderBuilder::new().delimiter(separator).flexible(true).from_reader(input.chain(&b"\0"[..]));
    let header = reader.headers().map_err(|error| error.to_string())?;
    let columns: Vec<String> = header.iter().map(column).collect();
    if header.as_slice().contains('\0') {
        return Err("a quote in the header is not closed".into());
    }
    for (number, name) in columns.iter().enumerate().filter(|(_, name)| has_options || *name == "cid") {
        if (is_option(name)? || name == "cid") && columns[..number].contains(name) {
            return Err(format!("the header has the column {name:?} twice: remove one"));
        }
    }
    let mut record = csv::StringRecord::new();
    Ok(Box::new(std::iter::from_fn(move || {
        while reader.read_record(&mut record).ok()? && record.as_slice() != "\0" {
            let is_open = record.as_slice().ends_with('\0');
            let spanned = record.as_slice().matches('\n').count() + usize::from(!is_open);
            let fields = if is_open {
                Err("a quote is not closed, so this line and all after it were not read".into())
            } else if record.as_slice().trim().is_empty() || (record.len() == 1 && is_blank(&record[0])) {
                continue;
            } else if record.iter().skip(columns.len()).any(|value| !value.trim().is_empty()) {
                Err("the line has more columns than the header: put quotes around values that contain the separator"
                    .into())
            } else {
                fields(
                    columns.iter().cloned().zip(record.iter().map(|value| value.trim().to_owned())).collect(),
                    has_options,
                )
            };
            return Some(Line {
                number: (reader.position().line() + skipped as u64).saturating_sub(spanned as u64),
                fields,
            });
        }
        None
    })))
}

fn from_json(line: &str, has_options: bool) -> Result<(Cid, Pairs), String> {
    let object: Map<String, Value> =
        serde_json::from_str(line).map_err(|error| format!("each line must be a JSON object: {error}"))?;
    let mut pairs = Pairs::new();
    for (key, value) in &object {
        match (column(key).as_str(), value) {
            ("metadata" | "meta", Value::Object(inner)) => {
                pairs.extend(inner.iter().map(|(key, value)| (format!("meta-{key}"), text_of(value))))
            }
            (REQUESTS, _) => pairs.push((REQUESTS.to_owned(), line.to_owned())),
            (name, value) => pairs.push((name.to_owned(), text_of(value))),
        }
    }
    fields(pairs, has_options)
}

fn text_of(value: &Value) -> String {
    match value {
        Value::Null => String::new(),
        Value::String(text) => text.clone(),
        Value::Array(values) => values.iter().map(text_of).collect::<Vec<_>>().join(","),
        other => other.get("/").map_or_else(|| other.to_string(), text_of),
    }
}

fn fields(pairs: Pairs, has_options: bool) -> Result<(Cid, Pairs), String> {
    let (mut found, mut options) = (None, Pairs::new());
    let is_sharded = pairs.iter().any(|(name, value)| name == "type" && value.ends_with("-pin"));
    for (name, value) in pairs.into_iter().filter(|(_, value)| !value.is_empty()) {
        match name.as_str() {
            "cid" => found = Some(cid(&value)?),
            _ if !has_options => {}
            "type" | "reference" | "shard-size" if is_sharded => options.push((name, value)),
            // Where an export says that the content was. Other programs can mean something else by this column.
            "allocations" if value.split(',').all(|peer| peer.parse::<PeerId>().is_ok()) => options.push((name, value)),
            REQUESTS => options.push((name, value)),
            "mode" => options.push((name, value.to_ascii_lowercase())),
            _ => options.extend(is_option(&name)?.then_some((name, value))),
        }
    }
    Ok((found.ok_or("the line has no CID")?, options))
}

/// The name of a column, as a parameter. Keys of metadata keep their spelling.
fn column(name: &str) -> String {
    let name = name.trim();
    let lowered = name.to_ascii_lowercase().replace(['_', ' ', '.'], "-");
    if lowered.starts_with("meta-") { format!("meta-{}", &name[5..]) } else { lowered.replace("-factor", "") }
}

fn is_option(name: &str) -> Result<bool, String> {
    if name == "cid" || IGNORED.contains(&name) {
        return Ok(false);
    }
    let unknown = || {
        format!(
            "unknown column {:?}: call it meta-KEY to keep it as metadata, or use cid, {}",
            shortened(name),
            OPTIONS.join(", ")
        )
    };
    (name.starts_with("meta-") || OPTIONS.contains(&name)).then_some(true).ok_or_else(unknown)
}

fn cid(text: &str) -> Result<Cid, String> {
    let text = text.trim().trim_matches('"');
    let bare = ["/ipfs/", "ipfs://"].iter().find_map(|prefix| text.strip_prefix(prefix)).unwrap_or(text);
    let parsed = Some(bare.trim_end_matches('/')).filter(|bare| bare.len() <= 1_000).and_then(|bare| bare.parse().ok());
    parsed.ok_or_else(|| format!("{:?} is not a CID", shortened(text)))
}

fn shortened(text: &str) -> &str {
    &text[..text.floor_char_boundary(100)]
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const CID: &str = "QmZULkCELmmk5XNfCgTnCyFgAVxBRBXyDHGGMVoLFLiXEN";

    /// Reads a list in which `@` is a CID.
    fn shown(list: impl AsRef<[u8]>) -> Result<Vec<String>, String> {
        let list = list.as_ref().split(|byte| *byte == b'@').collect::<Vec<_>>().join(CID.as_bytes());
        let show = |line: Line| match line.fields {
            Ok((_, pairs)) => {
                pairs.iter().fold(line.number.to_string(), |all, (name, value)| format!("{all} {name}={value}"))
            }
            Err(error) => format!("{}: {error}", line.number),
        };
        Ok(read(&list, true)?.map(show).collect())
    }

    #[test]
    fn every_form_of_a_list_gives_the_same_pin() {
        let utf16: Vec<u8> =
            format!("\u{feff}CID\tName\r\n{CID}\tKöln, Dom\r\n").encode_utf16().flat_map(u16::to_le_bytes).collect();
        for list in [
            "cid,name\n@,\"Köln, Dom\"".as_bytes(),
            "\u{feff}\"Name\";\"CID\";\r\nKöln, Dom; /ipfs/@ ;\r\n;;\r\n".as_bytes(),
            b"name|cid\rK\xf6ln, Dom|@\r",
            "\n{\"cid\":{\"/\":\"@\"},\"name\":\"Köln, Dom\",\"type\":\"pin\",\"metadata\":null}".as_bytes(),
            &utf16,
        ] {
            assert_eq!(shown(list).unwrap(), ["2 name=Köln, Dom"], "{}", String::from_utf8_lossy(list));
        }
    }

    #[test]
    fn errors_have_the_numbers_of_their_lines() {
        assert_eq!(shown("# x\n@\n\nnone\nipfs://@").unwrap(), ["2", "4: \"none\" is not a CID", "5"]);
        let lines = shown("sep=;\r\ncid;Meta_Team\r\n\r\n@;\"a\r\nb\"\r\n;x\r\n@;a;b\r\n@;\"open\r\n@;c").unwrap();
        let starts: Vec<_> = lines.iter().map(|line| &line[..line.len().min(20)]).collect();
        assert_eq!(
            starts,
            ["4 meta-Team=a\nb", "6: the line has no C", "7: the line has more", "8: a quote is not cl"]
        );
    }

    #[test]
    fn a_list_that_cannot_be_used_is_refused_as_a_whole() {
        for (list, cause) in [
            ("", "empty"),
            ("[]", "array"),
            ("@,x", "must name"),
            ("cid,team\n", "unknown column"),
            ("cid,CID", "twice"),
            ("PK\x03\x04\0", "not a text"),
        ] {
            assert!(shown(list).unwrap_err().contains(cause), "{list}");
        }
    }

    proptest! {
        #[test]
        fn any_text_gives_lines_in_ascending_order(list in "(cid,name\n)?(cid|meta-|sep=|[ä,;\"{}#\r\n\t ]){0,40}") {
            let numbers: Vec<u64> = read(list.as_bytes(), true).into_iter().flatten().map(|line| line.number).collect();
            prop_assert!(numbers.is_sorted_by(|a, b| a < b) && !numbers.contains(&0));
        }
    }
}
