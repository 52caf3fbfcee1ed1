//! Fits text into the columns of a terminal, replaces control characters, and reads secrets.

use console::{Alignment, Term, pad_str, truncate_str};
use std::fs::File;
use std::io::{BufRead, BufReader};

/// The width of the terminal, in columns. `None` if standard output is not a terminal.
#[must_use]
pub fn columns() -> Option<usize> {
    let terminal = Term::stdout();
    terminal.is_term().then(|| usize::from(terminal.size().1))
}

/// Reads a line from the terminal without showing it. Standard error must be that terminal.
///
/// # Errors
/// When the terminal cannot be read.
pub fn read_hidden_line() -> std::io::Result<String> {
    Term::stderr().read_secure_line()
}

/// Shows control characters as `�`, because names come from other people and could contain commands for the terminal.
#[must_use]
pub fn harmless(text: &str) -> String {
    text.chars().map(|c| if is_control(c) { '\u{fffd}' } else { c }).collect()
}

/// Whether a character can end a line, command a terminal, or change the direction of the text around it.
#[must_use]
pub fn is_control(c: char) -> bool {
    c.is_control()
        || matches!(c, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// The number of columns that the [`harmless`] form of a text takes.
#[must_use]
pub fn width(text: &str) -> usize {
    console::measure_text_width(&harmless(text))
}

/// Cuts the text to at most this number of columns, and makes it [`harmless`]. A text that was cut ends in `…`.
#[must_use]
pub fn cut(text: &str, columns: usize) -> String {
    truncate_str(&harmless(text), columns, "…").into_owned()
}

/// As [`cut`], but fills short texts with blanks, so that the result has exactly this number of columns.
#[must_use]
pub fn cell(text: &str, columns: usize) -> String {
    pad_str(&cut(text, columns), columns, Alignment::Left, None).into_owned()
}

/// The terminal at which a person can answer, also while standard input is a pipe.
#[derive(Debug)]
pub struct Prompt(File);

impl Prompt {
    /// `None` if nobody would see a question, or could answer it.
    #[must_use]
    pub fn open() -> Option<Self> {
        Term::stderr().is_term().then(|| File::open("/dev/tty").ok().map(Self))?
    }

    /// Asks a question, and returns whether the answer is yes.
    ///
    /// # Errors
    /// When the terminal cannot be read.
    pub fn confirm(self, question: &str) -> std::io::Result<bool> {
        Term::stderr().write_str(&format!("{question} [y/N] "))?;
        let mut answer = String::new();
        BufReader::new(self.0).read_line(&mut answer)?;
        Ok(matches!(answer.trim().to_ascii_lowercase().as_str(), "y" | "yes"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_is_fitted_to_the_given_width() {
        assert_eq!(cut("short", 5), "short");
        assert_eq!(cut("longer", 5), "long…");
        assert_eq!(cell("日本語", 5), "日本…");
        assert_eq!(cell("ab", 4), "ab  ");
        assert_eq!(cut("\u{1b}[31mred", 20), "\u{fffd}[31mred");
    }
}
