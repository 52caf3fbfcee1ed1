//! The engine's journals: checks and replaces them before the engine opens, and syncs the active one.
//!
//! What was written after the last sync may be on the device only in part, and its pages may have been stored in any order.
//! The engine takes such a hole for damage, and takes real damage for the end of the journal. The marks of `batches` tell
//! the two apart: an end that was never synced is cut, and damage before it keeps the store from opening.
//!
//! After a failed sync, Linux marks the pages as clean: they can be read for a while, but no later sync stores them. This
//! process may not know of that failure, so the engine never appends to a journal that it finds: it gets a new copy.

use super::batches::{Contents, Reader, items};
use super::error::from_io;
use super::folder::sync_folder;
use super::options::FjallOptions;
use super::view::View;
use cluster_types::store::StoreError;
use fjall::SeqNo;
use std::collections::BTreeMap;
use std::fs::{self, File, OpenOptions};
use std::io::{self, BufReader, Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};

/// The file that the engine locks to keep other processes out.
pub(super) const ENGINE_LOCK: &str = "lock";

/// The file with the last end of a journal that was cut.
const CUT: &str = "journal.cut";

/// Smaller journals are replayed in less time than it takes to find out which of their rows are needed.
const FILTERED_FROM_BYTES: u64 = 2 << 20;

/// Fewer rows than these are replayed in less time than it takes to write them to files.
const STORED_FROM_BYTES: usize = 512 << 10;

const BUFFER_BYTES: usize = 256 << 10;

/// Journals that were checked, and end with a complete batch.
#[derive(Default)]
pub(super) struct Checked {
    journals: Vec<(PathBuf, Contents)>,
    /// The tables, and the last batch of the journals. `None` if the journals are small.
    view: Option<(View, SeqNo)>,
    _lock: Option<File>,
}

/// Checks all journals, and cuts an end that was never synced, and the batches from `refused_from` on. This needs no free
/// space.
///
/// # Errors
/// [`StoreError::Corrupt`] if synced data is damaged. No journal is changed then.
pub(super) fn check(store: &Path, options: &FjallOptions, refused_from: Option<SeqNo>) -> Result<Checked, StoreError> {
    let io = |error: io::Error| from_io(&error, &store.display().to_string());
    // If another process is using this store, the engine will report that when it opens.
    let Some(lock) = lock(store).map_err(io)? else { return Ok(Checked::default()) };
    let (mut paths, mut bytes) = (Vec::new(), 0);
    for path in list(store).map_err(io)?.into_values() {
        let length = fs::metadata(&path).map_err(io)?.len();
        paths.extend((length > 0).then_some(path));
        bytes += length;
    }
    let (view, flushed) = (bytes >= FILTERED_FROM_BYTES).then(|| open_view(store, options)).flatten().unzip();
    let flushed = flushed.unwrap_or_default();
    let (mut reader, mut journals) = (Reader { flushed, refused_from, last: None }, Vec::new());
    let mut torn: Option<(PathBuf, u64, Vec<u8>)> = None;
    for path in paths {
        let (contents, rest) =
            read(&mut reader, &path).map_err(|error| from_io(&error, &path.display().to_string()))?;
        // The engine syncs a journal before it begins the next.
        if let Some((earlier, at, _)) = torn.as_ref().filter(|_| contents.whole > 0 || !rest.is_empty()) {
            return Err(damaged(store, earlier, *at));
        }
        if contents.is_out_of_order || !contents.is_refused && reader.was_synced(&rest) {
            return Err(damaged(store, &path, contents.whole));
        }
        if !rest.is_empty() {
            torn = Some((path.clone(), contents.whole, rest));
        }
        journals.push((path, contents));
    }
    if let Some((path, at, rest)) = torn {
        let copy = store.join(CUT);
        let copy =
            write_new(&copy, &rest).map_or_else(|error| format!("none ({error})"), |()| copy.display().to_string());
        tracing::warn!(
            journal = %path.display(), at, bytes = rest.len(), copy,
            "truncating incomplete writes at the end of the datastore journal"
        );
        cut(&path, at).map_err(io)?;
    }
    Ok(Checked { journals, view: view.zip(reader.last), _lock: Some(lock) })
}

impl Checked {
    /// Replaces each journal by a new file with the rows that are still needed. If these are many, they are written to the files
    /// of their tables instead. Nothing must be written to the store unless this succeeds.
    pub(super) fn replace(mut self, store: &Path) -> io::Result<()> {
        let (new, is_stored) = (store.join("journal.new"), self.store_rows());
        for (path, contents) in &self.journals {
            write_new(&new, if is_stored { &[] } else { &contents.needed })?;
            fs::rename(&new, path)?;
            sync_folder(store)?;
        }
        Ok(())
    }

    /// Returns whether all rows are in files now.
    fn store_rows(&mut self) -> bool {
        let needed = self.journals.iter().map(|(_, contents)| &contents.needed[..]);
        let is_much = needed.clone().map(<[u8]>::len).sum::<usize>() >= STORED_FROM_BYTES;
        let Some((view, last)) = self.view.take().filter(|_| is_much) else { return false };
        let stored = view.store(needed.flat_map(items), last);
        stored.inspect_err(|error| tracing::debug!(%error, "replaying the journal")).is_ok()
    }
}

/// Returns the tables, and the last batch in the files of each; nothing if that cannot be found out.
fn open_view(store: &Path, options: &FjallOptions) -> Option<(View, BTreeMap<u64, SeqNo>)> {
    let opened = View::open(store, options).and_then(|view| view.flushed().map(|flushed| (view, flushed)));
    opened.inspect_err(|error| tracing::debug!(%error, "replaying the whole journal")).ok()
}

/// The journal to which the engine writes.
///
/// It is synced through a descriptor of its own, for two reasons. The engine would block all writes during the sync. And
/// Linux reports a failure once to each descriptor, so a sync of the engine in the background could take ours.
pub(super) struct Active {
    store: PathBuf,
    number: u64,
    file: File,
}

impl Active {
    pub(super) fn open(store: &Path) -> io::Result<Self> {
        let (number, path) = list(store)?.pop_last().ok_or(io::ErrorKind::NotFound)?;
        Ok(Self { store: store.to_owned(), number, file: OpenOptions::new().write(true).open(path)? })
    }

    /// Makes everything durable that the engine has handed to the operating system.
    pub(super) fn sync(&mut self) -> io::Result<()> {
        // The engine numbers its journals consecutively, and removes the oldest first (`journal/manager.rs`).
        let exists = |number: u64| self.store.join(format!("{number}.jnl")).try_exists();
        if exists(self.number + 1)? || !exists(self.number)? {
            self.file.sync_data()?;
            *self = Self::open(&self.store)?;
        }
        self.file.sync_data()
    }
}

/// Empties the journals. Call this when everything in them was written to files, and the engine is closed.
pub(super) fn empty(store: &Path) -> io::Result<()> {
    let Some(_lock) = lock(store)? else { return Ok(()) };
    // The oldest first: replayed without a later one, it could bring back rows that were deleted.
    list(store)?.values().try_for_each(|path| cut(path, 0))
}

fn damaged(store: &Path, journal: &Path, at: u64) -> StoreError {
    StoreError::Corrupt(format!(
        "{} is damaged at byte {at}, among changes that were acknowledged. Nothing was changed. Check the disk. Then restore \
         a backup, or move {} away and join the cluster again with `up --join ADDRESS`. If there is neither, see \"A damaged \
         datastore\" in docs/durability.md",
        journal.display(),
        store.display()
    ))
}

/// Returns the contents of a journal, and what follows them. Zeros at the end are space that the engine has reserved.
fn read(reader: &mut Reader, path: &Path) -> io::Result<(Contents, Vec<u8>)> {
    let mut file = File::open(path)?;
    let contents = reader.read(&mut BufReader::with_capacity(BUFFER_BYTES, &file))?;
    file.seek(SeekFrom::Start(contents.whole))?;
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

/// Writes a file durably, or not at all.
fn write_new(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let mut file = File::create(path)?;
    file.write_all(bytes).and_then(|()| file.sync_data()).inspect_err(|_| drop(fs::remove_file(path)))
}

/// Locks the folder as the engine does. `None`: another process uses it.
fn lock(store: &Path) -> io::Result<Option<File>> {
    let lock = OpenOptions::new().read(true).write(true).open(store.join(ENGINE_LOCK))?;
    Ok(lock.try_lock().is_ok().then_some(lock))
}

fn cut(journal: &Path, length: u64) -> io::Result<()> {
    let file = OpenOptions::new().write(true).open(journal)?;
    file.set_len(length)?;
    file.sync_all()
}

/// The journals, by their numbers.
fn list(store: &Path) -> io::Result<BTreeMap<u64, PathBuf>> {
    let mut journals = BTreeMap::new();
    for entry in fs::read_dir(store)? {
        let path = entry?.path();
        let number = path.file_name().and_then(|name| name.to_str()?.strip_suffix(".jnl")?.parse().ok());
        journals.extend(number.map(|number: u64| (number, path)));
    }
    Ok(journals)
}
