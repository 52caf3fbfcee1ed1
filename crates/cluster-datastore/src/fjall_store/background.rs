//! The threads of a store. One carries out *checkpoints*: it writes a sealed buffer to files, and then removes its
//! journal. The others merge files. After the first failure of the device, all of them end. Damage only ends the merges
//! of its table.

use super::buffer::Buffer;
use super::folder::sync_folder;
use super::internals::files;
use super::inventory::Inventory;
use super::journal;
use super::tables::Tables;
use cluster_types::store::StoreError;
use fjall::{Keyspace, SeqNo};
use parking_lot::{Condvar, Mutex};
use std::collections::{BTreeSet, VecDeque};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;
use std::{io, thread};

/// With one, a long merge would hold up those of all other tables.
const MERGING_THREADS: usize = 2;

/// The threads leave the processor and the disk to the start of the peer for this long, unless somebody waits for them.
const BEGIN_AFTER: Duration = Duration::from_millis(100);

/// The threads. Dropping this ends them.
pub(super) struct Background {
    shared: Arc<Shared>,
    threads: Mutex<Vec<JoinHandle<()>>>,
}

/// A buffer whose journals are synced, and get no more batches.
#[derive(Clone)]
pub(super) struct Checkpoint {
    pub(super) buffer: Arc<Buffer>,
    /// At least the number of its last batch, and less than that of the next one.
    pub(super) number: SeqNo,
    /// The first journal that is still needed afterwards.
    pub(super) next_journal: u64,
    /// Whether an earlier process or engine has left it.
    pub(super) is_replay: bool,
}

struct Shared {
    store: PathBuf,
    tables: Arc<Tables>,
    state: Mutex<State>,
    changed: Condvar,
    /// Held while a small table is merged. That is quick, but takes space for much of the table, and all are due at the
    /// same time.
    small_merge: Mutex<()>,
}

#[derive(Default)]
struct State {
    checkpoint: Option<Checkpoint>,
    /// The tables that may have files to merge, each once, and those at which a thread is.
    unmerged: VecDeque<usize>,
    merging: BTreeSet<usize>,
    /// The tables whose last merge has met damage.
    unmergeable: BTreeSet<usize>,
    /// How many have ended.
    merges: u64,
    failure: Option<(io::ErrorKind, String)>,
    /// The damage that is the reason for `failure`, if it is not the device.
    damage: Option<StoreError>,
    is_awaited: bool,
    has_ended: bool,
}

impl Background {
    pub(super) fn new(store: PathBuf, tables: Arc<Tables>) -> Self {
        let state = Mutex::new(State { unmerged: (0..tables.keyspaces.len()).collect(), ..State::default() });
        Self {
            shared: Arc::new(Shared { store, tables, state, changed: Condvar::new(), small_merge: Mutex::default() }),
            threads: Mutex::default(),
        }
    }

    pub(super) fn start(&self) -> io::Result<()> {
        self.spawn("checkpoint", Shared::keep_writing)?;
        (0..MERGING_THREADS).try_for_each(|_| self.spawn("merge", Shared::keep_merging))
    }

    /// Seals a buffer, and has it written. No other checkpoint can be under way.
    pub(super) fn begin(&self, checkpoint: Checkpoint) {
        assert!(!self.has_checkpoint(), "the rows of the sealed buffer would disappear");
        self.shared.tables.seal(Arc::clone(&checkpoint.buffer));
        self.shared.update(|state| state.checkpoint = Some(checkpoint));
    }

    pub(super) fn has_checkpoint(&self) -> bool {
        self.shared.state.lock().checkpoint.is_some()
    }

    /// Waits until no checkpoint is under way. Returns whether that was in time.
    pub(super) fn wait_for_checkpoint(&self, most: Duration) -> io::Result<bool> {
        self.shared.update(|state| state.is_awaited = true);
        let mut state = self.shared.state.lock();
        self.shared.changed.wait_while_for(&mut state, |state| state.checkpoint.is_some() && !state.has_ended, most);
        state.check().map(|()| state.checkpoint.is_none())
    }

    pub(super) fn is_busy(&self) -> bool {
        let state = self.shared.state.lock();
        state.checkpoint.is_some() || !state.merging.is_empty()
    }

    /// Call this when a table has got new files.
    pub(super) fn merge(&self, table: usize) {
        self.shared.update(|state| state.queue(table));
    }

    /// Returns the first failure, of a thread or of [`fail`](Self::fail).
    pub(super) fn check(&self) -> io::Result<()> {
        self.shared.state.lock().check()
    }

    pub(super) fn fail(&self, error: &io::Error) {
        self.shared.fail(error);
    }

    /// Waits until each thread has completed its file or its merge.
    pub(super) fn end(&self) {
        self.shared.update(|state| state.has_ended = true);
        self.threads.lock().drain(..).for_each(|thread| drop(thread.join()));
    }

    fn spawn(&self, name: &str, work: fn(&Shared) -> lsm_tree::Result<()>) -> io::Result<()> {
        let shared = Arc::clone(&self.shared);
        self.threads.lock().push(thread::Builder::new().name(name.into()).spawn(move || shared.run(work))?);
        Ok(())
    }
}

impl Drop for Background {
    fn drop(&mut self) {
        self.end();
    }
}

impl Shared {
    fn run(&self, work: fn(&Self) -> lsm_tree::Result<()>) {
        self.changed.wait_while_for(&mut self.state.lock(), |state| !state.is_awaited && !state.has_ended, BEGIN_AFTER);
        match catch_unwind(AssertUnwindSafe(|| work(self))) {
            Ok(Ok(())) => {}
            Ok(Err(lsm_tree::Error::Io(error))) => self.fail(&error),
            Ok(Err(error)) => self.fail(&io::Error::other(error)),
            Err(_) => self.fail(&io::Error::other("a thread of the datastore has panicked")),
        }
    }

    fn keep_writing(&self) -> lsm_tree::Result<()> {
        while let Some(checkpoint) = self.wait_for(|state| state.checkpoint.clone()) {
            for (at, rows) in checkpoint.buffer.0.iter().enumerate() {
                let Some(table) = self.tables.keyspaces[at].get() else { continue };
                if self.wait_for_merges(at, table).is_none() {
                    return Ok(());
                }
                if let Some(damage) = self.tables.damage.of(table).filter(|_| files::are_at_the_limit(table)) {
                    self.update(|state| state.damage = Some(damage.clone()));
                    return Err(io::Error::other(damage).into());
                }
                if self.tables.change_files(at, |table| files::write(table, rows, checkpoint.number))? {
                    self.update(|state| state.queue(at));
                } else if checkpoint.is_replay {
                    sync_folder(table.path())?; // The process may have ended after it wrote these files, before it did this.
                }
            }
            self.tables.drop_sealed();
            Inventory::of(&self.store, &self.tables, checkpoint.next_journal)?.write(&self.store)?;
            journal::remove_before(&self.store, checkpoint.next_journal)?;
            self.update(|state| state.checkpoint = None);
        }
        Ok(())
    }

    /// Waits while the table has too many new files, and merges can change that. Returns `None` if the thread must end.
    fn wait_for_merges(&self, at: usize, table: &Keyspace) -> Option<()> {
        loop {
            let (is_merged, merges) = self.wait_for(|state| Some((state.is_merged(at), state.merges)))?;
            if is_merged || !files::are_too_many(table) {
                return Some(());
            }
            self.wait_for(|state| (state.merges > merges).then_some(()))?;
        }
    }

    fn keep_merging(&self) -> lsm_tree::Result<()> {
        while let Some(at) = self.wait_for(State::take_unmerged) {
            let is_small = self.tables.keyspaces[at].get().is_some_and(files::is_small);
            let _one_at_a_time = is_small.then(|| self.small_merge.lock());
            let goes_on = self.merge(at)?;
            self.update(|state| {
                state.merging.remove(&at);
                state.merges += 1;
                if goes_on {
                    state.queue(at);
                }
            });
        }
        Ok(())
    }

    /// Returns whether more merges may be due. After one has met damage, there are none until the damaged file is gone.
    fn merge(&self, at: usize) -> lsm_tree::Result<bool> {
        let is_damaged = self.tables.keyspaces[at].get().is_some_and(|table| self.tables.damage.of(table).is_some());
        if is_damaged && self.state.lock().unmergeable.contains(&at) {
            return Ok(false);
        }
        let merged = self.tables.change_files(at, files::merge);
        if merged.as_ref().is_err_and(|error| self.tables.damage_behind(at, error).is_some()) {
            self.state.lock().unmergeable.insert(at);
            return Ok(false);
        }
        self.state.lock().unmergeable.remove(&at);
        merged
    }

    /// Returns `None` if the thread must end.
    fn wait_for<T>(&self, mut find: impl FnMut(&mut State) -> Option<T>) -> Option<T> {
        let mut state = self.state.lock();
        while !state.has_ended {
            if let Some(found) = find(&mut state) {
                return Some(found);
            }
            self.changed.wait(&mut state);
        }
        None
    }

    fn update(&self, change: impl FnOnce(&mut State)) {
        change(&mut self.state.lock());
        self.changed.notify_all();
    }

    fn fail(&self, error: &io::Error) {
        self.update(|state| {
            state.failure.get_or_insert_with(|| (error.kind(), error.to_string()));
            state.has_ended = true;
        });
    }
}

impl State {
    fn check(&self) -> io::Result<()> {
        self.damage.clone().map_or(Ok(()), |damage| Err(io::Error::other(damage)))?;
        self.failure.as_ref().map_or(Ok(()), |(kind, text)| Err(io::Error::new(*kind, text.clone())))
    }

    fn queue(&mut self, table: usize) {
        if !self.unmerged.contains(&table) {
            self.unmerged.push_back(table);
        }
    }

    fn take_unmerged(&mut self) -> Option<usize> {
        let first = self.unmerged.iter().position(|table| !self.merging.contains(table))?;
        self.unmerged.remove(first).inspect(|table| _ = self.merging.insert(*table))
    }

    fn is_merged(&self, table: usize) -> bool {
        !self.unmerged.contains(&table) && !self.merging.contains(&table)
    }
}
