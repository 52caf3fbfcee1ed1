//! Keeps a pin at the peers of the reference that can have its only copy. These are *hasty*: they unpin at once what is
//! allocated to others. The allocations of an existing pin change only by the edits from here.

use super::Planner;
use super::pass::Move;
use crate::census::{Asked, Question};
use cluster_component::errors::ClusterError;
use cluster_core::pinset::leaving::spare;
use cluster_core::pinset::requests;
use cluster_types::{Edit, Owner, PeerId, Pin, PinType, Requests};
use std::collections::BTreeSet;

impl Planner {
    /// The edits that lead from one state of a CID to another, as in [`requests::edits`]. This can correct the new
    /// allocations.
    pub(crate) async fn edits(
        &self,
        before: &Requests,
        after: &mut Requests,
        renewed: &[Owner],
    ) -> Result<Vec<Edit>, ClusterError> {
        let Some(cid) = after.cid().or(before.cid()) else { return Ok(Vec::new()) };
        let mut surplus = None;
        if !after.allocations.is_empty()
            && let Some(old) = before.pin()
            && let Some(new) = after.pin().filter(|new| !new.is_everywhere())
        {
            // The crdt cuts the allocations of a request at its maximum, but not those of a placement.
            let most = usize::try_from(new.options.replication_factor_max).unwrap_or(usize::MAX);
            let chosen = Vec::from_iter(new.allocations.into_iter().take(most));
            let mut moves = [(old, chosen.clone())];
            // In a box, because it is rare and large.
            Box::pin(self.spare_hasty(&mut moves, |_, _| most, None)).await?;
            let [(_, spared)] = moves;
            if spared != chosen {
                surplus = (spared.len() > most).then(|| Edit::Place(cid, spared.clone()));
                after.allocations = spared;
            }
        }
        let mut edits = requests::edits(cid, before, after, renewed);
        surplus.take_if(|surplus| edits.last() == Some(surplus));
        edits.extend(surplus);
        Ok(edits)
    }

    /// Corrects the new allocations of these pins. The copies of a peer that is being `removed` count for nothing.
    pub(super) async fn spare_hasty(
        &self,
        moves: &mut [Move],
        most: impl Fn(&Pin, &[PeerId]) -> usize,
        removed: Option<PeerId>,
    ) -> Result<(), ClusterError> {
        let mut asked = Asked::new();
        let mut doubtful = Vec::new();
        for (pin, chosen) in moves.iter_mut().filter(|(pin, _)| pin.kind != PinType::Meta) {
            let mut holders = match pin.is_everywhere() {
                true => self.roster.all_known().await?,
                false => pin.allocations.iter().copied().collect(),
            };
            holders.retain(|peer| Some(*peer) != removed);
            let hasty = Vec::from_iter(holders.iter().copied().filter(|peer| self.roster.may_be_hasty(peer)));
            if hasty.iter().all(|peer| chosen.contains(peer)) {
                continue;
            }
            let peers: BTreeSet<PeerId> = holders.into_iter().chain(chosen.iter().copied()).collect();
            peers.into_iter().for_each(|peer| asked.entry(peer).or_default().push(pin.cid));
            doubtful.push((&*pin, chosen, hasty));
        }
        let tally = self.census.take(Question::Status, asked).await;
        for (pin, chosen, hasty) in doubtful {
            *chosen = spare(chosen.clone(), &hasty, most(pin, chosen), tally.of(&pin.cid));
        }
        Ok(())
    }
}
