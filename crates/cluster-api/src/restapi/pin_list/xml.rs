//! The output of `ipfs pin remote ls --enc xml`: an element for each pin, all on one line.

use super::fields::column;
use super::input::{Input, LINE_BYTES_MAX};
use super::{Output, Pairs, shortened};
use roxmltree::{Document, Node};
use std::io::{self, BufRead, Read};

pub(super) const START: &[u8] = b"<RemotePinOutput>";
const END: &[u8] = b"</RemotePinOutput>";

/// A pin has 8 tags, and no attributes. The parser needs stack for each level, and compares all pairs of attributes.
const TAGS_MAX: usize = 32;

pub(super) fn read(mut input: Input<'_>, out: &mut Output<'_>) -> io::Result<()> {
    loop {
        let (number, mut text) = (input.number, Vec::new());
        let mut limited = input.by_ref().take(LINE_BYTES_MAX as u64);
        for _ in 0..TAGS_MAX {
            if limited.read_until(b'>', &mut text)? == 0 || text.ends_with(END) {
                break;
            }
        }
        if text.trim_ascii().is_empty() && input.peek()?.is_none() {
            return Ok(());
        }
        let invalid = |error: String| {
            io::Error::other(format!("line {number}: invalid XML: {} (use --enc json)", shortened(&error)))
        };
        out.push(number, Ok(pairs(&String::from_utf8_lossy(&text)).map_err(invalid)?))?;
    }
}

fn pairs(text: &str) -> Result<Pairs, String> {
    if text.contains(['"', '\'']) {
        return Err("unexpected quote".into());
    }
    let document = Document::parse(text).map_err(|error| error.to_string())?;
    let fields = document.root_element().children().filter(Node::is_element);
    Ok(fields.map(|field| (column(field.tag_name().name()), field.text().unwrap_or_default().to_owned())).collect())
}
