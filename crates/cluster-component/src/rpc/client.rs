//! The switchboard [`Rpc`]: passes each call to the component that answers it, at this peer or at another one.

use super::Caller;
use super::error::{RpcError, RpcErrorKind};
use super::method::{Method, MethodInfo, Policy, StreamMethod, UnaryMethod, UploadMethod};
use super::remote::Kept;
use super::table::Consensus;
use crate::PageStream;
use crate::component;
use crate::errors::ClusterError;
use crate::metrics::{CallKind, CallSide, Held, Metrics};
use crate::ports::{Clock, Wire};
use crate::trace::{self, Begun, Tracer, Value};
use bytes::Bytes;
use cluster_types::PeerId;
use futures::future::{BoxFuture, join_all};
use futures::stream::{self, BoxStream, StreamExt};
use parking_lot::{Mutex, MutexGuard, RwLock};
use std::collections::BTreeSet;
use std::fmt;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// The one row whose calls are counted and not traced: Raft's own messages, of which there are many a second.
const NOT_TRACED: &str = <Consensus::Message as Method>::INFO.name;

/// The components of a running peer that the rows of the table call.
#[allow(missing_debug_implementations)] // The components are traits that need not implement `Debug`.
pub struct Components {
    /// All pins.
    pub pins: Arc<dyn component::Pins>,
    /// The members.
    pub members: Arc<dyn component::Members>,
    /// The copies of content.
    pub copies: Arc<dyn component::Copies>,
    /// The state of the cluster.
    pub reports: Arc<dyn component::Reports>,
    /// The users, and the pins of each tenant.
    pub accounts: Arc<dyn component::Accounts>,
    /// The invitations of new machines.
    pub invitations: Arc<dyn component::Invitations>,
    /// The running work.
    pub jobs: Arc<dyn component::Jobs>,
    /// The settings of the cluster.
    pub settings: Arc<dyn component::SharedSettings>,
    /// Content that must not be served.
    pub takedown: Arc<dyn component::Takedown>,
    /// The pinset.
    pub consensus: Arc<dyn component::Consensus>,
    /// The pin tracker.
    pub tracker: Arc<dyn component::PinTracker>,
    /// The daemon.
    pub connector: Arc<dyn component::IpfsConnector>,
    /// The metrics of all peers.
    pub monitor: Arc<dyn component::PeerMonitor>,
    /// The backups, if this peer has that component.
    pub backups: Option<Arc<dyn component::Backups>>,
}

fn not_for_tenants() -> RpcError {
    ClusterError::NotForTenants("make this request").into()
}

impl Components {
    /// The backups.
    ///
    /// # Errors
    /// When this peer lacks that component.
    pub fn backups(&self) -> Result<Arc<dyn component::Backups>, ClusterError> {
        self.backups
            .clone()
            .ok_or_else(|| ClusterError::Invalid("this peer makes no backups (use another peer)".into()))
    }

    /// Checks whether a peer can call this method.
    fn admit(&self, from: &PeerId, method: &MethodInfo) -> Result<(), RpcError> {
        let allowed = match method.policy {
            Policy::Open => true,
            Policy::Trusted => self.consensus.trusts(from),
            Policy::Closed => false,
        };
        // The reference's words.
        let refused = || RpcError::new(RpcErrorKind::Unauthorized, "client does not have permissions to this method");
        if allowed { Ok(()) } else { Err(refused()) }
    }
}

/// Which peer to call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Target {
    /// This peer.
    Local,
    /// The peer with this ID, which may be this peer itself.
    Peer(PeerId),
}

/// Calls components of this peer or of another one. It is cheap to clone.
///
/// It is created before the components, because they need it. Calls are possible after [`bind`](Self::bind).
#[derive(Clone)]
pub struct Rpc(Arc<Inner>, Option<Arc<Caller>>, IfSilent);

/// What a call to a [silent](Rpc::is_silent) peer does.
#[derive(Clone, Copy, PartialEq, Eq)]
enum IfSilent {
    Fail,
    Wait,
}

/// Finds other peers in the same process, so that calls to them need no network. For simulations.
pub trait Others: Send + Sync + 'static {
    /// Returns the switchboard of a peer, if the caller can reach it.
    fn find(&self, from: PeerId, to: PeerId) -> BoxFuture<'static, Result<Rpc, RpcError>>;

    /// Notes a call that the policy has allowed.
    fn admitted(&self, from: PeerId, to: PeerId, method: &MethodInfo);
}

/// The network, and the clock that its times are measured by.
type Outside = (Arc<dyn Wire>, Arc<dyn Clock>);

/// Where something is run.
enum At {
    Here(Arc<Components>),
    Tenant(Arc<Components>, Arc<dyn component::Pins>),
    Peer(PeerId),
}

struct Inner {
    me: PeerId,
    others: Option<Arc<dyn Others>>,
    /// The way to other peers. Like the components, it is set later, because the network passes incoming calls to this
    /// switchboard.
    wire: RwLock<Option<Outside>>,
    /// Idle streams, which wait for the next request.
    kept: Mutex<Kept>,
    /// A lock and not a `OnceLock`, since `unbind` breaks the cycle that would keep the store open.
    components: RwLock<Option<Arc<Components>>>,
    /// Methods that this peer refuses to all others, whatever the table says. There cannot be more of them than rows.
    closed: RwLock<BTreeSet<&'static str>>,
    /// Where calls from and to other peers are counted.
    metrics: RwLock<Option<Arc<Metrics>>>,
    /// Reports spans about calls. It is not set if tracing is off; checking that costs a call almost nothing.
    tracer: OnceLock<Tracer>,
}

impl fmt::Debug for Rpc {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Rpc").field("me", &self.0.me).finish_non_exhaustive()
    }
}

/// Measures a call. If it is dropped without `end`, the call is not counted.
struct Timer {
    metrics: Arc<Metrics>,
    clock: Arc<dyn Clock>,
    method: &'static str,
    side: CallSide,
    begun: Duration,
    _in_flight: Held,
}

impl Timer {
    fn end(self, done: bool) {
        let kind = CallKind { method: self.method, side: self.side, done };
        self.metrics.call(kind, self.clock.now().mono.saturating_sub(self.begun));
    }
}

/// Measures and traces a call to another peer. If it is dropped without `end`, nothing is reported.
struct Asking {
    timer: Option<Timer>,
    span: Option<Begun>,
}

impl Asking {
    fn end<T>(self, result: &Result<T, RpcError>) {
        if let Some(timer) = self.timer {
            timer.end(result.is_ok());
        }
        let kind = |span: Begun| match result {
            Err(error) => span.with("error.type", Value::Text(error.kind.word().to_owned())),
            Ok(_) => span,
        };
        trace::end(self.span.map(kind), result);
    }
}

/// The attributes of a call's span at either side, with OpenTelemetry's names. `peer` is the other side.
pub(super) fn span_attributes(method: &str, peer: &PeerId) -> Vec<(&'static str, Value)> {
    let (service, name) = method.split_once('.').unwrap_or(("", method));
    let text = |text: &str| Value::Text(text.to_owned());
    vec![
        ("rpc.system", text("gorpc")),
        ("rpc.service", text(service)),
        ("rpc.method", text(name)),
        ("peer", Value::Text(peer.to_string())),
    ]
}

impl Rpc {
    /// The switchboard of the peer `me`.
    #[must_use]
    pub fn new(me: PeerId) -> Self {
        Self::with(me, None)
    }

    /// The switchboard of the peer `me`, among others of the same process.
    #[must_use]
    pub fn among(me: PeerId, others: Arc<dyn Others>) -> Self {
        Self::with(me, Some(others))
    }

    fn with(me: PeerId, others: Option<Arc<dyn Others>>) -> Self {
        let (wire, components, closed) = (RwLock::new(None), RwLock::new(None), RwLock::default());
        let (metrics, tracer) = (RwLock::default(), OnceLock::new());
        let inner = Inner { me, others, wire, kept: Mutex::default(), components, closed, metrics, tracer };
        Self(Arc::new(inner), None, IfSilent::Fail)
    }

    /// The same switchboard, whose calls are made for this user.
    #[must_use]
    pub fn acting_for(&self, caller: Caller) -> Self {
        Self(Arc::clone(&self.0), Some(Arc::new(caller)), self.2)
    }

    /// The same switchboard, whose calls wait for [silent](Self::is_silent) peers too. Use it where a missing answer
    /// has lasting effects, such as the removal of a peer.
    #[must_use]
    pub fn patient(&self) -> Self {
        Self(Arc::clone(&self.0), self.1.clone(), IfSilent::Wait)
    }

    /// Whether a peer has just failed to answer, and has not been heard since. Calls to it fail at once, except for
    /// [patient](Self::patient) ones and the messages of the consensus.
    #[must_use]
    pub fn is_silent(&self, peer: &PeerId) -> bool {
        self.0.wire.read().as_ref().is_some_and(|(wire, _)| wire.is_silent(peer))
    }

    /// Whether a call fails without an attempt.
    pub(super) fn skips(&self, peer: &PeerId, method: &MethodInfo) -> bool {
        self.2 == IfSilent::Fail && !method.name.starts_with("Consensus.") && self.is_silent(peer)
    }

    /// For whom it calls. `None`: for this peer, or for a client without a login.
    #[must_use]
    pub fn caller(&self) -> Option<&Arc<Caller>> {
        self.1.as_ref()
    }

    /// The owner to whose requests its calls are limited.
    #[must_use]
    pub fn tenant(&self) -> Option<&cluster_types::Owner> {
        self.1.as_ref()?.tenant.as_ref()
    }

    /// Reports calls from and to other peers to this tracer from now on. Only the first call has an effect.
    pub fn trace(&self, tracer: Tracer) {
        let _first = self.0.tracer.set(tracer); // There is one for each peer.
    }

    /// The tracer for calls of this row, if they are traced.
    pub(super) fn tracer(&self, method: &'static str) -> Option<&Tracer> {
        self.0.tracer.get().filter(|_| method != NOT_TRACED)
    }

    /// Counts calls from and to other peers from now on.
    pub fn count(&self, metrics: Arc<Metrics>) {
        *self.0.metrics.write() = Some(metrics);
    }

    /// Does the work of a call, and measures how long it takes. Work that is dropped is not counted.
    pub(super) async fn timed<T, E>(
        &self,
        method: &'static str,
        side: CallSide,
        work: impl Future<Output = Result<T, E>>,
    ) -> Result<T, E> {
        let timer = self.timer(method, side);
        let result = work.await;
        if let Some(timer) = timer {
            timer.end(result.is_ok());
        }
        result
    }

    /// Begins to measure and trace a call to another peer.
    fn asking(&self, method: &'static str, peer: &PeerId) -> Asking {
        let begin = |tracer: &Tracer| {
            let begun = tracer.call(|| format!("rpc/{method}"))?;
            Some(span_attributes(method, peer).into_iter().fold(begun, |begun, (key, value)| begun.with(key, value)))
        };
        Asking { timer: self.timer(method, CallSide::Asked), span: self.tracer(method).and_then(begin) }
    }

    /// Does the work of a call to another peer, and measures and traces it. Work that is dropped is neither counted nor
    /// traced.
    pub(super) async fn followed<T>(
        &self,
        method: &'static str,
        peer: PeerId,
        work: impl Future<Output = Result<T, RpcError>>,
    ) -> Result<T, RpcError> {
        let asking = self.asking(method, &peer);
        let result = work.await;
        asking.end(&result);
        result
    }

    /// Returns the pages of a call to another peer, and measures and traces it. The call ends with the last of them.
    pub(super) fn followed_pages(
        &self,
        method: &'static str,
        peer: &PeerId,
        pages: PageStream<Bytes, RpcError>,
    ) -> PageStream<Bytes, RpcError> {
        let asking = self.asking(method, peer);
        if asking.timer.is_none() && asking.span.is_none() {
            return pages;
        }
        stream::unfold((pages, Some(asking)), |(mut pages, mut asking)| async move {
            let page = pages.next().await;
            if let Some(end) = page.as_ref().map_or(Some(&Ok(Vec::new())), |page| page.is_err().then_some(page))
                && let Some(asking) = asking.take()
            {
                asking.end(end);
            }
            page.map(|page| (page, (pages, asking)))
        })
        .boxed()
    }

    /// Begins to measure a call, if calls are counted.
    fn timer(&self, method: &'static str, side: CallSide) -> Option<Timer> {
        let (metrics, (_, clock)) = (self.metrics()?, self.wire()?);

        let (in_flight, begun) = (Held::one(&metrics.calls_in_flight(side)), clock.now().mono);
        Some(Timer { metrics, clock, method, side, begun, _in_flight: in_flight })
    }

    pub(super) fn metrics(&self) -> Option<Arc<Metrics>> {
        self.0.metrics.read().clone()
    }

    /// Reaches other peers by this network from now on, and measures timeouts by this clock.
    pub fn connect(&self, wire: Arc<dyn Wire>, clock: Arc<dyn Clock>) {
        *self.0.wire.write() = Some((wire, clock));
    }

    pub(super) fn wire(&self) -> Option<Outside> {
        self.0.wire.read().clone()
    }

    pub(super) fn kept(&self) -> MutexGuard<'_, Kept> {
        self.0.kept.lock()
    }

    /// Refuses this method to all other peers from now on, whatever the table says.
    pub fn close<M: Method>(&self) {
        self.0.closed.write().insert(M::INFO.name);
    }

    pub(super) fn is_closed(&self, method: &MethodInfo) -> bool {
        self.0.closed.read().contains(method.name)
    }

    /// The ID of this peer.
    #[must_use]
    pub fn me(&self) -> PeerId {
        self.0.me
    }

    /// Answers calls with these components from now on.
    pub fn bind(&self, components: Components) {
        *self.0.components.write() = Some(Arc::new(components));
    }

    /// Undoes [`bind`](Self::bind) and [`connect`](Self::connect): no call is answered or made any more, and the
    /// components can be dropped.
    pub fn unbind(&self) {
        *self.0.wire.write() = None;
        *self.kept() = Kept::default();
        *self.0.components.write() = None;
    }

    /// This peer's components, while they are bound.
    pub(super) fn local(&self) -> Result<Arc<Components>, RpcError> {
        let bound = self.0.components.read();
        bound.clone().ok_or_else(|| RpcError::new(RpcErrorKind::NotReady, "the peer is starting or stopping"))
    }

    /// The components of `target`, if they are in this process.
    async fn at(&self, target: Target, method: MethodInfo) -> Result<At, RpcError> {
        if let Some(owner) = self.tenant() {
            let local = (target == Target::Local).then_some(self.local()?).ok_or_else(not_for_tenants)?;
            let tenant = Arc::clone(&local.accounts).tenant(owner.clone());
            return Ok(At::Tenant(local, tenant));
        }
        match (target, &self.0.others) {
            (Target::Peer(peer), Some(others)) if peer != self.0.me => {
                let components = others.find(self.0.me, peer).await?.local()?;
                components.admit(&self.0.me, &method)?;
                others.admitted(self.0.me, peer, &method);
                Ok(At::Here(components))
            }
            (Target::Peer(peer), None) if peer != self.0.me => Ok(At::Peer(peer)),
            _ => self.local().map(At::Here),
        }
    }

    /// Calls a method that has one answer.
    ///
    /// # Errors
    /// The error of the other side, or that it cannot be reached.
    pub async fn call<M: UnaryMethod>(&self, target: Target, req: M::Req) -> Result<M::Resp, RpcError> {
        let work = match self.at(target, M::INFO).await? {
            At::Here(components) => M::run(components, req),
            At::Tenant(components, tenant) => M::run_for(components, tenant, req).ok_or_else(not_for_tenants)?,
            At::Peer(peer) => return self.ask::<M>(peer, req).await,
        };
        match self.1.clone() {
            Some(caller) => caller.scope(work).await,
            None => work.await,
        }
    }

    /// Calls a method that answers with a stream. An error is its last item.
    pub fn stream<M: StreamMethod>(&self, target: Target, req: M::Req) -> PageStream<M::Resp, RpcError> {
        let this = self.clone();
        let opened = async move {
            match this.at(target, M::INFO).await {
                Ok(At::Here(components)) => M::run(components, req),
                Ok(At::Tenant(components, tenant)) => M::run_for(components, tenant, req)
                    .unwrap_or_else(|| stream::iter([Err(not_for_tenants())]).boxed()),
                Ok(At::Peer(peer)) => this.ask_stream::<M>(peer, req),
                Err(error) => stream::iter([Err(error)]).boxed(),
            }
        };
        stream::once(opened).flatten().boxed()
    }

    /// Calls a method that takes a stream of values; returns once all were taken. An error among the values ends the
    /// call, and those before it may be discarded.
    ///
    /// # Errors
    /// The error of the other side, or that it cannot be reached, or the error among the values.
    pub async fn upload<M: UploadMethod>(
        &self,
        target: Target,
        values: BoxStream<'static, Result<M::Req, RpcError>>,
    ) -> Result<(), RpcError> {
        match self.at(target, M::INFO).await? {
            At::Here(components) => M::run(components, values).await,
            At::Tenant(..) => Err(not_for_tenants()),
            At::Peer(peer) => self.send_up::<M>(peer, values).await,
        }
    }

    /// Calls a method at several peers at once. The answers are in the order of `peers`.
    pub async fn broadcast<M: UnaryMethod>(
        &self,
        peers: &[PeerId],
        req: M::Req,
    ) -> Vec<(PeerId, Result<M::Resp, RpcError>)>
    where
        M::Req: Clone,
    {
        let ask = |&peer: &PeerId| {
            let req = req.clone();
            async move { (peer, self.call::<M>(Target::Peer(peer), req).await) }
        };
        join_all(peers.iter().map(ask)).await
    }
}
