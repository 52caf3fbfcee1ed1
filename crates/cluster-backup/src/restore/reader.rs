//! Reads the blocks of a pin from the packs, and checks their hashes. Blocks that are next to each other in a pack are
//! read with one request. If a block is damaged, its other copies are tried.

use super::claims::Claim;
use crate::catalog::{Catalog, Placed};
use crate::error::Result;
use crate::job::Job;
use crate::walk::Walk;
use cluster_component::component::Adder;
use cluster_types::{Block, Pin};
use futures::{StreamExt, TryStreamExt, stream};
use std::collections::HashSet;
use std::ops::Range;

/// A window of blocks, which are read together, ends at this size or at this count.
pub(super) const WINDOW_BYTES: u64 = 4 << 20;
const WINDOW_BLOCKS: usize = 512;

/// A request also covers unneeded bytes between two blocks, up to this many.
const GAP_BYTES: u64 = 16 << 10;

const REQUESTS_AT_ONCE: usize = 4;

pub(crate) struct Reader<'a> {
    job: &'a Job,
    catalog: &'a Catalog,
    walk: Walk<'a>,
    claim: Option<&'a Claim<'a>>,
    /// Whether the bytes that it reads count in the totals of the job.
    is_counted: bool,
    adder: Option<&'a dyn Adder>,
    /// Why the adder has refused the first block that was left out.
    denial: Option<String>,
}

/// The blocks of one request.
struct Run {
    pack: u32,
    range: Range<u64>,
    blocks: Vec<Placed>,
}

impl<'a> Reader<'a> {
    pub(crate) fn new(job: &'a Job, catalog: &'a Catalog, pin: &Pin) -> Self {
        Self { job, catalog, walk: Walk::new(catalog, pin), claim: None, is_counted: true, adder: None, denial: None }
    }

    /// Reads the blocks that earlier pins have stored from the peers.
    pub(super) fn with_claim(self, claim: &'a Claim<'a>) -> Self {
        Self { claim: Some(claim), ..self }
    }

    /// Leaves out the blocks that a denylist has.
    pub(super) fn allowed_by(self, adder: &'a dyn Adder) -> Self {
        Self { adder: Some(adder), ..self }
    }

    /// For content that another reader restores.
    pub(super) fn uncounted(self) -> Self {
        Self { is_counted: false, ..self }
    }

    /// The next good blocks: at least one, or `None` at the end.
    pub(crate) async fn next(&mut self) -> Result<Option<Vec<Block>>> {
        loop {
            let window = self.next_window().await?;
            if window.is_empty() {
                return Ok(None);
            }
            let blocks = self.read(window).await?;
            if !blocks.is_empty() {
                return Ok(Some(blocks));
            }
        }
    }

    /// Counts the blocks without reading them.
    pub(super) async fn skip_all(&mut self) -> Result<()> {
        while let Some(block) = self.next_allowed().await? {
            if !self.claim.map_or(Ok(false), |claim| claim.is_shared(&block.entry.cid))? {
                self.job.count(|totals| totals.bytes += u64::from(block.entry.length));
            }
        }
        Ok(())
    }

    /// What was missing, damaged or denied so far.
    pub(crate) fn lack(&self) -> Option<String> {
        [self.damage(), self.denial.clone()]
            .into_iter()
            .flatten()
            .reduce(|damage, denial| format!("{damage}; {denial}"))
    }

    /// The same without what was denied.
    pub(super) fn damage(&self) -> Option<String> {
        self.walk.lack()
    }

    async fn next_allowed(&mut self) -> Result<Option<Placed>> {
        while let Some(block) = self.walk.next_placed().await? {
            match self.adder.map_or(Ok(()), |adder| adder.check_allowed(&block.entry.cid)) {
                Ok(()) => return Ok(Some(block)),
                Err(denied) => drop(self.denial.get_or_insert_with(|| denied.to_string())),
            }
        }
        Ok(None)
    }

    async fn next_window(&mut self) -> Result<Vec<Placed>> {
        let mut window = Vec::new();
        let mut bytes = 0;
        while bytes < WINDOW_BYTES
            && window.len() < WINDOW_BLOCKS
            && let Some(block) = self.next_allowed().await?
        {
            bytes += u64::from(block.entry.length);
            window.push(block);
        }
        Ok(window)
    }

    async fn read(&mut self, mut window: Vec<Placed>) -> Result<Vec<Block>> {
        let job = self.job;
        let catalog = self.catalog;
        let mut blocks = match self.claim {
            Some(claim) => claim.stored(window.iter().map(|block| block.entry.cid)).await?,
            None => Vec::new(),
        };
        let stored: HashSet<_> = blocks.iter().map(|block| block.cid).collect();
        window.retain(|block| !stored.contains(&block.entry.cid));
        let request =
            async |run: Run| catalog.read_range(job, run.pack, run.range.clone()).await.map(|bytes| (run, bytes));
        let mut failed = Vec::new();
        let mut read = Vec::new();
        let mut answers = stream::iter(runs(window)).map(request).buffered(REQUESTS_AT_ONCE);
        while let Some((run, bytes)) = answers.try_next().await? {
            for Placed { entry, pack } in run.blocks {
                match bytes.as_ref().and_then(|bytes| entry.checked_data(bytes, run.range.start)) {
                    Some(data) => read.push(Block::verified(entry.cid, data)),
                    None => {
                        failed.push((entry.cid, pack, if bytes.is_some() { "is damaged" } else { "cannot be read" }))
                    }
                }
            }
        }
        for (cid, pack, problem) in failed {
            job.object_damaged(catalog.path_of(pack), problem).await;
            match catalog.read_other_copy(job, cid, pack).await? {
                Some(data) => read.push(Block::verified(cid, data)),
                None => self.walk.lacks(cid, &format!("{problem} in {}", catalog.path_of(pack))),
            }
        }
        if self.is_counted {
            job.count(|totals| totals.bytes += read.iter().map(|block| block.data.len() as u64).sum::<u64>());
        }
        blocks.extend(read);
        Ok(blocks)
    }
}

fn runs(mut blocks: Vec<Placed>) -> Vec<Run> {
    blocks.sort_by_key(|block| (block.pack, block.entry.offset));
    let mut runs = Vec::<Run>::new();
    for block in blocks {
        let Range { start, end } = block.entry.range();
        match runs.last_mut().filter(|run| run.pack == block.pack && start <= run.range.end + GAP_BYTES) {
            Some(run) => {
                run.range.end = run.range.end.max(end);
                run.blocks.push(block);
            }
            None => runs.push(Run { pack: block.pack, range: block.entry.range_to_request(), blocks: vec![block] }),
        }
    }
    runs
}
