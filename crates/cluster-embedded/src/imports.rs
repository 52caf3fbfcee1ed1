//! The roots of `embedded import`, until the cluster's own request takes their place or the operator unpins them. A pin row
//! cannot keep them: it is lost with the datastore, and follows any pin of the same CID, such as a tenant's or a direct one.
//!
//! The file has a line for each change: `r CID` (recursive), `d CID` (direct), or `- CID` (ended). Other lines are the remains
//! of an interrupted write.

use crate::node::Node;
use crate::store::{BlockError, Root};
use cluster_component::file::{self, PRIVATE};
use cluster_component::tasks::lock_blocking;
use cluster_types::{Cid, Owner, Pin, PinType};
use dag::check::Checked;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

const NAME: &str = "imported";

/// The imported roots. Its methods block on the disk.
#[derive(Debug)]
pub(crate) struct Imports {
    path: PathBuf,
    /// Whether each is recursive. This lock is held while the file is written.
    roots: Mutex<BTreeMap<Cid, bool>>,
    /// How often the store had noticed damage when the last search began, and the roots that lack a block.
    damage: Mutex<(Option<u64>, Vec<Cid>)>,
}

impl Imports {
    pub(crate) fn open(folder: &Path) -> Result<Self, BlockError> {
        let path = folder.join(NAME);
        let bytes = match std::fs::read(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            read => read.map_err(failed)?,
        };
        let roots = read(&bytes);
        let shorter = lines(roots.iter().map(|(cid, is_recursive)| (*cid, Some(*is_recursive))));
        if shorter.len() < bytes.len() / 2 {
            let _the_next_start_retries = file::replace(&path, shorter.as_bytes(), PRIVATE);
        }
        Ok(Self { path, roots: Mutex::new(roots), damage: Mutex::default() })
    }

    /// Adds roots durably, each with whether it is recursive.
    pub(crate) fn add(&self, added: &[(Cid, bool)]) -> Result<(), BlockError> {
        let mut roots = self.roots.lock();
        let is_new = |(cid, is_recursive): &(Cid, bool)| roots.get(cid).is_none_or(|known| known < is_recursive);
        let added = Vec::from_iter(added.iter().copied().filter(is_new));
        if !added.is_empty() {
            self.append(&lines(added.iter().map(|(cid, it)| (*cid, Some(*it)))))?.sync_data().map_err(failed)?;
            roots.extend(added);
        }
        Ok(())
    }

    /// Removes roots. That is durable after [`sync`](Self::sync).
    pub(crate) fn end(&self, ended: &[Cid]) -> Result<(), BlockError> {
        let mut roots = self.roots.lock();
        let ended = Vec::from_iter(ended.iter().filter(|cid| roots.contains_key(cid)));
        if !ended.is_empty() {
            self.append(&lines(ended.iter().map(|cid| (**cid, None))))?;
            ended.into_iter().for_each(|cid| _ = roots.remove(cid));
        }
        Ok(())
    }

    pub(crate) fn sync(&self) -> Result<(), BlockError> {
        match File::open(&self.path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            opened => opened.and_then(|file| file.sync_data()).map_err(failed),
        }
    }

    /// Whether a root is imported recursively. `None` if it is not imported.
    pub(crate) fn get(&self, cid: &Cid) -> Option<bool> {
        lock_blocking(&self.roots).get(cid).copied()
    }

    /// All roots, each with how many levels of links it includes. `None`: all.
    pub(crate) fn all(&self) -> Vec<(Cid, Option<u32>)> {
        let roots = lock_blocking(&self.roots);
        roots.iter().map(|(cid, is_recursive)| (*cid, (!is_recursive).then_some(0))).collect()
    }

    /// What a collection must keep. A root that has ended does not return after that.
    pub(crate) fn to_keep(&self) -> Result<impl Iterator<Item = Root>, BlockError> {
        let all = self.all();
        self.sync()?;
        Ok(all
            .into_iter()
            .map(|(cid, depth)| if depth.is_none() { Root::Pinned(*cid, None) } else { Root::Single(*cid) }))
    }

    pub(crate) fn warning(&self) -> Option<String> {
        let damaged = self.damage.lock().1.clone();
        let first = damaged.iter().find(|root| self.get(root).is_some())?;
        Some(format!(
            "the imported root {first} lacks a block (bring its disk back, import it again, or unpin \
             it with `ipfs-cluster-service embedded rm`)"
        ))
    }

    /// The empty line ends one that was not written whole.
    fn append(&self, lines: &str) -> Result<File, BlockError> {
        let append = || {
            if !self.path.try_exists()? {
                file::replace(&self.path, b"", PRIVATE)?;
            }
            let mut file = File::options().append(true).open(&self.path)?;
            file.write_all(format!("\n{lines}").as_bytes()).map(|()| file)
        };
        append().map_err(failed)
    }
}

impl Node {
    /// Ends those of these imports whose content the cluster's own request has.
    pub(crate) fn hand_over_imports(&self, cids: impl IntoIterator<Item = Cid>) -> Result<(), BlockError> {
        let Some(wanted) = &self.own.wanted else { return Ok(()) };
        let is_taken = |cid: &Cid| {
            let Some(is_recursive) = self.own.imports.get(cid) else { return false };
            let covers = |pin: &Pin| !is_recursive || pin.max_depth < 0 && pin.kind == PinType::Data;
            wanted.pinset.requests(cid).is_ok_and(|requests| requests.by_owner.get(&Owner::SHARED).is_some_and(covers))
        };
        self.own.imports.end(&Vec::from_iter(cids.into_iter().filter(is_taken)))
    }

    /// Hands over what the pinset has. Searches the others for missing blocks after a start, after new damage, and as long as
    /// there is any.
    pub(crate) fn trace_imports(&self) -> Result<(), BlockError> {
        let imports = &self.own.imports;
        self.hand_over_imports(imports.all().into_iter().map(|(cid, _)| cid))?;
        let damages = Some(self.store.damages());
        let (last, lacking) = imports.damage.lock().clone();
        let is_due = |cid: &Cid| last != damages || lacking.binary_search(cid).is_ok();
        let checked = Checked::default();
        let mut damaged = Vec::new();
        for (cid, depth) in imports.all().into_iter().filter(|(cid, _)| is_due(cid)) {
            damaged.extend(self.first_missing(cid, depth, Some(checked.clone()))?.map(|_| cid));
        }
        *imports.damage.lock() = (damages, damaged);
        Ok(())
    }
}

fn read(bytes: &[u8]) -> BTreeMap<Cid, bool> {
    let mut roots = BTreeMap::new();
    for (kind, cid) in String::from_utf8_lossy(bytes).lines().filter_map(|line| line.split_once(' ')) {
        match (kind, cid.parse()) {
            ("r" | "d", Ok(cid)) => _ = roots.insert(cid, kind == "r"),
            ("-", Ok(cid)) => _ = roots.remove(&cid),
            _ => {}
        }
    }
    roots
}

fn lines(changes: impl Iterator<Item = (Cid, Option<bool>)>) -> String {
    let kind = |is_recursive| match is_recursive {
        Some(true) => "r",
        Some(false) => "d",
        None => "-",
    };
    changes.map(|(cid, is_recursive)| format!("{} {cid}\n", kind(is_recursive))).collect()
}

#[expect(clippy::needless_pass_by_value, reason = "for `map_err`")]
fn failed(error: io::Error) -> BlockError {
    BlockError::Io(format!("the list of imported roots ({NAME}): {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use cluster_testkit::chance::numbered_cid;

    #[test]
    fn a_write_that_is_cut_anywhere_costs_no_other_root() {
        let [kept, ended, cut, later] = [1, 2, 3, 4].map(numbered_cid);
        let line = format!("r {cut}");
        for length in 0..line.len() {
            let folder = tempfile::tempdir().expect("a folder");
            let imports = Imports::open(folder.path()).expect("opened");
            imports.add(&[(kept, true), (ended, true)]).expect("added");
            imports.end(&[ended]).expect("ended");
            imports.append(&line[..length]).expect("written");
            imports.add(&[(kept, false), (later, false)]).expect("added");

            for _ in 0..2 {
                let found = BTreeMap::from_iter(Imports::open(folder.path()).expect("opened").all());
                assert_eq!(found, [(kept, None), (later, Some(0))].into(), "{length}");
            }
        }
    }
}
