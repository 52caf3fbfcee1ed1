//! Backups in a simulated world, by the rules of `docs/operations/backup.md`. A schedule and clients make, check and prune them under
//! all faults. In the end, new clusters restore the oldest complete one and the last.

use super::clients::{Clients, in_model};
use super::cluster::Cluster;
use super::oracle::Life;
use super::peer::{Peer, Setup, setup};
use super::uploads;
use bytes::Bytes;
use cluster_backup::Locations;
use cluster_component::component::Copies as _;
use cluster_component::ipfs_node::{FileWrite, IpfsNode};
use cluster_component::rpc::{Backups as Calls, Rpc, RpcError, Target};
use cluster_testkit::{Chance, Scheduler};
use cluster_types::backup::{Backup, BackupOptions, BackupOrder, BackupReport, BackupState, RestoreOrder};
use cluster_types::{Cid, GoDuration, Requests};
use futures::{StreamExt, TryStreamExt, stream};
use std::sync::Arc;
use std::time::Duration;

/// More than a job can take, in simulated time.
const JOB_MAX: Duration = Duration::from_secs(600);

/// How often the last backup is tried. It fails if it meets a job of the schedule.
const ATTEMPTS: usize = 5;

pub(super) struct Backups {
    seed: u64,
    bucket: Locations,
}

impl Backups {
    pub(super) fn new(seed: u64) -> Self {
        Self { seed, bucket: Locations::in_memory() }
    }

    /// For the setup of a member.
    pub(super) fn scheduled(&self) -> (Locations, GoDuration) {
        (self.bucket.clone(), GoDuration::from_secs(20))
    }

    /// Orders a backup or a prune, or writes a file into the mutable file system.
    pub(super) fn call(&self, scheduler: &Scheduler, peer: &Peer, at: usize, chance: &Chance) {
        let Some((rpc, node)) = peer.rpc().zip(node_of(peer)) else { return };
        let order = match chance.below(4) {
            0 | 1 => BackupOrder::Create,
            2 => BackupOrder::Prune { keep: Some(2), is_dry_run: false },
            _ => {
                scheduler.note(|| format!("peer {at} writes a file"));
                let data = stream::iter([Ok(Bytes::from(chance.next().to_string()))]).boxed();
                let write = FileWrite { create: true, ..FileWrite::default() };
                let path = vec![chance.below(2).to_string()];
                return peer.serve(scheduler, async move { drop(node.write(path, write, data).await) });
            }
        };
        scheduler.note(|| format!("peer {at} gets the order {order:?}"));
        peer.serve(scheduler, async move { drop(run(rpc, order, BackupOptions::default()).await) });
    }

    /// Call this when the members are healthy, and no client changes anything.
    pub(super) fn check(&self, scheduler: &Scheduler, members: &[Peer], clients: &Clients) -> Result<(), String> {
        let order = |order| finish(scheduler, &members[0], order, BackupOptions::default());
        let listed = order(BackupOrder::List)?;
        if let Some(damaged) = backups_in(&listed).find(|backup| backup.state == BackupState::Damaged) {
            return Err(format!("{damaged:?} is listed"));
        }
        if let Some(oldest) = backups_in(&listed).find(|backup| backup.state == BackupState::Complete) {
            self.restore(oldest)?;
        }

        // A job from the time of the faults can wait for a lost answer until its call times out.
        let begun = scheduler.now();
        while scheduler.now() < begun + JOB_MAX && is_busy(scheduler, &members[0]) {
            scheduler.run_for(Duration::from_secs(3));
        }
        let mut made = Err(String::new());
        for _ in 0..ATTEMPTS {
            made = made.or_else(|_| {
                scheduler.run_for(Duration::from_secs(3));
                order(BackupOrder::Create)
            });
        }
        let made = made?;
        let last = backups_in(&made).next().ok_or("a backup has ended without a result")?;
        let new = self.restore(last)?;
        for item in clients.items() {
            let [saved, restored] = [&members[0], &new.peers[0]].map(|peer| requests_of(peer, item));
            let lasting = |requests| in_model(requests).map(|it| it.filter(|it| !matches!(it.life, Life::Short(_))));
            if lasting(&saved) != lasting(&restored) {
                return Err(format!("CID {item} had {saved:?}, and is restored as {restored:?}"));
            }
            let is_owed = lasting(&saved).iter().any(Option::is_some) && uploads::is_stored(item, members);
            if is_owed && !uploads::is_stored(item, &new.peers) {
                return Err(format!("the content of CID {item} is not restored from {last:?}"));
            }
        }
        members.iter().zip(&new.peers).try_for_each(|(old, peer)| {
            let Some(root) = files_of(scheduler, old)? else { return Ok(()) };
            let mut options = BackupOptions::default();
            options.only_node = Some(old.id);
            let reports = finish(&new.scheduler, peer, BackupOrder::Restore(Box::default()), options)?;
            // A state that the node has lost stays in the backups, and returns in a folder of the current one.
            let first = format!("restored the mutable file system {root} at /");
            let is_first = reports.contains(&BackupReport::Note { text: first });
            let is_same = files_of(&new.scheduler, peer)? == Some(root) || old.has_ended_broken && is_first;
            is_same.then_some(()).ok_or(format!("the files of {} are not restored: {reports:?}", old.id))
        })
    }

    /// Returns a new cluster that has restored a backup, and collected garbage. No pin of a complete backup can fail.
    fn restore(&self, backup: &Backup) -> Result<Cluster, String> {
        let setup = Setup { embeds: true, backups: Some((self.bucket.clone(), GoDuration(0))), ..setup(-1, -1) };
        let new = Cluster::from_seed(self.seed, vec![setup; 3]);
        let order = RestoreOrder { backup: Some(backup.id.clone()), ..RestoreOrder::default() };
        let reports = finish(&new.scheduler, &new.peers[0], BackupOrder::Restore(order.into()), Default::default())?;
        let is_whole =
            matches!(reports.last(), Some(BackupReport::Done(it)) if it.pins_failed + it.objects_damaged == 0);
        if backup.state == BackupState::Complete && !is_whole {
            return Err(format!("{backup:?} does not restore: {reports:#?}"));
        }
        new.run(5);
        for number in 0..new.peers.len() {
            let _can_refuse = new.ask(number, |cluster| async move { cluster.repo_gc_local().await });
        }
        Ok(new)
    }
}

async fn run(rpc: Rpc, order: BackupOrder, options: BackupOptions) -> Result<Vec<BackupReport>, RpcError> {
    rpc.call::<Calls::Run>(Target::Local, (order, options)).await?.1.try_concat().await
}

fn finish(
    scheduler: &Scheduler,
    peer: &Peer,
    order: BackupOrder,
    options: BackupOptions,
) -> Result<Vec<BackupReport>, String> {
    let ended = scheduler.complete(JOB_MAX, run(peer.rpc().expect("it runs"), order.clone(), options));
    ended.ok_or(format!("{order:?} does not end"))?.map_err(|error| format!("{order:?} fails: {error}"))
}

/// A dry run needs the peer's turn, and changes nothing.
fn is_busy(scheduler: &Scheduler, peer: &Peer) -> bool {
    let order = BackupOrder::Prune { keep: Some(2), is_dry_run: true };
    finish(scheduler, peer, order, BackupOptions::default()).is_err_and(|error| error.contains("is already making"))
}

fn backups_in(reports: &[BackupReport]) -> impl Iterator<Item = &Backup> {
    reports.iter().filter_map(|report| if let BackupReport::Backup(backup) = report { Some(backup) } else { None })
}

fn requests_of(peer: &Peer, item: u8) -> Requests {
    peer.consensus().state().requests(&uploads::root(item)).expect("the disk works")
}

fn node_of(peer: &Peer) -> Option<Arc<dyn IpfsNode>> {
    peer.node.as_ref()?.running.as_ref()?.content().node()
}

/// The root of the mutable file system. It fails if a block of that is missing.
fn files_of(scheduler: &Scheduler, peer: &Peer) -> Result<Option<Cid>, String> {
    let node = node_of(peer).expect("it runs");
    let read = async move {
        let Some(root) = node.export().await.expect("the disk works").files else { return Ok(None) };
        let pages: Vec<_> = node.survey(root).try_collect().await.expect("the disk works");
        let is_whole = pages.iter().all(|page| page.missing.is_empty());
        is_whole.then_some(Some(root)).ok_or(format!("the mutable file system {root} lacks a block"))
    };
    scheduler.complete(JOB_MAX, read).expect("it ends")
}
