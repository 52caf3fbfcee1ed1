//! A fake IPFS daemon behind its connector. Its pins and blocks are in memory, and tests can make it fail.

use crate::scheduler::INJECTED_PANIC;
use async_trait::async_trait;
use bytes::Bytes;
use cluster_component::component::{
    BlockLease, Blocks, Component, Damage, IpfsConnector, Pace, ProgressSink, Verified,
};
use cluster_component::errors::{ConnectorError, StartError};
use cluster_component::ports::{Clock, sleep};
use cluster_component::tasks::TaskScope;
use cluster_component::{PAGE_MAX, PageStream};
use cluster_types::follow::Edition;
use cluster_types::integrity::StoredLinks;
use cluster_types::{
    Cid, IpfsId, IpfsPath, IpfsPin, IpfsPinStatus, Multiaddr, PeerId, Pin, PinProgress, RepoGcKey, RepoStat,
};
use futures::channel::mpsc::{UnboundedSender, unbounded};
use futures::stream::BoxStream;
use futures::{StreamExt, stream};
use parking_lot::{Mutex, MutexGuard};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::sync::watch;

/// What the daemon has, and how it misbehaves.
#[derive(Debug)]
pub struct World {
    /// Its peer ID.
    pub id: PeerId,
    /// The addresses that it reports.
    pub addresses: Vec<Multiaddr>,
    /// Its pins.
    pub pins: BTreeMap<Cid, IpfsPinStatus>,
    /// Its blocks.
    pub blocks: BTreeMap<Cid, Bytes>,
    /// The CIDs whose content is damaged, although `blocks` has their rows. It is no source for other daemons.
    pub damaged: BTreeSet<Cid>,
    /// The damaged CIDs of which the connector knows. The next pin fetches them again.
    pub noticed: BTreeSet<Cid>,
    /// The CIDs that paths resolve to.
    pub paths: BTreeMap<String, Cid>,
    /// The IPNS records that some of them come from.
    pub editions: BTreeMap<String, Vec<Edition>>,
    /// The size of its repository, and the limit.
    pub repo: RepoStat,
    /// Pinning these CIDs fails with this message.
    pub unpinnable: BTreeMap<Cid, String>,
    /// Unpinning these CIDs fails with this error.
    pub stuck: BTreeMap<Cid, ConnectorError>,
    /// Checking these CIDs fails with this error.
    pub uncheckable: BTreeMap<Cid, ConnectorError>,
    /// It has the tracker check new copies, like the connector of a Kubo.
    pub pins_unhashed: bool,
    /// Whether it syncs its blocks. Kubo does not by default.
    pub syncs_blocks: bool,
    /// Whether the connector can flush them to the disk.
    pub can_flush: bool,
    /// A running collection takes all content that has no protection yet.
    pub is_collecting: bool,
    /// Whether a collection has left only the roots of what was added.
    pub has_only_roots: bool,
    /// Every call fails, as if the daemon did not run.
    pub down: bool,
    /// The next call that begins with this, such as `pin `, panics with [`INJECTED_PANIC`].
    pub panics_at: Option<&'static str>,
    /// How many blocks it can store. Further ones fail, as if the disk were full. `None`: no limit.
    pub room_for_blocks: Option<usize>,
    /// The calls that it got, in order, such as `pin <cid>`.
    pub calls: Vec<String>,
}

impl World {
    /// Whether it has the content of a CID, undamaged.
    #[must_use]
    pub fn has_whole(&self, cid: &Cid) -> bool {
        self.blocks.contains_key(cid) && !self.damaged.contains(cid)
    }
}

/// The bytes that a check reads of each copy.
pub const COPY_BYTES: u64 = 1 << 20;

/// Whether another reachable daemon has all the content of a CID.
pub type Source = Arc<dyn Fn(&Cid) -> bool + Send + Sync>;

/// How often a daemon that needs content from others looks for it, and for how long.
const LOOK_EVERY: Duration = Duration::from_secs(1);
const LOOKS_MAX: usize = 60;

/// The connector of the fake daemon.
pub struct FakeConnector {
    world: Mutex<World>,
    /// CIDs whose pinning waits until they are let go.
    held: watch::Sender<BTreeSet<Cid>>,
    up: watch::Sender<bool>,
    leases: Arc<AtomicUsize>,
    /// How long pinning takes, and by which clock; `None`: no time.
    pace: Mutex<Option<(Arc<dyn Clock>, Duration)>>,
    /// Whether `id`, `repo_stat` and `repo_gc` wait.
    halted: watch::Sender<bool>,
    /// Where content comes from; `None`: every CID can be pinned.
    source: Mutex<Option<Source>>,
    /// CIDs whose checks wait until they are let go.
    held_checks: watch::Sender<BTreeSet<Cid>>,
    holds_flushes: watch::Sender<bool>,
    holds_blocks: watch::Sender<bool>,
    /// The reader of the damage.
    reader: Mutex<Option<UnboundedSender<Damage>>>,
}

impl fmt::Debug for FakeConnector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FakeConnector").field("world", &self.world).finish_non_exhaustive()
    }
}

impl Default for FakeConnector {
    fn default() -> Self {
        let world = World {
            id: PeerId::random(),
            addresses: Vec::new(),
            pins: BTreeMap::new(),
            blocks: BTreeMap::new(),
            damaged: BTreeSet::new(),
            noticed: BTreeSet::new(),
            paths: BTreeMap::new(),
            editions: BTreeMap::new(),
            repo: RepoStat { repo_size: 1_000, storage_max: 10_000 },
            unpinnable: BTreeMap::new(),
            stuck: BTreeMap::new(),
            uncheckable: BTreeMap::new(),
            pins_unhashed: false,
            syncs_blocks: true,
            can_flush: false,
            is_collecting: false,
            has_only_roots: false,
            down: false,
            panics_at: None,
            room_for_blocks: None,
            calls: Vec::new(),
        };
        Self {
            world: Mutex::new(world),
            held: watch::Sender::default(),
            up: watch::Sender::new(true),
            leases: Arc::default(),
            pace: Mutex::default(),
            halted: watch::Sender::default(),
            source: Mutex::default(),
            held_checks: watch::Sender::default(),
            holds_flushes: watch::Sender::default(),
            holds_blocks: watch::Sender::default(),
            reader: Mutex::default(),
        }
    }
}

struct Lease(Arc<AtomicUsize>);

impl Drop for Lease {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::SeqCst);
    }
}

impl FakeConnector {
    /// The content of the daemon, to read and to change.
    pub fn world(&self) -> MutexGuard<'_, World> {
        self.world.lock()
    }

    /// Makes every call fail from now on, or none.
    pub fn set_down(&self, down: bool) {
        self.world().down = down;
        self.up.send_replace(!down);
    }

    /// Pinning this does not end until [`let_go`](Self::let_go).
    pub fn hold(&self, cid: Cid) {
        self.held.send_modify(|held| {
            held.insert(cid);
        });
    }

    /// Lets pinning this end.
    pub fn let_go(&self, cid: &Cid) {
        self.held.send_modify(|held| {
            held.remove(cid);
        });
    }

    /// Makes the checks of this CID wait from now on, or lets them end.
    pub fn hold_checks(&self, cid: Cid, is_held: bool) {
        self.held_checks.send_modify(|held| {
            if is_held {
                held.insert(cid)
            } else {
                held.remove(&cid)
            };
        });
    }

    /// Makes flushes wait, as at a disk that hangs, or lets them go.
    pub fn hold_flushes(&self, are_held: bool) {
        self.holds_flushes.send_replace(are_held);
    }

    /// Makes uploads of blocks wait, or lets them go.
    pub fn hold_blocks(&self, are_held: bool) {
        self.holds_blocks.send_replace(are_held);
    }

    /// Damages the content of a CID, if the daemon has it. Only a check finds that out.
    pub fn corrupt(&self, cid: Cid) {
        let mut world = self.world();
        if world.pins.contains_key(&cid) || world.blocks.contains_key(&cid) {
            world.damaged.insert(cid);
        }
    }

    /// Reads the content of a CID as a client does, and returns whether it is undamaged. The connector notices damage.
    pub fn read(&self, cid: Cid) -> bool {
        let is_damaged = self.world().damaged.contains(&cid);
        if is_damaged {
            self.world().noticed.insert(cid);
            self.report(Damage::Pin(cid));
        }
        !is_damaged
    }

    /// Removes all pins and blocks. The daemon keeps its ID, and the connector notices nothing.
    pub fn wipe(&self) {
        let mut world = self.world();
        (world.pins, world.blocks, world.damaged, world.noticed) = Default::default();
    }

    /// Replaces the daemon by an empty one with another ID. The connector notices that.
    pub fn replace(&self) {
        self.wipe();
        self.world().id = PeerId::random();
        self.report(Damage::Unknown);
    }

    /// Lets the connector report damage.
    pub fn report(&self, damage: Damage) {
        // Without a reader, the peer is not running: it compares its pins with the daemon when it starts.
        let _unread = self.reader.lock().as_ref().map(|reader| reader.unbounded_send(damage));
    }

    /// Sets how long pinning takes from now on.
    pub fn set_pace(&self, clock: Arc<dyn Clock>, span: Duration) {
        *self.pace.lock() = Some((clock, span));
    }

    /// Makes `id`, `repo_stat` and `repo_gc` wait from now on, or lets them answer.
    pub fn set_halted(&self, halted: bool) {
        self.halted.send_replace(halted);
    }

    /// From now on, this daemon can pin only content that it has or can fetch. `World::blocks` has a row for each such
    /// CID. Unpinned content is removed at once, as if garbage were collected all the time.
    pub fn set_source(&self, source: Source) {
        *self.source.lock() = Some(source);
    }

    fn source(&self) -> Option<Source> {
        self.source.lock().clone()
    }

    /// Fetches content, unless the daemon has it.
    async fn fetch(&self, cid: &Cid) -> Result<(), ConnectorError> {
        let Some(source) = self.source() else { return Ok(()) };
        for _ in 0..LOOKS_MAX {
            if self.called(format!("fetch {cid}"))?.blocks.contains_key(cid) && !self.world().noticed.contains(cid) {
                return Ok(());
            }
            if source(cid) {
                let mut world = self.called(format!("fetched {cid}"))?;
                // Such as a full daemon, which cannot store the content either.
                if let Some(error) = world.unpinnable.get(cid) {
                    return Err(ConnectorError::Refused(error.clone()));
                }
                world.blocks.insert(*cid, Bytes::new());
                world.damaged.remove(cid);
                world.noticed.remove(cid);
                return Ok(());
            }
            let clock = self.pace.lock().clone().map(|(clock, _)| clock);
            match clock {
                Some(clock) => sleep(&*clock, LOOK_EVERY).await,
                None => tokio::task::yield_now().await,
            }
        }
        Err(ConnectorError::Refused(format!("nobody has {cid}")))
    }

    async fn while_halted(&self) {
        let mut halted = self.halted.subscribe();
        // The sender lives as long as `self`, which is borrowed.
        drop(halted.wait_for(|halted| !halted).await);
    }

    async fn take_its_time(&self) {
        let pace = self.pace.lock().clone();
        if let Some((clock, span)) = pace {
            sleep(&*clock, span).await;
        }
    }

    /// How many block leases are not dropped yet.
    pub fn leases(&self) -> usize {
        self.leases.load(Ordering::SeqCst)
    }

    /// How this CID is pinned, if it is. As [`IpfsConnector::pin_ls_cid`], but not recorded as a call.
    pub fn holds(&self, cid: &Cid) -> Option<IpfsPinStatus> {
        self.world().pins.get(cid).copied()
    }

    /// Records the call. While the daemon is down, returns an error instead.
    fn called(&self, call: String) -> Result<MutexGuard<'_, World>, ConnectorError> {
        let mut world = self.world();
        if world.down {
            return Err(ConnectorError::Unavailable(format!("{call}: connection refused")));
        }
        if world.panics_at.take_if(|start| call.starts_with(*start)).is_some() {
            // Unlike `panic!`, this prints nothing.
            std::panic::resume_unwind(Box::new(INJECTED_PANIC));
        }
        world.calls.push(call);
        Ok(world)
    }
}

#[async_trait]
impl Component for FakeConnector {
    async fn start(self: Arc<Self>, _tasks: &TaskScope) -> Result<(), StartError> {
        Ok(())
    }

    async fn shutdown(&self) {}
}

#[async_trait]
impl IpfsConnector for FakeConnector {
    async fn ready(&self) -> Result<(), ConnectorError> {
        let mut up = self.up.subscribe();
        // The sender lives as long as `self`, which is borrowed.
        let _never_closed = up.wait_for(|up| *up).await;
        Ok(())
    }

    async fn id(&self) -> Result<IpfsId, ConnectorError> {
        self.while_halted().await;
        let world = self.called("id".into())?;
        Ok(IpfsId { id: Some(world.id), addresses: world.addresses.clone() })
    }

    async fn pin(&self, pin: &Pin, progress: Option<ProgressSink>) -> Result<(), ConnectorError> {
        drop(self.called(format!("pin {}", pin.cid))?);
        let has_content = self.world().has_whole(&pin.cid);
        if let Some(progress) = progress.filter(|_| has_content || self.source().is_none_or(|source| source(&pin.cid)))
        {
            progress(PinProgress { blocks: 1, bytes: 1 });
        }
        let mut held = self.held.subscribe();
        // The sender lives as long as `self`, which is borrowed.
        drop(held.wait_for(|held| !held.contains(&pin.cid)).await);
        self.take_its_time().await;
        self.fetch(&pin.cid).await?;
        let mut world = self.called(format!("pinned {}", pin.cid))?;
        if let Some(error) = world.unpinnable.get(&pin.cid) {
            return Err(ConnectorError::Refused(error.clone()));
        }
        let status = if pin.max_depth == 0 { IpfsPinStatus::Direct } else { IpfsPinStatus::Recursive };
        if self.source().is_none() && world.noticed.remove(&pin.cid) {
            world.damaged.remove(&pin.cid);
        }
        world.pins.insert(pin.cid, status);
        Ok(())
    }

    async fn unpin(&self, cid: &Cid) -> Result<(), ConnectorError> {
        let mut world = self.called(format!("unpin {cid}"))?;
        if let Some(error) = world.stuck.get(cid) {
            return Err(error.clone());
        }
        world.pins.remove(cid);
        if self.source().is_some() {
            world.blocks.remove(cid);
        }
        world.damaged.remove(cid);
        world.noticed.remove(cid);
        Ok(())
    }

    async fn pin_ls_cid(&self, pin: &Pin) -> Result<IpfsPinStatus, ConnectorError> {
        let world = self.called(format!("pin_ls {}", pin.cid))?;
        Ok(match world.pins.get(&pin.cid) {
            Some(_) if world.noticed.contains(&pin.cid) => IpfsPinStatus::Unknown,
            held => held.copied().unwrap_or(IpfsPinStatus::Unpinned),
        })
    }

    fn pin_ls(self: Arc<Self>, kinds: &[IpfsPinStatus]) -> PageStream<IpfsPin, ConnectorError> {
        let pages = self.called("pin_ls".into()).map(|world| {
            let wanted = world.pins.iter().filter(|(_, status)| kinds.contains(status));
            let pins: Vec<IpfsPin> = wanted.map(|(cid, status)| IpfsPin { cid: *cid, status: *status }).collect();
            pins.chunks(PAGE_MAX).map(<[IpfsPin]>::to_vec).collect::<Vec<_>>()
        });
        match pages {
            Ok(pages) => stream::iter(pages.into_iter().map(Ok)).boxed(),
            Err(error) => stream::iter([Err(error)]).boxed(),
        }
    }

    async fn resolve(&self, path: &str) -> Result<Cid, ConnectorError> {
        let world = self.called(format!("resolve {path}"))?;
        if let Some(cid) = world.paths.get(path) {
            return Ok(*cid);
        }
        let parsed = IpfsPath::parse_lenient(path).map_err(|e| ConnectorError::Invalid(e.to_string()))?;
        parsed.bare_cid().ok_or_else(|| ConnectorError::Refused(format!("no link named in {path}")))
    }

    async fn resolve_name(&self, path: &str) -> Result<(Cid, Vec<Edition>), ConnectorError> {
        Ok((self.resolve(path).await?, self.world().editions.get(path).cloned().unwrap_or_default()))
    }

    async fn repo_stat(&self) -> Result<RepoStat, ConnectorError> {
        self.while_halted().await;
        Ok(self.called("repo_stat".into())?.repo)
    }

    async fn repo_gc(&self) -> Result<Vec<RepoGcKey>, ConnectorError> {
        self.while_halted().await;
        let mut world = self.called("repo_gc".into())?;
        let world = &mut *world;
        let pins = &world.pins;
        let garbage: Vec<Cid> = world.blocks.keys().filter(|cid| !pins.contains_key(cid)).copied().collect();
        garbage.iter().for_each(|cid| drop(world.blocks.remove(cid)));
        Ok(garbage.into_iter().map(|cid| RepoGcKey { key: Some(cid), error: String::new() }).collect())
    }

    async fn connect_swarms(&self, _addresses: &[Multiaddr]) -> Result<(), ConnectorError> {
        self.called("connect_swarms".into()).map(drop)
    }

    async fn swarm_peers(&self) -> Result<Vec<PeerId>, ConnectorError> {
        self.called("swarm_peers".into()).map(|_| Vec::new())
    }

    async fn block_put(&self, mut blocks: Blocks) -> Result<(), ConnectorError> {
        drop(self.called("block_put".into())?);
        let _the_sender_is_ours = self.holds_blocks.subscribe().wait_for(|is_held| !is_held).await.is_ok();
        while let Some(block) = blocks.next().await {
            let block = block.map_err(|error| ConnectorError::Invalid(error.to_string()))?;
            let mut world = self.called(format!("block {}", block.cid))?;
            if world.room_for_blocks.is_some_and(|room| world.blocks.len() >= room) {
                return Err(ConnectorError::Full("no room is left".into()));
            }
            world.blocks.insert(block.cid, block.data);
            world.damaged.remove(&block.cid);
        }
        Ok(())
    }

    async fn pin_stored(&self, pin: &Pin) -> Result<(), ConnectorError> {
        let mut world = self.world();
        world.calls.push(format!("pin_stored {}", pin.cid));
        if world.has_only_roots {
            return Err(ConnectorError::NotFound("a block is not stored".into()));
        }
        if pin.max_depth != 0 && world.has_whole(&pin.cid) {
            world.pins.insert(pin.cid, IpfsPinStatus::Recursive);
        }
        Ok(())
    }

    async fn stored_links(&self, cid: &Cid, _reads_leaves: bool) -> StoredLinks {
        let Ok(world) = self.called(format!("stored_links {cid}")) else { return StoredLinks::Unknown };
        let links =
            |data| StoredLinks::Stored(dag::links::links_of(cid, data).into_iter().flatten().map(Cid).collect());
        world.blocks.get(cid).map_or(StoredLinks::Absent, links)
    }

    async fn has_block(&self, cid: &Cid) -> Result<bool, ConnectorError> {
        Ok(self.called(format!("has_block {cid}"))?.blocks.contains_key(cid))
    }

    async fn check_stored(&self, pin: &Pin) -> Result<(), ConnectorError> {
        let is_lacking = self.world().has_only_roots && pin.max_depth != 0;
        if is_lacking { Err(ConnectorError::NotFound("a block is not stored".into())) } else { Ok(()) }
    }

    async fn outlives_collection(&self, pin: &Pin) -> Result<bool, ConnectorError> {
        if self.world().is_collecting {
            self.world().blocks.remove(&pin.cid);
        }
        Ok(self.has_block(&pin.cid).await? && self.check_stored(pin).await.is_ok())
    }

    async fn block_get(&self, cid: &Cid) -> Result<Bytes, ConnectorError> {
        let world = self.called(format!("block_get {cid}"))?;
        world.blocks.get(cid).cloned().ok_or_else(|| ConnectorError::NotFound(format!("block {cid} was not found")))
    }

    fn lease(&self) -> BlockLease {
        self.leases.fetch_add(1, Ordering::SeqCst);
        Box::new(Lease(Arc::clone(&self.leases)))
    }

    async fn verify(&self, pin: &Pin, pace: Option<Pace>) -> Result<Option<Verified>, ConnectorError> {
        self.called(format!("verify {}", pin.cid))?.uncheckable.get(&pin.cid).cloned().map_or(Ok(()), Err)?;
        let mut held = self.held_checks.subscribe();
        // The sender lives as long as `self`, which is borrowed.
        drop(held.wait_for(|held| !held.contains(&pin.cid)).await);
        if let Some(pace) = pace {
            pace(COPY_BYTES).await;
        }
        let has_rows = self.source().is_some();
        let mut world = self.called(format!("verified {}", pin.cid))?;
        let is_there = if has_rows { world.blocks.contains_key(&pin.cid) } else { world.pins.contains_key(&pin.cid) };
        if is_there && !world.damaged.contains(&pin.cid) {
            return Ok(Some(Verified { blocks: 1, bytes: COPY_BYTES, damaged: 0 }));
        }
        world.noticed.insert(pin.cid);
        Ok(Some(Verified { damaged: 1, ..Verified::default() }))
    }

    fn pins_unhashed(&self) -> bool {
        self.world().pins_unhashed
    }

    async fn syncs_blocks(&self) -> bool {
        self.world().syncs_blocks
    }

    async fn flush_blocks(&self) -> bool {
        let _the_sender_is_ours = self.holds_flushes.subscribe().wait_for(|is_held| !is_held).await.is_ok();
        self.called("flush".into()).is_ok_and(|world| world.can_flush)
    }

    fn damage(&self) -> BoxStream<'static, Damage> {
        let (tx, rx) = unbounded();
        *self.reader.lock() = Some(tx);
        let noticed: Vec<Damage> = self.world().noticed.iter().copied().map(Damage::Pin).collect();
        stream::iter(noticed).chain(rx).boxed()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cluster_types::PinOptions;
    use futures::FutureExt;

    fn cid() -> Cid {
        "QmZULkCELmmk5XNfCgTnCyFgAVxBRBXyDHGGMVoLFLiXEN".parse().expect("a CID")
    }

    #[tokio::test]
    async fn a_held_pin_completes_when_it_is_released() {
        let daemon = FakeConnector::default();
        let pin = Pin::new(cid(), PinOptions::default());
        daemon.hold(cid());
        let mut work = daemon.pin(&pin, None);

        assert_eq!((&mut work).now_or_never(), None);
        assert_eq!(daemon.holds(&cid()), None);

        daemon.let_go(&cid());
        assert_eq!(work.await, Ok(()));
        assert_eq!(daemon.holds(&cid()), Some(IpfsPinStatus::Recursive));
    }

    #[tokio::test]
    async fn a_daemon_that_is_down_answers_nothing_and_is_not_ready() {
        let daemon = FakeConnector::default();
        daemon.set_down(true);

        assert!(matches!(daemon.id().await, Err(ConnectorError::Unavailable(_))));
        assert_eq!(daemon.ready().now_or_never(), None);

        daemon.set_down(false);
        assert!(daemon.id().await.is_ok());
        assert_eq!(daemon.ready().now_or_never(), Some(Ok(())));
    }

    #[test]
    fn leases_are_counted_until_they_are_dropped() {
        let daemon = FakeConnector::default();
        let lease = daemon.lease();
        assert_eq!(daemon.leases(), 1);
        drop(lease);
        assert_eq!(daemon.leases(), 0);
    }
}
