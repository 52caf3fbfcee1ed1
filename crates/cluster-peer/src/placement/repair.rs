//! The work that the planner does by itself: it moves the pins of draining, lost and failing peers, and gives a site
//! its copies back after an outage.
//!
//! Which peer moves a pin is decided without communication: it is the member whose ID is closest to the CID.

use super::pass::{Pass, keeps_failing};
use super::{Planner, is_unplaced};
use crate::census::CALL_TIMEOUT;
use async_trait::async_trait;
use cluster_component::backoff::Backoff;
use cluster_component::component::WantedPlacement;
use cluster_component::errors::ClusterError;
use cluster_component::ports::{in_time, sleep};
use cluster_component::rpc::{Cluster as ClusterRpc, PinTracker as TrackerRpc, RpcErrorKind, Target};
use cluster_component::tasks::TaskScope;
use cluster_component::tasks::blocking;
use cluster_component::worker::{Step, Worker};
use cluster_core::allocate::closest::is_closest;
use cluster_core::allocate::facts::{Facts, Fate, Reach, needed};
use cluster_core::allocate::plan::{Goal, is_crowded};
use cluster_types::{Cid, PeerId, Pin, Placement, TrackerStatus};
use futures::StreamExt;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// How often the members are looked at. It is also the wait after the first pass that leaves work. That wait doubles,
/// up to the interval at which the pins are checked anyway.
const LOOKED_EVERY: Duration = Duration::from_secs(2);

/// While a peer drains, a pass runs at least this often, and asks for failed pins.
const DRAINED_EVERY: Duration = Duration::from_secs(30);

/// After this many passes in a row that have left pins to other peers, this peer moves them itself. The closest peer
/// can be one that does not move pins.
const LEFT_TO_OTHERS_MAX: u32 = 3;

/// After a start or a partition, a peer waits for the pinset of the others for at most this many ping intervals. While
/// clients change pins all the time, two digests are never equal.
const PINGS_TO_CATCH_UP: u32 = 8;

/// How many peers one pass asks for their failed pins. They take turns, so that the calls do not grow with the square
/// of the members.
const ASKED_FOR_FAILURES: usize = 8;

/// The worker that makes the passes.
struct Repairs {
    planner: Arc<Planner>,
    /// What the last pass began with. A change starts another.
    seen: Seen,
    next_pass: Duration,
    /// The waits after passes that leave work.
    backoff: Backoff,
    left_to_others: u32,
    /// When the peers were last asked for their failed pins, and how often that was done.
    asked_at: Duration,
    round: usize,
    /// Since when a majority is present, and whether this peer has had their pinset since.
    majority: Option<(Duration, bool)>,
}

#[derive(Debug, PartialEq, Eq, Default)]
struct Seen {
    present: Facts,
    lost: usize,
    repins: bool,
    /// The pins of draining peers. These can get more, from members that have not heard of the drain.
    draining_pins: u64,
}

/// The result of one pass, in pins.
#[derive(Debug, Default)]
struct Done {
    moved: usize,
    /// Those that no peer can take at the moment.
    stuck: usize,
    /// Those that another peer is to move.
    of_others: usize,
}

impl Planner {
    /// Starts the repairs. A follower makes none.
    pub(crate) fn start_repairs(self: &Arc<Self>, tasks: &TaskScope) {
        if self.config.get().follower_mode {
            return;
        }
        let repairs = Repairs {
            planner: Arc::clone(self),
            seen: Seen::default(),
            next_pass: Duration::ZERO,
            backoff: Backoff::new(LOOKED_EVERY, self.config.get().state_sync_interval.get()),
            left_to_others: 0,
            asked_at: self.clock.now().mono,
            round: 0,
            majority: None,
        };
        tasks.spawn_worker("cluster-repair", &self.clock, Backoff::new(LOOKED_EVERY, DRAINED_EVERY), Box::new(repairs));
    }

    /// Whether a member has the pinset of this peer. One that cannot say counts as having it.
    async fn has_same_pinset(&self, peer: PeerId) -> bool {
        let asking = self.rpc.call::<ClusterRpc::PinsetReport>(Target::Peer(peer), ());
        match in_time(&*self.clock, CALL_TIMEOUT, asking).await {
            Some(Ok(theirs)) => self.state.digest() == Ok(theirs.digest),
            Some(Err(error)) => error.kind != RpcErrorKind::Unreachable,
            None => false,
        }
    }
}

#[async_trait]
impl Worker for Repairs {
    async fn wait(&mut self) {
        sleep(&*self.planner.clock, LOOKED_EVERY).await;
    }

    async fn step(&mut self) -> Result<Step, ClusterError> {
        self.look().await
    }

    fn log(&self, error: &ClusterError) {
        tracing::warn!(%error, "cannot reallocate pins, retrying");
    }
}

impl Repairs {
    fn now(&self) -> Duration {
        self.planner.clock.now().mono
    }

    async fn look(&mut self) -> Result<Step, ClusterError> {
        let planner = Arc::clone(&self.planner);
        let Planner { roster, config, .. } = &*planner;
        let present = roster.facts_of_present().await?;
        roster.note_times(&present);
        let seen = Seen {
            present,
            repins: !config.get().disable_repinning,
            lost: roster.lost(),
            draining_pins: self.planner.allocated_to(&roster.draining())?,
        };
        let is_new = (&seen.present, seen.lost, seen.repins) != (&self.seen.present, self.seen.lost, self.seen.repins);
        let has_unplaced = self.planner.has_unplaced.swap(false, Ordering::Relaxed);
        if is_new || has_unplaced || seen.draining_pins > self.seen.draining_pins {
            self.next_pass = Duration::ZERO;
            self.backoff.reset();
        }
        self.seen = seen;
        if self.now() < self.next_pass || !self.may_move().await? {
            return Ok(Step::Skipped);
        }
        let done = self.pass().await?;
        if done.moved + done.stuck > 0 {
            tracing::info!(moved = done.moved, stuck = done.stuck, "checked the pins that need other peers");
        }
        self.left_to_others = if done.of_others > 0 { self.left_to_others + 1 } else { 0 };
        let pause = if done.stuck + done.of_others == 0 {
            self.backoff.reset();
            config.get().state_sync_interval.get()
        } else {
            // The peers that could take the pins may not have published their metrics yet.
            self.backoff.next_pause()
        };
        self.next_pass = self.now() + pause;
        if let Some(due) = self.next_failures() {
            self.next_pass = self.next_pass.min(due);
        }
        if self.seen.draining_pins > 0 {
            self.next_pass = self.next_pass.min(self.now() + DRAINED_EVERY);
        }
        Ok(Step::Done)
    }

    /// When the peers are asked for their failed pins. A draining peer waits for the new copies of its pins, so then
    /// they are asked often, and also without repinning.
    fn next_failures(&self) -> Option<Duration> {
        let Planner { roster, config, .. } = &*self.planner;
        let usual = (!config.get().disable_repinning).then(|| config.get().state_sync_interval.get());
        let every = usual.into_iter().chain((!roster.draining().is_empty()).then_some(DRAINED_EVERY)).min()?;
        self.majority.map(|_| self.asked_at + every)
    }

    /// A peer that may lack changes of the others moves nothing, unless it can [repair alone](super::roster::Quorum).
    async fn may_move(&mut self) -> Result<bool, ClusterError> {
        let planner = &*self.planner;
        let now = self.now();
        let quorum = planner.roster.quorum().await?;
        if let Some(problem) = quorum.problem() {
            if self.majority.take().is_some() {
                tracing::warn!("{problem}");
            }
            return Ok(quorum.repairs_alone && !planner.consensus.is_catching_up());
        }
        let (since, is_current) = self.majority.get_or_insert_with(|| {
            planner.roster.wait_again();
            (now, false)
        });
        *is_current = *is_current
            || now >= *since + planner.config.get().monitor_ping_interval.get() * PINGS_TO_CATCH_UP
            || planner.has_majority(|peer| planner.has_same_pinset(peer)).await?;
        Ok(*is_current && !planner.consensus.is_catching_up())
    }

    async fn pass(&mut self) -> Result<Done, ClusterError> {
        let planner = &*Arc::clone(&self.planner);
        let repins = !planner.config.get().disable_repinning;
        let mut facts = planner.roster.facts().await?;
        let mut done = Done::default();
        let actors = self.actors(&facts).await?;
        if planner.state.placements()?.keys().any(|placement| needs_peers(&facts, placement, repins)) {
            facts = planner.probed(facts).await?;
            let known = facts.clone();
            let wanted = Arc::new(move |placement: &Placement| needs_peers(&known, placement, repins));
            let mut pass = Pass::new(planner, facts.clone());
            // Otherwise a peer that is cut off would allocate every pin to itself.
            pass.needs_source = self.majority.is_none();
            self.move_placed(&mut pass, &actors, wanted, Goal::Copies, &mut done).await?;
        }
        let mut pass = Pass::new(planner, facts);
        if repins && self.majority.is_some() {
            self.restore_sites(&mut pass, &actors, &mut done).await?;
        }
        if self.next_failures().is_some_and(|due| due <= self.now()) {
            self.leave_failing(&mut pass, &actors, &mut done).await?;
        }
        Ok(done)
    }

    /// The members among which the pins are divided. `None`: this peer moves all of them.
    async fn actors(&self, facts: &Facts) -> Result<Option<BTreeSet<PeerId>>, ClusterError> {
        let mut actors = self.planner.roster.quorum().await?.present;
        actors.retain(|peer| facts.of(peer).fate == Fate::Stays);
        Ok((self.left_to_others < LEFT_TO_OTHERS_MAX).then_some(actors))
    }

    /// Whether this peer moves a pin.
    fn takes(&self, cid: &Cid, actors: &Option<BTreeSet<PeerId>>) -> bool {
        let me = self.planner.rpc.me();
        actors.as_ref().is_none_or(|actors| actors.contains(&me) && is_closest(&me, actors, cid))
    }

    async fn move_placed(
        &self,
        pass: &mut Pass<'_>,
        actors: &Option<BTreeSet<PeerId>>,
        wanted: WantedPlacement,
        goal: Goal,
        done: &mut Done,
    ) -> Result<(), ClusterError> {
        let mut pages = self.planner.placed(wanted);
        while let Some(page) = pages.next().await {
            let (pins, of_others): (Vec<Pin>, _) = page?.into_iter().partition(|pin| self.takes(&pin.cid, actors));
            let count = pins.len();
            let mut movable = Vec::new();
            done.of_others += of_others.len();
            // The peers are asked only about pins that can move.
            for pin in pins {
                if pass.sketch(&pin, goal, 0)?.allocations != pin.allocations {
                    movable.push(pin);
                }
            }
            let moves = pass.moves(movable, goal).await?;
            let moved = match self.majority {
                Some(_) => self.planner.log_with_majority(moves).await?,
                None => self.planner.log_all(moves).await?,
            };
            done.moved += moved;
            done.stuck += count - moved;
        }
        Ok(())
    }

    /// Spreads crowded pins over the sites of the members that have returned. Other crowded pins wait for a rebalance:
    /// a client may have chosen their peers, and a new site is no reason to copy half of the content unasked.
    async fn restore_sites(
        &self,
        pass: &mut Pass<'_>,
        actors: &Option<BTreeSet<PeerId>>,
        done: &mut Done,
    ) -> Result<(), ClusterError> {
        let facts = pass.choice.facts.clone();
        let takers = self.planner.takers(&pass.choice);
        let mut returned = self.planner.roster.returned(&facts);
        let count = returned.len();
        returned.retain(|peer| takers.contains(peer));
        // Their metrics can be on their way.
        done.stuck += count - returned.len();
        let order = returned.clone();
        let left = done.stuck + done.of_others;
        let wanted = move |placement: &Placement| is_crowded(&facts, &placement.peers, &order);
        if !returned.is_empty() && self.planner.state.placements()?.keys().any(&wanted) {
            self.move_placed(pass, actors, Arc::new(wanted), Goal::Spread, done).await?;
        }
        if done.stuck + done.of_others == left {
            returned.into_iter().for_each(|peer| self.planner.roster.settle(peer));
        }
        Ok(())
    }

    /// Moves pins away from the peers at which they keep failing.
    async fn leave_failing(
        &mut self,
        pass: &mut Pass<'_>,
        actors: &Option<BTreeSet<PeerId>>,
        done: &mut Done,
    ) -> Result<(), ClusterError> {
        self.asked_at = self.now();
        let planner = &*self.planner;
        self.round += 1;
        // Most failed pins have no provider, so no peer can move them. This peer therefore does not track whether the
        // responsible peer acts: every few rounds, it handles all failed pins itself.
        let actors = if self.round.is_multiple_of(LEFT_TO_OTHERS_MAX as usize) { &None } else { actors };
        let up: Vec<PeerId> = pass.choice.facts.up().copied().collect();
        let asked = up.iter().cycle().skip(self.round * ASKED_FOR_FAILURES % up.len().max(1));
        for peer in asked.take(ASKED_FOR_FAILURES.min(up.len())).copied().collect::<Vec<_>>() {
            let mut pages = planner.rpc.stream::<TrackerRpc::StatusAll>(Target::Peer(peer), TrackerStatus::ERROR);
            while let Some(Some(Ok(page))) = in_time(&*planner.clock, CALL_TIMEOUT, pages.next()).await {
                let failing = page.iter().filter(|info| keeps_failing(&info.status) && self.takes(&info.cid, actors));
                let pins = failing.filter_map(|info| planner.state.get(&info.cid).transpose());
                let mut pins = blocking(|| pins.collect::<Result<Vec<Pin>, _>>())?;
                pins.retain(|pin| pin.allocations.contains(&peer));
                done.moved += planner.log_with_majority(pass.moves(pins, Goal::Copies).await?).await?;
            }
        }
        Ok(())
    }
}

/// Whether the pins of a placement have a draining holder, too few holders, or too few that are up or may return soon.
fn needs_peers(facts: &Facts, placement: &Placement, repins: bool) -> bool {
    let counted = placement.peers.iter().filter(|peer| facts.of(peer).reach != Reach::Lost);
    let is_short = repins && !placement.is_everywhere() && facts.stores(counted) < needed(placement);
    is_short
        || is_unplaced(placement.minimum, &placement.peers)
        || placement.peers.iter().any(|peer| facts.of(peer).fate == Fate::Drains)
}
