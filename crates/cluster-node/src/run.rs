//! Runs a peer until a signal arrives, or until the peer itself has to stop.

use crate::config::Configuration;
use crate::folder::Folder;
use crate::identity::Identity;
use crate::node::{Ended, Node, NotJoined};
use crate::notify::Manager;
use cluster_component::errors::StartError;
use futures::future::LocalBoxFuture;
use parking_lot::Mutex;
use std::convert::Infallible;
use std::future::Future;
use tokio::signal::unix::{Signal, SignalKind, signal};

/// Why a peer did not end normally.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Trouble {
    /// It can never join the cluster that it was asked to join, for this reason.
    #[error("{0}")]
    NotAdmitted(String),
    /// The pinset can no longer be used, for this reason.
    #[error("{0}")]
    Unusable(String),
    /// One of its tasks has panicked.
    #[error("{0}")]
    Panicked(String),
    /// A third signal came before the peer had stopped.
    #[error("exiting cluster NOW")]
    ForcedStop,
}

/// Starts a peer. If a signal arrives first, the process ends at once: nothing is lost by that, and a start that hangs
/// can be ended.
///
/// # Errors
/// As [`Node::start`].
pub async fn start(
    configuration: Configuration,
    identity: Identity,
    folder: Folder,
    signals: &mut Signals,
) -> Result<Node, StartError> {
    let Some(started) = unless_stopped(Node::start(configuration, identity, folder), signals).await else {
        tracing::info!("stopped during startup");
        std::process::exit(0);
    };
    started
}

/// Returns `None` if a signal arrives before the work is done.
async fn unless_stopped<T>(work: impl Future<Output = T>, signals: &mut Signals) -> Option<T> {
    // Order: a peer that has started is stopped cleanly.
    tokio::select! {
        biased;
        done = work => Some(done),
        () = signals.next() => None,
    }
}

/// Joins the configured cluster, and returns once the peer has stopped. It stops at a signal, when it was removed from
/// its cluster, or when it cannot continue. The service manager is notified when the peer is ready, and when it begins
/// to stop.
///
/// # Errors
/// As [`Trouble`] says.
pub fn until_it_ends(node: Node, signals: &mut Signals) -> LocalBoxFuture<'_, Result<(), Trouble>> {
    Box::pin(async move {
        let not_admitted = Mutex::new(None);
        let manager = Manager::of_process();
        let ended = {
            let joining = async {
                let Err(error) = node.join().await else { return std::future::pending().await };
                if let NotJoined::OtherConsensus(reason) = error {
                    return reason;
                }
                // The peer goes on: another member may still add it.
                *not_admitted.lock() = Some(error);
                std::future::pending().await
            };
            let becoming_ready = async {
                node.ready().await;
                manager.tell("READY=1");
                std::future::pending::<Infallible>().await
            };
            // Order: signals come first, because the operator sent them; then a peer that ends by itself.
            tokio::select! {
                biased;
                () = signals.next() => None,
                ended = node.ended() => Some(ended),
                reason = joining => {
                    tracing::info!("shutting down");
                    stop(node.stop(), signals).await?;
                    return Err(Trouble::NotAdmitted(reason));
                }
                never = becoming_ready => match never {},
            }
        };
        manager.tell("STOPPING=1");
        tracing::info!("shutting down");
        let why_not = not_admitted.into_inner();
        match ended {
            Some(Ended::Failed(reason)) if why_not.is_some() => {
                stop(node.stop(), signals).await?;
                Err(Trouble::Unusable(format!("{reason}. {}", why_not.map(|why| why.to_string()).unwrap_or_default())))
            }
            Some(Ended::Panicked(reason)) => {
                tracing::error!("{reason}");
                stop(node.abort(), signals).await?;
                Err(Trouble::Panicked(reason))
            }
            None | Some(Ended::Removed) => stop(node.stop(), signals).await,
            Some(Ended::Failed(reason)) => {
                stop(node.stop(), signals).await?;
                Err(Trouble::Unusable(reason))
            }
        }
    })
}

/// Waits for the peer to stop. The next signal prints a warning, and the one after that ends the process at once.
async fn stop(stopped: impl Future<Output = ()>, signals: &mut Signals) -> Result<(), Trouble> {
    tokio::pin!(stopped);
    let mut warned = false;
    loop {
        // Order: if the peer has stopped, further signals do not matter.
        tokio::select! {
            biased;
            () = &mut stopped => return Ok(()),
            () = signals.next() => {
                if warned {
                    return Err(Trouble::ForcedStop);
                }
                warned = true;
                let bar = "!".repeat(73);
                eprintln!("\n\n{bar}\nShutdown is taking too long! Press Ctrl-c again to manually kill cluster.");
                eprintln!("Note that this may corrupt the local cluster state.\n{bar}\n");
            }
        }
    }
}

/// The three signals that stop a peer.
#[derive(Debug)]
pub struct Signals([Signal; 3]);

impl Signals {
    /// Handles these signals from now on, so that they no longer end the process.
    ///
    /// # Errors
    /// When a system call fails.
    pub fn new() -> std::io::Result<Self> {
        let kinds = [SignalKind::interrupt(), SignalKind::terminate(), SignalKind::hangup()];
        let [interrupt, terminate, hangup] = kinds.map(signal);
        // Tools that rotate logs send these two. The reference ignores them, but by default they end a process. Once a
        // signal has been listened for, it no longer does that.
        for ignored in [SignalKind::user_defined1(), SignalKind::user_defined2()] {
            drop(signal(ignored)?);
        }
        Ok(Self([interrupt?, terminate?, hangup?]))
    }

    /// Returns when one of them has arrived.
    pub async fn next(&mut self) {
        let [interrupt, terminate, hangup] = &mut self.0;
        // Order does not matter: all three mean the same.
        tokio::select! {
            biased;
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
            _ = hangup.recv() => {}
        }
    }
}

/// A signal reaches all tests of the process. Those that send one or wait for one hold this.
#[cfg(test)]
pub(crate) static SIGNALS_IN_USE: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());

#[cfg(test)]
mod tests {
    use super::*;
    use std::future::{pending, ready};
    use std::time::Duration;

    #[tokio::test]
    async fn a_signal_ends_a_start_that_hangs() {
        let _alone = SIGNALS_IN_USE.lock().await;
        let mut signals = Signals::new().expect("handled");
        assert_eq!(unless_stopped(ready("started"), &mut signals).await, Some("started"));

        let me = std::process::id().to_string();
        assert!(std::process::Command::new("kill").args(["-TERM", &me]).status().expect("it runs").success());

        let stopped = tokio::time::timeout(Duration::from_secs(60), unless_stopped(pending::<()>(), &mut signals));
        assert_eq!(stopped.await, Ok(None));
    }
}
