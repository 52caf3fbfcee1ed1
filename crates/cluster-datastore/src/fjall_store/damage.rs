//! Damage that a running store has met. Unlike a failure of the device it does not pass, so the store is not opened
//! again for it.
//!
//! The file `NAME.damaged` in the store's folder tells the next start about a table. That start empties the table if it
//! is derived, and otherwise reads its files again.

use super::engine::MARKS_TABLE;
use super::error::repair;
use super::folder::replace_file;
use super::listing::{Fault, Listing};
use cluster_types::store::{StoreError, Table};
use fjall::Keyspace;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{fs, io};

pub(super) struct Damage {
    store: PathBuf,
    derived: &'static [Table],
    /// By the name of a table: its first damaged file, or its folder if no checksum shows which one it is.
    found: Mutex<BTreeMap<String, (PathBuf, StoreError)>>,
    /// Held while files are read, so that the others who meet the same damage do not read them too.
    examining: Mutex<()>,
}

impl Damage {
    pub(super) fn new(store: &Path, derived: &'static [Table]) -> Self {
        Self { store: store.to_owned(), derived, found: Mutex::default(), examining: Mutex::default() }
    }

    /// Returns the damage of any table.
    pub(super) fn check(&self) -> Result<(), StoreError> {
        self.found.lock().values().next().map_or(Ok(()), |(_, error)| Err(error.clone()))
    }

    pub(super) fn of(&self, table: &Keyspace) -> Option<StoreError> {
        self.found.lock().get(&**table.name()).map(|(_, error)| error.clone())
    }

    /// Returns the damage that has caused this error of a table. `None`: the device has failed.
    pub(super) fn explain(&self, table: &Keyspace, error: &lsm_tree::Error) -> Option<StoreError> {
        if !can_be_damage(error) {
            return None;
        }
        let _one_at_a_time = self.examining.lock();
        self.of(table).or_else(|| {
            let is_certain = !matches!(error, lsm_tree::Error::Io(_));
            let fault =
                examine(table.path()).or_else(|| is_certain.then(|| Fault::Damaged(table.path().to_owned())))?;
            Some(self.record(table.name(), &fault))
        })
    }

    /// Reads the files of a table that an earlier process has marked, unless the table was emptied for that.
    pub(super) fn examine_again(&self, table: &Keyspace) {
        if self.is_marked(table.name()) && !self.is_derived(table.name()) {
            match examine(table.path()) {
                Some(fault) => drop(self.record(table.name(), &fault)),
                None => self.forget(table.name()),
            }
        }
    }

    /// Call this when the files of a table have changed. A damaged file is dropped once all its rows are removed.
    pub(super) fn files_changed(&self, table: &Keyspace) {
        let file = self.found.lock().get(&**table.name()).map(|(file, _)| file.clone());
        let is_dropped = |file: &PathBuf| Listing::read_unverified(table.path()).is_ok_and(|list| !list.contains(file));
        let is_listed = |file: &PathBuf| file.parent().and_then(Path::parent) == Some(table.path());
        if let Some(file) = file.filter(is_listed).filter(is_dropped) {
            tracing::info!(file = %file.display(), "the datastore no longer needs its damaged file");
            self.forget(table.name());
        }
    }

    /// Whether a table may be emptied.
    pub(super) fn is_derived(&self, table: &str) -> bool {
        table == MARKS_TABLE || self.derived.iter().any(|derived| derived.name() == table)
    }

    pub(super) fn is_marked(&self, table: &str) -> bool {
        self.store.join(mark_of(table)).exists()
    }

    pub(super) fn mark(&self, table: &str) -> io::Result<()> {
        replace_file(&self.store, &mark_of(table), b"")
    }

    pub(super) fn unmark(&self, table: &str) -> io::Result<()> {
        fs::remove_file(self.store.join(mark_of(table)))
    }

    fn forget(&self, table: &str) {
        self.found.lock().remove(table);
        let _the_next_start_retries = self.unmark(table);
    }

    fn record(&self, table: &str, fault: &Fault) -> StoreError {
        let repair = match self.is_derived(table) {
            true => "Check the disk, and restart the peer: it then rebuilds this table".into(),
            false => repair(&self.store),
        };
        let error = StoreError::Corrupt(format!("{}. {repair}", describe(fault, Some(table))));
        tracing::error!("{error}");
        if let Err(error) = self.mark(table) {
            tracing::warn!(%error, table, "cannot record the damage for the next start");
        }
        self.found.lock().insert(table.to_owned(), (fault.file().to_owned(), error.clone()));
        error
    }
}

/// Whether the engine can return this error for a file that is changed, cut or gone.
pub(super) fn can_be_damage(error: &lsm_tree::Error) -> bool {
    use io::ErrorKind::{InvalidData, InvalidInput, NotFound, UnexpectedEof};
    let lsm_tree::Error::Io(error) = error else { return true };
    matches!(error.kind(), InvalidData | InvalidInput | NotFound | UnexpectedEof)
}

pub(super) fn describe(fault: &Fault, table: Option<&str>) -> String {
    let what = match fault {
        Fault::Missing(_) => "is missing".into(),
        Fault::Damaged(_) => "is damaged".into(),
        Fault::Older(_) => "is older than the other files, as in a copy of a running peer or a partial restore".into(),
        Fault::Unreadable(_, error) => format!("cannot be read: {error}"),
    };
    let table = table.map(|table| format!(" (table {table})")).unwrap_or_default();
    format!("{}{table} {what}", fault.file().display())
}

fn mark_of(table: &str) -> String {
    format!("{table}.damaged")
}

/// Reads all files of a table of a running store.
fn examine(table: &Path) -> Option<Fault> {
    /// A merge can remove a file at any time, but only after it has stored the next list.
    const ATTEMPTS: usize = 3;
    let number = || Listing::read_unverified(table).ok().map(|list| list.number);
    for _ in 0..ATTEMPTS {
        let before = number();
        match Listing::read_unverified(table).and_then(|list| list.check_bytes()).err()? {
            Fault::Unreadable(..) => return None,
            Fault::Missing(_) if number() != before => {}
            fault => return Some(fault),
        }
    }
    None
}
