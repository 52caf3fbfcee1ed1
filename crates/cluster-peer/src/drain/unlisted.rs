//! Counts the pins of the daemon that the pinset lacks. No drain copies them, so the operator must know of them before the
//! machine goes. Somebody has made them at the daemon, or the pinset has lost them.

use super::Drainer;
use cluster_component::errors::ClusterError;
use cluster_component::tasks::blocking;
use cluster_types::{Cid, IpfsPin, IpfsPinStatus, Owner, Pin, PinType};
use futures::TryStreamExt;
use std::sync::Arc;

/// The empty directory, which every new Kubo pins.
const EMPTY_DIRECTORY: &str = "QmUNLLsPACCz1vLxQVkXqqLX5R1X345qqfHbsf67hvA3Nn";

impl Drainer<'_> {
    pub(super) async fn count_unlisted(self) -> Result<u64, ClusterError> {
        let state = self.parts.consensus.state();
        let empty: Cid = EMPTY_DIRECTORY.parse().expect("it is a CID");
        let mut pages = Arc::clone(&self.parts.connector).pin_ls(&[IpfsPinStatus::Recursive, IpfsPinStatus::Direct]);
        let connector = &self.parts.connector;
        // An import needs no pin at the daemon, and that of the pinset can be a tenant's, or for its root alone.
        let is_listed = |root: &IpfsPin| {
            let covers =
                |pin: Pin| root.status == IpfsPinStatus::Direct || pin.max_depth != 0 || pin.kind == PinType::Meta;
            if root.status == IpfsPinStatus::Indirect {
                return state.contains(&root.cid) == Ok(true);
            }
            state.requests(&root.cid).is_ok_and(|mut all| all.by_owner.remove(&Owner::SHARED).is_some_and(covers))
        };
        let mut count = blocking(|| connector.imported().iter().filter(|root| !is_listed(root)).count());
        while let Some(page) = pages.try_next().await? {
            let is_unlisted =
                |cid: &Cid| *cid != empty && state.contains(cid) != Ok(true) && !connector.is_imported(cid);
            count += blocking(|| page.iter().filter(|pin| is_unlisted(&pin.cid)).count());
        }
        Ok(count as u64)
    }
}
