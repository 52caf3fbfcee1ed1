//! Shows the logs of simulated peers, each line with its peer and the simulated time. `CLUSTER_SIM_LOG` is the filter,
//! such as `cluster=info`.

use cluster_component::tasks::{LocalTask, Spawn};
use cluster_testkit::Scheduler;
use cluster_types::PeerId;
use futures::future::{BoxFuture, poll_fn};
use std::sync::Arc;

/// Returns a spawner for the tasks of a peer.
pub(super) fn named(inner: Arc<dyn Spawn>, peer: PeerId, scheduler: &Scheduler) -> Arc<dyn Spawn> {
    let Ok(filter) = std::env::var("CLUSTER_SIM_LOG") else { return inner };
    let log = tracing_subscriber::fmt().with_env_filter(filter).without_time().with_target(false).with_ansi(false);
    let _set_by_an_earlier_peer = log.try_init();
    Arc::new(Named { inner, number: peer.to_bytes()[2], scheduler: scheduler.clone() })
}

struct Named {
    inner: Arc<dyn Spawn>,
    number: u8,
    scheduler: Scheduler,
}

impl Named {
    fn in_span(&self, mut task: BoxFuture<'static, ()>) -> BoxFuture<'static, ()> {
        let (peer, scheduler) = (self.number, self.scheduler.clone());
        Box::pin(poll_fn(move |cx| {
            tracing::error_span!(target: "cluster", "sim", peer, at = ?scheduler.now())
                .in_scope(|| task.as_mut().poll(cx))
        }))
    }
}

impl Spawn for Named {
    fn spawn(&self, name: &'static str, task: BoxFuture<'static, ()>) {
        self.inner.spawn(name, self.in_span(task));
    }

    fn spawn_blocking(&self, work: Box<dyn FnOnce() + Send>) {
        self.inner.spawn_blocking(work);
    }

    fn spawn_thread(&self, name: &'static str, task: BoxFuture<'static, ()>) -> std::io::Result<()> {
        self.inner.spawn_thread(name, self.in_span(task))
    }

    fn spawn_local(&self, name: &'static str, task: LocalTask) {
        self.inner.spawn_local(name, task);
    }
}
