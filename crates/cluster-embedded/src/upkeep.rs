//! Collects garbage automatically when the node is nearly full. Reads and cancelled pins leave blocks behind, and no
//! unpin removes them.

use crate::connector::Embedded;
use crate::grace::Grace;
use crate::node::Node;
use async_trait::async_trait;
use cluster_component::backoff::Backoff;
use cluster_component::errors::{ClusterError, ConnectorError};
use cluster_component::ports::sleep;
use cluster_component::tasks::TaskScope;
use cluster_component::worker::{Step, Worker};
use cluster_types::RepoStat;
use std::sync::Arc;
use std::time::Duration;

/// How often the node checks whether it is nearly full.
const LOOK_EVERY: Duration = Duration::from_secs(10);

/// The longest wait after a collection that failed, or that freed nothing although blocks are refused. The wait doubles
/// with each of them.
const LOOK_AGAIN_MAX: Duration = Duration::from_secs(60 * 60);

/// A collection must read all blocks that are pinned. If nothing was unpinned since the last one, and no block was
/// refused, the next one starts only when more than this part (one hundredth) of the storage limit was filled in the
/// meantime.
const GROWN_PART: u64 = 100;

/// After a collection, there is none for this many times as long as it took, unless a block was refused. So unpins one
/// after the other do not keep the node busy with collections.
const REST_FACTOR: u32 = 20;

/// How often the node looks for unpinned content whose grace is over.
const GRACE_LOOK_EVERY: Duration = Duration::from_secs(60);

/// The state after the last collection.
struct Left {
    bytes: u64,
    unpins: u64,
    /// How many blocks were refused before it, for lack of space.
    refusals: u64,
    /// How long further refusals do not start another one.
    pause: Duration,
    /// When it ended, and how long it took.
    at: Duration,
    took: Duration,
}

impl Embedded {
    pub(crate) fn start_upkeep(self: &Arc<Self>, tasks: &TaskScope) {
        let clock = &self.node.clock;
        let grace = GraceExpiry { connector: Arc::clone(self), pause: LOOK_EVERY };
        tasks.spawn_worker("ipfs-grace", clock, Backoff::fixed(GRACE_LOOK_EVERY), Box::new(grace));
        if self.node.config.gc_watermark == 0 {
            return;
        }
        let collector = Collector { connector: Arc::clone(self), left: None, has_pinset: false };
        // If a block cannot be read, each collection fails, after it has read many others.
        tasks.spawn_worker("ipfs-gc", clock, Backoff::new(LOOK_EVERY * 2, LOOK_AGAIN_MAX), Box::new(collector));
    }

    /// Ends the graces that are over, also by the settings that other members have.
    pub(crate) async fn end_graces(&self) -> Result<(), ConnectorError> {
        let node = &self.node;
        node.blocking(Node::begin_lost_graces).await?;
        if !node.blocking(|node| node.has_older_grace(Grace::Unpinned, *node.own.unpin_grace.get())).await? {
            return Ok(());
        }
        if let Some(peer) = node.own.wanted.as_ref().and_then(|wanted| wanted.gc_roots.as_ref())
            && !peer.update_settings().await
        {
            return Ok(());
        }
        if node.blocking(|node| node.end_grace(Grace::Unpinned, *node.own.unpin_grace.get())).await? {
            self.count_unpin();
        }
        Ok(())
    }

    async fn collect_if_full(&self, left: Option<&Left>) -> Result<Option<Left>, ConnectorError> {
        // Its capacity does not count while it is away, and it can be back by the time of the collection.
        if self.node.store.lost_disk().is_some() {
            return Ok(None);
        }
        let (unpins, refusals) = (self.unpins(), self.node.store.refusals());
        let now = || self.node.clock.now().mono;
        let RepoStat { repo_size: held, storage_max: most } = self.node.space().await?;
        let is_high = u128::from(held) * 100 > u128::from(most) * u128::from(self.node.config.gc_watermark);
        // An add that fills the node protects its blocks until it fails. Then only the refusal indicates new garbage.
        let refused = |left: &Left| left.refusals != refusals && now() >= left.at + left.pause;
        let changed = |left: &Left| left.unpins != unpins || held > left.bytes + most / GROWN_PART;
        let rested = |left: &Left| now() >= left.at + left.took * REST_FACTOR;
        let is_new = left.is_none_or(|left| refused(left) || changed(left) && rested(left));
        if !is_high || !is_new || self.node.blocking(Node::has_lost_graces).await? {
            return Ok(None);
        }
        tracing::info!(bytes = held, of = most, "the embedded IPFS node is nearly full: collecting garbage");
        let begun = now();
        self.collect().await?;
        let bytes = self.node.store.bytes();
        let pause = match left {
            Some(left) if bytes >= held => LOOK_AGAIN_MAX.min(left.pause * 2),
            _ => LOOK_EVERY,
        };
        Ok(Some(Left { bytes, unpins, refusals, pause, at: now(), took: now().saturating_sub(begun) }))
    }
}

/// Turns unpinned content whose grace is over into garbage.
struct GraceExpiry {
    connector: Arc<Embedded>,
    pause: Duration,
}

#[async_trait]
impl Worker for GraceExpiry {
    async fn wait(&mut self) {
        sleep(&*self.connector.node.clock, std::mem::replace(&mut self.pause, GRACE_LOOK_EVERY)).await;
    }

    async fn step(&mut self) -> Result<Step, ClusterError> {
        self.connector.end_graces().await?;
        Ok(Step::Done)
    }

    fn log(&self, error: &ClusterError) {
        tracing::warn!(%error, "cannot end the grace of unpinned content; retrying");
    }
}

/// Collects garbage when the node is nearly full.
struct Collector {
    connector: Arc<Embedded>,
    left: Option<Left>,
    has_pinset: bool,
}

#[async_trait]
impl Worker for Collector {
    async fn wait(&mut self) {
        sleep(&*self.connector.node.clock, LOOK_EVERY).await;
    }

    async fn step(&mut self) -> Result<Step, ClusterError> {
        self.has_pinset = self.has_pinset || self.connector.node.check_pinset_is_back().await.is_ok();
        if !self.has_pinset {
            return Ok(Step::Skipped);
        }
        if self.connector.node.own.unpin_grace.get().is_zero() {
            // A collection must work on a full disk.
            let _its_worker_reports_it = self.connector.end_graces().await;
        }
        if let Some(left) = self.connector.collect_if_full(self.left.as_ref()).await? {
            self.left = Some(left);
        }
        Ok(Step::Done)
    }

    fn log(&self, error: &ClusterError) {
        tracing::warn!(%error, "the embedded IPFS node is nearly full, and garbage collection failed");
    }
}
