//! Walks over the blocks that a pin needs, along the links in the catalog, and notes what is missing.

use crate::catalog::{self, Catalog, Placed};
use crate::error::Result;
use bytes::Bytes;
use cluster_types::{Cid, Pin, PinType};
use std::collections::HashSet;

/// How many blocks without links are remembered, in 4 MB. Beyond that, one can be visited twice.
const RECENT_MAX: usize = 1 << 16;

/// The most links that can wait, as in a pin of the embedded node.
const WAITING_MAX: usize = 16 << 20;

/// A block, and the levels of links below it that are needed. `None`: all.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Want {
    pub(crate) cid: Cid,
    depth: Option<u32>,
}

pub(crate) struct Walk<'a> {
    catalog: &'a Catalog,
    waiting: Vec<Want>,
    /// The blocks whose links were followed: about one in a hundred.
    followed: HashSet<(u128, Option<u32>)>,
    recent: HashSet<(u128, Option<u32>)>,
    /// The number of blocks that are lacking, and the reason for the first.
    lacking: (u64, String),
}

impl Want {
    /// Sharded content needs the list of its shards, the shards, and their blocks.
    pub(crate) fn of(pin: &Pin) -> Self {
        match (pin.kind, pin.reference) {
            (PinType::Meta, Some(list)) => Self { cid: list, depth: Some(2) },
            _ => Self { cid: pin.cid, depth: u32::try_from(pin.max_depth).ok() },
        }
    }

    pub(crate) fn key(&self) -> Vec<u8> {
        [&catalog::key(&self.cid)[..], &self.depth.unwrap_or(u32::MAX).to_be_bytes()].concat()
    }

    fn short(&self) -> (u128, Option<u32>) {
        (dag::links::short(&self.cid), self.depth)
    }
}

impl<'a> Walk<'a> {
    pub(crate) fn new(catalog: &'a Catalog, pin: &Pin) -> Self {
        let (followed, recent, lacking) = Default::default();
        Self { catalog, waiting: vec![Want::of(pin)], followed, recent, lacking }
    }

    /// The next block, depth first, and its place if it has one. The caller then calls [`follow`](Self::follow) or
    /// [`lacks`](Self::lacks). A block that is inlined in its CID needs no place, and is not returned.
    pub(crate) async fn next(&mut self) -> Result<Option<(Want, Option<Placed>)>> {
        while let Some(want) = self.waiting.pop() {
            self.catalog.take_turns().await;
            if self.recent.len() == RECENT_MAX {
                self.recent.clear();
            }
            if self.followed.contains(&want.short()) || !self.recent.insert(want.short()) {
                continue;
            }
            if want.cid.hash().code() != 0 {
                return Ok(Some((want, self.catalog.get(want.cid)?)));
            }
            let links = dag::links::links_of(&want.cid, &Bytes::copy_from_slice(want.cid.hash().digest()));
            self.push(want, links.ok().map(|links| links.into_iter().map(Cid).collect()));
        }
        Ok(None)
    }

    /// The next block that the catalog has.
    pub(crate) async fn next_placed(&mut self) -> Result<Option<Placed>> {
        while let Some((want, placed)) = self.next().await? {
            let Some(placed) = placed else {
                self.lacks(want.cid, "is not in the backup");
                continue;
            };
            self.follow(want, &placed);
            return Ok(Some(placed));
        }
        Ok(None)
    }

    pub(crate) fn follow(&mut self, want: Want, placed: &Placed) {
        self.push(want, placed.entry.linked());
    }

    pub(crate) fn lacks(&mut self, cid: Cid, problem: &str) {
        if self.lacking.0 == 0 {
            self.lacking.1 = format!("block {cid} {problem}");
        }
        self.lacking.0 += 1;
    }

    /// What is lacking, in words.
    pub(crate) fn lack(&self) -> Option<String> {
        match &self.lacking {
            (0, _) => None,
            (1, first) => Some(first.clone()),
            (count, first) => Some(format!("{first}; at least {count} blocks are lacking")),
        }
    }

    fn push(&mut self, want: Want, links: Option<Vec<Cid>>) {
        match links {
            _ if want.depth == Some(0) => {}
            None => self.lacks(want.cid, "has links that cannot be read: it is invalid, or its codec is unsupported"),
            Some(links) if self.waiting.len() + links.len() > WAITING_MAX => {
                self.lacks(want.cid, "is too wide to walk")
            }
            Some(links) if links.is_empty() => {}
            Some(links) => {
                self.followed.insert(want.short());
                let depth = want.depth.map(|depth| depth - 1);
                self.waiting.extend(links.into_iter().rev().map(|cid| Want { cid, depth }));
            }
        }
    }
}
