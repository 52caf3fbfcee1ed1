//! Holds back unpins while this peer goes through changes that it has missed. A later one can pin the CID again, and a
//! daemon that collects garbage by itself would have deleted the content by then.

use cluster_component::component::Consensus;
use cluster_component::ports::{Clock, in_time, sleep};
use parking_lot::Mutex;
use std::time::Duration;

/// One answer serves the unpins of this time, so that they need no round trip to the leader each.
const VALID_FOR: Duration = Duration::from_secs(1);

/// How long an attempt waits, and how often it looks. A new pin of its CID waits for it.
const WAIT_MAX: Duration = Duration::from_secs(5);
const LOOK_EVERY: Duration = Duration::from_millis(5);

/// Changes that have not come in this time can be lost, and must not let the disk run full.
const BEHIND_MAX: Duration = Duration::from_secs(24 * 60 * 60);

/// Until when the last answer of the leader counts, by the steady clock.
#[derive(Default)]
pub(super) struct Backlog(Mutex<Duration>);

impl Backlog {
    /// Waits for the changes that this peer knows of, and returns whether they have come.
    pub(super) async fn wait(&self, consensus: &dyn Consensus, clock: &dyn Clock) -> bool {
        let asked_at = clock.now().mono;
        let lacks_earlier = |behind| behind > clock.now().mono.saturating_sub(asked_at) && behind < BEHIND_MAX;
        let caught_up = Box::pin(async {
            while lacks_earlier(consensus.behind()) {
                sleep(clock, LOOK_EVERY).await;
            }
            if asked_at >= *self.0.lock() {
                consensus.wait_for_sync().await.ok()?;
                *self.0.lock() = asked_at + VALID_FOR;
            }
            Some(())
        });
        in_time(clock, WAIT_MAX, caught_up).await.flatten().is_some()
    }
}
