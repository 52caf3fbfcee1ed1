//! Knows the state of sharded content: which uploads are running (`holds`), where roots and parts do not match
//! (`audit`), what that means for a report (`reports`), and when an earlier form can go (`forms`).
//! The main component changes the pins, in `cluster::sharded`.

mod audit;
mod forms;
mod holds;
mod reports;

pub(crate) use audit::Findings;
pub(crate) use forms::Forms;
pub(crate) use reports::WITHOUT_LIST;

use crate::cluster::Parts;
use crate::placement::Roster;
use cluster_component::component::{Consensus, IpfsConnector, PartsHold, StateRead};
use cluster_component::errors::ClusterError;
use cluster_component::ports::{Clock, in_time};
use cluster_core::pinset::sharded::{self, Whole};
use cluster_types::{Cid, PeerId, Pin, PinType, Requests};
use holds::Holds;
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::Notify;

/// How long the daemon can search for the list of the shards. Every peer should have it.
const LISTED_WITHIN: Duration = Duration::from_secs(10);

/// The same in an audit, for a list that the last one could not read. A collection makes many audits, and the tracker keeps
/// fetching the list.
const LISTED_AGAIN_WITHIN: Duration = Duration::from_secs(1);

/// The codec of the CIDs of parts.
const DAG_CBOR: u64 = 0x71;

pub(crate) struct Sharding {
    me: PeerId,
    consensus: Arc<dyn Consensus>,
    state: Arc<dyn StateRead>,
    connector: Arc<dyn IpfsConnector>,
    clock: Arc<dyn Clock>,
    roster: Arc<Roster>,
    holds: Holds,
    /// Notified when an audit can have another result than the last.
    changed: Arc<Notify>,
    /// Counts the changes that can damage a root. It begins at 1, for the pinset at the start.
    changes: AtomicU64,
    /// How many audits have begun.
    audits: AtomicU64,
    /// The number of the last audit that has ended. It is held during an audit, so that callers share the next one.
    audited: tokio::sync::Mutex<u64>,
    findings: Mutex<Arc<Findings>>,
}

impl Sharding {
    pub(crate) fn new(parts: &Parts, roster: Arc<Roster>) -> Self {
        let changed = Arc::<Notify>::default();
        Self {
            me: parts.rpc.me(),
            consensus: Arc::clone(&parts.consensus),
            state: parts.consensus.state(),
            connector: Arc::clone(&parts.connector),
            clock: Arc::clone(&parts.clock),
            roster,
            holds: Holds::new(Arc::clone(&changed)),
            changed,
            changes: AtomicU64::new(1),
            audits: AtomicU64::new(0),
            audited: tokio::sync::Mutex::default(),
            findings: Mutex::default(),
        }
    }

    /// Begins work on several pins. If that ends early, the next audit finds what is left to do.
    pub(crate) fn hold(&self) -> PartsHold {
        self.holds.begin(self.me, self.clock.now().wall)
    }

    /// Call this for pins that were changed or read.
    pub(crate) fn note(&self, pin: &Pin) {
        // A direct pin can be what is left of a shard.
        if pin.kind != PinType::Data || pin.max_depth == 0 && pin.cid.codec() == DAG_CBOR {
            self.note_change();
        }
    }

    /// Call this for a CID that was unpinned.
    pub(crate) fn note_unpinned(&self, cid: &Cid) {
        if cid.codec() == DAG_CBOR {
            self.note_change();
        }
    }

    /// Call this if changes were missed. The pinset is then read again, which wakes the sweep if there is work for it.
    pub(crate) fn note_missed(&self) {
        self.changes.fetch_add(1, Ordering::SeqCst);
    }

    fn note_change(&self) {
        self.note_missed();
        self.changed.notify_one();
    }

    /// Returns when an audit is due. Without sharded content, that is rare.
    pub(crate) async fn changed(&self) {
        self.changed.notified().await;
    }

    /// Returns the shards that a cluster DAG lists.
    pub(crate) async fn shards_in(&self, list: &Cid) -> Result<Vec<Cid>, ClusterError> {
        shards_in(&*self.connector, &*self.clock, list, LISTED_WITHIN).await
    }

    pub(crate) fn forms(&self) -> Forms<'_> {
        Forms { me: self.me, state: &*self.state, connector: &*self.connector, clock: &*self.clock }
    }

    /// The root's pin, if it is pinned with this list.
    pub(crate) fn root_of(&self, whole: Whole) -> Result<Option<Pin>, ClusterError> {
        Ok(self.state.get(&whole.root)?.filter(|root| Whole::of(root) == Some(whole)))
    }

    /// Returns the result of an audit that has begun after this call.
    pub(crate) async fn audit(&self) -> Result<Arc<Findings>, ClusterError> {
        let earlier = self.audits.load(Ordering::SeqCst);
        let mut audited = self.audited.lock().await;
        if *audited <= earlier {
            let number = self.audits.fetch_add(1, Ordering::SeqCst) + 1;
            let changes = self.changes.load(Ordering::SeqCst);
            let findings = Findings { changes, ..self.examine().await? };
            *self.findings.lock() = Arc::new(findings);
            *audited = number;
        }
        Ok(Arc::clone(&self.findings.lock()))
    }

    /// Whether these requests are those of a part that nothing uses.
    pub(crate) async fn is_unused(&self, requests: &Requests) -> Result<bool, ClusterError> {
        let Some(cid) = requests.cid().filter(|_| requests.by_owner.values().all(|pin| pin.kind.is_part())) else {
            return Ok(false);
        };
        let voters = self.roster.voters().await?;
        for owner in requests.by_owner.keys() {
            let is_held = sharded::holder(owner).is_some_and(|peer| self.can_hold(peer, owner, &voters));
            // A root in another form can lack its copies, and the sweep knows when it has them.
            let has_root = Whole::of_owner(owner).map(|whole| self.state.contains(&whole.root)).transpose()?;
            if is_held || has_root == Some(true) {
                return Ok(false);
            }
        }
        let findings = self.audit().await?;
        if let Some(error) = requests.by_owner.keys().find_map(|owner| findings.doubts.get(owner)) {
            return Err(ClusterError::Invalid(format!("cannot find out whether a root uses {cid}: {error}")));
        }
        Ok(!findings.claimed.contains(&cid))
    }
}

/// Returns the shards that a cluster DAG lists.
async fn shards_in(
    connector: &dyn IpfsConnector,
    clock: &dyn Clock,
    list: &Cid,
    within: Duration,
) -> Result<Vec<Cid>, ClusterError> {
    let cause = match in_time(clock, within, connector.block_get(list)).await {
        Some(Ok(data)) => match dag::shard::links(&dag::Block { cid: **list, data }) {
            Ok(shards) if shards.len() <= dag::shard::LINKS_MAX => {
                return Ok(shards.into_iter().map(Cid).collect());
            }
            Ok(_) => format!("it has more than {} entries", dag::shard::LINKS_MAX),
            Err(error) => error.to_string(),
        },
        Some(Err(error)) => error.to_string(),
        None => "no peer has sent it".to_owned(),
    };
    Err(ClusterError::Invalid(format!(
        "cannot read the list of the shards, {list}: {cause} (start or restore a peer that has it, check that the IPFS \
         daemons are connected, or add the content again with --shard)"
    )))
}
