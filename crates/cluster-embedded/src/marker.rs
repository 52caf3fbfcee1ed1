//! Ties the node's folder to the datastore that has its index: both contain the same random ID. Without that, a start
//! on an empty mount point, or with another peer's disk, would take every block for lost.

use crate::pins::Pins;
use crate::store::{Blockstore, has_segments};
use cluster_component::file::{self, PRIVATE};
use cluster_types::store::{Batch, Datastore, DatastoreReadExt, StoreError, Table};
use std::io;
use std::ops::Bound;
use std::path::Path;
use std::sync::Arc;

/// The name of the file in the folder, and the key of the row in [`Table::BlockMeta`].
pub(crate) const MARKER: &str = "marker";

/// The folder of the segments, next to that file.
pub(crate) const SEGMENTS: &str = "segments";

/// The row while the index is being discarded. It matches no file, so an interrupted rebuild must be repeated.
const REBUILDING: &[u8] = b"rebuilding";

/// Why a folder cannot be used with a datastore.
#[derive(Debug, thiserror::Error)]
pub(crate) enum MarkerError {
    #[error(
        "{0} is missing, so this is not the folder that has this peer's blocks: mount their disk. If the disk is lost, \
         run `ipfs-cluster-service embedded rebuild`, and the peer fetches its content from the others"
    )]
    Missing(String),
    #[error(
        "{0} does not match the datastore, so this is not the folder that its index describes: mount this peer's disk. \
         To use the blocks in this folder instead, run `ipfs-cluster-service embedded rebuild`"
    )]
    Foreign(String),
    #[error("{0}: {1}")]
    Io(String, io::Error),
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// The empty row in [`Table::BlockMeta`] of a datastore that was new when its folder was not, until it has seen all listed disks.
pub(crate) const ADOPTS: &str = "adopts";

/// Checks that the folder is the one that the datastore describes, and changes nothing if it is not. Creates a new
/// folder, and gives the marker to a folder or a datastore that has none yet. `others_have_blocks` is about the further
/// disks.
pub(crate) fn check_or_make(folder: &Path, store: &dyn Datastore, others_have_blocks: bool) -> Result<(), MarkerError> {
    let path = folder.join(MARKER);
    let segments = folder.join(SEGMENTS);
    let name = |path: &Path| path.display().to_string();
    let file = match std::fs::read(&path) {
        Ok(id) => Some(id),
        Err(error) if error.kind() == io::ErrorKind::NotFound => None,
        Err(error) => return Err(MarkerError::Io(name(&path), error)),
    };
    let row = store.get(Table::BlockMeta, MARKER.as_bytes())?;
    match (&row, &file) {
        (Some(row), Some(file)) if row.trim_ascii() == file.trim_ascii() => {}
        (Some(_), Some(_)) => return Err(MarkerError::Foreign(name(&path))),
        (Some(_), None) => return Err(MarkerError::Missing(name(&path))),
        (None, _) if has_segments(&segments) || store.page(Table::BlockIndex, Bound::Unbounded, 1)?.is_empty() => {}
        (None, _) => return Err(MarkerError::Missing(name(&segments.join("*.seg")))),
    }
    std::fs::create_dir_all(&segments).map_err(|e| MarkerError::Io(name(&segments), e))?;
    let has_blocks = has_segments(&segments) || others_have_blocks;
    if (has_blocks || file.is_some()) && is_new(store)? {
        let mut batch = Batch::new();
        if has_blocks {
            batch.put(Table::BlockMeta, crate::grace::LOST_GRACES, Vec::new());
            cluster_component::pins_lost::note(folder).map_err(|e| MarkerError::Io(name(folder), e))?;
        }
        batch.put(Table::BlockMeta, ADOPTS, Vec::new());
        let _otherwise_it_counts_as_older = store.write(batch);
    }
    // Reads must work on a full disk, so the node starts in any case.
    if let Some(Err(error)) = row.is_none().then(|| make(folder, file, store)) {
        tracing::warn!(%error, "cannot mark the folder of the embedded IPFS node; the next start retries");
    }
    Ok(())
}

/// Whether this datastore has never been used with a folder.
fn is_new(store: &dyn Datastore) -> Result<bool, StoreError> {
    let is_empty = |table| store.page(table, Bound::Unbounded, 1).map(|rows| rows.is_empty());
    Ok(is_empty(Table::BlockMeta)? && is_empty(Table::BlockPins)?)
}

/// Makes the datastore forget the folder that it describes. The next start indexes the folder that is there then, and
/// each pin must be checked, or fetched, before it counts again.
pub(crate) fn forget_folder(store: &Arc<dyn Datastore>) -> Result<(), StoreError> {
    set_row(&**store, Some(REBUILDING.to_vec()))?;
    Pins::new(Arc::clone(store)).note_all_damaged()?;
    Blockstore::discard_index(Arc::clone(store))?;
    set_row(&**store, None)
}

/// An ID for a folder or a disk, as text.
pub(crate) fn random_id() -> io::Result<String> {
    let mut random = [0; 16];
    aws_lc_rs::rand::fill(&mut random).map_err(|_| io::Error::other("no random numbers"))?;
    Ok(data_encoding::HEXLOWER.encode(&random))
}

/// The file is durable before the row is written: a file without a row is accepted, but not the reverse.
fn make(folder: &Path, file: Option<Vec<u8>>, store: &dyn Datastore) -> Result<(), MarkerError> {
    let path = folder.join(MARKER);
    let write = || {
        let id = format!("{}\n", random_id()?).into_bytes();
        file::replace(&path, &id, PRIVATE).map(|()| id)
    };
    // An earlier start can have ended before it synced the folder.
    let id = file.map_or_else(write, Ok).and_then(|id| std::fs::File::open(folder)?.sync_all().map(|()| id));
    Ok(set_row(store, Some(id.map_err(|e| MarkerError::Io(path.display().to_string(), e))?))?)
}

fn set_row(store: &dyn Datastore, id: Option<Vec<u8>>) -> Result<(), StoreError> {
    let mut batch = Batch::new();
    match id {
        Some(id) => batch.put(Table::BlockMeta, MARKER, id),
        None => batch.delete(Table::BlockMeta, MARKER),
    }
    store.write(batch)?;
    store.sync()
}
