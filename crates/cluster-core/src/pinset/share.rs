//! Chooses the part of the pinset that a follower with limited storage pins (its share). Pins that are allocated to
//! this peer by name always belong to it. Then come as many of the pins for all peers as fit. If there is still space,
//! the peer can go on with pins that are allocated to one other peer, to two, and so on. Among pins with the same
//! number of allocations, each follower begins with different ones: together they store more than one of them could.

use cluster_types::{Cid, PeerId, Pin};
use ring::digest::{SHA256, digest};
use std::cmp::Ordering;
use std::collections::BTreeMap;

/// Maximum number of pins that are remembered because they did not fit. A share with more of them no longer grows.
const LEFT_MAX: usize = 10_000;

/// How often the share makes room for a pin that did not fit, because less important ones can have taken its space. That room is
/// an estimate, and each attempt fetches as much as fits.
const RETRIES_MAX: u8 = 3;

/// Number of pins in the first share, before their sizes are known.
const FIRST: u64 = 16;

/// The most by which a share is multiplied at once, because sizes differ.
const GROWTH_MAX: f64 = 8.0;

/// Growth by a smaller factor is not worth a change.
const GROWTH_MIN: f64 = 1.05;

/// The part of the space that the share should fill. Pins in flight need some space, and some pins are larger than
/// others.
const AIM: f64 = 0.9;

/// Storage space, in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Room {
    /// Space in use.
    pub used: u64,
    /// Space available in total.
    pub max: u64,
}

/// Which pins a peer with limited storage takes, in addition to those that name it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reach {
    /// Those for all peers.
    ForAll,
    /// Those for all peers, and after them those for others.
    ForOthers,
}

/// The position of a pin in the order in which a peer takes them: the number of its allocations, and a number that
/// differs at each peer.
pub type Place = (usize, u64);

/// The place behind all pins.
const END: Place = (usize::MAX, u64::MAX);

/// The place of a pin that names this peer, while it waits for room.
const NAMED: Place = (0, 0);

/// How many pins there are with each number of allocations.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Ranks {
    reach: Reach,
    counts: BTreeMap<usize, u64>,
    /// The pins out of reach, which are not in `counts`.
    others: u64,
}

impl Ranks {
    /// No pins.
    #[must_use]
    pub fn new(reach: Reach) -> Self {
        Self { reach, counts: BTreeMap::new(), others: 0 }
    }

    /// The number of allocations of a pin, if it is within reach. Pins for all peers have none.
    fn of(&self, pin: &Pin) -> Option<usize> {
        match self.reach {
            _ if pin.is_everywhere() => Some(0),
            Reach::ForAll => None,
            Reach::ForOthers => Some(pin.allocations.len()),
        }
    }

    /// Counts a pin.
    pub fn count(&mut self, pin: &Pin) {
        *self.of(pin).map_or(&mut self.others, |rank| self.counts.entry(rank).or_default()) += 1;
    }

    /// The number of pins within reach.
    fn total(&self) -> f64 {
        self.counts.values().sum::<u64>() as f64
    }

    /// The part of the pins within reach that is this number of CIDs, in a pinset of `pins`.
    fn part(&self, items: u64, pins: u64) -> f64 {
        let within_reach = pins as f64 * self.total() / (self.total() + self.others as f64).max(1.0);
        items as f64 / within_reach.max(items as f64)
    }

    /// The part of the pins within reach that is expected before a place, from 0 to 1.
    fn before(&self, (rank, number): Place) -> f64 {
        let fewer: u64 = self.counts.range(..rank).map(|(_, count)| count).sum();
        let same = self.counts.get(&rank).map_or(0.0, |count| *count as f64 * (number as f64 / u64::MAX as f64));
        (fewer as f64 + same) / self.total().max(1.0)
    }

    /// The place that is behind this part of the pins.
    fn behind(&self, part: f64) -> Place {
        let mut pins = part * self.total();
        for (rank, count) in &self.counts {
            let count = *count as f64;
            if pins < count {
                return (*rank, (pins / count * u64::MAX as f64) as u64);
            }
            pins -= count;
        }
        END
    }
}

/// A pin that did not fit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Misfit {
    place: Place,
    retries: u8,
    state: Left,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Left {
    /// It waits for room.
    Waiting,
    /// It belongs to the share again.
    Retried,
    /// It has no retries left.
    TooLarge,
}

/// The share of one peer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Share {
    me: PeerId,
    ranks: Ranks,
    /// The share contains the pins before this place.
    end: Place,
    /// The bytes that the share used when all of it was pinned, and the number of pins in the pinset at that time.
    measured: Option<(u64, u64)>,
    /// Pins that did not fit.
    left: BTreeMap<Cid, Misfit>,
}

impl Share {
    /// The share of a peer that has not pinned anything yet.
    #[must_use]
    pub fn new(me: PeerId, reach: Reach) -> Self {
        Self { me, ranks: Ranks::new(reach), end: (0, 0), measured: None, left: BTreeMap::new() }
    }

    /// Whether a pin belongs to the share.
    #[must_use]
    pub fn has(&self, pin: &Pin) -> bool {
        let is_taken = |place| place < self.end && self.left.get(&pin.cid).is_none_or(|it| it.state == Left::Retried);
        pin.allocations.contains(&self.me) || self.place(pin).is_some_and(is_taken)
    }

    /// The place of a pin. `None` if its place does not matter: it names this peer, or is out of reach.
    #[must_use]
    pub fn place(&self, pin: &Pin) -> Option<Place> {
        let rank = self.ranks.of(pin).filter(|_| !pin.allocations.contains(&self.me));
        rank.map(|rank| (rank, number(&self.me, &pin.cid)))
    }

    /// Returns a count of pins for [`recount`](Self::recount), which is still empty.
    #[must_use]
    pub fn uncounted(&self) -> Ranks {
        Ranks::new(self.ranks.reach)
    }

    /// Counts a new pin.
    pub fn count(&mut self, pin: &Pin) {
        self.ranks.count(pin);
    }

    /// Replaces the count of pins, after the whole pinset was read.
    pub fn recount(&mut self, ranks: Ranks) {
        self.ranks = ranks;
    }

    /// Extends the share to the places of pins that an earlier run has pinned. These use `used` bytes, and there are
    /// `pins` in the pinset, which must have been counted.
    pub fn resume(&mut self, mut held: Vec<Place>, used: u64, pins: u64) {
        held.sort_unstable();
        // The allocations of a CID may have changed since. If its place is far behind the others, so that most of the
        // pins before it are missing, it does not count.
        let total = self.ranks.total();
        let is_near = |(index, place): &(usize, &Place)| (index + 1) as f64 * 2.0 >= self.ranks.before(**place) * total;
        if let Some((_, (rank, number))) = held.iter().enumerate().rfind(is_near) {
            self.end = (*rank, number.saturating_add(1));
            self.measured = Some((used, pins));
        }
    }

    /// Notes a pin that did not fit, so that less important ones make room for it. Returns whether it has left the share for that
    /// time. One that names this peer stays, and gets room for as long as the tracker retries it.
    pub fn leave(&mut self, pin: &Pin) -> bool {
        let Some(place) = self.place(pin) else {
            if self.left.len() < LEFT_MAX {
                self.left.insert(pin.cid, Misfit { place: NAMED, retries: 0, state: Left::Waiting });
            }
            return false;
        };
        let retries = match self.left.get(&pin.cid) {
            None if self.left.len() < LEFT_MAX => 0,
            Some(Misfit { retries, state: Left::Retried, .. }) => retries + 1,
            _ => return false,
        };
        let state = if retries < RETRIES_MAX { Left::Waiting } else { Left::TooLarge };
        self.left.insert(pin.cid, Misfit { place, retries, state });
        true
    }

    /// Adapts the share. It grows once everything in it is pinned (`settled`). It shrinks if the pinset has grown to
    /// `pins` so that the share would need more than the available space, and if new CIDs do not fit. Returns how the
    /// new size compares with the old one.
    pub fn adapt(&mut self, room: Room, pins: u64, settled: bool) -> Ordering {
        let (before, part) = (self.end, self.ranks.before(self.end));
        // The size to begin with, before the sizes of pins are known.
        let first = self.ranks.part(FIRST, pins);
        let (max, aim) = (room.max as f64, room.max as f64 * AIM);
        let waiting = if settled { self.misfits(Left::Waiting) } else { 0.0 };
        if settled {
            // A pin that waits is assumed to be as large as those that are pinned.
            let held = (part * self.ranks.total() - waiting - self.misfits(Left::TooLarge)).max(1.0);
            let needed = room.used as f64 * (1.0 + waiting / held);
            // An empty share starts over.
            self.measured = (room.used > 0).then_some((needed as u64, pins));
        }
        let expected = self.measured.map(|(used, then)| used as f64 * pins as f64 / then.max(1) as f64);
        let most = if waiting > 0.0 { aim } else { max };
        let wanted = match expected {
            Some(expected) if expected > most => part * aim / expected,
            _ if waiting > 0.0 => {
                self.retry_from(NAMED);
                return Ordering::Greater;
            }
            Some(expected) if settled && aim / expected >= GROWTH_MIN && self.left.len() < LEFT_MAX => {
                (part * (aim / expected).min(GROWTH_MAX)).max(first).min(1.0)
            }
            None if settled || part > first => first,
            _ => part,
        };
        if wanted != part {
            self.end = self.ranks.behind(wanted);
            // That counts as a retry, so that the share comes to rest.
            self.retry_from(self.end);
        }
        if self.end != before
            && let (Some(expected), true) = (expected, part > 0.0)
        {
            // This is an estimate, until everything in the share is pinned.
            self.measured = Some(((expected * wanted / part) as u64, pins));
        }
        self.end.cmp(&before)
    }

    /// Ends the wait of the pins at or behind a place.
    fn retry_from(&mut self, first: Place) {
        for misfit in self.left.values_mut().filter(|it| it.place >= first && it.state == Left::Waiting) {
            misfit.state = Left::Retried;
        }
        self.left.retain(|_, it| it.place != NAMED || it.state == Left::Waiting);
    }

    /// The number of pins before the end of the share that are in this state.
    fn misfits(&self, state: Left) -> f64 {
        self.left.values().filter(|it| it.place < self.end && it.state == state).count() as f64
    }
}

/// A number for each pin, different at each peer.
fn number(me: &PeerId, cid: &Cid) -> u64 {
    let hash = digest(&SHA256, &[me.to_bytes(), cid.to_bytes()].concat());
    hash.as_ref().iter().take(8).fold(0, |number, byte| number << 8 | u64::from(*byte))
}

#[cfg(test)]
mod tests {
    use super::*;
    use cluster_types::PinOptions;
    use multihash::Multihash;
    use std::cell::Cell;
    use std::collections::BTreeSet;

    fn pin(number: u64) -> Pin {
        let hash = Multihash::wrap(0x12, digest(&SHA256, &number.to_be_bytes()).as_ref()).expect("short");
        let everywhere = PinOptions { replication_factor_min: -1, replication_factor_max: -1, ..PinOptions::default() };
        Pin::new(Cid(cid::Cid::new_v1(0x55, hash)), everywhere)
    }

    fn peer(number: u64) -> PeerId {
        PeerId::from_multihash(Multihash::wrap(0, &number.to_be_bytes()).expect("short")).expect("an ID")
    }

    /// An ID decides the order of the pins, so each test has the same ones in each run.
    fn next_peer() -> PeerId {
        thread_local!(static COUNT: Cell<u64> = const { Cell::new(0) });
        peer(COUNT.replace(COUNT.get() + 1))
    }

    /// The same pin, allocated to this many other peers.
    fn among(peers: usize, pin: Pin) -> Pin {
        Pin {
            allocations: (0..peers).map(|number| peer(u64::MAX - number as u64)).collect(),
            ..Pin::new(pin.cid, PinOptions::default())
        }
    }

    fn counted<'a>(reach: Reach, pins: impl IntoIterator<Item = &'a Pin>) -> Ranks {
        let mut ranks = Ranks::new(reach);
        pins.into_iter().for_each(|pin| ranks.count(pin));
        ranks
    }

    fn share<'a>(me: PeerId, reach: Reach, pins: impl IntoIterator<Item = &'a Pin>) -> Share {
        let mut share = Share::new(me, reach);
        share.recount(counted(reach, pins));
        share
    }

    /// Lets a share settle. Returns the CIDs that the peer has pinned in the end, their size, and the number of
    /// changes.
    fn settled(share: &mut Share, pins: &[(Pin, u64)], max: u64) -> (Vec<Cid>, u64, u32) {
        let mut held = BTreeSet::new();
        for rounds in 0..100 {
            let mut taken: Vec<_> = pins.iter().filter(|(pin, _)| share.has(pin)).collect();
            // What is pinned keeps its space.
            taken.sort_by_key(|(pin, _)| !held.contains(&pin.cid));
            held.clear();
            let (mut left, mut used) = (Vec::new(), 0);
            for (pin, size) in taken {
                if used + size > max {
                    left.push(pin);
                    continue;
                }
                held.insert(pin.cid);
                used += size;
            }
            left.into_iter().for_each(|pin| assert!(share.leave(pin)));
            if share.adapt(Room { used, max }, pins.len() as u64, true).is_eq() {
                return (held.into_iter().collect(), used, rounds);
            }
        }
        panic!("the share does not settle");
    }

    #[test]
    fn each_peer_fills_its_space_with_different_pins() {
        let pins: Vec<(Pin, u64)> = (0..10_000).map(|n| (pin(n), 1 + n % 100)).collect();
        let total: u64 = pins.iter().map(|(_, size)| size).sum();
        let new = || share(next_peer(), Reach::ForAll, pins.iter().map(|(pin, _)| pin));
        let mut together = BTreeSet::new();
        for _ in 0..10 {
            let (held, used, rounds) = settled(&mut new(), &pins, total / 20);
            assert!(used * 100 > total / 20 * 75 && used <= total / 20, "{used} of {}", total / 20);
            assert!(rounds < 12, "{rounds} rounds");
            together.extend(held);
        }
        assert!(together.len() > 3_000, "ten twentieths overlap little: {}", together.len());

        assert_eq!(settled(&mut new(), &pins, total * 2).0.len(), pins.len(), "all of it, where it fits");
    }

    /// A tenth of the pins is for all peers, a tenth for one other peer, and the others are for three.
    #[test]
    fn pins_with_fewer_allocations_come_first() {
        let peers = |n: u64| [0, 1, 3, 3, 3, 3, 3, 3, 3, 3][n as usize % 10];
        let made = |n| if peers(n) == 0 { pin(n) } else { among(peers(n), pin(n)) };
        let pins: Vec<(Pin, u64)> = (0..10_000).map(|n| (made(n), 1 + n % 7)).collect();
        let total: u64 = pins.iter().map(|(_, size)| size).sum();
        let new = |reach| share(next_peer(), reach, pins.iter().map(|(pin, _)| pin));
        let held_by = |share: &Share| {
            [0, 1, 3]
                .map(|count| pins.iter().filter(|(pin, _)| pin.allocations.len() == count && share.has(pin)).count())
        };

        let mut half_of_the_first = new(Reach::ForOthers);
        settled(&mut half_of_the_first, &pins, total / 20);
        let [all, one, three] = held_by(&half_of_the_first);
        assert!((350..600).contains(&all) && one + three == 0, "{all}, {one}, {three}");

        let mut half = new(Reach::ForOthers);
        let (_, used, rounds) = settled(&mut half, &pins, total / 2);
        let [all, one, three] = held_by(&half);
        assert!(all == 1_000 && one == 1_000 && (1_500..3_100).contains(&three), "{all}, {one}, {three}");
        assert!(used * 100 > total / 2 * 75 && rounds < 12, "{used} of {} after {rounds} rounds", total / 2);

        let mut everything = new(Reach::ForOthers);
        assert_eq!(settled(&mut everything, &pins, total * 2).0.len(), 10_000);
        // The first share must have enough of these, even if they are a small part of the pinset.
        let mut only_for_all = new(Reach::ForAll);
        assert_eq!(settled(&mut only_for_all, &pins, total * 2).0.len(), 1_000);
    }

    #[test]
    fn a_share_keeps_pins_allocated_by_name_and_drops_others_that_did_not_fit() {
        let me = next_peer();
        let mut share = share(me, Reach::ForAll, [&pin(1)]);
        let named = Pin { allocations: vec![me], ..Pin::new(pin(1).cid, PinOptions::default()) };
        assert!(share.has(&named) && !share.has(&pin(1)));

        assert!(share.adapt(Room { used: 0, max: 100 }, 1, true).is_gt() && share.has(&pin(1)));
        assert!(share.leave(&pin(1)) && !share.leave(&named));
        assert!(!share.has(&pin(1)) && share.has(&pin(2)) && !share.has(&among(1, pin(2))) && share.has(&named));
    }

    #[test]
    fn a_full_share_makes_room_for_a_pin_that_names_its_peer() {
        let me = next_peer();
        let pins: Vec<Pin> = (0..1_000).map(pin).collect();
        let mut share = share(me, Reach::ForAll, &pins);
        let used = |share: &Share| 4 * pins.iter().filter(|pin| share.has(pin)).count() as u64;
        while share.adapt(Room { used: used(&share), max: 1_000 }, 1_000, true).is_ne() {}
        let named = Pin { allocations: vec![me], ..Pin::new(pin(2_000).cid, PinOptions::default()) };

        // Each attempt fills the space.
        let attempts = (1..20).find(|_| {
            share.leave(&named);
            share.adapt(Room { used: 1_000, max: 1_000 }, 1_001, true);
            used(&share) + 500 <= 1_000
        });

        assert!(attempts.is_some() && used(&share) > 350, "{attempts:?}, {}", used(&share));
    }

    #[test]
    fn a_share_forgets_a_pin_that_names_its_peer_once_there_is_room_for_it() {
        let me = next_peer();
        let mut share = share(me, Reach::ForAll, [&pin(1)]);
        share.adapt(Room { used: 0, max: 100 }, 1, true);
        share.leave(&Pin { allocations: vec![me], ..Pin::new(pin(2).cid, PinOptions::default()) });

        share.adapt(Room { used: 1, max: 100 }, 2, true);

        assert_eq!(share.left, BTreeMap::new());
    }

    /// A share that has become too small for any pin must grow again.
    #[test]
    fn a_share_keeps_some_pins_when_space_shrinks() {
        let pins: Vec<(Pin, u64)> = (0..6).map(|n| (pin(n), 10)).collect();
        for _ in 0..100 {
            let mut share = share(next_peer(), Reach::ForAll, pins.iter().map(|(pin, _)| pin));
            let places = pins.iter().filter_map(|(pin, _)| share.place(pin)).collect();
            share.resume(places, 60, 6);
            assert!(share.adapt(Room { used: 60, max: 25 }, 6, false).is_lt());

            let (held, ..) = settled(&mut share, &pins, 25);
            assert!((1..=2).contains(&held.len()), "{} of 6", held.len());
        }
    }

    /// A restart with interrupted work must not drop most of the share.
    #[test]
    fn after_a_restart_a_share_keeps_held_pins_and_drops_the_excess() {
        let (me, pins) = (next_peer(), (0..1_000).map(pin).collect::<Vec<_>>());
        let mut share = share(me, Reach::ForOthers, &pins);
        let held: Vec<&Pin> = pins.iter().filter(|pin| number(&me, &pin.cid) < u64::MAX / 4).collect();
        // This one was for all peers when it was pinned.
        let moved = among(5, pin(1_000));
        let places = held.iter().copied().chain([&moved]).filter_map(|pin| share.place(pin)).collect();
        share.resume(places, 1_000, 1_000);
        assert!(held.iter().all(|pin| share.has(pin)) && !share.has(&moved));
        assert!(share.adapt(Room { used: 1_000, max: 1_100 }, 1_000, false).is_eq());

        assert!(share.adapt(Room { used: 1_000, max: 500 }, 1_000, true).is_lt());
        let kept = held.iter().filter(|pin| share.has(pin)).count();
        assert!((held.len() / 3..held.len() * 3 / 5).contains(&kept), "{kept} of {}", held.len());
    }

    /// A slowly growing pinset uses up the space. New pins must still be accepted then.
    #[test]
    fn a_full_share_makes_room_for_later_pins() {
        let pins: Vec<Pin> = (0..1_000).map(|n| among(2, pin(n))).collect();
        let mut share = share(next_peer(), Reach::ForOthers, &pins);
        let held = |share: &Share| pins.iter().filter(|pin| share.has(pin)).count();
        let room = |used| Room { used, max: 1_000 };
        while share.adapt(room(held(&share) as u64 * 4), 1_000, true).is_ne() {}
        let before = held(&share);

        assert!(share.adapt(room(990), 1_001, true).is_eq());
        assert!(share.leave(&pin(2_000)));
        assert!(share.adapt(room(990), 1_001, true).is_lt());
        assert!((before * 4 / 5..before).contains(&held(&share)), "{} of {before}", held(&share));
    }

    /// Many pins can come between two adaptations, and compete for the space.
    #[test]
    fn a_pin_that_lost_its_space_to_less_important_ones_is_taken_later() {
        let made = |n| if n % 4 == 0 { pin(n) } else { among(1, pin(n)) };
        let pins: Vec<(Pin, u64)> = (0..60).map(|n| (made(n), 100)).collect();
        for _ in 0..100 {
            let mut share = share(next_peer(), Reach::ForOthers, [&pins[0].0]);
            share.adapt(Room { used: 0, max: 3_000 }, 1, true);
            pins[1..].iter().for_each(|(pin, _)| share.count(pin));
            assert!(pins.iter().all(|(pin, _)| share.has(pin)));

            let (held, used, _) = settled(&mut share, &pins, 3_000);

            assert!(pins.iter().all(|(pin, _)| !pin.is_everywhere() || held.contains(&pin.cid)), "{share:?}");
            assert!(used >= 2_250, "{used}");
        }
    }

    #[test]
    fn pins_that_can_never_fit_do_not_cost_the_space_of_others() {
        let pins: Vec<(Pin, u64)> = (0..60).map(|n| (pin(n), if n % 2 == 0 { 100 } else { 10_000 })).collect();
        for _ in 0..100 {
            let mut share = share(next_peer(), Reach::ForAll, pins.iter().map(|(pin, _)| pin));
            assert_eq!(settled(&mut share, &pins, 4_000).1, 3_000, "{share:?}");
        }
    }

    /// A peer that joins a cluster knows no pins at first, then a few, and then all.
    #[test]
    fn a_pinset_that_arrives_gradually_is_not_mistaken_for_a_small_one() {
        let (me, pins) = (next_peer(), (0..10_000).map(pin).collect::<Vec<_>>());
        let count = |share: &Share| pins.iter().filter(|pin| share.has(pin)).count();
        let room = |used| Room { used, max: 1_000 };
        let mut share = Share::new(me, Reach::ForOthers);
        share.adapt(room(0), 0, true);
        pins[..3].iter().for_each(|pin| share.count(pin));
        share.adapt(room(0), 3, true);
        share.adapt(room(0), 10_000, false);
        assert!(count(&share) < 40, "{} before anything is known of their sizes", count(&share));

        // At first there are only five pins of ten bytes each.
        let mut share = Share::new(me, Reach::ForOthers);
        pins[..5].iter().for_each(|pin| share.count(pin));
        share.adapt(room(0), 5, true);
        share.adapt(room(50), 5, true);
        assert_eq!(count(&share), 10_000);
        assert!(share.adapt(room(60), 10_000, false).is_lt());
        assert!((50..130).contains(&count(&share)), "{} of about 90 that fit", count(&share));
    }
}
