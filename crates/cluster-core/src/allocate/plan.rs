//! Decides where the copies of a pin move: when a holder drains, is lost or fails, when the copies are crowded at one
//! site, and when other peers have more room.
//!
//! A plan only changes allocations. The old holder keeps its copy until the new ones are checked
//! ([`leaving`](crate::pinset::leaving)), so no plan can lose content.

use super::facts::{Facts, Fate, Reach};
use super::request::Shortage;
use super::room::Room;
use cluster_types::PeerId;
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// Differences of free space below this part of the largest one are not worth a move.
const TOLERANCE: u64 = 20;

/// What a peer has said about its copy of a pin.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Held {
    /// It has all blocks, whether or not the pin is still allocated to it.
    Complete,
    /// It has failed to pin the content again and again.
    Failing,
}

/// One pin.
#[derive(Debug, Clone, Copy)]
pub struct Case<'a> {
    /// Its allocations, as they are stored.
    pub allocations: &'a [PeerId],
    /// The minimum and the maximum of its copies.
    pub wanted: (usize, usize),
    /// Its size; 0 if that is not known.
    pub bytes: u64,
    /// Its copies, as far as they are known.
    pub copies: &'a BTreeMap<PeerId, Held>,
    /// The peers that can take it, in the allocator's order.
    pub order: &'a [PeerId],
}

/// How far a plan goes. Each goal includes those before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Goal {
    /// The pin has its minimum of copies, at peers that stay and work.
    Copies,
    /// The copies are at as many sites as possible.
    Spread,
    /// The peers of a site have about the same free space.
    Balance,
}

/// Where a pin should be.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Plan {
    /// The new allocations; the stored ones, in their order, if nothing moves.
    pub allocations: Vec<PeerId>,
    /// Set if too few peers can take the pin.
    pub shortage: Option<Shortage>,
}

/// Plans the moves of one pin. The caller counts them in `room`, if it carries them out.
#[must_use]
pub fn plan(facts: &Facts, room: &Room, case: &Case<'_>, goal: Goal) -> Plan {
    let planning = Planning { facts, room, case };
    let mut plan = planning.replace();
    // Moves that are not needed wait while a holder is away.
    if plan.shortage.is_none() && plan.allocations.iter().all(|peer| facts.of(peer).is_usable()) {
        while goal >= Goal::Spread
            && let Some((at, to)) = planning.spreading(&plan.allocations)
        {
            plan.allocations[at] = to;
        }
        if goal == Goal::Balance
            && plan.allocations == case.allocations
            && let Some((at, to)) = planning.balancing()
        {
            plan.allocations[at] = to;
        }
    }
    plan
}

/// Whether the peers in `order` can spread copies with these allocations over more sites.
#[must_use]
pub fn is_crowded(facts: &Facts, allocations: &[PeerId], order: &[PeerId]) -> bool {
    let case = Case { allocations, wanted: (0, allocations.len()), bytes: 0, copies: &BTreeMap::new(), order };
    let planned = |goal| plan(facts, &Room::default(), &case, goal).allocations;
    planned(Goal::Spread) != planned(Goal::Copies)
}

struct Planning<'a> {
    facts: &'a Facts,
    room: &'a Room,
    case: &'a Case<'a>,
}

/// The allocated peers of a pin, by what becomes of them.
#[derive(Default)]
struct Holders {
    staying: Vec<PeerId>,
    /// Those that are down, but may return soon.
    away: Vec<PeerId>,
    draining: Vec<PeerId>,
    /// Those that add no copy: they are lost, fail, or use the daemon of another holder.
    useless: Vec<PeerId>,
    removed: usize,
}

impl Planning<'_> {
    /// Replaces the holders that leave or fail. Others that add no copy stay, unless the minimum requires a change.
    fn replace(&self) -> Plan {
        let ((min, max), Holders { staying, away, draining, useless, removed }) = (self.case.wanted, self.holders());
        let leaving = draining.len() + removed;
        // A peer that leaves waits for the other copies, so it must not depend on one that is away.
        let counted = staying.len() + if leaving > 0 { 0 } else { away.len() };
        if leaving == 0 && counted >= min && !useless.iter().any(|peer| self.is_failing(peer)) {
            return Plan { allocations: self.case.allocations.to_vec(), shortage: None };
        }
        let (needed, wanted) = (min.saturating_sub(counted), max.saturating_sub(counted));
        let (mut allocations, mut available) = (staying, 0);
        while available < needed.max(leaving + useless.len()).min(wanted)
            && let Some(peer) = self.best(&allocations)
        {
            allocations.push(peer);
            available += 1;
        }
        let number = |count: usize| i64::try_from(count).unwrap_or(i64::MAX);
        let shortage =
            (available < needed).then(|| Shortage { needed: number(needed), wanted: number(wanted), available });
        // A doubtful holder is better than none.
        let unreplaced = useless.into_iter().skip(available.saturating_sub(leaving));
        let doubtful = draining.into_iter().filter(|_| shortage.is_some()).chain(unreplaced);
        let rest: Vec<PeerId> = away.into_iter().chain(doubtful).take(max.saturating_sub(allocations.len())).collect();
        allocations.extend(rest);
        let stored = self.case.allocations;
        let is_same = allocations.len() == stored.len() && stored.iter().all(|peer| allocations.contains(peer));
        Plan { allocations: if is_same { stored.to_vec() } else { allocations }, shortage }
    }

    fn holders(&self) -> Holders {
        let mut holders = Holders::default();
        for peer in self.case.allocations {
            let member = self.facts.of(peer);
            match (member.fate, member.reach) {
                (Fate::Removed, _) => holders.removed += 1,
                (Fate::Drains, _) => holders.draining.push(*peer),
                (_, Reach::Down) => holders.away.push(*peer),
                (_, Reach::Up) if !self.is_failing(peer) && !self.shares_store(peer, &holders.staying) => {
                    holders.staying.push(*peer);
                }
                _ => holders.useless.push(*peer),
            }
        }
        holders
    }

    /// The best peer for a copy next to these: at the emptiest site, then one that has the blocks, then by the
    /// allocator.
    fn best(&self, holders: &[PeerId]) -> Option<PeerId> {
        self.candidates(holders).min_by_key(|peer| (self.facts.crowding(peer, holders), !self.has_blocks(peer)))
    }

    fn candidates<'a>(&'a self, holders: &'a [PeerId]) -> impl Iterator<Item = PeerId> + 'a {
        self.case.order.iter().copied().filter(move |peer| {
            let fits = self.has_blocks(peer) || self.room.free(peer).is_none_or(|free| free >= self.case.bytes);
            let is_new = !self.shares_store(peer, holders) && !self.shares_store(peer, self.case.allocations);
            self.facts.of(peer).is_usable() && fits && is_new
        })
    }

    /// Content that nobody has fails everywhere, so that does not count.
    fn is_failing(&self, peer: &PeerId) -> bool {
        self.case.copies.get(peer) == Some(&Held::Failing)
            && self.case.copies.keys().any(|other| self.has_blocks(other))
    }

    fn has_blocks(&self, peer: &PeerId) -> bool {
        self.case.copies.get(peer) == Some(&Held::Complete)
    }

    fn shares_store(&self, peer: &PeerId, others: &[PeerId]) -> bool {
        let store = self.facts.store_of(peer);
        others.iter().any(|other| self.facts.store_of(other) == store)
    }

    /// The place of a holder at a crowded site, and the peer that should replace it. Each such move lowers the
    /// crowding, and no former holder is chosen, so there are only a few.
    fn spreading(&self, holders: &[PeerId]) -> Option<(usize, PeerId)> {
        if holders.iter().chain(self.case.order).any(|peer| self.facts.of(peer).site.is_none()) {
            return None;
        }
        let crowding = |at: &usize| self.facts.crowding(&holders[*at], holders);
        let at = (0..holders.len()).max_by_key(|at| (crowding(at), !self.has_blocks(&holders[*at])))?;
        let others = [&holders[..at], &holders[at + 1..]].concat();
        self.best(&others).filter(|to| self.facts.crowding(to, &others) < crowding(&at)).map(|to| (at, to))
    }

    /// The place of the holder with the least room, and the peer of its site with the most. The difference between the
    /// two must become smaller by the move, and not only change its direction.
    fn balancing(&self) -> Option<(usize, PeerId)> {
        let (holders, bytes) = (self.case.allocations, self.case.bytes);
        let (least, at) = (0..holders.len()).filter_map(|at| Some((self.room.free(&holders[at])?, at))).min()?;
        let site = &self.facts.of(&holders[at]).site;
        let neighbours = self.candidates(holders).filter(|peer| self.facts.of(peer).site == *site);
        let (Reverse(most), to) = neighbours.filter_map(|peer| Some((Reverse(self.room.free(&peer)?), peer))).min()?;
        let difference = most.saturating_sub(least);
        let is_worth = bytes > 0 && difference > self.room.most() / TOLERANCE && difference >= bytes.saturating_mul(2);
        is_worth.then_some((at, to))
    }
}

#[cfg(test)]
mod tests;
