//! A pinset with its blocks, and a location.

use super::faulty::{Faults, Faulty};
use crate::bucket::Bucket;
use crate::catalog::{Catalog, Purpose};
use crate::encryption::Key;
use crate::error::Result;
use crate::history::{History, Memory};
use crate::job::Job;
use crate::manifest::{self, NODES, PINS};
use crate::restore::reader::Reader;
use crate::retention::Retention;
use crate::source::{Found, Source};
use crate::versions::Versions;
use crate::{create, pack, prune, verify};
use bytes::Bytes;
use cluster_component::PageStream;
use cluster_component::rpc::{RpcError, RpcErrorKind};
use cluster_testkit::{Chance, TokioClock};
use cluster_types::account::{RecordEdits, Records};
use cluster_types::backup::{Backup, BackupOptions, BackupReport, BackupState, NodeState};
use cluster_types::{Cid, PeerId, Pin, StateEntry, Timestamp};
use futures::{StreamExt, stream};
use object_store::memory::InMemory;
use object_store::throttle::{ThrottleConfig, ThrottledStore};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};
use tokio::sync::mpsc;

/// The files whose content has never arrived.
pub(super) const AWAITED: [u8; 2] = [254, 255];

pub(super) struct World {
    store: Arc<InMemory>,
    pub(super) faults: Arc<Faults>,
    pub(super) key: Option<Key>,
    entropy: Arc<Chance>,
    /// Those about backups.
    pub(super) records: RefCell<Records>,
    pub(super) pins: RefCell<Vec<Pin>>,
    pub(super) blocks: RefCell<HashMap<Cid, Bytes>>,
    /// The answers of the members. `None`: it is down.
    pub(super) nodes: RefCell<BTreeMap<PeerId, Option<NodeState>>>,
    /// The number of blocks that were asked for.
    pub(super) reads: Cell<usize>,
    /// The time of the last job, in seconds.
    pub(super) now: Cell<i64>,
}

/// No block has only zeros, which stand for the damaged parts of an encrypted object.
pub(super) fn block(file: u8, number: u8) -> (Cid, Bytes) {
    let data = Bytes::from([file, number | 0x80].repeat(40));
    (Cid(dag::hash::Naming { version_1: true, ..Default::default() }.cid(dag::RAW, &data)), data)
}

/// The root comes first. All files share a block.
pub(super) fn blocks_of(file: u8) -> Vec<(Cid, Bytes)> {
    let leaves = [block(file, 0), block(file, 1), block(0, 0)];
    let root = dag::shard::node(&leaves.each_ref().map(|(cid, _)| **cid));
    [(Cid(root.cid), root.data)].into_iter().chain(leaves).collect()
}

pub(super) fn pin(file: u8) -> Pin {
    Pin::new(blocks_of(file)[0].0, Default::default())
}

impl World {
    pub(super) fn with(files: &[u8]) -> Self {
        let world = Self {
            store: Arc::default(),
            faults: Arc::default(),
            key: None,
            entropy: Arc::new(Chance::new(1)),
            records: RefCell::default(),
            pins: RefCell::default(),
            blocks: RefCell::default(),
            nodes: RefCell::default(),
            reads: Cell::default(),
            now: Cell::new(UNIX_EPOCH.elapsed().unwrap().as_secs() as i64),
        };
        world.set(files);
        world
    }

    pub(super) fn set(&self, files: &[u8]) {
        *self.pins.borrow_mut() = files.iter().map(|file| pin(*file)).collect();
        self.blocks.borrow_mut().extend(files.iter().flat_map(|file| blocks_of(*file)));
    }

    pub(super) fn encrypted(self) -> Self {
        Self { key: Some(Key::generate()), ..self }
    }

    /// A copy of the cluster, with a copy of the location.
    pub(super) fn fork(&self) -> Self {
        Self { store: Arc::new(self.store.fork()), faults: Arc::default(), ..self.twin() }
    }

    /// A copy of the cluster, with the same location.
    pub(super) fn twin(&self) -> Self {
        Self {
            store: Arc::clone(&self.store),
            faults: Arc::clone(&self.faults),
            key: self.key.clone(),
            entropy: Arc::clone(&self.entropy),
            records: self.records.clone(),
            pins: self.pins.clone(),
            blocks: self.blocks.clone(),
            nodes: self.nodes.clone(),
            reads: Cell::new(0),
            now: self.now.clone(),
        }
    }

    /// Another cluster with the same location.
    pub(super) fn stranger(&self) -> Self {
        Self { records: RefCell::default(), ..self.twin() }
    }

    pub(super) fn history(&self) -> History<&Self> {
        History { memory: self, me: PeerId::random(), place: "place".into(), former: None, inherited: None }
    }

    /// What `health` says.
    pub(super) async fn problems(&self) -> Vec<String> {
        crate::status::problems(
            &self.history().read().await.unwrap(),
            &["place".into()],
            Timestamp::from_unix(self.now.get(), 0),
        )
    }

    /// Each request takes this long.
    pub(super) fn bucket(&self, millis: u64) -> Bucket {
        let wait = Duration::from_millis(millis);
        let config = ThrottleConfig {
            wait_delete_per_call: wait,
            wait_get_per_call: wait,
            wait_list_per_call: wait,
            wait_put_per_call: wait,
            ..ThrottleConfig::default()
        };
        let store = Faulty { inner: Arc::clone(&self.store), faults: Arc::clone(&self.faults) };
        let mut bucket = Bucket::new(Arc::new(ThrottledStore::new(store, config)), "memory");
        bucket.key.clone_from(&self.key);
        bucket
    }

    pub(super) fn job(&self, millis: u64) -> (Job, mpsc::Receiver<Result<BackupReport, RpcError>>) {
        let (tx, rx) = mpsc::channel(100_000);
        self.now.set(self.now.get() + 1);
        let now = Timestamp::from_unix(self.now.get(), 0);
        let entropy = Arc::clone(&self.entropy);
        (Job::new(self.bucket(millis), std::env::temp_dir(), now, (Arc::new(TokioClock::default()), entropy), tx), rx)
    }

    pub(super) async fn create(&self, millis: u64) -> Result<Backup> {
        create::run(&self.job(millis).0, &self.history(), self, BackupOptions::default(), false).await
    }

    pub(super) async fn take_over(&self) -> Result<Backup> {
        self.create_with(|options| options.takes_over = true).await
    }

    pub(super) async fn create_with(&self, change: impl FnOnce(&mut BackupOptions)) -> Result<Backup> {
        let mut options = BackupOptions::default();
        change(&mut options);
        create::run(&self.job(0).0, &self.history(), self, options, false).await
    }

    /// Keeps one complete backup.
    pub(super) async fn prune(&self, millis: u64) -> Result<()> {
        self.prune_by(millis, Retention { last: 1, ..Retention::default() }, false).await
    }

    pub(super) async fn prune_by(&self, millis: u64, retention: Retention, is_cautious: bool) -> Result<()> {
        prune::run(&self.job(millis).0, &self.history(), prune::Order { retention, is_cautious, is_dry_run: false })
            .await
    }

    /// The IDs of the finished backups, the oldest first.
    pub(super) async fn finished(&self) -> Vec<String> {
        let all = manifest::list(&self.bucket(0)).await.unwrap();
        all.into_iter().filter(|backup| backup.manifest.is_some()).map(|backup| backup.id).collect()
    }

    /// Changes the stored bytes of an object.
    pub(super) async fn change(&self, name: &str, how: impl FnOnce(&mut Vec<u8>)) {
        let bucket = Bucket::new(Arc::clone(&self.store) as _, "memory");
        let mut bytes = bucket.get(name).await.unwrap().unwrap().to_vec();
        how(&mut bytes);
        bucket.put(name, bytes).await.unwrap();
    }

    /// The damaged objects, and the state of each backup.
    pub(super) async fn verify(&self) -> (Vec<String>, Vec<BackupState>) {
        self.verify_at(0).await
    }

    pub(super) async fn verify_at(&self, millis: u64) -> (Vec<String>, Vec<BackupState>) {
        let (job, mut reports) = self.job(millis);
        let mut objects = Vec::new();
        let mut states = Vec::new();
        verify::run(&job, &self.history(), None).await.unwrap();
        while let Ok(report) = reports.try_recv() {
            match report.unwrap() {
                BackupReport::Object { name, .. } => objects.push(name),
                BackupReport::Backup(backup) => states.push(backup.state),
                _ => {}
            }
        }
        (objects, states)
    }

    /// Reads all finished backups as a restore does, and compares the bytes. Returns their number, or what is lacking.
    pub(super) async fn try_read_back(&self) -> Result<usize, String> {
        let job = self.job(0).0;
        let catalog = Catalog::load(&job, Purpose::Read).await.unwrap();
        let mut backups = manifest::list(&job.bucket).await.unwrap();
        backups.retain(|backup| backup.manifest.is_some());
        for backup in &backups {
            for file in backup.files(PINS).into_iter().chain(backup.files(NODES)) {
                let entries = backup.read(&job.bucket, file).await.map_err(|error| error.to_string())?;
                for pin in entries.into_iter().filter_map(StateEntry::into_pin) {
                    let mut reader = Reader::new(&job, &catalog, &pin);
                    let mut read = HashSet::new();
                    while let Some(blocks) = reader.next().await.unwrap() {
                        assert!(blocks.iter().all(|block| self.blocks.borrow()[&block.cid] == block.data));
                        read.extend(blocks.iter().map(|block| block.cid));
                    }
                    reader.lack().map_or(Ok(()), Err)?;
                    assert_eq!(read.len(), if pin.max_depth == 0 { 1 } else { 4 });
                }
            }
        }
        Ok(backups.len())
    }

    pub(super) async fn read_back(&self) -> usize {
        self.try_read_back().await.unwrap()
    }

    pub(super) async fn names(&self, folder: &str) -> Vec<String> {
        self.bucket(0).list(folder).await.unwrap().into_keys().map(|name| format!("{folder}/{name}")).collect()
    }

    pub(super) async fn stored_bytes(&self) -> u64 {
        self.bucket(0).list(pack::FOLDER).await.unwrap().values().map(|object| object.size).sum()
    }
}

impl Memory for &World {
    async fn read(&self) -> Result<Records> {
        Ok(self.records.borrow().clone())
    }

    async fn write(&self, edits: RecordEdits) -> Result<()> {
        let mut records = self.records.borrow_mut();
        for (key, value) in edits {
            records.remove(&key);
            records.extend(value.map(|value| (key, value)));
        }
        Ok(())
    }
}

impl Source for World {
    fn export(&self) -> PageStream<StateEntry, RpcError> {
        stream::iter([Ok(self.pins.borrow().iter().cloned().map(StateEntry::Pin).collect())]).boxed()
    }

    async fn records(&self, _: bool) -> Result<Records> {
        Ok([("record".to_owned(), vec![1])].into())
    }

    async fn versions(&self) -> Result<Versions> {
        Ok(Versions::in_records(&self.records.borrow()))
    }

    async fn is_pinned(&self, cid: Cid) -> Result<bool> {
        Ok(self.pins.borrow().iter().any(|pin| pin.cid == cid))
    }

    async fn has_never_arrived(&self, asked: &Pin) -> Result<bool> {
        Ok(AWAITED.iter().any(|file| pin(*file).cid == asked.cid))
    }

    async fn was_complete(&self, pin: &Pin) -> Result<bool> {
        Ok(!self.has_never_arrived(pin).await?)
    }

    async fn blocks(&self, _: &Pin, cids: &[Cid]) -> Result<Found> {
        self.reads.set(self.reads.get() + cids.len());
        let blocks = cids.iter().filter_map(|cid| Some((*cid, self.blocks.borrow().get(cid)?.clone()))).collect();
        Ok(Found { blocks, failure: None })
    }

    async fn members(&self) -> Result<Vec<PeerId>> {
        Ok(self.nodes.borrow().keys().copied().collect())
    }

    async fn node_state(&self, peer: PeerId, _: &str) -> Result<NodeState, RpcError> {
        let state = self.nodes.borrow().get(&peer).cloned().flatten();
        state.ok_or_else(|| RpcError::new(RpcErrorKind::Unreachable, "down"))
    }
}
