//! The calls about jobs.

use crate::calls::{escape, query};
use crate::client::{Ask, Client};
use crate::error::ClientError;
use cluster_types::job::{Job, JobKind, JobsReport};
use http::Method;

impl Client {
    /// Lists the jobs and the workers of all members.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn jobs(&self) -> Result<JobsReport, ClientError> {
        self.object(Ask::get("/jobs")).await
    }

    /// Cancels a job of any member, and returns it. One that has ended stays as it is.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn cancel_job(&self, id: &str) -> Result<Job, ClientError> {
        self.object(Ask::new(Method::DELETE, format!("/jobs/{}", escape(id)))).await
    }

    /// Starts a check, or work on the backups, that continues without this client. `parameters` are those of `POST /jobs/KIND`.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn start_job(&self, kind: JobKind, parameters: &[(String, String)]) -> Result<Job, ClientError> {
        let kind = serde_json::json!(kind);
        self.object(Ask::post(format!("/jobs/{}?{}", kind.as_str().unwrap_or_default(), query(parameters)))).await
    }
}
