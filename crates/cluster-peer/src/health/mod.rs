//! The state of the whole cluster, as this peer sees it: which members are present, which pins have too few copies
//! (`copies`), whether all have the same pinset, what each says about itself (`evidence`), and what is wrong (`problems`).
//! It reads the same facts as the planner.

mod copies;
mod evidence;
mod problems;

use crate::census::Census;
use crate::census::stores::REPORT_TIMEOUT;
use crate::cluster::{ClusterConfig, Parts, late};
use crate::follow::FollowedNames;
use crate::placement::{Planner, Roster};
use crate::sharding::Sharding;
use cluster_component::component::{Consensus, PeerMonitor, StateRead};
use cluster_component::config::{Live, Settings};
use cluster_component::errors::ClusterError;
use cluster_component::ports::{Clock, in_time, sleep};
use cluster_component::rpc::{Cluster as ClusterRpc, IPFSConnector, Rpc, RpcError, RpcErrorKind, Target};
use cluster_core::drain::pace::{Left, Pace};
use cluster_types::health::{Copying, MemberHealth, PinsetState, Presence};
use cluster_types::problem::Diagnosis;
use cluster_types::store::Datastore;
use cluster_types::{ClusterHealth, PeerId, PinsetReport};
use futures::future::join_all;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// How often two pinsets are compared before they count as different. A change takes a moment to reach all peers.
const COMPARED_MAX: usize = 5;

/// The wait between two comparisons.
const COMPARED_EVERY: Duration = Duration::from_millis(500);

/// Examines the cluster on request.
pub(crate) struct Health {
    is_repinning_disabled: Live<bool>,
    settings: Settings,
    is_follower: bool,
    rpc: Rpc,
    census: Census,
    roster: Arc<Roster>,
    planner: Arc<Planner>,
    followed: Arc<FollowedNames>,
    sharding: Arc<Sharding>,
    consensus: Arc<dyn Consensus>,
    state: Arc<dyn StateRead>,
    store: Arc<dyn Datastore>,
    monitor: Arc<dyn PeerMonitor>,
    clock: Arc<dyn Clock>,
    repairs: Mutex<Repairs>,
    /// Held while the datastore is tried. The value is the beginning of the last attempt, if that has succeeded.
    written_at: Arc<tokio::sync::Mutex<Option<Duration>>>,
}

/// The pace at which missing copies are made.
#[derive(Debug, Default)]
struct Repairs {
    pace: Pace,
    since: Duration,
}

impl Health {
    pub(crate) fn new(
        config: &ClusterConfig,
        parts: &Parts,
        roster: Arc<Roster>,
        planner: Arc<Planner>,
        followed: Arc<FollowedNames>,
        sharding: Arc<Sharding>,
    ) -> Self {
        Self {
            is_repinning_disabled: parts.settings.follow(config).map(|config| config.disable_repinning),
            settings: parts.settings.clone(),
            is_follower: config.follower_mode,
            rpc: parts.rpc.clone(),
            census: parts.census(),
            roster,
            planner,
            followed,
            sharding,
            consensus: Arc::clone(&parts.consensus),
            state: parts.consensus.state(),
            store: Arc::clone(&parts.store),
            monitor: Arc::clone(&parts.monitor),
            clock: Arc::clone(&parts.clock),
            repairs: Mutex::default(),
            written_at: Arc::default(),
        }
    }

    pub(crate) async fn report(&self) -> Result<Diagnosis, ClusterError> {
        let (present, facts) = (self.roster.present().await?, self.roster.facts().await?);
        let (peers, evidence, of_shards) =
            futures::join!(self.member_healths(&present), self.evidence(&facts), self.sharding.problems());
        let (peers, uncompared) = peers?;
        let copies = self.examine_copies(&facts).await?;
        let mut health = ClusterHealth {
            pins: self.state.len()?,
            peers,
            below_minimum: copies.below.clone(),
            errors: copies.errors.clone(),
            copying: Copying { seconds_left: self.measure_repairs(copies.copying), ..copies.copying },
            ..ClusterHealth::default()
        };
        for peer in &self.roster.draining() & &present {
            health.drains.extend(self.rpc.call::<ClusterRpc::PeerDrain>(Target::Local, (peer, None)).await.ok());
        }
        let problems = [
            self.member_problems(&health.peers, &uncompared, &facts).await?,
            self.pin_problems(&copies, &facts)?,
            of_shards,
            evidence,
        ];
        Ok(Diagnosis::new(health, problems.concat()))
    }

    /// The time that the missing copies will take, from the pace since there were none.
    fn measure_repairs(&self, copying: Copying) -> Option<u64> {
        let now = self.clock.now().mono;
        let mut repairs = self.repairs.lock();
        if copying.copies == 0 || repairs.since.is_zero() {
            *repairs = Repairs { pace: Pace::default(), since: now };
        }
        repairs.pace.measure(Left { pins: copying.copies, bytes: 0 });
        repairs.pace.seconds_left(now.saturating_sub(repairs.since))
    }

    /// Also returns the members whose pinsets could not be compared, although they can report them.
    async fn member_healths(
        &self,
        present: &BTreeSet<PeerId>,
    ) -> Result<(Vec<MemberHealth>, BTreeSet<PeerId>), ClusterError> {
        let draining = self.roster.draining();
        let mut peers: BTreeSet<PeerId> = self.consensus.peers().await?;
        peers.extend(self.roster.missing().await?);
        let pinsets = join_all(present.iter().map(|peer| self.examine_pinset(*peer))).await;
        let pinsets: BTreeMap<PeerId, Option<PinsetState>> = present.iter().copied().zip(pinsets).collect();
        let uncompared = present.iter().copied().filter(|peer| pinsets[peer] == Some(PinsetState::Unknown)).collect();
        let health = |peer: PeerId| {
            let is_present = present.contains(&peer);
            // A full peer stops reporting its space.
            let space =
                self.monitor.latest_for("freespace", &peer).filter(|space| !space.is_expired(self.clock.now().wall));
            let heard = self.monitor.latest_for("ping", &peer).map(|ping| ping.received_at);
            MemberHealth {
                peer: Some(peer),
                peername: self.roster.name_of(&peer),
                state: match is_present {
                    true if draining.contains(&peer) => Presence::Draining,
                    true => Presence::Present,
                    false => Presence::Missing,
                },
                free_bytes: space.filter(|_| is_present).and_then(|space| space.value.parse().ok()),
                pinset: pinsets.get(&peer).copied().flatten().unwrap_or_default(),
                last_seen: heard.filter(|heard| !is_present && !heard.is_zero()),
            }
        };
        Ok((peers.into_iter().map(health).collect(), uncompared))
    }

    /// Two peers that both take changes never rest for a comparison. They differ if one ignores those of the other.
    async fn examine_pinset(&self, peer: PeerId) -> Option<PinsetState> {
        let state = self.compare_digests(peer).await?;
        if state != PinsetState::Behind || self.is_follower {
            return Some(state);
        }
        // Every version has this call, and answers it only to the peers that it trusts.
        let asking = self.rpc.call::<IPFSConnector::RepoStat>(Target::Peer(peer), ());
        let answer = in_time(&*self.clock, REPORT_TIMEOUT, asking).await;
        let is_ignored = answer.is_some_and(|answer| answer.is_err_and(|it| it.kind == RpcErrorKind::Unauthorized));
        Some(if is_ignored { PinsetState::Differs } else { state })
    }

    pub(crate) async fn compare_pinset(&self, peer: PeerId) -> PinsetState {
        self.compare_digests(peer).await.unwrap_or_default()
    }

    /// Whether a peer answers as one of the reference.
    pub(crate) async fn is_reference(&self, peer: PeerId) -> Result<bool, RpcError> {
        let asked = self.rpc.call::<ClusterRpc::PinsetReport>(Target::Peer(peer), ());
        match in_time(&*self.clock, REPORT_TIMEOUT, asked).await.unwrap_or_else(|| Err(late())) {
            Err(error) if error.is_unknown_call() => Ok(true),
            answer => answer.map(|_| false),
        }
    }

    /// `None`: the peer is of a kind that cannot report its pinset.
    pub(crate) async fn compare_digests(&self, peer: PeerId) -> Option<PinsetState> {
        if peer == self.rpc.me() {
            return Some(PinsetState::Same);
        }
        let mut earlier = None;
        for number in 0..COMPARED_MAX {
            if number > 0 {
                sleep(&*self.clock, COMPARED_EVERY).await;
            }
            let before = self.report_pinset();
            let asked = self.rpc.call::<ClusterRpc::PinsetReport>(Target::Peer(peer), ());
            let answer = in_time(&*self.clock, REPORT_TIMEOUT, asked).await;
            let (before, theirs, after) = match (before, answer, self.report_pinset()) {
                (Ok(before), Some(Ok(theirs)), Ok(after)) => (before, theirs, after),
                (_, Some(Err(error)), _) if error.is_unknown_call() => return None,
                _ => return Some(PinsetState::Unknown),
            };
            if theirs.digest == before.digest || theirs.digest == after.digest {
                return Some(PinsetState::Same);
            }
            // A peer that gets none of this one's changes is not behind, however many there are.
            let is_changing = earlier.replace(theirs.digest).is_some_and(|earlier| earlier != theirs.digest);
            if theirs.is_behind || after.is_behind || is_changing {
                return Some(PinsetState::Behind);
            }
        }
        Some(PinsetState::Differs)
    }

    pub(crate) fn report_pinset(&self) -> Result<PinsetReport, ClusterError> {
        let consensus = &self.consensus;
        let is_behind = consensus.is_catching_up() || !consensus.behind().is_zero();
        Ok(PinsetReport { digest: self.state.digest()?, is_behind })
    }
}
