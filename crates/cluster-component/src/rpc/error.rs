//! Errors of calls: a kind that indicates what the caller can do, and the text of the callee.

use crate::errors::{
    ClusterError, ConnectorError, ConsensusError, NOT_PINNED, OTHER_CLUSTER, OTHER_CONSENSUS, StateError,
    TAKES_NO_MESSAGES, TrackerError,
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
    /// Nothing: a denylist names the content.
    Blocked,
    /// Free up space.
    Full,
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
            Self::Blocked => "blocked",
            Self::Full => "full",
            Self::Failed => "failed",
        }
    }
}

/// A particular reason for an [`RpcError`], to which some callers react.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum RpcCause {
    /// The pin does not exist.
    NotPinned,
    /// A CID that is pinned recursively was to be pinned directly.
    PinnedRecursively,
    /// The callee is a member of another cluster.
    OtherCluster,
    /// The callee uses a different consensus than the caller, or than the peer that it was to add.
    OtherConsensus,
}

/// Why a call failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct RpcError {
    /// What the caller can do.
    pub kind: RpcErrorKind,
    /// The particular reason, if it is one of those that callers distinguish.
    pub cause: Option<RpcCause>,
    /// What happened.
    pub message: String,
}

impl RpcError {
    /// An error of this kind.
    pub fn new(kind: RpcErrorKind, message: impl Into<String>) -> Self {
        Self { kind, cause: None, message: message.into() }
    }

    /// The error with which a method of another peer has failed. The reference's protocol has only its text, which is
    /// classified here and nowhere else.
    pub(super) fn of_other_peer(message: String) -> Self {
        let (kind, cause) = match message.as_str() {
            NOT_PINNED => (RpcErrorKind::NotFound, Some(RpcCause::NotPinned)),
            OTHER_CLUSTER => (RpcErrorKind::Failed, Some(RpcCause::OtherCluster)),
            text if text.contains(OTHER_CONSENSUS) || text.contains(TAKES_NO_MESSAGES) => {
                (RpcErrorKind::Failed, Some(RpcCause::OtherConsensus))
            }
            _ => (RpcErrorKind::Failed, None),
        };
        Self { kind, cause, message }
    }

    /// Whether the error means that a pin does not exist.
    #[must_use]
    pub fn is_not_pinned(&self) -> bool {
        self.cause == Some(RpcCause::NotPinned)
    }

    /// Whether the callee will never answer this method. The reference and earlier versions refuse a method that they
    /// do not know either as unknown or as not allowed.
    #[must_use]
    pub fn is_unknown_call(&self) -> bool {
        matches!(self.kind, RpcErrorKind::NoSuchMethod | RpcErrorKind::Unauthorized)
    }
}

impl From<ClusterError> for RpcError {
    fn from(error: ClusterError) -> Self {
        let (kind, cause) = match &error {
            ClusterError::Rpc(inner) => return inner.clone(),
            ClusterError::NotPinned | ClusterError::Tracker(TrackerError::NotPinned) => {
                (RpcErrorKind::NotFound, Some(RpcCause::NotPinned))
            }
            ClusterError::PinnedRecursively(_) => (RpcErrorKind::Invalid, Some(RpcCause::PinnedRecursively)),
            ClusterError::OtherCluster => (RpcErrorKind::Invalid, Some(RpcCause::OtherCluster)),
            ClusterError::Consensus(ConsensusError::OtherConsensus(_)) => {
                (RpcErrorKind::Failed, Some(RpcCause::OtherConsensus))
            }
            ClusterError::Gone(_) => (RpcErrorKind::NotFound, None),
            ClusterError::Invalid(_) | ClusterError::Body(_) => (RpcErrorKind::Invalid, None),
            ClusterError::Connector(error) if error.is_blocked() => (RpcErrorKind::Blocked, None),
            ClusterError::Connector(ConnectorError::Full(_)) => (RpcErrorKind::Full, None),
            ClusterError::Shutdown | ClusterError::NotReady(_) => (RpcErrorKind::NotReady, None),
            ClusterError::Quota(_) => (RpcErrorKind::Quota, None),
            ClusterError::NotForTenants(_) => (RpcErrorKind::Forbidden, None),
            _ => (RpcErrorKind::Failed, None),
        };
        Self { kind, cause, message: error.to_string() }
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cause_that_other_peers_act_on_survives_the_wire() {
        let other_consensus = |text: &str| ConsensusError::OtherConsensus(format!("the peer {text}")).into();
        let errors = [
            ClusterError::NotPinned,
            ClusterError::OtherCluster,
            other_consensus(OTHER_CONSENSUS),
            other_consensus(TAKES_NO_MESSAGES),
        ];
        for sent in errors.map(RpcError::from) {
            assert!(sent.cause.is_some(), "{sent}");
            assert_eq!(RpcError::of_other_peer(sent.message).cause, sent.cause);
        }
    }

    #[test]
    fn a_denial_of_kubo_has_the_kind_of_any_other_denial() {
        let message = format!("/ipfs/x {}", cluster_types::explain::BLOCKED);
        let refusal = crate::refusal::DaemonRefusal::of_trailer("block/get", &message);

        assert_eq!(RpcError::from(ConnectorError::Daemon(refusal)).kind, RpcErrorKind::Blocked);
    }

    #[test]
    fn a_name_that_quotes_an_error_does_not_give_its_cause_to_a_call_within_a_peer() {
        let error = RpcError::from(ClusterError::Invalid(format!("invalid name {OTHER_CONSENSUS:?}")));

        assert_eq!((error.kind, error.cause), (RpcErrorKind::Invalid, None));
    }
}
