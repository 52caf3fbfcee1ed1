//! `ipfs gc`.

use super::Context;
use crate::failure::Failure;
use crate::format::Show;

/// How Kubo's error begins if it aborts a collection because it cannot read a block of a pin.
const UNREADABLE: &str = "could not retrieve links";

pub(super) async fn run(context: &Context, local: bool) -> Result<(), Failure> {
    let collected = context.client.repo_gc(local).await?;
    collected.show(context.encoding);
    if collected.peer_map.values().flat_map(|peer| &peer.keys).any(|key| key.error.starts_with(UNREADABLE)) {
        eprintln!("a pinned copy is damaged: its peer is looking for it (`ipfs-cluster-ctl verify --all` is faster)");
    }
    Ok(())
}
