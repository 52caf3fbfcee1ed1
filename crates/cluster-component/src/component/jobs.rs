//! The jobs and the workers of all members.

use crate::PageStream;
use crate::errors::ClusterError;
use crate::rpc::RpcError;
use async_trait::async_trait;
use cluster_types::Cid;
use cluster_types::integrity::CopyCheck;
use cluster_types::job::{Job, JobsReport};
use futures::future::BoxFuture;
use std::sync::Arc;

/// A job that has begun, and its reports. Dropping these cancels it.
pub type Started<T> = (Job, PageStream<T, RpcError>);

/// Reads the reports of a job in place of its client.
pub type JobReader = BoxFuture<'static, ()>;

/// Shows and ends the work of any member.
#[async_trait]
pub trait Jobs: Send + Sync + 'static {
    /// The work of all members.
    async fn jobs(&self) -> Result<JobsReport, ClusterError>;

    /// The work of this peer.
    async fn own_jobs(&self) -> Result<JobsReport, ClusterError>;

    /// Ends a job of any member, and returns it. `None` if no member that answers has it.
    async fn cancel_job(&self, id: String) -> Result<Option<Job>, ClusterError>;

    /// Ends a job of this peer, if it is running.
    async fn cancel_own_job(&self, id: String) -> Result<(), ClusterError>;

    /// Begins to check the copies of one pin, or of all.
    async fn begin_check(self: Arc<Self>, cid: Option<Cid>) -> Result<Started<CopyCheck>, ClusterError>;

    /// Runs a reader until it ends, or the peer stops.
    async fn detach(&self, reader: JobReader) -> Result<(), ClusterError>;
}
