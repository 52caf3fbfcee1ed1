//! `ipfs gc`.

use super::Context;
use crate::failure::Failure;
use crate::format::Show;
use cluster_types::{RepoGc, RepoGcKey};

pub(super) async fn run(context: &Context, local: bool) -> Result<(), Failure> {
    let collected = context.client.repo_gc(local).await?;
    collected.show(context.encoding);
    if collected.peer_map.values().flat_map(|peer| &peer.keys).any(RepoGcKey::reports_damage) {
        eprintln!(
            "a pinned copy is damaged: its peer is looking for it, unless it is a Go peer (`ipfs-cluster-ctl verify --all` is faster; if that finds nothing, restart the IPFS daemon)"
        );
    }
    let peers = collected.peer_map.len();
    match collected.peer_map.values().filter(|peer| has_failed(peer)).count() {
        0 => {}
        failed if failed == peers => return Err(Failure::Shown(1)),
        // As in the reference, one peer that is down does not fail the command.
        failed => eprintln!("warning: {failed} of {peers} peers have kept garbage because of an error"),
    }
    Ok(())
}

/// A daemon reports in a row what it cannot read or remove.
fn has_failed(peer: &RepoGc) -> bool {
    !peer.error.is_empty() || peer.keys.iter().any(|row| !row.error.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;
    use cluster_types::PeerId;

    #[test]
    fn a_collection_with_an_error_in_a_row_has_failed() {
        let with_row = |error: &str| {
            let keys = vec![RepoGcKey { key: None, error: error.into() }];
            has_failed(&RepoGc { peer: PeerId::random(), peername: String::new(), keys, error: String::new() })
        };

        assert_eq!(["", "cannot rewrite segment 7"].map(with_row), [false, true]);
    }
}
