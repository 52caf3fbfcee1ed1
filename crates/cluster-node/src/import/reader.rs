//! Reads the pins of an import: JSON objects one after the other, as `state export` writes them, or arrays of them.

#[cfg(any(test, fuzzing))]
pub mod fuzzing;

use crate::state::OfflineError;
use cluster_component::text::{json_problem, newlines, utf8_or_windows};
use cluster_core::pinset::sharded;
use cluster_types::{Pin, PinMode, PinType, StateEntry};
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::Value;
use std::cell::LazyCell;
use std::io::Read;

/// How many bytes of the input are read at a time.
pub(super) const INPUT_BYTES: usize = 256 << 10;

/// The largest pin in the input, in bytes.
pub(super) const PIN_BYTES_MAX: usize = 8 << 20;

/// Reads as many pins at a time as are complete in its buffer.
pub(super) struct PinReader<R> {
    input: R,
    /// How many bytes it reads at a time.
    step_bytes: u64,
    buffer: Vec<u8>,
    /// How many lines came before the buffer.
    lines: usize,
    pins: u64,
    place: Place,
}

/// What was read last.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Place {
    OutsideArray,
    OpeningBracket,
    PinInArray,
    Comma,
}

impl<R: Read> PinReader<R> {
    pub(super) fn new(input: R) -> Self {
        Self {
            input,
            step_bytes: INPUT_BYTES as u64,
            buffer: Vec::new(),
            lines: 0,
            pins: 0,
            place: Place::OutsideArray,
        }
    }

    /// How many pins were read.
    pub(super) fn pins(&self) -> u64 {
        self.pins
    }

    /// Reads more input, and calls `each` for every complete pin. Returns `false` at the end.
    pub(super) fn next_pins(&mut self, each: &mut dyn FnMut(StateEntry)) -> Result<bool, OfflineError> {
        let has_more = self.input.by_ref().take(self.step_bytes).read_to_end(&mut self.buffer)? > 0;
        let mut at = 0;
        loop {
            let rest = self.buffer[at..].trim_ascii_start();
            at = self.buffer.len() - rest.len();
            let (place, length) = match (self.place, rest.first()) {
                (place, None) if has_more || place == Place::OutsideArray => break,
                (_, None) => return Err(self.invalid(at, "the array has no end: the file is cut off")),
                (Place::OutsideArray, Some(b'[')) => (Place::OpeningBracket, 1),
                (Place::OpeningBracket | Place::PinInArray, Some(b']')) => (Place::OutsideArray, 1),
                (Place::PinInArray, Some(b',')) => (Place::Comma, 1),
                (Place::PinInArray, _) => return Err(self.invalid(at, "expected `,` or `]`")),
                (Place::Comma, Some(b']')) => return Err(self.invalid(at, "trailing comma: remove it")),
                (place, _) => {
                    let Some((pin, length)) = self.pin_at(at, has_more)? else { break };
                    self.pins += u64::from(!matches!(pin, StateEntry::Record(..)));
                    each(pin);
                    (if place == Place::OutsideArray { place } else { Place::PinInArray }, length)
                }
            };
            (self.place, at) = (place, at + length);
        }
        self.lines = self.lines_before(at);
        self.buffer.drain(..at);
        Ok(has_more)
    }

    /// Returns the pin that begins here, and its length. `None`: its end is not read yet.
    fn pin_at(&self, at: usize, has_more: bool) -> Result<Option<(StateEntry, usize)>, OfflineError> {
        let mut text = &self.buffer[at..];
        // The parser takes a number that is cut off, such as `-` or `1.`, for an invalid one.
        while let ([rest @ .., b'-' | b'+' | b'.' | b'e' | b'E'], true) = (text, has_more) {
            text = rest;
        }
        let read =
            first(text).and_then(|(pin, length)| Ok((with_requests(pin, &text[..length])?, length))).or_else(|_| {
                // Skipping a value does not check its encoding.
                let (IgnoredAny, length) = first(text)?;
                let text = &text[..length];
                match StateEntry::record_from_json(text) {
                    Some(record) => Ok((record, length)),
                    None => Ok((with_requests(serde_json::from_str(&utf8_or_windows(text))?, text)?, length)),
                }
            });
        match read.map_err(|error: serde_json::Error| (error.is_eof() && has_more, error)) {
            Ok(read) => Ok(Some(read)),
            Err((true, _)) if self.buffer.len() - at <= PIN_BYTES_MAX => Ok(None),
            Err((true, _)) => Err(self.invalid(at, &format!("it is larger than {PIN_BYTES_MAX} bytes"))),
            Err((false, error)) => {
                // Skipping has less exact errors.
                let exact = first::<Value>(text).err().filter(|_| error.is_syntax());
                Err(self.error(json_problem(text, self.lines_before(at), &exact.unwrap_or(error))))
            }
        }
    }

    fn lines_before(&self, at: usize) -> usize {
        self.lines + newlines(&self.buffer[..at])
    }

    fn invalid(&self, at: usize, reason: &str) -> OfflineError {
        self.error(format!("line {}: {reason}", self.lines_before(at) + 1))
    }

    fn error(&self, reason: String) -> OfflineError {
        OfflineError::Pin { number: self.pins + 1, reason }
    }
}

/// Reads the text of a pin again if it can have requests. Few have any, and their reader is slower.
fn with_requests(pin: Pin, text: &[u8]) -> serde_json::Result<StateEntry> {
    let text = utf8_or_windows(text);
    let mut entry = if text.contains("\"requests\"") { serde_json::from_str(&text)? } else { pin.into() };
    match &mut entry {
        StateEntry::Pin(pin) => complete(pin, || serde_json::from_str(&text).ok()),
        StateEntry::Requests(requests) => {
            let line = LazyCell::new(|| serde_json::from_str::<Value>(&text).unwrap_or_default());
            for (owner, pin) in &mut requests.by_owner {
                let is_own = |request: &&Value| request["owner"].as_str().unwrap_or_default() == owner.as_str();
                complete(pin, || Some(line["requests"].as_array()?.iter().rfind(is_own)?["pin"].clone()));
            }
        }
        StateEntry::Record(..) => {}
    }
    Ok(entry)
}

/// Gives a pin the type and the depth that keep its content. Only the depth is stored, and its default would keep one block.
fn complete(pin: &mut Pin, json: impl FnOnce() -> Option<Value>) {
    if pin.kind == PinType::Bad {
        pin.kind = PinType::Data;
    }
    let has_only_depth = |json: Value| json["max_depth"] == 0 && json["mode"].is_null();
    let is_direct =
        |pin: &Pin| pin.max_depth == 0 && (pin.options.mode == PinMode::Direct || json().is_some_and(has_only_depth));
    match pin.kind {
        PinType::Meta if sharded::lacks_list(pin) => *pin = sharded::as_whole(pin),
        PinType::Shard if pin.max_depth == 0 => pin.max_depth = 1,
        PinType::Data if !is_direct(pin) => pin.max_depth = -1,
        _ => {}
    }
}

/// Returns the first value of a text, and its length.
fn first<T: DeserializeOwned>(text: &[u8]) -> serde_json::Result<(T, usize)> {
    let mut values = serde_json::Deserializer::from_slice(text).into_iter();
    let value = values.next().unwrap_or_else(|| serde_json::from_slice(text))?;
    Ok((value, values.byte_offset()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_buffer_can_end_anywhere_in_a_pin() {
        let pin = r#"{"name":"Köln \u00e4","max_depth":-1,"other":[-1.5e+3,true,null],"cid":"bafkqaaa"}"#;
        let utf8 = format!("{pin}\n[{pin}, {pin}]");
        for input in [utf8.chars().map(|c| u8::try_from(c).unwrap()).collect(), utf8.into_bytes()] {
            for step_bytes in 1..100 {
                let (mut reader, mut names) = (PinReader { step_bytes, ..PinReader::new(&input[..]) }, Vec::new());
                while reader.next_pins(&mut |pin| names.push(pin.into_pin().unwrap().options.name)).unwrap() {}
                assert_eq!(names, ["Köln ä"; 3], "{step_bytes}");
            }
        }
    }
}
