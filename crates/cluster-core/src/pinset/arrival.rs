//! Decides whether a peer that began without a pinset has that of its cluster. Its daemon can hold the only copies of pins that
//! it does not know yet, so it gives up nothing until then. Its own pins prove nothing, and neither do those of another new peer.

/// What a member says, compared with this peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Witness {
    /// It does not answer.
    Down,
    /// It answers, but does not show whether it has other pins.
    Unknown,
    /// It has pins of which this peer has not heard.
    Ahead,
    /// It has nothing more, but no pins, or may itself lack the pinset.
    New,
    /// It has pins and nothing more, but is of a kind that does not say whether it is new.
    Unvouched,
    /// It has the pinset, and this peer has heard of all of it.
    Level,
}

/// How far the pinset of a peer is, after its start.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Arrival {
    /// It is on its way. The peer is not ready.
    Awaited,
    /// A member can have more, and does not say. The peer is ready, since that can also be one that has yet to start.
    Unproven,
    /// There is neither a pin nor another member so far.
    Alone,
    /// The peer has it.
    Complete,
}

impl Arrival {
    /// For a peer that began without pins. `is_early`: the members may not have announced their pins yet.
    #[must_use]
    pub fn of(witnesses: &[Witness], has_pins: bool, is_early: bool) -> Self {
        let any = |witness| witnesses.contains(&witness);
        let has_no_more = |witness: &Witness| match witness {
            Witness::New | Witness::Unvouched => true,
            // The reference does not announce what another peer has just announced.
            Witness::Unknown => !is_early && any(Witness::Unvouched),
            _ => false,
        };
        if witnesses.is_empty() && !has_pins {
            Self::Alone
        } else if any(Witness::Level) || witnesses.iter().all(has_no_more) {
            Self::Complete
        } else if any(Witness::Ahead) || any(Witness::Unknown) && is_early && !any(Witness::Unvouched) {
            Self::Awaited
        } else {
            Self::Unproven
        }
    }

    /// For a peer that has had the pinset before. It waits only for the changes of members that run.
    #[must_use]
    pub fn after_restart(witnesses: &[Witness], is_early: bool) -> Self {
        match is_early {
            true if witnesses.contains(&Witness::Ahead) => Self::Awaited,
            true if witnesses.contains(&Witness::Unknown) => Self::Unproven,
            _ => Self::Complete,
        }
    }

    /// Whether other members can have pins that the peer does not know.
    #[must_use]
    pub fn is_open(self) -> bool {
        matches!(self, Self::Awaited | Self::Unproven)
    }
}

#[cfg(test)]
mod tests {
    use super::Arrival::*;
    use super::Witness::*;
    use super::*;

    #[test]
    fn one_member_with_the_pinset_is_proof_and_new_ones_only_all_together() {
        let cases = [
            ([Level, Down], Complete),
            ([New, New], Complete),
            ([New, Down], Unproven),
            ([New, Ahead], Awaited),
            ([Unvouched, New], Complete),
            ([Unvouched, Down], Unproven),
            ([Unvouched, Ahead], Awaited),
            ([Down, Down], Unproven),
        ];
        for (witnesses, arrival) in cases {
            assert_eq!([false, true].map(|has_pins| Arrival::of(&witnesses, has_pins, false)), [arrival; 2]);
        }
    }

    #[test]
    fn a_restarted_peer_waits_a_while_for_each_member_that_runs_and_is_ahead() {
        assert_eq!(
            [true, false].map(|is_early| Arrival::after_restart(&[Level, Ahead], is_early)),
            [Awaited, Complete]
        );
        assert_eq!([Down, Unknown].map(|witness| Arrival::after_restart(&[witness], true)), [Complete, Unproven]);
    }

    #[test]
    fn a_peer_that_gets_a_pin_while_it_knows_no_other_has_founded_a_cluster() {
        assert_eq!([false, true].map(|has_pins| Arrival::of(&[], has_pins, true)), [Alone, Complete]);
    }

    #[test]
    fn a_member_that_does_not_say_delays_readiness_only_until_it_would_have_announced_its_pins() {
        assert_eq!([true, false].map(|is_early| Arrival::of(&[Unknown], false, is_early)), [Awaited, Unproven]);
        assert_eq!(
            [true, false].map(|is_early| Arrival::of(&[Unvouched, Unknown], true, is_early)),
            [Unproven, Complete]
        );
    }
}
