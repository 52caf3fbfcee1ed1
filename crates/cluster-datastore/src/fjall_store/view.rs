//! The tables of a store without its journals, for a start after a kill.
//!
//! The engine replays a journal row by row, with a system call and a lookup for each, and only then says which rows it had in
//! files already. So this opens a second folder first, without threads, which has an empty journal and a link to the tables.

use super::batches::Item;
use super::folder::sync_folder;
use super::journal::ENGINE_LOCK;
use super::options::FjallOptions;
use fjall::{AbstractTree, Database, Keyspace, KeyspaceCreateOptions, SeqNo};
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::thread;

/// The open tables. Drop it before the store itself is opened.
pub(super) struct View {
    /// By the engine's number.
    tables: BTreeMap<u64, Keyspace>,
    db: Database,
    /// Fields are dropped in this order.
    _folder: Removed,
}

/// A folder that is removed when this is dropped.
struct Removed(PathBuf);

impl View {
    pub(super) fn open(store: &Path, options: &FjallOptions) -> fjall::Result<Self> {
        let path = store.join("view");
        let _missing = fs::remove_dir_all(&path);
        fs::create_dir(&path)?;
        let folder = Removed(path.clone());
        std::os::unix::fs::symlink("../keyspaces", path.join("keyspaces"))?;
        fs::copy(store.join("version"), path.join("version"))?;
        File::create(path.join(ENGINE_LOCK))?;
        File::create(path.join("0.jnl"))?;
        let db = options.builder(&path).worker_threads_unchecked(0).open()?;
        let mut tables = BTreeMap::new();
        for name in db.list_keyspace_names() {
            let table = db.keyspace(&name, KeyspaceCreateOptions::default)?;
            let number = table.path().file_name().and_then(|name| name.to_str()?.parse::<u64>().ok());
            tables.extend(number.map(|number| (number, table)));
        }
        Ok(Self { tables, db, _folder: folder })
    }

    /// Returns the last batch that is in the files of each table.
    pub(super) fn flushed(&self) -> fjall::Result<BTreeMap<u64, SeqNo>> {
        let mut flushed = BTreeMap::new();
        for (number, table) in &self.tables {
            if let Some(last) = table.tree.get_highest_persisted_seqno() {
                sync_folder(table.path())?; // The process may have ended before it did this.
                flushed.insert(*number, last);
            }
        }
        Ok(flushed)
    }

    /// Writes the items of the journals, the oldest first, to new files. `last` is the number of their last batch.
    ///
    /// Each table gets all of its items or none. Its new files count as a batch after `last` (lsm-tree, `tree/ingest.rs`), so if
    /// this fails or is interrupted, the journals are replayed only for the other tables.
    pub(super) fn store<'a>(&self, items: impl Iterator<Item = Item<'a>>, last: SeqNo) -> fjall::Result<()> {
        self.db.supervisor.seqno.fetch_max(last + 1);
        let mut by_table: BTreeMap<u64, Vec<Item<'_>>> = BTreeMap::new();
        items.for_each(|item| by_table.entry(item.table).or_default().push(item));
        // A thread for each table, because each waits for several syncs.
        thread::scope(|scope| {
            let mut writers = Vec::new();
            for (number, items) in by_table {
                // The engine also ignores the changes of a table that no longer exists.
                let Some(table) = self.tables.get(&number) else { continue };
                writers.push(thread::Builder::new().spawn_scoped(scope, move || write_files(table, items))?);
            }
            writers.into_iter().try_for_each(|writer| writer.join().unwrap_or(Err(fjall::Error::Poisoned)))
        })
    }
}

impl Drop for Removed {
    fn drop(&mut self) {
        let _removed_next_time = fs::remove_dir_all(&self.0);
    }
}

fn write_files(table: &Keyspace, mut items: Vec<Item<'_>>) -> fjall::Result<()> {
    items.sort_by_key(|item| item.key); // It is stable, so the latest item of a row is its last.
    // The tree's own ingestion, because that of the table finishes under a lock that all tables share.
    let mut files = table.tree.ingestion()?;
    for item in items.chunk_by(|a, b| a.key == b.key).filter_map(<[_]>::last) {
        match item.value()? {
            Some(value) => files.write(item.key, &*value)?,
            None => files.write_tombstone(item.key)?,
        }
    }
    Ok(files.finish()?)
}
