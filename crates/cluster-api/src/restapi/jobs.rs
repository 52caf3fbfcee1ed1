//! The routes below `/jobs`, and the two ways to answer a request that has begun a job.

use super::answer::{self, Answer};
use super::service::{ApiRequest, RestApi};
use cluster_component::component::Started;
use cluster_component::rpc::{Jobs, Target};
use futures::{FutureExt, StreamExt};
use http::StatusCode;
use serde::Serialize;

pub(super) async fn list(api: &RestApi) -> Answer {
    answer::object(api.rpc.call::<Jobs::All>(Target::Local, ()).await)
}

pub(super) async fn cancel(api: &RestApi, id: &str, request: &ApiRequest) -> Answer {
    let Some(job) = api.rpc.call::<Jobs::Cancel>(Target::Local, id.to_ascii_lowercase()).await.transpose() else {
        return answer::error(
            StatusCode::NOT_FOUND,
            "no member that answers has this job: see `ipfs-cluster-ctl jobs`",
        );
    };
    if let Ok(job) = &job {
        let by = request.user.as_ref().map(|user| &user.name);
        tracing::info!(target: "restapi", id = job.id, state = ?job.state, by, "a job was asked to end");
    }
    answer::object(job)
}

/// Sends the reports. The job ends if the client hangs up.
pub(super) async fn follow<T: Serialize + Send + 'static>(
    begun: Result<Started<T>, Answer>,
    request: &ApiRequest,
) -> Answer {
    match begun {
        Ok((_, reports)) => {
            answer::stream(reports, request.takes_trailers, |report, out| out.extend(answer::line(report))).await
        }
        Err(refusal) => refusal,
    }
}

/// Sends the job, which continues.
pub(super) async fn detach<T: 'static>(api: &RestApi, begun: Result<Started<T>, Answer>) -> Answer {
    match begun {
        Ok((job, reports)) => {
            let reader = reports.count().map(drop).boxed();
            answer::object(api.rpc.call::<Jobs::Detach>(Target::Local, reader).await.map(|()| job))
        }
        Err(refusal) => refusal,
    }
}
