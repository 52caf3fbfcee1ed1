//! Gets the blocks of one request from this peer's IPFS connector, which fetches those that it does not have.

use bytes::Bytes;
use cluster_component::errors::ConnectorError;
use cluster_component::rpc::{IPFSConnector, Rpc, RpcErrorKind, Target};
use cluster_types::Cid;
use parking_lot::Mutex;
use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio_util::task::AbortOnDropHandle;

/// How many blocks of a file are requested before they are needed.
const AHEAD: usize = 8;

/// The same for all downloads of the process together. Beyond it, they read one block at a time.
static AHEAD_OF_ALL: Semaphore = Semaphore::const_new(32);

/// How many links are remembered for reading ahead. An add makes no node with more.
const EXPECTED_MAX: usize = 8_192;

/// How many blocks from long CIDs are remembered. They take about 4 MiB.
const INLINED_MAX: usize = 16_384;

type Fetched = Result<Bytes, ConnectorError>;

pub(super) struct Blocks {
    rpc: Rpc,
    /// How long a block can take.
    wait: Duration,
    /// The root of a file or directory is read several times in a row.
    last: Mutex<Option<(Cid, Bytes)>>,
    /// Blocks in long CIDs, by the substitute that `dag` gives them. An IPFS daemon does not know that CID.
    inlined: Mutex<HashMap<Cid, Bytes>>,
}

impl Blocks {
    pub(super) fn new(rpc: Rpc, wait: Duration) -> Self {
        Self { rpc, wait, last: Mutex::default(), inlined: Mutex::default() }
    }

    /// The same blocks for a reader that waits at most this long.
    pub(super) fn within(&self, wait: Duration) -> Self {
        Self {
            rpc: self.rpc.clone(),
            wait: wait.min(self.wait),
            last: Mutex::default(),
            inlined: self.inlined.lock().clone().into(),
        }
    }

    pub(super) async fn get(&self, cid: Cid) -> Fetched {
        // A DAG of blocks that need no request must not keep the thread.
        tokio::task::consume_budget().await;
        let last = self.last.lock().clone();
        let inlined = self.inlined.lock().get(&cid).cloned();
        let block = match (last, inlined) {
            (Some((last, block)), _) if last == cid => return Ok(block),
            (_, Some(block)) => block,
            _ if dag::is_inline(&cid) => Bytes::copy_from_slice(cid.hash().digest()),
            _ => verified(cid, self.fetch(cid).await?).await?,
        };
        self.remember(cid, &block);
        Ok(block)
    }

    async fn fetch(&self, cid: Cid) -> Fetched {
        let text = |why: &str| format!("cannot read block {cid}: {why}");
        match tokio::time::timeout(self.wait, self.rpc.call::<IPFSConnector::BlockGet>(Target::Local, cid)).await {
            Ok(Ok(block)) => Ok(block),
            Ok(Err(error)) if error.kind == RpcErrorKind::Blocked => Err(ConnectorError::Blocked(error.message)),
            Ok(Err(error)) => Err(ConnectorError::Unavailable(text(&error.message))),
            Err(_) => Err(ConnectorError::Stalled(text(&format!("no peer sent it within {} s", self.wait.as_secs())))),
        }
    }

    fn remember(&self, cid: Cid, block: &Bytes) {
        *self.last.lock() = Some((cid, block.clone()));
        if cid.codec() == dag::DAG_PB {
            let found = dag::pb::inlined_blocks(block);
            let mut inlined = self.inlined.lock();
            if !found.is_empty() && inlined.len() > INLINED_MAX {
                inlined.clear();
            }
            inlined.extend(found.into_iter().map(|block| (Cid(block.cid), block.data)));
        }
    }
}

/// Kubo returns what is on its disk, without a check. Only SHA2-256, BLAKE3 and BLAKE2b-256 are checked here, because
/// `verify` reports an unknown or shortened hash like damage.
async fn verified(cid: Cid, block: Bytes) -> Fetched {
    if !matches!((cid.hash().code(), cid.hash().size()), (0x12 | 0x1e | 0xb220, 32)) {
        return Ok(block);
    }
    let whole = tokio::task::spawn_blocking(move || dag::hash::verify(&cid, &block).then_some(block)).await;
    whole.ok().flatten().ok_or_else(|| {
        ConnectorError::Refused(format!("block {cid} is damaged: use another peer, and run `ipfs-cluster-ctl verify`"))
    })
}

/// Gets blocks for a depth-first reader, and requests those that probably follow. Dropping it ends the requests.
pub(super) struct ReadAhead {
    blocks: Arc<Blocks>,
    expected: VecDeque<Cid>,
    requested: HashMap<Cid, (AbortOnDropHandle<Fetched>, SemaphorePermit<'static>)>,
}

impl ReadAhead {
    pub(super) fn new(blocks: Arc<Blocks>) -> Self {
        Self { blocks, expected: VecDeque::new(), requested: HashMap::new() }
    }

    pub(super) async fn get(&mut self, cid: Cid) -> Fetched {
        // A reader of a range skips links.
        let passed = self.expected.iter().position(|next| *next == cid).map_or(0, |at| at + 1);
        self.expected.drain(..passed);
        let request = self.requested.remove(&cid);
        self.request_next();
        let block = match request {
            Some((task, _room)) => task.await.map_err(|error| ConnectorError::Unavailable(error.to_string()))??,
            None => self.blocks.get(cid).await?,
        };
        // The reader reports invalid blocks.
        for link in dag::links::links_of(&cid, &block).unwrap_or_default().into_iter().take(EXPECTED_MAX).rev() {
            self.expected.push_front(Cid(link));
        }
        self.expected.truncate(EXPECTED_MAX);
        Ok(block)
    }

    fn request_next(&mut self) {
        let mut earlier = std::mem::take(&mut self.requested);
        for &cid in self.expected.iter().take(AHEAD) {
            let start = || {
                let room = AHEAD_OF_ALL.try_acquire().ok()?;
                let blocks = Arc::clone(&self.blocks);
                Some((AbortOnDropHandle::new(tokio::spawn(async move { blocks.get(cid).await })), room))
            };
            let request = self.requested.remove(&cid).or_else(|| earlier.remove(&cid)).or_else(start);
            self.requested.extend(request.map(|request| (cid, request)));
        }
    }
}
