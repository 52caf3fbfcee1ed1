//! Reads lists of pins as people write them and as programs print them, in little memory whatever their size.
//!
//! The first lines show the form: `json`, `xml`, a `sheet` with a header, or `plain` lines. Each form yields named values, and
//! `fields` gives them their meaning. What is left out is recorded in `Notes`.

mod fields;
#[cfg(any(test, fuzzing))]
pub mod fuzzing;
mod input;
mod json;
mod json_fields;
mod notes;
mod plain;
mod sheet;
#[cfg(test)]
mod tests;
mod values;
mod xml;

use super::query::Pairs;
use cluster_types::Cid;
use input::Input;
pub(super) use notes::Notes;
use std::io::{self, Read};

/// The field of an export with the requests for a CID. As an option, its value is the whole line.
pub(super) const REQUESTS: &str = "requests";

/// The most columns of a sheet, or fields of a JSON object.
const COLUMNS_MAX: usize = 1_000;

/// The most lines with text above a header.
const TITLES_MAX: usize = 20;

/// An entry of a list.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Line<C = Content> {
    /// The line on which it begins, from 1.
    pub(super) number: u64,
    /// The content and its options, or what is wrong.
    pub(super) fields: Result<(C, Pairs), String>,
}

/// What a line names.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Content {
    Cid(Cid),
    /// A path that must be resolved.
    Path(String),
}

/// Passes each entry to `each`. Without `has_options`, only the content is read.
///
/// # Errors
/// When the list as a whole cannot be used, which can turn out at its end, or when `each` fails.
pub(super) fn read(
    list: impl Read,
    has_options: bool,
    each: &mut dyn FnMut(Line) -> io::Result<()>,
) -> io::Result<Notes> {
    let mut out = Output { has_options, each, notes: Notes::default() };
    read_any_form(Input::new(list)?, &mut out)?;
    Ok(out.notes)
}

/// Receives the entries of any form.
struct Output<'a> {
    has_options: bool,
    each: &'a mut dyn FnMut(Line) -> io::Result<()>,
    notes: Notes,
}

impl Output<'_> {
    fn push(&mut self, number: u64, pairs: Result<Pairs, String>) -> io::Result<()> {
        let fields = pairs.and_then(|pairs| fields::interpret(pairs, self.has_options, &mut self.notes));
        fields.transpose().map_or(Ok(()), |fields| (self.each)(Line { number, fields }))
    }
}

fn read_any_form(mut input: Input<'_>, out: &mut Output<'_>) -> io::Result<()> {
    if input.ahead()?.starts_with(xml::START) {
        return xml::read(input, out);
    }
    let mut first = Vec::new();
    while first.len() <= TITLES_MAX {
        if json::begins(input.ahead()?) {
            first.into_iter().try_for_each(|(number, _)| out.push(number, Err(json::NOT_AN_ENTRY.into())))?;
            return json::read(input, out);
        }
        let Some((number, line)) = input.line()? else { break };
        // It can be a header, without which the other lines would have another meaning.
        let text = line
            .as_ref()
            .map_err(|error| io::Error::other(format!("line {number}: {error}, in up to {COLUMNS_MAX} columns")))?;
        if let Some(header) = sheet::Header::find(text)? {
            out.notes.count("lines above the header were skipped", first.len());
            return sheet::read(input, &header, out);
        }
        if is_blank(text) || text.trim_start_matches('"').to_ascii_lowercase().starts_with("sep=") {
            continue;
        }
        let is_title = text.len() <= sheet::HEADER_BYTES_MAX && !plain::mentions_content(text);
        first.push((number, line));
        if !is_title {
            break;
        }
    }
    if first.is_empty() {
        return Err(io::Error::other("the list is empty: send one CID a line, CSV with a header, or JSON"));
    }
    plain::read(first, input, out)
}

fn is_blank(line: &str) -> bool {
    line.trim_start().starts_with('#') || line.chars().all(|letter| letter.is_whitespace() || ",;".contains(letter))
}

fn shortened(text: &str) -> &str {
    &text[..text.floor_char_boundary(100)]
}

fn pair(name: &str, value: &str) -> (String, String) {
    (name.to_owned(), value.to_owned())
}
