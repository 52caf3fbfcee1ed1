//! Answers a member that counts the copies of some pins.

use super::client::Components;
use super::error::RpcError;
use crate::tasks::blocking;
use cluster_types::integrity::KEPT;
use cluster_types::{Cid, PinInfo, TrackerStatus};
use futures::{StreamExt, stream};

/// How many pins the daemon is asked about at the same time.
const AT_ONCE: usize = 16;

pub(super) async fn statuses(components: &Components, cids: Vec<Cid>) -> Result<Vec<PinInfo>, RpcError> {
    Ok(stream::iter(cids).map(|cid| status(components, cid)).buffered(AT_ONCE).collect().await)
}

/// The daemon can have a copy of which the tracker has no record, as after a cleanup.
async fn status(components: &Components, cid: Cid) -> PinInfo {
    let mut info = components.tracker.status(&cid).await;
    if info.status.status == TrackerStatus::REMOTE
        && info.status.error.is_empty()
        && let Ok(Some(pin)) = blocking(|| components.consensus.state().get(&cid))
        && components.connector.pin_ls_cid(&pin).await.is_ok_and(|held| held.satisfies(pin.max_depth))
    {
        info.status.error = format!("{KEPT}: its IPFS daemon has pinned it");
    }
    info
}
