//! Copies for which the index has lost its rows, and whose pins are allocated to other peers or cut into shards. Each gets a row again, so that
//! it counts, is checked, and goes once those peers have confirmed their own.

use super::compare::ROOTS;
use super::shell::TrackerShell;
use crate::former;
use cluster_component::errors::TrackerError;
use cluster_component::tasks::blocking;
use cluster_core::tracker::machine::{Aim, Event, read};
use cluster_types::store::{DatastoreRead, StoreError};
use cluster_types::{Cid, Pin, PinType};
use futures::TryStreamExt;
use std::sync::Arc;

impl TrackerShell {
    /// After a cleanup or an import, a list says what the daemon has held. Its pins can come back at any time.
    pub(super) fn recall(&self, event: Event, rows: &dyn DatastoreRead) -> Result<Event, StoreError> {
        Ok(match event {
            Event::Track(cid, aim @ (Aim::Remote | Aim::Sharded))
            | Event::Compare(cid, aim @ (Aim::Remote | Aim::Sharded))
                if self.has_former
                    && read(rows, &cid)?.is_none()
                    && former::is_held(&*self.integrity.durable, &cid)? =>
            {
                Event::Release(cid, aim)
            }
            event => event,
        })
    }

    /// Without such a list, all pins of the daemon count. Returns whether there is any.
    pub(super) async fn release_remote(self: &Arc<Self>) -> Result<bool, TrackerError> {
        let is_of_others = |pin: &Pin| pin.is_remote_to(&self.parts.me) || pin.kind == PinType::Meta;
        let is_remote = |cid: &Cid| matches!(self.state.get(cid), Ok(Some(pin)) if is_of_others(&pin));
        let mut pages = Arc::clone(&self.parts.connector).pin_ls(&ROOTS);
        let mut is_any = false;
        while let Some(page) = pages.try_next().await.map_err(TrackerError::Daemon)? {
            let cids = blocking(|| Vec::from_iter(page.iter().map(|pin| pin.cid).filter(is_remote)));
            is_any |= !cids.is_empty();
            self.release(cids)?;
        }
        Ok(is_any)
    }
}
