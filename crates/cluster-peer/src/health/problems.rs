//! Says what is wrong with the members and the pins, and what to do about it.

use super::Health;
use super::copies::Copies;
use crate::cluster::REMOVED;
use crate::first_pinset::{NOT_IMPORTED, UNIMPORTED};
use crate::former;
use crate::usage::known;
use cluster_component::component::Leadership;
use cluster_component::errors::ClusterError;
use cluster_component::tasks::blocking;
use cluster_core::allocate::facts::{Facts, Reach};
use cluster_core::allocate::plan::is_crowded;
use cluster_types::PeerId;
use cluster_types::health::{MemberHealth, PinsetState, Presence};
use cluster_types::problem::{Problem, ProblemKind};
use std::collections::BTreeSet;

impl Health {
    /// The problems of this peer, and of the members as it sees them.
    pub(super) async fn member_problems(
        &self,
        peers: &[MemberHealth],
        uncompared: &BTreeSet<PeerId>,
        facts: &Facts,
    ) -> Result<Vec<Problem>, ClusterError> {
        let mut problems = Vec::new();
        let mut add = |kind, text: String| problems.push(Problem::new(kind, text));
        if self.consensus.has_left(&self.rpc.me()) {
            add(ProblemKind::Removed, REMOVED.to_owned());
        }
        if let Some(advice) = self.consensus.missed_removal() {
            // The members that it knows are those of the past.
            return Ok(vec![Problem::new(ProblemKind::Removed, advice)]);
        }
        if self.is_pinset_removed()? {
            let advice = "connect it to a member that has it, import the pinset, or begin a new one with a pin";
            add(
                ProblemKind::PinsetRemoved,
                format!("the pinset of this peer was removed by `state cleanup`: {advice}"),
            );
        }
        if peers.len() == 1 && self.lacks_import()? {
            add(ProblemKind::PinsetRemoved, NOT_IMPORTED.to_owned());
        }
        let claiming = self.consensus.claimed_by().filter(|peer| peers.iter().all(|member| member.peer != Some(*peer)));
        if let Some(Err(error)) = claiming.map(|peer| self.check_not_foreign(&peer)) {
            add(ProblemKind::PinsetDiffers, error.to_string());
        }
        for (peer, member) in peers.iter().filter_map(|member| Some((member.peer?, member))) {
            let name = self.roster.title(&peer);
            if let Err(error) = self.check_not_foreign(&peer) {
                add(ProblemKind::MemberMissing, error.to_string());
            } else if member.state == Presence::Missing {
                let advice = "start it again, or remove it with `ipfs-cluster-ctl peers rm`";
                add(ProblemKind::MemberMissing, format!("{name} is missing: {advice}"));
            } else if self.rpc.is_silent(&peer) && self.roster.relies_on(&peer) {
                let advice = "requests skip it until it does: check its process and its network";
                add(ProblemKind::MemberSilent, format!("{name} does not answer, and {advice}"));
            } else if facts.of(&peer).reach != Reach::Up && self.roster.relies_on(&peer) {
                let advice = "its copies do not count until the daemon runs, and accepts the requests of its peer";
                add(ProblemKind::DaemonDown, format!("the IPFS daemon of {name} does not answer: {advice}"));
            } else if uncompared.contains(&peer) && self.roster.relies_on(&peer) {
                add(ProblemKind::NoEvidence, format!("cannot compare the pinset with that of {name}: see its log"));
            }
            if member.pinset == PinsetState::Differs {
                add(ProblemKind::PinsetDiffers, self.difference(&peer));
            }
        }
        for group in facts.sharing().into_iter().filter(|group| group.iter().any(|peer| self.roster.is_voter(peer))) {
            let names = group.iter().map(|peer| self.roster.title(peer)).collect::<Vec<_>>().join(" and ");
            let advice = "give each its own (ipfs_connector.ipfshttp.node_multiaddress)";
            add(ProblemKind::DaemonShared, format!("{names} use one IPFS daemon, and count as one copy: {advice}"));
        }
        problems.extend(self.roster.quorum().await?.problem().map(|text| Problem::new(ProblemKind::NoMajority, text)));
        Ok(problems)
    }

    /// Fails for a peer that runs in another cluster. It answers calls, but from the pinset of that one.
    pub(crate) fn check_not_foreign(&self, peer: &PeerId) -> Result<(), ClusterError> {
        if !self.roster.foreign().contains(peer) && self.consensus.claimed_by() != Some(*peer) {
            return Ok(());
        }
        Err(ClusterError::Invalid(format!(
            "{} is in another cluster now, and each can have pins that the other lacks: see \
             \"A member is in another cluster\" in docs/operations/recovery.md",
            self.roster.title(peer)
        )))
    }

    /// Says what to do about a peer that has a different pinset.
    pub(crate) fn difference(&self, peer: &PeerId) -> String {
        let advice = match self.consensus.leadership() {
            Leadership::EveryPeer if self.roster.is_voter(peer) => {
                "it may not trust the peers that make changes: see consensus.crdt.trusted_peers"
            }
            // A cleanup there would remove the only pinset.
            Leadership::EveryPeer if self.state.is_empty() != Ok(false) => {
                "this peer does not trust it: check consensus.crdt.trusted_peers here, or if this peer has lost its datastore, start \
                 it with `up --join ADDRESS`"
            }
            Leadership::EveryPeer => {
                "check its consensus.crdt.trusted_peers. If the trusted peers were restored or one was removed, it can have the only \
                 record of some pins: pin what you need of its list, and then run `ipfs-cluster-service state cleanup` there"
            }
            _ => {
                "the members can have imported different files: see \"Members have different pinsets\" in \
                 docs/operations/recovery.md"
            }
        };
        format!(
            "{} has a different pinset than this peer: if both can store changes, {advice}",
            self.roster.title(peer)
        )
    }

    /// Whether this peer has begun next to a pinset of the reference, and has no pins yet.
    pub(crate) fn lacks_import(&self) -> Result<bool, ClusterError> {
        blocking(|| {
            let is_noted = UNIMPORTED.get(&*self.store)?.is_some();
            if is_noted && !self.state.is_empty()? {
                let _the_next_call_retries = UNIMPORTED.set(&*self.store, None);
                return Ok(false);
            }
            Ok(is_noted)
        })
    }

    /// Whether this peer has no pins since a cleanup.
    pub(crate) fn is_pinset_removed(&self) -> Result<bool, ClusterError> {
        blocking(|| {
            Ok(self.state.is_empty()? && former::since(&*self.store)?.is_some() && !former::is_imported(&*self.store)?)
        })
    }

    pub(super) fn pin_problems(&self, copies: &Copies, facts: &Facts) -> Result<Vec<Problem>, ClusterError> {
        let (below, takers) = (&copies.below, self.planner.takers(&self.planner.choice(facts.clone())));
        let crowded = self.state.placements()?.into_iter().filter(|(at, _)| is_crowded(facts, &at.peers, &takers));
        let too_few = match *self.is_repinning_disabled.get() {
            true => {
                "fewer copies than the minimum: peers that are down or fail are not replaced, because cluster.disable_repinning is set"
            }
            false => "fewer copies than the minimum: new copies will be made if there are enough other peers",
        };
        // The form that has lost a conflict stays only while its root is pinned.
        let no_copy = match copies.lacks_part {
            true => {
                "no copy at any present peer: start the peers that have the content, or add it again. Sharded content can \
                     still be stored in an earlier form: try `ipfs-cluster-ctl get` with its root, and add that with --shard"
            }
            false => {
                "no copy at any present peer: start the peers that have the content, or add it again. Before you unpin it, \
                 try `ipfs-cluster-ctl get`: other peers can have its blocks, also one that drains"
            }
        };
        let restorable = blocking(|| known::restorable(&*self.state))?.pins;
        let without_copy = below.without_copy + copies.awaited + copies.never_arrived;
        let counts = [
            (ProblemKind::NoCopy, below.without_copy, no_copy),
            (
                ProblemKind::NoCopyYet,
                copies.awaited,
                "no copy yet, and no blocks are arriving: see `ipfs-cluster-ctl explain CID`",
            ),
            (
                ProblemKind::NeverArrived,
                copies.never_arrived,
                "content that has never arrived: its owner can provide it or unpin it \
                 (`ipfs-cluster-ctl explain CID` has the cause)",
            ),
            (ProblemKind::TooFewCopies, below.pins.saturating_sub(without_copy), too_few),
            (ProblemKind::PinErrors, copies.failed, "an error: see `ipfs-cluster-ctl explain CID`"),
            (
                ProblemKind::CrowdedSite,
                crowded.map(|(_, pins)| pins).sum(),
                "several copies at one site, while another has fewer: run `ipfs-cluster-ctl peers rebalance`",
            ),
        ];
        let counted = counts.into_iter().filter(|(_, pins, _)| *pins > 0).map(|(kind, pins, text)| {
            let advice = match (kind, restorable.min(pins)) {
                (ProblemKind::NoCopy | ProblemKind::NoCopyYet, found @ 1..) => {
                    format!(". The backups have the content of {found}: run `ipfs-cluster-ctl backup restore --lost`")
                }
                _ => String::new(),
            };
            match pins {
                1 => Problem::new(kind, format!("1 pin has {text}{advice}")),
                _ => Problem::new(kind, format!("{pins} pins have {text}{advice}")).of_pins(pins),
            }
        });
        let partial = "not all queued pins were examined, because they are very many, or a peer is slow or cannot list them: ask again later";
        Ok(counted.chain(copies.is_partial.then(|| Problem::new(ProblemKind::NoEvidence, partial))).collect())
    }
}
