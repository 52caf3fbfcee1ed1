//! Gets the changes that this peer has missed, for callers that conclude something from what the pinset lacks.

use super::MainCluster;
use super::readiness::ANNOUNCED_WITHIN;
use crate::census::CALL_TIMEOUT;
use cluster_component::component::CatchUp;
use cluster_component::errors::ClusterError;
use cluster_component::ports::in_time;
use cluster_core::pinset::arrival::Witness;
use cluster_types::PeerId;
use futures::future::try_join_all;
use std::collections::BTreeSet;

const TOO_FEW: &str = "too few members say what they have, so this peer can lack changes of the pinset: retry, start those that \
                       are down, or remove them with `ipfs-cluster-ctl peers rm`";
pub(super) const NOT_ALL: &str = "not all members say what they have, so this peer can lack changes: retry, start those that are down, \
                                  or remove them with `ipfs-cluster-ctl peers rm`";
const BEHIND: &str = "this peer has not received all pins of the Go peers yet: retry in a minute";

impl MainCluster {
    pub(super) async fn await_missed_changes(&self) -> Result<(), ClusterError> {
        self.parts.consensus.wait_for_sync().await?;
        self.wait_while(Self::is_receiving_pinset).await?;
        self.check_first_pinset()?;
        let members = self.roster.voters().await?;
        let mut answers = try_join_all(members.iter().map(|peer| self.catch_up_with(*peer))).await?;
        if done(&answers) * 2 <= answers.len() {
            // Peers of the reference can be the only ones that have a change.
            answers =
                try_join_all(members.into_iter().zip(answers).map(|(peer, answer)| self.sampled(peer, answer))).await?;
        }
        if is_enough(&answers) { Ok(()) } else { Err(ClusterError::NotReady(TOO_FEW)) }
    }

    async fn sampled(&self, peer: PeerId, answer: CatchUp) -> Result<CatchUp, ClusterError> {
        if answer != CatchUp::Unsupported {
            return Ok(answer);
        }
        // The reference shows a follower no pins.
        if self.config.follower_mode {
            return Ok(if self.roster.present().await?.contains(&peer) { answer } else { CatchUp::Unanswered });
        }
        let has_announced = self.roster.is_up_for(&peer, ANNOUNCED_WITHIN);
        by_sample(self.witness_by_sample(peer).await, self.state.is_empty()?, has_announced)
    }

    /// Whether every member that this peer knows of answers, and its changes are here. Any can be the only one that has a pin.
    pub(super) async fn has_changes_of_all(&self) -> Result<bool, ClusterError> {
        let mut members = self.roster.voters().await?;
        members.extend(self.known_members().into_iter().filter(|peer| self.roster.is_voter(peer)));
        self.has_changes_of(members).await
    }

    /// Whether every acknowledged change is here. With raft, the leader knows them. With crdt, any member makes some alone.
    pub(super) async fn has_acknowledged_changes(&self) -> bool {
        let asking = async {
            self.parts.consensus.wait_for_sync().await?;
            self.has_changes_of(self.roster.voters().await?).await
        };
        in_time(&*self.parts.clock, CALL_TIMEOUT, asking).await == Some(Ok(true))
    }

    /// A peer of the reference shows only the pins that it has, so it needs the time to announce a removal.
    pub(super) async fn have_all_announced(&self) -> bool {
        let Ok(members) = self.roster.voters().await else { return false };
        let has_announced =
            |peer: &PeerId| *peer == self.parts.rpc.me() || self.roster.is_up_for(peer, ANNOUNCED_WITHIN);
        !self.roster.can_have_open_batches() || members.iter().all(has_announced)
    }

    async fn has_changes_of(&self, members: BTreeSet<PeerId>) -> Result<bool, ClusterError> {
        let ask = async |peer| {
            let answer = self.catch_up_with(peer).await?;
            if answer == CatchUp::Done && !self.learn_members_of(peer).await {
                return Ok(CatchUp::Unanswered);
            }
            Ok::<_, ClusterError>(self.sampled(peer, answer).await.unwrap_or(CatchUp::Unanswered))
        };
        let answers = try_join_all(members.iter().copied().map(ask)).await?;
        Ok(!answers.contains(&CatchUp::Unanswered) && self.roster.voters().await?.is_subset(&members))
    }

    pub(super) async fn catch_up_with(&self, peer: PeerId) -> Result<CatchUp, ClusterError> {
        if peer == self.parts.rpc.me() {
            Ok(CatchUp::Done)
        } else {
            Ok(self.parts.consensus.catch_up_with(peer).await?)
        }
    }
}

/// A peer of the reference whose daemon is down lists nothing, which shows nothing. Nor does a part of its pins, unless it has
/// had the time to announce what it has taken while it was out of reach.
fn by_sample(sample: Option<Witness>, is_empty_here: bool, has_announced: bool) -> Result<CatchUp, ClusterError> {
    match sample {
        Some(Witness::Ahead) => Err(ClusterError::NotReady(BEHIND)),
        Some(Witness::New) if !is_empty_here => Ok(CatchUp::Unanswered),
        Some(Witness::Unknown) if !has_announced => Ok(CatchUp::Unanswered),
        None => Ok(CatchUp::Unanswered),
        Some(_) => Ok(CatchUp::Unsupported),
    }
}

fn done(answers: &[CatchUp]) -> usize {
    answers.iter().filter(|answer| **answer == CatchUp::Done).count()
}

/// Any half of the members has each change that has reached a majority. One that cannot say what it has does not stand in
/// for one that is down.
fn is_enough(answers: &[CatchUp]) -> bool {
    done(answers) * 2 >= answers.len() || !answers.contains(&CatchUp::Unanswered)
}

#[cfg(test)]
mod tests {
    use super::CatchUp::{Done, Unanswered, Unsupported};
    use super::*;

    #[test]
    fn a_peer_of_the_reference_that_lists_no_pins_counts_as_down() {
        let samples = [None, Some(Witness::New), Some(Witness::Level), Some(Witness::Ahead)];

        assert_eq!(
            samples.map(|sample| by_sample(sample, false, true).ok()),
            [Some(Unanswered), Some(Unanswered), Some(Unsupported), None]
        );
    }

    #[test]
    fn a_part_of_the_pins_of_such_a_peer_counts_only_when_it_has_announced_its_changes() {
        let answers = [false, true].map(|has_announced| by_sample(Some(Witness::Unknown), false, has_announced));

        assert_eq!(answers, [Ok(Unanswered), Ok(Unsupported)]);
    }

    #[test]
    fn a_peer_of_the_reference_does_not_stand_in_for_a_member_that_is_down() {
        let cases: [&[CatchUp]; 4] = [
            &[Done, Unanswered],
            &[Done, Unsupported, Unsupported],
            &[Done, Unsupported, Unanswered],
            &[Done, Unanswered, Unanswered],
        ];

        assert_eq!(cases.map(is_enough), [true, true, false, false]);
    }
}
