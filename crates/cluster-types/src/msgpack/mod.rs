//! msgpack as peers use it on the wire. This is the reference's dialect: text and bytes are one type, integers are
//! written in signed form unless their type is unsigned, and times are raw bytes.
//!
//! [`Writer`] writes exactly the bytes that the reference writes. [`Reader`] accepts more: the forms that the
//! reference's own decoder accepts, because other versions may write them. [`Pack`] and [`Unpack`] are implemented by
//! the types that have a msgpack form.

mod forms;
mod read;
#[cfg(test)]
mod tests;
mod write;

pub use read::{Known, Malformed, Reader, measure, measure_one};
pub use write::{Fields, Writer};

/// A type that can be written as msgpack.
pub trait Pack {
    /// Appends the value.
    fn pack(&self, out: &mut Writer);

    /// The value as msgpack.
    fn to_msgpack(&self) -> Vec<u8> {
        let mut out = Writer::default();
        self.pack(&mut out);
        out.into_bytes()
    }
}

/// A type that can be read from msgpack.
pub trait Unpack: Sized {
    /// Reads one value. `nil` is read as the empty value, for types that have one.
    ///
    /// # Errors
    /// When the next value does not have this type.
    fn unpack(input: &mut Reader<'_>) -> Result<Self, Malformed>;

    /// Reads one value from bytes that contain nothing else.
    ///
    /// # Errors
    /// As [`unpack`](Self::unpack), or when more bytes follow.
    fn from_msgpack(bytes: &[u8]) -> Result<Self, Malformed> {
        let mut input = Reader::new(bytes);
        let value = Self::unpack(&mut input)?;
        if input.is_empty() { Ok(value) } else { Err(Malformed::new("trailing bytes after the value")) }
    }
}
