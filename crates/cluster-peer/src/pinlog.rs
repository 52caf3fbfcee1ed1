//! Writes finished pins to the consensus, and decides whether this peer can change the pinset at all.

use crate::cluster::{ClusterConfig, Parts, REMOVED};
use cluster_component::component::Consensus;
use cluster_component::errors::{ClusterError, ConsensusError};
use cluster_component::ports::Network;
use cluster_component::rpc::Caller;
use cluster_component::trace::{self, SpanKind, TraceId, Tracer, Value};
use cluster_types::{Cid, Owner};
use cluster_types::{Edit, PeerId, Pin, PinType, Timestamp};
use std::sync::Arc;

#[derive(Clone)]
pub(crate) struct PinLog {
    me: PeerId,
    is_follower: bool,
    consensus: Arc<dyn Consensus>,
    network: Arc<dyn Network>,
    tracer: Tracer,
}

impl PinLog {
    pub(crate) fn new(config: &ClusterConfig, parts: &Parts) -> Self {
        let (consensus, network) = (Arc::clone(&parts.consensus), Arc::clone(&parts.network));
        Self { me: parts.rpc.me(), is_follower: config.follower_mode, consensus, network, tracer: parts.tracer.clone() }
    }

    /// Fails if this peer must not accept changes of the pinset. Call this before a change.
    pub(crate) fn check_writable(&self) -> Result<(), ClusterError> {
        self.refuse_if_follower()?;
        if self.consensus.has_left(&self.me) {
            return Err(ClusterError::NotReady(REMOVED));
        }
        self.check_identity()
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

    /// Logs a pin in the consensus, and reports spans about it. The trace ID follows from the pin's timestamp, so the
    /// span of the whole operation, which began earlier, is created only here.
    pub(crate) async fn commit(&self, pin: &Pin, begun: Timestamp) -> Result<(), ClusterError> {
        self.commit_edits(pin, vec![Edit::Request(Owner::SHARED, pin.clone())], begun).await
    }

    /// Logs edits that remove requests of a CID, and reports spans about it.
    pub(crate) async fn commit_removal(&self, cid: &Cid, edits: Vec<Edit>) -> Result<(), ClusterError> {
        let trace = || TraceId::of_unpin(cid);
        let root = self.tracer.root(trace, "cluster/Unpin").map(|span| span.with("cid", Value::Text(cid.to_string())));
        let span = self.tracer.begin(trace, "consensus/LogUnpin", SpanKind::Internal);
        let logged = self.log(edits).await;
        trace::end(span, &logged);
        trace::end(root, &logged);
        Ok(logged?)
    }

    /// Logs edits in the name of the user for whom this task works. Plain ones take the calls that every consensus has.
    pub(crate) async fn log(&self, edits: Vec<Edit>) -> Result<(), ConsensusError> {
        let actor = Caller::current().map(|caller| caller.actor.clone()).unwrap_or_default();
        let edits: Vec<Edit> = edits.into_iter().map(|edit| edit.by(actor.clone())).collect();
        match <[Edit; 1]>::try_from(edits) {
            Ok([Edit::Request(owner, pin)]) if owner == Owner::SHARED => self.consensus.log_pin(pin).await,
            Ok([Edit::Unpin(cid)]) => self.consensus.log_unpin(&cid).await,
            edits => self.consensus.log_edits(edits.map_or_else(|all| all, Vec::from)).await,
        }
    }

    /// As [`commit`](Self::commit), for the edits that result in this pin.
    pub(crate) async fn commit_edits(&self, pin: &Pin, edits: Vec<Edit>, begun: Timestamp) -> Result<(), ClusterError> {
        let trace = || TraceId::of_pin(pin);
        let root = self.tracer.root(trace, "cluster/Pin").map(|span| {
            let allocations = Value::Number(i64::try_from(pin.allocations.len()).unwrap_or(i64::MAX));
            span.since(begun).with("cid", Value::Text(pin.cid.to_string())).with("allocations", allocations)
        });
        let span = self.tracer.begin(trace, "consensus/LogPin", SpanKind::Internal);
        let logged = self.log(edits).await;
        trace::end(span, &logged);
        trace::end(root, &logged);
        logged?;
        // A sharded add looks up the pins that it has made, and unpins them if it fails: they must be visible when this
        // returns.
        if pin.kind == PinType::Data { Ok(()) } else { Ok(self.consensus.wait_for_sync().await?) }
    }
}
