//! Lets a client find at this peer what another one has acknowledged. New pins wait for nobody: before a request that reads the
//! pinset, this peer catches up with the connected members. Every login reads records, so there the peer that changes them has the
//! members catch up.

use super::MainCluster;
use crate::pinlog::Change;
use cluster_component::component::{Basis, CatchUp, Leadership};
use cluster_component::errors::{ClusterError, ConsensusError};
use cluster_component::ports::in_time;
use cluster_component::rpc::{Accounts, Target};
use cluster_types::{PeerId, Pin, Requests};
use futures::future::join_all;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// How long a round waits for a member. Reads must go on while one hangs.
const CAUGHT_UP_WITHIN: Duration = Duration::from_secs(2);

/// The same for one that has just been too slow, and for how long.
const SLOW_WITHIN: Duration = Duration::from_millis(250);
const SLOW_FOR: Duration = Duration::from_secs(10);

/// How long a member is left out that does not know the question.
const UNABLE_FOR: Duration = Duration::from_secs(60);

/// One round runs at a time, for all requests that came before it began.
#[derive(Default)]
pub(super) struct Barrier {
    begun: AtomicU64,
    finished: AtomicU64,
    /// The members that get less time. Held during a round.
    shorter: tokio::sync::Mutex<BTreeMap<PeerId, Patience>>,
}

#[derive(Clone, Copy)]
struct Patience {
    limit: Duration,
    until: Duration,
}

impl MainCluster {
    pub(super) async fn pass_barrier(&self) {
        self.pass_round_after(self.barrier.begun.load(Ordering::SeqCst)).await;
    }

    /// The change for a pin or an upload. Only one that builds on existing requests waits, and only without a leader, which
    /// would refuse it if these were outdated. An update also depends on the pin that it copies.
    pub(super) async fn change_latest<T, F>(&self, pin: &Pin, decide: impl Fn(Requests) -> F) -> Result<T, ClusterError>
    where
        F: Future<Output = Result<Change<T>, ClusterError>>,
    {
        let cid = pin.cid;
        let too_early = self.barrier.begun.load(Ordering::SeqCst);
        let decide = &decide;
        let decide = |mut requests: Requests| async move {
            let can_be_outdated =
                !requests.by_owner.is_empty() && self.parts.consensus.leadership() == Leadership::EveryPeer;
            if can_be_outdated && Box::pin(self.pass_round_after(too_early)).await {
                requests = self.stored_requests(cid).await?;
            }
            let basis = can_be_outdated.then(|| Basis::of(cid, &requests));
            let mut change = decide(requests).await?;
            basis.into_iter().for_each(|basis| change.add_basis(basis));
            Ok(change)
        };
        match pin.options.pin_update {
            Some(from) => Box::pin(self.pin_log.change_all([cid, from], &[], |[requests, _]| decide(requests))).await,
            None => self.pin_log.change(cid, decide).await,
        }
    }

    /// Has the connected members catch up with the records of this peer. Returns the members that lack some.
    pub(super) async fn share_records(&self) -> Result<Vec<PeerId>, ClusterError> {
        self.parts.consensus.wait_for_sync().await?;
        let takes = async |peer| {
            let asking = self.parts.rpc.call::<Accounts::TakeRecords>(Target::Peer(peer), self.parts.rpc.me());
            (in_time(&*self.parts.clock, CAUGHT_UP_WITHIN, asking).await == Some(Ok(true))).then_some(peer)
        };
        let reached = join_all(self.trusted(self.parts.network.connected()).into_iter().map(takes)).await;
        let members = self.trusted(self.roster.voters().await?).into_iter();
        Ok(members.filter(|peer| !reached.contains(&Some(*peer))).collect())
    }

    /// Whether this peer has got the records that a member has now.
    pub(super) async fn catch_up_with_records(&self, member: PeerId) -> Result<bool, ClusterError> {
        self.pin_log.refuse_if_follower()?;
        self.parts.consensus.wait_for_sync().await?;
        Ok(self.parts.consensus.catch_up_with_records(member).await? == CatchUp::Done)
    }

    /// Returns false if there is nobody to wait for.
    async fn pass_round_after(&self, too_early: u64) -> bool {
        // No client changes the pinset through a follower, and a cluster can have thousands.
        if self.config.follower_mode || self.parts.network.connected().is_empty() {
            return false;
        }
        if self.barrier.finished.load(Ordering::SeqCst) <= too_early {
            let mut shorter = self.barrier.shorter.lock().await;
            if self.barrier.finished.load(Ordering::SeqCst) <= too_early {
                let number = self.barrier.begun.fetch_add(1, Ordering::SeqCst) + 1;
                self.run_round(&mut shorter).await;
                self.barrier.finished.store(number, Ordering::SeqCst);
            }
        }
        true
    }

    async fn run_round(&self, shorter: &mut BTreeMap<PeerId, Patience>) {
        let now = || self.parts.clock.now().mono;
        shorter.retain(|_, patience| patience.until > now());
        let ask = async |peer| {
            let known = shorter.get(&peer).copied();
            let limit = known.map_or(CAUGHT_UP_WITHIN, |known| known.limit);
            let answer =
                if limit.is_zero() { None } else { in_time(&*self.parts.clock, limit, self.catch_up_from(peer)).await };
            match answer {
                Some(Ok(CatchUp::Unsupported)) => {
                    Some((peer, Patience { limit: Duration::ZERO, until: now() + UNABLE_FOR }))
                }
                Some(_) => None,
                None => Some((peer, known.unwrap_or(Patience { limit: SLOW_WITHIN, until: now() + SLOW_FOR }))),
            }
        };
        *shorter = join_all(self.sources_of_changes().into_iter().map(ask)).await.into_iter().flatten().collect();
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
