//! Walks through DAGs whose blocks are read and hashed. The walks of one pass skip what another has found good, so versions
//! of a collection cost about as much as one.

use crate::links::{LinksError, Walk, links_of, short};
use bytes::Bytes;
use cid::Cid;
use parking_lot::Mutex;
use std::collections::{HashSet, VecDeque};
use std::sync::Arc;

/// The most names in a list. As many fit into a hash table of 18 MB.
const NAMES_MAX: usize = 7 << 17;

/// The most blocks that a walk leaves to others at a time. The oldest of them were read long ago.
const DEFERRED_MAX: usize = 1_024;

/// What the walks of a pass have found good. Clones share it. When it is full, it forgets, and blocks are read again.
#[derive(Debug, Clone, Default)]
pub struct Checked(Arc<Mutex<Known>>);

/// Blocks, by their [`short`] names.
#[derive(Debug, Default)]
struct Known {
    leaves: Names,
    /// Those with links, below which all is good. They are far fewer than the leaves, and so are remembered longer.
    nodes: Names,
    /// Those that a walk is reading, or has not found good.
    begun: Names,
}

#[derive(Debug, Default)]
struct Names(HashSet<u128>);

impl Names {
    /// Returns whether it is new.
    fn insert(&mut self, name: u128) -> bool {
        if self.0.len() >= NAMES_MAX {
            self.0.clear();
        }
        self.0.insert(name)
    }
}

/// A walk through one DAG, alone or as part of a pass.
#[derive(Debug)]
pub struct CheckWalk {
    walk: Walk,
    pass: Option<Checked>,
    /// Blocks that another walk was reading. They come last, and only if it has not found them good by then.
    deferred: VecDeque<Cid>,
    /// The good blocks with links. `None` if the depth is limited: then nothing is known about all that is below them.
    nodes: Option<Vec<u128>>,
}

impl CheckWalk {
    /// Starts a walk as [`Walk::to_depth`] does. Without a pass, it returns every block.
    #[must_use]
    pub fn new(root: Cid, depth: Option<u32>, pass: Option<Checked>) -> Self {
        let nodes = depth.is_none().then(Vec::new);
        Self { walk: Walk::to_depth(root, depth), pass, deferred: VecDeque::new(), nodes }
    }

    /// Returns the next block that must be read.
    #[allow(clippy::should_implement_trait)] // Not an iterator: between two calls the block is supplied.
    pub fn next(&mut self) -> Option<Cid> {
        let Some(Checked(known)) = &self.pass else { return self.walk.next() };
        loop {
            let new = if self.deferred.len() < DEFERRED_MAX { self.walk.next() } else { None };
            let cid = new.or_else(|| self.deferred.pop_front())?;
            let name = short(&cid);
            let mut known = known.lock();
            if known.leaves.0.contains(&name) || known.nodes.0.contains(&name) {
                continue;
            }
            if known.begun.insert(name) || new.is_none() {
                return Some(cid);
            }
            self.deferred.push_back(cid);
        }
    }

    /// Supplies a block that matches its CID.
    ///
    /// # Errors
    /// As [`Walk::supply`].
    pub fn supply(&mut self, cid: &Cid, data: &Bytes) -> Result<(), LinksError> {
        let Some(Checked(known)) = &self.pass else { return self.walk.supply(cid, data) };
        let name = short(cid);
        let links = links_of(cid, data);
        let mut known = known.lock();
        known.begun.0.remove(&name);
        if links.as_ref().is_ok_and(Vec::is_empty) {
            known.leaves.insert(name);
            return Ok(());
        }
        drop(known);
        if !self.walk.needs_links(cid) {
            return Ok(());
        }
        self.nodes.iter_mut().filter(|nodes| nodes.len() < NAMES_MAX).for_each(|nodes| nodes.push(name));
        self.walk.supply_links(cid, links?)
    }

    /// Supplies a block that cannot be compared with its CID.
    ///
    /// # Errors
    /// As [`Walk::supply`].
    pub fn supply_unchecked(&mut self, cid: &Cid, data: &Bytes) -> Result<(), LinksError> {
        self.walk.supply(cid, data)
    }

    /// Call this at the end if every block was good. Later walks of the pass then skip all parts of this DAG.
    pub fn found_whole(self) {
        let (Some(Checked(known)), Some(nodes)) = (self.pass, self.nodes) else { return };
        let mut known = known.lock();
        // The root comes last, so that it stays if the list gets full.
        for name in nodes.into_iter().rev() {
            known.nodes.insert(name);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::hash::Naming;
    use crate::{RAW, shard};
    use std::collections::HashMap;

    #[derive(Default)]
    struct Store(HashMap<Cid, Bytes>);

    impl Store {
        fn leaf(&mut self, data: &'static [u8]) -> Cid {
            let cid = Naming::default().cid(RAW, data);
            self.0.insert(cid, data.into());
            cid
        }

        fn node(&mut self, links: &[Cid]) -> Cid {
            let node = shard::node(links);
            self.0.insert(node.cid, node.data);
            node.cid
        }

        /// Returns the blocks that were asked for.
        fn check(&self, mut walk: CheckWalk) -> HashSet<Cid> {
            let mut asked = HashSet::new();
            while let Some(cid) = walk.next() {
                asked.insert(cid);
                self.0.get(&cid).into_iter().for_each(|data| walk.supply(&cid, data).expect("valid"));
            }
            if asked.iter().all(|cid| self.0.contains_key(cid)) {
                walk.found_whole();
            }
            asked
        }
    }

    /// Two versions that share a folder with a file. Returns their roots, the folder and the file.
    fn versions(store: &mut Store) -> [Cid; 4] {
        let file = store.leaf(b"file");
        let folder = store.node(&[file]);
        [store.node(&[folder]), store.node(&[folder, folder]), folder, file]
    }

    #[test]
    fn a_pass_skips_what_it_has_found_whole() {
        let mut store = Store::default();
        let [first, second, folder, file] = versions(&mut store);
        let pass = Some(Checked::default());

        assert_eq!(store.check(CheckWalk::new(first, None, pass.clone())), [first, folder, file].into());
        assert_eq!(store.check(CheckWalk::new(second, None, pass)), [second].into());
        assert_eq!(store.check(CheckWalk::new(second, None, None)), [second, folder, file].into());
    }

    #[test]
    fn damage_is_found_in_each_dag_that_has_the_block() {
        let mut store = Store::default();
        let [first, second, folder, file] = versions(&mut store);
        store.0.remove(&file);
        let pass = Some(Checked::default());

        store.check(CheckWalk::new(first, None, pass.clone()));

        assert_eq!(store.check(CheckWalk::new(second, None, pass)), [second, folder, file].into());
    }

    #[test]
    fn a_walk_to_a_depth_proves_nothing_about_what_is_below() {
        let mut store = Store::default();
        let [first, _, folder, file] = versions(&mut store);
        let pass = Some(Checked::default());

        assert_eq!(store.check(CheckWalk::new(first, Some(1), pass.clone())), [first, folder].into());
        assert_eq!(store.check(CheckWalk::new(first, None, pass)), [first, folder, file].into());
    }

    #[test]
    fn a_block_that_another_walk_is_reading_comes_last_unless_it_is_good_by_then() {
        for is_good in [true, false] {
            let mut store = Store::default();
            let [shared, own] = [store.leaf(b"shared"), store.leaf(b"own")];
            let root = store.node(&[shared, own]);
            let pass = Some(Checked::default());
            let mut other = CheckWalk::new(shared, None, pass.clone());
            let mut walk = CheckWalk::new(root, None, pass);
            assert_eq!([other.next(), walk.next()], [Some(shared), Some(root)]);
            walk.supply(&root, &store.0[&root]).expect("valid");

            assert_eq!(walk.next(), Some(own));
            if is_good {
                other.supply(&shared, &store.0[&shared]).expect("valid");
            }
            assert_eq!(walk.next(), (!is_good).then_some(shared));
        }
    }
}
