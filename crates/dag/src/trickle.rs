//! Kubo's trickle layout. A node first has leaves, then four subtrees of depth 1, four of depth 2, and so on. Each
//! subtree is filled in the same way. The beginning of the file is near the root, and a file can grow at its end.

use crate::Block;
use crate::file::{FileRoot, gathered};
use crate::hash::Naming;
use crate::pb::Attributes;

/// The number of subtrees of each depth. As in Kubo: `depthRepeat`.
const SUBTREES: usize = 4;

/// The unfinished nodes, from the root down to the node that gets the next leaf.
#[derive(Debug)]
pub(crate) struct Trickle {
    open: Vec<Open>,
    /// The maximum number of leaves that a node has directly below it.
    leaves_max: usize,
}

/// A node that can get more children.
#[derive(Debug)]
struct Open {
    children: Vec<FileRoot>,
    /// Its subtrees must be less deep than this. `None`: no limit.
    below: Option<usize>,
}

impl Open {
    fn new(below: Option<usize>) -> Self {
        Self { children: Vec::new(), below }
    }

    fn takes_leaves(&self, leaves_max: usize) -> bool {
        self.children.len() < leaves_max
    }

    /// The depth of its next subtree, or `None` if it can have no more.
    fn next_depth(&self, leaves_max: usize) -> Option<usize> {
        let depth = 1 + (self.children.len() - leaves_max) / SUBTREES;
        self.below.is_none_or(|below| depth < below).then_some(depth)
    }
}

impl Trickle {
    pub(crate) fn new(leaves_max: usize) -> Self {
        Self { open: vec![Open::new(None)], leaves_max }
    }

    pub(crate) fn add(&mut self, leaf: FileRoot, naming: Naming, out: &mut dyn FnMut(Block)) {
        loop {
            let Some(last) = self.open.last_mut() else {
                self.open.push(Open::new(None));
                continue;
            };
            if last.takes_leaves(self.leaves_max) {
                return last.children.push(leaf);
            }
            match last.next_depth(self.leaves_max) {
                Some(depth) => self.open.push(Open::new(Some(depth))),
                None => self.close(naming, out),
            }
        }
    }

    /// Finishes the last node, and adds it to the node above it.
    fn close(&mut self, naming: Naming, out: &mut dyn FnMut(Block)) {
        if let Some(last) = self.open.pop()
            && let Some(above) = self.open.last_mut()
        {
            above.children.push(gathered(&last.children, naming, Attributes::NONE, out));
        }
    }

    /// Finishes the tree and returns its root.
    pub(crate) fn finish(mut self, naming: Naming, attributes: Attributes, out: &mut dyn FnMut(Block)) -> FileRoot {
        while self.open.len() > 1 {
            self.close(naming, out);
        }
        gathered(&self.open.pop().map_or_else(Vec::new, |root| root.children), naming, attributes, out)
    }
}
