//! Decides when one form of some content can go: its whole copy, or the shards of an earlier cut. Another form can win a
//! conflict after its blocks were collected.

use super::shards_in;
use crate::census::{Asked, Question, Tally};
use cluster_component::component::{IpfsConnector, StateRead};
use cluster_component::errors::ClusterError;
use cluster_component::ports::Clock;
use cluster_component::tasks::blocking;
use cluster_core::pinset::sharded::{Whole, is_below_root, keeps_part};
use cluster_types::{PeerId, Pin};

/// How many shards are asked about at a time.
const SHARDS_AT_ONCE: usize = 1_000;

/// What the question needs of this peer.
#[derive(Clone, Copy)]
pub(crate) struct Forms<'a> {
    pub(crate) me: PeerId,
    pub(crate) state: &'a dyn StateRead,
    pub(crate) connector: &'a dyn IpfsConnector,
    pub(crate) clock: &'a dyn Clock,
}

impl Forms<'_> {
    /// Whether the form in which a CID is pinned now has its confirmed copies, so that no other form is needed.
    pub(crate) async fn has_copies<F>(
        self,
        root: Pin,
        take: impl Fn(Question, Asked) -> F,
    ) -> Result<bool, ClusterError>
    where
        F: Future<Output = Tally>,
    {
        let Some(whole) = Whole::of(&root) else {
            return Ok(root.max_depth == 0 || self.are_confirmed(vec![root], &take).await);
        };
        let Ok(shards) = shards_in(self.connector, self.clock, &whole.list, super::LISTED_WITHIN).await else {
            return Ok(false);
        };
        // After a merge, the root can ask for more copies than its shards do yet.
        let is_settled = |shard: &Pin| keeps_part(&whole.list, shard) && !is_below_root(shard, &root);
        for shards in shards.chunks(SHARDS_AT_ONCE) {
            let pins = blocking(|| shards.iter().map(|shard| self.state.get(shard)).collect::<Result<Option<_>, _>>())?;
            let Some(pins) = pins.filter(|pins: &Vec<Pin>| pins.iter().all(is_settled)) else {
                return Ok(false);
            };
            if !self.are_confirmed(pins, &take).await {
                return Ok(false);
            }
        }
        Ok(true)
    }

    async fn are_confirmed<F>(self, mut pins: Vec<Pin>, take: &impl Fn(Question, Asked) -> F) -> bool
    where
        F: Future<Output = Tally>,
    {
        pins.iter_mut().filter(|pin| pin.is_everywhere()).for_each(|pin| pin.allocations = vec![self.me]);
        Tally::unconfirmed(&pins, take).await.is_empty()
    }
}
