//! Opens the engine: at the start, and again after a failure of the device. An engine that has failed accepts no more writes,
//! but still serves reads. So it is replaced only once the device works again.

use super::engine::Engine;
use super::{FjallStore, Slot, Writing, folder, journal};
use cluster_types::store::StoreError;
use fjall::SeqNo;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How long running reads may take to end, before the engine is replaced. New ones wait meanwhile.
const READS_END_WITHIN: Duration = Duration::from_millis(100);

/// The wait after an attempt that has interrupted reads in vain.
const RETRY_AFTER: Duration = Duration::from_secs(1);

impl FjallStore {
    /// Opens the engine. If it can only be read, `writing` has the reason.
    pub(super) fn open_engine(
        &self,
        writing: &mut Writing,
        refused_from: Option<SeqNo>,
    ) -> Result<Arc<Engine>, StoreError> {
        let replaced = journal::check(&self.path, &self.options, refused_from)?.replace(&self.path);
        let engine = Engine::open(&self.path, &self.options).map_err(|e| self.explain(&e))?;
        let unsynced = &mut writing.unsynced;
        unsynced.next = engine.db.seqno();
        let writable = replaced.map_err(fjall::Error::from).and_then(|()| {
            engine.create_tables()?;
            if unsynced.len() > 0 {
                engine.write(&unsynced.merged())?;
                unsynced.next = engine.db.seqno();
                engine.sync()?;
                unsynced.synced(unsynced.len());
            }
            engine.mark(engine.db.seqno())
        });
        writing.failure = writable.err().map(|e| self.explain(&e));
        Ok(Arc::new(engine))
    }

    /// Replaces the engine if it has failed, and the device works again.
    pub(super) fn revive(&self, writing: &mut Writing) -> Result<(), StoreError> {
        let Some(failure) = &writing.failure else { return Ok(()) };
        if writing.retry_at.is_some_and(|at| Instant::now() < at) {
            return Err(failure.clone());
        }
        // The new journal gets the rows that are in memory.
        folder::probe(&self.path, self.engine().map_or(0, |engine| engine.db.write_buffer_size()))?;
        self.replace_engine(writing);
        writing.retry_at = writing.failure.is_some().then(|| Instant::now() + RETRY_AFTER);
        writing.failure.clone().map_or(Ok(()), Err)?;
        tracing::info!(path = %self.path.display(), "the datastore works again after a failure of the device");
        Ok(())
    }

    fn replace_engine(&self, writing: &mut Writing) {
        let mut slot = self.engine.write();
        let until = Instant::now() + READS_END_WITHIN;
        // The folder is locked until nobody uses the old engine.
        while matches!(&*slot, Slot::Open(engine) if Arc::strong_count(engine) > 1) {
            if Instant::now() >= until {
                return;
            }
            std::thread::sleep(Duration::from_millis(1));
        }
        // This hands the rest of a failed write to the journal, where it must not count.
        *slot = Slot::Closed;
        let opened = self.open_engine(writing, Some(writing.unsynced.next));
        *slot = opened.inspect_err(|error| writing.failure = Some(error.clone())).map_or_else(Slot::Broken, Slot::Open);
    }

    /// Remembers that the device has failed, and returns the error for the caller.
    pub(super) fn failed(&self, writing: &mut Writing, error: &fjall::Error) -> StoreError {
        // If writing has failed in the background, the engine does not say why.
        let cause = matches!(error, fjall::Error::Poisoned).then(|| folder::probe(&self.path, 0).err());
        writing.failure.insert(cause.flatten().unwrap_or_else(|| self.explain(error))).clone()
    }
}
