//! Lets a client find at this peer what another one has acknowledged. Writers wait for nobody: before a request that reads the
//! pinset, this peer catches up with the connected members.

use super::MainCluster;
use cluster_component::component::{CatchUp, Leadership};
use cluster_component::errors::ConsensusError;
use cluster_component::ports::in_time;
use cluster_types::PeerId;
use futures::future::join_all;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// How long a round waits for a member. Reads must go on while one hangs.
const CAUGHT_UP_WITHIN: Duration = Duration::from_secs(2);

/// How long a member is left out that was too slow, and one that does not know the question.
const SLOW_FOR: Duration = Duration::from_secs(10);
const UNABLE_FOR: Duration = Duration::from_secs(60);

/// One round runs at a time, for all requests that came before it began.
#[derive(Default)]
pub(super) struct Barrier {
    begun: AtomicU64,
    rounds: tokio::sync::Mutex<Rounds>,
}

#[derive(Default)]
struct Rounds {
    finished: u64,
    left_out_until: BTreeMap<PeerId, Duration>,
}

impl MainCluster {
    pub(super) async fn pass_barrier(&self) {
        // No client changes the pinset through a follower, and a cluster can have thousands.
        if self.config.follower_mode || self.parts.network.connected().is_empty() {
            return;
        }
        let too_early = self.barrier.begun.load(Ordering::SeqCst);
        let mut rounds = self.barrier.rounds.lock().await;
        if rounds.finished > too_early {
            return;
        }
        let number = self.barrier.begun.fetch_add(1, Ordering::SeqCst) + 1;
        let now = || self.parts.clock.now().mono;
        rounds.left_out_until.retain(|_, until| *until > now());
        let ask = async |peer| match in_time(&*self.parts.clock, CAUGHT_UP_WITHIN, self.catch_up_from(peer)).await {
            Some(Ok(CatchUp::Unsupported)) => Some((peer, now() + UNABLE_FOR)),
            Some(_) => None,
            None => Some((peer, now() + SLOW_FOR)),
        };
        let mut sources = self.sources_of_changes();
        sources.retain(|peer| !rounds.left_out_until.contains_key(peer));
        let left_out = join_all(sources.into_iter().map(ask)).await;
        rounds.left_out_until.extend(left_out.into_iter().flatten());
        rounds.finished = number;
    }

    /// With a leader, the consensus of this peer stands for all members.
    fn sources_of_changes(&self) -> Vec<PeerId> {
        match self.parts.consensus.leadership() {
            Leadership::EveryPeer => {
                let connected = self.parts.network.connected().into_iter();
                connected.filter(|peer| self.roster.is_voter(peer) && !self.parts.rpc.is_silent(peer)).collect()
            }
            Leadership::Electing => Vec::new(),
            _ => vec![self.parts.rpc.me()],
        }
    }

    async fn catch_up_from(&self, peer: PeerId) -> Result<CatchUp, ConsensusError> {
        self.parts.consensus.wait_for_sync().await?;
        self.parts.consensus.catch_up_with(peer).await
    }
}
