//! Answers of other peers about their copies.

use cluster_peer::census::AskPeer;
use cluster_types::copies::{CopyState, PeerCopy};
use futures::FutureExt;
use std::sync::Arc;

/// Every peer has every copy in this state.
pub(crate) fn answering(state: CopyState) -> AskPeer {
    Arc::new(move |peer, cids| std::future::ready(vec![PeerCopy::new(peer, state); cids.len()]).boxed())
}

/// Changes each answer.
pub(crate) fn changed(ask: AskPeer, change: fn(PeerCopy) -> PeerCopy) -> AskPeer {
    Arc::new(move |peer, cids| ask(peer, cids).map(move |copies| copies.into_iter().map(change).collect()).boxed())
}

/// A planted fault: a status counts as a check.
pub(crate) fn at_their_word(ask: AskPeer) -> AskPeer {
    changed(ask, |copy| match copy.state {
        CopyState::Whole => PeerCopy { state: CopyState::Confirmed, ..copy },
        _ => copy,
    })
}
