//! Waits until this peer has all changes that another one has now. Announcements cannot show that: after a partition, a peer
//! answers calls before it announces anything.

use crate::calling::Caller;
use crate::writer::{Order, Orders};
use cluster_component::backoff::Backoff;
use cluster_component::component::CatchUp;
use cluster_component::errors::ConsensusError;
use cluster_component::ports::{in_time, sleep};
use cluster_component::rpc::RpcError;
use cluster_core::crdt::Event;
use cluster_core::crdt::set::{Goal, Space};
use cluster_types::PeerId;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;

/// A peer that does not list its tips in this time counts as down.
const ANSWER_MAX: Duration = Duration::from_secs(5);

/// How long a client waits for the changes.
const REACHED_WITHIN: Duration = Duration::from_secs(10);

/// The pauses between two comparisons. Within a site, a change arrives during the first.
const PAUSES: Backoff = Backoff::new(Duration::from_millis(2), Duration::from_millis(20));

impl Caller {
    pub(crate) async fn catch_up_with(
        &self,
        peer: PeerId,
        space: Space,
        orders: &Orders,
    ) -> Result<CatchUp, ConsensusError> {
        let (goal, is_member) = match in_time(&*self.clock, ANSWER_MAX, self.goal_of(peer, space, orders)).await {
            // Clusters with one secret and two names must not get each other's changes.
            Some(Ok((goal, Some(name)))) if name == self.cluster_name => (Arc::new(goal), true),
            Some(Ok((goal, None))) => (Arc::new(goal), self.shared.heard.lock().contains(&peer)),
            Some(Err(error)) if error.is_unknown_call() => return Ok(CatchUp::Unsupported),
            _ => return Ok(CatchUp::Unanswered),
        };
        let reached = async {
            let mut pauses = PAUSES;
            let mut announcement = is_member.then(|| goal.announcement());
            while !has_reached(orders, &goal).await? {
                if let Some(announcement) = announcement.take() {
                    orders.send(Order::event(Event::Announced(peer, announcement))).await;
                }
                sleep(&*self.clock, pauses.next_pause()).await;
            }
            Ok(CatchUp::Done)
        };
        let late = || ConsensusError::Busy(format!("this peer is still receiving the changes of {peer} (retry later)"));
        in_time(&*self.clock, REACHED_WITHIN, reached).await.ok_or_else(late)?
    }

    /// Also returns the name of its cluster, if it says that.
    async fn goal_of(&self, peer: PeerId, space: Space, orders: &Orders) -> Result<(Goal, Option<String>), RpcError> {
        let mut goal = Goal::new(space);
        let mut name = None;
        while let Some(request) = goal.request() {
            let mut reply = self.call(peer, space, &request, orders).await?;
            name = reply.cluster_name.take();
            goal.add(reply);
        }
        Ok((goal, name))
    }
}

async fn has_reached(orders: &Orders, goal: &Arc<Goal>) -> Result<bool, ConsensusError> {
    let (answer, answered) = oneshot::channel();
    orders.send(Order::Compare(Arc::clone(goal), answer)).await;
    answered.await.map_err(|_| ConsensusError::NotRunning)
}
