//! Errors of calls: a kind that indicates what the caller can do, and the text of the callee.

use crate::errors::{
    ClusterError, ConnectorError, ConsensusError, NOT_PINNED, OTHER_CONSENSUS, StateError, TrackerError,
};

/// What the caller can do about an [`RpcError`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum RpcErrorKind {
    /// Nothing: this peer cannot call the method.
    Unauthorized,
    /// Nothing: the callee does not know the method.
    NoSuchMethod,
    /// Retry later: the callee is starting or stopping.
    NotReady,
    /// Retry later: the callee could not be reached.
    Unreachable,
    /// Use another login: this user cannot do it.
    Forbidden,
    /// Remove pins, or raise the quota.
    Quota,
    /// Correct the request.
    Invalid,
    /// The requested object does not exist.
    NotFound,
    /// The call failed. The message says why.
    Failed,
}

impl RpcErrorKind {
    /// A name for the kind, for metrics and programs.
    #[must_use]
    pub const fn word(self) -> &'static str {
        match self {
            Self::Unauthorized => "unauthorized",
            Self::NoSuchMethod => "no_such_method",
            Self::NotReady => "not_ready",
            Self::Unreachable => "unreachable",
            Self::Forbidden => "forbidden",
            Self::Quota => "quota",
            Self::Invalid => "invalid",
            Self::NotFound => "not_found",
            Self::Failed => "failed",
        }
    }
}

/// Why a call failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct RpcError {
    /// What the caller can do.
    pub kind: RpcErrorKind,
    /// What happened.
    pub message: String,
}

impl RpcError {
    /// An error of this kind.
    pub fn new(kind: RpcErrorKind, message: impl Into<String>) -> Self {
        Self { kind, message: message.into() }
    }
}

impl From<ClusterError> for RpcError {
    fn from(error: ClusterError) -> Self {
        let kind = match &error {
            ClusterError::Rpc(inner) => return inner.clone(),
            ClusterError::NotPinned | ClusterError::Gone(_) | ClusterError::Tracker(TrackerError::NotPinned) => {
                RpcErrorKind::NotFound
            }
            ClusterError::Invalid(_) | ClusterError::Body(_) | ClusterError::Connector(ConnectorError::Blocked(_)) => {
                RpcErrorKind::Invalid
            }
            ClusterError::Shutdown | ClusterError::NotReady(_) => RpcErrorKind::NotReady,
            ClusterError::Quota(_) => RpcErrorKind::Quota,
            ClusterError::NotForTenants(_) => RpcErrorKind::Forbidden,
            _ => RpcErrorKind::Failed,
        };
        Self::new(kind, error.to_string())
    }
}

macro_rules! through_cluster_error {
    ($($error:ty),*) => { $(
        impl From<$error> for RpcError {
            fn from(error: $error) -> Self {
                ClusterError::from(error).into()
            }
        }
    )* };
}
through_cluster_error!(TrackerError, ConnectorError, ConsensusError, StateError);

impl RpcError {
    /// Whether the error means that a pin does not exist. This is recognised by the text, because only that is sent
    /// over the network.
    #[must_use]
    pub fn is_not_pinned(&self) -> bool {
        self.message == NOT_PINNED
    }

    /// Whether the error means that a peer uses a different consensus than the caller, or than the peer that it wants
    /// to join.
    #[must_use]
    pub fn is_other_consensus(&self) -> bool {
        self.message.contains(OTHER_CONSENSUS)
    }
}
