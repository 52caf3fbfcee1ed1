//! Keeps the root of the mutable file system in a file too. No other peer has it, so after the loss of the datastore, or its return to
//! an older state, a collection would destroy the files.
//!
//! The file has the root, and then the lines of its [lineage](super::lineage).

use super::{ROOT, damage, lineage, stored_lineage};
use cluster_component::file;
use cluster_types::Cid;
use cluster_types::store::{Batch, Datastore, StoreError, Table};
use std::path::Path;

const NAME: &str = "files-root";

/// The row with the last root for which this build has noted whether it [can be partial](damage). The file does not show that,
/// because it can be lost.
pub(super) const NOTED: &[u8] = b"files-noted";

/// Call this after each durable change. The change counts also if this fails.
pub(super) fn save(folder: &Path, store: &dyn Datastore) -> Result<(), StoreError> {
    let (Some(root), states) = stored_lineage(store)? else { return Ok(()) };
    let (path, text) = (folder.join(NAME), format!("{root}\n{}", states.join("\n")));
    if std::fs::read(&path).is_ok_and(|saved| saved == text.as_bytes()) {
        return Ok(());
    }
    if let Err(error) = file::replace(&path, text.as_bytes(), file::PRIVATE) {
        tracing::warn!(%error, file = %path.display(), "cannot save a copy of the root of the mutable file system");
    }
    Ok(())
}

/// Makes the datastore and the file agree on the later of their states. Call this at a start.
pub(crate) fn reconcile(folder: &Path, store: &dyn Datastore) -> Result<(), StoreError> {
    let text = std::fs::read_to_string(folder.join(NAME)).unwrap_or_default();
    let saved = text.split_once('\n').and_then(|(root, states)| Some((root.parse::<Cid>().ok()?, states)));
    let (root, stored) = match stored_lineage(store) {
        Err(StoreError::Corrupt(_)) if saved.is_some() => (None, Vec::new()),
        // Only the file system and collections fail then.
        Err(StoreError::Corrupt(_)) => return Ok(()),
        stored => stored?,
    };
    // An earlier build can have made this tree.
    let is_noted = store.get(Table::BlockMeta, NOTED)?.as_deref() == root.map(|root| root.to_bytes()).as_deref();
    let is_unknown = root.is_some() && !is_noted && saved.is_none_or(|(saved, _)| Some(saved) != root);
    let is_later = |states: &str| stored.first().is_none_or(|state| lineage::has_come_from(states, state));
    if let Some((root, states)) = saved.filter(|(_, states)| is_later(states)) {
        let mut batch = Batch::new();
        batch.put(Table::BlockMeta, lineage::ROW.to_vec(), states.to_owned());
        batch.put(Table::BlockMeta, ROOT.to_vec(), root.to_bytes());
        batch.put(Table::BlockMeta, NOTED.to_vec(), root.to_bytes());
        store.write(batch).and_then(|()| store.sync())?;
        tracing::warn!(%root, "the datastore had lost the latest state of the mutable file system: took it from {NAME}");
    } else if is_unknown && let Err(error) = damage::note_partial(folder) {
        // Reads must work on a full disk. The next start retries.
        tracing::warn!(%error, "cannot note that the mutable file system can link to missing blocks");
        return Ok(());
    } else if let Some(root) = root.filter(|_| !is_noted) {
        let mut batch = Batch::new();
        batch.put(Table::BlockMeta, NOTED.to_vec(), root.to_bytes());
        let _the_next_start_retries = store.write(batch);
    }
    save(folder, store)
}
