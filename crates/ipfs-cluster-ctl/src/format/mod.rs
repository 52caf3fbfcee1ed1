//! Formats responses as the reference's text or JSON, or in a form that fits the user's terminal.

pub(crate) mod dot;
pub(crate) mod human;
pub(crate) mod jobs;
pub(crate) mod settings;
mod space;
pub(crate) mod state;
mod table;
mod text;
mod trash;
mod users;

pub(crate) use cluster_cli::progress::Progress;
pub(crate) use text::Text;

use crate::cli::Encoding;
use cluster_cli::terminal;
use serde::Serialize;
use serde_json::ser::PrettyFormatter;

/// A value that commands can show.
pub(crate) trait Show: Text + Serialize {
    /// Prints the value in the chosen encoding.
    fn show(&self, encoding: Encoding) {
        print!("{}", self.shown(encoding, terminal::columns()));
    }

    /// Returns the value in this encoding. `columns` is the width of the terminal, if there is one.
    fn shown(&self, encoding: Encoding, columns: Option<usize>) -> String {
        match (encoding, columns) {
            (Encoding::Json, _) => json(self),
            (Encoding::Auto, Some(columns)) => self.fitted(columns),
            _ => self.text(),
        }
    }

    /// Prints the value as a part of a list. `columns` is the width of the terminal, if there is one.
    fn show_row(&self, encoding: Encoding, columns: Option<usize>) {
        match columns.filter(|_| encoding == Encoding::Auto) {
            Some(columns) => print!("{}", self.row(columns)),
            None => self.show(encoding),
        }
    }
}

impl<T: Text + Serialize> Show for T {}

/// JSON as the reference prints it: indented by four spaces, with Go's escapes and a line end.
pub(crate) fn json<T: Serialize + ?Sized>(value: &T) -> String {
    let mut bytes = Vec::new();
    let mut serializer = serde_json::Serializer::with_formatter(&mut bytes, PrettyFormatter::with_indent(b"    "));
    // Every value shown here was read from JSON, so it can be written as JSON.
    value.serialize(&mut serializer).expect("a value read as JSON can be written as JSON");
    escape_json(&String::from_utf8_lossy(&bytes), &['<', '>', '&']) + "\n"
}

/// Escapes the controls that JSON allows in its strings, and these characters. The values stay the same.
pub(crate) fn escape_json(json: &str, also: &[char]) -> String {
    let mut out = String::with_capacity(json.len() + 1);
    for character in json.chars() {
        if also.contains(&character) || (character != '\n' && terminal::is_control(character)) {
            out.push_str(&format!("\\u{:04x}", u32::from(character)));
        } else {
            out.push(character);
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;
    use cluster_types::GlobalPinInfo;

    /// Scripts that run the tool in a container may have a terminal there.
    #[test]
    fn text_encoding_matches_the_reference_even_on_a_terminal() {
        let info = GlobalPinInfo {
            peer_map: [(cluster_types::PeerId::random(), Default::default())].into(),
            ..Default::default()
        };
        assert_eq!(info.shown(Encoding::Text, Some(80)), info.text());
        assert_eq!(info.shown(Encoding::Auto, None), info.text());
        assert_ne!(info.shown(Encoding::Auto, Some(80)), info.text());
    }
}
