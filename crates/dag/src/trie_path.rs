//! Changes one entry of a large directory, by reading and writing only the nodes on the way to it. The result is the
//! trie that [`hamt`](crate::hamt) builds from the same entries.

use crate::Block;
use crate::hamt::{self, Named, Trie, Width};
use crate::hash::Naming;
use crate::pb::{Attributes, Kind, Link, Node, UnixFs};
use crate::tree::{Entry, Form, TreeError};
use bytes::Bytes;
use cid::Cid;

/// The way from the root of a large directory to the place of a name.
#[derive(Debug)]
pub struct TriePath {
    name: String,
    hash: u64,
    width: Width,
    attributes: Attributes,
    /// For each node, the prefix of the name's place, and the links at the other places.
    levels: Vec<(String, Vec<Link>)>,
    /// The link at that place in the last node.
    end: Option<Link>,
}

impl TriePath {
    /// Begins at the root block. `None` if that is not a large directory.
    #[must_use]
    pub fn new(root: &Bytes, name: &str) -> Option<Self> {
        let (_, width, attributes) = decoded(root)?;
        let (name, hash) = (name.to_owned(), hamt::hash(name));
        let mut path = Self { name, hash, width, attributes, levels: Vec::new(), end: None };
        path.supply(root).ok().map(|()| path)
    }

    /// The node that it needs next. `None` at the end of the way.
    #[must_use]
    pub fn need(&self) -> Option<Cid> {
        self.end.as_ref().filter(|link| self.name_of(link).is_empty()).map(|link| link.cid)
    }

    /// Takes the node that it needs.
    ///
    /// # Errors
    /// When that is not a valid node of this directory.
    pub fn supply(&mut self, block: &Bytes) -> Result<(), TreeError> {
        let (mut links, ..) =
            decoded(block).filter(|(_, width, _)| *width == self.width).ok_or(TreeError::Malformed)?;
        let place = self.width.place(self.hash, self.levels.len() as u32).ok_or(TreeError::Malformed)?;
        let prefix = self.width.prefix(place);
        self.end = links.iter().position(|link| link.name.starts_with(&prefix)).map(|at| links.remove(at));
        self.levels.push((prefix, links));
        Ok(())
    }

    /// The entry with the name, once nothing more is needed.
    #[must_use]
    pub fn found(&self) -> Option<Entry> {
        self.end.as_ref().filter(|link| self.name_of(link) == self.name).map(entry_of)
    }

    /// Sets or removes the entry, once nothing more is needed. Returns the new directory.
    ///
    /// # Errors
    /// When another name has the same hash.
    pub fn set(self, entry: Option<Entry>, naming: Naming, out: &mut dyn FnMut(Block)) -> Result<Entry, TreeError> {
        let form = Form { width: self.width, ..Form::from(naming) };
        let mut trie = Trie { form: &form, path: &self.name, attributes: self.attributes, out };
        let named = |name: &str, entry| Named { hash: hamt::hash(name), name: name.to_owned(), entry };
        let other = self.end.iter().filter(|link| self.name_of(link) != self.name);
        let mut here: Vec<Named> = other.map(|link| named(self.name_of(link), entry_of(link))).collect();
        here.extend(entry.map(|entry| named(&self.name, entry)));
        here.sort_by_key(|named| named.hash);
        // What a link at the place leads to: an entry, or without a name a node.
        let mut below = match here.len() {
            0 | 1 => here.pop().map(|only| (only.name, only.entry)),
            _ => Some((String::new(), trie.build_below(here.into_iter().map(Ok), self.levels.len() as u32)?)),
        };
        for (level, (prefix, links)) in self.levels.iter().enumerate().rev() {
            let own = below.map(|(name, to)| Link { cid: to.cid, name: format!("{prefix}{name}"), tsize: to.tsize });
            let mut links: Vec<Link> = links.iter().cloned().chain(own).collect();
            links.sort_by(|one, other| one.name.cmp(&other.name));
            below = match &links[..] {
                [] if level > 0 => None,
                [only] if level > 0 && !self.name_of(only).is_empty() => {
                    Some((self.name_of(only).into(), entry_of(only)))
                }
                _ => Some((String::new(), trie.node(links, level as u32))),
            };
        }
        Ok(below.expect("the root is always written").1)
    }

    fn name_of<'a>(&self, link: &'a Link) -> &'a str {
        &link.name[self.width.prefix_len()..]
    }
}

fn entry_of(link: &Link) -> Entry {
    Entry { cid: link.cid, tsize: link.tsize }
}

/// The links of a node, each of which begins with a valid prefix.
fn decoded(block: &Bytes) -> Option<(Vec<Link>, Width, Attributes)> {
    let node = Node::decode(block).ok().filter(|_| crate::pb::has_utf8_names(block))?;
    let unixfs = UnixFs::decode(&node.data).ok().filter(|unixfs| unixfs.kind == Kind::Shard)?;
    let width = Width::of(&unixfs)?;
    node.links.iter().all(|link| width.place_of(link).is_some()).then_some((node.links, width, unixfs.attributes))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::{BTreeMap, HashMap};

    #[test]
    fn each_change_gives_the_trie_of_all_entries_and_writes_few_nodes() {
        for width in [8, 256] {
            let form = Form { width: Width::new(width).expect("valid"), ..Form::from(Naming::default()) };
            let attributes = Attributes { mode: 0o750, mtime: None };
            let entry =
                |number: u64| Entry { cid: form.naming.cid(crate::DAG_PB, &number.to_be_bytes()), tsize: number };
            let built = |entries: &BTreeMap<String, Entry>, out: &mut dyn FnMut(Block)| {
                let named = |(name, entry): (&String, &Entry)| Named {
                    hash: hamt::hash(name),
                    name: name.clone(),
                    entry: *entry,
                };
                let mut all: Vec<Named> = entries.iter().map(named).collect();
                all.sort_by_key(|named| named.hash);
                Trie { form: &form, path: "", attributes, out }.build(all.into_iter().map(Ok)).expect("built")
            };
            let (mut entries, mut blocks) = (BTreeMap::from([("first".to_owned(), entry(0))]), HashMap::new());
            let mut root = built(&entries, &mut |block| drop(blocks.insert(block.cid, block.data)));

            for step in 0..600 {
                let name = format!("name {}", hamt::hash(&step.to_string()) % 120);
                let new = (step < 200 || step < 400 && step % 2 == 0).then(|| entry(step));
                let mut path = TriePath::new(&blocks[&root.cid], &name).expect("a trie");
                while let Some(cid) = path.need() {
                    path.supply(&blocks[&cid]).expect("a node");
                }
                assert_eq!(path.found(), entries.remove(&name));
                entries.extend(new.map(|new| (name, new)));
                let mut written = Vec::new();
                root = path.set(new, form.naming, &mut |block| written.push((block.cid, block.data))).expect("set");

                assert_eq!(root, built(&entries, &mut |_| {}), "width {width}, step {step}");
                assert!(written.len() <= 8);
                blocks.extend(written);
            }
        }
    }
}
