//! Orders to drain, for this peer or another member. `crate::drain` carries them out.

use super::MainCluster;
use super::only_copies::Loss;
use crate::drain::{Drainer, Host};
use crate::pinlog::Closed;
use async_trait::async_trait;
use cluster_component::errors::ClusterError;
use cluster_component::ports::{in_time, sleep};
use cluster_component::rpc::{Cluster as ClusterRpc, RpcCause, RpcErrorKind, Target};
use cluster_types::{DrainOrder, DrainProgress, DrainRequest, DrainState, PeerId, Waiting};
use std::time::Duration;

/// The timeout for a call to another peer about its draining.
const ANSWER_MAX: Duration = Duration::from_secs(10);

/// How long a drained peer answers after it has left, so that a client which polls it learns that.
pub(super) const ANSWERS_AFTER_LEAVING: Duration = Duration::from_secs(2);

/// Why a member does not accept a drain order.
#[derive(Debug)]
pub(super) enum DrainRefused {
    /// It runs an earlier version or the reference, or is a follower, which takes no orders.
    Cannot,
    /// It has moved to another cluster.
    IsElsewhere,
    /// For another reason.
    Failed(ClusterError),
}

impl From<DrainRefused> for ClusterError {
    fn from(refused: DrainRefused) -> Self {
        match refused {
            DrainRefused::Cannot => Self::Invalid(
                "that peer cannot be drained: it is a follower, or runs an earlier version or Go IPFS Cluster. Update it \
                 first, or remove it with `peers rm`"
                    .into(),
            ),
            DrainRefused::IsElsewhere => Self::OtherCluster,
            DrainRefused::Failed(error) => error,
        }
    }
}

#[async_trait]
impl Host for MainCluster {
    async fn announce(&self) {
        Self::announce(self).await;
    }

    async fn kept_only_here(&self) -> Result<Vec<Waiting>, ClusterError> {
        Self::kept_only_here(self).await
    }

    async fn close(&self) -> Result<Closed<'_>, ClusterError> {
        self.close_for_leaving().await
    }

    async fn leave(&self) -> Result<(), ClusterError> {
        self.expel(self.parts.rpc.me()).await
    }

    async fn stop(&self) {
        self.ping_now().await;
        sleep(&*self.parts.clock, ANSWERS_AFTER_LEAVING).await;
        self.removed.send_replace(true);
    }
}

impl MainCluster {
    pub(super) fn drainer(&self) -> Drainer<'_> {
        Drainer {
            own: &self.own_drain,
            parts: &self.parts,
            roster: &self.roster,
            planner: &self.planner,
            census: &self.census,
            host: self,
        }
    }

    /// Changes whether this peer is draining, and returns its progress.
    pub(super) async fn drain_here(&self, order: Option<DrainOrder>) -> Result<DrainProgress, ClusterError> {
        if let Some(order) = order {
            self.pin_log.refuse_if_follower()?;
            self.drainer().obey(order).await?;
        }
        // A drained peer that stays a member still takes changes.
        let progress = self.drainer().progress();
        if progress.state == DrainState::Drained && !progress.removes && !self.are_changes_handed_over().await? {
            self.own_drain.reopen();
        }
        let (peer, peername) = (Some(self.parts.rpc.me()), self.config.peername.clone());
        Ok(DrainProgress { peer, peername, answers: true, ..self.drainer().progress() })
    }

    /// Changes whether a member is draining, or only returns its progress.
    pub(super) async fn drain_member(
        &self,
        peer: PeerId,
        order: Option<DrainOrder>,
    ) -> Result<DrainProgress, DrainRefused> {
        if peer == self.parts.rpc.me() {
            return self.drain_here(order).await.map_err(DrainRefused::Failed);
        }
        if let Some(progress) = self.replacing(&peer).filter(|_| order.is_none()) {
            return Ok(progress);
        }
        if order.is_none() && self.roster.has_left(&peer).await.map_err(DrainRefused::Failed)? {
            return self.progress_of_gone(peer).await.map_err(DrainRefused::Failed);
        }
        if order.is_some() && self.roster.is_follower(&peer) {
            return Err(DrainRefused::Cannot);
        }
        let asked = async {
            match order {
                Some(order) => {
                    let request = DrainRequest { order, by: self.parts.rpc.me() };
                    self.parts.rpc.patient().call::<ClusterRpc::Drain>(Target::Peer(peer), request).await
                }
                None => self.parts.rpc.call::<ClusterRpc::DrainProgress>(Target::Peer(peer), ()).await,
            }
        };
        let answer = in_time(&*self.parts.clock, ANSWER_MAX, asked).await.unwrap_or_else(|| Err(super::late()));
        if order.is_none() && matches!(&answer, Err(error) if error.kind == RpcErrorKind::Unreachable) {
            return self.progress_of_gone(peer).await.map_err(DrainRefused::Failed);
        }
        answer.or_else(|error| match error.kind {
            RpcErrorKind::NoSuchMethod if order.is_none() => {
                let (peer, peername) = (Some(peer), self.roster.name_of(&peer));
                Ok(DrainProgress { peer, peername, answers: true, ..DrainProgress::default() })
            }
            RpcErrorKind::NoSuchMethod => Err(DrainRefused::Cannot),
            RpcErrorKind::Unauthorized => Err(DrainRefused::Failed(ClusterError::Invalid(format!(
                "{} ({peer}) does not trust this peer. Ask a peer that it trusts, or that peer itself",
                self.roster.name_of(&peer)
            )))),
            _ if error.cause == Some(RpcCause::OtherCluster) => Err(DrainRefused::IsElsewhere),
            _ => Err(DrainRefused::Failed(error.into())),
        })
    }

    /// What is known about a peer that has left, or does not answer.
    async fn progress_of_gone(&self, peer: PeerId) -> Result<DrainProgress, ClusterError> {
        let has_left = self.roster.has_left(&peer).await?;
        if has_left {
            // Its machine can be switched off after this answer, and must have lost its trust by then.
            let _its_worker_retries = Box::pin(self.finish_removals()).await;
        }
        let state = if has_left { DrainState::Drained } else { DrainState::None };
        let peername = self.roster.name_of(&peer);
        let removes = self.was_removed(peer).await?;
        let has_pinged = self.parts.monitor.latest_for("ping", &peer).is_some();
        let unknown = !has_left && !has_pinged && self.parts.network.addresses_of(&peer).is_empty();
        let is_member = !has_left && !unknown;
        let Loss { only_copies, doubts } = self.loss_without(peer, is_member).await?;
        let is_cut_short = has_left && self.roster.was_last_draining(&peer);
        let pins_left = if is_cut_short { only_copies.max(1) } else { 0 };
        let waiting = doubts.into_iter().map(Waiting::without_pins).collect();
        Ok(DrainProgress {
            peer: Some(peer),
            peername,
            only_copies,
            waiting,
            unknown,
            state,
            removes,
            pins_left,
            ..DrainProgress::default()
        })
    }

    /// Call this before the peer leaves because it is stopping.
    pub(super) async fn hand_over_before_leaving(&self) {
        let limit = self.config.leave_timeout.get();
        if limit.is_zero() || self.config.follower_mode {
            return;
        }
        if self.roster.present().await.is_ok_and(|members| members.len() > 1) {
            self.drainer().before_leaving(limit).await;
        } else if self.roster.voters().await.is_ok_and(|members| members.len() > 1) {
            tracing::warn!(
                "stopping while no other member is present: this peer can have copies and changes that the others lack, so keep its folder"
            );
        }
    }
}
