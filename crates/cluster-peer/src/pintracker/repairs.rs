//! What the tracker does for the checks of copies (`crate::integrity`), and when it doubts the daemon or other peers.

use super::shell::TrackerShell;
use crate::integrity::Index;
use cluster_component::errors::StateError;
use cluster_component::ports::sleep;
use cluster_core::tracker::machine::{Aim, Event, read};
use cluster_core::tracker::row::Row;
use cluster_types::store::StoreError;
use cluster_types::{Cid, Pin};
use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt, stream};
use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// The least time between two comparisons with the daemon that the connector asks for, and between retries of them.
const COMPARE_REST: Duration = Duration::from_secs(5);

/// A copy that other members should have is stalled after this time without a block.
const STALLED_AFTER: Duration = Duration::from_secs(10);

/// How many members are then asked at a time.
const ASKED_AT_ONCE: usize = 16;

impl Index for TrackerShell {
    fn own_pin(&self, cid: &Cid) -> Result<Option<Pin>, StateError> {
        Ok(self.pin_if_readable(cid)?.filter(|pin| self.is_own(pin)))
    }

    fn is_own(&self, pin: &Pin) -> bool {
        matches!(self.aim(pin), Aim::Pinned(_))
    }

    fn row(&self, cid: &Cid) -> Result<Option<Row>, StoreError> {
        read(&*self.parts.store, cid)
    }

    fn catch_up(&self) -> BoxFuture<'_, bool> {
        let consensus = &*self.parts.consensus;
        Box::pin(async { self.backlog.wait(consensus, &*self.parts.clock).await && !consensus.is_catching_up() })
    }

    fn is_complete(&self) -> bool {
        self.compared.load(Ordering::Acquire)
    }

    fn take(self: Arc<Self>, events: Vec<Event>) -> Result<(), StoreError> {
        self.step(events)
    }

    fn doubt_daemon(&self) {
        self.doubts_daemon.notify_one();
    }
}

impl TrackerShell {
    /// Has the other members check their copies, once the fetch of a pin has stalled or failed. A Kubo sends corrupt
    /// blocks without noticing, so the fetch would otherwise fail until a scrub finds them. This never returns.
    pub(super) async fn doubt_sources(&self, cid: Cid) -> Infallible {
        let has_failed = matches!(read(&self.driven().rows, &cid), Ok(Some(row)) if row.has_failed());
        while !has_failed && self.progress.idle(&cid).is_none_or(|idle| idle.span < STALLED_AFTER) {
            sleep(&*self.parts.clock, STALLED_AFTER / 2).await;
        }
        let mut others = self.parts.consensus.peers().await.unwrap_or_default();
        others.remove(&self.parts.me);
        let ask = |peer| (self.parts.others)(peer, vec![cid]).map(drop);
        stream::iter(others).for_each_concurrent(ASKED_AT_ONCE, ask).await;
        std::future::pending().await
    }

    /// Compares the index with the daemon whenever the connector says that any pin can be lost.
    pub(super) async fn compare_on_doubt(self: Arc<Self>) {
        loop {
            self.doubts_daemon.notified().await;
            if !self.compare_with_daemon().await {
                self.doubts_daemon.notify_one();
            }
            sleep(&*self.parts.clock, COMPARE_REST).await;
        }
    }
}
