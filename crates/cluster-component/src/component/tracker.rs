//! The pin tracker: it makes the IPFS daemon follow the pinset.

use super::Component;
use crate::PageStream;
use crate::errors::TrackerError;
use async_trait::async_trait;
use cluster_types::integrity::{ConfirmRequest, Confirmation, CopyCheck, LastCheck, ScrubProgress};
use cluster_types::{Cid, Holding, Pin, PinInfo, Surplus, TrackerStatus};
use futures::StreamExt;
use std::sync::Arc;
use std::time::Duration;

/// Makes the IPFS daemon pin what the pinset allocates to this peer, and knows the status of each CID.
#[async_trait]
pub trait PinTracker: Component {
    /// Records that a pin was added or changed.
    ///
    /// # Errors
    /// When that failed; the next comparison with the pinset makes up for it.
    async fn track(&self, pin: Pin) -> Result<(), TrackerError>;

    /// Records that a pin was removed.
    ///
    /// # Errors
    /// When that failed; the next comparison with the pinset makes up for it.
    async fn untrack(&self, cid: &Cid) -> Result<(), TrackerError>;

    /// Unpins those of these CIDs that this peer need not hold, although it does not remember having pinned them. By
    /// default it does nothing.
    ///
    /// # Errors
    /// When the store fails.
    async fn release(&self, _cids: Vec<Cid>) -> Result<(), TrackerError> {
        Ok(())
    }

    /// Releases all that the daemon has pinned although it is allocated to others, or sharded. Returns whether there is any. By default
    /// there is none.
    ///
    /// # Errors
    /// When the daemon or the store fails.
    async fn release_remote(&self) -> Result<bool, TrackerError> {
        Ok(false)
    }

    /// The status of one pin. The daemon is asked; if that fails, the answer says so.
    async fn status(&self, cid: &Cid) -> PinInfo;

    /// The status of every pin that passes the filter, in the listing order.
    fn status_all(self: Arc<Self>, filter: TrackerStatus) -> PageStream<PinInfo, TrackerError>;

    /// Retries a failed pin. Returns its status afterwards.
    ///
    /// # Errors
    /// When the CID is not pinned, and there is nothing left to unpin either.
    async fn recover(&self, cid: &Cid) -> Result<PinInfo, TrackerError>;

    /// Retries all failed pins, and those that the daemon has lost. Returns them in the listing order. If the daemon
    /// does not list its pins, the stream ends with that error.
    fn recover_all(self: Arc<Self>) -> PageStream<PinInfo, TrackerError>;

    /// How many pins wait for their turn. Those that are being pinned are not counted, and neither are those that have
    /// failed and are retried later.
    fn pin_queue_len(&self) -> u64;

    /// Whether it pins only as much as fits. By default it does not.
    fn is_limited(&self) -> bool {
        false
    }

    /// For such a tracker: those of these pins that its daemon has not pinned, and of which too few other peers confirm a copy.
    async fn unconfirmed(&self, _pins: Vec<Pin>) -> Vec<Cid> {
        Vec::new()
    }

    /// Whether it marks each copy that stops being whole, also if that happens while the peer is stopped. By default it does
    /// not, and a garbage collection assumes that the daemon has had each pin of its peer.
    fn marks_ended_copies(&self) -> bool {
        false
    }

    /// Whether the daemon has pinned these CIDs, as another peer needs to know before it drops its own copies. A CID
    /// counts as pinned only if it is also allocated to this peer. The answers are in the order of the CIDs.
    async fn holds(&self, cids: Vec<Cid>) -> Vec<Holding> {
        let ask = |cid: Cid| async move {
            let short = self.status(&cid).await.status;
            Holding { cid, status: short.status, error: short.error, progress: short.progress }
        };
        futures::stream::iter(cids.into_iter().map(ask)).buffered(HOLDS_AT_ONCE).collect().await
    }

    /// As [`holds`](Self::holds), but a copy counts only when its bytes were read and hashed for this question. Checks
    /// that take longer than a second continue in the background: ask again. By default no bytes are read.
    async fn confirm(&self, request: ConfirmRequest) -> Confirmation {
        Confirmation { copies: self.holds(request.cids).await, ..Confirmation::default() }
    }

    /// Waits until the copies that have counted within this time are on the disk of the daemon, which by default they are.
    /// Returns false if one was lost before.
    ///
    /// # Errors
    /// When the store cannot be read, or the daemon does not answer.
    async fn await_written(&self, _within: Duration) -> Result<bool, TrackerError> {
        Ok(true)
    }

    /// Checks this peer's copies of these pins now, or all its copies if there are no CIDs, and waits for the repair of
    /// damaged ones. `None` if this tracker cannot do that, which is the default.
    fn verify(&self, _cids: Vec<Cid>) -> Option<PageStream<CopyCheck, TrackerError>> {
        None
    }

    /// When this peer last found its copy of a pin whole. By default it is not known.
    ///
    /// # Errors
    /// When the store cannot be read.
    async fn last_check(&self, _cid: &Cid) -> Result<LastCheck, TrackerError> {
        Ok(LastCheck::default())
    }

    /// The state of the scrub. By default there is none.
    fn scrub(&self) -> ScrubProgress {
        ScrubProgress::default()
    }

    /// Handles all changes of the pinset so far, also those whose notification has not arrived. This can read the whole
    /// pinset. By default it does nothing.
    async fn catch_up(&self) {}

    /// Returns when the changes of the pinset that were published before the call are handled. This reads the pinset
    /// only if notifications were lost. By default it does nothing.
    async fn wait_for_changes(&self) {}

    /// The CIDs that are allocated to others now, but stay pinned here until enough of those hold them. By default
    /// there are none.
    ///
    /// # Errors
    /// When the store cannot be read.
    async fn surplus(&self) -> Result<Surplus, TrackerError> {
        Ok(Surplus::default())
    }
}

/// How many pins the daemon is asked about at the same time.
const HOLDS_AT_ONCE: usize = 16;

/// [`PinTracker::recover_all`] for clients. As in the reference, it succeeds also if the daemon lists no pins.
pub(crate) fn recovered_pins(tracker: &Arc<dyn PinTracker>) -> PageStream<PinInfo, TrackerError> {
    let is_reported = |page: &Result<Vec<PinInfo>, TrackerError>| {
        let Err(error @ TrackerError::Daemon(_)) = page else { return true };
        tracing::warn!(%error, "cannot check the IPFS daemon for lost pins; only failed pins were retried");
        false
    };
    Arc::clone(tracker).recover_all().filter(move |page| std::future::ready(is_reported(page))).boxed()
}
