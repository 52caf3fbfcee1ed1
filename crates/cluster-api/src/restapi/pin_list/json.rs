//! Finds the entries of a list in JSON: values one after another, an array, or a list in an object.
//!
//! This only matches quotes and brackets. So an entry is measured before it is parsed, and a bad one does not stop the
//! others.

use super::input::Input;
use super::{COLUMNS_MAX, Output, json_fields, pair};
use cluster_component::text::utf8_or_windows;
use std::io::{self, BufRead};

pub(super) const NOT_AN_ENTRY: &str = "each entry of a list in JSON must be an object, or a CID in quotes";

/// The largest entry without its indentation: the requests for a CID can have 4 MiB, and their pin 512 KiB.
const ENTRY_BYTES_MAX: usize = 5 << 20;

/// The most values in an entry. An export has at least 12 bytes for each.
const VALUES_MAX: usize = 350_000;

/// The fields in which programs return an array of pins. Kubo has an object `Keys`.
const LISTS: [&str; 7] = ["results", "rows", "files", "pins", "value", "items", "data"];

/// Whether a line begins like JSON, and not like the title `[Draft]`.
pub(super) fn begins(line: &[u8]) -> bool {
    match line.trim_ascii_start() {
        [b'[', rest @ ..] => rest.trim_ascii_start().first().is_none_or(|byte| b"{\"]".contains(byte)),
        other => other.starts_with(b"{"),
    }
}

pub(super) fn read(mut input: Input<'_>, out: &mut Output<'_>) -> io::Result<()> {
    while let Some(byte) = skip(&mut input, b",;")? {
        match byte {
            b'[' => drop(list(&mut input, out)?),
            b'{' | b'"' => outer_value(&mut input, out)?,
            _ => {
                if byte != b'#' {
                    out.push(input.number, Err(NOT_AN_ENTRY.into()))?;
                }
                input.skip_until(b'\n')?;
            }
        }
    }
    Ok(())
}

/// Skips white space and these bytes, and returns the next one.
fn skip(input: &mut Input<'_>, separators: &[u8]) -> io::Result<Option<u8>> {
    while input.peek()?.is_some_and(|byte| byte.is_ascii_whitespace() || separators.contains(&byte)) {
        input.consume(1);
    }
    input.peek()
}

/// Reads an entry, or an object around a list.
fn outer_value(input: &mut Input<'_>, out: &mut Output<'_>) -> io::Result<()> {
    let (number, mut value, mut listed) = (input.number, Value::default(), None);
    let mut may_have_list = true;
    // An object at the start of a line shows that the line before was cut off.
    let is_cut = |value: &Value, byte| byte == b'{' && value.last_byte == b'\n';
    while let End::Before(byte) =
        value.read(input, |value, byte| is_cut(value, byte) || (may_have_list && value.is_before_list(byte)))?
        && !is_cut(&value, byte)
    {
        may_have_list = false;
        if !json_fields::has_content(&format!("{}0}}", utf8_or_windows(&value.text))) {
            listed = Some(list(input, out)?);
            value.text.push(b'0');
        }
    }
    let Some(listed) = listed else { return entry(number, &value, None, out) };
    let checked = value.text().and_then(|text| json_fields::check_wrapper(&text, listed, &mut out.notes));
    checked.map_err(|error| io::Error::other(format!("line {number}: {error}")))
}

/// Reads an array of entries, or an object whose keys are their CIDs. Returns their number.
fn list(input: &mut Input<'_>, out: &mut Output<'_>) -> io::Result<usize> {
    let (has_keys, mut count) = (input.peek()? == Some(b'{'), 0);
    input.consume(1);
    while !matches!(skip(input, b",")?, Some(b']' | b'}')) {
        let (number, key) = (input.number, has_keys.then(|| inner_value(input)).transpose()?);
        skip(input, b":")?;
        entry(number, &inner_value(input)?, key, out)?;
        count += 1;
    }
    input.consume(1);
    Ok(count)
}

fn inner_value(input: &mut Input<'_>) -> io::Result<Value> {
    let (number, mut value) = (input.number, Value::default());
    let stops = |value: &Value, byte| {
        if value.is_in_string { byte == b'\n' } else { value.depth == 0 && b",]}".contains(&byte) }
    };
    if !matches!(value.read(input, stops)?, End::Input | End::Before(b'\n')) {
        return Ok(value);
    }
    Err(io::Error::other(format!("line {number}: the list is cut off, or a bracket or quote is missing")))
}

fn entry(number: u64, value: &Value, key: Option<Value>, out: &mut Output<'_>) -> io::Result<()> {
    let pairs = value.text().and_then(|text| {
        let mut pairs = json_fields::pairs(&text, out)?;
        if let Some(key) = key {
            pairs.insert(0, pair("cid", &key.text()?));
        }
        Ok(pairs)
    });
    out.push(number, pairs)
}

/// The text of one value, while it is read.
#[derive(Default)]
struct Value {
    text: Vec<u8>,
    last_byte: u8,
    depth: usize,
    is_in_string: bool,
    is_escaped: bool,
    values: usize,
    fields: usize,
}

/// Where reading has stopped.
enum End {
    Value,
    Before(u8),
    Input,
}

impl Value {
    fn read(&mut self, input: &mut Input<'_>, stops: impl Fn(&Self, u8) -> bool) -> io::Result<End> {
        loop {
            let mut count = 0;
            let end = input.fill_buf()?.iter().find_map(|&byte| {
                if stops(self, byte) {
                    return Some(End::Before(byte));
                }
                count += 1;
                self.push(byte).then_some(End::Value)
            });
            input.consume(count);
            if end.is_some() || count == 0 {
                return Ok(end.unwrap_or(End::Input));
            }
        }
    }

    /// Returns whether the value ends with this byte.
    fn push(&mut self, byte: u8) -> bool {
        self.last_byte = byte;
        // After a number or a word, one space stays, so that two do not become one.
        let is_indentation = !self.is_in_string
            && byte.is_ascii_whitespace()
            && !self.text.last().is_some_and(u8::is_ascii_alphanumeric);
        if !is_indentation && self.text.len() <= ENTRY_BYTES_MAX {
            self.text.push(byte);
        }
        match (self.is_in_string, byte) {
            (true, b'\n') => return true,
            (true, _) if self.is_escaped => self.is_escaped = false,
            (true, b'\\') => self.is_escaped = true,
            (_, b'"') => self.is_in_string = !self.is_in_string,
            (false, b'{' | b'[') => (self.depth, self.values) = (self.depth + 1, self.values + 1),
            (false, b'}' | b']') => self.depth = self.depth.saturating_sub(1),
            (false, b',') => (self.fields, self.values) = (self.fields + usize::from(self.depth == 1), self.values + 1),
            _ => {}
        }
        self.depth == 0 && !self.is_in_string && matches!(byte, b'"' | b'}' | b']')
    }

    /// Whether this byte opens a field that can have the pins.
    fn is_before_list(&self, byte: u8) -> bool {
        let names: &[&str] = match byte {
            b'[' => &LISTS,
            b'{' => &["Keys"],
            _ => return false,
        };
        let is_outer = || self.depth == 1 || (self.depth == 2 && self.text.starts_with(b"{\"data\":{"));
        let is_last = |name: &&str| {
            self.text
                .strip_suffix(b"\":")
                .and_then(|text| text.strip_suffix(name.as_bytes()))
                .is_some_and(|text| text.ends_with(b"\""))
        };
        !self.is_in_string
            && self.text.last() == Some(&b':')
            && is_outer()
            && self.fields < COLUMNS_MAX
            && names.iter().any(is_last)
    }

    fn text(&self) -> Result<std::borrow::Cow<'_, str>, String> {
        if self.text.len() > ENTRY_BYTES_MAX || self.values > VALUES_MAX || self.fields >= COLUMNS_MAX {
            return Err(format!(
                "the entry has more than 5 MiB, {COLUMNS_MAX} fields or {VALUES_MAX} values: send one object for each pin"
            ));
        }
        Ok(utf8_or_windows(&self.text))
    }
}
