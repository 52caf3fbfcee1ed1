//! A queue of bytes that needs little memory: most of a long one is in a temporary file without a name.

use crate::server::{Ending, ResponseBody, buffered, chunked};
use bytes::Bytes;
use cluster_component::tasks::blocking;
use futures::Stream;
use parking_lot::Mutex;
use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

/// How many bytes stay in memory. Most lists and responses are shorter, and so work with a full disk.
const MEMORY_BYTES: usize = 256 << 10;

static FOLDER: Mutex<Option<PathBuf>> = Mutex::new(None);

/// Sets where this process creates the files. Otherwise it uses the system's temporary folder, which can be in memory.
pub fn use_folder(folder: &Path) {
    *FOLDER.lock() = Some(folder.to_owned());
}

/// The queue. The bytes in the file come before those in memory.
#[derive(Debug, Default)]
pub struct Spool {
    file: Option<File>,
    read: usize,
    written: usize,
    memory: Vec<u8>,
}

impl Spool {
    /// The space that it takes. That of the file is used again when all of the file has been read.
    #[must_use]
    pub fn used_bytes(&self) -> usize {
        self.written + self.memory.len()
    }

    /// Appends bytes.
    ///
    /// # Errors
    /// When the file cannot be written.
    pub fn push(&mut self, bytes: &[u8]) -> Result<(), String> {
        self.memory.extend_from_slice(bytes);
        if self.memory.len() <= MEMORY_BYTES {
            return Ok(());
        }
        blocking(|| self.write()).map_err(failure)
    }

    /// Reads all bytes without removing them. This blocks.
    ///
    /// # Errors
    /// When the file cannot be read.
    pub fn reader(&mut self) -> io::Result<Box<dyn Read + '_>> {
        let Some(file) = &mut self.file else { return Ok(Box::new(&self.memory[..])) };
        file.seek(SeekFrom::Start(self.read as u64))?;
        Ok(Box::new(file.take((self.written - self.read) as u64).chain(&self.memory[..])))
    }

    /// Removes some bytes from the beginning. `None`: it is empty.
    pub(crate) fn pop(&mut self) -> Option<Result<Bytes, String>> {
        let Some(file) = self.file.as_ref().filter(|_| self.written > 0) else {
            return (!self.memory.is_empty()).then(|| Ok(std::mem::take(&mut self.memory).into()));
        };
        let mut piece = vec![0; (self.written - self.read).min(MEMORY_BYTES)];
        let read = blocking(|| file.read_exact_at(&mut piece, self.read as u64));
        self.read += piece.len();
        if self.read == self.written {
            (self.read, self.written) = (0, 0);
        }
        Some(read.map(|()| piece.into()).map_err(failure))
    }

    /// All bytes as the body of a response.
    #[must_use]
    pub fn into_body(self) -> ResponseBody {
        match self.file {
            None => buffered(self.memory),
            Some(_) => {
                chunked(self.into_stream(), Ending { takes_trailers: false, empty_trailer: false, last_line: None })
            }
        }
    }

    pub(crate) fn into_stream(mut self) -> impl Stream<Item = Result<Bytes, String>> {
        futures::stream::iter(std::iter::from_fn(move || self.pop()))
    }

    fn write(&mut self) -> io::Result<()> {
        let file = match &mut self.file {
            Some(file) => file,
            none => {
                let folder = FOLDER.lock().clone().unwrap_or_else(std::env::temp_dir);
                none.insert(tempfile::tempfile_in(folder).or_else(|_| tempfile::tempfile())?)
            }
        };
        file.write_all_at(&self.memory, self.written as u64)?;
        self.written += std::mem::take(&mut self.memory).len();
        Ok(())
    }
}

fn failure(error: io::Error) -> String {
    format!("cannot use a temporary file: {error} (check the disk of the peer's folder)")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_keep_their_order_between_memory_and_file() {
        let (mut spool, mut pushed, mut popped) = (Spool::default(), Vec::new(), Vec::new());
        for round in 0..60 {
            let piece = vec![round; 5_000 * usize::from(round)];
            spool.push(&piece).unwrap();
            pushed.extend(piece);
            assert!(spool.memory.len() <= MEMORY_BYTES);
            for _ in 0..[0, 0, 0, 3][usize::from(round % 4)] {
                popped.extend_from_slice(&spool.pop().transpose().unwrap().unwrap_or_default());
            }
        }
        spool.reader().unwrap().read_to_end(&mut popped).unwrap();
        assert!(popped == pushed);
    }
}
