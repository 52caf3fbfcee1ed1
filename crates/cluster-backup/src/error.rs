//! Why a job has failed.

use cluster_component::errors::ClusterError;
use cluster_component::rpc::{RpcError, RpcErrorKind};

pub(crate) type Result<T, E = Error> = std::result::Result<T, E>;

#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    /// Correct the order or the configuration.
    #[error("{0}")]
    Invalid(String),
    /// Retry when the location works.
    #[error("{0}")]
    Bucket(String),
    /// Other objects can still be used.
    #[error("{name} {problem} (run `ipfs-cluster-ctl backup verify`)")]
    Damaged { name: String, problem: String },
    /// The same, but the object can be whole, so nothing follows from it.
    #[error("{name} {problem} (check its permissions, its storage class and its disk)")]
    Unreadable { name: String, problem: String },
    /// Retry at once.
    #[error("{0}; no finished backup was harmed (run the command again)")]
    Conflict(String),
    #[error("cannot use a temporary file in the peer's folder: {0} (check its free space)")]
    Scratch(#[from] std::io::Error),
    #[error(transparent)]
    Cluster(#[from] RpcError),
}

impl Error {
    pub(crate) fn damaged(name: impl Into<String>, problem: impl Into<String>) -> Self {
        Self::Damaged { name: name.into(), problem: problem.into() }
    }
}

impl From<ClusterError> for Error {
    fn from(error: ClusterError) -> Self {
        Self::Cluster(error.into())
    }
}

impl From<Error> for ClusterError {
    fn from(error: Error) -> Self {
        RpcError::from(error).into()
    }
}

impl From<Error> for RpcError {
    fn from(error: Error) -> Self {
        let kind = if matches!(error, Error::Invalid(_)) { RpcErrorKind::Invalid } else { RpcErrorKind::Failed };
        Self::new(kind, error.to_string())
    }
}
