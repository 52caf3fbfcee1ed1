//! Moving pins away from a peer: when it is draining or lost, or was removed from the cluster.
//!
//! Which peer moves a pin is decided without communication: it is the member whose ID is closest to the CID. Moving
//! never leaves a pin with fewer peers than its minimum, and a peer that answers a call does not count as lost.

use super::MainCluster;
use super::allocation::Choice;
use cluster_component::PageStream;
use cluster_component::errors::{ClusterError, StateError};
use cluster_component::ports::in_time;
use cluster_component::rpc::{Cluster as ClusterRpc, RpcErrorKind, Target};
use cluster_component::tasks::blocking;
use cluster_core::allocate::Shortage;
use cluster_core::allocate::closest::is_closest;
use cluster_core::allocate::replace::Loss;
use cluster_types::{PeerId, Pin, PinType, Placement};
use futures::StreamExt;
use futures::future::join_all;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// How long a peer that sends no pings can take to answer a call, before it counts as lost.
const CALL_TIMEOUT: Duration = Duration::from_secs(10);

/// The result of one pass over the pinset.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct Healed {
    /// The number of pins that were moved to other peers.
    pub(super) moved: usize,
    /// The number of pins that stay with fewer peers than their minimum, because there are no other peers, or because
    /// it is not certain that their peers are lost.
    pub(super) short: usize,
    /// The number of pins that another peer is to move.
    pub(super) of_others: usize,
    /// When a peer will have been absent for long enough to be replaced.
    pub(super) again_in: Option<Duration>,
}

impl MainCluster {
    /// Moves pins to other members: those of draining peers, and with `replaces_lost` those that too few members hold.
    /// `for_others`: also those that another peer should have moved by now. That one may be a follower, or not allowed to.
    pub(super) async fn heal(&self, replaces_lost: bool, for_others: bool) -> Result<Healed, ClusterError> {
        let (me, draining) = (self.parts.rpc.me(), self.draining());
        if !replaces_lost && draining.is_empty() {
            return Ok(Healed::default());
        }
        let (mut choice, mut healed, mut answers) = (self.choice().await?, Healed::default(), BTreeMap::new());
        choice.members = self.members_present().await?.difference(&draining).copied().collect();
        let mut actors = choice.members.clone();
        actors.retain(|peer| self.parts.consensus.trusts(peer));
        let is_affected = {
            let (members, draining) = (choice.members.clone(), draining.clone());
            move |placement: &Placement| {
                let holders = placement.peers.iter().filter(|peer| members.contains(peer)).count();
                let is_short = i64::try_from(holders).is_ok_and(|holders| holders < i64::from(placement.minimum));
                replaces_lost && is_short || placement.peers.iter().any(|peer| draining.contains(peer))
            }
        };
        let mut pages = self.placed(Arc::new(is_affected));
        while let Some(page) = pages.next().await {
            let mut moves = Vec::new();
            for pin in page? {
                let is_mine = actors.contains(&me) && is_closest(&me, &actors, &pin.cid);
                if !is_mine && !for_others {
                    healed.of_others += 1;
                    continue;
                }
                let (leaving, silent): (BTreeSet<PeerId>, BTreeSet<PeerId>) = pin
                    .allocations
                    .iter()
                    .filter(|peer| !choice.members.contains(peer))
                    .partition(|p| draining.contains(p));
                let (mut gone, again_in) = match replaces_lost {
                    true => self.lost_among(&silent, &mut answers).await,
                    false => Default::default(),
                };
                healed.again_in = healed.again_in.into_iter().chain(again_in).min();
                gone.extend(&leaving);
                // Silent peers keep the pin unless they are lost. But a draining peer waits until others hold it, so those
                // that do not answer must not be counted on.
                let mut keeping: BTreeSet<PeerId> = silent.difference(&gone).copied().collect();
                if !leaving.is_empty() {
                    keeping = self.answering(&keeping, &mut answers).await;
                }
                let holders = choice.members.union(&keeping).copied().collect();
                let loss = loss(&holders, &pin, &gone);
                if leaving.is_empty() && !loss.is_too_few() {
                    healed.short += usize::from(again_in.is_none());
                    continue;
                }
                match loss.replaced(&self.successors(&choice, &pin, &loss, &mut answers).await?) {
                    Ok(allocations) => moves.push((pin, allocations)),
                    Err(_) => healed.short += 1,
                }
            }
            healed.moved += self.log_all(moves).await?;
        }
        Ok(healed)
    }

    /// Moves every pin of a peer to others. Returns how many were moved. Unless the peer is gone already, nothing is
    /// changed if any pin would be left with fewer peers than its minimum.
    pub(super) async fn reallocate_from(&self, peer: PeerId, is_gone: bool) -> Result<usize, ClusterError> {
        if !is_gone {
            self.check_reallocation(peer).await?;
        }
        let mut choice = self.choice().await?;
        choice.members.remove(&peer);
        let gone = BTreeSet::from([peer]);
        let (mut moved, mut answers, mut pages) = (0, BTreeMap::new(), self.pins_of(peer));
        while let Some(page) = pages.next().await {
            let mut moves = Vec::new();
            for pin in page? {
                let loss = loss(&choice.members, &pin, &gone);
                let allocations = loss.left_with(&self.successors(&choice, &pin, &loss, &mut answers).await?);
                moves.push((pin, allocations));
            }
            moved += self.log_all(moves).await?;
        }
        Ok(moved)
    }

    /// The pins that are allocated to a peer.
    pub(super) fn pins_of(&self, peer: PeerId) -> PageStream<Pin, StateError> {
        self.placed(Arc::new(move |placement: &Placement| placement.peers.contains(&peer)))
    }

    /// Checks that others can take every pin of a peer.
    ///
    /// # Errors
    /// How many pins would be held by fewer peers than their minimum.
    pub(super) async fn check_reallocation(&self, peer: PeerId) -> Result<(), ClusterError> {
        let mut choice = self.choice().await?;
        choice.members.remove(&peer);
        let gone = BTreeSet::from([peer]);
        let (mut stuck, mut example, mut pages) = (0_usize, None::<Pin>, self.pins_of(peer));
        while let Some(page) = pages.next().await {
            for pin in page? {
                if self.replaced(&choice, &pin, &gone)?.is_err() {
                    stuck += 1;
                    example.get_or_insert(pin);
                }
            }
        }
        let Some(Pin { cid, kind, options, .. }) = example else { return Ok(()) };
        let lower = match kind {
            PinType::Shard => format!(
                "add the sharded content of {:?} again with fewer copies, after unpinning its root (`pin ls --filter meta-pin`)",
                options.name
            ),
            _ => "pin again with a lower replication factor".into(),
        };
        let pins = if stuck == 1 { format!("the pin {cid}") } else { format!("{stuck} pins, such as {cid},") };
        Err(ClusterError::Invalid(format!(
            "cannot remove {peer}: {pins} would have fewer copies than the minimum. Add a peer, or {lower}. Nothing was changed"
        )))
    }

    pub(super) fn replaced(
        &self,
        choice: &Choice,
        pin: &Pin,
        gone: &BTreeSet<PeerId>,
    ) -> Result<Result<Vec<PeerId>, Shortage>, ClusterError> {
        Ok(loss(&choice.members, pin, gone).replaced(&self.free_peers(choice, pin)?))
    }

    /// Returns the peers that could take a pin, the best first. Those that do not answer a call come last: a peer that has
    /// just stopped still has valid metrics. Only as many are called as the pin needs. `known` has the answers of earlier calls.
    async fn successors(
        &self,
        choice: &Choice,
        pin: &Pin,
        loss: &Loss<'_>,
        known: &mut BTreeMap<PeerId, bool>,
    ) -> Result<Vec<PeerId>, ClusterError> {
        let mut order = self.free_peers(choice, pin)?;
        loop {
            order.sort_by_key(|peer| known.get(peer) == Some(&false));
            let chosen = loss.left_with(&order);
            let Some(peer) = order.iter().find(|peer| chosen.contains(peer) && !known.contains_key(peer)) else {
                return Ok(order);
            };
            known.insert(*peer, self.answers(peer).await);
        }
    }

    /// Logs pins with new allocations, together, so that they share a sync. Returns how many. A pin that was changed or
    /// unpinned since it was read (for example while a lost peer was called) stays as it is.
    pub(super) async fn log_all(&self, moves: Vec<(Pin, Vec<PeerId>)>) -> Result<usize, ClusterError> {
        if moves.is_empty() {
            return Ok(0);
        }
        self.parts.consensus.wait_for_sync().await?; // So that all acknowledged changes are visible.
        let mut pins = Vec::new();
        blocking(|| {
            for (pin, allocations) in moves {
                if self.state.get(&pin.cid)?.as_ref() == Some(&pin) {
                    tracing::info!(cid = %pin.cid, ?allocations, "reallocating a pin");
                    pins.push(Pin { allocations, ..pin });
                }
            }
            Ok::<_, ClusterError>(())
        })?;
        let moved = pins.len();
        let logged = join_all(pins.into_iter().map(|pin| self.parts.consensus.log_pin(pin))).await;
        logged.into_iter().collect::<Result<(), _>>()?;
        Ok(moved)
    }

    /// Returns those of the silent peers that have been absent for long enough and do not answer a call either, and when the
    /// next of them will have been. `known` has the answers of earlier calls.
    async fn lost_among(
        &self,
        silent: &BTreeSet<PeerId>,
        known: &mut BTreeMap<PeerId, bool>,
    ) -> (BTreeSet<PeerId>, Option<Duration>) {
        let (mut lost, mut again_in, delay) = (BTreeSet::new(), None::<Duration>, self.config.repinning_delay.get());
        for peer in silent {
            let early = delay.saturating_sub(self.absent_for(peer));
            if !early.is_zero() {
                again_in = Some(again_in.map_or(early, |known| known.min(early)));
                continue;
            }
            lost.insert(*peer);
        }
        let answering = self.answering(&lost, known).await;
        (lost.difference(&answering).copied().collect(), again_in)
    }

    /// Returns those of these peers that answer a call. `known` has the answers of earlier calls.
    async fn answering(&self, peers: &BTreeSet<PeerId>, known: &mut BTreeMap<PeerId, bool>) -> BTreeSet<PeerId> {
        let mut answering = BTreeSet::new();
        for peer in peers {
            let answers = match known.get(peer) {
                Some(answers) => *answers,
                None => self.answers(peer).await,
            };
            known.insert(*peer, answers);
            if answers {
                answering.insert(*peer);
            }
        }
        answering
    }

    /// Whether a peer answers a call. Refusing the call counts as an answer.
    pub(super) async fn answers(&self, peer: &PeerId) -> bool {
        let asking = self.parts.rpc.call::<ClusterRpc::Version>(Target::Peer(*peer), ());
        match in_time(&*self.parts.clock, CALL_TIMEOUT, asking).await {
            Some(Ok(_)) => true,
            Some(Err(error)) => error.kind == RpcErrorKind::Unauthorized,
            None => false,
        }
    }
}

fn loss<'a>(members: &'a BTreeSet<PeerId>, pin: &'a Pin, gone: &'a BTreeSet<PeerId>) -> Loss<'a> {
    let (min, max) = (pin.options.replication_factor_min, pin.options.replication_factor_max);
    Loss { stored: &pin.allocations, min, max, gone, members }
}
