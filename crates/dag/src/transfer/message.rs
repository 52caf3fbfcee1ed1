//! The messages from the receiver to the sender. All numbers are unsigned varints.
//!
//! ```text
//! message = length (0 want* | 1 want* | 2 number* | 3 | 4 bytes)       a copy, a read, skips, a reader waits, credit
//! want    = cid (0 | 1 levels | 2 start end | 3 | 4 level length path)
//! ```

use super::{Scope, Want};
use cid::Cid;
use unsigned_varint::{decode, encode};

/// The most wants in a request: more than the entries of the largest directory that is usually one block.
pub const WANTS_MAX: usize = 8_192;

/// The longest message in bytes. It has room for the most wants, and for the skips of all that can wait.
pub const MESSAGE_MAX: usize = 1 << 20;

/// A message from the receiver.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Message {
    /// The first message.
    Request {
        /// Whether a client reads the content. Otherwise it is copied in the background.
        is_read: bool,
        /// What to send, in this order.
        wants: Vec<Want>,
    },
    /// The numbers of wants that need not be sent.
    Skip(Vec<u64>),
    /// The client has read all that has arrived.
    ReaderWaits,
    /// The sender continues until its answer has this many bytes in all. It has no credit at first.
    Credit(u64),
}

impl Message {
    /// Encodes the message, with its length.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut body = Vec::new();
        match self {
            Self::Request { is_read, wants } => {
                write(&mut body, &[u64::from(*is_read)]);
                wants.iter().for_each(|want| write_want(&mut body, want));
            }
            Self::Skip(numbers) => write(&mut body, &[&[2], &numbers[..]].concat()),
            Self::ReaderWaits => write(&mut body, &[3]),
            Self::Credit(bytes) => write(&mut body, &[4, *bytes]),
        }
        [encode::usize(body.len(), &mut encode::usize_buffer()), &body].concat()
    }

    /// Decodes a message without its length. `None` if it is invalid.
    #[must_use]
    pub fn decode(mut body: &[u8]) -> Option<Self> {
        Some(match number(&mut body)? {
            kind @ (0 | 1) => Self::Request { is_read: kind == 1, wants: list(body, WANTS_MAX, read_want)? },
            2 => Self::Skip(list(body, super::stack::WAITING_MAX, number)?),
            3 => Self::ReaderWaits,
            4 => Self::Credit(number(&mut body)?),
            _ => return None,
        })
    }
}

fn write(out: &mut Vec<u8>, numbers: &[u64]) {
    numbers.iter().for_each(|number| out.extend_from_slice(encode::u64(*number, &mut encode::u64_buffer())));
}

fn write_want(out: &mut Vec<u8>, want: &Want) {
    out.extend(want.cid.to_bytes());
    match &want.scope {
        Scope::All => write(out, &[0]),
        Scope::Levels(levels) => write(out, &[1, (*levels).into()]),
        Scope::Bytes(range) => write(out, &[2, range.start, range.end]),
        Scope::Entries => write(out, &[3]),
        Scope::Path(names, level) => {
            write(out, &[4, (*level).into(), names.len() as u64]);
            out.extend_from_slice(names.as_bytes());
        }
    }
}

fn number(bytes: &mut &[u8]) -> Option<u64> {
    let (number, rest) = decode::u64(bytes).ok()?;
    *bytes = rest;
    Some(number)
}

fn list<T>(mut bytes: &[u8], most: usize, read: fn(&mut &[u8]) -> Option<T>) -> Option<Vec<T>> {
    let mut items = Vec::new();
    while !bytes.is_empty() {
        items.push(read(&mut bytes).filter(|_| items.len() < most)?);
    }
    Some(items)
}

fn read_want(bytes: &mut &[u8]) -> Option<Want> {
    let cid = Cid::read_bytes(&mut *bytes).ok()?;
    let scope = match number(bytes)? {
        0 => Scope::All,
        1 => Scope::Levels(number(bytes)?.try_into().ok()?),
        2 => Scope::Bytes(number(bytes)?..number(bytes)?),
        3 => Scope::Entries,
        4 => {
            let (level, length) = (number(bytes)?.try_into().ok()?, usize::try_from(number(bytes)?).ok()?);
            Scope::path(str::from_utf8(bytes.split_off(..length)?).ok()?, level)
        }
        _ => return None,
    };
    Some(Want { cid, scope })
}
