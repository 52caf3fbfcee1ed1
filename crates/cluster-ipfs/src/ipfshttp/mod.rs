//! The connector `ipfshttp`, for a Kubo daemon that runs next to the peer.
//!
//! This file has the component and the small requests. `pins` has everything about pins, except for what is special
//! about those of `shards`. `blocks` stores blocks, and `import` many of them. `verify` checks copies, `repair` repairs
//! them, `gc_roots` protects content during a garbage collection, and `watch` notices restarts of the daemon.

mod blocks;
mod denied;
mod disk;
mod full;
mod gc_roots;
mod hashes;
mod import;
mod links;
mod losses;
mod names;
mod pins;
mod purge;
mod repair;
mod roots;
mod sample;
mod shards;
mod swarm;
mod syncing;
mod turns;
mod verify;
mod watch;

use crate::config::IpfsHttpConfig;
use crate::daemon::{Daemon, NodeAddress};
use async_trait::async_trait;
use bytes::Bytes;
use cluster_component::PageStream;
use cluster_component::burst::Burst;
use cluster_component::component::{
    Blocks, CheckPass, Component, Damage, GcRootsPort, IpfsConnector, Pace, ProgressSink, Verified,
};
use cluster_component::errors::{ConnectorError, StartError};
use cluster_component::metrics::Metrics;
use cluster_component::pins_lost;
use cluster_component::ports::{Clock, in_time, sleep};
use cluster_component::rpc::{Cluster as ClusterRpc, Rpc, Target};
use cluster_component::tasks::TaskScope;
use cluster_types::follow::Edition;
use cluster_types::integrity::{NOT_KNOWN, StoredLinks};
use cluster_types::purge::Purged;
use cluster_types::{
    Cid, IpfsId, IpfsPin, IpfsPinStatus, Multiaddr, Networks, PeerId, Pin, RepoGcKey, RepoStat, peer_id,
};
use futures::StreamExt;
use futures::stream::BoxStream;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;
use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::watch::Sender;
use tokio::sync::{Mutex, RwLock};

/// The characters that are not escaped in a query. As Go's `url.QueryEscape`.
const QUERY: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');

/// How often the daemon is asked, until it has answered for the first time.
const READY_INTERVAL: Duration = Duration::from_secs(1);

/// The request for a garbage collection.
const COLLECT: &str = "repo/gc?stream-errors=true";

/// The number of rows that are kept from the answer to a garbage collection.
const GC_ROWS_MAX: usize = 10_000_000;

fn escape(text: &str) -> String {
    utf8_percent_encode(text, QUERY).to_string()
}

/// What [`IpfsHttp::new`] needs.
#[allow(missing_debug_implementations)] // Its fields are trait objects that need not implement `Debug`.
pub struct Parts {
    /// Calls this peer, to publish metrics and to learn about the daemons of the other members.
    pub rpc: Rpc,
    /// What a garbage collection must keep. `None`: there is no peer, so it keeps only the daemon's pins.
    pub gc_roots: Option<GcRootsPort>,
    /// The clock.
    pub clock: Arc<dyn Clock>,
    /// Counts the requests to the daemon, and its pins.
    pub metrics: Arc<Metrics>,
}

/// The connector `ipfshttp`.
pub struct IpfsHttp {
    config: IpfsHttpConfig,
    daemon: Daemon,
    rpc: Rpc,
    gc_roots: Option<GcRootsPort>,
    folder: Option<PathBuf>,
    clock: Arc<dyn Clock>,
    metrics: Arc<Metrics>,
    ready: Sender<bool>,
    /// How often the daemon was restarted.
    restarts: Sender<u64>,
    damaged: repair::Damaged,
    /// The blocks for whose pins a search has begun. One leaves when it is read again.
    damaged_blocks: repair::Damaged,
    denied: denied::Denied,
    probe: disk::Probe,
    /// Whether the daemon has refused blocks because its disk is [`full`].
    is_full: AtomicBool,
    /// Whether the pass over the [`roots`] has not ended since the start of this peer, or of the daemon.
    are_roots_unknown: Sender<bool>,
    /// How often damaged blocks were found. Kubo has no index of the pins that need a block.
    findings: Sender<u64>,
    /// Held while the daemon scans its repository.
    scanning: Mutex<Option<repair::Obstacle>>,
    /// Held exclusively during a garbage collection, and shared by unpins: what is unpinned after the spared roots were
    /// listed may have become one of them. The value is the time at which the last one ended.
    collecting: RwLock<Option<Duration>>,
    turns: turns::Turns,
    syncing: syncing::Syncing,
    triggers: AtomicU64,
    /// The networks in which the daemon may connect to the origins of a pin.
    origins: Networks,
    /// Limits the log lines about CIDs that were pinned.
    pinned: Burst,
}

impl fmt::Debug for IpfsHttp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("IpfsHttp").field("daemon", &self.config.node_multiaddress).finish_non_exhaustive()
    }
}

#[derive(Deserialize)]
struct IdAnswer {
    #[serde(rename = "ID")]
    id: String,
    #[serde(rename = "Addresses", default)]
    addresses: Option<Vec<String>>,
}

#[derive(Deserialize)]
struct GcAnswer {
    #[serde(rename = "Key", default)]
    key: Option<GcLink>,
    #[serde(rename = "Error", default)]
    error: Option<String>,
}

#[derive(Deserialize)]
struct GcLink {
    #[serde(rename = "/")]
    cid: Cid,
}

#[derive(Deserialize)]
struct SwarmAnswer {
    #[serde(rename = "Peers", default)]
    peers: Option<Vec<SwarmPeer>>,
}

#[derive(Deserialize)]
struct SwarmPeer {
    #[serde(rename = "Peer")]
    peer: String,
}

impl IpfsHttp {
    /// Creates the connector. It does nothing until it is started.
    ///
    /// # Errors
    /// If the address of the daemon, its credentials, or a network of `origin_networks`, is not valid.
    pub fn new(config: IpfsHttpConfig, parts: Parts) -> Result<Self, StartError> {
        let failed = |reason| StartError { component: "ipfshttp", reason };
        let address = NodeAddress::parse(&config.node_multiaddress).map_err(failed)?;
        let origins = Networks::parse(&config.origin_networks).map_err(|error| failed(error.to_string()))?;
        let credentials = config.credentials().map_err(|error| failed(error.message))?;
        let daemon = Daemon::new(address, Arc::clone(&parts.clock)).counted(Arc::clone(&parts.metrics));
        let daemon = daemon.authorized(credentials);
        Ok(Self {
            config,
            daemon,
            rpc: parts.rpc,
            gc_roots: parts.gc_roots,
            folder: None,
            clock: parts.clock,
            metrics: parts.metrics,
            ready: Sender::new(false),
            restarts: Sender::new(0),
            denied: denied::Denied::default(),
            probe: disk::Probe::default(),
            is_full: AtomicBool::new(false),
            are_roots_unknown: Sender::new(false),
            damaged: repair::Damaged::default(),
            damaged_blocks: repair::Damaged::default(),
            findings: Sender::new(0),
            scanning: Mutex::default(),
            collecting: RwLock::default(),
            turns: turns::Turns::default(),
            syncing: syncing::Syncing::default(),
            triggers: AtomicU64::new(0),
            origins,
            pinned: Burst::default(),
        })
    }

    /// Sets the folder of the peer, which can have [a note](pins_lost) that holds up garbage collection, and one of a full disk.
    #[must_use]
    pub fn in_folder(self, folder: PathBuf) -> Self {
        Self { is_full: folder.join(full::NOTE).exists().into(), folder: Some(folder), ..self }
    }

    fn timeout(&self) -> Duration {
        self.config.ipfs_request_timeout.get()
    }

    fn read<T: serde::de::DeserializeOwned>(what: &str, bytes: &[u8]) -> Result<T, ConnectorError> {
        serde_json::from_slice(bytes)
            .map_err(|e| ConnectorError::Unavailable(format!("invalid response from the IPFS daemon to {what}: {e}")))
    }

    /// Returns the ID of the daemon, once it has answered.
    async fn wait_for_daemon(&self) -> String {
        let mut failures = 0_u32;
        loop {
            let error = match self.id().await {
                Ok(IpfsId { id, .. }) => {
                    self.ready.send_replace(true);
                    return id.map(|id| id.to_string()).unwrap_or_default();
                }
                Err(error) => error,
            };
            failures += 1;
            if failures.is_multiple_of(10) {
                tracing::warn!(%error, tries = failures, "the IPFS daemon is not responding");
            }
            sleep(&*self.clock, READY_INTERVAL).await;
        }
    }

    /// Connects the daemon to the daemons of the other members.
    async fn connect_to_members(&self) {
        let mut peers = self.rpc.stream::<ClusterRpc::Peers>(Target::Local, ());
        while let Some(Ok(page)) = peers.next().await {
            let others = page.into_iter().filter(|peer| peer.id != Some(self.rpc.me()) && peer.error.is_empty());
            let addresses: Vec<Multiaddr> = others.flat_map(|peer| peer.ipfs.addresses.unwrap_or_default()).collect();
            if let Err(error) = self.connect_swarms(&addresses).await {
                tracing::debug!(%error, "cannot connect the IPFS daemon to those of the other peers");
            }
        }
    }

    /// Counts an event that changes the free space or the length of the pin queue. After every
    /// `informer_trigger_interval` events, the metrics are published at once.
    fn count_trigger(&self) {
        let Ok(interval) = u64::try_from(self.config.informer_trigger_interval) else { return };
        if interval == 0 || !(self.triggers.fetch_add(1, Ordering::Relaxed) + 1).is_multiple_of(interval) {
            return;
        }
        let rpc = self.rpc.clone();
        // Nobody waits for this task. It ends when the call ends.
        drop(tokio::spawn(async move { rpc.call::<ClusterRpc::SendInformersMetrics>(Target::Local, ()).await }));
    }
}

#[async_trait]
impl Component for IpfsHttp {
    async fn start(self: Arc<Self>, tasks: &TaskScope) -> Result<(), StartError> {
        tasks.spawn_until_stopped("ipfshttp-watch", self.run());
        Ok(())
    }

    async fn shutdown(&self) {}
}

#[async_trait]
impl IpfsConnector for IpfsHttp {
    async fn ready(&self) -> Result<(), ConnectorError> {
        let stopped = |_| ConnectorError::Unavailable("the connector is stopping".into());
        self.ready.subscribe().wait_for(|ready| *ready).await.map(drop).map_err(stopped)
    }

    async fn id(&self) -> Result<IpfsId, ConnectorError> {
        let answer: IdAnswer = Self::read("id", &self.daemon.call("id", self.timeout()).await?)?;
        let id = peer_id::parse(&answer.id).map_err(|e| ConnectorError::Unavailable(e.to_string()))?;
        let address = |text: &String| match text.parse() {
            Ok(address) => Some(address),
            Err(error) => {
                tracing::warn!(address = text, %error, "ignoring an invalid address of the IPFS daemon");
                None
            }
        };
        let addresses = answer.addresses.iter().flatten().filter_map(address).collect();
        Ok(IpfsId { id: Some(id), addresses })
    }

    async fn pin(&self, pin: &Pin, progress: Option<ProgressSink>) -> Result<(), ConnectorError> {
        let pinned = self.fetch_and_pin(pin, progress).await;
        self.note_if_full(&pinned);
        match &pinned {
            Ok(()) => Box::pin(self.probe_with(pin)).await,
            Err(error) => Box::pin(self.clear_way(pin, error)).await?,
        }
        pinned
    }

    async fn unpin(&self, cid: &Cid) -> Result<(), ConnectorError> {
        let _no_collection = self.collecting.read().await;
        self.unpin_cid(cid).await
    }

    async fn pin_ls_cid(&self, pin: &Pin) -> Result<IpfsPinStatus, ConnectorError> {
        let held = self.held_how(&pin.cid, pin.max_depth).await;
        // Nothing protects a damaged copy whose pin is gone too. The pin of a shard is found only through its node.
        let is_lost = matches!(held, Ok(IpfsPinStatus::Unpinned)) && !shards::is_shard(&pin.cid, pin.max_depth);
        if self.damaged.contains(&pin.cid) && !is_lost { Ok(IpfsPinStatus::Unknown) } else { held }
    }

    fn pin_ls(self: Arc<Self>, kinds: &[IpfsPinStatus]) -> PageStream<IpfsPin, ConnectorError> {
        self.list_pins(kinds.to_vec())
    }

    async fn resolve(&self, path: &str) -> Result<Cid, ConnectorError> {
        self.resolve_path(path).await
    }

    async fn resolve_name(&self, path: &str) -> Result<(Cid, Vec<Edition>), ConnectorError> {
        self.resolve_by_records(path).await
    }

    async fn repo_stat(&self) -> Result<RepoStat, ConnectorError> {
        let stat = Self::read("repo/stat", &self.daemon.call("repo/stat?size-only=true", self.timeout()).await?)?;
        Ok(Box::pin(self.limited_by_disk(stat)).await)
    }

    async fn repo_gc(&self) -> Result<Vec<RepoGcKey>, ConnectorError> {
        let collect = async {
            let mut lines = self.daemon.lines(COLLECT, Duration::ZERO).await?;
            let mut rows = Vec::<RepoGcKey>::new();
            loop {
                match lines.next::<GcAnswer>().await {
                    Ok(Some(row)) if rows.len() < GC_ROWS_MAX => {
                        rows.push(RepoGcKey { key: row.key.map(|key| key.cid), error: row.error.unwrap_or_default() });
                    }
                    Ok(Some(_)) => {}
                    Ok(None) => return Ok(rows),
                    // After rows with errors, the daemon reports once more that there were errors.
                    Err(ConnectorError::Daemon(_)) if rows.iter().any(|row| !row.error.is_empty()) => return Ok(rows),
                    Err(error) => return Err(error),
                }
            }
        };
        let collect = async {
            self.check_has_pins().await?;
            if self.gc_roots.is_some() {
                self.check_links_of_pins().await?;
            }
            let mut ended_at = self.collecting.write().await;
            if let Some(gc_roots) = &self.gc_roots {
                self.protect(gc_roots.roots_without(gc_roots.give_up().await?)).await?;
            }
            // After a timeout, nobody knows when it ends.
            *ended_at = Some(Duration::MAX);
            let collected = collect.await;
            if self.gc_roots.is_some() {
                self.stop_protecting().await;
            }
            *ended_at = Some(self.clock.now().mono);
            collected
        };
        let late = || Err(ConnectorError::Unavailable("repo/gc: context deadline exceeded".into()));
        let collected = in_time(&*self.clock, self.config.repogc_timeout.get(), collect).await.unwrap_or_else(late);
        if collected.iter().flatten().any(RepoGcKey::reports_damage) {
            self.report_damaged_blocks();
        }
        self.count_trigger();
        collected
    }

    async fn connect_swarms(&self, addresses: &[Multiaddr]) -> Result<(), ConnectorError> {
        self.connect(addresses).await;
        if let Err(error) = self.peer_with(addresses).await {
            tracing::debug!(%error, "cannot add the daemons of other peers to the peering list of the IPFS daemon");
        }
        Ok(())
    }

    async fn swarm_peers(&self) -> Result<Vec<PeerId>, ConnectorError> {
        let answer: SwarmAnswer = Self::read("swarm/peers", &self.daemon.call("swarm/peers", self.timeout()).await?)?;
        let parse =
            |peer: SwarmPeer| peer_id::parse(&peer.peer).map_err(|e| ConnectorError::Unavailable(e.to_string()));
        answer.peers.unwrap_or_default().into_iter().map(parse).collect()
    }

    async fn block_put(&self, blocks: Blocks) -> Result<(), ConnectorError> {
        let began_at = self.clock.now().mono;
        let stored = async { self.check_add(self.put_blocks(blocks).await?, began_at).await }.await;
        self.note_if_full(&stored);
        self.count_trigger();
        stored
    }

    async fn check_stored(&self, pin: &Pin) -> Result<(), ConnectorError> {
        let verified = verify::walk(pin, None, None, |cid| self.unless_corrupt(cid)).await?;
        if verified.is_none_or(|verified| verified.is_whole()) {
            return Ok(());
        }
        let cause = "it had a damaged one, or has collected garbage";
        Err(ConnectorError::NotFound(format!(
            "the IPFS daemon lacks a block of {}: {cause} (upload it again)",
            pin.cid
        )))
    }

    /// Kubo collects garbage without asking the cluster. A pin holds that off, and succeeds only if every block is
    /// there.
    async fn pin_stored(&self, pin: &Pin) -> Result<(), ConnectorError> {
        self.pin_cid(pin, None).await
    }

    async fn verify(&self, pin: &Pin, pace: Option<Pace>) -> Result<Option<Verified>, ConnectorError> {
        self.verify_pin(pin, pace, None).await
    }

    fn pins_unhashed(&self) -> bool {
        true
    }

    async fn syncs_blocks(&self) -> bool {
        self.is_set_to_sync().await
    }

    async fn flush_blocks(&self) -> bool {
        self.sync_machine().await
    }

    async fn hides_blocks(&self) -> bool {
        self.refuses_only_reads().await
    }

    async fn warnings(&self) -> Result<Vec<String>, ConnectorError> {
        let mut warnings = self.refused_checks().await;
        if warnings.is_empty() {
            let untried = |error| Some(format!("{NOT_KNOWN} whether the IPFS daemon can read its disk: {error}"));
            // First, because it can find that all roots are in doubt.
            warnings.extend(self.disk_warning().await.unwrap_or_else(untried));
            warnings.extend(self.roots_warning().await);
            warnings.extend(self.denial_warning().await);
        }
        warnings.extend(self.check_has_pins().await.err().map(|error| error.to_string()));
        Ok(warnings)
    }

    async fn check_has_pins(&self) -> Result<(), ConnectorError> {
        let Some(folder) = &self.folder else { return Ok(()) };
        pins_lost::check(folder, self.gc_roots.as_ref()).await
    }

    fn check_pass(self: Arc<Self>) -> Option<Arc<dyn CheckPass>> {
        Some(Arc::new(verify::Pass::new(self)))
    }

    fn damage(&self) -> BoxStream<'static, Damage> {
        self.reports()
    }

    async fn purge(&self, blocks: Vec<Cid>) -> Result<Purged, ConnectorError> {
        self.purge_blocks(&blocks).await
    }

    async fn stored_links(&self, cid: &Cid, _reads_leaves: bool) -> StoredLinks {
        match self.links_of_stored(*cid).await {
            Ok(links) => links,
            // The daemon says this also of a block that it has never had.
            Err(error) if error.is_blocked() => StoredLinks::Unproven,
            Err(_) => StoredLinks::Unknown,
        }
    }

    async fn has_block(&self, cid: &Cid) -> Result<bool, ConnectorError> {
        match self.daemon.call(&stat_call(cid), self.timeout()).await {
            Ok(_) => Ok(true),
            Err(ConnectorError::Daemon(refusal)) if refusal.cause.is_absent() => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// A `pin/add` that has waited for a collection stores its root again. So right after one, all blocks are looked up. Later,
    /// the root and its links stand for the rest, which can be terabytes: a direct pin of any CID with that hash keeps only the root.
    async fn outlives_collection(&self, pin: &Pin) -> Result<bool, ConnectorError> {
        const RIGHT_AFTER: Duration = Duration::from_secs(60);
        let ended_at = *self.collecting.read().await;
        if ended_at.is_none_or(|at| self.clock.now().mono.saturating_sub(at) > RIGHT_AFTER) {
            return self.has_top(pin).await;
        }
        match self.check_stored(pin).await {
            Err(ConnectorError::NotFound(_)) => Ok(false),
            checked => checked.map(|()| true),
        }
    }

    async fn block_get_stored(&self, cid: &Cid) -> Result<Bytes, ConnectorError> {
        self.get_block(*cid, "&offline=true").await
    }

    async fn block_get(&self, cid: &Cid) -> Result<Bytes, ConnectorError> {
        self.get_block(*cid, "").await
    }
}

/// The call that looks up a block without the network.
fn stat_call(cid: &Cid) -> String {
    format!("block/stat?arg={cid}&offline=true")
}

#[cfg(test)]
mod tests {
    use super::*;
    use cluster_testkit::ManualClock;
    use cluster_testkit::kubo::{FakeKubo, Scripted};
    use cluster_types::PinOptions;

    const CID: &str = "bafkreigh2akiscaildcqabsyg3dfr6chu3fgpregiymsck7e7aqa4s52zy";

    /// An unpin changes none of the metrics, so it must not be counted.
    #[tokio::test]
    async fn only_events_that_change_metrics_trigger_the_informers() {
        let kubo = FakeKubo::start();
        let config = IpfsHttpConfig {
            node_multiaddress: kubo.multiaddr(),
            informer_trigger_interval: 100,
            ..IpfsHttpConfig::default()
        };
        let clock = Arc::new(ManualClock::default());
        let parts = Parts { rpc: Rpc::new(PeerId::random()), gc_roots: None, clock, metrics: Arc::default() };
        let connector = IpfsHttp::new(config, parts).expect("an address");
        let cid = CID.parse().expect("a CID");
        let counted = || connector.triggers.load(Ordering::Relaxed);

        connector.pin(&Pin::new(cid, PinOptions::default()), None).await.expect("pinned");
        assert_eq!(counted(), 2, "the queue, and the room");
        connector.unpin(&cid).await.expect("unpinned");
        assert_eq!(counted(), 2);
        connector.repo_gc().await.expect("collected");
        assert_eq!(counted(), 3);
    }

    #[tokio::test]
    async fn a_daemon_whose_disk_is_full_has_no_free_space_until_it_stores_a_block_also_after_a_restart() {
        let kubo = FakeKubo::start();
        let folder = tempfile::tempdir().expect("a folder");
        let started = || {
            let config = IpfsHttpConfig { node_multiaddress: kubo.multiaddr(), ..IpfsHttpConfig::default() };
            let clock = Arc::new(ManualClock::default());
            let parts = Parts { rpc: Rpc::new(PeerId::random()), gc_roots: None, clock, metrics: Arc::default() };
            IpfsHttp::new(config, parts).expect("an address").in_folder(folder.path().into())
        };
        let has_room = async || started().repo_stat().await.map(|stat| stat.storage_max > stat.repo_size);
        let put = "POST /api/v0/block/put?allow-big-block=true&cid-codec=raw&mhlen=32&mhtype=sha2-256&pin=false";
        let body = r#"{"Message":"write: no space left on device","Code":0,"Type":"error"}"#.into();
        kubo.world().scripted.insert(put.into(), Scripted { status: 500, headers: Vec::new(), body });
        kubo.world().refuse_pins = Some("write: no space left on device".into());
        assert_eq!(has_room().await, Ok(true));

        started().pin(&Pin::new(CID.parse().expect("a CID"), PinOptions::default()), None).await.expect_err("full");

        assert_eq!([has_room().await, has_room().await, has_room().await], [Ok(false), Ok(true), Ok(true)]);
        assert_eq!(kubo.world().blocks.len(), 1);
    }

    #[tokio::test]
    async fn a_cid_counts_as_one_pin_however_often_it_is_pinned() {
        let (kubo, metrics) = (FakeKubo::start(), Arc::<Metrics>::default());
        let config = IpfsHttpConfig { node_multiaddress: kubo.multiaddr(), ..IpfsHttpConfig::default() };
        let clock = Arc::new(ManualClock::default());
        let parts = Parts { rpc: Rpc::new(PeerId::random()), gc_roots: None, clock, metrics: Arc::clone(&metrics) };
        let connector = IpfsHttp::new(config, parts).expect("an address");
        let pin = Pin::new(CID.parse().expect("a CID"), PinOptions::default());

        for _ in 0..3 {
            connector.pin(&pin, None).await.expect("pinned");
            assert_eq!(metrics.ipfs_pins.get(), 1);
        }
        for _ in 0..2 {
            connector.unpin(&pin.cid).await.expect("unpinned");
            assert_eq!(metrics.ipfs_pins.get(), 0);
        }
    }

    #[tokio::test]
    async fn the_daemons_of_members_are_added_to_the_peering_list_unless_they_are_in_it() {
        const KNOWN: &str = "12D3KooWLQzUv2FHWGVPXTXSZpdHs7oHbXub2G5WC8Tx4NQhyd2d";
        const NEW: &str = "12D3KooWRBy97UB99e3J6hiPesre1MZeuNQvfan4gBziswrRJsNK";
        let kubo = FakeKubo::start();
        let config = IpfsHttpConfig { node_multiaddress: kubo.multiaddr(), ..IpfsHttpConfig::default() };
        let parts = Parts {
            rpc: Rpc::new(PeerId::random()),
            gc_roots: None,
            clock: Arc::new(ManualClock::default()),
            metrics: Arc::default(),
        };
        let connector = IpfsHttp::new(config, parts).expect("an address");
        let own = connector.id().await.expect("an answer").id.expect("an ID").to_string();
        let addresses =
            [(1, KNOWN), (2, NEW), (3, NEW), (4, &own)].map(|(port, id)| format!("/ip4/127.0.0.1/tcp/{port}/p2p/{id}"));
        let add = |addresses: &[String]| {
            let arguments: Vec<String> = addresses.iter().map(|address| format!("arg={}", escape(address))).collect();
            format!("POST /api/v0/swarm/peering/add?{}", arguments.join("&"))
        };
        for call in [
            "POST /api/v0/swarm/peering/ls".to_owned(),
            add(&addresses[..1]),
            add(&addresses[1..3]),
            add(&addresses[3..]),
        ] {
            let body = format!("{{\"Peers\":[{{\"ID\":\"{KNOWN}\"}}]}}").into();
            kubo.world().scripted.insert(call, Scripted { status: 200, headers: Vec::new(), body });
        }

        let parsed = addresses.each_ref().map(|address| address.parse().expect("an address"));
        connector.connect_swarms(&parsed).await.expect("asked");

        let unused = |addresses| kubo.world().scripted.contains_key(&add(addresses));
        assert_eq!([&addresses[..1], &addresses[1..3], &addresses[3..]].map(unused), [true, false, true]);
    }
}
