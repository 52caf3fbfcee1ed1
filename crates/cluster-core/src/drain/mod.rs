//! Draining: a peer moves its content to others before it is removed, stops permanently, or is switched off. [`Drain`] is
//! the order that it follows, and [`HandOver`] decides from its measurements when it is drained.

pub mod pace;

use cluster_types::drain::REASONS_MAX;
use cluster_types::{DrainOrder, DrainProgress, DrainState, Timestamp, Waiting};
use pace::{Left, Pace};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// How long everything must have been handed over before the peer counts as drained. Members that have not heard yet
/// that it drains may have given it a new pin.
const SETTLED_AFTER: Duration = Duration::from_secs(4);

/// The drain order that a peer has received. It is stored as JSON.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Drain {
    /// When it began.
    pub since: Timestamp,
    /// Whether the peer leaves the cluster permanently once it is drained.
    pub removes: bool,
    /// Whether it has asked the consensus to remove it. Even a request that failed can take effect later, so from now
    /// on the peer must not get content again.
    #[serde(default)]
    pub has_asked: bool,
}

/// An order cannot be followed any more.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("it is too late: the peer is drained and is leaving the cluster. It can join again afterwards")]
pub struct TooLate;

impl Drain {
    /// The drain after an order. `can_be_removed` is false for the last member, whose request has no effect.
    ///
    /// # Errors
    /// When the order would keep a peer that has asked for its removal.
    pub fn after(
        before: Option<Self>,
        order: DrainOrder,
        can_be_removed: bool,
        now: Timestamp,
    ) -> Result<Option<Self>, TooLate> {
        if can_be_removed && before.is_some_and(|drain| drain.has_asked) {
            return if order == DrainOrder::Remove { Ok(before) } else { Err(TooLate) };
        }
        let since = before.map_or(now, |drain| drain.since);
        Ok((order != DrainOrder::Cancel).then_some(Self {
            since,
            removes: order == DrainOrder::Remove,
            has_asked: false,
        }))
    }
}

/// What other peers do not hold yet.
#[derive(Debug, Clone, Default)]
pub struct Measured {
    /// The pins that are still allocated to the peer.
    pub allocated: u64,
    /// How many of these can move.
    pub movable: u64,
    /// Whether some cannot, because too few other peers can take them.
    pub lacks_peers: bool,
    /// The copies that wait for the confirmations of others.
    pub unconfirmed: Left,
    /// The pins for which the peer keeps the only blocks, without a pin. `None` if it has not looked.
    pub kept: Option<u64>,
    /// Whether somebody stores content at the peer, whose pin may come soon.
    pub is_receiving: bool,
    /// What the pins wait for.
    pub waiting: Vec<Waiting>,
}

impl Measured {
    fn pins(&self) -> u64 {
        self.allocated + self.unconfirmed.pins + self.kept.unwrap_or(0)
    }
}

/// What follows a measurement.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Next {
    /// Another one.
    Measure,
    /// Other peers hold everything that this one does.
    Drained,
    /// The time limit is over, or waiting for it is of no use.
    GiveUp,
}

/// The wait until other peers hold everything. Times are those at which a measurement begins, by the steady clock.
#[derive(Debug)]
pub struct HandOver {
    drain: Drain,
    begun: Duration,
    deadline: Option<Duration>,
    pace: Pace,
    /// Since when nothing is left.
    settled: Option<Duration>,
    keeps_blocks: bool,
}

impl HandOver {
    /// Without a `limit`, it ends only when the peer is drained.
    #[must_use]
    pub fn new(drain: Drain, now: Duration, limit: Option<Duration>) -> Self {
        let deadline = limit.map(|limit| now + limit);
        Self { drain, begun: now, deadline, pace: Pace::default(), settled: None, keeps_blocks: false }
    }

    /// The time until the limit, if there is one.
    #[must_use]
    pub fn time_left(&self, now: Duration) -> Option<Duration> {
        self.deadline.map(|deadline| deadline.saturating_sub(now))
    }

    /// Whether the peer is drained if this measurement finds nothing.
    #[must_use]
    pub fn is_last(&self, now: Duration) -> bool {
        self.settled.is_some_and(|since| now >= since + SETTLED_AFTER)
    }

    /// Whether to look for [`Measured::kept`]. That takes long, so it comes last, and is repeated only while it finds
    /// something.
    #[must_use]
    pub fn needs_kept(&self, now: Duration, so_far: &Measured) -> bool {
        so_far.pins() == 0 && (self.is_last(now) || self.keeps_blocks)
    }

    /// Takes a measurement. The progress lacks the ID and the name of the peer.
    pub fn measured(&mut self, now: Duration, mut measured: Measured) -> (Next, DrainProgress) {
        let left = Left { pins: measured.pins(), bytes: measured.unconfirmed.bytes };
        let is_empty = left.pins == 0 && !measured.is_receiving;
        let is_drained = is_empty && self.is_last(now) && measured.kept.is_some();
        self.pace.measure(left);
        self.settled = is_empty.then(|| self.settled.unwrap_or(now));
        self.keeps_blocks = measured.kept.map_or(self.keeps_blocks, |kept| kept > 0);
        let can_go_on = measured.movable + measured.unconfirmed.pins > 0 || self.keeps_blocks || measured.is_receiving;
        let next = match self.time_left(now) {
            _ if is_drained => Next::Drained,
            Some(time) if !is_empty && (time.is_zero() || !can_go_on) => Next::GiveUp,
            _ => Next::Measure,
        };
        let (done, elapsed) = (self.pace.done(), now.saturating_sub(self.begun));
        measured.waiting.truncate(REASONS_MAX);
        let progress = DrainProgress {
            state: if is_drained { DrainState::Drained } else { DrainState::Draining },
            removes: self.drain.removes,
            started_at: self.drain.since,
            pins_left: left.pins,
            pins_done: done.pins,
            bytes_left: left.bytes,
            bytes_done: done.bytes,
            bytes_per_second: self.pace.bytes_per_second(elapsed),
            seconds_left: self.pace.seconds_left(elapsed).filter(|_| !measured.lacks_peers),
            waiting: measured.waiting,
            ..DrainProgress::default()
        };
        (next, progress)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DRAIN: Drain = Drain { since: Timestamp::ZERO, removes: true, has_asked: false };

    /// Each letter is a measurement, two seconds after the one before: a pin is `m`ovable, `s`tuck, `u`nconfirmed or only
    /// `k`ept, an upload is `r`eceived, or nothing is left. Returns the number of the last one, and its result.
    fn end(limit: Option<u64>, letters: &str) -> Option<(usize, Next)> {
        let mut hand_over = HandOver::new(DRAIN, Duration::ZERO, limit.map(Duration::from_secs));
        let step = |(number, letter): (usize, char)| {
            let now = Duration::from_secs(2 * number as u64);
            let mut measured = Measured {
                allocated: matches!(letter, 'm' | 's').into(),
                movable: (letter == 'm').into(),
                unconfirmed: Left { pins: (letter == 'u').into(), bytes: 0 },
                is_receiving: letter == 'r',
                ..Measured::default()
            };
            measured.kept = hand_over.needs_kept(now, &measured).then_some((letter == 'k').into());
            (number, hand_over.measured(now, measured).0)
        };
        letters.chars().enumerate().map(step).find(|(_, next)| *next != Next::Measure)
    }

    #[test]
    fn a_peer_is_drained_when_nothing_was_left_for_a_while() {
        assert_eq!(end(None, "mu..."), Some((4, Next::Drained)));
        assert_eq!(end(None, "..m..r..."), Some((8, Next::Drained)), "a late pin or upload begins the wait again");
        assert_eq!(end(None, "kkkkkk..."), Some((8, Next::Drained)));
        assert_eq!(end(None, "ssssssss"), None);
    }

    #[test]
    fn with_a_limit_it_gives_up_only_while_something_is_left() {
        assert_eq!(end(Some(4), "uuuu"), Some((2, Next::GiveUp)));
        assert_eq!(end(Some(60), "ms"), Some((1, Next::GiveUp)), "waiting is of no use");
        assert_eq!(end(Some(4), "uu..."), Some((4, Next::Drained)));
    }

    #[test]
    fn only_the_last_member_can_take_back_the_request_for_its_removal() {
        let asked = Some(Drain { has_asked: true, ..DRAIN });
        let after = |order, can_be_removed| Drain::after(asked, order, can_be_removed, Timestamp::from_unix(9, 0));

        assert_eq!([after(DrainOrder::Cancel, true), after(DrainOrder::Drain, true)], [Err(TooLate); 2]);
        assert_eq!(after(DrainOrder::Remove, true), Ok(asked));
        assert_eq!([after(DrainOrder::Cancel, false), after(DrainOrder::Remove, false)], [Ok(None), Ok(Some(DRAIN))]);
    }
}
