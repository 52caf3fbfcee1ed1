//! The further disks of a node: finds out which of them are its own, at the start and when a lost one returns. It also empties
//! those whose capacity is 0, and describes their state.
//!
//! A disk has a copy of the node's [marker](crate::marker). The datastore lists the paths that have had one, so that a
//! new disk can be told from one that is not mounted.

use crate::config::{DiskConfig, EmbeddedConfig};
use crate::marker::{self, MARKER, SEGMENTS};
use crate::node::Node;
use crate::store::{
    BlockError, Blockstore, Calls, DiskFile, DiskState, Folder, Limits, Marker, Size, Unusable, has_segments,
};
use cluster_component::backoff::Backoff;
use cluster_component::file::{self, PRIVATE};
use cluster_component::ports::sleep;
use cluster_types::store::{Batch, Datastore, DatastoreReadExt, StoreError, Table};
use std::collections::{BTreeMap, HashSet};
use std::fs::{DirBuilder, File};
use std::io;
use std::ops::ControlFlow;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

/// The beginning of the keys of rows in [`Table::BlockMeta`], which end with the path of a disk. They are empty, or
/// [`EMPTIED`].
const KNOWN: &str = "disk/";

/// All segments of the disk were copied to others. It can still have them, if it is read-only.
const EMPTIED: &[u8] = b"emptied";

/// The paths that have had a marker, and whether each was emptied.
type Known = BTreeMap<String, bool>;

/// For the disks that are listed or known.
type CallsByPath<'a> = BTreeMap<&'a str, Calls>;

/// The pause after a pass that has left segments on a disk that is emptied.
const EMPTIED_AGAIN: Duration = Duration::from_secs(10);

/// The pauses between two looks for lost disks. They grow while one is there, but cannot be read.
const LOOKS: Backoff = Backoff::new(Duration::from_secs(10), Duration::from_secs(10 * 60));

/// Which disks a node takes as its own.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Accept {
    /// Those with its marker, and new ones without blocks.
    Own,
    /// Also those with blocks and another marker, or none.
    AnyBlocks,
}

/// Opens the blocks of a node, on all its disks.
pub(crate) fn open_blocks(
    config: &EmbeddedConfig,
    folder: &Path,
    store: &Arc<dyn Datastore>,
    accept: Accept,
) -> Result<Blockstore, String> {
    let known = known(&**store).map_err(|error| error.to_string())?;
    let paths = config.disks.iter().map(|disk| &disk.path).chain(known.keys());
    let calls: CallsByPath = paths.map(|path| (path.as_str(), Calls::with_deadlines())).collect();
    // A disk that hangs is found here, by the shorter deadline.
    calls.iter().for_each(|(path, calls)| drop(calls.metadata(&Path::new(path).join(SEGMENTS))));
    let has_run = folder.join(MARKER).exists();
    let others_have_blocks =
        config.disks.iter().any(|disk| can_have_blocks(&calls[&*disk.path], disk.path.as_ref(), has_run));
    marker::check_or_make(folder, &**store, others_have_blocks).map_err(|error| error.to_string())?;
    let id = std::fs::read(folder.join(MARKER));
    check_list(config, folder, &known, &calls, id.as_deref().unwrap_or_default())?;
    let limits = |most: &str| Limits {
        most: Size::parse_or_zero(most).unwrap_or(Limits::NONE.most),
        reserved: Size::parse(&config.storage_reserved).unwrap_or(Limits::NONE.reserved),
    };
    let segments = folder.join(SEGMENTS);
    let mut folders =
        vec![Folder { segments, limits: limits(&config.storage_max), calls: Calls::default(), marker: None }];
    let mut changes = Batch::new();
    for disk in &config.disks {
        let calls = calls[&*disk.path].clone();
        let id = id.as_deref().map_err(|error| Unusable(format!("cannot read the marker of the node: {error}")));
        let marker = Some(id.and_then(|id| claim(disk, &calls, id, &known, accept, &mut changes)));
        folders.push(Folder {
            segments: Path::new(&disk.path).join(SEGMENTS),
            limits: limits(&disk.capacity),
            calls,
            marker,
        });
    }
    for gone in known.keys().filter(|path| config.disks.iter().all(|disk| disk.path != **path)) {
        changes.delete(Table::BlockMeta, key_of(gone));
    }
    if !changes.is_empty() {
        store.write(changes).and_then(|()| store.sync()).map_err(|error| error.to_string())?;
    }
    Blockstore::open_on(folders, Some(folder), Arc::clone(store)).map_err(|error| error.to_string())
}

/// The path of a listed disk that is not mounted. An index that is built without it would lack its blocks.
pub(crate) fn find_absent<'a>(
    config: &'a EmbeddedConfig,
    store: &dyn Datastore,
) -> Result<Option<&'a str>, StoreError> {
    let known = known(store)?;
    let is_absent = |path: &&str| {
        let disk = Path::new(path);
        !disk.is_dir()
            || known.contains_key(*path) && !disk.join(MARKER).exists() && !has_segments(&disk.join(SEGMENTS))
    };
    Ok(config.disks.iter().map(|disk| disk.path.as_str()).find(is_absent))
}

/// Whether a listed disk has the segments and the marker of another node.
pub(crate) fn has_foreign_blocks(config: &EmbeddedConfig, folder: &Path) -> bool {
    let marker = |folder: &Path| std::fs::read(folder.join(MARKER)).unwrap_or_default().trim_ascii().to_vec();
    let is_foreign = |id: Vec<u8>| !id.is_empty() && id != marker(folder);
    config
        .disks
        .iter()
        .map(|disk| Path::new(&disk.path))
        .any(|disk| is_foreign(marker(disk)) && has_segments(&disk.join(SEGMENTS)))
}

/// Whether a disk has segments, or does not say. If the node `has_run` before, one without a marker can be unmounted.
fn can_have_blocks(calls: &Calls, disk: &Path, has_run: bool) -> bool {
    let marker = disk.join(MARKER);
    let segments = disk.join(SEGMENTS);
    calls.slow(move || Ok(has_segments(&segments) || has_run && !marker.exists())).unwrap_or(true)
}

fn key_of(path: &str) -> Vec<u8> {
    format!("{KNOWN}{path}").into_bytes()
}

fn known(store: &dyn Datastore) -> Result<Known, StoreError> {
    let mut paths = Known::new();
    store.scan_prefix(Table::BlockMeta, KNOWN.as_bytes(), &mut |key, row| {
        paths.insert(String::from_utf8_lossy(&key[KNOWN.len()..]).into_owned(), row == EMPTIED);
        ControlFlow::Continue(())
    })?;
    Ok(paths)
}

/// Fails if the configuration has a folder twice, or lacks one that has blocks of this node.
fn check_list(
    config: &EmbeddedConfig,
    own: &Path,
    known: &Known,
    calls: &CallsByPath<'_>,
    id: &[u8],
) -> Result<(), String> {
    let identity = |found: std::fs::Metadata| (found.dev(), found.ino());
    let place = |path: &str| calls[path].metadata(path.as_ref()).ok().map(identity);
    let mut listed: HashSet<_> = std::fs::metadata(own).map(identity).into_iter().collect();
    if let Some(twice) = config.disks.iter().find(|disk| place(&disk.path).is_some_and(|it| !listed.insert(it))) {
        return Err(format!(
            "embedded.disks: {} is the same folder as another disk, or as the node's own: remove it",
            twice.path
        ));
    }
    let is_in_use = |path: &&str| {
        calls[path].read(&Path::new(path).join(MARKER)).is_ok_and(|found| found.trim_ascii() == id.trim_ascii())
            && can_have_blocks(&calls[path], path.as_ref(), false)
    };
    let used = known.iter().filter(|(_, is_emptied)| !**is_emptied).map(|(path, _)| path.as_str());
    let unlisted = used.filter(|path| place(path).is_some_and(|it| !listed.contains(&it)));
    unlisted.filter(is_in_use).try_for_each(|path| {
        Err(format!(
            "{path} still has blocks of this peer, but is not in ipfs_connector.embedded.disks: list it with the capacity 0 \
             until it is empty. To give up its blocks, unmount it, or delete {path}/{MARKER}"
        ))
    })
}

/// Checks the marker of a disk, or gives it one.
fn claim(
    disk: &DiskConfig,
    calls: &Calls,
    id: &[u8],
    known: &Known,
    accept: Accept,
    changes: &mut Batch,
) -> Result<Marker, Unusable> {
    let folder = PathBuf::from(&disk.path);
    let path = folder.join(MARKER);
    let is_known = known.contains_key(&disk.path);
    let own_id = id.to_vec();
    let locked = calls.slow(move || Ok(lock_marker(&folder, &own_id, is_known, accept)));
    let lock = DiskFile::new(locked.map_err(|error| Unusable(error.to_string()))??, calls.clone());
    let is_filled_again =
        known.get(&disk.path) == Some(&true) && Size::parse_or_zero(&disk.capacity) != Some(Size::Bytes(0));
    if !is_known || is_filled_again {
        changes.put(Table::BlockMeta, key_of(&disk.path), Vec::new());
    }
    Ok(Marker { path, id: id.to_vec(), lock })
}

/// An empty folder where a disk was can be its mount point. Only an empty marker says that the disk was replaced.
fn lock_marker(disk: &Path, id: &[u8], is_known: bool, accept: Accept) -> Result<File, Unusable> {
    let path = disk.join(MARKER);
    let segments = disk.join(SEGMENTS);
    let failed = |path: &Path, error: io::Error| Unusable(format!("{}: {error}", path.display()));
    let found = match std::fs::read(&path) {
        Ok(found) => Some(found),
        Err(error) if error.kind() == io::ErrorKind::NotFound => None,
        Err(error) => return Err(failed(&path, error)),
    };
    let lock = || {
        let file = File::open(&path).map_err(|error| failed(&path, error))?;
        file.try_lock().map(|()| file).map_err(|_| Unusable("another running peer uses it".into()))
    };
    let has_blocks = has_segments(&segments);
    if found.as_ref().is_none_or(|found| found.trim_ascii() != id.trim_ascii()) {
        match &found {
            _ if has_blocks && accept == Accept::AnyBlocks => drop(found.as_ref().map(|_| lock()).transpose()?),
            Some(found) if found.trim_ascii().is_empty() && !has_blocks => {}
            Some(_) => {
                let advice = "if that peer is lost, `ipfs-cluster-service embedded rebuild` takes over its blocks";
                return Err(Unusable(format!("{} is that of another peer; {advice}", path.display())));
            }
            None if is_known || has_blocks => return Err(Unusable(format!("{} is missing", path.display()))),
            None if !disk.is_dir() => return Err(Unusable("the folder does not exist".into())),
            None => {}
        }
        let advice = if has_blocks { " (if it is read-only, copy it to another disk, and list that)" } else { "" };
        file::replace(&path, id, PRIVATE).map_err(|error| Unusable(failed(&path, error).0 + advice))?;
    }
    let lock = lock()?;
    let made = DirBuilder::new().recursive(true).mode(0o700).create(&segments);
    made.and_then(|()| File::open(disk)?.sync_all()).map_err(|error| failed(&segments, error))?;
    Ok(lock)
}

impl Node {
    /// Uses lost disks again when they return, for as long as it is polled.
    pub(crate) async fn watch_disks(self: Arc<Self>) {
        let mut pauses = LOOKS;
        loop {
            sleep(&*self.clock, pauses.next_pause()).await;
            match self.blocking(Self::take_back_disks).await {
                Ok(()) => pauses.reset(),
                Err(error) => tracing::warn!(%error, "cannot use a disk that has returned; retrying"),
            }
        }
    }

    fn take_back_disks(&self) -> Result<(), BlockError> {
        let store = &*self.own.datastore;
        let mut result = Ok(());
        for (at, calls) in self.store.lost_disks() {
            let Some(id) = store.get(Table::BlockMeta, MARKER.as_bytes())? else { break };
            let mut changes = Batch::new();
            // The first disk of the store is the node's own folder.
            let marker = claim(&self.config.disks[at - 1], &calls, &id, &known(store)?, Accept::Own, &mut changes);
            if !changes.is_empty() {
                store.write(changes).and_then(|()| store.sync())?;
            }
            match self.store.take_back(at, marker) {
                Ok(true) => self.own.reports.add_all(),
                taken => result = result.and(taken.map(drop)),
            }
        }
        result
    }

    /// Empties the disks whose capacity is 0, for as long as it is polled: one of them can return later.
    pub(crate) async fn empty_disks(self: Arc<Self>) {
        loop {
            let Ok(segments) = self.blocking(|node| Ok::<_, BlockError>(node.store.segments_to_move())).await else {
                return;
            };
            if segments.is_empty() {
                sleep(&*self.clock, EMPTIED_AGAIN).await;
                continue;
            }
            // Files that an emptied disk still has can count again.
            let mut failure = self.blocking(Self::note_emptied).await.err();
            for number in segments {
                // A segment that cannot be read must not hold up the others.
                failure = self.blocking(move |node| node.store.move_segment(number)).await.err().or(failure);
            }
            if failure.is_none() {
                failure = self.blocking(Self::note_emptied).await.err();
            }
            let failure = failure.map(|error| error.to_string());
            let former = std::mem::replace(&mut *self.own.emptying_failure.lock(), failure.clone());
            match failure {
                None => tracing::info!("the disks with the capacity 0 are empty"),
                Some(error) if former.is_none() => tracing::warn!(%error, "cannot empty a disk; retrying"),
                Some(_) => {}
            }
            sleep(&*self.clock, EMPTIED_AGAIN).await;
        }
    }

    fn note_emptied(&self) -> Result<(), BlockError> {
        let states = self.store.disk_states();
        let mut batch = Batch::new();
        for DiskConfig { path, .. } in &self.config.disks {
            if let Some((_, DiskState::Emptying(left))) =
                states.iter().find(|(disk, _)| Path::new(disk) == Path::new(path))
            {
                batch.put(Table::BlockMeta, key_of(path), if *left == 0 { EMPTIED } else { &[] });
            }
        }
        self.own.datastore.write(batch)?;
        Ok(self.own.datastore.sync()?)
    }

    /// What the operator must know about the disks. This can wait for them.
    pub(crate) fn disk_warnings(&self) -> Vec<String> {
        let failure = self.own.emptying_failure.lock().as_ref().map(|error| format!(" ({error})")).unwrap_or_default();
        let has_files = |disk: &String| self.store.disks_with_left_files().map_or(true, |disks| disks.contains(disk));
        let text = |(disk, state)| match state {
            DiskState::Lost(reason) => format!(
                "the disk {disk} cannot be used ({reason}), so its blocks count as missing here: mount it. If it is \
                 broken, replace it and run `touch {disk}/{MARKER}`, or remove it from the configuration"
            ),
            DiskState::Unwritable(reason) => format!("the disk {disk} gets no new blocks ({reason}): check it"),
            DiskState::Emptying(0) if has_files(&disk) => format!(
                "the disk {disk} is empty, except for files that are read-only or have bad sectors: when \
                 `ipfs-cluster-ctl verify --all` has passed, remove it from ipfs_connector.embedded.disks. If blocks are \
                 missing, `ipfs-cluster-service embedded rebuild` reads these files again"
            ),
            DiskState::Emptying(0) => format!("the disk {disk} is empty: remove it from ipfs_connector.embedded.disks"),
            DiskState::Emptying(bytes) => {
                format!("the disk {disk} is being emptied: {} MB are left{failure}", bytes.div_ceil(1_000_000))
            }
        };
        self.store.disk_states().into_iter().map(text).chain(self.store.unreadable_segment()).collect()
    }
}
