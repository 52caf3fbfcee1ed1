//! An open database and its tables.

use super::batches::MARK;
use super::journal::Active;
use super::options::FjallOptions;
use super::replay::Replay;
use super::writeback::Writeback;
use cluster_types::store::{Batch, Change, Row, Table};
use fjall::{Database, Keyspace, KeyspaceCreateOptions, OwnedWriteBatch, PersistMode, SeqNo};
use parking_lot::Mutex;
use std::collections::HashSet;
use std::path::Path;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// How long `flush` waits until the memtables are written to files. The rest stays in the journal, so nothing is lost.
const FLUSH_WAIT_MAX: Duration = Duration::from_secs(30);

/// If this many memtables of a table wait to be written to files, writers wait too. The engine itself makes writers
/// wait from four on. But it checks only every 100 ms, and waits forever if the device fails meanwhile. So we wait
/// before it does.
const SEALED_MAX: usize = 2;

/// If the memtables of an idle store are smaller than this in total, they stay in memory.
const REST_BYTES_MIN: u64 = 1024 * 1024;

/// The table of the journal's marks, and the size of its memtable. Nobody reads it.
const MARKS_TABLE: &str = "marks";
const MARKS_BYTES: u64 = 512 << 10;

/// If at most this many batches were written since the last check, the store counts as idle.
const REST_BATCHES_MAX: u64 = 100;

/// The open engine.
pub(super) struct Engine {
    pub(super) db: Database,
    options: FjallOptions,
    tables: Vec<OnceLock<Keyspace>>,
    marks: OnceLock<Keyspace>,
    journal: Mutex<Active>,
    pub(super) replay: Replay,
    writeback: Writeback,
    /// How many batches there had been at the last check whether the store is idle.
    looked_at: AtomicU64,
}

impl Engine {
    pub(super) fn open(path: &Path, options: &FjallOptions) -> fjall::Result<Self> {
        let db = options.builder(path).open()?;
        let tables = Table::ALL.iter().map(|_| OnceLock::new()).collect();
        let (marks, journal) = (OnceLock::new(), Mutex::new(Active::open(path)?));
        let engine = Self {
            marks,
            journal,
            replay: Replay::default(),
            writeback: Writeback::default(),
            looked_at: AtomicU64::new(db.visible_seqno()),
            db,
            options: options.clone(),
            tables,
        };
        for &table in Table::ALL {
            if engine.db.keyspace_exists(table.name()) {
                engine.table_or_create(table)?;
            }
        }
        Ok(engine)
    }

    /// Creates the tables that are missing. That takes several syncs, for which no request should wait.
    pub(super) fn create_tables(&self) -> fjall::Result<()> {
        Table::ALL.iter().try_for_each(|table| self.table_or_create(*table).map(drop))
    }

    /// Returns the table, or `None` if it could not be created yet.
    pub(super) fn table(&self, table: Table) -> Option<&Keyspace> {
        self.tables.get(table as usize)?.get()
    }

    fn table_or_create(&self, table: Table) -> fjall::Result<&Keyspace> {
        self.keyspace(&self.tables[table as usize], table.name(), || self.options.table(table))
    }

    fn marks(&self) -> fjall::Result<&Keyspace> {
        self.keyspace(&self.marks, MARKS_TABLE, || KeyspaceCreateOptions::default().max_memtable_size(MARKS_BYTES))
    }

    fn keyspace<'a>(
        &self,
        slot: &'a OnceLock<Keyspace>,
        name: &str,
        options: impl FnOnce() -> KeyspaceCreateOptions,
    ) -> fjall::Result<&'a Keyspace> {
        if let Some(keyspace) = slot.get() {
            return Ok(keyspace);
        }
        let keyspace = self.db.keyspace(name, options)?;
        Ok(slot.get_or_init(|| keyspace))
    }

    /// Notes in the journal that it is synced up to the first batch with at least this number.
    pub(super) fn mark(&self, synced: SeqNo) -> fjall::Result<()> {
        let mut mark = OwnedWriteBatch::with_capacity(self.db.clone(), 1).durability(Some(PersistMode::Buffer));
        mark.insert(self.marks()?, MARK, synced.to_be_bytes());
        mark.commit()
    }

    /// Applies a batch. When this returns, the batch is visible and survives the end of the process (but not yet a
    /// power cut).
    pub(super) fn write(&self, batch: &Batch) -> fjall::Result<()> {
        let counted = last_of_each_row(batch);
        let mut out =
            OwnedWriteBatch::with_capacity(self.db.clone(), batch.len()).durability(Some(PersistMode::Buffer));
        for (change, counts) in batch.changes.iter().zip(counted) {
            match change {
                _ if !counts => {}
                Change::Put { table, key, value } => {
                    out.insert(self.table_or_create(*table)?, key.as_ref(), value.as_ref());
                }
                Change::Delete { table, key } => {
                    if let Some(keyspace) = self.table(*table) {
                        out.remove(keyspace, key.as_ref());
                    }
                }
            }
        }
        out.commit()
    }

    /// Writes sorted rows straight to files. They need no journal, and no memtable. They count only if
    /// `may_finish` says so.
    pub(super) fn load(
        &self,
        table: Table,
        rows: &mut dyn Iterator<Item = Row>,
        may_finish: impl FnOnce() -> bool,
    ) -> fjall::Result<()> {
        let mut files = self.table_or_create(table)?.start_ingestion()?;
        for (key, value) in rows {
            files.write(key.as_ref(), value.as_ref())?;
        }
        if may_finish() { files.finish() } else { Ok(()) }
    }

    /// Rewrites a table, without its removed rows.
    pub(super) fn reclaim(&self, table: Table) -> fjall::Result<()> {
        let Some(keyspace) = self.table(table) else { return Ok(()) };
        self.flush_all(std::slice::from_ref(keyspace))?;
        // The first pass finds the files of large values that nothing refers to, and the second drops them (`compaction/worker.rs`).
        for _ in 0..if keyspace.is_kv_separated() { 2 } else { 1 } {
            keyspace.major_compact()?;
        }
        self.release()
    }

    /// The engine keeps replaced memtables and files until the next memtable of any table is full. So this fills and writes one.
    pub(super) fn release(&self) -> fjall::Result<()> {
        self.mark(0)?;
        self.marks()?.rotate_memtable().map(drop)
    }

    /// Waits until the tables of this batch accept more rows.
    pub(super) fn wait_for_room(&self, batch: &Batch) -> fjall::Result<()> {
        let mut tables: Vec<Table> = batch.changes.iter().map(Change::table).collect();
        tables.dedup();
        for keyspace in tables.into_iter().filter_map(|table| self.table(table)) {
            while keyspace.sealed_memtable_count() >= SEALED_MAX {
                self.healthy()?;
                std::thread::sleep(Duration::from_millis(1));
            }
        }
        Ok(())
    }

    /// Fails if writing to the device has failed, also in the background. The engine then accepts no more writes.
    fn healthy(&self) -> fjall::Result<()> {
        self.replay.check()?;
        self.db.persist(PersistMode::Buffer)
    }

    /// Waits until the rows of the journals that were left are in files.
    pub(super) fn finish_replay(&self) -> fjall::Result<()> {
        self.replay.wait();
        self.replay.check()
    }

    /// Makes everything that was written before durable.
    pub(super) fn sync(&self) -> fjall::Result<()> {
        let tables = || self.tables.iter().filter_map(OnceLock::get);
        if self.db.active_compactions() > 0 || tables().any(|table| table.sealed_memtable_count() > 0) {
            self.writeback.start(|| tables().map(|table| table.path().to_owned()).collect());
        }
        // Each batch was handed to the operating system when it was written (`PersistMode::Buffer`).
        self.journal.lock().sync()?;
        self.healthy()
    }

    /// Writes the memtables to files if little was written since the last call.
    pub(super) fn rest(&self) -> fjall::Result<()> {
        self.finish_replay()?;
        let batches = self.db.visible_seqno();
        let since = batches.saturating_sub(self.looked_at.swap(batches, Ordering::Relaxed));
        if since > REST_BATCHES_MAX || self.db.write_buffer_size() < REST_BYTES_MIN {
            return Ok(());
        }
        self.flush()?;
        self.release()
    }

    /// Writes every memtable to a file, so that the next open has no journal to replay. Returns whether that was done in
    /// time.
    pub(super) fn flush(&self) -> fjall::Result<bool> {
        self.healthy()?;
        // The engine syncs the journal before it writes a file.
        self.flush_all(&self.keyspaces())
    }

    /// All tables, also those of other versions.
    pub(super) fn keyspaces(&self) -> Vec<Keyspace> {
        let names = self.db.list_keyspace_names();
        let existing = |name: &str| self.db.keyspace(name, KeyspaceCreateOptions::default).expect("it is open");
        names.iter().map(|name| existing(name)).collect()
    }

    fn flush_all(&self, keyspaces: &[Keyspace]) -> fjall::Result<bool> {
        for keyspace in keyspaces {
            keyspace.rotate_memtable()?;
        }
        let deadline = Instant::now() + FLUSH_WAIT_MAX;
        while keyspaces.iter().any(|k| k.sealed_memtable_count() > 0) {
            if Instant::now() >= deadline {
                return Ok(false);
            }
            self.healthy()?;
            std::thread::sleep(Duration::from_millis(1));
        }
        Ok(true)
    }
}

/// Returns for each change whether it is the last one of its row; only these are written. The engine gives all rows of a
/// batch the same sequence number, and if two of them have the same key, it may find either.
fn last_of_each_row(batch: &Batch) -> Vec<bool> {
    if batch.len() < 2 {
        return vec![true; batch.len()];
    }
    let mut seen = HashSet::with_capacity(batch.len());
    let mut counts: Vec<bool> = batch
        .changes
        .iter()
        .rev()
        .map(|change| {
            let (Change::Put { table, key, .. } | Change::Delete { table, key }) = change;
            seen.insert((*table, key.as_ref()))
        })
        .collect();
    counts.reverse();
    counts
}
