//! The file `TABLES` records what a store consisted of at its last checkpoint or stop. The engine takes a table or a
//! journal that is absent for a new one, and cannot tell files of different times apart.
//!
//! ```text
//! journal 7            the first journal that is needed
//! 0 38 tables          for each table: its folder in `keyspaces`, the least number of its list of files, and its name
//! 2 12 crdt_meta
//! checksum 9c1f…       the XXH3 of the lines above
//! ```
//!
//! An earlier version leaves the file as it is. That does no harm, because all these numbers only rise.

use super::folder::replace_file;
use super::internals::{number_of, version_of};
use super::listing::{Fault, Listing};
use super::tables::Tables;
use std::collections::BTreeMap;
use std::fmt::Write;
use std::path::{Path, PathBuf};
use std::{fs, io};
use xxhash_rust::xxh3::xxh3_64;

pub(super) const FILE: &str = "TABLES";

/// The engine's own table, which lists the others.
pub(super) const LIST_OF_TABLES: u64 = 0;

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Inventory {
    pub(super) first_journal: u64,
    /// By the engine's number of a table: its name, and the least number of its list of files.
    pub(super) tables: BTreeMap<u64, (String, u64)>,
}

impl Inventory {
    /// Describes an open store. The engine shows a list of files only when it is durable (lsm-tree, `upgrade_version`).
    pub(super) fn of(store: &Path, tables: &Tables, first_journal: u64) -> io::Result<Self> {
        let own = Listing::read_unverified(&table_folder(store, LIST_OF_TABLES)).map_err(|fault| match fault {
            Fault::Unreadable(_, error) => error,
            fault => io::Error::other(format!("{} is missing or damaged", fault.file().display())),
        })?;
        let others = tables.existing().map(|table| (number_of(table), (table.name().to_string(), version_of(table))));
        Ok(Self { first_journal, tables: others.chain([(LIST_OF_TABLES, ("tables".into(), own.number))]).collect() })
    }

    /// `None`: the file is missing, as in a store of an earlier version, or damaged. The start writes a new one.
    pub(super) fn read(store: &Path) -> io::Result<Option<Self>> {
        let bytes = match fs::read(store.join(FILE)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            read => read?,
        };
        let text = String::from_utf8_lossy(&bytes);
        let lines = text.rsplit_once("checksum ").map(|(lines, _)| lines);
        Ok(lines.filter(|lines| with_checksum(lines) == text).and_then(Self::parse_lines))
    }

    pub(super) fn write(&self, store: &Path) -> io::Result<()> {
        let mut lines = format!("journal {}\n", self.first_journal);
        for (id, (name, list)) in &self.tables {
            let _strings_accept_everything = writeln!(lines, "{id} {list} {name}");
        }
        replace_file(store, FILE, with_checksum(&lines).as_bytes())
    }

    /// Whether this is still true of the store, and names all its tables.
    pub(super) fn covers(&self, now: &Self) -> bool {
        self.first_journal >= now.first_journal
            && self.tables.keys().eq(now.tables.keys())
            && self.tables.values().zip(now.tables.values()).all(|((_, least), (_, list))| least <= list)
    }

    pub(super) fn parse_lines(lines: &str) -> Option<Self> {
        let mut lines = lines.lines();
        let first_journal = lines.next()?.strip_prefix("journal ")?.parse().ok()?;
        let table = |line: &str| {
            let mut words = line.splitn(3, ' ');
            let (id, list) = (words.next()?.parse().ok()?, words.next()?.parse().ok()?);
            Some((id, (words.next()?.to_owned(), list)))
        };
        Some(Self { first_journal, tables: lines.map(table).collect::<Option<_>>()? })
    }
}

/// The folder with the folders of all tables.
pub(super) fn tables_folder(store: &Path) -> PathBuf {
    store.join("keyspaces")
}

pub(super) fn table_folder(store: &Path, id: u64) -> PathBuf {
    tables_folder(store).join(id.to_string())
}

fn with_checksum(lines: &str) -> String {
    format!("{lines}checksum {:016x}\n", xxh3_64(lines.as_bytes()))
}
