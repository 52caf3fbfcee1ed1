//! Finds out for how long an existing pin keeps all of its content. The combined pin does not show that: it can have its life
//! from one request, and its depth from another.

use cluster_types::follow::Followed;
use cluster_types::{Pin, PinMode, PinType, StateEntry, Timestamp};

/// An existing pin can lack this part of the life that an import asks for. A repeated import asks for a later end than the first.
const TOLERATED_PART: i64 = 10;

/// When a request stops keeping all of its content. A later end is greater.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum End {
    /// It has never kept more than the root block.
    Direct,
    /// When its followed name moves on.
    NextVersion,
    At(Timestamp),
    Never,
}

impl End {
    /// The end of the request that is certain to last longest.
    pub(super) fn of(pin: &StateEntry) -> Self {
        match pin {
            StateEntry::Pin(pin) => Self::of_request(pin),
            StateEntry::Requests(all) => all.by_owner.values().map(Self::of_request).fold(Self::Direct, Self::max),
            StateEntry::Record(..) => Self::Direct,
        }
    }

    /// The earliest end that will do for an import that begins `now`, and asks for this expiry.
    pub(super) fn needed(expire_at: Timestamp, now: Timestamp) -> Self {
        let end = expire_at.unix_secs();
        let tolerated = end.saturating_sub(now.unix_secs()) / TOLERATED_PART;
        if expire_at.is_zero() { Self::Never } else { Self::At(Timestamp::from_unix(end - tolerated, 0)) }
    }

    fn of_request(request: &Pin) -> Self {
        match request.options.expire_at {
            _ if request.kind == PinType::Data && request.options.mode == PinMode::Direct => Self::Direct,
            _ if Followed::all(&request.options).next().is_some() => Self::NextVersion,
            end if end.is_zero() => Self::Never,
            end => Self::At(end),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cluster_types::{Cid, Owner, PinOptions, Requests};

    #[test]
    fn an_expiring_request_gets_no_life_from_a_direct_one_or_from_a_version() {
        let end = Timestamp::from_unix(9, 0);
        let pin = |options| Pin::new(Cid(Default::default()), options);
        let mut version = PinOptions::default();
        Followed::default().set(&mut version, "/ipns/example.test");
        let direct = PinOptions { mode: PinMode::Direct, ..PinOptions::default() };

        let ends = [version, direct, PinOptions::default()].map(|other| {
            let mut requests = Requests::shared(pin(other));
            requests.by_owner.insert(Owner::user("ann"), pin(PinOptions { expire_at: end, ..PinOptions::default() }));
            End::of(&requests.into())
        });

        assert_eq!(ends, [End::At(end), End::At(end), End::Never]);
    }

    #[test]
    fn an_existing_pin_needs_nine_tenths_of_the_life_that_is_asked_for() {
        let at = |secs| Timestamp::from_unix(secs, 0);

        assert_eq!(
            [at(2_000), Timestamp::ZERO].map(|end| End::needed(end, at(1_000))),
            [End::At(at(1_900)), End::Never]
        );
    }
}
