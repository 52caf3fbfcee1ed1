//! Decides which events the reports about a pin's copies cause.
//!
//! The ID of an event is made of the pin's version, the type, and how often the pin had such trouble. So it is the same
//! at all peers that have noticed the same trouble.

use super::Entry;
use crate::pinset::digest::short_hash;
use cluster_types::Pin;
use cluster_types::copies::{self, CopyState, Counting, PeerCopy};
use cluster_types::event::EventKind;

/// What was reported about the copies of a pin. The default is that of a new pin.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Watch {
    version: [u8; 12],
    is_replicated: bool,
    is_failed: bool,
    losses: u32,
    failures: u32,
}

impl Watch {
    /// For a pin that is assumed to have had its copies until now.
    #[must_use]
    pub fn of_replicated(pin: &Pin) -> Self {
        Self { version: short_hash(&[&pin.to_proto()]), is_replicated: true, ..Self::default() }
    }

    /// Whether the pin needs no further checks.
    #[must_use]
    pub fn is_settled(&self) -> bool {
        self.is_replicated && !self.is_failed
    }

    /// Whether later events depend on this state, so that it must be stored.
    #[must_use]
    pub fn is_needed(&self) -> bool {
        !self.is_settled() || self.losses > 0 || self.failures > 0
    }

    /// Takes the reports of the present peers that should hold the pin, and the copies that its requests need. Returns the events.
    pub fn update(&mut self, pin: &Pin, minimum: usize, reports: &[PeerCopy]) -> Vec<Entry> {
        let version = short_hash(&[&pin.to_proto()]);
        if version != self.version {
            *self = Self { version, is_failed: self.is_failed, ..Self::default() };
        }
        let copies = copies::count(reports, Counting::Staying);
        let holds = |copy: &PeerCopy| copy.state.counts(Counting::Staying);
        let is_excused = |copy: &PeerCopy| !copy.state.is_answer() || pin.is_everywhere() && copy.state.is_optional();
        let is_complete = copies > 0 && reports.iter().all(|copy| holds(copy) || is_excused(copy));
        // A holder can be ahead of this peer. Its copy is no loss.
        let ahead = reports.iter().filter(|copy| copy.state == CopyState::Outdated).count();
        // A pin of every member is replicated when all have it, and stays so while its minimum has it.
        let is_replicated = match self.is_replicated {
            true => copies + ahead >= minimum,
            false => copies >= minimum && (is_complete || !pin.is_everywhere()),
        };
        let entry = |kind, count: u32, peer, detail| {
            let entry = Entry::new(kind, &[&[kind as u8], &version, &count.to_be_bytes()]);
            Entry { cid: Some(pin.cid), peer, name: pin.options.name.clone(), detail, ..entry }
        };
        let mut events = Vec::new();
        let has_failed = |copy: &&PeerCopy| !copy.said.error.is_empty() && !copy.state.counts(Counting::Readable);
        if let Some(failed) = reports.iter().find(has_failed).filter(|_| !self.is_failed) {
            (self.is_failed, self.failures) = (true, self.failures.wrapping_add(1));
            events.push(entry(EventKind::PinFailed, self.failures, Some(failed.peer), failed.said.error.clone()));
        } else if self.is_failed && copies > 0 && reports.iter().all(|copy| holds(copy) || copy.state.is_optional()) {
            self.is_failed = false;
            events.push(entry(EventKind::PinRecovered, self.failures, None, String::new()));
        }
        if is_replicated != self.is_replicated {
            (self.is_replicated, self.losses) = (is_replicated, self.losses.wrapping_add((!is_replicated).into()));
            let kind = if is_replicated { EventKind::PinReplicated } else { EventKind::PinDegraded };
            events.push(entry(kind, self.losses, None, format!("copies: {copies}, minimum: {minimum}")));
        }
        events
    }

    /// The stored form.
    #[must_use]
    pub fn to_bytes(self) -> Vec<u8> {
        let flags = [self.is_replicated.into(), self.is_failed.into()];
        [&self.version[..], &self.losses.to_be_bytes(), &self.failures.to_be_bytes(), &flags].concat()
    }

    /// Reads the stored form. `None` if it is damaged.
    #[must_use]
    pub fn from_bytes(row: &[u8]) -> Option<Self> {
        let (version, rest) = row.split_first_chunk()?;
        let ([losses, failures], [is_replicated, is_failed]) = rest.as_chunks() else { return None };
        let [losses, failures] = [*losses, *failures].map(u32::from_be_bytes);
        Some(Self {
            version: *version,
            is_replicated: *is_replicated == 1,
            is_failed: *is_failed == 1,
            losses,
            failures,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use EventKind::{PinDegraded, PinFailed, PinRecovered, PinReplicated};
    use cluster_types::copies::{CopyState, Reason};
    use cluster_types::{Cid, PeerId, PinOptions};
    use std::collections::BTreeSet;

    /// Each word is a round of reports: a peer `h`olds the pin, is `w`orking on it, has `f`ailed, or is `s`ilent.
    fn events(minimum: i32, rounds: &str) -> Vec<(usize, Entry)> {
        let options =
            PinOptions { replication_factor_min: minimum, replication_factor_max: minimum, ..PinOptions::default() };
        let (pin, mut watch) = (Pin::new(Cid(Default::default()), options), Watch::default());
        let report = |letter| {
            let (state, error) = match letter {
                'h' => (CopyState::Whole, ""),
                's' => (CopyState::Silent, ""),
                'f' => (CopyState::Failed(Reason::Full), "full"),
                _ => (CopyState::Fetching, ""),
            };
            let mut copy = PeerCopy::new(PeerId::random(), state);
            copy.said.error = error.into();
            copy
        };
        let round = |(number, word): (usize, &str)| {
            watch = Watch::from_bytes(&watch.to_bytes()).unwrap();
            let reports: Vec<_> = word.chars().map(report).collect();
            watch.update(&pin, copies::needed(minimum), &reports).into_iter().map(move |entry| (number, entry))
        };
        rounds.split(' ').enumerate().flat_map(round).collect()
    }

    fn kinds(minimum: i32, rounds: &str) -> Vec<(usize, EventKind)> {
        events(minimum, rounds).into_iter().map(|(round, entry)| (round, entry.kind)).collect()
    }

    #[test]
    fn reaching_and_losing_the_minimum_is_reported_once() {
        assert_eq!(kinds(2, "ww hw hh hh hs h hh"), [(2, PinReplicated), (4, PinDegraded), (6, PinReplicated)]);
    }

    #[test]
    fn retries_and_silence_do_not_end_a_failure() {
        assert_eq!(kinds(2, "hf hw hf hs hh"), [(0, PinFailed), (4, PinRecovered), (4, PinReplicated)]);
    }

    #[test]
    fn a_pin_of_every_member_is_replicated_with_all_copies_and_degraded_with_none() {
        assert_eq!(kinds(-1, "hw hh hw ww"), [(1, PinReplicated), (3, PinDegraded)]);
    }

    #[test]
    fn ids_are_equal_at_two_peers_and_differ_when_trouble_repeats() {
        let ids = |rounds| events(1, rounds).into_iter().map(|(_, entry)| entry.id).collect::<BTreeSet<_>>();
        assert_eq!(ids("h f h f h"), ids("w h f f w h h f h"));
        assert_eq!(ids("h f h f h").len(), 9);
    }
}
