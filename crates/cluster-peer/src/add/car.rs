//! Adds CAR files: their blocks are stored as they are, and their roots are pinned.

use super::coverage::Coverage;
use super::entries::Entries;
use bytes::Bytes;
use cluster_component::component::{Part, PartKind};
use cluster_component::errors::ClusterError;
use cluster_component::tasks::blocking;
use cluster_types::Cid;
use dag::car::read::{CarError, Item, Reader};
use dag::pb::{Node, UnixFs};
use futures::StreamExt;
use futures::stream::BoxStream;
use std::collections::BTreeMap;

/// The maximum number of roots that one CAR file can have.
const ROOTS_MAX: usize = 1_000;

/// The advice if there is more than one root in a sharded add. (The contents of CAR files cannot be wrapped in a
/// directory.)
const ONE_ROOT: &str = "add without shard=true, or add each root separately";

impl Entries<'_> {
    /// Reads all CAR files, and returns their roots. Blocks that are not in the file are fetched when the root is
    /// pinned, unless the add is sharded: that needs them all.
    pub(super) async fn cars(
        &mut self,
        mut parts: BoxStream<'static, Result<Part, ClusterError>>,
    ) -> Result<Vec<Cid>, ClusterError> {
        let mut roots = Vec::new();
        let mut coverage = self.is_sharded().then(Coverage::default);
        let mut early_root = None;
        while let Some(part) = parts.next().await {
            let part = part?;
            super::entries::check_path(&part.path)?;
            let PartKind::File(bytes) = part.kind else {
                return Err(ClusterError::Body("expected CAR file is not of type file".into()));
            };
            self.check_roots(roots.len() + 1, ONE_ROOT)?;
            roots.extend(self.car(&part.path, bytes, &mut coverage, &mut early_root).await?);
        }
        // A node protects the blocks that it gets until the last of them is pinned, and otherwise for minutes.
        if roots.len() == 1 && !self.is_sharded() {
            self.send(early_root).await?;
        }
        if let Some(dags) = &mut self.dags {
            for root in &roots {
                let size = blocking(|| dags.size_of(root));
                self.complete_roots.extend(size.is_complete.then_some(*root));
                self.quota.iter_mut().for_each(|quota| quota.note_root(*root, size));
            }
        }
        Ok(roots)
    }

    /// `early_root` gets a root that was sent, unless it was the last block.
    async fn car(
        &mut self,
        name: &str,
        mut file: BoxStream<'static, Result<Bytes, ClusterError>>,
        coverage: &mut Option<Coverage>,
        early_root: &mut Option<dag::Block>,
    ) -> Result<Vec<Cid>, ClusterError> {
        let wrong = |error: CarError| ClusterError::Body(error.to_string());
        // The roots in order, and for each root that is a file its size, if it is known.
        let mut reader = Reader::default();
        let mut roots = Vec::new();
        let mut sizes = BTreeMap::new();
        let mut bytes = 0;
        let mut last = None;
        while let Some(piece) = file.next().await {
            let mut blocks = Vec::new();
            reader
                .push(&piece?, &mut |item| match item {
                    Item::Roots(listed) => roots = listed,
                    Item::Block(block) => blocks.push(block),
                })
                .map_err(wrong)?;
            if roots.len() > ROOTS_MAX {
                let count = roots.len();
                return Err(ClusterError::Body(format!("the CAR file has {count} roots: the limit is {ROOTS_MAX}")));
            }
            if roots.is_empty() && !blocks.is_empty() {
                return Err(ClusterError::Body("empty car, no roots".into()));
            }
            self.check_roots(roots.len(), ONE_ROOT)?;
            for block in blocks.iter().filter(|block| roots.contains(&block.cid)) {
                sizes.insert(block.cid, file_size(block));
                *early_root = Some(block.clone());
            }
            last = blocks.last().map(|block| block.cid).or(last);
            if let Some(coverage) = coverage {
                blocks.iter().try_for_each(|block| coverage.receive(block))?;
            }
            bytes += blocks.iter().map(|block| block.data.len() as u64).sum::<u64>();
            self.send(blocks).await?;
        }
        reader.finish().map_err(wrong)?;
        early_root.take_if(|root| Some(root.cid) == last);
        if roots.is_empty() {
            return Err(ClusterError::Body("empty car, no roots".into()));
        }
        self.count_roots(roots.len())?;
        if let Some(coverage) = coverage {
            roots.iter().try_for_each(|root| coverage.want(Cid(*root)))?;
            coverage.check()?;
        }
        self.absent_roots.extend(roots.iter().filter(|root| !sizes.contains_key(root)).copied().map(Cid));
        for root in &roots {
            self.report_cid(name, Cid(*root), bytes, sizes.get(root).copied().unwrap_or(0)).await?;
        }
        Ok(roots.into_iter().map(Cid).collect())
    }
}

/// The size in bytes of a root that is a file. As in the reference: 0 for everything else.
fn file_size(root: &dag::Block) -> u64 {
    let node = (root.cid.codec() == dag::DAG_PB).then(|| Node::decode(&root.data).ok()).flatten();
    node.and_then(|node| UnixFs::decode(&node.data).ok()).and_then(|file| file.file_size).unwrap_or(0)
}
