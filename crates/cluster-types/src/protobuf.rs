//! Reads the fields of a protocol buffer without copying them, and writes fields.

use unsigned_varint::{decode, encode};

/// The bytes are not a protocol buffer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Malformed;

/// The value of a field.
#[derive(Debug)]
pub enum Value<'a> {
    /// A varint.
    Number(u64),
    /// Bytes, a text or a message.
    Bytes(&'a [u8]),
    /// A number of fixed size, which none of our messages has.
    Fixed,
}

/// The bytes of a message that are not read yet.
#[derive(Debug)]
pub struct Reader<'a>(pub &'a [u8]);

impl<'a> Reader<'a> {
    fn varint(&mut self) -> Result<u64, Malformed> {
        let (number, rest) = decode::u64(self.0).map_err(|_| Malformed)?;
        self.0 = rest;
        Ok(number)
    }

    fn take(&mut self, count: u64) -> Result<&'a [u8], Malformed> {
        let count = usize::try_from(count).map_err(|_| Malformed)?;
        let (head, rest) = self.0.split_at_checked(count).ok_or(Malformed)?;
        self.0 = rest;
        Ok(head)
    }

    /// The number and the value of the next field.
    ///
    /// # Errors
    /// When the field is incomplete or invalid.
    pub fn field(&mut self) -> Result<Option<(u64, Value<'a>)>, Malformed> {
        if self.0.is_empty() {
            return Ok(None);
        }
        let key = self.varint()?;
        let value = match key & 7 {
            0 => Value::Number(self.varint()?),
            1 => self.take(8).map(|_| Value::Fixed)?,
            2 => {
                let count = self.varint()?;
                Value::Bytes(self.take(count)?)
            }
            5 => self.take(4).map(|_| Value::Fixed)?,
            _ => return Err(Malformed),
        };
        Ok(Some((key >> 3, value)))
    }
}

/// The fields of a message that were written so far.
#[derive(Debug, Default)]
pub struct Writer(pub Vec<u8>);

impl Writer {
    fn varint(&mut self, number: u64) {
        self.0.extend_from_slice(encode::u64(number, &mut encode::u64_buffer()));
    }

    /// Writes a number, unless it is zero.
    pub fn number(&mut self, field: u64, value: u64) {
        if value != 0 {
            self.required_number(field, value);
        }
    }

    /// Writes a number, also if it is zero.
    pub fn required_number(&mut self, field: u64, value: u64) {
        self.varint(field << 3);
        self.varint(value);
    }

    /// Writes bytes, a text or a message.
    pub fn bytes(&mut self, field: u64, value: &[u8]) {
        self.varint((field << 3) | 2);
        self.varint(value.len() as u64);
        self.0.extend_from_slice(value);
    }
}
