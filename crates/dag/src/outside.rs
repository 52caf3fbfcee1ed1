//! Stores the entries of a directory outside of memory when there are too many. They are written in runs, each sorted
//! by the hashes of the names, and the runs are merged when the directory is built.

use crate::entries::{Entries, Packed};
use crate::hamt::{self, Named};
use crate::tree::TreeError;
use parking_lot::RwLock;
use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::fmt::Debug;
use std::io;
use std::sync::Arc;

/// The bytes of a run that are read at a time. A directory of 10 million entries has about 60 runs.
pub(crate) const READ_BYTES: usize = 64 << 10;

/// Storage that is not memory, such as a temporary file.
pub trait Scratch: Debug + Send + Sync {
    /// Writes bytes at the position `at`, which is always the end of what was written before.
    ///
    /// # Errors
    /// When the bytes cannot be written.
    fn write(&self, at: u64, bytes: &[u8]) -> io::Result<()>;

    /// Fills `bytes` with what was written from the position `at` on.
    ///
    /// # Errors
    /// When the bytes cannot be read.
    fn read(&self, at: u64, bytes: &mut [u8]) -> io::Result<()>;
}

/// The storage for entries, and how many bytes were written to it.
#[derive(Debug)]
pub struct Outside {
    scratch: Arc<dyn Scratch>,
    end: u64,
}

impl Outside {
    /// Starts with an empty storage.
    #[must_use]
    pub fn new(scratch: Arc<dyn Scratch>) -> Self {
        Self { scratch, end: 0 }
    }

    /// Writes these entries as one run.
    pub(crate) fn take(&mut self, entries: &Entries) -> io::Result<Run> {
        let (begin, mut piece) = (self.end, Vec::with_capacity(READ_BYTES));
        let mut by_hash = hamt::by_hash(entries);
        // Names with equal hashes are sorted by name, so that all runs have the same order.
        by_hash.sort_by(|one, other| {
            one.0.cmp(&other.0).then_with(|| entries.get(one.1).name.cmp(entries.get(other.1).name))
        });
        for (_, place) in by_hash {
            entries.copy(place, &mut piece);
            if piece.len() >= READ_BYTES {
                self.write(&mut piece)?;
            }
        }
        self.write(&mut piece)?;
        Ok(Run { scratch: Arc::clone(&self.scratch), begin, end: self.end })
    }

    fn write(&mut self, piece: &mut Vec<u8>) -> io::Result<()> {
        self.scratch.write(self.end, piece)?;
        self.end += piece.len() as u64;
        piece.clear();
        Ok(())
    }
}

/// Entries that were written together, sorted by the hashes of their names.
#[derive(Debug)]
pub(crate) struct Run {
    scratch: Arc<dyn Scratch>,
    begin: u64,
    end: u64,
}

impl Run {
    /// Makes the last run of a directory, which stays in memory.
    pub(crate) fn in_memory(entries: &Entries) -> Result<Self, TreeError> {
        Outside::new(Arc::<Memory>::default()).take(entries).map_err(unreadable)
    }
}

fn unreadable(error: io::Error) -> TreeError {
    TreeError::Outside(error.to_string())
}

/// Memory that is used like other storage.
#[derive(Debug, Default)]
pub(crate) struct Memory(RwLock<Vec<u8>>);

impl Scratch for Memory {
    fn write(&self, _at: u64, bytes: &[u8]) -> io::Result<()> {
        self.0.write().extend_from_slice(bytes);
        Ok(())
    }

    fn read(&self, at: u64, bytes: &mut [u8]) -> io::Result<()> {
        let held = self.0.read();
        let wanted = held.get(at as usize..at as usize + bytes.len()).ok_or(io::ErrorKind::UnexpectedEof)?;
        bytes.copy_from_slice(wanted);
        Ok(())
    }
}

/// Reads a run.
struct Reader<'a> {
    run: &'a Run,
    /// The position after the bytes that were read.
    at: u64,
    read: Vec<u8>,
    /// How many of these bytes were used already.
    taken: usize,
}

impl Reader<'_> {
    fn next(&mut self) -> io::Result<Option<Named>> {
        loop {
            let rest = &self.read[self.taken..];
            if let Some((packed, length)) = Packed::first(rest) {
                let named =
                    Named { hash: hamt::hash(packed.name), name: packed.name.to_owned(), entry: packed.entry() };
                self.taken += length;
                return Ok(Some(named));
            }
            if self.at == self.run.end {
                return if rest.is_empty() { Ok(None) } else { Err(io::ErrorKind::UnexpectedEof.into()) };
            }
            self.read.drain(..self.taken);
            self.taken = 0;
            let (held, more) = (self.read.len(), (self.run.end - self.at).min(READ_BYTES as u64));
            self.read.resize(held + more as usize, 0);
            self.run.scratch.read(self.at, &mut self.read[held..])?;
            self.at += more;
        }
    }
}

/// The next entry of a run. The run with the smallest head is read next.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Head {
    hash: u64,
    name: String,
    /// Among equal names, the one in the last run counts.
    run: usize,
}

/// All entries of several runs, in the order of the hashes of their names. If a name occurs several times, its last
/// entry counts.
pub(crate) struct Merge<'a> {
    readers: Vec<Reader<'a>>,
    heads: BinaryHeap<Reverse<Head>>,
    /// The entry that belongs to the head of each run.
    entries: Vec<Option<Named>>,
    failed: bool,
}

impl<'a> Merge<'a> {
    pub(crate) fn new(runs: &'a [Run]) -> Result<Self, TreeError> {
        let reader = |run: &'a Run| Reader { run, at: run.begin, read: Vec::new(), taken: 0 };
        let readers: Vec<_> = runs.iter().map(reader).collect();
        let entries = readers.iter().map(|_| None).collect();
        let mut merge = Self { readers, heads: BinaryHeap::new(), entries, failed: false };
        (0..runs.len()).try_for_each(|run| merge.advance(run))?;
        Ok(merge)
    }

    fn advance(&mut self, run: usize) -> Result<(), TreeError> {
        let next = self.readers[run].next().map_err(unreadable)?;
        if let Some(named) = &next {
            self.heads.push(Reverse(Head { hash: named.hash, name: named.name.clone(), run }));
        }
        self.entries[run] = next;
        Ok(())
    }

    /// Returns the next entry, and whether its name occurred several times.
    fn step(&mut self) -> Result<Option<(Named, bool)>, TreeError> {
        let (mut last, mut several) = (None::<Named>, false);
        loop {
            let is_same =
                |head: &Head| last.as_ref().is_none_or(|last| (last.hash, &last.name) == (head.hash, &head.name));
            let Some(run) = self.heads.peek().filter(|Reverse(head)| is_same(head)).map(|Reverse(head)| head.run)
            else {
                return Ok(last.map(|last| (last, several)));
            };
            self.heads.pop();
            several |= last.is_some();
            last = self.entries[run].take();
            self.advance(run)?;
        }
    }
}

impl Iterator for Merge<'_> {
    type Item = Result<(Named, bool), TreeError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.failed {
            return None;
        }
        let next = self.step().transpose();
        self.failed = matches!(next, Some(Err(_)));
        next
    }
}
