//! Checks the files of a store before the engine opens it. The engine *removes* a table whose file `current` is
//! missing, and every file and table that its lists lack (fjall, `recovery.rs`). So these must be known to be whole,
//! and of one time.

use super::damage::{Damage, describe};
use super::error::{from_engine, from_io, repair};
use super::folder::sync_folder;
use super::inventory::{self, Inventory, LIST_OF_TABLES, table_folder, tables_folder};
use super::journal;
use super::listing::{CURRENT, FOLDERS, Fault, Listing};
use super::lock::Lock;
use cluster_types::store::StoreError;
use std::collections::BTreeSet;
use std::path::Path;
use std::{fs, io};

/// Without this file, the engine takes the folder for a new one.
const ENGINE_VERSION: &str = "version";

/// When a store is inspected.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Occasion {
    Start,
    /// The engine has failed to open it. All files are read.
    FailedStart,
    /// After a failure of the device. No table can be emptied while the peer runs.
    Revival,
}

/// Checks the files, and empties the derived tables that are not whole. Returns whether there were any.
///
/// # Errors
/// [`StoreError::Corrupt`] if anything else is not whole. Nothing was changed then.
pub(super) fn inspect(store: &Path, damage: &Damage, occasion: Occasion) -> Result<bool, StoreError> {
    let io = |error| from_io(&error, &store.display().to_string());
    let _lock = match Lock::wait_for(store) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(io(error)),
        lock => lock.ok(),
    };
    let inventory = Inventory::read(store).map_err(io)?;
    let broken = Inspection { store, damage, occasion, inventory }.broken_tables()?;
    Lock::create_file(store).map_err(io)?;
    for (id, name, fault) in &broken {
        let reason = fault.as_ref().map_or_else(|| format!("table {name} was damaged"), |f| describe(f, Some(name)));
        tracing::warn!("{reason}: rebuilding this table of the datastore. Check the disk");
        damage.mark(name).map_err(io)?;
        empty(store, *id).map_err(|error| from_engine(&error.into(), store))?;
    }
    Ok(!broken.is_empty())
}

/// The error of a start that is refused for a file.
pub(super) fn refusal(store: &Path, fault: &Fault, table: Option<&str>) -> StoreError {
    match fault {
        Fault::Unreadable(file, error) => from_io(error, &file.display().to_string()),
        _ => StoreError::Corrupt(format!("{}. Nothing was changed. {}", describe(fault, table), repair(store))),
    }
}

struct Inspection<'a> {
    store: &'a Path,
    damage: &'a Damage,
    occasion: Occasion,
    inventory: Option<Inventory>,
}

impl Inspection<'_> {
    /// Returns the derived tables that must be emptied, each with its fault unless an earlier process has found that.
    fn broken_tables(&self) -> Result<Vec<(u64, String, Option<Fault>)>, StoreError> {
        let refuse = |fault| refusal(self.store, &fault, None);
        let version = self.store.join(ENGINE_VERSION);
        version.metadata().map_err(|error| refuse(Fault::of(&version, error)))?;
        let (mut broken, mut has_advanced) = (Vec::new(), false);
        for id in self.tables().map_err(refuse)? {
            let recorded = self.inventory.as_ref().and_then(|inventory| inventory.tables.get(&id));
            let name = recorded.filter(|_| id != LIST_OF_TABLES).map(|(name, _)| name.as_str());
            let derived = name.filter(|name| self.occasion != Occasion::Revival && self.damage.is_derived(name));
            match (self.check_table(id, recorded.map(|(_, least)| *least)), derived) {
                (Err(fault @ Fault::Unreadable(..)), _) | (Err(fault), None) => {
                    return Err(refusal(self.store, &fault, name));
                }
                (Err(fault), Some(name)) => broken.push((id, name.to_owned(), Some(fault))),
                (Ok(_), Some(name)) if self.occasion == Occasion::Start && self.damage.is_marked(name) => {
                    broken.push((id, name.to_owned(), None));
                }
                (Ok(is_newer), _) => has_advanced |= is_newer,
            }
        }
        self.check_journals(has_advanced).map_err(refuse)?;
        Ok(broken)
    }

    /// The numbers of the tables that exist, or should.
    fn tables(&self) -> Result<BTreeSet<u64>, Fault> {
        let folder = tables_folder(self.store);
        let mut tables = BTreeSet::from([LIST_OF_TABLES]);
        for entry in fs::read_dir(&folder).map_err(|error| Fault::of(&folder, error))? {
            let path = entry.map_err(|error| Fault::of(&folder, error))?.path();
            match path.file_name().and_then(|name| name.to_str()?.parse().ok()) {
                Some(id) => drop(tables.insert(id)),
                None if path.is_file() => {}
                // The engine would panic.
                None => return Err(Fault::Unreadable(path, io::Error::other("this is not a table: move it away"))),
            }
        }
        tables.extend(self.inventory.iter().flat_map(|inventory| inventory.tables.keys()));
        Ok(tables)
    }

    /// Returns whether the table has changed since the inventory, which has `least` as the number of its list.
    fn check_table(&self, id: u64, least: Option<u64>) -> Result<bool, Fault> {
        let folder = table_folder(self.store, id);
        let read = if self.occasion == Occasion::Revival { Listing::read_unverified } else { Listing::read };
        let has_files =
            || FOLDERS.iter().any(|files| fs::read_dir(folder.join(files)).is_ok_and(|mut f| f.next().is_some()));
        let list = match read(&folder) {
            // Its creation was interrupted.
            Err(Fault::Missing(_)) if id != LIST_OF_TABLES && least.is_none() && !has_files() => return Ok(false),
            list => list?,
        };
        if Some(list.number) < least {
            return Err(Fault::Older(folder.join(CURRENT)));
        }
        if id == LIST_OF_TABLES || self.occasion == Occasion::FailedStart {
            list.check_bytes()?;
        } else {
            list.check_ends()?;
        }
        Ok(Some(list.number) > least)
    }

    /// Checks that the journals follow on from the tables, and from each other.
    fn check_journals(&self, tables_have_advanced: bool) -> Result<(), Fault> {
        let Some(first) = self.inventory.as_ref().map(|inventory| inventory.first_journal) else { return Ok(()) };
        let unreadable = |error| Fault::of(self.store, error);
        let journals = journal::all(self.store).map_err(unreadable)?;
        let absent = (first..=u64::MAX).find(|number| !journals.contains_key(number)).unwrap_or(u64::MAX);
        let later: Vec<_> = journals.range(absent..).map(|(_, path)| path).collect();
        let missing = Err(Fault::Missing(journal::path_of(self.store, absent)));
        if later.is_empty() {
            return if absent == first { missing } else { Ok(()) };
        }
        // Only an earlier version moves a journal to the tables without a new inventory.
        for path in later {
            if !tables_have_advanced || journal::is_inventoried(path).map_err(unreadable)? {
                return missing;
            }
        }
        tracing::debug!(
            file = inventory::FILE,
            "an earlier version has used the datastore since this file was written"
        );
        Ok(())
    }
}

/// Replaces a table by an empty one with the same number. The engine keeps its name and its settings elsewhere.
fn empty(store: &Path, id: u64) -> lsm_tree::Result<()> {
    let folder = table_folder(store, id);
    match fs::remove_dir_all(&folder) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error.into()),
        _ => {}
    }
    super::internals::create_table(&folder)?;
    Ok(sync_folder(&tables_folder(store))?)
}
