//! Builds directories: entries are added by path, and then made into blocks from the leaves up.

use crate::entries::{Entries, Packed, Place};
pub use crate::hamt::Width;
use crate::hamt::{self, Named, Trie};
use crate::hash::Naming;
use crate::outside::{Merge, Run};
pub use crate::outside::{Outside, Scratch};
use crate::pb::{Attributes, Kind, Link, Node, UnixFs};
pub use crate::trie_path::TriePath;
use crate::{Block, DAG_PB};
use bytes::Bytes;
use cid::Cid;
use std::collections::{BTreeMap, BTreeSet};
use std::io;

/// By default, a directory is sharded if its names and CIDs take more bytes than this. As in Kubo: `HAMTShardingSize`.
const SHARDING_BYTES: usize = 256 << 10;

/// The maximum number of nested directories. Trees are read, written and dropped recursively, which must fit the stack
/// of a thread; a test checks that it does.
const DEPTH_MAX: usize = 256;

/// A finished file, directory or symbolic link.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Entry {
    /// The CID of its root.
    pub cid: Cid,
    /// The size of all its blocks together, in bytes.
    pub tsize: u64,
}

/// Why a directory cannot be built.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum TreeError {
    /// There is a file where a directory is needed.
    #[error("{0} is a file and cannot hold other entries")]
    NotADirectory(String),
    /// The path has too many nested directories.
    #[error("a path has {0} nested directories: the limit is {DEPTH_MAX}")]
    TooDeep(usize),
    /// Two names in a large directory have the same hash, so it cannot contain both.
    #[error("two names in the large directory {0:?} have the same 64-bit hash: rename one of them")]
    SameHash(String),
    /// A node of a large directory is invalid.
    #[error("a node of a large directory is malformed, or has a name that is not UTF-8")]
    Malformed,
    /// Entries that were moved out of memory cannot be read.
    #[error("the entries of a large directory cannot be read back: {0}")]
    Outside(String),
}

fn below(path: &str, name: &str) -> String {
    if path.is_empty() { name.to_owned() } else { format!("{path}/{name}") }
}

/// How directories are made into blocks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Form {
    /// The form of the CIDs.
    pub naming: Naming,
    /// The maximum number of entries of a directory that is not sharded, whatever its size in bytes. Default: no limit.
    pub links_max: Option<usize>,
    /// The size above which a directory is sharded.
    pub threshold: Threshold,
    /// The width of the nodes of a directory that is sharded.
    pub width: Width,
    /// Whether empty directories are left out, except the top one.
    pub skip_empty: bool,
}

/// The size above which a directory is sharded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Threshold {
    /// The size. Default 256 KiB.
    pub bytes: usize,
    /// Whether it is that of the block that the directory would be, and not only that of its names and CIDs.
    pub counts_whole_block: bool,
}

impl Default for Threshold {
    fn default() -> Self {
        Self { bytes: SHARDING_BYTES, counts_whole_block: false }
    }
}

impl Threshold {
    /// What an entry adds to the size of its directory.
    fn of_entry(self, name: usize, cid: usize, tsize: u64) -> usize {
        if !self.counts_whole_block {
            return name + cid;
        }
        field_bytes(field_bytes(cid) + field_bytes(name) + 1 + varint_bytes(tsize))
    }

    /// The size of a directory without entries.
    fn of_empty(self, attributes: Attributes) -> usize {
        let unixfs = || UnixFs { attributes, ..UnixFs::new(Kind::Directory) };
        if self.counts_whole_block { field_bytes(unixfs().encode().len()) } else { 0 }
    }
}

/// The size of a protobuf field with this many bytes.
fn field_bytes(length: usize) -> usize {
    1 + varint_bytes(length as u64) + length
}

fn varint_bytes(number: u64) -> usize {
    (number | 1).ilog2() as usize / 7 + 1
}

impl Form {
    /// Whether a directory must be sharded. `bytes` is its size as the threshold counts it, `count` the number of its
    /// entries.
    fn is_large(&self, bytes: usize, count: usize) -> bool {
        (count > 0 && bytes > self.threshold.bytes) || self.links_max.is_some_and(|most| count > most)
    }
}

impl From<Naming> for Form {
    fn from(naming: Naming) -> Self {
        Self { naming, ..Self::default() }
    }
}

/// A directory that is being filled.
#[derive(Debug, Default)]
pub struct Directory {
    /// The finished entries. If a name occurs several times, its last entry counts.
    entries: Entries,
    /// Earlier entries, which were moved out of memory.
    runs: Vec<Run>,
    /// In boxes, because a map with one entry has room for eleven.
    directories: BTreeMap<String, Box<Directory>>,
    attributes: Attributes,
}

impl Directory {
    /// Adds a finished file or symbolic link at this path. Missing directories on the path are created.
    ///
    /// # Errors
    /// When the path is too deep. If the path leads through a file, only finishing the directory returns the error.
    pub fn put(&mut self, path: &str, entry: Entry) -> Result<(), TreeError> {
        let (parent, name) = path.rsplit_once('/').unwrap_or(("", path));
        self.make(parent)?.entries.push(name, entry);
        Ok(())
    }

    /// Creates a directory at this path, with all missing directories on the way. An existing directory stays as it is.
    ///
    /// # Errors
    /// When the path is too deep. If the path leads through a file, only finishing the directory returns the error.
    pub fn make(&mut self, path: &str) -> Result<&mut Directory, TreeError> {
        let depth = path.split('/').filter(|name| !name.is_empty()).count();
        if depth > DEPTH_MAX {
            return Err(TreeError::TooDeep(depth));
        }
        let mut here = self;
        for name in path.split('/').filter(|name| !name.is_empty()) {
            if !here.directories.contains_key(name) {
                here.directories.insert(name.to_owned(), Box::default());
            }
            here = here.directories.get_mut(name).expect("it was made");
        }
        Ok(here)
    }

    /// The names of the directories that [`make`](Self::make) would create for this path.
    pub fn missing<'a>(&'a self, path: &'a str) -> impl Iterator<Item = &'a str> {
        let mut here = self;
        let names = path.split('/').filter(|name| !name.is_empty()).take(DEPTH_MAX);
        names.skip_while(move |name| here.directories.get(*name).map(|below| here = below).is_some())
    }

    /// The memory that the entries will still need after [`move_out`](Self::move_out), to be found and read again.
    #[must_use]
    pub fn bytes_after_move(&self) -> usize {
        crate::outside::READ_BYTES + self.count_filled() * 2 * size_of::<Run>()
    }

    fn count_filled(&self) -> usize {
        usize::from(self.entries.len() > 0) + self.directories.values().map(|below| below.count_filled()).sum::<usize>()
    }

    /// Moves the entries of this directory, and of those below it, out of memory. It should be called from time to time
    /// while a very large number of entries is added.
    ///
    /// # Errors
    /// When they cannot be written. They stay in memory then.
    pub fn move_out(&mut self, outside: &mut Outside) -> io::Result<()> {
        if self.entries.len() > 0 {
            self.runs.push(outside.take(&self.entries)?);
            self.entries = Entries::default();
        }
        self.directories.values_mut().try_for_each(|directory| directory.move_out(outside))
    }

    fn is_empty(&self) -> bool {
        self.entries.len() == 0 && self.runs.is_empty() && self.directories.is_empty()
    }

    /// Sets the mode and the modification time of this directory.
    pub fn set_attributes(&mut self, attributes: Attributes) {
        self.attributes = attributes;
    }

    /// Finishes the entry with this name in this directory, and returns it. If it is a directory, `on_directory` is
    /// called for it and for each directory below it, children before their parents.
    ///
    /// # Errors
    /// When a file has entries below it, or two names have the same hash.
    pub fn finish_entry(
        &mut self,
        name: &str,
        form: impl Into<Form>,
        out: &mut dyn FnMut(Block),
        on_directory: &mut dyn FnMut(&str, Entry),
    ) -> Result<Option<Entry>, TreeError> {
        let leaf = self.entries.iter().filter(|(_, packed)| packed.name == name).last();
        let leaf = match leaf {
            Some((_, packed)) => Some(packed.entry()),
            None => self.outside(name)?,
        };
        match (leaf, self.directories.remove(name)) {
            (Some(_), Some(_)) => Err(TreeError::NotADirectory(name.to_owned())),
            (leaf, None) => Ok(leaf),
            (None, Some(directory)) => directory.finish(name, form, out, on_directory).map(Some),
        }
    }

    /// Finishes this directory, which has this path, and returns it. `on_directory` is called for it and for each
    /// directory below it, children before their parents.
    ///
    /// # Errors
    /// When a file has entries below it, or two names have the same hash.
    pub fn finish(
        self,
        path: &str,
        form: impl Into<Form>,
        out: &mut dyn FnMut(Block),
        on_directory: &mut dyn FnMut(&str, Entry),
    ) -> Result<Entry, TreeError> {
        self.finish_as(path, &form.into(), out, on_directory)
    }

    fn finish_as(
        mut self,
        path: &str,
        form: &Form,
        out: &mut dyn FnMut(Block),
        on_directory: &mut dyn FnMut(&str, Entry),
    ) -> Result<Entry, TreeError> {
        let mut names = BTreeSet::new();
        for (name, directory) in std::mem::take(&mut self.directories) {
            if form.skip_empty && directory.is_empty() {
                continue;
            }
            let entry = directory.finish_as(&below(path, &name), form, out, on_directory)?;
            self.entries.push(&name, entry);
            names.insert(name);
        }
        if let Some(name) = self.file_among(&names) {
            return Err(TreeError::NotADirectory(below(path, name)));
        }
        let entry = match self.runs.is_empty() {
            true => self.write(path, form, out)?,
            false => {
                self.runs.push(Run::in_memory(&std::mem::take(&mut self.entries))?);
                self.write_outside(path, &names, form, out)?
            }
        };
        on_directory(path, entry);
        Ok(entry)
    }

    /// Returns the name of a file that is also the name of a directory. The entries of directories were added last.
    fn file_among(&self, directories: &BTreeSet<String>) -> Option<&str> {
        if directories.is_empty() {
            return None;
        }
        let files = self.entries.iter().take(self.entries.len() - directories.len());
        files.map(|(_, packed)| packed.name).find(|name| directories.contains(*name))
    }

    /// Returns the entry with this name if it was moved out of memory.
    fn outside(&self, name: &str) -> Result<Option<Entry>, TreeError> {
        for entry in Merge::new(&self.runs)? {
            let (named, _) = entry?;
            if named.name == name {
                return Ok(Some(named.entry));
            }
        }
        Ok(None)
    }

    fn trie<'a>(&self, path: &'a str, form: &'a Form, out: &'a mut dyn FnMut(Block)) -> Trie<'a> {
        Trie { form, path, attributes: self.attributes, out }
    }

    /// As [`write`](Self::write), for a directory whose entries were moved out of memory. The entries of a large one
    /// are read twice.
    fn write_outside(
        &self,
        path: &str,
        names: &BTreeSet<String>,
        form: &Form,
        out: &mut dyn FnMut(Block),
    ) -> Result<Entry, TreeError> {
        let (mut bytes, mut count, mut small) = (form.threshold.of_empty(self.attributes), 0, BTreeMap::new());
        for entry in Merge::new(&self.runs)? {
            let (named, several) = entry?;
            if several && names.contains(&named.name) {
                return Err(TreeError::NotADirectory(below(path, &named.name)));
            }
            bytes += form.threshold.of_entry(named.name.len(), named.entry.cid.encoded_len(), named.entry.tsize);
            count += 1;
            if !form.is_large(bytes, count) {
                small.insert(named.name, named.entry);
            }
        }
        if form.is_large(bytes, count) {
            drop(small);
            return self.trie(path, form, out).build(Merge::new(&self.runs)?.map(|entry| Ok(entry?.0)));
        }
        Ok(self.plain(small.iter().map(|(name, entry)| (name.as_str(), *entry)), form, out))
    }

    fn write(&self, path: &str, form: &Form, out: &mut dyn FnMut(Block)) -> Result<Entry, TreeError> {
        let empty = form.threshold.of_empty(self.attributes);
        let size = |packed: Packed<'_>| form.threshold.of_entry(packed.name.len(), packed.cid.len(), packed.tsize);
        let bytes = empty + self.entries.iter().map(|(_, packed)| size(packed)).sum::<usize>();
        if form.is_large(bytes, self.entries.len()) {
            let by_hash = hamt::by_hash(&self.entries);
            let bytes = empty + by_hash.iter().map(|(_, place)| size(self.entries.get(*place))).sum::<usize>();
            if form.is_large(bytes, by_hash.len()) {
                let named = |(hash, place): &(u64, Place)| {
                    let packed = self.entries.get(*place);
                    Ok(Named { hash: *hash, name: packed.name.to_owned(), entry: packed.entry() })
                };
                return self.trie(path, form, out).build(by_hash.iter().map(named));
            }
        }
        // A later entry replaces an earlier one with the same name.
        let links: BTreeMap<&str, Entry> =
            self.entries.iter().map(|(_, packed)| (packed.name, packed.entry())).collect();
        Ok(self.plain(links.into_iter(), form, out))
    }

    /// Makes a directory of one node, from entries in the order of their names.
    fn plain<'a>(
        &self,
        entries: impl Iterator<Item = (&'a str, Entry)>,
        form: &Form,
        out: &mut dyn FnMut(Block),
    ) -> Entry {
        let link = |(name, entry): (&str, Entry)| Link { cid: entry.cid, name: name.to_owned(), tsize: entry.tsize };
        let unixfs = UnixFs { attributes: self.attributes, ..UnixFs::new(Kind::Directory) };
        node(Node { links: entries.map(link).collect(), data: unixfs.encode() }, form.naming, out)
    }
}

fn node(node: Node, naming: Naming, out: &mut dyn FnMut(Block)) -> Entry {
    let data = node.encode();
    let cid = naming.cid(DAG_PB, &data);
    let tsize = data.len() as u64 + node.links.iter().map(|link| link.tsize).sum::<u64>();
    out(Block { cid, data });
    Entry { cid, tsize }
}

/// Makes a symbolic link. As in Kubo: it records a modification time, but no mode.
pub fn symlink(target: &str, mtime: Option<(i64, u32)>, naming: Naming, out: &mut dyn FnMut(Block)) -> Entry {
    let (data, attributes) = (Bytes::copy_from_slice(target.as_bytes()), Attributes { mode: 0, mtime });
    let unixfs = UnixFs { data, attributes, ..UnixFs::new(Kind::Symlink) };
    node(Node { links: Vec::new(), data: unixfs.encode() }, naming, out)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_up_to_the_depth_limit_are_accepted_and_fit_the_stack() {
        let mut tree = Directory::default();
        tree.make(&"d/".repeat(DEPTH_MAX)).expect("within the limit");
        let mut directories = 0;
        tree.finish("", Naming::default(), &mut |_| {}, &mut |_, _| directories += 1).expect("made");
        assert_eq!(directories, DEPTH_MAX + 1);

        let mut tree = Directory::default();
        let refused = tree.make(&"d/".repeat(1_000_000)).map(drop);
        assert_eq!(refused, Err(TreeError::TooDeep(1_000_000)));
        assert!(tree.directories.is_empty(), "a rejected path creates no directories");
    }

    fn entry(text: &str) -> Entry {
        Entry { cid: Naming::default().cid(DAG_PB, text.as_bytes()), tsize: text.len() as u64 }
    }

    fn finished(tree: Directory) -> Result<Entry, TreeError> {
        tree.finish("", Naming::default(), &mut |_| {}, &mut |_, _| {})
    }

    /// One directory is small, and the other large enough to be sharded.
    #[test]
    fn the_last_entry_with_a_name_wins_and_order_does_not_matter() {
        for count in [10, 10_000] {
            let (mut once, mut again) = (Directory::default(), Directory::default());
            for number in 0..count {
                once.put(&format!("d/{number}"), entry(&number.to_string())).expect("put");
                again.put(&format!("d/{}", count - 1 - number), entry("else")).expect("put");
            }
            for number in 0..count {
                again.put(&format!("d/{number}"), entry(&number.to_string())).expect("put");
            }
            assert_eq!(finished(once), finished(again), "{count}");
        }
    }

    #[test]
    fn a_file_holds_no_entries() {
        for paths in [["d/a", "d/a/b"], ["d/a/b", "d/a"]] {
            let mut tree = Directory::default();
            paths.iter().for_each(|path| tree.put(path, entry(path)).expect("put"));
            assert_eq!(finished(tree), Err(TreeError::NotADirectory("d/a".into())));
        }
        let mut tree = Directory::default();
        tree.put("a", entry("a")).expect("put");
        tree.make("a").expect("made");
        let top = tree.finish_entry("a", Naming::default(), &mut |_| {}, &mut |_, _| {});
        assert_eq!(top, Err(TreeError::NotADirectory("a".into())));
    }
    /// Moving entries out of memory from time to time does not change the directory, even if some names occur again.
    #[test]
    fn entries_that_were_moved_out_of_memory_make_the_same_directory() {
        for (count, moved_every) in [(7, 3), (3_000, 100), (20_000, 3_000)] {
            let (mut held, mut moved) = (Directory::default(), Directory::default());
            let mut outside = Outside::new(std::sync::Arc::<crate::outside::Memory>::default());
            for number in 0..count + count / 3 {
                let path =
                    if number % 5 == 0 { format!("d/e/{}", number % count) } else { format!("d/{}", number % count) };
                held.put(&path, entry(&number.to_string())).expect("put");
                moved.put(&path, entry(&number.to_string())).expect("put");
                if number % moved_every == 0 {
                    moved.move_out(&mut outside).expect("moved");
                }
            }
            assert!(!moved.directories["d"].runs.is_empty());
            assert_eq!(finished(moved), finished(held), "{count}");
        }
    }

    #[test]
    fn a_file_that_was_moved_out_of_memory_holds_no_entries_either() {
        let mut outside = Outside::new(std::sync::Arc::<crate::outside::Memory>::default());
        let mut tree = Directory::default();
        tree.put("a", entry("a")).expect("put");
        tree.put("b", entry("b")).expect("put");
        tree.move_out(&mut outside).expect("moved");
        let on_directory = tree.finish_entry("b", Naming::default(), &mut |_| {}, &mut |_, _| {});
        assert_eq!(on_directory, Ok(Some(entry("b"))));
        tree.put("a/b", entry("a/b")).expect("put");
        assert_eq!(finished(tree), Err(TreeError::NotADirectory("a".into())));
    }

    #[test]
    fn a_threshold_for_the_whole_block_is_exact() {
        let made = |bytes: usize| {
            let (mut directory, mut blocks) = (Directory::default(), Vec::new());
            directory.set_attributes(Attributes { mode: 0o755, mtime: Some((1, 2)) });
            for (length, tsize) in [(1, 0), (90, 127), (200, 128), (3, 1 << 40)] {
                let cid = Naming::default().cid(DAG_PB, &[]);
                directory.put(&"n".repeat(length), Entry { cid, tsize }).expect("put");
            }
            let form = Form { threshold: Threshold { bytes, counts_whole_block: true }, ..Form::default() };
            directory.finish("", form, &mut |block| blocks.push(block), &mut |_, _| {}).expect("finished");
            blocks
        };
        let plain = made(SHARDING_BYTES);

        assert_eq!(made(plain[0].data.len()), plain);
        assert_ne!(made(plain[0].data.len() - 1), plain);
    }
}
