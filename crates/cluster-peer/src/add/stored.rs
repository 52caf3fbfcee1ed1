//! Has a daemon pin what an add has stored, before the add succeeds. The tracker would pin it only when its turn comes,
//! and until then a garbage collection could remove it.

use cluster_component::errors::ClusterError;
use cluster_component::rpc::{IPFSConnector, Rpc, RpcError, RpcErrorKind, Target};
use cluster_types::{PeerId, Pin};

/// Whether the blocks that an add has stored are all that its pin needs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Blocks {
    All,
    /// A CAR file can lack blocks, which the trackers then fetch.
    PerhapsSome,
}

/// Pins at one of the peers that have `stored` the blocks. `pin` is as it is in the pinset. The other peers can fetch
/// from that one.
///
/// # Errors
/// If each of them that the pin is allocated to has failed.
pub(super) async fn pin_at_one(rpc: &Rpc, pin: &Pin, stored: &[PeerId], blocks: Blocks) -> Result<(), ClusterError> {
    // No tracker would remove a pin at another peer.
    let is_allocated = |peer: &PeerId| pin.allocations.is_empty() || pin.allocations.contains(peer);
    let mut peers: Vec<PeerId> = stored.iter().copied().filter(is_allocated).collect();
    peers.sort_by_key(|peer| *peer != rpc.me());
    let (mut failure, mut is_left_to_tracker) = (None, false);
    for peer in peers {
        let target = || if peer == rpc.me() { Target::Local } else { Target::Peer(peer) };
        let pinned = async {
            if blocks == Blocks::All || rpc.call::<IPFSConnector::CheckStored>(target(), pin.clone()).await.is_ok() {
                rpc.call::<IPFSConnector::PinStored>(target(), pin.clone()).await?;
            }
            Ok::<_, RpcError>(())
        };
        match pinned.await {
            Ok(()) => return Ok(()),
            // Peers of the reference and of earlier versions do not have these calls.
            Err(error) if matches!(error.kind, RpcErrorKind::NoSuchMethod | RpcErrorKind::Unauthorized) => {
                is_left_to_tracker = true;
            }
            Err(error) => failure = Some((peer, error)),
        }
    }
    let Some((peer, error)) = failure.filter(|_| !is_left_to_tracker) else { return Ok(()) };
    let text = format!(
        "{} is in the pinset, but the IPFS daemon of {peer} has not pinned it: {error} (add it again)",
        pin.cid
    );
    Err(ClusterError::Rpc(RpcError::new(RpcErrorKind::Failed, text)))
}
