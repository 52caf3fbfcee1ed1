//! Finds out whether the daemon answers. Lists are read from the index, and while the daemon is down, nobody knows
//! whether the index is still right.

use super::shell::TrackerShell;
use cluster_component::component::IpfsConnector;
use cluster_component::errors::ConnectorError;
use cluster_component::ports::in_time;
use cluster_types::IpfsPinStatus;
use futures::{FutureExt, StreamExt};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// How long an answer of the daemon is valid. Lists that are requested within this time need only one request.
const FRESH: Duration = Duration::from_secs(1);

/// How long a list waits for the daemon's answer. After that, the previous answer counts, because a daemon that is slow
/// is not down. The check needs up to two requests, and a connector may delay each request to a daemon that is down by
/// a second.
const WAIT_MAX: Duration = Duration::from_secs(3);

/// What is known about the daemon.
#[derive(Debug, Default)]
pub(super) struct Answering(watch::Sender<Heard>);

#[derive(Debug, Default)]
struct Heard {
    /// When the last check ended. `None` if the daemon must be checked again.
    at: Option<Duration>,
    is_asked: bool,
    error: Option<ConnectorError>,
}

impl Answering {
    /// Makes the next list check the daemon again. Called when another request has found that the daemon does not
    /// answer.
    pub(super) fn forget(&self) {
        self.0.send_modify(|heard| heard.at = None);
    }
}

impl TrackerShell {
    /// Returns the error of the daemon if it cannot list its pins; `None` if all is well.
    pub(super) async fn daemon_error(self: &Arc<Self>) -> Option<ConnectorError> {
        let tasks = self.tasks()?;
        let (now, heard) = (self.parts.clock.now().mono, &self.answering.0);
        let mut is_due = false;
        heard.send_modify(|heard| {
            is_due = !heard.is_asked && heard.at.is_none_or(|at| now >= at + FRESH);
            heard.is_asked |= is_due;
        });
        if is_due {
            let this = Arc::clone(self);
            // The check continues even if this list stops waiting, so that the next list has its result.
            tasks.spawn_until_stopped("tracker-daemon", async move {
                let error = error_of(&this.parts.connector).await;
                let at = Some(this.parts.clock.now().mono);
                this.answering.0.send_replace(Heard { at, is_asked: false, error });
            });
        }
        let mut told = heard.subscribe();
        let answered = told.wait_for(|heard| !heard.is_asked).map(drop);
        let _late = in_time(&*self.parts.clock, WAIT_MAX, answered).await;
        heard.borrow().error.clone()
    }
}

/// Asks for the daemon's ID first, which is cheap. That may fail by chance, so the pins are then listed as well; users
/// also know the error of that request.
async fn error_of(connector: &Arc<dyn IpfsConnector>) -> Option<ConnectorError> {
    connector.id().await.err()?;
    Arc::clone(connector).pin_ls(&[IpfsPinStatus::Recursive]).next().await?.err()
}
