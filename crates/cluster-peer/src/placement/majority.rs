//! Asks whether most members agree, before this peer does something that no client has asked for. At most one side of
//! a partition has a majority, and any two majorities have a member in common.

use super::Planner;
use crate::census::CALL_TIMEOUT;
use cluster_component::component::CatchUp;
use cluster_component::errors::ClusterError;
use cluster_component::ports::in_time;
use cluster_component::rpc::{Cluster, Target};
use cluster_types::copies::CopyState;
use cluster_types::{Cid, PeerId};
use futures::StreamExt;
use futures::future::join_all;
use futures::stream::FuturesUnordered;
use std::collections::BTreeSet;

/// How many members have the same requests for a CID.
#[derive(Clone, Copy, Default)]
struct Votes {
    /// By their digests.
    exact: usize,
    /// Also those that show only the time of their pin.
    all: usize,
    /// Whether one of the latter has another pin. Its change can take a minute to get here.
    has_objection: bool,
}

impl Planner {
    /// Whether more than half of the members answer. Pings stay valid for a while after a partition, so they are
    /// called.
    pub(super) async fn hears_majority(&self) -> Result<bool, ClusterError> {
        self.has_majority(|peer| async move { self.census.answers(&peer).await }).await
    }

    /// Whether more than half of the members are present and agree. Returns as soon as enough have.
    pub(super) async fn has_majority<F>(&self, agrees: impl Fn(PeerId) -> F) -> Result<bool, ClusterError>
    where
        F: Future<Output = bool>,
    {
        let quorum = self.roster.quorum().await?;
        let mut answers: FuturesUnordered<F> = quorum.present.iter().copied().map(agrees).collect();
        let mut count = 0;
        while !quorum.is_reached_by(count)
            && let Some(agrees) = answers.next().await
        {
            count += usize::from(agrees);
        }
        Ok(quorum.is_reached_by(count))
    }

    /// Those of these CIDs for which most members have the same requests as this peer. So it lacks no change of them
    /// that has reached a majority, also if it has just returned from a partition. Members that cannot name their requests
    /// count only if all agree: they can have a change of any other member, and not show it. Nor are they outvoted.
    pub(crate) async fn confirmed(&self, cids: &[Cid]) -> Result<Vec<Cid>, ClusterError> {
        let own = &self.rpc.call::<Cluster::RequestDigests>(Target::Local, cids.to_vec()).await?;
        let compare = |theirs: Vec<_>| Vec::from_iter(own.iter().zip(theirs).map(|(own, theirs)| *own == theirs));
        let ask = |peer: PeerId| async move {
            let digests = |target| self.rpc.call::<Cluster::RequestDigests>(target, cids.to_vec());
            match in_time(&*self.clock, CALL_TIMEOUT, digests(Target::Peer(peer))).await? {
                Err(error) if error.is_unknown_call() => {
                    // An earlier build can keep the time of a pin that it changes, but says which changes it has.
                    self.consensus.catch_up_with(peer).await.ok().filter(|it| *it != CatchUp::Unanswered)?;
                    let same_times = match self.census.has_pins_of_same_time(peer, cids).await {
                        // It does not trust this peer, and so ignores its changes.
                        Err(CopyState::Refuses) => vec![true; cids.len()],
                        same_times => same_times.ok()?,
                    };
                    let unchanged = compare(digests(Target::Local).await.ok()?);
                    Some((false, Vec::from_iter(same_times.into_iter().zip(unchanged).map(|(a, b)| a && b))))
                }
                answer => Some((true, compare(answer.ok()?))),
            }
        };
        let quorum = self.roster.quorum().await?;
        let mut answers: FuturesUnordered<_> = quorum.present.iter().copied().map(ask).collect();
        let mut votes = vec![Votes::default(); cids.len()];
        let is_confirmed = |votes: &Votes| {
            !votes.has_objection && (quorum.is_reached_by(votes.exact) || votes.all == quorum.members.max(1))
        };
        let awaits_all = self.roster.can_have_open_batches();
        let mut answered = 0;
        while (awaits_all || !votes.iter().all(is_confirmed))
            && let Some(answer) = answers.next().await
        {
            let Some((is_exact, agreements)) = answer else { continue };
            answered += 1;
            for (votes, agrees) in votes.iter_mut().zip(agreements) {
                votes.exact += usize::from(agrees && is_exact);
                votes.all += usize::from(agrees);
                votes.has_objection |= !agrees && !is_exact;
            }
        }
        if !cids.is_empty() && !quorum.is_reached_by(answered) {
            return Err(ClusterError::NotReady("most members do not answer, so this peer removes no pins by itself"));
        }
        Ok(cids.iter().zip(votes).filter(|(_, votes)| is_confirmed(votes)).map(|(cid, _)| *cid).collect())
    }

    /// Those of these CIDs for which all members answer, and have the same requests as this peer.
    pub(crate) async fn unanimous(&self, cids: &[Cid]) -> Result<Vec<Cid>, ClusterError> {
        let answers = join_all(self.roster.voters().await?.into_iter().map(|peer| self.agreed_by(peer, cids))).await;
        Ok(cids.iter().copied().filter(|cid| answers.iter().all(|agreed| agreed.contains(cid))).collect())
    }

    /// Those of these CIDs for which a peer has the same requests as this one. Peers of the reference and of earlier
    /// versions show only the time of their pin.
    async fn agreed_by(&self, peer: PeerId, cids: &[Cid]) -> BTreeSet<Cid> {
        if self.rpc.is_silent(&peer) {
            return BTreeSet::new();
        }
        let ask = |target| {
            in_time(&*self.clock, CALL_TIMEOUT, self.rpc.call::<Cluster::RequestDigests>(target, cids.to_vec()))
        };
        match futures::join!(ask(Target::Local), ask(Target::Peer(peer))) {
            (Some(Ok(own)), Some(Ok(theirs))) => {
                let all = cids.iter().zip(own.iter().zip(&theirs));
                all.filter(|(_, (own, theirs))| own == theirs).map(|(cid, _)| *cid).collect()
            }
            (Some(Ok(_)), Some(Err(error))) if error.is_unknown_call() => {
                let same = match self.census.has_pins_of_same_time(peer, cids).await {
                    Err(CopyState::Refuses) => vec![self.shows_same_digest(peer).await; cids.len()],
                    same => same.unwrap_or_default(),
                };
                cids.iter().zip(same).filter(|(_, is_same)| *is_same).map(|(cid, _)| *cid).collect()
            }
            _ => BTreeSet::new(),
        }
    }

    /// The digest of its whole pinset is all that a member shows to a follower that it does not trust.
    async fn shows_same_digest(&self, peer: PeerId) -> bool {
        let asking = self.rpc.call::<Cluster::PinsetReport>(Target::Peer(peer), ());
        let answer = in_time(&*self.clock, CALL_TIMEOUT, asking).await;
        matches!(answer, Some(Ok(report)) if self.state.digest() == Ok(report.digest))
    }
}
