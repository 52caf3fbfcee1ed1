//! Says what is wrong, how serious it is, and what to do about it.

use super::copies::Copies;
use super::{Health, REPORT_TIMEOUT};
use crate::cluster::REMOVED;
use crate::former;
use cluster_component::errors::ClusterError;
use cluster_component::ports::in_time;
use cluster_component::rpc::{Backups, Cluster, IPFSConnector, PinTracker, Target};
use cluster_core::allocate::facts::{Facts, Reach};
use cluster_core::allocate::plan::is_crowded;
use cluster_types::Condition::{self, Critical, Degraded};
use cluster_types::PeerId;
use cluster_types::health::{MemberHealth, PinsetState, Presence};
use futures::future::join_all;

/// From this part of its space on, in percent, a peer is nearly full.
const NEARLY_FULL: u128 = 90;

/// How many warnings of one peer are reported, and how much of each. Followers are run by strangers.
const WARNINGS_MAX: usize = 64;
const WARNING_CHARS_MAX: usize = 1_000;

const NODE_HANGS: &str = "the IPFS daemon does not report its state in time: check its disks, one can hang";

type Problems = Vec<(Condition, String)>;

impl Health {
    /// The problems of this peer, and of the members as it sees them.
    pub(super) async fn member_problems(
        &self,
        peers: &[MemberHealth],
        facts: &Facts,
    ) -> Result<Problems, ClusterError> {
        let mut problems = Problems::new();
        if let Err(error) = self.rpc.call::<Cluster::Ready>(Target::Local, ()).await {
            problems.push((Critical, format!("this peer is not ready: {error}")));
        }
        if self.consensus.has_left(&self.rpc.me()) {
            problems.push((Degraded, REMOVED.to_owned()));
        }
        let is_alone = peers.iter().filter(|member| member.state != Presence::Missing).count() <= 1;
        if is_alone && self.state.is_empty()? && former::since(&*self.store)?.is_some() {
            let advice = "connect it to the other members, import the pinset, or begin a new one with a pin";
            problems.push((Degraded, format!("the pinset of this peer was removed by `state cleanup`: {advice}")));
        }
        if let Some((path, error)) = self.followed.failing() {
            problems.push((Degraded, format!("cannot follow {path}, so its pins can be out of date: {error}")));
        }
        for (peer, member) in peers.iter().filter_map(|member| Some((member.peer?, member))) {
            let name = self.title(&peer);
            if member.state == Presence::Missing {
                let advice = "start it again, or remove it with `ipfs-cluster-ctl peers rm`";
                problems.push((Degraded, format!("{name} is missing: {advice}")));
            } else if self.rpc.is_silent(&peer) && self.matters(&peer)? {
                let advice = "requests skip it until it does: check its process and its network";
                problems.push((Degraded, format!("{name} does not answer, and {advice}")));
            } else if facts.of(&peer).reach != Reach::Up && self.matters(&peer)? {
                let advice = "its copies do not count until the daemon is started again";
                problems.push((Degraded, format!("the IPFS daemon of {name} does not answer: {advice}")));
            }
            if member.pinset == PinsetState::Differs {
                let advice = match self.roster.is_voter(&peer) {
                    true => "it may not trust the peers that make changes: see consensus.crdt.trusted_peers",
                    false => {
                        "run `ipfs-cluster-service state cleanup` there if the trusted peers were restored, or else \
                         check its consensus.crdt.trusted_peers"
                    }
                };
                problems.push((Degraded, format!("{name} has a different pinset than this peer: {advice}")));
            }
        }
        for group in facts.sharing().into_iter().filter(|group| group.iter().any(|peer| self.roster.is_voter(peer))) {
            let names = group.iter().map(|peer| self.title(peer)).collect::<Vec<_>>().join(" and ");
            let advice = "give each its own (ipfs_connector.ipfshttp.node_multiaddress)";
            problems.push((Degraded, format!("{names} use one IPFS daemon, and count as one copy: {advice}")));
        }
        problems.extend(self.roster.quorum().await?.problem().map(|problem| (Degraded, problem)));
        Ok(problems)
    }

    pub(super) fn pin_problems(&self, copies: &Copies, facts: &Facts) -> Result<Problems, ClusterError> {
        let (below, takers) = (&copies.below, self.planner.takers(&self.planner.choice(facts.clone())));
        let crowded = self.state.placements()?.into_iter().filter(|(at, _)| is_crowded(facts, &at.peers, &takers));
        let too_few = match self.is_repinning_disabled {
            true => "fewer copies than the minimum: no new copies are made because cluster.disable_repinning is set",
            false => "fewer copies than the minimum: new copies will be made if there are enough other peers",
        };
        let counts = [
            (
                Critical,
                below.without_copy,
                "no copy at any present peer: start the peers that have the content, add it again, or unpin it",
            ),
            (Degraded, copies.awaited, "no copy yet, and no blocks are arriving: see `ipfs-cluster-ctl explain CID`"),
            (Degraded, below.pins.saturating_sub(below.without_copy + copies.awaited), too_few),
            (Degraded, copies.failed, "an error: see `ipfs-cluster-ctl explain CID`"),
            (
                Degraded,
                crowded.map(|(_, pins)| pins).sum(),
                "several copies at one site, while another has fewer: run `ipfs-cluster-ctl peers rebalance`",
            ),
        ];
        let counted = counts.into_iter().filter(|(_, pins, _)| *pins > 0).map(|(condition, pins, text)| match pins {
            1 => (condition, format!("1 pin has {text}")),
            _ => (condition, format!("{pins} pins have {text}")),
        });
        let partial =
            "not all queued pins were examined, because they are very many or a peer is slow: ask again later";
        Ok(counted.chain(copies.is_partial.then(|| (Degraded, partial.to_owned()))).collect())
    }

    /// What the peers that are up say about their own stores.
    pub(super) async fn warnings(&self, facts: &Facts) -> Problems {
        let asked = facts.up().filter(|peer| self.matters(peer).unwrap_or(true));
        let ask = |peer: PeerId| async move {
            let (full, scrub, of_node, backups) =
                futures::join!(self.fullness(peer), self.late_scrub(peer), self.of_node(peer), self.backups(peer));
            full.into_iter().chain(scrub).chain(of_node).chain(backups)
        };
        join_all(asked.copied().map(ask)).await.into_iter().flatten().collect()
    }

    async fn backups(&self, peer: PeerId) -> Problems {
        let asking = self.rpc.call::<Backups::Health>(Target::Peer(peer), ());
        let health = in_time(&*self.clock, REPORT_TIMEOUT, asking).await.and_then(Result::ok).unwrap_or_default();
        self.reported_by(peer, &health.problems)
    }

    async fn late_scrub(&self, peer: PeerId) -> Option<(Condition, String)> {
        let asking = self.rpc.call::<PinTracker::Scrub>(Target::Peer(peer), ());
        let scrub = in_time(&*self.clock, REPORT_TIMEOUT, asking).await?.ok()?;
        let advice = "see its log, or raise cluster.scrub_interval if its disk is too slow";
        scrub.is_overdue.then(|| (Degraded, format!("the scrub of {} is overdue: {advice}", self.title(&peer))))
    }

    async fn of_node(&self, peer: PeerId) -> Problems {
        let asking = self.rpc.call::<IPFSConnector::Warnings>(Target::Peer(peer), ());
        let warnings = match in_time(&*self.clock, REPORT_TIMEOUT, asking).await {
            Some(answer) => answer.unwrap_or_default(),
            // A peer that does not answer at all is a problem of its own.
            None if self.rpc.is_silent(&peer) => Vec::new(),
            None => vec![NODE_HANGS.to_owned()],
        };
        self.reported_by(peer, &warnings)
    }

    fn reported_by(&self, peer: PeerId, warnings: &[String]) -> Problems {
        let problem = |text: &String| (Degraded, format!("at {}, {text:.WARNING_CHARS_MAX$}", self.title(&peer)));
        warnings.iter().take(WARNINGS_MAX).map(problem).collect()
    }

    async fn fullness(&self, peer: PeerId) -> Option<(Condition, String)> {
        let asking = self.rpc.call::<IPFSConnector::RepoStat>(Target::Peer(peer), ());
        let stat = in_time(&*self.clock, REPORT_TIMEOUT, asking).await?.ok()?;
        let percent = (u128::from(stat.repo_size) * 100).checked_div(u128::from(stat.storage_max))?;
        let advice = "give it more space, or add a peer and run `ipfs-cluster-ctl peers rebalance`";
        (percent >= NEARLY_FULL).then(|| (Degraded, format!("{} is {percent}% full: {advice}", self.title(&peer))))
    }

    /// Whether the cluster relies on a peer. It does not on followers without pins, which other people run.
    fn matters(&self, peer: &PeerId) -> Result<bool, ClusterError> {
        let is_own = *peer == self.rpc.me() || self.roster.is_voter(peer);
        Ok(is_own || self.planner.allocated_to(&[*peer].into())? > 0)
    }

    /// The name and the ID of a peer.
    fn title(&self, peer: &PeerId) -> String {
        match self.roster.name_of(peer) {
            name if name.is_empty() => peer.to_string(),
            name => format!("{name} ({peer})"),
        }
    }
}
