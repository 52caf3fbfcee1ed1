//! The further disks of a node: finds out at the start which of them are its own, empties those whose capacity is 0, and
//! describes their state.
//!
//! A disk has a copy of the node's [marker](crate::marker). The datastore lists the paths that have had one, so that a
//! new disk can be told from one that is not mounted.

use crate::config::EmbeddedConfig;
use crate::marker::{self, MARKER, SEGMENTS};
use crate::node::Node;
use crate::store::{BlockError, Blockstore, DiskState, Folder, Limits, Marker, Size, has_segments};
use cluster_component::file::{self, PRIVATE};
use cluster_component::ports::sleep;
use cluster_types::store::{Batch, Datastore, DatastoreReadExt, StoreError, Table};
use std::collections::{BTreeMap, HashSet};
use std::fs::{DirBuilder, File};
use std::io;
use std::ops::ControlFlow;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

/// The beginning of the keys of rows in [`Table::BlockMeta`], which end with the path of a disk. They are empty, or
/// [`EMPTIED`].
const KNOWN: &str = "disk/";

/// All segments of the disk were copied to others. It can still have them, if it is read-only.
const EMPTIED: &[u8] = b"emptied";

/// The paths that have had a marker, and whether each was emptied.
type Known = BTreeMap<String, bool>;

/// The pause after a pass that has left segments on a disk that is emptied.
const EMPTIED_AGAIN: Duration = Duration::from_secs(10);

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
    let others_have_blocks = config.disks.iter().any(|disk| has_segments(&Path::new(&disk.path).join(SEGMENTS)));
    marker::check_or_make(folder, &**store, others_have_blocks).map_err(|error| error.to_string())?;
    let id = std::fs::read(folder.join(MARKER));
    let known = known(&**store).map_err(|error| error.to_string())?;
    check_list(config, folder, &known, id.as_deref().unwrap_or_default())?;
    let limits = |most: &str| Limits {
        most: Size::parse_or_zero(most).unwrap_or(Limits::NONE.most),
        reserved: Size::parse(&config.storage_reserved).unwrap_or(Limits::NONE.reserved),
    };
    let mut folders =
        vec![Folder { segments: folder.join(SEGMENTS), limits: limits(&config.storage_max), marker: None }];
    let mut changes = Batch::new();
    for disk in &config.disks {
        let path = Path::new(&disk.path);
        let is_known = known.contains_key(&disk.path);
        let is_filled_again = known.get(&disk.path) == Some(&true) && limits(&disk.capacity).most != Size::Bytes(0);
        let id = id.as_deref().map_err(|error| format!("cannot read the marker of the node: {error}"));
        let marker = id.and_then(|id| claim(path, id, is_known, accept));
        if marker.is_ok() && (!is_known || is_filled_again) {
            changes.put(Table::BlockMeta, key_of(&disk.path), Vec::new());
        }
        folders.push(Folder { segments: path.join(SEGMENTS), limits: limits(&disk.capacity), marker: Some(marker) });
    }
    for gone in known.keys().filter(|path| config.disks.iter().all(|disk| disk.path != **path)) {
        changes.delete(Table::BlockMeta, key_of(gone));
    }
    if !changes.is_empty() {
        store.write(changes).and_then(|()| store.sync()).map_err(|error| error.to_string())?;
    }
    Blockstore::open_on(folders, Arc::clone(store)).map_err(|error| error.to_string())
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
fn check_list(config: &EmbeddedConfig, own: &Path, known: &Known, id: &[u8]) -> Result<(), String> {
    let place = |path: &Path| std::fs::metadata(path).ok().map(|found| (found.dev(), found.ino()));
    let mut listed: HashSet<_> = place(own).into_iter().collect();
    if let Some(twice) = config.disks.iter().find(|disk| place(disk.path.as_ref()).is_some_and(|it| !listed.insert(it)))
    {
        return Err(format!(
            "embedded.disks: {} is the same folder as another disk, or as the node's own: remove it",
            twice.path
        ));
    }
    let is_in_use = |path: &&Path| {
        std::fs::read(path.join(MARKER)).is_ok_and(|found| found.trim_ascii() == id.trim_ascii())
            && has_segments(&path.join(SEGMENTS))
    };
    let used = known.iter().filter(|(_, is_emptied)| !**is_emptied).map(|(path, _)| Path::new(path));
    let unlisted = used.filter(|path| place(path).is_some_and(|it| !listed.contains(&it)));
    unlisted.filter(is_in_use).try_for_each(|path| {
        Err(format!(
            "{0} still has blocks of this peer, but is not in ipfs_connector.embedded.disks: list it with the capacity 0 \
             until it is empty. To give up its blocks, unmount it, or delete {0}/{MARKER}",
            path.display()
        ))
    })
}

/// Checks the marker of a disk, or gives it one. The error says why the disk cannot be used, and what to do.
fn claim(disk: &Path, id: &[u8], is_known: bool, accept: Accept) -> Result<Marker, String> {
    let path = disk.join(MARKER);
    let segments = disk.join(SEGMENTS);
    let failed = |path: &Path, error: io::Error| format!("{}: {error}", path.display());
    let found = match std::fs::read(&path) {
        Ok(found) => Some(found),
        Err(error) if error.kind() == io::ErrorKind::NotFound => None,
        Err(error) => return Err(failed(&path, error)),
    };
    let lock = || {
        let file = File::open(&path).map_err(|error| failed(&path, error))?;
        file.try_lock().map(|()| file).map_err(|_| "another running peer uses it".to_owned())
    };
    let has_blocks = has_segments(&segments);
    if found.as_ref().is_none_or(|found| found.trim_ascii() != id.trim_ascii()) {
        match &found {
            _ if has_blocks && accept == Accept::AnyBlocks => drop(found.as_ref().map(|_| lock()).transpose()?),
            Some(_) => {
                let advice = "if that peer is lost, `ipfs-cluster-service embedded rebuild` takes over its blocks";
                return Err(format!("{} is that of another peer; {advice}", path.display()));
            }
            None if is_known || has_blocks => return Err(format!("{} is missing", path.display())),
            None if !disk.is_dir() => return Err("the folder does not exist".into()),
            None => {}
        }
        file::replace(&path, id, PRIVATE).map_err(|error| failed(&path, error))?;
    }
    let lock = lock()?;
    let made = DirBuilder::new().recursive(true).mode(0o700).create(&segments);
    made.and_then(|()| File::open(disk)?.sync_all()).map_err(|error| failed(&segments, error))?;
    Ok(Marker { path, id: id.to_vec(), lock })
}

impl Node {
    /// Returns when the disks whose capacity is 0 are empty.
    pub(crate) async fn empty_disks(self: Arc<Self>) {
        loop {
            let Ok(segments) = self.blocking(|node| Ok::<_, BlockError>(node.store.segments_to_move())).await else {
                return;
            };
            if segments.is_empty() {
                return;
            }
            let mut failure = None;
            for number in segments {
                // A segment that cannot be read must not hold up the others.
                failure = self.blocking(move |node| node.store.move_segment(number)).await.err().or(failure);
            }
            if failure.is_none() {
                failure = self.blocking(Self::note_emptied).await.err();
            }
            let failure = failure.map(|error| error.to_string());
            let former = std::mem::replace(&mut *self.own.emptying_failure.lock(), failure.clone());
            let Some(error) = failure else { return tracing::info!("the disks with the capacity 0 are empty") };
            if former.is_none() {
                tracing::warn!(%error, "cannot empty a disk; retrying");
            }
            sleep(&*self.clock, EMPTIED_AGAIN).await;
        }
    }

    fn note_emptied(&self) -> Result<(), BlockError> {
        let states = self.store.disk_states();
        let is_empty = |path: &str| {
            states.iter().any(|(disk, state)| Path::new(disk) == Path::new(path) && *state == DiskState::Emptying(0))
        };
        let mut batch = Batch::new();
        for disk in self.config.disks.iter().filter(|disk| is_empty(&disk.path)) {
            batch.put(Table::BlockMeta, key_of(&disk.path), EMPTIED);
        }
        self.own.datastore.write(batch)?;
        Ok(self.own.datastore.sync()?)
    }

    /// What the operator must know about the disks. This can wait for them.
    pub(crate) fn disk_warnings(&self) -> Vec<String> {
        let failure = self.own.emptying_failure.lock().as_ref().map(|error| format!(" ({error})")).unwrap_or_default();
        let text = |(disk, state)| match state {
            DiskState::Lost(reason) => format!(
                "the disk {disk} cannot be used ({reason}), so its blocks count as missing here: mount it, or if it is \
                 broken replace or remove it, and restart the peer"
            ),
            DiskState::Unwritable(reason) => format!("the disk {disk} gets no new blocks ({reason}): check it"),
            DiskState::Emptying(0) => format!("the disk {disk} is empty: remove it from ipfs_connector.embedded.disks"),
            DiskState::Emptying(bytes) => {
                format!("the disk {disk} is being emptied: {} MB are left{failure}", bytes.div_ceil(1_000_000))
            }
        };
        self.store.disk_states().into_iter().map(text).collect()
    }
}
