//! Plans and logs the moves of many pins, from the facts of one moment.

use super::{Choice, Planner};
use cluster_component::component::{Basis, Decision, Verdict};
use cluster_component::errors::ClusterError;
use cluster_component::tasks::blocking;
use cluster_core::allocate::facts::{Facts, Fate, Reach};
use cluster_core::allocate::plan::{Case, Goal, Held, Plan, plan};
use cluster_core::allocate::room::Room;
use cluster_types::copies::{self, CopyState, Counting, PeerCopy};
use cluster_types::{Cid, Edit, PeerId, Pin, PinInfoShort};
use std::collections::{BTreeMap, BTreeSet};

/// After this many attempts, a peer counts as failing for a pin.
const FAILING_FROM: u32 = 3;

/// A pin as it was read, and its new allocations.
pub(super) type Move = (Pin, Vec<PeerId>);

/// The state of one pass. It counts what it has assigned.
pub(super) struct Pass<'a> {
    planner: &'a Planner,
    pub(super) choice: Choice,
    pub(super) room: Room,
    /// The peers that are up, less those that did not answer. A peer that has just stopped still has valid metrics.
    answering: BTreeSet<PeerId>,
    /// Whether pins are skipped unless a peer that answers has their content.
    pub(super) needs_source: bool,
}

impl<'a> Pass<'a> {
    pub(super) fn new(planner: &'a Planner, facts: Facts) -> Self {
        let answering = facts.up().copied().collect();
        Self { planner, choice: planner.choice(facts), room: planner.room(), answering, needs_source: false }
    }

    /// Plans one pin without asking anybody, and without counting it.
    pub(super) fn sketch(&self, pin: &Pin, goal: Goal, bytes: u64) -> Result<Plan, ClusterError> {
        self.plan(pin, goal, bytes, &BTreeMap::new())
    }

    /// Asks the peers about these pins, and plans them.
    pub(super) async fn plans(&mut self, pins: Vec<Pin>, goal: Goal) -> Result<Vec<(Pin, Plan)>, ClusterError> {
        let cids: Vec<Cid> = pins.iter().map(|pin| pin.cid).collect();
        let survey = self.planner.census.survey(&mut self.answering, &cids).await;
        let mut plans = Vec::with_capacity(pins.len());
        for pin in pins {
            if self.needs_source && survey.count(&pin.cid, Counting::Available) == 0 {
                continue;
            }
            let bytes = self.planner.size_of(&pin)?.max(copies::bytes(survey.of(&pin.cid)));
            let plan = self.plan(&pin, goal, bytes, &self.held(survey.of(&pin.cid)))?;
            self.room.assign(&pin.allocations, &plan.allocations, bytes);
            plans.push((pin, plan));
        }
        Ok(plans)
    }

    /// As [`plans`](Self::plans), but only the pins that move.
    pub(super) async fn moves(&mut self, pins: Vec<Pin>, goal: Goal) -> Result<Vec<Move>, ClusterError> {
        let plans = self.plans(pins, goal).await?.into_iter().map(|(pin, plan)| (pin, plan.allocations));
        Ok(plans.filter(|(pin, allocations)| *allocations != pin.allocations).collect())
    }

    /// The errors of a peer that has just started do not count, unless a draining peer waits for the copy.
    fn held(&self, copies: &[PeerCopy]) -> BTreeMap<PeerId, Held> {
        let is_complete = |copy: &PeerCopy| copy.state.counts(Counting::Available);
        let is_awaited =
            copies.iter().any(|copy| is_complete(copy) && self.choice.facts.of(&copy.peer).fate == Fate::Drains);
        let held = |copy: &PeerCopy| {
            let is_failing = keeps_failing(&copy.said) && (is_awaited || self.planner.roster.is_steady(&copy.peer));
            is_complete(copy).then_some(Held::Complete).or(is_failing.then_some(Held::Failing))
        };
        copies.iter().filter_map(|copy| Some((copy.peer, held(copy)?))).collect()
    }

    /// Peers that did not answer are used only if the pin cannot do without them.
    fn plan(&self, pin: &Pin, goal: Goal, bytes: u64, copies: &BTreeMap<PeerId, Held>) -> Result<Plan, ClusterError> {
        // An import by an earlier build can have left invalid factors.
        let count = |factor: i32| if pin.is_everywhere() { 0 } else { cluster_types::copies::needed(factor) };
        let wanted = (count(pin.options.replication_factor_min), count(pin.options.replication_factor_max));
        let among = |order: &[PeerId]| {
            let case = Case { allocations: &pin.allocations, wanted, bytes, copies, order };
            plan(&self.choice.facts, &self.room, &case, goal)
        };
        let all = self.planner.free_peers(&self.choice, &self.room, pin)?;
        let answering: Vec<PeerId> = all.iter().filter(|peer| self.answering.contains(peer)).copied().collect();
        let plan = among(&answering);
        Ok(if plan.shortage.is_some() && answering.len() < all.len() { among(&all) } else { plan })
    }
}

/// Whether a pin has failed several times at a peer, and is not making progress now.
pub(super) fn keeps_failing(at: &PinInfoShort) -> bool {
    let has_failed = match CopyState::of(at.status, &at.error) {
        CopyState::Failed(_) | CopyState::Damaged(_) => true,
        CopyState::Retrying(_) => at.progress.is_none_or(|progress| progress.bytes == 0),
        _ => false,
    };
    has_failed && at.attempt_count >= FAILING_FROM
}

impl Planner {
    /// The facts, in which holders that send no pings but answer a call are up. Their messages may only be lost.
    pub(super) async fn probed(&self, mut facts: Facts) -> Result<Facts, ClusterError> {
        let mut silent = self.roster.missing().await?;
        let placed = self.roster.allocated()?;
        silent.retain(|peer| placed.contains(peer));
        for peer in self.census.answering(silent).await {
            facts.members.entry(peer).or_default().reach = Reach::Up;
        }
        Ok(facts)
    }

    /// Logs the new placements, together, so that they share a sync. Returns how many. A pin that was changed or
    /// unpinned since it was read stays as it is.
    pub(super) async fn log_all(&self, moves: Vec<Move>) -> Result<usize, ClusterError> {
        if moves.is_empty() {
            return Ok(0);
        }
        self.consensus.wait_for_sync().await?; // So that all acknowledged changes are visible.
        let mut decisions = Vec::new();
        blocking(|| {
            for (pin, allocations) in moves {
                let basis = Basis::of(pin.cid, &self.state.requests(&pin.cid)?);
                if self.state.get(&pin.cid)?.as_ref() == Some(&pin) {
                    tracing::info!(cid = %pin.cid, ?allocations, "reallocating a pin");
                    decisions.push(Decision::new(vec![basis], vec![Edit::Place(pin.cid, allocations)]));
                }
            }
            Ok::<_, ClusterError>(())
        })?;
        if decisions.is_empty() {
            return Ok(0);
        }
        let verdicts = self.consensus.log_decisions(decisions).await?;
        Ok(verdicts.into_iter().filter(|verdict| *verdict == Verdict::Applied).count())
    }

    /// As [`log_all`](Self::log_all), for moves that no client has just asked for. Peers that know no requests get
    /// a move as a whole pin, which would undo what clients do out of reach.
    pub(super) async fn log_with_majority(&self, moves: Vec<Move>) -> Result<usize, ClusterError> {
        if moves.is_empty() {
            return Ok(0);
        }
        if !self.hears_majority().await? {
            return Err(ClusterError::NotReady("most members do not answer, so this peer moves no copies"));
        }
        self.log_all(moves).await
    }
}
