//! Watches the daemon. One that was restarted has forgotten its connections and its peering list, and may have lost
//! pins.

use super::{IdAnswer, IpfsHttp};
use crate::daemon::Daemon;
use cluster_component::component::Damage;
use cluster_component::pins_lost;
use cluster_component::ports::{in_time, sleep};
use futures::StreamExt;
use futures::stream::BoxStream;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch::Sender;

/// How often the daemon is asked for its ID.
const ASK_INTERVAL: Duration = Duration::from_secs(2);

/// A daemon that does not answer within this time counts as unreachable.
const ASK_TIMEOUT: Duration = Duration::from_secs(30);

/// How often the daemon is connected to those of the members, which can have changed. Each time, all members are asked.
const CONNECT_INTERVAL: Duration = Duration::from_secs(600);

/// The pause before the second attempt after a restart. Machines often restart together, so others may not be back at
/// the first.
const CONNECT_AGAIN: Duration = Duration::from_secs(15);

/// One answer of the daemon.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Sighting {
    id: String,
    /// The number of the connection over which it came.
    connection: u32,
}

/// Finds restarts in the answers of the daemon.
#[derive(Debug, Default)]
struct Sightings {
    last: Option<Sighting>,
    was_away: bool,
    /// Whether the last connection was used twice. Behind a proxy that closes each one, a new connection means nothing.
    was_kept: bool,
}

impl Sightings {
    /// Notes an answer, or the lack of one. Returns whether the daemon may be another process than before.
    fn is_new(&mut self, now: Option<Sighting>) -> bool {
        let Some(now) = now else {
            self.was_away = true;
            return false;
        };
        let is_kept = self.last.as_ref().is_some_and(|last| last.connection == now.connection);
        let is_new =
            self.was_away || (self.was_kept && !is_kept) || self.last.as_ref().is_some_and(|last| last.id != now.id);
        *self = Self { last: Some(now), was_away: false, was_kept: is_kept };
        is_new
    }
}

impl IpfsHttp {
    /// Runs from the first answer of the daemon on.
    pub(super) async fn watch(&self, id: String) {
        // A connection of its own, which only the daemon closes, also shows a restart between two questions.
        let daemon = self.daemon.separate();
        let mut sightings = Sightings { last: Some(Sighting { id, connection: 0 }), ..Sightings::default() };
        loop {
            sleep(&*self.clock, ASK_INTERVAL).await;
            let mut is_new = sightings.is_new(sight(&daemon).await);
            // Only the end of a connection that was used twice shows a restart.
            if !sightings.was_kept && !sightings.was_away {
                is_new |= sightings.is_new(sight(&daemon).await);
            }
            if is_new {
                self.note_restart();
            }
        }
    }

    pub(super) fn note_restart(&self) {
        tracing::info!("the IPFS daemon is back, was restarted, or has lost a pin: comparing its pins with the pinset");
        // At once, because the caller can be a health report.
        self.are_roots_unknown.send_replace(self.gc_roots.is_some());
        self.restarts.send_modify(|count| *count += 1);
        // It may have been upgraded. A scan that is running decides that by itself.
        if let Ok(mut obstacle) = self.scanning.try_lock() {
            *obstacle = None;
        }
    }

    /// Connects the daemon to those of the members: after `connect_swarms_delay`, after each restart, and regularly.
    pub(super) async fn keep_connected(&self) {
        let (mut restarts, mut pause) = (self.restarts.subscribe(), self.config.connect_swarms_delay.get());
        if pause.is_zero() {
            return;
        }
        loop {
            let has_restarted = in_time(&*self.clock, pause, restarts.changed()).await.is_some();
            self.connect_to_members().await;
            pause = if has_restarted { CONNECT_AGAIN } else { CONNECT_INTERVAL };
        }
    }

    pub(super) fn report_damaged_blocks(&self) {
        self.findings.send_modify(|count| *count += 1);
    }

    /// An item stands for all restarts, or for all findings of damaged blocks, since the one before.
    pub(super) fn reports(&self) -> BoxStream<'static, Damage> {
        let rises = |counter: &Sender<u64>, damage: Damage| {
            futures::stream::unfold((counter.subscribe(), 0), move |(mut counter, seen)| async move {
                let count = *counter.wait_for(|count| *count > seen).await.ok()?;
                Some((damage, (counter, count)))
            })
        };
        futures::stream::select(rises(&self.restarts, Damage::Unknown), rises(&self.findings, Damage::Untraced)).boxed()
    }

    /// Reads the note of a lost datastore for as long as it exists. Only a start writes one. `health` reports the errors.
    async fn watch_pins_lost(&self) {
        while let Some(folder) = &self.folder
            && !matches!(pins_lost::is_noted(folder).await, Ok(false))
        {
            sleep(&*self.clock, ASK_INTERVAL).await;
        }
    }

    pub(super) async fn run(self: Arc<Self>) {
        let id = self.wait_for_daemon().await;
        futures::join!(
            self.watch(id),
            self.keep_connected(),
            self.watch_roots(),
            self.watch_pins_lost(),
            self.note_losses()
        );
    }
}

async fn sight(daemon: &Daemon) -> Option<Sighting> {
    let answer: IdAnswer = IpfsHttp::read("id", &daemon.call("id", ASK_TIMEOUT).await.ok()?).ok()?;
    Some(Sighting { id: answer.id, connection: daemon.connections() })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn restarts(answers: &[Option<(&str, u32)>]) -> Vec<usize> {
        let mut sightings = Sightings::default();
        let sighting = |at: usize| answers[at].map(|(id, connection)| Sighting { id: id.into(), connection });
        (0..answers.len()).filter(|at| sightings.is_new(sighting(*at))).collect()
    }

    #[test]
    fn a_new_id_a_return_and_the_end_of_a_lasting_connection_are_restarts() {
        assert_eq!(restarts(&[Some(("a", 1)), Some(("a", 1)), Some(("b", 1)), Some(("b", 1))]), [2]);
        assert_eq!(restarts(&[Some(("a", 1)), None, None, Some(("a", 2)), Some(("a", 2))]), [3]);
        assert_eq!(restarts(&[Some(("a", 1)), Some(("a", 1)), Some(("a", 2)), Some(("a", 2))]), [2]);
        assert_eq!(restarts(&[Some(("a", 1)), Some(("a", 2)), Some(("a", 3))]), [0; 0]);
    }
}
