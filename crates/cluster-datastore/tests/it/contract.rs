//! Runs the contract suite on both stores.

use cluster_datastore::contract::{self, Damage, Fault, Subject};
use cluster_datastore::{FjallOptions, FjallStore, MemoryStore};
use cluster_testkit::disk::{Disk, DiskFault, LostPages};
use cluster_types::store::{Datastore, StoreError};
use std::path::Path;
use std::sync::Arc;

struct Memory {
    store: Arc<MemoryStore>,
    /// The number of unsynced batches that survive a crash.
    lucky: usize,
}

impl Subject for Memory {
    fn store(&self) -> Arc<dyn Datastore> {
        self.store.clone()
    }

    fn reopen(&mut self) {
        self.store = Arc::new(self.store.reopen());
    }

    fn crash(&mut self) {
        self.store = Arc::new(self.store.crash_keeping(self.lucky));
    }

    fn set_fault(&mut self, fault: Option<Fault>) -> bool {
        self.store.break_writes((fault == Some(Fault::Full)).then(|| StoreError::Full("test".into())));
        self.store.break_syncs((fault == Some(Fault::FailingSyncs)).then(|| StoreError::Io("test".into())));
        true
    }

    fn damage(&mut self, damage: Damage, place: u64) -> Result<(), StoreError> {
        let batches = if damage == Damage::Torn { self.store.unsynced() } else { self.store.unsynced() + 2 };
        self.store = Arc::new(self.store.crash_damaging(place as usize % batches)?);
        Ok(())
    }
}

#[test]
fn memory_store_passes_the_contract() {
    for lucky in [0, 1, 3] {
        contract::run(&mut || Box::new(Memory { store: Arc::new(MemoryStore::new()), lucky }));
    }
}

struct OnDisk {
    store: Option<Arc<FjallStore>>,
    folder: tempfile::TempDir,
}

impl OnDisk {
    fn new() -> Self {
        let folder = tempfile::tempdir().expect("temporary folder");
        let store = Some(open(&folder.path().join("store")));
        Self { store, folder }
    }
}

fn open(path: &Path) -> Arc<FjallStore> {
    try_open(path).expect("open")
}

/// Also waits for the replay of the journal, so that there is only one.
fn try_open(path: &Path) -> Result<Arc<FjallStore>, StoreError> {
    let store = FjallStore::open(path, FjallOptions::default())?;
    store.rest()?;
    Ok(Arc::new(store))
}

impl Subject for OnDisk {
    fn store(&self) -> Arc<dyn Datastore> {
        self.store.clone().expect("open")
    }

    fn reopen(&mut self) {
        let store = self.store.take().expect("open");
        store.close().expect("close");
        assert_eq!(Arc::strong_count(&store), 1, "a check kept the store");
        drop(store);
        self.store = Some(open(&self.folder.path().join("store")));
    }

    /// A copy of the folder at this moment is what a killed process would leave.
    fn crash(&mut self) {
        let left = tempfile::tempdir().expect("temporary folder");
        super::fjall::copy(&self.folder.path().join("store"), &left.path().join("store"));
        self.store = Some(open(&left.path().join("store")));
        self.folder = left;
    }

    fn damage(&mut self, damage: Damage, place: u64) -> Result<(), StoreError> {
        let left = tempfile::tempdir().expect("temporary folder");
        let path = left.path().join("store");
        super::fjall::copy(&self.folder.path().join("store"), &path);
        let journal = super::fjall::journal(&path);
        let mut bytes = std::fs::read(&journal).expect("read");
        bytes.truncate(bytes.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1));
        // The store writes a mark after each sync. Its key is followed by its value and the end of its batch.
        let synced = bytes.windows(7).rposition(|key| key == b"synced\xfe").expect("a mark") + 7 + 8 + 13;
        let from = if damage == Damage::Torn { synced } else { 0 };
        let at = from + place as usize % (bytes.len() - from);
        match damage {
            Damage::Torn => bytes[at..].iter_mut().take(20).for_each(|byte| *byte = 0),
            Damage::Flipped => bytes[at] ^= 1 << (place % 8),
        }
        std::fs::write(&journal, bytes).expect("written");
        self.store = Some(try_open(&path)?);
        self.folder = left;
        Ok(())
    }
}

#[test]
fn fjall_store_passes_the_contract() {
    contract::run(&mut || Box::new(OnDisk::new()));
}

/// A store whose disk can fail.
struct OnFailingDisk {
    inner: OnDisk,
    disk: Arc<Disk>,
    /// The length of the journal when syncs began to fail.
    synced: Option<u64>,
    /// Whether the pages of a failed sync stay in memory until the power fails.
    keeps_pages: bool,
    lost: Option<LostPages>,
}

impl Subject for OnFailingDisk {
    fn store(&self) -> Arc<dyn Datastore> {
        self.inner.store()
    }

    fn reopen(&mut self) {
        self.inner.reopen();
    }

    fn crash(&mut self) {
        self.lost.take().into_iter().for_each(LostPages::drop_from_memory);
        self.inner.crash();
    }

    fn set_fault(&mut self, fault: Option<Fault>) -> bool {
        let journal = super::fjall::journal(&self.inner.folder.path().join("store"));
        self.lost = self.synced.map(|synced| LostPages::of(&journal, synced));
        self.lost.take_if(|_| !self.keeps_pages).into_iter().for_each(LostPages::drop_from_memory);
        self.synced = (fault == Some(Fault::FailingSyncs)).then(|| journal.metadata().expect("its length").len());
        self.disk.set(fault.map(|fault| if fault == Fault::Full { DiskFault::Full } else { DiskFault::FailingSyncs }));
        true
    }
}

#[test]
fn fjall_store_passes_the_contract_on_a_failing_disk() {
    Disk::of_this_test(|disk| {
        let disk = Arc::new(disk);
        for keeps_pages in [true, false] {
            contract::run(&mut || {
                Box::new(OnFailingDisk {
                    inner: OnDisk::new(),
                    disk: Arc::clone(&disk),
                    synced: None,
                    keeps_pages,
                    lost: None,
                })
            });
        }
    });
}
