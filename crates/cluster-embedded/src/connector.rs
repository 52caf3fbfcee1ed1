//! The component `embedded`: the IPFS connector that uses the node in this process.

use crate::config::EmbeddedConfig;
use crate::delivered::Delivered;
use crate::deny::{Denylists, shared};
use crate::disks::{Accept, open_blocks};
use crate::grace::Grace;
use crate::identity;
use crate::imports::Imports;
use crate::listing;
use crate::names::{Keystore, Names};
use crate::node::{Node, Own};
use crate::pins::{Pins, depth_of};
use crate::roots::Scope;
use crate::sources::Sources;
use crate::store::{BlockError, Collected};
use crate::swarm::{Host, forget_round};
use crate::transfer::Traffic;
use crate::verify::Pass;
use crate::writing::Writing;
use async_trait::async_trait;
use bytes::Bytes;
use cluster_component::PageStream;
use cluster_component::component::{
    BlockLease, Blocks, CheckPass, Component, Damage, GcRootsPort, IpfsConnector, Pace, ProgressSink, StateRead,
    Verified,
};
use cluster_component::config::Settings;
use cluster_component::content::{Content, rooted};
use cluster_component::errors::{ConnectorError, StartError};
use cluster_component::ipfs_node::NameSearch;
use cluster_component::metrics::Metrics;
use cluster_component::ports::{BlockExchange, Clock, LocalBlocks};
use cluster_component::rpc::Rpc;
use cluster_component::tasks::{Spawn, TaskScope};
use cluster_types::explain::Announcement;
use cluster_types::follow::Edition;
use cluster_types::integrity::{NOT_KNOWN, StoredLinks};
use cluster_types::purge::Purged;
use cluster_types::store::Datastore;
use cluster_types::{Cid, IpfsId, IpfsPath, IpfsPin, IpfsPinStatus, Multiaddr, PeerId, Pin, RepoGcKey, RepoStat};
use futures::stream::BoxStream;
use futures::{StreamExt, stream};
use parking_lot::Mutex;
use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::Semaphore;

/// The most origins of a pin that are connected to. As the connector `ipfshttp`.
const ORIGINS_MAX: usize = 10;

/// How many peers are dialed at a time.
const CONNECTS_AT_ONCE: usize = 8;

/// The most rows that a garbage collection returns.
const GC_ROWS_MAX: usize = 10_000_000;

/// What the connector needs.
#[allow(missing_debug_implementations)] // Its parts are traits without `Debug`.
pub struct Parts {
    /// The folder of the node.
    pub folder: PathBuf,
    /// The folders of the denylists. The last one is the peer's own, and wins.
    pub denylists: Vec<PathBuf>,
    /// The index of blocks, and the pins.
    pub store: Arc<dyn Datastore>,
    /// The clock.
    pub clock: Arc<dyn Clock>,
    /// Runs the work that waits for the disk.
    pub spawn: Arc<dyn Spawn>,
    /// The source of missing blocks in the cluster.
    pub exchange: Option<Arc<dyn BlockExchange>>,
    /// What this peer should pin. It is not collected as garbage, even before it is pinned.
    pub wanted: Option<Wanted>,
    /// Counts the pins.
    pub metrics: Arc<Metrics>,
    /// The settings of the cluster.
    pub settings: Settings,
}

impl Parts {
    /// The parts of a node that belongs to no cluster.
    pub fn alone(folder: PathBuf, store: Arc<dyn Datastore>, clock: Arc<dyn Clock>, spawn: Arc<dyn Spawn>) -> Self {
        Self {
            folder,
            denylists: Vec::new(),
            store,
            clock,
            spawn,
            exchange: None,
            wanted: None,
            metrics: Arc::default(),
            settings: Settings::default(),
        }
    }
}

/// The pinset, and the peer that the node belongs to.
#[allow(missing_debug_implementations)] // As above.
pub struct Wanted {
    /// The pinset.
    pub pinset: Arc<dyn StateRead>,
    /// Knows the ID of the peer, and its members.
    pub rpc: Rpc,
    /// What else a garbage collection must keep. `None`: nothing.
    pub gc_roots: Option<GcRootsPort>,
    /// Whether the peer can leave the pins for every peer to others. Then `gc_roots` says which of them stay.
    pub is_limited: bool,
}

/// The connector: the node as a component of the peer.
pub struct Embedded {
    pub(crate) node: Arc<Node>,
    id: PeerId,
    delivered: Delivered,
    /// The number of pins that were removed since the start.
    unpins: AtomicU64,
    metrics: Arc<Metrics>,
}

impl fmt::Debug for Embedded {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Embedded").field("folder", &self.node.own.folder).finish_non_exhaustive()
    }
}

impl Embedded {
    /// Opens the node's folder, and creates it if it does not exist. Repairs what a crash has left behind.
    ///
    /// # Errors
    /// When the folder or the datastore cannot be used, or they do not belong together.
    pub fn open(config: EmbeddedConfig, parts: Parts) -> Result<Self, StartError> {
        let failed = |reason: String| StartError { component: "embedded", reason };
        let shared = shared::Shared::new(&parts.settings, &parts.folder);
        let denied = Arc::new(Denylists::open(parts.denylists).map_err(failed)?.with(shared));
        let store = open_blocks(&config, &parts.folder, &parts.store, Accept::Own).map_err(failed)?;
        crate::files::saved::reconcile(&parts.folder, &*parts.store).map_err(|e| failed(e.to_string()))?;
        let key = identity::load_or_make(&parts.folder.join("key")).map_err(|e| failed(e.to_string()))?;
        let (store, id) = (Arc::new(store), key.public().to_peer_id());
        let swarm = config.swarm.clone();
        let (keys, datastore) = (Keystore::new(parts.folder.join("keys"), key.clone()), Arc::clone(&parts.store));
        let policy = parts.settings.follow(&config);
        let traffic = Traffic::new(policy.map(|config| crate::swarm::rate(&config.copy_max)), Arc::clone(&parts.clock));
        let statuses = Semaphore::new(crate::providers::STATUSES_AT_ONCE);
        let imports = Imports::open(&parts.folder).map_err(|e| failed(e.to_string()))?;
        parts.wanted.iter().for_each(|wanted| imports.settle_unrequested(&*wanted.pinset));
        let own = Arc::new(Own {
            folder: parts.folder,
            keys,
            datastore,
            wanted: parts.wanted,
            editing: Arc::default(),
            files_damage: Mutex::default(),
            imports,
            removing: Arc::default(),
            looking: Arc::default(),
            reports: Default::default(),
            traffic,
            unpin_grace: policy.map(|config| config.unpin_grace.get()),
            denied,
            statuses,
            emptying_failure: Mutex::default(),
        });
        let (mut pins, clock) = (Pins::new(Arc::clone(&parts.store)), parts.clock);
        if swarm.announces() {
            pins = pins.announced();
        } else if let Err(error) = forget_round(&*parts.store) {
            // Reads must work on a full disk.
            tracing::warn!(%error, "cannot note that the embedded IPFS node has stopped announcing its roots");
        }
        let rows = (parts.store, pins.clone());
        let blocks = (Arc::clone(&store), Arc::clone(&own.denied));
        let host = || Arc::new(Host::new(key, swarm.clone(), blocks, rows, Arc::clone(&clock)));
        let outside = swarm.enabled.then(host);
        let (sources, names) = (Sources::new(parts.exchange, outside), Arc::new(Names::new(config.name_servers())));
        let node = Node {
            config,
            store,
            pins,
            sources,
            clock,
            spawn: parts.spawn,
            names,
            own,
            gives_up: false,
            archive: None,
        };
        Ok(Self {
            node: Arc::new(node),
            id,
            delivered: Delivered::default(),
            unpins: AtomicU64::new(0),
            metrics: parts.metrics,
        })
    }

    /// Its stored blocks, to serve them to other peers.
    #[must_use]
    pub fn blocks(&self) -> Arc<dyn LocalBlocks> {
        Arc::new(OwnBlocks(Arc::clone(&self.node)))
    }

    pub(crate) fn unpins(&self) -> u64 {
        self.unpins.load(Ordering::Relaxed)
    }

    /// Counts the end of a grace as an unpin, since it makes garbage.
    pub(crate) fn count_unpin(&self) {
        self.unpins.fetch_add(1, Ordering::Relaxed);
    }

    /// Its content, as the configuration lets the gateway read it.
    #[must_use]
    pub fn gateway_content(&self) -> Arc<dyn Content> {
        let config = &self.node.config;
        let node = if config.gateway_cluster_only { self.node.of_cluster() } else { self.node.for_clients() };
        Arc::new(crate::content::EmbeddedContent::new(Arc::new(node.within(config.gateway_timeout))))
    }

    /// Its content, for clients.
    #[must_use]
    pub fn content(&self) -> Arc<dyn Content> {
        Arc::new(crate::content::EmbeddedContent::new(Arc::new(self.node.for_clients())))
    }
}

impl Embedded {
    /// Makes the further disks miss their deadline until the result is dropped. A simulation cannot wait for that, because
    /// the deadline is in real time.
    #[doc(hidden)]
    #[must_use]
    pub fn hang_disks(&self) -> Box<dyn Send> {
        Box::new(self.node.store.hang_disks())
    }

    /// Collects garbage, except for what is in its grace. It waits for a collection that is running, which keeps what
    /// became garbage after it began.
    pub(crate) async fn collect(&self) -> Result<Vec<RepoGcKey>, ConnectorError> {
        let collected = self.node.removing(Scope::Garbage, |node, roots| {
            let collected = node.store.collect(roots);
            if node.store.take_recovered() {
                node.own.reports.add_all();
            }
            if let Ok(Collected { damaged: roots, .. }) | Err(BlockError::Incomplete(roots, _)) = &collected
                && node.note_damaged(roots.iter().copied().map(Cid))?
            {
                // Other pins can have the same blocks.
                node.store.suspect_all()?;
            }
            collected
        });
        let collected = collected.await?;
        tracing::info!(blocks = collected.removed.len(), bytes = collected.freed_bytes, "garbage collection finished");
        let removed = collected.removed.into_iter().map(|cid| RepoGcKey { key: Some(Cid(cid)), error: String::new() });
        let failed = collected.failures.into_iter().map(|error| RepoGcKey { key: None, error });
        Ok(removed.take(GC_ROWS_MAX).chain(failed).collect())
    }

    /// Connects to the origins that a client has named. The errors are added to `refused`.
    async fn connect_to_origins(&self, origins: &[Multiaddr], refused: &Mutex<Vec<String>>) {
        let Some(host) = &self.node.sources.outside else { return };
        let connect = |origin: Multiaddr| async move {
            if let Err(error) = host.connect_to_origin(&origin).await {
                tracing::debug!(%origin, %error, "cannot connect to an origin");
                refused.lock().push(error.to_string());
            }
        };
        stream::iter(origins.to_vec()).for_each_concurrent(CONNECTS_AT_ONCE, connect).await;
    }
}

/// Serves stored blocks to other peers. Missing blocks are not fetched for them.
struct OwnBlocks(Arc<Node>);

impl LocalBlocks for OwnBlocks {
    fn get(&self, cid: &Cid) -> Option<Bytes> {
        let stored = self.0.store.get(cid).ok().flatten()?;
        self.0.own.denied.allows_for_peer(cid).then_some(stored)
    }

    fn transfers(&self) -> Option<cluster_component::ports::Serve> {
        let node = Arc::clone(&self.0);
        Some(Arc::new(move |peer, stream| Box::pin(Arc::clone(&node).serve_transfer(peer, stream))))
    }
}

#[async_trait]
impl Component for Embedded {
    async fn start(self: Arc<Self>, tasks: &TaskScope) -> Result<(), StartError> {
        self.start_upkeep(tasks);
        tasks.spawn_until_stopped("ipfs damage", Arc::clone(&self.node).watch_for_damage());
        tasks.spawn_until_stopped("ipfs imports", Arc::clone(&self.node).compare_imports());
        if !self.node.config.disks.is_empty() {
            tasks.spawn_until_stopped("ipfs lost disks", Arc::clone(&self.node).watch_disks());
        }
        if self.node.config.empties_disks() {
            tasks.spawn_until_stopped("ipfs disks", Arc::clone(&self.node).empty_disks());
        }
        self.node.start_subscriptions(tasks);
        for size in crate::deny::Size::ALL {
            tasks.spawn_until_stopped("ipfs denylists", Arc::clone(&self.node).watch_denylists(size));
        }
        let this = Arc::clone(&self);
        tasks.spawn_until_stopped("ipfs uploads", async move { this.delivered.watch(&*this.node.clock).await });
        match &self.node.sources.outside {
            Some(host) => {
                tasks.spawn_until_stopped("ipfs names", Arc::clone(&self.node).keep_publishing(Arc::clone(host)));
                host.start(tasks).await
            }
            None => Ok(()),
        }
    }

    async fn shutdown(&self) {
        if let Err(error) = self.node.blocking(|node| node.store.close()).await {
            tracing::warn!(%error, "the embedded IPFS node did not close cleanly; the next start will take longer");
        }
    }
}

#[async_trait]
impl IpfsConnector for Embedded {
    async fn ready(&self) -> Result<(), ConnectorError> {
        Ok(())
    }

    async fn id(&self) -> Result<IpfsId, ConnectorError> {
        let addresses = self.node.sources.outside.as_ref().map(|host| host.addresses()).unwrap_or_default();
        Ok(IpfsId { id: Some(self.id), addresses })
    }

    async fn pin(&self, pin: &Pin, progress: Option<ProgressSink>) -> Result<(), ConnectorError> {
        // An import can be years old, so its row does not show that the blocks are good.
        let is_imported = self.node.own.imports.contains(&pin.cid);
        if !is_imported && self.pin_ls_cid(pin).await?.satisfies(pin.max_depth) {
            self.delivered.release(&pin.cid);
            return Ok(());
        }
        let is_new = self.node.pins.get(&pin.cid).map_err(BlockError::from)?.is_none();
        let origins = pin.options.origins.as_deref().unwrap_or_default();
        let origins = &origins[..origins.len().min(ORIGINS_MAX)];
        // Connections to the origins are tried only while the pin is in progress. Other peers may have the blocks too.
        let refused = Mutex::new(Vec::new());
        let connect = async {
            self.connect_to_origins(origins, &refused).await;
            std::future::pending().await
        };
        // The pin is polled first, because its result is what counts.
        let pinned = tokio::select! {
            biased;
            pinned = self.node.hold(pin, progress) => pinned,
            never = connect => never,
        };
        if pinned.is_ok() {
            self.metrics.ipfs_pins.add(i64::from(is_new));
            self.delivered.release(&pin.cid);
        }
        if is_imported {
            let (cid, is_pinned) = (pin.cid, pinned.is_ok());
            let _it_stays_imported = self.node.blocking(move |node| node.note_pin_of_import(cid, is_pinned)).await;
        }
        let refused = refused.into_inner();
        match pinned {
            Err(ConnectorError::Stalled(text)) if !refused.is_empty() => {
                Err(ConnectorError::Stalled(format!("{text}; {}", refused.join("; "))))
            }
            pinned => pinned,
        }
    }

    async fn unpin(&self, cid: &Cid) -> Result<(), ConnectorError> {
        if self.node.config.unpin_disable {
            let text = "ipfs unpinning is disallowed by configuration on this peer";
            return Err(ConnectorError::Forbidden(text.into()));
        }
        let cid = *cid;
        let no_collection = Arc::clone(&self.node.own.removing).read_owned().await;
        let remove = move |node: &Node| {
            let _held = no_collection;
            node.begin_grace(&cid)?;
            node.release_upload(&cid)?;
            Ok::<_, BlockError>(node.pins.remove(&cid)?)
        };
        let was_pinned = self.node.blocking(remove).await?;
        // A pin ends the lease of its upload. So one that is left is of a later upload, and this unpin is not meant for it.
        if !was_pinned {
            self.delivered.release(&cid);
        }
        self.metrics.ipfs_pins.add(-i64::from(was_pinned));
        self.unpins.fetch_add(1, Ordering::Relaxed);
        Ok(())
    }

    async fn pin_ls_cid(&self, pin: &Pin) -> Result<IpfsPinStatus, ConnectorError> {
        let held = self.node.pins.get(&pin.cid).map_err(BlockError::from)?;
        // As a daemon that is asked for one type of pin: other types do not count.
        let as_wanted = held.filter(|held| held.satisfies(pin.max_depth));
        Ok(match as_wanted {
            // It must be pinned again. But what is left of it may be the only copy, so it does not count as unpinned.
            Some(held) if held.is_damaged => IpfsPinStatus::Unknown,
            Some(held) => held.status,
            None => IpfsPinStatus::Unpinned,
        })
    }

    fn pin_ls(self: Arc<Self>, kinds: &[IpfsPinStatus]) -> PageStream<IpfsPin, ConnectorError> {
        let known = [IpfsPinStatus::Recursive, IpfsPinStatus::Direct, IpfsPinStatus::Indirect];
        let kinds: Vec<IpfsPinStatus> = kinds.iter().filter(|kind| known.contains(kind)).copied().collect();
        if kinds.is_empty() {
            let error = ConnectorError::Invalid("no pinType provided for pin/ls".into());
            return stream::iter([Err(error)]).boxed();
        }
        listing::pages(Arc::clone(&self.node), kinds)
    }

    async fn resolve(&self, path: &str) -> Result<Cid, ConnectorError> {
        Ok(self.resolve_name(path).await?.0)
    }

    async fn resolve_name(&self, path: &str) -> Result<(Cid, Vec<Edition>), ConnectorError> {
        let path = IpfsPath::parse_lenient(path).map_err(|e| ConnectorError::Invalid(e.to_string()))?;
        // A denied CID can still be unpinned.
        if let Some(cid) = path.bare_cid() {
            return Ok((cid, Vec::new()));
        }
        self.node.own.denied.check_path(&path)?;
        let editions = &Mutex::new(Vec::new());
        let lookup = |name: String| async move {
            let target = self.node.lookup_current(name.clone(), NameSearch::default()).await?;
            editions.lock().extend(self.node.edition(&name, &target));
            Ok(target)
        };
        let path = rooted(&path, lookup).await?;
        Ok((self.node.follow(path.root, &path.names).await?.cid, editions.lock().clone()))
    }

    async fn repo_stat(&self) -> Result<RepoStat, ConnectorError> {
        self.node.space().await
    }

    async fn repo_gc(&self) -> Result<Vec<RepoGcKey>, ConnectorError> {
        self.node.check_pinset_is_back().await?;
        self.delivered.settle(&*self.node.clock).await;
        self.node.blocking(|node| node.end_grace(Grace::Unpinned, Duration::ZERO)).await?;
        self.collect().await
    }

    async fn make_room(&self) -> Result<(), ConnectorError> {
        self.delivered.settle(&*self.node.clock).await;
        // A collection must work on a full disk.
        let _its_worker_reports_it = self.end_graces().await;
        if self.node.blocking(Node::has_lost_graces).await? { Ok(()) } else { self.collect().await.map(drop) }
    }

    async fn purge(&self, blocks: Vec<Cid>) -> Result<Purged, ConnectorError> {
        self.delivered.settle(&*self.node.clock).await;
        self.node.removing(Scope::Blocks, move |node, kept| node.purge(&blocks, kept)).await
    }

    async fn connect_swarms(&self, addresses: &[Multiaddr]) -> Result<(), ConnectorError> {
        let Some(host) = &self.node.sources.outside else { return Ok(()) };
        let connect = |address: Multiaddr| async move {
            if let Err(error) = host.connect(&address).await {
                tracing::debug!(%address, %error, "the embedded IPFS node cannot connect to a peer");
            }
        };
        stream::iter(addresses.to_vec()).for_each_concurrent(CONNECTS_AT_ONCE, connect).await;
        Ok(())
    }

    async fn swarm_peers(&self) -> Result<Vec<PeerId>, ConnectorError> {
        Ok(self.node.sources.outside.as_ref().map(|host| host.connected()).unwrap_or_default())
    }

    async fn block_put(&self, blocks: Blocks) -> Result<(), ConnectorError> {
        let lease = self.node.store.lease();
        let Some(written) = Writing::new(Arc::clone(&self.node)).all(blocks).await? else {
            return Err(ConnectorError::Invalid("BlockStream: no blocks to peek in blocks channel".into()));
        };
        let lease = self.node.blocking(move |node| node.store.commit(&lease).map(|()| lease)).await?;
        // Callers in this process have a lease of their own.
        if let Some(blocks) = written.from_peer {
            let lease = self.node.store.narrow(lease, blocks);
            self.delivered.keep(written.last, lease, self.node.clock.now().mono);
        }
        Ok(())
    }

    /// A collection can have removed blocks, because a lease does not outlive a restart, or an unpin of the same CID. The
    /// root alone proves nothing: a direct pin or a shard can have kept it.
    async fn check_stored(&self, pin: &Pin) -> Result<(), ConnectorError> {
        let (root, depth) = (pin.cid, depth_of(pin.max_depth));
        match self.node.blocking(move |node| node.first_missing(root, depth, None)).await? {
            Some(block) => Err(ConnectorError::NotFound(format!("the block {block} is not stored"))),
            None => Ok(()),
        }
    }

    async fn pin_stored(&self, pin: &Pin) -> Result<(), ConnectorError> {
        let root = pin.cid;
        self.node.blocking(move |node| node.keep_upload(&root)).await?;
        self.check_stored(pin).await
    }

    /// A pin that is being fetched protects some blocks from a running collection, so the root alone proves nothing.
    async fn outlives_collection(&self, pin: &Pin) -> Result<bool, ConnectorError> {
        let _no_collection = self.node.own.removing.read().await;
        match self.check_stored(pin).await {
            Err(ConnectorError::NotFound(_)) if self.node.store.lost_disk().is_none() => Ok(false),
            checked => checked.map(|()| true),
        }
    }

    async fn stored_links(&self, cid: &Cid, reads_leaves: bool) -> StoredLinks {
        let cid = **cid;
        let read = move |node: &Node| {
            if !reads_leaves && node.store.look_up(&cid)?.is_some_and(|present| present.leaf) {
                return Ok(StoredLinks::Stored(Vec::new()));
            }
            Ok::<_, BlockError>(match node.store.get(&cid)? {
                Some(data) => {
                    StoredLinks::Stored(dag::links::links_of(&cid, &data).into_iter().flatten().map(Cid).collect())
                }
                None if node.store.knows(&cid)? || node.store.lost_disk().is_some() => StoredLinks::Unknown,
                None => StoredLinks::Absent,
            })
        };
        self.node.blocking(read).await.unwrap_or(StoredLinks::Unknown)
    }

    async fn has_block(&self, cid: &Cid) -> Result<bool, ConnectorError> {
        let cid = **cid;
        let look_up = move |node: &Node| match node.store.has(&cid) {
            Ok(true) => Ok(true),
            has => node.store.lost_disk().map_or(has, |disk| {
                Err(BlockError::Busy(format!("the block {cid} can be on the disk {disk}, which cannot be used")))
            }),
        };
        self.node.blocking(look_up).await
    }

    async fn block_get(&self, cid: &Cid) -> Result<Bytes, ConnectorError> {
        self.node.read_block(*cid).await
    }

    async fn block_get_stored(&self, cid: &Cid) -> Result<Bytes, ConnectorError> {
        let cid = *cid;
        let stored = self.node.blocking(move |node| node.read_stored(&cid)).await?;
        stored.ok_or_else(|| ConnectorError::NotFound(format!("the block {cid} is damaged, or was just collected")))
    }

    async fn block_to_hand_over(&self, cid: &Cid) -> Result<Option<Bytes>, ConnectorError> {
        let cid = *cid;
        if self.node.own.denied.allows(&cid) {
            return Ok(None);
        }
        self.node.own.denied.handed_over(&cid);
        self.node.blocking(move |node| node.store.get(&cid)).await
    }

    fn withheld(&self) -> Option<ConnectorError> {
        self.node.own.denied.withheld().map(crate::deny::Denied::with_rule)
    }

    fn pinned_content(&self) -> Option<Arc<dyn Content>> {
        Some(Arc::new(crate::content::EmbeddedContent::new(Arc::clone(&self.node))))
    }

    fn lease(&self) -> BlockLease {
        Box::new(self.node.store.lease())
    }

    async fn verify(&self, pin: &Pin, pace: Option<Pace>) -> Result<Option<Verified>, ConnectorError> {
        self.node.verify(pin, pace, None).await.map(Some)
    }

    fn check_pass(self: Arc<Self>) -> Option<Arc<dyn CheckPass>> {
        Some(Arc::new(Pass::new(Arc::clone(&self.node))))
    }

    fn damage(&self) -> BoxStream<'static, Damage> {
        Arc::clone(&self.node).damage()
    }

    fn check_denylist(&self, entries: &cluster_types::denylist::Denylist) -> Result<(), ConnectorError> {
        self.node.own.denied.check_entries(entries)
    }

    fn lacks_denylist(&self) -> bool {
        self.node.own.denied.lacks_subscription()
    }

    fn check_allowed(&self, cid: &Cid) -> Result<(), ConnectorError> {
        self.node.own.denied.check(cid).map_err(crate::deny::Denied::with_rule)
    }

    async fn check_path(&self, path: &str) -> Result<(), ConnectorError> {
        let path = IpfsPath::parse_lenient(path).map_err(|e| ConnectorError::Invalid(e.to_string()))?;
        Ok(self.node.own.denied.check_path(&path)?)
    }

    async fn announcement(&self, root: &Cid) -> Result<Announcement, ConnectorError> {
        let Some(host) = &self.node.sources.outside else { return Ok(Announcement::default()) };
        host.announcement(*root).await.map_err(ConnectorError::Unavailable)
    }

    async fn check_has_pins(&self) -> Result<(), ConnectorError> {
        self.node.check_pinset_is_back().await
    }

    fn is_imported(&self, cid: &Cid) -> bool {
        self.node.own.imports.contains(cid)
    }

    fn imported(&self) -> Vec<IpfsPin> {
        self.node.own.imports.all().into_iter().map(|(cid, extent)| IpfsPin { cid, status: extent.status() }).collect()
    }

    async fn end_import(&self, cid: &Cid) -> Result<(), ConnectorError> {
        let cid = *cid;
        let no_collection = Arc::clone(&self.node.own.removing).read_owned().await;
        let end = move |node: &Node| {
            let _held = no_collection;
            node.own.imports.end(&[cid]).and_then(|()| node.own.imports.sync())
        };
        self.node.blocking(end).await
    }

    async fn warnings(&self) -> Result<Vec<String>, ConnectorError> {
        // The looks below can wait for it too.
        if let Some(disk) = self.node.store.slow_disk() {
            return Ok(vec![format!(
                "{NOT_KNOWN} which copies are whole: a call to the disk {disk} hangs (check the disk)"
            )]);
        }
        let looked = self.node.look_for_losses().await;
        let mut warnings = self.node.blocking(|node| Ok::<_, BlockError>(node.disk_warnings())).await?;
        warnings.extend(looked.err().map(|error| format!("{NOT_KNOWN} whether all blocks are there: {error}")));
        if self.node.blocking(|node| node.store.has_untraced_damage()).await? {
            warnings.push(format!(
                "{NOT_KNOWN} yet which copies are whole: it is looking for the pins of blocks that can be damaged"
            ));
        }
        warnings.extend(self.check_has_pins().await.err().map(|error| error.to_string()));
        warnings.extend(self.node.files_warning());
        warnings.extend(self.node.own.imports.warning(self.node.store.damages()));
        warnings.extend(self.node.own.denied.warnings());
        if let Some(host) = &self.node.sources.outside
            && host.announces_late().await.map_err(ConnectorError::Unavailable)?
        {
            let advice = "see its log, and check that it can reach the IPFS network";
            warnings.push(format!("announcing is late, so other IPFS nodes may not find its content: {advice}"));
        }
        Ok(warnings)
    }
}
