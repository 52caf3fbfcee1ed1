//! What was left out of a list, for the warnings of the response.

use std::collections::{BTreeMap, BTreeSet};

/// How many columns are named, and with how many characters. Reverse proxies accept 4 KiB of headers.
const NAMES_MAX: usize = 30;
const NAME_CHARS_MAX: usize = 40;

#[derive(Debug, Default)]
pub(crate) struct Notes {
    ignored: BTreeSet<String>,
    counts: BTreeMap<&'static str, usize>,
}

impl Notes {
    /// Adds to the number of lines about which `text` is true.
    pub(crate) fn count(&mut self, text: &'static str, lines: usize) {
        if lines > 0 {
            *self.counts.entry(text).or_default() += lines;
        }
    }

    /// The warnings, in ASCII and with escaped quotes.
    pub(crate) fn warnings(&self) -> Vec<String> {
        let shown = |name: &String| {
            let mut length = 0;
            let escapes = name.chars().map(char::escape_default).take_while(|escape| {
                length += escape.len();
                length <= NAME_CHARS_MAX
            });
            escapes.flatten().collect::<String>()
        };
        let names = self.ignored.iter().take(NAMES_MAX).map(shown).collect::<Vec<_>>().join(", ");
        let more = if self.ignored.len() > NAMES_MAX { ", and more" } else { "" };
        let ignored = (!names.is_empty())
            .then(|| format!("ignored columns: {names}{more} (call one meta-KEY to keep it as metadata)"));
        ignored.into_iter().chain(self.counts.iter().map(|(text, count)| format!("{text}: {count}"))).collect()
    }

    pub(super) fn ignore(&mut self, column: &str) {
        let name = if column.is_empty() { "one without a name" } else { super::shortened(column) };
        if self.ignored.len() <= NAMES_MAX && !self.ignored.contains(name) {
            self.ignored.insert(name.to_owned());
        }
    }
}
