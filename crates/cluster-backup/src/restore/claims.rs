//! Decides which pin of a restore downloads a block that several pins need: the first. The others wait for that one, and
//! then read the block from the peers. So does a large pin for the blocks that an interrupted restore has stored.

use super::reader::WINDOW_BYTES;
use crate::catalog::{self, Catalog};
use crate::error::Result;
use crate::job::Job;
use crate::source::Members;
use crate::table::{Table, Value};
use crate::walk::Walk;
use cluster_component::rpc::Rpc;
use cluster_types::{Block, Cid, Pin};
use std::cell::RefCell;
use std::collections::BTreeSet;
use tokio::sync::{Mutex, watch};

pub(super) struct Claims {
    members: Members,
    /// The ID of the first claim to each block.
    first: RefCell<Table>,
    /// How many claims were made. They are made one at a time, so none waits for a later one.
    made: Mutex<u64>,
    /// The claims whose blocks are still being stored.
    open: watch::Sender<BTreeSet<Value>>,
}

/// The blocks of one pin. Drop it when they are stored, or when that has failed.
pub(crate) struct Claim<'a> {
    claims: &'a Claims,
    id: Value,
    /// The size of all its blocks.
    pub(super) bytes: u64,
    /// Whether a peer has its first block, and so can have any.
    has_begun: bool,
}

impl Claims {
    pub(super) fn new(job: &Job, rpc: &Rpc) -> Result<Self> {
        Ok(Self {
            members: Members::new(rpc.clone(), job),
            first: Table::new(&job.scratch)?.into(),
            made: Mutex::default(),
            open: watch::Sender::default(),
        })
    }

    /// Returns when the earlier claims to any blocks of this pin have ended.
    pub(super) async fn claim(&self, catalog: &Catalog, pin: &Pin) -> Result<Claim<'_>> {
        let mut made = self.made.lock().await;
        *made += 1;
        let mut id = Value::default();
        id[..size_of::<u64>()].copy_from_slice(&made.to_be_bytes());
        let mut claim = Claim { claims: self, id, bytes: 0, has_begun: false };
        let mut root = None;
        let mut awaited = BTreeSet::new();
        let mut walk = Walk::new(catalog, pin);
        while let Some(block) = walk.next_placed().await? {
            let key = catalog::key(&block.entry.cid);
            claim.bytes += u64::from(block.entry.length);
            root.get_or_insert(block.entry.cid);
            let mut first = self.first.borrow_mut();
            if !first.insert(&key, id)? {
                awaited.extend(first.get(&key)?.filter(|other| self.open.borrow().contains(other)));
            }
        }
        self.open.send_if_modified(|open| open.insert(id));
        drop(made);
        let _it_has_the_sender = self.open.subscribe().wait_for(|open| open.is_disjoint(&awaited)).await.map(drop);
        // For a small pin, the question would cost as much as the download.
        if let Some(root) = root.filter(|_| claim.bytes > WINDOW_BYTES) {
            claim.has_begun = !self.members.stored(&[root]).await?.blocks.is_empty();
        }
        Ok(claim)
    }
}

impl Claim<'_> {
    /// Whether an earlier pin has needed this block.
    pub(super) fn is_shared(&self, cid: &Cid) -> Result<bool> {
        Ok(self.claims.first.borrow().get(&catalog::key(cid))? != Some(self.id))
    }

    /// Those of these blocks that an earlier pin or restore has brought to a peer, and that are whole there.
    pub(super) async fn stored(&self, cids: impl Iterator<Item = Cid>) -> Result<Vec<Block>> {
        let mut shared = Vec::new();
        for cid in cids {
            shared.extend((self.has_begun || self.is_shared(&cid)?).then_some(cid));
        }
        if shared.is_empty() {
            return Ok(Vec::new());
        }
        let mut found = self.claims.members.stored(&shared).await?.blocks;
        Ok(shared.into_iter().filter_map(|cid| Some(Block::verified(cid, found.remove(&cid)?))).collect())
    }
}

impl Drop for Claim<'_> {
    fn drop(&mut self) {
        self.claims.open.send_if_modified(|open| open.remove(&self.id));
    }
}
