//! The adder: it turns uploads into blocks and pins.

use super::Blocks;
use crate::errors::ClusterError;
use crate::rpc::{Rpc, RpcError};
use async_trait::async_trait;
use bytes::Bytes;
use cluster_types::{AddParams, Added, Cid, Owner, PeerId, Pin, Timestamp};
use futures::stream::BoxStream;
use std::sync::Arc;

/// One entry that is being added: a file, a directory or a link. The entries of a directory follow one another.
pub struct Part {
    /// Its path, `/`-separated, without a leading slash.
    pub path: String,
    /// What it is, with its content.
    pub kind: PartKind,
    /// Unix mode, when the client sent one.
    pub mode: Option<u32>,
    /// Modification time, when the client sent one.
    pub mtime: Option<Timestamp>,
}

/// What an entry is.
pub enum PartKind {
    /// A file and its bytes. It is complete only if the stream ends without an error.
    File(BoxStream<'static, Result<Bytes, ClusterError>>),
    /// A directory; its entries are separate parts.
    Directory,
    /// A symbolic link to this target.
    Symlink(String),
}

impl std::fmt::Debug for Part {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Part").field("path", &self.path).finish_non_exhaustive()
    }
}

impl std::fmt::Debug for PartKind {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            PartKind::File(_) => "File",
            PartKind::Directory => "Directory",
            PartKind::Symlink(_) => "Symlink",
        })
    }
}

/// A slot for one of the concurrent adds. Dropping it frees the slot.
pub type AddTurn = Box<dyn Send + Sync>;

/// When an add splits a directory into several blocks (a HAMT).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct DirectorySharding {
    /// The size above which it does. `None`: 256 KiB. More than 2 MiB counts as 2 MiB, the size of the largest block.
    pub above_bytes: Option<usize>,
    /// Whether the size is that of the directory's block, and not only that of its names and CIDs.
    pub counts_whole_block: bool,
}

/// Content whose peers are chosen, on its way into the cluster: first [`send`](Self::send) its blocks, then
/// [`pin`](Self::pin) it. Until this is dropped, garbage collection at this peer spares the blocks.
#[async_trait]
pub trait Ingest: Send + Sync {
    /// Stores blocks, whose hashes the caller has checked, at the peers. A peer that fails is left out.
    ///
    /// # Errors
    /// The error among the blocks, or that no peer has stored all of them.
    async fn send(&mut self, blocks: Blocks) -> Result<(), ClusterError>;

    /// Logs requests for a CID verbatim and in order, allocated to the peers that have stored the blocks. A request
    /// that its owner has by then stays as it is. If the blocks were complete, one of these peers then protects them
    /// from garbage collection, until its tracker pins them.
    ///
    /// # Errors
    /// When no blocks were sent, a request is refused, or no peer has protected the blocks.
    async fn pin(&self, cid: Cid, requests: Vec<(Owner, Pin)>, is_complete: bool) -> Result<(), ClusterError>;

    /// Protects further content, all of whose blocks were sent, until garbage collection keeps it for the pin that replaces
    /// it. Call this after [`pin`](Self::pin). By default it does nothing.
    ///
    /// # Errors
    /// When no peer still has all of it.
    async fn keep_replaced(&self, _version: &Pin) -> Result<(), ClusterError> {
        Ok(())
    }

    /// Whether only peers that cannot check a copy have taken the pin. Their daemons keep a rotten block in the place of a good one.
    /// By default that is not so.
    fn is_unchecked(&self) -> bool {
        false
    }
}

/// Adds content: makes a DAG of it, stores the blocks at the peers that it is allocated to, and pins it.
#[async_trait]
pub trait Adder: Send + Sync + 'static {
    /// Waits until one more add can begin. Call it before reading any of the content.
    ///
    /// # Errors
    /// When no slot became free in time: retry later.
    async fn turn(&self) -> Result<AddTurn, ClusterError>;

    /// The stream has an item for each entry that is done, and ends when everything is pinned. A file must be read to
    /// its end before the next part is taken. If the stream is dropped, the add is cancelled, and nothing is pinned.
    fn add(
        self: Arc<Self>,
        turn: AddTurn,
        params: AddParams,
        parts: BoxStream<'static, Result<Part, ClusterError>>,
    ) -> BoxStream<'static, Result<Added, ClusterError>>;

    /// Returns the same items as [`add`](Self::add), but stores and pins nothing.
    fn hash(
        self: Arc<Self>,
        _turn: AddTurn,
        _params: AddParams,
        _parts: BoxStream<'static, Result<Part, ClusterError>>,
    ) -> BoxStream<'static, Result<Added, ClusterError>> {
        let unsupported = ClusterError::Invalid("only-hash is not supported when adding to cluster".into());
        Box::pin(futures::stream::iter([Err(unsupported)]))
    }

    /// Begins to store content that has its blocks already, by the same steps as [`add`](Self::add). The blocks go to the
    /// `holders`. If there are none, peers are allocated by the options of `pin`. Nothing is changed yet.
    ///
    /// # Errors
    /// When no peers can be allocated.
    async fn ingest(&self, _pin: Pin, _holders: Vec<PeerId>) -> Result<Box<dyn Ingest>, ClusterError> {
        Err(ClusterError::Invalid("this adder accepts only uploads, and no blocks".into()))
    }

    /// Checks a block before it is [ingested](Self::ingest), where a denied one would end all. The default allows all.
    ///
    /// # Errors
    /// When a denylist of this peer has it.
    fn check_allowed(&self, _cid: &Cid) -> Result<(), ClusterError> {
        Ok(())
    }

    /// The same adder with another rule for large directories. `None` if it has only one.
    fn with_sharding(&self, _sharding: DirectorySharding) -> Option<Arc<dyn Adder>> {
        None
    }

    /// The same adder, for an upload of about this many bytes. `None` if it shows no progress.
    fn with_size(&self, _bytes: u64) -> Option<Arc<dyn Adder>> {
        None
    }

    /// The same adder, which pins for the caller of this `rpc`, and within the quota. `None` if it knows no users.
    fn with_rpc(&self, _rpc: &Rpc) -> Option<Arc<dyn Adder>> {
        None
    }
}

impl dyn Adder {
    /// The adder for the caller of this `rpc`.
    ///
    /// # Errors
    /// When that is a tenant, and this adder knows no users.
    pub fn for_caller(self: Arc<Self>, rpc: &Rpc) -> Result<Arc<Self>, RpcError> {
        self.with_rpc(rpc)
            .or(rpc.tenant().is_none().then_some(self))
            .ok_or_else(|| ClusterError::NotForTenants("use this adder").into())
    }
}
