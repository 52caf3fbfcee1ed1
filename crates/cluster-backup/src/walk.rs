//! Walks over the blocks that a pin needs, along the links in the catalog, and notes what is missing.

use crate::catalog::{self, Catalog, Placed};
use crate::error::Result;
use bytes::Bytes;
use cluster_core::pinset::sharded::lacks_list;
use cluster_types::{Cid, Pin, PinType};
use dag::links::{self, links_of};

pub(crate) struct Walk<'a> {
    catalog: &'a Catalog,
    blocks: links::Walk,
    /// The number of blocks that are lacking.
    lacking: u64,
    /// Why the first of them is lacking.
    first_lack: String,
}

impl<'a> Walk<'a> {
    pub(crate) fn new(catalog: &'a Catalog, pin: &Pin) -> Self {
        let (root, depth) = extent(pin);
        let mut walk =
            Self { catalog, blocks: links::Walk::to_depth(*root, depth), lacking: 0, first_lack: String::new() };
        if lacks_list(pin) {
            walk.lacks(root, "is pinned as sharded content without a list of shards (unpin it, and pin it again)");
        }
        walk
    }

    /// A key that is the same for pins that need the same blocks.
    pub(crate) fn key(pin: &Pin) -> Vec<u8> {
        let (root, depth) = extent(pin);
        [&catalog::key(&root)[..], &depth.unwrap_or(u32::MAX).to_be_bytes(), &[lacks_list(pin).into()]].concat()
    }

    /// The next block, depth first, and its place if it has one. The caller then calls [`follow`](Self::follow) or
    /// [`lacks`](Self::lacks). A block that is inlined in its CID needs no place, and is not returned.
    pub(crate) async fn next(&mut self) -> Result<Option<(Cid, Option<Placed>)>> {
        while let Some(cid) = self.blocks.next().map(Cid) {
            self.catalog.take_turns().await;
            if !dag::is_inline(&cid) {
                return Ok(Some((cid, self.catalog.get(cid)?)));
            }
            self.supply(cid, links_of(&cid, &Bytes::copy_from_slice(cid.hash().digest())).ok());
        }
        Ok(None)
    }

    /// The next block that the catalog has.
    pub(crate) async fn next_placed(&mut self) -> Result<Option<Placed>> {
        while let Some((cid, placed)) = self.next().await? {
            let Some(placed) = placed else {
                self.lacks(cid, "is not in the backup");
                continue;
            };
            self.follow(&placed);
            return Ok(Some(placed));
        }
        Ok(None)
    }

    pub(crate) fn follow(&mut self, Placed { entry, .. }: &Placed) {
        self.supply(entry.cid, entry.linked().map(|links| links.into_iter().map(|link| *link).collect()));
    }

    pub(crate) fn lacks(&mut self, cid: Cid, problem: &str) {
        if self.lacking == 0 {
            self.first_lack = format!("block {cid} {problem}");
        }
        self.lacking += 1;
    }

    /// What is lacking, in words.
    pub(crate) fn lack(&self) -> Option<String> {
        match self.lacking {
            0 => None,
            1 => Some(self.first_lack.clone()),
            count => Some(format!("{}; at least {count} blocks are lacking", self.first_lack)),
        }
    }

    /// `links` is `None` if they are unknown.
    fn supply(&mut self, cid: Cid, links: Option<Vec<cid::Cid>>) {
        if !self.blocks.needs_links(&cid) {
            return;
        }
        match links.map(|links| self.blocks.supply_links(&cid, links)) {
            None => self.lacks(cid, "has links that cannot be read: it is invalid, or its codec is unsupported"),
            Some(Err(_)) => self.lacks(cid, "is too wide to walk"),
            Some(Ok(())) => {}
        }
    }
}

/// The first block that a pin needs, and the levels of links below it; `None` means all. Sharded content needs the list of
/// its shards, the shards, and their blocks.
fn extent(pin: &Pin) -> (Cid, Option<u32>) {
    match (pin.kind, pin.reference) {
        (PinType::Meta, Some(list)) => (list, Some(2)),
        _ => (pin.cid, u32::try_from(pin.max_depth).ok()),
    }
}
