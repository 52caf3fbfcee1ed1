//! Finds new pins that can need the blocks of removed ones. A peer cannot see that from its own store: a shard has leaves
//! without their parents, and a new folder can have its root at another peer than its files.

use super::MainCluster;
use crate::usage::known;
use cluster_component::errors::ClusterError;
use cluster_component::tasks::blocking;
use cluster_types::account::Fact;
use cluster_types::copies::{CopyState, Counting};
use cluster_types::{Pin, PinType, Timestamp};
use futures::TryStreamExt;
use std::sync::Arc;
use std::time::Duration;

/// For so long a pin can be new although its CID was complete, under an earlier pin.
const NEW_FOR: Duration = Duration::from_secs(60 * 60);

/// For how many roots the members are asked. Further ones count as stored.
const ASKED_MAX: usize = 256;

impl MainCluster {
    /// The time of the oldest pin that has no copy, is still in its first attempt at some holder, and whose root a member has.
    /// So neither a mistyped CID nor a pin that lacks room holds up a collection.
    pub(super) async fn oldest_arriving_pin(&self) -> Result<Option<Timestamp>, ClusterError> {
        let now = self.parts.clock.now().wall;
        let can_be_new = |pin: &Pin| {
            now.saturating_since(pin.timestamp) < NEW_FOR || known::was_complete(&*self.state, pin) != Ok(true)
        };
        let is_trying = |state| {
            matches!(state, CopyState::Fetching | CopyState::Unpinned | CopyState::Elsewhere | CopyState::Silent)
        };
        let mut oldest = None::<Timestamp>;
        let mut asked = 0;
        let mut pages = Arc::clone(&self.state).list();
        while let Some(mut pins) = pages.try_next().await? {
            let is_older = |pin: &Pin| oldest.is_none_or(|oldest| pin.timestamp < oldest);
            blocking(|| pins.retain(|pin| pin.kind == PinType::Data && is_older(pin) && can_be_new(pin)));
            let tally = self.details_from_holders(&pins).await?;
            pins.retain(|pin| {
                tally.count(&pin.cid, Counting::Readable) == 0
                    && (tally.of(&pin.cid).is_empty() || tally.of(&pin.cid).iter().any(|copy| is_trying(copy.state)))
            });
            pins.sort_by_key(|pin| pin.timestamp);
            for pin in pins {
                asked += 1;
                if asked > ASKED_MAX
                    || self.parts.connector.has_block(&pin.cid).await == Ok(true)
                    || self.any_has(self.roster.present().await?, &Fact::Block(pin.cid)).await
                {
                    oldest = Some(pin.timestamp);
                    break;
                }
            }
        }
        Ok(oldest)
    }
}
