//! Cuts a file into chunks. A few other threads hash the chunks while more of the file is read.

use cluster_component::errors::ClusterError;
use dag::Block;
use dag::file::{Chunk, FileBuilder, FileRoot, Leaf, Options};
use dag::hash;
use std::collections::VecDeque;
use tokio::task::JoinHandle;

/// The number of bytes for which another thread is worthwhile. Less than that is hashed on the thread that reads.
const WORK_BYTES: usize = 256 << 10;

/// A smaller chunk counts as this many bytes, because its block needs memory too.
const CHUNK_BYTES_MIN: usize = 4 << 10;

/// The maximum number of threads that hash for one add. Each of them holds its chunks in memory.
const THREADS_MAX: usize = 8;

/// The number of threads that hash for one add.
pub(super) fn threads() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from).min(THREADS_MAX)
}

/// A file that is being cut.
pub(super) struct Cutter {
    builder: FileBuilder,
    /// Chunks that were not given to a thread yet.
    chunks: Vec<Chunk>,
    bytes: usize,
    /// Threads that are hashing, in the order of the file.
    working: VecDeque<JoinHandle<Vec<Leaf>>>,
    /// The number of bytes that each thread gets.
    work_bytes: usize,
    working_max: usize,
}

impl Cutter {
    /// `threads` is the result of [`threads`], which the caller computes once for many files.
    pub(super) fn new(options: Options, threads: usize) -> Self {
        Self {
            work_bytes: WORK_BYTES * hash::together(),
            // If each thread gets more bytes, fewer threads are enough, and the memory use stays the same.
            working_max: (threads / hash::together()).max(threads.min(2)),
            builder: FileBuilder::new(options),
            chunks: Vec::new(),
            bytes: 0,
            working: VecDeque::new(),
        }
    }

    /// Takes bytes of the file from `rest`, until there are finished blocks in `made`. If there are none, it needs more
    /// bytes.
    pub(super) async fn push(&mut self, rest: &mut &[u8], made: &mut Vec<Block>) -> Result<(), ClusterError> {
        while made.is_empty()
            && let Some(chunk) = self.builder.cut(rest)
        {
            self.bytes += chunk.len().max(CHUNK_BYTES_MIN);
            self.chunks.push(chunk);
            if self.bytes >= self.work_bytes {
                self.start_hashing();
            }
            while self.working.len() > self.working_max || self.working.front().is_some_and(JoinHandle::is_finished) {
                self.worked(made).await?;
            }
        }
        Ok(())
    }

    fn start_hashing(&mut self) {
        self.bytes = 0;
        let chunks = std::mem::take(&mut self.chunks);
        self.working.push_back(tokio::task::spawn_blocking(move || Chunk::into_leaves(chunks)));
    }

    /// Waits for the oldest thread, and takes its results.
    async fn worked(&mut self, made: &mut Vec<Block>) -> Result<(), ClusterError> {
        if let Some(working) = self.working.pop_front() {
            let leaves = working.await.map_err(|_| ClusterError::Shutdown)?;
            self.add(leaves, made);
        }
        Ok(())
    }

    fn add(&mut self, leaves: Vec<Leaf>, made: &mut Vec<Block>) {
        leaves.into_iter().for_each(|leaf| self.builder.add(leaf, &mut |block| made.push(block)));
    }

    /// Ends the file. The remaining blocks are appended to `made`.
    pub(super) async fn finish(mut self, made: &mut Vec<Block>) -> Result<FileRoot, ClusterError> {
        if self.bytes >= WORK_BYTES {
            self.start_hashing();
        }
        while !self.working.is_empty() {
            self.worked(made).await?;
        }
        let last = Chunk::into_leaves(std::mem::take(&mut self.chunks));
        self.add(last, made);
        Ok(self.builder.finish(&mut |block| made.push(block)))
    }
}
