//! Jobs and purges in a simulated world.

use super::peer::Peer;
use super::uploads::blocks;
use cluster_component::component::{Jobs as _, Takedown as _};
use cluster_testkit::Scheduler;
use cluster_types::job::{JobKind, JobState};
use futures::{FutureExt, StreamExt};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Detached checks, of which every second one is cancelled at another peer.
#[derive(Default)]
pub(super) struct Checks {
    calls: usize,
    /// How a job has ended, according to the answer to its cancellation.
    ends: Arc<Mutex<BTreeMap<String, JobState>>>,
}

impl Checks {
    pub(super) fn call(&mut self, scheduler: &Scheduler, peers: &[Peer], at: usize) {
        let Some(cluster) = peers[at].cluster() else { return };
        self.calls += 1;
        scheduler.note(|| format!("peer {at} begins a check"));
        let (begun, id) = futures::channel::oneshot::channel();
        peers[at].serve(scheduler, async move {
            let Ok((job, results)) = Arc::clone(&cluster).begin_check(None).await else { return };
            drop((cluster.detach(results.count().map(drop).boxed()).await, begun.send(job.id)));
        });
        let other = &peers[(at + 1) % peers.len()];
        let Some(cluster) = other.cluster().filter(|_| self.calls % 2 == 1) else { return };
        let ends = Arc::clone(&self.ends);
        other.serve(scheduler, async move {
            if let Ok(id) = id.await
                && let Ok(Some(job)) = cluster.cancel_job(id).await
                && job.state != JobState::Running
            {
                ends.lock().insert(job.id, job.state);
            }
        });
    }

    /// Every check has ended, and in the way that its client was told.
    pub(super) fn check(&self, peers: &[Peer]) -> Result<(), String> {
        let list_of = |peer: &Peer| Some(peer.cluster()?.own_jobs().now_or_never().expect("it asks nobody"));
        for report in peers.iter().filter_map(list_of) {
            for job in report.map_err(|error| error.to_string())?.jobs.iter().filter(|job| job.kind == JobKind::Verify)
            {
                let told = self.ends.lock().get(&job.id).copied();
                if job.state == JobState::Running || told.is_some_and(|told| told != job.state) {
                    return Err(format!("the check {} is {:?}, and its client was told {told:?}", job.id, job.state));
                }
            }
        }
        Ok(())
    }
}

/// Purges a block that all files have, and that has no pin of its own. The files must stay readable.
pub(super) fn purge_shared_block(scheduler: &Scheduler, peers: &[Peer], at: usize) {
    let Some(cluster) = peers[at].cluster() else { return };
    scheduler.note(|| format!("peer {at} purges a shared block"));
    peers[at].serve(scheduler, async move { drop(cluster.purge(blocks(0)[0].cid).await) });
}
