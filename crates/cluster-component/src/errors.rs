//! The errors of each interface. Their variants differ by what the caller can do about them.

use crate::refusal::{DaemonRefusal, RefusalCause};
use cluster_types::store::StoreError;
use cluster_types::{Cid, PeerId};

/// The reference's answer if a pin does not exist. Clients compare this text.
pub const NOT_PINNED: &str = "pin is not part of the pinset";

/// This is in the error of a consensus that gets a message of another kind. Other peers recognize it by this text.
pub const TAKES_NO_MESSAGES: &str = "takes no messages";

/// The error for a peer of another cluster that gives orders. Other peers recognize it by this text.
pub const OTHER_CLUSTER: &str = "this peer is a member of another cluster";

/// This is in the error for a new member that uses a different consensus. Other peers recognize it by this text.
pub const OTHER_CONSENSUS: &str = "has not the same consensus";

/// Why a component did not start.
#[derive(Debug, thiserror::Error)]
#[error("{component} did not start: {reason}")]
pub struct StartError {
    /// The component.
    pub component: &'static str,
    /// The reason, and what to do about it.
    pub reason: String,
}

/// Why the pinset could not be read.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum StateError {
    /// The store failed.
    #[error("error reading the pinset: {0}")]
    Store(#[from] StoreError),
    /// A stored pin is invalid.
    #[error("the stored pin of {cid} is damaged: {reason}")]
    Damaged {
        /// The CID of the pin, if it is known.
        cid: String,
        /// What is wrong with it.
        reason: String,
    },
}

/// Why a change was not added to the pinset.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ConsensusError {
    /// The store failed. After a restart, the change may or may not be in the pinset.
    #[error("the change could not be made durable: {0}")]
    Store(#[from] StoreError),
    /// Too many changes are waiting: retry.
    #[error("{0}")]
    Busy(String),
    /// The consensus is not running: it has not started yet, or it was stopped.
    #[error("consensus is shutdown")]
    NotRunning,
    /// This consensus can never do this.
    #[error("{0}")]
    Unsupported(String),
    /// The consensus has no records until all members can read them.
    #[error("the cluster cannot store records yet: upgrade and start all its members, or remove them")]
    NoRecordsYet,
    /// The other peer uses a different consensus. The text contains [`TAKES_NO_MESSAGES`] or [`OTHER_CONSENSUS`].
    #[error("{0}")]
    OtherConsensus(String),
    /// There is no leader that could do it.
    #[error("timed out waiting for leader: {0}")]
    NoLeader(String),
}

impl From<StateError> for ConsensusError {
    fn from(error: StateError) -> Self {
        match error {
            StateError::Store(error) => Self::Store(error),
            other => Self::Busy(other.to_string()),
        }
    }
}

/// Why the IPFS daemon did not do what was asked.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ConnectorError {
    /// The daemon could not be reached, or the connection broke: retry later.
    #[error("{0}")]
    Unavailable(String),
    /// The daemon answered with an error, whose cause says what the caller can do.
    #[error(transparent)]
    Daemon(DaemonRefusal),
    /// The request failed for another reason, such as a damaged block.
    #[error("{0}")]
    Refused(String),
    /// There was no progress for too long, so the request was aborted: retry later.
    #[error("{0}")]
    Stalled(String),
    /// The request is invalid: correct it.
    #[error("{0}")]
    Invalid(String),
    /// The configuration forbids it, or this daemon cannot do it.
    #[error("{0}")]
    Forbidden(String),
    /// There is no space left.
    #[error("{0}")]
    Full(String),
    /// The requested object does not exist.
    #[error("{0}")]
    NotFound(String),
    /// A path leads to a name that its directory or node does not have.
    #[error("no link named {name:?} under {parent}")]
    MissingLink {
        /// The name.
        name: String,
        /// The node in which it was looked for.
        parent: Box<Cid>,
    },
    /// A denylist names the content.
    #[error("{0}")]
    Blocked(String),
}

impl ConnectorError {
    /// Whether the same request can succeed later, without anybody doing something about it.
    #[must_use]
    pub fn is_retryable(&self) -> bool {
        !matches!(self, Self::Invalid(_) | Self::Forbidden(_) | Self::Blocked(_))
    }

    /// Whether a denylist of the embedded node or of the daemon names the content.
    #[must_use]
    pub fn is_blocked(&self) -> bool {
        matches!(self, Self::Blocked(_)) || self.refusal() == Some(RefusalCause::Blocked)
    }

    /// Whether the embedded node or the daemon has no room for the content.
    #[must_use]
    pub fn is_full(&self) -> bool {
        matches!(self, Self::Full(_)) || self.refusal() == Some(RefusalCause::Full)
    }

    /// Why the daemon has refused. `None`: this error is not an answer of a daemon.
    #[must_use]
    pub fn refusal(&self) -> Option<RefusalCause> {
        match self {
            Self::Daemon(refusal) => Some(refusal.cause),
            _ => None,
        }
    }
}

/// Why the tracker could not answer or accept a request.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum TrackerError {
    /// The pinset could not be read.
    #[error(transparent)]
    State(#[from] StateError),
    /// The index could not be read or written.
    #[error("error reading the status index: {0}")]
    Store(#[from] StoreError),
    /// The daemon could not be asked.
    #[error("could not get pinset from IPFS: {0}")]
    Daemon(ConnectorError),
    /// The pin does not exist.
    #[error("{}", NOT_PINNED)]
    NotPinned,
}

/// Why no peers could be chosen for a pin. Each message begins like that of the reference.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum AllocationError {
    /// Fewer peers than needed have valid metrics.
    #[error(
        "not enough peers to allocate CID. Needed at least: {needed}. Wanted at most: {wanted}. \
         Available candidates: {available}. See logs for more info."
    )]
    TooFewPeers {
        /// Peers that are missing to reach the minimum.
        needed: i64,
        /// Maximum number of peers that would be added.
        wanted: i64,
        /// Peers that are available.
        available: usize,
    },
    /// Too few peers have room for the content.
    #[error(
        "not enough peers to allocate CID: {needed} more must have room for its {bytes} bytes, and {available} do (see \
         `ipfs-cluster-ctl du`; collect garbage, add a peer, or ask for fewer copies)"
    )]
    NoRoom {
        /// Peers that are missing to reach the minimum.
        needed: usize,
        /// The size of the content.
        bytes: u64,
        /// Peers that have room.
        available: usize,
    },
}

/// Why a request to the cluster failed. Nothing was changed, unless the message says so.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ClusterError {
    /// The quota of a tenant does not allow it. Remove pins, or raise the quota.
    #[error("{0}")]
    Quota(String),
    /// A tenant cannot do this. Use another login.
    #[error("forbidden: a tenant is limited to their own pins, and cannot {0}")]
    NotForTenants(&'static str),
    /// The request is invalid: correct it.
    #[error("{0}")]
    Invalid(String),
    /// The pin does not exist.
    #[error("{}", NOT_PINNED)]
    NotPinned,
    /// A CID that is pinned recursively cannot be pinned directly: unpin it first.
    #[error("{0}")]
    PinnedRecursively(String),
    /// The peer that gave an order is not a member of this peer's cluster.
    #[error("{}", OTHER_CLUSTER)]
    OtherCluster,
    /// This peer is a follower, which cannot change the pinset.
    #[error("this peer is configured to be in follower mode. Write operations are disabled")]
    Follower,
    /// No peers could be chosen.
    #[error(transparent)]
    Allocation(#[from] AllocationError),
    /// The pinset could not be changed.
    #[error(transparent)]
    Consensus(#[from] ConsensusError),
    /// The pinset could not be read.
    #[error(transparent)]
    State(#[from] StateError),
    /// The tracker failed.
    #[error(transparent)]
    Tracker(#[from] TrackerError),
    /// The daemon failed.
    #[error(transparent)]
    Connector(#[from] ConnectorError),
    /// A call to another peer, or to a component of this peer, failed.
    #[error(transparent)]
    Rpc(#[from] crate::rpc::RpcError),
    /// The body of an add is invalid.
    #[error("{0}")]
    Body(String),
    /// The peer cannot do its work yet, or cannot do it at the moment.
    #[error("{0}")]
    NotReady(&'static str),
    /// The peer is stopping.
    #[error("cluster is shutdown")]
    Shutdown,
    /// The change feed cannot continue at this cursor, for this reason.
    #[error("{0}. Open the feed without a cursor, and then list the pins again")]
    Gone(&'static str),
    /// The datastore failed.
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// Why the network could not deliver a message.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum NetError {
    /// The peer could not be reached.
    #[error("failed to dial {peer}: {reason}")]
    Unreachable {
        /// The peer.
        peer: PeerId,
        /// The reason.
        reason: String,
    },
    /// The peer was reached, but does not support the protocol.
    #[error("{peer} does not support {names}")]
    Unsupported {
        /// The peer.
        peer: PeerId,
        /// The protocols that were requested.
        names: String,
    },
    /// No peer sent the requested block.
    #[error("block {0} was not found")]
    NotFound(String),
    /// The connection broke, or the network is not running.
    #[error("{0}")]
    Closed(String),
}

/// The message of the innermost cause of an error.
#[must_use]
pub fn root_cause(error: &(dyn std::error::Error + 'static)) -> String {
    let mut cause = error;
    while let Some(source) = cause.source() {
        cause = source;
    }
    cause.to_string()
}

/// The message of an error of the operating system, in the form that users of the reference know: `no such file or
/// directory`.
#[must_use]
pub fn io_text(error: &std::io::Error) -> String {
    let text = error.to_string();
    let Some((words, _)) = text.split_once(" (os error ") else { return text };
    let mut letters = words.chars();
    letters.next().map(|first| first.to_lowercase().chain(letters).collect()).unwrap_or_default()
}
