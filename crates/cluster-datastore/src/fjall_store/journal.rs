//! The engine's journals: checks and replaces them before the engine opens, and syncs the active one.
//!
//! What was written after the last sync may be on the device only in part, and its pages may have been stored in any order.
//! The engine takes such a hole for damage, and takes real damage for the end of the journal. The marks of `batches` tell
//! the two apart: an end that was never synced is cut, and damage before it keeps the store from opening.
//!
//! After a failed sync, Linux marks the pages as clean: they can be read for a while, but no later sync stores them. This
//! process may not know of that failure, so the engine never appends to a journal that it finds: it gets a new copy.

use super::batches::{Contents, Reader};
use super::error::from_io;
use super::folder::sync_folder;
use super::options::FjallOptions;
use cluster_types::store::StoreError;
use fjall::{AbstractTree, KeyspaceCreateOptions, SeqNo};
use std::collections::BTreeMap;
use std::fs::{self, File, OpenOptions};
use std::io::{self, BufReader, Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};

/// The file that the engine locks to keep other processes out.
const ENGINE_LOCK: &str = "lock";

/// The file with the last end of a journal that was cut.
const CUT: &str = "journal.cut";

/// Smaller journals are replayed in less time than it takes to find out which of their rows are needed.
const FILTERED_FROM_BYTES: u64 = 2 << 20;

const BUFFER_BYTES: usize = 256 << 10;

/// Journals that were checked, and end with a complete batch.
#[derive(Default)]
pub(super) struct Checked {
    journals: Vec<(PathBuf, Contents)>,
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
    let flushed = if bytes < FILTERED_FROM_BYTES { BTreeMap::new() } else { flushed(store, options) };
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
    Ok(Checked { journals, _lock: Some(lock) })
}

impl Checked {
    /// Replaces each journal by a new file with the rows that are still needed. Nothing must be written to the store unless
    /// this succeeds.
    pub(super) fn replace(self, store: &Path) -> io::Result<()> {
        let new = store.join("journal.new");
        for (path, contents) in &self.journals {
            write_new(&new, &contents.needed)?;
            fs::rename(&new, path)?;
            sync_folder(store)?;
        }
        Ok(())
    }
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
         a backup, or move {} away and join the cluster again with `daemon --bootstrap`. If there is neither, see \"A damaged \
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

/// Returns the last batch that is in the files of each table; nothing if that cannot be found out.
///
/// The engine reports this only after it has replayed its journals. So it opens a second folder, without threads, which has
/// an empty journal and a link to the tables.
fn flushed(store: &Path, options: &FjallOptions) -> BTreeMap<u64, SeqNo> {
    let view = store.join("view");
    let read = || -> fjall::Result<_> {
        fs::create_dir(&view)?;
        std::os::unix::fs::symlink("../keyspaces", view.join("keyspaces"))?;
        fs::copy(store.join("version"), view.join("version"))?;
        File::create(view.join(ENGINE_LOCK))?;
        File::create(view.join("0.jnl"))?;
        let db = options.builder(&view).worker_threads_unchecked(0).open()?;
        let mut flushed = BTreeMap::new();
        for name in db.list_keyspace_names() {
            let table = db.keyspace(&name, KeyspaceCreateOptions::default)?;
            let number = table.path().file_name().and_then(|name| name.to_str()?.parse::<u64>().ok());
            if let Some((number, last)) = number.zip(table.tree.get_highest_persisted_seqno()) {
                sync_folder(table.path())?; // The process may have ended before it did this.
                flushed.insert(number, last);
            }
        }
        Ok(flushed)
    };
    let _not_there = fs::remove_dir_all(&view);
    let flushed = read().inspect_err(|error| tracing::debug!(%error, "replaying the whole journal"));
    let _removed_next_time = fs::remove_dir_all(&view);
    flushed.unwrap_or_default()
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
