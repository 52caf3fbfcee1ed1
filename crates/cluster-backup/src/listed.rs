//! Shows the work on backups among the jobs of the peer.

use cluster_types::backup::{BackupOrder, BackupReport, BackupState};
use cluster_types::job::{Job, JobKind};

/// `None` for an order that changes and checks nothing.
pub(crate) fn kind_of(order: &BackupOrder) -> Option<JobKind> {
    match order {
        BackupOrder::List => None,
        BackupOrder::Create => Some(JobKind::Backup),
        BackupOrder::Verify => Some(JobKind::BackupVerify),
        BackupOrder::Prune { is_dry_run, .. } => (!is_dry_run).then_some(JobKind::Prune),
        BackupOrder::Restore(order) => (!order.is_dry_run).then_some(JobKind::Restore),
    }
}

/// Returns the function that counts the reports of one job.
pub(crate) fn counter() -> impl FnMut(&mut Job, &BackupReport) + Send {
    let mut latest = None;
    move |job, report| {
        match report {
            BackupReport::Expected { pins } => job.pins_total = Some(*pins),
            BackupReport::Progress(totals) | BackupReport::Done(totals) => {
                job.pins = totals.pins_done();
                job.bytes = totals.bytes;
            }
            BackupReport::Backup(backup) => {
                job.set_subject(&backup.id);
                latest = Some(backup.state);
            }
            BackupReport::Pin { cid, error, .. } if !error.is_empty() => job.add_problem(&format!("{cid}: {error}")),
            BackupReport::Object { name, error } => job.add_problem(&format!("{name} {error}")),
            _ => {}
        }
        let BackupReport::Done(totals) = report else { return };
        if job.kind == JobKind::BackupVerify && latest != Some(BackupState::Complete) {
            job.add_problem("the latest backup is not complete, or there is none");
        }
        job.problem_count = job.problem_count.max(totals.pins_failed + totals.objects_damaged);
    }
}
