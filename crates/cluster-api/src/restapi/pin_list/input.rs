//! The bytes of a list: without UTF-16, and with a line feed at the end of every line.

use cluster_component::text::{newlines, utf8_or_windows, utf8_reader};
use std::io::{self, BufRead, Read};

/// The longest line of text: twice the size of the largest pin.
pub(super) const LINE_BYTES_MAX: usize = 1 << 20;

const READ_BYTES: u64 = 32 << 10;

/// How far [`Input::ahead`] looks.
const AHEAD_BYTES: usize = 256;

/// The number of a line, and its text or why it cannot be read.
pub(super) type TextLine = (u64, Result<String, String>);

pub(super) struct Input<'a> {
    /// `None` after its end.
    source: Option<Box<dyn Read + 'a>>,
    buffer: Vec<u8>,
    consumed: usize,
    last_byte: u8,
    /// The line of the next byte.
    pub(super) number: u64,
}

impl<'a> Input<'a> {
    pub(super) fn new(list: impl Read + 'a) -> io::Result<Self> {
        Ok(Self {
            source: Some(Box::new(utf8_reader(list)?)),
            buffer: Vec::new(),
            consumed: 0,
            last_byte: b'\n',
            number: 1,
        })
    }

    /// The next few bytes.
    pub(super) fn ahead(&mut self) -> io::Result<&[u8]> {
        self.fill_buf().map(|bytes| &bytes[..bytes.len().min(AHEAD_BYTES)])
    }

    pub(super) fn peek(&mut self) -> io::Result<Option<u8>> {
        Ok(self.fill_buf()?.first().copied())
    }

    pub(super) fn line(&mut self) -> io::Result<Option<TextLine>> {
        let (number, mut line) = (self.number, Vec::new());
        self.take(LINE_BYTES_MAX as u64 + 1).read_until(b'\n', &mut line)?;
        match line.pop() {
            None => Ok(None),
            Some(b'\n') => Ok(Some((number, Ok(utf8_or_windows(&line).into_owned())))),
            Some(_) => {
                self.skip_until(b'\n')?;
                Ok(Some((number, Err("the line is longer than 1 MiB: put each pin on a line of its own".into()))))
            }
        }
    }

    fn refill(&mut self) -> io::Result<()> {
        let (Some(source), mut piece) = (&mut self.source, Vec::new()) else { return Ok(()) };
        self.buffer.drain(..std::mem::take(&mut self.consumed));
        if source.take(READ_BYTES).read_to_end(&mut piece)? == 0 {
            self.source = None;
            piece.extend((self.last_byte != b'\n').then_some(b'\n'));
        }
        if self.last_byte != b'\r' && !piece.contains(&b'\r') && !piece.contains(&0) {
            self.last_byte = piece.last().copied().unwrap_or(self.last_byte);
            self.buffer.append(&mut piece);
        }
        for byte in piece {
            match (std::mem::replace(&mut self.last_byte, byte), byte) {
                (_, 0) => {
                    return Err(io::Error::other(
                        "the list is not a text file: unpack it, or save a spreadsheet as CSV",
                    ));
                }
                (b'\r', b'\n') => {}
                (_, b'\r') => self.buffer.push(b'\n'),
                _ => self.buffer.push(byte),
            }
        }
        Ok(())
    }
}

impl BufRead for Input<'_> {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        while self.buffer.len() - self.consumed < AHEAD_BYTES && self.source.is_some() {
            self.refill()?;
        }
        Ok(&self.buffer[self.consumed..])
    }

    fn consume(&mut self, count: usize) {
        self.number += newlines(&self.buffer[self.consumed..][..count]) as u64;
        self.consumed += count;
    }
}

impl Read for Input<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.fill_buf()?.read(buffer)?;
        self.consume(count);
        Ok(count)
    }
}
