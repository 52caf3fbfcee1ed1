//! `jobs`, and the flag `--detach` of other commands.

use super::Context;
use super::peers::{REPORTED_WITHIN, is_cut_short};
use crate::cli::{Encoding, JobCommand, Jobs};
use crate::failure::Failure;
use crate::format::{Progress, Show, jobs, settings};
use cluster_cli::terminal::harmless;
use cluster_types::DrainState;
use cluster_types::job::{Job, JobKind, JobState};
use std::time::{Duration, Instant};

/// The exit code if a job has not ended as expected. 1 and 2 stand for errors of the request.
const OTHER_END: u8 = 3;

const POLL: Duration = Duration::from_secs(1);

pub(super) async fn run(context: &Context, args: Jobs) -> Result<(), Failure> {
    let (job, expected) = match args.command {
        None => return list(context, args.all).await,
        Some(JobCommand::Cancel { id }) => (context.client.cancel_job(&id).await?, JobState::Cancelled),
        Some(JobCommand::Wait { id }) => {
            let bar = Progress::of_a_wait();
            let ended = wait(context, &id, &bar).await;
            bar.done();
            (ended?, JobState::Done)
        }
    };
    job.show(context.encoding);
    if job.state == expected { Ok(()) } else { Err(Failure::Shown(OTHER_END)) }
}

pub(super) async fn start(context: &Context, kind: JobKind, parameters: &[(String, String)]) -> Result<(), Failure> {
    let job = context.client.start_job(kind, parameters).await?;
    match context.encoding {
        Encoding::Json => job.show(Encoding::Json),
        _ => println!("{}", harmless(&job.id)),
    }
    Ok(())
}

async fn list(context: &Context, shows_all: bool) -> Result<(), Failure> {
    let mut report = context.client.jobs().await?;
    if !shows_all && context.encoding != Encoding::Json {
        report.jobs.retain(|job| (job.kind, job.state) != (JobKind::Upload, JobState::Done));
        report.workers.retain(|worker| worker.failures > 0);
    }
    report.show(context.encoding);
    eprint!("{}", settings::warnings(&report.unanswered));
    Ok(())
}

async fn wait(context: &Context, id: &str, bar: &Progress) -> Result<Job, Failure> {
    let mut last = None::<Job>;
    loop {
        let report = context.client.jobs().await?;
        let runner = last.as_ref().and_then(|job| job.peer);
        match report.jobs.into_iter().find(|job| job.id.eq_ignore_ascii_case(id)) {
            Some(job) if job.state != JobState::Running => return Ok(job),
            Some(job) => {
                bar.say(jobs::progress(&job));
                last = Some(job);
            }
            None if let Some(job) = end_of_drain(context, last.clone()).await? => return Ok(job),
            None if report.unanswered.iter().any(|member| Some(member.peer) == runner) => {
                bar.say("its peer does not answer".into())
            }
            None => {
                let reason = "no member that answers has it: its peer has stopped or left, or it has ended long ago";
                return Err(Failure::local("waiting for the job", reason));
            }
        }
        tokio::time::sleep(POLL).await;
    }
}

/// A peer lists its drain only until that is cancelled, or the peer has left.
async fn end_of_drain(context: &Context, last: Option<Job>) -> Result<Option<Job>, Failure> {
    let own_drain = last.filter(|job| job.kind == JobKind::Drain && job.subject == job.peername);
    let Some((peer, mut job)) = own_drain.and_then(|job| Some((job.peer?, job))) else { return Ok(None) };
    let mut drain = context.client.peer_drain_progress(&peer).await?;
    // A peer also leaves if it is removed by force.
    let asked_at = Instant::now();
    while is_cut_short(&drain) && asked_at.elapsed() < REPORTED_WITHIN {
        tokio::time::sleep(POLL).await;
        drain = context.client.peer_drain_progress(&peer).await?;
    }
    job.state = match drain.state {
        DrainState::Drained if is_cut_short(&drain) => JobState::Failed,
        DrainState::Drained => JobState::Done,
        DrainState::None if drain.answers => JobState::Cancelled,
        _ => return Ok(None),
    };
    job.seconds_left = None;
    job.problem_count = 0;
    job.problems.clear();
    if job.state == JobState::Failed {
        job.add_problem("the peer has left before it was drained: keep its data");
    }
    Ok(Some(job))
}
