//! Finds out for how long an existing pin keeps all of its content. The combined pin does not show that: it can have its life
//! from one request, and its depth from another.

use cluster_client::{Client, ClientError};
use cluster_types::follow::Followed;
use cluster_types::{Cid, Pin, PinMode, PinType, Requests, StateEntry, Timestamp};
use futures::TryStreamExt;
use std::collections::HashMap;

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
    pub(super) fn of(request: &Pin) -> Self {
        match request.options.expire_at {
            _ if request.kind == PinType::Data && request.options.mode == PinMode::Direct => Self::Direct,
            _ if Followed::all(&request.options).next().is_some() => Self::NextVersion,
            end if end.is_zero() => Self::Never,
            end => Self::At(end),
        }
    }

    fn of_all(requests: &Requests) -> Option<Self> {
        requests.by_owner.values().map(Self::of).max()
    }
}

/// The ends of the pins that have several requests.
pub(super) async fn read_ends(client: &Client) -> Result<HashMap<Cid, End>, ClientError> {
    let end = async |entry| match entry {
        StateEntry::Requests(requests) if requests.by_owner.len() > 1 => Ok(requests.cid().zip(End::of_all(&requests))),
        _ => Ok(None),
    };
    client.export().await?.try_filter_map(end).try_collect().await
}

#[cfg(test)]
mod tests {
    use super::*;
    use cluster_types::{Owner, PinOptions};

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
            End::of_all(&requests)
        });

        assert_eq!(ends, [End::At(end), End::At(end), End::Never].map(Some));
    }
}
