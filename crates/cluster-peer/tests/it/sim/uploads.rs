//! The files that clients upload, and the rules for their shards, from `docs/guides/sharding.md`.

use super::clients::copies_of;
use super::oracle::Copies;
use super::peer::Peer;
use bytes::Bytes;
use cluster_component::component::{Adder, Part, PartKind};
use cluster_component::errors::ClusterError;
use cluster_component::ports::Block;
use cluster_testkit::FakeConnector;
use cluster_testkit::chance::xorshift;
use cluster_types::{AddParams, Cid, Pin, PinOptions, PinType};
use dag::file::{FileBuilder, Options};
use dag::options::Chunker;
use futures::{StreamExt, stream};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Sizes of shards. With the first, all files have their first shard in common.
pub(super) const SHARD_SIZES: [u64; 2] = [250, 350];

/// Uploads files, and remembers their shards. Cheap to clone.
#[derive(Clone, Default)]
pub(super) struct Uploads {
    /// Fake daemons fetch nothing, so each gets every list of shards.
    daemons: Vec<Arc<FakeConnector>>,
    lists: Arc<Mutex<BTreeMap<Cid, Vec<Cid>>>>,
}

fn content(item: u8) -> Vec<u8> {
    [xorshift(1_000, 200), xorshift(u64::from(item) + 1, 150)].concat()
}

/// The blocks of a file, with its root last.
pub(super) fn blocks(item: u8) -> Vec<Block> {
    let mut blocks = Vec::new();
    let mut out = |block: dag::Block| blocks.push(Block::verified(Cid(block.cid), block.data));
    let mut builder = FileBuilder::new(Options { chunker: Chunker::Size(100), ..Options::default() });
    builder.push(&content(item), &mut out);
    builder.finish(&mut out);
    blocks
}

pub(super) fn root(item: u8) -> Cid {
    blocks(item).last().expect("a root").cid
}

/// Whether each block of a file is at one of the embedded nodes.
pub(super) fn is_stored(item: u8, peers: &[Peer]) -> bool {
    blocks(item)
        .chunks(1)
        .all(|block| peers.iter().flat_map(|peer| &peer.node).any(|node| node.has(block) == Some(true)))
}

impl Uploads {
    pub(super) fn with(daemons: Vec<Arc<FakeConnector>>) -> Self {
        Self { daemons, ..Self::default() }
    }

    /// Adds a file, in shards if the options have a size for them. Unless it `ends`, the client stalls after it.
    pub(super) async fn add(
        &self,
        adder: Arc<dyn Adder>,
        item: u8,
        pin: PinOptions,
        ends: bool,
    ) -> Result<(), ClusterError> {
        let kind = PartKind::File(stream::iter([Ok(Bytes::from(content(item)))]).boxed());
        let file = stream::iter([Ok(Part { path: "file".into(), kind, mode: None, mtime: None })]);
        let parts = if ends { file.boxed() } else { file.chain(stream::pending()).boxed() };
        let params = AddParams { shard: pin.shard_size > 0, chunker: "size-100".into(), pin, ..AddParams::default() };
        let mut lines = adder.add(Box::new(()), params, parts);
        let mut shards = Vec::new();
        while let Some(line) = lines.next().await.transpose()? {
            if line.name.starts_with("shard-") {
                shards.extend(line.cid);
            } else if line.name.ends_with("-clusterDAG") {
                let list = dag::shard::node(&Vec::from_iter(shards.iter().map(|shard| **shard)));
                for daemon in &self.daemons {
                    daemon.world().blocks.insert(Cid(list.cid), list.data.clone());
                }
                self.lists.lock().insert(Cid(list.cid), shards.clone());
            }
        }
        Ok(())
    }

    /// The shards of a root, and then their list.
    pub(super) fn parts(&self, root: &Pin) -> Vec<Cid> {
        let list = root.reference.expect("a root");
        self.lists.lock()[&list].iter().copied().chain([list]).collect()
    }

    /// Checks that every root has its parts.
    pub(super) fn check_roots(&self, pins: &BTreeMap<Cid, Pin>) -> Result<(), String> {
        for root in pins.values().filter(|pin| pin.kind == PinType::Meta) {
            if let Some(part) = self.parts(root).into_iter().find(|part| !pins.contains_key(part)) {
                return Err(format!("the root {} lacks its part {part}", root.cid));
            }
        }
        Ok(())
    }

    /// Checks that every part has a root, and every shard the most copies that one of its roots asks. The parts of a form
    /// that has lost a conflict stay while a shard of the winner lacks `holders`.
    pub(super) fn check_parts(&self, pins: &BTreeMap<Cid, Pin>, holders: impl Fn(&Cid) -> usize) -> Result<(), String> {
        let lacks_holders = |shard: &Pin| holders(&shard.cid) < shard.options.replication_factor_min.max(1) as usize;
        let mut staying = Vec::new();
        // If no client has heard of a list, its upload has ended before it asked for the root.
        let was_offered = |list: &&Pin| self.lists.lock().contains_key(&list.cid);
        for list in pins.values().filter(|pin| pin.kind == PinType::ClusterDag).filter(was_offered) {
            let winner = list.reference.and_then(|root| pins.get(&root)).filter(|root| root.kind == PinType::Meta);
            let Some(winner) = winner.filter(|winner| winner.reference != Some(list.cid)) else { continue };
            let parts = self.parts(winner);
            if parts.iter().map(|part| &pins[part]).any(|part| part.kind == PinType::Shard && lacks_holders(part)) {
                staying.extend(self.parts(&Pin { reference: Some(list.cid), ..winner.clone() }));
            }
        }
        let copies = |pin: &Pin| copies_of(pin.options.replication_factor_min, pin.options.replication_factor_max);
        for part in pins.values().filter(|pin| matches!(pin.kind, PinType::Shard | PinType::ClusterDag)) {
            if staying.contains(&part.cid) {
                continue;
            }
            let roots = pins.values().filter(|pin| pin.kind == PinType::Meta && self.parts(pin).contains(&part.cid));
            let wanted = roots.map(copies).reduce(Copies::and).ok_or(format!("the part {} has no root", part.cid))?;
            if part.kind == PinType::Shard && copies(part) != wanted {
                return Err(format!("the shard {} has {:?}, and its roots ask {wanted:?}", part.cid, copies(part)));
            }
        }
        Ok(())
    }
}
