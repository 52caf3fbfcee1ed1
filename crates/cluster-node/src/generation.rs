//! Recognizes a datastore in an older state, such as a snapshot. The embedded node also does that by its blocks, but a renewal
//! writes none.
//!
//! A number grows after the pinset, a setting or the known damage has changed. It is durable in the datastore first, and then in a file of the peer's folder. So
//! only a datastore that has lost changes is behind that file.

use crate::choice::ConnectorChoice;
use crate::config::Configuration;
use crate::folder::Folder;
use async_trait::async_trait;
use cluster_component::backoff::Backoff;
use cluster_component::component::StateRead;
use cluster_component::config::Settings;
use cluster_component::errors::{ClusterError, StateError};
use cluster_component::ports::{Clock, sleep};
use cluster_component::tasks::{TaskScope, blocking};
use cluster_component::worker::{Step, Worker};
use cluster_component::{file, pins_lost};
use cluster_core::crdt::set::stored_updates;
use cluster_core::pinset::digest::of_pin;
use cluster_peer::first_pinset::LOST_UPDATES;
use cluster_peer::known_damage;
use cluster_types::PinsetDigest;
use cluster_types::json::to_go_json;
use cluster_types::store::{Datastore, DatastoreReadExt, StoreError, StoredValue, Table};
use std::fs::File;
use std::io::{self, ErrorKind, Write};
use std::ops::Bound;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

/// The file with the number, as text.
const FILE: &str = "datastore.generation";

/// The file with the [updates](stored_updates) of the CRDT at that number, as JSON.
const UPDATES_FILE: &str = "datastore.updates";

/// The number, and the pinset that has got it.
const ROW: StoredValue<(u64, PinsetDigest)> = StoredValue::new(Table::Peer, b"generation");

/// A datastore that is older by less than this goes unnoticed.
const ADVANCED_EVERY: Duration = Duration::from_secs(10);

/// The generation of a peer's datastore.
#[derive(Clone)]
pub(crate) struct Generation {
    folder: Folder,
    /// Where the connector looks for the note.
    notes: PathBuf,
    store: Arc<dyn Datastore>,
}

impl Generation {
    /// `None` for a follower, which gets all its pins from others.
    pub(crate) fn of(configuration: &Configuration, folder: &Folder, store: Arc<dyn Datastore>) -> Option<Self> {
        let notes = match configuration.connector {
            ConnectorChoice::IpfsHttp(_) => folder.path().to_owned(),
            ConnectorChoice::Embedded(_) => folder.embedded(),
        };
        (!configuration.cluster.follower_mode).then(|| Self { folder: folder.clone(), notes, store })
    }

    /// Notes it if the datastore is in an older state, or if a damaged number hides that. Call this before it is changed.
    pub(crate) fn check(&self) -> Result<(), StoreError> {
        let (Some(latest), Ok(row)) = (self.latest()?, ROW.get(&*self.store)) else {
            let own = ROW.get(&*self.store).unwrap_or_default().unwrap_or_default().0;
            // An export must still save what is left, also from a disk that takes no writes.
            let again = |()| ROW.set(&*self.store, Some(&(self.latest()?.unwrap_or(own), PinsetDigest::default())));
            if let Err(error) = self.note_older().and_then(again) {
                tracing::warn!(%error, "cannot tell whether the datastore is in its latest state");
            }
            return Ok(());
        };
        let (own, digest) = row.unwrap_or_default();
        if own >= latest {
            return Ok(());
        }
        // One without a number is new, or from before the upgrade.
        let has_rows = |table| self.store.page(table, Bound::Unbounded, 1).map(|rows| !rows.is_empty());
        if row.is_some() || has_rows(Table::CrdtMeta)? || has_rows(Table::RaftMeta)? {
            self.note_older()?;
        } else {
            let updates = std::fs::read(self.folder.path().join(UPDATES_FILE)).unwrap_or_default();
            LOST_UPDATES.set(&*self.store, serde_json::from_slice(&updates).ok().as_ref())?;
            known_damage::note_forgotten(&*self.store)?;
        }
        ROW.set(&*self.store, Some(&(latest, digest)))
    }

    /// A peer must run on a full disk, so a failure is only reported.
    pub(crate) fn start(self, state: Arc<dyn StateRead>, clock: &Arc<dyn Clock>, tasks: &TaskScope) {
        let worker = Advancing { generation: self, state, clock: Arc::clone(clock), pause: Duration::ZERO };
        tasks.spawn_worker("datastore-generation", clock, Backoff::fixed(ADVANCED_EVERY), Box::new(worker));
    }

    pub(crate) fn advance(&self, state: &dyn StateRead) -> Result<(), StateError> {
        let mut digest = state.digest()?;
        state.records(Settings::PREFIX)?.iter().for_each(|(key, value)| digest.add(&of_pin(key.as_bytes(), value)));
        known_damage::marked(&*self.store, None)?.iter().for_each(|cid| digest.add(&of_pin(&cid.sort_key(), &[])));
        let (mut number, recorded) = ROW.get(&*self.store)?.unwrap_or_default();
        if recorded != digest {
            number = number.saturating_add(1);
            ROW.set(&*self.store, Some(&(number, digest)))?;
        }
        if Some(number) <= self.latest()? {
            return Ok(());
        }
        let updates = stored_updates(&*self.store)?;
        self.store.sync()?;
        let path = self.folder.path().join(UPDATES_FILE);
        let _the_number_must_grow_on_a_full_disk = file::replace(&path, &to_go_json(&updates), file::SHARED);
        self.write(number).map_err(|error| StoreError::Io(format!("cannot write {FILE}: {error}")).into())
    }

    /// On a full disk, the file is overwritten. Its number never gets shorter.
    fn write(&self, number: u64) -> io::Result<()> {
        let path = self.folder.path().join(FILE);
        let text = format!("{number}\n");
        file::replace(&path, text.as_bytes(), file::SHARED).or_else(|error| {
            let mut old = File::options().write(true).open(&path).map_err(|_| error)?;
            old.write_all(text.as_bytes()).and_then(|()| old.sync_all())
        })
    }

    pub(crate) fn note_older(&self) -> Result<(), StoreError> {
        let noted = std::fs::create_dir_all(&self.notes).and_then(|()| pins_lost::note_older(&self.notes));
        noted
            .map_err(|error| StoreError::Io(format!("cannot note that the datastore is in an older state: {error}")))?;
        known_damage::note_forgotten(&*self.store)
    }

    /// `None` if the file has no number.
    fn latest(&self) -> Result<Option<u64>, StoreError> {
        let path = self.folder.path().join(FILE);
        match std::fs::read(&path) {
            Ok(text) => Ok(String::from_utf8_lossy(&text).trim().parse().ok()),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(Some(0)),
            Err(error) => Err(StoreError::Io(format!("cannot read {}: {error}", path.display()))),
        }
    }
}

/// Runs `remove`, after which the datastore still has its number: a cleanup makes it no older.
pub(crate) fn keeping_number(
    store: &dyn Datastore,
    remove: fn(&dyn Datastore) -> Result<(), StoreError>,
) -> Result<(), StoreError> {
    let row = ROW.get(store).unwrap_or_default();
    remove(store)?;
    ROW.set(store, row.as_ref())
}

struct Advancing {
    generation: Generation,
    state: Arc<dyn StateRead>,
    clock: Arc<dyn Clock>,
    pause: Duration,
}

#[async_trait]
impl Worker for Advancing {
    async fn wait(&mut self) {
        sleep(&*self.clock, std::mem::replace(&mut self.pause, ADVANCED_EVERY)).await;
    }

    async fn step(&mut self) -> Result<Step, ClusterError> {
        Ok(blocking(|| self.generation.advance(&*self.state)).map(|()| Step::Done)?)
    }

    fn log(&self, error: &ClusterError) {
        tracing::warn!(%error, "cannot record the state of the datastore, retrying");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cluster_peer::state::replicastate::ReplicaState;
    use cluster_types::store::Batch;

    #[test]
    fn a_damaged_number_counts_as_an_older_state_once() {
        for is_in_file in [true, false] {
            let temp = tempfile::tempdir().unwrap();
            let store: Arc<dyn Datastore> = Arc::new(cluster_datastore::MemoryStore::default());
            let generation =
                Generation { folder: Folder::new(temp.path()), notes: temp.path().into(), store: Arc::clone(&store) };
            let mut batch = Batch::new();
            batch.put(Table::Peer, "generation", vec![0xc1]);
            batch.put(Table::CrdtMeta, "in use", Vec::new());
            generation.write(7).unwrap();
            if is_in_file {
                std::fs::write(temp.path().join(FILE), [0]).unwrap()
            } else {
                store.write(batch).unwrap()
            }

            let noted = [(); 2].map(|()| {
                generation.check().unwrap();
                generation.advance(&ReplicaState::new(Arc::clone(&store))).unwrap();
                std::fs::remove_file(temp.path().join("pins-older")).is_ok()
            });

            assert_eq!(noted, [true, false]);
        }
    }
}
