//! Reads content: files and directories as a gateway serves them, from any source of blocks.

use crate::PageStream;
use crate::component::BlockLease;
use crate::errors::ConnectorError;
use crate::ipfs_node::IpfsNode;
use async_trait::async_trait;
use bytes::Bytes;
use cluster_types::{Cid, GoDuration, IpfsPath, Multiaddr, PeerId, Timestamp};
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

/// The maximum number of names that lead to each other before a CID is reached. As in Kubo.
const NAMES_MAX: usize = 32;

/// The bytes of content, as a stream. After an error, the rest does not come.
pub type ContentBytes = BoxStream<'static, Result<Bytes, ConnectorError>>;

/// The result of resolving a path.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Resolved {
    /// The CID at the end of the path.
    pub cid: Cid,
    /// The root of the path, and the CID that each of its names led to. The last one is [`cid`](Self::cid).
    pub passed: Vec<Cid>,
}

/// The kind of content that begins with a root block.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ContentKind {
    /// A file with this size in bytes.
    File(u64),
    /// A directory.
    Directory,
    /// A symbolic link to this target.
    Symlink(Bytes),
    /// Data that is not a file or a directory.
    Data,
}

/// What the root block of some content says about it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ContentStat {
    /// Its kind.
    pub kind: ContentKind,
    /// Its Unix permissions, if they were stored.
    pub mode: Option<u32>,
    /// Its modification time, if it was stored.
    pub mtime: Option<Timestamp>,
}

/// What an IPNS name or a DNSLink domain points to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NameTarget {
    /// The path. It can begin with another name.
    pub path: IpfsPath,
    /// How long this answer can be cached.
    pub ttl: Duration,
    /// The signed record of an IPNS name. `None` for a domain.
    pub record: Option<Bytes>,
}

/// A path whose root is a CID.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RootedPath {
    /// The root.
    pub root: Cid,
    /// The names below it, separated by slashes.
    pub names: String,
    /// How long this answer can be cached. `None`: forever, because the path contained no name.
    pub ttl: Option<Duration>,
}

/// Resolves the name at the beginning of a path, if it has one. `lookup` returns the target of a single name.
///
/// # Errors
/// When a lookup fails, or the names form a loop.
pub async fn rooted<F>(path: &IpfsPath, lookup: impl Fn(String) -> F) -> Result<RootedPath, ConnectorError>
where
    F: Future<Output = Result<NameTarget, ConnectorError>>,
{
    let (mut here, mut below, mut ttl) = (path.clone(), Vec::<String>::new(), None::<Duration>);
    for _ in 0..=NAMES_MAX {
        below.splice(..0, here.segments().skip(2).map(str::to_owned));
        if let Some(root) = here.root() {
            return Ok(RootedPath { root, names: below.join("/"), ttl });
        }
        let name = here.segments().nth(1).unwrap_or_default().to_owned();
        let target = lookup(name).await?;
        ttl = Some(ttl.map_or(target.ttl, |ttl| ttl.min(target.ttl)));
        here = target.path;
    }
    Err(ConnectorError::Refused(format!("cannot resolve {path}: it leads through more than {NAMES_MAX} names")))
}

/// Whether an error of [`Content::resolve`] means that the path does not exist, and not that a block is missing.
#[must_use]
pub fn is_missing_link(error: &ConnectorError) -> bool {
    matches!(error, ConnectorError::MissingLink { .. })
}

/// As [`Content::read`], for a reader that has announced the length. The range must be within the declared size of the
/// file: it is an error if the bytes end earlier.
pub fn read_exact(content: Arc<dyn Content>, file: Cid, range: Range<u64>) -> ContentBytes {
    let length = range.end.saturating_sub(range.start);
    let pieces = stream::try_unfold((content.read(file, range), length), move |(mut pieces, left)| async move {
        match pieces.try_next().await? {
            Some(piece) => {
                let left = left.saturating_sub(piece.len() as u64);
                Ok(Some((piece, (pieces, left))))
            }
            None if left == 0 => Ok(None),
            None => Err(ConnectorError::Invalid(format!("the file {file} is shorter than it declares"))),
        }
    });
    pieces.boxed()
}

/// Who serves some content of the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Providers {
    /// The ID of this node, if its gateway does.
    pub gateway: Option<PeerId>,
    /// The IPFS nodes that have pinned it, with their addresses.
    pub nodes: Vec<(PeerId, Vec<Multiaddr>)>,
}

/// An entry of a directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ContentEntry {
    /// Its name.
    pub name: String,
    /// The stored name, if it is not UTF-8. Then `name` has replacement characters.
    pub raw_name: Option<Vec<u8>>,
    /// The CID of its root block.
    pub cid: Cid,
    /// Size of all its blocks in bytes.
    pub size: u64,
}

/// Which part of a DAG a CAR file contains.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CarScope {
    /// The whole DAG.
    All,
    /// The whole DAG, and also the blocks whose data is in their CID, as in Kubo's `dag export`.
    Export,
    /// The bytes of a file (only this range, if one is given), or a directory without the content of its entries.
    Entity(Option<EntityBytes>),
    /// The root block only.
    Block,
}

/// A range of a file whose size is not known yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EntityBytes {
    /// The first byte. A negative number counts from the end.
    pub from: i64,
    /// The last byte. A negative number counts from the end. `None`: the end of the file.
    pub to: Option<i64>,
}

impl EntityBytes {
    /// The range for a file of this size. It is empty if no byte of the file is in it.
    #[must_use]
    pub fn of(self, size: u64) -> Range<u64> {
        let place = |at: i64| match u64::try_from(at) {
            Ok(at) => Some(at),
            Err(_) => size.checked_sub(at.unsigned_abs()),
        };
        let from = place(self.from).unwrap_or(0).min(size);
        let end = match self.to.map(place) {
            None => size,
            Some(None) => 0,
            Some(Some(last)) => last.saturating_add(1).min(size),
        };
        from..end.max(from)
    }
}

/// Whether a CAR file repeats blocks that occur in several places of the DAG.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Duplicates {
    /// A block is sent each time that it occurs.
    Sent,
    /// Each block is sent once.
    LeftOut,
}

/// Reads content. Blocks that are not here are fetched, if there is a source for them.
#[async_trait]
pub trait Content: Send + Sync + 'static {
    /// Follows the names of a path, beginning at its root.
    ///
    /// # Errors
    /// [`ConnectorError::MissingLink`] when a name does not exist, [`ConnectorError::NotFound`] when a block does not.
    async fn resolve(&self, root: &Cid, names: &str) -> Result<Resolved, ConnectorError>;

    /// Returns the kind of this content.
    ///
    /// # Errors
    /// When its root block is not available.
    async fn kind(&self, cid: &Cid) -> Result<ContentKind, ConnectorError>;

    /// Returns one block.
    ///
    /// # Errors
    /// When it is not available.
    async fn block(&self, cid: &Cid) -> Result<Bytes, ConnectorError>;

    /// Whether the block is here.
    ///
    /// # Errors
    /// When this could not be determined.
    async fn has(&self, _cid: &Cid) -> Result<bool, ConnectorError> {
        Err(ConnectorError::Forbidden("this node does not report which blocks it has".into()))
    }

    /// The same content for a reader that waits at most this long for each missing block, and not longer than the
    /// configuration says. If it does not wait at all, no peer is asked for the block.
    fn within(self: Arc<Self>, wait: GoDuration) -> Arc<dyn Content>;

    /// Lists the entries of a directory, in the order in which it contains them.
    fn list(self: Arc<Self>, directory: Cid) -> PageStream<ContentEntry, ConnectorError>;

    /// Reads a range of a file. The part of the range that is after the end of the file is ignored.
    fn read(self: Arc<Self>, file: Cid, range: Range<u64>) -> ContentBytes;

    /// Returns a CAR file. It contains the blocks along the path, and then the DAG at its end, depth first. Blocks
    /// whose data is in their CID are left out, except by [`CarScope::Export`].
    fn car(self: Arc<Self>, _root: Cid, _names: String, _scope: CarScope, _duplicates: Duplicates) -> ContentBytes {
        stream::iter([Err(ConnectorError::Forbidden("this node does not make CAR files".into()))]).boxed()
    }

    /// As [`resolve`](Self::resolve), but the path can end at a value inside a block. Returns that block, and the keys
    /// that lead to the value.
    ///
    /// # Errors
    /// As [`resolve`](Self::resolve).
    async fn locate(&self, root: &Cid, names: &str) -> Result<(Cid, Vec<String>), ConnectorError> {
        Ok((self.resolve(root, names).await?.cid, Vec::new()))
    }

    /// Returns the kind of this content, with its mode and modification time.
    ///
    /// # Errors
    /// When its root block is not available.
    async fn stat(&self, cid: &Cid) -> Result<ContentStat, ConnectorError> {
        Ok(ContentStat { kind: self.kind(cid).await?, mode: None, mtime: None })
    }

    /// As [`stat`](Self::stat). If this is a file whose root block has all its bytes, it can return these too, which saves
    /// reading that block again.
    ///
    /// # Errors
    /// When its root block is not available.
    async fn open(&self, cid: &Cid) -> Result<(ContentStat, Option<Bytes>), ConnectorError> {
        Ok((self.stat(cid).await?, None))
    }

    /// The same content for one reader of all files below this root, so that they can be fetched together. `None` if that
    /// makes no difference.
    fn for_all_of(&self, _root: Cid) -> Option<Arc<dyn Content>> {
        None
    }

    /// Lists the blocks that are here. Their codecs are not known, so all CIDs have the codec `raw`.
    fn stored(self: Arc<Self>) -> PageStream<Cid, ConnectorError> {
        stream::iter([Err(ConnectorError::Forbidden("this node cannot list its blocks".into()))]).boxed()
    }

    /// Protects the blocks that are stored from now on from garbage collection, until the result is dropped.
    fn lease(&self) -> BlockLease {
        Box::new(())
    }

    /// Returns the target of an IPNS name or of a domain with a DNSLink record. [`rooted`] resolves whole paths.
    ///
    /// # Errors
    /// [`ConnectorError::NotFound`] when a domain has no record, [`ConnectorError::Unavailable`] when no valid record
    /// could be fetched.
    async fn lookup(&self, name: String) -> Result<NameTarget, ConnectorError> {
        Err(ConnectorError::Forbidden(format!("cannot resolve /ipns/{name}: this node resolves /ipfs/ paths only")))
    }

    /// Checks a path before its name is looked up. The other methods check CIDs, and paths that begin with one.
    ///
    /// # Errors
    /// [`ConnectorError::Blocked`] when a denylist names it.
    fn check_allowed(&self, _path: &IpfsPath) -> Result<(), ConnectorError> {
        Ok(())
    }

    /// Who in the cluster serves a block. By default nobody is known.
    ///
    /// # Errors
    /// When this could not be determined.
    async fn providers(&self, _cid: &Cid) -> Result<Providers, ConnectorError> {
        Ok(Providers::default())
    }

    /// The other interfaces of the node that has this content, if it has them.
    fn node(self: Arc<Self>) -> Option<Arc<dyn IpfsNode>> {
        None
    }

    /// Verifies the record of an IPNS name, and uses it for lookups at this node until a newer one is found. A node in
    /// the IPFS network also stores it in the DHT.
    ///
    /// # Errors
    /// When the record is invalid, or older than the known one.
    async fn put_record(&self, name: PeerId, _record: Bytes) -> Result<(), ConnectorError> {
        Err(ConnectorError::Forbidden(format!("cannot store the record of {name}: this node does not support IPNS")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn byte_ranges_count_from_either_end_and_are_clamped_to_the_file() {
        let of = |from, to, size| EntityBytes { from, to }.of(size);
        assert_eq!((of(0, None, 10), of(2, Some(4), 10), of(0, Some(0), 10)), (0..10, 2..5, 0..1));
        assert_eq!((of(-3, None, 10), of(-30, None, 10), of(1, Some(-2), 10)), (7..10, 0..10, 1..9));
        assert_eq!((of(-30, Some(-3), 10), of(5, Some(i64::MAX), 10)), (0..8, 5..10));
        assert!(
            [of(10, None, 10), of(0, Some(-11), 10), of(i64::MIN, Some(i64::MIN), 10), of(6, Some(2), 10)]
                .iter()
                .all(Range::is_empty)
        );
    }
}
