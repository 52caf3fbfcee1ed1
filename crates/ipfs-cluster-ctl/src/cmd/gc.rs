//! `ipfs gc`.

use super::Context;
use crate::failure::Failure;
use crate::format::Show;
use cluster_types::RepoGcKey;

pub(super) async fn run(context: &Context, local: bool) -> Result<(), Failure> {
    let collected = context.client.repo_gc(local).await?;
    collected.show(context.encoding);
    if collected.peer_map.values().flat_map(|peer| &peer.keys).any(RepoGcKey::reports_damage) {
        eprintln!("a pinned copy is damaged: its peer is looking for it (`ipfs-cluster-ctl verify --all` is faster)");
    }
    let has_failed = !collected.peer_map.is_empty() && collected.peer_map.values().all(|peer| !peer.error.is_empty());
    if has_failed { Err(Failure::Shown(1)) } else { Ok(()) }
}
