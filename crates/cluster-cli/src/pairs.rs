//! Reads keys with their values from the command line.

use std::collections::BTreeMap;
use std::io;

/// Reads `KEY VALUE` and `KEY=VALUE`. The value `-` stands for standard input, so that secrets need not be arguments.
///
/// # Errors
/// If a key lacks its value, or comes twice.
pub fn read(words: &[String]) -> io::Result<BTreeMap<String, String>> {
    let mut pairs = BTreeMap::new();
    let mut words = words.iter();
    while let Some(word) = words.next() {
        let pair = word.split_once('=').or_else(|| Some((word.as_str(), words.next()?.as_str())));
        let (key, value) = pair.ok_or_else(|| {
            io::Error::other("the last key has no value: give KEY VALUE, and separate the items of a list by commas")
        })?;
        let value = if value == "-" { of_input()? } else { value.to_owned() };
        if pairs.insert(key.to_owned(), value).is_some() {
            return Err(io::Error::other(format!("{key:?} is given twice")));
        }
    }
    Ok(pairs)
}

/// An empty input is more likely a failed command than an empty value.
fn of_input() -> io::Result<String> {
    let text = io::read_to_string(io::stdin())
        .map_err(|error| io::Error::other(format!("cannot read standard input: {error}")))?;
    match text.trim_start_matches('\u{feff}').trim() {
        "" => Err(io::Error::other("standard input is empty: for an empty value, give \"\"")),
        value => Ok(value.to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_key_needs_one_value() {
        let of = |line: &str| {
            read(&Vec::from_iter(line.split(' ').map(String::from))).map(|pairs| format!("{pairs:?}")).ok()
        };

        assert_eq!(of("a x=y b=x=y c="), Some(r#"{"a": "x=y", "b": "x=y", "c": ""}"#.into()));
        assert_eq!([of("a 1 2"), of("a 1 a=2")], [None, None]);
    }
}
