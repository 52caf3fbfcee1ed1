//! Waits until a pin has a status at enough peers.

use crate::client::Client;
use crate::error::ClientError;
use cluster_types::event::{EventKind, FeedRequest};
use cluster_types::{Cid, GlobalPinInfo, TrackerStatus};
use futures::StreamExt;
use std::time::Duration;
use tokio::time::Instant;

/// How long a change takes to reach every peer, by the estimate of the reference. Until then, a peer may still report
/// an earlier failure.
const NEWS: Duration = Duration::from_secs(1);

/// While the change feed is followed, the status is requested at least this often, for its progress.
const PROGRESS_EVERY: Duration = Duration::from_secs(2);

/// What to wait for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WaitFor {
    /// The pin.
    pub cid: Cid,
    /// The status to wait for.
    pub target: TrackerStatus,
    /// The number of peers that must have this status. 0 or less: all peers, but when waiting for `pinned` not those
    /// where the pin is `remote`. For `pinned`, followers that [take a pin by themselves](Client::remove_volunteers) cannot
    /// stand in for other peers.
    pub limit: i64,
    /// The time between two requests, if the change feed cannot report the status.
    pub interval: Duration,
}

/// Why the wait ended before the pin had the status.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum WaitError {
    /// The pin failed at a peer.
    #[error("error has occurred while attempting to reach status: {0}")]
    Failed(TrackerStatus),
    /// A request failed.
    #[error(transparent)]
    Client(#[from] ClientError),
}

impl WaitFor {
    /// Whether enough peers have the status in this response.
    ///
    /// # Errors
    /// When the pin failed at any peer.
    pub fn is_reached(&self, info: &GlobalPinInfo) -> Result<bool, WaitError> {
        let failed = TrackerStatus::CLUSTER_ERROR | TrackerStatus::PIN_ERROR | TrackerStatus::UNPIN_ERROR;
        let statuses = || info.peer_map.values().map(|peer| peer.status);
        if statuses().any(|s| s == TrackerStatus::UNDEFINED || s.intersects(failed)) {
            return Err(WaitError::Failed(self.target));
        }
        let limit = self.limit.min(i64::try_from(info.peer_map.len()).unwrap_or(i64::MAX));
        if limit > 0 {
            let reached = statuses().filter(|s| *s == self.target).count();
            return Ok(i64::try_from(reached).unwrap_or(i64::MAX) >= limit);
        }
        let concerned = |s: &TrackerStatus| !(self.target == TrackerStatus::PINNED && *s == TrackerStatus::REMOTE);
        Ok(statuses().filter(concerned).all(|s| s == self.target))
    }

    /// How long to wait for an event before the next request. None comes if the pin was added again without a change,
    /// although its status is `pin_queued` for a moment. So the first requests follow each other quickly.
    fn pause_after(&self, waited: Duration) -> Duration {
        (waited / 2).min(PROGRESS_EVERY).max(self.interval)
    }

    /// As [`is_reached`](Self::is_reached), but ignores failures shortly after the wait began: they are from before the
    /// change.
    fn is_reached_after(&self, waited: Duration, info: &GlobalPinInfo) -> Result<bool, WaitError> {
        match self.is_reached(info) {
            Err(_) if waited < NEWS => Ok(false),
            reached => reached,
        }
    }
}

impl Client {
    /// Polls until the pin has the status, and returns the last response. In the first second, failures
    /// are ignored, because a peer may not know yet of the change that the caller waits for. *Cancel safety:* may be
    /// dropped at any time.
    ///
    /// # Errors
    /// When the pin failed at a peer, or when a request failed.
    pub async fn wait_for(&self, wait: &WaitFor) -> Result<GlobalPinInfo, WaitError> {
        self.watch_until(wait, |_| {}).await
    }

    /// As [`wait_for`](Self::wait_for), but calls `seen` with each answer. *Cancel safety:* can be dropped at any time.
    ///
    /// # Errors
    /// When the pin failed at a peer, or when a request failed.
    pub async fn watch_until(
        &self,
        wait: &WaitFor,
        mut seen: impl FnMut(&GlobalPinInfo),
    ) -> Result<GlobalPinInfo, WaitError> {
        let (begun, mut feed) = (Instant::now(), None);
        if wait.target == TrackerStatus::PINNED {
            feed = self.changes(&FeedRequest { cid: Some(wait.cid), ..FeedRequest::default() }).await.ok();
        }
        loop {
            let info = self.status(&wait.cid, false).await?;
            seen(&info);
            if wait.is_reached_after(begun.elapsed(), &info)? && self.is_reached_without_volunteers(wait, &info).await?
            {
                return Ok(info);
            }
            let Some(events) = &mut feed else {
                tokio::time::sleep(wait.interval).await;
                continue;
            };
            match tokio::time::timeout(wait.pause_after(begun.elapsed()), events.next()).await {
                Ok(Some(Ok(event))) if !matches!(event.kind, EventKind::PinReplicated | EventKind::PinFailed) => {}
                // The feed has ended, or will report nothing more: it does not report copies above the minimum.
                Ok(_) => feed = None,
                Err(_) => {}
            }
        }
    }

    /// Removes the followers from the statuses of pins for every peer that only some peers have pinned. A follower can give up such a
    /// copy at any time.
    ///
    /// # Errors
    /// When a request failed.
    pub async fn remove_volunteers(&self, infos: &mut [GlobalPinInfo]) -> Result<(), ClientError> {
        let is_doubtful = |info: &&mut GlobalPinInfo| {
            let pinned = info.peer_map.values().filter(|at| at.status == TrackerStatus::PINNED).count();
            info.allocations.iter().flatten().next().is_none() && (1..info.peer_map.len()).contains(&pinned)
        };
        let doubtful = Vec::from_iter(infos.iter_mut().filter(is_doubtful));
        let Some(cid) = doubtful.first().and_then(|info| info.cid) else { return Ok(()) };
        // An explanation lists only the other peers, which are the same for all such pins.
        let counted = match self.explain(&cid).await {
            Ok(explanation) => explanation.peers,
            // The reference explains nothing.
            Err(ClientError::Api { code: 404, .. }) => return Ok(()),
            Err(error) => return Err(error),
        };
        doubtful.into_iter().for_each(|info| info.peer_map.retain(|peer, _| counted.iter().any(|it| it.peer == *peer)));
        Ok(())
    }

    async fn is_reached_without_volunteers(&self, wait: &WaitFor, info: &GlobalPinInfo) -> Result<bool, WaitError> {
        if wait.target != TrackerStatus::PINNED {
            return Ok(true);
        }
        let mut counted = [info.clone()];
        self.remove_volunteers(&mut counted).await?;
        wait.is_reached(&counted[0])
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cluster_types::{PeerId, PinInfoShort};

    fn info(statuses: &[TrackerStatus]) -> GlobalPinInfo {
        let peer =
            |status: &TrackerStatus| (PeerId::random(), PinInfoShort { status: *status, ..PinInfoShort::default() });
        GlobalPinInfo { peer_map: statuses.iter().map(peer).collect(), ..GlobalPinInfo::default() }
    }

    fn wait(limit: i64) -> WaitFor {
        let cid = "QmZULkCELmmk5XNfCgTnCyFgAVxBRBXyDHGGMVoLFLiXEN".parse().expect("cid");
        WaitFor { cid, target: TrackerStatus::PINNED, limit, interval: Duration::from_secs(1) }
    }

    #[test]
    fn the_wait_ends_when_the_peer_limit_is_reached() {
        let two_of_three = info(&[TrackerStatus::PINNED, TrackerStatus::PINNED, TrackerStatus::PINNING]);
        assert_eq!(wait(2).is_reached(&two_of_three), Ok(true));
        assert_eq!(wait(3).is_reached(&two_of_three), Ok(false));
        assert_eq!(wait(-1).is_reached(&two_of_three), Ok(false));
    }

    #[test]
    fn remote_peers_do_not_count_and_the_limit_is_capped_at_the_peer_count() {
        let one = info(&[TrackerStatus::PINNED, TrackerStatus::REMOTE]);
        assert_eq!(wait(0).is_reached(&one), Ok(true));
        assert_eq!(wait(5).is_reached(&info(&[TrackerStatus::PINNED])), Ok(true));
    }

    #[test]
    fn a_failed_peer_ends_the_wait() {
        let failed = info(&[TrackerStatus::PINNED, TrackerStatus::PIN_ERROR]);
        assert_eq!(wait(1).is_reached(&failed), Err(WaitError::Failed(TrackerStatus::PINNED)));
    }

    #[test]
    fn without_events_the_status_is_requested_often_at_first() {
        let wait = WaitFor { interval: Duration::from_millis(200), ..wait(0) };
        let pauses = [0, 400, 1_000, 60_000].map(|ms| wait.pause_after(Duration::from_millis(ms)).as_millis());
        assert_eq!(pauses, [200, 200, 500, 2_000]);
    }

    /// A user who repins a failed pin must not get the old failure as the result.
    #[test]
    fn an_earlier_failure_does_not_end_the_wait() {
        let failed = info(&[TrackerStatus::PINNED, TrackerStatus::PIN_ERROR]);
        assert_eq!(wait(0).is_reached_after(Duration::from_millis(200), &failed), Ok(false));
        let error = Err(WaitError::Failed(TrackerStatus::PINNED));
        assert_eq!(wait(0).is_reached_after(Duration::from_secs(1), &failed), error);
    }
}
