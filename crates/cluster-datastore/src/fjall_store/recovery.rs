//! Opens the engine: at the start, and again after a failure of the device. An engine that has failed accepts no more
//! writes, but still serves reads. So it is replaced only once the device works again.

use super::batches::Reader;
use super::engine::Engine;
use super::inspection::{Occasion, inspect, refusal};
use super::inventory::Inventory;
use super::journal::{self, End, Left};
use super::listing::Fault;
use super::{FjallStore, Slot, Writing, folder};
use cluster_types::store::StoreError;
use fjall::SeqNo;
use std::panic::resume_unwind;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};
use std::{io, thread};

/// How long running reads may take to end, before the engine is replaced. New ones wait meanwhile.
const READS_END_WITHIN: Duration = Duration::from_millis(100);

/// The wait after an attempt that has interrupted reads in vain.
const RETRY_AFTER: Duration = Duration::from_secs(1);

impl FjallStore {
    /// Checks the files, and opens the engine for the first time.
    pub(super) fn start_engine(&self, writing: &mut Writing) -> Result<Arc<Engine>, StoreError> {
        inspect(&self.path, &self.damage, Occasion::Start)?;
        let engine = match self.open_engine(writing, None) {
            // The engine does not say which file it cannot read.
            Err(StoreError::Corrupt(_) | StoreError::Io(_))
                if inspect(&self.path, &self.damage, Occasion::FailedStart)? =>
            {
                self.open_engine(writing, None)
            }
            opened => opened,
        }?;
        engine.tables.existing().for_each(|table| self.damage.examine_again(table));
        Ok(engine)
    }

    /// Opens the engine. If it can only be read, `writing` has the reason.
    fn open_engine(&self, writing: &mut Writing, refused_from: Option<SeqNo>) -> Result<Arc<Engine>, StoreError> {
        let (engine, recovered) = match Left::find(&self.path).map_err(|e| self.io(&e))? {
            Some(left) => self.open_after_kill(left, refused_from)?,
            None => (self.open_as_it_is()?, Ok(())),
        };
        let unsynced = &mut writing.unsynced;
        unsynced.next = engine.db.seqno();
        let writable = recovered.map_err(fjall::Error::from).and_then(|()| {
            engine.start(&self.path)?;
            if refused_from.is_some() {
                // The device has just failed, so nothing may depend on the old journals.
                engine.background.wait_for_checkpoint(Duration::MAX)?;
            }
            if unsynced.len() > 0 {
                engine.write(&unsynced.merged())?;
                unsynced.next = engine.db.seqno();
                engine.sync()?;
                unsynced.synced(unsynced.len());
            }
            Ok(engine.mark(engine.db.seqno())?)
        });
        writing.failure = writable.err().map(|e| self.explain(&e));
        // Nobody must wait for threads that may not have started.
        writing.failure.iter().for_each(|failure| engine.background.fail(&io::Error::other(failure.clone())));
        Ok(engine)
    }

    fn open_as_it_is(&self) -> Result<Arc<Engine>, StoreError> {
        Engine::open(&self.path, &self.options, &self.damage).map(Arc::new).map_err(|e| self.explain(&e))
    }

    /// Opens the engine without the journals that were left, whose rows become its first checkpoint. Also returns
    /// whether it can be written to.
    fn open_after_kill(
        &self,
        left: Left,
        refused_from: Option<SeqNo>,
    ) -> Result<(Arc<Engine>, io::Result<()>), StoreError> {
        let flushed = OnceLock::new();
        let mut reader = Reader::new(&flushed, refused_from);
        let cut = |end: &Option<End>| end.iter().try_for_each(End::cut).map_err(|e| self.io(&e));
        if let Err(error) = left.hide() {
            // The device may have no room for a name. Then the engine replays the journals, which is enough for reads.
            journal::show(&self.path).map_err(|e| self.io(&e))?;
            cut(&left.check(&mut reader)?)?;
            return Ok((self.open_as_it_is()?, Err(error)));
        }
        // Opening mostly waits for the device, and checking needs the processor.
        let (opened, checked) = thread::scope(|scope| {
            let checking = thread::Builder::new().spawn_scoped(scope, || left.check(&mut reader));
            let opened = self.open_as_it_is().inspect(|engine| drop(flushed.set(engine.flushed())));
            (opened, checking.map(|checking| checking.join().unwrap_or_else(|panic| resume_unwind(panic))))
        });
        journal::show(&self.path).map_err(|e| self.io(&e))?;
        let (end, engine) = (checked.map_err(|e| self.io(&e))??, opened?);
        if let Some(journal) = end.as_ref().and_then(End::newer_than_all_files)
            && engine.flushed().into_values().max() > reader.last
            && Inventory::read(&self.path).map_err(|e| self.io(&e))?.is_some()
        {
            left.remove_next().map_err(|e| self.io(&e))?;
            return Err(refusal(&self.path, &Fault::Older(journal.to_owned()), None));
        }
        cut(&end)?;
        let durable = end.iter().try_for_each(End::write_again).and_then(|()| folder::sync_folder(&self.path));
        engine.replay(reader);
        Ok((engine, durable))
    }

    /// Replaces the engine if it has failed, and the device works again.
    pub(super) fn reopen(&self, writing: &mut Writing) -> Result<(), StoreError> {
        let Some(failure) = &writing.failure else { return Ok(()) };
        let is_damaged = matches!(failure, StoreError::Corrupt(_)) && self.damage.check().is_err();
        if is_damaged || writing.retry_at.is_some_and(|at| Instant::now() < at) {
            return Err(failure.clone());
        }
        // The rows that are in memory are written to files.
        folder::probe(&self.path, self.engine().map_or(0, |engine| engine.buffered_bytes()))?;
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
            thread::sleep(Duration::from_millis(1));
        }
        *slot = Slot::Closed;
        let inspected = inspect(&self.path, &self.damage, Occasion::Revival);
        let opened = inspected.and_then(|_| self.open_engine(writing, Some(writing.unsynced.next)));
        *slot = opened.inspect_err(|error| writing.failure = Some(error.clone())).map_or_else(Slot::Broken, Slot::Open);
    }

    /// Remembers that the device has failed, and returns the error for the caller.
    pub(super) fn failed(&self, writing: &mut Writing, error: impl Into<fjall::Error>) -> StoreError {
        writing.failure.insert(self.explain(&error.into())).clone()
    }
}
