//! Counts the pins of the daemon that the pinset lacks. No drain copies them, so the operator must know of them before the
//! machine goes. Somebody has made them at the daemon, or the pinset has lost them.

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
}
