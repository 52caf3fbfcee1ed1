//! The lock that keeps other processes out of a store while its files are checked. The engine takes the same one.

use super::error::from_engine;
use std::fs::{File, OpenOptions, TryLockError};
use std::path::Path;
use std::time::Duration;
use std::{io, thread};

const FILE: &str = "lock";

/// A process that is ending gets as much time to release the lock as the engine would give it.
const ATTEMPTS: usize = 3;
const RETRY_AFTER: Duration = Duration::from_millis(100);

/// Dropping this releases the lock.
pub(super) struct Lock(File);

impl Lock {
    /// Fails if another process keeps using the store. That error must not be left to the engine: if the lock became
    /// free meanwhile, it would open files that nobody has checked.
    pub(super) fn wait_for(store: &Path) -> io::Result<Self> {
        for _ in 0..ATTEMPTS {
            match Self::if_free(store)? {
                Some(lock) => return Ok(lock),
                None => thread::sleep(RETRY_AFTER),
            }
        }
        Err(io::Error::other(from_engine(&fjall::Error::Locked, store)))
    }

    pub(super) fn if_free(store: &Path) -> io::Result<Option<Self>> {
        let file = OpenOptions::new().read(true).write(true).open(store.join(FILE))?;
        match file.try_lock() {
            Ok(()) => Ok(Some(Self(file))),
            Err(TryLockError::WouldBlock) => Ok(None),
            Err(TryLockError::Error(error)) => Err(error),
        }
    }

    /// Creates the empty file, if a backup has left it out.
    pub(super) fn create_file(store: &Path) -> io::Result<()> {
        OpenOptions::new().append(true).create(true).open(store.join(FILE)).map(drop)
    }
}

impl Drop for Lock {
    fn drop(&mut self) {
        // Closing the file is not enough while a child process that is starting shares it.
        let _closing_releases_it_later = self.0.unlock();
    }
}
