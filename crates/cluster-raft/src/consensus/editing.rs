//! Proposes edits in a format that all members read. Format 1 has only whole pins. The cluster switches to format 2,
//! for good, once every member has answered that it reads it.

use super::beginning::HELLO_MAX;
use super::{RaftConsensus, Running, UPKEEP};
use crate::proposer::leader;
use crate::runtime::{Instant, sleep};
use crate::types::{Change, Member};
use crate::wire::{Answer, Message, ask};
use cluster_component::component::{Basis, Consensus, Decision, Verdict, edited};
use cluster_component::errors::ConsensusError;
use cluster_component::tasks::blocking;
use cluster_types::{Edit, Owner};
use futures::future::{join_all, try_join_all};
use std::sync::Arc;

impl RaftConsensus {
    pub(super) async fn propose_edits(&self, running: &Running, mut edits: Vec<Edit>) -> Result<(), ConsensusError> {
        edits.iter().try_for_each(Edit::check).map_err(ConsensusError::Unsupported)?;
        let changes = if self.can_log_edits(running).await? {
            // One change for each CID and for each record, so that log entries stay small. The sort is stable.
            edits.sort_by_key(Edit::cid);
            let together = edits.chunk_by(|a, b| a.cid().is_some() && a.cid() == b.cid());
            together.map(|edits| Change::Edits(edits.to_vec())).collect()
        } else {
            self.as_whole_pins(edits)?
        };
        // They are first polled, and so queued, in their order.
        try_join_all(changes.into_iter().map(|change| self.change(change))).await.map(drop)
    }

    /// The leader judges them. One of an earlier version does not, so this peer does that too, until it knows better.
    pub(super) async fn propose_decisions(
        &self,
        running: &Running,
        decisions: Vec<Decision>,
    ) -> Result<Vec<Verdict>, ConsensusError> {
        let mut edits = decisions.iter().flat_map(|decision| &decision.edits);
        edits.try_for_each(Edit::check).map_err(ConsensusError::Unsupported)?;
        let seen = running.machine.position();
        let judging = *self.judging_leader.lock();
        let judges_here = leader(&running.engine).is_some_and(|leader| leader != self.me() && Some(leader) != judging);
        if judges_here {
            self.wait_for_sync().await?;
        }
        let propose = async |Decision { bases, edits, position }| {
            if bases.is_empty() {
                return self.propose_edits(running, edits).await.map(|()| Verdict::Applied);
            }
            if judges_here && !blocking(|| Basis::all_hold(&bases, &*self.parts.state))? {
                return Ok(Verdict::Outdated);
            }
            let mut changes = self.as_changes(running, edits).await?.into_iter();
            let first = changes.next().ok_or_else(|| ConsensusError::Unsupported("a decision needs edits".into()))?;
            let verdict = self.propose(first, bases, position.unwrap_or(seen)).await?;
            for change in changes.filter(|_| verdict == Verdict::Applied) {
                self.change(change).await?;
            }
            Ok(verdict)
        };
        // They are first polled, and so queued, in their order.
        try_join_all(decisions.into_iter().map(propose)).await
    }

    /// The changes for the edits of a decision: one, or in format 1 one for each CID, in their order. Plain edits have
    /// the same form in each format.
    async fn as_changes(&self, running: &Running, edits: Vec<Edit>) -> Result<Vec<Change>, ConsensusError> {
        Ok(match &edits[..] {
            [Edit::Request(owner, pin)] if *owner == Owner::SHARED => vec![Change::Put(pin.to_proto())],
            [Edit::Unpin(cid)] => vec![Change::Remove(*cid)],
            _ if self.can_log_edits(running).await? => vec![Change::Edits(edits)],
            _ => {
                let mut changes = Vec::new();
                for edits in edits.chunk_by(|a, b| a.cid() == b.cid()) {
                    changes.extend(self.as_whole_pins(edits.to_vec())?);
                }
                changes
            }
        })
    }

    /// Switches to format 2 as soon as this peer leads members that all read it. Later, one of them may be down.
    pub(super) async fn switch_format(self: Arc<Self>) {
        let Ok(running) = self.running() else { return };
        while !running.machine.has_edits() {
            if leader(&running.engine) == Some(self.me())
                && self.all_read_edits(&running).await
                && self.change(Change::Edits(Vec::new())).await.is_ok()
            {
                tracing::info!("the raft log now has format 2, which all members read");
            }
            sleep(UPKEEP).await;
        }
    }

    async fn can_log_edits(&self, running: &Running) -> Result<bool, ConsensusError> {
        if !running.machine.has_edits() {
            // The format, the members and the pins must be current.
            self.wait_for_sync().await?;
        }
        Ok(running.machine.has_edits() || self.all_read_edits(running).await)
    }

    async fn all_read_edits(&self, running: &Running) -> bool {
        // The lock is held while the members are asked, so that concurrent edits share one round of messages.
        let mut last = self.formats.lock().await;
        if let Some((_, all)) = last.filter(|(at, _)| Instant::now() - *at < UPKEEP) {
            return all;
        }
        let membership = Arc::clone(&running.engine.metrics().borrow().membership_config);
        let others: Vec<Member> =
            membership.nodes().map(|(member, ())| *member).filter(|member| *member != self.me()).collect();
        let asked = others.into_iter().map(|member| async move {
            let answer = ask(&*self.parts.courier, member, &Message::Hello, HELLO_MAX).await;
            matches!(answer, Ok(Answer::Hello(hello)) if hello.reads_edits)
        });
        let all = running.machine.reads_edits() && !join_all(asked).await.contains(&false);
        *last = Some((Instant::now(), all));
        all
    }

    /// The changes in format 1. Each pin that results becomes the shared request.
    fn as_whole_pins(&self, edits: Vec<Edit>) -> Result<Vec<Change>, ConsensusError> {
        if edits.iter().any(|edit| edit.cid().is_none()) {
            return Err(ConsensusError::NoRecordsYet);
        }
        let all = blocking(|| edited(&*self.parts.state, edits)).map_err(|e| ConsensusError::Busy(e.to_string()))?;
        Ok(all
            .iter()
            .map(|(cid, requests)| requests.pin().map_or(Change::Remove(*cid), |pin| Change::Put(pin.to_proto())))
            .collect())
    }
}
