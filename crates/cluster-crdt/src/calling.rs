//! Sends the replica's requests to other peers, and passes their replies to the writer. Pins are open to all peers
//! (`Consensus.PublicMessage`), and records only to trusted ones (`Consensus.Message`).

use crate::shared::Shared;
use crate::trust::Trusted;
use crate::writer::{Order, Orders};
use bytes::Bytes;
use cluster_component::burst::Rarely;
use cluster_component::ports::{Clock, in_time};
use cluster_component::rpc::{Consensus, Rpc, RpcError, RpcErrorKind, Target};
use cluster_core::crdt::Event;
use cluster_core::crdt::set::Space;
use cluster_core::crdt::set::message::{Message, Reply, Request};
use cluster_types::PeerId;
use futures::StreamExt;
use parking_lot::{Mutex, RwLock};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc::UnboundedReceiver;

/// The first byte of a request. Raft's messages, which use one of the calls too, begin with a small number.
const TAG: u8 = 0xc4;
/// How long a reply can take. Most have less than a megabyte.
const REPLY_MAX: Duration = Duration::from_secs(30);

/// A request for a peer.
pub(crate) type Call = (PeerId, Space, Request);

#[derive(Clone)]
pub(crate) struct Caller {
    pub(crate) rpc: Rpc,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) cluster_name: String,
    pub(crate) shared: Arc<Shared>,
    pub(crate) trust: Arc<RwLock<Trusted>>,
}

impl Caller {
    /// Makes the calls as they arrive. The replica has at most one under way for each peer and set.
    pub(crate) async fn run(self, mut calls: UnboundedReceiver<Call>, orders: Orders) {
        let complaint = Mutex::new(Rarely::default());
        let call = async |(peer, space, request): Call| {
            let is_trusted = self.trust.read().includes(&peer);
            let reply = match is_trusted {
                true => self.call(peer, space, &request, &orders).await,
                false => Err(distrusted()),
            };
            match &reply {
                Err(error) if error.kind == RpcErrorKind::Failed && complaint.lock().may_log() => {
                    tracing::warn!(%peer, %error, "cannot fetch changes of the pinset; retrying");
                }
                Err(error) => tracing::debug!(%peer, %error, "cannot fetch changes of the pinset; retrying"),
                Ok(_) => {}
            }
            orders.send(Order::event(Event::Replied(peer, space, request, reply.ok()))).await;
        };
        futures::stream::poll_fn(|cx| calls.poll_recv(cx)).for_each_concurrent(None, call).await;
    }

    /// The writer gets a report that comes with the reply at once, and so before the changes.
    pub(crate) async fn call(
        &self,
        peer: PeerId,
        space: Space,
        request: &Request,
        orders: &Orders,
    ) -> Result<Reply, RpcError> {
        let (to, message) = (Target::Peer(peer), Bytes::from([vec![TAG], request.encode_to_vec()].concat()));
        let reply = match space {
            Space::Pins => {
                in_time(&*self.clock, REPLY_MAX, self.rpc.call::<Consensus::PublicMessage>(to, message)).await
            }
            Space::Records => in_time(&*self.clock, REPLY_MAX, self.rpc.call::<Consensus::Message>(to, message)).await,
        };
        let reply = reply.ok_or_else(|| RpcError::new(RpcErrorKind::Unreachable, "no reply in time"))??;
        self.shared.wait_to_take_changes().await;
        if self.trust.read().recorded.ended.contains(&peer) {
            return Err(distrusted());
        }
        let mut reply = Reply::decode(reply).map_err(|error| RpcError::new(RpcErrorKind::Failed, error.to_string()))?;
        let is_follower = reply.report.as_ref().is_some_and(|report| report.is_follower);
        if let Some(report) = reply.report.take().filter(|_| reply.cluster_name.as_ref() == Some(&self.cluster_name)) {
            orders.send(Order::event(Event::Report(peer, *report))).await;
        }
        if is_follower && !self.trust.read().takes_from_followers() {
            return Err(RpcError::new(RpcErrorKind::Unauthorized, "it is a follower, and can trust a removed peer"));
        }
        Ok(reply)
    }
}

fn distrusted() -> RpcError {
    RpcError::new(RpcErrorKind::Unauthorized, "it is not trusted any more")
}

/// Reads the message of a call. `None` if it is no request of this consensus.
pub(crate) fn read_request(message: &[u8]) -> Option<Request> {
    Request::decode(message.strip_prefix(&[TAG])?).ok()
}
