//! Reads CAR files of versions 1 and 2 (<https://ipld.io/specs/transport/car/>) while their bytes arrive, and checks
//! each block against its CID. It needs a limited amount of memory, however long the file is.
//!
//! A file of version 2 contains a whole file of version 1, which is called the inner file here.

use crate::BLOCK_MAX;
use crate::hash::{named_as, verify};
use crate::inlined::Target;
use crate::{Block, cbor};
use bytes::{Buf, Bytes, BytesMut};
use cid::Cid;
use ipld_core::ipld::Ipld;
use unsigned_varint::decode;

/// The largest header in bytes: enough for 16,000 roots.
const HEADER_MAX: usize = 1 << 20;

/// The longest CID in bytes. One with a hash of 64 bytes is shorter.
pub(crate) const CID_MAX: usize = 128;

/// The length of the second header of version 2, in bytes.
const HEADER_2: usize = 40;

/// The number of bytes before that header.
const PRAGMA_2: u64 = 11;

/// Why a file cannot be read.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum CarError {
    /// The file is empty.
    #[error("EOF")]
    Empty,
    /// The file ends in the middle of something.
    #[error("unexpected EOF")]
    Truncated,
    /// The file does not begin with a valid header.
    #[error("invalid car header: {0}")]
    Header(String),
    /// The file has an unknown version.
    #[error("invalid car version: {0}")]
    Version(i128),
    /// A header or a block is too long.
    #[error("{0} of {1} bytes exceeds the limit of {2} bytes")]
    TooLong(&'static str, usize, usize),
    /// A block has no valid CID.
    #[error("invalid cid: {0}")]
    Cid(String),
    /// A block does not match its CID.
    #[error("mismatch in content integrity, name: {0}, data: {1}")]
    WrongHash(Cid, String),
}

/// A part of a file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Item {
    /// The roots, which come first.
    Roots(Vec<Cid>),
    /// A block, which matches its CID.
    Block(Block),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    /// Before a header. The flag is `true` for the header of the inner file of version 2.
    Header(bool),
    /// Before the second header of version 2.
    Header2,
    /// This many bytes must be skipped before the inner file begins.
    Skip(u64),
    Blocks,
    /// After the inner file: the rest is an index, which is ignored.
    Index,
}

/// Reads a file that is pushed in pieces.
#[derive(Debug)]
pub struct Reader {
    held: BytesMut,
    state: State,
    /// In version 2: the number of bytes of the inner file that have not been read yet.
    left: Option<u64>,
}

impl Default for Reader {
    fn default() -> Self {
        Self { held: BytesMut::new(), state: State::Header(false), left: None }
    }
}

impl Reader {
    /// Adds bytes, and passes everything that is complete to `out`.
    ///
    /// # Errors
    /// When this is not a CAR file, or a block does not match its CID. Nothing more can be read after an error.
    pub fn push(&mut self, bytes: &[u8], out: &mut dyn FnMut(Item)) -> Result<(), CarError> {
        // The bytes are added piece by piece, so that never much more than one block is in memory.
        for piece in bytes.chunks(BLOCK_MAX) {
            self.held.extend_from_slice(piece);
            while self.step(out)? {}
        }
        Ok(())
    }

    /// Must be called at the end of the file.
    ///
    /// # Errors
    /// When the file is empty or not complete.
    pub fn finish(self) -> Result<(), CarError> {
        match self.state {
            State::Header(false) if self.held.is_empty() => Err(CarError::Empty),
            State::Blocks if self.held.is_empty() && self.left.is_none_or(|left| left == 0) => Ok(()),
            State::Index => Ok(()),
            _ => Err(CarError::Truncated),
        }
    }

    /// Reads one part of the file. Returns `false` if more bytes are needed first.
    fn step(&mut self, out: &mut dyn FnMut(Item)) -> Result<bool, CarError> {
        match self.state {
            State::Header(within) => match self.section("a header", HEADER_MAX)? {
                None => return Ok(false),
                Some(header) => self.header(within, &header, out)?,
            },
            State::Header2 => {
                if self.held.len() < HEADER_2 {
                    return Ok(false);
                }
                self.held.advance(16); // The characteristics of the file: not needed.
                let (begins, length) = (self.held.get_u64_le(), self.held.get_u64_le());
                self.held.advance(8); // The position of the index: not needed.
                let before = PRAGMA_2 + HEADER_2 as u64;
                let skip = begins
                    .checked_sub(before)
                    .ok_or_else(|| CarError::Header(format!("the data offset {begins} is inside the headers")))?;
                (self.left, self.state) = (Some(length), State::Skip(skip));
            }
            State::Skip(0) => self.state = State::Header(true),
            State::Skip(skip) => {
                let now = usize::try_from(skip).unwrap_or(usize::MAX).min(self.held.len());
                self.held.advance(now);
                self.state = State::Skip(skip - now as u64);
                return Ok(now > 0);
            }
            State::Blocks if self.left == Some(0) => self.state = State::Index,
            State::Blocks => match self.section("a block", BLOCK_MAX + CID_MAX)? {
                None => return Ok(false),
                Some(section) => block(section, out)?,
            },
            State::Index => {
                self.held.clear();
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Reads a section: a length, followed by that many bytes.
    fn section(&mut self, what: &'static str, most: usize) -> Result<Option<Bytes>, CarError> {
        // In version 2, the bytes after the inner file do not belong to it.
        let held = self.held.len();
        let here = self.left.map_or(held, |left| held.min(usize::try_from(left).unwrap_or(usize::MAX)));
        let (length, behind) = match decode::usize(&self.held[..here]) {
            Ok(read) => read,
            Err(decode::Error::Insufficient) => return self.wait(),
            Err(error) => return Err(CarError::Header(error.to_string())),
        };
        if length > most {
            return Err(CarError::TooLong(what, length, most));
        }
        if behind.len() < length {
            return self.wait();
        }
        let prefix = here - behind.len();
        if let Some(left) = &mut self.left {
            *left -= (prefix + length) as u64;
        }
        self.held.advance(prefix);
        Ok(Some(self.held.split_to(length).freeze()))
    }

    /// Waits for more bytes, unless the inner file of version 2 is already complete.
    fn wait(&self) -> Result<Option<Bytes>, CarError> {
        match self.left {
            Some(left) if left <= self.held.len() as u64 => Err(CarError::Truncated),
            _ => Ok(None),
        }
    }

    fn header(&mut self, within: bool, header: &[u8], out: &mut dyn FnMut(Item)) -> Result<(), CarError> {
        let wrong = |text: &str| CarError::Header(text.to_owned());
        if cbor::links(header).is_some_and(|roots| roots.iter().any(|root| matches!(root, Target::Long(_)))) {
            return Err(wrong("a root is a CID with more than 64 inlined bytes: add it with a lower inline-limit"));
        }
        let header: Ipld = serde_ipld_dagcbor::from_slice(header).map_err(|error| wrong(&error.to_string()))?;
        let Ipld::Map(header) = header else { return Err(wrong("not a map")) };
        match header.get("version") {
            Some(Ipld::Integer(1)) => {}
            Some(Ipld::Integer(2)) if !within => {
                self.state = State::Header2;
                return Ok(());
            }
            Some(Ipld::Integer(version)) => return Err(CarError::Version(*version)),
            _ => return Err(wrong("missing version")),
        }
        let Some(Ipld::List(listed)) = header.get("roots") else { return Err(wrong("missing list of roots")) };
        let root = |root: &Ipld| match root {
            Ipld::Link(cid) => Ok(*cid),
            _ => Err(wrong("a root is not a CID")),
        };
        out(Item::Roots(listed.iter().map(root).collect::<Result<_, _>>()?));
        self.state = State::Blocks;
        Ok(())
    }
}

/// Whether a section begins with a CID that contains the block itself: version 1, any codec, and the hash function
/// `identity`. Such a CID can be longer than others.
fn is_inline(section: &[u8]) -> bool {
    let codec = section.strip_prefix(&[1]).and_then(|rest| decode::u64(rest).ok());
    codec.is_some_and(|(_, rest)| rest.first() == Some(&0))
}

/// Splits a section, without its length, into CID and data. They are not compared.
pub(crate) fn claimed(mut section: Bytes) -> Result<Block, CarError> {
    let mut rest = &section[..];
    let cid = Cid::read_bytes(&mut rest).map_err(|error| CarError::Cid(error.to_string()))?;
    section.advance(section.len() - rest.len());
    Ok(Block { cid, data: section })
}

fn block(section: Bytes, out: &mut dyn FnMut(Item)) -> Result<(), CarError> {
    if is_inline(&section) {
        return Ok(()); // It need not be stored.
    }
    let Block { cid, data: section } = claimed(section)?;
    if section.len() > BLOCK_MAX {
        return Err(CarError::TooLong("a block", section.len(), BLOCK_MAX));
    }
    if !verify(&cid, &section) {
        let is = named_as(&cid, &section).map_or_else(|| "unknown hash function".into(), |cid| cid.to_string());
        return Err(CarError::WrongHash(cid, is));
    }
    out(Item::Block(Block { cid, data: section }));
    Ok(())
}
