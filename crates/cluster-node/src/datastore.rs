//! The datastore of a peer: its section in the configuration, and the engine that is used. To use another engine,
//! change it here. Code that stores something only knows the trait [`cluster_types::store::Datastore`].

use crate::config::Configuration;
use crate::folder::Folder;
use crate::generation::Generation;
use crate::mounts;
use crate::state::forget_statuses;
use cluster_component::config::{ComponentConfig, ConfigError, Section};
use cluster_core::pinset::derived;
use cluster_datastore::{FjallOptions, FjallStore};
use cluster_types::store::{Datastore, DatastoreExt, StoreError, Table};
use serde::{Deserialize, Serialize};
use std::ops::Bound;
use std::path::PathBuf;
use std::sync::Arc;

/// The engines of the reference. A file that contains their sections is accepted, but the pinset is kept in our engine.
pub(crate) const OTHER_STORES: [&str; 4] = ["badger", "badger3", "leveldb", "pebble"];

/// The tables that a start empties if they are damaged. All but the change feed are rebuilt from the pinset; that
/// begins anew.
const DERIVED_TABLES: &[Table] = &[Table::Status, Table::Attention, Table::Failed, Table::Search, Table::Feed];

/// The engine that is used.
pub(crate) type Store = FjallStore;

/// Opens the datastore in a peer's folder. The caller must hold the folder's lock for as long as it is open.
///
/// # Errors
/// When it cannot be opened.
pub(crate) fn open(configuration: &Configuration, folder: &Folder) -> Result<Arc<Store>, StoreError> {
    let path = folder.path().join(&configuration.datastore.folder);
    let left = left_by_the_reference(configuration, folder);
    if let Some(left) = &left {
        tracing::warn!(
            "cannot read the pinset of Go IPFS Cluster in {}. If no other peer has it, export it with the old \
             program (state export), and import that file with this one (state import)",
            left.display()
        );
    }
    // The embedded node notices that by its blocks. This comes first, because the advice of a refusal removes the evidence.
    if matches!(configuration.connector, crate::choice::ConnectorChoice::IpfsHttp(_)) && mounts::is_gone(folder, &path)
    {
        cluster_component::pins_lost::note(folder.path())
            .map_err(|error| StoreError::Io(format!("cannot note that the datastore is lost: {error}")))?;
    }
    mounts::check_datastore(folder, &configuration.datastore.folder)?;
    let is_first = !has_run(configuration, folder);
    if !exists(configuration, folder) && folder.had_users(&configuration.cluster.peerstore_file) {
        folder
            .note_users()
            .map_err(|error| StoreError::Io(format!("cannot note that the cluster has users: {error}")))?;
    }
    let store = Store::open(path, FjallOptions { derived_tables: DERIVED_TABLES, ..FjallOptions::default() })?;
    mounts::note_datastore(folder, &configuration.datastore.folder);
    if is_first {
        cluster_peer::cluster::note_no_uploads(&store)?;
    }
    if left.is_some() {
        cluster_peer::first_pinset::UNIMPORTED.set(&store, Some(&true)).and_then(|()| store.sync())?;
    }
    if !store.emptied().is_empty() {
        store.emptied().iter().try_for_each(|table| begin_rebuild(&store, *table))?;
        store.confirm_emptied()?;
    }
    let store = Arc::new(store);
    Generation::of(configuration, folder, Arc::clone(&store) as _).as_ref().map_or(Ok(()), Generation::check)?;
    Ok(store)
}

/// Whether the folder has a datastore. An empty mount point is none.
#[must_use]
pub fn exists(configuration: &Configuration, folder: &Folder) -> bool {
    mounts::has_files(&folder.path().join(&configuration.datastore.folder))
}

/// Whether a peer has used this folder before, with any program.
fn has_run(configuration: &Configuration, folder: &Folder) -> bool {
    exists(configuration, folder)
        || mounts::is_gone(folder, &folder.path().join(&configuration.datastore.folder))
        || left_by_the_reference(configuration, folder).is_some()
        || folder.embedded().exists()
        || cluster_component::pins_lost::is_in(folder.path())
}

/// Removes what depends on a table that has lost its rows, so that its component builds all of it again.
fn begin_rebuild(store: &dyn Datastore, table: Table) -> Result<(), StoreError> {
    match table {
        Table::Search => store.write(derived::reindex()),
        Table::Feed => store.remove_range(Table::Feed, Bound::Unbounded, Bound::Unbounded),
        _ => forget_statuses(store),
    }
}

/// Returns the folder in which the reference left its pinset, if this peer does not have its own datastore yet.
/// Followers do not count, because they get the pinset from their cluster.
fn left_by_the_reference(configuration: &Configuration, folder: &Folder) -> Option<PathBuf> {
    if configuration.cluster.follower_mode || exists(configuration, folder) {
        return None;
    }
    let stores: &[&str] = if configuration.raft.is_some() { &["raft"] } else { &OTHER_STORES };
    stores.iter().map(|store| folder.path().join(store)).find(|path| path.is_dir())
}

/// Section `datastore.fjall`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct FjallConfig {
    /// The folder of the datastore, within the folder of the peer. Default `fjall`.
    #[serde(skip_serializing_if = "is_fjall")]
    pub folder: String,
}

impl Default for FjallConfig {
    fn default() -> Self {
        Self { folder: "fjall".into() }
    }
}

fn is_fjall(folder: &str) -> bool {
    folder == "fjall"
}

impl ComponentConfig for FjallConfig {
    const SECTION: Section = Section::Datastore;
    const KEY: &'static str = "fjall";
    const HIDDEN: &'static [(&'static str, &'static str)] = &[("folder", "\"fjall\"")];

    fn validate(&self) -> Result<(), ConfigError> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::RaftConfig;

    #[test]
    fn a_folder_counts_as_used_after_a_run_of_any_program_also_without_its_datastore() {
        let used = |traces: &[&str]| {
            let temp = tempfile::tempdir().expect("temp folder");
            traces.iter().for_each(|trace| std::fs::create_dir_all(temp.path().join(trace)).expect("created"));
            has_run(&Configuration::new(), &Folder::new(temp.path()))
        };

        assert!(!used(&["fjall/lost+found", "peerstore"]));
        assert!(["fjall/journal", "datastore.path", "pebble", "embedded", "pins-lost"].iter().all(|it| used(&[it])));
    }

    /// A raft peer that is migrated without its pinset starts with an empty one, so the log must warn about it.
    #[test]
    fn a_pinset_of_the_reference_is_detected_until_this_peer_has_its_own() {
        let temp = tempfile::tempdir().expect("temp folder");
        let folder = Folder::new(temp.path());
        let crdt = Configuration::new();
        let raft = Configuration { raft: Some(RaftConfig::default()), ..Configuration::new() };
        assert_eq!(left_by_the_reference(&raft, &folder), None);

        for store in ["raft", "pebble"] {
            std::fs::create_dir(temp.path().join(store)).expect("created");
        }
        assert_eq!(left_by_the_reference(&raft, &folder), Some(temp.path().join("raft")));
        assert_eq!(left_by_the_reference(&crdt, &folder), Some(temp.path().join("pebble")));

        drop(open(&raft, &folder).expect("opened"));
        assert_eq!(left_by_the_reference(&raft, &folder), None);
    }
}
