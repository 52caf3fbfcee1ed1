//! Counts the sizes of content that users have pinned by its CID. Until the cluster has recorded one, the holders say how
//! much they have fetched.

use super::unfit::Unfit;
use super::{Ledger, Queue};
use crate::census::AskPeer;
use async_trait::async_trait;
use cluster_component::backoff::Backoff;
use cluster_component::component::{Consensus, IpfsConnector, StateRead};
use cluster_component::errors::{ClusterError, ConnectorError, StateError};
use cluster_component::ports::{Clock, in_time, sleep};
use cluster_component::rpc::{Accounts, Rpc, Target};
use cluster_component::tasks::TaskScope;
use cluster_component::tasks::blocking;
use cluster_component::worker::{Step, Worker};
use cluster_core::feed::{keys::UNSIZED, usage};
use cluster_types::account::{HAS_USERS, NO_USERS_FOR, Size};
use cluster_types::copies::Counting;
use cluster_types::store::Datastore;
use cluster_types::{Cid, PeerId, Pin, PinProgress};
use futures::future::join_all;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// The CIDs in one question.
const ASKED_AT_ONCE: usize = 500;

/// The timeout for an answer, which needs only the datastore.
const ANSWER_MAX: Duration = Duration::from_secs(3);

/// The shortest pause between two passes.
const PAUSE_MIN: Duration = Duration::from_millis(200);

/// The pauses while nothing is new, or passes fail.
const PAUSES: Backoff = Backoff::new(PAUSE_MIN, Duration::from_secs(5));

/// What [`Sizes::new`] needs.
#[allow(missing_debug_implementations)] // Its fields are trait objects that need not implement `Debug`.
pub struct Parts {
    /// Asks the holders of content for its size.
    pub rpc: Rpc,
    /// Asks for the status of copies.
    pub statuses: AskPeer,
    /// The pinset.
    pub consensus: Arc<dyn Consensus>,
    /// The IPFS daemon.
    pub connector: Arc<dyn IpfsConnector>,
    /// Keeps the counts.
    pub store: Arc<dyn Datastore>,
    /// The clock.
    pub clock: Arc<dyn Clock>,
}

/// The content of a pin has become complete.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Completion {
    pub(crate) cid: Cid,
    pub(crate) max_depth: i32,
    pub(crate) bytes: Option<u64>,
    /// By the steady clock.
    pub(crate) at: Duration,
    /// When it is looked at next.
    pub(crate) due_at: Duration,
}

/// Knows how large the content of users is, and holds their pins to their quotas.
#[allow(missing_debug_implementations)] // As for its parts.
pub struct Sizes {
    pub(super) ledger: Arc<Ledger>,
    pub(super) state: Arc<dyn StateRead>,
    pub(super) connector: Arc<dyn IpfsConnector>,
    /// The main component records them.
    pub(crate) completions: Queue<Completion>,
    pub(crate) unfit: Unfit,
    consensus: Arc<dyn Consensus>,
    rpc: Rpc,
    statuses: AskPeer,
    pub(super) clock: Arc<dyn Clock>,
    /// Whether the cluster has users, and until when that is not read again.
    has_users: parking_lot::Mutex<(bool, Duration)>,
}

impl Sizes {
    /// Creates the counter. The main component starts it.
    #[must_use]
    pub fn new(Parts { rpc, statuses, consensus, connector, store, clock }: Parts) -> Self {
        let state = consensus.state();
        let ledger = Arc::new(Ledger::new(Arc::clone(&state), store));
        Self {
            ledger,
            state,
            connector,
            completions: Queue::default(),
            unfit: Unfit::default(),
            consensus,
            rpc,
            statuses,
            clock,
            has_users: Default::default(),
        }
    }

    pub(crate) fn ledger(&self) -> Arc<Ledger> {
        Arc::clone(&self.ledger)
    }

    /// `bytes` is 0 if they are not known.
    pub(crate) fn note_complete(&self, pin: &Pin, bytes: u64) {
        let (at, bytes) = (self.clock.now().mono, Some(bytes).filter(|bytes| *bytes > 0));
        self.completions.push(Completion { cid: pin.cid, max_depth: pin.max_depth, bytes, at, due_at: at });
    }

    /// Without users there are no quotas, and no pin must read its requests for them.
    pub(super) fn has_users(&self) -> Result<bool, StateError> {
        let (now, (mut has_users, until)) = (self.clock.now().mono, *self.has_users.lock());
        if !has_users && now >= until {
            has_users = !self.state.records(HAS_USERS)?.is_empty();
            *self.has_users.lock() = (has_users, now + NO_USERS_FOR);
        }
        Ok(has_users)
    }

    pub(crate) fn start(self: &Arc<Self>, tasks: &TaskScope) {
        let worker = Box::new(Measurement { sizes: Arc::clone(self), pauses: PAUSES, last_pass: None });
        tasks.spawn_worker("cluster-usage", &self.clock, PAUSES, worker);
    }

    /// Returns whether no size was missing.
    async fn pass(&self) -> Result<bool, ClusterError> {
        if self.ledger.check_counted().is_err() {
            self.ledger.count_all().await?;
        }
        let mut after = None;
        loop {
            let cids = usage::cids(&*self.ledger.store, UNSIZED, after.as_ref(), ASKED_AT_ONCE)?;
            if cids.is_empty() {
                return Ok(after.is_none());
            }
            blocking(|| self.ledger.count(cids.iter().map(|cid| (*cid, Size::default()))))?;
            let pins: Vec<Pin> = blocking(|| cids.iter().filter_map(|cid| self.state.get(cid).ok()?).collect());
            if self.has_users()? {
                self.ask(&pins, |pin, peer| !pin.is_remote_to(peer)).await?;
            }
            after = cids.last().copied();
        }
    }

    /// Asks the chosen members about each pin, and counts what they know.
    pub(super) async fn ask(&self, pins: &[Pin], is_asked: fn(&Pin, &PeerId) -> bool) -> Result<(), StateError> {
        let asked = self.trusted_others().await.into_iter().map(|peer| async move {
            let cids: Vec<Cid> = pins.iter().filter(|pin| is_asked(pin, &peer)).map(|pin| pin.cid).collect();
            let answer =
                (!cids.is_empty()).then(|| self.rpc.call::<Accounts::Sizes>(Target::Peer(peer), cids.clone()))?;
            Some(cids.into_iter().zip(in_time(&*self.clock, ANSWER_MAX, answer).await?.ok()?))
        });
        let mut sizes = BTreeMap::<Cid, Size>::new();
        for (cid, size) in join_all(asked).await.into_iter().flatten().flatten() {
            sizes.entry(cid).and_modify(|known| *known = size.max(*known)).or_insert(size);
        }
        blocking(|| self.ledger.count(sizes))
    }

    /// Whether another member has all of the content. A Go peer cannot say its size.
    pub(super) async fn is_held_by_other(&self, cid: Cid) -> bool {
        let ask = |peer| in_time(&*self.clock, ANSWER_MAX, (self.statuses)(peer, vec![cid]));
        let answers = join_all(self.trusted_others().await.into_iter().map(ask)).await;
        answers.iter().flatten().flatten().any(|copy| copy.state.counts(Counting::Staying))
    }

    async fn trusted_others(&self) -> Vec<PeerId> {
        let members = self.consensus.peers().await.unwrap_or_default().into_iter();
        members.filter(|peer| *peer != self.rpc.me() && self.consensus.trusts(peer)).collect()
    }

    /// The size of a copy that the daemon has pinned. It is read only if the daemon has reported no bytes.
    pub(crate) async fn measure(&self, pin: &Pin, reported: Option<PinProgress>) -> Result<Size, ConnectorError> {
        if let Some(PinProgress { bytes: bytes @ 1.., .. }) = reported {
            return Ok(Size { is_complete: true, bytes });
        }
        let read = self.connector.verify(pin, None).await?;
        Ok(read.map(|read| Size { is_complete: read.is_whole(), bytes: read.bytes }).unwrap_or_default())
    }
}

/// Repeats the passes while sizes are missing.
struct Measurement {
    sizes: Arc<Sizes>,
    pauses: Backoff,
    /// How long the last pass took, and whether it found all sizes.
    last_pass: Option<(Duration, bool)>,
}

#[async_trait]
impl Worker for Measurement {
    async fn wait(&mut self) {
        let Some((took, is_done)) = self.last_pass else { return };
        let clock = &*self.sizes.clock;
        // Content that nobody has is asked for again and again. That must not take all the time.
        sleep(clock, PAUSE_MIN.max(took)).await;
        let pause = (!is_done).then(|| self.pauses.next_pause());
        if in_time(clock, pause, self.sizes.ledger.has_work.notified()).await.is_some() {
            self.pauses.reset();
        }
    }

    async fn step(&mut self) -> Result<Step, ClusterError> {
        let begun = self.sizes.clock.now().mono;
        let is_done = self.sizes.pass().await?;
        self.last_pass = Some((self.sizes.clock.now().mono.saturating_sub(begun), is_done));
        Ok(Step::Done)
    }

    fn log(&self, error: &ClusterError) {
        tracing::warn!(%error, "cannot count the usage of users, retrying");
    }
}
