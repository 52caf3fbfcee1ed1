//! The connector: the IPFS daemon, or the IPFS node in this process.

use super::{CheckPass, Component, Damage, Pace, Verified};
use crate::PageStream;
use crate::content::Content;
use crate::errors::{ClusterError, ConnectorError};
use crate::ports::Block;
use async_trait::async_trait;
use bytes::Bytes;
use cluster_types::explain::Announcement;
use cluster_types::follow::Edition;
use cluster_types::integrity::StoredLinks;
use cluster_types::purge::Purged;
use cluster_types::{Cid, IpfsId, IpfsPin, IpfsPinStatus, Multiaddr, PeerId, Pin, RepoGcKey, RepoStat};
use futures::StreamExt;
use futures::stream::BoxStream;
use std::sync::Arc;

pub use cluster_types::PinProgress;

/// Receives the progress of a pin: blocks and bytes, as far as the daemon reports them.
pub type ProgressSink = Arc<dyn Fn(PinProgress) + Send + Sync>;

/// Until it is dropped, garbage collection spares the blocks that were stored meanwhile.
pub type BlockLease = Box<dyn Send + Sync>;

/// Blocks to be stored. They count as complete only if the stream ends without an error.
pub type Blocks = BoxStream<'static, Result<Block, ClusterError>>;

/// The connection to an IPFS daemon, or the IPFS node in this process.
#[async_trait]
pub trait IpfsConnector: Component {
    /// Returns once the daemon has answered for the first time.
    ///
    /// # Errors
    /// When the connector is being stopped.
    async fn ready(&self) -> Result<(), ConnectorError>;

    /// The peer ID and the addresses of the daemon.
    ///
    /// # Errors
    /// When the daemon cannot be asked.
    async fn id(&self) -> Result<IpfsId, ConnectorError>;

    /// Asks the daemon to pin a CID, fetching the blocks that are missing. Returns at once if it is pinned already as
    /// it should be. *Cancel safety:* if it is dropped, the daemon stops; what it has fetched is garbage.
    ///
    /// # Errors
    /// When the CID is not pinned afterwards.
    async fn pin(&self, pin: &Pin, progress: Option<ProgressSink>) -> Result<(), ConnectorError>;

    /// Asks the daemon to unpin a CID. If it is not pinned, that is not an error.
    ///
    /// # Errors
    /// When the CID may still be pinned.
    async fn unpin(&self, cid: &Cid) -> Result<(), ConnectorError>;

    /// Whether, and how, the daemon has pinned what this pin asks for.
    ///
    /// # Errors
    /// When the daemon cannot be asked.
    async fn pin_ls_cid(&self, pin: &Pin) -> Result<IpfsPinStatus, ConnectorError>;

    /// Everything that the daemon has pinned in these ways (direct, recursive, indirect).
    fn pin_ls(self: Arc<Self>, kinds: &[IpfsPinStatus]) -> PageStream<IpfsPin, ConnectorError>;

    /// The CID that a path such as `/ipfs/<cid>/a/b` or `/ipns/<name>` resolves to.
    ///
    /// # Errors
    /// When the path does not exist or cannot be resolved.
    async fn resolve(&self, path: &str) -> Result<Cid, ConnectorError>;

    /// The same, with the IPNS records on the way. By default these are not known.
    ///
    /// # Errors
    /// As [`resolve`](Self::resolve).
    async fn resolve_name(&self, path: &str) -> Result<(Cid, Vec<Edition>), ConnectorError> {
        Ok((self.resolve(path).await?, Vec::new()))
    }

    /// The size of the daemon's repository, and its limit.
    ///
    /// # Errors
    /// When the daemon cannot be asked.
    async fn repo_stat(&self) -> Result<RepoStat, ConnectorError>;

    /// Collects garbage, and returns what was removed. It keeps what [`GcRoots`](super::GcRoots) lists.
    ///
    /// # Errors
    /// When nothing could be collected at all. Blocks that could not be removed are rows of the answer.
    async fn repo_gc(&self) -> Result<Vec<RepoGcKey>, ConnectorError>;

    /// Collects garbage without the order of an operator, and so spares what the daemon keeps for a while after an unpin.
    ///
    /// # Errors
    /// As [`repo_gc`](Self::repo_gc), which it calls by default.
    async fn make_room(&self) -> Result<(), ConnectorError> {
        self.repo_gc().await.map(drop)
    }

    /// Asks the daemon to connect to these addresses.
    ///
    /// # Errors
    /// When the daemon cannot be asked. Connections that fail are logged.
    async fn connect_swarms(&self, addresses: &[Multiaddr]) -> Result<(), ConnectorError>;

    /// The peers that the daemon is connected to.
    ///
    /// # Errors
    /// When the daemon cannot be asked.
    async fn swarm_peers(&self) -> Result<Vec<PeerId>, ConnectorError>;

    /// Stores blocks. When this returns, all of them are as durable as the daemon promises.
    ///
    /// # Errors
    /// When some of them may be missing.
    async fn block_put(&self, blocks: Blocks) -> Result<(), ConnectorError>;

    /// Checks that the blocks of a pin that an add has just stored are all here and readable. Damaged ones are removed,
    /// so that the next add can store them. The default is for connectors whose [`lease`](Self::lease) ensures that.
    ///
    /// # Errors
    /// When one is missing or damaged, or the daemon cannot be asked.
    async fn check_stored(&self, _pin: &Pin) -> Result<(), ConnectorError> {
        Ok(())
    }

    /// Protects what an add has just stored from garbage collection, until the tracker pins it. The pin is in the
    /// pinset, but may not have arrived here yet. If it is allocated to other peers, [`unpin`](Self::unpin) follows. The
    /// default does nothing.
    ///
    /// # Errors
    /// When blocks may be lost.
    async fn pin_stored(&self, _pin: &Pin) -> Result<(), ConnectorError> {
        Ok(())
    }

    /// A block that the daemon has, or can get from others.
    ///
    /// # Errors
    /// When it can do neither.
    async fn block_get(&self, cid: &Cid) -> Result<Bytes, ConnectorError>;

    /// A block that the daemon has just reported as stored. By default it is fetched if it was removed since.
    ///
    /// # Errors
    /// When it cannot be read.
    async fn block_get_stored(&self, cid: &Cid) -> Result<Bytes, ConnectorError> {
        self.block_get(cid).await
    }

    /// Deletes these blocks from the disk, as far as a garbage collection would. Their links are not followed.
    ///
    /// # Errors
    /// As [`repo_gc`](Self::repo_gc). By default it cannot.
    async fn purge(&self, _blocks: Vec<Cid>) -> Result<Purged, ConnectorError> {
        Err(ConnectorError::Invalid("its IPFS connector cannot purge: run `ipfs-cluster-ctl ipfs gc`".into()))
    }

    /// A stored block that a denylist of this peer has. It is only for the peers that take over from this one, and deny it too.
    /// By default none.
    ///
    /// # Errors
    /// When it cannot be read.
    async fn block_to_hand_over(&self, _cid: &Cid) -> Result<Option<Bytes>, ConnectorError> {
        Ok(None)
    }

    /// The denial of the last stored block that a peer has asked for in vain, unless it is allowed or handed over now. This
    /// must not wait for the disk.
    fn withheld(&self) -> Option<ConnectorError> {
        None
    }

    /// Reads the files of pins, if the connector has a faster way than [`block_get`](Self::block_get). As there, a read
    /// waits for peers that are still receiving a block. By default, downloads read block by block.
    fn pinned_content(&self) -> Option<Arc<dyn Content>> {
        None
    }

    /// Whether the daemon stores this block, pinned or not. Nothing is fetched. The default knows of no blocks.
    ///
    /// # Errors
    /// When the daemon cannot be asked, or cannot read the block now. [`ConnectorError::Refused`] if it stores a damaged one.
    async fn has_block(&self, _cid: &Cid) -> Result<bool, ConnectorError> {
        Ok(false)
    }

    /// Whether the daemon has the content of a pin that had no protection, and keeps it through a collection that is running.
    /// Later ones know the pin. A collection removes all that nothing needs, so by default the root block stands for the rest.
    ///
    /// # Errors
    /// When the daemon cannot be asked.
    async fn outlives_collection(&self, pin: &Pin) -> Result<bool, ConnectorError> {
        self.has_block(&pin.cid).await
    }

    /// The links of a stored block. Nothing is fetched. `reads_leaves`: a block is read although it
    /// is known to have no links. The default knows only which blocks are absent.
    async fn stored_links(&self, cid: &Cid, _reads_leaves: bool) -> StoredLinks {
        if self.has_block(cid).await == Ok(false) { StoredLinks::Absent } else { StoredLinks::Unknown }
    }

    /// Until the lease is dropped, garbage collection spares blocks that are stored from now on. Daemons that collect
    /// garbage only on request need no lease.
    fn lease(&self) -> BlockLease {
        Box::new(())
    }

    /// Reads and hashes every block of a pin that is stored here, down to the depth of the pin. Nothing is fetched.
    /// If the copy is not whole, [`pin_ls_cid`](Self::pin_ls_cid) returns `Unknown` while the daemon has the pin, and the next
    /// [`pin`](Self::pin) fetches what is missing or damaged. The good blocks stay, and are served to other peers.
    ///
    /// `None`: this connector cannot check this copy, which is the default.
    ///
    /// # Errors
    /// When the daemon cannot be asked. That says nothing about the copy.
    async fn verify(&self, _pin: &Pin, _pace: Option<Pace>) -> Result<Option<Verified>, ConnectorError> {
        Ok(None)
    }

    /// Whether [`pin`](Self::pin) takes stored blocks without hashing them. The tracker then checks each new copy. By default
    /// it does not.
    fn pins_unhashed(&self) -> bool {
        false
    }

    /// Whether the blocks of a copy outlive a power failure as soon as it is pinned, which is the default. Only a connector that
    /// [pins unhashed](Self::pins_unhashed) is asked.
    async fn syncs_blocks(&self) -> bool {
        true
    }

    /// Writes the blocks of a daemon that does not sync them to its disk. Returns false if it cannot, which is the default.
    async fn flush_blocks(&self) -> bool {
        false
    }

    /// Whether the daemon works, but refuses all reads of blocks, as [`warnings`](Self::warnings) reports. Its new copies then
    /// count without a check.
    async fn hides_blocks(&self) -> bool {
        false
    }

    /// Begins a check of many copies. By default, each is checked alone.
    fn check_pass(self: Arc<Self>) -> Option<Arc<dyn CheckPass>> {
        None
    }

    /// The damage that the connector notices by itself: at its start, in a read, or in a collection. The stream has one
    /// reader, and includes what was noticed before the call. By default there is none.
    fn damage(&self) -> BoxStream<'static, Damage> {
        futures::stream::pending().boxed()
    }

    /// Checks entries before they are added to the denylist of the cluster. The default is for a connector that does not obey it.
    ///
    /// # Errors
    /// When one of them would deny nothing.
    fn check_denylist(&self, _entries: &cluster_types::denylist::Denylist) -> Result<(), ConnectorError> {
        Err(ConnectorError::Invalid(
            "the IPFS daemon of this peer obeys only its own denylists: run this at a member with an embedded node, if there is one, \
             and add the rule to each Kubo, after any purge".into(),
        ))
    }

    /// Whether the cluster subscribes to a denylist of which this peer has no rules yet. This must not wait for the disk.
    fn lacks_denylist(&self) -> bool {
        false
    }

    /// Checks a CID before it is added to the pinset. This must not wait for the disk. The default allows all.
    ///
    /// # Errors
    /// [`ConnectorError::Blocked`] when a denylist names it.
    fn check_allowed(&self, _cid: &Cid) -> Result<(), ConnectorError> {
        Ok(())
    }

    /// The same for a path that is read block by block.
    ///
    /// # Errors
    /// [`ConnectorError::Blocked`] when a denylist names it.
    async fn check_path(&self, _path: &str) -> Result<(), ConnectorError> {
        Ok(())
    }

    /// When a pinned root was announced in the DHT. By default, that is not known.
    ///
    /// # Errors
    /// When it cannot be read.
    async fn announcement(&self, _root: &Cid) -> Result<Announcement, ConnectorError> {
        Ok(Announcement::default())
    }

    /// Checks that the daemon has no content whose pins were lost. By default it has none.
    ///
    /// # Errors
    /// The text says how to get the pins back.
    async fn check_has_pins(&self) -> Result<(), ConnectorError> {
        Ok(())
    }

    /// Whether the daemon keeps a root that the operator has imported, also after an unpin. By default it does not.
    fn is_imported(&self, _cid: &Cid) -> bool {
        false
    }

    /// All [those roots](Self::is_imported).
    fn imported(&self) -> Vec<IpfsPin> {
        Vec::new()
    }

    /// Ends [that](Self::is_imported). A pin of the root stays.
    ///
    /// # Errors
    /// When it cannot be stored.
    async fn end_import(&self, _cid: &Cid) -> Result<(), ConnectorError> {
        Ok(())
    }

    /// What needs the operator's attention, such as a failed disk, one sentence each. By default nothing. While one begins with
    /// [`NOT_KNOWN`](cluster_types::integrity::NOT_KNOWN), other peers do not rely on the copies of this one.
    ///
    /// # Errors
    /// When it cannot be determined.
    async fn warnings(&self) -> Result<Vec<String>, ConnectorError> {
        Ok(Vec::new())
    }
}
