//! The one way in which requests are changed: read those of a CID, decide, and write unless they have changed meanwhile.
//! It also decides whether this peer can change the pinset at all.

use crate::cluster::{ClusterConfig, Parts, REMOVED, UNTRUSTED};
use crate::turns::{Turn, Turns};
use cluster_component::component::{Basis, Consensus, Decision, StateRead, Subject, Verdict};
use cluster_component::errors::{ClusterError, ConsensusError};
use cluster_component::patience;
use cluster_component::ports::{Clock, Network};
use cluster_component::rpc::Caller;
use cluster_component::tasks::{SharedBlocking, blocking};
use cluster_component::trace::{self, SpanKind, TraceId, Tracer, Value};
use cluster_core::pinset::follow;
use cluster_core::pinset::following::Following;
use cluster_types::{Cid, Edit, Owner, PeerId, Pin, Requests, Timestamp};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::{RwLock, RwLockReadGuard, RwLockWriteGuard};

/// For how long a change is decided again. Raft lets the members take turns, so it normally needs a few attempts.
const RETRIED_FOR: Duration = Duration::from_secs(30);

/// The most records in one change that has nothing else.
const RECORDS_AT_ONCE: usize = 256;

const GIVEN_UP: &str = "the change was not made, because its client has closed the connection, or the time in its header \
                        X-Timeout-Ms has passed: repeat it, and wait for the answer";

pub(crate) const LEAVING: &str = "this peer is leaving its cluster, and accepts no changes: use another member";

/// While it exists, the peer refuses changes.
pub(crate) type Closed<'a> = RwLockWriteGuard<'a, ()>;

/// What a caller of [`PinLog::change`] has decided.
pub(crate) struct Change<T> {
    /// Its bases are what the caller has read by itself.
    decision: Decision,
    /// The pin that results, unless the edits remove requests. It is for traces.
    pin: Option<Pin>,
    /// Whether it takes requests from a CID that it does not pin.
    removes: bool,
    pub(crate) result: T,
}

impl<T> Change<T> {
    pub(crate) fn none(result: T) -> Self {
        Self::removing(Vec::new(), result)
    }

    /// Makes this pin the shared request.
    pub(crate) fn shared(pin: Pin, result: T) -> Self {
        Self::pinning(pin.clone(), vec![Edit::Request(Owner::SHARED, pin)], result)
    }

    /// Edits that result in this pin.
    pub(crate) fn pinning(pin: Pin, edits: Vec<Edit>, result: T) -> Self {
        Self { decision: Decision::unconditional(edits), pin: Some(pin), removes: false, result }
    }

    /// Edits that remove requests.
    pub(crate) fn removing(edits: Vec<Edit>, result: T) -> Self {
        Self { removes: !edits.is_empty(), decision: Decision::unconditional(edits), pin: None, result }
    }

    /// Adds another change after this one, and returns its result.
    pub(crate) fn add<U>(&mut self, next: Change<U>) -> U {
        self.decision.bases.extend(next.decision.bases);
        self.decision.edits.extend(next.decision.edits);
        self.pin = next.pin.or(self.pin.take());
        self.removes |= next.removes;
        next.result
    }

    /// Adds edits of records. A consensus that has none skips them.
    pub(crate) fn add_records(&mut self, edits: Vec<Edit>) {
        self.decision.edits.extend(edits);
    }

    /// Lets the change take effect only while this holds.
    pub(crate) fn add_basis(&mut self, basis: Basis) {
        self.decision.bases.push(basis);
    }

    pub(crate) fn map<U>(self, map: impl FnOnce(T) -> U) -> Change<U> {
        Change { decision: self.decision, pin: self.pin, removes: self.removes, result: map(self.result) }
    }
}

pub(crate) struct PinLog {
    me: PeerId,
    is_follower: bool,
    is_untrusted: AtomicBool,
    consensus: Arc<dyn Consensus>,
    state: Arc<dyn StateRead>,
    network: Arc<dyn Network>,
    clock: Arc<dyn Clock>,
    tracer: Tracer,
    reads: SharedBlocking,
    turns: Turns,
    /// Shared by the changes that are being logged, so that a peer that leaves can wait for them.
    open: RwLock<()>,
}

impl PinLog {
    pub(crate) fn new(config: &ClusterConfig, parts: &Parts) -> Self {
        Self {
            me: parts.rpc.me(),
            is_follower: config.follower_mode,
            is_untrusted: AtomicBool::new(false),
            consensus: Arc::clone(&parts.consensus),
            state: parts.consensus.state(),
            network: Arc::clone(&parts.network),
            clock: Arc::clone(&parts.clock),
            tracer: parts.tracer.clone(),
            reads: SharedBlocking::default(),
            turns: Turns::default(),
            open: RwLock::default(),
        }
    }

    /// Fails if this peer must not accept changes of the pinset. Call this before a change.
    pub(crate) fn check_writable(&self) -> Result<(), ClusterError> {
        self.refuse_if_follower()?;
        drop(self.keep_open()?);
        self.check_trusted()?;
        self.check_identity()
    }

    /// Refuses further changes, and waits for those that are being logged.
    pub(crate) async fn close(&self) -> Closed<'_> {
        self.open.write().await
    }

    /// Fails as soon as a caller waits in [`close`](Self::close): tokio's lock lets no reader pass a writer.
    pub(crate) fn keep_open(&self) -> Result<RwLockReadGuard<'_, ()>, ClusterError> {
        let open = self.open.try_read();
        if self.consensus.has_left(&self.me) {
            return Err(ClusterError::NotReady(REMOVED));
        }
        open.map_err(|_| ClusterError::NotReady(LEAVING))
    }

    pub(crate) fn set_untrusted(&self, is_untrusted: bool) {
        self.is_untrusted.store(is_untrusted, Ordering::Relaxed);
    }

    /// Fails if the members would ignore a change.
    pub(crate) fn check_trusted(&self) -> Result<(), ClusterError> {
        if self.is_untrusted.load(Ordering::Relaxed) { Err(ClusterError::NotReady(UNTRUSTED)) } else { Ok(()) }
    }

    pub(crate) fn refuse_if_follower(&self) -> Result<(), ClusterError> {
        if self.is_follower { Err(ClusterError::Follower) } else { Ok(()) }
    }

    /// Fails while another running peer has the same identity. The other members take the two for one, and ask only one
    /// of them for blocks, so that changes made at the other one can be lost.
    pub(crate) fn check_identity(&self) -> Result<(), ClusterError> {
        if self.network.has_duplicate() {
            return Err(ClusterError::NotReady(
                "another running peer has the same identity: stop one of the two and give it an identity of its own (the log \
                 says how)",
            ));
        }
        Ok(())
    }

    /// The history of the reference arrives with its latest changes first, and has every version of a pin. A removal
    /// would miss the earlier ones, which then pin the CID again.
    fn check_removable(&self) -> Result<(), ClusterError> {
        if self.consensus.is_catching_up() && self.consensus.history().is_some_and(|it| !it.waits_for.is_empty()) {
            return Err(ClusterError::NotReady(
                "the history of the pinset is still being received from Go peers: unpin when this peer is ready",
            ));
        }
        Ok(())
    }

    /// Reads the requests for a CID, together with the reads of other clients.
    pub(crate) async fn requests(&self, cid: Cid) -> Result<Requests, ClusterError> {
        let state = Arc::clone(&self.state);
        Ok(self.reads.run(move || state.requests(&cid)).await.ok_or(ClusterError::Shutdown)??)
    }

    /// Changes a CID as `decide` says for its requests, and returns the result of the decision that took effect.
    /// `decide` is called again if the requests were not current. It must not change the pinset itself.
    pub(crate) async fn change<T, F>(&self, cid: Cid, decide: impl Fn(Requests) -> F) -> Result<T, ClusterError>
    where
        F: Future<Output = Result<Change<T>, ClusterError>>,
    {
        self.change_all([cid], &[], |[requests]| decide(requests)).await
    }

    /// As [`change`](Self::change), for several CIDs in one step. A CID can be given twice. It takes turns with the other
    /// changes of these followed `names`, and of those of which the CIDs are versions.
    pub(crate) async fn change_all<T, F, const N: usize>(
        &self,
        cids: [Cid; N],
        names: &[&str],
        decide: impl Fn([Requests; N]) -> F,
    ) -> Result<T, ClusterError>
    where
        F: Future<Output = Result<Change<T>, ClusterError>>,
    {
        self.check_writable()?;
        let begun = self.clock.now().wall;
        let (turns, mut requests) = self.take_turns(cids, names).await?;
        let fail = |error: &ConsensusError| turns.iter().for_each(|turn| turn.fail(error));
        let until = self.clock.now().mono + RETRIED_FOR;
        let mut is_synced = false;
        loop {
            let read = Vec::from_iter(cids.iter().zip(&requests).map(|(cid, requests)| Basis::of(*cid, requests)));
            let is_any_pinned = requests.iter().any(|requests| !requests.by_owner.is_empty());
            let position = self.consensus.position();
            let must_wait = match decide(requests).await {
                Ok(Change { mut decision, pin, removes, result }) if !decision.edits.is_empty() => {
                    if removes {
                        self.check_removable()?;
                    }
                    // After the decision, so that all it has read is older than what the client does next.
                    let can_undo = !names.is_empty() || is_any_pinned && !decision.edits.iter().all(follows_root);
                    if can_undo && patience::has_given_up() {
                        return Err(ClusterError::NotReady(GIVEN_UP));
                    }
                    decision.position = position;
                    decision.bases.extend(read);
                    // Raft counts the refusals for each basis.
                    decision.bases.sort_unstable();
                    decision.bases.dedup();
                    let bases = decision.bases.clone();
                    let _open = self.keep_open()?;
                    if self.log(decision, pin, begun).await.inspect_err(fail)? == Verdict::Applied {
                        return Ok(result);
                    }
                    if self.clock.now().mono >= until {
                        break;
                    }
                    // Unless this peer has received the change that came in between, the decision would be the same again.
                    blocking(|| Basis::all_hold(&bases, &*self.state))?
                }
                // The consensus does not check a decision without edits. A change that another peer has
                // acknowledged can still be on its way.
                Ok(_) | Err(ClusterError::NotPinned) if !is_synced => true,
                decided => return decided.map(|change| change.result),
            };
            if must_wait {
                self.consensus.wait_for_sync().await.inspect_err(fail)?;
                is_synced = true;
            }
            requests = self.read_all(cids).await?;
        }
        let error = ConsensusError::Busy(format!(
            "cannot change {}: other peers keep changing it, or their pinset differs (retry, or check `ipfs-cluster-ctl health`)",
            cids.first().map_or_else(|| names.join(", "), Cid::to_string)
        ));
        fail(&error);
        Err(error.into())
    }

    /// Also returns the requests that the CIDs have then.
    async fn take_turns<const N: usize>(
        &self,
        cids: [Cid; N],
        names: &[&str],
    ) -> Result<(Vec<Turn<'_>>, [Requests; N]), ClusterError> {
        let mut turns = self.turns.take_all(cids.map(Subject::Cid).into()).await?;
        let requests = self.read_all(cids).await?;
        let names = requests.iter().flat_map(follow::names).chain(names.iter().copied());
        let names = Vec::from_iter(names.map(|path| Subject::Records(Following::prefix(path))));
        if names.is_empty() {
            return Ok((turns, requests));
        }
        turns.extend(self.turns.take_all(names).await?);
        Ok((turns, self.read_all(cids).await?))
    }

    async fn read_all<const N: usize>(&self, cids: [Cid; N]) -> Result<[Requests; N], ClusterError> {
        let mut all = cids.map(|_| Requests::default());
        for (cid, requests) in cids.into_iter().zip(&mut all) {
            *requests = self.requests(cid).await?;
        }
        Ok(all)
    }

    /// Fails if [`change`](Self::change) would, and writes nothing.
    pub(crate) async fn check<T, F>(&self, cid: Cid, decide: impl FnOnce(Requests) -> F) -> Result<(), ClusterError>
    where
        F: Future<Output = Result<Change<T>, ClusterError>>,
    {
        self.check_writable()?;
        self.consensus.wait_for_sync().await?;
        if decide(self.requests(cid).await?).await?.removes { self.check_removable() } else { Ok(()) }
    }

    /// Logs edits in the name of the user for whom this task works, and reports spans about it. The trace ID of a pin
    /// follows from its timestamp, so the span of the whole operation, which began earlier, is created only here.
    async fn log(
        &self,
        Decision { bases, edits, position }: Decision,
        pin: Option<Pin>,
        begun: Timestamp,
    ) -> Result<Verdict, ConsensusError> {
        let Some(cid) = pin.as_ref().map(|pin| pin.cid).or_else(|| edits.iter().find_map(Edit::cid)) else {
            return self.submit(Decision { bases, edits, position }).await;
        };
        let actor = Caller::current().map(|caller| caller.actor.clone()).unwrap_or_default();
        let edits = edits.into_iter().map(|edit| edit.by(actor.clone())).collect();
        let trace = || pin.as_ref().map_or_else(|| TraceId::of_unpin(&cid), TraceId::of_pin);
        let [outer, inner] =
            if pin.is_some() { ["cluster/Pin", "consensus/LogPin"] } else { ["cluster/Unpin", "consensus/LogUnpin"] };
        let root = self.tracer.root(trace, outer).map(|span| {
            let span = span.since(begun).with("cid", Value::Text(cid.to_string()));
            let Some(pin) = &pin else { return span };
            span.with("allocations", Value::Number(i64::try_from(pin.allocations.len()).unwrap_or(i64::MAX)))
        });
        let span = self.tracer.begin(trace, inner, SpanKind::Internal);
        let logged = self.submit(Decision { bases, edits, position }).await;
        trace::end(span, &logged);
        if logged != Ok(Verdict::Outdated) {
            trace::end(root, &logged);
        }
        logged
    }

    /// Logs records that depend on nothing.
    pub(crate) async fn log_records(&self, edits: Vec<Edit>) -> Result<(), ClusterError> {
        for edits in edits.chunks(RECORDS_AT_ONCE) {
            self.check_writable()?;
            let _open = self.keep_open()?;
            self.submit(Decision::unconditional(edits.to_vec())).await?;
            self.consensus.wait_for_sync().await?;
        }
        Ok(())
    }

    /// Logs records that a client has asked for, in one change. It fails if the consensus has no records.
    pub(crate) async fn log_asked_records(&self, edits: Vec<Edit>) -> Result<(), ClusterError> {
        let _open = self.keep_open()?;
        Ok(self.consensus.log_edits(edits).await?)
    }

    /// A consensus that has no records is no error: the pins alone then say what is followed, or replaced.
    async fn submit(&self, mut decision: Decision) -> Result<Verdict, ConsensusError> {
        let verdict = |all: Vec<Verdict>| all.first().copied().unwrap_or(Verdict::Applied);
        if decision.edits.iter().any(|edit| edit.cid().is_none()) {
            match self.consensus.log_decisions(vec![decision.clone()]).await {
                Err(ConsensusError::Unsupported(_) | ConsensusError::NoRecordsYet) => {
                    decision.edits.retain(|edit| edit.cid().is_some());
                }
                logged => return logged.map(verdict),
            }
        }
        if decision.edits.is_empty() {
            return Ok(Verdict::Applied);
        }
        self.consensus.log_decisions(vec![decision]).await.map(verdict)
    }
}

/// The request for a part of sharded content is decided from its root, whoever has changed that.
fn follows_root(edit: &Edit) -> bool {
    matches!(edit, Edit::Request(owner, _) | Edit::Withdraw(_, owner) if owner.as_sharded().is_some())
}
