//! The pins of the daemon of which the tracker knows nothing. No drain copies those that the pinset lacks, so the operator must know of
//! them before the machine goes. Somebody has made them at the daemon, or the pinset has lost them.

use super::Drainer;
use cluster_component::errors::ClusterError;
use cluster_component::tasks::blocking;
use cluster_types::{Cid, IpfsPinStatus};
use futures::TryStreamExt;
use std::sync::Arc;

/// The empty directory, which every new Kubo pins.
const EMPTY_DIRECTORY: &str = "QmUNLLsPACCz1vLxQVkXqqLX5R1X345qqfHbsf67hvA3Nn";

impl Drainer<'_> {
    pub(super) async fn count_unlisted(self) -> Result<u64, ClusterError> {
        let state = self.parts.consensus.state();
        let empty: Cid = EMPTY_DIRECTORY.parse().expect("it is a CID");
        let mut pages = Arc::clone(&self.parts.connector).pin_ls(&[IpfsPinStatus::Recursive, IpfsPinStatus::Direct]);
        let mut count = 0;
        while let Some(page) = pages.try_next().await? {
            count +=
                blocking(|| page.iter().filter(|pin| pin.cid != empty && state.contains(&pin.cid) != Ok(true)).count());
        }
        Ok(count as u64)
    }

    /// Has the tracker hand over what the daemon has pinned, although it is allocated to others. The tracker has no row for such a
    /// copy if it was kept before a cleanup or the loss of the index. Returns whether there is any.
    pub(super) async fn take_over_unrecorded(self) -> Result<bool, ClusterError> {
        let (state, me) = (self.parts.consensus.state(), self.parts.rpc.me());
        let is_remote = |cid: &Cid| matches!(state.get(cid), Ok(Some(pin)) if pin.is_remote_to(&me));
        let mut pages = Arc::clone(&self.parts.connector).pin_ls(&[IpfsPinStatus::Recursive, IpfsPinStatus::Direct]);
        let mut is_any = false;
        while let Some(page) = pages.try_next().await? {
            let cids = blocking(|| Vec::from_iter(page.iter().map(|pin| pin.cid).filter(is_remote)));
            is_any |= !cids.is_empty();
            self.parts.tracker.release(cids).await?;
        }
        Ok(is_any)
    }
}
