//! The journals: writes the active one, checks those that a killed process has left, and keeps these from the engine.
//!
//! What was written after the last sync may be on the device only in part, and its pages may have been stored in any
//! order. The engine takes such a hole for damage, and takes real damage for the end of the journal. The marks of
//! `batches` tell the two apart: an end that was never synced is cut, and damage before it keeps the store from
//! opening.
//!
//! After a failed sync, Linux marks the pages as clean: they can be read for a while, but no later sync stores them.
//! This process may not know of that failure. So it writes again what no mark covers, and never appends to a journal
//! that it finds.

use super::batches::{self, BUFFER_BYTES, Contents, INVENTORIED, NewItem, Reader};
use super::error::{from_io, repair};
use super::folder::sync_folder;
use super::lock::Lock;
use cluster_types::store::StoreError;
use fjall::SeqNo;
use std::collections::BTreeMap;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::ops::Range;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The file with the last end of a journal that was cut.
const CUT: &str = "journal.cut";

/// The extension of a journal, and the one that it has while the engine opens.
const JOURNAL: &str = "jnl";
const HIDDEN: &str = "hidden";

/// The journals that are not empty when a store is opened.
pub(super) struct Left {
    store: PathBuf,
    /// The oldest first. They can be read while they are hidden.
    journals: Vec<(PathBuf, File)>,
    /// The journal for the engine, unless an empty one follows these already.
    next: Option<PathBuf>,
}

/// The end of the last journal that has anything in it.
pub(super) struct End {
    path: PathBuf,
    /// The complete batches that are not known to be synced.
    unsynced: Range<u64>,
    /// What follows them.
    torn: Vec<u8>,
    /// Whether it has rows, and no other journal follows. Then no checkpoint has begun for it.
    is_unsealed: bool,
}

impl Left {
    /// Returns `None` if the store was closed properly.
    pub(super) fn find(store: &Path) -> io::Result<Option<Self>> {
        let _lock = Lock::wait_for(store)?;
        show(store)?;
        let (mut journals, mut bytes, mut next) = (Vec::new(), 0, None);
        for (number, path) in list(store, JOURNAL)? {
            let file = File::open(&path)?;
            let length = file.metadata()?.len();
            next = (length > 0).then(|| path_of(store, number + 1));
            journals.push((path, file));
            bytes += length;
        }
        journals.pop_if(|_| next.is_none());
        Ok((bytes > 0).then(|| Self { store: store.to_owned(), journals, next }))
    }

    /// Leaves the engine only an empty journal, until [`show`]. It would replay the others row by row, with a system
    /// call for each.
    pub(super) fn hide(&self) -> io::Result<()> {
        // If it finds none, it forgets its sequence number (`db.rs`, `recover`).
        self.next.iter().try_for_each(|next| File::create_new(next).map(drop))?;
        self.journals.iter().try_for_each(|(path, _)| fs::rename(path, path.with_extension(HIDDEN)))
    }

    /// Removes the journal that [`hide`](Self::hide) has created. It would look like the beginning of a checkpoint.
    pub(super) fn remove_next(&self) -> io::Result<()> {
        self.next.iter().try_for_each(fs::remove_file)
    }

    /// Gives all journals to the reader. Returns their end, unless they have only zeros.
    ///
    /// # Errors
    /// [`StoreError::Corrupt`] if synced data is damaged.
    pub(super) fn check(&self, reader: &mut Reader<'_>) -> Result<Option<End>, StoreError> {
        let mut end: Option<End> = None;
        for (path, file) in &self.journals {
            let (contents, torn) = read(reader, file).map_err(|error| from_io(&error, &path.display().to_string()))?;
            if contents.whole == 0 && torn.is_empty() {
                continue;
            }
            // A journal is synced before the next one gets a batch.
            if let Some(earlier) = end.filter(|earlier| !earlier.torn.is_empty()) {
                return Err(damaged(&self.store, &earlier.path, earlier.unsynced.end));
            }
            if contents.is_out_of_order || !contents.is_refused && reader.was_synced(&torn) {
                return Err(damaged(&self.store, path, contents.whole));
            }
            let is_last = self.next.is_some() && self.journals.last().is_some_and(|(last, _)| last == path);
            let is_unsealed = is_last && contents.has_rows;
            end = Some(End { path: path.clone(), unsynced: contents.synced..contents.whole, torn, is_unsealed });
        }
        Ok(end)
    }
}

impl End {
    /// The journal, if no file of a table can have a later batch than it has.
    pub(super) fn newer_than_all_files(&self) -> Option<&Path> {
        self.is_unsealed.then_some(&self.path)
    }

    /// Cuts what was never synced, and the batches whose write has failed. This needs no free space.
    pub(super) fn cut(&self) -> io::Result<()> {
        if self.torn.is_empty() {
            return Ok(());
        }
        let copy = self.path.with_file_name(CUT);
        let copy = write_new(&copy, &self.torn)
            .map_or_else(|error| format!("none ({error})"), |()| copy.display().to_string());
        tracing::warn!(
            journal = %self.path.display(), at = self.unsynced.end, bytes = self.torn.len(), copy,
            "truncating incomplete writes at the end of the datastore journal"
        );
        cut(&self.path, self.unsynced.end)
    }

    /// Makes all complete batches durable. Nothing must be written to the store unless this succeeds.
    pub(super) fn write_again(&self) -> io::Result<()> {
        let mut file = OpenOptions::new().read(true).write(true).open(&self.path)?;
        let mut bytes = vec![0; (self.unsynced.end - self.unsynced.start) as usize];
        file.read_exact_at(&mut bytes, self.unsynced.start)?;
        file.seek(SeekFrom::Start(self.unsynced.start))?;
        file.write_all(&bytes)?;
        file.sync_data()
    }
}

/// Gives the hidden journals their names back.
pub(super) fn show(store: &Path) -> io::Result<()> {
    list(store, HIDDEN)?.values().try_for_each(|path| fs::rename(path, path.with_extension(JOURNAL)))
}

/// All journals by their numbers, also the hidden ones.
pub(super) fn all(store: &Path) -> io::Result<BTreeMap<u64, PathBuf>> {
    Ok(list(store, JOURNAL)?.into_iter().chain(list(store, HIDDEN)?).collect())
}

/// The number of the first journal after which none is missing.
pub(super) fn first_of_the_latest(store: &Path) -> io::Result<u64> {
    let journals = all(store)?;
    let has_predecessor = |number: &u64| number.checked_sub(1).is_some_and(|before| journals.contains_key(&before));
    Ok(journals.keys().copied().rfind(|number| !has_predecessor(number)).unwrap_or(0))
}

/// Whether a version that keeps an inventory has written this journal.
pub(super) fn is_inventoried(journal: &Path) -> io::Result<bool> {
    Ok(memchr::memmem::find(&fs::read(journal)?, INVENTORIED).is_some())
}

pub(super) fn path_of(store: &Path, number: u64) -> PathBuf {
    store.join(format!("{number}.{JOURNAL}"))
}

/// The journal that gets the batches.
pub(super) struct Active {
    store: PathBuf,
    pub(super) number: u64,
    pub(super) file: Arc<File>,
    pub(super) bytes: u64,
}

impl Active {
    /// Opens the last journal. If there is none, it creates one: the engine would fill its own with zeros.
    pub(super) fn open(store: &Path) -> io::Result<Self> {
        match list(store, JOURNAL)?.pop_last() {
            Some((number, _)) => Self::numbered(store, number, false),
            None => Self::numbered(store, 0, true),
        }
    }

    /// Creates the journal that follows this one.
    pub(super) fn next(&self) -> io::Result<Self> {
        Self::numbered(&self.store, self.number + 1, true)
    }

    /// Hands a batch to the operating system.
    pub(super) fn append<'a>(&mut self, number: SeqNo, items: impl IntoIterator<Item = NewItem<'a>>) -> io::Result<()> {
        let batch = batches::encode(number, items);
        self.bytes += batch.len() as u64;
        self.file.write_all(&batch)
    }

    fn numbered(store: &Path, number: u64, is_new: bool) -> io::Result<Self> {
        let file = OpenOptions::new().append(true).create_new(is_new).open(path_of(store, number))?;
        if is_new {
            sync_folder(store)?;
        }
        Ok(Self { store: store.to_owned(), number, file: Arc::new(file), bytes: 0 })
    }
}

/// Removes the journals before this one. Call this when all their rows are in files.
pub(super) fn remove_before(store: &Path, number: u64) -> io::Result<()> {
    // The oldest first: replayed without a later one, it could bring back rows that were deleted.
    for (_, path) in list(store, JOURNAL)?.range(..number) {
        let file = OpenOptions::new().write(true).open(path)?;
        fs::remove_file(path)?;
        sync_folder(store)?;
        // The engine keeps the journal open that it has found at its start, which would keep its space.
        if file.metadata()?.nlink() == 0 {
            file.set_len(0)?;
        }
    }
    Ok(())
}

/// Empties the journals. Call this when everything in them was written to files, and the engine is closed.
pub(super) fn empty(store: &Path) -> io::Result<()> {
    let Some(_lock) = Lock::if_free(store)? else { return Ok(()) };
    // The oldest first: replayed without a later one, it could bring back rows that were deleted.
    list(store, JOURNAL)?.values().try_for_each(|path| cut(path, 0))
}

fn damaged(store: &Path, journal: &Path, at: u64) -> StoreError {
    StoreError::Corrupt(format!(
        "{} is damaged at byte {at}, among changes that were acknowledged. Nothing was changed. {}",
        journal.display(),
        repair(store)
    ))
}

/// Returns the contents of a journal, and what follows them. Zeros at the end are space that an earlier version has
/// reserved.
fn read(reader: &mut Reader<'_>, mut file: &File) -> io::Result<(Contents, Vec<u8>)> {
    let contents = reader.read(&mut file)?;
    let written = written_bytes(file, contents.whole);
    file.seek(SeekFrom::Start(contents.whole))?;
    let mut file = file.take(written - contents.whole);
    // Usually there are only zeros. Comparing whole buffers finds this ten times as fast as checking each byte.
    let (zeros, mut buffer) = (vec![0; BUFFER_BYTES], vec![0; BUFFER_BYTES]);
    let (mut rest, mut at) = (Vec::new(), 0);
    while let read @ 1.. = file.read(&mut buffer)? {
        if buffer[..read] != zeros[..read] {
            rest.resize(at, 0);
            rest.extend_from_slice(&buffer[..read]);
        }
        at += read;
    }
    rest.truncate(rest.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1));
    Ok((contents, rest))
}

/// That space is a hole. Returns where that begins, at or after `from`; or more, if the file system does not say.
fn written_bytes(file: &File, from: u64) -> u64 {
    use rustix::fs::{SeekFrom, seek};
    let hole = seek(file, SeekFrom::Hole(from)).ok();
    hole.filter(|hole| seek(file, SeekFrom::Data(*hole)) == Err(rustix::io::Errno::NXIO)).unwrap_or(u64::MAX)
}

/// Writes a file durably, or not at all.
fn write_new(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let mut file = File::create(path)?;
    file.write_all(bytes).and_then(|()| file.sync_data()).inspect_err(|_| drop(fs::remove_file(path)))
}

fn cut(journal: &Path, length: u64) -> io::Result<()> {
    let file = OpenOptions::new().write(true).open(journal)?;
    file.set_len(length)?;
    file.sync_all()
}

/// The journals with this extension, by their numbers.
fn list(store: &Path, extension: &str) -> io::Result<BTreeMap<u64, PathBuf>> {
    let mut journals = BTreeMap::new();
    for entry in fs::read_dir(store)? {
        let path = entry?.path();
        let number =
            path.file_name().and_then(|name| name.to_str()?.strip_suffix(extension)?.strip_suffix('.')?.parse().ok());
        journals.extend(number.map(|number: u64| (number, path)));
    }
    Ok(journals)
}
