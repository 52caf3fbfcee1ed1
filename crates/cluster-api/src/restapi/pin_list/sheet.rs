//! Lists in CSV, with a header.

use super::fields::{column, content_column, is_option};
use super::input::{Input, LINE_BYTES_MAX};
use super::{COLUMNS_MAX, Output, Pairs, is_blank, plain, shortened};
use cluster_component::text::{newlines, utf8_or_windows};
use csv::{ByteRecord, ReaderBuilder};
use std::io::{self, Read};

/// The longest header. Each row gets a copy of the names.
pub(super) const HEADER_BYTES_MAX: usize = 32 << 10;

const OPEN_QUOTE: &str =
    "a quote is not closed, or the line is longer than 1 MiB, so this line and all after it were not read";

pub(super) struct Header {
    separator: u8,
    columns: Vec<String>,
    /// The column of the content.
    key: &'static str,
}

impl Header {
    /// Reads a line as a header, if it names a column for the content.
    pub(super) fn find(line: &str) -> io::Result<Option<Self>> {
        for separator in *b",;\t|" {
            let cells = || line.split(char::from(separator)).map(|name| column(name.trim().trim_matches('"')));
            // A column of row numbers is not a comment.
            if is_blank(line) && cells().next().is_none_or(|name| name != "#") {
                continue;
            }
            let names: Vec<String> = cells().take(COLUMNS_MAX + 1).collect();
            if content_column(names.iter()).is_none() || plain::mentions_content(line) {
                continue;
            }
            // Spreadsheets can save thousands of empty columns.
            let named = line.trim_end_matches(char::from(separator));
            if line.len() > HEADER_BYTES_MAX || named.matches(char::from(separator)).count() >= COLUMNS_MAX {
                return Err(io::Error::other(format!(
                    "the header has more than {COLUMNS_MAX} columns or 32 KiB: remove some columns"
                )));
            }
            let text = format!("{line}\n\0");
            let mut reader = ReaderBuilder::new().delimiter(separator).from_reader(text.as_bytes());
            let names = reader.headers()?;
            if names.as_slice().contains('\0') {
                return Err(io::Error::other("a quote in the header is not closed: keep the header on one line"));
            }
            let columns: Vec<String> =
                names.iter().take(COLUMNS_MAX).map(|name| column(name.trim().trim_matches('"'))).collect();
            if let Some(key) = content_column(columns.iter()) {
                return Ok(Some(Self { separator, columns, key }));
            }
        }
        Ok(None)
    }

    /// The values of a row. `None` for an empty row, a comment, or the header again.
    fn pairs(&self, record: &ByteRecord) -> Option<Result<Pairs, String>> {
        let values = || record.iter().map(|value| utf8_or_windows(value).trim().to_owned());
        if values().all(|value| value.is_empty())
            || (record.len() == 1 && values().all(|value| is_blank(&value)))
            || values().map(|value| column(&value)).eq(self.columns.iter().map(String::as_str))
        {
            return None;
        }
        if record.iter().skip(self.columns.len()).any(|value| !value.trim_ascii().is_empty()) {
            return Some(Err(
                "the line has more columns than the header: put quotes around values that contain the separator".into(),
            ));
        }
        let pairs = self.columns.iter().zip(values()).filter(|(_, value)| !value.is_empty());
        let pairs: Pairs = pairs.map(|(name, value)| (name.clone(), value)).collect();
        Some(if pairs.iter().any(|(name, _)| name == self.key) { Ok(pairs) } else { Err("the line has no CID".into()) })
    }
}

/// Reads the rows after the header.
pub(super) fn read(input: Input<'_>, header: &Header, out: &mut Output<'_>) -> io::Result<()> {
    for (number, name) in header.columns.iter().enumerate() {
        if (name == header.key || (out.has_options && is_option(name))) && header.columns[..number].contains(name) {
            return Err(io::Error::other(format!("the header has the column {:?} twice: remove one", shortened(name))));
        }
    }
    let (skipped, mut record) = (input.number - 1, ByteRecord::new());
    // The line after the text shows whether a quote was left open: it ends up in that field.
    let input = input.chain(&b"\0"[..]).take(0);
    let mut reader =
        ReaderBuilder::new().delimiter(header.separator).has_headers(false).flexible(true).from_reader(input);
    loop {
        // The library has no limit for a record, so its input ends there.
        reader.get_mut().set_limit(LINE_BYTES_MAX as u64);
        let has_record = reader.read_byte_record(&mut record)?;
        if record.as_slice() == b"\0" {
            return Ok(());
        }
        let is_open = !has_record || record.as_slice().ends_with(b"\0") || reader.get_ref().limit() == 0;
        let spanned = newlines(record.as_slice()) + usize::from(!is_open);
        let number = (reader.position().line() + skipped).saturating_sub(spanned as u64);
        if is_open {
            return out.push(number, Err(OPEN_QUOTE.into()));
        }
        if let Some(pairs) = header.pairs(&record) {
            out.push(number, pairs)?;
        }
    }
}
