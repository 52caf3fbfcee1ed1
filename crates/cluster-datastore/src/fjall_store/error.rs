//! Translates errors of the engine and of the operating system into [`StoreError`].

use cluster_types::store::{Batch, Change, StoreError, Table};
use std::io;
use std::path::Path;

/// The longest key in bytes. The engine stores the length of a key in 16 bits.
const KEY_BYTES_MAX: usize = u16::MAX as usize;

/// Refuses keys for which the engine would panic.
pub(crate) fn check_keys(batch: &Batch) -> Result<(), StoreError> {
    batch.changes.iter().try_for_each(|change| {
        let (Change::Put { table, key, .. } | Change::Delete { table, key }) = change;
        check_key(*table, key)
    })
}

pub(super) fn check_key(table: Table, key: &[u8]) -> Result<(), StoreError> {
    if (1..=KEY_BYTES_MAX).contains(&key.len()) {
        return Ok(());
    }
    let (table, length) = (table.name(), key.len());
    Err(StoreError::Io(format!("a key of table {table} has {length} bytes; it must have 1 to {KEY_BYTES_MAX}")))
}

/// Translates an error of the engine, and adds the folder.
pub(super) fn from_engine(error: &fjall::Error, path: &Path) -> StoreError {
    let (repair, path) = (repair(path), path.display());
    match error {
        fjall::Error::Io(e) | fjall::Error::Storage(fjall::LsmError::Io(e)) => from_io(e, &path.to_string()),
        fjall::Error::Locked => StoreError::Closed(format!(
            "{path} is in use by another process; stop that one first (only one can use a folder at a time)"
        )),
        fjall::Error::InvalidVersion(_) | fjall::Error::Storage(fjall::LsmError::InvalidVersion(_)) => {
            StoreError::Closed(format!("{path} was written by another version; use the version that wrote it"))
        }
        other => StoreError::Corrupt(format!("{path}: {other}. {repair}")),
    }
}

/// What to do about a store whose damage cannot be repaired in place.
pub(super) fn repair(store: &Path) -> String {
    format!(
        "Check the disk. Then restore a backup into an empty folder, or move {} away and join the cluster again with \
         `up --join ADDRESS` (with raft, a majority must run without this peer). For the steps, or if neither is \
         possible, see \"The datastore is damaged\" in docs/operations/recovery.md",
        store.display()
    )
}

/// Translates an error of the operating system, and adds the path.
pub(super) fn from_io(error: &io::Error, path: &str) -> StoreError {
    if let Some(own) = error.get_ref().and_then(|inner| inner.downcast_ref::<StoreError>())
        && matches!(own, StoreError::Corrupt(_) | StoreError::Closed(_))
    {
        return own.clone();
    }
    match error.kind() {
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => {
            StoreError::Full(format!("no space left for {path}: {error}"))
        }
        _ => StoreError::Io(format!("{path}: {error}")),
    }
}
